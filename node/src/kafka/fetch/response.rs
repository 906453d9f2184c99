//! Encodes the response to a fetch as a list of buffers. The codec would copy all records into a single one.

use bytes::{BufMut as _, Bytes, BytesMut};
use kacrab_protocol::generated::ErrorCode;
use kacrab_protocol::primitives::write_unsigned_varint;
use kacrab_protocol::{write_compact_string, write_string, write_uuid};

use crate::kafka::names::TopicKey;
use crate::kafka::request::KafkaRequest;
use crate::service::reads::reader::kafka_chunk::KafkaChunk;

/// The first versions with the log start, sessions, preferred replicas, compact lengths, and IDs instead of names.
const LOG_START_VERSION: i16 = 5;
const SESSION_VERSION: i16 = 7;
const REPLICA_VERSION: i16 = 11;
const COMPACT_VERSION: i16 = 12;
pub(super) const TOPIC_ID_VERSION: i16 = 13;
/// Smaller batches are copied, because a buffer of their own would cost more.
const SHARED_BYTES_MIN: usize = 2 << 10;
/// Bytes of a partition without its records, at most.
const PARTITION_BYTES: usize = 48;

/// What a response says about a partition.
#[derive(Debug)]
pub(super) enum FetchedPartition {
    Records(KafkaChunk),
    /// The client should read from this broker.
    Redirected(i32),
    /// With Kafka's error code.
    Failed(i16),
}

/// A topic of a response, with the index of each partition.
pub(super) type FetchedTopic = (TopicKey, Vec<(i32, FetchedPartition)>);

/// Encodes a response with its length and header, and keeps its error codes in the outcome of the request. `session` is the ID of
/// the session, or the reason why there is none.
///
/// # Errors
/// If a name is too long.
pub(super) fn encode(
    request: &mut KafkaRequest,
    session: Result<i32, ErrorCode>,
    topics: &[FetchedTopic],
) -> kacrab_protocol::Result<Vec<Bytes>> {
    let code = session.err().map_or(0, i16::from);
    request.outcome.add(code);
    request.outcome.is_empty = true;
    let partitions: usize = topics.iter().map(|(_, partitions)| partitions.len()).sum();
    let buffer = BytesMut::with_capacity(1024 + partitions * PARTITION_BYTES);
    let mut out = PartsWriter { version: request.version, parts: Vec::new(), buffer };
    out.buffer.put_i32(0);
    let mut length = out.buffer.split();
    out.buffer.put_i32(request.correlation);
    out.no_tags();
    out.buffer.put_i32(request.throttle_ms());
    if out.version >= SESSION_VERSION {
        out.buffer.put_i16(code);
        out.buffer.put_i32(session.unwrap_or_default());
    }
    out.length(Some(topics.len()));
    for (key, partitions) in topics {
        match out.version {
            TOPIC_ID_VERSION.. => write_uuid(&mut out.buffer, &key.id),
            COMPACT_VERSION => write_compact_string(&mut out.buffer, &key.text)?,
            _ => write_string(&mut out.buffer, &key.text)?,
        }
        out.length(Some(partitions.len()));
        for (index, fetched) in partitions {
            match fetched {
                FetchedPartition::Records(chunk) => request.outcome.is_empty &= chunk.batches.is_empty(),
                FetchedPartition::Failed(code) => request.outcome.add_topic(*code, &key.text, key.id),
                FetchedPartition::Redirected(_) => {}
            }
            out.partition(*index, fetched);
        }
        out.no_tags();
    }
    out.no_tags();
    out.end_part();
    let bytes: usize = out.parts.iter().map(Bytes::len).sum();
    length.copy_from_slice(&u32::try_from(bytes).unwrap_or(u32::MAX).to_be_bytes());
    out.parts.insert(0, length.freeze());
    Ok(out.parts)
}

struct PartsWriter {
    version: i16,
    parts: Vec<Bytes>,
    /// What follows the parts.
    buffer: BytesMut,
}

impl PartsWriter {
    fn partition(&mut self, index: i32, fetched: &FetchedPartition) {
        let (code, replica, chunk) = match fetched {
            FetchedPartition::Records(chunk) => (0, -1, Some(chunk)),
            FetchedPartition::Redirected(replica) => (0, *replica, None),
            FetchedPartition::Failed(code) => (*code, -1, None),
        };
        let bounds = chunk.map(|chunk| chunk.bounds);
        self.buffer.put_i32(index);
        self.buffer.put_i16(code);
        self.buffer.put_i64(bounds.map_or(-1, |bounds| bounds.uncommitted.cast_signed()));
        self.buffer.put_i64(bounds.map_or(-1, |bounds| bounds.committed.cast_signed()));
        if self.version >= LOG_START_VERSION {
            self.buffer.put_i64(bounds.map_or(-1, |bounds| bounds.log_start.cast_signed()));
        }
        // Aborted batches are left out, so consumers need no list of them.
        self.length(None);
        if self.version >= REPLICA_VERSION {
            self.buffer.put_i32(replica);
        }
        self.length(Some(chunk.map_or(0, KafkaChunk::batch_bytes)));
        for batch in chunk.iter().flat_map(|chunk| &chunk.batches) {
            self.buffer.extend_from_slice(&batch.head);
            if batch.rest.len() < SHARED_BYTES_MIN {
                self.buffer.extend_from_slice(&batch.rest);
            } else {
                self.end_part();
                self.parts.push(batch.rest.clone());
            }
        }
        self.no_tags();
    }

    /// Writes the length of a list or of bytes. `None` is null.
    fn length(&mut self, length: Option<usize>) {
        let length =
            length.map_or(-1, |length| i32::try_from(length).expect("a response has less than 2 GiB"));
        if self.version >= COMPACT_VERSION {
            write_unsigned_varint(&mut self.buffer, (length + 1).cast_unsigned());
        } else {
            self.buffer.put_i32(length);
        }
    }

    fn no_tags(&mut self) {
        if self.version >= COMPACT_VERSION {
            self.buffer.put_u8(0);
        }
    }

    /// Makes a part of the buffer.
    fn end_part(&mut self) {
        if !self.buffer.is_empty() {
            self.parts.push(self.buffer.split().freeze());
        }
    }
}
