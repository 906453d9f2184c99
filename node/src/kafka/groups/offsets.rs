//! Commits the offsets of consumer groups, and returns them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hcube_api::{Code, Problem};
use hcube_coordinator::entry::Commit;
use hcube_coordinator::error::GroupError;
use hcube_coordinator::request::{GroupRequest, GroupResponse, MemberRef};
use hcube_core::feature;
use hcube_core::ids::TopicId;
use hcube_metadata::Topic;
use hcube_metadata::access::AccessAction;
use kacrab_protocol::generated::{
    ErrorCode, OffsetCommitRequestData, OffsetCommitResponseData, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic, OffsetDeleteRequestData, OffsetDeleteResponseData,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic, OffsetFetchRequestData,
    OffsetFetchRequestTopics, OffsetFetchResponseData, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kacrab_protocol::{KafkaString, KafkaUuid};

use super::{call, code, failure, member};
use crate::kafka::error::{self, KafkaError};
use crate::kafka::names::{TopicKey, existing_partition, uuid};
use crate::kafka::request::KafkaContext;
use crate::service::access::caller::SUBSCRIBE;
use crate::service::kafka_groups::{CoordinatorError, METADATA_BYTES_MAX, new_commit};

/// From this version on, a request for committed offsets names several groups.
const GROUPS_VERSION: i16 = 8;

pub(in crate::kafka) async fn commit(
    context: KafkaContext,
    request: OffsetCommitRequestData,
) -> OffsetCommitResponseData {
    let mut commits = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let key = TopicKey::new(topic.name, topic.topic_id);
        let found = key.find(&context.broker, SUBSCRIBE).await.map_err(|error| error.code(topic_code));
        let partitions = topic.partitions.iter().map(|partition| {
            let commit = found.clone().and_then(|topic| {
                commit_of(
                    &context,
                    &topic,
                    partition.partition_index,
                    partition.committed_offset,
                    partition.committed_metadata.as_ref(),
                )
            });
            let code = commit.map(|commit| commits.push(commit)).err().unwrap_or(error::NONE);
            OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code)
        });
        let response = OffsetCommitResponseTopic::default().with_partitions(partitions.collect());
        topics.push(response.with_name(key.text).with_topic_id(key.id));
    }
    let sender =
        member(&request.member_id, request.group_instance_id.as_ref(), request.generation_id_or_member_epoch);
    if let Err(error) = call(&context, &request.group_id, sender, GroupRequest::Commit(commits)).await {
        let is_full = matches!(error, CoordinatorError::Group(GroupError::MemoryFull));
        let code = if is_full { ErrorCode::PolicyViolation.into() } else { code(&error) };
        topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
            .for_each(|partition| partition.error_code = code);
    }
    OffsetCommitResponseData::default().with_topics(topics)
}

pub(super) fn commit_of(
    context: &KafkaContext,
    topic: &Topic,
    index: i32,
    offset: i64,
    metadata: Option<&KafkaString>,
) -> Result<(TopicId, u16, Commit), i16> {
    let partition = existing_partition(topic, index).map_err(|problem| error::code(&problem))?;
    let metadata = metadata.map(ToString::to_string).unwrap_or_default();
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(ErrorCode::OffsetMetadataTooLarge.into());
    }
    if offset < 0 && context.broker.handle.meta().feature_level < feature::KAFKA_COORDINATOR {
        return Err(ErrorCode::OffsetOutOfRange.into());
    }
    Ok((topic.id, partition, new_commit(topic, offset, metadata)))
}

/// Deletes committed offsets of partitions that no consumer of the group reads.
pub(in crate::kafka) async fn delete(
    context: KafkaContext,
    request: OffsetDeleteRequestData,
) -> OffsetDeleteResponseData {
    let mut found = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let named = TopicKey::new(topic.name.clone(), KafkaUuid::ZERO).find(&context.broker, SUBSCRIBE).await;
        found.extend(topic.partitions.iter().map(|partition| {
            let named = named.as_ref().map_err(|error| error.code(topic_code))?;
            let partition = existing_partition(named, partition.partition_index);
            Ok((named.id, partition.map_err(|problem| error::code(&problem))?))
        }));
    }
    let delete = GroupRequest::DeleteOffsets(found.iter().flatten().copied().collect());
    let subscribed = match call(&context, &request.group_id, MemberRef::default(), delete).await {
        Ok(GroupResponse::Subscribed(topics)) => topics,
        other => return OffsetDeleteResponseData::default().with_error_code(code(&failure(other))),
    };
    let mut codes = found.into_iter().map(|found| match found {
        Ok((topic, _)) if subscribed.contains(&topic) => ErrorCode::GroupSubscribedToTopic.into(),
        found => found.err().unwrap_or(error::NONE),
    });
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut codes).map(|(partition, code)| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code)
        });
        OffsetDeleteResponseTopic::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    OffsetDeleteResponseData::default().with_topics(topics.collect())
}

