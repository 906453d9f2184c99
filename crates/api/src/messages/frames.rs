//! Binary format of pull responses and subscriptions: a sequence of frames.
//!
//! A data frame carries one stored record batch. Layout, little-endian:
//!
//! ```text
//!  0  u32  magic "HCF" and the format version, 1
//!  4  u32  length of the batch in bytes
//!  8  u16  partition
//! 10  u16  reserved, 0
//! 12  u64  offset of the first record
//! 20  u64  timestamp set by the leader, milliseconds since 1970
//! 28  the batch, see hcube_core::record
//! ```
//!
//! A pull may start inside a batch. The response then contains the whole batch without its deleted records, and the
//! client skips the records before its offset.
//!
//! In a compacted topic, offsets may be missing in and between batches. Only clients that send the header `Hcube-Holes` receive
//! those.
//!
//! A subscription also sends control frames:
//!
//! ```text
//!  0  u32  magic "HCN" and the format version, 1
//!  4  u32  length of the rest; 0 for a keep-alive
//!  8  u8   kind; 1: the rest is the problem that ended the subscription, as JSON
//! ```
//!
//! Control frames of an unknown kind are ignored, so that later versions can add some.

use std::ops::Range;

use bytes::{Buf as _, Bytes, BytesMut};
use hcube_core::codec::{Reader, Writer as _, length_u32};
use hcube_core::limits;
use hcube_core::record::{Batch, BatchError, RECORD_BYTES_MIN};

use super::message::Message;
use crate::error::Problem;

/// Size of a data frame before its batch.
pub const HEADER_BYTES: usize = 28;
const MAGIC: u32 = u32::from_le_bytes(*b"HCF\x01");
const CONTROL_MAGIC: u32 = u32::from_le_bytes(*b"HCN\x01");
const CONTROL_HEADER_BYTES: usize = 8;
/// Maximum length of a control frame.
const CONTROL_BYTES_MAX: usize = 64 << 10;
const PROBLEM: u8 = 1;
/// Control frame that a subscription sends while it has no messages.
pub const KEEP_ALIVE: &[u8] = b"HCN\x01\0\0\0\0";

/// A data frame: a stored record batch and its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchFrame {
    /// Partition of the batch.
    pub partition: u16,
    /// Offset of the first record.
    pub base_offset: u64,
    /// Timestamp set by the leader, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// The records as published. Deleted ones are cut off.
    pub batch: Batch,
}

/// Why a sequence of frames cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Unknown magic number or format version.
    #[error("not a frame of format version 1")]
    Magic,
    /// The length in the header is above the limit.
    #[error("a frame claims a length of {0} bytes, which is above the limit")]
    Length(usize),
    /// The batch is damaged.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A problem in a control frame is not valid JSON.
    #[error("a control frame cannot be decoded")]
    Control,
}

/// One element of a subscription.
#[derive(Debug, Clone, PartialEq)]
pub enum SubscriptionItem {
    /// Messages.
    Batch(BatchFrame),
    /// The problem that ended the subscription.
    Problem(Problem),
}

/// Appends the control frame that ends a subscription.
pub fn write_problem(out: &mut Vec<u8>, problem: &Problem) {
    out.u32(CONTROL_MAGIC);
    out.bytes(&[&[PROBLEM], &problem.to_json()[..]].concat());
}

