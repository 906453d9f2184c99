//! Requests to a cluster and their responses. Clients send them to any peer; peers forward them to each other.
//!
//! To add a request: add a variant to [`Request`], and classify it in [`Request::properties`] and [`Request::shard`].
//! Peers encode both enums with postcard, so new variants go to the end.

mod error;
mod groups;
mod status;
mod topic;
mod transactional;

use std::ops::Range;

use bytes::Bytes;
use hcube_core::access::AccessChange;
use hcube_core::consumer_group::GroupSettings;
use hcube_core::ends::VisibleEnd;
use hcube_core::ids::{ConsumerGroupId, NodeId, ProducerId, ShardId, Slot, TopicId, Vertex};
use hcube_core::meta::{Annotations, Change, Changed, Meta, TopicUpdate};
use hcube_core::record::Batch;
use hcube_core::topic::{Name, Retention, slot_of, slot_of_client};
use serde::{Deserialize, Serialize};

use crate::command::{GroupChange, PartitionId, PreviousRegistration};
use crate::recovery::MetadataStatus;
use crate::slot::{
    CompactionMarks, CompactionState, OpenTransaction, PartitionEnds, ProducerView, PublisherRegistration,
    Tally, TimeSpan, TransactionalIdState,
};
use crate::transaction::{
    IsolatedEnds, Isolation, PauseTicket, TransactionAnswer, TransactionChange, TransactionEnd,
    TransactionQuery, TransactionalId,
};

pub use error::Error;
pub use groups::{Consume, DeadRun, GroupPosition, GroupSummary, LeasedRun, OpenRun, Take};
pub use status::{CompactionStatus, DiskSpace, DiskStatus, ReplicaStatus, SlotStatus};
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
    /// Another one than the default needs [`hcube_core::feature::TRANSACTIONS`]. Encoded by [`crate::frame`].
    #[serde(skip)]
    pub isolation: Isolation,
    /// Whether a follower that is in sync may report the end of the partition, although the leader may have more records. Encoded by
    /// [`crate::frame`], and only forwarded from [`hcube_core::feature::ZONES`] on.
    #[serde(skip)]
    pub may_lag: bool,
}

