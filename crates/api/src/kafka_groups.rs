//! Consumer groups of Kafka clients. They have members and committed offsets, but no leases, retries or dead messages.
//!
//! They have paths and types of their own, so that programs for [`crate::groups`] never receive one.

use std::collections::BTreeMap;

use hcube_core::limits::NAME_BYTES_MAX;
use hcube_core::topic::{Name, alias_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::Problem;
use crate::json::NameSchema;
use crate::query::{pairs, unknown_parameter};

/// A consumer group of Kafka clients, and its progress in one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KafkaGroupDescription {
    /// Topic that the group reads. A group that reads several topics has a description for each.
    #[schemars(with = "NameSchema")]
    pub topic: Name,
    /// Name of the group. If it has another `name`, this is an alias that paths accept as well.
    #[schemars(with = "NameSchema")]
    pub group: Name,
    /// The `group.id` of the Kafka clients, which is any text. Missing if it is equal to `group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Number of consumers in the group.
    pub members: u32,
    /// The consumers that subscribe to this topic or have partitions of it. Missing if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consumers: Vec<KafkaGroupMember>,
    /// Number of messages after the committed offsets. Partitions without one do not count.
    pub lag: u64,
    /// Approximate age of the oldest of these messages, in seconds.
    pub lag_seconds: u64,
    /// Number of messages in the partitions without a committed offset. The consumers' `auto.offset.reset` decides whether they
    /// read them.
    #[serde(default)]
    pub without_commit: u64,
    /// All partitions of the topic.
    pub partitions: Vec<KafkaGroupPartition>,
}

impl KafkaGroupDescription {
    /// Creates a description with the lag of these partitions.
    #[must_use]
    pub fn new(topic: Name, group: Name, members: u32, partitions: Vec<KafkaGroupPartition>) -> Self {
        let lag = partitions.iter().filter_map(|partition| partition.lag).sum();
        let lag_seconds = partitions.iter().filter_map(|partition| partition.lag_seconds).max();
        let lag_seconds = lag_seconds.unwrap_or_default();
        let without_commit = partitions.iter().filter_map(|partition| partition.without_commit).sum();
        let consumers = Vec::new();
        Self { topic, group, name: None, members, consumers, lag, lag_seconds, without_commit, partitions }
    }

    /// Like [`Self::new`], with any text as the name of the group.
    #[must_use]
    pub fn named(topic: Name, name: String, members: u32, partitions: Vec<KafkaGroupPartition>) -> Self {
        let group = alias_of(&name);
        Self {
            name: Some(name).filter(|name| name != group.as_str()),
            ..Self::new(topic, group, members, partitions)
        }
    }

    /// The `group.id` of the Kafka clients.
    #[must_use]
    pub fn group_id(&self) -> &str {
        self.name.as_deref().unwrap_or(self.group.as_str())
    }

    /// The `group.id`, or its alias if it is longer than a name may be. For lists and labels.
    #[must_use]
    pub fn label(&self) -> &str {
        Some(self.group_id()).filter(|id| id.len() <= NAME_BYTES_MAX).unwrap_or(self.group.as_str())
    }
}

/// A member of a Kafka client's group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KafkaGroupMember {
    /// The ID of the member in its group.
    pub member_id: String,
    /// Its `client.id`.
    pub client_id: String,
    /// Its `group.instance.id`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_id: Option<String>,
    /// Its address.
    pub host: String,
    /// The partitions of the topic that are assigned to it.
    pub partitions: Vec<u16>,
}

/// Progress of a Kafka client's group in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KafkaGroupPartition {
    /// The partition.
    pub partition: u16,
    /// The committed offset, which is that of the next message. Missing if the group has committed none, or a negative one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
    /// Offset after the last committed message.
    pub high_watermark: u64,
    /// Number of messages from the position on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
    /// Approximate age of the oldest of these messages, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<u64>,
    /// Number of stored messages, if there is no position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without_commit: Option<u64>,
    /// The consumer of the partition: its client ID and its address, such as `rdkafka@10.0.0.7`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
}

