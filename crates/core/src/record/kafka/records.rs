//! The records of Kafka's batches. Compressed ones are read piece by piece, so that a batch is never in memory as a whole.
//!
//! ```text
//! length, i8 attributes, timestamp delta, offset delta, key, value, number of headers, each: name, value
//! ```
//!
//! Numbers are zigzag varints. Bytes have their length before them, and the length -1 stands for null.

use std::io::{self, Read};
use std::ops::Range;

use bytes::{Buf, Bytes};

use super::super::{ExactRecord, NULL_VALUE, NULL_VALUE_HEADER, RECORD_BYTES_MIN, Record};
use super::KafkaBatchError;
use crate::codec::DecodeError;
use crate::limits::{HEADERS_MAX, MESSAGE_BYTES_MAX};

/// Bytes that are decompressed at once, unless a record has more.
const PIECE_BYTES: usize = 256 << 10;
/// Bytes of a decompressed record: the largest message, and room for its lengths and deltas.
const RECORD_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (64 << 10);

/// The records that are not read yet.
pub(in super::super) struct RecordReader {
    buffer: Bytes,
    at: usize,
    /// Yields the bytes that follow the buffer.
    decoder: Option<Box<dyn Read + Send>>,
    /// Bytes that the decoder may still yield.
    bytes_left: usize,
}

impl RecordReader {
    /// Reads records that have at most `limit` bytes after decompression.
    pub(super) fn new(codec: u16, encoded: Bytes, limit: usize) -> Result<Self, KafkaBatchError> {
        #[cfg(feature = "compression")]
        let limit = super::compression::decompressed_bytes_max(codec, &encoded, limit);
        let (buffer, decoder) = match codec {
            0 => (encoded, None),
            #[cfg(feature = "compression")]
            codec => (Bytes::new(), Some(super::compression::decoder(codec, encoded, limit)?)),
            #[cfg(not(feature = "compression"))]
            _ => return Err(KafkaBatchError::UnknownCompression),
        };
        Ok(Self { buffer, at: 0, decoder, bytes_left: limit })
    }

    /// The next record without its length.
    #[inline]
    pub fn next_body(&mut self) -> Result<&[u8], KafkaBatchError> {
        let range = self.next_range()?;
        Ok(&self.buffer[range])
    }

    /// Decodes the next record. A null value becomes an empty one with [`NULL_VALUE_HEADER`].
    pub fn next_record(&mut self) -> Result<Record, KafkaBatchError> {
        let range = self.next_range()?;
        Ok(read_record(self.buffer.slice(range))?)
    }

    /// Decodes the next record. `timestamp_of` turns its delta into a time.
    pub(super) fn next_exact(
        &mut self,
        timestamp_of: impl Fn(i64) -> i64,
    ) -> Result<ExactRecord, KafkaBatchError> {
        let range = self.next_range()?;
        let body = &mut self.buffer.slice(range);
        let timestamp_ms = timestamp_of(read_deltas(body)?.0);
        let key = read_bytes(body, "key")?;
        let value = read_bytes(body, "value")?;
        let headers = (0..read_headers_count(body, value.is_none())?).map(|_| {
            let name = read_bytes(body, "header name")?.ok_or(DecodeError::Invalid("header name"))?;
            Ok((name, read_bytes(body, "header value")?))
        });
        Ok(ExactRecord { timestamp_ms, key, value, headers: headers.collect::<Result<_, DecodeError>>()? })
    }

    /// Checks that nothing follows the records that were read.
    pub(super) fn finish(mut self) -> Result<(), KafkaBatchError> {
        if self.at == self.buffer.len() {
            self.fill(0)?;
        }
        match self.buffer.len() - self.at {
            0 => Ok(()),
            bytes => Err(DecodeError::Trailing(bytes).into()),
        }
    }

    #[inline]
    fn next_range(&mut self) -> Result<Range<usize>, KafkaBatchError> {
        loop {
            let mut rest = &self.buffer[self.at..];
            let missing = match read_varint(&mut rest) {
                Ok(length) => {
                    let length =
                        usize::try_from(length).map_err(|_| DecodeError::Invalid("record length"))?;
                    if length <= rest.len() {
                        let begin = self.buffer.len() - rest.len();
                        self.at = begin + length;
                        return Ok(begin..self.at);
                    }
                    if length > RECORD_BYTES_MAX && self.decoder.is_some() {
                        return Err(KafkaBatchError::TooLarge);
                    }
                    length - rest.len()
                }
                Err(DecodeError::Truncated(_)) => 0,
                Err(error) => return Err(error.into()),
            };
            if self.fill(missing)? == 0 {
                return Err(DecodeError::Truncated("record").into());
            }
        }
    }

