//! What topics and consumer groups use at the moment: bytes of partitions, disks of peers, and unfinished messages.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::label::Label;

/// Response to `GET /v1/topics/{topic}/size`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TopicSize {
    /// Bytes of the stored messages in one replica of each partition, in order; null if the partition has no leader.
    pub partition_bytes: Vec<Option<u64>>,
    /// How many of those bytes are in the archive only. Absent without a local retention.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub archive_only_bytes: Vec<Option<u64>>,
}

/// Response to `GET /v1/cluster/disks`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DiskList {
    /// The disks by vertex. Members that do not respond are missing. Below feature level 3, only the responding peer is listed.
    pub disks: Vec<PeerDisk>,
}

/// The disk of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeerDisk {
    /// Vertex of the peer.
    pub label: Label,
    /// Bytes of the stored messages in the replicas of the peer.
    pub message_bytes: u64,
    /// Free bytes of the file system with the data directory; null if unknown. Other programs may use it too.
    pub free_bytes: Option<u64>,
    /// Used and free bytes of that file system; null if unknown.
    pub total_bytes: Option<u64>,
    /// Whether the peer refuses messages for lack of space.
    pub full: bool,
    /// How the compactions of the peer keep up. Below feature level 4, only the responding peer reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compaction: Option<PeerCompaction>,
}

/// How the compactions of a peer keep up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeerCompaction {
    /// Number of partitions whose last compaction has failed. The log of the peer has the cause.
    pub failing_partitions: u64,
    /// How long the oldest compaction or erasure has been due, in milliseconds.
    pub behind_ms: u64,
}

impl PeerDisk {
    /// Creates an empty disk of unknown size.
    #[must_use]
    pub fn new(label: Label) -> Self {
        Self { label, message_bytes: 0, free_bytes: None, total_bytes: None, full: false, compaction: None }
    }
}

/// Response to `GET /v1/topics/{topic}/groups/{group}/deliveries`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DeliveryList {
    /// The deliveries by partition and offset: at most 20 of each partition.
    pub deliveries: Vec<OpenDelivery>,
}

/// Consecutive messages that a consumer is processing, or that have failed and wait for another attempt.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OpenDelivery {
    /// Partition of the messages.
    pub partition: u16,
    /// Offset of the first message.
    pub offset: u64,
    /// Number of messages.
    pub count: u64,
    /// Whether a consumer has the messages.
    pub in_flight: bool,
    /// Number of failed deliveries.
    pub failures: u16,
    /// Milliseconds until the lease ends, or until the next attempt is due.
    pub remaining_ms: u64,
}
