//! A *cut* through some topics: their ends and the commits of Kafka's groups, with each transaction on one side of it.

use std::collections::BTreeMap;

use hcube_core::ends::StoredEnd;
use hcube_core::ids::ProducerId;
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{NameSchema, UuidSchema};
use crate::kafka_groups::KafkaGroupCommits;

/// Body of `POST /v1/cut`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CutRequest {
    /// The topics.
    #[schemars(with = "Vec<NameSchema>")]
    pub topics: Vec<Name>,
}

/// Response to `POST /v1/cut`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ConsistentCut {
    /// Those of the topics that exist.
    #[schemars(with = "BTreeMap<String, TopicCut>")]
    pub topics: BTreeMap<Name, TopicCut>,
}

/// A topic in a cut.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TopicCut {
    /// The partitions in order.
    pub partitions: Vec<PartitionCut>,
    /// The groups of Kafka clients that the client can see.
    pub kafka_groups: Vec<KafkaGroupCommits>,
    /// The number of consumer groups of both kinds that the client cannot see, because it may not observe the topic.
    #[serde(default)]
    pub hidden_groups: u64,
}

/// A partition in a cut.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PartitionCut {
    /// The cut has the committed messages before this offset, except those of `open`.
    #[schemars(with = "u64")]
    pub end: StoredEnd,
    /// The transactions that were open. Absent if the partition has never had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open: Option<Vec<OpenAtCut>>,
}

/// The batches of an open transaction: all of its producer from an offset on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OpenAtCut {
    /// The producer in the headers of the batches.
    #[schemars(with = "UuidSchema")]
    pub producer: ProducerId,
    /// The offset of the first one.
    pub first: u64,
}

impl PartitionCut {
    /// Whether a committed message is part of the cut.
    #[must_use]
    pub fn contains(&self, producer: ProducerId, offset: u64) -> bool {
        offset < self.end.0
            && !self.open.iter().flatten().any(|open| open.producer == producer && open.first <= offset)
    }

    /// The first offset that is not part of the cut.
    #[must_use]
    pub fn first_outside(&self) -> u64 {
        self.open.iter().flatten().map(|open| open.first).fold(self.end.0, u64::min)
    }
}
