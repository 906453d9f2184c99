//! Consumer groups: settings and progress. [`delivery`] hands out messages to consumers.

pub(crate) mod availability;
mod dead;
pub(crate) mod delivery;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::groups::{GroupDescription, GroupLag, GroupPartition, GroupPatch};
use hcube_api::{Code, Problem};
use hcube_core::consumer_group::{ConsumerGroup, GroupSettings};
use hcube_core::feature;
use hcube_core::ids::Vertex;
use hcube_core::topic::Name;
use hcube_metadata::access::AccessAction;
use hcube_metadata::{GroupEdit, Topic};
use hcube_protocol::command::GroupChange;
use hcube_protocol::request::{
    Ask, Consume, DeadRun, GroupPosition, GroupSummary, LeasedRun, Take, TopicInfo, answer, ask,
};
use hcube_protocol::{Answer, Request};

use super::access::caller::{SUBSCRIBE, since_1970_ms};
use super::broker::{BrokerClient, BrokerReply, topic_ref};
use super::error::RequestKind;
use crate::Handle;
use crate::peer::metrics::Metrics;

/// Partitions that one request reads or updates concurrently.
const CONCURRENCY: usize = 32;

/// A consumer group of an existing topic.
#[derive(Debug, Clone)]
pub(crate) struct GroupClient {
    pub broker: BrokerClient,
    pub topic: Arc<Topic>,
    pub group: ConsumerGroup,
    /// The name of the group for this client, see [`BrokerClient::group_name`].
    pub name: Name,
    /// Whether this request has created the group.
    pub is_new: bool,
}

/// What a request does with a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GroupUse {
    Inspect,
    Change,
    ChangeOrCreate,
}

impl GroupUse {
    /// The rights on the topic and on the group.
    fn actions(self) -> (AccessAction, AccessAction) {
        if self == Self::Inspect {
            (AccessAction::DescribeOffsets, AccessAction::Describe)
        } else {
            (SUBSCRIBE, AccessAction::Read)
        }
    }
}

/// The answer to [`Request::Consume`].
#[derive(Debug)]
struct Consumed {
    lost: Vec<u32>,
    run: Option<LeasedRun>,
    available: bool,
    path: Vec<Vertex>,
}

impl GroupClient {
    /// Returns `None` if the topic has no group with this stored name.
    pub fn new(
        broker: &BrokerClient,
        topic: Arc<Topic>,
        stored: &Name,
        name: &Name,
        is_new: bool,
    ) -> Option<Arc<Self>> {
        let group = topic.group(stored).cloned()?;
        Some(Arc::new(Self { broker: broker.clone(), topic, group, name: name.clone(), is_new }))
    }

    /// Finds a group in this peer's metadata or at the metadata leader.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-group`, `forbidden`.
    async fn find(
        broker: &BrokerClient,
        topic: &Name,
        name: &Name,
        purpose: GroupUse,
    ) -> Result<Arc<Self>, Problem> {
        let (on_topic, on_group) = purpose.actions();
        let known = broker.topic(topic, on_topic).await?;
        let stored = broker.group_name(&known, name, on_group)?;
        if let Some(client) = Self::new(broker, known, &stored, name, false) {
            return Ok(client);
        }
        let current = broker.fetch_topic(topic, on_topic).await?;
        if let Some(client) = Self::new(broker, Arc::clone(&current), &stored, name, false) {
            return Ok(client);
        }
        let created = if purpose == GroupUse::ChangeOrCreate {
            Some(put_settings(broker, &current, &stored, None).await?)
        } else {
            None
        };
        created.and_then(|topic| Self::new(broker, topic, &stored, name, true)).ok_or_else(|| {
            Problem::new(Code::UnknownGroup, format!("topic {topic} has no consumer group {name}"))
        })
    }

