//! Feeds: one reader for all subscriptions at the end of a partition.
//!
//! Subscriptions that have read everything wait for the same next record. The feed of their partition is a task that reads
//! new records once, encodes them once, and sends them to all of these subscriptions. A subscription that is still catching
//! up, or that falls behind, reads the records itself until it reaches the feed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use hcube_api::Problem;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, broadcast};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::read_cache::ReadSource;
use super::shared_chunk::SharedChunk;

/// A feed retains its last chunks for slower subscriptions: at most this many, and at most [`RETAINED_BYTES`], but always the
/// last one.
const RETAINED_CHUNKS: usize = 8;
const RETAINED_BYTES: usize = 1 << 20;
/// With this many feeds, the retained chunks use the memory that subscriptions have.
const FEEDS: usize = 256;
/// Memory of a read in progress.
const READ_BYTES: usize = 1 << 20;
/// A feed is closed when one of its subscriptions has received nothing for this long. The others then start a new feed.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The feeds of all partitions.
#[derive(Debug)]
pub(crate) struct Feeds {
    by_source: Mutex<BTreeMap<ReadSource, Weak<Feed>>>,
    /// Permits for the long polls of feeds.
    pub waits: Semaphore,
    /// Permits for other reads, by feeds and by subscriptions that are catching up.
    pub reads: Semaphore,
    retained_bytes_max: usize,
}

/// The feed of one partition. Dropping it aborts its task.
#[derive(Debug)]
pub(crate) struct Feed {
    tail: Mutex<Tail>,
    retained_bytes_max: usize,
    task: OnceLock<AbortHandle>,
}

/// A chunk, or the problem that ended the feed. The chunk is gone once the feed no longer retains it.
pub(crate) type FeedItem = Result<Weak<SharedChunk>, Arc<Problem>>;

#[derive(Debug)]
struct Tail {
    /// The next offset to read.
    next: u64,
    has_failed: bool,
    /// `None` once the feed was closed because of a stalled subscription.
    sender: Option<broadcast::Sender<FeedItem>>,
    retained: VecDeque<Arc<SharedChunk>>,
    /// Since when a subscription has received none of the retained chunks.
    stalled_since: Option<Instant>,
}

/// The result of [`Feeds::join`].
#[derive(Debug)]
pub(crate) enum JoinedFeed {
    /// The subscription receives all chunks from its offset on until it drops the feed.
    Joined(Arc<Feed>, broadcast::Receiver<FeedItem>),
    /// The feed has already read beyond the subscription's offset, or has failed.
    Behind,
}

impl Feeds {
    /// Allows this many feeds to wait for their next record at a time. `memory` is for the messages that subscriptions send, in
    /// bytes. It limits the reads in progress, and the chunks that each feed retains.
    pub fn new(waits_max: usize, memory: usize) -> Self {
        let reads_max = waits_max.div_ceil(2).min(memory / READ_BYTES).max(1);
        let retained_bytes_max = RETAINED_BYTES.min(memory / FEEDS);
        Self {
            by_source: Mutex::default(),
            waits: Semaphore::new(waits_max),
            reads: Semaphore::new(reads_max),
            retained_bytes_max,
        }
    }

    /// Joins the feed of a partition at an offset. Without a feed, a new one starts there, and `spawn` starts its task.
    pub fn join(
        &self,
        source: ReadSource,
        from: u64,
        spawn: impl FnOnce(Weak<Feed>) -> AbortHandle,
    ) -> JoinedFeed {
        let mut feeds = self.by_source.lock();
        if let Some(feed) = feeds.get(&source).and_then(Weak::upgrade) {
            let tail = feed.tail();
            // A closed feed is replaced below.
            if let Some(sender) = &tail.sender {
                if tail.has_failed || tail.next > from {
                    return JoinedFeed::Behind;
                }
                let receiver = sender.subscribe();
                drop(tail);
                return JoinedFeed::Joined(feed, receiver);
            }
        }
        feeds.retain(|_, feed| feed.strong_count() > 0);
        let (sender, receiver) = broadcast::channel(RETAINED_CHUNKS);
        let tail = Tail {
            next: from,
            has_failed: false,
            sender: Some(sender),
            retained: VecDeque::new(),
            stalled_since: None,
        };
        let retained_bytes_max = self.retained_bytes_max;
        let feed = Arc::new(Feed { tail: Mutex::new(tail), retained_bytes_max, task: OnceLock::new() });
        feeds.insert(source, Arc::downgrade(&feed));
        let _first = feed.task.set(spawn(Arc::downgrade(&feed)));
        JoinedFeed::Joined(feed, receiver)
    }
}

impl Feed {
    /// The next offset to read.
    pub fn next(&self) -> u64 {
        self.tail().next
    }

    /// Sends a chunk to all subscriptions. Returns false if the feed was closed instead.
    pub fn push(&self, chunk: Arc<SharedChunk>) -> bool {
        let mut tail = self.tail();
        // The length of a broadcast channel is that of its slowest receiver.
        let is_full = tail.sender.as_ref().is_some_and(|sender| sender.len() == RETAINED_CHUNKS);
        tail.stalled_since = is_full.then(|| tail.stalled_since.unwrap_or_else(Instant::now));
        if tail.stalled_since.is_some_and(|since| since.elapsed() > STALL_TIMEOUT) {
            tail.retained.clear();
            // Dropping the sender ends all receivers.
            tail.sender = None;
            return false;
        }
        tail.next = chunk.end;
        tail.retained.push_back(Arc::clone(&chunk));
        let bytes =
            |chunks: &VecDeque<Arc<SharedChunk>>| chunks.iter().map(|one| one.chunk.bytes()).sum::<usize>();
        while tail.retained.len() > RETAINED_CHUNKS
            || tail.retained.len() > 1 && bytes(&tail.retained) > self.retained_bytes_max
        {
            tail.retained.pop_front();
        }
        // The lock is still held, so a concurrent `join` sees either the old offset and this chunk, or the new offset.
        tail.send(Ok(Arc::downgrade(&chunk)));
        true
    }