/// The consumer groups of Kafka clients.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KafkaGroupList {
    /// The groups, sorted by topic and name.
    pub groups: Vec<KafkaGroupDescription>,
    /// With `partial`: the partitions of `hcube.kafka-groups` that did not respond. Their groups are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent_coordinators: Vec<u16>,
    /// With `partial`: the topics of which a partition did not respond. Their groups are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent_topics: Vec<String>,
}

impl From<Vec<KafkaGroupDescription>> for KafkaGroupList {
    fn from(mut groups: Vec<KafkaGroupDescription>) -> Self {
        groups.sort_by(|one, other| (&one.topic, &one.group).cmp(&(&other.topic, &other.group)));
        Self { groups, ..Self::default() }
    }
}

/// The commit of a group in a partition, as its consumer has sent it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaCommit {
    /// The partition.
    pub partition: u16,
    /// Offset of the next message. Some clients commit a negative one to give up their position.
    pub offset: i64,
    /// A text of the consumer, of up to 4,096 bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}

/// The commits of a group in one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaGroupCommits {
    /// The `group.id` of the Kafka clients.
    pub name: String,
    /// One for each partition that has a commit.
    pub commits: Vec<KafkaCommit>,
}

/// The commits of all consumer groups of Kafka clients.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KafkaCommitList {
    /// The groups of each topic, sorted by name.
    #[schemars(with = "BTreeMap<String, Vec<KafkaGroupCommits>>")]
    pub topics: BTreeMap<Name, Vec<KafkaGroupCommits>>,
}

/// Parses the query of `GET /v1/kafka-groups`: the topic or none for all, and whether a partial list is accepted.
///
/// # Errors
/// `invalid-argument`, `invalid-name`.
pub fn list_query(query: &str) -> Result<(Option<Name>, bool), Problem> {
    let mut topic = None;
    let mut is_partial = false;
    for (name, value) in pairs(query)? {
        match name.as_str() {
            "topic" => topic = Some(value.parse()?),
            "partial" => {
                is_partial = value
                    .parse()
                    .map_err(|_| Problem::invalid(format!("partial: {value:?} is not true or false")))?
            }
            _ => return Err(unknown_parameter(&name)),
        }
    }
    Ok((topic, is_partial))
}

/// Parses the query of `GET /v1/kafka-commits`: the topic, or none for all.
///
/// # Errors
/// `invalid-argument`, `invalid-name`.
pub fn topic_query(query: &str) -> Result<Option<Name>, Problem> {
    let mut topic = None;
    for (name, value) in pairs(query)? {
        match name.as_str() {
            "topic" => topic = Some(value.parse()?),
            _ => return Err(unknown_parameter(&name)),
        }
    }
    Ok(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_of_a_group_is_that_of_its_committed_offsets() {
        let partition = |lag, lag_seconds| KafkaGroupPartition { lag, lag_seconds, ..Default::default() };
        let partitions =
            vec![partition(Some(3), Some(9)), partition(None, None), partition(Some(4), Some(2))];
        let (topic, group) = ("orders".parse().unwrap(), "billing".parse().unwrap());
        let described = KafkaGroupDescription::new(topic, group, 2, partitions);
        assert_eq!((described.lag, described.lag_seconds), (7, 9));
        let json = serde_json::to_value(&described).unwrap();
        assert_eq!(json["partitions"][1], serde_json::json!({ "partition": 0, "high_watermark": 0 }));
        assert_eq!(serde_json::from_value::<KafkaGroupDescription>(json).unwrap(), described);
    }

    #[test]
    fn the_query_has_an_optional_topic() {
        assert_eq!(topic_query(""), Ok(None));
        assert_eq!(topic_query("topic=orders"), Ok(Some("orders".parse().unwrap())));
        for wrong in ["topic=a%2Fb", "group=g", "topic=a&topic=b"] {
            assert!(topic_query(wrong).is_err(), "{wrong}");
        }
    }
}
