//! Translates the requests of transactional producers, in the older protocol and in that of KIP-890.

pub(super) mod admin;
pub(super) mod per_connection;

use hcube_api::{Code, Problem};
use hcube_metadata::access::AccessAction;
use hcube_protocol::stamps::RequestLane;
use hcube_protocol::transaction::{
    Isolation, Participant, ProducerEpoch, StampedRequest, TransactionAnswer, TransactionChange,
};
use kacrab_protocol::generated::{
    AddOffsetsToTxnRequestData, AddOffsetsToTxnResponseData, AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequestData, AddPartitionsToTxnResponseData, AddPartitionsToTxnTopicResult,
    EndTxnRequestData, EndTxnResponseData, ErrorCode, InitProducerIdRequestData, InitProducerIdResponseData,
};
use kacrab_protocol::{KafkaString, KafkaUuid};

use super::names::{TopicKey, existing_partition};
use super::request::KafkaContext;
use super::{error, groups};
use crate::service::access::caller::PUBLISH;
use crate::service::broker::BrokerClient;
use crate::service::error::valid_stamp;

/// From these versions on, clients know the error `ProducerFenced`.
const INIT_FENCED_VERSION: i16 = 4;
const FENCED_VERSION: i16 = 2;
/// From this version on, the end of a transaction returns the next epoch.
const NEXT_EPOCH_VERSION: i16 = 5;

/// Which records a consumer with this `isolation_level` sees.
pub(super) fn isolation(broker: &BrokerClient, level: i8) -> Isolation {
    match level {
        _ if !broker.has_transactions() => Isolation::Visible,
        0 => Isolation::Uncommitted,
        _ => Isolation::Committed,
    }
}

/// Kafka reports a missing right on the ID first, then one on the group, and only then those on topics.
pub(super) fn check_rights(
    broker: &BrokerClient,
    id: &KafkaString,
    group: Option<&KafkaString>,
) -> Result<(), Problem> {
    let meta = broker.handle.meta();
    broker.caller.transactional_id(&meta, id.as_str(), AccessAction::Write)?;
    group.map_or(Ok(()), |group| {
        broker.caller.kafka_group(&meta, group.as_str(), AccessAction::Read).map(drop)
    })
}

/// The error code for a request to a coordinator. After `NotCoordinator`, all clients repeat it.
pub(super) fn code(problem: &Problem, knows_fenced: bool) -> i16 {
    let code = match problem.code {
        // The repeat must use the same connection.
        _ if valid_stamp(problem).is_some() => ErrorCode::ConcurrentTransactions,
        Code::Fenced if knows_fenced => ErrorCode::ProducerFenced,
        Code::Forbidden | Code::Unauthorized => ErrorCode::TransactionalIdAuthorizationFailed,
        Code::InvalidName => ErrorCode::InvalidRequest,
        Code::Timeout | Code::DiskFull | Code::UnknownTopic => ErrorCode::NotCoordinator,
        _ => return error::code_or(problem, ErrorCode::NotCoordinator),
    };
    code.into()
}

fn fresh() -> ProducerEpoch {
    ProducerEpoch::first(rand::random())
}

/// The producer ID and the epoch of a response.
fn numbers(answer: Option<&TransactionAnswer>) -> (i64, i16) {
    match answer {
        Some(TransactionAnswer::Producer(producer)) => {
            (producer.number.cast_signed(), producer.epoch.cast_signed())
        }
        _ => (-1, -1),
    }
}

pub(super) async fn init(
    KafkaContext { broker, service, transactions, .. }: &KafkaContext,
    id: &KafkaString,
    request: &InitProducerIdRequestData,
    version: i16,
) -> InitProducerIdResponseData {
    let allowed_ms = 1..=service.config.transaction_timeout_ms_max;
    let result = async {
        let timeout_ms =
            u32::try_from(request.transaction_timeout_ms).ok().filter(|ms| allowed_ms.contains(ms));
        let timeout_ms = timeout_ms.ok_or(i16::from(ErrorCode::InvalidTransactionTimeout))?;
        let refused = |problem| code(&problem, version >= INIT_FENCED_VERSION);
        let (id, current) = if request.producer_id >= 0 {
            let named = transactions.named(broker, id, (request.producer_id, request.producer_epoch), false);
            named.await.map(|named| (named.id, Some(named.producer)))
        } else {
            broker.take_over(id.as_str(), timeout_ms).await.map(|id| (id, None))
        }
        .map_err(refused)?;
        broker
            .transact(&id, TransactionChange::Init { timeout_ms, current, fresh: fresh(), sequence: None })
            .await
            .map_err(refused)
    };
    let result = result.await;
    let (number, epoch) = numbers(result.as_ref().ok());
    InitProducerIdResponseData::default()
        .with_error_code(result.err().unwrap_or(error::NONE))
        .with_producer_id(number)
        .with_producer_epoch(epoch)
}

