//! Eviction: retention for the local disk. Each replica drops the records that the archive has, when they are old or the disk is crowded.
//!
//! Nothing is stored for it. A replica whose last base is older evicts the same records again after its start.

use std::collections::BTreeMap;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_protocol::PartitionId;
use hcube_protocol::slot::{Chunk, ChunkLocation};

use super::flush::FlushQueue;
use crate::kernel::context::Context;
use crate::kernel::tiers;

const INTERVAL_TICKS: u64 = 10;
/// A crowded disk evicts this share of its size more than it must.
const MARGIN_SHARE: u64 = 20;

pub(super) fn tick(cx: &mut Context<'_>, flushes: &mut FlushQueue) {
    if cx.env.meta.archive.tiering.is_none() {
        return;
    }
    flush_for_moves(cx, flushes);
    if cx.env.ticks.is_multiple_of(INTERVAL_TICKS) {
        for ((shard, partition), end) in due_ends(cx, flushes.lacks_space) {
            cx.replicas.evict(shard, partition, end);
            flushes.records_deleted(shard);
        }
        store_returned(cx, flushes);
    }
}

/// How far to evict each partition: what is old, and then the oldest chunks until the disk has room.
fn due_ends(cx: &Context<'_>, lacks_space: bool) -> BTreeMap<(ShardId, PartitionId), u64> {
    let mut wanted = if lacks_space { u64::MAX } else { tiers::crowding_bytes(cx) };
    let is_crowded = wanted > 0;
    let margin = cx.env.disk_space.filter(|_| is_crowded).map_or(0, |space| space.total_bytes / MARGIN_SHARE);
    // The next merges free that.
    let dead_bytes: u64 = cx
        .replicas
        .slots()
        .values()
        .map(|replica| replica.dead_bytes.saturating_sub(replica.live_bytes / 4))
        .sum();
    wanted = wanted.saturating_add(margin).saturating_sub(dead_bytes);

    let mut chunks: Vec<(Chunk, ShardId, PartitionId)> = Vec::new();
    let mut old_ms = 0;
    for (shard, replica) in cx.replicas.slots().iter().filter(|(shard, _)| !cx.replicas.is_suspect(**shard)) {
        let Some(retention_ms) =
            tiers::evicting(cx, &replica.slot).and_then(|tiering| tiering.local_retention_ms)
        else {
            // The archive may lack the records of this slot.
            continue;
        };
        old_ms = cx.env.now.wall_ms.saturating_sub(retention_ms);
        // A clearing that runs would count the aborted records of an evicted chunk twice.
        let partitions =
            replica.slot.partitions().filter(|(_, state)| is_crowded || !state.has_compaction_work());
        for (id, state) in
            partitions.filter(|(id, state)| state.tiered_end() > 0 && !cx.env.meta.stays_local(id.0))
        {
            let is_unlimited = is_crowded && failpoints::is_enabled(Failpoint::EvictedAboveTieredEnd);
            let tiered = state.chunks().take_while(|chunk| chunk.end <= state.tiered_end() || is_unlimited);
            let local = tiered.filter(|chunk| matches!(chunk.location, ChunkLocation::File(_)));
            chunks.extend(
                local
                    .take_while(|chunk| is_crowded || chunk.timestamp_ms <= old_ms)
                    .map(|chunk| (*chunk, *shard, id)),
            );
        }
    }
    chunks.sort_by_key(|(chunk, ..)| chunk.timestamp_ms);
    let mut ends = BTreeMap::new();
    for (chunk, shard, id) in chunks {
        if chunk.timestamp_ms > old_ms && wanted == 0 {
            break;
        }
        wanted = wanted.saturating_sub(chunk.bytes);
        ends.insert((shard, id), chunk.end);
    }
    ends
}

/// A new replica gets the base of its leader, and fetches all that is not tiered in it.
fn flush_for_moves(cx: &mut Context<'_>, flushes: &mut FlushQueue) {
    let is_due = |shard: &ShardId| {
        let lacks_replica = |placement: &hcube_metadata::Placement| {
            let conf = cx.replicas.shards().conf(*shard);
            !placement.settled
                && placement.replicas().any(|replica| conf.is_some_and(|conf| !conf.contains(replica.id)))
        };
        cx.env.meta.placement_of(*shard).is_some_and(lacks_replica) && cx.replicas.has_unflushed_tier(*shard)
    };
    flushes.request(cx.replicas.slots_led().into_iter().filter(is_due).collect());
}

/// Records have only returned when a base has them.
fn store_returned(cx: &mut Context<'_>, flushes: &mut FlushQueue) {
    let slots = cx.replicas.slots().iter();
    let returned = slots.filter(|(_, replica)| replica.may_store_remote && !replica.slot.has_remote_chunks());
    for shard in Vec::from_iter(returned.map(|(shard, _)| *shard)) {
        cx.replicas.require_flush(shard);
        flushes.request_if_idle(shard);
    }
}
