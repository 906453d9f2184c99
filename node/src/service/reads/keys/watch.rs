//! What a watch adds to a subscription: a filter of keys, the moment when it has caught up, and checks for missed deletions.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use hcube_api::cursor::Cursor;
use hcube_api::keys::{DELETIONS_MISSED, KeysQuery};
use hcube_api::messages::Message;
use hcube_api::{Code, Problem};
use tokio::time::sleep;

use super::KeyIndexes;
use super::read::CONCURRENCY;
use super::watched::WatchedValues;
use crate::service::publish::key_layout::KeyLayout;
use crate::service::reads::reader::{TopicChunk, TopicReader};

/// Partitions without a leader delay the messages of the others by this time at most.
const POLL_TIME: Duration = Duration::from_millis(500);
const REMOVED: &str = "retention or a purge has removed messages";

#[derive(Debug)]
pub(crate) struct WatchState {
    query: KeysQuery,
    layout: KeyLayout,
    /// The end of each partition at the start. `None` once the watch has reached all of them.
    ends: Option<BTreeMap<u16, u64>>,
    /// The client has no value whose tombstone is below this offset of a partition.
    safe: BTreeMap<u16, u64>,
    /// The last known start of each partition.
    starts: Vec<u64>,
    values: WatchedValues,
    /// [`Self::deleted_offsets`] when the table of the client was empty.
    deleted_before: u64,
}

impl WatchState {
    /// # Errors
    /// Those of the leaders.
    pub async fn begin(
        keys: &KeyIndexes,
        reader: &TopicReader,
        layout: KeyLayout,
        query: KeysQuery,
        deleted_before: u64,
    ) -> Result<Self, Problem> {
        let TopicReader { broker, topic, .. } = reader;
        let position = |partition| query.from.as_ref().and_then(|cursor| cursor.get(partition));
        // A leader delivers no value whose tombstone is below its horizon.
        let horizon = |partition| async move {
            Ok::<_, Problem>((partition, broker.partition_compaction(topic, partition, 0).await?.horizon))
        };
        let requests: Vec<_> = (0..topic.partitions)
            .filter(|partition| position(*partition).is_none() && broker.may_have_holes(topic))
            .map(horizon)
            .collect();
        let safe = stream::iter(requests).buffered(CONCURRENCY).try_collect().await?;
        let offsets = keys.search(reader, layout).all_offsets().await?;
        // Purges are rare, so a topic without retention is not worth the memory.
        let expires = topic.retention.age_ms.is_some() || topic.retention.bytes.is_some();
        let mut values = WatchedValues::new(expires.then(|| std::sync::Arc::clone(&keys.watch_memory)));
        for (partition, offsets) in (0..).zip(&offsets) {
            if position(partition).is_some_and(|next| next > offsets.start) {
                values.depend_on(partition, offsets.start);
            }
        }
        let ends = Some((0..).zip(offsets.iter().map(|offsets| offsets.end)).collect());
        let starts = offsets.iter().map(|offsets| offsets.start).collect();
        Ok(Self { query, layout, ends, safe, starts, values, deleted_before })
    }

    /// The sum of the starts of all partitions.
    pub fn deleted_offsets(&self) -> u64 {
        self.starts.iter().sum()
    }

    /// # Errors
    /// `offset-out-of-range` if the client continues, and may have values that are gone.
    pub fn check_start(&self) -> Result<(), Problem> {
        let Some(cursor) = &self.query.from else { return Ok(()) };
        let is_overtaken = (0..)
            .zip(&self.starts)
            .any(|(partition, start)| cursor.get(partition).is_some_and(|next| next < *start));
        if is_overtaken || self.deleted_before != self.deleted_offsets() {
            Err(deletions_missed(REMOVED))
        } else {
            Ok(())
        }
    }

