//! A chunk with its encodings for subscriptions, groups and Kafka's consumers.

use std::sync::OnceLock;

use bytes::Bytes;
use hcube_api::Problem;
use hcube_api::messages::frames::BatchFrame;

use super::reader::TopicChunk;
use super::reader::kafka_chunk::PlacedBatch;

/// Records in a part of a chunk. Finding a record takes time in proportion to those before it in its batch.
const PART_RECORDS: u32 = 64;

/// A chunk that several subscriptions or consumers receive. It is encoded once for each format.
#[derive(Debug)]
pub(crate) struct SharedChunk {
    pub chunk: TopicChunk,
    /// The offset after the last record.
    pub end: u64,
    /// Only in a chunk [for Kafka](Self::for_kafka).
    pub kafka: Vec<PlacedBatch>,
    /// Events whose cursor contains this partition only.
    events: Encoded,
    frames: Encoded,
    /// `None` if a batch is damaged.
    parts: OnceLock<Option<Vec<BatchFrame>>>,
}

type Encoded = OnceLock<Result<Bytes, Box<Problem>>>;

impl SharedChunk {
    pub fn new(chunk: TopicChunk, end: u64) -> Self {
        Self {
            chunk,
            end,
            kafka: Vec::new(),
            events: OnceLock::new(),
            frames: OnceLock::new(),
            parts: OnceLock::new(),
        }
    }

    /// Keeps only the batches in Kafka's format, so that a converted one is not in memory twice.
    pub fn for_kafka(chunk: TopicChunk, kafka: Vec<PlacedBatch>) -> Self {
        let end = kafka.last().map_or(chunk.from, |batch| batch.end);
        Self { kafka, ..Self::new(TopicChunk { batches: Vec::new(), ..chunk }, end) }
    }

    /// Its memory, with that of an encoding which it may get later.
    pub fn bytes(&self) -> usize {
        let kafka = self.kafka.iter().map(|batch| size_of::<PlacedBatch>() + batch.rest.len());
        size_of::<Self>() + 2 * self.chunk.bytes() + kafka.sum::<usize>()
    }

    /// The chunk as events. `encode` runs on the first call.
    pub fn events(&self, encode: impl FnOnce() -> Result<Bytes, Problem>) -> Result<Bytes, Problem> {
        get_or_encode(&self.events, encode)
    }

    /// The chunk as frames.
    pub fn frames(&self) -> Result<Bytes, Problem> {
        get_or_encode(&self.frames, || self.chunk.encoded_frames())
    }

    /// A small batch with this record. Consumers of a group often take single messages of a large one.
    pub fn part(&self, offset: u64) -> Option<BatchFrame> {
        let parts = self.parts.get_or_init(|| self.split()).as_ref()?;
        let part = parts.get(parts.partition_point(|part| part.end() <= offset))?;
        (part.base_offset <= offset).then(|| part.clone())
    }

    fn split(&self) -> Option<Vec<BatchFrame>> {
        let mut parts = Vec::new();
        for frame in self.chunk.stored_frames().ok()? {
            let offsets = (frame.base_offset..).step_by(PART_RECORDS as usize);
            let batches = frame.batch.split(PART_RECORDS).ok()?;
            parts.extend(offsets.zip(batches).map(|(base_offset, batch)| BatchFrame {
                base_offset,
                batch,
                ..frame
            }));
        }
        Some(parts)
    }
}

fn get_or_encode(
    encoded: &Encoded,
    encode: impl FnOnce() -> Result<Bytes, Problem>,
) -> Result<Bytes, Problem> {
    encoded.get_or_init(|| encode().map_err(Box::new)).clone().map_err(|problem| *problem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_encoded_once() {
        let shared = SharedChunk::new(TopicChunk::default(), 1);
        assert_eq!(shared.events(|| Ok("x".into())).unwrap(), "x");
        assert_eq!(shared.events(|| unreachable!()).unwrap(), "x");
    }
}
