//! How peers treat each request: where it goes, whether it may be repeated, and which feature level it needs.

use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::topic::{slot_of, slot_of_client};
use hcube_metadata::{Change, Meta};

use super::archiving::RoundStep;
use super::{Consume, Pull, Request};
use crate::PartitionId;
use crate::command::GroupChange;
use crate::transaction::{Isolation, TransactionChange, TransactionQuery};

/// Which peer can handle a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServedBy {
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
    pub route: ServedBy,
    /// Whether the request changes anything. If its response is lost, the outcome is unknown.
    pub mutates: bool,
    /// Whether a peer may send the request again if the first attempt may have been executed.
    pub retry_safe: bool,
    /// Value of the label `kind` in metrics.
    pub label: &'static str,
    /// The feature level from which peers can decode the request.
    pub level: u32,
    /// Whether peers that support `level` may use the request before the cluster has reached it.
    pub may_be_early: bool,
}

impl RequestProperties {
    /// The level that the cluster must have before this node accepts the request from a client, or executes its change.
    pub fn cluster_level(&self, node: NodeId) -> u32 {
        if self.may_be_early || self.route == ServedBy::Node(node) { feature::BASE } else { self.level }
    }
}

impl Request {
    pub fn properties(&self) -> RequestProperties {
        let level = self.level();
        // Coordinators choose their formats by the level. The reads may follow the answer of a peer with newer metadata.
        let may_be_early =
            matches!(self, Self::Coordinate { .. } | Self::Pull(_) | Self::DescribeCompaction { .. });
        let read = |label, route| RequestProperties {
            route,
            mutates: false,
            retry_safe: true,
            label,
            level,
            may_be_early,
        };
        let write =
            |label| RequestProperties { mutates: true, retry_safe: false, ..read(label, ServedBy::Leader) };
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
            Self::FindTopic { .. } => read("find-topic", ServedBy::Leader),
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
                read("describe-transactions", ServedBy::Leader)
            }
            Self::Pull(Pull { replica: Some(node), .. }) => read("pull", ServedBy::Node(*node)),
            Self::Pull(Pull { leader: true, .. }) => read("pull", ServedBy::Leader),
            Self::Pull(_) => read("pull", ServedBy::AnyReplica),
            Self::DeleteRecords { .. } => idempotent_write("delete-records"),
            Self::Describe { .. } => read("describe", ServedBy::Leader),
            Self::DescribeCompaction { .. } => read("describe-compaction", ServedBy::Leader),
            Self::TimeIndex { .. } => read("time-index", ServedBy::Leader),
            Self::PauseCommits { .. } | Self::ResumeCommits { .. } => read("pause-commits", ServedBy::Leader),
            Self::SlotOffsets { .. } | Self::SlotEnds { .. } => read("slot-offsets", ServedBy::Leader),
            // A retry would take another epoch and fence the first one.
            Self::RegisterPublisher { .. } => write("register-publisher"),
            Self::UnregisterPublisher { .. } => write("unregister-publisher"),
            // A late retry could revert newer settings.
            Self::PutGroup { settings: Some(_), .. } | Self::EditGroup(_) => write("put-group"),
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
            Self::DescribeGroup { .. } => read("describe-group", ServedBy::Leader),
            Self::OpenRuns { .. } => read("open-runs", ServedBy::Leader),
            Self::NodeLoad { node } => read("node-load", ServedBy::Node(*node)),
            Self::NodeDisk { node } | Self::NodeCompaction { node } => {
                read("node-disk", ServedBy::Node(*node))
            }
            Self::Coordinate { is_read: true, .. } => read("kafka-group", ServedBy::Leader),
            Self::Coordinate { is_read: false, .. } => idempotent_write("kafka-group"),
            Self::ReportLoss { .. } | Self::ChangeLosses(_) => idempotent_write("repair"),
            Self::Repair { node, .. } | Self::WitnessLog { node, .. } | Self::FetchDamaged { node, .. } => {
                read("repair", ServedBy::Node(*node))
            }
            Self::NodeGroups { node } => read("node-groups", ServedBy::Node(*node)),
            Self::FetchRecords { node, .. } => read("fetch-records", ServedBy::Node(*node)),
            Self::Change(Change::Settled { .. } | Change::ReplaceReplica { .. }) => {
                idempotent_write("change")
            }
            // A late retry could revert a newer change, for example restart a drain that was cancelled.
            Self::Change(_) => write("change"),
            Self::NodeStatus { node } | Self::NodeHealth { node } | Self::NodeTopics { node } => {
                read("node-status", ServedBy::Node(*node))
            }
            Self::MetadataStatus { node } => read("metadata-status", ServedBy::Node(*node)),
            Self::ForceMetadata { node, .. } => {
                RequestProperties { route: ServedBy::Node(*node), ..write("force-metadata") }
            }
            // A late retry could revert a newer change, for example unblock an identity again.
            Self::ChangeAccess(_) | Self::ChangeAccounts(_) => write("change-access"),
            Self::Archive(_) | Self::ChangeArchive(_) => write("archive"),
            // A round continues without a peer whose link breaks.
            Self::ArchiveRound { node, .. } => {
                RequestProperties { retry_safe: false, ..read("archive", ServedBy::Node(*node)) }
            }
        }
    }

    fn level(&self) -> u32 {
        match self {
            Self::Pull(pull) => match pull.isolation {
                Isolation::Visible => feature::BASE,
                Isolation::Committed | Isolation::Uncommitted | Isolation::Unaborted => feature::TRANSACTIONS,
                Isolation::Settled => feature::CUTS,
            },
            Self::Change(Change::SetAddresses(_)) => feature::ADDRESSES,
            Self::ChangeAccounts(change) => change.level(),
            Self::EditGroup(_) => feature::GROUP_EDITS,
            Self::Archive(super::archiving::ArchiveCommand::LocalRetention(_)) => feature::TIERING,
            Self::Archive(_) | Self::ChangeArchive(_) | Self::ArchiveRound { .. } => feature::ARCHIVE,
            Self::Change(Change::SetBalancing { .. } | Change::MoveByLoad { .. }) => feature::BALANCING,
            Self::PutTopic { .. } => feature::ANNOTATIONS,
            Self::TimeIndex { .. } => feature::TIME_INDEX,
            Self::UpdateTopic(_) => feature::TOPIC_UPDATES,
            Self::Coordinate { .. } => feature::KAFKA_COORDINATOR,
            Self::NodeDisk { .. } | Self::OpenRuns { .. } => feature::USAGE_REPORTS,
            Self::DescribeCompaction { .. } => feature::COMPACTION,
            Self::Transact { change: TransactionChange::Stamped { .. }, .. }
            | Self::QueryTransaction { query: TransactionQuery::VerifyStamp { .. }, .. } => feature::STAMPS,
            Self::PublishInTransaction(publish) if publish.transaction.stamp.is_some() => feature::STAMPS,
            Self::Transact { .. }
            | Self::QueryTransaction { .. }
            | Self::ListTransactions { .. }
            | Self::PublishInTransaction(_)
            | Self::EndTransaction(_)
            | Self::OpenTransactions { .. } => feature::TRANSACTIONS,
            Self::Repair { .. } | Self::WitnessLog { .. } => feature::REPAIR,
            Self::FetchDamaged { .. } | Self::ReportLoss { .. } | Self::ChangeLosses(_) => feature::LOSSES,
            Self::NodeLoad { .. } => feature::BALANCING,
            Self::NodeHealth { .. } | Self::NodeTopics { .. } => feature::HEALTH_REPORTS,
            Self::PauseCommits { .. } | Self::ResumeCommits { .. } | Self::SlotEnds { .. } => feature::CUTS,
            Self::NodeCompaction { .. } => feature::COMPACTION_REPORTS,
            Self::CreateTopic { .. }
            | Self::AlterTopic { .. }
            | Self::DeleteTopic { .. }
            | Self::FindTopic { .. }
            | Self::Publish { .. }
            | Self::Describe { .. }
            | Self::RegisterPublisher { .. }
            | Self::UnregisterPublisher { .. }
            | Self::PutGroup { .. }
            | Self::DeleteGroup { .. }
            | Self::Consume(_)
            | Self::DescribeGroup { .. }
            | Self::NodeGroups { .. }
            | Self::FetchRecords { .. }
            | Self::Change(_)
            | Self::NodeStatus { .. }
            | Self::MetadataStatus { .. }
            | Self::ForceMetadata { .. }
            | Self::ChangeAccess(_)
            | Self::DeleteRecords { .. }
            | Self::SlotOffsets { .. } => feature::BASE,
        }
    }

    /// The shard that the request reads or changes.
    pub fn shard(&self, meta: &Meta) -> ShardId {
        match self {
            Self::ArchiveRound { step: RoundStep::Confirm { shard, .. }, .. } => *shard,
            Self::CreateTopic { .. }
            | Self::AlterTopic { .. }
            | Self::PutTopic { .. }
            | Self::UpdateTopic(_)
            | Self::DeleteTopic { .. }
            | Self::FindTopic { .. }
            | Self::Change(_)
            | Self::NodeStatus { .. }
            | Self::NodeHealth { .. }
            | Self::NodeTopics { .. }
            | Self::NodeDisk { .. }
            | Self::NodeCompaction { .. }
            | Self::NodeLoad { .. }
            | Self::MetadataStatus { .. }
            | Self::ForceMetadata { .. }
            | Self::ChangeAccess(_)
            | Self::ChangeAccounts(_)
            | Self::EditGroup(_)
            | Self::PutGroup { .. }
            | Self::DeleteGroup { .. }
            | Self::Repair { .. }
            | Self::WitnessLog { .. }
            | Self::Archive(_)
            | Self::ChangeArchive(_)
            | Self::ArchiveRound { .. }
            | Self::ChangeLosses(_)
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
            Self::FetchRecords { shard, .. } | Self::FetchDamaged { shard, .. } => *shard,
            Self::SlotOffsets { slot, .. }
            | Self::SlotEnds { slot, .. }
            | Self::PauseCommits { slot, .. }
            | Self::ResumeCommits { slot, .. }
            | Self::ReportLoss { slot, .. }
            | Self::ListTransactions { slot, .. } => (*slot).into(),
            Self::Transact { id, .. } | Self::QueryTransaction { id, .. } => id.slot(meta.slots).into(),
            Self::PublishInTransaction(publish) => {
                slot_of(&publish.topic.name, publish.partition, meta.slots).into()
            }
            Self::EndTransaction(end) => end.participant.slot.into(),
        }
    }

    /// Whether the request may wait for records that do not exist yet.
    pub fn is_long_poll(&self) -> bool {
        self.wait_ms() > 0
    }

    /// How long the request may wait for records, in milliseconds.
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
    pub fn bytes(&self) -> usize {
        match self {
            Self::Publish { batch, .. } => 256 + batch.bytes().len(),
            Self::PublishInTransaction(publish) => 256 + publish.batch.bytes().len(),
            Self::Transact { change, .. } => 256 + size_of_val(change.participants().unwrap_or_default()),
            Self::Coordinate { body, .. } | Self::ArchiveRound { step: RoundStep::Work(body), .. } => {
                256 + body.len()
            }
            Self::ChangeAccess(change) => 256 + change.encoded_bytes(),
            Self::ChangeAccounts(change) => 256 + change.encoded_bytes(),
            Self::Consume(consume) => 256 + consume.changes.len() * size_of::<GroupChange>(),
            Self::PauseCommits { topics, .. } => 256 + size_of_val(&topics[..]),
            Self::SlotOffsets { partitions, .. } | Self::SlotEnds { partitions, .. } => {
                256 + partitions.len() * size_of::<PartitionId>()
            }
            _ => 256,
        }
    }
}
