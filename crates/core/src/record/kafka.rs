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
//! 61  records, perhaps compressed, each:
//!       length, i8 attributes, timestamp delta, offset delta, key, value, headers
//! ```
//!
//! Numbers of the batch are big-endian. Those of records are zigzag varints, and the length -1 stands for null.

use bytes::{Buf as _, BufMut as _, Bytes};

#[cfg(feature = "compression")]
use super::compression::{DecompressError, decompress};
use super::{BatchSummary, NULL_VALUE, NULL_VALUE_HEADER, RECORD_BYTES_MIN, Record};
use crate::codec::DecodeError;
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, HEADERS_MAX};

/// Size of a batch before its records.
pub(super) const HEADER_BYTES: usize = 61;
/// Sequence numbers wrap around: after the last one comes 0.
pub(super) const SEQUENCES: u64 = 1 << 31;
/// Bytes before the field `length` ends, which the length does not count.
const UNCOUNTED_BYTES: usize = 12;
const VERSION_AT: usize = 16;
const CRC_AT: usize = 17;
const CHECKED_FROM: usize = 21;
const GREATEST_TIMESTAMP_AT: usize = 35;
const VERSION: u8 = 2;

/// The codec of the records.
const COMPRESSION: u16 = 0b111;
/// Timestamps are those of the leader.
const LOG_APPEND_TIME: u16 = 1 << 3;
const TRANSACTIONAL: u16 = 1 << 4;
const CONTROL: u16 = 1 << 5;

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
    #[error("the batch exceeds the limit of {BATCH_BYTES_MAX} bytes or {BATCH_RECORDS_MAX} records")]
    TooLarge,
    /// The codec is unknown, or this program was built without decompression.
    #[error("the compression is not supported")]
    UnknownCompression,
    /// The batch belongs to a transaction.
    #[error("transactions are not supported")]
    Transactional,
}

#[cfg(feature = "compression")]
impl From<DecompressError> for KafkaBatchError {
    fn from(error: DecompressError) -> Self {
        match error {
            DecompressError::Corrupt => Self::Corrupt,
            DecompressError::TooLarge => Self::TooLarge,
            DecompressError::UnknownCodec => Self::UnknownCompression,
        }
    }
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
        if bytes.len() > BATCH_BYTES_MAX {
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
        if attributes & (TRANSACTIONAL | CONTROL) != 0 {
            return Err(KafkaBatchError::Transactional);
        }
        let records = u32::try_from(count).map_err(|_| KafkaBatchError::Corrupt)?;
        if records > BATCH_RECORDS_MAX {
            return Err(KafkaBatchError::TooLarge);
        }
        Ok(Self { bytes, producer_id, producer_epoch, sequence, records })
    }

