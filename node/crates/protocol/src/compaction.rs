//! The work of a compaction by key, which the storage executes.
//!
//! A *pass* maps the keys of the records that are new since the last one. Then it rewrites the chunks that lose a record, oldest first,
//! in *steps*. Each step writes one file.

use std::ops::Range;

use hcube_log::{SortedFileId, SortedFileMeta};

use crate::PartitionId;
use crate::slot::{AbortedBatches, Chunk};

/// A step of a pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompactionStep {
    pub partition: PartitionId,
    /// The offsets whose keys the first step maps. The storage keeps the map for the other steps, which have `None`.
    pub dirty: Option<Range<u64>>,
    /// Tombstones below this offset are removed.
    pub horizon: u64,
    /// These batches are removed too, and replace no record.
    pub aborted: AbortedBatches,
    /// The chunks that the pass has not examined yet, with their files.
    pub chunks: Vec<(Chunk, SortedFileMeta)>,
    /// The file to write.
    pub file: SortedFileId,
    /// The step ends with the chunk that reaches this many written bytes.
    pub bytes_max: u64,
    /// Whether a batch that grows too much becomes several. Otherwise the step fails.
    pub may_split: bool,
}

/// Result of a [`CompactionStep`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StepResult {
    /// The end of the mapped offsets. It is before that of `dirty` if the map is full.
    pub mapped_end: u64,
    /// The end of the last chunk that was examined. `None` if the pass is complete.
    pub continues_at: Option<u64>,
    /// Chunks that have changed, before and after.
    pub replaced: Vec<(Chunk, Chunk)>,
    pub file: Option<SortedFileMeta>,
}
