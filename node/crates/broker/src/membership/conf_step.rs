//! Changes a shard's Raft configuration to match its placement, in idempotent steps.
//!
//! The next step depends only on the committed configuration and the state that the leader sees. So after a crash or an
//! election, the new leader continues from the last committed step.

use hcube_consensus::{ConfStep, Follower};
use hcube_core::conf::ConfState;
use hcube_core::ids::ReplicaId;
use hcube_metadata::Placement;

/// Entries that a replica may lag behind when it becomes a voter or the leader.
pub(crate) const LAG_MAX: u64 = 64;

/// The state that determines the next step, as seen by the shard's leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConfView<'a> {
    /// The target, according to the local metadata.
    pub placement: &'a Placement,
    /// The placement version of the last configuration change.
    pub conf_version: u64,
    /// The applied configuration.
    pub conf: &'a ConfState,
    /// The leader's replica.
    pub own: ReplicaId,
    /// All replicas of the configuration, including the leader.
    pub followers: &'a [Follower],
    /// The last index of the leader's log.
    pub last: u64,
    /// The index of an empty entry that the leader has proposed since it knows the placement.
    pub empty_entry: Option<u64>,
    /// Whether a learner must receive the whole log before its removal. For the metadata shard, so that a peer that is
    /// removed from the cluster receives that change.
    pub sync_before_removal: bool,
}

/// The next step of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ConfAction {
    /// The configuration matches the placement.
    Done,
    /// Wait until replicas have caught up, or until the local metadata is up to date.
    Wait,
    Propose(ConfStep),
    /// Propose an empty entry, to find out which voters respond.
    ProposeEmptyEntry,
    /// Transfer the leadership to this replica, which remains a voter.
    TransferLeadership(ReplicaId),
}

impl ConfView<'_> {
    /// Leave the joint configuration. The leader must be one of the new voters.
    fn leave_joint(&self) -> ConfAction {
        if self.conf.voters.contains(&self.own) {
            return ConfAction::Propose(ConfStep::LeaveJoint);
        }
        let candidates = self.conf.voters.iter().copied().filter(|voter| self.is_caught_up(*voter));
        match candidates.max_by_key(|voter| self.matched(*voter)) {
            Some(voter) => ConfAction::TransferLeadership(voter),
            None => ConfAction::Wait,
        }
    }

    /// Enter a joint configuration once every new voter has caught up and a majority of the target voters has responded.
    ///
    /// Only voters with the empty entry count. Raft regards a replica as active for a while after it has failed. A shard
    /// that switches to such voters is lost, because it would need them to switch back.
    fn enter_joint(&self, target: &ConfState) -> ConfAction {
        let mut new = target.voters.iter().filter(|voter| !self.conf.voters.contains(voter));
        if !new.all(|voter| self.is_caught_up(*voter)) {
            return ConfAction::Wait;
        }
        let Some(empty_entry) = self.empty_entry else { return ConfAction::ProposeEmptyEntry };
        let responds = |voter: &ReplicaId| self.is_caught_up(*voter) && self.matched(*voter) >= empty_entry;
        if target.voters.iter().filter(|voter| responds(voter)).count() * 2 <= target.voters.len() {
            return ConfAction::Wait;
        }
        let demote =
            self.conf.voters.iter().copied().filter(|voter| target.learners.contains(voter)).collect();
        ConfAction::Propose(ConfStep::EnterJoint { voters: target.voters.clone(), demote })
    }

    fn follower(&self, replica: ReplicaId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.replica == replica)
    }

    fn matched(&self, replica: ReplicaId) -> u64 {
        self.follower(replica).map_or(0, |follower| follower.matched)
    }

    /// Whether a replica is active and has almost the whole log. An empty log never counts, because the replica may not
    /// exist yet.
    fn is_caught_up(&self, replica: ReplicaId) -> bool {
        let has_log = |f: &Follower| f.active && f.matched > 0 && f.matched + LAG_MAX >= self.last;
        replica == self.own || self.follower(replica).is_some_and(has_log)
    }

    /// Whether a learner has the whole log or is inactive.
    fn is_removable(&self, replica: ReplicaId) -> bool {
        self.follower(replica).is_none_or(|f| !f.active || f.matched >= self.last)
    }
}

