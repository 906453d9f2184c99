//! The look-ups of one request in the indexes of a topic, which it brings up to date.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use hcube_api::messages::Message;
use hcube_api::{Code, Problem};
use hcube_core::key::{KeyDigest, KeyHasher};
use hcube_protocol::request::StartPosition;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::cache::{IndexCache, IndexShortage};
use super::index::{IndexId, KeyIndex, indexing};
use super::read::{CONCURRENCY, END, OffsetRead, SCAN, SCAN_TIME, decode, read_at};
use super::{lock, withheld};
use crate::service::publish::key_layout::KeyLayout;
use crate::service::reads::reader::TopicReader;

/// An index that lacks fewer offsets does not wait for the turn of another one.
const SHORT_SCAN: u64 = 10_000;
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct KeySearch<'s> {
    cache: &'s Arc<Mutex<IndexCache>>,
    hasher: KeyHasher,
    pub reader: &'s TopicReader,
    pub layout: KeyLayout,
    deadline: Instant,
    /// These indexes must fit into the memory together. Otherwise each repetition of the request would build them again.
    needed: Arc<Mutex<BTreeSet<IndexId>>>,
}

#[derive(Default)]
pub(super) struct FoundKey {
    /// It may be a tombstone.
    pub newest: Option<Message>,
    /// The partitions whose last message of the key is a value.
    pub with_value: Vec<u16>,
}

/// The last message of a key in another partition. The newest one is the greatest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RivalMessage {
    timestamp_ms: u64,
    pub partition: u16,
    pub offset: u64,
}

impl RivalMessage {
    pub fn replaces(self, message: &Message) -> bool {
        (self.timestamp_ms, self.partition) > rank(message)
    }
}

fn rank(message: &Message) -> (u64, u16) {
    (message.timestamp_ms, message.partition)
}

impl<'s> KeySearch<'s> {
    pub fn new(
        cache: &'s Arc<Mutex<IndexCache>>,
        hasher: KeyHasher,
        reader: &'s TopicReader,
        layout: KeyLayout,
    ) -> Self {
        Self { cache, hasher, reader, layout, deadline: Instant::now() + SCAN_TIME, needed: Arc::default() }
    }

    /// Searches each partition that may have the key.
    pub async fn find(&self, key: &[u8]) -> Result<FoundKey, Problem> {
        let layout = self.layout;
        let partitions =
            if layout.may_have_strays { (0..layout.partitions).collect() } else { vec![layout.home(key)] };
        self.find_in(partitions, key).await
    }

    pub async fn find_in(&self, partitions: Vec<u16>, key: &[u8]) -> Result<FoundKey, Problem> {
        let read = |partition| self.last_in(partition, key).boxed();
        let mut reads = stream::iter(partitions).map(read).buffer_unordered(CONCURRENCY);
        let mut found = FoundKey::default();
        while let Some(last) = reads.try_next().await? {
            let Some(message) = last else { continue };
            found.with_value.extend((!message.record.has_null_value()).then_some(message.partition));
            if found.newest.as_ref().is_none_or(|newest| rank(newest) < rank(&message)) {
                found.newest = Some(message);
            }
        }
        Ok(found)
    }

    /// The last message of a key in a partition. It may be a tombstone.
    pub async fn last_in(&self, partition: u16, key: &[u8]) -> Result<Option<Message>, Problem> {
        let reader = self.reader;
        let index = self.open(partition, self.layout.home(key) != partition);
        let digest = self.hasher.digest(key);
        let offset = || Ok::<_, Problem>(index.get(digest)?.map(|record| record.offset));
        let mut guess = offset()?;
        // Most keys have not changed, so their message is read while the leader confirms the end.
        let (end, mut read) = tokio::try_join!(
            reader.read_stored(partition, StartPosition::Latest, END),
            read_at(reader, partition, guess)
        )?;
        let with_open = end.ends.filter(|ends| ends.committed < ends.uncommitted);
        let mut offsets = end.log_start..end.high_watermark;
        if let Some(ends) = with_open {
            let withheld = withheld::latest(reader, partition, offsets.end..ends.uncommitted, key).await?;
            // What has become visible meanwhile may have been compacted during the search. The index has its successor.
            offsets = self.offsets(partition).await?;
            if let Some(message) = withheld.filter(|message| message.offset >= offsets.end) {
                return Ok(Some(message));
            }
        }
        loop {
            self.catch_up(&index, &offsets).await?;
            if offset()? != guess {
                guess = offset()?;
                read = read_at(reader, partition, guess).await?;
            }
            match read {
                OffsetRead::Found(message) => return Ok(Some(message)),
                // The successor of the message is stored before this offset, unless it is a tombstone that is gone too.
                OffsetRead::Gone { high_watermark } if high_watermark > offsets.end => {
                    offsets.end = high_watermark
                }
                OffsetRead::Gone { .. } => return Ok(None),
            }
        }
    }

    /// The offsets that readers see in a partition.
    pub async fn offsets(&self, partition: u16) -> Result<Range<u64>, Problem> {
        let end = self.reader.read_stored(partition, StartPosition::Latest, END).await?;
        Ok(end.log_start..end.high_watermark)
    }

    pub async fn all_offsets(&self) -> Result<Vec<Range<u64>>, Problem> {
        stream::iter(0..self.layout.partitions)
            .map(|partition| self.offsets(partition).boxed())
            .buffered(CONCURRENCY)
            .try_collect()
            .await
    }

