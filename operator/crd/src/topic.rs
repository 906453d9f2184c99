//! The resource `HypercubeTopic`: a topic of a `Hypercube`.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ByteAmount;
use crate::names::ObjectNames;

/// Names of topics and consumer groups.
const NAME_PATTERN: &str = r"^([A-Za-z0-9_-]|\.\.?[A-Za-z0-9_-]|\.{3})[A-Za-z0-9._-]*$";
/// See [`TopicGroup::from`].
const START_PATTERN: &str =
    r"^(earliest|latest|\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d))$";

/// The desired state of a topic.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Debug, Clone, PartialEq)]
#[kube(
    group = "hcube.dev",
    version = "v1alpha1",
    kind = "HypercubeTopic",
    plural = "hypercubetopics",
    singular = "hypercubetopic",
    shortname = "hctopic",
    category = "hcube",
    namespaced,
    status = "HypercubeTopicStatus",
    derive = "PartialEq",
    doc = "A topic of a Hypercube. The operator creates the topic and keeps its settings as declared here.",
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#,
        description = "Whether the topic matches its spec"
    ),
    printcolumn(
        name = "Hypercube",
        type_ = "string",
        json_path = ".spec.hypercube.name",
        description = "Name of the Hypercube"
    ),
    printcolumn(
        name = "Topic",
        type_ = "string",
        json_path = ".status.topic",
        description = "Name of the topic"
    ),
    printcolumn(
        name = "Partitions",
        type_ = "integer",
        json_path = ".spec.partitions",
        description = "Number of partitions"
    ),
    printcolumn(
        name = "Messages",
        type_ = "integer",
        json_path = ".status.messages",
        description = "Number of stored messages, updated every minute"
    ),
    printcolumn(
        name = "Lag",
        type_ = "integer",
        json_path = ".status.lag",
        description = "Messages that the slowest declared consumer group has not finished, updated every minute"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#,
        description = "Reason of the condition Ready",
        priority = 1
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp",
        description = "Time since the resource was created"
    ),
    validation = Rule::new("has(self.spec.topic) || self.metadata.name.size() <= 255")
        .message("set spec.topic, because the name of the resource is too long for a topic")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.partitions >= oldSelf.partitions").message("partitions cannot be reduced"),
    validation = Rule::new("self.hypercube == oldSelf.hypercube").message("hypercube cannot be changed"),
    validation = Rule::new("has(self.topic) == has(oldSelf.topic) && (!has(self.topic) || self.topic == oldSelf.topic)")
        .message("topic cannot be changed")
)]
pub struct HypercubeTopicSpec {
    /// The Hypercube of the topic. Cannot be changed.
    pub hypercube: HypercubeRef,
    /// Name of the topic. The default is the name of this resource. In another namespace than that of the Hypercube,
    /// the name begins with the namespace, such as `shop.orders`. Cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255), extend("pattern" = NAME_PATTERN))]
    pub topic: Option<String>,
    /// Number of partitions. Can be increased; then many keys are assigned to another partition.
    #[serde(default = "partitions_default")]
    #[schemars(range(min = 1, max = 1024))]
    pub partitions: u16,
    /// When old messages are deleted. By default, all messages are kept.
    #[serde(default)]
    pub retention: TopicRetention,
    /// Maximum size of a message, and of a batch of a Kafka producer, such as `4Mi`. At most `10Mi`. Without this field,
    /// the topic keeps its limit, which is `1Mi` at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_message_size: Option<ByteAmount>,
    /// Keeps only the latest message of each key; `{}` has Kafka's defaults. The retention applies as well. Without this field, the topic
    /// stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compaction: Option<TopicCompactionSpec>,
    /// Assigns keys to partitions: xxh3 (hcube), murmur2 (Java, franz-go, KafkaJS), crc32 (librdkafka) or fnv1a (sarama). A change moves
    /// many keys. Without this field, the topic keeps its partitioner, which is xxh3 at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["xxh3", "murmur2", "crc32", "fnv1a"]))]
    pub partitioner: Option<String>,
    /// Number of additional replicas that serve reads and do not vote.
    #[serde(default)]
    #[schemars(range(min = 0, max = 16))]
    pub read_replicas: u8,
    /// Consumer groups of the topic. The operator creates them and keeps their settings as declared here. It never deletes
    /// a group: one that is removed from this list keeps its progress until `hcube group delete`. Consumers can also use
    /// groups that are not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub groups: Vec<TopicGroup>,
    /// What happens to the topic when this resource is deleted. Retain keeps it, Delete deletes it with its messages,
    /// and DeleteIfEmpty deletes it if it has no messages.
    #[serde(default)]
    pub deletion_policy: TopicDeletionPolicy,
}

/// When a topic is compacted. A field that is left out has Kafka's default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicCompactionSpec {
    /// Younger messages are not compacted: `min.compaction.lag.ms`. The default is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 3_000_000_000u64))]
    pub min_lag_seconds: Option<u64>,
    /// Older messages are compacted, however few they are: `max.compaction.lag.ms`. By default, there is no such limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3_000_000_000u64))]
    pub max_lag_seconds: Option<u64>,
    /// The share of the bytes that must be new for a compaction: `min.cleanable.dirty.ratio`. The default is 50.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 100))]
    pub dirty_percent: Option<u8>,
    /// How long a deletion stays visible: `delete.retention.ms`. The default is a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 3_000_000_000u64))]
    pub tombstone_seconds: Option<u64>,
}

