//! Record batches: the format in which messages are published, stored and delivered.
//!
//! The client encodes a batch once, or the peer does for a plain HTTP publish. The leader checks it and assigns a
//! base offset, which is stored next to the batch. The bytes of the batch never change.
//!
//! Layout (little-endian):
//!
//! ```text
//!  0  u32   magic "HCB" and the format version, 1 or 2
//!  4  u32   length of the batch in bytes, including this header
//!  8  u32   CRC-32C of bytes 12..length
//! 12  u32   number of records, at least 1
//! 16  u128  producer id, or 0
//! 32  u64   sequence number of the first record, 0 without a producer
//! 40  u32   producer epoch
//! 44  u32   in version 1: reserved, 0
//! 48  records, each:
//!       u32  length of the record, without this field
//!       u32  key length, 0xFFFF_FFFF for no key
//!       u32  number of headers
//!       key
//!       headers, each: u32 name length, name (UTF-8), u32 value length, value
//!       value, up to the end of the record
//! ```
//!
//! Version 2 contains the batch of a Kafka producer as it came, see [`kafka`]. Peers store it from
//! [`feature::KAFKA_BATCHES`] on. Clients of hcube only receive it if they request it, and send it to keep the times
//! of messages: see [`ExactRecord`].
//!
//! ```text
//! 44  u32   length of the same batch in version 1
//! 48  Kafka's record batch
//! ```
//!
//! Version 3 is what a compaction leaves of a batch, see `sparse.rs`.

mod damaged;
mod exact;
pub mod kafka;
mod parts;
mod plain;
mod sparse;
mod timestamps;

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codec::{DecodeError, Reader, Writer, length_u32};
use crate::failpoints::{self, Failpoint};
use crate::ids::ProducerId;
use crate::{feature, limits};

pub use self::damaged::{BATCH_OFFSETS_MAX, offsets_of_damaged};
use self::kafka::{CheckedRecords, KafkaBatch, KafkaBatchError, RecordReader};
use self::plain::{read_record, skip_record, write_record};
pub use self::sparse::{is_sparse, messages_count};
pub use self::timestamps::greatest_timestamp_ms;

/// "HCB" and the format version.
const MAGIC: u32 = u32::from_le_bytes(*b"HCB\x01");
/// The same with a batch of Kafka's.
const KAFKA_MAGIC: u32 = u32::from_le_bytes(*b"HCB\x02");
/// The same with holes.
const SPARSE_MAGIC: u32 = u32::from_le_bytes(*b"HCB\x03");
/// Size of the batch header.
pub const HEADER_BYTES: usize = 48;
/// Smallest size of an encoded record.
pub const RECORD_BYTES_MIN: usize = 12;
const CHECKED_FROM: usize = 12;
const PLAIN_BYTES_AT: usize = 44;

/// The header of a message with a null value. Kafka clients distinguish null from an empty value: it often means that the key was
/// deleted.
///
/// A header, because every format, backup and released client keeps it, and all of them still find an empty value. Released clients
/// refuse a JSON message whose value is `null`, and a publish stores that as the text `null`.
pub const NULL_VALUE_HEADER: &str = "hcube-null-value";
/// The content of [`NULL_VALUE_HEADER`].
const NULL_VALUE: &[u8] = b"true";

/// One message.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    /// The partition is chosen by a hash of the key.
    pub key: Option<Bytes>,
    /// Names and values in the order given by the publisher. Names may repeat.
    pub headers: Vec<(String, Bytes)>,
    /// The payload.
    pub value: Bytes,
}

impl Record {
    /// Whether the value is null and not only empty. See [`NULL_VALUE_HEADER`].
    #[must_use]
    pub fn has_null_value(&self) -> bool {
        self.value.is_empty() && self.headers.iter().any(|(name, _)| name == NULL_VALUE_HEADER)
    }

    /// Size of the record within a batch, in bytes.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        RECORD_BYTES_MIN + self.payload_bytes() + 8 * self.headers.len()
    }

    /// Total size of key, headers and value in bytes. Message size limits apply to this number.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.key.as_ref().map_or(0, Bytes::len) + headers + self.value.len()
    }
}

