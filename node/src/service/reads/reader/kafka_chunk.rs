//! Batches as Kafka's consumers receive them. Those of Kafka's producers are neither copied nor checksummed again.

use bytes::Bytes;
use hcube_api::Problem;
use hcube_core::record::kafka::{PLACED_BYTES, set_append_time};
use hcube_core::record::{Batch, BatchError};
use hcube_protocol::ReadBounds;
use hcube_protocol::request::{StartPosition, StoredBatch};

use super::time_search::has_leader_time;
use super::{ReadLimits, TopicChunk, TopicReader, damaged};
use crate::service::limits::blocking::run_blocking;

/// A batch in Kafka's format: `head`, then `rest`.
#[derive(Debug, Clone)]
pub(crate) struct PlacedBatch {
    /// The offset after the batch.
    pub end: u64,
    pub head: [u8; PLACED_BYTES],
    pub rest: Bytes,
}

impl PlacedBatch {
    pub fn bytes(&self) -> usize {
        PLACED_BYTES + self.rest.len()
    }
}

/// What a response has of one partition.
#[derive(Debug, Clone)]
pub(crate) struct KafkaChunk {
    pub bounds: ReadBounds,
    pub batches: Vec<PlacedBatch>,
}

impl KafkaChunk {
    pub fn empty(bounds: ReadBounds) -> Self {
        Self { bounds, batches: Vec::new() }
    }

    /// Reads up to this many bytes, but at least one batch. With 0, it only reads the bounds.
    ///
    /// # Errors
    /// Those of a read; `damaged`.
    pub async fn read(
        reader: &TopicReader,
        partition: u16,
        from: u64,
        bytes: usize,
    ) -> Result<Self, Problem> {
        let (chunk, batches) = read_placed(reader, partition, from, bytes).await?;
        Ok(Self { bounds: chunk.bounds(), batches })
    }

    pub fn batch_bytes(&self) -> usize {
        self.batches.iter().map(PlacedBatch::bytes).sum()
    }

    /// The offset to read after this chunk, which was read from `from` on.
    pub fn next_offset(&self, from: u64) -> u64 {
        self.batches.last().map_or(from, |batch| batch.end)
    }
}

/// Like [`KafkaChunk::read`], and also returns what was read.
pub(crate) async fn read_placed(
    reader: &TopicReader,
    partition: u16,
    from: u64,
    bytes: usize,
) -> Result<(TopicChunk, Vec<PlacedBatch>), Problem> {
    let records = if bytes > 0 { u32::MAX } else { 0 };
    let limits = ReadLimits { records, bytes: u32::try_from(bytes).unwrap_or(u32::MAX).max(1), wait_ms: 0 };
    let chunk = reader.read_stored(partition, StartPosition::Offset(from), limits).await?;
    let stamps = !chunk.batches.is_empty()
        && reader.broker.handle.meta().typed_settings(reader.topic.id).has_append_times;
    let shared = chunk.batches.iter().map(|stored| share(&chunk, stored, stamps));
    if let Some(batches) = shared.collect() {
        return Ok((chunk, batches));
    }
    run_blocking(chunk.stored_bytes(), move || {
        let mut batches = Vec::with_capacity(chunk.batches.len());
        for stored in &chunk.batches {
            match share(&chunk, stored, stamps) {
                Some(batch) => batches.push(batch),
                None => batches.extend(convert(&chunk, stored, stamps).map_err(|error| damaged(&error))?),
            }
        }
        Ok((chunk, batches))
    })
    .await
}

/// `None` unless consumers receive the batch as it is. It then has the checksum of its producer. `stamps` is whether the topic
/// has the times of the leader.
fn share(chunk: &TopicChunk, stored: &StoredBatch, stamps: bool) -> Option<PlacedBatch> {
    let frame = chunk.frame(stored, Batch::parse_stored(stored.batch.clone()).ok()?);
    if frame.base_offset < chunk.log_start || has_leader_time(&frame, stamps) {
        return None;
    }
    let (head, rest) = frame.batch.share_kafka(frame.base_offset)?;
    Some(PlacedBatch { end: frame.end(), head, rest })
}

/// Encodes a batch without its deleted records. It gets a new checksum, so the old one is verified first.
fn convert(
    chunk: &TopicChunk,
    stored: &StoredBatch,
    stamps: bool,
) -> Result<Option<PlacedBatch>, BatchError> {
    let Some(frame) = chunk.undeleted(stored)? else { return Ok(None) };
    // Kafka's header is longer, and most records become smaller.
    let mut out = Vec::with_capacity(frame.batch.bytes().len() + PLACED_BYTES);
    frame.batch.write_kafka(&mut out, frame.base_offset, frame.timestamp_ms)?;
    if frame.batch.is_kafka() && has_leader_time(&frame, stamps) {
        set_append_time(&mut out, frame.timestamp_ms);
    }
    let head = *out.first_chunk().expect("a batch has a header");
    Ok(Some(PlacedBatch { end: frame.end(), head, rest: Bytes::from(out).slice(PLACED_BYTES..) }))
}
