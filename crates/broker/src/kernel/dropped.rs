//! Changes of the local records that no entry of the log causes.

use hcube_core::ids::ShardId;

use super::context::Context;
use super::notice::PeerNotice;
use crate::command::PartitionId;

impl Context<'_> {
    /// Drops the records below an offset, because their deletion is committed. This replica may not have applied it yet.
    pub fn drop_deleted(&mut self, shard: ShardId, partition: PartitionId, end: u64) {
        let replica = self.replicas.slots.get_mut(&shard).expect("it has records");
        replica.unreadable.remove(partition, 0..end);
        if let Some(marks) = replica.slot.partition(partition).map(|state| state.compaction().marks) {
            replica.slot.splice(partition, 0..end, None, marks);
            self.chunks_changed(shard, partition);
        }
    }

    pub fn chunks_changed(&mut self, shard: ShardId, partition: PartitionId) {
        let state_id = self.replicas.next_state_id();
        let replica = self.replicas.slots.get_mut(&shard).expect("it has the chunks");
        replica.state_id = state_id;
        replica.has_new_chunks = true;
        self.notify(PeerNotice::Repaired { shard, partition });
        self.retry_parked(Some(shard));
    }
}
