//! Only committed records are visible to readers, and only committed batches are acknowledged.

use bytes::Bytes;
use hcube_core::ids::ShardId;

use super::{Invariants, check};

impl Invariants {
    /// A batch was read or acknowledged.
    pub fn check_committed(&self, what: &str, shard: ShardId, batch: &Bytes) {
        let committed = self.committed.index_of(shard, batch).is_some();
        check!(
            "clients only see committed records",
            committed,
            "a batch of shard {shard} was {what} before it was committed"
        );
    }
}
