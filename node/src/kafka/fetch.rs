//! Reads records for consumers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::{self, FuturesUnordered};
use hcube_api::Problem;
use hcube_broker::request::StartPosition;
use hcube_broker::transaction::Isolation;
use hcube_core::meta::Topic;
use hcube_core::record::kafka::set_append_time;
use kacrab_protocol::generated::fetch_request::{FetchPartition, FetchRequestData};
use kacrab_protocol::generated::fetch_response::{FetchResponseData, FetchableTopicResponse, PartitionData};
use tokio::time::{Instant, sleep};

use super::error::{self, KafkaError};
use super::names::{TopicKey, existing_partition};
use super::request::KafkaContext;
use super::transactions;
use crate::service::blocking::run_blocking;
use crate::service::caller::SUBSCRIBE;
use crate::service::memory::Reservation;
use crate::service::reader::partitions::read_concurrency;
use crate::service::reader::time_search::has_leader_time;
use crate::service::reader::{ReadLimits, TopicChunk, TopicReader};

/// Bytes of a response at most, whatever the client asks for.
pub(super) const RESPONSE_BYTES_MAX: i32 = 16 << 20;

/// How long a consumer waits for `fetch.min.bytes` at most, and how often its partitions are read meanwhile.
const WAIT_MS_MAX: u32 = 60_000;
const READS_MAX: u32 = 10;

/// What a partition of the response has.
type Fetched = Result<TopicChunk, KafkaError>;

/// A partition that the client wants to read.
struct Position<'r> {
    wanted: &'r FetchPartition,
    topic: Result<Arc<Topic>, KafkaError>,
    isolation: Isolation,
}

