//! Requests to a cluster and their responses. Clients send them to any peer; peers forward them to each other.
//!
//! To add a request: add it to the table with its answer, and classify it in [`Request::properties`] and
//! [`Request::shard`]. Peers encode both enums with postcard, so new variants go to the end.

pub mod answer;
pub(crate) mod archiving;
mod error;
mod groups;
mod properties;
mod status;
mod topic;
mod transactional;

use std::ops::Range;

use bytes::Bytes;
use hcube_core::access::AccessChange;
use hcube_core::consumer_group::GroupSettings;
use hcube_core::ids::{ConsumerGroupId, NodeId, ProducerId, ShardId, Slot, TopicId, Vertex};
use hcube_core::record::Batch;
use hcube_core::topic::{Name, Retention};
use hcube_metadata::access::AccountChange;
use hcube_metadata::archive::ArchiveChange;
use hcube_metadata::load::LoadReport;
use hcube_metadata::{Annotations, Change, Changed, GroupEdit, LossChange, Member, TopicUpdate};
use serde::{Deserialize, Serialize};

use self::archiving::{ArchiveCommand, ArchiveOutcome, RoundAnswer, RoundStep};
use crate::PartitionId;
use crate::command::{LostEntries, PreviousRegistration};
use crate::damage::{DamageReport, LogWitness, RepairOrder};
use crate::recovery::MetadataStatus;
use crate::slot::{PartitionEnds, PublisherRegistration, Tally, TimeSpan, TransactionalIdState};
use crate::transaction::{
    Isolation, PauseTicket, TransactionAnswer, TransactionChange, TransactionEnd, TransactionQuery,
    TransactionalId,
};

pub use super::stored_batch::StoredBatch;
pub use answer::{Answer, FromAnswer};
pub use error::Error;
pub use groups::{Consume, DeadRun, GroupPosition, GroupSummary, LeasedRun, OpenRun, Take};
pub use properties::{RequestProperties, ServedBy};
pub use status::{
    CompactionStatus, DiskSpace, DiskStatus, LinkAges, MessageVolume, NodeReport, ReplicaStatus, SlotStatus,
    TopicVolumes,
};
pub use topic::{TopicInfo, TopicRef};
pub use transactional::TransactionalPublish;

/// Where a pull starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartPosition {
    Offset(u64),
    /// The first record that retention has not deleted.
    Earliest,
    /// After the last record that is committed when the leader handles the request.
    Latest,
    /// The first record with this timestamp or a later one, in milliseconds since 1970.
    Timestamp(u64),
}

/// Parameters of [`Request::Pull`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    pub topic: TopicRef,
    pub partition: u16,
    pub from: StartPosition,
    pub max_records: u32,
    /// Limit of the batches in bytes. The response has at least one batch.
    pub max_bytes: u32,
    /// How long to wait for a record if there is none, in milliseconds.
    pub wait_ms: u32,
    /// Read only from this node's replica, even if it lags behind.
    pub replica: Option<NodeId>,
    /// Whether the leader must respond, because another replica could not decide.
    pub leader: bool,
    /// Encoded by [`crate::frame`].
    #[serde(skip)]
    pub isolation: Isolation,
    /// Whether a follower that is in sync may report the end of the partition, although the leader may have more records. Encoded by
    /// [`crate::frame`], and only forwarded from [`hcube_core::feature::ZONES`] on.
    #[serde(skip)]
    pub may_lag: bool,
}

/// A request with the type of its answer.
pub trait Ask {
    type Answer: FromAnswer;

    fn into_request(self) -> Request;
}

