//! Kafka's record batches of version 2, the only one that clients of this decade write.
//!
//! ```text
//!  0  i64  base offset                      23  i32  offset delta of the last record
//!  8  i32  length of what follows           27  i64  base timestamp
//! 12  i32  epoch of the leader              35  i64  greatest timestamp
//! 16  i8   version, 2                       43  i64  producer id, or -1
//! 17  u32  CRC-32C of everything behind it  51  i16  producer epoch
//! 21  i16  attributes                       53  i32  sequence number of the first record
//!                                           57  i32  number of records
//! 61  records, perhaps compressed, see `records`
//! ```
//!
//! Numbers are big-endian. The base offset is stored beside a batch. In its field, a stored batch has its [`TimeSource`].

#[cfg(feature = "compression")]
mod compression;
mod records;
mod selection;

use std::ops::RangeInclusive;

use bytes::{Buf as _, BufMut as _, Bytes};

use self::records::{RecordOutline, read_deltas, skip_bytes, write_exact, write_record, write_renumbered};
pub(super) use self::records::{RecordReader, key_of};
pub(super) use self::selection::KafkaSelection;
use super::{ExactRecord, Record};
use crate::codec::DecodeError;
use crate::limits::{
    BATCH_BYTES_MAX, BATCH_RECORDS_MAX, DECOMPRESSED_BYTES_MAX, MESSAGE_BYTES_MAX, OLD_HEADERS_MAX,
};

/// Size of a batch before its records.
pub(super) const HEADER_BYTES: usize = 61;
/// Sequence numbers wrap around: after the last one comes 0.
pub(super) const SEQUENCES: u64 = 1 << 31;
/// Bytes before the field `length` ends, which the length does not count.
const UNCOUNTED_BYTES: usize = 12;
const VERSION_AT: usize = 16;
/// The first bytes of a batch, in which the stored one differs from the one that consumers receive.
pub const PLACED_BYTES: usize = VERSION_AT;
const CRC_AT: usize = 17;
const CHECKED_FROM: usize = 21;
const LAST_OFFSET_DELTA_AT: usize = 23;
const BASE_TIMESTAMP_AT: usize = 27;
const GREATEST_TIMESTAMP_AT: usize = 35;
const PRODUCER_AT: usize = 43;
const SEQUENCE_AT: usize = 53;
pub(super) const COUNT_AT: usize = 57;
/// The timestamp of a record without one.
pub const NO_TIMESTAMP: i64 = -1;
const VERSION: u8 = 2;

/// The codec of the records.
const COMPRESSION: u16 = 0b111;
/// Timestamps are those of the leader.
const LOG_APPEND_TIME: u16 = 1 << 3;
const TRANSACTIONAL: u16 = 1 << 4;
const CONTROL: u16 = 1 << 5;

/// Where the timestamps of a stored batch come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeSource {
    /// Older peers have stored the batch. The setting of its topic decides, and its greatest timestamp may be wrong.
    Unknown = 0,
    /// Each record has the time of its producer. The greatest one is verified, because some producers leave it out.
    Producer = 1,
    /// All records have the time at which the leader received them.
    Leader = 2,
}

/// Why a batch of a Kafka client is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KafkaBatchError {
    /// Length, checksum or number of records is wrong.
    #[error("the batch is damaged")]
    Corrupt,
    /// A record cannot be decoded.
    #[error("the batch has an invalid record: {0}")]
    Record(#[from] DecodeError),
    /// The batch comes from a client of the year 2016 or older.
    #[error("the batch has an old format; use a client for Kafka 0.11 or later")]
    OldFormat,
    /// The batch is too large, perhaps only after decompression.
    #[error(
        "the batch is too large: it may have {MESSAGE_BYTES_MAX} bytes, and after decompression as many in each message and \
         {DECOMPRESSED_BYTES_MAX} in all (a quarter of that with snappy, or with zstd above level 19)"
    )]
    TooLarge,
    /// The codec is unknown, or this program was built without decompression.
    #[error("the compression is not supported")]
    UnknownCompression,
    /// The batch is the marker of a transaction.
    #[error("only peers write the markers of transactions")]
    Transactional,
}

