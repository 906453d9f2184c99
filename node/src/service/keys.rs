//! Reads topics by key. For each partition that its clients read so, a peer keeps the offset of each key, and follows the log on demand.

mod withheld;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hcube_api::cursor::Cursor;
use hcube_api::keys::{KeysPage, KeysQuery};
use hcube_api::messages::Message;
use hcube_api::{Code, Problem};
use hcube_broker::request::StartPosition;
use hcube_core::ids::TopicId;
use hcube_core::key::{KeyDigest, KeyHasher};
use tokio::time::Instant;

use super::blocking::{run_blocking, run_expanding};
use super::error::not_ready;
use super::reader::{ReadLimits, TopicChunk, TopicReader, damaged};

/// Memory for each key that a map has room for, in bytes.
const KEY_BYTES: usize = 29;
/// A request reads the log for this long. The next one continues.
const SCAN_TIME: Duration = Duration::from_secs(3);
const SCAN: ReadLimits = ReadLimits { records: u32::MAX, bytes: 1 << 20, wait_ms: 0 };
const ONE: ReadLimits = ReadLimits { records: 1, bytes: 1, wait_ms: 0 };
const END: ReadLimits = ReadLimits { records: 0, ..ONE };
/// Bytes that are read for one page of a list.
const PAGE_BYTES: usize = 4 << 20;

/// By partition, with the time of their last use.
type Indexes = BTreeMap<(TopicId, u16), (Arc<KeyIndex>, Instant)>;

/// The indexes of a peer. Those that were not used for the longest time make room for others.
#[derive(Debug)]
pub(crate) struct KeyIndexes {
    hasher: KeyHasher,
    bytes_max: usize,
    indexes: Mutex<Indexes>,
}

#[derive(Debug, Default)]
struct KeyIndex {
    state: Mutex<IndexState>,
    /// Held by the request that reads the log.
    scanning: tokio::sync::Mutex<()>,
    bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct IndexState {
    /// Without deleted keys, as far as their tombstones were read.
    offsets: HashMap<KeyDigest, u64>,
    /// The next offset to read.
    next: u64,
    /// The index may lack keys until it has reached this offset. A record that was compacted away has its successor before it.
    complete_at: u64,
}

impl KeyIndex {
    fn state(&self) -> MutexGuard<'_, IndexState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the chunk at `next`.
    fn add(&self, hasher: KeyHasher, chunk: &TopicChunk) -> Result<(), Problem> {
        let mut changes = Vec::new();
        let frames = chunk.stored_frames()?;
        for frame in &frames {
            let visited = frame.batch.each_key(|delta, record| {
                let offset = frame.base_offset + u64::from(delta);
                changes.extend(
                    record
                        .key
                        .filter(|_| offset >= chunk.from)
                        .map(|key| (hasher.digest(key), offset, record.is_tombstone)),
                );
            });
            visited.map_err(|error| damaged(&error))?;
        }
        let mut state = self.state();
        // A request that was cancelled may finish its chunk late.
        let first = state.next;
        for (key, offset, is_tombstone) in changes.into_iter().filter(|(_, offset, _)| *offset >= first) {
            if is_tombstone {
                state.offsets.remove(&key)
            } else {
                state.offsets.insert(key, offset)
            };
        }
        state.next = first.max(frames.last().map_or(chunk.from, |frame| frame.end()));
        if chunk.first_hole().is_some() {
            state.complete_at = state.complete_at.max(chunk.high_watermark);
        }
        self.bytes.store(state.offsets.capacity() * KEY_BYTES, Relaxed);
        Ok(())
    }
}

impl KeyIndexes {
    pub fn new(bytes_max: usize) -> Self {
        Self { hasher: KeyHasher::new(rand::random()), bytes_max, indexes: Mutex::default() }
    }

    fn all(&self) -> MutexGuard<'_, Indexes> {
        self.indexes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn index(&self, reader: &TopicReader, partition: u16) -> Arc<KeyIndex> {
        let mut all = self.all();
        let (index, used) =
            all.entry((reader.topic.id, partition)).or_insert_with(|| (Arc::default(), Instant::now()));
        *used = Instant::now();
        Arc::clone(index)
    }

