//! Readers during a run: subscriptions that start before the first publish, and reads at random positions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hcube_api::messages::{PullQuery, Start};
use hcube_client::{Client, Consumer, Error, Message, Transport};
use hcube_core::topic::Name;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinHandle;

use super::history::{PartitionKey, ReadRecord, RecordId, SubscriptionLog};
use super::kafka::KafkaReader;

/// Delay before a failed subscription is restarted.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Interval for polling the progress of a subscription.
const POLL: Duration = Duration::from_millis(50);
/// Records per sampled read.
const SAMPLE_RECORDS: u32 = 20;
/// Maximum number of recorded samples.
const SAMPLES_MAX: usize = 200_000;

/// Converts a message for the check.
pub fn seen(message: &Message) -> ReadRecord {
    ReadRecord { offset: message.offset, id: RecordId::of_value(&message.record.value) }
}

/// A subscription that is restarted after errors. Dropping it ends it.
pub struct Subscription {
    /// Number of the topic.
    pub topic: u16,
    log: Arc<Mutex<SubscriptionLog>>,
    reader: Reader,
}

/// What fills the log of a subscription.
enum Reader {
    Client(JoinHandle<()>),
    Kafka { _kcat: KafkaReader },
}

impl Subscription {
    /// Subscribes to everything that is published from now on.
    pub async fn start(client: Client, topic: u16, name: Name, transport: Transport) -> Result<Self, Error> {
        let (from, kind) = match transport {
            Transport::Frames => (Start::Latest, "live reader"),
            Transport::Events => (Start::Latest, "live subscription"),
            Transport::Polls => (Start::Earliest, "reader"),
        };
        let consumer = client.consumer(&name).from(from).transport(transport).build().await?;
        let log = SubscriptionLog { name: format!("the {kind} of topic {topic}"), records: BTreeMap::new() };
        let log = Arc::new(Mutex::new(log));
        let task = tokio::spawn(follow(client, name, transport, topic, consumer, Arc::clone(&log)));
        Ok(Self { topic, log, reader: Reader::Client(task) })
    }

    /// Reads the topic as a Kafka client.
    pub fn start_kafka(kind: &str, addresses: &str, topic: u16, name: &Name) -> anyhow::Result<Self> {
        let log = SubscriptionLog {
            name: format!("the {kind} Kafka reader of topic {topic}"),
            records: BTreeMap::new(),
        };
        let log = Arc::new(Mutex::new(log));
        let kcat = KafkaReader::start(addresses, topic, name, Arc::clone(&log))?;
        Ok(Self { topic, log, reader: Reader::Kafka { _kcat: kcat } })
    }

    /// Ends the subscription after it has delivered this many records of each partition, or after the timeout.
    pub async fn finish(self, ends: &BTreeMap<PartitionKey, u64>, timeout: Duration) -> SubscriptionLog {
        let deadline = Instant::now() + timeout;
        let lacks = || {
            let log = locked(&self.log);
            ends.iter().any(|(key, end)| (log.records.get(key).map_or(0, Vec::len) as u64) < *end)
        };
        while lacks() && Instant::now() < deadline {
            tokio::time::sleep(POLL).await;
        }
        let mut log = std::mem::take(&mut *locked(&self.log));
        // Include partitions without any delivery in the check.
        for key in ends.keys() {
            log.records.entry(*key).or_default();
        }
        log
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if let Reader::Client(task) = &self.reader {
            task.abort();
        }
    }
}

async fn follow(
    client: Client,
    name: Name,
    transport: Transport,
    topic: u16,
    mut consumer: Consumer,
    log: Arc<Mutex<SubscriptionLog>>,
) {
    loop {
        match consumer.next_chunk().await {
            Ok(messages) => {
                let mut log = locked(&log);
                for message in &messages {
                    let key = PartitionKey { topic, partition: message.partition };
                    log.records.entry(key).or_default().push(seen(message));
                }
            }
            Err(_) => {
                // The consumer has ended. Another one continues at its position.
                tokio::time::sleep(RETRY_DELAY).await;
                let position = Start::Cursor(consumer.cursor().clone());
                if let Ok(again) = client.consumer(&name).from(position).transport(transport).build().await {
                    consumer = again;
                }
            }
        }
    }
}

/// Continuously reads a few records at random positions. Dropping it stops it.
pub struct ReadSampler {
    read: Arc<Mutex<Vec<(PartitionKey, ReadRecord)>>>,
    task: JoinHandle<()>,
}

impl ReadSampler {
    /// Starts reading from these clients in turn. `ends` returns the number of acknowledged records per partition.
    pub fn start(
        topics: Vec<Name>,
        clients: Vec<Client>,
        pause: Duration,
        ends: impl Fn() -> Vec<(PartitionKey, u64)> + Send + Sync + 'static,
    ) -> Self {
        let read = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&read);
        let task = tokio::spawn(async move {
            for turn in 0usize.. {
                tokio::time::sleep(pause).await;
                let ends = ends();
                let (Some((key, end)), Some(client)) =
                    (ends.get(turn % ends.len().max(1)), clients.get(turn % clients.len().max(1)))
                else {
                    continue;
                };
                let from = rand::random_range(0..(*end).max(1));
                let query = PullQuery {
                    partition: Some(key.partition),
                    from: Some(Start::Offset(from)),
                    limit: SAMPLE_RECORDS,
                    ..PullQuery::default()
                };
                // Ignore errors: the peer may be down or behind.
                let Ok(pulled) = client.pull(&topics[usize::from(key.topic)], &query).await else { continue };
                let mut kept = locked(&kept);
                if kept.len() < SAMPLES_MAX {
                    kept.extend(pulled.messages.iter().map(|message| (*key, seen(message))));
                }
            }
        });
        Self { read, task }
    }

    /// Stops, drops the `ends` closure, and returns the records.
    pub async fn finish(mut self) -> Vec<(PartitionKey, ReadRecord)> {
        self.task.abort();
        let _aborted = (&mut self.task).await;
        std::mem::take(&mut *locked(&self.read))
    }
}

impl Drop for ReadSampler {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock()
}
