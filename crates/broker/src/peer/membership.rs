//! Execution of placement changes. The leader of the metadata shard plans moves, the leader of each shard changes its
//! configuration, and every peer creates and destroys its replicas according to the committed placement.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_consensus::{Envelope, Follower, ProposeError};
use hcube_core::conf::ConfState;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{Incarnation, NodeId, ReplicaId, ShardId};
use hcube_core::meta::rebalancer::{MoveLimits, Rebalancer};
use hcube_core::meta::{self, Change, ChangeError, NewMember, Placement};
use hcube_log::Base;

use super::Peer;
use super::calls::{Call, CallState, Origin};
use super::conf_step::{self, ConfAction, ConfView};
use super::replica::SlotReplica;
use crate::request::{Error, Request};
use crate::slot::SlotStateMachine;
use crate::start::{GENESIS_INDEX, GENESIS_TERM, Invitation};

/// Ticks between two runs of the rebalancer.
const REBALANCER_TICKS: u64 = 2;
/// Ticks after which a report is repeated if the metadata does not show the change yet.
const REPORT_TICKS: u64 = 10;
/// Ticks after which heartbeats have sent the commit index to all followers.
const COMMIT_KNOWN_TICKS: u64 = 3;
/// Timeout of a report in milliseconds.
const REPORT_TIMEOUT_MS: u64 = 3_000;

/// State of the placement changes on this peer.
#[derive(Debug, Default)]
pub(super) struct MembershipState {
    pub rebalancer: Rebalancer,
    /// Log index of the last change that the rebalancer proposed. The next run waits until it is applied.
    proposed_index: Option<u64>,
    /// The tick of the last run of the rebalancer.
    rebalanced_tick: u64,
    /// The placement epoch for which the local replicas were reconciled.
    epoch: u64,
    /// The last empty entry of each shard that this peer leads and whose placement is not settled yet.
    empty_entries: BTreeMap<ShardId, EmptyEntry>,
    /// Damaged and lost replicas of this peer that are not replaced yet.
    pub lost_replicas: Vec<(ShardId, ReplicaId)>,
    /// Whether this process is shutting down and must not lead any shard.
    pub shutting_down: bool,
}

/// An entry without content. A replica that has it has responded since the step for which it was proposed.
#[derive(Debug, Clone, Copy)]
struct EmptyEntry {
    /// The placement version.
    version: u64,
    /// Whether the configuration matched the placement already.
    settling: bool,
    /// The tick of the proposal.
    tick: u64,
    /// The log index.
    index: u64,
}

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

impl MembershipState {
    pub fn new(lost_replicas: Vec<(ShardId, ReplicaId)>) -> Self {
        Self { lost_replicas, ..Self::default() }
    }
}

impl Peer {
    /// The invitation for a new member, if the metadata has a member with this incarnation.
    #[must_use]
    pub fn invitation(&self, incarnation: Incarnation) -> Option<Invitation> {
        let member = self.meta.members.values().find(|member| member.incarnation == incarnation)?;
        let replica = self.meta.metadata.replica_on(member.node)?;
        let (index, term, conf) = self.shards.snapshot_point(ShardId::META)?;
        let base = Base { index, term, conf, state: self.meta.encode(), ..Base::default() };
        Some(Invitation { cluster: self.meta.cluster, node: member.node, replica, base })
    }

