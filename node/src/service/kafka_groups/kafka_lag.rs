//! How far the consumer groups of Kafka clients are behind in the topics that they read, and changes of their positions.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use hcube_api::groups::ResetGroup;
use hcube_api::kafka_groups::{KafkaGroupDescription, KafkaGroupList, KafkaGroupMember, KafkaGroupPartition};
use hcube_api::{Code, Problem};
use hcube_coordinator::request::{GroupRequest, GroupView, MemberRef, MemberView};
use hcube_coordinator::topics::named;
use hcube_core::ids::{TopicId, Vertex};
use hcube_core::topic::{KAFKA_GROUPS_PARTITIONS, Name, alias_of, is_alias, kafka_groups_topic, slot_of};
use hcube_metadata::access::AccessAction;
use hcube_metadata::{Meta, Topic};
use hcube_protocol::request::StartPosition;
use hcube_protocol::transaction::Isolation;
use tokio::time::{Instant, sleep};

use super::new_commit;
use crate::service::Service;
use crate::service::access::caller::Caller;
use crate::service::broker::BrokerClient;
use crate::service::cluster::phase::closed;
use crate::service::error::unknown_topic;
use crate::service::groups::age_seconds;
use crate::service::reads::reader::partitions::{CONCURRENCY, End, resolve_offsets};
use crate::service::reads::reader::{ReadLimits, TopicReader};

/// How often the metrics are updated.
const METRICS_INTERVAL: Duration = Duration::from_secs(15);
/// With many groups, the pause between two updates is this many times longer than an update.
const PAUSE_RATIO: u32 = 10;

/// A group and its partitions of one topic.
#[derive(Debug)]
pub(crate) struct GroupInTopic {
    topic: Arc<Topic>,
    name: String,
    members: u32,
    consumers: Vec<KafkaGroupMember>,
    /// With their positions and consumers.
    partitions: Vec<KafkaGroupPartition>,
    /// The path to the coordinator.
    pub path: Vec<Vertex>,
}

/// The groups with their lag, in the topics that the client may read. `topic` selects one, and `is_local` this peer's groups.
///
/// # Errors
/// Those of the coordinators and of the topics' leaders.
pub(crate) async fn describe_all(
    broker: &BrokerClient,
    topic: Option<&Name>,
    is_local: bool,
) -> Result<Vec<KafkaGroupDescription>, Problem> {
    let found = readable(broker, &broker.list_kafka_groups(is_local, true).await?, topic);
    let lags = Lags::measure(broker, &found).await?;
    Ok(found.into_iter().filter_map(|found| found.with_lags(&lags)).collect())
}

/// Like [`describe_all`], but names the coordinators and topics that do not respond.
pub(crate) async fn describe_available(broker: &BrokerClient, topic: Option<&Name>) -> KafkaGroupList {
    let lists = (0..KAFKA_GROUPS_PARTITIONS).map(|at| broker.list_kafka_groups_in(at..at + 1, false, true));
    let mut found = Vec::new();
    let mut silent_coordinators = Vec::new();
    for (list, partition) in join_all(lists).await.into_iter().zip(0..) {
        match list {
            Ok(groups) => found.extend(readable(broker, &groups, topic)),
            Err(_) => silent_coordinators.push(partition),
        }
    }
    let (lags, failed) = Lags::measure_available(broker, &found).await;
    let groups: Vec<_> = found.into_iter().filter_map(|found| found.with_lags(&lags)).collect();
    let mut list = KafkaGroupList::from(groups);
    list.silent_coordinators = silent_coordinators;
    list.silent_topics = failed.keys().map(Name::to_string).collect();
    list
}

fn readable(
    broker: &BrokerClient,
    groups: &[(String, GroupView)],
    topic: Option<&Name>,
) -> Vec<GroupInTopic> {
    let meta = broker.handle.meta();
    let mut found: Vec<_> = groups.iter().flat_map(|(name, group)| in_topics(&meta, name, group)).collect();
    found.retain(|found| {
        let name = &found.topic.name;
        topic.is_none_or(|topic| name == topic)
            && broker.caller.check(&meta, AccessAction::DescribeOffsets, name).is_ok()
    });
    found
}

/// The lag at positions in partitions. Topics that were deleted a moment ago are missing.
struct Lags(BTreeMap<(TopicId, u16, Option<u64>), KafkaGroupPartition>);

impl Lags {
    async fn measure(broker: &BrokerClient, groups: &[GroupInTopic]) -> Result<Self, Problem> {
        let (lags, failed) = Self::measure_available(broker, groups).await;
        failed.into_values().next().map_or(Ok(lags), Err)
    }

