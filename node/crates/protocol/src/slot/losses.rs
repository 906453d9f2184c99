//! A slot that has lost entries. No offset that they may have assigned is assigned again.
//!
//! [`SlotCommand::Lost`](crate::command::SlotCommand::Lost) opens the loss. The entries behind it may depend on the lost ones, so a
//! publish may skip offsets then. The slot serves no client until its leader has recorded the loss in the metadata, and has resumed.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ProducerId, ShardId};
use hcube_core::meta::LossCause;
use hcube_core::record::Batch;
use hcube_core::topic::slot_of;
use hcube_metadata::{LossRecord, LostRange, Meta};

use super::open_loss::OpenLoss;
use super::{Admission, Applied, PartitionState, SlotStateMachine, TransactionRecords};
use crate::PartitionId;
use crate::command::{LostEntries, Resumption};
use crate::transaction::{ProducerEpoch, Serial, TransactionHead, TransactionMark, TransactionalId};

const OFFSETS_PER_MS: u64 = 100;
/// The growth of a hole begins again after a month, which limits its size.
const CYCLE_MS: u64 = 30 * 86_400_000;

/// What a loss comes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossOutcome {
    pub record: LossRecord,
    /// All partitions with a hole, and where it ends.
    pub ends: Vec<(PartitionId, u64)>,
}

impl SlotStateMachine {
    /// Whether the slot has lost entries, and has not resumed yet.
    pub fn has_open_loss(&self) -> bool {
        self.loss.is_some()
    }

    /// The end of all offsets of a partition that are known to be assigned.
    pub fn assigned_end(&self, id: PartitionId) -> u64 {
        let ranges =
            self.loss.iter().flat_map(|loss| &loss.lost.ranges).filter(|range| range.partition == id);
        ranges
            .map(|range| range.end)
            .fold(self.partition(id).map_or(0, PartitionState::next_offset), u64::max)
    }

    /// The size of the hole for entries of unknown number. It grows with the time since the last publish, so that a second restore of the
    /// same snapshots passes the offsets that the first one has assigned.
    pub fn unknown_offsets(&self, now_ms: u64) -> u64 {
        LostEntries::UNKNOWN_OFFSETS + now_ms.saturating_sub(self.timestamp_ms) % CYCLE_MS * OFFSETS_PER_MS
    }

    /// `None` without an open loss.
    pub fn loss_outcome(&self, shard: ShardId, meta: &Meta) -> Option<LossOutcome> {
        let OpenLoss { lost, continued, unowned } = self.loss.as_ref()?;
        let mut ranges = lost.ranges.clone();
        let hidden =
            unowned.iter().filter(|(_, is_certain)| **is_certain).filter_map(|((id, producer), _)| {
                self.partition(*id)?
                    .open_records()
                    .find(|records| records.producer == *producer)
                    .map(|records| hidden_range(*id, records))
            });
        ranges.extend(hidden);
        for topic in meta.topics().filter(|_| lost.offsets > 0) {
            let in_slot = (0..topic.partitions)
                .filter(|number| shard == slot_of(&topic.name, *number, meta.slots).into());
            for partition in in_slot.map(|number| (topic.id, number)).filter(|id| !continued.contains(id)) {
                let first = self.assigned_end(partition);
                ranges.push(LostRange { partition, first, end: first + lost.offsets, is_exact: false });
            }
        }
        ranges.retain(|range| meta.topic_by_id(range.partition.0).is_some());
        let ends = ranges.iter().map(|range| (range.partition, range.end)).collect();
        Some(LossOutcome { record: LossRecord::new(lost.id, shard, lost.cause, ranges), ends })
    }

    pub(super) fn begin_loss(&mut self, index: u64, lost: &LostEntries) -> Applied {
        let empty = || LostEntries { offsets: 0, ranges: Vec::new(), ..*lost };
        let open = self.loss.get_or_insert_with(|| OpenLoss {
            lost: empty(),
            continued: BTreeSet::new(),
            unowned: BTreeMap::new(),
        });
        // A recovery that was interrupted gets no larger hole, so that a second restore of the same snapshots still passes it.
        let (before, added) = (open.lost.offsets, lost.offsets);
        open.lost.offsets = if before.min(added) >= LostEntries::UNKNOWN_OFFSETS {
            before.max(added)
        } else {
            before + added
        };
        open.lost.ranges.extend(&lost.ranges);
        if lost.offsets > 0 {
            open.continued.clear();
        }
        // Groups may have finished these offsets in later entries.
        for range in lost.ranges.iter().filter(|range| range.is_exact && lost.cause == LossCause::Damage) {
            if let Some(partition) =
                self.partitions.get_mut(&range.partition).filter(|state| state.next_offset() == range.first)
            {
                partition.push_hole(range.end, self.timestamp_ms.max(1), index);
            }
        }
        self.count_state_bytes();
        Applied::Done
    }

