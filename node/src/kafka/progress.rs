//! How far consumer groups are behind in the topics that they read, and changes of their positions. For people, whatever their
//! protocol.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::groups::ResetGroup;
use hcube_api::kafka_groups::{KafkaGroupDescription, KafkaGroupPartition};
use hcube_api::{Code, Problem};
use hcube_broker::request::StartPosition;
use hcube_core::ids::TopicId;
use hcube_core::meta::{Member, Meta, Topic};
use hcube_core::topic::Name;
use kacrab_protocol::generated::ConsumerProtocolAssignmentData;
use tokio::time::Instant;

use super::coordinator::{
    Coordinator, Coordinators, KafkaGroup, PARTITIONS, member_of, partition_of, topic_name,
};
use super::group_state::GroupState;
use super::membership::{CONSUMERS, GroupMembers};
use super::stored_group::{Commit, GroupEntry};
use crate::service::broker::BrokerClient;
use crate::service::caller::SUBSCRIBE;
use crate::service::groups::age_seconds;
use crate::service::reader::partitions::{CONCURRENCY, resolve_offsets};
use crate::service::reader::{ReadLimits, TopicReader};

/// Reads only the position and the time of a record.
const ONE_RECORD: ReadLimits = ReadLimits { records: 1, bytes: 1, wait_ms: 0 };

/// What a group has in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct PartitionUse {
    committed: Option<u64>,
    consumer: Option<String>,
}

/// A group and its partitions of one topic.
#[derive(Debug)]
struct GroupInTopic {
    topic: Arc<Topic>,
    name: Name,
    members: u32,
    partitions: BTreeMap<u16, PartitionUse>,
}

impl Coordinators {
    /// The members that coordinate groups, with their partitions: all, or that of one group.
    ///
    /// # Errors
    /// Those of the partitions' leaders.
    pub(crate) async fn members(
        broker: &BrokerClient,
        group: Option<&Name>,
    ) -> Result<Vec<(Member, Vec<u16>)>, Problem> {
        let partitions = match group {
            Some(group) => {
                let partition = partition_of(&broker.registered_name(group)?);
                partition..partition + 1
            }
            None => 0..PARTITIONS,
        };
        if broker.handle.meta().topic(&topic_name()?).is_none() {
            // No Kafka client has used a group yet.
            return Ok(Vec::new());
        }
        let mut members: Vec<(Member, Vec<u16>)> = Vec::new();
        for partition in partitions {
            let coordinator = member_of(broker, partition).await?;
            match members.iter_mut().find(|(member, _)| member.node == coordinator.node) {
                Some((_, partitions)) => partitions.push(partition),
                None => members.push((coordinator, vec![partition])),
            }
        }
        Ok(members)
    }

    /// The groups of these partitions with their lag, in the topics that the client may read. `topic` selects one.
    ///
    /// # Errors
    /// `not-ready` if another peer coordinates them; those of the topics' leaders.
    pub(crate) async fn describe_all(
        &self,
        broker: &BrokerClient,
        partitions: &[u16],
        topic: Option<&Name>,
    ) -> Result<Vec<KafkaGroupDescription>, Problem> {
        let meta = broker.handle.meta();
        let mut found = Vec::new();
        for partition in partitions {
            let coordinator = self.at(broker, *partition).await?;
            for (stored, group) in coordinator.groups().iter() {
                let Some(name) = broker.caller.own_registration(&meta.access, stored) else { continue };
                found.extend(in_topics(group, &name, &meta).into_iter().filter(|found| {
                    let target = meta.target_topic(&found.topic.name);
                    topic.is_none_or(|topic| found.topic.name == *topic)
                        && broker.caller.check(&meta.access, SUBSCRIBE, target).is_ok()
                }));
            }
        }
        let mut described = Vec::with_capacity(found.len());
        for group in found {
            match group.describe(broker).await {
                // The topic was deleted a moment ago.
                Err(problem) if problem.code == Code::UnknownTopic => {}
                description => described.push(description?),
            }
        }
        Ok(described)
    }

    /// A group and its lag in a topic.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `forbidden`, or `not-ready` if another peer coordinates the group.
    pub(crate) async fn describe(
        &self,
        broker: &BrokerClient,
        topic: &Name,
        group: &Name,
    ) -> Result<KafkaGroupDescription, Problem> {
        self.find(broker, topic, group).await?.1.describe(broker).await
    }