    /// Reads once at each position, because most groups of a topic are at its end. Also returns the topics that have failed.
    async fn measure_available(
        broker: &BrokerClient,
        groups: &[GroupInTopic],
    ) -> (Self, BTreeMap<Name, Problem>) {
        let mut positions = BTreeMap::new();
        for GroupInTopic { topic, partitions, .. } in groups {
            positions.extend(
                partitions.iter().zip(0..).map(|(at, partition)| ((topic.id, partition, at.position), topic)),
            );
        }
        let slots = broker.handle.meta().slots;
        // After a failure, the other reads of that slot do not wait for their own timeouts.
        let failures = &vec![OnceLock::<Problem>::new(); slots.into()];
        let reads = positions.into_iter().map(|(key @ (_, partition, position), topic)| async move {
            let failure = &failures[usize::from(slot_of(&topic.name, partition, slots).0)];
            let lag = match failure.get() {
                Some(problem) => Err(problem.clone()),
                None => lag_at(&TopicReader::at_leader(broker, topic), partition, position).await,
            };
            match lag {
                Ok(lag) => Ok(Some((key, lag))),
                Err(problem) if problem.code == Code::UnknownTopic => Ok(None),
                Err(problem) => Err((topic.name.clone(), failure.get_or_init(|| problem).clone())),
            }
        });
        let reads: Vec<_> = reads.collect();
        let results: Vec<_> = stream::iter(reads).buffer_unordered(CONCURRENCY).collect().await;
        let failed = results.iter().filter_map(|result| result.as_ref().err().cloned()).collect();
        (Self(results.into_iter().flatten().flatten().collect()), failed)
    }
}

async fn lag_at(
    reader: &TopicReader,
    partition: u16,
    position: Option<u64>,
) -> Result<KafkaGroupPartition, Problem> {
    let from = position.map_or(StartPosition::Latest, StartPosition::Offset);
    let mut chunk = match reader.read_stored(partition, from, ReadLimits::ONE).await {
        // Clients may commit offsets that do not exist yet.
        Err(problem) if problem.code == Code::OffsetOutOfRange => {
            reader.read_stored(partition, StartPosition::Latest, ReadLimits::ONE).await?
        }
        chunk => chunk?,
    };
    let mut lag = KafkaGroupPartition::default();
    lag.partition = partition;
    lag.position = position;
    lag.high_watermark = chunk.high_watermark;
    let from = position.unwrap_or(0).max(chunk.log_start);
    let mut messages = chunk.stored_end().0.saturating_sub(from);
    if messages > 0 && reader.broker.may_have_holes(&reader.topic) {
        messages = reader.broker.tally(&reader.topic, partition, from).await?.count.all().min(messages);
    }
    if messages > 0 && position.is_some() && chunk.batches.is_empty() && chunk.ends.is_some() {
        let behind = TopicReader { isolation: Isolation::Unaborted, ..reader.clone() };
        chunk = behind.read_stored(partition, StartPosition::Offset(from), ReadLimits::ONE).await?;
    }
    if position.is_some() {
        lag.lag = Some(messages);
        lag.lag_seconds = Some(age_seconds(chunk.batches.first().map(|batch| batch.timestamp_ms)));
    } else {
        lag.without_commit = Some(messages);
    }
    Ok(lag)
}

/// Updates the metrics of the groups that this peer coordinates, until the server shuts down.
pub(crate) async fn update_metrics(service: Arc<Service>) {
    let mut phases = service.phases.clone();
    let update = async {
        let mut pause = METRICS_INTERVAL;
        loop {
            sleep(pause).await;
            let begin = Instant::now();
            let Ok(handle) = service.member() else { continue };
            let caller = Arc::new(Caller::administrator());
            let broker = BrokerClient::new(handle, service.config.timeout_ms, caller);
            match describe_all(&broker, None, true).await {
                Ok(groups) => service.node.metrics().kafka_groups.update(groups),
                Err(problem) => tracing::debug!(%problem, "the metrics of Kafka's groups keep their values"),
            }
            pause = METRICS_INTERVAL.max(PAUSE_RATIO * begin.elapsed());
        }
    };
    tokio::select! {
        () = update => {}
        () = closed(&mut phases) => {}
    }
}

/// The topics in which a group has offsets, consumers or subscribers.
fn in_topics(meta: &Meta, name: &str, group: &GroupView) -> Vec<GroupInTopic> {
    let mut used: BTreeMap<TopicId, BTreeMap<u16, KafkaGroupPartition>> = BTreeMap::new();
    let mut consumers: BTreeMap<TopicId, Vec<KafkaGroupMember>> = BTreeMap::new();
    for member in &group.members {
        let mut own: BTreeMap<TopicId, Vec<u16>> = BTreeMap::new();
        for topic in named(meta, &member.subscription.names) {
            used.entry(topic.id).or_default();
            own.entry(topic.id).or_default();
        }
        for (topic, partition) in &member.assigned {
            let consumer = format!("{}@{}", member.info.client, member.info.host);
            used.entry(*topic).or_default().entry(*partition).or_default().consumer = Some(consumer);
            own.entry(*topic).or_default().push(*partition);
        }
        for (topic, partitions) in own {
            consumers.entry(topic).or_default().push(consumer_of(member, partitions));
        }
    }
    for (topic, partition, offset) in &group.offsets {
        used.entry(*topic).or_default().entry(*partition).or_default().position = u64::try_from(*offset).ok();
    }
    let members = u32::try_from(group.members.len()).unwrap_or(u32::MAX);
    let in_topic = |(topic, mut used): (_, BTreeMap<_, _>)| {
        let topic = Arc::clone(meta.topic_by_id(topic)?);
        let partitions =
            (0..topic.partitions).map(|partition| used.remove(&partition).unwrap_or_default()).collect();
        let consumers = consumers.remove(&topic.id).unwrap_or_default();
        Some(GroupInTopic { topic, name: name.to_owned(), members, consumers, partitions, path: Vec::new() })
    };
    used.into_iter().filter_map(in_topic).collect()
}

