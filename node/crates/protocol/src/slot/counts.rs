//! How many messages a range of offsets has. Markers, aborted records and the holes of compactions are none.
//!
//! A chunk knows the number of its holes, and a transaction that of its records, but neither knows their offsets. So the count of a range
//! that splits one of them is an estimate.

use std::ops::Range;

use hcube_core::ends::{StoredEnd, VisibleEnd};
use hcube_core::ids::ConsumerGroupId;
use serde::{Deserialize, Serialize};

use super::aborted::TransactionRecords;
use super::marks::CompactionState;
use super::partition::{Chunk, PartitionState};
use super::progress::GroupProgress;
use crate::command::DeletedMessages;

/// At most this many bytes are read to replace an estimate.
pub const COUNTED_BYTES_MAX: u32 = 256 << 10;
/// A search passes at most this many chunks or transactions.
const STEPS_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MessageCount {
    /// With those that belong to no transaction.
    pub committed: u64,
    /// Those of open transactions.
    pub open: u64,
}

impl MessageCount {
    pub fn all(self) -> u64 {
        self.committed + self.open
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionEnds {
    pub visible: VisibleEnd,
    pub stored: StoredEnd,
    /// The open transactions. `None` if the partition has never had one.
    pub open: Option<Vec<TransactionRecords>>,
}

/// The messages of a partition from an offset on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tally {
    pub ends: PartitionEnds,
    pub compaction: CompactionState,
    pub count: MessageCount,
    /// The offsets to read for an exact count, and the count after them. `None` if there are none, or too many.
    pub estimated: Option<(Range<u64>, MessageCount)>,
}

impl PartitionState {
    pub fn ends(&self) -> PartitionEnds {
        let open = self.transactions().map(|_| self.open_records().collect());
        PartitionEnds { visible: self.visible_end(), stored: StoredEnd(self.next_offset()), open }
    }

    pub fn tally(&self, from: u64) -> Tally {
        let estimated = self.estimated_part(from.max(self.log_start()));
        Tally {
            ends: self.ends(),
            compaction: self.compaction(),
            count: self.count(&(from..u64::MAX)),
            estimated: estimated.map(|part| (part.clone(), self.count(&(part.end..u64::MAX)))),
        }
    }

    /// The number of committed messages.
    pub fn messages(&self, range: &Range<u64>) -> u64 {
        self.count(range).committed
    }

    /// Up to the stored end, even an estimate is 0 only if there is no message.
    pub fn count(&self, range: &Range<u64>) -> MessageCount {
        let range = range.start.max(self.log_start())..range.end.min(self.next_offset());
        let offsets = range.end.saturating_sub(range.start);
        if offsets == 0 || !self.may_have_holes() {
            return MessageCount { committed: offsets, open: 0 };
        }
        let has_last = |end: u64| u64::from(range.start < end && end <= range.end);
        let open = self
            .open_records()
            .map(|one| share(one.count, one.first..one.end, &range).max(has_last(one.end)))
            .sum();
        if range.start >= self.settled_end() {
            return MessageCount { committed: 0, open };
        }
        let holes: u64 =
            self.chunks_in(&range).map(|chunk| share(chunk.holes, chunk.first..chunk.end, &range)).sum();
        let uncleared = range.start.max(self.compaction().marks.cleared)..range.end;
        let aborted: u64 =
            self.aborted_records().map(|one| share(one.count, one.first..one.end, &uncleared)).sum();
        let committed = offsets.saturating_sub(holes + aborted + open).max(has_last(self.settled_end()));
        MessageCount { committed, open }
    }

    /// The number of messages below an offset that a group has neither finished nor given up.
    pub fn unfinished(&self, progress: &GroupProgress, below: u64) -> u64 {
        let leased =
            progress.leased().overlapping(&(0..below)).map(|(run, _)| run.end.min(below) - run.start);
        let returned = progress.returned().overlapping(&(0..below)).map(|(run, returned)| {
            let run = run.start..run.end.min(below);
            // A delivery has removed the holes from its run.
            if returned.lease > 0 { run.end - run.start } else { self.messages(&run) }
        });
        leased.chain(returned).sum::<u64>() + self.count(&(progress.frontier()..below)).all()
    }

    /// The approximate timestamp of the first message from this offset on, in milliseconds since 1970.
    pub fn next_message_ms(&self, from: u64) -> Option<u64> {
        let mut parts = self.chunks_from(from).take(STEPS_MAX).map(|chunk| chunk.first.max(from)..chunk.end);
        self.timestamp_at(parts.find(|part| self.count(part).all() > 0).map_or(from, |part| part.start))
    }