    /// Whether the records are compressed.
    #[must_use]
    pub fn is_compressed(&self) -> bool {
        codec(&self.bytes) != 0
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

    /// Checks that all records can be decoded, without an allocation for each.
    pub(super) fn check_records(&self) -> Result<CheckedRecords, KafkaBatchError> {
        let payload = payload(&self.bytes)?;
        let mut checked = CheckedRecords { is_consecutive: true, ..CheckedRecords::default() };
        let mut rest = &payload[..];
        for offset_delta in 0..self.records {
            let record = skip_record(&mut rest)?;
            let summary = &mut checked.summary;
            summary.payload_bytes_max = summary.payload_bytes_max.max(record.payload_bytes);
            summary.has_headers |= record.headers > 0;
            checked.plain_bytes += RECORD_BYTES_MIN + record.payload_bytes + 8 * record.headers;
            checked.is_consecutive &= record.offset_delta == i64::from(offset_delta);
        }
        if rest.is_empty() { Ok(checked) } else { Err(DecodeError::Trailing(rest.len()).into()) }
    }
}

/// What is known about the records of a batch that was checked.
#[derive(Debug, Default)]
pub(super) struct CheckedRecords {
    pub summary: BatchSummary,
    /// Size of the records in hcube's own format.
    pub plain_bytes: usize,
    /// Whether the records have the offsets that consumers expect.
    pub is_consecutive: bool,
}

fn codec(batch: &[u8]) -> u16 {
    u16::from_be_bytes([batch[CHECKED_FROM], batch[CHECKED_FROM + 1]]) & COMPRESSION
}

/// The records of a batch, decompressed.
pub(super) fn payload(batch: &Bytes) -> Result<Bytes, KafkaBatchError> {
    match codec(batch) {
        0 => Ok(batch.slice(HEADER_BYTES..)),
        #[cfg(feature = "compression")]
        codec => Ok(decompress(codec, &batch[HEADER_BYTES..], BATCH_BYTES_MAX)?.into()),
        #[cfg(not(feature = "compression"))]
        _ => Err(KafkaBatchError::UnknownCompression),
    }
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

/// Skips a record.
pub(super) fn skip(payload: &mut Bytes) -> Result<(), DecodeError> {
    read_bytes(payload, "record").map(drop)
}

/// What [`KafkaBatch::check_records`] needs to know about a record.
struct SkippedRecord {
    offset_delta: i64,
    payload_bytes: usize,
    headers: usize,
}

/// Skips a record after the same checks as in [`read_record`].
fn skip_record(rest: &mut &[u8]) -> Result<SkippedRecord, DecodeError> {
    let mut body = skip_bytes(rest, "record")?.ok_or(DecodeError::Invalid("record length"))?;
    let offset_delta = read_start(&mut body)?;
    let key = skip_bytes(&mut body, "key")?.unwrap_or_default();
    let value = skip_bytes(&mut body, "value")?;
    let count = read_headers_count(&mut body, value.is_none())?;
    let headers = count + usize::from(value.is_none());
    let value_bytes = value.map_or(NULL_VALUE_HEADER.len() + NULL_VALUE.len(), <[u8]>::len);
    let mut payload_bytes = key.len() + value_bytes;
    for _ in 0..count {
        let name = skip_bytes(&mut body, "header name")?.ok_or(DecodeError::Invalid("header name"))?;
        std::str::from_utf8(name).map_err(|_| DecodeError::Invalid("header name"))?;
        payload_bytes += name.len() + skip_bytes(&mut body, "header value")?.unwrap_or_default().len();
    }
    if body.is_empty() {
        Ok(SkippedRecord { offset_delta, payload_bytes, headers })
    } else {
        Err(DecodeError::Trailing(body.len()))
    }
}

/// Reads the next record. It shares memory with the payload. A null value becomes an empty one with [`NULL_VALUE_HEADER`].
pub(super) fn read_record(payload: &mut Bytes) -> Result<Record, DecodeError> {
    let mut body = read_bytes(payload, "record")?.ok_or(DecodeError::Invalid("record length"))?;
    let _offset_delta = read_start(&mut body)?;
    let key = read_bytes(&mut body, "key")?;
    let value = read_bytes(&mut body, "value")?;
    let count = read_headers_count(&mut body, value.is_none())?;
    let mut headers = Vec::with_capacity(count + usize::from(value.is_none()));
    for _ in 0..count {
        let name = read_bytes(&mut body, "header name")?.ok_or(DecodeError::Invalid("header name"))?;
        let name = std::str::from_utf8(&name).map_err(|_| DecodeError::Invalid("header name"))?.to_owned();
        headers.push((name, read_bytes(&mut body, "header value")?.unwrap_or_default()));
    }
    if !body.is_empty() {
        return Err(DecodeError::Trailing(body.len()));
    }
    if value.is_none() {
        headers.push((NULL_VALUE_HEADER.to_owned(), Bytes::from_static(NULL_VALUE)));
    }
    Ok(Record { key, headers, value: value.unwrap_or_default() })
}

/// Reads the attributes, which no version uses yet, and both deltas. Returns the one of the offset.
fn read_start(body: &mut impl bytes::Buf) -> Result<i64, DecodeError> {
    let _attributes = body.try_get_u8().map_err(|_| DecodeError::Truncated("attributes"))?;
    let _timestamp_delta = read_varint(body)?;
    read_varint(body)
}

/// Reads the number of headers. A null value takes the place of one.
fn read_headers_count(body: &mut impl bytes::Buf, has_null_value: bool) -> Result<usize, DecodeError> {
    let count = usize::try_from(read_varint(body)?).ok();
    count
        .filter(|count| *count <= HEADERS_MAX - usize::from(has_null_value))
        .ok_or(DecodeError::Invalid("number of headers (the limit is 64)"))
}

/// Reads bytes with their length before them. `None` for null.
fn read_bytes(from: &mut Bytes, what: &'static str) -> Result<Option<Bytes>, DecodeError> {
    let length = read_length(from, what)?;
    Ok(length.map(|length| from.split_to(length)))
}

fn skip_bytes<'b>(from: &mut &'b [u8], what: &'static str) -> Result<Option<&'b [u8]>, DecodeError> {
    let length = read_length(from, what)?;
    Ok(length.map(|length| from.split_off(..length).unwrap_or_default()))
}

/// Reads a length that is not larger than the rest. `None` for null.
fn read_length(from: &mut impl bytes::Buf, what: &'static str) -> Result<Option<usize>, DecodeError> {
    match read_varint(from)? {
        -1 => Ok(None),
        length => {
            let length = usize::try_from(length).ok().filter(|length| *length <= from.remaining());
            length.map(Some).ok_or(DecodeError::Truncated(what))
        }
    }
}

fn read_varint(from: &mut impl bytes::Buf) -> Result<i64, DecodeError> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = from.try_get_u8().map_err(|_| DecodeError::Truncated("number"))?;
        value |= u64::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    Err(DecodeError::Invalid("number"))
}

fn write_varint(out: &mut Vec<u8>, value: i64) {
    let mut rest = (value << 1 ^ value >> 63).cast_unsigned();
    while rest > 0x7F {
        out.push(rest.to_le_bytes()[0] | 0x80);
        rest >>= 7;
    }
    out.push(rest.to_le_bytes()[0]);
}

fn write_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => {
            write_varint(out, bytes.len().cast_signed() as i64);
            out.extend_from_slice(bytes);
        }
        None => write_varint(out, -1),
    }
}