    /// Runs an operation on a group. Repeats it if the group or its topic was deleted and created again.
    ///
    /// # Errors
    /// Those of [`Self::find`] and of the operation.
    pub async fn with<T, F>(
        broker: &BrokerClient,
        topic: &Name,
        name: &Name,
        create: bool,
        operation: impl Fn(Arc<Self>) -> F,
    ) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let purpose = if create { GroupUse::ChangeOrCreate } else { GroupUse::Change };
        Self::run(broker, topic, name, purpose, operation).await
    }

    /// Like [`Self::with`], for an operation that changes nothing and reads no messages.
    pub async fn inspect<T, F>(
        broker: &BrokerClient,
        topic: &Name,
        name: &Name,
        operation: impl Fn(Arc<Self>) -> F,
    ) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        Self::run(broker, topic, name, GroupUse::Inspect, operation).await
    }

    async fn run<T, F>(
        broker: &BrokerClient,
        topic: &Name,
        name: &Name,
        purpose: GroupUse,
        operation: impl Fn(Arc<Self>) -> F,
    ) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>>,
    {
        let (on_topic, on_group) = purpose.actions();
        let client = Self::find(broker, topic, name, purpose).await?;
        let before = (client.group.id, client.topic.version);
        let problem = match operation(client).await {
            Err(problem)
                if matches!(
                    problem.code,
                    Code::UnknownGroup | Code::UnknownTopic | Code::UnknownPartition
                ) =>
            {
                problem
            }
            result => return result,
        };
        // This peer may still have the deleted group or topic in its metadata, or miss new partitions.
        let current = broker.fetch_topic(topic, on_topic).await?;
        let stored = broker.group_name(&current, name, on_group)?;
        let client = match Self::new(broker, Arc::clone(&current), &stored, name, false) {
            None if purpose == GroupUse::ChangeOrCreate => {
                let topic = put_settings(broker, &current, &stored, None).await?;
                Self::new(broker, topic, &stored, name, true)
            }
            client => client.filter(|client| (client.group.id, client.topic.version) != before),
        };
        match client {
            Some(client) => operation(client).await,
            None => Err(problem),
        }
    }

    async fn consume(
        &self,
        partition: u16,
        changes: Vec<GroupChange>,
        take: Option<Take>,
    ) -> Result<Consumed, Problem> {
        let wait_ms = take.map_or(0, |take| take.wait_ms);
        let request =
            Consume { topic: topic_ref(&self.topic), partition, group: self.group.id, changes, take };
        let timeout_ms = self.broker.timeout_ms.saturating_add(wait_ms);
        let reply = self.broker.request_with(request, RequestKind::Other, timeout_ms).await;
        let reply = reply.map_err(|problem| self.explain(problem))?;
        let answer::Consumed { lost, run, available } = reply.answer;
        Ok(Consumed { lost, run, available, path: reply.path })
    }

    /// Names the group in the problem of a full disk: readers do not expect to need space.
    fn explain(&self, mut problem: Problem) -> Problem {
        if problem.code == Code::DiskFull {
            let detail = format!(
                "disk full: group {} cannot continue, because its progress needs space too; free space, or read without a \
                 group",
                self.name
            );
            problem.detail = detail.into();
        }
        problem
    }

    /// Changes the progress in several partitions.
    pub async fn change(&self, changes: BTreeMap<u16, Vec<GroupChange>>) -> Result<(), Problem> {
        let requests = changes.into_iter().map(|(partition, changes)| self.consume(partition, changes, None));
        stream::iter(requests)
            .buffer_unordered(CONCURRENCY)
            .try_for_each(|_| std::future::ready(Ok(())))
            .await
    }

    /// Reads the position in each partition, and the dead records from `dead_from` on.
    async fn positions(&self, dead_from: Option<u64>) -> Result<Positions, Problem> {
        let describe = |partition| async move {
            let (topic, group) = (topic_ref(&self.topic), self.group.id);
            let request = ask::DescribeGroup { topic, partition, group, dead_from };
            let BrokerReply { answer, path } = self.broker.request(request).await?;
            let answer::GroupReport { mut position, dead, uncounted_from } = answer;
            if let Some(from) = uncounted_from {
                position.lag += self.broker.tally(&self.topic, partition, from).await?.count.all();
            }
            Ok::<_, Problem>((partition, position, dead, path))
        };
        let requests = stream::iter((0..self.topic.partitions).map(describe));
        let mut all: Vec<_> = requests.buffer_unordered(CONCURRENCY).try_collect().await?;
        all.sort_by_key(|(partition, ..)| *partition);
        let path = all.first().map(|(.., path)| path.clone()).unwrap_or_default();
        let partitions = all.into_iter().map(|(partition, position, dead, _)| (partition, position, dead));
        Ok(Positions { partitions: partitions.collect(), path })
    }

    /// The settings of the group and its progress, and the path of a request.
    ///
    /// # Errors
    /// Those of the leaders.
    pub async fn describe(&self) -> Result<(GroupDescription, Vec<Vertex>), Problem> {
        let mut positions = self.positions(None).await?;
        let has_dead = positions.partitions.iter().any(|(_, position, _)| position.dead > 0);
        let is_compacted = self.broker.handle.meta().typed_settings(self.topic.id).is_compacted;
        // Only a read shows that a compaction has removed a dead message.
        if has_dead && is_compacted && self.dead_messages().await.is_ok() {
            positions = self.positions(None).await?;
        }
        let Positions { partitions, path } = positions;
        let mut sum = GroupPosition::default();
        partitions.iter().for_each(|(_, position, _)| sum.add(position));
        let partition = |(partition, position, _): &(u16, GroupPosition, Vec<DeadRun>)| GroupPartition {
            partition: *partition,
            position: position.position,
            high_watermark: position.high_watermark,
            lag: lag(position),
        };
        let GroupSettings { order, lease_ms, attempts, backoff_ms } = self.group.settings.clone();
        let description = GroupDescription {
            topic: self.topic.name.clone(),
            group: self.name.clone(),
            order,
            lease_ms,
            attempts,
            backoff_ms,
            lag: lag(&sum),
            partitions: partitions.iter().map(partition).collect(),
        };
        Ok((description, path))
    }
}

