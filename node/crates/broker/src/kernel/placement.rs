//! Creates and destroys the local replicas according to the committed placement, and resets those that differ.

use hcube_consensus::{Envelope, Trust};
use hcube_core::conf::ConfState;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{ReplicaId, ShardId};
use hcube_core::meta::LossCause;
use hcube_log::{Base, Certainty};
use hcube_metadata::{Meta, Placement};
use hcube_protocol::command::{LostEntries, SlotCommand};
use hcube_protocol::genesis::{GENESIS_INDEX, GENESIS_TERM};
use hcube_protocol::slot::SlotStateMachine;

use super::Kernel;
use super::notice::PeerNotice;
use super::replicas::{ReplicaReset, SlotReplica};

/// How the local replica of a slot changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReplicaStep {
    Keep,
    /// Destroy the replica, if there is one.
    Destroy,
    /// Create this replica in place of the local one.
    Create(ReplicaId),
    /// Make the local replica the only voter of its shard.
    ForceSoleVoter,
}

impl Kernel {
    /// Creates and destroys local replicas to match the committed placement. Runs once per placement epoch.
    pub fn reconcile_replicas(&mut self) {
        let shards = &self.replicas.shards;
        // After damage, the metadata repeats placements that this peer has executed before.
        let is_current = shards.has_caught_up(ShardId::META) || shards.trust(ShardId::META) == Trust::Full;
        let is_first = is_current && !std::mem::replace(&mut self.has_placed, true);
        if self.placement_epoch == self.env.meta.epoch && !is_first {
            return;
        }
        self.placement_epoch = self.env.meta.epoch;
        let meta = self.env.meta.clone();
        for (shard, placement) in meta.shards() {
            self.replicas.shards.set_nodes(shard, placement.nodes());
            if shard != ShardId::META && is_current {
                let damage = self.replicas.damage.as_ref().filter(|_| is_first);
                let may_have_existed =
                    damage.is_some_and(|damage| damage.concerns(shard) || damage.unseen != Certainty::Exact);
                self.reconcile_replica(shard, placement, may_have_existed);
            }
        }
        self.replicas.shards.review_trust(ShardId::META);
    }

    fn reconcile_replica(&mut self, shard: ShardId, placement: &Placement, may_have_existed: bool) {
        match self.replica_step(shard, placement) {
            ReplicaStep::Keep => {}
            ReplicaStep::Destroy => self.destroy_replica(shard),
            ReplicaStep::Create(replica) => {
                self.destroy_replica(shard);
                self.create_replica(shard, placement, replica, may_have_existed);
            }
            ReplicaStep::ForceSoleVoter => {
                // If the replica was never part of the configuration, this fails, and the administrator must choose
                // another one.
                let version = placement.forced_version;
                let _refused = match self.lost_disks(1) {
                    Some(lost) => {
                        self.replicas.shards.force_sole_voter_with(shard, version, lost.encode()).map(drop)
                    }
                    None => self.replicas.shards.force_sole_voter(shard, version),
                };
            }
        }
    }

    /// The entry for all that lost disks may have had, after this many losses.
    fn lost_disks(&mut self, losses: u64) -> Option<SlotCommand> {
        (self.env.meta.feature_level >= feature::LOSSES).then(|| {
            SlotCommand::Lost(LostEntries {
                id: self.rng.next_u64(),
                cause: LossCause::LostDisks,
                topics_version: self.env.meta.topics_version(),
                offsets: losses * LostEntries::UNKNOWN_OFFSETS,
                ranges: Vec::new(),
            })
        })
    }

    /// Decides what happens to the local replica of a slot after its placement has changed.
    fn replica_step(&self, shard: ShardId, placement: &Placement) -> ReplicaStep {
        let local = self.replicas.shards.replica(shard);
        // Destroy only replicas that a committed placement has retired. A replica that is newer than the local metadata
        // stays.
        let is_retired = |replica: &ReplicaId| {
            self.env.meta.is_retired(shard, *replica)
                && !failpoints::is_enabled(Failpoint::RetiredReplicaStays)
        };
        let is_absent = |replica: &ReplicaId| {
            failpoints::is_enabled(Failpoint::DeletedByAbsence)
                && placement.replicas().all(|other| other.id != *replica)
        };
        let kept = local.filter(|replica| !is_retired(replica) && !is_absent(replica));
        match (kept, placement.replica_on(self.env.node)) {
            (Some(kept), Some(desired)) if kept == desired && self.must_be_forced(shard, placement, kept) => {
                ReplicaStep::ForceSoleVoter
            }
            // The old replica is damaged and being replaced, although its shard still counts it.
            (Some(kept), Some(desired)) if kept < desired => ReplicaStep::Create(desired),
            (Some(_), _) => ReplicaStep::Keep,
            (None, Some(desired)) if !self.replicas.lost.contains(&(shard, desired)) => {
                ReplicaStep::Create(desired)
            }
            (None, _) => ReplicaStep::Destroy,
        }
    }

