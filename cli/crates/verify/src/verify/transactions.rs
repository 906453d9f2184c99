//! The workload of transactions: atomic publishes and Kafka transactions on topics of their own, and readers of committed messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use hcube_api::label::Label;
use hcube_api::topics::{CreateTopic, Partitions};
use hcube_cli_common::connection::Connection;
use hcube_client::{Client, Message};
use hcube_core::feature;
use hcube_core::topic::Name;
use serde::Serialize;
use tokio::task::JoinSet;

mod atomic;
mod check;
mod history;
mod kcat;
mod state;

use super::check::Violations;
use super::final_read::{is_removed, read_partition, wait_for_leaders};
use super::history::{PartitionKey, ReadRecord, SubscriptionLog};
use super::readers::{Subscription, seen};
use super::{PARTITIONS, RETRY_TIMEOUT, TOPICS, TRANSPORTS, rotated};
use history::{FinalReads, ProbeEnds, TransactionHistory, TransactionOutcome};
use state::{WriterState, record};

/// Writers whose atomic publishes have a sequence.
const PUBLISHERS: usize = 2;
/// A retry aborts the attempt before it. With a short timeout, a busy machine would commit nothing.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);
/// How long readers may stand still after the faults: 15 s until an atomic publish of a dead peer is aborted, and a margin.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// What the workload has done.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct TransactionsReport {
    pub committed: u64,
    /// Transactions that were aborted, abandoned or refused.
    pub aborted: u64,
    /// Transactions whose writer did not learn the outcome.
    pub unknown: u64,
    /// Requests that were sent again, and were a duplicate or fenced.
    pub repeated_requests: u64,
    /// Requests that were dropped before their response.
    pub dropped_requests: u64,
    /// Kafka transactions that were committed.
    pub kafka_committed: u64,
    /// Kafka transactions that had stored messages, and were aborted by their producer.
    pub kafka_aborted: u64,
    /// The same, but their producer was killed.
    pub kafka_abandoned: u64,
    /// Readers and replicas that were compared.
    pub readers: u64,
    /// How long the final check took, which includes the wait for open transactions.
    pub check_ms: u64,
}

/// The running writers and readers. Dropping it stops them.
pub struct TransactionLoad {
    state: Arc<WriterState>,
    writers: JoinSet<()>,
    subscriptions: Vec<Subscription>,
    /// The addresses for Kafka clients, if the run has them.
    kafka: Option<String>,
}

/// Fails if the hypercube has no transactions.
pub async fn ensure_supported(client: &Client) -> anyhow::Result<()> {
    let level = client.cluster().await?.feature_level;
    ensure!(
        level >= feature::TRANSACTIONS,
        "--transactions needs feature level {}, and the peers have {level}; update them",
        feature::TRANSACTIONS
    );
    Ok(())
}

impl TransactionLoad {
    /// Creates the topics, subscribes, and starts writing. Each of `peers` sends to one peer, and does not retry.
    pub async fn start(
        prefix: &str,
        connection: &Connection,
        peers: &[Client],
        kafka: Option<String>,
    ) -> anyhow::Result<Self> {
        let mut turn = 0;
        let mut next_client = || -> anyhow::Result<Client> {
            turn += 1;
            let builder = rotated(connection, turn).builder()?;
            Ok(builder.request_timeout(ATTEMPT_TIMEOUT).retry_timeout(RETRY_TIMEOUT).build()?)
        };
        let mut topics = Vec::new();
        let mut subscriptions = Vec::new();
        for topic in 0..TOPICS {
            let name: Name = format!("{prefix}-transactions-{topic}").parse()?;
            let partitions = Partitions::try_from(PARTITIONS)?;
            next_client()?.create_topic(&name, &CreateTopic { partitions, ..CreateTopic::default() }).await?;
            for transport in TRANSPORTS {
                subscriptions
                    .push(Subscription::start(next_client()?, topic, name.clone(), transport).await?);
            }
            if let Some(addresses) = &kafka {
                subscriptions.push(Subscription::start_kafka("live", addresses, topic, &name)?);
            }
            topics.push(name);
        }
        let state = Arc::new(WriterState::new(topics));
        let mut writers = JoinSet::new();
        for number in 0..PUBLISHERS {
            let publisher = format!("{prefix}-{number}").parse()?;
            writers.spawn(atomic::with_sequence(
                Arc::clone(&state),
                next_client()?,
                peers.to_vec(),
                publisher,
            ));
        }
        writers.spawn(atomic::without_sequence(Arc::clone(&state), next_client()?));
        if let Some(addresses) = &kafka {
            writers.spawn(kcat::keep_writing(Arc::clone(&state), addresses.clone(), prefix.to_owned()));
        }
        Ok(Self { state, writers, subscriptions, kafka })
    }

