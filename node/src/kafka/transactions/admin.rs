//! Lists and describes transactions and producers, for `kafka-transactions.sh`.

use std::time::SystemTime;

use hcube_coordinator::topics::compile;
use hcube_core::ids::Slot;
use hcube_metadata::Topic;
use hcube_metadata::access::AccessAction;
use hcube_protocol::slot::{ProducerView, TransactionalIdState};
use kacrab_protocol::KafkaUuid;
use kacrab_protocol::generated::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kacrab_protocol::generated::describe_transactions_response::{
    TopicData, TransactionState as DescribedState,
};
use kacrab_protocol::generated::list_transactions_response::TransactionState as ListedState;
use kacrab_protocol::generated::{
    DescribeProducersRequestData, DescribeProducersResponseData, DescribeTransactionsRequestData,
    DescribeTransactionsResponseData, ErrorCode, ListTransactionsRequestData, ListTransactionsResponseData,
};

use super::code;
use crate::kafka::error::{self, KafkaError};
use crate::kafka::names::{TopicKey, existing_partition};
use crate::kafka::request::KafkaContext;
use crate::service::access::caller::since_1970_ms;
use crate::service::broker::BrokerClient;
use crate::service::limits::response_memory::PARTITION_BYTES;

/// Kafka's names of the states. The last two never occur here.
const STATES: [&str; 8] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "Empty",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

fn state_name(state: &TransactionalIdState) -> &'static str {
    let (names, outcome) = match &state.transaction {
        Some(transaction) => (&STATES[..3], transaction.commits),
        None => (&STATES[3..], state.last_outcome()),
    };
    names[outcome.map_or(0, |commits| if commits { 1 } else { 2 })]
}

/// Clients ask each broker, so a peer lists the slots that it leads.
pub(in crate::kafka) async fn list(
    context: KafkaContext,
    request: ListTransactionsRequestData,
) -> ListTransactionsResponseData {
    let view = context.broker.view();
    let is_listed = |slot: &Slot| {
        context.shared_address.is_some() || view.leader((*slot).into()) == Some(view.status.node)
    };
    let slots = (0..view.meta.slots).map(Slot).filter(is_listed).collect();
    let response = ListTransactionsResponseData::default();
    let pattern = request.transactional_id_pattern.as_ref().filter(|pattern| !pattern.is_empty());
    let Ok(pattern) = pattern.map(|pattern| compile(pattern.as_str())).transpose() else {
        return response.with_error_code(ErrorCode::InvalidRegularExpression.into());
    };
    let ids = match context.broker.list_transactional_ids(slots, true).await {
        Ok((ids, silent)) if silent.is_empty() => ids,
        Ok(_) => return response.with_error_code(ErrorCode::CoordinatorLoadInProgress.into()),
        Err(problem) => return response.with_error_code(code(&problem, false)),
    };
    let now_ms = since_1970_ms(SystemTime::now());
    let ListTransactionsRequestData { state_filters, producer_id_filters, duration_filter, .. } = request;
    let listed = ids.into_iter().filter_map(|(id, state)| {
        let (name, number) = (state_name(&state), state.producer().number.cast_signed());
        let age_ms = state.transaction.map_or(0, |transaction| now_ms.saturating_sub(transaction.began_ms));
        let is_wanted = (state_filters.is_empty()
            || state_filters.iter().any(|wanted| wanted.as_str() == name))
            && (producer_id_filters.is_empty() || producer_id_filters.contains(&number))
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(&id))
            && age_ms.cast_signed() > duration_filter;
        let listed = ListedState::default().with_transactional_id(id.into()).with_producer_id(number);
        is_wanted.then(|| listed.with_transaction_state(name.to_owned().into()))
    });
    let response = response.with_transaction_states(listed.collect());
    response.with_unknown_state_filters(
        state_filters.into_iter().filter(|name| !STATES.contains(&name.as_str())).collect(),
    )
}

