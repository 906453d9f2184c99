//! Reads the messages that a topic has at one moment.

use std::time::Duration;

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::cursor::Cursor;
use hcube_api::cut::PartitionCut;
use hcube_api::headers::HighWatermarks;
use hcube_api::messages::frames::BatchFrame;
use hcube_api::messages::{PullQuery, Start};
use hcube_api::topics::TopicDetails;
use hcube_client::{Client, Name};
use hcube_input::ExactMessage;
use hcube_metadata::TypedSettings;
use tokio::time::{Instant, sleep};

use super::ReadPartition;
use super::compaction::{had_transactions, was_compacted};

/// How long to wait until all partitions have a leader. An election takes about three seconds.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
pub const PULL_BYTES: u32 = 4 << 20;

/// Describes a topic when the offsets of all its partitions are known.
pub async fn details(client: &Client, topic: &Name) -> anyhow::Result<TopicDetails> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        let details = client.topic_details(topic).await?;
        let is_unknown = |number: u16| {
            details
                .compaction
                .as_ref()
                .is_some_and(|it| it.partitions.get(usize::from(number)) == Some(&None))
        };
        let leaderless =
            details.topic.partitions.iter().find(|it| it.messages().is_none() || is_unknown(it.partition));
        let Some(partition) = leaderless else { return Ok(details) };
        if Instant::now() >= deadline {
            let number = partition.partition;
            bail!("partition {number} of {topic} has no leader; find the cause with `hcube doctor`");
        }
        sleep(Duration::from_millis(250)).await;
    }
}

/// Messages were deleted before they were read.
#[derive(Debug, thiserror::Error)]
pub enum Overtaken {
    #[error("retention deletes messages faster than they are read")]
    Retention,
    #[error(
        "tombstones are removed faster than the topic is read, so deleted keys could come back; raise its delete.retention.ms"
    )]
    Tombstones,
    #[error("the compaction of the topic began while it was read; run the command again")]
    Compaction,
    #[error(
        "the compaction has replaced messages before they were read, so transactions would be incomplete; set min.compaction.lag.ms of \
         the topic to more than this command takes"
    )]
    Cut,
}

/// Reads the messages that a topic had when it was described. Of a compacted one, it also reads those that have replaced one of them.
pub struct SnapshotReader {
    client: Client,
    topic: Name,
    has_append_times: bool,
    /// Whether the topic has holes without a compaction, of transactions or losses. No later message replaces those.
    has_other_holes: bool,
    /// Empty without transactions. With them, no later message is read, because it would be part of a transaction only.
    cut: Vec<PartitionCut>,
    from: Start,
    partitions: Vec<PartitionReader>,
    /// False if a peer is too old to send the times of Kafka producers.
    pub has_times: bool,
}

struct PartitionReader {
    /// Until its first message is read, it begins at the end.
    read: ReadPartition,
    next: u64,
    end: u64,
    /// The horizon of its tombstones at the start, if the topic is compacted.
    horizon: Option<u64>,
    /// Whether an earlier response had messages.
    is_continued: bool,
    /// The first offset from that horizon on that had no message in a later response. It may have had the tombstone of a value that was
    /// read before.
    first_hole: Option<u64>,
}

impl SnapshotReader {
    pub fn new(client: &Client, details: &TopicDetails) -> Self {
        let partitions = details.topic.partitions.iter().map(|stored| {
            let (partition, end) = (stored.partition, stored.high_watermark.unwrap_or(0));
            let read = ReadPartition { partition, first_offset: end, messages: 0 };
            PartitionReader {
                read,
                next: stored.start_offset.unwrap_or(0),
                end,
                horizon: horizon(details, partition),
                is_continued: false,
                first_hole: None,
            }
        });
        Self {
            client: client.clone(),
            topic: details.topic.name.clone(),
            has_append_times: TypedSettings::of(&details.settings).has_append_times,
            has_other_holes: had_transactions(details),
            cut: Vec::new(),
            from: Start::Earliest,
            partitions: partitions.collect(),
            has_times: true,
        }
    }