    /// Whether this node was removed from the cluster.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        !self.meta.members.contains_key(&self.node)
    }

    /// Runs on every tick.
    pub(super) fn tick_membership(&mut self) {
        if self.membership.shutting_down {
            self.transfer_leaderships();
        }
        self.step_configurations();
        self.report_lost_replicas();
        self.rebalance();
        self.raise_feature_level();
        self.report_addresses();
        self.reconcile_replicas();
    }

    /// Prepares for the end of the process: transfers all leaderships to other peers.
    pub(super) fn shut_down(&mut self) {
        self.membership.shutting_down = true;
        self.transfer_leaderships();
    }

    fn transfer_leaderships(&mut self) {
        let led: Vec<ShardId> = self.shards.ids().filter(|shard| self.leads(*shard)).collect();
        for shard in led {
            if let Some(best) = self.best_successor(shard).filter(|_| !self.shards.is_transferring(shard)) {
                self.shards.transfer(shard, best);
            }
        }
    }

    /// Whether the local replica is the leader of the shard.
    pub(super) fn leads(&self, shard: ShardId) -> bool {
        self.shards.role(shard).is_some_and(|role| role.leads)
    }

    /// The connected voter with the most complete log.
    pub(super) fn best_successor(&self, shard: ShardId) -> Option<ReplicaId> {
        let conf = self.shards.conf(shard)?;
        let placement = self.meta.placement_of(shard)?;
        let nodes = placement.nodes();
        let reachable = |follower: &Follower| {
            nodes.get(&follower.replica).is_some_and(|n| *n != self.node && self.links.contains_key(n))
        };
        let preferred = placement.replica_on(placement.leader);
        self.shards
            .followers(shard)
            .into_iter()
            .filter(|follower| {
                conf.voters.contains(&follower.replica) && follower.active && reachable(follower)
            })
            .max_by_key(|follower| (follower.matched, Some(follower.replica) == preferred))
            .map(|follower| follower.replica)
    }

    /// Takes the next step for every shard that this peer leads and whose configuration differs from the placement.
    pub(super) fn step_configurations(&mut self) {
        let led: Vec<ShardId> = self.shards.ids().filter(|shard| self.is_ready_leader(*shard)).collect();
        self.membership.empty_entries.retain(|shard, _| led.contains(shard));
        for shard in led {
            self.step_configuration(shard);
        }
    }

    pub(super) fn step_configuration(&mut self, shard: ShardId) {
        if !self.is_ready_leader(shard)
            || self.shards.has_pending_conf_change(shard)
            || self.shards.is_transferring(shard)
        {
            return;
        }
        let Some(placement) = self.meta.placement_of(shard) else { return };
        let Some(conf) = self.shards.conf(shard) else { return };
        if placement.settled && *conf == placement.conf() {
            self.membership.empty_entries.remove(&shard);
            return;
        }
        let version = placement.version;
        match self.conf_step(shard, placement, conf) {
            ConfAction::Done if !placement.settled => self.report_settled(shard, version),
            ConfAction::Done | ConfAction::Wait => {}
            ConfAction::TransferLeadership(replica) => self.shards.transfer(shard, replica),
            ConfAction::ProposeEmptyEntry => _ = self.empty_entry(shard, version, false),
            ConfAction::Propose(step) => {
                match self.shards.propose_conf(shard, &step, version) {
                    // The next step follows when this one is applied, or on the next tick.
                    Ok(_)
                    | Err(ProposeError::Dropped | ProposeError::NotLeader | ProposeError::NoReplica) => {}
                    Err(ProposeError::Invalid) => {
                        debug_assert!(false, "the step does not match the configuration")
                    }
                }
            }
        }
    }

    fn conf_step(&self, shard: ShardId, placement: &Placement, conf: &ConfState) -> ConfAction {
        let Some(own) = self.own_replica(shard) else { return ConfAction::Wait };
        let conf_version = self.slots.get(&shard).map_or(0, |replica| replica.slot.conf_version());
        let last = self.shards.indexes(shard).map_or(0, |indexes| indexes.last);
        let followers = self.shards.followers(shard);
        let empty_entry = self.known_empty_entry(shard, placement.version, false).map(|entry| entry.index);
        let sync_before_removal = shard == ShardId::META;
        conf_step::next_action(&ConfView {
            placement,
            conf_version,
            conf,
            own,
            followers: &followers,
            last,
            empty_entry,
            sync_before_removal,
        })
    }

    fn own_replica(&self, shard: ShardId) -> Option<ReplicaId> {
        self.shards.replica(shard)
    }

    /// Accepts messages of the metadata shard from members that joined while this peer was offline. One of them may be
    /// the leader by now, and its messages are the only way to catch up.
    pub(super) fn accept_newer_member(&mut self, from: NodeId, envelope: &Envelope) {
        let newer = self.meta.predates(from) && envelope.from.0 >= self.meta.next_replica;
        if envelope.shard == ShardId::META && newer {
            self.shards.add_node(ShardId::META, envelope.from, from);
        }
    }

    /// Reports to the metadata shard that a shard's configuration matches its placement. After the report, the old
    /// replicas are destroyed.
    ///
    /// First, the commit index of the change must be durable on the voters. A voter without it, for example after a power
    /// failure, still needs the votes of the old replicas to become the leader. So the leader writes an empty entry
    /// after the change. Where that entry is durable, so is the commit index before it.
    fn report_settled(&mut self, shard: ShardId, version: u64) {
        let Some(settling) = self.empty_entry(shard, version, true) else { return };
        if self.shards.indexes(shard).is_none_or(|indexes| indexes.applied < settling.index) {
            return;
        }
        let followers = self.shards.followers(shard);
        let voters = self.shards.conf(shard).map_or(&[][..], |conf| &conf.voters);
        let is_voter = |follower: &&Follower| voters.contains(&follower.replica);
        let behind = followers.iter().filter(is_voter).any(|f| f.active && f.matched < settling.index);
        if !behind && self.ticks >= settling.tick + COMMIT_KNOWN_TICKS {
            self.report(shard, Change::Settled { shard, version });
        }
    }

    /// The empty entry for a step towards a placement. Proposes it if there is none.
    fn empty_entry(&mut self, shard: ShardId, version: u64, settling: bool) -> Option<EmptyEntry> {
        let known = self.known_empty_entry(shard, version, settling);
        if known.is_none() {
            self.membership.empty_entries.remove(&shard);
            // If the proposal is dropped, the next tick repeats it.
            if let Ok(proposed) = self.shards.propose(shard, Bytes::new()) {
                let entry = EmptyEntry { version, settling, tick: self.ticks, index: proposed.index };
                self.membership.empty_entries.insert(shard, entry);
            }
        }
        known
    }

    fn known_empty_entry(&self, shard: ShardId, version: u64, settling: bool) -> Option<EmptyEntry> {
        let entry = self.membership.empty_entries.get(&shard).copied();
        entry.filter(|entry| (entry.version, entry.settling) == (version, settling))
    }

    /// Requests new replicas on this node for those that were lost.
    fn report_lost_replicas(&mut self) {
        let mut lost_replicas = std::mem::take(&mut self.membership.lost_replicas);
        // Keep a lost replica in the list until it is retired. Until then the placement may still use it, and it must
        // not be created again.
        lost_replicas.retain(|(shard, replica)| !self.meta.is_retired(*shard, *replica));
        for (shard, replica) in &lost_replicas {
            let placement = self.meta.placement_of(*shard);
            if placement.is_some_and(|placement| placement.replicas().any(|other| other.id == *replica)) {
                self.report(*shard, Change::ReplaceReplica { shard: *shard, replica: *replica });
            }
        }
        self.membership.lost_replicas = lost_replicas;
    }

    /// Sends a change to the leader of the metadata shard. Limited to one at a time per shard.
    pub(super) fn report(&mut self, shard: ShardId, change: Change) {
        let in_progress = self.calls.by_origin(Origin::Report(shard)).is_some();
        let reported_recently = self
            .reported
            .get(&shard)
            .is_some_and(|(reported, tick)| *reported == change && self.ticks < tick + REPORT_TICKS);
        if in_progress || reported_recently {
            return;
        }
        self.reported.insert(shard, (change.clone(), self.ticks));
        let deadline_ms = self.now.mono_ms + REPORT_TIMEOUT_MS;
        let call = Call::new(Origin::Report(shard), Request::Change(change), deadline_ms, vec![self.vertex]);
        self.start_call(call);
    }

    /// Plans the next moves, if this peer leads the metadata shard.
    fn rebalance(&mut self) {
        if !self.is_ready_leader(ShardId::META) {
            self.membership.proposed_index = None;
            // The target may be out of date by the time this peer becomes the leader again.
            self.membership.rebalancer = Rebalancer::default();
            return;
        }
        let applied = self.shards.indexes(ShardId::META).map_or(0, |indexes| indexes.applied);
        let busy = self.membership.proposed_index.is_some_and(|index| index > applied);
        if busy || self.ticks < self.membership.rebalanced_tick + REBALANCER_TICKS {
            return;
        }
        self.membership.rebalanced_tick = self.ticks;
        // Without a valid plan nothing moves. The status of a drain shows the reason.
        let Ok(changes) = self.membership.rebalancer.next(&self.meta, MoveLimits::default()) else { return };
        for change in changes {
            let command = meta::MetaCommand::Change(change);
            if let Ok(proposed) = self.shards.propose(ShardId::META, command.encode()) {
                self.membership.proposed_index = Some(proposed.index);
            }
        }
    }

    /// Raises the feature level of the cluster once all members are connected and support a newer one.
    fn raise_feature_level(&mut self) {
        if !self.is_ready_leader(ShardId::META) {
            return;
        }
        let supported = |node| {
            if node == self.node { Some(self.config.feature_level) } else { self.links.get(&node).copied() }
        };
        let level = self.meta.present().map(|member| supported(member.node)).min().flatten();
        if let Some(level) = level.filter(|level| *level > self.meta.feature_level) {
            self.report(ShardId::META, Change::RaiseLevel { level });
        }
    }

    /// Validates a change with information that only the leader of the metadata shard has.
    pub(super) fn check_change(&self, change: &Change) -> Result<(), Error> {
        match change {
            Change::AddMember(NewMember { replaces: Some(node), incarnation, .. })
                if self.is_alive(*node) && !self.is_member_disk(*incarnation) =>
            {
                Err(Error::Change(ChangeError::Alive(*node)))
            }
            // Only valid without a leader, see `force_recovery`.
            Change::RecoverMetadata { .. } => Err(Error::Change(ChangeError::Placement(ShardId::META))),
            _ => Ok(()),
        }
    }

    fn is_alive(&self, node: NodeId) -> bool {
        node == self.node || self.links.contains_key(&node)
    }

    fn is_member_disk(&self, incarnation: Incarnation) -> bool {
        self.meta.members.values().any(|member| member.incarnation == incarnation)
    }

    /// Creates and destroys local replicas to match the committed placement. Runs once per placement epoch.
    pub(super) fn reconcile_replicas(&mut self) {
        if self.membership.epoch == self.meta.epoch {
            return;
        }
        self.membership.epoch = self.meta.epoch;
        let meta = self.meta.clone();
        for (shard, placement) in meta.shards() {
            self.shards.set_nodes(shard, placement.nodes());
            if shard == ShardId::META {
                continue;
            }
            self.reconcile_replica(shard, placement);
        }
        self.reported.retain(|shard, _| meta.placement_of(*shard).is_some_and(|p| !p.settled));
    }

    fn reconcile_replica(&mut self, shard: ShardId, placement: &Placement) {
        match self.replica_step(shard, placement) {
            ReplicaStep::Keep => {}
            ReplicaStep::Destroy => self.destroy_replica(shard),
            ReplicaStep::Create(replica) => {
                self.destroy_replica(shard);
                self.create_replica(shard, placement, replica);
            }
            ReplicaStep::ForceSoleVoter => {
                // If the replica was never part of the configuration, this fails, and the administrator must choose
                // another one.
                let _refused = self.shards.force_sole_voter(shard, placement.forced_version);
            }
        }
    }

    /// Decides what happens to the local replica of a slot after its placement has changed.
    fn replica_step(&self, shard: ShardId, placement: &Placement) -> ReplicaStep {
        let local = self.own_replica(shard);
        // Destroy only replicas that a committed placement has retired. A replica that is newer than the local metadata
        // stays.
        let is_retired = |replica: &ReplicaId| {
            self.meta.is_retired(shard, *replica) && !failpoints::is_enabled(Failpoint::RetiredReplicaStays)
        };
        let is_absent = |replica: &ReplicaId| {
            failpoints::is_enabled(Failpoint::DeletedByAbsence)
                && placement.replicas().all(|other| other.id != *replica)
        };
        let kept = local.filter(|replica| !is_retired(replica) && !is_absent(replica));
        match (kept, placement.replica_on(self.node)) {
            (Some(kept), Some(desired)) if kept == desired && self.must_be_forced(shard, placement, kept) => {
                ReplicaStep::ForceSoleVoter
            }
            // The old replica is damaged and being replaced, although its shard still counts it.
            (Some(kept), Some(desired)) if kept < desired => ReplicaStep::Create(desired),
            (Some(_), _) => ReplicaStep::Keep,
            (None, Some(desired)) if !self.membership.lost_replicas.contains(&(shard, desired)) => {
                ReplicaStep::Create(desired)
            }
            (None, _) => ReplicaStep::Destroy,
        }
    }

    /// Creates an empty replica, which receives a snapshot from its leader. If the shard restarts empty after a
    /// complete loss, the replica becomes its only voter instead.
    fn create_replica(&mut self, shard: ShardId, placement: &Placement, replica: ReplicaId) {
        let is_first = placement.forced_version == placement.version
            && placement.voters.iter().map(|voter| voter.id).eq([replica])
            && self.starts_empty(shard, placement.forced_version);
        let state = SlotStateMachine::default().encode();
        let base = if is_first {
            let conf = ConfState::simple(vec![replica], Vec::new());
            Base { index: GENESIS_INDEX, term: GENESIS_TERM, conf, state, ..Base::default() }
        } else {
            Base { state, ..Base::default() }
        };
        self.shards.create(shard, replica, base, placement.nodes());
        let state_id = self.next_state_id();
        self.slots.insert(shard, SlotReplica::new(replica, SlotStateMachine::default(), &[], state_id));
    }

    /// [`Failpoint::StrayReplica`]: creates a replica on receipt of a message.
    pub(super) fn create_stray(&mut self, envelope: &Envelope) {
        let meta = self.meta.clone();
        if let Some(placement) = meta.placement_of(envelope.shard) {
            self.create_replica(envelope.shard, placement, envelope.to);
        }
    }

    /// Whether the shard lost all replicas and restarts empty.
    fn starts_empty(&self, shard: ShardId, epoch: u64) -> bool {
        let is_total = |loss: &meta::Loss| (loss.shard, loss.epoch, loss.survivor) == (shard, epoch, None);
        self.meta.losses.iter().any(is_total)
    }

    /// Whether an administrator has made the replica the only voter after the loss of the majority, but its shard has
    /// other voters.
    fn must_be_forced(&self, shard: ShardId, placement: &Placement, replica: ReplicaId) -> bool {
        let is_sole = placement.voters.iter().map(|voter| voter.id).eq([replica]);
        let is_forced = placement.forced_version != 0 && placement.forced_version == placement.version;
        let is_alone = |conf: &ConfState| *conf == ConfState::simple(vec![replica], Vec::new());
        is_sole && is_forced && !self.shards.conf(shard).is_some_and(is_alone)
    }

    /// Destroys a replica and its files.
    fn destroy_replica(&mut self, shard: ShardId) {
        self.shards.destroy(shard);
        let Some(replica) = self.slots.remove(&shard) else { return };
        self.cancel_staging(shard);
        self.flushes.delete_when_durable(replica.files.into_keys().collect());
        for commit in self.pending_commits.remove(&shard).unwrap_or_default().into_values().flatten() {
            // The remaining replicas may still commit the entry.
            self.finish(commit.call, Err(Error::OutcomeUnknown));
        }
        self.pending_reads.remove(&shard);
        let meta = self.meta.clone();
        let waiting = self.calls.find_all(|call| {
            matches!(call.state, CallState::Record | CallState::ReadIndex)
                && call.request.shard(&meta) == shard
        });
        for id in waiting {
            self.remove_poll(id);
            self.park(id);
        }
        self.retry_parked(Some(shard));
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::meta::Replica;

    use super::super::tests::TestCluster;
    use super::*;

    const SHARD: ShardId = ShardId(1);

    /// The decision of node 1 after the slot's voters have changed. `next_replica` is the first ID that its metadata
    /// does not know.
    fn step(peer: &mut Peer, voters: &[(ReplicaId, u64)], next_replica: u64) -> ReplicaStep {
        let voters = voters.iter().map(|(id, node)| Replica { id: *id, node: NodeId(*node) }).collect();
        let placement = Placement { voters, version: 9, forced_version: 9, ..Placement::default() };
        let meta = std::sync::Arc::make_mut(&mut peer.meta);
        meta.next_replica = next_replica;
        meta.placement[0] = placement.clone();
        peer.replica_step(SHARD, &placement)
    }

    #[test]
    fn replicas_follow_the_placement() {
        let mut cluster = TestCluster::new(3);
        let peer = cluster.peers.get_mut(&NodeId(1)).unwrap();
        let own = peer.own_replica(SHARD).unwrap();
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
        peer.destroy_replica(SHARD);
        assert_eq!(step(peer, &[(new, 1)], all), ReplicaStep::Create(new));
        // It is reported and must be replaced, because it may have voted.
        peer.membership.lost_replicas.push((SHARD, new));
        assert_eq!(step(peer, &[(new, 1)], all), ReplicaStep::Destroy);
    }
}
