//! Caches recent reads for a second, so that subscriptions that catch up and the consumers of groups share them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::feed::{FeedSource, SharedChunk};

/// Bytes of all cached batches, unless a cache has its own limit. Their encoded forms may take the same again.
const BYTES_MAX: usize = 8 << 20;
pub(crate) const TTL: Duration = Duration::from_secs(1);

/// The result of a read.
pub(crate) trait CachedChunk: Send + Sync + 'static {
    /// The offset after the last record.
    fn end(&self) -> u64;

    fn bytes(&self) -> usize;
}

impl CachedChunk for SharedChunk {
    fn end(&self) -> u64 {
        self.end
    }

    fn bytes(&self) -> usize {
        self.chunk.bytes()
    }
}

/// The cache. A key has a partition `S`, and the offset at which the read began.
///
/// Reads are not coalesced: a read runs inside the response of its subscription, and stops when that client does not read.
#[derive(Debug)]
pub(crate) struct ReadCache<S = FeedSource, C = SharedChunk> {
    entries: Arc<Mutex<CachedReads<S, C>>>,
    bytes_max: usize,
}

#[derive(Debug)]
struct CachedReads<S, C> {
    chunks: BTreeMap<(S, u64), Arc<C>>,
    /// The time of insertion, the key and the size of each chunk, oldest first.
    queue: VecDeque<(Instant, (S, u64), usize)>,
    bytes: usize,
}

impl Default for ReadCache {
    fn default() -> Self {
        Self::new(BYTES_MAX)
    }
}

impl<S, C> Clone for ReadCache<S, C> {
    fn clone(&self) -> Self {
        Self { entries: Arc::clone(&self.entries), bytes_max: self.bytes_max }
    }
}

impl<S: Copy + Ord + Send + 'static, C: CachedChunk> ReadCache<S, C> {
    pub fn new(bytes_max: usize) -> Self {
        let entries = CachedReads { chunks: BTreeMap::new(), queue: VecDeque::new(), bytes: 0 };
        Self { entries: Arc::new(Mutex::new(entries)), bytes_max }
    }

    pub fn get(&self, key: (S, u64)) -> Option<Arc<C>> {
        self.lock().chunks.get(&key).cloned()
    }

    /// The nearest chunk that begins at this offset or before, if it has that record.
    pub fn containing(&self, (source, offset): (S, u64)) -> Option<Arc<C>> {
        let entries = self.lock();
        let (_, chunk) = entries.chunks.range((source, 0)..=(source, offset)).next_back()?;
        (offset < chunk.end()).then(|| Arc::clone(chunk))
    }

    pub fn put(&self, key: (S, u64), chunk: &Arc<C>) {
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

    fn lock(&self) -> MutexGuard<'_, CachedReads<S, C>> {
        self.entries.lock()
    }
}

impl<S: Ord, C> CachedReads<S, C> {
    fn remove_oldest(&mut self) {
        if let Some((_, key, bytes)) = self.queue.pop_front() {
            self.chunks.remove(&key);
            self.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_broker::request::StoredBatch;
    use hcube_core::ids::TopicId;

    use super::super::reader::TopicChunk;
    use super::*;

    const SOURCE: FeedSource = (TopicId(1), 0, None);

    fn put(cache: &ReadCache, from: u64, bytes: usize) {
        let batches = vec![StoredBatch { base_offset: from, timestamp_ms: 0, batch: vec![0; bytes].into() }];
        let chunk = TopicChunk { from, batches, ..TopicChunk::default() };
        cache.put((SOURCE, from), &Arc::new(SharedChunk::new(chunk, from + 1)));
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_expire() {
        let cache = ReadCache::default();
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
        let cache = ReadCache::default();
        (0..5).for_each(|from| put(&cache, from, BYTES_MAX / 4));
        let left: Vec<u64> = cache.lock().chunks.keys().map(|(_, from)| *from).collect();
        assert_eq!(left, [1, 2, 3, 4]);
    }
}