    /// Ends at a cut, unless it is empty.
    pub fn until(mut self, cut: &[PartitionCut]) -> Self {
        for at in self.partitions.iter_mut().filter(|_| !cut.is_empty()) {
            at.end = cut.get(usize::from(at.read.partition)).map_or(0, |cut| cut.end.0);
            at.read.first_offset = at.end;
        }
        if cut.iter().any(|partition| partition.open.is_some()) {
            self.cut = cut.to_vec();
        }
        self
    }

    /// Returns the next messages, or none at the end.
    ///
    /// # Errors
    /// [`Overtaken`], and those of the client.
    pub async fn next_chunk(&mut self) -> anyhow::Result<Vec<ExactMessage>> {
        let messages = self.read(None, PULL_BYTES).await?;
        if messages.is_empty() {
            self.check_compaction().await?;
        }
        Ok(messages)
    }

    async fn read(&mut self, only: Option<u16>, bytes: u32) -> anyhow::Result<Vec<ExactMessage>> {
        let is_open =
            |at: &PartitionReader| !at.is_finished() && only.is_none_or(|only| only == at.read.partition);
        let mut deadline = Instant::now() + LEADER_TIMEOUT;
        let mut messages = Vec::new();
        while messages.is_empty() && self.partitions.iter().any(is_open) {
            let (frames, next, marks) = self.pull(only, bytes).await?;
            if !frames.is_empty() {
                deadline = Instant::now() + LEADER_TIMEOUT;
            }
            for frame in frames {
                self.take(&frame, marks.0.get(&frame.partition).copied().unwrap_or(0), &mut messages)?;
            }
            self.partitions.iter_mut().for_each(|at| at.is_continued = at.read.messages > 0);
            if self
                .partitions
                .iter()
                .any(|at| !at.is_finished() && next.get(at.read.partition) >= Some(at.end))
            {
                return Err(Overtaken::Retention.into());
            }
            self.from = Start::Cursor(next);
            if Instant::now() > deadline {
                bail!(
                    "the last messages of {} do not arrive; find the cause with `hcube doctor`",
                    self.topic
                );
            }
        }
        Ok(messages)
    }

    /// Returns about this many bytes of one partition, or nothing at its end. After the last partition, call [`Self::next_chunk`] for its checks.
    pub async fn next_chunk_of(&mut self, partition: u16, bytes: u32) -> anyhow::Result<Vec<ExactMessage>> {
        self.read(Some(partition), bytes).await
    }

    /// What was read of each partition.
    pub fn partitions(&self) -> Vec<ReadPartition> {
        self.partitions.iter().map(|partition| partition.read).collect()
    }

    /// Other holes may hide a compaction that began meanwhile. A tombstone that was removed meanwhile may belong to a value
    /// that was read before.
    async fn check_compaction(&self) -> anyhow::Result<()> {
        if self.has_other_holes && was_compacted(&self.client.topic_details(&self.topic).await?) {
            return Err(Overtaken::Compaction.into());
        }
        if self
            .partitions
            .iter()
            .all(|at| at.first_hole.is_none() && (self.cut.is_empty() || at.horizon.is_none()))
        {
            return Ok(());
        }
        let now = details(&self.client, &self.topic).await?;
        let compacted = now.compaction.iter().flat_map(|it| it.partitions.iter().flatten());
        // A purge may have deleted the beginning of an open transaction.
        let limits = self.cut.iter().zip(&now.topic.partitions);
        let limits = limits.map(|(cut, stored)| cut.first_outside().max(stored.start_offset.unwrap_or(0)));
        if compacted.zip(limits).any(|(now, limit)| now.compacting > limit) {
            return Err(Overtaken::Cut.into());
        }
        let is_passed = |at: &PartitionReader| {
            at.first_hole.is_some_and(|hole| horizon(&now, at.read.partition).unwrap_or(0) > hole)
        };
        if self.partitions.iter().any(is_passed) { Err(Overtaken::Tombstones.into()) } else { Ok(()) }
    }

