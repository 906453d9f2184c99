//! Bodies of the requests about topics.

mod compaction;
mod settings;

use std::fmt;

use hcube_core::ids::{NodeId, Slot, TopicId};
use hcube_core::limits;
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::Problem;
use crate::json::{NameSchema, UuidSchema, object};
use crate::label::Label;
use crate::messages::Start;
use crate::query::{pairs, unknown_parameter};

pub use compaction::{CompactionMode, PartitionCompaction, TopicCompaction, TopicOverview};
pub use hcube_core::key::Partitioner;
pub use settings::{MessageBytes, MessageBytesError, NewTopic, TopicDetails, TopicPatch};

/// Number of partitions of a topic: 1 to 1,024.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "u16", into = "u16")]
#[schemars(with = "u16", extend("minimum" = 1, "maximum" = 1024))]
pub struct Partitions(u16);

/// The number of partitions is out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a topic can have 1 to {max} partitions, not {0}", max = limits::PARTITIONS_MAX)]
pub struct PartitionsError(u16);

impl Partitions {
    /// Returns the number.
    #[must_use]
    pub fn get(self) -> u16 {
        self.0
    }
}

impl Default for Partitions {
    fn default() -> Self {
        Self(1)
    }
}

impl TryFrom<u16> for Partitions {
    type Error = PartitionsError;

    fn try_from(count: u16) -> Result<Self, PartitionsError> {
        if (1..=limits::PARTITIONS_MAX).contains(&count) {
            Ok(Self(count))
        } else {
            Err(PartitionsError(count))
        }
    }
}

impl From<Partitions> for u16 {
    fn from(partitions: Partitions) -> Self {
        partitions.0
    }
}

/// Retention limits of a topic. A limit that is null or left out does not apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RetentionPolicy {
    /// Messages older than this many milliseconds may be deleted. At least 1.
    #[serde(default, deserialize_with = "positive")]
    #[schemars(extend("minimum" = 1))]
    pub age_ms: Option<u64>,
    /// While a partition is larger than this many bytes, its oldest messages are deleted. At least 1.
    #[serde(default, deserialize_with = "positive")]
    #[schemars(extend("minimum" = 1))]
    pub bytes: Option<u64>,
}

impl From<RetentionPolicy> for hcube_core::topic::Retention {
    fn from(retention: RetentionPolicy) -> Self {
        Self { age_ms: retention.age_ms, bytes: retention.bytes }
    }
}

impl From<hcube_core::topic::Retention> for RetentionPolicy {
    fn from(retention: hcube_core::topic::Retention) -> Self {
        Self { age_ms: retention.age_ms, bytes: retention.bytes }
    }
}

/// Rejects 0, which would delete all messages. To do that, delete the topic.
fn positive<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    match Option::deserialize(deserializer)? {
        Some(0) => {
            Err(serde::de::Error::custom("a retention limit must be at least 1, or null for no limit"))
        }
        other => Ok(other),
    }
}

/// The most common settings of a [`NewTopic`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTopic {
    /// Number of partitions. It can be increased later. Defaults to 1.
    #[serde(default)]
    pub partitions: Partitions,
    /// Retention. Defaults to no limit.
    #[serde(default, deserialize_with = "object")]
    pub retention: RetentionPolicy,
    /// Namespace that owns the topic. Only administrators can choose it. Defaults to the namespace of the client.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
}

/// The most common changes of a [`TopicPatch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchTopic {
    /// New retention limits.
    #[serde(default, deserialize_with = "object")]
    pub retention: PatchRetention,
    /// A higher number of partitions. Messages stay where they are, but many keys are assigned to another partition from
    /// then on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Partitions>,
}

/// Body of `POST /v1/topics/{topic}/purge`. An empty body deletes all messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PurgeTopic {
    /// Deletes the messages before this position: latest, a time such as 2026-12-17T08:00:00Z, a cursor, or an offset.
    /// Defaults to latest.
    pub before: Start,
    /// The partition to purge. Defaults to all. Required for an offset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u16>,
}

