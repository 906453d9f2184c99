//! The metadata state machine: members, replica placement and topics of a cluster.
//!
//! Every peer has a copy. It starts from the [`genesis`] state and applies the log of the metadata shard.

#![warn(missing_docs)]

pub mod access;
mod annotations;
pub mod archive;
mod archived;
mod balancing;
pub mod change;
pub mod command;
pub mod cube;
mod group_edit;
pub mod history;
pub mod load;
mod loss_records;
mod losses;
pub mod placement;
pub mod rebalancer;
mod replicas;
pub mod settings;
mod snapshot;
pub mod tiering;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use hcube_core::access::{Access, OwnedTopics, Principal, TargetTopic};
use hcube_core::consumer_group::ConsumerGroup;
use hcube_core::ids::{
    ClusterId, ConsumerGroupId, Incarnation, NodeId, ReplicaId, ShardId, Slot, TopicId, Vertex,
};
use hcube_core::meta::Founder;
use hcube_core::topic::{Name, Retention};
use hcube_core::tree::CollectTree as _;
use hcube_core::{feature, limits};
use serde::{Deserialize, Serialize};

use crate::access::{AccessAction, AccessRefusal, Accounts, Authorizer, Permit, Resource};
use crate::archive::ArchiveState;
use crate::cube::Cube;
use crate::history::ShardHistory;
use crate::placement::{Candidate, NodeStatus, PlanError, metadata_voters, plan};

pub use annotations::Annotations;
pub use balancing::{BalancingState, LoadKind, LoadMove, LoadStep};
pub use change::{Change, ChangeError, Changed, MemberAddresses};
pub use command::MetaCommand;
pub use group_edit::GroupEdit;
pub use loss_records::{LossChange, LossRecord, LostRange};
pub use replicas::{Placement, Replica};
pub use settings::{StoredSettings, TopicUpdate, TypedSettings};

/// A peer that belongs to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Node id.
    pub node: NodeId,
    /// Id of the disk to which the node id is bound.
    pub incarnation: Incarnation,
    /// Position in the hypercube.
    pub vertex: Vertex,
    /// Failure domain. Empty if unknown.
    pub zone: String,
    /// Address for other peers, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub client_address: String,
    /// Whether the member is active, draining or dead.
    pub status: NodeStatus,
}

impl Member {
    /// Converts the member for the planner.
    #[must_use]
    pub fn candidate(&self) -> Candidate {
        let Self { node, vertex, status, .. } = *self;
        Candidate { node, vertex, zone: self.zone.clone(), status }
    }
}

/// A forced recovery of a shard that had permanently lost its majority. Acknowledged messages may be lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// The recovered shard.
    pub shard: ShardId,
    /// Epoch of the recovery.
    pub epoch: u64,
    /// The node whose replica was kept, or `None` if no replica was left and the shard was reset.
    pub survivor: Option<NodeId>,
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// Topic id. A topic that is deleted and created again gets a new one.
    pub id: TopicId,
    /// Topic name.
    pub name: Name,
    /// Number of partitions, which never decreases.
    pub partitions: u16,
    /// How long partitions keep records.
    pub retention: Retention,
    /// The value of [`Meta::topics_version`] when the topic was created, or received partitions or annotations.
    pub version: u64,
    /// The namespace that owns the topic. Empty: the hypercube's own.
    pub owner: String,
    /// The consumer groups, in order of their creation.
    pub groups: Vec<ConsumerGroup>,
}

impl Topic {
    /// Finds a consumer group by name.
    #[must_use]
    pub fn group(&self, name: &Name) -> Option<&ConsumerGroup> {
        self.groups.iter().find(|group| group.name == *name)
    }

    /// Upper bound for the size of the topic in the encoded metadata.
    fn encoded_bytes_max(&self) -> usize {
        let groups: usize = self.groups.iter().map(ConsumerGroup::encoded_bytes_max).sum();
        TOPIC_BYTES + self.name.as_str().len() + self.owner.len() + groups
    }
}

/// Upper bound for the encoded size of a topic and its number of read replicas, without name and owner.
const TOPIC_BYTES: usize = 78;
/// Number of low bits of [`Meta::topics_version`] that count changes. The bits above are incremented when the
/// metadata is recovered after losing its majority.
const VERSION_BITS: u32 = 40;

/// A sorted map that can be cloned in constant time. Readers keep snapshots of the metadata, which may have tens of
/// thousands of topics.
type SnapshotMap<K, V> = rpds::RedBlackTreeMapSync<K, V>;
type TopicMap<K> = SnapshotMap<K, Arc<Topic>>;