    /// The digest and the home of a message's key.
    pub fn locate(&self, message: &Message) -> (KeyDigest, u16) {
        let key = message.record.key.as_deref().unwrap_or_default();
        (self.hasher.digest(key), self.layout.home(key))
    }

    /// The newest rival of each of these messages of one partition. Each other partition is searched at least in its `offsets`.
    pub async fn rivals(
        &self,
        messages: &[Message],
        offsets: &[Range<u64>],
    ) -> Result<Vec<Option<RivalMessage>>, Problem> {
        let mut rivals = vec![None; messages.len()];
        let Some(first) = messages.first().filter(|_| self.layout.may_have_strays) else { return Ok(rivals) };
        let keys: Vec<_> = messages.iter().map(|message| self.locate(message)).collect();
        let homes: BTreeSet<u16> = keys.iter().map(|(_, home)| *home).collect();
        for (partition, offsets) in (0..).zip(offsets) {
            for has_strays in [true, false] {
                if partition == first.partition
                    || offsets.is_empty()
                    || !(has_strays || homes.contains(&partition))
                {
                    continue;
                }
                let index = self.index(partition, has_strays, offsets).await?;
                if index.bytes.load(Relaxed) == 0 {
                    continue;
                }
                for (rival, (digest, _)) in rivals.iter_mut().zip(&keys) {
                    let last = index.get(*digest)?;
                    *rival = (*rival).max(last.map(|last| RivalMessage {
                        timestamp_ms: last.timestamp_ms,
                        partition,
                        offset: last.offset,
                    }));
                }
                tokio::task::consume_budget().await;
            }
        }
        Ok(rivals)
    }

    /// An index that is complete in these offsets.
    pub async fn index(
        &self,
        partition: u16,
        has_strays: bool,
        offsets: &Range<u64>,
    ) -> Result<Arc<KeyIndex>, Problem> {
        let index = self.open(partition, has_strays);
        self.catch_up(&index, offsets).await?;
        Ok(index)
    }

    /// Lets the indexes that were used so far make room for the next ones.
    pub fn release(&self) {
        lock(&self.needed).clear();
    }

    fn open(&self, partition: u16, has_strays: bool) -> Arc<KeyIndex> {
        let layout = (self.layout.partitioner.as_str(), self.layout.partitions);
        let id = IndexId { topic: self.reader.topic.id, layout, partition, has_strays };
        lock(&self.needed).insert(id);
        lock(self.cache).open(id, self.reader.broker.caller.tenant().cloned(), Instant::now())
    }

    /// Reads the log until the index is complete in these offsets.
    async fn catch_up(&self, index: &Arc<KeyIndex>, offsets: &Range<u64>) -> Result<(), Problem> {
        let TopicReader { broker, topic, .. } = self.reader;
        let partition = index.id.partition;
        let end = offsets.end;
        let mut horizon = None;
        if index.needs_horizon()? && broker.may_have_holes(topic) {
            horizon = Some(broker.partition_compaction(topic, partition, u64::MAX).boxed().await?.horizon);
        }
        index.trim(offsets.start, horizon)?;
        let mut reads = 0;
        while let Some(next) = index.missing(end)? {
            // A slow request must still be able to read the newest few records.
            let is_short = reads == 0 && next > offsets.start && end.saturating_sub(next) < SHORT_SCAN;
            if Instant::now() > self.deadline && !is_short {
                let name = &topic.name;
                return Err(indexing(&format!(
                    "this peer is reading the keys of {name}: partition {partition} is at offset {next} of {end}"
                )));
            }
            if end.saturating_sub(next) >= SHORT_SCAN && lock(self.cache).must_wait(index.id, Instant::now())
            {
                sleep(TURN_POLL_INTERVAL).await;
                continue;
            }
            self.scan(Arc::clone(index), end).await?;
            reads += 1;
        }
        if reads > 0 {
            lock(self.cache).end_turn(index.id);
        }
        Ok(())
    }

    /// Adds one chunk to an index. That is a task, because a request may be cancelled, or stand still while its client reads nothing.
    async fn scan(&self, index: Arc<KeyIndex>, end: u64) -> Result<(), Problem> {
        let Self { hasher, layout, .. } = *self;
        let reader = self.reader.clone();
        let cache = Arc::clone(self.cache);
        let needed = Arc::clone(&self.needed);
        let task = async move {
            let _scanning = index.scanning.lock().await;
            let Some(next) = index.missing(end)? else { return Ok(Ok(())) };
            let chunk = reader.read_stored(index.id.partition, StartPosition::Offset(next), SCAN).await?;
            let target = Arc::clone(&index);
            decode(chunk, move |chunk| target.add(hasher, layout, chunk)).await?;
            Ok::<_, Problem>(lock(&cache).make_room(index.id, &lock(&needed), Instant::now()))
        };
        let room = tokio::spawn(task.boxed())
            .await
            .map_err(|_| Problem::new(Code::Internal, "reading the keys failed"))??;
        let name = &self.reader.topic.name;
        room.map_err(|shortage| match shortage {
            IndexShortage::Turn => indexing(&format!("this peer reads other keys before those of {name}")),
            IndexShortage::Limit => Problem::new(
                Code::LimitReached,
                format!(
                    "the keys of {name} do not fit into the {} MiB that all tenants share at this peer, at about 25 bytes a key; give the \
                     peers more memory, or subscribe to the topic instead",
                    lock(self.cache).bytes_max >> 20
                ),
            ),
        })
    }
}
