//! Reads topics by key. For each partition that its clients read so, a peer keeps the offset of each key, and follows the log on demand.
//!
//! If a key is in several partitions, the message with the latest time of its leader counts, and then that of the highest partition.

mod cache;
mod index;
mod list;
mod read;
mod search;
mod table;
pub(crate) mod watch;
mod watched;
mod withheld;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hcube_api::keys::{KeyRequest, KeysPage, KeysQuery};
use hcube_api::messages::Message;
use hcube_api::{Code, Problem};
use hcube_core::ids::TopicId;
use hcube_core::key::KeyHasher;
use hcube_metadata::Topic;
use hcube_protocol::request::{StartPosition, ask};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::reader::TopicReader;
use crate::service::error::{RequestKind, unknown_topic};
use crate::service::publish::key_layout::KeyLayout;
use cache::IndexCache;
use search::KeySearch;

/// Watches get the memory for keys divided by this number.
const WATCH_SHARE: usize = 8;
/// How long a read waits for the leader of the metadata, in milliseconds.
const METADATA_TIMEOUT_MS: u32 = 1_000;
/// After that has failed, reads do without it for this long.
const METADATA_PAUSE: Duration = Duration::from_secs(5);
/// Watches share the start of a partition for this long.
const LOG_START_TIME: Duration = Duration::from_secs(2);

type LogStarts = BTreeMap<(TopicId, u16), u64>;

/// What the reads by key of a peer share.
#[derive(Debug)]
pub(crate) struct KeyIndexes {
    hasher: KeyHasher,
    cache: Arc<Mutex<IndexCache>>,
    /// In bytes.
    watch_memory: Arc<Semaphore>,
    metadata_retry: Mutex<Instant>,
    /// With the time at which they were cleared.
    log_starts: Mutex<(LogStarts, Instant)>,
}

impl KeyIndexes {
    pub fn new(bytes_max: usize) -> Self {
        let watch_bytes = bytes_max / WATCH_SHARE;
        Self {
            hasher: KeyHasher::new(rand::random()),
            cache: Arc::new(Mutex::new(IndexCache::new(bytes_max - watch_bytes))),
            watch_memory: Arc::new(Semaphore::new(watch_bytes)),
            metadata_retry: Mutex::new(Instant::now()),
            log_starts: Mutex::new((LogStarts::new(), Instant::now())),
        }
    }

    /// The newest message of a key, unless that is a tombstone. It sees all publishes that were acknowledged before.
    ///
    /// # Errors
    /// `limit-reached`; `not-ready` while an index is built; those of [`withheld::latest`].
    pub async fn get(&self, reader: &TopicReader, request: &KeyRequest) -> Result<Option<Message>, Problem> {
        let known = KeyLayout::of(&reader.broker.handle.meta(), &reader.topic);
        let search = self.search(reader, known);
        let newest = if let Some(partition) = request.partition {
            search.last_in(partition, &request.key).await?
        } else {
            match tokio::try_join!(search.find(&request.key), self.confirm(reader))? {
                (found, (_, layout)) if layout == known => found.newest,
                (_, (reader, layout)) => self.search(&reader, layout).find(&request.key).await?.newest,
            }
        };
        Ok(newest.filter(|message| !message.record.has_null_value()))
    }

    /// The partition for a new value of a key: that of its newest message, which it then replaces whatever the clocks are.
    ///
    /// # Errors
    /// Those of [`Self::get`].
    pub async fn partition_to_set(&self, reader: &TopicReader, key: &[u8]) -> Result<u16, Problem> {
        let (reader, layout) = self.confirm(reader).await?;
        let newest =
            if layout.may_have_strays { self.search(&reader, layout).find(key).await?.newest } else { None };
        Ok(newest.map_or(layout.home(key), |message| message.partition))
    }

    /// The partitions for the tombstones of a key: its home, and the others in which it has a value.
    ///
    /// # Errors
    /// Those of [`Self::get`].
    pub async fn partitions_to_unset(
        &self,
        reader: &TopicReader,
        key: &[u8],
    ) -> Result<(u16, Vec<u16>), Problem> {
        let (reader, layout) = self.confirm(reader).await?;
        let home = layout.home(key);
        let others =
            (0..layout.partitions).filter(|other| layout.may_have_strays && *other != home).collect();
        Ok((home, self.search(&reader, layout).find_in(others, key).await?.with_value))
    }

    /// A page of the current values. Reader and layout are [confirmed](Self::confirm).
    ///
    /// # Errors
    /// Those of [`Self::get`].
    pub async fn list(
        &self,
        reader: &TopicReader,
        layout: KeyLayout,
        query: &KeysQuery,
    ) -> Result<KeysPage, Problem> {
        list::page(&self.search(reader, layout), query).await
    }

    /// The topic and its layout with all changes that were acknowledged before. Without a leader of the metadata, keys may be anywhere.
    ///
    /// # Errors
    /// `unknown-topic`.
    pub async fn confirm(&self, reader: &TopicReader) -> Result<(TopicReader, KeyLayout), Problem> {
        let TopicReader { broker, topic, .. } = reader;
        let mut current = None;
        if *lock(&self.metadata_retry) <= Instant::now() {
            let request = ask::FindTopic { name: topic.name.clone() };
            match broker
                .request_with(request, RequestKind::Other, METADATA_TIMEOUT_MS)
                .await
                .map(|reply| reply.answer)
            {
                Ok(info) if info.id == topic.id => current = Some(Arc::new(Topic::from(info))),
                Err(problem) if problem.code != Code::UnknownTopic => {
                    *lock(&self.metadata_retry) = Instant::now() + METADATA_PAUSE
                }
                _ => return Err(unknown_topic(&topic.name)),
            }
        }
        let topic = current.as_ref().unwrap_or(topic);
        broker.wait_applied(|meta| meta.topics_version() >= topic.version).await;
        let meta = broker.handle.meta();
        let mut layout = KeyLayout::of(&meta, topic);
        layout.may_have_strays |=
            topic.partitions > 1 && (current.is_none() || meta.topics_version() < topic.version);
        Ok((TopicReader { topic: Arc::clone(topic), ..reader.clone() }, layout))
    }

    fn search<'s>(&'s self, reader: &'s TopicReader, layout: KeyLayout) -> KeySearch<'s> {
        KeySearch::new(&self.cache, self.hasher, reader, layout)
    }

    /// A recent start of a partition. `None` if its leader does not respond.
    async fn log_start(&self, reader: &TopicReader, partition: u16) -> Option<u64> {
        let id = (reader.topic.id, partition);
        {
            let mut known = lock(&self.log_starts);
            if known.1.elapsed() > LOG_START_TIME {
                *known = (LogStarts::new(), Instant::now());
            }
            if let Some(start) = known.0.get(&id) {
                return Some(*start);
            }
        }
        let start = reader.read_stored(partition, StartPosition::Earliest, read::END).await.ok()?.log_start;
        lock(&self.log_starts).0.insert(id, start);
        Some(start)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
