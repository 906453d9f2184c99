//! Cuts batches into parts.

use super::{Batch, BatchError, BatchProducer, HEADER_BYTES, MAGIC, check_count, field_u32, kafka};
use crate::failpoints::{self, Failpoint};
use crate::ids::ProducerId;

impl Batch {
    /// The records from this one on, in the same format and without a producer. Those of Kafka producers keep their timestamps and
    /// null values. The part ends before it would become [large](Self::is_large), but has at least one record.
    ///
    /// # Errors
    /// [`BatchError::Count`] if there is no such record, [`BatchError::Kafka`].
    pub fn part(&self, first: u32) -> Result<Self, BatchError> {
        let count = self.records_count();
        if self.is_sparse() {
            return self.sparse_part(first..count);
        }
        if !self.is_kafka() || first >= count {
            return self.slice(first..count);
        }
        let records = if failpoints::is_enabled(Failpoint::KafkaBatchTrimmed) {
            0..count - first
        } else {
            first..count
        };
        let mut out = vec![0; HEADER_BYTES];
        let part =
            kafka::store_part(&mut out, &self.bytes.slice(HEADER_BYTES..), records, self.time_source())?;
        Ok(Self::with_kafka_header(out, &part, BatchProducer::default()))
    }

    /// The same batch with this producer, and without a sequence.
    #[must_use]
    pub fn of_producer(&self, id: ProducerId) -> Self {
        let producer = BatchProducer { id, ..BatchProducer::default() };
        Self::with_header(field_u32(&self.bytes, 0), self.bytes.to_vec(), self.records_count(), producer)
    }

    /// A batch with some of the records, in format version 1 and without a producer.
    ///
    /// # Errors
    /// [`BatchError::Count`] if there are no such records, and those of [`Batch::plain`].
    pub fn slice(&self, records: std::ops::Range<u32>) -> Result<Self, BatchError> {
        if self.is_sparse() {
            return self.sparse_part(records)?.plain();
        }
        let count = records.end.min(self.records_count()).saturating_sub(records.start);
        check_count(count)?;
        if self.is_kafka() {
            return self.plain()?.slice(records);
        }
        let first = self.position(HEADER_BYTES, records.start);
        let end = self.position(first, count);
        let mut out = vec![0; HEADER_BYTES];
        out.extend_from_slice(&self.bytes[first..end]);
        Ok(Self::with_header(MAGIC, out, count, BatchProducer::default()))
    }

    /// The same records in batches of at most `count` records, in format version 1 and without a producer.
    ///
    /// # Errors
    /// [`BatchError::Count`] if `count` is 0, [`BatchError::Magic`] for a batch with holes, and those of [`Batch::plain`].
    pub fn split(&self, count: u32) -> Result<Vec<Self>, BatchError> {
        check_count(count)?;
        if self.is_sparse() {
            return Err(BatchError::Magic);
        }
        if self.is_kafka() {
            return self.plain()?.split(count);
        }
        let (mut batches, mut left, mut at) = (Vec::new(), self.records_count(), HEADER_BYTES);
        while left > 0 {
            let records = left.min(count);
            let end = self.position(at, records);
            let mut out = vec![0; HEADER_BYTES];
            out.extend_from_slice(&self.bytes[at..end]);
            batches.push(Self::with_header(MAGIC, out, records, BatchProducer::default()));
            (left, at) = (left - records, end);
        }
        Ok(batches)
    }

    /// The number of first records that have at most this many encoded bytes together. Compressed records count as one, and so do
    /// those with holes between them.
    #[must_use]
    pub fn records_within(&self, bytes: usize) -> u32 {
        if self.is_sparse() {
            return 0;
        }
        let is_kafka = self.is_kafka();
        let mut at = if is_kafka { HEADER_BYTES + kafka::HEADER_BYTES } else { HEADER_BYTES };
        let end = at.saturating_add(bytes);
        let fits = |_: &u32| {
            at = if is_kafka {
                kafka::end_of_record(&self.bytes, HEADER_BYTES, at)
            } else {
                self.position(at, 1)
            };
            at <= end
        };
        (0..self.records_count()).take_while(fits).map(|index| index + 1).last().unwrap_or(0)
    }

    /// The position after a number of records from position `at` on, in format version 1. A wrong length leads to the end, where decoding
    /// fails.
    pub(super) fn position(&self, mut at: usize, records: u32) -> usize {
        for _ in 0..records {
            let length = self.bytes.get(at..at + 4).map_or(u32::MAX, |_| field_u32(&self.bytes, at));
            at = at.saturating_add(4).saturating_add(length as usize).min(self.bytes.len());
        }
        at
    }
}
