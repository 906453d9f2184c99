//! The core logic of a node, without sockets, files or clocks: events in, actions out.
//!
//! [`Peer`] is the entry point. It holds the cluster metadata and the slot replicas placed on this node. It proposes
//! and applies commands, serves and forwards requests, and returns the writes, messages and reads to execute. The node
//! process and the simulator drive the same code.

mod archiving;
mod files;
mod hosted;
mod kernel;
mod membership;
mod monitor;
mod peer;
mod protocol;
mod publish;
mod queues;
mod reads;
mod repair;
mod routing;
pub mod slot;
mod transactions;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use hcube_consensus::{Fetch, Write};
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::meta::Meta;
use hcube_core::{feature, limits};
use hcube_log::{LogPosition, SortedFileId, SortedFileMeta};

pub use command::PartitionId;
pub use files::compaction::CompactionCounts;
pub use frame::Frame;
pub use kernel::start;
pub use membership::address_book;
pub use membership::force_recovery::recovered_in_epoch;
pub use merge::MergePolicy;
pub use peer::Peer;
pub use peer::status::Status;
pub use protocol::observations::{
    Illness, LinkQuality, LogMark, Observations, ObservedPeer, Pulse, PulseMarks,
};
pub use protocol::watch::{
    LocalRecords, ProbeMode, ReadBounds, WatchRequest, WatchedPartition, WatchedTopic,
};
pub use protocol::{
    archive, command, compaction, coordinator, damage, frame, held, merge, recovery, request, stamps,
    transaction,
};
pub use publish::open_batches;
pub use queues::holes;
pub use reads::lists;
pub use request::{Answer, Error, Reply, Request};
pub use transactions::participation::OldestTransaction;

use compaction::{CompactionStep, StepResult};
use coordinator::{CoordinatorInput, CoordinatorOutput};
use request::StoredBatch;
use slot::SlotStateMachine;

/// Settings of a peer.
#[derive(Debug, Clone)]
pub struct Config {
    /// Settings of the shards. Their ticks are [`Event::Tick`].
    pub consensus: hcube_consensus::Config,
    /// Limit of the memory that concurrent requests use, in bytes.
    pub requests_bytes_max: usize,
    /// Ticks between two runs of retention.
    pub retention_ticks: u64,
    /// Bytes of records that a replica fetches per request while it catches up.
    pub fetch_bytes: u32,
    /// Limit of a shard's encoded state, in bytes: it must fit into one log frame and one message to a follower.
    /// `slot_state_bytes_max` is lower, because the locations of the records need space as well.
    pub base_bytes_max: usize,
    /// Limit of the state that clients can create in one slot, see [`SlotStateMachine::state_bytes`].
    pub slot_state_bytes_max: usize,
    /// Selects the sorted files to merge.
    pub merge: MergePolicy,
    /// Bytes that one step of a compaction writes, unless a single chunk has more. It needs that much free space.
    pub compaction_step_bytes: u64,
    /// Least time between two rounds of erasure, in milliseconds.
    pub erasure_interval_ms: u64,
    /// With more aborted transactions in a slot, the records of the oldest ones are cleared. With four times as many, no transaction
    /// begins there.
    pub aborted_max: usize,
    /// The newest feature level that this peer supports.
    pub feature_level: u32,
    /// Bytes of publishes that a peer still accepts from leaders after its disk became full. The log must have more space
    /// than that, so that deletions, votes and metadata never wait behind a publish.
    pub full_disk_publish_bytes: u64,
    /// Ticks between two measurements of the load. Six of them are a sample for [`hcube_core::load`].
    pub load_ticks: u64,
    /// No peer below this load is relieved of publishes.
    pub busy_load: u64,
    /// Time between the starts of two scrubs, in milliseconds. With 0, they run only on request.
    pub scrub_interval_ms: u64,
    /// Ticks that a deletion or a compaction waits for the upload of its records to the archive.
    pub archive_hold_ticks: u64,
    /// Ticks between two [checks](hcube_core::history) of a shard that changes.
    pub check_ticks: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            consensus: hcube_consensus::Config::default(),
            requests_bytes_max: 256 << 20,
            retention_ticks: 100,
            fetch_bytes: 256 << 10,
            base_bytes_max: 15 << 20,
            slot_state_bytes_max: limits::SLOT_STATE_BYTES_MAX,
            merge: MergePolicy::default(),
            compaction_step_bytes: 64 << 20,
            erasure_interval_ms: 60_000,
            aborted_max: 4_096,
            feature_level: feature::NEWEST,
            full_disk_publish_bytes: 8 << 20,
            load_ticks: 100,
            archive_hold_ticks: 30,
            check_ticks: 300,
            scrub_interval_ms: 7 * 86_400_000,
            busy_load: hcube_core::load::BUSY_LOAD,
        }
    }
}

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
    /// [`open_batches`].
    pub may_begin_anywhere: bool,
}

