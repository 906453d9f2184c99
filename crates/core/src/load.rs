//! The measure of load.

use serde::{Deserialize, Serialize};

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
