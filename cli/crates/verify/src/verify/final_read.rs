//! Reads all partitions and all replicas at the end of a run.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use hcube_api::label::Label;
use hcube_api::messages::{PullQuery, Start};
use hcube_client::{Client, Message};
use hcube_core::topic::Name;

use super::history::{History, PartitionKey, ReadRecord, ReplicaDigest};
use super::readers::seen;

/// Time budget for all replicas to catch up and respond.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before a retry.
pub const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Reads all records of these topics into the history.
pub async fn collect(client: &Client, topics: &[Name], history: &mut History) -> anyhow::Result<()> {
    let mut budget = TIMEOUT;
    for (topic, name) in (0u16..).zip(topics) {
        let described = wait_for_leaders(client, name).await?;
        for partition in described.partitions {
            let key = PartitionKey { topic, partition: partition.partition };
            let end = partition.high_watermark.context("every partition has a leader")?;
            let (stored, reference) = read(client, name, key, None, end, &mut budget).await;
            for replica in &partition.replicas {
                let (_, digest) = read(client, name, key, Some(&replica.label), end, &mut budget).await;
                // Slots may still move to other peers.
                if digest.checksum == reference.checksum
                    || !is_removed(client, name, key.partition, Some(&replica.label)).await
                {
                    history.replicas.entry(key).or_default().push(digest);
                }
            }
            history.stored.insert(key, stored);
            history.reference.insert(key, reference);
        }
    }
    Ok(())
}

/// Waits until every partition has a leader that reports its end offset.
pub async fn wait_for_leaders(
    client: &Client,
    name: &Name,
) -> anyhow::Result<hcube_api::topics::TopicDescription> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match client.describe_topic(name).await {
            Ok(topic) if topic.partitions.iter().all(|partition| partition.high_watermark.is_some()) => {
                return Ok(topic);
            }
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            Ok(_) if Instant::now() >= deadline => {
                anyhow::bail!(
                    "timed out after {} s waiting for leaders of all partitions of {name}",
                    TIMEOUT.as_secs()
                );
            }
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// Whether a peer has no replica of a partition any more.
pub async fn is_removed(client: &Client, name: &Name, number: u16, label: Option<&Label>) -> bool {
    let Some(label) = label else { return false };
    let Ok(topic) = client.describe_topic(name).await else { return false };
    let mut partitions = topic.partitions.iter().filter(|partition| partition.partition == number);
    partitions.any(|partition| partition.replicas.iter().all(|replica| replica.label != *label))
}

/// Reads a partition up to `end` from one replica, or from any.
async fn read(
    client: &Client,
    name: &Name,
    key: PartitionKey,
    replica: Option<&Label>,
    end: u64,
    budget: &mut Duration,
) -> (Vec<ReadRecord>, ReplicaDigest) {
    let (mut records, mut sum) = (Vec::new(), DefaultHasher::new());
    let visit = |message: &Message| {
        add(&mut sum, message);
        records.push(seen(message));
    };
    read_partition(client, (name, key.partition), replica, end, budget, visit).await;
    let label = replica.map_or_else(|| "any replica".to_owned(), ToString::to_string);
    let digest = ReplicaDigest { label, records: records.len() as u64, checksum: sum.finish() };
    (records, digest)
}

/// Visits the messages up to `end`, and returns the offset after them. Stops early when the budget is used up. Only time
/// without progress is taken from the budget.
pub async fn read_partition(
    client: &Client,
    (name, partition): (&Name, u16),
    replica: Option<&Label>,
    end: u64,
    budget: &mut Duration,
    mut visit: impl FnMut(&Message),
) -> u64 {
    let mut next = 0;
    while next < end {
        let query = PullQuery {
            partition: Some(partition),
            from: Some(Start::Offset(next)),
            limit: PullQuery::LIMIT_MAX,
            max_bytes: PullQuery::MAX_BYTES_MAX,
            replica: replica.cloned(),
            ..PullQuery::default()
        };
        let sent = Instant::now();
        match client.pull(name, &query).await {
            Ok(pulled) if !pulled.messages.is_empty() => {
                for message in &pulled.messages {
                    // An offset gap must not cause an endless loop.
                    next = next.max(message.offset) + 1;
                    visit(message);
                }
            }
            _ if budget.is_zero() => break,
            Err(_) if is_removed(client, name, partition, replica).await => break,
            _ => {
                tokio::time::sleep(RETRY_DELAY).await;
                *budget = budget.saturating_sub(sent.elapsed());
            }
        }
    }
    next
}

fn add(sum: &mut DefaultHasher, message: &Message) {
    let Message { partition, offset, timestamp_ms, record } = message;
    (partition, offset, timestamp_ms, &record.key, &record.headers, &record.value).hash(sum);
}

#[cfg(test)]
mod tests {
    use hcube_core::record::Record;

    use super::*;

    #[test]
    fn the_checksum_covers_all_fields() {
        let message = || Message {
            partition: 0,
            offset: 1,
            timestamp_ms: 2,
            record: Record {
                key: Some("k".into()),
                headers: vec![("h".into(), "v".into())],
                value: "x".into(),
            },
        };
        let of = |message: &Message| {
            let mut sum = DefaultHasher::new();
            add(&mut sum, message);
            sum.finish()
        };
        let changes: [fn(&mut Message); 5] = [
            |message| message.offset = 2,
            |message| message.timestamp_ms = 3,
            |message| message.record.key = None,
            |message| message.record.headers.clear(),
            |message| message.record.value = "y".into(),
        ];
        assert_eq!(of(&message()), of(&message()));
        for change in changes {
            let mut changed = message();
            change(&mut changed);
            assert_ne!(of(&changed), of(&message()));
        }
    }
}