/// The replicated metadata of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Meta {
    /// Permanent cluster ID.
    pub cluster: ClusterId,
    /// Number of slots, S. A power of two that never changes.
    pub slots: u16,
    /// The desired replication factor.
    pub replication: u8,
    /// The feature level, see [`feature`]. Peers that do not support it cannot take part.
    pub feature_level: u32,
    /// Incremented with every change of members or placement.
    pub epoch: u64,
    /// The next unused node id.
    pub next_node: u64,
    /// The next unused replica id.
    pub next_replica: u64,
    /// Members by node id.
    pub members: BTreeMap<NodeId, Member>,
    /// Replaced members that still have a replica in some placement.
    pub lost: BTreeMap<NodeId, Member>,
    /// Incarnations that can never join again, with their node ids.
    pub retired: BTreeMap<Incarnation, NodeId>,
    /// Whether replica moves are paused.
    pub paused: bool,
    /// Balancing by load.
    pub balancing: BalancingState,
    /// Forced recoveries, oldest first.
    pub losses: Vec<Loss>,
    /// Number of read replicas by topic. Topics without read replicas are omitted.
    pub read_replicas: BTreeMap<TopicId, u8>,
    /// Placement of the metadata shard.
    pub metadata: Placement,
    /// Placement of each slot.
    pub placement: Vec<Placement>,
    /// Who may do what. A change of the rules replaces the `Arc`.
    pub access: Arc<Access>,
    /// Users, ACLs, observers and renewed tokens.
    pub accounts: Arc<Accounts>,
    /// The archive in object storage.
    pub archive: Arc<ArchiveState>,
    /// What recoveries have lost, oldest first.
    pub loss_records: Arc<Vec<LossRecord>>,
    /// See [`Meta::apply_entry`].
    pub history: ShardHistory,
    topics: TopicMap<Name>,
    by_id: TopicMap<TopicId>,
    /// Topics without annotations are omitted.
    annotations: SnapshotMap<TopicId, Annotations>,
    /// Sum of [`Topic::encoded_bytes_max`] and of the sizes of all annotations.
    topics_bytes: usize,
    /// What each namespace owns. Namespaces without topics are omitted.
    owned: SnapshotMap<String, OwnedTopics>,
    topics_version: u64,
    /// Ids of recently deleted topics, oldest first.
    deleted: VecDeque<TopicId>,
}

/// Error returned if a cluster cannot be created from the given arguments.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GenesisError {
    /// There are no founders, or too many.
    #[error("unsupported number of peers: {0} (must be 1 to {max})", max = limits::PEERS_MAX)]
    Peers(usize),
    /// The vertices are not `0..N` without repetition.
    #[error("the {0} founders must have the vertices from 0 upwards, each once")]
    Vertices(usize),
    /// Two founders have the same incarnation.
    #[error("two founders have the same incarnation {0}")]
    Incarnation(Incarnation),
    /// The number of slots is not a power of two, or too large.
    #[error("invalid number of slots: {0} (must be a power of two up to {max})", max = limits::SLOTS_MAX)]
    Slots(u16),
    /// The replication factor is not 1, 3, 5 or 7.
    #[error("invalid replication factor: {0} (must be 1, 3, 5 or 7)")]
    Replication(u8),
    /// The planner found no placement.
    #[error(transparent)]
    Plan(#[from] PlanError),
}

/// Computes the initial metadata of a cluster. This is a pure function, so that a repeated request has the same
/// result.
///
/// # Errors
/// If the founders, the number of slots or the replication factor are invalid.
pub fn genesis(
    cluster: ClusterId,
    mut founders: Vec<Founder>,
    slots: u16,
    replication: u8,
) -> Result<Meta, GenesisError> {
    founders.sort_by_key(|founder| founder.vertex);
    check_founders(&founders, slots, replication)?;
    let members: BTreeMap<NodeId, Member> = (1..)
        .zip(founders)
        .map(|(id, f)| {
            let node = NodeId(id);
            let member = Member {
                node,
                incarnation: f.incarnation,
                vertex: f.vertex,
                zone: f.zone,
                peer_address: f.peer_address,
                client_address: f.client_address,
                status: NodeStatus::Active,
            };
            (node, member)
        })
        .collect_tree();
    let candidates: Vec<Candidate> = members.values().map(Member::candidate).collect();
    let assignments = plan(&candidates, slots, replication, &[])?;
    let mut next_replica = 1..;
    let mut replica =
        |node| Replica { id: ReplicaId(next_replica.next().expect("the range is unbounded")), node };
    let placement = assignments
        .into_iter()
        .map(|assignment| {
            let voters = assignment.replicas.into_iter().map(&mut replica).collect();
            Placement::initial(voters, Vec::new(), assignment.leader)
        })
        .collect();
    let mut voting = metadata_voters(&candidates, &[]);
    voting.sort_unstable();
    let voters = voting.iter().copied().map(&mut replica).collect();
    let learners = members.keys().copied().filter(|node| !voting.contains(node)).map(&mut replica).collect();
    let metadata = Placement::initial(voters, learners, voting[0]);
    let next_replica = replica(NodeId(0)).id.0;
    Ok(Meta {
        cluster,
        slots,
        replication,
        feature_level: feature::NEWEST,
        epoch: 1,
        next_node: members.len() as u64 + 1,
        next_replica,
        members,
        lost: BTreeMap::new(),
        retired: BTreeMap::new(),
        paused: false,
        balancing: BalancingState::default(),
        losses: Vec::new(),
        read_replicas: BTreeMap::new(),
        metadata,
        placement,
        access: Arc::default(),
        accounts: Arc::default(),
        archive: Arc::default(),
        loss_records: Arc::default(),
        history: ShardHistory::default(),
        topics: TopicMap::new_sync(),
        by_id: TopicMap::new_sync(),
        annotations: SnapshotMap::new_sync(),
        topics_bytes: 0,
        owned: SnapshotMap::new_sync(),
        topics_version: 1,
        deleted: VecDeque::new(),
    })
}