/// Connects an [`Action::Read`] with its [`Event::ReadDone`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadToken(pub u64);

/// Input of a [`Peer`].
#[derive(Debug)]
pub enum Event {
    /// One tick of time has passed.
    Tick,
    /// The time of [`Peer::next_deadline_ms`] has come.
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

/// Why received records were not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReceiveError {
    #[error("disk full")]
    Full,
    /// The disk failed or the data is corrupt.
    #[error("{0}")]
    Failed(String),
}

/// Why records could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The records were moved or deleted since the read was planned. Plan the read again.
    #[error("the records were moved or deleted during the read")]
    Gone,
    /// The read had to wait for others for so long that its client has probably given up.
    #[error("the read waited too long for the disk")]
    Late,
    /// The disk failed or the data is corrupt.
    #[error("{0}")]
    Failed(String),
}

/// Output of a [`Peer`]. The actions of one event must be started in order.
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

/// Batches to read for a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadPlan {
    pub partition: PartitionId,
    /// First offset to return.
    pub from: u64,
    /// Records below this offset are deleted, and cut off from the first batch.
    pub log_start: u64,
    /// Skips batches with an older timestamp.
    pub timestamp_ms: u64,
    /// Stops after this many bytes, but returns at least one batch.
    pub max_bytes: u64,
    /// Stops after this many records, counted from `from`.
    pub max_records: u64,
    /// Whether to return the batches without a record too, so that all offsets are covered.
    pub keeps_holes: bool,
    pub filter: ReadFilter,
    /// Where to read, in order of offsets.
    pub sources: Vec<BatchSource>,
}

/// What a read leaves out because of transactions. By default, nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReadFilter {
    /// The read ends at this offset.
    pub end: Option<u64>,
    /// These batches count as holes.
    pub aborted: slot::AbortedBatches,
    /// Whether holes after the last record are returned, as one batch.
    pub reports_last_hole: bool,
}

/// Where one or more consecutive batches are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchSource {
    /// One batch in memory.
    Memory(StoredBatch),
    /// One batch in a log entry, see [`command::batch_of`].
    Log { base_offset: u64, timestamp_ms: u64, position: LogPosition },
    /// Batches in a sorted file, up to the offset `end` (exclusive). Later timestamps than `newest_ms` are wrong, and
    /// lowered to it.
    File { file: SortedFileMeta, end: u64, newest_ms: u64 },
}

/// A flush of a shard's log up to an index. It moves records into a sorted file and encodes the shard's state at
/// that index.
#[derive(Clone)]
pub struct Flush {
    pub shard: ShardId,
    pub index: u64,
    /// The state at this index.
    pub state: ShardState,
    /// The file to write, if there are any inputs.
    pub file: SortedFileId,
    /// Records to write to the file, by partition and offset.
    pub inputs: Vec<FlushInput>,
    /// Files that this one replaces: all their records are in `inputs`.
    pub merged: BTreeSet<SortedFileId>,
}

/// The replicated state of a shard.
#[derive(Clone)]
pub enum ShardState {
    Metadata(Arc<Meta>),
    Slot(Box<SlotStateMachine>),
    /// The flush only rewrites files. Its index is 0, and the next flush stores the state.
    Omitted,
}

/// Consecutive records of a partition to write to a sorted file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlushInput {
    pub partition: PartitionId,
    /// Offset of the first record.
    pub first: u64,
    /// Size of the batches.
    pub bytes: u64,
    pub source: BatchSource,
}

/// Result of a [`Flush`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flushed {
    /// The new file, if there was anything to write.
    pub file: Option<SortedFileMeta>,
    /// The encoded state. All its records are in sorted files.
    pub state: Bytes,
    /// The files that the encoded state refers to.
    pub files: BTreeSet<SortedFileId>,
}

impl std::fmt::Debug for Flush {
    /// Leaves out the state, which can be very large.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { shard, index, file, inputs, merged, .. } = self;
        write!(
            f,
            "Flush {{ shard: {shard}, index: {index}, file: {file}, inputs: {inputs:?}, merged: {merged:?} }}"
        )
    }
}
