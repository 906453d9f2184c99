//! Commits the offsets of consumer groups, and returns them.

use hcube_api::{Code, Problem};
use hcube_core::ids::TopicId;
use hcube_core::meta::Topic;
use hcube_core::topic::Name;
use kacrab_protocol::generated::{
    ErrorCode, OffsetCommitRequestData, OffsetCommitRequestPartition, OffsetCommitResponseData,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic, OffsetDeleteRequestData,
    OffsetDeleteResponseData, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
    OffsetFetchRequestData, OffsetFetchRequestTopics, OffsetFetchResponseData, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kacrab_protocol::{KafkaString, KafkaUuid};
use tokio::time::Instant;

use super::error;
use super::group_state::{Committer, GroupState};
use super::groups::{code, find, find_watched};
use super::names::{TopicKey, existing_partition, parse_name, partition_number, uuid};
use super::request::KafkaContext;
use super::stored_group::{Commit, GroupEntry, StoredGroup};
use crate::service::caller::SUBSCRIBE;

/// Bytes of the text beside an offset. Kafka Streams keeps its time there.
pub(super) const METADATA_BYTES_MAX: usize = 4096;
/// Offsets of a group.
const COMMITS_MAX: usize = 100_000;

/// From this version on, a request for committed offsets names several groups.
pub(super) const GROUPS_VERSION: i16 = 8;

pub(super) async fn commit(
    context: KafkaContext,
    request: OffsetCommitRequestData,
) -> OffsetCommitResponseData {
    let mut entry = GroupEntry::default();
    let mut topics = Vec::with_capacity(request.topics.len());
    let found = find(&context, &request.group_id).await.map_err(|problem| code(&problem));
    for topic in &request.topics {
        let key = TopicKey::new(topic.name.clone(), topic.topic_id);
        let named = match key.name(&context.broker) {
            Ok(name) => context.broker.topic(&name, SUBSCRIBE).await,
            Err(problem) => Err(problem),
        };
        let partitions = topic.partitions.iter().map(|partition| {
            let commit = named.as_ref().map_err(topic_code).and_then(|named| commit_of(named, partition));
            let code = commit.map_or_else(
                |code| code,
                |commit| {
                    entry.commits.push(commit);
                    error::NONE
                },
            );
            OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code)
        });
        let partitions = partitions.collect();
        let response = OffsetCommitResponseTopic::default().with_name(key.text).with_topic_id(key.id);
        topics.push(response.with_partitions(partitions));
    }
    let from = Committer {
        id: request.member_id.to_string(),
        instance: request.group_instance_id.map(|instance| instance.to_string()),
        generation: request.generation_id_or_member_epoch,
    };
    let decide = move |group: &mut GroupState| {
        let mut partitions = entry.commits.iter().map(|(topic, partition, _)| (*topic, *partition));
        group.check_commit(Instant::now(), &from, partitions.clone())?;
        let commits = &group.stored.commits;
        if commits.len() >= COMMITS_MAX && !partitions.all(|partition| commits.contains_key(&partition)) {
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(entry)
    };
    let stored = match found {
        Ok(found) => found.change(decide).await,
        Err(code) => Err(code),
    };
    if let Err(code) = stored {
        for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.error_code = code;
        }
    }
    OffsetCommitResponseData::default().with_topics(topics)
}

/// Deletes committed offsets of partitions that no consumer of the group reads.
pub(super) async fn delete(
    context: KafkaContext,
    request: OffsetDeleteRequestData,
) -> OffsetDeleteResponseData {
    let found = match find(&context, &request.group_id).await {
        Ok(found) if found.group.lock().exists() => found,
        Ok(_) => {
            return OffsetDeleteResponseData::default().with_error_code(ErrorCode::GroupIdNotFound.into());
        }
        Err(problem) => return OffsetDeleteResponseData::default().with_error_code(code(&problem)),
    };
    found.group.lock().members(Instant::now());
    let mut entry = GroupEntry::default();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let named = match parse_name(&topic.name) {
            Ok(name) => context.broker.topic(&name, SUBSCRIBE).await,
            Err(problem) => Err(problem),
        };
        let is_subscribed = named.as_ref().is_ok_and(|named| found.group.lock().is_subscribed(named));
        let mut delete = |index: i32| {
            let named = named.as_ref().map_err(topic_code)?;
            let partition = existing_partition(named, index).map_err(|problem| error::code(&problem))?;
            if is_subscribed {
                return Err(ErrorCode::GroupSubscribedToTopic.into());
            }
            entry.deleted_commits.insert((named.id, partition));
            Ok(())
        };
        let partitions = topic.partitions.into_iter().map(|partition| {
            let index = partition.partition_index;
            OffsetDeleteResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(delete(index).err().unwrap_or(error::NONE))
        });
        let partitions = partitions.collect();
        topics.push(OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions));
    }
    let response = OffsetDeleteResponseData::default().with_topics(topics);
    response.with_error_code(found.change(|_| Ok(entry)).await.err().unwrap_or(error::NONE))
}

fn commit_of(topic: &Topic, wanted: &OffsetCommitRequestPartition) -> Result<(TopicId, u16, Commit), i16> {
    let partition =
        existing_partition(topic, wanted.partition_index).map_err(|problem| error::code(&problem))?;
    let metadata = wanted.committed_metadata.as_ref().map(ToString::to_string).unwrap_or_default();
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(ErrorCode::OffsetMetadataTooLarge.into());
    }
    let offset =
        u64::try_from(wanted.committed_offset).map_err(|_| i16::from(ErrorCode::OffsetOutOfRange))?;
    Ok((topic.id, partition, Commit { offset, metadata, topic_version: topic.version }))
}