impl BatchFrame {
    /// Returns the header of the frame. The caller sends the batch after it, which avoids copying the batch.
    #[must_use]
    pub fn header(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES);
        out.u32(MAGIC);
        out.u32(length_u32(self.batch.bytes().len()));
        out.u16(self.partition);
        out.u16(0);
        out.u64(self.base_offset);
        out.u64(self.timestamp_ms);
        out
    }

    /// Decodes a complete response without copying it. Returns `None` if the response ends inside a
    /// frame. Verifies the checksum of each batch but does not decode its records.
    ///
    /// # Errors
    /// [`FrameError`].
    pub fn all(mut response: Bytes) -> Result<Option<Vec<Self>>, FrameError> {
        let mut frames = Vec::new();
        while !response.is_empty() {
            let Some(head) = Head::parse(response.clone())? else { return Ok(None) };
            if response.len() < HEADER_BYTES + head.length {
                return Ok(None);
            }
            response.advance(HEADER_BYTES);
            frames.push(head.frame(response.split_to(head.length))?);
        }
        Ok(Some(frames))
    }

    /// Decodes the messages with offset `from` or higher.
    ///
    /// # Errors
    /// [`BatchError::Record`] if a record cannot be decoded.
    pub fn messages(&self, from: u64) -> Result<Vec<Message>, BatchError> {
        self.messages_within(&(from..u64::MAX))
    }

    /// Decodes the messages with these offsets.
    ///
    /// # Errors
    /// [`BatchError::Record`] if a record cannot be decoded.
    pub fn messages_within(&self, offsets: &Range<u64>) -> Result<Vec<Message>, BatchError> {
        let Self { partition, timestamp_ms, .. } = *self;
        if self.batch.is_sparse() {
            let all =
                self.offsets().zip(self.batch.each_record()).take_while(|(offset, _)| *offset < offsets.end);
            let within = all.filter(|(offset, record)| *offset >= offsets.start || record.is_err());
            return within
                .map(|(offset, record)| Ok(Message { partition, offset, timestamp_ms, record: record? }))
                .collect();
        }
        let first = offsets.start.max(self.base_offset);
        let skipped = u32::try_from(first - self.base_offset).unwrap_or(u32::MAX);
        // The record count is not trustworthy, so the number of bytes limits the allocation.
        let count = self.batch.records_count().saturating_sub(skipped) as usize;
        let count = count.min(self.batch.bytes().len() / RECORD_BYTES_MIN);
        let mut messages = Vec::with_capacity(
            count.min(usize::try_from(offsets.end.saturating_sub(first)).unwrap_or(usize::MAX)),
        );
        for (offset, record) in (first..offsets.end).zip(self.batch.records_from(skipped)) {
            messages.push(Message { partition, offset, timestamp_ms, record: record? });
        }
        Ok(messages)
    }

    /// The records with these offsets as a frame. Copies them if they are only a part of the batch.
    ///
    /// # Errors
    /// [`BatchError::Count`] if there are no such records.
    pub fn within(&self, offsets: &Range<u64>) -> Result<Self, BatchError> {
        let (first, end) = (offsets.start.max(self.base_offset), offsets.end.min(self.end()));
        if (first, end) == (self.base_offset, self.end()) {
            return Ok(self.clone());
        }
        let index = |offset: u64| u32::try_from(offset - self.base_offset).unwrap_or(u32::MAX);
        let batch = self.batch.slice(index(first)..index(end.max(first)))?;
        Ok(Self { base_offset: first, batch, ..*self })
    }

    /// The offsets that have a message. After a compaction, that is only some of those before [`Self::end`].
    pub fn offsets(&self) -> impl Iterator<Item = u64> + use<> {
        let base_offset = self.base_offset;
        self.batch.deltas().map(move |delta| base_offset + u64::from(delta))
    }

    /// The offset after the batch.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.base_offset + u64::from(self.batch.records_count())
    }
}

/// Incremental decoder of a subscription.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    /// The incomplete frame. Each frame has an allocation of its own, which its messages share.
    partial: BytesMut,
}

impl FrameDecoder {
    /// Adds received bytes and returns the frames that they complete. Records inside a batch are not decoded.
    ///
    /// # Errors
    /// [`FrameError`]. The decoder cannot be used afterwards.
    pub fn push(&mut self, mut bytes: &[u8]) -> Result<Vec<SubscriptionItem>, FrameError> {
        let mut items = Vec::new();
        loop {
            let missing = item_bytes(&self.partial)? - self.partial.len();
            if missing == 0 {
                items.extend(item(std::mem::take(&mut self.partial).freeze())?);
            } else if bytes.is_empty() {
                return Ok(items);
            } else {
                self.partial.reserve(missing);
                let (now, later) = bytes.split_at(missing.min(bytes.len()));
                self.partial.extend_from_slice(now);
                bytes = later;
            }
        }
    }
}

/// Returns the length of the frame that starts with `begun`, or of its header while that is incomplete.
fn item_bytes(begun: &[u8]) -> Result<usize, FrameError> {
    let Some(prefix) = begun.first_chunk::<CONTROL_HEADER_BYTES>() else { return Ok(CONTROL_HEADER_BYTES) };
    if !prefix.starts_with(&CONTROL_MAGIC.to_le_bytes()) {
        let head = Head::parse(Bytes::copy_from_slice(&begun[..begun.len().min(HEADER_BYTES)]))?;
        return Ok(HEADER_BYTES + head.map_or(0, |head| head.length));
    }
    let length = u32::from_le_bytes([prefix[4], prefix[5], prefix[6], prefix[7]]) as usize;
    if length > CONTROL_BYTES_MAX {
        Err(FrameError::Length(length))
    } else {
        Ok(CONTROL_HEADER_BYTES + length)
    }
}

/// Decodes a complete frame. Returns `None` for a keep-alive or an unknown control frame.
fn item(mut bytes: Bytes) -> Result<Option<SubscriptionItem>, FrameError> {
    if let Some(control) = bytes.strip_prefix(&CONTROL_MAGIC.to_le_bytes()) {
        let Some((&PROBLEM, problem)) = control[4..].split_first() else { return Ok(None) };
        return serde_json::from_slice(problem)
            .map(|problem| Some(SubscriptionItem::Problem(problem)))
            .map_err(|_| FrameError::Control);
    }
    let Some(head) = Head::parse(bytes.clone())? else { return Ok(None) };
    bytes.advance(HEADER_BYTES);
    Ok(Some(SubscriptionItem::Batch(head.frame(bytes)?)))
}

struct Head {
    length: usize,
    partition: u16,
    base_offset: u64,
    timestamp_ms: u64,
}

