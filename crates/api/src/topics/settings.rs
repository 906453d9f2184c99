//! Bodies with all settings of a topic. They can grow, unlike [`CreateTopic`], [`PatchTopic`] and [`TopicDescription`].

use std::collections::BTreeMap;

use hcube_core::ends::{StoredEnd, VisibleEnd};
use hcube_core::key::Partitioner;
use hcube_core::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::compaction::TopicCompaction;
use super::{CreateTopic, Partitions, PatchRetention, PatchTopic, RetentionPolicy, TopicDescription};
use crate::json::object;

/// Size limit of a message in bytes: up to 10 MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "u64", into = "u64")]
#[schemars(with = "u64", extend("maximum" = 10_485_760))]
pub struct MessageBytes(usize);

/// The size limit is out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a message can have up to {max} bytes (10 MiB), not {0}", max = limits::MESSAGE_BYTES_MAX)]
pub struct MessageBytesError(u64);

impl MessageBytes {
    /// Returns the number.
    #[must_use]
    pub fn get(self) -> usize {
        self.0
    }
}

impl TryFrom<u64> for MessageBytes {
    type Error = MessageBytesError;

    fn try_from(bytes: u64) -> Result<Self, MessageBytesError> {
        let valid = usize::try_from(bytes).ok().filter(|bytes| *bytes <= limits::MESSAGE_BYTES_MAX);
        valid.map(Self).ok_or(MessageBytesError(bytes))
    }
}

impl From<MessageBytes> for u64 {
    fn from(bytes: MessageBytes) -> Self {
        bytes.0 as u64
    }
}

/// Body of `PUT /v1/topics/{topic}`. An empty body means `{}`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "CreateTopic")]
#[non_exhaustive]
pub struct NewTopic {
    /// Number of partitions. It can be increased later. Defaults to 1.
    #[serde(default)]
    pub partitions: Partitions,
    /// Retention. Defaults to no limit.
    #[serde(default, deserialize_with = "object")]
    pub retention: RetentionPolicy,
    /// Namespace that owns the topic. Only administrators can choose it. Defaults to the namespace of the client.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// Size limit for key, headers and value of a message, and for a batch of a Kafka producer. Defaults to 1 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_message_bytes: Option<MessageBytes>,
    /// Settings under the names that they have in Kafka, such as `cleanup.policy`. They take precedence over the other fields.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// Assigns keys to partitions. Defaults to xxh3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitioner: Option<Partitioner>,
    /// The replication factor that Kafka clients see, from 1 to 16. It changes no replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared_replicas: Option<u8>,
}

impl From<CreateTopic> for NewTopic {
    fn from(CreateTopic { partitions, retention, owner }: CreateTopic) -> Self {
        Self {
            partitions,
            retention,
            owner,
            max_message_bytes: None,
            settings: BTreeMap::new(),
            partitioner: None,
            declared_replicas: None,
        }
    }
}

/// Body of `PATCH /v1/topics/{topic}`, a JSON merge patch (RFC 7396). Fields that are left out keep their
/// value. Null removes a limit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PatchTopic")]
#[non_exhaustive]
pub struct TopicPatch {
    /// New retention limits.
    #[serde(default, deserialize_with = "object")]
    pub retention: PatchRetention,
    /// A higher number of partitions. Messages stay where they are, but many keys are assigned to another partition from
    /// then on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Partitions>,
    /// New size limit of a message. Null restores the default.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<MessageBytes>")]
    pub max_message_bytes: Option<Option<MessageBytes>>,
    /// Settings under the names that they have in Kafka. Null restores the default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, Option<String>>,
    /// A new partitioner. Messages stay where they are, but many keys are assigned to another partition from then on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitioner: Option<Partitioner>,
}

impl From<PatchTopic> for TopicPatch {
    fn from(PatchTopic { retention, partitions }: PatchTopic) -> Self {
        Self { retention, partitions, max_message_bytes: None, settings: BTreeMap::new(), partitioner: None }
    }
}

/// Distinguishes null from a field that is left out.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<MessageBytes>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// Response to the creation, description or change of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TopicDescription")]
#[non_exhaustive]
pub struct TopicDetails {
    /// Name, retention and partitions.
    #[serde(flatten)]
    pub topic: TopicDescription,
    /// Size limit of a message. Absent if the topic has the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_message_bytes: Option<MessageBytes>,
    /// All other settings that were given to the topic, under the names that they have in Kafka.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
    /// Assigns keys to partitions. Absent for xxh3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitioner: Option<Partitioner>,
    /// The replication factor that Kafka clients see. Absent if none was declared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared_replicas: Option<u8>,
    /// Absent if the topic has never asked for compaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compaction: Option<TopicCompaction>,
}

impl TopicDetails {
    /// The number of stored messages. `None` if a partition has no leader.
    #[must_use]
    pub fn messages(&self) -> Option<u64> {
        self.compaction
            .as_ref()
            .map_or(self.topic.messages(), |compaction| compaction.messages(self.topic.messages()))
    }

    /// The number of committed messages behind open transactions.
    #[must_use]
    pub fn waiting_messages(&self) -> u64 {
        self.compaction.iter().flat_map(|it| it.partitions.iter().flatten()).map(|it| it.waiting).sum()
    }

    /// The number of messages in open transactions.
    #[must_use]
    pub fn open_messages(&self) -> u64 {
        self.compaction.iter().flat_map(|it| it.partitions.iter().flatten()).map(|it| it.open).sum()
    }

    /// Whether the topic certainly has no message, not even in an open transaction.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.messages() == Some(0) && self.open_messages() == 0
    }

    /// Where a partition ends for readers, and with all that it stores. `None` if it has no leader.
    #[must_use]
    pub fn ends(&self, partition: u16) -> Option<(VisibleEnd, StoredEnd)> {
        let visible = self.topic.partitions.get(usize::from(partition))?.high_watermark?;
        let stored = match self.compaction.as_ref().and_then(|it| it.partitions.get(usize::from(partition))) {
            Some(counted) => (*counted)?.stored_end,
            None => None,
        };
        Some((VisibleEnd(visible), stored.unwrap_or(StoredEnd(visible))))
    }

    /// The size limit of a message in bytes, also if it is the default.
    #[must_use]
    pub fn message_bytes_limit(&self) -> usize {
        self.max_message_bytes.map_or(limits::MESSAGE_BYTES_DEFAULT, MessageBytes::get)
    }
}

impl From<TopicDescription> for TopicDetails {
    fn from(topic: TopicDescription) -> Self {
        Self {
            topic,
            max_message_bytes: None,
            settings: BTreeMap::new(),
            partitioner: None,
            declared_replicas: None,
            compaction: None,
        }
    }
}
