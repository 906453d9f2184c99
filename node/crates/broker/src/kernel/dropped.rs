//! Changes of the local records that no entry of the log causes.

use hcube_core::ids::ShardId;
use hcube_protocol::PartitionId;

use super::context::Context;
use super::notice::PeerNotice;

/// Drops the records below an offset, because their deletion is committed. This replica may not have applied it yet.
pub(crate) fn drop_deleted(cx: &mut Context<'_>, shard: ShardId, partition: PartitionId, end: u64) {
    let replica = cx.replicas.slots.get_mut(&shard).expect("it has records");
    replica.unreadable.remove(partition, 0..end);
    if let Some(marks) = replica.slot.partition(partition).map(|state| state.compaction().marks) {
        replica.slot.splice(partition, 0..end, None, marks);
        chunks_changed(cx, shard, partition);
    }
}

pub(crate) fn chunks_changed(cx: &mut Context<'_>, shard: ShardId, partition: PartitionId) {
    let state_id = cx.replicas.next_state_id();
    let replica = cx.replicas.slots.get_mut(&shard).expect("it has the chunks");
    replica.state_id = state_id;
    replica.has_new_chunks = true;
    cx.notify(PeerNotice::Repaired { shard, partition });
    cx.retry_parked(Some(shard));
}
