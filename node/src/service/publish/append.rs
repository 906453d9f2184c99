//! Appends messages to the log of a topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use futures_util::StreamExt as _;
use hcube_api::messages::{
    BatchAck, FailedPart, ParsedMessage, PublishAck, PublishRequest, unknown_partition,
};
use hcube_api::{Code, Problem};
use hcube_core::feature;
use hcube_core::ids::{ProducerId, Vertex};
use hcube_core::limits::{BATCH_BYTES_MAX, OLD_HEADERS_MAX};
use hcube_core::record::{Batch, BatchProducer, HEADER_BYTES, Record};
use hcube_core::topic::Name;
use hcube_metadata::{Meta, Topic, TypedSettings};
use hcube_protocol::request::{TransactionalPublish, answer};
use hcube_protocol::transaction::TransactionRef;
use hcube_protocol::{ConnectionId, PublishConnection, Request};

use super::key_layout::announce_strays;
use crate::service::access::caller::PUBLISH;
use crate::service::broker::{BrokerClient, BrokerReply, topic_ref};
use crate::service::error::{RequestKind, needs_level};
use crate::service::limits::blocking::run_blocking;

/// Partitions that one request appends to concurrently.
const CONCURRENCY: usize = 64;

/// Chooses the partition of messages without a key: the next one for each publish.
#[derive(Debug, Default)]
pub(crate) struct RoundRobin(AtomicU16);

impl RoundRobin {
    pub fn next(&self, partitions: u16) -> u16 {
        self.0.fetch_add(1, Ordering::Relaxed) % partitions.max(1)
    }
}

/// A committed batch.
#[derive(Debug)]
pub(crate) struct Appended {
    pub ack: PublishAck,
    pub replicas: u8,
    /// Number of partitions of the topic.
    pub partitions: u16,
    pub path: Vec<Vertex>,
}

/// The batches of one request, which are all committed.
#[derive(Debug)]
pub(crate) struct AppendedBatches {
    pub ack: BatchAck,
    pub first: Option<Appended>,
}

/// Appends the batches of a connection that has several of them in flight. Those of a partition keep their order.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OrderedAppender(ConnectionId);

impl OrderedAppender {
    pub fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(ConnectionId(NEXT.fetch_add(1, Ordering::Relaxed)))
    }

    /// Gives a batch its place in the order, and returns a future for its outcome. Unlike [`append_batch`], it is not repeated
    /// if its topic was created again, because later batches could overtake it then. Call [`announce_strays`] first.
    ///
    /// # Errors
    /// `unknown-partition`, `forbidden`; those of the leader.
    pub fn append(
        self,
        broker: &BrokerClient,
        topic: &Topic,
        partition: u16,
        batch: Batch,
        may_begin_anywhere: bool,
        transaction: Option<TransactionRef>,
    ) -> Result<impl Future<Output = Result<Appended, Problem>> + use<>, Problem> {
        check_partition(topic, partition)?;
        let connection = PublishConnection { id: self.0, may_begin_anywhere };
        send(broker, topic, PartitionBatch { partition, batch }, Some(connection), transaction)
    }
}

/// Finds a topic to publish to, with its settings. If it lacks the partition, it is looked up again at the metadata leader.
///
/// # Errors
/// Those of [`BrokerClient::topic`].
pub(crate) async fn publish_target(
    broker: &BrokerClient,
    name: &Name,
    last_partition: u16,
) -> Result<(Arc<Topic>, TypedSettings), Problem> {
    let mut topic = broker.topic(name, PUBLISH).await?;
    if last_partition >= topic.partitions {
        topic = broker.fetch_topic(name, PUBLISH).await.unwrap_or(topic);
    }
    let mut meta = broker.handle.meta();
    if meta.topics_version() < topic.version {
        broker.wait_applied(|meta| meta.topics_version() >= topic.version).await;
        meta = broker.handle.meta();
    }
    let settings = meta.typed_settings(topic.id);
    Ok((topic, settings))
}