    /// Call it before a chunk is sent.
    ///
    /// # Errors
    /// `offset-out-of-range` if the client may have missed a tombstone; those of the leader.
    pub async fn examine(
        &mut self,
        reader: &TopicReader,
        chunk: &TopicChunk,
        cursor: &Cursor,
    ) -> Result<(), Problem> {
        if cursor.get(chunk.partition) < Some(chunk.from)
            && self.values.may_have_below(chunk.partition, chunk.log_start)
        {
            return Err(deletions_missed(REMOVED));
        }
        if chunk.first_hole().is_none() {
            return Ok(());
        }
        // The message that replaces a missing one may be behind the end.
        let end = self.ends.as_mut().and_then(|ends| ends.get_mut(&chunk.partition));
        end.into_iter().for_each(|end| *end = chunk.high_watermark.max(*end));
        let horizon =
            reader.broker.partition_compaction(&reader.topic, chunk.partition, u64::MAX).await?.horizon;
        if horizon <= chunk.from.max(self.safe.get(&chunk.partition).copied().unwrap_or(0)) {
            return Ok(());
        }
        Err(deletions_missed(&format!(
            "the tombstones of partition {} only stay for delete.retention.ms",
            chunk.partition
        )))
    }

    /// Keeps those messages of a chunk that are to be sent. One that a message of another partition replaces must not come after it.
    ///
    /// # Errors
    /// Those of a read by key. After `not-ready`, the call can be repeated.
    pub async fn select(
        &mut self,
        keys: &KeyIndexes,
        reader: &TopicReader,
        messages: &mut Vec<Message>,
        cursor: &Cursor,
    ) -> Result<(), Problem> {
        messages.retain(|message| self.query.matches(message.record.key.as_deref()));
        let layout = self.layout;
        self.layout.may_have_strays = layout.may_have_strays
            || messages.iter().any(|message| {
                layout.home(message.record.key.as_deref().unwrap_or_default()) != message.partition
            });
        if self.layout.may_have_strays && !messages.is_empty() {
            let sent: Vec<_> = (0..)
                .zip(&self.starts)
                .map(|(partition, start)| *start..cursor.get(partition).unwrap_or(0))
                .collect();
            let mut rivals = keys.search(reader, self.layout).rivals(messages, &sent).await?.into_iter();
            messages.retain(|message| {
                let Some(rival) = rivals.next().flatten() else { return true };
                // If the newer message is deleted first, the older one counts again.
                if !rival.replaces(message) {
                    self.values.depend_on(message.partition, message.offset);
                    return true;
                }
                self.values.depend_on(rival.partition, rival.offset);
                if let Some(end) = self.ends.as_mut().and_then(|ends| ends.get_mut(&rival.partition)) {
                    *end = (*end).max(rival.offset + 1);
                }
                false
            });
        }
        messages.iter().for_each(|message| self.values.sent(message));
        Ok(())
    }

    /// Returns tombstones for the values that retention or a purge has removed. Call it every few seconds.
    ///
    /// # Errors
    /// `offset-out-of-range` if their keys are not known.
    pub async fn expire(
        &mut self,
        keys: &KeyIndexes,
        reader: &TopicReader,
        cursor: &Cursor,
    ) -> Result<Vec<Message>, Problem> {
        let partitions: Vec<u16> = (0..self.layout.partitions)
            .filter(|partition| self.ends.is_some() || self.values.may_have_below(*partition, u64::MAX))
            .collect();
        let poll =
            |partition| async move { Some((partition, keys.log_start(reader, partition).await?)) }.boxed();
        let starts: Vec<_> = stream::iter(partitions)
            .map(poll)
            .buffer_unordered(CONCURRENCY)
            .take_until(sleep(POLL_TIME))
            .collect()
            .await;
        let mut tombstones = Vec::new();
        for (partition, start) in starts.into_iter().flatten() {
            let known = &mut self.starts[usize::from(partition)];
            *known = start.max(*known);
            // Under steady retention, a large table would begin again before it is complete.
            if self.ends.is_none() || cursor.get(partition) < Some(start) {
                tombstones
                    .extend(self.values.expire(partition, start).ok_or_else(|| deletions_missed(REMOVED))?);
            }
        }
        Ok(tombstones)
    }

    /// Returns true once, when the cursor has reached all ends.
    pub fn catches_up(&mut self, cursor: &Cursor) -> bool {
        let next =
            |partition: u16| cursor.get(partition).unwrap_or(0).max(self.starts[usize::from(partition)]);
        self.ends.take_if(|ends| ends.iter().all(|(partition, end)| next(*partition) >= *end)).is_some()
    }
}

fn deletions_missed(cause: &str) -> Problem {
    let detail = format!(
        "this watch may have missed deletions, because {cause}; begin again without a cursor, and with an empty table"
    );
    Problem::new(Code::OffsetOutOfRange, detail).with("reason", DELETIONS_MISSED)
}