/// A batch as a producer sent it, with a valid header, length and checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaBatch {
    bytes: Bytes,
    /// -1 without idempotence.
    pub producer_id: i64,
    /// Epoch of the producer.
    pub producer_epoch: i16,
    /// Sequence number of the first record.
    pub sequence: i32,
    /// Which timestamps consumers will see. Those of the producer, unless it is changed.
    pub time_source: TimeSource,
    records: u32,
}

impl KafkaBatch {
    /// Parses a batch, without its records.
    ///
    /// # Errors
    /// See [`KafkaBatchError`].
    pub fn parse(bytes: Bytes) -> Result<Self, KafkaBatchError> {
        if bytes.get(VERSION_AT).is_some_and(|version| *version < VERSION) {
            return Err(KafkaBatchError::OldFormat);
        }
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(KafkaBatchError::TooLarge);
        }
        if bytes.len() < HEADER_BYTES || bytes[VERSION_AT] != VERSION {
            return Err(KafkaBatchError::Corrupt);
        }
        let mut head = &bytes[..HEADER_BYTES];
        head.advance(8);
        let length = head.get_i32();
        head.advance(CRC_AT - UNCOUNTED_BYTES);
        let crc = head.get_u32();
        let attributes = head.get_u16();
        let last_offset_delta = head.get_i32();
        head.advance(16);
        let producer_id = head.get_i64();
        let producer_epoch = head.get_i16();
        let sequence = head.get_i32();
        let count = head.get_i32();
        if usize::try_from(length) != Ok(bytes.len() - UNCOUNTED_BYTES)
            || crc32c::crc32c(&bytes[CHECKED_FROM..]) != crc
            || count < 1
            || last_offset_delta != count - 1
        {
            return Err(KafkaBatchError::Corrupt);
        }
        if attributes & CONTROL != 0 {
            return Err(KafkaBatchError::Transactional);
        }
        let records = u32::try_from(count).map_err(|_| KafkaBatchError::Corrupt)?;
        Ok(Self { bytes, producer_id, producer_epoch, sequence, time_source: TimeSource::Producer, records })
    }

    /// Whether the records are compressed.
    #[must_use]
    pub fn is_compressed(&self) -> bool {
        codec(&self.bytes) != 0
    }

    /// Whether only peers from [`feature::LARGE_WINDOWS`](crate::feature::LARGE_WINDOWS) on can decompress the records.
    #[cfg(feature = "compression")]
    #[must_use]
    pub fn has_large_window(&self) -> bool {
        compression::has_large_window(codec(&self.bytes), &self.bytes[HEADER_BYTES..])
    }

    /// Whether the batch belongs to a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        has_transaction(&self.bytes)
    }

    /// Number of records.
    #[must_use]
    pub fn records_count(&self) -> u32 {
        self.records
    }

    /// Size of the batch.
    #[must_use]
    pub fn bytes_count(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Checks that all records can be decoded, and have at most `limit` bytes after decompression.
    pub(super) fn check_records(&self, limit: usize) -> Result<CheckedRecords, KafkaBatchError> {
        let mut reader = RecordReader::new(codec(&self.bytes), self.bytes.slice(HEADER_BYTES..), limit)?;
        let mut checked = CheckedRecords::new();
        let timestamp_of = timestamp_of(&self.bytes);
        for offset_delta in 0..self.records {
            let record = RecordOutline::of(reader.next_body()?)?;
            checked.is_consecutive &= record.offset_delta == i64::from(offset_delta);
            checked.add(&record, timestamp_of(record.timestamp_delta));
        }
        reader.finish()?;
        if checked.payload_bytes_max > MESSAGE_BYTES_MAX {
            Err(KafkaBatchError::TooLarge)
        } else {
            Ok(checked)
        }
    }
}

/// What is known about the records of a batch that was checked.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckedRecords {
    /// Largest [`Record::payload_bytes`].
    pub payload_bytes_max: usize,
    /// Whether all records have a key.
    pub have_keys: bool,
    /// Whether peers below [`feature::LARGE_BATCHES`](crate::feature::LARGE_BATCHES) can decode all headers.
    pub have_simple_headers: bool,
    least_ms: i64,
    greatest_ms: i64,
    pub(super) count: u32,
    /// Size of the records in hcube's own format.
    pub(super) plain_bytes: usize,
    /// Whether the records have the offsets that consumers expect.
    pub(super) is_consecutive: bool,
}