/// Appends a batch that the client has encoded.
///
/// # Errors
/// `unknown-topic`, `unknown-partition`, `forbidden`; those of the leader.
pub(crate) async fn append_batch(
    broker: &BrokerClient,
    topic: &Name,
    partition: u16,
    batch: &Batch,
) -> Result<Appended, Problem> {
    if batch.is_kafka() && broker.handle.meta().feature_level < feature::LARGE_BATCHES {
        return Err(Problem::new(
            Code::InvalidBatch,
            needs_level("a batch with times", feature::LARGE_BATCHES).detail,
        ));
    }
    let append = |topic: Arc<Topic>| async move {
        check_partition(&topic, partition)?;
        commit(broker, &topic, &PartitionBatch { partition, batch: batch.clone() }).await
    };
    broker.with_topic(topic, PUBLISH, append).await
}

/// Appends the message of a request with a single one.
///
/// # Errors
/// Those of [`append_batch`]; `invalid-argument` for an idempotent request without a partition.
pub(crate) async fn append_message(
    broker: &BrokerClient,
    topic: &Name,
    request: &PublishRequest,
    message: &[ParsedMessage],
    round_robin: &RoundRobin,
) -> Result<Appended, Problem> {
    let append = |topic: Arc<Topic>| async move {
        let default = round_robin.next(topic.partitions);
        let parts = build_batches(broker, &topic, request, message, default).await?;
        let Some([part]) = parts.first().map(|batches| &batches[..]) else {
            return Err(Problem::new(Code::Internal, "one message has several batches"));
        };
        commit(broker, &topic, part).await
    };
    broker.with_topic(topic, PUBLISH, append).await
}

/// Appends the messages of a request to their partitions.
///
/// # Errors
/// Those of [`append_message`]. If some messages were appended, the problem has a [`BatchAck`].
pub(crate) async fn append_messages(
    broker: &BrokerClient,
    topic: &Name,
    request: &PublishRequest,
    messages: &[ParsedMessage],
    round_robin: &RoundRobin,
) -> Result<AppendedBatches, Problem> {
    let append = |topic: Arc<Topic>| async move {
        let default = round_robin.next(topic.partitions);
        let parts = build_batches(broker, &topic, request, messages, default).await?;
        let uses_default = messages.iter().any(|one| one.partition.is_none() && one.record.key.is_none());
        let default = uses_default.then_some(default);
        append_all(broker, &topic, &parts, default).await
    };
    broker.with_topic(topic, PUBLISH, append).await
}

fn check_partition(topic: &Topic, partition: u16) -> Result<(), Problem> {
    if partition < topic.partitions { Ok(()) } else { Err(unknown_partition(partition, topic.partitions)) }
}

fn request_kind(producer: ProducerId) -> RequestKind {
    if producer == ProducerId::NONE { RequestKind::Publish } else { RequestKind::IdempotentPublish }
}

#[derive(Clone)]
struct PartitionBatch {
    partition: u16,
    batch: Batch,
}

/// Encodes the messages of each partition.
async fn build_batches(
    broker: &BrokerClient,
    topic: &Topic,
    request: &PublishRequest,
    messages: &[ParsedMessage],
    default: u16,
) -> Result<Vec<Vec<PartitionBatch>>, Problem> {
    if let Some(partition) = request.partition {
        check_partition(topic, partition)?;
    }
    let bytes = messages.iter().map(|message| message.record.encoded_bytes()).sum();
    let (request, mut messages, partitions) = (request.clone(), messages.to_vec(), topic.partitions);
    let partitioner = broker.handle.meta().typed_settings(topic.id).partitioner;
    let build = move || {
        for message in messages.iter_mut().filter(|message| message.partition.is_none()) {
            message.partition = message.record.key.as_ref().map(|key| partitioner.partition(key, partitions));
        }
        let by_partition: BTreeMap<u16, _> = request.distribute(messages, partitions, default)?;
        let build = |(partition, records): (u16, Vec<Record>)| {
            let batches = split(request.producer, &records)?.into_iter();
            Ok::<Vec<_>, Problem>(batches.map(|batch| PartitionBatch { partition, batch }).collect())
        };
        by_partition.into_iter().map(build).collect()
    };
    run_blocking(bytes, build).await
}

