//! The records that a replica should have, but cannot read. A restart forgets them, and the next read finds them again.

use std::collections::BTreeMap;
use std::ops::Range;

use hcube_protocol::PartitionId;
use hcube_protocol::damage::DiskPart;
use hcube_protocol::slot::SlotStateMachine;

/// By partition and end. They do not overlap.
#[derive(Debug, Default)]
pub(crate) struct UnreadableRuns(BTreeMap<(PartitionId, u64), UnreadableRun>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnreadableRun {
    pub partition: PartitionId,
    pub first: u64,
    pub end: u64,
    pub part: DiskPart,
    pub retry_tick: u64,
    /// Attempts in which all replicas have responded, but not with records that fit.
    pub failures: u32,
    pub is_lost: bool,
    /// An administrator has given up the lost records.
    pub is_skipped: bool,
}

impl UnreadableRun {
    pub fn new(partition: PartitionId, Range { start: first, end }: Range<u64>, part: DiskPart) -> Self {
        Self { partition, first, end, part, retry_tick: 0, failures: 0, is_lost: false, is_skipped: false }
    }
}

impl UnreadableRuns {
    pub fn iter(&self) -> impl Iterator<Item = &UnreadableRun> {
        self.0.values()
    }

    pub fn has_part(&self, part: DiskPart) -> bool {
        self.iter().any(|run| run.part == part)
    }

    /// The run with this offset, or the next one.
    pub fn next(&self, partition: PartitionId, offset: u64) -> Option<UnreadableRun> {
        self.0
            .range((partition, offset.saturating_add(1))..=(partition, u64::MAX))
            .next()
            .map(|(_, run)| *run)
    }

    pub fn at(&self, partition: PartitionId, offset: u64) -> Option<UnreadableRun> {
        self.next(partition, offset).filter(|run| run.first <= offset)
    }

    /// Adds the offsets that are in no run yet.
    pub fn add(&mut self, partition: PartitionId, offsets: Range<u64>, part: DiskPart) {
        let mut first = offsets.start;
        while first < offsets.end {
            let known = self.next(partition, first).map_or(u64::MAX..u64::MAX, |run| run.first..run.end);
            let end = offsets.end.min(known.start);
            if first < end {
                self.0.insert((partition, end), UnreadableRun::new(partition, first..end, part));
            }
            first = known.end;
        }
    }

    /// What remains of a run counts as just found.
    pub fn remove(&mut self, partition: PartitionId, offsets: Range<u64>) {
        while let Some(run) = self.next(partition, offsets.start).filter(|run| run.first < offsets.end) {
            self.0.remove(&(partition, run.end));
            self.add(partition, run.first..offsets.start, run.part);
            self.add(partition, offsets.end..run.end, run.part);
        }
    }

    pub fn replace(&mut self, run: UnreadableRun) {
        self.remove(run.partition, run.first..run.end);
        self.0.insert((run.partition, run.end), run);
    }

    /// Forgets the runs whose chunks were deleted or moved.
    pub fn retain_stored(&mut self, slot: &SlotStateMachine) {
        self.0.retain(|_, run| {
            let chunks =
                slot.partition(run.partition).into_iter().flat_map(|state| state.chunks_from(run.first));
            chunks.take_while(|chunk| chunk.first < run.end).any(|chunk| run.part == chunk.location.into())
        });
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;

    use super::*;

    #[test]
    fn a_later_check_keeps_what_is_known_about_a_run() {
        let partition = (TopicId(1), 0);
        let mut runs = UnreadableRuns::default();
        runs.add(partition, 10..20, DiskPart::Log);
        runs.replace(UnreadableRun { end: 15, is_lost: true, ..runs.at(partition, 19).unwrap() });
        runs.add(partition, 5..30, DiskPart::Log);
        runs.remove(partition, 18..25);
        let found: Vec<_> = runs.iter().map(|run| (run.first..run.end, run.is_lost)).collect();
        assert_eq!(found, [(5..10, false), (10..15, true), (15..18, false), (25..30, false)]);
        assert_eq!(runs.at(partition, 18), None);
    }
}
