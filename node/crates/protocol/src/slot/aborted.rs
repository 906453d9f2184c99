//! The records of aborted transactions that a replica still has. Reads leave them out, and a compaction *clears* them.
//!
//! Each replica clears for itself, so the list is local, like its chunks.

use std::ops::Range;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ProducerId;
use serde::{Deserialize, Serialize};

/// Aborted transactions with more bytes together are cleared soon, because a single read might have to pass them all.
const KEPT_BYTES_MAX: u64 = 64 << 20;

/// The batches of one transaction: all those of its producer between two offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransactionRecords {
    pub producer: ProducerId,
    pub first: u64,
    /// Exclusive.
    pub end: u64,
    pub count: u64,
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AbortedList {
    /// In the order of the aborts.
    all: Vec<TransactionRecords>,
    /// Below this offset, the list may lack transactions. It only fits records that are cleared up to there.
    forgotten: u64,
}

/// The aborted batches in some offsets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AbortedBatches(Vec<TransactionRecords>);

impl AbortedList {
    pub(super) fn push(&mut self, records: TransactionRecords) {
        self.all.push(records);
    }

    pub fn all(&self) -> &[TransactionRecords] {
        &self.all
    }

    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Removes the transactions whose records retention has deleted.
    pub(super) fn truncate_below(&mut self, log_start: u64) {
        self.all.retain(|records| records.end > log_start);
    }

    /// Removes the transactions whose records this replica has cleared.
    pub(super) fn forget_below(&mut self, cleared: u64) {
        let gone = self.all.extract_if(.., |records| records.end <= cleared);
        self.forgotten = gone.map(|records| records.end).fold(self.forgotten, u64::max);
    }

    /// Handles the marker of the last abort. If a clearing has passed that transaction while it was open, it now ends with the marker.
    /// So it stays in the list until a later clearing.
    pub(super) fn extend_if_passed(&mut self, clear_below: u64, marker_end: u64) {
        let passed = self.all.last_mut().filter(|records| records.first < clear_below);
        if let Some(records) = passed.filter(|_| !failpoints::is_enabled(Failpoint::LateAbortForgotten)) {
            records.end = marker_end;
        }
    }

    /// How far to clear: all if those beyond `decided` are large together, and the older half if the slot has too many.
    pub(super) fn due_end(&self, decided: u64, is_crowded: bool) -> u64 {
        let bytes: u64 = self.all.iter().filter(|one| one.end > decided).map(|one| one.bytes).sum();
        let older = if is_crowded { self.all.len().div_ceil(2) } else { 0 };
        let count = if bytes > KEPT_BYTES_MAX { self.all.len() } else { older };
        self.all[..count].iter().map(|records| records.end).max().unwrap_or(0)
    }

    /// The end of the transactions that begin below an offset.
    pub(super) fn end_of_begun(&self, below: u64) -> u64 {
        self.all.iter().filter(|one| one.first < below).map(|one| one.end).max().unwrap_or(0)
    }

    /// The offsets from this one on in which batches may be aborted: in order, and without overlaps.
    pub fn spans(&self, from: u64) -> Vec<Range<u64>> {
        let mut spans: Vec<_> =
            self.all.iter().filter(|one| one.end > from).map(|one| one.first..one.end).collect();
        spans.sort_unstable_by_key(|span| span.start);
        spans.dedup_by(|next, span| {
            let is_joined = next.start <= span.end;
            span.end = if is_joined { span.end.max(next.end) } else { span.end };
            is_joined
        });
        spans
    }

    pub fn within(&self, offsets: &Range<u64>) -> AbortedBatches {
        let trimmed = self.all.iter().map(|records| TransactionRecords {
            first: records.first.max(offsets.start),
            end: records.end.min(offsets.end),
            ..*records
        });
        let mut found: Vec<_> = trimmed.filter(|records| records.first < records.end).collect();
        found.sort_unstable();
        AbortedBatches(found)
    }
}

impl AbortedBatches {
    /// Treats the batches of these transactions as aborted too.
    pub fn and(mut self, others: impl Iterator<Item = TransactionRecords>) -> Self {
        self.0.extend(others);
        self.0.sort_unstable();
        self
    }

    /// Whether the batch of this producer that ends at this offset is among them.
    pub fn contains(&self, producer: ProducerId, batch_end: u64) -> bool {
        let next = self.0.partition_point(|records| (records.producer, records.end) < (producer, batch_end));
        self.0.get(next).is_some_and(|records| records.producer == producer && records.first < batch_end)
    }

    /// Whether any of them may be in these offsets.
    pub fn overlaps(&self, offsets: &Range<u64>) -> bool {
        self.0.iter().any(|records| records.first < offsets.end && offsets.start < records.end)
    }

    /// The offset after the last one. 0 if there are none.
    pub fn end(&self) -> u64 {
        self.0.iter().map(|records| records.end).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list() -> AbortedList {
        let records = |(producer, first, end)| TransactionRecords {
            producer: ProducerId(producer),
            first,
            end,
            count: 1,
            bytes: 1,
        };
        AbortedList { all: [(2, 3, 6), (1, 0, 9), (2, 20, 24)].map(records).into(), forgotten: 0 }
    }

    #[test]
    fn only_batches_of_the_producer_within_its_transaction_are_aborted() {
        let aborted = list().within(&(5..22));
        let ends =
            |producer| (0..30).filter(|end| aborted.contains(ProducerId(producer), *end)).collect::<Vec<_>>();
        assert_eq!([ends(1), ends(2), ends(3)], [vec![6, 7, 8, 9], vec![6, 21, 22], vec![]]);
    }

    #[test]
    fn transactions_are_cleared_by_the_sum_of_their_bytes() {
        let mut list = list();
        list.all.iter_mut().for_each(|records| records.bytes = KEPT_BYTES_MAX / 2);
        assert_eq!([list.due_end(0, false), list.due_end(6, false)], [24, 0]);
    }

    #[test]
    fn a_transaction_that_a_clearing_has_passed_waits_for_the_next_one() {
        let mut list = list();
        list.extend_if_passed(30, 41);
        list.forget_below(30);
        assert_eq!((list.all().len(), list.end_of_begun(30)), (1, 41));
    }

    #[test]
    fn the_older_half_is_cleared_and_then_forgotten() {
        let mut list = list();
        assert_eq!(list.spans(0), [0..9, 20..24]);
        assert_eq!([list.due_end(0, false), list.due_end(0, true)], [0, 9]);
        list.forget_below(21);
        assert_eq!((list.all().len(), list.forgotten()), (1, 9));
    }
}