/// The committed offsets of some partitions. `None` stands for all.
type Wanted = Option<Vec<(TopicKey, Vec<i32>)>>;

struct FetchedTopic {
    key: TopicKey,
    partitions: Vec<(i32, Result<Option<Commit>, i16>)>,
}

pub(super) async fn fetch(
    context: KafkaContext,
    request: OffsetFetchRequestData,
    version: i16,
) -> OffsetFetchResponseData {
    if version < GROUPS_VERSION {
        let topics: Wanted = request.topics.map(|topics| {
            let key = |name| TopicKey::new(name, KafkaUuid::ZERO);
            topics.into_iter().map(|topic| (key(topic.name), topic.partition_indexes)).collect()
        });
        return match fetch_group(&context, &request.group_id, None, topics.clone()).await {
            Ok(topics) => {
                OffsetFetchResponseData::default().with_topics(topics.into_iter().map(old_topic).collect())
            }
            // The first version only has error codes for partitions.
            Err(code) if version < 2 => {
                let refused = topics.into_iter().flatten().map(|(key, partitions)| {
                    let partitions = partitions.into_iter().map(|index| (index, Err(code))).collect();
                    old_topic(FetchedTopic { key, partitions })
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
        let member = group.member_id.filter(|_| group.member_epoch >= 0);
        let member = member.map(|id| (id, group.member_epoch));
        let response = match fetch_group(&context, &group.group_id, member, wanted).await {
            Ok(topics) => response.with_topics(topics.into_iter().map(new_topic).collect()),
            Err(code) => response.with_error_code(code),
        };
        groups.push(response.with_group_id(group.group_id));
    }
    OffsetFetchResponseData::default().with_groups(groups)
}

/// `member` is a consumer with its epoch, whose partitions the coordinator assigns.
async fn fetch_group(
    context: &KafkaContext,
    group: &KafkaString,
    member: Option<(KafkaString, i32)>,
    wanted: Wanted,
) -> Result<Vec<FetchedTopic>, i16> {
    let found =
        if member.is_some() { find(context, group).await } else { find_watched(context, group).await };
    let found = found.map_err(|problem| code(&problem))?;
    if let Some((id, epoch)) = member {
        let mut group = found.group.lock();
        // Some members of the classic protocol name themselves too.
        if group.classic.members.is_empty() {
            group.consumers.check(Instant::now(), id.as_str(), epoch, std::iter::empty())?;
        }
    }
    let Some(wanted) = wanted else { return Ok(all_topics(context, &found.group.lock().stored)) };
    let mut topics = Vec::with_capacity(wanted.len());
    for (key, partitions) in wanted {
        let id = match key.name(&context.broker) {
            Ok(name) => topic_id(context, &name).await,
            Err(problem) => Err(problem),
        };
        let commit = |index: i32| match &id {
            Ok(id) => {
                let commits = &found.group.lock().stored.commits;
                Ok(partition_number(index).ok().and_then(|partition| commits.get(&(*id, partition)).cloned()))
            }
            // Consumers may start before their topic exists.
            Err(problem) if problem.code == Code::UnknownTopic && key.id.is_nil() => Ok(None),
            Err(problem) => Err(topic_code(problem)),
        };
        let partitions = partitions.into_iter().map(|index| (index, commit(index))).collect();
        topics.push(FetchedTopic { key, partitions });
    }
    Ok(topics)
}

/// The error code of a problem with a topic.
fn topic_code(problem: &Problem) -> i16 {
    error::code_or(problem, ErrorCode::CoordinatorLoadInProgress)
}

async fn topic_id(context: &KafkaContext, name: &Name) -> Result<TopicId, Problem> {
    context.broker.topic(name, SUBSCRIBE).await.map(|topic| topic.id)
}

fn all_topics(context: &KafkaContext, stored: &StoredGroup) -> Vec<FetchedTopic> {
    let meta = context.broker.handle.meta();
    // Deleted topics have no name any more.
    let topics = stored.topics().into_iter().filter_map(|id| meta.topic_by_id(id));
    let may_read =
        |name| context.broker.caller.check(&meta.access, SUBSCRIBE, meta.target_topic(name)).is_ok();
    let fetched = topics.filter(|topic| may_read(&topic.name)).map(|topic| FetchedTopic {
        key: TopicKey::new(topic.name.to_string().into(), uuid(topic.id)),
        partitions: stored
            .commits
            .range((topic.id, 0)..=(topic.id, u16::MAX))
            .map(|((_, partition), commit)| ((*partition).into(), Ok(Some(commit.clone()))))
            .collect(),
    });
    fetched.collect()
}

/// Offset, text and error code of a partition in a response. The offset -1 means that there is no commit.
fn values(commit: Result<Option<Commit>, i16>) -> (i64, Option<KafkaString>, i16) {
    match commit {
        Ok(Some(commit)) => (commit.offset.cast_signed(), Some(commit.metadata.into()), error::NONE),
        Ok(None) => (-1, Some(KafkaString::default()), error::NONE),
        Err(code) => (-1, Some(KafkaString::default()), code),
    }
}

fn old_topic(topic: FetchedTopic) -> OffsetFetchResponseTopic {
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

fn new_topic(topic: FetchedTopic) -> OffsetFetchResponseTopics {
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