pub(crate) fn next_action(view: &ConfView<'_>) -> ConfAction {
    // An earlier leader has already applied a newer placement, which the local metadata does not have yet.
    if view.conf_version > view.placement.version {
        return ConfAction::Wait;
    }
    if !view.conf.voters_outgoing.is_empty() {
        return view.leave_joint();
    }
    let target = view.placement.conf();
    let replicas = target.voters.iter().chain(&target.learners);
    if let Some(missing) = replicas.copied().find(|replica| !view.conf.contains(*replica)) {
        return ConfAction::Propose(ConfStep::AddLearner(missing));
    }
    if view.conf.voters != target.voters {
        return view.enter_joint(&target);
    }
    let extra = view.conf.learners.iter().copied().find(|learner| !target.learners.contains(learner));
    match extra {
        Some(learner) if view.sync_before_removal && !view.is_removable(learner) => ConfAction::Wait,
        Some(learner) => ConfAction::Propose(ConfStep::RemoveLearner(learner)),
        None => ConfAction::Done,
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::NodeId;
    use hcube_metadata::Replica;

    use super::*;

    fn replicas(ids: &[u64]) -> Vec<Replica> {
        ids.iter().map(|id| Replica { id: ReplicaId(*id), node: NodeId(*id) }).collect()
    }

    fn placement(voters: &[u64], learners: &[u64]) -> Placement {
        Placement {
            voters: replicas(voters),
            learners: replicas(learners),
            version: 5,
            ..Placement::default()
        }
    }

    fn conf(voters: &[u64], learners: &[u64], outgoing: &[u64]) -> ConfState {
        let ids = |ids: &[u64]| ids.iter().map(|id| ReplicaId(*id)).collect();
        ConfState { voters_outgoing: ids(outgoing), ..ConfState::simple(ids(voters), ids(learners)) }
    }

    /// All replicas except those in `behind` have the whole log.
    fn step(placement: &Placement, conf: &ConfState, own: u64, behind: &[u64]) -> ConfAction {
        step_with(placement, conf, own, behind, Some(1000))
    }

    fn step_with(
        placement: &Placement,
        conf: &ConfState,
        own: u64,
        behind: &[u64],
        empty_entry: Option<u64>,
    ) -> ConfAction {
        let all = conf.voters.iter().chain(&conf.learners).chain(&conf.voters_outgoing);
        let followers: Vec<Follower> = all
            .map(|replica| Follower {
                replica: *replica,
                matched: if behind.contains(&replica.0) { 1 } else { 1000 },
                active: true,
                voter: conf.is_voter(*replica),
            })
            .collect();
        let (own, followers) = (ReplicaId(own), &followers[..]);
        next_action(&ConfView {
            placement,
            conf_version: 5,
            conf,
            own,
            followers,
            last: 1000,
            empty_entry,
            sync_before_removal: true,
        })
    }

    fn voters(ids: &[u64]) -> Vec<ReplicaId> {
        ids.iter().map(|id| ReplicaId(*id)).collect()
    }

    #[test]
    fn a_move_adds_a_learner_then_changes_voters_then_removes_the_old_replica() {
        let target = placement(&[1, 2, 4], &[]);
        let add = ConfAction::Propose(ConfStep::AddLearner(ReplicaId(4)));
        assert_eq!(step(&target, &conf(&[1, 2, 3], &[], &[]), 1, &[]), add);
        assert_eq!(step(&target, &conf(&[1, 2, 3], &[4], &[]), 1, &[4]), ConfAction::Wait);
        let enter = ConfStep::EnterJoint { voters: voters(&[1, 2, 4]), demote: vec![] };
        assert_eq!(step(&target, &conf(&[1, 2, 3], &[4], &[]), 1, &[]), ConfAction::Propose(enter));
        let joint = conf(&[1, 2, 4], &[], &[1, 2, 3]);
        assert_eq!(step(&target, &joint, 1, &[]), ConfAction::Propose(ConfStep::LeaveJoint));
        assert_eq!(step(&target, &joint, 3, &[1, 2]), ConfAction::TransferLeadership(ReplicaId(4)));
        assert_eq!(step(&target, &conf(&[1, 2, 4], &[], &[]), 1, &[]), ConfAction::Done);
    }

    #[test]
    fn a_leader_with_older_metadata_changes_nothing() {
        let target = Placement { version: 4, ..placement(&[1, 2, 4], &[]) };
        assert_eq!(step(&target, &conf(&[1, 2, 3], &[], &[]), 1, &[]), ConfAction::Wait);
    }

    #[test]
    fn a_majority_of_the_new_voters_must_be_healthy() {
        let target = placement(&[1, 2, 4], &[]);
        assert_eq!(step(&target, &conf(&[1, 2, 3], &[4], &[]), 3, &[1, 2]), ConfAction::Wait);
    }

    #[test]
    fn voters_that_have_just_failed_are_not_healthy() {
        // Replicas 1 and 2 have all entries but the last one, and still count as active.
        let (target, five) = (placement(&[1, 2, 3], &[]), conf(&[1, 2, 3, 4, 5], &[], &[]));
        assert_eq!(step_with(&target, &five, 3, &[], None), ConfAction::ProposeEmptyEntry);
        assert_eq!(step_with(&target, &five, 3, &[], Some(1001)), ConfAction::Wait);
        let enter = ConfStep::EnterJoint { voters: voters(&[1, 2, 3]), demote: vec![] };
        assert_eq!(step_with(&target, &five, 3, &[1], Some(1000)), ConfAction::Propose(enter));
    }

    #[test]
    fn voters_can_become_learners_and_learners_are_removed_last() {
        let target = placement(&[1], &[2]);
        let enter = ConfStep::EnterJoint { voters: voters(&[1]), demote: voters(&[2]) };
        assert_eq!(step(&target, &conf(&[1, 2, 3], &[], &[]), 1, &[]), ConfAction::Propose(enter));
        let target = placement(&[1], &[]);
        let remove = ConfAction::Propose(ConfStep::RemoveLearner(ReplicaId(2)));
        assert_eq!(step(&target, &conf(&[1], &[2], &[]), 1, &[]), remove);
        assert_eq!(
            step(&target, &conf(&[1], &[2], &[]), 1, &[2]),
            ConfAction::Wait,
            "the learner lacks entries"
        );
    }

    #[test]
    fn a_move_can_be_reverted_halfway() {
        // The placement returns to replica 3 while replica 4 replaces it.
        let back = placement(&[1, 2, 3], &[]);
        let joint = conf(&[1, 2, 4], &[], &[1, 2, 3]);
        assert_eq!(step(&back, &joint, 2, &[]), ConfAction::Propose(ConfStep::LeaveJoint));
        let add = ConfAction::Propose(ConfStep::AddLearner(ReplicaId(3)));
        assert_eq!(step(&back, &conf(&[1, 2, 4], &[], &[]), 2, &[]), add);
    }
}
