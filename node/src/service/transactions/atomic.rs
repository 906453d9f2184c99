//! The atomic publish: a transaction that this peer begins and ends for one request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::messages::ParsedMessage;
use hcube_api::transactions::{AtomicAck, AtomicPart};
use hcube_api::{Code, Problem};
use hcube_core::key::Partitioner;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::Name;
use hcube_metadata::Topic;
use hcube_metadata::access::AccessAction;
use hcube_protocol::transaction::{
    ProducerEpoch, TransactionAnswer, TransactionChange, TransactionRef, TransactionalId,
};
use parking_lot::Mutex;

use crate::service::broker::BrokerClient;
use crate::service::error::RETRY_AFTER_MS;
use crate::service::limits::blocking::run_blocking;
use crate::service::publish::append::{OrderedAppender, RoundRobin, check_batch, split};
use crate::service::publish::key_layout::announce_strays;

/// If this peer dies, readers wait this many milliseconds for its transactions.
const TIMEOUT_MS: u32 = 15_000;
/// Batches of one request that are in flight at the same time.
const CONCURRENCY: usize = 64;

/// The numbers of the transactional IDs that requests without a publisher use now. An ID for each request would fill the slots.
#[derive(Debug, Default)]
pub(crate) struct IdPool(Mutex<BTreeSet<usize>>);

struct BorrowedId<'p>(&'p IdPool, usize);

impl IdPool {
    fn borrow(&self) -> BorrowedId<'_> {
        let mut used = self.0.lock();
        let free = (0..used.len()).find(|number| !used.contains(number)).unwrap_or(used.len());
        used.insert(free);
        BorrowedId(self, free)
    }
}

impl Drop for BorrowedId<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

pub(crate) struct TopicMessages {
    pub topic: Arc<Topic>,
    pub partitioner: Partitioner,
    pub messages: Vec<ParsedMessage>,
}

/// Aborts a transaction when it is dropped, so that no reader waits for its timeout.
struct Unfinished<'u>(&'u BrokerClient, Option<&'u TransactionRef>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let (broker, Some(transaction)) = (self.0.clone(), self.1.cloned()) else { return };
        tokio::spawn(
            async move { broker.transact(&transaction.id, decision(transaction.producer, false)).await },
        );
    }
}

fn decision(producer: ProducerEpoch, commits: bool) -> TransactionChange {
    TransactionChange::Decide { producer, commits, fresh: Some(ProducerEpoch::first(rand::random())) }
}

/// Commits all messages or none. `sequence` has the name of the publisher too.
///
/// # Errors
/// `publish-unknown` if they may be committed. After all others they are not.
pub(crate) async fn publish_atomically(
    (ids, round_robin): (&IdPool, &RoundRobin),
    broker: &BrokerClient,
    topics: Vec<TopicMessages>,
    sequence: Option<(Name, u64)>,
) -> Result<AtomicAck, Problem> {
    let borrowed = ids.borrow();
    let has_sequence = sequence.is_some();
    let before_commit = |problem| before_commit(problem, has_sequence);
    let name = match &sequence {
        Some((publisher, _)) => format!("hcube.atomic.{publisher}"),
        None => format!("hcube.atomic-{}-{}", broker.handle.status().node, borrowed.1),
    };
    let id = broker.transactional_id(&name, AccessAction::Write)?;
    let mut partitions = Vec::new();
    for messages in topics {
        broker.allow_transactions(&messages.topic).await.map_err(before_commit)?;
        let (topic, default) = (Arc::clone(&messages.topic), round_robin.next(messages.topic.partitions));
        partitions.extend(
            distribute(messages, default)?
                .into_iter()
                .map(|(number, records)| (Arc::clone(&topic), number, records)),
        );
    }
    let mut ack = AtomicAck::default();
    let Some(producer) =
        begin(broker, &id, sequence.map(|(_, number)| number)).await.map_err(before_commit)?
    else {
        ack.duplicate = true;
        return Ok(ack);
    };
    let transaction = TransactionRef { id, producer, joins: true, stamp: None, connection: None };
    let mut unfinished = Unfinished(broker, Some(&transaction));
    ack.acks = append(broker, &transaction, partitions).await.map_err(before_commit)?;
    match broker.transact(&transaction.id, decision(producer, true)).await {
        Ok(_) => {
            unfinished.1 = None;
            Ok(ack)
        }
        Err(_) => Err(Problem::new(
            Code::PublishUnknown,
            "the commit was not confirmed, so all messages may be stored, or none; a repeated request with the same `publisher` and \
             `sequence` learns the outcome",
        )),
    }
}

