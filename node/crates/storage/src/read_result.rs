//! Collects the batches of a read within the limits and filters of its plan.

use hcube_core::record::{Batch, is_sparse};
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{ReadError, ReadPlan};

use crate::damaged;

/// The batches of a read in progress.
pub(crate) struct ReadResult<'p> {
    pub plan: &'p ReadPlan,
    batches: Vec<StoredBatch>,
    bytes: u64,
    records: u64,
    /// The offset after the last batch; `None` before the first one.
    pub next: Option<u64>,
    /// The end of the last source in a file.
    pub passed: u64,
    /// The first offset and the timestamp of the holes after the last record.
    last_hole: Option<(u64, u64)>,
}

impl<'p> ReadResult<'p> {
    pub fn new(plan: &'p ReadPlan) -> Self {
        Self { plan, batches: Vec::new(), bytes: 0, records: 0, next: None, passed: 0, last_hole: None }
    }

    pub fn finish(mut self) -> Vec<StoredBatch> {
        let filter = &self.plan.filter;
        if let Some((base_offset, timestamp_ms)) = self.last_hole.filter(|_| filter.reports_last_hole) {
            let end = self.next.into_iter().chain(filter.end).min().unwrap_or_default();
            if let span @ 1.. = u32::try_from(end.saturating_sub(base_offset)).unwrap_or(u32::MAX) {
                self.batches.push(StoredBatch {
                    base_offset,
                    timestamp_ms,
                    batch: Batch::hole(span).bytes().clone(),
                });
            }
        }
        self.batches
    }

    /// Whether a batch with this timestamp is too old. Only the first ones are: after a correction of the slot's time, later
    /// batches may have earlier timestamps.
    pub fn skips(&self, timestamp_ms: u64) -> bool {
        self.next.is_none() && timestamp_ms < self.plan.timestamp_ms
    }

    /// The first batch may have any size.
    pub fn has_room(&self, batch_bytes: u64) -> bool {
        self.batches.is_empty() || self.bytes + batch_bytes <= self.plan.max_bytes
    }

    /// Adds a batch, unless it is too old or exceeds the limits of the plan. Returns whether the plan needs more.
    pub fn push(&mut self, batch: StoredBatch) -> Result<bool, ReadError> {
        let StoredBatch { base_offset, timestamp_ms, .. } = batch;
        if self.skips(timestamp_ms) {
            return Ok(true);
        }
        let bytes = batch.batch.len() as u64;
        let is_beyond = self.plan.filter.end.is_some_and(|end| base_offset >= end);
        if is_beyond || !self.has_room(bytes) {
            return Ok(false);
        }
        let is_decoded = is_sparse(&batch.batch) || base_offset < self.plan.log_start;
        let parse = if is_decoded { Batch::parse } else { Batch::parse_stored };
        let parsed =
            parse(batch.batch.clone()).map_err(|error| damaged(&error, self.plan.partition, base_offset))?;
        if self.next.is_some_and(|next| next != base_offset) {
            let next = self.next.unwrap_or_default();
            let message = format!("records are missing: found offset {base_offset} instead of {next}");
            return Err(ReadError::Failed(message));
        }
        let end = base_offset + u64::from(parsed.records_count());
        self.next = Some(end);
        let skipped = self.plan.from.saturating_sub(base_offset);
        let records = if parsed.is_sparse() && !self.plan.keeps_holes {
            parsed.deltas().filter(|delta| u64::from(*delta) >= skipped).count() as u64
        } else {
            u64::from(parsed.records_count()).saturating_sub(skipped)
        };
        if (records == 0 && parsed.is_sparse())
            || self.plan.filter.aborted.contains(parsed.producer().id, end)
        {
            self.last_hole.get_or_insert((base_offset.max(self.plan.from), timestamp_ms));
            return Ok(true);
        }
        self.last_hole = None;
        self.records += records;
        self.bytes += bytes;
        if base_offset < self.plan.log_start {
            let from = self.plan.from.max(self.plan.log_start);
            let mut part = part_from(&parsed, base_offset, from)?;
            if self.plan.filter.end.is_some() {
                // Readers recognize the batches of open transactions by their producers.
                part = part.of_producer(parsed.producer().id);
            }
            self.batches.push(StoredBatch { base_offset: from, timestamp_ms, batch: part.bytes().clone() });
            if from + u64::from(part.records_count()) < end {
                return Ok(false);
            }
        } else {
            self.batches.push(batch);
        }
        Ok(self.bytes < self.plan.max_bytes && self.records < self.plan.max_records)
    }
}

/// Copies the records from an offset on. Of a large batch, only some of them fit into a part.
fn part_from(batch: &Batch, base_offset: u64, from: u64) -> Result<Batch, ReadError> {
    let part = batch.part(u32::try_from(from - base_offset).unwrap_or(u32::MAX));
    part.map_err(|error| ReadError::Failed(format!("no record at offset {from}: {error}")))
}
