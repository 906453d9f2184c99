//! What a client can do, and with what.

use std::fmt;

use hcube_core::access::{AclOperation, AclResource, CLUSTER_NAME, Right, TargetTopic};

/// An operation on a [`Resource`]. There is one for each pair of a right and an operation of an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessAction {
    /// Reads the messages of a topic, or takes part in a group.
    Read,
    /// Publishes to a topic, or uses a transactional ID.
    Write,
    /// Creates a topic.
    Create,
    /// Deletes the messages of a topic, a group or its offsets.
    Delete,
    /// Deletes a topic. An ACL on the cluster allows that too.
    DeleteTopic,
    /// Adds partitions to a topic, or changes the users and ACLs of the cluster.
    Alter,
    /// Changes settings.
    AlterConfigs,
    /// Sees a resource.
    Describe,
    /// Sees settings.
    DescribeConfigs,
    /// Sees the offsets of a topic or a group.
    DescribeOffsets,
    /// Sees the producers of a topic.
    DescribeProducers,
    /// Receives partitions of a topic from the coordinator of a group. On the cluster: of any topic.
    Assign,
    /// Sees the groups and transactions of others in a topic. On the cluster: in any topic.
    Observe,
    /// Gets a producer ID from the cluster.
    IdempotentWrite,
    /// Connects to the cluster. Only a block prevents it.
    Connect,
    /// Has groups, publishers and transactional IDs in the cluster.
    Register,
    /// Sees the users, ACLs, tokens, connections and settings of the cluster.
    Inspect,
    /// Creates topics in the cluster for other owners.
    ChooseOwner,
    /// Uses the administration port of the cluster.
    Administer,
}

impl AccessAction {
    /// The words of `hcube auth can-i`: the rights, then Kafka's operations.
    pub const WORDS: [(&str, Self); 12] = [
        ("publish", Self::Write),
        ("subscribe", Self::Read),
        ("create", Self::Create),
        ("delete", Self::Delete),
        ("observe", Self::Observe),
        ("read", Self::Read),
        ("write", Self::Write),
        ("alter", Self::Alter),
        ("describe", Self::Describe),
        ("alter-configs", Self::AlterConfigs),
        ("describe-configs", Self::DescribeConfigs),
        ("idempotent-write", Self::IdempotentWrite),
    ];

    /// The rights on a topic, of which a client needs one.
    pub(super) fn rights(self) -> &'static [Right] {
        match self {
            Self::Read | Self::Assign => &[Right::Subscribe],
            Self::Write => &[Right::Publish],
            Self::Create | Self::Alter | Self::AlterConfigs => &[Right::Create],
            Self::Delete | Self::DeleteTopic => &[Right::Delete],
            Self::Describe | Self::DescribeConfigs => &Right::ALL,
            Self::DescribeOffsets | Self::DescribeProducers => &[Right::Subscribe, Right::Observe],
            Self::Observe => &[Right::Observe],
            Self::IdempotentWrite
            | Self::Connect
            | Self::Register
            | Self::Inspect
            | Self::ChooseOwner
            | Self::Administer => &[],
        }
    }

    /// The operation that a user needs. `None` if no ACL can allow it.
    #[must_use]
    pub fn operation(self) -> Option<AclOperation> {
        Some(match self {
            Self::Read | Self::DescribeProducers => AclOperation::Read,
            Self::Write => AclOperation::Write,
            Self::Create => AclOperation::Create,
            Self::Delete | Self::DeleteTopic => AclOperation::Delete,
            Self::Alter => AclOperation::Alter,
            Self::AlterConfigs => AclOperation::AlterConfigs,
            Self::Describe | Self::DescribeOffsets | Self::Assign | Self::Inspect => AclOperation::Describe,
            Self::DescribeConfigs => AclOperation::DescribeConfigs,
            Self::IdempotentWrite => AclOperation::IdempotentWrite,
            Self::Observe | Self::Connect | Self::Register | Self::ChooseOwner | Self::Administer => {
                return None;
            }
        })
    }
}

/// The owner of a group or a transactional ID, from the view of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameOwner {
    /// It has the scope of the client.
    Own,
    /// Another namespace, or the hypercube's own.
    Namespace,
    /// Another static token, user or identity of an issuer.
    Private,
}

/// The object of an [`AccessAction`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'r> {
    /// A topic, which need not exist.
    Topic(TargetTopic<'r>),
    /// A consumer group of either kind, with its name within its scope.
    Group(&'r str, NameOwner),
    /// A transactional ID, with its name within its scope.
    TransactionalId(&'r str, NameOwner),
    /// The hypercube.
    Cluster,
}

impl<'r> Resource<'r> {
    /// Its type and its name in ACLs.
    #[must_use]
    pub fn in_acls(self) -> (AclResource, &'r str) {
        match self {
            Self::Topic(topic) => (AclResource::Topic, topic.name.as_str()),
            Self::Group(name, _) => (AclResource::Group, name),
            Self::TransactionalId(name, _) => (AclResource::TransactionalId, name),
            Self::Cluster => (AclResource::Cluster, CLUSTER_NAME),
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.in_acls() {
            (AclResource::Cluster, _) => f.write_str("the cluster"),
            (kind, name) => write!(f, "{kind} {name:.255}"),
        }
    }
}
