//! The state of the local replicas, for drains and recoveries.

use hcube_core::conf::ConfState;
use hcube_core::ids::{ReplicaId, ShardId};
use hcube_metadata::Placement;
use hcube_protocol::request::SlotStatus;

use crate::kernel::context::Context;
use crate::kernel::replicas::SlotReplica;

/// Status of the local slot replicas, ordered by slot.
pub(crate) fn slot_statuses(cx: &Context<'_>) -> Vec<SlotStatus> {
    let status = |(shard, replica): (&ShardId, &SlotReplica)| {
        let indexes = cx.replicas.shards().indexes(*shard)?;
        let conf = cx.replicas.shards().conf(*shard)?;
        let in_sync = indexes.applied > 0 && indexes.applied >= indexes.commit;
        Some(SlotStatus {
            slot: shard.slot()?,
            bytes: replica
                .slot
                .partitions()
                .map(|(_, state)| state.bytes() - state.tiers().remote_bytes)
                .sum(),
            leads: cx.replicas.leads(*shard),
            in_sync,
            in_configuration: conf.contains(cx.replicas.shards().replica(*shard)?),
            // A lagging replica may not have the current configuration.
            lost_majority: in_sync && has_lost_majority(cx, *shard, conf),
            last: (cx.replicas.shards().last_term(*shard)?, indexes.last),
        })
    };
    cx.replicas.slots().iter().filter_map(status).collect()
}

/// Whether at least half of the voters of a configuration are on lost disks.
fn has_lost_majority(cx: &Context<'_>, shard: ShardId, conf: &ConfState) -> bool {
    let nodes = cx.env.meta.placement_of(shard).map(Placement::nodes).unwrap_or_default();
    let lost = |voter: &&ReplicaId| nodes.get(voter).is_some_and(|n| cx.env.meta.is_lost(*n));
    [&conf.voters, &conf.voters_outgoing]
        .into_iter()
        .any(|half| !half.is_empty() && half.iter().filter(lost).count() * 2 >= half.len())
}
