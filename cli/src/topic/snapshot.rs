//! Reads the messages that a topic has at one moment.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use hcube_api::messages::Start;
use hcube_api::topics::{TopicDescription, TopicDetails};
use hcube_client::{Client, Consumer, Error, Message, Name};
use tokio::time::{Instant, sleep};

/// How long to wait until all partitions have a leader. An election takes about three seconds.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// Describes a topic when the offsets of all its partitions are known.
pub async fn describe(client: &Client, topic: &Name) -> anyhow::Result<TopicDescription> {
    Ok(details(client, topic).await?.topic)
}

/// Like [`describe`], with all settings.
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

/// Reads the messages that a topic had when it was described.
pub struct SnapshotReader {
    consumer: Consumer,
    /// The end of each partition that is not completely read.
    ends: BTreeMap<u16, u64>,
}

impl SnapshotReader {
    pub async fn new(client: &Client, topic: &TopicDescription) -> Result<Self, Error> {
        let with_messages = topic.partitions.iter().filter(|partition| partition.messages() != Some(0));
        let ends =
            with_messages.filter_map(|partition| Some((partition.partition, partition.high_watermark?)));
        let ends = ends.collect();
        let consumer = client.consumer(&topic.name).from(Start::Earliest).follow(false).build().await?;
        Ok(Self { consumer, ends })
    }

    /// Returns the next messages, or none at the end.
    pub async fn next_chunk(&mut self) -> Result<Vec<Message>, Error> {
        while !self.ends.is_empty() {
            let mut messages = self.consumer.next_chunk().await?;
            if messages.is_empty() {
                break;
            }
            // Messages that were published later are left out.
            messages.retain(|message| {
                let Some(&end) = self.ends.get(&message.partition) else { return false };
                if message.offset + 1 >= end {
                    self.ends.remove(&message.partition);
                }
                message.offset < end
            });
            if !messages.is_empty() {
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }

    /// Whether the last message of each partition was returned. Retention may have deleted it before.
    pub fn is_complete(&self) -> bool {
        self.ends.is_empty()
    }
}
