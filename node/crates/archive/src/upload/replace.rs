//! Uploads the records of damaged objects again, in their place among the intact ones.

use hcube_core::failpoints::{self, Failpoint};
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem};
use hcube_protocol::PartitionId;

use super::copy::{first_damaged, is_only_copy, trim_before};
use super::slot::{REMOVED, SlotUpload, behind};
use crate::manifest::{CopyKey, RowExtent};
use crate::rows::{hole, parse_row, within};
use crate::tasks::Result;

enum Replacement {
    /// With whether a clearing after the capture has spoiled this checkpoint.
    Written(Vec<RowExtent>, bool),
    /// The records cannot stand before those that follow in the copy.
    Misfit,
    Unreadable(ArchiveProblem),
}

impl SlotUpload<'_> {
    /// Replaces extents until the deadline, but at least one. Returns why the copy does not match the state afterwards.
    pub(super) async fn replace(
        &mut self,
        id: PartitionId,
        deadline_ms: u64,
    ) -> Result<Option<ArchiveProblem>> {
        let key = CopyKey::first(id);
        let state = self.slot.partition(id).expect("the copies are aligned");
        let mut gap = None;
        while let Some(old) = first_damaged(&self.catalog.copies[&key], &self.damaged) {
            let replacement = self.upload_again(id, old).await?;
            let copy = self.catalog.copies.get_mut(&key).expect("the copies are aligned");
            match replacement {
                Replacement::Written(new, is_spoiled) => {
                    let at = copy.extents.partition_point(|extent| extent.first < old.first);
                    copy.extents.splice(at..=at, new);
                    gap = gap.or(is_spoiled.then(|| self.capture.gap(id, REMOVED)));
                }
                Replacement::Misfit if is_only_copy(copy, state, old.first) => {
                    let detail =
                        "a damaged object with tiered messages cannot be replaced yet; check `hcube doctor`";
                    return Ok(Some(ArchiveCause::Invalid.with(detail)));
                }
                Replacement::Misfit => trim_before(copy, &self.damaged),
                Replacement::Unreadable(gap) => return Ok(Some(gap)),
            }
            if first_damaged(copy, &self.damaged).is_some() && self.now_ms() >= deadline_ms {
                return Ok(Some(behind()));
            }
        }
        Ok(gap)
    }

    async fn upload_again(&mut self, id: PartitionId, old: RowExtent) -> Result<Replacement> {
        let state = self.slot.partition(id).expect("the copies are aligned");
        let aborted = state.aborted().map(|list| list.within(&(0..u64::MAX))).unwrap_or_default();
        let mut new = Vec::new();
        let mut is_spoiled = false;
        let mut next = old.first;
        while next < old.end {
            let read = match self.capture.read(id, next..old.end).await {
                Ok(read) if read.batches.is_empty() => {
                    return Ok(Replacement::Unreadable(self.capture.gap(id, REMOVED)));
                }
                Ok(read) => read,
                // Unlike an incomplete checkpoint, this is reported at once: the newest restore point is damaged.
                Err(gap) => {
                    let key = old.part.object.key(self.writer.shard);
                    return Ok(Replacement::Unreadable(ArchiveCause::Invalid.with(format!(
                        "the damaged object {key} cannot be replaced; bring it back if you can, because {gap}"
                    ))));
                }
            };
            // After a compaction by key, the marks of a copy only allow appending.
            if read.compaction.decision.below > 0 || read.compaction.marks.dropped > 0 {
                return Ok(Replacement::Misfit);
            }
            is_spoiled |= read.compaction.decision.removes_more(state.compaction().decision, next.max(1));
            for stored in read.batches {
                let row = parse_row(id, stored)
                    .filter(|(row, _)| (row.base_offset..row.end_offset()).contains(&next));
                let row = row.and_then(|(row, batch)| {
                    let is_aborted = aborted.contains(batch.producer().id, row.end_offset())
                        && !failpoints::is_enabled(Failpoint::AbortedReplaced);
                    within(if is_aborted { hole(&row, next, old.end) } else { row }, next, old.end)
                });
                let Some(row) = row.filter(|row| row.base_offset == next || next == state.log_start()) else {
                    return Ok(Replacement::Misfit);
                };
                self.writer.push_row(&mut new, &row, next).await?;
                next = row.end_offset();
            }
        }
        Ok(Replacement::Written(new, is_spoiled))
    }
}