/// Encodes records in as few batches as possible. The same records always result in the same batches, so that a repeated
/// request of a producer is recognized.
pub(crate) fn split(mut producer: BatchProducer, mut records: &[Record]) -> Result<Vec<Batch>, Problem> {
    let mut batches = Vec::new();
    while !records.is_empty() {
        let mut bytes = HEADER_BYTES;
        let fitting = records.iter().take_while(|record| {
            bytes += record.encoded_bytes();
            bytes <= BATCH_BYTES_MAX
        });
        let (batch, rest) = records.split_at(fitting.count().max(1));
        batches.push(Batch::build(producer, batch)?);
        if producer.id != ProducerId::NONE {
            producer.sequence = producer.sequence.wrapping_add(batch.len() as u64);
        }
        records = rest;
    }
    Ok(batches)
}

/// Sends a batch to its leader, and waits until it is committed.
async fn commit(broker: &BrokerClient, topic: &Topic, part: &PartitionBatch) -> Result<Appended, Problem> {
    announce_strays(broker, topic, part.partition, &part.batch).await?;
    send(broker, topic, part.clone(), None, None)?.await
}

/// Sends a batch to its leader. The future ends when it is committed.
fn send(
    broker: &BrokerClient,
    topic: &Topic,
    PartitionBatch { partition, batch }: PartitionBatch,
    connection: Option<PublishConnection>,
    transaction: Option<TransactionRef>,
) -> Result<impl Future<Output = Result<Appended, Problem>> + use<>, Problem> {
    let (producer, meta) = (batch.producer().id, broker.handle.meta());
    check_batch(broker, &meta, topic, &batch)?;
    let request = match transaction {
        None => Request::Publish { topic: topic_ref(topic), partition, batch },
        Some(transaction) => {
            let publish = TransactionalPublish {
                topic: topic_ref(topic),
                partition,
                batch,
                transaction,
                is_held: false,
            };
            Request::PublishInTransaction(Box::new(publish))
        }
    };
    let shard = request.shard(&meta);
    let reply = broker.handle.send(request, broker.timeout_ms, connection);
    let (broker, partitions) = (broker.clone(), topic.partitions);
    Ok(async move {
        let BrokerReply { answer, path } = broker.translate(reply.await, request_kind(producer), shard)?;
        let answer::Published { base_offset, records, timestamp_ms, duplicate, replicas } = answer;
        let ack = PublishAck { partition, offset: base_offset, count: records, timestamp_ms, duplicate };
        let replicas = u8::try_from(replicas).unwrap_or(u8::MAX);
        Ok(Appended { ack, replicas, partitions, path })
    })
}

/// Refuses a batch that the client may not append to this topic.
pub(crate) fn check_batch(
    broker: &BrokerClient,
    meta: &Meta,
    topic: &Topic,
    batch: &Batch,
) -> Result<(), Problem> {
    broker.caller.check_producer(batch.producer().id)?;
    if meta.feature_level < feature::LARGE_BATCHES {
        check_for_old_peers(batch)?;
    }
    if !batch.is_kafka() && meta.may_have_holes(topic.id) {
        check_keys(topic, &meta.typed_settings(topic.id), batch)?;
    }
    Ok(())
}

/// In a compacted topic, refuses messages without a key, which could never be replaced.
fn check_keys(topic: &Topic, settings: &TypedSettings, batch: &Batch) -> Result<(), Problem> {
    let mut lacks_key = false;
    batch.each_key(|_, record| lacks_key |= record.key.is_none())?;
    if settings.is_compacted && lacks_key {
        return Err(Problem::invalid(format!(
            "topic {} is compacted, so each message needs a key",
            topic.name
        )));
    }
    Ok(())
}

