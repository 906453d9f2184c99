//! What a peer and its archiver send each other.
//!
//! The archiver writes checkpoints to object storage. It runs beside the peer, which knows no format of the store. Until a
//! hypercube uses an archive, it gets no input.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::ids::ShardId;
use hcube_metadata::Meta;

use crate::command::TieredEnds;
pub use crate::request::archiving::{ArchiveCommand, ArchiveOutcome, RoundAnswer, RoundStep, ShardTip};
use crate::request::{Answer, Error, Request, StoredBatch};
use crate::slot::{CompactionState, SlotStateMachine};
use crate::{PartitionId, ReadPlan, ReadToken};

/// The state of a shard at its [`ShardTip`].
#[derive(Debug)]
pub enum CapturedState {
    Metadata(Arc<Meta>),
    Slot(Box<SlotStateMachine>),
}

/// Records of a captured partition, and what the replica had removed when it read them.
#[derive(Debug)]
pub struct CapturedRecords {
    /// With holes and aborted batches. Empty if the first offset is deleted.
    pub batches: Vec<StoredBatch>,
    pub log_start: u64,
    pub compaction: CompactionState,
}

/// Input of an archiver.
#[derive(Debug)]
pub enum ArchiveInput {
    /// Comes with each tick, and before each call and reply. It has a term if this peer leads the metadata.
    View { meta: Arc<Meta>, term: Option<u64> },
    /// A command for the leader of the metadata.
    Command { call: u64, command: ArchiveCommand },
    /// The body of a [`RoundStep::Work`].
    Work { call: u64, body: Bytes },
    /// A [`RoundStep::Fetch`].
    Fetch { call: u64, shard: ShardId, partition: PartitionId, offsets: Range<u64> },
    /// Downloads the remote sources of a plan. They are in the checkpoints from this number on.
    Read { token: ReadToken, shard: ShardId, checkpoint: u64, plan: ReadPlan },
    /// The result of the output with this ID.
    Result { id: u64, result: PeerResult },
    /// Deletions wait until these partitions are read.
    Urgent { shard: ShardId, partitions: BTreeSet<PartitionId> },
}

#[derive(Debug)]
pub enum PeerResult {
    Reply(Box<Result<Answer, Error>>),
    /// `None` if the capture has ended.
    Taken(Option<(ShardTip, CapturedState)>),
    /// [`Error::NotLeader`] if the capture has ended.
    Read(Result<CapturedRecords, Error>),
}

/// Output of an archiver.
#[derive(Debug)]
pub enum ArchiveOutput {
    Respond {
        call: u64,
        answer: Box<Answer>,
    },
    Request {
        id: u64,
        request: Box<Request>,
        timeout_ms: u64,
    },
    Capture {
        round: u64,
        shard: ShardId,
        order: CaptureOrder,
    },
    /// The result of [`ArchiveInput::Read`]. The plan has no remote source any more.
    Read {
        token: ReadToken,
        result: Result<ReadPlan, RemoteError>,
    },
    /// For the leader of a slot to propose, if it still has this term.
    Tier {
        shard: ShardId,
        term: u64,
        ends: TieredEnds,
    },
    /// The archive shows that the records below an offset were deleted. The slot has forgotten that in a recovery.
    Deleted {
        shard: ShardId,
        partition: PartitionId,
        before: u64,
    },
}

/// Why remote records were not read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemoteError {
    /// A later read may succeed.
    Unavailable(String),
    /// The last checkpoint cannot supply these offsets.
    Lacking { shard: ShardId, partition: PartitionId, offsets: Range<u64> },
}

/// What an archiver does with the capture of a shard.
#[derive(Debug)]
pub enum CaptureOrder {
    /// Takes the state, after [`RoundStep::Confirm`].
    Take { id: u64 },
    /// Only these partitions will be read, from these offsets on.
    Narrow(BTreeMap<PartitionId, u64>),
    /// Reads the first records in some offsets.
    Read { id: u64, partition: PartitionId, offsets: Range<u64> },
    /// A partition is read.
    Done(PartitionId),
    /// Ends the capture. The partitions whose upload continues in the next round keep their tombstones.
    End { growing: BTreeSet<PartitionId> },
}