    /// What a deletion below this offset removes. `None` if each offset counts as a message.
    pub fn deleted_messages(&self, below: u64) -> Option<DeletedMessages> {
        if !self.may_have_holes() || below > self.next_offset() {
            return None;
        }
        let mut end = self.last_message_end().min(below);
        // The holes of a compaction may have been tombstones, which a reader must not miss.
        let is_markers = |chunk: &&Chunk| chunk.is_hole() && chunk.first >= self.compaction().decision.below;
        while end > self.log_start()
            && let Some(markers) =
                self.chunks_from(end - 1).next().filter(|chunk| is_markers(chunk) && chunk.first < end)
        {
            end = markers.first;
        }
        let unfinished =
            self.groups().map(|(group, progress)| (group, self.unfinished(progress, below))).collect();
        Some(DeletedMessages { end, unfinished, unstarted: Vec::new() })
    }

    /// Like [`Self::deleted_messages`], also for those of `groups` that have no progress here. `None` if there is no such loss.
    pub fn deleted_messages_of(
        &self,
        groups: impl Iterator<Item = (ConsumerGroupId, bool)>,
        below: u64,
    ) -> Option<DeletedMessages> {
        let unstarted: Vec<_> = groups.filter(|(id, _)| self.group(*id).is_none()).collect();
        if unstarted.is_empty() || below <= self.log_start() || below > self.next_offset() {
            return None;
        }
        let lost = self.count(&(self.log_start()..below)).all();
        let (end, mut unfinished) = self
            .deleted_messages(below)
            .map_or((below, Vec::new()), |deleted| (deleted.end, deleted.unfinished));
        unfinished.extend(unstarted.iter().map(|(id, _)| (*id, lost)));
        (lost > 0).then_some(DeletedMessages { end, unfinished, unstarted })
    }

    /// The offsets from this one to the first that splits neither a transaction nor a chunk with holes.
    fn estimated_part(&self, from: u64) -> Option<Range<u64>> {
        if from >= self.last_message_end() {
            return None;
        }
        let cleared = self.compaction().marks.cleared;
        let half_cleared = self.aborted_records().filter(|one| one.first < cleared);
        let mut end = half_cleared.map(|one| one.end).fold(from, u64::max);
        for _ in 0..STEPS_MAX {
            let chunk = self
                .chunks_from(end)
                .next()
                .filter(|chunk| chunk.holes > 0)
                .map(|chunk| chunk.first..chunk.end);
            let transactions =
                self.open_records().chain(self.aborted_records()).map(|one| one.first..one.end);
            let next = transactions
                .chain(chunk)
                .filter(|span| span.start < end)
                .map(|span| span.end)
                .fold(end, u64::max);
            if next == end {
                let bytes: u64 = self.chunks_in(&(from..end)).map(|chunk| chunk.bytes).sum();
                return (from < end && bytes <= COUNTED_BYTES_MAX.into()).then_some(from..end);
            }
            end = next;
        }
        None
    }

    fn settled_end(&self) -> u64 {
        self.transactions().map_or(self.next_offset(), |transactions| transactions.settled_end)
    }

    /// The offset after the last message that is committed or open.
    fn last_message_end(&self) -> u64 {
        self.open_records().map(|one| one.end).fold(self.settled_end(), u64::max)
    }

    pub fn open_records(&self) -> impl Iterator<Item = TransactionRecords> {
        self.open_transactions().iter().filter_map(|open| open.records)
    }

    fn aborted_records(&self) -> impl Iterator<Item = TransactionRecords> {
        self.aborted().into_iter().flat_map(|list| list.all()).copied()
    }

    fn chunks_in(&self, range: &Range<u64>) -> impl Iterator<Item = &Chunk> {
        self.chunks_from(range.start).take_while(|chunk| chunk.first < range.end)
    }
}

/// How many of `count` things are in `part`, if they are spread evenly over `whole`.
pub(super) fn share(count: u64, whole: Range<u64>, part: &Range<u64>) -> u64 {
    let common = whole.end.min(part.end).saturating_sub(whole.start.max(part.start));
    if common == 0 {
        return 0;
    }
    u64::try_from(u128::from(count) * u128::from(common) / u128::from(whole.end - whole.start))
        .unwrap_or(common)
}
