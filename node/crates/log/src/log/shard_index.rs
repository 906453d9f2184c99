//! In-memory index of a shard: enough to check writes and to find the segments it pins.

use std::sync::Arc;

use hcube_core::ids::ReplicaId;

use crate::ops::{Base, HardState, LogPosition};

/// The index of one replica on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShardIndex {
    pub(crate) replica: ReplicaId,
    /// The latest base. It is copied from here, because its frame may be damaged by then. Raft shares the memory of its state.
    pub(crate) content: Arc<Base>,
    /// Payload of the latest base frame.
    pub(crate) base: LogPosition,
    /// The latest hard state, and the segment of its frame.
    pub(crate) hard_state: Option<(HardState, u64)>,
    /// The segments that hold the entries above the base, in order and without gaps.
    pub(crate) runs: Vec<EntryRun>,
    /// The term of the last entry, or of the base if there is none.
    pub(crate) last_term: u64,
}

/// A run of consecutive entries in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryRun {
    pub(crate) segment: u64,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl ShardIndex {
    /// Index of the last entry, or of the base if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.runs.last().map_or(self.content.index, |run| run.last)
    }

    /// The oldest segment with an entry above the base.
    pub(crate) fn oldest_needed(&self) -> Option<u64> {
        self.runs.iter().map(|run| run.segment).min()
    }

    /// Removes the entries from `first` on.
    pub(crate) fn truncate(&mut self, first: u64) {
        self.runs.retain(|run| run.first < first);
        if let Some(run) = self.runs.last_mut() {
            run.last = run.last.min(first - 1);
        }
    }

    pub(crate) fn push(&mut self, index: u64, segment: u64) {
        match self.runs.last_mut() {
            Some(run) if run.segment == segment => run.last = index,
            _ => self.runs.push(EntryRun { segment, first: index, last: index }),
        }
    }

    /// Removes the entries up to and including `index`.
    pub(crate) fn flush(&mut self, index: u64) {
        self.runs.retain(|run| run.last > index);
        if let Some(run) = self.runs.first_mut() {
            run.first = run.first.max(index.saturating_add(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_follow_appends_truncations_and_flushes() {
        let base = LogPosition { segment: 1, offset: 64, length: 0 };
        let (replica, hard_state, runs) = (ReplicaId(1), None, Vec::new());
        let mut shard = ShardIndex {
            last_term: 0,
            replica,
            content: Arc::new(Base { index: 3, term: 1, ..Base::default() }),
            base,
            hard_state,
            runs,
        };
        assert_eq!((shard.last(), shard.oldest_needed()), (3, None));
        for (index, segment) in [(4, 1), (5, 1), (6, 2), (7, 3)] {
            shard.push(index, segment);
        }
        shard.truncate(6);
        assert_eq!((shard.last(), shard.runs.len()), (5, 1));
        shard.push(6, 4);
        shard.truncate(5);
        shard.push(5, 4);
        assert_eq!(
            shard.runs,
            [EntryRun { segment: 1, first: 4, last: 4 }, EntryRun { segment: 4, first: 5, last: 5 }]
        );
        shard.flush(4);
        assert_eq!(shard.oldest_needed(), Some(4));
        shard.flush(5);
        assert_eq!(shard.oldest_needed(), None);
    }
}
