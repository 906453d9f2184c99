//! Concurrent clients with one request in flight each.

use std::time::{Duration, Instant};

use hcube_api::messages::{PullQuery, Start};
use hcube_client::{Client, Name, Record};
use hcube_core::record::{Batch, BatchProducer};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::latencies::Latencies;

/// Messages per batch, and per pull.
pub const BATCH: u32 = 100;

/// What the clients request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BenchKind {
    /// Publish single messages.
    Publish,
    /// Publish batches.
    PublishBatches,
    /// Read a partition from its beginning to its end.
    Pull,
}

impl BenchKind {
    /// All kinds in the order of a run.
    pub const ALL: [Self; 3] = [Self::Publish, Self::PublishBatches, Self::Pull];

    /// The name in reports.
    pub fn api(self) -> &'static str {
        match self {
            Self::Publish => "publish",
            Self::PublishBatches => "publish batches of 100",
            Self::Pull => "pull pages of 100",
        }
    }
}

/// One part of a benchmark, for one process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BenchLoad {
    /// What the clients request.
    pub kind: BenchKind,
    /// Partitions of the topic. Each client uses one of them.
    pub partitions: u16,
    /// Clients in each process.
    pub clients: u16,
    /// Size of a published value.
    pub message_bytes: u32,
    /// A client that publishes ends after this many messages.
    pub messages_max: u64,
    /// A client sends no further request after this time.
    pub duration: Option<Duration>,
}

/// What clients have measured.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BenchResult {
    /// Published or received messages.
    pub messages: u64,
    /// Time until the last client has ended.
    pub elapsed: Duration,
    /// Latencies of all requests.
    pub latencies: Latencies,
}

impl BenchResult {
    /// Adds the result of clients that have started at the same time.
    pub fn merge(&mut self, other: &Self) {
        self.messages += other.messages;
        self.elapsed = self.elapsed.max(other.elapsed);
        self.latencies.add(&other.latencies);
    }
}

impl BenchLoad {
    /// Runs the clients of the process with this index, from 0.
    ///
    /// # Errors
    /// The first error of any client.
    pub async fn run(&self, client: &Client, topic: &Name, index: u16) -> anyhow::Result<BenchResult> {
        let begun = Instant::now();
        let first = u32::from(index) * u32::from(self.clients);
        let mut tasks = JoinSet::new();
        for number in first..first + u32::from(self.clients) {
            let partition = u16::try_from(number % u32::from(self.partitions.max(1)))?;
            let one = LoadClient {
                load: self.clone(),
                client: client.clone(),
                topic: topic.clone(),
                partition,
                begun,
            };
            one.spawn(&mut tasks);
        }
        let mut all = BenchResult::default();
        while let Some(ended) = tasks.join_next().await {
            all.merge(&ended??);
        }
        Ok(all)
    }
}

struct LoadClient {
    load: BenchLoad,
    client: Client,
    topic: Name,
    partition: u16,
    begun: Instant,
}

impl LoadClient {
    /// Not async, so that the task is compiled and optimized in this crate.
    fn spawn(self, tasks: &mut JoinSet<anyhow::Result<BenchResult>>) {
        tasks.spawn(self.run());
    }

    async fn run(self) -> anyhow::Result<BenchResult> {
        let result = match self.load.kind {
            BenchKind::Publish => self.publish(1).await?,
            BenchKind::PublishBatches => self.publish(BATCH).await?,
            BenchKind::Pull => self.pull().await?,
        };
        Ok(BenchResult { elapsed: self.begun.elapsed(), ..result })
    }

    /// Each client sends at least one request.
    fn has_time(&self, result: &BenchResult) -> bool {
        result.messages == 0 || self.load.duration.is_none_or(|duration| self.begun.elapsed() < duration)
    }

    async fn publish(&self, count: u32) -> anyhow::Result<BenchResult> {
        let Self { load, client, topic, partition, .. } = self;
        let publisher = client.register_publisher(None).await?;
        let value = vec![b'x'; load.message_bytes as usize].into();
        let records = vec![Record { key: None, headers: Vec::new(), value }; count as usize];
        let mut result = BenchResult::default();
        while result.messages < load.messages_max && self.has_time(&result) {
            let producer = BatchProducer {
                id: publisher.producer_id,
                epoch: publisher.epoch,
                sequence: result.messages,
            };
            let sent = Instant::now();
            match &records[..] {
                [only] => {
                    client.publish(topic, Some(*partition), only.clone(), Some(producer)).await?;
                }
                several => {
                    client.publish_batch(topic, *partition, &Batch::build(producer, several)?).await?;
                }
            }
            result.latencies.record(sent.elapsed());
            result.messages += u64::from(count);
        }
        Ok(result)
    }

    async fn pull(&self) -> anyhow::Result<BenchResult> {
        let mut query = PullQuery { partition: Some(self.partition), limit: BATCH, ..PullQuery::default() };
        let mut result = BenchResult::default();
        while self.has_time(&result) {
            let sent = Instant::now();
            let pulled = self.client.pull(&self.topic, &query).await?;
            if pulled.messages.is_empty() {
                break;
            }
            result.latencies.record(sent.elapsed());
            result.messages += pulled.messages.len() as u64;
            query.from = Some(Start::Cursor(pulled.next));
        }
        Ok(result)
    }
}
