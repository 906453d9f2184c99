//! Batches with holes, format version 3. Only compactions and the markers of transactions make them, from [`feature::COMPACTION`](crate::feature::COMPACTION) on.
//!
//! Such a batch covers the same offsets as before, so the batches of a partition still follow each other without a gap.
//!
//! ```text
//! 12  u32   number of offsets that the batch covers
//! 44  u32   length of the same batch with records in version 1
//! 48  nothing, if no record is left. Otherwise:
//!     one bit for each offset, lowest first, set if it has a record
//!     the records as a batch of version 1 or 2. Those of Kafka's have their true offset deltas
//! ```

use std::ops::Range;

use super::kafka::{self, KafkaSelection};
use super::plain::next_key;
use super::{
    Batch, BatchError, BatchProducer, HEADER_BYTES, MAGIC, PLAIN_BYTES_AT, RecordKey, SPARSE_MAGIC,
    field_u32, plain_bytes,
};
use crate::codec::length_u32;
use crate::failpoints::{self, Failpoint};
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, MESSAGE_BYTES_MAX, SPARSE_BATCH_BYTES_MAX};

/// How many of the selected records a new batch takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Size {
    /// All, compressed as before.
    Stored,
    /// As many as are sure to fit into a stored batch, but at least one. Compressed as before.
    Fitting,
    /// As many as a client can receive at once, but at least one. Uncompressed.
    Part,
}

/// Whether an encoded batch has format version 3. Also for batches that were not parsed yet.
#[must_use]
pub fn is_sparse(encoded: &[u8]) -> bool {
    encoded.len() >= HEADER_BYTES && field_u32(encoded, 0) == SPARSE_MAGIC
}

/// The batch with the records of an encoded one. Empty if it has none.
pub(super) fn content(encoded: &[u8]) -> &[u8] {
    if !is_sparse(encoded) {
        return encoded;
    }
    encoded.get(HEADER_BYTES + (field_u32(encoded, 12) as usize).div_ceil(8)..).unwrap_or_default()
}

/// The number of records in an encoded batch. Also for batches that were not parsed yet.
#[must_use]
pub fn messages_count(encoded: &[u8]) -> u32 {
    let content = content(encoded);
    if content.len() < HEADER_BYTES { 0 } else { field_u32(content, 12) }
}

impl Batch {
    /// A batch that covers this many offsets, at least one, and has no record.
    #[must_use]
    pub fn hole(span: u32) -> Self {
        Self::with_header(SPARSE_MAGIC, vec![0; HEADER_BYTES], span, BatchProducer::default())
    }

    /// Whether some offsets of the batch have no record.
    #[must_use]
    pub fn is_sparse(&self) -> bool {
        is_sparse(&self.bytes)
    }

    /// The number of records. [`Self::records_count`] includes the holes.
    #[must_use]
    pub fn messages_count(&self) -> u32 {
        messages_count(&self.bytes)
    }

    /// The distance of each record from the base offset, in order.
    pub fn deltas(&self) -> impl DoubleEndedIterator<Item = u32> + use<> {
        let bits = self.is_sparse().then(|| self.bytes.slice(HEADER_BYTES..));
        let span = if bits.as_ref().is_some_and(bytes::Bytes::is_empty) { 0 } else { self.records_count() };
        (0..span).filter(move |delta| {
            bits.as_ref().is_none_or(|bits| bits[*delta as usize / 8] >> (delta % 8) & 1 == 1)
        })
    }

    /// The records without the holes. `None` if there are none.
    pub(super) fn dense(&self) -> Option<Self> {
        let content = content(&self.bytes);
        (!content.is_empty()).then(|| Self { bytes: self.bytes.slice_ref(content) })
    }