    /// Creates an empty replica, which receives a snapshot from its leader. If the shard restarts empty after a
    /// complete loss, the replica becomes its only voter instead.
    fn create_replica(
        &mut self,
        shard: ShardId,
        placement: &Placement,
        replica: ReplicaId,
        may_have_existed: bool,
    ) {
        let is_first = placement.forced_version == placement.version
            && placement.voters.iter().map(|voter| voter.id).eq([replica])
            && self.starts_empty(shard, placement.forced_version);
        let mut slot = SlotStateMachine::default();
        // The holes of earlier losses are forgotten too.
        let earlier = self.env.meta.loss_records.iter().filter(|record| record.shard == shard).count();
        if let Some(lost) = is_first.then(|| self.lost_disks(1 + earlier as u64)).flatten() {
            slot.apply(GENESIS_INDEX, &lost);
        }
        let state = slot.encode();
        let base = if is_first {
            let conf = ConfState::simple(vec![replica], Vec::new());
            Base { index: GENESIS_INDEX, term: GENESIS_TERM, conf, state, ..Base::default() }
        } else {
            Base { state, ..Base::default() }
        };
        if may_have_existed {
            self.replicas.shards.create_untrusted(shard, replica, base, placement.nodes());
        } else {
            self.replicas.shards.create(shard, replica, base, placement.nodes());
        }
        let state_id = self.replicas.next_state_id();
        self.replicas.slots.insert(shard, SlotReplica::new(replica, slot, &[], state_id));
    }

    /// [`Failpoint::StrayReplica`]: creates a replica on receipt of a message.
    pub fn create_stray(&mut self, envelope: &Envelope) {
        let meta = self.env.meta.clone();
        if let Some(placement) = meta.placement_of(envelope.shard) {
            self.create_replica(envelope.shard, placement, envelope.to, false);
        }
    }

    /// Whether the shard lost all replicas and restarts empty.
    fn starts_empty(&self, shard: ShardId, epoch: u64) -> bool {
        let is_total =
            |loss: &hcube_metadata::Loss| (loss.shard, loss.epoch, loss.survivor) == (shard, epoch, None);
        self.env.meta.losses.iter().any(is_total)
    }

    /// Whether an administrator has made the replica the only voter after the loss of the majority, but its shard has
    /// other voters.
    fn must_be_forced(&self, shard: ShardId, placement: &Placement, replica: ReplicaId) -> bool {
        let is_sole = placement.voters.iter().map(|voter| voter.id).eq([replica]);
        let is_forced = placement.forced_version != 0 && placement.forced_version == placement.version;
        let is_alone = |conf: &ConfState| *conf == ConfState::simple(vec![replica], Vec::new());
        is_sole && is_forced && !self.replicas.shards.conf(shard).is_some_and(is_alone)
    }

    /// Destroys a replica and its files.
    fn destroy_replica(&mut self, shard: ShardId) {
        self.set_leadership(shard, None);
        self.replicas.shards.destroy(shard);
        // The metadata has neither a slot's state nor files.
        let Some(replica) = self.replicas.slots.remove(&shard) else { return };
        self.abandon_commits(shard);
        self.notices.push_back(PeerNotice::Destroyed { shard, unused: replica.files.into_keys().collect() });
        self.context().retry_parked(Some(shard));
    }