/// Returns the error code.
async fn join(
    KafkaContext { broker, transactions, .. }: &KafkaContext,
    id: &KafkaString,
    producer: (i64, i16),
    mut participants: Vec<Participant>,
    version: i16,
) -> i16 {
    participants.sort_unstable();
    participants.dedup();
    let joined = async {
        let named = transactions.named(broker, id, producer, false).await?;
        match transactions.stamp(broker, &named, RequestLane::Changes, &participants) {
            Some(stamping) => {
                let result =
                    stamping.send_change(broker, &named, StampedRequest::Join(participants), version).await;
                transactions.note_join(named.producer, &result);
                result
            }
            None => {
                let change = TransactionChange::Join { producer: named.producer, participants };
                broker.transact(&named.id, change).await.map(drop)
            }
        }
    };
    joined.await.map_or_else(|problem| code(&problem, version >= FENCED_VERSION), |()| error::NONE)
}

/// Adds all partitions or none.
pub(super) async fn add_partitions(
    context: KafkaContext,
    request: AddPartitionsToTxnRequestData,
    version: i16,
) -> AddPartitionsToTxnResponseData {
    let broker = &context.broker;
    let allowed = check_rights(broker, &request.v3_and_below_transactional_id, None)
        .map_err(|problem| error::code(&problem));
    let mut found: Vec<Result<Participant, i16>> = Vec::new();
    for topic in &request.v3_and_below_topics {
        let named = TopicKey::new(topic.name.clone(), KafkaUuid::ZERO).find(broker, PUBLISH).await;
        found.extend(topic.partitions.iter().map(|index| {
            allowed?;
            let named = named.as_ref().map_err(|error| error.code(groups::offsets::topic_code))?;
            Ok(broker.participant(
                named,
                existing_partition(named, *index).map_err(|problem| error::code(&problem))?,
            ))
        }));
    }
    let producer = (request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
    let common = match found.iter().copied().collect() {
        Ok(all) => join(&context, &request.v3_and_below_transactional_id, producer, all, version).await,
        Err(_) => ErrorCode::OperationNotAttempted.into(),
    };
    let mut codes = found.into_iter().map(|found| found.err().unwrap_or(common));
    let topics = request.v3_and_below_topics.into_iter().map(|topic| {
        let results = topic.partitions.iter().zip(&mut codes).map(|(index, code)| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code)
        });
        AddPartitionsToTxnTopicResult::default()
            .with_results_by_partition(results.collect())
            .with_name(topic.name)
    });
    AddPartitionsToTxnResponseData::default().with_results_by_topic_v3_and_below(topics.collect())
}

pub(super) async fn add_offsets(
    context: KafkaContext,
    request: AddOffsetsToTxnRequestData,
    version: i16,
) -> AddOffsetsToTxnResponseData {
    let broker = &context.broker;
    if let Err(problem) = check_rights(broker, &request.transactional_id, None) {
        return AddOffsetsToTxnResponseData::default().with_error_code(error::code(&problem));
    }
    let participant = async {
        broker.group_participant(&broker.kafka_group(request.group_id.as_str(), AccessAction::Read)?).await
    };
    let code = match participant.await {
        Ok(participant) => {
            let producer = (request.producer_id, request.producer_epoch);
            join(&context, &request.transactional_id, producer, vec![participant], version).await
        }
        Err(problem) => groups::code(&problem.into()),
    };
    AddOffsetsToTxnResponseData::default().with_error_code(code)
}

pub(super) async fn end(
    context: KafkaContext,
    request: EndTxnRequestData,
    version: i16,
) -> EndTxnResponseData {
    let KafkaContext { broker, transactions, .. } = &context;
    let commits = request.committed;
    let has_next_epoch = version >= NEXT_EPOCH_VERSION;
    let ended = async {
        let producer = (request.producer_id, request.producer_epoch);
        let named = transactions.named(broker, &request.transactional_id, producer, has_next_epoch).await?;
        if let Some(stamping) = transactions.stamp(broker, &named, RequestLane::Changes, commits) {
            let result =
                stamping.send_change(broker, &named, StampedRequest::Decide { commits }, version).await;
            return transactions.end_result(named.producer, commits, result).map(|()| None);
        }
        let change = TransactionChange::Decide {
            producer: named.producer,
            commits,
            fresh: has_next_epoch.then(fresh),
        };
        broker.transact(&named.id, change).await.map(|answer| has_next_epoch.then_some(answer))
    };
    let result = ended.await;
    let (number, epoch) = numbers(result.as_ref().ok().and_then(Option::as_ref));
    let code = result.map_or_else(|problem| code(&problem, version >= FENCED_VERSION), |_| error::NONE);
    EndTxnResponseData::default()
        .with_error_code(if commits && has_next_epoch { transactions.commit_code(code) } else { code })
        .with_producer_id(number)
        .with_producer_epoch(epoch)
}