    async fn pull(
        &mut self,
        partition: Option<u16>,
        max_bytes: u32,
    ) -> anyhow::Result<(Vec<BatchFrame>, Cursor, HighWatermarks)> {
        let from = Some(self.from.clone());
        let query = PullQuery {
            from,
            limit: PullQuery::LIMIT_MAX,
            partition,
            max_bytes,
            wait_ms: 500,
            ..PullQuery::default()
        };
        loop {
            let pulled = if self.cut.is_empty() {
                self.client.pull_batches(&self.topic, &query, self.has_times).await
            } else {
                self.client.pull_behind_open(&self.topic, &query).await
            };
            match pulled {
                Err(error) if self.has_times && error.code() == Some(Code::InvalidArgument) => {
                    self.has_times = false
                }
                Err(error) if error.code() == Some(Code::OffsetOutOfRange) => {
                    return Err(Overtaken::Retention.into());
                }
                pulled => return Ok(pulled?),
            }
        }
    }

    /// Leaves out the messages that were returned before, and those that were published later.
    fn take(
        &mut self,
        frame: &BatchFrame,
        high_watermark: u64,
        messages: &mut Vec<ExactMessage>,
    ) -> anyhow::Result<()> {
        let BatchFrame { partition, base_offset, timestamp_ms: leader_ms, .. } = *frame;
        let Some(at) = self.partitions.get_mut(usize::from(partition)).filter(|at| !at.is_finished()) else {
            return Ok(());
        };
        let cut = self.cut.get(usize::from(partition));
        let follows_hole = base_offset > at.next && (at.read.messages > 0 || at.horizon.is_some());
        let has_hole = (follows_hole || frame.batch.is_sparse()) && cut.is_none();
        self.has_other_holes |= has_hole && at.horizon.is_none();
        if has_hole && !self.has_other_holes {
            // The messages that have replaced the missing ones are stored before this offset.
            at.end = at.end.max(high_watermark);
        }
        if base_offset >= at.end && cut.is_none() {
            return Err(Overtaken::Retention.into());
        }
        let records = frame.batch.exact_records(leader_ms, self.has_append_times);
        let records = records
            .with_context(|| format!("cannot decode offset {base_offset} of partition {partition}"))?;
        let wanted = at.next..at.end;
        let is_wanted = |offset| {
            wanted.contains(&offset) && cut.is_none_or(|cut| cut.contains(frame.batch.producer().id, offset))
        };
        for (offset, record) in frame.offsets().zip(records).filter(|(offset, _)| is_wanted(*offset)) {
            at.skip_to(offset);
            at.next += 1;
            at.read.first_offset = if at.read.messages == 0 { offset } else { at.read.first_offset };
            at.read.messages += 1;
            messages.push(ExactMessage { partition, offset, leader_ms, record });
        }
        at.skip_to(frame.end().min(at.end));
        Ok(())
    }
}

impl PartitionReader {
    fn is_finished(&self) -> bool {
        self.next >= self.end
    }

    /// Passes offsets without a message.
    fn skip_to(&mut self, offset: u64) {
        if self.is_continued && self.first_hole.is_none() {
            self.first_hole =
                self.horizon.map(|horizon| horizon.max(self.next)).filter(|hole| *hole < offset);
        }
        self.next = self.next.max(offset);
    }
}

fn horizon(details: &TopicDetails, partition: u16) -> Option<u64> {
    let compaction = details.compaction.as_ref().filter(|_| was_compacted(details))?;
    Some((*compaction.partitions.get(usize::from(partition))?)?.horizon)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_holes_in_later_responses_and_above_the_horizon_may_hide_a_deletion() {
        for (is_continued, horizon, offsets, first_hole) in [
            (true, Some(3), [10, 14, 20], Some(10)),
            (true, Some(12), [11, 14, 20], Some(12)),
            (true, Some(14), [14, 14, 20], Some(14)),
            (true, Some(20), [11, 14, 20], None),
            (true, Some(3), [10, 10, 9], None),
            (false, Some(3), [11, 14, 20], None),
            (true, None, [11, 14, 20], None),
        ] {
            let read = ReadPartition { partition: 0, first_offset: 0, messages: 1 };
            let mut at = PartitionReader { read, next: 10, end: 30, horizon, is_continued, first_hole: None };
            offsets.into_iter().for_each(|offset| at.skip_to(offset));
            assert_eq!(at.first_hole, first_hole, "{horizon:?}, {offsets:?}");
        }
    }
}