fn consumer_of(member: &MemberView, partitions: Vec<u16>) -> KafkaGroupMember {
    let mut consumer = KafkaGroupMember::default();
    consumer.member_id.clone_from(&member.id);
    consumer.client_id.clone_from(&member.info.client);
    consumer.instance_id.clone_from(&member.info.instance);
    consumer.host.clone_from(&member.info.host);
    consumer.partitions = partitions;
    consumer
}

impl GroupInTopic {
    /// Finds a group by its name or its [alias](alias_of).
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `forbidden`; those of the coordinator.
    pub async fn find(broker: &BrokerClient, topic: &Name, alias: &Name) -> Result<Self, Problem> {
        let topic = broker.topic(topic, AccessAction::DescribeOffsets).await?;
        let mut name = alias.to_string();
        if is_alias(alias) {
            let mut names = broker.list_kafka_groups(false, false).await?.into_iter().map(|(name, _)| name);
            name = names.find(|name| alias_of(name) == *alias).unwrap_or(name);
        }
        let call = broker.group_call(
            broker.kafka_group(&name, AccessAction::Describe)?,
            MemberRef::default(),
            GroupRequest::Describe,
        );
        let meta = broker.handle.meta();
        if meta.topic(&kafka_groups_topic()).is_some() {
            let (response, path) = broker.coordinate(&call).await?;
            let mut topics =
                response.into_groups().into_iter().flat_map(|group| in_topics(&meta, &name, &group));
            if let Some(found) = topics.find(|found| found.topic.id == topic.id) {
                return Ok(Self { path, ..found });
            }
        }
        let detail = format!("no Kafka client reads topic {} as consumer group {name}", topic.name);
        Err(Problem::new(Code::UnknownGroup, detail))
    }

    /// Moves a group without members to another position, as Kafka's tools do.
    ///
    /// # Errors
    /// `not-empty`; those of an invalid position, and of the coordinator.
    pub async fn reset(&mut self, broker: &BrokerClient, reset: &ResetGroup) -> Result<(), Problem> {
        let mut commits = Vec::new();
        for (partition, offset) in
            resolve_offsets(broker, &self.topic, &reset.to, reset.partition, End::Stored).await?
        {
            // Consumers that find their offset deleted may continue at the end.
            let offset = match offset {
                0 => {
                    TopicReader::at_leader(broker, &self.topic)
                        .read_stored(partition, StartPosition::Earliest, ReadLimits::ONE)
                        .await?
                        .from
                }
                offset => offset,
            };
            commits.push((
                self.topic.id,
                partition,
                new_commit(&self.topic, offset.cast_signed(), String::new()),
            ));
            self.partitions
                .get_mut(usize::from(partition))
                .into_iter()
                .for_each(|one| one.position = Some(offset));
        }
        self.change(broker, GroupRequest::Commit(commits)).await
    }

    /// Deletes the offsets of a group without members in this topic.
    ///
    /// # Errors
    /// `not-empty`; those of the coordinator.
    pub async fn delete(&self, broker: &BrokerClient) -> Result<(), Problem> {
        self.change(broker, GroupRequest::DeleteTopic(self.topic.id)).await
    }

    async fn change(&self, broker: &BrokerClient, request: GroupRequest) -> Result<(), Problem> {
        broker.change_kafka_group(&self.name, self.members, request).await
    }

    /// Measures the lag.
    ///
    /// # Errors
    /// Those of the topic's leaders.
    pub async fn describe(self, broker: &BrokerClient) -> Result<KafkaGroupDescription, Problem> {
        let lags = Lags::measure(broker, std::slice::from_ref(&self)).await?;
        let deleted = unknown_topic(&self.topic.name);
        self.with_lags(&lags).ok_or(deleted)
    }

    fn with_lags(self, lags: &Lags) -> Option<KafkaGroupDescription> {
        let partitions = self.partitions.into_iter().zip(0..).map(|(at, partition)| {
            let mut lag = lags.0.get(&(self.topic.id, partition, at.position))?.clone();
            lag.consumer = at.consumer;
            Some(lag)
        });
        let partitions = partitions.collect::<Option<_>>()?;
        let mut group =
            KafkaGroupDescription::named(self.topic.name.clone(), self.name, self.members, partitions);
        group.consumers = self.consumers;
        Some(group)
    }
}
