//! A replica on a full disk cannot store the entries or the snapshot that lie before a deletion. So it finds out what is deleted, and
//! drops those records at once.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_protocol::PartitionId;
use hcube_protocol::request::{Answer, Error, Request};

use super::snapshots::Snapshots;
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::dropped::drop_deleted;

const INTERVAL_TICKS: u64 = 10;
const TIMEOUT_MS: u64 = 3_000;

/// The partitions of the request to each leader.
#[derive(Debug, Default)]
pub(crate) struct Freeing(BTreeMap<ShardId, Vec<PartitionId>>);

impl Freeing {
    /// Call it with each tick while space is missing.
    pub fn tick(&mut self, cx: &mut Context<'_>, snapshots: &mut Snapshots) {
        if !cx.env.ticks.is_multiple_of(INTERVAL_TICKS)
            || failpoints::is_enabled(Failpoint::FullDiskKeepsDeleted)
        {
            return;
        }
        for shard in
            cx.replicas.slots().keys().copied().filter(|shard| !cx.replicas.leads(*shard)).collect::<Vec<_>>()
        {
            let staged =
                snapshots.staging.get(&shard).into_iter().flat_map(|staging| staging.state.partitions());
            let stored = cx.replicas.slots()[&shard]
                .slot
                .partitions()
                .chain(staged)
                .filter(|(_, state)| state.bytes() > 0);
            let mut deleted = BTreeSet::new();
            let mut others = BTreeSet::new();
            for (id, state) in stored {
                if cx.env.meta.is_topic_deleted(id.0, state.opened_version()) {
                    &mut deleted
                } else {
                    &mut others
                }
                .insert(id);
            }
            deleted.into_iter().for_each(|id| free(cx, snapshots, shard, id, u64::MAX));
            if let Some(slot) = shard.slot().filter(|_| !others.is_empty() && !self.0.contains_key(&shard)) {
                let partitions: Vec<_> = others.into_iter().collect();
                self.0.insert(shard, partitions.clone());
                cx.call(Origin::Freeing(shard), Request::SlotOffsets { slot, partitions }, TIMEOUT_MS);
            }
        }
    }

    pub fn answered(
        &mut self,
        cx: &mut Context<'_>,
        snapshots: &mut Snapshots,
        shard: ShardId,
        result: &Result<Answer, Error>,
    ) {
        if let (Some(partitions), Ok(Answer::SlotOffsets(offsets))) = (self.0.remove(&shard), result)
            && !cx.replicas.leads(shard)
        {
            for (id, kept) in partitions.into_iter().zip(offsets) {
                // The local metadata may not know of a deleted topic yet.
                let is_closed = kept.end == 0
                    && cx.replicas.partition(shard, id).is_some_and(|state| state.visible_end().0 > 0);
                free(cx, snapshots, shard, id, if is_closed { u64::MAX } else { kept.start });
            }
        }
    }
}

/// Drops the chunks that end at this offset or before.
fn free(cx: &mut Context<'_>, snapshots: &mut Snapshots, shard: ShardId, id: PartitionId, start: u64) {
    let mut received =
        snapshots.staging.get(&shard).into_iter().flat_map(|staging| staging.received_chunks());
    let has_received = received.any(|(of, chunk)| of == id && chunk.end <= start);
    drop(received);
    if has_received {
        snapshots.cancel_staging(cx, shard);
    }
    let chunks = cx.replicas.partition(shard, id).into_iter().flat_map(|state| state.chunks());
    if let Some(end) = chunks.map(|chunk| chunk.end).take_while(|end| *end <= start).last() {
        drop_deleted(cx, shard, id, end);
    }
}