    /// Replaces the replicas that differ from the others. Call it when Raft has no output.
    fn reset_replicas(&mut self) {
        for ReplicaReset { shard, lost, metadata } in std::mem::take(&mut self.replicas.resets) {
            // The placement has destroyed the replica since the request.
            let Some(replica) = self.replicas.shards.replica(shard) else { continue };
            // A crash in between then reports the loss twice.
            self.replicas.marks.add_report(shard, lost);
            self.replicas.marks.set_rewound(true);
            self.write_note();
            self.set_leadership(shard, None);
            self.abandon_commits(shard);
            let state_id = self.replicas.next_state_id();
            let base = if let Some((base, meta)) = metadata {
                self.replace_metadata(meta, state_id);
                base
            } else {
                let empty = SlotReplica::new(replica, SlotStateMachine::default(), &[], state_id);
                let before = self.replicas.slots.insert(shard, empty).expect("a log has a state");
                self.notices
                    .push_back(PeerNotice::Destroyed { shard, unused: before.files.into_keys().collect() });
                Base { state: SlotStateMachine::default().encode(), ..Base::default() }
            };
            let nodes = self.env.meta.placement_of(shard).expect("each shard is placed").nodes();
            self.replicas.shards.reset(shard, replica, base, nodes);
            self.replicas.damage_mut().shards.remove(&shard);
            self.notices.push_back(PeerNotice::Distrusted(Some(shard)));
        }
    }

    fn replace_metadata(&mut self, meta: Meta, state_id: u64) {
        for (shard, placement) in meta.shards() {
            // The log has the tombstones of the replicas that the other history has retired.
            let retired = placement
                .replica_on(self.env.node)
                .filter(|replica| self.env.meta.is_retired(shard, *replica));
            self.replicas.lost.extend(retired.map(|replica| (shard, replica)));
        }
        self.env.meta = std::sync::Arc::new(meta);
        self.replicas.metadata_state_id = state_id;
        self.has_placed = false;
        self.placement_epoch = 0;
        self.notices.push_back(PeerNotice::TopicsDeleted);
    }

    /// Call it when all committed entries are applied, so that leaders continue from the newest placement.
    pub fn follow_placement(&mut self) {
        self.reset_replicas();
        self.write_note();
        self.reconcile_replicas();
        self.notices.extend(std::mem::take(&mut self.configured).into_iter().map(PeerNotice::Configured));
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::NodeId;
    use hcube_metadata::Replica;

    use super::*;
    use crate::peer::Peer;
    use crate::peer::tests::TestCluster;

    const SHARD: ShardId = ShardId(1);

    /// The decision of node 1 after the slot's voters have changed. `next_replica` is the first ID that its metadata
    /// does not know.
    fn step(peer: &mut Peer, voters: &[(ReplicaId, u64)], next_replica: u64) -> ReplicaStep {
        let voters = voters.iter().map(|(id, node)| Replica { id: *id, node: NodeId(*node) }).collect();
        let placement = Placement { voters, version: 9, forced_version: 9, ..Placement::default() };
        let meta = std::sync::Arc::make_mut(&mut peer.kernel.env.meta);
        meta.next_replica = next_replica;
        meta.placement[0] = placement.clone();
        peer.kernel.replica_step(SHARD, &placement)
    }

    #[test]
    fn replicas_follow_the_placement() {
        let mut cluster = TestCluster::new(3);
        let peer = cluster.peers.get_mut(&NodeId(1)).unwrap();
        let own = peer.replica(SHARD).unwrap();
        let (other, new) = (ReplicaId(own.0 + 100), ReplicaId(own.0 + 200));
        let all = new.0 + 1;
        for (voters, next_replica, expected) in [
            (&[(own, 1), (other, 2)][..], all, ReplicaStep::Keep),
            (&[(other, 2)], all, ReplicaStep::Destroy),
            (&[(new, 1), (other, 2)], all, ReplicaStep::Create(new)),
            // The local replica is newer than the metadata.
            (&[(other, 2)], own.0, ReplicaStep::Keep),
            // The others are lost.
            (&[(own, 1)], all, ReplicaStep::ForceSoleVoter),
        ] {
            assert_eq!(step(peer, voters, next_replica), expected, "{voters:?}");
        }
        peer.kernel.destroy_replica(SHARD);
        assert_eq!(step(peer, &[(new, 1)], all), ReplicaStep::Create(new));
        // It is reported and must be replaced, because it may have voted.
        peer.kernel.replicas.lost.push((SHARD, new));
        assert_eq!(step(peer, &[(new, 1)], all), ReplicaStep::Destroy);
    }
}