/// A record as a Kafka client receives it. Unlike a [`Record`], it has a time, null values, and headers with any name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExactRecord {
    /// In milliseconds since 1970, or [`kafka::NO_TIMESTAMP`].
    pub timestamp_ms: i64,
    /// `None` for null, here and below.
    pub key: Option<Bytes>,
    /// The payload.
    pub value: Option<Bytes>,
    /// Names and values.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// What a compaction needs to know of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordKey<'b> {
    /// `None` if the record has none.
    pub key: Option<&'b [u8]>,
    /// Whether the value is null, which deletes the key.
    pub is_tombstone: bool,
}

/// The producer of a batch, used for deduplication. Sequence numbers count records per producer and partition, from
/// 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BatchProducer {
    /// The producer's id, or [`ProducerId::NONE`].
    pub id: ProducerId,
    /// Incremented each time a publisher registers. Batches with a lower epoch are rejected.
    pub epoch: u32,
    /// Sequence number of the first record in the batch.
    pub sequence: u64,
}

/// Error returned if bytes are not a valid record batch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The magic number or the format version is wrong.
    #[error("not a record batch, or not of format version 1")]
    Magic,
    /// A batch of Kafka's cannot be read.
    #[error(transparent)]
    Kafka(#[from] KafkaBatchError),
    /// The length in the header differs from the number of bytes.
    #[error("wrong batch length: the header says {expected} bytes, but there are {actual}")]
    Length {
        /// Length according to the header.
        expected: usize,
        /// Actual length.
        actual: usize,
    },
    /// The checksum does not match.
    #[error("batch checksum mismatch")]
    Checksum,
    /// The batch has no records or too many.
    #[error("invalid number of records in a batch: {0} (must be 1 to {max})", max = limits::BATCH_RECORDS_MAX)]
    Count(u32),
    /// The batch has too many bytes.
    #[error("batch too large: {0} bytes (limit {max})", max = limits::BATCH_BYTES_MAX)]
    TooLarge(usize),
    /// A record cannot be decoded.
    #[error("invalid record {index} in the batch: {source}")]
    Record {
        /// Index of the record in the batch, from 0.
        index: u32,
        /// The cause.
        source: DecodeError,
    },
}

/// Summary of the records in a batch, computed without decoding them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BatchSummary {
    /// Largest [`Record::payload_bytes`].
    pub payload_bytes_max: usize,
    /// Whether any record has headers.
    pub has_headers: bool,
}

/// A record batch with a valid header, length and checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    bytes: Bytes,
}