/// Positions of a group by partition, and the path of a request.
struct Positions {
    partitions: Vec<(u16, GroupPosition, Vec<DeadRun>)>,
    path: Vec<Vertex>,
}

fn lag(position: &GroupPosition) -> GroupLag {
    let GroupPosition { lag, in_flight, retrying, dead, expired, oldest_ms, .. } = *position;
    GroupLag { lag, lag_seconds: age_seconds(oldest_ms), in_flight, retrying, dead, expired }
}

/// The age of the oldest message that a group has not finished. 0 if there is none.
pub(crate) fn age_seconds(oldest_ms: Option<u64>) -> u64 {
    let now_ms = since_1970_ms(SystemTime::now());
    oldest_ms.map_or(0, |oldest_ms| now_ms.saturating_sub(oldest_ms) / 1000)
}

/// Updates the metrics of the groups in the partitions that this peer leads.
pub(crate) async fn update_metrics(metrics: &Metrics, handle: &Handle, timeout_ms: u32) {
    let request = Request::NodeGroups { node: handle.node() };
    let Ok(Answer::NodeGroups(groups)) = handle.request(request, timeout_ms).await.result else { return };
    let group = |summary: GroupSummary| (summary.topic.into(), summary.group.into(), lag(&summary.position));
    metrics.consumer_groups.update(groups.into_iter().map(group).collect());
}

/// Creates a group or changes its settings. Returns the topic afterwards.
///
/// # Errors
/// Those of the leader of the metadata.
async fn put_settings(
    broker: &BrokerClient,
    topic: &Topic,
    stored_name: &Name,
    settings: Option<GroupSettings>,
) -> Result<Arc<Topic>, Problem> {
    let (id, name) = (topic.id, stored_name.clone());
    send_change(broker, ask::PutGroup { topic: topic.name.clone(), id, name, settings }).await
}

/// Applies a patch to the newest settings of a group, or to the defaults for a new one. Returns the topic afterwards.
///
/// # Errors
/// `invalid-argument`, and those of the leader of the metadata.
pub(crate) async fn patch_settings(
    broker: &BrokerClient,
    topic: &Topic,
    stored_name: &Name,
    patch: &GroupPatch,
    may_create: bool,
) -> Result<Arc<Topic>, Problem> {
    let before = topic.group(stored_name).map(|group| group.settings.clone()).unwrap_or_default();
    let changed = Some(patch.apply(&before)?).filter(|after| *after != before);
    // Unlike a change, a request without settings is repeated after a failure.
    if changed.is_none() || broker.handle.meta().feature_level < feature::GROUP_EDITS {
        return put_settings(broker, topic, stored_name, changed).await;
    }
    let GroupPatch { order, lease_ms, attempts, backoff_ms, .. } = patch.clone();
    let name = stored_name.clone();
    let edit = GroupEdit {
        topic: topic.name.clone(),
        id: topic.id,
        name,
        may_create,
        order,
        lease_ms,
        attempts,
        backoff_ms,
    };
    send_change(broker, Box::new(edit)).await
}

async fn send_change(
    broker: &BrokerClient,
    request: impl Ask<Answer = TopicInfo>,
) -> Result<Arc<Topic>, Problem> {
    let topic = Arc::new(Topic::from(broker.request(request).await?.answer));
    broker
        .wait_applied(|meta| meta.topics_version() >= topic.groups.last().map_or(0, |group| group.id.0))
        .await;
    Ok(topic)
}
