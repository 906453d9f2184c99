//! Checks of all files, and messages that no replica can read.

use hcube_core::ids::{ClusterId, NodeId, Slot};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::UuidSchema;

/// Body of `POST /v1/scrub`. Peers check all their files from the beginning, compare their replicas, and repair what is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StartScrub {
    /// Cluster ID.
    #[schemars(with = "UuidSchema")]
    pub cluster_id: ClusterId,
    /// Only this member. By default all.
    #[schemars(with = "Option<u64>")]
    pub node_id: Option<NodeId>,
    /// Starts no check. Instead, accepts the `losses` of the status: stuck replicas continue without what is lost, and health no longer
    /// reports the others.
    #[serde(default)]
    pub accept_data_loss: bool,
    /// Starts no check. Says that volumes have returned from snapshots, which peers may not have noticed. The offsets of all partitions
    /// jump, and each slot records a loss.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restored: bool,
}

impl StartScrub {
    /// A scrub of all peers.
    #[must_use]
    pub fn new(cluster_id: ClusterId) -> Self {
        Self { cluster_id, node_id: None, accept_data_loss: false, restored: false }
    }
}

/// Body of `POST /v1/topics/{topic}/skip-lost`. The offsets of lost messages become holes, which readers pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SkipLost {
    /// Cluster ID.
    #[schemars(with = "UuidSchema")]
    pub cluster_id: ClusterId,
    /// Partition.
    pub partition: u16,
}

/// Scrubs and repairs of all peers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ScrubStatus {
    /// The members that have responded.
    pub peers: Vec<PeerScrub>,
    /// The labels of the others.
    pub unreachable: Vec<String>,
    /// At most 16 from each peer.
    pub lost: Vec<LostMessages>,
    /// The losses that no administrator has accepted yet. Missing from older peers.
    #[serde(default)]
    pub losses: Vec<SlotLoss>,
}

/// Scrub and repairs of one peer. Its write-ahead log counts as one file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeerScrub {
    /// Label of its vertex.
    pub label: String,
    /// Node ID.
    #[schemars(with = "u64")]
    pub node_id: NodeId,
    /// Whether a scrub is in progress.
    pub running: bool,
    /// How much of `total_bytes` it has checked.
    pub checked_bytes: u64,
    /// Size of the sorted files.
    pub total_bytes: u64,
    /// End of the last scrub, in milliseconds since 1970.
    pub completed_ms: Option<u64>,
    /// Damaged files that are being repaired.
    pub repairing_files: u64,
    /// Files that were repaired since the process started.
    pub repaired_files: u64,
    /// Replicas whose log is being restored.
    pub untrusted_replicas: u64,
    /// Replicas that cannot continue until a loss is accepted.
    pub stuck_replicas: u64,
    /// Replicas that differ from others, and are being replaced. Missing from older peers.
    #[serde(default)]
    pub differing_replicas: u64,
}

/// Messages that are damaged on all replicas.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LostMessages {
    /// Topic.
    pub topic: String,
    /// Partition.
    pub partition: u16,
    /// Offset of the first one.
    pub first_offset: u64,
    /// Offset after the last one.
    pub end_offset: u64,
}

/// What a recovery has lost in one slot, or would lose.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SlotLoss {
    /// Identifies the loss.
    pub id: String,
    /// `null` for the metadata, with topics, members and access rules.
    #[schemars(with = "Option<u16>")]
    pub slot: Option<Slot>,
    /// `damage`, `lost-disks`, `old-disks`, `fork` or `other-state`. Later versions may add more.
    pub cause: String,
    /// Whether the slot waits until the loss is accepted. Otherwise it has continued.
    pub waiting: bool,
    /// At most 32, the exact ones first.
    pub ranges: Vec<LostOffsetRange>,
    /// The number of further ranges.
    pub unlisted_ranges: u64,
}

/// Offsets whose messages are lost.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LostOffsetRange {
    /// Topic.
    pub topic: String,
    /// Partition.
    pub partition: u16,
    /// The first offset.
    pub first_offset: u64,
    /// Offset after the last one.
    pub end_offset: u64,
    /// Otherwise any number of these offsets may have had a message, also none.
    pub exact: bool,
}
