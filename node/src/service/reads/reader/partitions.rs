//! Reads several partitions for one response.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use hcube_api::Problem;
use hcube_api::messages::{Start, unknown_partition};
use hcube_core::limits::MESSAGE_BYTES_DEFAULT;
use hcube_metadata::{Topic, TypedSettings};
use hcube_protocol::request::StartPosition;
use hcube_protocol::transaction::Isolation;

use super::slow_reads::SlowReads;
use super::{ReadLimits, TopicChunk, TopicReader};
use crate::service::broker::BrokerClient;

/// Partitions that are read concurrently. Bounds the memory of batches that do not fit into the response.
pub(crate) const CONCURRENCY: usize = 16;
/// Each partition is read for at least this many bytes, because smaller reads are not cheaper.
const SHARE_BYTES_MIN: u32 = 16 << 10;

/// How many partitions of a topic to read concurrently. Each read returns at least one message, however large.
pub(crate) fn read_concurrency(settings: &TypedSettings) -> usize {
    (CONCURRENCY * MESSAGE_BYTES_DEFAULT / settings.message_bytes_limit().max(1)).clamp(1, CONCURRENCY)
}

/// Where reading starts in a partition.
pub(crate) fn start_position(start: &Start, partition: u16) -> StartPosition {
    match start {
        Start::Earliest => StartPosition::Earliest,
        Start::Latest => StartPosition::Latest,
        Start::Timestamp(ms) => StartPosition::Timestamp(*ms),
        Start::Offset(offset) => StartPosition::Offset(*offset),
        Start::Cursor(cursor) => cursor.get(partition).map_or(StartPosition::Earliest, StartPosition::Offset),
    }
}

/// Which of the two [ends](hcube_core::ends) of a partition counts as the latest position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Visible,
    Stored,
}

/// The offset of a position in each partition. `only` selects a single one.
///
/// # Errors
/// `unknown-partition`; `invalid-argument` for an offset without a partition; `invalid-cursor`; those of a read.
pub(crate) async fn resolve_offsets(
    broker: &BrokerClient,
    topic: &Arc<Topic>,
    start: &Start,
    only: Option<u16>,
    end: End,
) -> Result<BTreeMap<u16, u64>, Problem> {
    match (start, only) {
        (_, Some(partition)) if partition >= topic.partitions => {
            return Err(unknown_partition(partition, topic.partitions));
        }
        (Start::Offset(_), None) if topic.partitions > 1 => {
            return Err(Problem::invalid("an offset belongs to one partition, so `partition` is required"));
        }
        (Start::Cursor(cursor), _) => cursor.check(topic.id, topic.partitions)?,
        _ => {}
    }
    let skips_deleted = !matches!(start, Start::Offset(_));
    let partitions = only.map_or(0..topic.partitions, |partition| partition..partition + 1);
    let isolation = if end == End::Stored && broker.has_transactions() {
        Isolation::Unaborted
    } else {
        Isolation::Visible
    };
    let reader = &TopicReader { skips_deleted, isolation, ..TopicReader::at_leader(broker, topic) };
    let resolve = |partition| async move {
        match start_position(start, partition) {
            StartPosition::Earliest => Ok((partition, 0)),
            from => {
                let limits = ReadLimits { records: 1, bytes: 1, wait_ms: 0 };
                reader.read(partition, from, limits).await.map(|chunk| (partition, chunk.from))
            }
        }
    };
    stream::iter(partitions.map(resolve)).buffer_unordered(CONCURRENCY).try_collect().await
}

/// Reads the available records. If there are none, waits for the first record in any of the partitions.
pub(crate) async fn read_or_wait(
    reader: &TopicReader,
    partitions: Range<u16>,
    start: &Start,
    limits: ReadLimits,
) -> Result<Vec<TopicChunk>, Problem> {
    let mut chunks = read_available(reader, partitions, start, limits).await?;
    if limits.wait_ms > 0 && chunks.iter().all(|chunk| chunk.batches.is_empty()) {
        wait(reader, &mut chunks, limits).await?;
    }
    Ok(chunks)
}

