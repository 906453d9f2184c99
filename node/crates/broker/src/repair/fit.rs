//! Whether records of a compacted replica fit between those of another one.

use hcube_core::failpoints::{self, Failpoint};
use hcube_protocol::slot::{Chunk, CompactionMarks, PartitionState};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Misfit {
    /// The sender has dropped a tombstone whose value may be in the records before.
    Ahead,
    /// It may have a value whose tombstone is gone here, or an aborted record that is no longer listed here.
    Behind,
}

/// The marks of a fetched chunk alone.
pub(super) fn marks_of(own: &PartitionState, chunk: &Chunk, sender: CompactionMarks) -> CompactionMarks {
    let sender =
        if failpoints::is_enabled(Failpoint::RepairIgnoresMarks) { own.compaction().marks } else { sender };
    let marks = sender.of_part(chunk.first);
    CompactionMarks { dropped: marks.dropped.min(chunk.end), ..marks }
}

/// The marks of the replica with fetched records that end at an offset. `is_prefix` is whether it keeps none before them.
pub(super) fn combined(
    own: &PartitionState,
    fetched: CompactionMarks,
    end: u64,
    is_prefix: bool,
) -> Result<CompactionMarks, Misfit> {
    let mut marks = own.compaction().marks;
    let forgotten = own.aborted().map_or(0, |aborted| aborted.forgotten());
    if marks.dropped > end.max(fetched.compacted) || forgotten > fetched.cleared.max(own.log_start()) {
        return Err(Misfit::Behind);
    }
    if is_prefix && fetched.dropped > 0 {
        marks.compacted = marks.compacted.max(end);
    }
    if marks.compacted < fetched.dropped { Err(Misfit::Ahead) } else { Ok(marks.with(fetched)) }
}
