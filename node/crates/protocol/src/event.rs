//! The inputs and outputs of a peer.

use std::collections::BTreeSet;

use bytes::Bytes;
use hcube_consensus::{Fetch, Write};
use hcube_core::ids::{NodeId, ShardId};
use hcube_log::{LogPosition, SortedFileId, SortedFileMeta};

use crate::compaction::{CompactionStep, StepResult};
use crate::coordinator::{CoordinatorInput, CoordinatorOutput};
use crate::disk_work::{Flush, Flushed, ReadError, ReadPlan, ReadToken, ReceiveError};
use crate::frame::Frame;
use crate::request::{self, Reply, Request, StoredBatch};
use crate::watch::{LocalRecords, WatchRequest};
use crate::{PartitionId, archive, damage};

/// The time of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// Monotonic clock in milliseconds, for timeouts.
    pub mono_ms: u64,
    /// Wall clock in milliseconds since 1970, for timestamps.
    pub wall_ms: u64,
}

/// Identifies a request of a client of this peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Identifies a connection of a client of this peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// The connection of a publish. Its publishes to a partition are stored in the order of their events, or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishConnection {
    pub id: ConnectionId,
    /// Whether a producer that the partition does not know may begin with this batch, whatever its sequence. See
    /// `open_batches` of the broker.
    pub may_begin_anywhere: bool,
}

/// Input of a peer.
#[derive(Debug)]
pub enum Event {
    /// One tick of time has passed.
    Tick,
    /// The time of `Peer::next_deadline_ms` has come.
    Deadline,
    /// A frame arrived. The link has authenticated the sender's cluster, node ID and incarnation.
    Frame { from: NodeId, frame: Frame },
    /// A part of a large frame has arrived from this node.
    Receiving(NodeId),
    /// Events have been waiting for this peer ever since the last tick.
    Busy,
    /// Frames can be sent to this node. `feature_level` is the newest level that the node supports.
    LinkUp { node: NodeId, feature_level: u32 },
    /// No frames can be sent to this node. Frames sent since the last `LinkUp` may be lost.
    LinkDown(NodeId),
    /// A request of a client of this peer.
    Request { id: RequestId, request: Request, timeout_ms: u32, connection: Option<PublishConnection> },
    /// The client has disconnected and needs no response.
    Cancel(RequestId),
    /// A client looks for records in the local replicas. One [`Action::Watched`] follows. A watch that waits does not notice
    /// deletions, or that its follower falls behind, so end it now and then.
    Watch { id: RequestId, request: WatchRequest },
    /// A watch no longer waits for records.
    EndWatch(RequestId),
    /// The process is about to stop: transfer all leaderships.
    ShuttingDown,
    /// A write is complete, and durable if [`Write::sync`] is set. Reported in order.
    Written {
        /// [`Write::number`].
        number: u64,
        /// The positions of its entries, in order.
        positions: Vec<LogPosition>,
    },
    /// The state of the disk.
    Disk {
        /// Shards whose old entries prevent the deletion of log segments.
        pressure: Vec<ShardId>,
        /// Whether the disk has no space for more records.
        full: bool,
    },
    /// The space of the disk. The peer only reports it.
    DiskSpace(request::DiskSpace),
    /// Result of an [`Action::Fetch`]; `None` if it failed.
    Fetched { shard: ShardId, token: u64, entries: Option<Vec<Bytes>> },
    /// Result of an [`Action::Read`].
    ReadDone { token: ReadToken, result: Result<Vec<StoredBatch>, ReadError> },
    /// Result of an [`Action::Flush`].
    Flushed { shard: ShardId, result: Result<Flushed, String> },
    /// Result of an [`Action::Compact`].
    Compacted(Result<StepResult, String>),
    /// This sorted file pins a log segment that holds little live data. Its batches should be copied, so that the
    /// segment can be deleted.
    UnderusedSegment(SortedFileId),
    /// Result of an [`Action::RenewLog`], with the sorted files that still pin old segments.
    LogRenewed(BTreeSet<SortedFileId>),
    /// Result of an [`Action::Receive`]: the file's metadata once the file is complete and durable.
    Received { file: SortedFileId, result: Result<Option<SortedFileMeta>, ReceiveError> },
    /// An output of the coordinator.
    Coordinator(CoordinatorOutput),
    /// A failed read, or the result of an [`Action::Repair`].
    Repair(damage::RepairEvent),
    /// An output of the archiver.
    Archive(archive::ArchiveOutput),
}

/// Output of a peer. The actions of one event must be started in order.
#[derive(Debug)]
pub enum Action {
    /// Write to the log, then report [`Event::Written`].
    Write(Write),
    /// Send a frame. It may be lost.
    Send { to: NodeId, frame: Frame },
    /// Respond to a client.
    Reply { id: RequestId, reply: Reply },
    /// Respond to a watch, with a result for each partition in the order of the request.
    Watched { id: RequestId, found: Vec<LocalRecords> },
    /// Read batches, then report [`Event::ReadDone`].
    Read { token: ReadToken, plan: ReadPlan },
    /// Read log entries for a follower, then report [`Event::Fetched`].
    Fetch(Fetch),
    /// Move records into a sorted file and encode the state that refers to it, then report [`Event::Flushed`].
    Flush(Flush),
    /// Remove replaced records from some chunks, then report [`Event::Compacted`]. No other action waits for it.
    Compact(CompactionStep),
    /// Append records of another replica to a sorted file, then report [`Event::Received`].
    Receive {
        /// The file. The first call creates it.
        file: SortedFileId,
        partition: PartitionId,
        /// Records that follow those already in the file.
        batches: Vec<StoredBatch>,
        /// Whether to complete the file after these records.
        is_last: bool,
    },
    /// Delete files without references.
    RemoveFiles(Vec<SortedFileId>),
    /// Replace all files of the log, then report [`Event::LogRenewed`].
    RenewLog,
    /// Pass an input to the coordinator, then report its outputs as [`Event::Coordinator`].
    Coordinator(CoordinatorInput),
    /// Execute the job, then report its result, if it has one, as [`Event::Repair`].
    Repair(damage::RepairJob),
    /// Pass an input to the archiver, then report its outputs as [`Event::Archive`].
    Archive(archive::ArchiveInput),
}