    /// Decompresses at least `missing` bytes, if there are that many. Returns their number.
    #[cold]
    fn fill(&mut self, missing: usize) -> Result<usize, KafkaBatchError> {
        let Some(decoder) = &mut self.decoder else { return Ok(0) };
        if missing > self.bytes_left {
            return Err(KafkaBatchError::TooLarge);
        }
        let mut buffer = Vec::with_capacity(self.buffer.len() - self.at + missing);
        buffer.extend_from_slice(&self.buffer[self.at..]);
        let read = decoder.take(missing.max(PIECE_BYTES) as u64).read_to_end(&mut buffer);
        let read = read.map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => KafkaBatchError::TooLarge,
            _ => KafkaBatchError::Corrupt,
        })?;
        if read < missing.max(PIECE_BYTES) {
            self.decoder = None;
        }
        self.bytes_left = self.bytes_left.checked_sub(read).ok_or(KafkaBatchError::TooLarge)?;
        self.buffer = buffer.into();
        self.at = 0;
        Ok(read)
    }
}

/// What is known about a record without decoding it.
pub(super) struct RecordOutline {
    pub timestamp_delta: i64,
    pub offset_delta: i64,
    pub has_key: bool,
    /// See [`Record::payload_bytes`].
    pub payload_bytes: usize,
    /// With the one that stands for a null value.
    pub headers: usize,
    /// Whether the name of a header is not UTF-8.
    pub has_binary_name: bool,
}

impl RecordOutline {
    /// Makes the same checks as [`read_record`], without an allocation.
    #[inline]
    pub fn of(mut body: &[u8]) -> Result<Self, DecodeError> {
        let (timestamp_delta, offset_delta) = read_deltas(&mut body)?;
        let key = skip_bytes(&mut body, "key")?;
        let value = skip_bytes(&mut body, "value")?;
        let count = read_headers_count(&mut body, value.is_none())?;
        let value_bytes = value.map_or(NULL_VALUE_HEADER.len() + NULL_VALUE.len(), <[u8]>::len);
        let mut payload_bytes = key.map_or(0, <[u8]>::len) + value_bytes;
        let mut has_binary_name = false;
        for _ in 0..count {
            let name = skip_bytes(&mut body, "header name")?.ok_or(DecodeError::Invalid("header name"))?;
            let text = String::from_utf8_lossy(name);
            has_binary_name |= matches!(text, std::borrow::Cow::Owned(_));
            payload_bytes += text.len() + skip_bytes(&mut body, "header value")?.unwrap_or_default().len();
        }
        if !body.is_empty() {
            return Err(DecodeError::Trailing(body.len()));
        }
        let headers = count + usize::from(value.is_none());
        Ok(Self {
            timestamp_delta,
            offset_delta,
            has_key: key.is_some(),
            payload_bytes,
            headers,
            has_binary_name,
        })
    }

    /// See [`Record::encoded_bytes`].
    pub fn plain_bytes(&self) -> usize {
        RECORD_BYTES_MIN + self.payload_bytes + 8 * self.headers
    }
}

/// The key of a record, and whether it has a value. An empty one with [`NULL_VALUE_HEADER`] is a value for Kafka's clients, and here.
#[inline]
pub(in super::super) fn key_of(mut body: &[u8]) -> Result<(Option<&[u8]>, bool), DecodeError> {
    read_deltas(&mut body)?;
    Ok((skip_bytes(&mut body, "key")?, read_length(&mut body, "value")?.is_some()))
}

/// Like Kafka's Java client, replaces the bytes of a header's name that are not UTF-8.
fn read_record(mut body: Bytes) -> Result<Record, DecodeError> {
    read_deltas(&mut body)?;
    let key = read_bytes(&mut body, "key")?;
    let value = read_bytes(&mut body, "value")?;
    let count = read_headers_count(&mut body, value.is_none())?;
    let mut headers = Vec::with_capacity(count.min(body.len()) + usize::from(value.is_none()));
    for _ in 0..count {
        let name = read_bytes(&mut body, "header name")?.ok_or(DecodeError::Invalid("header name"))?;
        let value = read_bytes(&mut body, "header value")?.unwrap_or_default();
        headers.push((String::from_utf8_lossy(&name).into_owned(), value));
    }
    if !body.is_empty() {
        return Err(DecodeError::Trailing(body.len()));
    }
    if value.is_none() {
        headers.push((NULL_VALUE_HEADER.to_owned(), Bytes::from_static(NULL_VALUE)));
    }
    Ok(Record { key, headers, value: value.unwrap_or_default() })
}