    /// Checks the parts of a batch whose checksum is right.
    pub(super) fn check_sparse(&self) -> Result<(), BatchError> {
        let Some(dense) = self.dense() else {
            let is_hole = self.bytes.len() == HEADER_BYTES && self.records_count() > 0;
            return if is_hole { Ok(()) } else { Err(BatchError::Magic) };
        };
        let header_bytes = if dense.is_kafka() { HEADER_BYTES + kafka::HEADER_BYTES } else { HEADER_BYTES };
        if dense.bytes.len() < header_bytes || !(dense.is_kafka() || field_u32(&dense.bytes, 0) == MAGIC) {
            return Err(BatchError::Magic);
        }
        let count = dense.records_count();
        if count > 0 && self.deltas().count() == count as usize {
            Ok(())
        } else {
            Err(BatchError::Count(count))
        }
    }

    /// Calls `visit` with the delta and the key of each record.
    ///
    /// # Errors
    /// [`BatchError::Kafka`] or [`BatchError::Record`] if a record cannot be decoded.
    pub fn each_key(&self, mut visit: impl FnMut(u32, RecordKey<'_>)) -> Result<(), BatchError> {
        let Some(dense) = self.dense() else { return Ok(()) };
        if dense.is_kafka() {
            let mut reader = kafka::records_from(&dense.bytes.slice(HEADER_BYTES..), 0)?;
            for delta in self.deltas() {
                let (key, has_value) =
                    kafka::key_of(reader.next_body()?).map_err(kafka::KafkaBatchError::from)?;
                visit(delta, RecordKey { key, is_tombstone: !has_value });
            }
        } else {
            let mut rest = &dense.bytes[HEADER_BYTES..];
            for delta in self.deltas() {
                visit(
                    delta,
                    next_key(&mut rest).map_err(|source| BatchError::Record { index: delta, source })?.0,
                );
            }
        }
        Ok(())
    }

    /// The same offsets, with only the records at these deltas, which are in order. Compressed records stay compressed.
    ///
    /// # Errors
    /// Those of [`Self::each_key`]; [`BatchError::TooLarge`] if the records have grown that much by another compression.
    pub fn retain(&self, deltas: &[u32]) -> Result<Self, BatchError> {
        let mut kept = deltas.iter().peekable();
        let batch =
            self.select(0..self.records_count(), Size::Stored, |delta| kept.next_if_eq(&&delta).is_some())?;
        if batch.bytes.len() > SPARSE_BATCH_BYTES_MAX {
            Err(BatchError::TooLarge(batch.bytes.len()))
        } else {
            Ok(batch)
        }
    }

    /// Like [`Self::retain`], but records that have grown too much for one batch become several. Together these cover the same offsets.
    ///
    /// # Errors
    /// Those of [`Self::each_key`]. No item follows an error.
    pub fn retain_split(&self, deltas: &[u32]) -> impl Iterator<Item = Result<Self, BatchError>> {
        let (mut first, end) = (0, self.records_count());
        std::iter::from_fn(move || {
            if first == end {
                return None;
            }
            let mut kept = deltas[deltas.partition_point(|delta| *delta < first)..].iter().peekable();
            let batch = self.select(first..end, Size::Fitting, |delta| kept.next_if_eq(&&delta).is_some());
            first = batch.as_ref().map_or(end, |batch| first + batch.records_count());
            Some(batch)
        })
    }

    /// [`Self::part`] for a range of a batch with holes.
    pub(super) fn sparse_part(&self, range: Range<u32>) -> Result<Self, BatchError> {
        let range = range.start..range.end.min(self.records_count());
        if range.is_empty() { Err(BatchError::Count(0)) } else { self.select(range, Size::Part, |_| true) }
    }

    /// [`Self::plain`] for a batch with holes.
    pub(super) fn sparse_plain(&self) -> Result<Self, BatchError> {
        match self.dense().filter(Self::is_kafka) {
            Some(dense) => {
                Ok(Self::with_holes(dense.plain()?, &self.deltas().collect::<Vec<_>>(), self.records_count()))
            }
            None => Ok(self.clone()),
        }
    }

    /// [`Self::write_kafka`] for a batch with holes. One without records becomes a marker at its last offset.
    pub(super) fn write_sparse_kafka(
        &self,
        out: &mut Vec<u8>,
        base_offset: u64,
        timestamp_ms: u64,
    ) -> Result<(), BatchError> {
        match self.dense() {
            Some(dense) if dense.is_kafka() => dense.write_kafka(out, base_offset, timestamp_ms)?,
            Some(dense) => kafka::encode_at(
                out,
                (base_offset, self.records_count()),
                timestamp_ms,
                &dense.records()?,
                self.deltas(),
            ),
            None => {
                kafka::encode_marker(out, base_offset + u64::from(self.records_count()) - 1, timestamp_ms)
            }
        }
        Ok(())
    }

    /// A batch that begins at the start of the range, with the records in it that `is_kept` selects.
    fn select(
        &self,
        range: Range<u32>,
        size: Size,
        mut is_kept: impl FnMut(u32) -> bool,
    ) -> Result<Self, BatchError> {
        let mut span = range.end - range.start;
        let Some(dense) = self.dense() else { return Ok(Self::hole(span)) };
        let is_full = |bytes, taken: &[u32]| {
            size == Size::Part
                && !taken.is_empty()
                && (bytes > BATCH_BYTES_MAX - (64 << 10) || taken.len() >= BATCH_RECORDS_MAX as usize)
        };
        let (mut out, mut taken) = (vec![0; HEADER_BYTES], Vec::new());
        let source = dense.bytes.slice(HEADER_BYTES..);
        let mut kafka = if dense.is_kafka() {
            Some((kafka::records_from(&source, 0)?, KafkaSelection::new(&source, size != Size::Part)))
        } else {
            None
        };
        let mut rest = &source[..];
        for delta in self.deltas().take_while(|delta| *delta < range.end) {
            let (body, selection) = match &mut kafka {
                Some((reader, selection)) => (reader.next_body()?, Some(selection)),
                None => (
                    next_key(&mut rest).map_err(|source| BatchError::Record { index: delta, source })?.1,
                    None,
                ),
            };
            if delta < range.start || !is_kept(delta) {
                continue;
            }
            let is_renumbered = failpoints::is_enabled(Failpoint::SurvivorsRenumbered);
            let new_delta = if is_renumbered { length_u32(taken.len()) } else { delta - range.start };
            let bytes = selection
                .as_ref()
                .map_or(Ok(out.len() + body.len()), |selection| selection.bytes_with(body))?;
            // The limits of stored batches leave room for what the encoder still holds, and for the bits of the offsets.
            let has_grown = size == Size::Fitting
                && !taken.is_empty()
                && selection
                    .as_ref()
                    .is_some_and(|selection| selection.stored_bytes() + body.len() > MESSAGE_BYTES_MAX);
            if has_grown || is_full(bytes, &taken) {
                span = new_delta;
                break;
            }
            match selection {
                Some(selection) => selection.push(new_delta, body)?,
                None => out.extend_from_slice(body),
            }
            taken.push(new_delta);
        }
        let dense = match kafka {
            _ if taken.is_empty() => return Ok(Self::hole(span)),
            Some((_, selection)) => {
                let checked = selection.finish(&mut out, range.start, span)?;
                Self::with_kafka_header(out, &checked, BatchProducer::default())
            }
            None => Self::with_header(MAGIC, out, length_u32(taken.len()), BatchProducer::default()),
        };
        Ok(Self::with_holes(dense, &taken, span))
    }

    fn with_holes(dense: Self, deltas: &[u32], span: u32) -> Self {
        if deltas.len() == span as usize {
            return dense;
        }
        let mut out = vec![0; HEADER_BYTES + (span as usize).div_ceil(8)];
        for delta in deltas {
            out[HEADER_BYTES + *delta as usize / 8] |= 1 << (delta % 8);
        }
        let plain_bytes = length_u32(out.len() + plain_bytes(&dense.bytes));
        out[PLAIN_BYTES_AT..HEADER_BYTES].copy_from_slice(&plain_bytes.to_le_bytes());
        out.extend_from_slice(&dense.bytes);
        Self::with_header(SPARSE_MAGIC, out, span, BatchProducer::default())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::{ExactRecord, Record};
    use super::*;

    fn record(number: usize) -> ExactRecord {
        let value = (!number.is_multiple_of(3)).then(|| Bytes::from(vec![b'v'; number]));
        let timestamp_ms = 1_000 - number.cast_signed() as i64;
        ExactRecord {
            timestamp_ms,
            key: Some(number.to_string().into()),
            value,
            headers: vec![("h".into(), Some("".into()))],
        }
    }

    fn content_of(batch: &Batch) -> Vec<(u32, Record)> {
        let parsed = Batch::parse(batch.bytes().clone()).unwrap();
        parsed.deltas().zip(parsed.records().unwrap()).collect()
    }

    proptest! {
        #[test]
        fn survivors_keep_their_offsets_and_their_content(keep in vec(any::<bool>(), 1..40), is_kafka: bool, first: prop::sample::Index) {
            let exact: Vec<ExactRecord> = (0..keep.len()).map(record).collect();
            let whole = Batch::build_exact(BatchProducer::default(), &exact).unwrap();
            let whole = if is_kafka { whole } else { whole.plain().unwrap() };
            let deltas: Vec<u32> = whole.deltas().filter(|delta| keep[*delta as usize]).collect();
            let sparse = whole.retain(&deltas).unwrap();
            let expected: Vec<_> = deltas.iter().map(|delta| (*delta, exact[*delta as usize].to_record())).collect();
            prop_assert_eq!((sparse.records_count(), sparse.messages_count() as usize), (whole.records_count(), deltas.len()));
            prop_assert_eq!(&content_of(&sparse), &expected);
            prop_assert_eq!(&content_of(&sparse.plain().unwrap()), &expected);
            prop_assert_eq!(&sparse.retain(&deltas).unwrap(), &sparse);

            let mut keys = Vec::new();
            sparse.each_key(|delta, key| keys.push((delta, key.key.map(Bytes::copy_from_slice), key.is_tombstone))).unwrap();
            let expected_keys = expected.iter().map(|(delta, record)| (*delta, record.key.clone(), record.has_null_value()));
            prop_assert_eq!(keys, expected_keys.collect::<Vec<_>>());

            let first = u32::try_from(first.index(keep.len())).unwrap();
            let rest = expected.iter().filter(|(delta, _)| *delta >= first).map(|(delta, record)| (delta - first, record.clone()));
            prop_assert_eq!(content_of(&sparse.part(first).unwrap()), rest.collect::<Vec<_>>());
            if is_kafka {
                let times: Vec<i64> = sparse.exact_records(0, false).unwrap().iter().map(|record| record.timestamp_ms).collect();
                prop_assert_eq!(&times, &deltas.iter().map(|delta| 1_000 - i64::from(*delta)).collect::<Vec<_>>());
                prop_assert_eq!(sparse.find_timestamp(0, 0).unwrap(), deltas.first().copied().zip(times.first().copied()));
            }
        }

        #[test]
        fn damaged_batches_never_panic(at: prop::sample::Index, to: u8) {
            let exact: Vec<ExactRecord> = (0..9).map(record).collect();
            let sparse = Batch::build_exact(BatchProducer::default(), &exact).unwrap().retain(&[1, 8]).unwrap();
            let mut bytes = sparse.bytes().to_vec();
            let at = at.index(bytes.len());
            bytes[at] = to;
            let span = field_u32(&bytes, 12);
            if let Ok(batch) = Batch::parse(Batch::with_header(SPARSE_MAGIC, bytes, span, BatchProducer::default()).bytes) {
                let _ = (batch.records(), batch.plain(), batch.part(1), batch.each_key(|_, _| ()));
            }
        }
    }

    #[test]
    fn clients_cannot_publish_holes() {
        assert_eq!(Batch::parse_plain(Batch::hole(3).bytes), Err(BatchError::Magic));
        assert_eq!(Batch::hole(3).check_exact(), Err(BatchError::Magic));
    }
}