impl CheckedRecords {
    fn new() -> Self {
        Self {
            payload_bytes_max: 0,
            have_keys: true,
            have_simple_headers: true,
            least_ms: i64::MAX,
            greatest_ms: NO_TIMESTAMP,
            count: 0,
            plain_bytes: 0,
            is_consecutive: true,
        }
    }

    #[inline]
    fn add(&mut self, record: &RecordOutline, timestamp_ms: i64) {
        self.payload_bytes_max = self.payload_bytes_max.max(record.payload_bytes);
        self.have_keys &= record.has_key;
        self.have_simple_headers &= record.headers <= OLD_HEADERS_MAX && !record.has_binary_name;
        if timestamp_ms != NO_TIMESTAMP {
            self.least_ms = self.least_ms.min(timestamp_ms);
            self.greatest_ms = self.greatest_ms.max(timestamp_ms);
        }
        self.count += 1;
        self.plain_bytes += record.plain_bytes();
    }

    /// The least and the greatest timestamp in milliseconds since 1970. `None` if no record has one.
    #[must_use]
    pub fn timestamps_ms(&self) -> Option<RangeInclusive<i64>> {
        (self.least_ms <= self.greatest_ms).then_some(self.least_ms..=self.greatest_ms)
    }
}

fn field_i64(batch: &[u8], at: usize) -> i64 {
    (&batch[at..]).get_i64()
}

pub(super) fn has_transaction(batch: &[u8]) -> bool {
    attributes(batch) & TRANSACTIONAL != 0
}

fn attributes(batch: &[u8]) -> u16 {
    (&batch[CHECKED_FROM..]).get_u16()
}

/// A function from the timestamp delta of a record to the timestamp that consumers see.
fn timestamp_of(batch: &[u8]) -> impl Fn(i64) -> i64 + use<> {
    let common_ms = (attributes(batch) & LOG_APPEND_TIME != 0).then(|| greatest_timestamp_ms(batch));
    let base_ms = field_i64(batch, BASE_TIMESTAMP_AT);
    move |delta| common_ms.unwrap_or(base_ms.wrapping_add(delta))
}

pub(super) fn time_source(stored: &[u8]) -> TimeSource {
    match field_i64(stored, 0) {
        1 => TimeSource::Producer,
        2 => TimeSource::Leader,
        _ => TimeSource::Unknown,
    }
}

/// The greatest timestamp according to the header.
pub(super) fn greatest_timestamp_ms(batch: &[u8]) -> i64 {
    field_i64(batch, GREATEST_TIMESTAMP_AT)
}

/// The timestamps of a stored batch with this many records. Ignore all items after an error.
pub(super) fn timestamps_ms(
    batch: &Bytes,
    count: u32,
) -> Result<impl Iterator<Item = Result<i64, KafkaBatchError>> + use<>, KafkaBatchError> {
    let mut reader = records_from(batch, 0)?;
    let timestamp_of = timestamp_of(batch);
    Ok((0..count).map(move |_| Ok(timestamp_of(read_deltas(&mut reader.next_body()?)?.0))))
}

/// The records of a stored batch, without the first ones.
pub(super) fn records_from(batch: &Bytes, first: u32) -> Result<RecordReader, KafkaBatchError> {
    let mut reader = RecordReader::new(codec(batch), batch.slice(HEADER_BYTES..), DECOMPRESSED_BYTES_MAX)?;
    for _ in 0..first {
        reader.next_body()?;
    }
    Ok(reader)
}

/// Appends a checked batch in the form in which it is stored.
pub(super) fn store(out: &mut Vec<u8>, sent: &KafkaBatch, checked: &CheckedRecords) {
    let begin = out.len();
    place(out, sent.time_source as u64, &sent.bytes);
    if greatest_timestamp_ms(&sent.bytes) != checked.greatest_ms {
        out[begin + GREATEST_TIMESTAMP_AT..][..8].copy_from_slice(&checked.greatest_ms.to_be_bytes());
        set_checksum(&mut out[begin..]);
    }
}