/// A request to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    CreateTopic {
        name: Name,
        /// Random ID, chosen by the peer that received the request from the client.
        id: TopicId,
        partitions: u16,
        retention: Retention,
        /// The namespace that owns the topic. Empty: the hypercube's own.
        owner: String,
    },
    AlterTopic {
        name: Name,
        id: TopicId,
        retention: Retention,
        /// The number of partitions, which never decreases.
        partitions: u16,
    },
    DeleteTopic {
        name: Name,
        id: TopicId,
    },
    /// Looks up a topic at the leader of the metadata shard, in case that it was just created.
    FindTopic {
        name: Name,
    },
    /// Appends a record batch.
    Publish {
        topic: TopicRef,
        partition: u16,
        /// The batch. Every peer that receives it validates all its records.
        batch: Batch,
    },
    /// Reads records.
    Pull(Pull),
    /// Returns offsets and replicas of a partition.
    Describe {
        topic: TopicRef,
        partition: u16,
    },
    /// Registers a publisher. A repeated registration gets the next epoch.
    RegisterPublisher {
        name: Name,
        /// The producer ID for a new registration.
        id: ProducerId,
        previous: PreviousRegistration,
    },
    UnregisterPublisher {
        name: Name,
    },
    /// Creates a consumer group, or changes its settings.
    PutGroup {
        topic: Name,
        id: TopicId,
        name: Name,
        /// `None` creates the group with the default settings, but does not change an existing one.
        settings: Option<GroupSettings>,
    },
    DeleteGroup {
        topic: Name,
        id: TopicId,
        group: ConsumerGroupId,
    },
    /// Changes the progress of a consumer group in a partition, and leases records to a consumer.
    Consume(Consume),
    /// Returns the progress of a consumer group in a partition.
    DescribeGroup {
        topic: TopicRef,
        partition: u16,
        group: ConsumerGroupId,
        /// Returns dead records from this offset on.
        dead_from: Option<u64>,
    },
    /// Returns the consumer groups with unfinished records in the partitions that this node leads.
    NodeGroups {
        node: NodeId,
    },
    /// Reads the records from `from` to `end` (exclusive) from a node's replica, for another replica that catches up.
    FetchRecords {
        node: NodeId,
        shard: ShardId,
        partition: PartitionId,
        from: u64,
        end: u64,
    },
    /// Changes members or placement.
    Change(Change),
    /// Returns the state of a node's slot replicas.
    NodeStatus {
        node: NodeId,
    },
    /// Returns the state of a node's replica of the metadata shard.
    MetadataStatus {
        node: NodeId,
    },
    /// Makes a node the only voter of the metadata shard, see [`crate::recovery`].
    ForceMetadata {
        node: NodeId,
        /// Nodes whose disks are permanently lost.
        lost: Vec<NodeId>,
        /// Term and index of the last entry in the node's log when it was chosen as the survivor.
        last: (u64, u64),
    },
    /// Changes the access rules.
    ChangeAccess(AccessChange),
    /// Deletes the records of a partition below an offset.
    DeleteRecords {
        topic: TopicRef,
        partition: u16,
        before: u64,
    },
    /// Returns the offsets of some partitions of a slot.
    SlotOffsets {
        slot: Slot,
        partitions: Vec<PartitionId>,
    },
    /// See [`MetaCommand::PutTopic`](hcube_core::meta::MetaCommand::PutTopic). Send it only at that feature level.
    PutTopic {
        topic: Box<TopicInfo>,
        is_new: bool,
        annotations: Annotations,
    },
    /// Returns the [`TimeSpan`]s of a partition. Send it only from [`hcube_core::feature::TIME_INDEX`] on.
    TimeIndex {
        topic: TopicRef,
        partition: u16,
        /// A span without a timestamp that the sender has read since.
        learned: Option<TimeSpan>,
    },
    /// Send it only from [`hcube_core::feature::TOPIC_UPDATES`] on.
    UpdateTopic(Box<TopicUpdate>),
    /// A request to the coordinator of a partition, see [`crate::coordinator`]. It may be executed more than once.
    Coordinate {
        topic: TopicRef,
        partition: u16,
        /// Whether it changes nothing. The leader then confirms its leadership first.
        is_read: bool,
        body: Bytes,
    },
    /// Returns the state of a node's disk. Send it only from [`hcube_core::feature::USAGE_REPORTS`] on.
    NodeDisk {
        node: NodeId,
    },
    /// Returns the first [`OpenRun`]s of a consumer group in a partition. Send it only from
    /// [`hcube_core::feature::USAGE_REPORTS`] on.
    OpenRuns {
        topic: TopicRef,
        partition: u16,
        group: ConsumerGroupId,
    },
    /// Returns how far a partition is compacted. Send it only from [`hcube_core::feature::COMPACTION`] on.
    DescribeCompaction {
        topic: TopicRef,
        partition: u16,
        /// Counts the records from this offset on.
        from: u64,
    },
    /// Changes a transaction at its coordinator. This and the following requests need [`hcube_core::feature::TRANSACTIONS`].
    Transact {
        id: TransactionalId,
        change: TransactionChange,
    },
    QueryTransaction {
        id: TransactionalId,
        query: TransactionQuery,
    },
    /// Returns the transactional IDs of a slot.
    ListTransactions {
        slot: Slot,
        /// Only those of this scope.
        scope: Option<String>,
        /// Also those without a transaction.
        has_idle: bool,
    },
    PublishInTransaction(Box<TransactionalPublish>),
    /// From a coordinator to a participant.
    EndTransaction(TransactionEnd),
    /// Returns the open transactions of a partition.
    OpenTransactions {
        topic: TopicRef,
        partition: u16,
        /// Whether to return its producers too.
        has_producers: bool,
    },
    /// Returns the load of a node. Send it only from [`hcube_core::feature::BALANCING`] on.
    NodeLoad {
        node: NodeId,
    },
    /// Holds back the commits of the transactions that write to these topics. This and the next two need [`hcube_core::feature::CUTS`].
    PauseCommits {
        slot: Slot,
        /// A random number.
        pause: u64,
        topics: Vec<TopicId>,
    },
    ResumeCommits {
        slot: Slot,
        pause: u64,
    },
    /// Returns both ends of some partitions of a slot.
    SlotEnds {
        slot: Slot,
        partitions: Vec<PartitionId>,
    },
    /// Send it only from [`hcube_core::feature::COMPACTION_REPORTS`] on.
    NodeCompaction {
        node: NodeId,
    },
}

/// Which peer can handle a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// The leader of the request's shard.
    Leader,
    /// Any replica of the request's shard.
    AnyReplica,
    /// This node.
    Node(NodeId),
}

/// How peers treat a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestProperties {
    pub route: Route,
    /// Whether the request changes anything. If its response is lost, the outcome is unknown.
    pub mutates: bool,
    /// Whether a peer may send the request again if the first attempt may have been executed.
    pub retry_safe: bool,
    /// Value of the label `kind` in metrics.
    pub label: &'static str,
}