fn partitions_default() -> u16 {
    1
}

/// A reference to a Hypercube.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HypercubeRef {
    /// Name of the Hypercube.
    #[schemars(length(min = 1, max = 40))]
    pub name: String,
    /// Namespace of the Hypercube. The default is the namespace of this resource. `spec.allowedNamespaces` of the
    /// Hypercube has to allow other namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
}

impl HypercubeRef {
    /// Whether a reference in an object of `namespace` refers to a Hypercube.
    pub fn refers_to(&self, namespace: Option<&str>, names: &ObjectNames) -> bool {
        self.name == names.name && self.namespace.as_deref().or(namespace) == Some(names.namespace.as_str())
    }
}

/// When old messages are deleted. Without any limit, all messages are kept.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicRetention {
    /// Maximum age of a message in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000_000_000_u64))]
    pub age_seconds: Option<u64>,
    /// Maximum size of each partition, such as `10Gi`. The oldest messages are deleted first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<ByteAmount>,
}

/// A consumer group, whose consumers share the messages of the topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicGroup {
    /// Name of the group.
    #[schemars(length(min = 1, max = 255), extend("pattern" = NAME_PATTERN))]
    pub name: String,
    /// Order of delivery. Partition delivers the messages of a partition in order, each after all before it are finished.
    /// None is a work queue, whose messages are processed concurrently. The order of an existing group cannot be changed.
    #[serde(default)]
    pub order: TopicGroupOrder,
    /// How long a consumer has for a message before another one receives it, in seconds. Each acknowledgement or renewal
    /// starts the time again.
    #[serde(default = "lease_seconds_default")]
    #[schemars(range(min = 1, max = 3600))]
    pub lease_seconds: u32,
    /// Number of deliveries after which a message that still fails is dead.
    #[serde(default = "attempts_default")]
    #[schemars(range(min = 2, max = 1000))]
    pub attempts: u16,
    /// Delays before a failed message is delivered again, in seconds. The last one repeats.
    #[serde(default = "backoff_seconds_default")]
    #[schemars(length(max = 16), inner(range(min = 0, max = 86_400)))]
    pub backoff_seconds: Vec<u32>,
    /// Where a new group starts: `earliest`, `latest`, or a time such as `2026-12-17T08:00:00Z`. It has no effect on an
    /// existing group; `hcube group reset` moves one.
    #[serde(default = "from_default")]
    #[schemars(extend("pattern" = START_PATTERN))]
    pub from: String,
}

fn lease_seconds_default() -> u32 {
    30
}

fn attempts_default() -> u16 {
    5
}

fn backoff_seconds_default() -> Vec<u32> {
    vec![1, 10]
}

fn from_default() -> String {
    "earliest".to_owned()
}

/// The order in which a consumer group receives messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum TopicGroupOrder {
    /// In the order of each partition.
    #[default]
    Partition,
    /// No order, as in a work queue.
    None,
}

/// What happens to a topic when its HypercubeTopic is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum TopicDeletionPolicy {
    /// Keep the topic.
    #[default]
    Retain,
    /// Delete the topic with its messages.
    Delete,
    /// Delete the topic if it has no messages.
    DeleteIfEmpty,
}

/// The observed state of a topic.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HypercubeTopicStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Name of the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// ID of the topic. A topic that is deleted and created again has a new ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
    /// Number of stored messages in all partitions, updated every minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// Placement of the first 64 partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placement: Vec<PartitionPlacement>,
    /// Messages that the slowest declared consumer group has not finished, updated every minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// The declared consumer groups, updated every minute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub groups: Vec<TopicGroupStatus>,
    /// The first 64 consumer groups of Kafka clients that read the topic, updated every minute. They need no declaration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub kafka_groups: Vec<TopicKafkaGroupStatus>,
    /// When the operator last changed messages, placement, lag or groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_update_time: Option<Time>,
    /// Conditions: Ready, Reconciling and Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
}

/// Progress of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicGroupStatus {
    /// Name of the group.
    pub name: String,
    /// Number of messages that are neither finished nor dead.
    pub lag: u64,
    /// Approximate age of the oldest of these messages, in seconds.
    pub lag_seconds: u64,
    /// Number of messages that consumers are processing.
    pub in_flight: u64,
    /// Number of messages that were given up. `hcube group dead` lists them.
    pub dead: u64,
}

/// Progress of a consumer group of Kafka clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicKafkaGroupStatus {
    /// Name of the group. Clients of other namespaces than that of the Hypercube have theirs before it, such as `shop..billing`.
    pub name: String,
    /// Number of consumers in the group.
    pub members: u32,
    /// Number of messages after the committed offsets.
    pub lag: u64,
    /// Approximate age of the oldest of these messages, in seconds.
    pub lag_seconds: u64,
}

/// Placement of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionPlacement {
    /// Number of the partition, starting at 0.
    pub partition: u16,
    /// Slot that stores the partition.
    pub slot: u16,
    /// Vertex label of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Vertex labels of all replicas.
    pub replicas: Vec<String>,
    /// Vertex labels of the replicas that have all committed messages.
    pub in_sync: Vec<String>,
}
