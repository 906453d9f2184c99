//! The state of replicas and disks, as peers report it.

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, Slot};
use hcube_core::topic::Name;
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

/// What a node contributes to the health of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    pub slots: Vec<SlotStatus>,
    pub leads_metadata: bool,
    pub disk: Option<DiskStatus>,
    /// `None` in a report that was put together from older requests.
    pub links: Option<LinkAges>,
    /// How far the clock of the node is ahead of most others, in milliseconds.
    pub clock_offset_ms: i64,
    /// How far the newest record of a slot that it leads is ahead of most clocks, in milliseconds.
    pub slots_ahead_ms: u64,
    pub damage: crate::damage::DamageReport,
    pub observations: crate::Observations,
}

/// The links of a node, and how long the others have been missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkAges {
    pub connected: Vec<NodeId>,
    /// Milliseconds since each broken link has worked.
    pub broken_ms: BTreeMap<NodeId, u64>,
    /// Milliseconds since the node has started or the placement has changed. It may need other links since then.
    pub placement_ms: u64,
}

impl LinkAges {
    /// How long a needed link has been missing, in milliseconds. `None` if it works.
    pub fn missing_ms(&self, node: NodeId) -> Option<u64> {
        (!self.connected.contains(&node)).then(|| *self.broken_ms.get(&node).unwrap_or(&self.placement_ms))
    }
}

/// Some messages and the size of their batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageVolume {
    pub messages: u64,
    pub bytes: u64,
}

impl std::ops::AddAssign for MessageVolume {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.bytes += other.bytes;
    }
}

/// The topics of a leader. The entry without a name has the sum of those beyond the limit of a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicVolumes {
    /// In the partitions that the node leads.
    pub stored: Vec<(Option<Name>, MessageVolume)>,
    /// What it has committed as a leader since its start.
    pub published: Vec<(Option<Name>, MessageVolume)>,
    /// The stored bytes that are in the archive only. Only the node itself gets them.
    #[serde(skip)]
    pub remote_bytes: Vec<(Option<Name>, u64)>,
}
