//! Brings the copies of a slot to its captured state.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem};
use hcube_protocol::PartitionId;
use hcube_protocol::archive::CaptureOrder;
use hcube_protocol::slot::SlotStateMachine;

use super::capture::ShardCapture;
use super::copy::{accept, align, first_damaged, is_only_copy, restart, review, trim_before};
use super::paging::{open_changed, write_pages};
use super::repack::repack;
use crate::catalog::ShardCatalog;
use crate::manifest::{CopyKey, ObjectId};
use crate::rows::{hole, parse_row};
use crate::tasks::Result;
use crate::writer::ObjectWriter;

pub(super) const REMOVED: &str = "loses records by retention or compaction before they are uploaded; keep them longer, or use a faster store";

pub(super) struct SlotUpload<'u> {
    pub capture: &'u mut ShardCapture,
    pub slot: &'u SlotStateMachine,
    pub catalog: &'u mut ShardCatalog,
    pub writer: &'u mut ObjectWriter,
    /// The objects to replace.
    pub damaged: BTreeSet<ObjectId>,
    pub is_tiered: bool,
}

pub(super) fn behind() -> ArchiveProblem {
    ArchiveCause::Behind
        .with("the upload has not caught up; if the pending bytes do not fall, use a faster store")
}

impl SlotUpload<'_> {
    pub(super) fn now_ms(&self) -> u64 {
        self.writer.bucket.io.now().mono_ms
    }

    /// Uploads the new records. Returns why the copies do not match the state afterwards.
    pub async fn copy_records(
        &mut self,
        deadline_ms: u64,
        urgent: impl Fn() -> Option<PartitionId>,
    ) -> Result<Option<ArchiveProblem>> {
        self.catalog.copies.retain(|key, _| self.slot.partition(key.partition).is_some());
        let mut unread = BTreeMap::new();
        let mut gap = None;
        for (id, state) in self.slot.partitions() {
            if let Some(second) = self.catalog.copies.get_mut(&CopyKey::second(id)) {
                align(second, state);
                trim_before(second, &self.damaged);
            }
            let copy = self.catalog.copies.entry(CopyKey::first(id)).or_default();
            if is_only_copy(copy, state, 0) && copy.start > state.log_start() {
                self.capture.delete_before(id, copy.start);
                gap =
                    Some(self.capture.gap(
                        id,
                        "has messages whose deletion it has forgotten; they are being deleted again",
                    ));
                continue;
            }
            align(copy, state);
            let from = first_damaged(copy, &self.damaged).map_or(copy.end, |extent| extent.first);
            unread.extend((from < state.next_offset()).then_some((id, from)));
        }
        if !self.damaged.is_empty() && !self.catalog.index.blocks.is_empty() {
            self.catalog.write_index(self.writer).await?;
        }
        self.capture.send(CaptureOrder::Narrow(unread.clone()));
        while let Some(first) = unread.keys().next().copied() {
            let id = std::iter::from_fn(&urgent).find(|id| unread.contains_key(id)).unwrap_or(first);
            gap = gap.or(self.replace(id, deadline_ms).await?);
            // A page takes only extents with objects of their own, and would have to copy others.
            let is_alone = self.is_tiered && self.writer.bucket.io.config.is_large(self.pending_bytes_of(id));
            if is_alone {
                self.writer.close().await?;
            }
            gap = gap.or(self.extend(CopyKey::first(id), deadline_ms).await?);
            if is_alone {
                self.writer.close().await?;
            }
            unread.remove(&id);
            self.capture.send(CaptureOrder::Done(id));
            if self.now_ms() >= deadline_ms && !unread.is_empty() {
                self.capture.growing.extend(unread.into_keys());
                self.capture.send(CaptureOrder::Narrow(BTreeMap::new()));
                return Ok(gap.or_else(|| Some(behind())));
            }
        }
        Ok(gap)
    }

    /// Appends records to a copy until the deadline, but at least one read. Returns why it does not match the state afterwards.
    ///
    /// Records that were removed after the capture spoil only this checkpoint. The next capture has the command that removed them.
    async fn extend(&mut self, key: CopyKey, deadline_ms: u64) -> Result<Option<ArchiveProblem>> {
        let id = key.partition;
        let state = self.slot.partition(id).expect("the copies are aligned");
        let copy = self.catalog.copies.get_mut(&key).expect("the copies are aligned");
        let aborted = state.aborted().map(|list| list.within(&(0..u64::MAX))).unwrap_or_default();
        let passed =
            state.open_records().filter(|_| failpoints::is_enabled(Failpoint::OpenRecordsNotArchived));
        let aborted =
            aborted.and(passed.filter(|records| records.end <= state.compaction().decision.clear_below));
        let end = state.next_offset();
        let mut is_spoiled = false;
        while copy.end < end {
            let read = match self.capture.read(id, copy.end..end).await {
                Ok(read) => read,
                Err(gap) => return Ok(Some(gap)),
            };
            self.catalog.stored = None;
            // A repair may bring records from a replica that has applied a later decision.
            let mut decision = read.compaction.decision;
            decision.below = decision.below.max(read.compaction.marks.compacted);
            is_spoiled |= decision.removes_more(state.compaction().decision, copy.end.max(1));
            if read
                .batches
                .first()
                .is_some_and(|first| accept(copy, first.base_offset, read.compaction.marks))
            {
                for stored in read.batches {
                    let row = parse_row(id, stored).filter(|(row, _)| {
                        row.base_offset <= copy.end && (copy.end + 1..=end).contains(&row.end_offset())
                    });
                    let Some((row, batch)) = row else {
                        return Ok(Some(
                            self.capture.gap(id, &format!("has no valid batch at offset {}", copy.end)),
                        ));
                    };
                    let is_aborted = aborted.contains(batch.producer().id, row.end_offset());
                    let row = if is_aborted { hole(&row, copy.end, end) } else { row };
                    self.writer.push_row(&mut copy.extents, &row, copy.end).await?;
                    copy.end = row.end_offset();
                }
            } else if !key.is_second && is_only_copy(copy, state, read.log_start) {
                return Ok(Some(
                    self.capture
                        .gap(id, &format!("does not continue its tiered messages at offset {}", copy.end)),
                ));
            } else {
                restart(copy, read.log_start.min(end));
                is_spoiled |=
                    copy.start > state.log_start() && !failpoints::is_enabled(Failpoint::PurgeDuringCapture);
            }
            if copy.end < end && self.writer.bucket.io.now().mono_ms >= deadline_ms {
                self.capture.growing.insert(id);
                return Ok(Some(behind()));
            }
        }
        Ok(is_spoiled.then(|| self.capture.gap(id, REMOVED)))
    }

    /// Frees space in the store until a time. Second copies get the first half of it. Returns the new damage that it finds.
    pub async fn maintain(&mut self, until_ms: u64) -> Result<BTreeMap<ObjectId, ArchiveProblem>> {
        let half_ms = self.now_ms().midpoint(until_ms);
        for (id, state) in self.slot.partitions().filter(|(_, state)| state.is_compacted()) {
            let second = CopyKey::second(id);
            let first = self.catalog.copies.get_mut(&CopyKey::first(id)).expect("the copies are aligned");
            let stale_ms = first.stale_ms;
            let is_due = review(first, state, self.writer.running_ms, &self.writer.bucket.io.config);
            self.catalog.stored.take_if(|_| first.stale_ms != stale_ms);
            if self.now_ms() >= half_ms {
                self.capture.growing.extend(self.catalog.copies.contains_key(&second).then_some(id));
            } else if is_due || self.catalog.copies.contains_key(&second) {
                align(self.catalog.copies.entry(second).or_default(), state);
                self.catalog.stored = None;
                if self.extend(second, half_ms).await?.is_none() {
                    let copy = self.catalog.copies.remove(&second).expect("added above");
                    self.catalog.copies.insert(CopyKey::first(id), copy);
                }
            }
        }
        open_changed(self.catalog, &self.writer.bucket, self.writer.shard, &BTreeSet::new()).await?;
        let mut found = repack(self.catalog, self.writer, until_ms).await?;
        // The next upload would open a page with damage again.
        let may_page = self.is_tiered && self.damaged.is_empty() && found.is_empty();
        for (id, state) in self.slot.partitions().filter(|_| may_page) {
            let key = CopyKey::first(id);
            found.extend(write_pages(self.catalog, self.writer, key, state.tiered_end(), until_ms).await?);
        }
        found.retain(|object, _| !self.damaged.contains(object));
        Ok(found)
    }

    /// About the size of the captured records that the first copies lack.
    pub fn pending_bytes(&self) -> u64 {
        self.slot.partitions().map(|(id, _)| self.pending_bytes_of(id)).sum()
    }

    fn pending_bytes_of(&self, id: PartitionId) -> u64 {
        let state = self.slot.partition(id).expect("the copies are aligned");
        let end = self.catalog.copies[&CopyKey::first(id)].end;
        state.chunks_from(end).map(|chunk| chunk.part(chunk.first.max(end), chunk.end).bytes).sum()
    }
}
