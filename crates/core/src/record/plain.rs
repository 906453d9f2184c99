//! A single record in format version 1.

use super::{BatchSummary, NULL_VALUE_HEADER, Record, RecordKey, field_u32};
use crate::codec::{DecodeError, Reader, Writer, length_u32};
use crate::limits;

const NO_KEY: u32 = u32::MAX;

#[inline]
pub(super) fn write_record(out: &mut Vec<u8>, record: &Record) {
    out.u32(length_u32(record.encoded_bytes() - 4));
    out.u32(record.key.as_ref().map_or(NO_KEY, |key| length_u32(key.len())));
    out.u32(length_u32(record.headers.len()));
    if let Some(key) = &record.key {
        out.extend_from_slice(key);
    }
    for (name, value) in &record.headers {
        out.text(name);
        out.bytes(value);
    }
    out.extend_from_slice(&record.value);
}

#[inline]
pub(super) fn read_record(reader: &mut Reader) -> Result<Record, DecodeError> {
    let mut body = Reader::new(reader.bytes("record")?);
    let key_length = body.u32("key length")?;
    let headers = body.u32("header count")?;
    if headers as usize > limits::HEADERS_MAX {
        return Err(DecodeError::Invalid("header count"));
    }
    let key = match key_length {
        NO_KEY => None,
        length => Some(body.take(length as usize, "key")?),
    };
    let headers = (0..headers)
        .map(|_| Ok((body.text("header name")?, body.bytes("header value")?)))
        .collect::<Result<_, DecodeError>>()?;
    Ok(Record { key, headers, value: body.rest() })
}

/// Skips a record after the same checks as in [`read_record`].
#[inline]
pub(super) fn skip_record(rest: &mut &[u8]) -> Result<BatchSummary, DecodeError> {
    let mut body = skip_bytes(rest, "record")?;
    let key_length = skip_u32(&mut body, "key length")?;
    let headers = skip_u32(&mut body, "header count")?;
    if headers as usize > limits::HEADERS_MAX {
        return Err(DecodeError::Invalid("header count"));
    }
    // The body consists of key, headers and value, and two `u32` lengths per header.
    let payload_bytes_max = body.len().saturating_sub(8 * headers as usize);
    if key_length != NO_KEY {
        skip(&mut body, key_length as usize, "key")?;
    }
    for _ in 0..headers {
        let name = skip_bytes(&mut body, "header name")?;
        std::str::from_utf8(name).map_err(|_| DecodeError::Invalid("header name"))?;
        skip_bytes(&mut body, "header value")?;
    }
    Ok(BatchSummary { payload_bytes_max, has_headers: headers > 0 })
}

/// The key of the next record, and whether it has a value. Also returns all its bytes.
#[inline]
pub(super) fn next_key<'b>(rest: &mut &'b [u8]) -> Result<(RecordKey<'b>, &'b [u8]), DecodeError> {
    let all = *rest;
    let mut body = skip_bytes(rest, "record")?;
    let (key_length, headers) = (skip_u32(&mut body, "key length")?, skip_u32(&mut body, "header count")?);
    let key = (key_length != NO_KEY).then(|| skip(&mut body, key_length as usize, "key")).transpose()?;
    let mut is_null = false;
    for _ in 0..headers {
        is_null |= skip_bytes(&mut body, "header name")? == NULL_VALUE_HEADER.as_bytes();
        skip_bytes(&mut body, "header value")?;
    }
    Ok((RecordKey { key, is_tombstone: is_null && body.is_empty() }, &all[..all.len() - rest.len()]))
}

fn skip<'b>(rest: &mut &'b [u8], length: usize, what: &'static str) -> Result<&'b [u8], DecodeError> {
    let (taken, left) = rest.split_at_checked(length).ok_or(DecodeError::Truncated(what))?;
    *rest = left;
    Ok(taken)
}

fn skip_u32(rest: &mut &[u8], what: &'static str) -> Result<u32, DecodeError> {
    Ok(field_u32(skip(rest, 4, what)?, 0))
}

fn skip_bytes<'b>(rest: &mut &'b [u8], what: &'static str) -> Result<&'b [u8], DecodeError> {
    let length = skip_u32(rest, what)?;
    skip(rest, length as usize, what)
}
