//! The state of a slot in an archive, and what a restore changes.

use std::ops::Range;

use bytes::Bytes;
use hcube_core::meta::LossCause;
use hcube_core::rng::Rng;

use super::{AbortedList, Chunk, ChunkLocation, CompactionMarks, SlotStateMachine};
use crate::PartitionId;
use crate::command::LostEntries;
use crate::transaction::ProducerEpoch;

/// No client has this number.
const NO_PRODUCER: ProducerEpoch = ProducerEpoch { number: 0, epoch: 0 };

impl SlotStateMachine {
    /// Encodes a captured state as a snapshot. It lists no aborted transactions, because the archive has holes in their place.
    pub fn encode_for_archive(mut self) -> Bytes {
        for state in self.partitions.values_mut() {
            state.chunks_mut().for_each(|chunk| chunk.location = ChunkLocation::Remote);
            state.clear_remote(&(state.compaction().marks.cleared..u64::MAX));
            state.join_chunks();
        }
        self.history = Default::default();
        for transactions in self.partitions.values_mut().filter_map(|state| state.transactions_mut()) {
            transactions.aborted = AbortedList::default();
        }
        self.encode()
    }

    /// Prepares an archived state for a new hypercube. All its replicas must use the same seed.
    ///
    /// Producers may have survived, and believe in records that the archive lacks. So none of them can commit a transaction, or add
    /// records to one that is decided but has no marker yet.
    pub fn restore(&mut self, seed: u64, is_kept: impl Fn(PartitionId) -> bool) {
        // The versions of the placement begin again.
        self.conf_version = 0;
        self.tier_source = None;
        self.clear_tiered_ends();
        self.partitions.retain(|id, _| is_kept(*id));
        self.transactional_ids.replace_producers(&mut Rng::new(seed));
        for transactions in self.partitions.values_mut().filter_map(|state| state.transactions_mut()) {
            transactions.open.iter_mut().for_each(|open| open.head.producer = NO_PRODUCER);
        }
        self.count_state_bytes();
        self.count_producers();
    }

    /// Notes that this state is older than the others of its restore. Groups in those may have passed offsets that it lacks.
    pub fn lose_newest(&mut self, index: u64, id: u64, topics_version: u64) {
        let offsets = LostEntries::UNKNOWN_OFFSETS;
        self.begin_loss(
            index,
            &LostEntries { id, cause: LossCause::Damage, topics_version, offsets, ranges: Vec::new() },
        );
    }

    /// Notes that a restore has a hole at these offsets. `end_before` is the offset after the last settled message before them.
    pub fn lose_records(&mut self, id: PartitionId, lost: Range<u64>, end_before: u64) {
        // The hole only matters to the ends if it reaches the visible one.
        let Some(state) = self.partitions.get_mut(&id).filter(|state| lost.end >= state.visible_end().0)
        else {
            return;
        };
        let has_last = |end: u64| lost.start < end && end <= lost.end;
        for open in state.open_transactions().to_vec() {
            if open.records.is_some_and(|records| has_last(records.end)) {
                state.end_if_open(&open.head.id, false);
            }
        }
        let transactions = state.used_transactions();
        let ends = transactions.open.iter_mut().map(|open| &mut open.settled_before);
        ends.chain([&mut transactions.settled_end])
            .filter(|end| has_last(**end))
            .for_each(|end| *end = end_before);
        self.count_state_bytes();
    }

    /// Replaces the chunks of an archived state with the downloaded ones, which have these marks.
    pub fn restore_chunks(
        &mut self,
        mut downloaded: impl FnMut(PartitionId) -> (Vec<Chunk>, CompactionMarks),
    ) {
        self.set_chunks(|id, state| {
            let (chunks, marks) = downloaded(id);
            // An earlier leader may have skipped lost records.
            let has_new_holes = !state.may_have_holes() && chunks.iter().any(|chunk| chunk.holes > 0);
            if !state.is_compacted() && !has_new_holes {
                return (chunks, CompactionMarks::default());
            }
            let marks = CompactionMarks { cleared: state.compaction().decision.clear_below, ..marks };
            (chunks, marks.with_holes().below(state.next_offset()))
        });
    }
}
