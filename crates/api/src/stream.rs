//! Publish stream: record batches and their results over one connection, with many batches in flight.
//!
//! The client sends `GET /v1/publish` with `Upgrade: hcube-publish`. After the response 101 both sides send
//! frames. All integers are little-endian:
//!
//! ```text
//! u32 length of the rest, u32 number of the batch, then
//!   from the client: u16 partition, u8 length of the topic name, the topic name, the batch (hcube_core::record)
//!   from the peer:   u8 0 = stored, u16 partition, u64 offset of the first message, u32 number of messages,
//!                    u64 timestamp in milliseconds since 1970, u8 1 = duplicate, u16 vertex of the leader,
//!                    u16 number of partitions of the topic
//!                    or u8 1 = failed, a problem document
//! ```
//!
//! The client chooses the number of a batch, and the result repeats it. The peer publishes batches in the
//! order of their arrival but may send results in another order. If the connection ends, the results of
//! batches in flight are unknown.

use bytes::{Buf as _, Bytes, BytesMut};
use hcube_core::codec::{DecodeError, Reader, Writer as _, length_u32};
use hcube_core::ids::Vertex;
use hcube_core::limits;
use hcube_core::topic::Name;

use crate::error::Problem;
use crate::messages::PublishAck;

/// Name of the protocol in the header `Upgrade`.
pub const PROTOCOL: &str = "hcube-publish";
/// Maximum size of a frame without its length field.
pub const FRAME_BYTES_MAX: usize = limits::LARGE_BATCH_BYTES_MAX + 512;
const LENGTH_BYTES: usize = 4;

/// Frame from the client: a batch to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publish {
    /// Number of the batch, which its result repeats.
    pub number: u32,
    /// Topic to publish to.
    pub topic: Name,
    /// Partition to publish to.
    pub partition: u16,
    /// Record batch, not validated yet.
    pub batch: Bytes,
}

/// Frame from the peer: the result of a batch.
#[derive(Debug, Clone, PartialEq)]
pub struct PublishResult {
    /// Number of the batch.
    pub number: u32,
    /// The acknowledgement, or why the batch was not stored.
    pub result: Result<StreamAck, Box<Problem>>,
}

/// Acknowledgement of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamAck {
    /// Partition and offsets of the messages.
    pub ack: PublishAck,
    /// Vertex of the leader. The client sends the next batches of the partition there.
    pub leader: Vertex,
    /// Number of partitions of the topic.
    pub partitions: u16,
}

impl Publish {
    /// Returns the frame up to the batch. The caller sends the batch after it, which avoids copying the batch.
    #[must_use]
    pub fn head(&self) -> Vec<u8> {
        let name = self.topic.as_str();
        let rest = 4 + 2 + 1 + name.len() + self.batch.len();
        let mut out = Vec::with_capacity(LENGTH_BYTES + rest - self.batch.len());
        out.u32(length_u32(rest));
        out.u32(self.number);
        out.u16(self.partition);
        out.u8(u8::try_from(name.len()).expect("names have at most 255 bytes"));
        out.extend_from_slice(name.as_bytes());
        out
    }

    /// Decodes a frame without its length field. The batch shares its memory.
    ///
    /// # Errors
    /// [`DecodeError`] if the frame or the topic name is invalid.
    pub fn decode(frame: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(frame);
        let number = reader.u32("number")?;
        let partition = reader.u16("partition")?;
        let length = reader.u8("length of the name")?;
        let name = reader.take(length.into(), "name")?;
        let topic = std::str::from_utf8(&name).ok().and_then(|name| name.parse().ok());
        let topic = topic.ok_or(DecodeError::Invalid("name"))?;
        Ok(Self { number, topic, partition, batch: reader.rest() })
    }
}

impl PublishResult {
    /// Appends the encoded frame.
    pub fn write(&self, out: &mut Vec<u8>) {
        let at = out.len();
        out.u32(0);
        out.u32(self.number);
        match &self.result {
            Ok(StreamAck { ack, leader, partitions }) => {
                out.u8(0);
                out.u16(ack.partition);
                out.u64(ack.offset);
                out.u32(ack.count);
                out.u64(ack.timestamp_ms);
                out.flag(ack.duplicate);
                out.u16(leader.0);
                out.u16(*partitions);
            }
            Err(problem) => {
                out.u8(1);
                out.extend_from_slice(&problem.to_json());
            }
        }
        let length = length_u32(out.len() - at - LENGTH_BYTES);
        out[at..at + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    }

    /// Decodes a frame without its length field.
    ///
    /// # Errors
    /// [`DecodeError`] if the frame is invalid.
    pub fn decode(frame: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(frame);
        let number = reader.u32("number")?;
        let result = match reader.u8("result")? {
            0 => {
                let ack = PublishAck {
                    partition: reader.u16("partition")?,
                    offset: reader.u64("offset")?,
                    count: reader.u32("count")?,
                    timestamp_ms: reader.u64("timestamp")?,
                    duplicate: reader.flag("duplicate")?,
                };
                let leader = Vertex(reader.u16("leader")?);
                let partitions = reader.u16("number of partitions")?;
                reader.finish()?;
                Ok(StreamAck { ack, leader, partitions })
            }
            1 => {
                let problem = serde_json::from_slice(&reader.rest());
                Err(problem.map_err(|_| DecodeError::Invalid("problem"))?)
            }
            value => return Err(DecodeError::Unknown { what: "result", value: value.into() }),
        };
        Ok(Self { number, result })
    }
}

/// Splits received bytes into frames.
#[derive(Debug, Default)]
pub struct FrameReader {
    received: BytesMut,
}

/// A frame exceeds the maximum size, so the other side does not use this protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a frame has {0} bytes; the limit is {FRAME_BYTES_MAX}")]
pub struct FrameTooLong(pub usize);

impl FrameReader {
    /// Minimum size of a new buffer.
    const READ_BYTES: usize = 64 << 10;
    /// The buffer is replaced when it has less free space than this.
    const SPARE_BYTES: usize = 4 << 10;