/// Appends a stored batch with some records of another one, uncompressed and numbered from 0. It ends before it would become
/// [large](super::Batch::is_large), but has at least one record.
pub(super) fn store_part(
    out: &mut Vec<u8>,
    batch: &Bytes,
    records: std::ops::Range<u32>,
    time_source: TimeSource,
) -> Result<CheckedRecords, KafkaBatchError> {
    let begin = out.len();
    place(out, time_source as u64, &batch[..HEADER_BYTES]);
    let mut reader = records_from(batch, records.start)?;
    let timestamp_of = timestamp_of(batch);
    let mut part = CheckedRecords::new();
    let mut start = Vec::new();
    while part.count < (records.end - records.start).min(BATCH_RECORDS_MAX) {
        let body = reader.next_body()?;
        let record = RecordOutline::of(body)?;
        // The length and the offset of the record need at most 16 more bytes.
        let bytes = (out.len() + body.len() + 16).max(begin + part.plain_bytes + record.plain_bytes());
        if bytes > BATCH_BYTES_MAX && part.count > 0 {
            break;
        }
        write_renumbered(out, &mut start, part.count.into(), body)?;
        part.add(&record, timestamp_of(record.timestamp_delta));
    }
    let header = &mut out[begin..];
    let sequence = u64::try_from((&batch[SEQUENCE_AT..]).get_i32());
    let sequence =
        sequence.ok().and_then(|first| i32::try_from((first + u64::from(records.start)) % SEQUENCES).ok());
    (&mut header[CHECKED_FROM..]).put_u16(attributes(batch) & !COMPRESSION);
    (&mut header[LAST_OFFSET_DELTA_AT..]).put_u32(part.count - 1);
    (&mut header[GREATEST_TIMESTAMP_AT..]).put_i64(part.greatest_ms);
    (&mut header[SEQUENCE_AT..]).put_i32(sequence.unwrap_or(-1));
    (&mut header[COUNT_AT..]).put_u32(part.count);
    seal(header);
    Ok(part)
}

fn codec(batch: &[u8]) -> u16 {
    attributes(batch) & COMPRESSION
}

/// The position after the record that begins at `at`, in bytes with a batch at `batch`. Compressed records, and those with a
/// wrong length, reach to the end.
pub(super) fn end_of_record(bytes: &[u8], batch: usize, at: usize) -> usize {
    let mut rest = bytes.get(at..).unwrap_or_default();
    if codec(&bytes[batch..]) != 0 || skip_bytes(&mut rest, "record").is_err() {
        return bytes.len();
    }
    bytes.len() - rest.len()
}

/// Appends records as a batch without a producer. All of them get the time at which the leader received them.
pub fn encode(out: &mut Vec<u8>, base_offset: u64, timestamp_ms: u64, records: &[Record]) {
    let span = u32::try_from(records.len()).unwrap_or(u32::MAX);
    encode_at(out, (base_offset, span), timestamp_ms, records, 0..);
}

/// Like [`encode`], for records with these offset deltas in a span of offsets.
pub(super) fn encode_at(
    out: &mut Vec<u8>,
    (base_offset, span): (u64, u32),
    timestamp_ms: u64,
    records: &[Record],
    deltas: impl Iterator<Item = u32>,
) {
    let begin = out.len();
    write_header(out, base_offset, LOG_APPEND_TIME, timestamp_ms.cast_signed(), records.len());
    (&mut out[begin + LAST_OFFSET_DELTA_AT..]).put_u32(span.wrapping_sub(1));
    let mut body = Vec::new();
    for (record, offset_delta) in records.iter().zip(deltas) {
        write_record(out, &mut body, offset_delta.into(), record);
    }
    seal(&mut out[begin..]);
}