/// Refuses a batch that peers of older versions cannot read. The headers of Kafka's batches are checked with their records.
fn check_for_old_peers(batch: &Batch) -> Result<(), Problem> {
    if batch.is_large() {
        let detail = needs_level("a batch above 4 MiB or 65,536 messages", feature::LARGE_BATCHES).detail;
        return Err(Problem::new(Code::BatchTooLarge, detail));
    }
    let has_many = |record: Record| record.headers.len() > OLD_HEADERS_MAX;
    if !batch.is_kafka() && batch.check_records()?.has_headers && batch.each_record().flatten().any(has_many)
    {
        return Err(needs_level("a message with more than 64 headers", feature::LARGE_BATCHES));
    }
    Ok(())
}

/// Appends the batches of a partition in order. Stops at the first problem, because later messages must not come before earlier
/// ones.
async fn append_partition(
    broker: &BrokerClient,
    topic: &Topic,
    batches: &[PartitionBatch],
) -> (Vec<Appended>, Option<Problem>) {
    let mut appended = Vec::new();
    for batch in batches {
        match commit(broker, topic, batch).await {
            Ok(one) => appended.push(one),
            Err(problem) => return (appended, Some(problem)),
        }
    }
    (appended, None)
}

/// Appends the batches of all partitions, and reports the outcome of each.
async fn append_all(
    broker: &BrokerClient,
    topic: &Topic,
    parts: &[Vec<PartitionBatch>],
    default_partition: Option<u16>,
) -> Result<AppendedBatches, Problem> {
    let appends: Vec<_> = parts.iter().map(|batches| append_partition(broker, topic, batches)).collect();
    let results: Vec<_> = futures_util::stream::iter(appends).buffered(CONCURRENCY).collect().await;
    let mut body = BatchAck { default_partition, ..BatchAck::default() };
    let mut first = None;
    let mut problems = Vec::new();
    for (batches, (appended, problem)) in parts.iter().zip(results) {
        let missing = &batches[appended.len()..];
        body.acks.extend(appended.iter().map(|appended| appended.ack));
        first = first.or_else(|| appended.into_iter().next());
        if let (Some(problem), Some(PartitionBatch { partition, .. })) = (problem, missing.first()) {
            let count = missing.iter().map(|part| part.batch.records_count()).sum();
            let (partition, code, detail) = (*partition, problem.code, problem.detail.to_string());
            body.failed.push(FailedPart { partition, count, code, detail });
            problems.push(problem);
        }
    }
    // An unknown outcome takes precedence over failures that had no effect.
    let worst = problems.iter().position(|problem| problem.code == Code::PublishUnknown).unwrap_or(0);
    if worst < problems.len() {
        let worst = problems.swap_remove(worst);
        // If all parts failed with the same code, the problem is returned without the parts. For `unknown-topic` the
        // publish is then repeated with the topic's current ID.
        let is_uniform = body.acks.is_empty() && body.failed.iter().all(|part| part.code == worst.code);
        return Err(if is_uniform { worst } else { body.into_problem(worst) });
    }
    Ok(AppendedBatches { ack: body, first })
}

#[cfg(test)]
mod tests {
    use hcube_core::limits::{DEDUPLICATION_BATCHES, MESSAGE_BYTES_DEFAULT};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]
        #[test]
        fn large_requests_are_split_in_order(
            sizes in prop::collection::vec(0..MESSAGE_BYTES_DEFAULT, 1..30), id in 0..2u128, sequence in 0..9u64,
        ) {
            let id = ProducerId(id);
            let producer = BatchProducer { id, epoch: 1, sequence };
            // As many as a request may have.
            let mut bytes = 0;
            let sizes = sizes.into_iter().take_while(|size| { bytes += size; bytes <= 2 * BATCH_BYTES_MAX });
            let records: Vec<Record> =
                sizes.map(|size| Record { value: vec![0; size].into(), ..Record::default() }).collect();
            let batches = split(producer, &records).unwrap();
            prop_assert!(batches.len() <= DEDUPLICATION_BATCHES, "a repeated request would not be recognized");
            let mut next = sequence;
            for batch in &batches {
                prop_assert_eq!(batch.producer().sequence, next);
                next += if id == ProducerId::NONE { 0 } else { u64::from(batch.records_count()) };
            }
            let read: Vec<Record> = batches.iter().flat_map(|batch| batch.records().unwrap()).collect();
            prop_assert!(read == records);
        }
    }
}