/// The committed offsets of some partitions. `None` stands for all.
type Wanted = Option<Vec<(TopicKey, Vec<i32>)>>;

struct FetchedTopic {
    key: TopicKey,
    partitions: Vec<(i32, Result<Option<Commit>, i16>)>,
}

pub(in crate::kafka) async fn fetch(
    context: KafkaContext,
    request: OffsetFetchRequestData,
    version: i16,
) -> OffsetFetchResponseData {
    if version < GROUPS_VERSION {
        let topics: Wanted = request.topics.map(|topics| {
            let key = |name| TopicKey::new(name, KafkaUuid::ZERO);
            topics.into_iter().map(|topic| (key(topic.name), topic.partition_indexes)).collect()
        });
        return match fetch_group(
            &context,
            &request.group_id,
            MemberRef::default(),
            topics.clone(),
            request.require_stable,
        )
        .await
        {
            Ok(topics) => OffsetFetchResponseData::default()
                .with_topics(topics.into_iter().map(topic_before_v8).collect()),
            // The first version only has error codes for partitions.
            Err(code) if version < 2 => {
                let refused = topics.into_iter().flatten().map(|(key, partitions)| {
                    let partitions = partitions.into_iter().map(|index| (index, Err(code))).collect();
                    topic_before_v8(FetchedTopic { key, partitions })
                });
                OffsetFetchResponseData::default().with_topics(refused.collect())
            }
            Err(code) => OffsetFetchResponseData::default().with_error_code(code),
        };
    }
    let mut groups = Vec::with_capacity(request.groups.len());
    for group in request.groups {
        let key = |topic: &OffsetFetchRequestTopics| TopicKey::new(topic.name.clone(), topic.topic_id);
        let wanted = group
            .topics
            .map(|topics| topics.into_iter().map(|topic| (key(&topic), topic.partition_indexes)).collect());
        let response = OffsetFetchResponseGroup::default();
        let sender = group.member_id.map(|id| member(&id, None, group.member_epoch)).unwrap_or_default();
        let response =
            match fetch_group(&context, &group.group_id, sender, wanted, request.require_stable).await {
                Ok(topics) => response.with_topics(topics.into_iter().map(topic_since_v8).collect()),
                Err(code) => response.with_error_code(code),
            };
        groups.push(response.with_group_id(group.group_id));
    }
    OffsetFetchResponseData::default().with_groups(groups)
}

async fn fetch_group(
    context: &KafkaContext,
    group: &KafkaString,
    sender: MemberRef,
    wanted: Wanted,
    requires_stable: bool,
) -> Result<Vec<FetchedTopic>, i16> {
    let broker = &context.broker;
    // First, so that a transaction that ends meanwhile is either unstable or among the offsets.
    let unstable = match broker.kafka_group(group.as_str(), AccessAction::Describe) {
        Ok(id) if requires_stable => {
            broker.unstable_partitions(&id).await.map_err(|problem| code(&problem.into()))?
        }
        _ => BTreeSet::new(),
    };
    let mut topics = fetch_committed(context, group, sender, wanted).await?;
    for topic in topics.iter_mut().filter(|_| !unstable.is_empty()) {
        let Ok(found) = topic.key.find(broker, AccessAction::DescribeOffsets).await else { continue };
        let is_unstable =
            |index: i32| u16::try_from(index).is_ok_and(|index| unstable.contains(&(found.id, index)));
        for (_, commit) in
            topic.partitions.iter_mut().filter(|(index, commit)| commit.is_ok() && is_unstable(*index))
        {
            *commit = Err(ErrorCode::UnstableOffsetCommit.into());
        }
    }
    Ok(topics)
}