    pub fn topics(&self) -> &[Name] {
        &self.state.topics
    }

    /// Begins no further transaction.
    pub fn stop(&self) {
        self.state.stop();
    }

    /// Waits for the last transactions, reads all replicas, and checks everything.
    pub async fn finish(
        mut self,
        client: &Client,
        violations: &mut Violations,
        problems: &mut Vec<String>,
    ) -> TransactionsReport {
        let begun = Instant::now();
        self.stop();
        while self.writers.join_next().await.is_some() {}
        let mut written = std::mem::take(&mut *self.state.written());
        let mut report = written.report;
        report.committed = written.history.count(TransactionOutcome::Committed);
        report.aborted = written.history.count(TransactionOutcome::Aborted);
        report.unknown = written.history.count(TransactionOutcome::Unknown);
        problems.append(&mut written.problems);
        if report.committed == report.kafka_committed {
            problems.push("no atomic publish was committed".to_owned());
        }
        if self.kafka.is_some() && report.kafka_committed == 0 {
            problems.push(format!("no Kafka transaction was committed: {}", written.kcat_error));
        }
        match self.read(client, &mut written.history).await {
            Ok(reads) => {
                check::check(&written.history, &reads, violations);
                report.readers = reads.readers.len() as u64;
            }
            Err(error) => problems.push(format!("cannot read the topics of transactions: {error:#}")),
        }
        report.check_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        report
    }

    async fn read(
        &mut self,
        client: &Client,
        history: &mut TransactionHistory,
    ) -> anyhow::Result<FinalReads> {
        let topics = &self.state.topics;
        let mut budget = STALL_TIMEOUT;
        // Once a probe is readable, all transactions with a message before it have ended. So all their messages are before the next one.
        let settled = publish_probes(client, topics, history).await?;
        for (key, end) in &settled {
            read_replica(client, topics, *key, None, *end, &mut budget).await;
        }
        let ends = publish_probes(client, topics, history).await?;
        let mut reads = FinalReads { settled, ends, ..FinalReads::default() };
        for (topic, name) in (0u16..).zip(topics) {
            if let Some(addresses) = &self.kafka {
                self.subscriptions.push(Subscription::start_kafka("final", addresses, topic, name)?);
            }
            for described in wait_for_leaders(client, name).await?.partitions {
                let key = PartitionKey { topic, partition: described.partition };
                let end = *reads.ends.get(&key).context("every partition has a probe")?;
                let stored = read_replica(client, topics, key, None, end, &mut budget).await;
                for label in described.replicas.iter().map(|replica| &replica.label) {
                    let records = read_replica(client, topics, key, Some(label), end, &mut budget).await;
                    // Slots may still move to other peers.
                    if records == stored || !is_removed(client, name, key.partition, Some(label)).await {
                        let name = format!("replica {label}");
                        reads.readers.push(SubscriptionLog { name, records: [(key, records)].into() });
                    }
                }
                reads.stored.insert(key, stored);
            }
        }
        let deadline = Instant::now() + budget;
        for subscription in self.subscriptions.drain(..) {
            let own = reads.stored.iter().filter(|(key, _)| key.topic == subscription.topic);
            let counts = own.map(|(key, stored)| (*key, stored.len() as u64)).collect();
            let timeout = deadline.saturating_duration_since(Instant::now());
            reads.readers.push(subscription.finish(&counts, timeout).await);
        }
        Ok(reads)
    }
}

/// Publishes a message without a transaction to each partition, and returns the offsets after them.
async fn publish_probes(
    client: &Client,
    topics: &[Name],
    history: &mut TransactionHistory,
) -> anyhow::Result<ProbeEnds> {
    let mut ends = BTreeMap::new();
    for (topic, name) in (0u16..).zip(topics) {
        // A producer can retry without duplicates.
        let producer = client.producer(name).build().await?;
        let mut deliveries = Vec::new();
        for partition in 0..PARTITIONS {
            let number = history.begin("probe", 1);
            history.end(number, TransactionOutcome::Committed);
            deliveries.push((partition, producer.enqueue_to(partition, record(number, 0)).await?));
        }
        for (partition, delivery) in deliveries {
            ends.insert(PartitionKey { topic, partition }, delivery.await?.offset + 1);
        }
    }
    Ok(ends)
}

/// The messages before `end` in one replica, or in any.
async fn read_replica(
    client: &Client,
    topics: &[Name],
    key: PartitionKey,
    replica: Option<&Label>,
    end: u64,
    budget: &mut Duration,
) -> Vec<ReadRecord> {
    let mut records = Vec::new();
    let partition = (&topics[usize::from(key.topic)], key.partition);
    let visit = |message: &Message| records.push(seen(message));
    read_partition(client, partition, replica, end, budget, visit).await;
    records.retain(|record| record.offset < end);
    records
}
