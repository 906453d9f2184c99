//! Commits the offsets of a group as part of a transaction.

use std::collections::BTreeSet;

use hcube_coordinator::entry::Commit;
use hcube_coordinator::error::GroupError;
use hcube_coordinator::request::GroupRequest;
use hcube_core::ids::TopicId;
use hcube_metadata::access::AccessAction;
use hcube_protocol::stamps::RequestLane;
use hcube_protocol::transaction::StampedRequest;
use kacrab_protocol::KafkaUuid;
use kacrab_protocol::generated::{
    ErrorCode, TxnOffsetCommitRequestData, TxnOffsetCommitResponseData, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};

use super::offsets::{commit_of, topic_code};
use super::{call, code, member};
use crate::kafka::names::TopicKey;
use crate::kafka::request::KafkaContext;
use crate::kafka::{error, transactions};
use crate::service::access::caller::SUBSCRIBE;
use crate::service::error::valid_stamp;
use crate::service::kafka_groups::CoordinatorError;

/// From this version on, the request adds its group to the transaction.
const JOINS_VERSION: i16 = 5;

pub(in crate::kafka) async fn commit(
    context: KafkaContext,
    request: TxnOffsetCommitRequestData,
    version: i16,
) -> TxnOffsetCommitResponseData {
    let allowed =
        transactions::check_rights(&context.broker, &request.transactional_id, Some(&request.group_id));
    let allowed = allowed.map_err(|problem| error::code(&problem));
    let mut commits = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let key = TopicKey::new(topic.name.clone(), KafkaUuid::ZERO);
        let found = key.find(&context.broker, SUBSCRIBE).await.map_err(|error| error.code(topic_code));
        let partitions = topic.partitions.iter().map(|wanted| {
            let (index, metadata) = (wanted.partition_index, wanted.committed_metadata.as_ref());
            let commit = allowed
                .and(found.clone())
                .and_then(|topic| commit_of(&context, &topic, index, wanted.committed_offset, metadata));
            let code = commit.map(|commit| commits.push(commit)).err().unwrap_or(error::NONE);
            TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code)
        });
        topics.push(
            TxnOffsetCommitResponseTopic::default().with_partitions(partitions.collect()).with_name(key.text),
        );
    }
    if !commits.is_empty()
        && let Err(code) = hold(&context, &request, commits, version).await
    {
        let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions
            .filter(|partition| partition.error_code == error::NONE)
            .for_each(|partition| partition.error_code = code);
    }
    TxnOffsetCommitResponseData::default().with_topics(topics)
}

/// The member is checked again after the offsets are held. If it still belongs to the group then, its successor will wait for them.
async fn hold(
    context: &KafkaContext,
    request: &TxnOffsetCommitRequestData,
    commits: Vec<(TopicId, u16, Commit)>,
    version: i16,
) -> Result<(), i16> {
    let broker = &context.broker;
    let sender = member(&request.member_id, request.group_instance_id.as_ref(), request.generation_id);
    let check = GroupRequest::CheckCommit(commits.clone());
    let check = || async {
        call(context, &request.group_id, sender.clone(), check.clone()).await.map(drop).map_err(member_code)
    };
    check().await?;
    let held = async {
        let (connection, id) = (&context.transactions, &request.transactional_id);
        let producer = (request.producer_id, request.producer_epoch);
        let mut transaction = connection.named(broker, id, producer, version >= JOINS_VERSION).await?;
        let group = broker.kafka_group(request.group_id.as_str(), AccessAction::Read)?;
        let offsets: BTreeSet<_> =
            commits.iter().map(|(topic, partition, commit)| (*topic, *partition, commit.offset)).collect();
        if let Some(stamping) = connection.stamp(broker, &transaction, RequestLane::Offsets, offsets) {
            let request = StampedRequest::Offsets(broker.group_participant(&group).await?);
            transaction.stamp = stamping.send(broker, &transaction, request).await?;
        }
        broker.hold_offsets(&group, commits, transaction).await
    };
    held.await.map_err(|problem| match valid_stamp(&problem) {
        Some(_) if context.transactions.may_not_repeat(version) => ErrorCode::UnknownTopicOrPartition.into(),
        // Not all clients repeat this request after the code of the others.
        Some(_) => ErrorCode::CoordinatorLoadInProgress.into(),
        None => transactions::code(&problem, false),
    })?;
    check().await
}

/// Producers only know the errors of the classic protocol.
fn member_code(error: CoordinatorError) -> i16 {
    match error {
        CoordinatorError::Group(GroupError::StaleEpoch | GroupError::FencedEpoch) => {
            ErrorCode::IllegalGeneration.into()
        }
        CoordinatorError::Group(GroupError::MemoryFull) => ErrorCode::PolicyViolation.into(),
        error => code(&error),
    }
}
