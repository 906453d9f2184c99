//! What a peer reports about its load.

use hcube_core::ids::{Slot, TopicId};
use hcube_core::load::Traffic;
use serde::{Deserialize, Serialize};

/// The load of a peer. It counts the publishes of the last minute that it has led.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LoadReport {
    /// Used and all bytes of the file system, if they are known.
    pub disk: Option<(u64, u64)>,
    /// The slots with a replica on the peer, or with publishes.
    pub slots: Vec<SlotLoad>,
    /// The busiest partitions.
    pub partitions: Vec<PartitionLoad>,
}

/// The load of a slot on a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotLoad {
    /// The slot.
    pub slot: Slot,
    /// Size of the records in the peer's replica.
    pub bytes: u64,
    /// Publishes to all its partitions.
    pub traffic: Traffic,
}

/// The load of a partition on a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionLoad {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u16,
    /// Publishes to it.
    pub traffic: Traffic,
}
