//! Which records of a slot the archive has, and which ones only the archive has. See `docs/internals/tiering.md`.
//!
//! The *tiered end* of a partition is replicated. Below it, each replica may *evict* its chunks, which makes them remote.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::counts::share;
use super::{Chunk, ChunkLocation, PartitionState, SlotStateMachine};
use crate::PartitionId;
use crate::command::{TierSource, TieredEnds};

/// Where one replica has the records of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionTiers {
    pub tiered_end: u64,
    /// From this offset on, all records are on the disk.
    pub local_start: u64,
    pub remote_bytes: u64,
}

impl SlotStateMachine {
    pub fn tier_source(&self) -> Option<TierSource> {
        self.tier_source
    }

    pub fn tier(&mut self, TieredEnds { source, ends }: &TieredEnds) {
        if self.tier_source.replace(*source).is_some_and(|before| before.id != source.id) {
            self.clear_tiered_ends();
        }
        for (id, end) in ends {
            if let Some(state) = self.partitions.get_mut(id) {
                state.tiered_end = state.tiered_end.max(state.next_offset().min(*end));
            }
        }
    }

    pub(super) fn clear_tiered_ends(&mut self) {
        self.partitions.values_mut().for_each(|state| state.tiered_end = 0);
    }

    pub(super) fn tiered_ends(&self) -> Option<TieredEnds> {
        let ends = self.partitions().map(|(id, state)| (id, state.tiered_end)).filter(|(_, end)| *end > 0);
        Some(TieredEnds { source: self.tier_source?, ends: ends.collect() })
    }

    /// Makes the chunks in files remote that end at this offset or before.
    pub fn evict(&mut self, id: PartitionId, end: u64) {
        let state = self.partitions.get_mut(&id).expect("the partition is open");
        let evicted = state.chunks_mut().take_while(|chunk| chunk.end <= end);
        for chunk in evicted.filter(|chunk| matches!(chunk.location, ChunkLocation::File(_))) {
            chunk.location = ChunkLocation::Remote;
        }
        state.join_chunks();
    }

    pub fn has_remote_chunks(&self) -> bool {
        self.partitions.values().any(|state| state.remote_chunks().next().is_some())
    }

    /// Size of the batches on the disk, and of those in the archive only.
    pub fn local_and_remote_bytes(&self) -> (u64, u64) {
        let sizes =
            self.partitions.values().map(|state| (state.remaining_bytes(), state.tiers().remote_bytes));
        sizes.fold((0, 0), |(local, remote), (all, own)| (local + all - own, remote + own))
    }
}

impl PartitionState {
    /// A confirmed checkpoint has had all records below this offset. 0 once the partition is compacted by key: it stays on the disks.
    pub fn tiered_end(&self) -> u64 {
        if self.compaction().decision.below > 0 { 0 } else { self.tiered_end }
    }

    /// Below this offset, the archive may have the only copy.
    pub fn only_copy_end(&self) -> u64 {
        self.remote_chunks().next_back().map_or(0, |chunk| chunk.end).max(self.tiered_end())
    }

    pub fn remote_chunks(&self) -> impl DoubleEndedIterator<Item = &Chunk> {
        self.chunks().filter(|chunk| chunk.location == ChunkLocation::Remote)
    }

    pub fn tiers(&self) -> PartitionTiers {
        let kept = self
            .remote_chunks()
            .map(|chunk| share(chunk.bytes, chunk.first..chunk.end, &(self.log_start()..u64::MAX)));
        PartitionTiers {
            tiered_end: self.tiered_end(),
            local_start: self.remote_chunks().next_back().map_or(0, |chunk| chunk.end).max(self.log_start()),
            remote_bytes: kept.sum(),
        }
    }

    /// The retained chunks below an offset, as remote ones. The number of holes from there on makes that of a split chunk exact.
    pub fn remote_chunks_before(&self, end: u64, later_holes: u64) -> Vec<Chunk> {
        let holes = self.chunks_from(end).map(|chunk| chunk.holes).sum::<u64>().saturating_sub(later_holes);
        let parts = self.chunks().filter_map(|chunk| {
            let part = chunk.remote_part(&(0..end))?;
            Some(if part.end < chunk.end {
                Chunk { holes: holes.min(part.end - part.first), ..part }
            } else {
                part
            })
        });
        parts.filter(|chunk| chunk.end > self.log_start()).collect()
    }

