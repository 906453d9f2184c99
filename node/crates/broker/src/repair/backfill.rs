//! Backfill: finds the remote chunks that must return to the disk, because tiering ends or their topic is now compacted.
//!
//! They are fetched like unreadable records. The first sender is this replica itself, which reads them from the archive.

use hcube_core::ids::ShardId;
use hcube_protocol::PartitionId;
use hcube_protocol::damage::DiskPart;

use crate::kernel::context::Context;
use crate::kernel::replicas::SlotReplica;
use crate::kernel::replicas::unreadable::UnreadableRun;
use crate::kernel::tiers;

/// The pause after a search without a result, and after a failed transfer.
const PAUSE_TICKS: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct Backfill {
    next_tick: u64,
    /// Partitions take turns, so that one that fails stops no other.
    last: Option<(ShardId, PartitionId)>,
}

impl Backfill {
    pub fn next_run(&mut self, cx: &Context<'_>) -> Option<(ShardId, UnreadableRun)> {
        if cx.env.ticks < self.next_tick {
            return None;
        }
        let slots = cx
            .replicas
            .slots()
            .iter()
            .filter(|(_, replica)| replica.may_store_remote && tiers::crowding_bytes(cx) == 0);
        let runs: Vec<_> =
            slots.flat_map(|(shard, replica)| due_runs(cx, replica).map(|run| (*shard, run))).collect();
        let later = runs.iter().find(|(shard, run)| Some((*shard, run.partition)) > self.last);
        let next = later.or(runs.first()).copied();
        self.last = next.map(|(shard, run)| (shard, run.partition));
        if next.is_none() {
            self.pause(cx);
        }
        next
    }

    pub fn resume(&mut self) {
        self.next_tick = 0;
    }

    pub fn pause(&mut self, cx: &Context<'_>) {
        self.next_tick = cx.env.ticks + PAUSE_TICKS;
    }
}

/// The first remote offsets of each partition, without those that a repair fetches.
fn due_runs(cx: &Context<'_>, replica: &SlotReplica) -> impl Iterator<Item = UnreadableRun> {
    let meta = &cx.env.meta;
    replica.slot.partitions().filter_map(|(partition, state)| {
        let mut chunks = state.remote_chunks().peekable();
        chunks.peek()?;
        let is_due = meta.archive.local_retention_ms().is_none()
            || state.compaction().decision.below > 0
            || meta.stays_local(partition.0);
        chunks.take_while(|_| is_due && meta.topic_by_id(partition.0).is_some()).find_map(|chunk| {
            let end = replica
                .unreadable
                .next(partition, chunk.first)
                .map_or(chunk.end, |run| run.first.min(chunk.end));
            (end > chunk.first.max(state.log_start()))
                .then(|| UnreadableRun::new(partition, chunk.first..end, DiskPart::Archive))
        })
    })
}
