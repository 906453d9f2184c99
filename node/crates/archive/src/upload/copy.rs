//! Which records of the archive's copy of a partition still fit a later state.

use std::collections::BTreeSet;

use hcube_core::failpoints::{self, Failpoint};
use hcube_protocol::slot::{CompactionMarks, PartitionState};

use crate::config::Config;
use crate::manifest::{ObjectId, PartitionCopy, RowExtent};

/// Empties a copy.
pub(crate) fn restart(copy: &mut PartitionCopy, start: u64) {
    *copy =
        PartitionCopy { start, end: start, open: std::mem::take(&mut copy.open), ..PartitionCopy::default() };
}

/// Keeps only the records between two offsets of a copy.
pub(crate) fn trim(copy: &mut PartitionCopy, start: u64, end: u64) {
    if start >= end {
        return restart(copy, start);
    }
    copy.start = start;
    copy.end = end;
    copy.extents.retain_mut(|extent| extent.trim(start, end));
}

pub(super) fn first_damaged(copy: &PartitionCopy, damaged: &BTreeSet<ObjectId>) -> Option<RowExtent> {
    let extents = if damaged.is_empty() { &[] } else { &copy.extents[..] };
    extents.iter().find(|extent| damaged.contains(&extent.part.object)).copied()
}

/// Whether a copy has records that the slot may no longer have.
pub(super) fn is_only_copy(copy: &PartitionCopy, state: &PartitionState, from: u64) -> bool {
    from.max(copy.start).max(state.log_start()) < copy.end.min(state.only_copy_end())
}

/// Ends a copy before its first damaged extent.
pub(super) fn trim_before(copy: &mut PartitionCopy, damaged: &BTreeSet<ObjectId>) {
    if let Some(extent) = first_damaged(copy, damaged) {
        trim(copy, copy.start, extent.first);
    }
}

/// Removes the deleted records, and all from the first transaction on that may have been aborted since the last capture.
pub(super) fn align(copy: &mut PartitionCopy, state: &PartitionState) {
    let open: Vec<_> = state.open_records().map(|records| (records.producer, records.first)).collect();
    let aborted = copy.open.iter().filter(|&&(producer, first)| {
        let Some(list) = state.aborted().filter(|_| !open.contains(&(producer, first))) else { return false };
        let is_listed =
            list.all().iter().any(|records| (records.producer, records.first) == (producer, first));
        (is_listed && !failpoints::is_enabled(Failpoint::AbortedNotUploadedAgain))
            || (list.forgotten() > first && !failpoints::is_enabled(Failpoint::ForgottenAbortIgnored))
    });
    let end = aborted.map(|(_, first)| *first).fold(copy.end, u64::min);
    let kept_end = match copy.end <= state.next_offset() {
        _ if copy.start > state.log_start() => 0,
        true => end,
        false => end.min(state.only_copy_end()),
    };
    trim(copy, state.log_start(), kept_end);
    copy.open = open;
}

/// Adds the marks of the records from an offset on. Returns false if they cannot follow, by the rules for a replica that catches up.
pub(super) fn accept(copy: &mut PartitionCopy, first: u64, marks: CompactionMarks) -> bool {
    let piece = marks.of_part(first);
    if copy.extents.is_empty() {
        copy.marks = piece;
        return true;
    }
    let may_miss_tombstone =
        copy.marks.compacted < piece.dropped && !failpoints::is_enabled(Failpoint::CopyIgnoresMarks);
    copy.marks = copy.marks.with(piece);
    // An earlier leader may have split the batch.
    first == copy.end && !may_miss_tombstone
}

/// Notes whether a compaction has left the copy behind. Returns whether a second copy is worth its upload.
pub(super) fn review(
    copy: &mut PartitionCopy,
    state: &PartitionState,
    running_ms: u64,
    config: &Config,
) -> bool {
    let local = state.compaction().marks;
    let is_stale = local.compacted > copy.marks.compacted.max(copy.start).max(1)
        || local.purged > copy.marks.purged.max(copy.start);
    copy.stale_ms = is_stale.then(|| copy.stale_ms.unwrap_or(running_ms));
    copy.stale_ms.is_some_and(|since_ms| {
        since_ms + config.erase_ms <= running_ms
            || copy.bytes() > 2 * state.bytes() + u64::from(config.extent_bytes / 4)
    })
}
