//! Caches recent reads for a second, so that subscriptions, groups and Kafka's consumers share them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use hcube_core::ids::{NodeId, TopicId};
use hcube_protocol::transaction::Isolation;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::reader::TopicReader;
use super::shared_chunk::SharedChunk;

pub(crate) const TTL: Duration = Duration::from_secs(1);

/// Readers with the same source receive the same batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadSource {
    topic: TopicId,
    pub partition: u16,
    replica: Option<NodeId>,
    isolation: Isolation,
    /// Kafka's consumers receive batches of any size, which are cut at this start of the partition.
    kafka_start: Option<u64>,
}

impl ReadSource {
    #[cfg(test)]
    pub const EXAMPLE: Self = Self {
        topic: TopicId(1),
        partition: 0,
        replica: None,
        isolation: Isolation::Visible,
        kafka_start: None,
    };

    pub fn new(reader: &TopicReader, partition: u16) -> Self {
        let TopicReader { replica, isolation, .. } = *reader;
        Self { topic: reader.topic.id, partition, replica, isolation, kafka_start: None }
    }

    pub fn for_kafka(self, log_start: u64) -> Self {
        Self { kafka_start: Some(log_start), ..self }
    }
}

/// With the offset at which a read begins.
pub(crate) type SourceOffset = (ReadSource, u64);

/// The recent reads of a peer. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ReadCache {
    entries: Arc<Mutex<CachedReads>>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct CachedReads {
    chunks: BTreeMap<SourceOffset, Arc<SharedChunk>>,
    /// The time of insertion, the key and the size of each chunk, oldest first.
    queue: VecDeque<(Instant, SourceOffset, usize)>,
    bytes: usize,
}

impl ReadCache {
    pub fn new(bytes_max: usize) -> Self {
        Self { entries: Arc::default(), bytes_max }
    }

    pub fn get(&self, key: SourceOffset) -> Option<Arc<SharedChunk>> {
        self.lock().chunks.get(&key).cloned()
    }

    /// The nearest chunk that begins at this offset or before, if it has that record.
    pub fn containing(&self, (source, offset): SourceOffset) -> Option<Arc<SharedChunk>> {
        let entries = self.lock();
        let (_, chunk) = entries.chunks.range((source, 0)..=(source, offset)).next_back()?;
        (offset < chunk.end).then(|| Arc::clone(chunk))
    }

    pub fn put(&self, key: SourceOffset, chunk: &Arc<SharedChunk>) {
        let mut entries = self.lock();
        if entries.chunks.contains_key(&key) {
            return;
        }
        if entries.queue.is_empty() {
            tokio::spawn(self.clone().expire().boxed());
        }
        let bytes = chunk.bytes();
        entries.chunks.insert(key, Arc::clone(chunk));
        entries.queue.push_back((Instant::now(), key, bytes));
        entries.bytes += bytes;
        while entries.bytes > self.bytes_max {
            entries.remove_oldest();
        }
    }

    /// Removes expired chunks until the cache is empty.
    async fn expire(self) {
        loop {
            sleep(TTL / 4).await;
            let mut entries = self.lock();
            while entries.queue.front().is_some_and(|(since, ..)| since.elapsed() > TTL) {
                entries.remove_oldest();
            }
            if entries.queue.is_empty() {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, CachedReads> {
        self.entries.lock()
    }
}

impl CachedReads {
    fn remove_oldest(&mut self) {
        if let Some((_, key, bytes)) = self.queue.pop_front() {
            self.chunks.remove(&key);
            self.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_protocol::request::StoredBatch;

    use super::super::reader::TopicChunk;
    use super::*;

    const SOURCE: ReadSource = ReadSource::EXAMPLE;
    const BYTES_MAX: usize = 1 << 20;

    fn put(cache: &ReadCache, from: u64, bytes: usize) {
        let batches = vec![StoredBatch { base_offset: from, timestamp_ms: 0, batch: vec![0; bytes].into() }];
        let chunk = TopicChunk { from, batches, ..TopicChunk::default() };
        cache.put((SOURCE, from), &Arc::new(SharedChunk::new(chunk, from + 1)));
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_expire() {
        let cache = ReadCache::new(BYTES_MAX);
        for _ in 0..2 {
            assert!(cache.get((SOURCE, 5)).is_none());
            put(&cache, 5, 10);
            put(&cache, 5, 10);
            assert_eq!(cache.get((SOURCE, 5)).unwrap().end, 6);
            assert_eq!(
                [4, 5, 6].map(|offset| cache.containing((SOURCE, offset)).is_some()),
                [false, true, false]
            );
            sleep(2 * TTL).await;
            assert_eq!(cache.lock().bytes, 0);
        }
    }

    #[tokio::test]
    async fn the_oldest_chunks_are_evicted_first() {
        let cache = ReadCache::new(BYTES_MAX);
        (0..5).for_each(|from| put(&cache, from, BYTES_MAX / 9));
        let left: Vec<u64> = cache.lock().chunks.keys().map(|(_, from)| *from).collect();
        assert_eq!(left, [1, 2, 3, 4]);
    }
}