impl Request {
    #[must_use]
    pub fn properties(&self) -> RequestProperties {
        let read = |label, route| RequestProperties { route, mutates: false, retry_safe: true, label };
        let write =
            |label| RequestProperties { route: Route::Leader, mutates: true, retry_safe: false, label };
        let idempotent_write = |label| RequestProperties { retry_safe: true, ..write(label) };
        match self {
            Self::CreateTopic { .. } | Self::PutTopic { is_new: true, .. } => {
                idempotent_write("create-topic")
            }
            Self::AlterTopic { .. } | Self::PutTopic { is_new: false, .. } | Self::UpdateTopic(_) => {
                write("alter-topic")
            }
            // The response to a repeated deletion would be `UnknownTopic`.
            Self::DeleteTopic { .. } => write("delete-topic"),
            Self::FindTopic { .. } => read("find-topic", Route::Leader),
            // Batches of a producer are deduplicated, but the first response may still arrive. Only the publisher may
            // retry.
            Self::Publish { .. } | Self::PublishInTransaction(_) => write("publish"),
            // A late retry would fence the next producer, end the next transaction, or report that it has aborted none.
            Self::Transact {
                change:
                    TransactionChange::Init { .. }
                    | TransactionChange::Expire { .. }
                    | TransactionChange::Decide { fresh: None, .. },
                ..
            } => write("transact"),
            Self::Transact { .. } => idempotent_write("transact"),
            Self::EndTransaction(_) => idempotent_write("end-transaction"),
            Self::QueryTransaction { .. } | Self::ListTransactions { .. } | Self::OpenTransactions { .. } => {
                read("describe-transactions", Route::Leader)
            }
            Self::Pull(Pull { replica: Some(node), .. }) => read("pull", Route::Node(*node)),
            Self::Pull(Pull { leader: true, .. }) => read("pull", Route::Leader),
            Self::Pull(_) => read("pull", Route::AnyReplica),
            Self::DeleteRecords { .. } => idempotent_write("delete-records"),
            Self::Describe { .. } => read("describe", Route::Leader),
            Self::DescribeCompaction { .. } => read("describe-compaction", Route::Leader),
            Self::TimeIndex { .. } => read("time-index", Route::Leader),
            Self::PauseCommits { .. } | Self::ResumeCommits { .. } => read("pause-commits", Route::Leader),
            Self::SlotOffsets { .. } | Self::SlotEnds { .. } => read("slot-offsets", Route::Leader),
            // A retry would take another epoch and fence the first one.
            Self::RegisterPublisher { .. } => write("register-publisher"),
            Self::UnregisterPublisher { .. } => write("unregister-publisher"),
            // A late retry could revert newer settings.
            Self::PutGroup { settings: Some(_), .. } => write("put-group"),
            Self::PutGroup { settings: None, .. } => idempotent_write("put-group"),
            Self::DeleteGroup { .. } => write("delete-group"),
            // A late retry could set the group back again.
            Self::Consume(Consume { changes, .. })
                if changes.iter().any(|change| matches!(change, GroupChange::Seek { .. })) =>
            {
                write("consume")
            }
            // Outcomes count for one lease only, and a repeated `Take` gets the same records.
            Self::Consume(_) => idempotent_write("consume"),
            Self::DescribeGroup { .. } => read("describe-group", Route::Leader),
            Self::OpenRuns { .. } => read("open-runs", Route::Leader),
            Self::NodeLoad { node } => read("node-load", Route::Node(*node)),
            Self::NodeDisk { node } | Self::NodeCompaction { node } => read("node-disk", Route::Node(*node)),
            Self::Coordinate { is_read: true, .. } => read("kafka-group", Route::Leader),
            Self::Coordinate { is_read: false, .. } => idempotent_write("kafka-group"),
            Self::NodeGroups { node } => read("node-groups", Route::Node(*node)),
            Self::FetchRecords { node, .. } => read("fetch-records", Route::Node(*node)),
            Self::Change(Change::Settled { .. } | Change::ReplaceReplica { .. }) => {
                idempotent_write("change")
            }
            // A late retry could revert a newer change, for example restart a drain that was cancelled.
            Self::Change(_) => write("change"),
            Self::NodeStatus { node } => read("node-status", Route::Node(*node)),
            Self::MetadataStatus { node } => read("metadata-status", Route::Node(*node)),
            Self::ForceMetadata { node, .. } => {
                RequestProperties { route: Route::Node(*node), ..write("force-metadata") }
            }
            // A late retry could revert a newer change, for example unblock an identity again.
            Self::ChangeAccess(_) => write("change-access"),
        }
    }