pub(in crate::kafka) async fn describe(
    context: KafkaContext,
    request: DescribeTransactionsRequestData,
) -> DescribeTransactionsResponseData {
    let broker = &context.broker;
    let mut states = Vec::with_capacity(request.transactional_ids.len());
    for name in request.transactional_ids {
        let found = async {
            broker.memory.check()?;
            let state = broker.find_transactional_id(name.as_str()).await?;
            let open = state.as_ref().and_then(|state| state.transaction.as_ref());
            broker
                .memory
                .add(open.map_or(0, |open| PARTITION_BYTES * open.participants.len()))
                .map(|()| state)
        };
        let described = match found.await {
            Ok(Some(state)) => described(broker, &state),
            Ok(None) => DescribedState::default().with_error_code(ErrorCode::TransactionalIdNotFound.into()),
            Err(problem) => DescribedState::default().with_error_code(code(&problem, false)),
        };
        states.push(described.with_transactional_id(name));
    }
    DescribeTransactionsResponseData::default().with_transaction_states(states)
}

fn described(broker: &BrokerClient, state: &TransactionalIdState) -> DescribedState {
    let topics =
        state.transaction.iter().flat_map(|transaction| broker.visible_participants(transaction)).map(
            |(topic, partitions)| {
                TopicData::default()
                    .with_topic(topic.to_string().into())
                    .with_partitions(partitions.into_iter().map(Into::into).collect())
            },
        );
    DescribedState::default()
        .with_transaction_state(state_name(state).to_owned().into())
        .with_transaction_timeout_ms(state.timeout_ms.cast_signed())
        .with_transaction_start_time_ms(
            state.transaction.as_ref().map_or(-1, |transaction| transaction.began_ms.cast_signed()),
        )
        .with_producer_id(state.producer().number.cast_signed())
        .with_producer_epoch(state.producer().epoch.cast_signed())
        .with_topics(topics.collect())
}

pub(in crate::kafka) async fn describe_producers(
    context: KafkaContext,
    request: DescribeProducersRequestData,
) -> DescribeProducersResponseData {
    let broker = &context.broker;
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let found = TopicKey::new(topic.name.clone(), KafkaUuid::ZERO)
            .find(broker, AccessAction::DescribeProducers)
            .await;
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for index in topic.partition_indexes {
            let response = PartitionResponse::default().with_partition_index(index);
            partitions.push(match async { producers(broker, &*found.clone()?, index).await }.await {
                Ok(producers) => response.with_active_producers(producers),
                Err(refusal) => response
                    .with_error_code(refusal.code(error::read_code))
                    .with_error_message(refusal.message()),
            });
        }
        topics.push(TopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    DescribeProducersResponseData::default().with_topics(topics)
}

async fn producers(
    broker: &BrokerClient,
    topic: &Topic,
    index: i32,
) -> Result<Vec<ProducerState>, KafkaError> {
    broker.memory.check()?;
    let (open, producers) = broker.open_transactions(topic, existing_partition(topic, index)?, true).await?;
    broker.memory.add(2 * size_of::<ProducerState>() * producers.len())?;
    let described = producers.into_iter().map(|ProducerView { id, epoch, last }| {
        let records = open.iter().filter_map(|open| open.records).find(|records| records.producer == id);
        // The upper half of an ID belongs to the client's identity.
        let number = i64::try_from(id.0 % (1 << 63)).unwrap_or_default();
        ProducerState::default()
            .with_producer_id(number)
            .with_producer_epoch(epoch.cast_signed())
            .with_last_sequence(
                i32::try_from(last.sequence.wrapping_add(u64::from(last.records) - 1) % (1 << 31))
                    .unwrap_or_default(),
            )
            .with_last_timestamp(last.timestamp_ms.cast_signed())
            .with_coordinator_epoch(-1)
            .with_current_txn_start_offset(records.map_or(-1, |records| records.first.cast_signed()))
    });
    Ok(described.collect())
}