    /// Moves a group without members to another position, as Kafka's tools do.
    ///
    /// # Errors
    /// Those of [`Self::describe`]; `not-empty`; those of an invalid position.
    pub(crate) async fn reset(
        &self,
        broker: &BrokerClient,
        topic: &Name,
        group: &Name,
        reset: &ResetGroup,
    ) -> Result<KafkaGroupDescription, Problem> {
        let (coordinator, found) = self.find(broker, topic, group).await?;
        let offsets = resolve_offsets(broker, &found.topic, &reset.to, reset.partition).await?;
        let mut entry = GroupEntry::default();
        let reader = reader(broker, &found.topic);
        for (partition, offset) in offsets {
            // Consumers that find their offset deleted may continue at the end.
            let offset = match offset {
                0 => reader.read_stored(partition, StartPosition::Earliest, ONE_RECORD).await?.from,
                offset => offset,
            };
            let commit = Commit { offset, metadata: String::new(), topic_version: found.topic.version };
            entry.commits.push((found.topic.id, partition, commit));
        }
        let stored = broker.registered_name(group)?;
        coordinator.change(&stored, if_empty(group.clone(), entry)).await??;
        // Not by a new search: another peer may coordinate the group by now, and the change must not be repeated.
        let changed = in_topics(&*coordinator.group(&stored)?, group, &broker.handle.meta());
        let changed = changed.into_iter().find(|changed| changed.topic.id == found.topic.id);
        changed.ok_or_else(|| unknown_group(topic, group))?.describe(broker).await
    }

    /// Deletes the offsets that a group without members has committed in a topic.
    ///
    /// # Errors
    /// Those of [`Self::describe`]; `not-empty`.
    pub(crate) async fn delete(
        &self,
        broker: &BrokerClient,
        topic: &Name,
        group: &Name,
    ) -> Result<(), Problem> {
        let (coordinator, found) = self.find(broker, topic, group).await?;
        let entry = GroupEntry { deleted_topics: [found.topic.id].into(), ..GroupEntry::default() };
        coordinator.change(&broker.registered_name(group)?, if_empty(group.clone(), entry)).await?
    }

    async fn find(
        &self,
        broker: &BrokerClient,
        topic: &Name,
        group: &Name,
    ) -> Result<(Arc<Coordinator>, GroupInTopic), Problem> {
        let topic = broker.topic(topic, SUBSCRIBE).await?;
        let stored = broker.registered_name(group)?;
        if broker.handle.meta().topic(&topic_name()?).is_none() {
            return Err(unknown_group(&topic.name, group));
        }
        let coordinator = self.of(broker, &stored).await?;
        let found = coordinator.groups().get(&stored).cloned();
        let found = found.and_then(|found| {
            let mut topics = in_topics(&found, group, &broker.handle.meta()).into_iter();
            topics.find(|found| found.topic.id == topic.id)
        });
        found.map(|found| (coordinator, found)).ok_or_else(|| unknown_group(&topic.name, group))
    }
}

/// The problem of a group that Kafka clients do not have.
fn unknown_group(topic: &Name, group: &Name) -> Problem {
    let detail = format!("no Kafka client reads topic {topic} as consumer group {group}");
    Problem::new(Code::UnknownGroup, detail)
}

/// The topics in which a group has offsets or consumers.
fn in_topics(group: &KafkaGroup, name: &Name, meta: &Meta) -> Vec<GroupInTopic> {
    let mut used: BTreeMap<TopicId, BTreeMap<u16, PartitionUse>> = BTreeMap::new();
    let mut group = group.lock();
    let members = u32::try_from(group.members(Instant::now())).unwrap_or(u32::MAX);
    for (topic, partition, consumer) in assigned(&group.classic) {
        if let Some(topic) = topic.parse().ok().and_then(|name| meta.topic(&name)) {
            used.entry(topic.id).or_default().entry(partition).or_default().consumer = Some(consumer);
        }
    }
    for member in group.consumers.members.values() {
        for (topic, partition) in member.assigned.keys() {
            let consumer = consumer_name(&member.info.client, &member.info.host);
            used.entry(*topic).or_default().entry(*partition).or_default().consumer = Some(consumer);
        }
    }
    for ((topic, partition), commit) in &group.stored.commits {
        used.entry(*topic).or_default().entry(*partition).or_default().committed = Some(commit.offset);
    }
    let in_topic = |(topic, partitions)| {
        let topic = Arc::clone(meta.topic_by_id(topic)?);
        Some(GroupInTopic { topic, name: name.clone(), members, partitions })
    };
    used.into_iter().filter_map(in_topic).collect()
}

fn consumer_name(client: &str, host: &str) -> String {
    format!("{client}@{host}")
}