    /// The shard that the request reads or changes.
    #[must_use]
    pub fn shard(&self, meta: &Meta) -> ShardId {
        match self {
            Self::CreateTopic { .. }
            | Self::AlterTopic { .. }
            | Self::PutTopic { .. }
            | Self::UpdateTopic(_)
            | Self::DeleteTopic { .. }
            | Self::FindTopic { .. }
            | Self::Change(_)
            | Self::NodeStatus { .. }
            | Self::NodeDisk { .. }
            | Self::NodeCompaction { .. }
            | Self::NodeLoad { .. }
            | Self::MetadataStatus { .. }
            | Self::ForceMetadata { .. }
            | Self::ChangeAccess(_)
            | Self::PutGroup { .. }
            | Self::DeleteGroup { .. }
            | Self::NodeGroups { .. } => ShardId::META,
            Self::Publish { topic, partition, .. }
            | Self::Pull(Pull { topic, partition, .. })
            | Self::DeleteRecords { topic, partition, .. }
            | Self::Describe { topic, partition }
            | Self::TimeIndex { topic, partition, .. }
            | Self::OpenRuns { topic, partition, .. }
            | Self::DescribeCompaction { topic, partition, .. }
            | Self::OpenTransactions { topic, partition, .. }
            | Self::Coordinate { topic, partition, .. }
            | Self::Consume(Consume { topic, partition, .. })
            | Self::DescribeGroup { topic, partition, .. } => {
                slot_of(&topic.name, *partition, meta.slots).into()
            }
            Self::RegisterPublisher { name, .. } | Self::UnregisterPublisher { name } => {
                slot_of_client(name, meta.slots).into()
            }
            Self::FetchRecords { shard, .. } => *shard,
            Self::SlotOffsets { slot, .. }
            | Self::SlotEnds { slot, .. }
            | Self::PauseCommits { slot, .. }
            | Self::ResumeCommits { slot, .. }
            | Self::ListTransactions { slot, .. } => (*slot).into(),
            Self::Transact { id, .. } | Self::QueryTransaction { id, .. } => id.slot(meta.slots).into(),
            Self::PublishInTransaction(publish) => {
                slot_of(&publish.topic.name, publish.partition, meta.slots).into()
            }
            Self::EndTransaction(end) => end.participant.slot.into(),
        }
    }

    /// Whether the request may wait for records that do not exist yet.
    #[must_use]
    pub fn is_long_poll(&self) -> bool {
        self.wait_ms() > 0
    }

    /// How long the request may wait for records, in milliseconds.
    #[must_use]
    pub fn wait_ms(&self) -> u32 {
        match self {
            Self::Pull(pull) => pull.wait_ms,
            Self::Consume(Consume { take: Some(take), .. }) => take.wait_ms,
            _ => 0,
        }
    }

    /// Limits [`Request::wait_ms`].
    pub fn limit_wait_ms(&mut self, max_ms: u32) {
        match self {
            Self::Pull(pull) => pull.wait_ms = pull.wait_ms.min(max_ms),
            Self::Consume(Consume { take: Some(take), .. }) => take.wait_ms = take.wait_ms.min(max_ms),
            _ => {}
        }
    }

    /// Approximate memory use in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Publish { batch, .. } => 256 + batch.bytes().len(),
            Self::PublishInTransaction(publish) => 256 + publish.batch.bytes().len(),
            Self::Transact { change: TransactionChange::Join { participants, .. }, .. } => {
                256 + size_of_val(&participants[..])
            }
            Self::Coordinate { body, .. } => 256 + body.len(),
            Self::ChangeAccess(change) => 256 + change.encoded_bytes(),
            Self::Consume(consume) => 256 + consume.changes.len() * size_of::<GroupChange>(),
            Self::PauseCommits { topics, .. } => 256 + size_of_val(&topics[..]),
            Self::SlotOffsets { partitions, .. } | Self::SlotEnds { partitions, .. } => {
                256 + partitions.len() * size_of::<PartitionId>()
            }
            _ => 256,
        }
    }
}

/// A batch as it was read from a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBatch {
    /// Offset of the first record.
    pub base_offset: u64,
    /// Milliseconds since 1970.
    pub timestamp_ms: u64,
    /// The batch as its publisher encoded it.
    pub batch: Bytes,
}

