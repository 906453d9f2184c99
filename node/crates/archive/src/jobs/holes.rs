//! Writes holes in place of the records that the plan of a restore has given up.

use std::collections::BTreeMap;

use hcube_core::record::Batch;
use hcube_log::sorted::Row;
use hcube_protocol::PartitionId;
use hcube_protocol::slot::{PartitionState, SlotStateMachine};

use crate::checkpoint::{MissingOffsets, RestoreGaps};
use crate::manifest::IndexedExtent;

pub(super) struct SlotHoles<'g> {
    pub gaps: &'g RestoreGaps,
    /// The offset after the last message so far, without those of open transactions.
    ends: BTreeMap<PartitionId, u64>,
    /// The same where each hole begins.
    ends_before: BTreeMap<MissingOffsets, u64>,
}

impl<'g> SlotHoles<'g> {
    pub fn new(gaps: &'g RestoreGaps) -> Self {
        Self { gaps, ends: BTreeMap::new(), ends_before: BTreeMap::new() }
    }

    /// Those that overlap some offsets.
    fn overlapping(&self, partition: PartitionId, first: u64, end: u64) -> &'g [MissingOffsets] {
        let all = &self.gaps.offsets;
        let later = &all[all.partition_point(|lost| (lost.partition, lost.end) <= (partition, first))..];
        &later[..later.partition_point(|lost| (lost.partition, lost.first) < (partition, end))]
    }

    /// Call it for the extents of a partition in their order.
    pub fn apply(
        &mut self,
        (key, extent): &IndexedExtent,
        mut rows: Vec<Row>,
        state: &PartitionState,
    ) -> Vec<Row> {
        let id @ (topic, partition) = key.partition;
        rows.retain(|row| {
            self.overlapping(id, row.base_offset.max(extent.first), row.end_offset()).is_empty()
        });
        let mut rows = rows.into_iter().peekable();
        let mut all = Vec::new();
        for lost in self.overlapping(id, extent.first, extent.end) {
            while let Some(row) = rows.next_if(|row| row.base_offset < lost.first) {
                all.push(self.pass(row, state));
            }
            self.ends_before.entry(*lost).or_insert(self.ends.get(&id).copied().unwrap_or(0));
            let timestamp_ms = rows.peek().map_or(extent.last_ms, |next| next.timestamp_ms);
            let end = lost.end.min(extent.end);
            for base_offset in (lost.first.max(extent.first)..end).step_by(u32::MAX as usize) {
                let records = u32::try_from(end - base_offset).unwrap_or(u32::MAX);
                let batch = Batch::hole(records).bytes().clone();
                all.push(Row { topic, partition, base_offset, records, timestamp_ms, batch });
            }
        }
        all.extend(rows.map(|row| self.pass(row, state)));
        all
    }

    fn pass(&mut self, row: Row, state: &PartitionState) -> Row {
        let batch = Batch::parse_stored(row.batch.clone()).expect("rows have valid batches");
        let is_open = state
            .open_records()
            .any(|open| open.producer == batch.producer().id && open.first <= row.base_offset);
        if let Some(delta) = batch.deltas().last().filter(|_| !is_open) {
            self.ends.insert((row.topic, row.partition), row.base_offset + u64::from(delta) + 1);
        }
        row
    }

    /// Readers must not wait for a last message that is lost.
    pub fn lower_ends(self, slot: &mut SlotStateMachine) {
        for (lost, end_before) in self.ends_before {
            slot.lose_records(lost.partition, lost.first..lost.end, end_before);
        }
    }
}