impl Batch {
    /// Encodes records as a batch. Only a single record can make it [large](Self::is_large).
    ///
    /// # Errors
    /// [`BatchError::Count`] or [`BatchError::TooLarge`].
    pub fn build<'a>(
        producer: BatchProducer,
        records: impl IntoIterator<Item = &'a Record>,
    ) -> Result<Self, BatchError> {
        let mut out = vec![0; HEADER_BYTES];
        let mut count = 0u32;
        for record in records {
            let total = out.len() + record.encoded_bytes();
            if total > limits::BATCH_BYTES_MAX && (count > 0 || total > limits::LARGE_BATCH_BYTES_MAX) {
                return Err(BatchError::TooLarge(total));
            }
            write_record(&mut out, record);
            count += 1;
        }
        check_count(count)?;
        Ok(Self::with_header(MAGIC, out, count, producer))
    }

    /// Wraps the batch of a Kafka producer, after a check of its records. They may have `limit` bytes after decompression.
    ///
    /// # Errors
    /// [`BatchError::Kafka`].
    pub fn from_kafka(
        producer: BatchProducer,
        sent: &KafkaBatch,
        limit: usize,
    ) -> Result<(Self, CheckedRecords), BatchError> {
        let mut checked = sent.check_records(limit)?;
        let mut out = Vec::with_capacity(HEADER_BYTES + sent.bytes().len());
        out.resize(HEADER_BYTES, 0);
        if checked.is_consecutive {
            kafka::store(&mut out, sent, &checked);
        } else if kafka::store_part(&mut out, sent.bytes(), 0..checked.count, sent.time_source)?.count
            < checked.count
        {
            return Err(KafkaBatchError::Record(DecodeError::Invalid("offset")).into());
        }
        if failpoints::is_enabled(Failpoint::KafkaCount) {
            checked.count = checked.count.max(2) - 1;
        }
        Ok((Self::with_kafka_header(out, &checked, producer), checked))
    }

    /// Parses a batch and checks its header, length and checksum, but not the individual records.
    ///
    /// # Errors
    /// Any [`BatchError`] except `Record`.
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        Self::parse_with(bytes, true)
    }

    /// Like [`Batch::parse`], for a batch whose checksum was verified before it was stored. Takes no time for each byte.
    ///
    /// # Errors
    /// Those of [`Batch::parse`], except `Checksum`.
    pub fn parse_stored(bytes: Bytes) -> Result<Self, BatchError> {
        Self::parse_with(bytes, false)
    }

    fn parse_with(bytes: Bytes, verifies: bool) -> Result<Self, BatchError> {
        let header_bytes = match bytes.first_chunk().map(|magic| u32::from_le_bytes(*magic)) {
            Some(MAGIC | SPARSE_MAGIC) => HEADER_BYTES,
            Some(KAFKA_MAGIC) => HEADER_BYTES + kafka::HEADER_BYTES,
            _ => return Err(BatchError::Magic),
        };
        if bytes.len() < header_bytes {
            return Err(BatchError::Magic);
        }
        if bytes.len()
            > if is_sparse(&bytes) { limits::SPARSE_BATCH_BYTES_MAX } else { limits::LARGE_BATCH_BYTES_MAX }
        {
            return Err(BatchError::TooLarge(bytes.len()));
        }
        let expected = field_u32(&bytes, 4) as usize;
        if expected != bytes.len() {
            return Err(BatchError::Length { expected, actual: bytes.len() });
        }
        if verifies && crc32c::crc32c(&bytes[CHECKED_FROM..]) != field_u32(&bytes, 8) {
            return Err(BatchError::Checksum);
        }
        let batch = Self { bytes };
        if batch.is_sparse() {
            batch.check_sparse()?;
        } else {
            check_count(if batch.is_kafka() { batch.records_count().min(1) } else { batch.records_count() })?;
        }
        Ok(batch)
    }

    /// Parses a batch of a client, which has format version 1.
    ///
    /// # Errors
    /// Those of [`Batch::parse`].
    pub fn parse_plain(bytes: Bytes) -> Result<Self, BatchError> {
        match Self::parse(bytes)? {
            batch if batch.is_kafka() || batch.is_sparse() => Err(BatchError::Magic),
            batch if batch.is_large() && batch.records_count() > 1 => {
                Err(BatchError::TooLarge(batch.bytes.len()))
            }
            batch => Ok(batch),
        }
    }

    /// Whether this is the batch of a Kafka producer.
    #[must_use]
    pub fn is_kafka(&self) -> bool {
        is_kafka(&self.bytes)
    }

    /// Whether the batch exceeds [`limits::BATCH_BYTES_MAX`] or [`limits::BATCH_RECORDS_MAX`], as it is or in format version 1.
    /// Peers store such batches from [`feature::LARGE_BATCHES`] on. Clients of hcube receive them in [parts](Self::part).
    #[must_use]
    pub fn is_large(&self) -> bool {
        is_large(&self.bytes)
    }

    /// The same records in format version 1, which all clients and peers can read. Holes stay.
    ///
    /// # Errors
    /// [`BatchError::Kafka`] or [`BatchError::Record`] if they cannot be decoded.
    pub fn plain(&self) -> Result<Self, BatchError> {
        if self.is_sparse() {
            return self.sparse_plain();
        }
        if self.is_kafka() { Self::build(self.producer(), &self.records()?) } else { Ok(self.clone()) }
    }

    /// The batch in a format that all peers of a hypercube with this feature level can read.
    ///
    /// # Errors
    /// Those of [`Batch::plain`].
    pub fn for_level(self, feature_level: u32) -> Result<Self, BatchError> {
        let is_readable = feature_level >= feature::KAFKA_BATCHES;
        if is_readable || failpoints::is_enabled(Failpoint::KafkaBatchTooEarly) {
            Ok(self)
        } else {
            self.plain()
        }
    }

    /// Appends the batch in Kafka's format.
    ///
    /// # Errors
    /// [`BatchError::Record`] if a record cannot be decoded.
    pub fn write_kafka(
        &self,
        out: &mut Vec<u8>,
        base_offset: u64,
        timestamp_ms: u64,
    ) -> Result<(), BatchError> {
        if self.is_sparse() {
            self.write_sparse_kafka(out, base_offset, timestamp_ms)?;
        } else if self.is_kafka() {
            kafka::place(out, base_offset, &self.bytes[HEADER_BYTES..]);
        } else {
            kafka::encode(out, base_offset, timestamp_ms, &self.records()?);
        }
        Ok(())
    }

    /// What [`Batch::write_kafka`] appends, as a beginning and the rest, which shares memory with the batch. `None` unless this
    /// is the batch of a Kafka producer.
    #[must_use]
    pub fn share_kafka(&self, base_offset: u64) -> Option<([u8; kafka::PLACED_BYTES], Bytes)> {
        let rest = self.is_kafka().then(|| self.bytes.slice(HEADER_BYTES + kafka::PLACED_BYTES..))?;
        Some((kafka::placed(base_offset, &self.bytes[HEADER_BYTES..]), rest))
    }

    /// Checks that all records can be decoded, without allocating. Call this before storing a batch from a client. Those of
    /// Kafka clients are checked by [`Batch::from_kafka`].
    ///
    /// # Errors
    /// [`BatchError::Record`] for the first invalid record.
    pub fn check_records(&self) -> Result<BatchSummary, BatchError> {
        let mut rest = &self.bytes[HEADER_BYTES..];
        let mut summary = BatchSummary::default();
        for index in 0..self.records_count() {
            let record = skip_record(&mut rest).map_err(|source| BatchError::Record { index, source })?;
            summary.payload_bytes_max = summary.payload_bytes_max.max(record.payload_bytes_max);
            summary.has_headers |= record.has_headers;
        }
        if rest.is_empty() {
            return Ok(summary);
        }
        let source = DecodeError::Trailing(rest.len());
        Err(BatchError::Record { index: self.records_count(), source })
    }

    /// The encoded batch.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The checksum in the header. It covers the producer and the records.
    #[must_use]
    pub fn checksum(&self) -> u32 {
        u32::from_le_bytes([self.bytes[8], self.bytes[9], self.bytes[10], self.bytes[11]])
    }

    /// Number of offsets that the batch covers, at least 1. Each has a record, unless the batch [is sparse](Self::is_sparse).
    #[must_use]
    pub fn records_count(&self) -> u32 {
        field_u32(&self.bytes, 12)
    }

    /// The sequence number that follows the one of an earlier batch with this many records. Those of Kafka's wrap around.
    #[must_use]
    pub fn sequence_after(&self, sequence: u64, records: u32) -> u64 {
        let next = sequence.wrapping_add(records.into());
        if self.is_kafka() { next % kafka::SEQUENCES } else { next }
    }

    /// The producer. Its id is [`ProducerId::NONE`] if the batch is not deduplicated.
    #[must_use]
    pub fn producer(&self) -> BatchProducer {
        let raw = |at: usize, width: usize| {
            let mut wide = [0; 16];
            wide[..width].copy_from_slice(&self.bytes[at..at + width]);
            u128::from_le_bytes(wide)
        };
        BatchProducer {
            id: ProducerId(raw(16, 16)),
            sequence: u64::try_from(raw(32, 8)).expect("eight bytes are a u64"),
            epoch: field_u32(&self.bytes, 40),
        }
    }

    /// Decodes all records. They share memory with the batch.
    ///
    /// # Errors
    /// [`BatchError::Record`] for the first invalid record.
    pub fn records(&self) -> Result<Vec<Record>, BatchError> {
        // `collect` cannot know the length of results, and would grow its vector.
        let mut records = Vec::with_capacity(self.messages_count().min(limits::BATCH_RECORDS_MAX) as usize);
        for record in self.each_record() {
            records.push(record?);
        }
        Ok(records)
    }

    /// Decodes the records one by one. They share memory with the batch. Ignore all items after an error.
    pub fn each_record(&self) -> impl Iterator<Item = Result<Record, BatchError>> + use<> {
        self.records_from(0)
    }

    /// Like [`Batch::each_record`], without the first records. Holes do not count.
    pub fn records_from(&self, first: u32) -> impl Iterator<Item = Result<Record, BatchError>> + use<> {
        let count = self.messages_count();
        let dense = if self.is_sparse() { self.dense() } else { None };
        let dense = dense.as_ref().unwrap_or(self);
        let mut records = if dense.is_kafka() {
            EncodedRecords::Kafka(kafka::records_from(&dense.bytes.slice(HEADER_BYTES..), first.min(count)))
        } else {
            EncodedRecords::Plain(Reader::new(
                dense.bytes.slice(dense.position(HEADER_BYTES, first.min(count))..),
            ))
        };
        (first..count).map(move |index| records.read(index))
    }

    fn with_kafka_header(mut out: Vec<u8>, records: &CheckedRecords, producer: BatchProducer) -> Self {
        let plain_bytes = length_u32(HEADER_BYTES + records.plain_bytes);
        out[PLAIN_BYTES_AT..HEADER_BYTES].copy_from_slice(&plain_bytes.to_le_bytes());
        Self::with_header(KAFKA_MAGIC, out, records.count, producer)
    }

    /// Writes the header of an encoded batch, except for its last field.
    fn with_header(magic: u32, mut out: Vec<u8>, count: u32, producer: BatchProducer) -> Self {
        let mut head = Vec::with_capacity(PLAIN_BYTES_AT);
        head.u32(magic);
        head.u32(length_u32(out.len()));
        head.u32(0);
        head.u32(count);
        head.u128(producer.id.0);
        head.u64(producer.sequence);
        head.u32(producer.epoch);
        out[..PLAIN_BYTES_AT].copy_from_slice(&head);
        let crc = crc32c::crc32c(&out[CHECKED_FROM..]);
        out[8..12].copy_from_slice(&crc.to_le_bytes());
        Self { bytes: out.into() }
    }
}

