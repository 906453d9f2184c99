//! Reads the partitions of a subscription: first what is stored, then new records.
//!
//! At the end of a partition, all of its subscriptions share one long poll ([`super::feed`]). Older records are read for each
//! subscription, through a short-lived cache ([`super::read_cache`]). A partition whose chunk does not fit into the channel
//! drops it, and reads it again when there is room.

mod history;
mod memory;

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use hcube_api::messages::Start;
use hcube_api::{Code, Problem};
use hcube_core::ids::Vertex;
use hcube_protocol::request::StartPosition;
use tokio::sync::{Semaphore, broadcast, mpsc};
use tokio::time::sleep;

use super::feed::{Feed, FeedItem, Feeds, JoinedFeed};
use super::read_cache::ReadSource;
use super::reader::partitions::{CONCURRENCY, start_position};
use super::reader::{ReadLimits, TopicChunk, TopicReader, damaged_batch};
use super::shared_chunk::SharedChunk;
use crate::service::Service;
use crate::service::error::isolated;

pub(crate) use memory::{BufferedChunk, SubscriptionMemory};

/// How long the start of a subscription waits for the leader of a partition, in milliseconds.
const LEADER_TIMEOUT_MS: u32 = 2_000;
/// The length of a long poll, in milliseconds.
const LONG_POLL_MS: u32 = 25_000;
const RECORDS_MAX: u32 = 10_000;
/// Bytes that a subscription reads at a time, divided among its partitions.
const READ_BYTES: u32 = 1 << 20;
/// Minimum and maximum bytes of one read from a partition.
const PARTITION_BYTES: (u32, u32) = (16 << 10, 256 << 10);
/// Poll interval of partitions without a permit for a long poll.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum and maximum delay before a failed read is retried.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Delay before a chunk is read again for which there was no memory.
const MEMORY_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Minimum and maximum capacity of the channel for chunks. Within these limits it holds one chunk for each partition.
const CHUNKS_QUEUED: (usize, usize) = (4, 64);

/// Start offset of each partition. `None`: the earliest record of a partition without a leader.
pub(crate) type StartOffsets = Vec<(u16, Option<u64>)>;

/// Returns the start offsets, and the route to one of the partitions.
///
/// # Errors
/// Those of a pull. A partition without a leader is no error if its position is known and another one responds.
pub(crate) async fn start_offsets(
    service: &Service,
    reader: &TopicReader,
    partitions: Range<u16>,
    start: &Start,
) -> Result<(StartOffsets, Vec<Vertex>), Problem> {
    let resolve = |partition| {
        let (mut reader, from) = (reader.clone(), start_position(start, partition));
        let can_wait = matches!(from, StartPosition::Offset(_) | StartPosition::Earliest);
        if can_wait {
            reader.broker.timeout_ms = reader.broker.timeout_ms.min(LEADER_TIMEOUT_MS);
        }
        async move {
            let _permit = service.feeds.reads.acquire().await;
            match reader.read(partition, from, ReadLimits::ONE).await {
                // The record is dropped, because its batch may be large.
                Ok(TopicChunk { from, path, .. }) => Ok((partition, Ok((from, path)))),
                Err(problem) if can_wait && is_transient(&problem) => Ok((partition, Err((from, problem)))),
                Err(problem) => Err(problem),
            }
        }
    };
    let reads: Vec<_> = partitions.map(resolve).collect();
    let results: Vec<_> = stream::iter(reads).buffered(CONCURRENCY).try_collect().await?;
    let first = results.iter().find_map(|(_, result)| result.as_ref().ok());
    let Some(path) = first.map(|(_, path)| path.clone()) else {
        return Err(results
            .into_iter()
            .find_map(|(_, result)| Some(result.err()?.1))
            .unwrap_or_else(isolated));
    };
    let offset = |(partition, result)| match result {
        Ok((from, _)) | Err((StartPosition::Offset(from), _)) => (partition, Some(from)),
        Err(_) => (partition, None),
    };
    Ok((results.into_iter().map(offset).collect(), path))
}

/// The client has disconnected.
pub(crate) struct Disconnected;

/// A chunk of one partition, or the problem that ends the subscription.
pub(crate) type SubscribedChunk = Result<BufferedChunk, Problem>;

