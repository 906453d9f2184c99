//! The load of peers and partitions, and the moves that even it out.

use hcube_core::ids::{ClusterId, Slot};
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{NameSchema, UuidSchema};
use crate::label::Label;

/// Response to `GET /v1/cluster/load`. It covers the last minute. Below feature level 3, only the responding peer is listed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterLoad {
    /// The publishes that each peer has led, by vertex. Members that do not respond are missing.
    pub peers: Vec<PeerLoad>,
    /// The busiest partitions of the topics that the client may see, busiest first.
    pub partitions: Vec<BusyPartition>,
    /// Balancing by load.
    pub balancing: Balancing,
}

/// How much is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PublishRate {
    /// Bytes of batches.
    pub bytes_per_second: u64,
    /// Batches.
    pub batches_per_second: u64,
    /// Bytes a second, and 4 KiB for each batch.
    pub load: u64,
}

impl From<hcube_core::load::Traffic> for PublishRate {
    fn from(traffic: hcube_core::load::Traffic) -> Self {
        Self {
            bytes_per_second: traffic.bytes / 60,
            batches_per_second: traffic.batches.div_ceil(60),
            load: traffic.load(),
        }
    }
}

/// The load of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeerLoad {
    /// Vertex of the peer.
    pub label: Label,
    /// The publishes that it has led.
    pub rate: PublishRate,
}

impl PeerLoad {
    /// Creates the load of a peer.
    #[must_use]
    pub fn new(label: Label, rate: PublishRate) -> Self {
        Self { label, rate }
    }
}

/// The load of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BusyPartition {
    /// The topic.
    #[schemars(with = "NameSchema")]
    pub topic: Name,
    /// The partition.
    pub partition: u16,
    /// Its slot. Partitions in one slot have the same leader.
    #[schemars(with = "u16")]
    pub slot: Slot,
    /// The publishes to it.
    pub rate: PublishRate,
}

impl BusyPartition {
    /// Creates the load of a partition.
    #[must_use]
    pub fn new(topic: Name, partition: u16, slot: Slot, rate: PublishRate) -> Self {
        Self { topic, partition, slot, rate }
    }
}

/// Response to `GET /v1/balancing`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Balancing {
    /// Whether leaders and replicas move away from peers with too much load. False below feature level 3.
    pub enabled: bool,
    /// The last 16 of these moves, oldest first.
    pub moves: Vec<BalancingMove>,
}

/// A move that has relieved a peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BalancingMove {
    /// Counts all moves of the hypercube, from 1.
    pub number: u64,
    /// When it was decided, in milliseconds since 1970.
    pub time_ms: u64,
    /// What has moved, as text for people.
    pub what: String,
    /// Why it has moved, as text for people.
    pub why: String,
}

/// Body of `PUT /v1/balancing`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetBalancing {
    /// Cluster ID.
    #[schemars(with = "UuidSchema")]
    pub cluster_id: ClusterId,
    /// Whether leaders and replicas move away from peers with too much load.
    pub enabled: bool,
}