/// Whether an encoded batch has format version 2. Also for batches that were not parsed yet.
#[must_use]
pub fn is_kafka(encoded: &[u8]) -> bool {
    encoded.starts_with(&KAFKA_MAGIC.to_le_bytes())
}

/// Size of an encoded batch in format version 1, in which clients receive it. Also for batches that were not parsed yet.
#[must_use]
pub fn plain_bytes(encoded: &[u8]) -> usize {
    if encoded.len() > HEADER_BYTES && matches!(field_u32(encoded, 0), KAFKA_MAGIC | SPARSE_MAGIC) {
        (field_u32(encoded, PLAIN_BYTES_AT) as usize).min(limits::LARGE_BATCH_BYTES_MAX)
    } else {
        encoded.len()
    }
}

/// See [`Batch::is_large`]. Also for batches that were not parsed yet.
#[must_use]
pub fn is_large(encoded: &[u8]) -> bool {
    encoded.len().max(plain_bytes(encoded)) > limits::BATCH_BYTES_MAX
        || messages_count(encoded) > limits::BATCH_RECORDS_MAX
}

/// The records of a batch that are not decoded yet.
enum EncodedRecords {
    Plain(Reader),
    Kafka(Result<RecordReader, KafkaBatchError>),
}

impl EncodedRecords {
    #[inline]
    fn read(&mut self, index: u32) -> Result<Record, BatchError> {
        match self {
            Self::Plain(reader) => read_record(reader).map_err(|source| BatchError::Record { index, source }),
            Self::Kafka(Ok(reader)) => Ok(reader.next_record()?),
            Self::Kafka(Err(error)) => Err(error.clone().into()),
        }
    }
}

impl Serialize for Batch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.bytes.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let batch = Self::parse(Bytes::deserialize(deserializer)?).map_err(D::Error::custom)?;
        if batch.is_sparse() {
            return Err(D::Error::custom(BatchError::Magic));
        }
        // The peer of a Kafka producer has decompressed and checked its batch. Others must not do it again.
        if !batch.is_kafka() {
            batch.check_records().map_err(D::Error::custom)?;
        }
        Ok(batch)
    }
}

fn check_count(count: u32) -> Result<(), BatchError> {
    if (1..=limits::BATCH_RECORDS_MAX).contains(&count) { Ok(()) } else { Err(BatchError::Count(count)) }
}

fn field_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

#[cfg(test)]
mod tests;