/// Defines [`Request`], and an [`Ask`] for each variant: its only value, or a struct in [`ask`] with its fields.
macro_rules! requests {
    ($(
        $(#[$doc:meta])* $name:ident
        $({ $($(#[$field_doc:meta])* $field:ident: $type:ty),* $(,)? })? $(($value:ty))? -> $answer:ty,
    )*) => {
        /// A request to the cluster.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Request {
            $($(#[$doc])* $name $({ $($(#[$field_doc])* $field: $type),* })? $(($value))?,)*
        }

        /// The variants of [`Request`] as types, which know their answers.
        pub mod ask {
            use super::*;
            $($(pub struct $name { $(pub $field: $type),* })?)*
        }

        $(
            $(impl_ask!(ask::$name, $answer, |ask| Request::$name { $($field: ask.$field),* });)?
            $(impl_ask!($value, $answer, |value| Request::$name(value));)?
        )*
    };
}

macro_rules! impl_ask {
    ($type:ty, $answer:ty, |$value:ident| $request:expr) => {
        impl Ask for $type {
            type Answer = $answer;

            fn into_request(self) -> Request {
                let $value = self;
                $request
            }
        }
    };
}

// With `-> Answer`, the kind of the answer depends on values.
requests! {
    CreateTopic {
        name: Name,
        /// Random ID, chosen by the peer that received the request from the client.
        id: TopicId,
        partitions: u16,
        retention: Retention,
        /// The namespace that owns the topic. Empty: the hypercube's own.
        owner: String,
    } -> TopicInfo,
    AlterTopic {
        name: Name,
        id: TopicId,
        retention: Retention,
        /// The number of partitions, which never decreases.
        partitions: u16,
    } -> TopicInfo,
    DeleteTopic { name: Name, id: TopicId } -> TopicInfo,
    /// Looks up a topic at the leader of the metadata shard, in case that it was just created.
    FindTopic { name: Name } -> TopicInfo,
    /// Appends a record batch.
    Publish {
        topic: TopicRef,
        partition: u16,
        /// The batch. Every peer that receives it validates all its records.
        batch: Batch,
    } -> answer::Published,
    /// Reads records.
    Pull(Pull) -> answer::Pulled,
    /// Returns offsets and replicas of a partition.
    Describe { topic: TopicRef, partition: u16 } -> answer::Partition,
    /// Registers a publisher. A repeated registration gets the next epoch.
    RegisterPublisher {
        name: Name,
        /// The producer ID for a new registration.
        id: ProducerId,
        previous: PreviousRegistration,
    } -> PublisherRegistration,
    UnregisterPublisher { name: Name } -> (),
    /// Creates a consumer group, or changes its settings.
    PutGroup {
        topic: Name,
        id: TopicId,
        name: Name,
        /// `None` creates the group with the default settings, but does not change an existing one.
        settings: Option<GroupSettings>,
    } -> TopicInfo,
    DeleteGroup { topic: Name, id: TopicId, group: ConsumerGroupId } -> TopicInfo,
    /// Changes the progress of a consumer group in a partition, and leases records to a consumer.
    Consume(Consume) -> answer::Consumed,
    /// Returns the progress of a consumer group in a partition.
    DescribeGroup {
        topic: TopicRef,
        partition: u16,
        group: ConsumerGroupId,
        /// Returns dead records from this offset on.
        dead_from: Option<u64>,
    } -> answer::GroupReport,
    /// Returns the consumer groups with unfinished records in the partitions that this node leads.
    NodeGroups { node: NodeId } -> Vec<GroupSummary>,
    /// Reads the records from `from` to `end` (exclusive) from a node's replica, for another replica that catches up.
    FetchRecords { node: NodeId, shard: ShardId, partition: PartitionId, from: u64, end: u64 } -> Answer,
    /// Changes members or placement.
    Change(Change) -> Changed,
    /// Returns the state of a node's slot replicas.
    NodeStatus { node: NodeId } -> Vec<SlotStatus>,
    /// Returns the state of a node's replica of the metadata shard.
    MetadataStatus { node: NodeId } -> MetadataStatus,
    /// Makes a node the only voter of the metadata shard, see [`crate::recovery`].
    ForceMetadata {
        node: NodeId,
        /// Nodes whose disks are permanently lost.
        lost: Vec<NodeId>,
        /// Term and index of the last entry in the node's log when it was chosen as the survivor.
        last: (u64, u64),
    } -> answer::ForcedMetadata,
    /// Changes the access rules.
    ChangeAccess(AccessChange) -> answer::Access,
    /// Deletes the records of a partition below an offset.
    DeleteRecords { topic: TopicRef, partition: u16, before: u64 } -> (),
    /// Returns the offsets of some partitions of a slot.
    SlotOffsets { slot: Slot, partitions: Vec<PartitionId> } -> Vec<Range<u64>>,
    /// See [`MetaCommand::PutTopic`](hcube_metadata::MetaCommand::PutTopic).
    PutTopic { topic: Box<TopicInfo>, is_new: bool, annotations: Annotations } -> TopicInfo,
    /// Returns the [`TimeSpan`]s of a partition.
    TimeIndex {
        topic: TopicRef,
        partition: u16,
        /// A span without a timestamp that the sender has read since.
        learned: Option<TimeSpan>,
    } -> Vec<TimeSpan>,
    UpdateTopic(Box<TopicUpdate>) -> TopicInfo,
    /// A request to the coordinator of a partition, see [`crate::coordinator`]. It may be executed more than once.
    Coordinate {
        topic: TopicRef,
        partition: u16,
        /// Whether it changes nothing. The leader then confirms its leadership first.
        is_read: bool,
        body: Bytes,
    } -> Bytes,
    /// Returns the state of a node's disk.
    NodeDisk { node: NodeId } -> DiskStatus,
    /// Returns the first [`OpenRun`]s of a consumer group in a partition.
    OpenRuns { topic: TopicRef, partition: u16, group: ConsumerGroupId } -> Vec<OpenRun>,
    /// Returns how far a partition is compacted.
    DescribeCompaction {
        topic: TopicRef,
        partition: u16,
        /// Counts the records from this offset on.
        from: u64,
    } -> Tally,
    /// Changes a transaction at its coordinator.
    Transact { id: TransactionalId, change: TransactionChange } -> TransactionAnswer,
    QueryTransaction { id: TransactionalId, query: TransactionQuery } -> Answer,
    /// Returns the transactional IDs of a slot.
    ListTransactions {
        slot: Slot,
        /// Only those of this scope.
        scope: Option<String>,
        /// Also those without a transaction.
        has_idle: bool,
    } -> Vec<(TransactionalId, TransactionalIdState)>,
    PublishInTransaction(Box<TransactionalPublish>) -> Answer,
    /// From a coordinator to a participant.
    EndTransaction(TransactionEnd) -> (),
    /// Returns the open transactions of a partition.
    OpenTransactions {
        topic: TopicRef,
        partition: u16,
        /// Whether to return its producers too.
        has_producers: bool,
    } -> answer::OpenTransactions,
    /// Returns the load of a node.
    NodeLoad { node: NodeId } -> LoadReport,
    /// Holds back the commits of the transactions that write to these topics.
    PauseCommits {
        slot: Slot,
        /// A random number.
        pause: u64,
        topics: Vec<TopicId>,
    } -> Option<PauseTicket>,
    ResumeCommits { slot: Slot, pause: u64 } -> Option<PauseTicket>,
    /// Returns both ends of some partitions of a slot.
    SlotEnds { slot: Slot, partitions: Vec<PartitionId> } -> Vec<PartitionEnds>,
    NodeCompaction { node: NodeId } -> CompactionStatus,
    NodeHealth { node: NodeId } -> Box<NodeReport>,
    NodeTopics { node: NodeId } -> TopicVolumes,
    Repair { node: NodeId, order: RepairOrder } -> Box<DamageReport>,
    /// From another replica, whose metadata has this epoch. Returns entries from an index on.
    WitnessLog { node: NodeId, shard: ShardId, epoch: u64, from: u64 } -> Box<LogWitness>,
    /// Changes users, ACLs, observers or the secrets of a token.
    ChangeAccounts(Box<AccountChange>) -> answer::Access,
    Archive(ArchiveCommand) -> ArchiveOutcome,
    /// From an archiver. A stale change fails with [`Error::Conflict`].
    ChangeArchive(Box<ArchiveChange>) -> Changed,
    /// From an archiver.
    ArchiveRound { node: NodeId, step: RoundStep } -> RoundAnswer,
    /// Reads the batch with an offset from a node's replica, whatever its checksum says.
    FetchDamaged { node: NodeId, shard: ShardId, partition: PartitionId, offset: u64 } -> Option<StoredBatch>,
    /// From a replica that was replaced, with the offsets that only it had, or from an administrator who has restored disks.
    ReportLoss { slot: Slot, lost: Box<LostEntries> } -> (),
    ChangeLosses(Box<LossChange>) -> Changed,
    EditGroup(Box<GroupEdit>) -> TopicInfo,
}

impl Ask for Request {
    type Answer = Answer;

    fn into_request(self) -> Request {
        self
    }
}

/// A [`Change`] that adds a member, or changes its status.
pub struct ChangeMember(pub Change);
impl_ask!(ChangeMember, Member, |ask| Request::Change(ask.0));

/// Returns the state of a transactional ID, if it has one.
pub struct DescribeTransactionalId(pub TransactionalId);
impl_ask!(DescribeTransactionalId, Vec<(TransactionalId, TransactionalIdState)>, |ask| {
    Request::QueryTransaction { id: ask.0, query: TransactionQuery::Describe }
});

/// The result of a request and its route through the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    pub result: Result<Answer, Error>,
    /// The vertices on the route, from the peer that received the request to the one that handled it.
    pub path: Vec<Vertex>,
}