impl Default for PurgeTopic {
    fn default() -> Self {
        Self { before: Start::Latest, partition: None }
    }
}

/// Change of a retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchRetention {
    /// New age limit in milliseconds. Null removes the limit.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u64>", extend("minimum" = 1))]
    pub age_ms: Option<Option<u64>>,
    /// New size limit in bytes. Null removes the limit.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u64>", extend("minimum" = 1))]
    pub bytes: Option<Option<u64>>,
}

impl PatchRetention {
    /// Applies the change to a retention.
    #[must_use]
    pub fn apply(self, before: RetentionPolicy) -> RetentionPolicy {
        RetentionPolicy {
            age_ms: self.age_ms.unwrap_or(before.age_ms),
            bytes: self.bytes.unwrap_or(before.bytes),
        }
    }
}

/// Distinguishes null from a field that is left out.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<u64>>, D::Error> {
    positive(deserializer).map(Some)
}

/// The main part of [`TopicDetails`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicDescription {
    /// Name of the topic.
    #[schemars(with = "NameSchema")]
    pub name: Name,
    /// Unique ID of the topic. A topic that is deleted and created again has a new ID.
    #[schemars(with = "UuidSchema")]
    pub id: TopicId,
    /// Namespace that owns the topic; empty for the hypercube's own.
    #[serde(default)]
    pub owner: String,
    /// Retention of the messages.
    pub retention: RetentionPolicy,
    /// Desired number of read replicas for each slot of the topic.
    pub read_replicas: u8,
    /// The partitions in order.
    pub partitions: Vec<Partition>,
}

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Partition {
    /// Number of the partition, from 0.
    pub partition: u16,
    /// Slot whose replicated log stores the partition.
    #[schemars(with = "u16")]
    pub slot: Slot,
    /// Vertex of the leader; null if unknown.
    pub leader: Option<Label>,
    /// Replicas of the slot.
    pub replicas: Vec<ReplicaInfo>,
    /// Offset of the earliest stored message; null if no replica responded.
    pub start_offset: Option<u64>,
    /// Offset after the last message that readers can receive; null if no replica responded. Others may wait behind a transaction.
    pub high_watermark: Option<u64>,
}

impl TopicDescription {
    /// Returns the number of stored offsets. `None` if those of a partition are unknown. Each has a message, unless the topic is
    /// compacted: see [`TopicDetails::messages`].
    #[must_use]
    pub fn messages(&self) -> Option<u64> {
        self.partitions.iter().map(Partition::messages).sum()
    }
}

impl Partition {
    /// Returns the number of stored messages. `None` if the offsets are unknown.
    #[must_use]
    pub fn messages(&self) -> Option<u64> {
        OffsetRange { start_offset: self.start_offset, high_watermark: self.high_watermark }.messages()
    }
}

/// A replica of a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaInfo {
    /// Vertex of the replica.
    pub label: Label,
    /// Node ID of the member.
    #[schemars(with = "u64")]
    pub node_id: NodeId,
    /// Whether the replica has all committed messages, as far as the leader knows; null if unknown.
    pub in_sync: Option<bool>,
    /// Whether the replica is a voter. Otherwise it is a read replica, or its copy is not complete yet.
    pub votes: bool,
}

/// Query of `GET /v1/topics`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TopicQuery {
    /// Whether to return the offsets of all partitions, in pages.
    pub offsets: bool,
    /// Return only topics with later names.
    pub after: Option<Name>,
}

impl TopicQuery {
    /// A page with offsets ends before the topic that would exceed this number of partitions.
    pub const PARTITIONS_MAX: usize = 10_000;

    /// Parses a query string without its `?`.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn parse(query: &str) -> Result<Self, Problem> {
        let mut parsed = Self::default();
        for (name, value) in pairs(query)? {
            let invalid = |reason: &dyn fmt::Display| Problem::invalid(format!("{name}: {reason}"));
            match name.as_str() {
                "offsets" => parsed.offsets = value.parse().map_err(|_| invalid(&"use true or false"))?,
                "after" => parsed.after = Some(value.parse().map_err(|error| invalid(&error))?),
                _ => return Err(unknown_parameter(&name)),
            }
        }
        Ok(parsed)
    }

    /// Returns the query string without `?`.
    #[must_use]
    pub fn to_query(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        if self.offsets {
            query.append_pair("offsets", "true");
        }
        if let Some(after) = &self.after {
            query.append_pair("after", after.as_str());
        }
        query.finish()
    }
}