impl Head {
    /// Returns `None` if the header is incomplete.
    fn parse(bytes: Bytes) -> Result<Option<Self>, FrameError> {
        let mut reader = Reader::new(bytes);
        let mut read = || {
            let fields = (reader.u32("magic")?, reader.u32("length")?, reader.u16("partition")?);
            Ok::<_, hcube_core::codec::DecodeError>((
                fields,
                reader.u16("reserved")?,
                reader.u64("offset")?,
                reader.u64("timestamp")?,
            ))
        };
        let Ok(((magic, length, partition), _, base_offset, timestamp_ms)) = read() else { return Ok(None) };
        let length = length as usize;
        if magic != MAGIC {
            return Err(FrameError::Magic);
        }
        // Checked before the body arrives, so that a wrong length cannot make the client buffer gigabytes.
        if length > limits::LARGE_BATCH_BYTES_MAX {
            return Err(FrameError::Length(length));
        }
        Ok(Some(Self { length, partition, base_offset, timestamp_ms }))
    }

    fn frame(&self, batch: Bytes) -> Result<BatchFrame, BatchError> {
        let Self { partition, base_offset, timestamp_ms, .. } = *self;
        Ok(BatchFrame { partition, base_offset, timestamp_ms, batch: Batch::parse(batch)? })
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::record::{BatchProducer, Record};
    use proptest::prelude::*;

    use super::*;

    fn frame(partition: u16, base_offset: u64, values: &[String]) -> BatchFrame {
        let records: Vec<Record> =
            values.iter().map(|value| Record { value: value.clone().into(), ..Record::default() }).collect();
        let batch = Batch::build(BatchProducer::default(), &records).unwrap();
        BatchFrame { partition, base_offset, timestamp_ms: 7, batch }
    }

    proptest! {
        #[test]
        fn frames_round_trip_in_any_pieces(
            batches in prop::collection::vec((any::<u16>(), any::<u32>(), prop::collection::vec(".{0,9}", 1..4)), 0..4),
            size in 1usize..60,
        ) {
            let frames: Vec<BatchFrame> = batches.iter().map(|(p, o, values)| frame(*p, (*o).into(), values)).collect();
            let stream: Vec<u8> =
                frames.iter().flat_map(|frame| [&frame.header()[..], &frame.batch.bytes()[..]].concat()).collect();
            let problem = Problem::invalid("no more");
            let unknown = b"HCN\x01\x03\0\0\0\x07??";
            let mut with_control = [KEEP_ALIVE, &stream, unknown, KEEP_ALIVE].concat();
            write_problem(&mut with_control, &problem);
            let mut decoder = FrameDecoder::default();
            let read: Vec<SubscriptionItem> = with_control.chunks(size).flat_map(|piece| decoder.push(piece).unwrap()).collect();
            let sent = frames.iter().cloned().map(SubscriptionItem::Batch).chain([SubscriptionItem::Problem(problem)]);
            prop_assert_eq!(read, sent.collect::<Vec<_>>());
            let stream = Bytes::from(stream);
            prop_assert_eq!(BatchFrame::all(stream.clone()).unwrap(), Some(frames));
            if let Some(end) = stream.len().checked_sub(1) {
                prop_assert_eq!(BatchFrame::all(stream.slice(..end)).unwrap(), None);
            }
        }

        #[test]
        fn random_streams_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = FrameDecoder::default().push(&bytes);
            let _ = BatchFrame::all(bytes.clone().into());
            let framed = [&MAGIC.to_le_bytes()[..], &60u32.to_le_bytes(), &bytes].concat();
            let _ = FrameDecoder::default().push(&framed);
            let _ = BatchFrame::all(framed.into());
            let with_control = [&CONTROL_MAGIC.to_le_bytes()[..], &9u32.to_le_bytes(), &bytes].concat();
            let _ = FrameDecoder::default().push(&with_control);
        }
    }

    #[test]
    fn messages_before_the_offset_are_skipped() {
        let frame = frame(2, 10, &["a".into(), "b".into(), "c".into()]);
        assert_eq!(frame.messages_within(&(11..12)).unwrap(), frame.messages(11).unwrap()[..1]);
        let read = frame.messages(11).unwrap();
        assert_eq!(read.iter().map(|message| message.offset).collect::<Vec<_>>(), [11, 12]);
        assert_eq!((read[0].partition, read[0].timestamp_ms, &read[0].record.value[..]), (2, 7, &b"b"[..]));
    }

    #[test]
    fn excessive_lengths_are_refused_before_the_body_arrives() {
        let mut header = frame(0, 0, &["a".into()]).header();
        header[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(FrameDecoder::default().push(&header), Err(FrameError::Length(u32::MAX as usize)));
        header[0] = 0;
        assert_eq!(FrameDecoder::default().push(&header), Err(FrameError::Magic));
        let control = [&CONTROL_MAGIC.to_le_bytes()[..], &u32::MAX.to_le_bytes()].concat();
        assert_eq!(FrameDecoder::default().push(&control), Err(FrameError::Length(u32::MAX as usize)));
    }
}