/// Appends a record without a time of its own. `body` is a buffer for temporary use.
pub(super) fn write_record(out: &mut Vec<u8>, body: &mut Vec<u8>, offset_delta: i64, record: &Record) {
    write_deltas(body, 0, offset_delta);
    write_bytes(body, record.key.as_deref());
    let has_value = !record.has_null_value();
    write_bytes(body, has_value.then_some(&record.value[..]));
    let headers = record.headers.iter().filter(|(name, _)| has_value || name != NULL_VALUE_HEADER);
    write_varint(body, headers.clone().count().cast_signed() as i64);
    for (name, value) in headers {
        write_bytes(body, Some(name.as_bytes()));
        write_bytes(body, Some(value));
    }
    write_bytes(out, Some(body));
}

/// Appends a record with the deltas of its timestamp and its offset. `body` is a buffer for temporary use.
pub(super) fn write_exact(out: &mut Vec<u8>, body: &mut Vec<u8>, deltas: (i64, i64), record: &ExactRecord) {
    write_deltas(body, deltas.0, deltas.1);
    write_bytes(body, record.key.as_deref());
    write_bytes(body, record.value.as_deref());
    write_varint(body, record.headers.len().cast_signed() as i64);
    for (name, value) in &record.headers {
        write_bytes(body, Some(name));
        write_bytes(body, value.as_deref());
    }
    write_bytes(out, Some(body));
}

/// Appends an encoded record with another offset. `start` is a buffer for temporary use.
pub(super) fn write_renumbered(
    out: &mut Vec<u8>,
    start: &mut Vec<u8>,
    offset_delta: i64,
    mut body: &[u8],
) -> Result<(), DecodeError> {
    let (timestamp_delta, _) = read_deltas(&mut body)?;
    write_deltas(start, timestamp_delta, offset_delta);
    write_varint(out, (start.len() + body.len()).cast_signed() as i64);
    out.extend_from_slice(start);
    out.extend_from_slice(body);
    Ok(())
}

/// Reads the attributes, which no version uses yet. Returns the deltas of timestamp and offset.
pub(super) fn read_deltas(body: &mut impl Buf) -> Result<(i64, i64), DecodeError> {
    let _attributes = body.try_get_u8().map_err(|_| DecodeError::Truncated("attributes"))?;
    Ok((read_varint(body)?, read_varint(body)?))
}

/// Replaces the content of `body` by the beginning of a record.
fn write_deltas(body: &mut Vec<u8>, timestamp_delta: i64, offset_delta: i64) {
    body.clear();
    body.push(0);
    write_varint(body, timestamp_delta);
    write_varint(body, offset_delta);
}

/// Reads the number of headers. A null value takes the place of one.
fn read_headers_count(body: &mut impl Buf, has_null_value: bool) -> Result<usize, DecodeError> {
    let count = usize::try_from(read_varint(body)?).ok();
    count
        .filter(|count| *count <= HEADERS_MAX - usize::from(has_null_value))
        .ok_or(DecodeError::Invalid("number of headers (the limit is 100,000)"))
}

/// Reads bytes with their length before them. `None` for null.
fn read_bytes(from: &mut Bytes, what: &'static str) -> Result<Option<Bytes>, DecodeError> {
    let length = read_length(from, what)?;
    Ok(length.map(|length| from.split_to(length)))
}

pub(super) fn skip_bytes<'b>(
    from: &mut &'b [u8],
    what: &'static str,
) -> Result<Option<&'b [u8]>, DecodeError> {
    let length = read_length(from, what)?;
    Ok(length.map(|length| from.split_off(..length).unwrap_or_default()))
}

/// Reads a length that is not larger than the rest. `None` for null.
fn read_length(from: &mut impl Buf, what: &'static str) -> Result<Option<usize>, DecodeError> {
    match read_varint(from)? {
        -1 => Ok(None),
        length => {
            let length = usize::try_from(length).ok().filter(|length| *length <= from.remaining());
            length.map(Some).ok_or(DecodeError::Truncated(what))
        }
    }
}

/// Reads from a buffer that is one slice.
#[inline]
fn read_varint(from: &mut impl Buf) -> Result<i64, DecodeError> {
    let mut value = 0u64;
    for at in 0..10 {
        let byte = *from.chunk().get(at).ok_or(DecodeError::Truncated("number"))?;
        value |= u64::from(byte & 0x7F) << (7 * at);
        if byte & 0x80 == 0 {
            from.advance(at + 1);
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
