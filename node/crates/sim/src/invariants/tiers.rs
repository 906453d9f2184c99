//! A record only leaves a disk when a checkpoint in the store has it, and no transaction can abort it.

use hcube_broker::Peer;
use hcube_protocol::transaction::Isolation;

use super::check;
use crate::store::SimStore;

const NAME: &str = "each retained record is on the disks or in the archive";

pub(crate) fn check(peer: &Peer, store: &SimStore) {
    let meta = peer.meta();
    let stored = store.newest().map_or(0, |newest| newest.number);
    for (shard, slot) in meta.shards().filter_map(|(shard, _)| Some((shard, peer.slot(shard)?))) {
        let source = slot.tier_source().unwrap_or_default();
        let is_current = meta.archive.tiering.is_some_and(|tiering| tiering.id == source.id);
        // A restore names the checkpoint that it is about to write.
        let is_stored = source.checkpoint <= stored
            || meta.archive.source.is_some() && source.checkpoint == meta.archive.number;
        check!(NAME, is_stored, "shard {shard} relies on {source:?}, but the store ends with {stored}");
        for (id, state) in slot.partitions() {
            let final_end = state.end_for(Isolation::Committed);
            check!(
                NAME,
                state.only_copy_end() <= final_end,
                "{id:?} is tiered beyond {final_end}: {state:?}"
            );
            let remote_end = state.remote_chunks().next_back().map_or(0, |chunk| chunk.end);
            let is_tiered =
                remote_end <= state.tiered_end() || state.compaction().decision.below > 0 || !is_current;
            check!(NAME, is_tiered, "{id:?} has evicted records beyond its tiered end: {state:?}");
        }
    }
}
