//! Sends requests for the consumer groups of Kafka clients to their coordinators, along the links.

pub(crate) mod kafka_commits;
pub(crate) mod kafka_lag;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

use futures_util::future::try_join_all;
use hcube_api::topics::{CreateTopic, Partitions};
use hcube_api::{Code, Problem};
use hcube_coordinator::entry::{Commit, commit_records, committed_partitions};
use hcube_coordinator::error::GroupError;
use hcube_coordinator::id::GroupId;
use hcube_coordinator::request::{GroupCall, GroupRequest, GroupResponse, GroupView, MemberRef, decode};
use hcube_core::feature;
use hcube_core::ids::{NodeId, TopicId, Vertex};
use hcube_core::record::{Batch, BatchProducer};
use hcube_core::topic::{KAFKA_GROUPS_PARTITIONS, Name, kafka_groups_topic, slot_of};
use hcube_metadata::Topic;
use hcube_metadata::access::AccessAction;
use hcube_protocol::coordinator::BODY_BYTES_MAX;
use hcube_protocol::request::{TransactionalPublish, ask};
use hcube_protocol::transaction::{Participant, TransactionRef};
use hcube_protocol::{Answer, Request};

use super::access::caller::Caller;
use super::broker::{BrokerClient, BrokerReply, topic_ref};
use super::error::{needs_level, not_ready};
use super::limits::response_memory::{ENTRY_BYTES, PARTITION_BYTES};

/// Bytes of a group's name at most, as in Kafka.
const NAME_BYTES_MAX: usize = i16::MAX as usize;
/// Bytes of the text beside an offset. Kafka Streams keeps its time there.
pub(crate) const METADATA_BYTES_MAX: usize = 4096;

/// Why a request for a group has failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CoordinatorError {
    /// The coordinator has refused it.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// It is invalid, or has not reached the coordinator in time.
    #[error("{}", .0.detail)]
    Service(Problem),
}

impl From<Problem> for CoordinatorError {
    fn from(problem: Problem) -> Self {
        Self::Service(problem)
    }
}

impl From<CoordinatorError> for Problem {
    fn from(error: CoordinatorError) -> Self {
        let error = match error {
            CoordinatorError::Service(problem) => return problem,
            CoordinatorError::Group(error) => error,
        };
        let code = match error {
            GroupError::UnknownGroup => Code::UnknownGroup,
            GroupError::DiskFull => Code::DiskFull,
            GroupError::MemoryFull => Code::LimitReached,
            GroupError::NotEmpty => Code::NotEmpty,
            _ => return not_ready(&error.to_string()),
        };
        Self::new(code, error.to_string())
    }
}

/// The memory of a coordinator's response on its way to the client.
fn response_bytes(response: &GroupResponse, encoded_bytes: usize) -> usize {
    let of_group =
        |group: &GroupView| ENTRY_BYTES * (1 + group.members.len()) + size_of_val(&group.offsets[..]);
    match response {
        GroupResponse::Offsets(Some(offsets)) => 2 * encoded_bytes + PARTITION_BYTES * offsets.len(),
        GroupResponse::Groups(groups) => 2 * encoded_bytes + groups.iter().map(of_group).sum::<usize>(),
        GroupResponse::Joined(_) | GroupResponse::Synced(_) => encoded_bytes,
        _ => 0,
    }
}

/// The right on its group that a request needs.
pub(crate) fn action_of(request: &GroupRequest) -> AccessAction {
    use GroupRequest as R;
    match request {
        R::Offsets(_) | R::Describe | R::List { .. } => AccessAction::Describe,
        R::Delete | R::DeleteOffsets(_) | R::DeleteTopic(_) => AccessAction::Delete,
        R::ReserveId
        | R::Join { .. }
        | R::AwaitJoin
        | R::Sync(_)
        | R::ClassicHeartbeat
        | R::Leave(_)
        | R::ConsumerHeartbeat(_)
        | R::Commit(_)
        | R::CheckCommit(_) => AccessAction::Read,
    }
}

