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

impl Context<'_> {
    /// Starts a read. The archiver first downloads what is remote.
    pub fn read(&mut self, shard: ShardId, token: ReadToken, plan: ReadPlan) {
        if plan.sources.iter().all(|source| !matches!(source, BatchSource::Remote { .. })) {
            return self.actions.push(Action::Read { token, plan });
        }
        let checkpoint =
            self.replicas.slots()[&shard].slot.tier_source().map_or(0, |source| source.checkpoint);
        self.send_archiver_view();
        self.actions.push(Action::Archive(ArchiveInput::Read { token, shard, checkpoint, plan }));
    }

    pub fn send_archiver_view(&mut self) {
        let term = self.replicas.ready_term(ShardId::META);
        self.actions.push(Action::Archive(ArchiveInput::View { meta: self.env.meta.clone(), term }));
    }

    /// The tiering, if the records below the tiered ends of this state may leave the disk now.
    pub fn evicting(&self, slot: &SlotStateMachine) -> Option<Tiering> {
        let shards = self.replicas.shards();
        // After a start, the metadata may be older than what this peer has already acted on.
        let is_current = shards.role(ShardId::META).is_some_and(|role| role.leader.is_some())
            && shards.indexes(ShardId::META).is_some_and(|indexes| indexes.applied >= indexes.commit);
        let is_own = |tiering: &Tiering| {
            slot.tier_source().is_some_and(|source| source.id == tiering.id)
                || failpoints::is_enabled(Failpoint::TierOfOldArchiveCounts)
        };
        self.env.meta.archive.evicting().filter(|tiering| is_current && is_own(tiering))
    }

    /// By how many bytes the disk is too full.
    pub fn crowding_bytes(&self) -> u64 {
        let excess = self.env.disk_space.map_or(0, |space| {
            space
                .total_bytes
                .saturating_sub(space.free_bytes)
                .saturating_sub(space.total_bytes / 100 * CROWDED_PERCENT)
        });
        if self.env.disk_full { u64::MAX } else { excess }
    }
}
