//! The state of replicas and disks, as peers report it.

use hcube_core::ids::{NodeId, Slot};
use serde::{Deserialize, Serialize};

/// A replica as the leader of its shard sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub node: NodeId,
    /// Whether the replica has all committed entries and responded recently.
    pub in_sync: bool,
    /// Whether the shard's current configuration has the replica as a voter.
    pub votes: bool,
}

/// State of a node's replica of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotStatus {
    pub slot: Slot,
    /// Size of its records.
    pub bytes: u64,
    /// Whether the replica is the leader.
    pub leads: bool,
    /// Whether the replica has applied all entries up to its commit index.
    pub in_sync: bool,
    /// Whether the shard's configuration includes the replica, as far as the replica has applied it.
    pub in_configuration: bool,
    /// Whether half or more of that configuration's voters are on lost disks. If this is true for all remaining
    /// replicas, the shard can never elect a leader.
    pub lost_majority: bool,
    /// Term and index of the last log entry. The replica with the greatest value has the most complete log.
    pub last: (u64, u64),
}

/// The space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// State of a node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskStatus {
    /// `None` until the node has measured it.
    pub space: Option<DiskSpace>,
    /// Size of the records in the node's replicas that are not deleted.
    pub record_bytes: u64,
    /// Whether the node refuses records.
    pub is_full: bool,
}

/// How the compactions of a node keep up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactionStatus {
    /// Partitions whose last pass has failed.
    pub failing: u64,
    /// How long the oldest compaction or erasure has been due, in milliseconds.
    pub behind_ms: u64,
}