    /// Makes up for the entries that a publish depends on. Returns the mark that it has then.
    pub(super) fn bridge_loss(
        &mut self,
        index: u64,
        id: PartitionId,
        base_offset: u64,
        batch: &Batch,
        mark: Option<&TransactionMark>,
    ) -> Option<TransactionMark> {
        let loss = self.loss.as_mut().expect("a loss is open");
        let partition =
            self.partitions.entry(id).or_insert_with(|| PartitionState::new(loss.lost.topics_version));
        let first = partition.next_offset();
        if loss.lost.cause != LossCause::Fork {
            loss.lost.ranges.retain(|range| range.partition != id || range.first < first);
        }
        loss.continued.insert(id);
        if first < base_offset {
            loss.lost.ranges.push(LostRange { partition: id, first, end: base_offset, is_exact: true });
            // The gap may have had an abort, and the next commit would then be for another transaction.
            for open in partition.open_transactions().to_vec() {
                loss.lost.ranges.extend(open.records.map(|records| hidden_range(id, records)));
                partition.end_if_open(&open.head.id, false);
            }
            loss.unowned.retain(|(of, _), _| *of != id);
            partition.push_hole(base_offset, self.timestamp_ms.max(1), index);
        }
        let mark = loss.bridge_transaction(id, partition, batch, mark);
        self.count_state_bytes();
        mark
    }

    pub(super) fn resume(&mut self, index: u64, resumption: &Resumption) -> Applied {
        let Some(loss) = self.loss.take_if(|loss| loss.lost.id == resumption.id) else {
            return Applied::Done;
        };
        for ((id, producer), is_certain) in loss.unowned {
            self.partitions
                .entry(id)
                .and_modify(|partition| partition.end_if_open(&stand_in(producer), !is_certain));
        }
        if !failpoints::is_enabled(Failpoint::LostOffsetsReused) {
            self.timestamp_ms = self.timestamp_ms.max(resumption.time_ms);
            for (id, end) in &resumption.ends {
                let partition = self
                    .partitions
                    .entry(*id)
                    .or_insert_with(|| PartitionState::new(resumption.topics_version));
                partition.push_hole(*end, self.timestamp_ms, index);
            }
        }
        self.count_state_bytes();
        Applied::Done
    }
}

impl OpenLoss {
    /// A batch that may have lost the beginning of its transaction begins one of its own, so that a later abort can hide it.
    fn bridge_transaction(
        &mut self,
        id: PartitionId,
        partition: &mut PartitionState,
        batch: &Batch,
        mark: Option<&TransactionMark>,
    ) -> Option<TransactionMark> {
        let producer = batch.producer().id;
        match mark {
            Some(TransactionMark::Begin(head) | TransactionMark::BeginTentatively(head, _)) => {
                let earlier = partition
                    .open_transactions()
                    .iter()
                    .filter(|open| open.head.id == head.id || open.head.id == stand_in(producer));
                for open in earlier.cloned().collect::<Vec<_>>() {
                    self.lost.ranges.extend(open.records.map(|records| hidden_range(id, records)));
                    partition.end_if_open(&open.head.id, false);
                }
                self.unowned.remove(&(id, producer));
                mark.cloned()
            }
            Some(end @ TransactionMark::End { .. }) if partition.fits(end) => mark.cloned(),
            Some(TransactionMark::End { commits, .. }) => {
                let ended: Vec<_> = self
                    .unowned
                    .extract_if(.., |(of, _), _| *of == id)
                    .map(|((_, producer), _)| producer)
                    .collect();
                // Among several, it is unknown which one ends.
                let is_known = ended.len() == 1;
                let open =
                    partition.open_records().filter(|records| !is_known && ended.contains(&records.producer));
                self.lost.ranges.extend(open.map(|records| hidden_range(id, records)));
                ended
                    .into_iter()
                    .for_each(|producer| partition.end_if_open(&stand_in(producer), *commits && is_known));
                None
            }
            None => {
                let is_certain = batch.is_transactional() == Some(true);
                let lacks_batch = batch.is_transactional().is_none()
                    && matches!(partition.admit(batch), Admission::Refused(_));
                if producer == ProducerId::NONE
                    || !(is_certain || lacks_batch)
                    || partition.open_records().any(|records| records.producer == producer)
                {
                    return None;
                }
                self.unowned.insert((id, producer), is_certain);
                let head = TransactionHead {
                    id: stand_in(producer),
                    serial: Serial { term: 0, index: 0 },
                    producer: ProducerEpoch::first(0),
                };
                Some(TransactionMark::Begin(head))
            }
        }
    }
}

/// The ID of a transaction whose beginning is lost. No client has this scope.
fn stand_in(producer: ProducerId) -> TransactionalId {
    TransactionalId { scope: "(lost)".to_owned(), name: producer.0.to_string() }
}

/// The records of a transaction whose outcome is lost. They count as aborted.
fn hidden_range(partition: PartitionId, records: TransactionRecords) -> LostRange {
    LostRange { partition, first: records.first, end: records.end, is_exact: false }
}

#[cfg(test)]
mod tests;