/// Reads the available records. Waits if they are fewer than the consumer wants.
pub(super) async fn fetch(
    context: KafkaContext,
    request: FetchRequestData,
    memory: &mut Reservation,
) -> FetchResponseData {
    let isolation = transactions::isolation(&context.broker, request.isolation_level);
    let mut positions = Vec::new();
    for topic in &request.topics {
        let key = TopicKey::new(topic.topic.clone(), topic.topic_id);
        let found = key.find(&context.broker, SUBSCRIBE).await;
        positions.extend(topic.partitions.iter().map(|wanted| Position {
            wanted,
            topic: found.clone(),
            isolation,
        }));
    }
    let bytes_max = request.max_bytes.clamp(1, RESPONSE_BYTES_MAX);
    let wait_ms = u32::try_from(request.max_wait_ms).unwrap_or_default().min(WAIT_MS_MAX);
    let timeout = Duration::from_millis(wait_ms.into());
    let deadline = Instant::now() + timeout;
    let wait_ms = if request.min_bytes > 0 { wait_ms } else { 0 };
    // A single partition needs one request to the core, which reads or waits.
    let first_wait_ms = if positions.len() == 1 { wait_ms } else { 0 };
    let mut results = read_all(&context, &positions, bytes_max, first_wait_ms).await;
    if wait_ms > first_wait_ms && !is_enough(&results, 1) {
        wait(&context, &positions, &mut results, bytes_max, wait_ms).await;
    }
    while request.min_bytes > 1 && !is_enough(&results, request.min_bytes) && Instant::now() < deadline {
        results.clear();
        sleep((timeout / READS_MAX).min(deadline - Instant::now())).await;
        results = read_all(&context, &positions, bytes_max, 0).await;
    }
    let meta = context.broker.handle.meta();
    let mut encoded = Vec::with_capacity(results.len());
    for (position, result) in positions.iter().zip(results) {
        let stamps =
            position.topic.as_ref().is_ok_and(|topic| meta.typed_settings(topic.id).has_append_times);
        encoded.push(encode(memory, position.wanted, result, stamps).await);
    }
    let mut encoded = encoded.into_iter();
    let topics = request.topics.iter().map(|topic| {
        FetchableTopicResponse::default()
            .with_topic(topic.topic.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(encoded.by_ref().take(topic.partitions.len()).collect())
    });
    FetchResponseData::default().with_responses(topics.collect())
}

/// Only the first batch of a response may exceed `bytes_max`. Clients close the connection after larger responses.
async fn read_all(
    context: &KafkaContext,
    positions: &[Position<'_>],
    bytes_max: i32,
    wait_ms: u32,
) -> Vec<Fetched> {
    let mut left = bytes_max;
    let mut results = Vec::with_capacity(positions.len());
    let meta = context.broker.handle.meta();
    let topics = positions.iter().filter_map(|position| position.topic.as_ref().ok());
    let concurrency = topics.map(|topic| read_concurrency(&meta.typed_settings(topic.id))).min().unwrap_or(1);
    for positions in positions.chunks(concurrency) {
        let count = i32::try_from(positions.len()).unwrap_or(i32::MAX);
        let share = if left > 0 { (left / count).max(1) } else { 0 };
        let reads: Vec<_> =
            positions.iter().map(|position| read(context, position, share, wait_ms)).collect();
        for mut result in stream::iter(reads).buffered(concurrency).collect::<Vec<_>>().await {
            if let Ok(chunk) = &mut result {
                chunk.batches.retain(|stored| {
                    let is_first = left == bytes_max;
                    left = left.saturating_sub(i32::try_from(stored.batch.len()).unwrap_or(i32::MAX));
                    is_first || left >= 0
                });
            }
            results.push(result);
        }
    }
    results
}

/// Whether to respond now: with enough bytes, with an error, or because more records exist than fit.
fn is_enough(results: &[Fetched], bytes_min: i32) -> bool {
    let bytes: usize = results.iter().flatten().map(TopicChunk::stored_bytes).sum();
    let has_more = |chunk: &TopicChunk| chunk.next_offset().is_some_and(|next| next < chunk.high_watermark);
    bytes >= usize::try_from(bytes_min).unwrap_or_default()
        || results.iter().any(|result| result.as_ref().map_or(true, has_more))
}

async fn read(context: &KafkaContext, position: &Position<'_>, bytes_max: i32, wait_ms: u32) -> Fetched {
    let topic = position.topic.clone()?;
    let partition = existing_partition(&topic, position.wanted.partition)?;
    let from = StartPosition::Offset(u64::try_from(position.wanted.fetch_offset).unwrap_or(u64::MAX));
    // A read returns at least one batch, so there must be none once the response is full.
    let records = if bytes_max > 0 { u32::MAX } else { 0 };
    let bytes = position.wanted.partition_max_bytes.min(bytes_max);
    let limits = ReadLimits { records, bytes: u32::try_from(bytes).unwrap_or(1).max(1), wait_ms };
    let (broker, replica) = (context.broker.clone(), None);
    let reader = TopicReader {
        broker,
        topic,
        replica,
        leader: false,
        skips_deleted: false,
        isolation: position.isolation,
    };
    Ok(reader.read_stored(partition, from, limits).await?)
}

/// Waits for the first record in any of the partitions.
async fn wait(
    context: &KafkaContext,
    positions: &[Position<'_>],
    results: &mut [Fetched],
    bytes_max: i32,
    wait_ms: u32,
) {
    let polls = positions.iter().enumerate();
    let mut polls: FuturesUnordered<_> = polls
        .map(|(at, position)| async move { (at, read(context, position, bytes_max, wait_ms).await) })
        .collect();
    while let Some((at, result)) = polls.next().await {
        let has_news = result.as_ref().map_or(true, |chunk| !chunk.batches.is_empty());
        results[at] = result;
        if has_news {
            // Dropping the other polls cancels them.
            return;
        }
    }
}

async fn encode(
    memory: &mut Reservation,
    wanted: &FetchPartition,
    result: Fetched,
    stamps: bool,
) -> PartitionData {
    let data =
        PartitionData::default().with_partition_index(wanted.partition).with_preferred_read_replica(-1);
    let encoded = match result {
        Ok(chunk) => try_encode(memory, chunk, stamps).await.map_err(Into::into),
        Err(error) => Err(error),
    };
    match encoded {
        Ok((chunk, records)) => {
            // Aborted batches are left out, so consumers need no list of them.
            data.with_high_watermark(
                chunk.ends.map_or(chunk.high_watermark, |ends| ends.uncommitted).cast_signed(),
            )
            .with_last_stable_offset(
                chunk.ends.map_or(chunk.high_watermark, |ends| ends.committed).cast_signed(),
            )
            .with_log_start_offset(chunk.log_start.cast_signed())
            .with_records(Some(records.into()))
        }
        Err(error) => data
            .with_error_code(error.code(error::read_code))
            .with_high_watermark(-1)
            .with_last_stable_offset(-1)
            .with_log_start_offset(-1)
            .with_records(Some(Vec::new().into())),
    }
}

/// Encodes the records as Kafka's batches. `stamps` is whether the topic has the times of the leader.
async fn try_encode(
    memory: &mut Reservation,
    chunk: TopicChunk,
    stamps: bool,
) -> Result<(TopicChunk, Vec<u8>), Problem> {
    let bytes = chunk.stored_bytes();
    // Most records become smaller.
    memory.grow_by(bytes)?;
    run_blocking(bytes, move || {
        let mut out = Vec::with_capacity(bytes);
        for frame in chunk.stored_frames()? {
            let begin = out.len();
            frame.batch.write_kafka(&mut out, frame.base_offset, frame.timestamp_ms)?;
            if frame.batch.is_kafka() && has_leader_time(&frame, stamps) {
                set_append_time(&mut out[begin..], frame.timestamp_ms);
            }
        }
        Ok((chunk, out))
    })
    .await
}