/// Reads partitions from these offsets on. The future does the reading, and the channel receives the chunks.
///
/// `is_sorted`: the stored records come in order of time, whatever their partitions.
pub(crate) fn read(
    service: Arc<Service>,
    memory: SubscriptionMemory,
    reader: TopicReader,
    offsets: StartOffsets,
    is_sorted: bool,
) -> (impl Future<Output = Result<(), Disconnected>>, mpsc::Receiver<SubscribedChunk>) {
    let share = READ_BYTES / u32::try_from(offsets.len().max(1)).unwrap_or(u32::MAX);
    let bytes = share.clamp(PARTITION_BYTES.0, PARTITION_BYTES.1);
    let limits = ReadLimits { records: RECORDS_MAX, bytes, wait_ms: LONG_POLL_MS };
    let (sender, chunks) = mpsc::channel(offsets.len().clamp(CHUNKS_QUEUED.0, CHUNKS_QUEUED.1));
    let reads = async move {
        let offsets = if is_sorted {
            history::send(&reader, limits, (&service.feeds.reads, &memory), offsets, &sender).await?
        } else {
            offsets
        };
        let polls = offsets.into_iter().map(|(partition, from)| {
            let poll = PartitionPoll {
                reader: reader.clone(),
                service: Arc::clone(&service),
                memory: memory.clone(),
                partition,
                from: from.unwrap_or(0),
                limits,
                chunks: sender.clone(),
            };
            poll.run(from.is_some())
        });
        let mut polls: FuturesUnordered<_> = polls.collect();
        drop(sender);
        while let Some(_ended) = polls.next().await {}
        Ok(())
    };
    (reads, chunks)
}

/// Reads one partition for a subscription.
struct PartitionPoll {
    reader: TopicReader,
    service: Arc<Service>,
    memory: SubscriptionMemory,
    partition: u16,
    /// The next offset to read.
    from: u64,
    limits: ReadLimits,
    chunks: mpsc::Sender<SubscribedChunk>,
}

impl PartitionPoll {
    /// Reads until the subscription ends or a read fails permanently. `has_start`: otherwise reading starts at the earliest
    /// record.
    async fn run(mut self, has_start: bool) -> Result<(), Disconnected> {
        if !has_start {
            match self.read_from(StartPosition::Earliest, ReadLimits::ONE).await {
                Ok(chunk) => self.from = chunk.from,
                Err(problem) => return self.chunks.send(Err(problem)).await.map_err(|_| Disconnected),
            }
        }
        // Reads do not wait until one finds the end of the partition.
        let mut wait_ms = 0;
        loop {
            match self.read(wait_ms).await {
                Ok(None) => {
                    wait_ms = match self.join() {
                        JoinedFeed::Joined(feed, chunks) => {
                            self.follow(feed, chunks).await?;
                            0
                        }
                        // There are new records, or the feed has failed: a long poll returns either way.
                        JoinedFeed::Behind => LONG_POLL_MS,
                    };
                }
                Ok(Some(chunk)) => {
                    wait_ms = 0;
                    if !self.send(chunk).await? {
                        self.wait_for_room().await?;
                    }
                }
                Err(problem) => return self.chunks.send(Err(problem)).await.map_err(|_| Disconnected),
            }
        }
    }

    /// Reads the next chunk, from the cache if possible. `None` if there is no record within `wait_ms`.
    async fn read(&mut self, wait_ms: u32) -> Result<Option<Arc<SharedChunk>>, Problem> {
        // If the chunk begins earlier, some of its records may have been deleted since then.
        let begins_here = |chunk: &Arc<SharedChunk>| chunk.chunk.batches[0].base_offset == self.from;
        if let Some(chunk) = self.service.read_cache.get((self.source(), self.from)).filter(begins_here) {
            return Ok(Some(chunk));
        }
        let limits = ReadLimits { wait_ms, ..self.limits };
        let chunk = self.read_from(StartPosition::Offset(self.from), limits).await?;
        // Records may have been deleted.
        self.from = chunk.from;
        if chunk.batches.is_empty() {
            return Ok(None);
        }
        // A damaged batch has no end. The client gets a problem when the chunk is encoded.
        let end = chunk.next_offset().unwrap_or(self.from);
        let chunk = Arc::new(SharedChunk::new(chunk, end));
        self.service.read_cache.put((self.source(), self.from), &chunk);
        Ok(Some(chunk))
    }

    async fn read_from(&self, from: StartPosition, limits: ReadLimits) -> Result<TopicChunk, Problem> {
        read_with_retry(&self.reader, self.partition, from, limits, Some(&self.service.feeds.reads)).await
    }

    fn source(&self) -> ReadSource {
        ReadSource::new(&self.reader, self.partition)
    }

    /// Joins the feed of this partition.
    fn join(&self) -> JoinedFeed {
        let source = self.source();
        self.service.feeds.join(source, self.from, |feed| {
            // Subscriptions that are not at the feed's offset read by themselves, and fail if they must not skip records.
            let reader = TopicReader { skips_deleted: true, ..self.reader.clone() };
            tokio::spawn(run_feed(Arc::clone(&self.service), reader, source, feed).boxed()).abort_handle()
        })
    }