    /// The mark `cleared` after a chunk has returned without its aborted records. They must not count both as its holes and as aborted.
    pub fn cleared_with(&self, returned: &Chunk) -> u64 {
        let cleared = self.compaction().marks.cleared;
        let aborted = self.aborted().map_or(&[][..], |list| list.all());
        let has_aborted = |offsets: Range<u64>| {
            aborted.iter().any(|one| one.first.max(offsets.start) < one.end.min(offsets.end))
        };
        let is_next = !has_aborted(cleared.max(self.log_start())..returned.first);
        if is_next && has_aborted(cleared..returned.end) { returned.end } else { cleared }
    }

    /// Counts the aborted records among these offsets as holes of the remote chunks. The archive has holes in their place.
    pub(super) fn clear_remote(&mut self, offsets: &Range<u64>) {
        let aborted = self.aborted().map(|list| list.all().to_vec()).unwrap_or_default();
        for chunk in self.chunks_mut().filter(|chunk| chunk.location == ChunkLocation::Remote) {
            let part = chunk.first.max(offsets.start)..chunk.end.min(offsets.end);
            // As differences, the shares of a transaction in several chunks add up to its count.
            let below =
                |end| aborted.iter().map(|one| share(one.count, one.first..one.end, &(0..end))).sum::<u64>();
            if !part.is_empty() {
                chunk.holes =
                    (chunk.holes + below(part.end) - below(part.start)).min(chunk.end - chunk.first);
            }
        }
    }
}

impl Chunk {
    /// The part of the chunk among some offsets, as a remote one. Its size and its holes are estimates, unless it is the whole chunk.
    pub fn remote_part(self, offsets: &Range<u64>) -> Option<Self> {
        let part = self.first.max(offsets.start)..self.end.min(offsets.end);
        (!part.is_empty()).then(|| Self {
            holes: share(self.holes, self.first..self.end, &part),
            location: ChunkLocation::Remote,
            ..self.part(part.start, part.end)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hcube_core::ids::{ReplicaId, ShardId, TopicId};
    use hcube_core::record::{Batch, BatchProducer, Record};
    use hcube_log::SortedFileId;

    use super::*;
    use crate::command::SlotCommand;

    const PARTITION: PartitionId = (TopicId(1), 0);

    /// Each of the first three records has a file, and the fourth is in the log.
    fn slot() -> SlotStateMachine {
        let mut slot = SlotStateMachine::default();
        slot.apply(1, &SlotCommand::Open { partition: PARTITION, version: 1 });
        let batch = Batch::build(BatchProducer::default(), &[Record::default()]).unwrap().bytes().clone();
        for offset in 0..4 {
            let file = SortedFileId { shard: ShardId(1), replica: ReplicaId(1), generation: offset };
            slot.flushed(u64::MAX, &BTreeSet::new(), Some(file));
            let publish = SlotCommand::Publish {
                partition: PARTITION,
                base_offset: offset,
                timestamp_ms: 1,
                batch: batch.clone(),
                mark: None,
            };
            slot.apply(2 + offset, &publish);
        }
        slot
    }

    fn tier(id: u64, ends: &[u64]) -> SlotCommand {
        let ends = ends.iter().map(|end| (PARTITION, *end)).collect();
        SlotCommand::Tier(TieredEnds { source: TierSource { id, checkpoint: 1 }, ends })
    }

    #[test]
    fn a_tiered_end_only_falls_with_another_tiering() {
        let mut slot = slot();
        let ends = [tier(1, &[2]), tier(1, &[1]), tier(1, &[9]), tier(2, &[])].map(|command| {
            slot.apply(9, &SlotCommand::decode(command.encode()).unwrap());
            slot.partition(PARTITION).unwrap().tiered_end()
        });
        assert_eq!(ends, [2, 2, 4, 0]);
    }

    #[test]
    fn evicted_chunks_join_free_their_files_and_survive_a_snapshot() {
        let mut slot = slot();
        slot.apply(9, &tier(1, &[4]));
        let (all, _) = slot.local_and_remote_bytes();
        slot.evict(PARTITION, 4);
        let state = slot.partition(PARTITION).unwrap();
        assert_eq!(Vec::from_iter(state.remote_chunks().map(|chunk| (chunk.first, chunk.end))), [(0, 3)]);
        assert_eq!(slot.local_and_remote_bytes(), (all / 4, 3 * all / 4));
        assert!(slot.files().is_empty());
        let file = SortedFileId { shard: ShardId(1), replica: ReplicaId(1), generation: 9 };
        slot.flushed(u64::MAX, &BTreeSet::new(), Some(file));
        assert_eq!(SlotStateMachine::decode(&slot.encode()).unwrap(), slot);
    }
}
