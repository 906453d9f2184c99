//! How far topics are compacted by key.

use std::collections::BTreeMap;

use hcube_core::ends::StoredEnd;
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{TopicList, TopicSummary};

/// Whether the older messages of a key are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CompactionMode {
    /// They are.
    On,
    /// They were, so some offsets may have no message.
    Off,
    /// An earlier version has accepted `cleanup.policy=compact`, and kept all messages. Setting the policy again starts the compaction.
    Requested,
    /// They never were, but the topic has had transactions, so some offsets may have no message.
    Never,
}

/// The compaction of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TopicCompaction {
    /// Whether it runs.
    pub mode: CompactionMode,
    /// Each partition in order; null if its leader did not respond. Empty if the topic has never had holes, and in lists without offsets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<Option<PartitionCompaction>>,
}

/// The compaction of a partition at its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PartitionCompaction {
    /// Number of stored messages, with tombstones, and without those of open and aborted transactions. It is lower than the number of offsets.
    pub messages: u64,
    /// Below this offset, each key has one message at most.
    pub compacted: u64,
    /// Below this offset, tombstones are removed too.
    pub horizon: u64,
    /// Messages from this offset on have replaced no others yet.
    #[serde(default)]
    pub compacting: u64,
    /// Offset after all that is stored, with markers and open transactions. Absent if the partition has had no transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u64>")]
    pub stored_end: Option<StoredEnd>,
    /// Number of messages in open transactions.
    #[serde(default)]
    pub open: u64,
    /// Number of committed messages that readers receive only after an open transaction has ended. They are part of `messages`.
    #[serde(default)]
    pub waiting: u64,
}

impl TopicCompaction {
    /// Describes a compaction.
    #[must_use]
    pub fn new(mode: CompactionMode, partitions: Vec<Option<PartitionCompaction>>) -> Self {
        Self { mode, partitions }
    }

    /// The number of messages in a topic that has this many offsets. `None` if one of them is unknown.
    #[must_use]
    pub fn messages(&self, offsets: Option<u64>) -> Option<u64> {
        if self.partitions.is_empty() {
            offsets
        } else {
            self.partitions.iter().map(|partition| Some((*partition)?.messages)).sum()
        }
    }
}

/// Response to `GET /v1/topics`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TopicList")]
#[non_exhaustive]
pub struct TopicOverview {
    /// The topics.
    #[serde(flatten)]
    pub list: TopicList,
    /// Those of them that are compacted, were, have asked for it, or have had transactions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, TopicCompaction>")]
    pub compaction: BTreeMap<Name, TopicCompaction>,
}

impl TopicOverview {
    /// The number of messages in one of the topics. `None` if the offsets of a partition are unknown.
    #[must_use]
    pub fn messages(&self, topic: &TopicSummary) -> Option<u64> {
        self.compaction
            .get(&topic.name)
            .map_or(topic.messages(), |compaction| compaction.messages(topic.messages()))
    }
}