    /// Drops other indexes until all fit into the memory, and then this one.
    fn make_room(&self, reader: &TopicReader, partition: u16) -> Result<(), Problem> {
        let (own, meta) = ((reader.topic.id, partition), reader.broker.handle.meta());
        let mut all = self.all();
        while all.values().map(|(index, _)| index.bytes.load(Relaxed)).sum::<usize>() > self.bytes_max {
            let others = all.iter().filter(|(key, _)| **key != own);
            let oldest = others
                .min_by_key(|(key, (_, used))| (meta.topic_by_id(key.0).is_some(), *used))
                .map(|(key, _)| *key);
            all.remove(&oldest.unwrap_or(own));
            if oldest.is_none() {
                let (name, mib) = (&reader.topic.name, self.bytes_max >> 20);
                return Err(Problem::new(
                    Code::LimitReached,
                    format!(
                        "the keys of partition {partition} of {name} need more than the {mib} MiB that a peer has for reads by key; give \
                         the peers more memory, use a topic with more partitions, or watch the keys instead"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Reads the log until the index is complete up to an offset.
    async fn catch_up(
        &self,
        reader: &TopicReader,
        partition: u16,
        index: &Arc<KeyIndex>,
        end: u64,
    ) -> Result<(), Problem> {
        let deadline = Instant::now() + SCAN_TIME;
        let missing = || {
            let state = index.state();
            Some(state.next).filter(|next| *next < end.max(state.complete_at))
        };
        if missing().is_none() {
            return Ok(());
        }
        let _scanning = index.scanning.lock().await;
        while let Some(next) = missing() {
            if Instant::now() > deadline {
                let name = &reader.topic.name;
                return Err(not_ready(&format!(
                    "this peer is reading the keys of {name}: partition {partition} is at offset {next} of {end}"
                )));
            }
            let chunk = reader.read_stored(partition, StartPosition::Offset(next), SCAN).await?;
            let (hasher, target) = (self.hasher, Arc::clone(index));
            decode(chunk, move |chunk| target.add(hasher, chunk)).await?;
            self.make_room(reader, partition)?;
        }
        Ok(())
    }

    /// The latest message of a key, unless that is a tombstone. It sees all publishes that were acknowledged before.
    ///
    /// # Errors
    /// `limit-reached`; `not-ready` while the index is built; those of [`withheld::latest`].
    pub async fn get(
        &self,
        reader: &TopicReader,
        partition: u16,
        key: &[u8],
    ) -> Result<Option<Message>, Problem> {
        let (index, digest) = (self.index(reader, partition), self.hasher.digest(key));
        let offset = || index.state().offsets.get(&digest).copied();
        let mut guess = offset();
        // Most keys have not changed, so their message is read while the leader confirms the end.
        let (end, mut read) = tokio::try_join!(
            reader.read_stored(partition, StartPosition::Latest, END),
            read_at(reader, partition, guess)
        )?;
        let with_open = end.ends.filter(|ends| ends.committed < ends.uncommitted);
        let mut end = end.high_watermark;
        if let Some(ends) = with_open {
            let withheld = withheld::latest(reader, partition, end..ends.uncommitted, key).await?;
            // What has become visible meanwhile may have been compacted during the search. The index has its successor.
            end = reader.read_stored(partition, StartPosition::Latest, END).await?.high_watermark;
            if let Some(message) = withheld.filter(|message| message.offset >= end) {
                return Ok(Some(message).filter(|message| !message.record.has_null_value()));
            }
        }
        loop {
            self.catch_up(reader, partition, &index, end).await?;
            if offset() != guess {
                guess = offset();
                read = read_at(reader, partition, guess).await?;
            }
            match read {
                Read::Found(message) => return Ok(Some(message)),
                // The successor of the message is stored before this offset, unless it is a tombstone that is gone too.
                Read::Gone { high_watermark } if high_watermark > end => end = high_watermark,
                Read::Gone { .. } => return Ok(None),
            }
        }
    }

    /// A page of the current values.
    ///
    /// # Errors
    /// Those of [`Self::get`].
    pub async fn list(&self, reader: &TopicReader, query: &KeysQuery) -> Result<KeysPage, Problem> {
        let mut cursor = query.from.clone().unwrap_or_else(|| Cursor::new(reader.topic.id));
        let (mut page, mut bytes) = (KeysPage::default(), 0);
        for partition in 0..reader.topic.partitions {
            let mut from = cursor.get(partition).unwrap_or(0);
            if from == u64::MAX {
                continue;
            }
            let index = self.index(reader, partition);
            let mut end = reader.read_stored(partition, StartPosition::Latest, END).await?.high_watermark;
            while from < end {
                if bytes >= PAGE_BYTES || page.messages.len() >= query.limit as usize {
                    cursor.set(partition, from);
                    page.next = Some(cursor);
                    return Ok(page);
                }
                let chunk = reader.read(partition, StartPosition::Offset(from), SCAN).await?;
                end = if chunk.first_hole().is_some() { end.max(chunk.high_watermark) } else { end };
                from = chunk.next_offset().unwrap_or(u64::MAX);
                self.catch_up(reader, partition, &index, end.max(from.min(chunk.high_watermark))).await?;
                bytes += chunk.bytes();
                let messages = run_blocking(chunk.bytes(), move || chunk.messages()).await?;
                let state = index.state();
                // A key that has changed meanwhile is listed at its new place.
                end = end.max(state.next);
                for message in
                    messages.into_iter().filter(|message| query.matches(message.record.key.as_deref()))
                {
                    if page.messages.len() >= query.limit as usize {
                        from = message.offset;
                        break;
                    }
                    let key = message.record.key.as_deref().unwrap_or_default();
                    page.messages.extend(
                        (state.offsets.get(&self.hasher.digest(key)) == Some(&message.offset))
                            .then_some(message),
                    );
                }
            }
            cursor.set(partition, u64::MAX);
        }
        Ok(page)
    }
}

/// Runs a function that decodes all records of a chunk.
async fn decode<T: Send + 'static>(
    chunk: TopicChunk,
    visit: impl FnOnce(&TopicChunk) -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let is_large = chunk.batches.iter().any(|stored| hcube_core::record::is_large(&stored.batch));
    let bytes = chunk.bytes();
    let run = move || visit(&chunk);
    if is_large { run_expanding(run).await } else { run_blocking(bytes, run).await }
}

enum Read {
    Found(Message),
    Gone { high_watermark: u64 },
}

async fn read_at(reader: &TopicReader, partition: u16, offset: Option<u64>) -> Result<Read, Problem> {
    let Some(offset) = offset else { return Ok(Read::Gone { high_watermark: 0 }) };
    let chunk = reader.read(partition, StartPosition::Offset(offset), ONE).await?;
    let frame = chunk.stored_frames()?.into_iter().next().filter(|_| chunk.from == offset);
    let messages = frame
        .map(|frame| frame.messages_within(&(offset..offset + 1)))
        .transpose()
        .map_err(|error| damaged(&error))?;
    Ok(messages
        .and_then(|mut messages| messages.pop())
        .map_or(Read::Gone { high_watermark: chunk.high_watermark }, Read::Found))
}
