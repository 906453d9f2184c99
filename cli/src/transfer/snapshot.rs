//! Reads the messages that a topic has at one moment.

use std::time::Duration;

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::messages::frames::BatchFrame;
use hcube_api::messages::{PullQuery, Start};
use hcube_api::topics::TopicDetails;
use hcube_client::{Client, Name};
use hcube_core::meta::TypedSettings;
use tokio::time::{Instant, sleep};

use super::ReadPartition;
use super::message::ExactMessage;

/// How long to wait until all partitions have a leader. An election takes about three seconds.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// Describes a topic when the offsets of all its partitions are known.
pub async fn details(client: &Client, topic: &Name) -> anyhow::Result<TopicDetails> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        let details = client.topic_details(topic).await?;
        let leaderless = details.topic.partitions.iter().find(|partition| partition.messages().is_none());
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
#[error("retention deletes messages faster than they are read")]
pub struct Overtaken;

/// Reads the messages that a topic had when it was described.
pub struct SnapshotReader {
    client: Client,
    topic: Name,
    has_append_times: bool,
    from: Start,
    /// Each partition with its end. Until its first message is read, it begins there.
    partitions: Vec<(ReadPartition, u64)>,
    /// The number of partitions that are not completely read.
    unfinished: usize,
    is_finished: Vec<bool>,
    /// False if a peer is too old to send the times of Kafka producers.
    pub has_times: bool,
}

impl SnapshotReader {
    pub fn new(client: &Client, details: &TopicDetails) -> Self {
        let stored = &details.topic.partitions;
        let partitions = stored.iter().map(|stored| {
            let end = stored.high_watermark.unwrap_or(0);
            (ReadPartition { partition: stored.partition, first_offset: end, messages: 0 }, end)
        });
        let is_finished: Vec<bool> = stored.iter().map(|stored| stored.messages() == Some(0)).collect();
        Self {
            client: client.clone(),
            topic: details.topic.name.clone(),
            has_append_times: TypedSettings::of(&details.settings).has_append_times,
            from: Start::Earliest,
            partitions: partitions.collect(),
            unfinished: is_finished.iter().filter(|is_finished| !**is_finished).count(),
            is_finished,
            has_times: true,
        }
    }

    /// Returns the next messages, or none at the end.
    ///
    /// # Errors
    /// [`Overtaken`], and those of the client.
    pub async fn next_chunk(&mut self) -> anyhow::Result<Vec<ExactMessage>> {
        let mut deadline = Instant::now() + LEADER_TIMEOUT;
        let mut messages = Vec::new();
        while self.unfinished > 0 && messages.is_empty() {
            let frames = self.pull().await?;
            if !frames.is_empty() {
                deadline = Instant::now() + LEADER_TIMEOUT;
            }
            for frame in frames {
                self.take(&frame, &mut messages)?;
            }
            let Start::Cursor(next) = &self.from else { continue };
            let mut unfinished =
                self.partitions.iter().zip(&self.is_finished).filter(|(_, is_finished)| !**is_finished);
            if unfinished.any(|((read, end), _)| next.get(read.partition) >= Some(*end)) {
                return Err(Overtaken.into());
            }
            if Instant::now() > deadline {
                bail!(
                    "the last messages of {} do not arrive; find the cause with `hcube doctor`",
                    self.topic
                );
            }
        }
        Ok(messages)
    }

    /// What was read of each partition.
    pub fn partitions(&self) -> Vec<ReadPartition> {
        self.partitions.iter().map(|(read, _)| *read).collect()
    }

    async fn pull(&mut self) -> anyhow::Result<Vec<BatchFrame>> {
        let from = Some(self.from.clone());
        let query = PullQuery {
            from,
            limit: PullQuery::LIMIT_MAX,
            max_bytes: 4 << 20,
            wait_ms: 500,
            ..PullQuery::default()
        };
        loop {
            match self.client.pull_batches(&self.topic, &query, self.has_times).await {
                Err(error) if self.has_times && error.code() == Some(Code::InvalidArgument) => {
                    self.has_times = false
                }
                Err(error) if error.code() == Some(Code::OffsetOutOfRange) => return Err(Overtaken.into()),
                pulled => {
                    let (frames, next) = pulled?;
                    self.from = Start::Cursor(next);
                    return Ok(frames);
                }
            }
        }
    }

    /// Leaves out the messages that were returned before, and those that were published later.
    fn take(&mut self, frame: &BatchFrame, messages: &mut Vec<ExactMessage>) -> anyhow::Result<()> {
        let BatchFrame { partition, base_offset, timestamp_ms: leader_ms, .. } = *frame;
        let index = usize::from(partition);
        if self.is_finished.get(index) != Some(&false) {
            return Ok(());
        }
        let (read, end) = &mut self.partitions[index];
        if read.messages == 0 {
            read.first_offset = base_offset;
        }
        let next = read.first_offset + read.messages;
        if base_offset > next || base_offset >= *end {
            return Err(Overtaken.into());
        }
        let records = frame.batch.exact_records(leader_ms, self.has_append_times);
        let records = records
            .with_context(|| format!("cannot decode offset {base_offset} of partition {partition}"))?;
        for (offset, record) in (base_offset..*end).zip(records).filter(|(offset, _)| *offset >= next) {
            read.messages += 1;
            messages.push(ExactMessage { partition, offset, leader_ms, record });
        }
        if frame.end() >= *end {
            self.is_finished[index] = true;
            self.unfinished -= 1;
        }
        Ok(())
    }
}