/// The main part of a [`TopicOverview`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TopicList {
    /// The topics, sorted by name.
    pub topics: Vec<TopicSummary>,
    /// Value of the parameter `after` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<NameSchema>")]
    pub next: Option<Name>,
}

/// A topic in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicSummary {
    /// Name of the topic.
    #[schemars(with = "NameSchema")]
    pub name: Name,
    /// Unique ID of the topic.
    #[schemars(with = "UuidSchema")]
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: u16,
    /// Namespace that owns the topic; empty for the hypercube's own.
    #[serde(default)]
    pub owner: String,
    /// Retention of the messages.
    pub retention: RetentionPolicy,
    /// Number of consumer groups that the client can see.
    #[serde(default)]
    pub groups: u16,
    /// Offsets of the partitions, in order. Only with the parameter `offsets=true`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offsets: Vec<OffsetRange>,
}

/// The stored messages of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct OffsetRange {
    /// Offset of the earliest stored message; null if the partition has no leader.
    pub start_offset: Option<u64>,
    /// Offset after the last committed message; null if the partition has no leader.
    pub high_watermark: Option<u64>,
}

impl OffsetRange {
    /// Returns the number of stored messages. `None` if the offsets are unknown.
    #[must_use]
    pub fn messages(&self) -> Option<u64> {
        Some(self.high_watermark?.saturating_sub(self.start_offset?))
    }
}

impl TopicSummary {
    /// Returns the number of stored messages. `None` if the offsets of a partition are unknown.
    #[must_use]
    pub fn messages(&self) -> Option<u64> {
        if self.offsets.is_empty() { None } else { self.offsets.iter().map(OffsetRange::messages).sum() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_fields_of_a_new_topic_are_optional() {
        let created: CreateTopic = serde_json::from_str("{}").unwrap();
        assert_eq!((created.partitions.get(), created.retention), (1, RetentionPolicy::default()));
    }

    #[test]
    fn queries_of_the_list_round_trip() {
        for after in [None, Some("a.b-c_d".parse().unwrap())] {
            let query = TopicQuery { offsets: after.is_some(), after };
            assert_eq!(TopicQuery::parse(&query.to_query()), Ok(query));
        }
        for wrong in ["offsets=1", "offsets", "after=", "after=%20", "limit=3", "after=a&after=b"] {
            assert!(TopicQuery::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn invalid_topics_are_refused() {
        for text in [
            r#"{"partitions":0}"#,
            r#"{"partitions":1025}"#,
            r#"{"partitions":70000}"#,
            r#"{"retention":{"age_ms":0}}"#,
            r#"{"retention":{"age":1}}"#,
            r#"{"extra":1}"#,
        ] {
            assert!(serde_json::from_str::<CreateTopic>(text).is_err(), "{text}");
        }
    }

    #[test]
    fn null_removes_a_limit_and_a_missing_field_keeps_it() {
        let before = RetentionPolicy { age_ms: Some(5), bytes: Some(6) };
        let patch = |text: &str| serde_json::from_str::<PatchTopic>(text).unwrap().retention;
        assert_eq!(patch(r#"{"retention":{}}"#).apply(before), before);
        let patched = patch(r#"{"retention":{"age_ms":null,"bytes":9}}"#);
        assert_eq!(patched.apply(before), RetentionPolicy { age_ms: None, bytes: Some(9) });
        let text = serde_json::to_string(&PatchTopic { retention: patched, partitions: None }).unwrap();
        assert_eq!(patch(&text), patched);
        assert_eq!(patch(r#"{"partitions":2}"#).apply(before), before);
        assert!(serde_json::from_str::<PatchTopic>(r#"{"retention":{"bytes":0}}"#).is_err());
    }
}
