//! A slot that has lost entries. No offset that they may have assigned is assigned again.
//!
//! [`SlotCommand::Lost`](crate::command::SlotCommand::Lost) opens the loss. The entries behind it may depend on the lost ones, so a
//! publish may skip offsets then. The slot serves nobody until its leader has recorded the loss in the metadata, and has resumed.

use std::collections::BTreeSet;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_core::meta::{LossCause, LossRecord, LostRange, Meta};
use hcube_core::topic::slot_of;
use serde::{Deserialize, Serialize};

use super::{Applied, PartitionState, SlotStateMachine};
use crate::command::{LostEntries, PartitionId, Resumption};
use crate::transaction::TransactionMark;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenLoss {
    lost: LostEntries,
    /// The partitions in which a later publish has shown how many offsets were lost.
    continued: BTreeSet<PartitionId>,
}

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

    /// `None` without an open loss.
    pub fn loss_outcome(&self, shard: ShardId, meta: &Meta) -> Option<LossOutcome> {
        let OpenLoss { lost, continued } = self.loss.as_ref()?;
        let mut ranges = lost.ranges.clone();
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

    pub(super) fn begin_loss(&mut self, lost: &LostEntries) -> Applied {
        let empty = || LostEntries { offsets: 0, ranges: Vec::new(), ..*lost };
        let open = self.loss.get_or_insert_with(|| OpenLoss { lost: empty(), continued: BTreeSet::new() });
        open.lost.offsets += lost.offsets;
        open.lost.ranges.extend(&lost.ranges);
        if lost.offsets > 0 {
            open.continued.clear();
        }
        Applied::Done
    }

    /// Makes up for the entries that a publish depends on. Returns its mark, unless that ends a transaction whose beginning is lost.
    pub(super) fn bridge_loss<'m>(
        &mut self,
        index: u64,
        id: PartitionId,
        base_offset: u64,
        mark: Option<&'m TransactionMark>,
    ) -> Option<&'m TransactionMark> {
        let OpenLoss { lost, continued } = self.loss.as_mut().expect("a loss is open");
        let partition = self.partitions.entry(id).or_insert_with(|| PartitionState::new(lost.topics_version));
        let first = partition.next_offset();
        if lost.cause != LossCause::Fork {
            lost.ranges.retain(|range| range.partition != id || range.first < first);
        }
        lost.ranges.extend((first < base_offset).then_some(LostRange {
            partition: id,
            first,
            end: base_offset,
            is_exact: true,
        }));
        continued.insert(id);
        partition.push_hole(base_offset, self.timestamp_ms.max(1), index);
        if let Some(TransactionMark::Begin(head)) = mark {
            partition.abort_if_open(&head.id);
        }
        let mark = mark.filter(|mark| partition.fits(mark));
        self.count_state_bytes();
        mark
    }

    pub(super) fn resume(&mut self, index: u64, resumption: &Resumption) -> Applied {
        let is_open = self.loss.take_if(|loss| loss.lost.id == resumption.id).is_some();
        if is_open && !failpoints::is_enabled(Failpoint::LostOffsetsReused) {
            self.timestamp_ms = self.timestamp_ms.max(resumption.time_ms);
            for (id, end) in &resumption.ends {
                let partition = self
                    .partitions
                    .entry(*id)
                    .or_insert_with(|| PartitionState::new(resumption.topics_version));
                partition.push_hole(*end, self.timestamp_ms, index);
            }
            self.count_state_bytes();
        }
        Applied::Done
    }
}