async fn fetch_committed(
    context: &KafkaContext,
    group: &KafkaString,
    sender: MemberRef,
    wanted: Wanted,
) -> Result<Vec<FetchedTopic>, i16> {
    let broker = &context.broker;
    let named = broker.kafka_group(group.as_str(), AccessAction::Describe);
    let action =
        named.as_ref().map_or(AccessAction::DescribeOffsets, |group| broker.caller.offsets_action(group));
    let mut found: Vec<Result<Arc<Topic>, KafkaError>> = Vec::new();
    for (key, _) in wanted.iter().flatten() {
        found.push(key.find(broker, action).await);
    }
    let request = GroupRequest::Offsets(
        wanted.is_some().then(|| found.iter().flatten().map(|topic| topic.id).collect()),
    );
    let mut result = call(context, group, sender, request.clone()).await;
    // A group of the client comes first, if its name looks like `NAMESPACE/GROUP`.
    if let Some(watched) = broker.caller.watched_group(&broker.handle.meta(), group.as_str())
        && (named.is_err() || matches!(result, Ok(GroupResponse::Offsets(None))))
    {
        let call = broker.group_call(watched, MemberRef::default(), request);
        result = broker.coordinate(&call).await.map(|(response, _)| response);
    }
    let mut commits: BTreeMap<TopicId, BTreeMap<i32, Commit>> = BTreeMap::new();
    let Ok(GroupResponse::Offsets(offsets)) = result else { return Err(code(&failure(result))) };
    for (topic, partition, commit) in offsets.into_iter().flatten() {
        commits.entry(topic).or_default().insert(partition.into(), commit);
    }
    let Some(wanted) = wanted else { return Ok(all_topics(context, action, commits)) };
    let topics = wanted.into_iter().zip(found).map(|((key, partitions), topic)| {
        let commit = |index| match &topic {
            Ok(topic) => Ok(commits.get(&topic.id).and_then(|commits| commits.get(&index)).cloned()),
            // Consumers may start before their topic exists.
            Err(KafkaError::Service(problem)) if problem.code == Code::UnknownTopic => Ok(None),
            Err(error) => Err(error.code(topic_code)),
        };
        FetchedTopic { key, partitions: partitions.into_iter().map(|index| (index, commit(index))).collect() }
    });
    Ok(topics.collect())
}

/// The error code of a problem with a topic.
pub(in crate::kafka) fn topic_code(problem: &Problem) -> i16 {
    error::code_or(problem, ErrorCode::CoordinatorLoadInProgress)
}

/// The offsets in the topics that exist, and that the client may read.
fn all_topics(
    context: &KafkaContext,
    action: AccessAction,
    commits: BTreeMap<TopicId, BTreeMap<i32, Commit>>,
) -> Vec<FetchedTopic> {
    let meta = context.broker.handle.meta();
    let fetched = commits.into_iter().filter_map(|(id, commits)| {
        let name = &meta.topic_by_id(id)?.name;
        context.broker.caller.check(&meta, action, name).ok()?;
        let partitions =
            commits.into_iter().map(|(partition, commit)| (partition, Ok(Some(commit)))).collect();
        Some(FetchedTopic { key: TopicKey::new(name.to_string().into(), uuid(id)), partitions })
    });
    fetched.collect()
}

/// Offset, text and error code of a partition in a response. The offset -1 means that there is no commit.
fn values(commit: Result<Option<Commit>, i16>) -> (i64, Option<KafkaString>, i16) {
    match commit {
        Ok(Some(commit)) => (commit.offset, Some(commit.metadata.into()), error::NONE),
        Ok(None) => (-1, Some(KafkaString::default()), error::NONE),
        Err(code) => (-1, Some(KafkaString::default()), code),
    }
}

fn topic_before_v8(topic: FetchedTopic) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|(index, commit)| {
        let (offset, metadata, code) = values(commit);
        OffsetFetchResponsePartition::default()
            .with_partition_index(index)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(-1)
            .with_metadata(metadata)
            .with_error_code(code)
    });
    OffsetFetchResponseTopic::default().with_name(topic.key.text).with_partitions(partitions.collect())
}

fn topic_since_v8(topic: FetchedTopic) -> OffsetFetchResponseTopics {
    let partitions = topic.partitions.into_iter().map(|(index, commit)| {
        let (offset, metadata, code) = values(commit);
        OffsetFetchResponsePartitions::default()
            .with_partition_index(index)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(-1)
            .with_metadata(metadata)
            .with_error_code(code)
    });
    OffsetFetchResponseTopics::default()
        .with_name(topic.key.text)
        .with_topic_id(topic.key.id)
        .with_partitions(partitions.collect())
}