/// A commit that follows all earlier ones of this process.
pub(crate) fn new_commit(topic: &Topic, offset: i64, metadata: String) -> Commit {
    static PROCESS: LazyLock<u32> = LazyLock::new(rand::random);
    static LAST: AtomicU64 = AtomicU64::new(0);
    Commit {
        offset,
        metadata,
        topic_version: topic.version,
        order: (*PROCESS, LAST.fetch_add(1, Ordering::Relaxed)),
    }
}

impl BrokerClient {
    /// The group with this name, if the client may do this with it.
    ///
    /// # Errors
    /// `invalid-name`, `forbidden`.
    pub fn kafka_group(&self, name: &str, action: AccessAction) -> Result<GroupId, Problem> {
        let meta = self.handle.meta();
        let group = self.caller.kafka_group(&meta, name, action)?;
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            let detail = format!("the name of a consumer group has 1 to {NAME_BYTES_MAX} bytes");
            return Err(Problem::new(Code::InvalidName, detail));
        }
        if meta.feature_level < feature::KAFKA_COORDINATOR && group.to_string().parse::<Name>().is_err() {
            let problem =
                needs_level(&format!("the name of consumer group {name:?}"), feature::KAFKA_COORDINATOR);
            return Err(Problem::new(Code::InvalidName, problem.detail));
        }
        Ok(group)
    }

    pub fn group_call(&self, group: GroupId, member: MemberRef, request: GroupRequest) -> GroupCall {
        GroupCall { group, client: self.caller.group_caller(&self.handle.meta().access), member, request }
    }

    /// Sends a call to the coordinator of its group. Also returns the path that it took.
    ///
    /// # Errors
    /// Those of the coordinator, and of the way to it.
    pub async fn coordinate(
        &self,
        call: &GroupCall,
    ) -> Result<(GroupResponse, Vec<Vertex>), CoordinatorError> {
        self.coordinate_in(call.group.partition(), call).await
    }

    /// Changes a group from outside, which is only possible while it has no members. `members` is their last known number.
    ///
    /// # Errors
    /// `not-empty`; those of [`Self::coordinate`].
    pub async fn change_kafka_group(
        &self,
        name: &str,
        members: u32,
        request: GroupRequest,
    ) -> Result<(), Problem> {
        let call =
            self.group_call(self.kafka_group(name, action_of(&request))?, MemberRef::default(), request);
        match self.coordinate(&call).await {
            Err(CoordinatorError::Group(GroupError::NotEmpty | GroupError::UnknownMember)) => {
                let detail = format!(
                    "consumer group {name} has consumers, which would overwrite the change; stop them first, or wait until their \
                     sessions have timed out"
                );
                Err(Problem::new(Code::NotEmpty, detail).with("members", members.max(1)))
            }
            result => Ok(result.map(drop)?),
        }
    }

    async fn coordinate_in(
        &self,
        partition: u16,
        call: &GroupCall,
    ) -> Result<(GroupResponse, Vec<Vertex>), CoordinatorError> {
        let request = call.encode(topic_ref(&*self.groups_topic().await?), partition);
        if request.bytes() > BODY_BYTES_MAX {
            return Err(GroupError::TooLarge.into());
        }
        self.memory.check()?;
        let BrokerReply { answer, path } = self.request(request).await?;
        let mut response = decode(&answer)?;
        if let GroupResponse::Groups(groups) = &mut response {
            let meta = self.handle.meta();
            groups.retain_mut(|group| self.caller.restrict_view(&meta, group));
        }
        if let Answer::Coordinated(body) = &answer {
            self.memory.add(response_bytes(&response, body.len()))?;
        }
        Ok((response, path))
    }

    /// The groups that the client may see, with its names for them. `is_local` selects those that this peer coordinates.
    ///
    /// # Errors
    /// Those of [`Self::coordinate`].
    pub async fn list_kafka_groups(
        &self,
        is_local: bool,
        has_partitions: bool,
    ) -> Result<Vec<(String, GroupView)>, CoordinatorError> {
        self.list_kafka_groups_in(0..KAFKA_GROUPS_PARTITIONS, is_local, has_partitions).await
    }

    /// Like [`Self::list_kafka_groups`], for some partitions of the groups' topic.
    ///
    /// # Errors
    /// Those of [`Self::coordinate`].
    pub async fn list_kafka_groups_in(
        &self,
        partitions: Range<u16>,
        is_local: bool,
        has_partitions: bool,
    ) -> Result<Vec<(String, GroupView)>, CoordinatorError> {
        let view = self.view();
        // Without the topic, no Kafka client has used a group yet.
        let Some(topic) = view.meta.topic(&kafka_groups_topic()) else { return Ok(Vec::new()) };
        let names = self.caller.group_names(&view.meta);
        let group =
            GroupId { scope: if names.observes { "" } else { names.scope }.to_owned(), name: String::new() };
        // Its topics decide whether an observer sees a group.
        let has_partitions = has_partitions || self.caller.only_observes(&group.scope);
        let call = self.group_call(group, MemberRef::default(), GroupRequest::List { has_partitions });
        let leads = |partition| {
            let status = view.status.shards.get(&slot_of(&topic.name, partition, view.meta.slots).into());
            status.is_some_and(|status| status.leader == Some(view.status.node))
        };
        let partitions = partitions.filter(|partition| !is_local || leads(*partition));
        let lists = try_join_all(partitions.map(|partition| self.coordinate_in(partition, &call))).await?;
        let groups = lists.into_iter().flat_map(|(response, _)| response.into_groups());
        let groups = groups.filter(|group| self.caller.may_list(&view.meta, &group.id));
        Ok(groups.filter_map(|group| Some((names.show(&group.id.scope, &group.id.name)?, group))).collect())
    }

    /// The peer that coordinates the groups of a partition. It has confirmed that with a majority.
    ///
    /// # Errors
    /// Those of the partition's leader.
    pub async fn find_coordinator(&self, partition: u16) -> Result<NodeId, Problem> {
        let topic = topic_ref(&*self.groups_topic().await?);
        Ok(self.request(ask::Describe { topic, partition }).await?.answer.leader)
    }

    /// The partition of a group, as a participant of transactions.
    ///
    /// # Errors
    /// Those of the creation of the groups' topic.
    pub async fn group_participant(&self, group: &GroupId) -> Result<Participant, Problem> {
        Ok(self.participant(&*self.groups_topic().await?, group.partition()))
    }

    /// Adds offsets to a transaction. The group has them when that commits.
    ///
    /// # Errors
    /// Those of the transaction, and of the leader of the group's partition.
    pub async fn hold_offsets(
        &self,
        group: &GroupId,
        commits: Vec<(TopicId, u16, Commit)>,
        transaction: TransactionRef,
    ) -> Result<(), Problem> {
        let (topic, partition) = (topic_ref(&*self.groups_topic().await?), group.partition());
        let records = commit_records(group, commits, self.handle.meta().feature_level);
        let batch = Batch::build(BatchProducer::default(), &records)?;
        let publish = TransactionalPublish { topic, partition, batch, transaction, is_held: true };
        self.request(Request::PublishInTransaction(Box::new(publish))).await.map(drop)
    }

    /// The partitions in which an open transaction may change the offset of a group.
    ///
    /// # Errors
    /// Those of the leader of the group's partition.
    pub async fn unstable_partitions(&self, group: &GroupId) -> Result<BTreeSet<(TopicId, u16)>, Problem> {
        let (open, _) =
            self.open_transactions(&*self.groups_topic().await?, group.partition(), false).await?;
        let mut partitions = BTreeSet::new();
        for batch in open.into_iter().flat_map(|open| open.held) {
            partitions.extend(
                Batch::parse(batch)?.records()?.iter().flat_map(|record| committed_partitions(group, record)),
            );
        }
        Ok(partitions)
    }

    /// The topic of all groups. Its first use creates it.
    async fn groups_topic(&self) -> Result<Arc<Topic>, Problem> {
        let name = kafka_groups_topic();
        if self.handle.meta().topic(&name).is_none() {
            let partitions = Partitions::try_from(KAFKA_GROUPS_PARTITIONS).expect("a valid number");
            let administrator = Self { caller: Arc::new(Caller::administrator()), ..self.clone() };
            Box::pin(administrator.create_topic(&name, CreateTopic { partitions, ..CreateTopic::default() }))
                .await?;
        }
        self.handle
            .meta()
            .topic(&name)
            .cloned()
            .ok_or_else(|| not_ready("the topic of the groups is being created"))
    }
}