    /// Sends the chunks of a feed. Returns when this subscription and the feed are at different offsets.
    async fn follow(
        &mut self,
        feed: Arc<Feed>,
        mut chunks: broadcast::Receiver<FeedItem>,
    ) -> Result<(), Disconnected> {
        loop {
            match chunks.recv().await {
                Ok(Ok(chunk)) => match chunk.upgrade() {
                    Some(chunk) if chunk.end <= self.from => {}
                    Some(chunk) if chunk.chunk.from == self.from => {
                        if !self.send(chunk).await? {
                            drop((chunks, feed));
                            return self.wait_for_room().await;
                        }
                    }
                    // The feed has dropped the chunk already, or began at another offset.
                    _ => return Ok(()),
                },
                Ok(Err(problem)) => {
                    self.chunks.send(Err(Problem::clone(&problem))).await.map_err(|_| Disconnected)?;
                    return Err(Disconnected);
                }
                // This subscription was too slow, or the feed was closed because another one was.
                Err(_) => return Ok(()),
            }
        }
    }

    /// Sends a chunk to the subscription. Without memory or room in the channel, the chunk is dropped and read again later.
    async fn send(&mut self, shared: Arc<SharedChunk>) -> Result<bool, Disconnected> {
        match self.chunks.try_reserve() {
            Ok(permit) => {
                if let Ok(memory) = self.memory.reserve(shared.chunk.bytes()) {
                    self.from = shared.end;
                    permit.send(Ok(BufferedChunk { shared, memory }));
                    return Ok(true);
                }
            }
            Err(mpsc::error::TrySendError::Full(())) => return Ok(false),
            Err(mpsc::error::TrySendError::Closed(())) => return Err(Disconnected),
        }
        drop(shared);
        // Memory is freed when clients read, or by closing the connections of slow ones.
        sleep(MEMORY_RETRY_DELAY).await;
        Ok(false)
    }

    async fn wait_for_room(&self) -> Result<(), Disconnected> {
        self.chunks.reserve().await.map(drop).map_err(|_| Disconnected)
    }
}

/// Reads new records for all subscriptions at the end of a partition. Without a permit for a long poll, it polls in an
/// interval.
async fn run_feed(service: Arc<Service>, reader: TopicReader, source: ReadSource, feed: Weak<Feed>) {
    let Feeds { waits, reads, .. } = &service.feeds;
    let limits = ReadLimits { records: RECORDS_MAX, bytes: PARTITION_BYTES.1, wait_ms: LONG_POLL_MS };
    let no_wait = ReadLimits { wait_ms: 0, ..limits };
    loop {
        let Some(next) = feed.upgrade().map(|feed| feed.next()) else { return };
        let from = StartPosition::Offset(next);
        let (chunk, has_waited) = match waits.try_acquire() {
            Ok(_permit) => (read_with_retry(&reader, source.partition, from, limits, None).await, true),
            Err(_none) => {
                (read_with_retry(&reader, source.partition, from, no_wait, Some(reads)).await, false)
            }
        };
        if !has_waited && chunk.as_ref().is_ok_and(|chunk| chunk.batches.is_empty()) {
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let Some(feed) = feed.upgrade() else { return };
        match chunk {
            Ok(chunk) if chunk.batches.is_empty() => {}
            Ok(chunk) => {
                let Some(end) = chunk.next_offset() else {
                    return feed.fail(chunk.messages().err().unwrap_or_else(damaged_batch));
                };
                let chunk = Arc::new(SharedChunk::new(chunk, end));
                // Slow subscriptions find the chunk in the cache.
                service.read_cache.put((source, chunk.chunk.from), &chunk);
                if !feed.push(chunk) {
                    return;
                }
            }
            Err(problem) => return feed.fail(problem),
        }
    }
}

/// Reads a partition, and retries during elections and overload. Each attempt takes a permit if there are `permits`.
///
/// # Errors
/// `not-ready` if this peer is isolated; permanent problems.
async fn read_with_retry(
    reader: &TopicReader,
    partition: u16,
    from: StartPosition,
    limits: ReadLimits,
    permits: Option<&Semaphore>,
) -> Result<TopicChunk, Problem> {
    let mut delay = RETRY_DELAY.0;
    loop {
        let permit = match permits {
            Some(permits) => permits.acquire().await.ok(),
            None => None,
        };
        let chunk = reader.read(partition, from, limits).await;
        drop(permit);
        match chunk {
            Err(problem) if is_transient(&problem) => {
                if reader.broker.is_isolated() {
                    // The client continues at another peer.
                    return Err(isolated());
                }
                sleep(delay).await;
                delay = (2 * delay).min(RETRY_DELAY.1);
            }
            chunk => return chunk,
        }
    }
}

fn is_transient(problem: &Problem) -> bool {
    matches!(problem.code, Code::NoLeader | Code::Overloaded | Code::Timeout)
}