fn check_founders(founders: &[Founder], slots: u16, replication: u8) -> Result<(), GenesisError> {
    let count = founders.len();
    if count == 0 || count > usize::from(limits::PEERS_MAX) {
        return Err(GenesisError::Peers(count));
    }
    if founders.iter().zip(0..).any(|(founder, vertex)| founder.vertex != Vertex(vertex)) {
        return Err(GenesisError::Vertices(count));
    }
    let mut incarnations: Vec<_> = founders.iter().map(|founder| founder.incarnation).collect();
    incarnations.sort_unstable();
    if let Some(twice) = incarnations.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(GenesisError::Incarnation(twice[0]));
    }
    if !slots.is_power_of_two() || slots > limits::SLOTS_MAX {
        return Err(GenesisError::Slots(slots));
    }
    if ![1, 3, 5, 7].contains(&replication) {
        return Err(GenesisError::Replication(replication));
    }
    Ok(())
}

impl Meta {
    /// The shape of the hypercube.
    #[must_use]
    pub fn cube(&self) -> Cube {
        let peers = u16::try_from(self.members.len()).expect("`limits::PEERS_MAX` fits into a u16");
        Cube::new(peers).expect("there is at least one member")
    }

    /// The member at a vertex.
    #[must_use]
    pub fn member_at(&self, vertex: Vertex) -> Option<&Member> {
        self.members.values().find(|member| member.vertex == vertex)
    }

    /// All members and replaced members, for the planner.
    #[must_use]
    pub fn candidates(&self) -> Vec<Candidate> {
        self.members.values().chain(self.lost.values()).map(Member::candidate).collect()
    }

    /// Whether the node's disk is permanently lost. The node never takes part again.
    #[must_use]
    pub fn is_lost(&self, node: NodeId) -> bool {
        let is_dead = |member: &Member| member.status == NodeStatus::Dead;
        self.lost.contains_key(&node) || self.members.get(&node).is_some_and(is_dead)
    }

