//! What a peer reports about its load.

use serde::{Deserialize, Serialize};

use crate::ids::{Slot, TopicId};

/// The [load](Traffic::load) from which a peer or a partition counts as busy.
pub const BUSY_LOAD: u64 = 4 << 20;
/// A batch costs its leader about as much as this many of its bytes.
const BATCH_BYTES: u64 = 4 << 10;

/// Publishes in a minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Traffic {
    /// Number of batches.
    pub batches: u64,
    /// Their size.
    pub bytes: u64,
}

impl Traffic {
    /// Bytes a second, with a surcharge for each batch.
    #[must_use]
    pub fn load(self) -> u64 {
        self.batches.saturating_mul(BATCH_BYTES).saturating_add(self.bytes) / 60
    }
}

impl std::ops::AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.batches = self.batches.saturating_add(other.batches);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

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