/// Reads an equal share of each partition, then fills the rest of the response from partitions that have more.
async fn read_available(
    reader: &TopicReader,
    partitions: Range<u16>,
    start: &Start,
    limits: ReadLimits,
) -> Result<Vec<TopicChunk>, Problem> {
    // Starts at a random partition, so that none is always the last one and starves.
    let count = partitions.end - partitions.start;
    let first = rand::random::<u16>() % count.max(1);
    let order = (0..count).map(|index| partitions.start + (first + index) % count);
    let read_bytes = Arc::new(AtomicUsize::new(0));
    let max_bytes = limits.bytes as usize;
    let share = (limits.bytes / u32::from(count.max(1))).max(SHARE_BYTES_MIN).min(limits.bytes);
    let slow = &SlowReads::new(count > 1 && reader.broker.handle.meta().archive.tiering.is_some(), false);
    let reads = order.map(|partition| {
        let (reader, read_bytes) = (reader.clone(), Arc::clone(&read_bytes));
        let from = start_position(start, partition);
        let limits = ReadLimits { bytes: share, wait_ms: 0, ..limits };
        async move {
            let is_full = read_bytes.load(Ordering::Relaxed) >= max_bytes;
            // Even without records, the read resolves the start offset that the cursor needs.
            let nothing = ReadLimits { records: 0, ..limits };
            let read = reader.read(partition, from, if is_full { nothing } else { limits });
            let chunk =
                slow.read_or(read, async { Box::pin(reader.read(partition, from, nothing)).await }).await?;
            if !chunk.batches.is_empty() {
                slow.found_records();
            }
            read_bytes.fetch_add(chunk.bytes(), Ordering::Relaxed);
            Ok::<_, Problem>(chunk)
        }
    });
    let concurrency = read_concurrency(&reader.broker.handle.meta().typed_settings(reader.topic.id));
    let results: Vec<_> = stream::iter(reads).buffered(concurrency).collect().await;
    let mut chunks = results.into_iter().collect::<Result<Vec<_>, _>>()?;
    let read_bytes = u32::try_from(read_bytes.load(Ordering::Relaxed)).unwrap_or(u32::MAX);
    let mut left = limits.bytes.saturating_sub(read_bytes);
    for chunk in &mut chunks {
        let Some(next) = chunk.next_offset().filter(|next| left >= share && *next < chunk.high_watermark)
        else {
            continue;
        };
        let limits = ReadLimits { bytes: left, wait_ms: 0, ..limits };
        let more = reader.read(chunk.partition, StartPosition::Offset(next), limits).map(Some);
        let Some(more) = slow.read_or(more, async { None }).await.transpose()? else { break };
        left = left.saturating_sub(u32::try_from(more.bytes()).unwrap_or(u32::MAX));
        chunk.batches.extend(more.batches);
    }
    chunks.sort_by_key(|chunk| chunk.partition);
    Ok(chunks)
}

/// Sends a long poll to every partition, and returns after the first one that has records.
async fn wait(reader: &TopicReader, chunks: &mut [TopicChunk], limits: ReadLimits) -> Result<(), Problem> {
    let mut polls: FuturesUnordered<_> = chunks
        .iter()
        .map(|chunk| {
            let (reader, partition, from) =
                (reader.clone(), chunk.partition, StartPosition::Offset(chunk.from));
            async move { reader.read(partition, from, limits).await }
        })
        .collect();
    while let Some(result) = polls.next().await {
        let chunk = result?;
        let has_records = !chunk.batches.is_empty();
        if let Some(previous) = chunks.iter_mut().find(|previous| previous.partition == chunk.partition) {
            *previous = chunk;
        }
        if has_records {
            // Dropping the other polls cancels them.
            return Ok(());
        }
    }
    Ok(())
}