    /// Returns the buffer to read into, with enough free space for the next read.
    pub fn read_buffer(&mut self) -> &mut BytesMut {
        let wanted = self.frame_length().unwrap_or(0).min(FRAME_BYTES_MAX) + LENGTH_BYTES;
        let missing = wanted.saturating_sub(self.received.len());
        // Returned frames share the memory of the buffer. A new one is allocated only when it is nearly full.
        if self.received.capacity() - self.received.len() < missing.max(Self::SPARE_BYTES) {
            self.received.reserve(missing.max(Self::READ_BYTES));
        }
        &mut self.received
    }

    /// Returns the number of buffered bytes, which belong to an incomplete frame, including its length field.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.received.len()
    }

    /// Returns the next complete frame without its length field.
    ///
    /// # Errors
    /// [`FrameTooLong`], before any memory is allocated for the frame.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, FrameTooLong> {
        let Some(length) = self.frame_length() else { return Ok(None) };
        if length > FRAME_BYTES_MAX {
            return Err(FrameTooLong(length));
        }
        if self.received.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        self.received.advance(LENGTH_BYTES);
        Ok(Some(self.received.split_to(length).freeze()))
    }

    /// Returns the length field of the next frame.
    fn frame_length(&self) -> Option<usize> {
        let length = self.received.first_chunk::<LENGTH_BYTES>()?;
        Some(u32::from_le_bytes(*length) as usize)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::error::Code;

    fn frames(mut bytes: &[u8], step: usize) -> Result<Vec<Bytes>, FrameTooLong> {
        let (mut frames, mut all) = (FrameReader::default(), Vec::new());
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(step.clamp(1, bytes.len()));
            frames.read_buffer().extend_from_slice(now);
            bytes = later;
            while let Some(frame) = frames.next_frame()? {
                all.push(frame);
            }
        }
        Ok(all)
    }

    proptest! {
        #[test]
        fn publishes_round_trip(numbers in prop::collection::vec(any::<u32>(), 1..5), partition: u16, batch: Vec<u8>, step in 1usize..300) {
            let publish = |number| {
                let (topic, batch) = ("orders".parse().unwrap(), batch.clone().into());
                Publish { number, topic, partition, batch }
            };
            let all: Vec<Publish> = numbers.into_iter().map(publish).collect();
            let wire: Vec<u8> = all.iter().flat_map(|one| [one.head(), one.batch.to_vec()].concat()).collect();
            let read: Result<Vec<_>, _> = frames(&wire, step).unwrap().into_iter().map(Publish::decode).collect();
            prop_assert_eq!(read.unwrap(), all);
        }

        #[test]
        fn results_round_trip(number: u32, partition: u16, offset: u64, count: u32, timestamp_ms: u64, duplicate: bool, leader: u16, partitions: u16, step in 1usize..50) {
            let ack = PublishAck { partition, offset, count, timestamp_ms, duplicate };
            let stored = StreamAck { ack, leader: Vertex(leader), partitions };
            let refused = Problem::new(Code::NoLeader, "election").retry_after_ms(5);
            let both = [Ok(stored), Err(Box::new(refused))].map(|result| PublishResult { number, result });
            let mut wire = Vec::new();
            both.iter().for_each(|outcome| outcome.write(&mut wire));
            let read: Result<Vec<_>, _> = frames(&wire, step).unwrap().into_iter().map(PublishResult::decode).collect();
            prop_assert_eq!(read.unwrap(), both);
        }

        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>, step in 1usize..50) {
            let _ = Publish::decode(bytes.clone().into());
            let _ = PublishResult::decode(bytes.clone().into());
            let _ = frames(&bytes, step);
        }
    }

    #[test]
    fn oversized_frames_are_refused_before_memory_is_allocated() {
        assert_eq!(frames(&u32::MAX.to_le_bytes(), 4), Err(FrameTooLong(u32::MAX as usize)));
        let mut frames = FrameReader::default();
        frames.read_buffer().extend_from_slice(&u32::MAX.to_le_bytes());
        assert!(frames.read_buffer().capacity() < 2 * FRAME_BYTES_MAX);
    }
}
