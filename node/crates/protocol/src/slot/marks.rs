//! The state of a partition's compaction by key: what the leader has decided, and how far this replica has carried it out.
//!
//! The records that remain are a function of the log and of the decision, so all replicas converge:
//! - Below `below`, a record is removed if a later one below `below` has its key.
//! - Below `horizon`, tombstones are removed too. It is less than `below`, so the last record of a partition always stays.
//! - Below `clear_below`, the records of aborted transactions are removed. That also happens in topics without compaction by key.

use hcube_core::failpoints::{self, Failpoint};
use serde::{Deserialize, Serialize};

pub use crate::command::CompactionDecision;

/// How far the records of one replica are compacted. They change together with its chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CompactionMarks {
    /// The replica has no record that is replaced by one below this offset.
    pub compacted: u64,
    /// Below this offset, it may lack tombstones. At most `compacted`.
    pub dropped: u64,
    /// Below this offset, it has no tombstone. At most `dropped`.
    pub purged: u64,
    /// Below this offset, it has no aborted record, except of transactions that end later.
    pub cleared: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CompactionState {
    pub decision: CompactionDecision,
    pub marks: CompactionMarks,
}

impl CompactionDecision {
    /// Whether it may remove a record from an offset on that an earlier decision has left.
    pub fn removes_more(self, earlier: Self, from: u64) -> bool {
        let ends = [
            (self.below, earlier.below),
            (self.horizon, earlier.horizon),
            (self.clear_below, earlier.clear_below),
        ];
        ends.into_iter().any(|(end, earlier)| end > earlier.max(from))
            && !failpoints::is_enabled(Failpoint::CompactionDuringCapture)
    }

    /// Applies a later decision. Nothing that was decided is taken back.
    pub(super) fn advance(&mut self, later: Self, next_offset: u64) {
        let below = self.below.max(later.below.min(next_offset));
        let horizon = self.horizon.max(later.horizon).min(below.saturating_sub(1));
        let clear_below = self.clear_below.max(later.clear_below.min(next_offset)).max(below);
        *self = Self { below, horizon, clear_below, ..later };
    }
}

impl CompactionMarks {
    /// The marks of a replica whose records consist of two parts with these marks.
    pub fn with(self, other: Self) -> Self {
        Self {
            compacted: self.compacted.min(other.compacted),
            dropped: self.dropped.max(other.dropped),
            purged: self.purged.min(other.purged),
            cleared: self.cleared.min(other.cleared),
        }
    }

    /// Marks that show that there may be holes, even without a decision. A compaction below 1 removes nothing.
    pub fn with_holes(self) -> Self {
        Self { compacted: self.compacted.max(1), ..self }
    }

    /// The marks of only the records from `first` on. Those are replaced by no earlier one.
    pub fn of_part(self, first: u64) -> Self {
        let dropped = if self.dropped > first { self.dropped } else { 0 };
        Self {
            compacted: self.compacted.max(first),
            dropped,
            purged: self.purged.max(first),
            cleared: self.cleared.max(first),
        }
    }

    /// The marks of only the records below `end`. The later ones will come from the log, which is never compacted.
    pub fn below(self, end: u64) -> Self {
        let dropped = self.dropped.min(end);
        Self {
            compacted: self.compacted.min(end),
            dropped,
            purged: self.purged.min(dropped),
            cleared: self.cleared.min(end),
        }
    }
}