    /// Whether the node was removed from the cluster or its disk is permanently lost.
    #[must_use]
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.is_lost(node) || self.has_retired(node)
    }

    /// Whether the node's incarnation can never join again.
    fn has_retired(&self, node: NodeId) -> bool {
        self.retired.values().any(|retired| *retired == node)
    }

    /// The members whose disks are not lost.
    pub fn present(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.status != NodeStatus::Dead)
    }

    /// Whether this metadata is too old to contain the node, because its id was assigned later.
    #[must_use]
    pub fn predates(&self, node: NodeId) -> bool {
        node.0 >= self.next_node
    }

    /// Whether the replica was removed from its shard's placement. Returns false for replicas that may be created in
    /// the future.
    #[must_use]
    pub fn is_retired(&self, shard: ShardId, replica: ReplicaId) -> bool {
        let listed = |placement: &Placement| placement.all().any(|other| other.id == replica);
        replica.0 < self.next_replica && !self.placement_of(shard).is_some_and(listed)
    }

    /// The placement of a shard, or `None` for a slot that does not exist.
    #[must_use]
    pub fn placement_of(&self, shard: ShardId) -> Option<&Placement> {
        match shard.slot() {
            None => Some(&self.metadata),
            Some(Slot(slot)) => self.placement.get(usize::from(slot)),
        }
    }

    /// All shards, starting with the metadata shard.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, &Placement)> {
        let slots = self.placement.iter().zip(0..).map(|(placement, slot)| (Slot(slot).into(), placement));
        std::iter::once((ShardId::META, &self.metadata)).chain(slots)
    }

    /// Finds an existing topic by name.
    #[must_use]
    pub fn topic(&self, name: &Name) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    /// Finds an existing topic by id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }

    /// Decides whether a sender may do something. `home` is the hypercube's own namespace, which is empty outside of
    /// Kubernetes. Whether the sender's secret is still valid is not checked here.
    ///
    /// # Errors
    /// The missing right, and how to get it.
    pub fn authorize(
        &self,
        home: &str,
        who: &Principal,
        action: AccessAction,
        resource: Resource<'_>,
    ) -> Result<Permit<'_>, AccessRefusal> {
        Authorizer { access: &self.access, accounts: &self.accounts, home }.authorize(who, action, resource)
    }

    /// The topic with this name, for [`Self::authorize`].
    #[must_use]
    pub fn target_topic<'a>(&'a self, name: &'a Name) -> TargetTopic<'a> {
        TargetTopic { name, owner: self.topic(name).map(|topic| topic.owner.as_str()) }
    }

    /// All existing topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.values()
    }

    /// Number of existing topics.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// Incremented each time a topic or a consumer group is created or deleted.
    #[must_use]
    pub fn topics_version(&self) -> u64 {
        self.topics_version
    }

    /// Whether a topic that existed at `version` is missing, and this metadata is at least as new.
    #[must_use]
    pub fn is_topic_gone(&self, id: TopicId, version: u64) -> bool {
        version <= self.topics_version && !self.by_id.contains_key(&id)
    }

    /// Whether a topic that existed at `version` was deleted, so that its records can be removed. Returns false for
    /// topics that are missing because the metadata was recovered after losing its majority.
    #[must_use]
    pub fn is_topic_deleted(&self, id: TopicId, version: u64) -> bool {
        version >> VERSION_BITS == self.topics_version >> VERSION_BITS && self.is_topic_gone(id, version)
    }

    /// Whether a consumer group of an existing topic was deleted, so that its progress can be removed.
    #[must_use]
    pub fn is_group_deleted(&self, topic: TopicId, group: ConsumerGroupId) -> bool {
        let is_known = |topic: &Arc<Topic>| topic.groups.iter().any(|known| known.id == group);
        group.0 <= self.topics_version
            && group.0 >> VERSION_BITS == self.topics_version >> VERSION_BITS
            && self.topic_by_id(topic).is_some_and(|topic| !is_known(topic))
    }

    /// Starts a new range of versions, so that topics lost in a recovery are not mistaken for deleted ones.
    pub fn begin_topics_versions(&mut self) {
        self.topics_version = ((self.topics_version >> VERSION_BITS) + 1) << VERSION_BITS;
    }

    fn placement_of_mut(&mut self, shard: ShardId) -> Option<&mut Placement> {
        match shard.slot() {
            None => Some(&mut self.metadata),
            Some(Slot(slot)) => self.placement.get_mut(usize::from(slot)),
        }
    }

    /// Number of read replicas of a topic.
    #[must_use]
    pub fn read_replicas_of(&self, topic: TopicId) -> u8 {
        self.read_replicas.get(&topic).copied().unwrap_or_default()
    }

    fn owned_by(&self, owner: &str) -> OwnedTopics {
        self.owned.get(owner).copied().unwrap_or_default()
    }

    /// What the owner of a new topic will own together with it.
    fn owned_with(&self, topic: &Topic) -> OwnedTopics {
        let OwnedTopics { topics, partitions } = self.owned_by(&topic.owner);
        OwnedTopics { topics: topics + 1, partitions: partitions + u32::from(topic.partitions) }
    }

    fn insert_topic(&mut self, topic: Topic) -> Arc<Topic> {
        let topic = Arc::new(topic);
        self.owned.insert_mut(topic.owner.clone(), self.owned_with(&topic));
        self.topics_bytes += topic.encoded_bytes_max();
        self.by_id.insert_mut(topic.id, topic.clone());
        self.topics.insert_mut(topic.name.clone(), topic.clone());
        topic
    }

    fn remove_topic(&mut self, name: &Name) {
        let Some(topic) = self.topics.get(name).cloned() else { return };
        self.topics_bytes -= topic.encoded_bytes_max();
        if let Some(owned) = self.owned.get_mut(&topic.owner) {
            owned.topics -= 1;
            owned.partitions -= u32::from(topic.partitions);
            if owned.topics == 0 {
                self.owned.remove_mut(&topic.owner);
            }
        }
        self.topics.remove_mut(name);
        self.by_id.remove_mut(&topic.id);
    }
}