/// Appends the marker of a commit. Consumers deliver nothing for it, and continue behind its offset.
pub(super) fn encode_marker(out: &mut Vec<u8>, offset: u64, timestamp_ms: u64) {
    let begin = out.len();
    write_header(out, offset, TRANSACTIONAL | CONTROL, timestamp_ms.cast_signed(), 1);
    // Clients expect a producer. It has no other batches.
    out[begin + PRODUCER_AT..begin + SEQUENCE_AT].fill(0);
    // The key has a version and the kind. The value has a version and the epoch of the coordinator.
    let record = Record {
        key: Some(Bytes::from_static(&[0, 0, 0, 1])),
        headers: Vec::new(),
        value: Bytes::from_static(&[0; 6]),
    };
    write_record(out, &mut Vec::new(), 0, &record);
    seal(&mut out[begin..]);
}

/// Encodes records as a batch without a producer. [`store`] corrects its greatest timestamp.
pub(super) fn encode_exact(records: &[ExactRecord]) -> Vec<u8> {
    let base_ms = records.first().map_or(NO_TIMESTAMP, |record| record.timestamp_ms);
    let (mut out, mut body) = (Vec::new(), Vec::new());
    write_header(&mut out, 0, 0, base_ms, records.len());
    for (offset_delta, record) in (0..).zip(records) {
        write_exact(&mut out, &mut body, (record.timestamp_ms.wrapping_sub(base_ms), offset_delta), record);
    }
    seal(&mut out);
    out
}

/// Decodes a stored batch with this many records.
pub(super) fn decode_exact(batch: &Bytes, count: u32) -> Result<Vec<ExactRecord>, KafkaBatchError> {
    let mut reader = records_from(batch, 0)?;
    let timestamp_of = timestamp_of(batch);
    (0..count).map(|_| reader.next_exact(&timestamp_of)).collect()
}

/// Appends the header of a batch without a producer. [`seal`] completes it.
fn write_header(out: &mut Vec<u8>, base_offset: u64, attributes: u16, timestamp_ms: i64, records: usize) {
    let count = i32::try_from(records).unwrap_or(i32::MAX);
    out.put_u64(base_offset);
    out.put_i32(0);
    out.put_i32(-1);
    out.put_u8(VERSION);
    out.put_u32(0);
    out.put_u16(attributes);
    out.put_i32(count - 1);
    out.put_i64(timestamp_ms);
    out.put_i64(timestamp_ms);
    out.put_i64(-1);
    out.put_i16(-1);
    out.put_i32(-1);
    out.put_i32(count);
}

/// Sets length and checksum.
fn seal(batch: &mut [u8]) {
    let length = i32::try_from(batch.len() - UNCOUNTED_BYTES).unwrap_or(i32::MAX);
    batch[8..UNCOUNTED_BYTES].copy_from_slice(&length.to_be_bytes());
    set_checksum(batch);
}

/// Gives all records of an encoded batch the time at which the leader received them, in milliseconds since 1970.
///
/// # Panics
/// If the bytes are shorter than the header of a batch.
pub fn set_append_time(batch: &mut [u8], timestamp_ms: u64) {
    batch[CHECKED_FROM + 1] |= LOG_APPEND_TIME.to_be_bytes()[1];
    batch[GREATEST_TIMESTAMP_AT..][..8].copy_from_slice(&timestamp_ms.to_be_bytes());
    set_checksum(batch);
}

fn set_checksum(batch: &mut [u8]) {
    let crc = crc32c::crc32c(&batch[CHECKED_FROM..]);
    batch[CRC_AT..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
}

/// Appends a stored batch with its offset. Neither the offset nor the epoch is part of the checksum.
pub(super) fn place(out: &mut Vec<u8>, base_offset: u64, batch: &[u8]) {
    out.extend_from_slice(&placed(base_offset, batch));
    out.extend_from_slice(&batch[PLACED_BYTES..]);
}

/// The offset, the length and the epoch -1 of a stored batch.
pub(super) fn placed(base_offset: u64, batch: &[u8]) -> [u8; PLACED_BYTES] {
    let mut head = [0xFF; PLACED_BYTES];
    head[..8].copy_from_slice(&base_offset.to_be_bytes());
    head[8..UNCOUNTED_BYTES].copy_from_slice(&batch[8..UNCOUNTED_BYTES]);
    head
}

#[cfg(test)]
mod tests;
