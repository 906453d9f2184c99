//! Caches recent reads for a second, so that subscriptions that catch up and the consumers of groups share them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::feed::{FeedSource, SharedChunk};

/// Bytes of all cached batches. Their encoded forms may take the same again.
const BYTES_MAX: usize = 8 << 20;
const TTL: Duration = Duration::from_secs(1);

/// A partition, and the offset at which the read began.
type ReadKey = (FeedSource, u64);

/// The cache. Cheap to clone.
///
/// Reads are not coalesced: a read runs inside the response of its subscription, and stops when that client does not read.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReadCache {
    entries: Arc<Mutex<CachedReads>>,
}

#[derive(Debug, Default)]
struct CachedReads {
    chunks: BTreeMap<ReadKey, Arc<SharedChunk>>,
    /// The time of insertion, the key and the size of each chunk, oldest first.
    queue: VecDeque<(Instant, ReadKey, usize)>,
    bytes: usize,
}

impl ReadCache {
    pub fn get(&self, key: ReadKey) -> Option<Arc<SharedChunk>> {
        self.lock().chunks.get(&key).cloned()
    }

    /// The nearest chunk that begins at this offset or before, if it has that record.
    pub fn containing(&self, (source, offset): ReadKey) -> Option<Arc<SharedChunk>> {
        let entries = self.lock();
        let (_, chunk) = entries.chunks.range((source, 0)..=(source, offset)).next_back()?;
        (offset < chunk.end).then(|| Arc::clone(chunk))
    }

    pub fn put(&self, key: ReadKey, chunk: &Arc<SharedChunk>) {
        let mut entries = self.lock();
        if entries.chunks.contains_key(&key) {
            return;
        }
        if entries.queue.is_empty() {
            tokio::spawn(self.clone().expire());
        }
        let bytes = chunk.chunk.bytes();
        entries.chunks.insert(key, Arc::clone(chunk));
        entries.queue.push_back((Instant::now(), key, bytes));
        entries.bytes += bytes;
        while entries.bytes > BYTES_MAX {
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
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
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
    use hcube_broker::request::StoredBatch;
    use hcube_core::ids::TopicId;

    use super::super::reader::TopicChunk;
    use super::*;

    const SOURCE: FeedSource = (TopicId(1), 0, None);

    fn put(cache: &ReadCache, from: u64, bytes: usize) {
        let batches = vec![StoredBatch { base_offset: from, timestamp_ms: 0, batch: vec![0; bytes].into() }];
        let chunk = TopicChunk {
            partition: 0,
            from,
            batches,
            high_watermark: 0,
            ends: None,
            log_start: 0,
            path: Vec::new(),
        };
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