/// Appends records as a batch without a producer. All of them get the time at which the leader received them.
pub fn encode(out: &mut Vec<u8>, base_offset: u64, timestamp_ms: u64, records: &[Record]) {
    let begin = out.len();
    let count = i32::try_from(records.len()).unwrap_or(i32::MAX);
    let timestamp_ms = timestamp_ms.cast_signed();
    out.put_u64(base_offset);
    out.put_i32(0);
    out.put_i32(-1);
    out.put_u8(VERSION);
    out.put_u32(0);
    out.put_u16(LOG_APPEND_TIME);
    out.put_i32(count - 1);
    out.put_i64(timestamp_ms);
    out.put_i64(timestamp_ms);
    out.put_i64(-1);
    out.put_i16(-1);
    out.put_i32(-1);
    out.put_i32(count);
    let mut body = Vec::new();
    for (offset_delta, record) in (0..).zip(records) {
        body.clear();
        body.push(0);
        write_varint(&mut body, 0);
        write_varint(&mut body, offset_delta);
        write_bytes(&mut body, record.key.as_deref());
        let has_value = !record.has_null_value();
        write_bytes(&mut body, has_value.then_some(&record.value[..]));
        let headers = record.headers.iter().filter(|(name, _)| has_value || name != NULL_VALUE_HEADER);
        write_varint(&mut body, headers.clone().count().cast_signed() as i64);
        for (name, value) in headers {
            write_bytes(&mut body, Some(name.as_bytes()));
            write_bytes(&mut body, Some(value));
        }
        write_bytes(out, Some(&body));
    }
    let length = i32::try_from(out.len() - begin - UNCOUNTED_BYTES).unwrap_or(i32::MAX);
    out[begin + 8..begin + UNCOUNTED_BYTES].copy_from_slice(&length.to_be_bytes());
    set_checksum(&mut out[begin..]);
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
    out.put_u64(base_offset);
    out.extend_from_slice(&batch[8..UNCOUNTED_BYTES]);
    out.put_i32(-1);
    out.extend_from_slice(&batch[VERSION_AT..]);
}

#[cfg(test)]
mod tests;