/// Response to a successful [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The topic that was created, altered, deleted or found.
    Topic(TopicInfo),
    Published {
        /// Offset of the first record.
        base_offset: u64,
        /// Number of records.
        records: u32,
        timestamp_ms: u64,
        /// Whether the batch is a retry of a batch that was stored before.
        duplicate: bool,
        /// Number of voting replicas. A majority of them has stored the records on disk.
        replicas: u16,
    },
    Pulled {
        /// The first offset to deliver. The first batch may start with older records. They are not deleted, unless the
        /// response is from a peer of feature level 1. In a compacted topic, batches may have holes in and between them.
        from: u64,
        batches: Vec<StoredBatch>,
        /// Where the partition ends for the isolation of the pull. Other replicas may have a higher value.
        high_watermark: u64,
        /// The first offset that is not deleted.
        log_start: u64,
        /// Only if the partition has had a transaction. Encoded by [`crate::frame`].
        #[serde(skip)]
        ends: Option<IsolatedEnds>,
    },
    Partition {
        /// The first offset that is not deleted.
        log_start: u64,
        high_watermark: VisibleEnd,
        /// Size of the batches.
        bytes: u64,
        leader: NodeId,
        replicas: Vec<ReplicaStatus>,
    },
    Publisher(PublisherRegistration),
    Consumed {
        /// Indexes of the changes without effect, because another consumer has received the records.
        lost: Vec<u32>,
        run: Option<LeasedRun>,
        /// Whether there are more records for the group.
        available: bool,
    },
    Group {
        position: GroupPosition,
        /// The first dead records from the requested offset on, in order.
        dead: Vec<DeadRun>,
    },
    NodeGroups(Vec<GroupSummary>),
    /// The change of members or placement is committed.
    Changed(Changed),
    /// The node's slot replicas, ordered by slot.
    NodeStatus(Vec<SlotStatus>),
    MetadataStatus(MetadataStatus),
    /// The request was executed and has no result.
    Done,
    /// The access rules have this version and include the change.
    Access {
        version: u64,
    },
    /// From the first offset that is not deleted to the end of the committed records, for each partition of the request.
    SlotOffsets(Vec<Range<u64>>),
    TimeIndex(Vec<TimeSpan>),
    /// The response of a coordinator.
    Coordinated(Bytes),
    NodeDisk(DiskStatus),
    /// In the order of their offsets.
    OpenRuns(Vec<OpenRun>),
    /// The state of the leader's replica, and its number of records.
    Compaction {
        state: CompactionState,
        messages: u64,
        /// The offsets whose share of `messages` is estimated, and that share. Only if they are few enough to be read.
        estimated: Option<(std::ops::Range<u64>, u64)>,
    },
    /// The response to [`Request::FetchRecords`] for a compacted partition, with the marks of the sender's replica.
    CompactedRecords {
        batches: Vec<StoredBatch>,
        marks: CompactionMarks,
    },
    Transaction(TransactionAnswer),
    TransactionalIds(Vec<(TransactionalId, TransactionalIdState)>),
    OpenTransactions {
        open: Vec<OpenTransaction>,
        producers: Vec<ProducerView>,
    },
    NodeLoad(hcube_core::load::LoadReport),
    /// `None` if the pause has ended early.
    Pause(Option<PauseTicket>),
    SlotEnds(Vec<PartitionEnds>),
    /// Replaces [`Self::Compaction`] from [`hcube_core::feature::MESSAGE_COUNTS`] on.
    Tally(Box<Tally>),
    /// Replaces [`Self::Group`] from that level on, if its lag is an estimate.
    EstimatedGroup {
        position: GroupPosition,
        dead: Vec<DeadRun>,
        /// All messages from this offset on are unfinished.
        unread_from: u64,
        /// The lag before that offset.
        lag_before: u64,
    },
    NodeCompaction(CompactionStatus),
}

impl Answer {
    /// The ends of a partition that has had a transaction.
    #[must_use]
    pub fn ends(&self) -> Option<IsolatedEnds> {
        if let Self::Pulled { ends, .. } = self { *ends } else { None }
    }

    /// Approximate size of the records in bytes, to allocate a buffer.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Pulled { batches, .. } | Self::CompactedRecords { batches, .. } => {
                batches.iter().map(|stored| 32 + stored.batch.len()).sum()
            }
            Self::Coordinated(body) => body.len(),
            _ => 0,
        }
    }
}

/// The result of a request and its route through the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    pub result: Result<Answer, Error>,
    /// The vertices on the route, from the peer that received the request to the one that handled it.
    pub path: Vec<Vertex>,
}
