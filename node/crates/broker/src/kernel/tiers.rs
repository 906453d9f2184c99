//! What all components must agree on about records that are in the archive only.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_metadata::tiering::Tiering;
use hcube_protocol::archive::ArchiveInput;
use hcube_protocol::slot::SlotStateMachine;
use hcube_protocol::{Action, BatchSource, ReadPlan, ReadToken};

use super::context::Context;

/// Above this share of the disk, in percent, records are evicted early and none return.
const CROWDED_PERCENT: u64 = 80;

/// Starts a read. The archiver first downloads what is remote.
pub(crate) fn start_read(cx: &mut Context<'_>, shard: ShardId, token: ReadToken, plan: ReadPlan) {
    if plan.sources.iter().all(|source| !matches!(source, BatchSource::Remote { .. })) {
        return cx.actions.push(Action::Read { token, plan });
    }
    let checkpoint = cx.replicas.slots()[&shard].slot.tier_source().map_or(0, |source| source.checkpoint);
    send_archiver_view(cx);
    cx.actions.push(Action::Archive(ArchiveInput::Read { token, shard, checkpoint, plan }));
}

pub(crate) fn send_archiver_view(cx: &mut Context<'_>) {
    let term = cx.replicas.ready_term(ShardId::META);
    cx.actions.push(Action::Archive(ArchiveInput::View { meta: cx.env.meta.clone(), term }));
}

/// The tiering, if the records below the tiered ends of this state may leave the disk now.
pub(crate) fn evicting(cx: &Context<'_>, slot: &SlotStateMachine) -> Option<Tiering> {
    let is_own = |tiering: &Tiering| {
        slot.tier_source().is_some_and(|source| source.id == tiering.id)
            || failpoints::is_enabled(Failpoint::TierOfOldArchiveCounts)
    };
    cx.env.meta.archive.evicting().filter(|tiering| has_current_metadata(cx) && is_own(tiering))
}

/// By how many bytes the disk is too full.
pub(crate) fn crowding_bytes(cx: &Context<'_>) -> u64 {
    let excess = cx.env.disk_space.map_or(0, |space| {
        space
            .total_bytes
            .saturating_sub(space.free_bytes)
            .saturating_sub(space.total_bytes / 100 * CROWDED_PERCENT)
    });
    if cx.env.disk_full { u64::MAX } else { excess }
}

/// After a start, the metadata may be older than what this peer has already acted on.
pub(crate) fn has_current_metadata(cx: &Context<'_>) -> bool {
    let shards = cx.replicas.shards();
    shards.role(ShardId::META).is_some_and(|role| role.leader.is_some())
        && shards.indexes(ShardId::META).is_some_and(|indexes| indexes.applied >= indexes.commit)
}
