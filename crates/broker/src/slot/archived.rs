//! The state of a slot in an archive, and what a restore changes.

use bytes::Bytes;
use hcube_core::ids::{ReplicaId, ShardId, TopicId};
use hcube_core::rng::Rng;
use hcube_log::SortedFileId;

use super::{AbortedList, Chunk, CompactionMarks, SlotStateMachine};
use crate::command::PartitionId;
use crate::transaction::ProducerEpoch;

/// The location of all chunks in an archived state. No replica has this file.
const ARCHIVE: SortedFileId = SortedFileId { shard: ShardId::META, replica: ReplicaId(0), generation: 0 };
/// No client has this number.
const NO_PRODUCER: ProducerEpoch = ProducerEpoch { number: 0, epoch: 0 };

impl SlotStateMachine {
    /// Encodes a captured state as a snapshot. It lists no aborted transactions, because the archive has holes in their place.
    pub fn encode_for_archive(mut self) -> Bytes {
        self.flushed(u64::MAX, &self.files(), Some(ARCHIVE));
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
    pub fn restore(&mut self, seed: u64, has_topic: impl Fn(TopicId) -> bool) {
        // The versions of the placement begin again.
        self.conf_version = 0;
        self.partitions.retain(|(topic, _), _| has_topic(*topic));
        self.transactional_ids.replace_producers(&mut Rng::new(seed));
        for transactions in self.partitions.values_mut().filter_map(|state| state.transactions_mut()) {
            transactions.open.iter_mut().for_each(|open| open.head.producer = NO_PRODUCER);
        }
        self.count_state_bytes();
        self.count_producers();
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