/// Returns the producer, or `None` if the sequence is already committed.
async fn begin(
    broker: &BrokerClient,
    id: &TransactionalId,
    sequence: Option<u64>,
) -> Result<Option<ProducerEpoch>, Problem> {
    let fresh = ProducerEpoch::first(rand::random());
    let answer = broker
        .transact(id, TransactionChange::Init { timeout_ms: TIMEOUT_MS, current: None, fresh, sequence })
        .await?;
    Ok(if let TransactionAnswer::Producer(producer) = answer { Some(producer) } else { None })
}

fn distribute(
    TopicMessages { topic, partitioner, messages }: TopicMessages,
    default: u16,
) -> Result<BTreeMap<u16, Vec<Record>>, Problem> {
    let mut partitions: BTreeMap<u16, Vec<Record>> = BTreeMap::new();
    for mut message in messages {
        let by_key = || message.record.key.as_ref().map(|key| partitioner.partition(key, topic.partitions));
        message.partition = message.partition.or_else(by_key);
        partitions
            .entry(message.choose(topic.partitions)?.unwrap_or(default))
            .or_default()
            .push(message.record);
    }
    Ok(partitions)
}

async fn append(
    broker: &BrokerClient,
    transaction: &TransactionRef,
    partitions: Vec<(Arc<Topic>, u16, Vec<Record>)>,
) -> Result<Vec<AtomicPart>, Problem> {
    let ProducerEpoch { number, epoch } = transaction.producer;
    let producer = BatchProducer { id: broker.caller.producer_id(number), epoch: epoch.into(), sequence: 0 };
    let bytes = partitions.iter().flat_map(|(.., records)| records).map(Record::encoded_bytes).sum();
    let encode = move || {
        let mut batches: Vec<(Arc<Topic>, u16, Batch)> = Vec::new();
        for (topic, partition, records) in partitions {
            batches.extend(
                split(producer, &records)?.into_iter().map(|batch| (Arc::clone(&topic), partition, batch)),
            );
        }
        Ok(batches)
    };
    let batches = run_blocking(bytes, encode).await?;
    // Before the first append, because `read_uncommitted` receives aborted messages.
    let meta = broker.handle.meta();
    batches.iter().try_for_each(|(topic, _, batch)| check_batch(broker, &meta, topic, batch))?;
    for (topic, partition, batch) in &batches {
        announce_strays(broker, topic, *partition, batch).await?;
    }
    let appender = OrderedAppender::new();
    let send = |(topic, partition, batch): (Arc<Topic>, u16, Batch)| {
        let appended = appender.append(broker, &topic, partition, batch, false, Some(transaction.clone()));
        async move {
            let ack = appended?.await?.ack;
            Ok(AtomicPart::new(topic.name.clone(), partition, ack.offset, ack.count))
        }
    };
    stream::iter(batches).map(send).buffered(CONCURRENCY).try_collect().await
}

/// Before the commit, a step with an unknown outcome is just a failure.
fn before_commit(problem: Problem, has_sequence: bool) -> Problem {
    match problem.code {
        Code::Fenced if has_sequence => Problem::new(
            Code::PublishUnknown,
            "this request took too long, or another one of the same publisher has begun, which may commit the sequence; a repeated \
             request learns the outcome",
        ),
        Code::PublishUnknown | Code::Timeout | Code::SequenceGap | Code::UnknownProducer | Code::Fenced => {
            Problem::new(
                Code::NoLeader,
                "a leader did not respond in time, and no message is committed; retry",
            )
            .retry_after_ms(RETRY_AFTER_MS)
        }
        _ => problem,
    }
}