    /// Ends the feed with a problem, which all subscriptions receive.
    pub fn fail(&self, problem: Problem) {
        let mut tail = self.tail();
        tail.has_failed = true;
        tail.send(Err(Arc::new(problem)));
    }

    fn tail(&self) -> parking_lot::MutexGuard<'_, Tail> {
        self.tail.lock()
    }
}

impl Tail {
    fn send(&self, item: FeedItem) {
        if let Some(sender) = &self.sender {
            let _no_receivers = sender.send(item);
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hcube_protocol::request::StoredBatch;

    use super::*;
    use crate::service::reads::reader::TopicChunk;

    fn chunk(from: u64) -> TopicChunk {
        TopicChunk { from, ..TopicChunk::default() }
    }

    /// Joins the feed, and returns whether that started it. `None` if the offset is behind the feed.
    fn join(feeds: &Feeds, from: u64) -> Option<(Arc<Feed>, broadcast::Receiver<FeedItem>, bool)> {
        let mut is_new = false;
        let spawn = |_| {
            is_new = true;
            tokio::spawn(std::future::pending::<()>()).abort_handle()
        };
        match feeds.join(ReadSource::EXAMPLE, from, spawn) {
            JoinedFeed::Joined(feed, chunks) => Some((feed, chunks, is_new)),
            JoinedFeed::Behind => None,
        }
    }

    #[tokio::test]
    async fn all_receivers_get_the_chunks_after_their_offset() {
        let feeds = Feeds::new(1, usize::MAX);
        let (feed, mut first, is_new) = join(&feeds, 5).unwrap();
        assert!(is_new);
        let (_, mut second, is_new) = join(&feeds, 5).unwrap();
        assert!(!is_new);
        assert!(feed.push(Arc::new(SharedChunk::new(chunk(5), 8))));
        let received = [first.recv().await.unwrap().unwrap(), second.recv().await.unwrap().unwrap()];
        assert_eq!(received.map(|chunk| chunk.upgrade().unwrap().end), [8, 8]);
        assert!(join(&feeds, 5).is_none(), "offsets 5 to 7 are behind the feed");
        let (_, mut third, _) = join(&feeds, 8).unwrap();
        assert!(feed.push(Arc::new(SharedChunk::new(chunk(8), 9))));
        assert_eq!(third.recv().await.unwrap().unwrap().upgrade().unwrap().chunk.from, 8);
        feed.fail(Problem::invalid("deleted"));
        assert!(third.recv().await.unwrap().is_err());
        assert!(join(&feeds, 9).is_none(), "a failed feed cannot be joined");
    }

    #[tokio::test]
    async fn a_feed_ends_with_its_last_receiver() {
        let feeds = Feeds::new(1, usize::MAX);
        let first = join(&feeds, 5).unwrap();
        assert!(!join(&feeds, 7).unwrap().2, "a later offset joins the same feed");
        drop(first);
        assert!(join(&feeds, 7).unwrap().2);
        assert_eq!(feeds.by_source.lock().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_receiver_closes_the_feed() {
        let feeds = Feeds::new(1, usize::MAX);
        let (feed, mut stalled, _) = join(&feeds, 0).unwrap();
        let mut live = join(&feeds, 0).unwrap().1;
        let mut end = 0;
        let mut push = |feed: &Feed| {
            end += 1;
            feed.push(Arc::new(SharedChunk::new(chunk(end - 1), end)))
        };
        for _ in 0..2 * RETAINED_CHUNKS {
            assert!(push(&feed));
            assert!(live.recv().await.unwrap().unwrap().upgrade().is_some());
        }
        tokio::time::advance(STALL_TIMEOUT + Duration::from_millis(1)).await;
        assert!(!push(&feed));
        assert!(live.recv().await.is_err(), "the feed is closed");
        let is_new = join(&feeds, 2 * RETAINED_CHUNKS as u64).unwrap().2;
        assert!(is_new, "the next join starts a new feed");
        assert!(stalled.recv().await.is_err(), "the receiver lagged");
        assert!(stalled.recv().await.unwrap().unwrap().upgrade().is_none(), "its chunks are dropped");
    }

    #[tokio::test]
    async fn retained_chunks_are_limited_by_bytes() {
        let feeds = Feeds::new(1, usize::MAX);
        let (feed, mut chunks, _) = join(&feeds, 0).unwrap();
        let large = |from: u64| {
            let batch = Bytes::from(vec![0; RETAINED_BYTES]);
            let stored = StoredBatch { base_offset: from, timestamp_ms: 0, batch };
            Arc::new(SharedChunk::new(TopicChunk { batches: vec![stored], ..chunk(from) }, from + 1))
        };
        assert!(feed.push(large(0)) && feed.push(large(1)));
        assert!(chunks.try_recv().unwrap().unwrap().upgrade().is_none());
        assert!(chunks.try_recv().unwrap().unwrap().upgrade().is_some());
    }
}
