//! The reads and flushes that a peer orders, and their results.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::ids::ShardId;
use hcube_log::{LogPosition, SortedFileId, SortedFileMeta};
use hcube_metadata::Meta;

use crate::PartitionId;
use crate::slot::{AbortedBatches, SlotStateMachine};
use crate::stored_batch::StoredBatch;

/// Connects an [`crate::Action::Read`] with its [`crate::Event::ReadDone`], and names the component that gets the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadToken {
    /// For the call with this ID.
    Call(u64),
    /// For the search with which retention finds a new log start.
    Retention(u64),
    /// For an upload to the archive.
    Capture(u64),
}

/// Batches to read for a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadPlan {
    pub partition: PartitionId,
    /// First offset to return.
    pub from: u64,
    /// Records below this offset are deleted, and trimmed from the first batch.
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
    pub aborted: AbortedBatches,
    /// Whether holes after the last record are returned, as one batch.
    pub reports_last_hole: bool,
}

/// Where one or more consecutive batches are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchSource {
    /// One batch in memory.
    Memory(StoredBatch),
    /// One batch in a log entry, see [`batch_of`](crate::command::batch_of).
    Log { base_offset: u64, timestamp_ms: u64, position: LogPosition },
    /// Batches in a sorted file, up to the offset `end` (exclusive). Later timestamps than `newest_ms` are wrong, and
    /// lowered to it.
    File { file: SortedFileMeta, end: u64, newest_ms: u64 },
    /// The same in the archive. The archiver replaces it with batches in memory, before the storage gets the plan.
    Remote { first: u64, end: u64, newest_ms: u64 },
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
    /// The records are in the archive, whose store fails.
    #[error("{0}")]
    Store(String),
    /// The disk failed or the data is corrupt.
    #[error("{0}")]
    Failed(String),
}