/// The partitions of each consumer, by the name of the topic.
fn assigned(membership: &GroupMembers) -> Vec<(String, u16, String)> {
    let mut all = Vec::new();
    let consumers = membership.members.values().filter(|_| membership.protocol_type == CONSUMERS);
    for member in consumers {
        let consumer = consumer_name(&member.info.client, &member.info.host);
        // A member without an assignment waits for one.
        let Some(assignment) = decode(member.assignment.clone()) else { continue };
        for topic in assignment.assigned_partitions {
            let partitions = topic.partitions.iter().filter_map(|partition| u16::try_from(*partition).ok());
            all.extend(partitions.map(|partition| (topic.topic.to_string(), partition, consumer.clone())));
        }
    }
    all
}

fn decode(mut assignment: Bytes) -> Option<ConsumerProtocolAssignmentData> {
    let version = kacrab_protocol::primitives::read_i16(&mut assignment).ok()?;
    ConsumerProtocolAssignmentData::read(&mut assignment, version).ok()
}

fn reader(broker: &BrokerClient, topic: &Arc<Topic>) -> TopicReader {
    let (broker, topic) = (broker.clone(), Arc::clone(topic));
    // Only the leader is sure to have the newest records.
    TopicReader { broker, topic, replica: None, leader: true, skips_deleted: true }
}

/// Refuses a change with `not-empty` if the group has members.
fn if_empty(name: Name, entry: GroupEntry) -> impl FnOnce(&mut GroupState) -> Result<GroupEntry, Problem> {
    move |group| {
        let members = group.members(Instant::now());
        if members == 0 {
            return Ok(entry);
        }
        let detail = format!(
            "consumer group {name} has {members} consumers, which would overwrite the change; stop them first, or wait until \
             their sessions have timed out"
        );
        Err(Problem::new(Code::NotEmpty, detail).with("members", members))
    }
}

impl GroupInTopic {
    async fn describe(self, broker: &BrokerClient) -> Result<KafkaGroupDescription, Problem> {
        let reader = &reader(broker, &self.topic);
        let partitions = self.partitions.into_iter();
        let described = partitions.map(|(partition, used)| async move {
            let from = used.committed.map_or(StartPosition::Latest, StartPosition::Offset);
            let chunk = match reader.read_stored(partition, from, ONE_RECORD).await {
                // Clients may commit offsets that do not exist yet.
                Err(problem) if problem.code == Code::OffsetOutOfRange => {
                    reader.read_stored(partition, StartPosition::Latest, ONE_RECORD).await?
                }
                chunk => chunk?,
            };
            let mut described = KafkaGroupPartition::default();
            described.partition = partition;
            described.high_watermark = chunk.high_watermark;
            described.position = used.committed;
            described.consumer = used.consumer;
            if used.committed.is_some() {
                let oldest = chunk.batches.first().map(|batch| batch.timestamp_ms);
                described.lag = Some(chunk.high_watermark.saturating_sub(chunk.from));
                described.lag_seconds = Some(age_seconds(oldest));
            }
            Ok::<_, Problem>(described)
        });
        let described: Vec<_> = described.collect();
        let partitions = stream::iter(described).buffered(CONCURRENCY).try_collect().await?;
        Ok(KafkaGroupDescription::new(self.topic.name.clone(), self.name, self.members, partitions))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::{BufMut as _, BytesMut};
    use kacrab_protocol::generated::consumer_protocol_assignment::TopicPartition;

    use super::super::membership::JoiningMember;
    use super::*;

    #[test]
    fn consumers_are_listed_with_their_partitions() {
        let mut group = GroupMembers::default();
        let now = Instant::now();
        let info = JoiningMember {
            instance: None,
            session: Duration::from_secs(10),
            rebalance: Duration::from_secs(10),
            protocols: vec![("range".into(), Bytes::new())],
            client: "app".into(),
            host: "10.0.0.7".into(),
        };
        group.join(now, "a", CONSUMERS, info).unwrap();
        let now = now + Duration::from_secs(1);
        assert_eq!(group.joined(now, "a"), Ok(true));
        assert!(assigned(&group).is_empty(), "there is no assignment yet");
        let topic = TopicPartition::default().with_topic("t".to_owned().into()).with_partitions(vec![0, 3]);
        let mut assignment = BytesMut::new();
        assignment.put_i16(1);
        let partitions = ConsumerProtocolAssignmentData::default().with_assigned_partitions(vec![topic]);
        partitions.write(&mut assignment, 1).unwrap();
        group.assign(now, "a", vec![("a".into(), assignment.freeze())]);
        let consumer = "app@10.0.0.7".to_owned();
        assert_eq!(assigned(&group), [("t".into(), 0, consumer.clone()), ("t".into(), 3, consumer)]);
        group.protocol_type = "connect".into();
        assert!(assigned(&group).is_empty());
    }
}
