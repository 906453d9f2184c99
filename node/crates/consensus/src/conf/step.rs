//! Configuration changes that a leader can propose, and their validation.

use std::collections::BTreeSet;

use hcube_core::conf::ConfState;
use hcube_core::ids::ReplicaId;
use hcube_core::tree::CollectTree as _;
use raft::eraftpb::ConfChangeType;

use super::change::{ConfChange, ConfChangeKind};

/// A configuration change (Raft dissertation, chapter 4). Voters are only changed by joint consensus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfStep {
    /// Adds a new replica without a vote.
    AddLearner(ReplicaId),
    /// Removes a learner.
    RemoveLearner(ReplicaId),
    /// Enters a joint configuration, in which both the incoming and the outgoing voters must agree.
    EnterJoint {
        /// The incoming voters. Each must already be a voter or a learner.
        voters: Vec<ReplicaId>,
        /// Outgoing voters that remain as learners. All other outgoing voters are removed.
        demote: Vec<ReplicaId>,
    },
    /// Leaves the joint configuration. Only the incoming voters remain.
    LeaveJoint,
}

impl ConfStep {
    /// The content of the log entry, or `None` if the change is not valid for this configuration.
    pub(crate) fn change(&self, conf: &ConfState, version: u64) -> Option<ConfChange> {
        let joint = !conf.voters_outgoing.is_empty();
        if joint != (*self == Self::LeaveJoint) {
            return None;
        }
        let kind = match self {
            Self::AddLearner(replica) => {
                let new = *replica != ReplicaId(0) && !conf.contains(*replica);
                new.then_some(ConfChangeKind::Simple((ConfChangeType::AddLearnerNode, *replica)))?
            }
            Self::RemoveLearner(replica) => {
                let follows = conf.learners.contains(replica);
                follows.then_some(ConfChangeKind::Simple((ConfChangeType::RemoveNode, *replica)))?
            }
            Self::EnterJoint { voters, demote } => joint_change(conf, voters, demote)?,
            Self::LeaveJoint => ConfChangeKind::Leave,
        };
        Some(ConfChange { kind, version })
    }
}

fn joint_change(conf: &ConfState, voters: &[ReplicaId], demote: &[ReplicaId]) -> Option<ConfChangeKind> {
    let incoming: BTreeSet<_> = voters.iter().copied().collect_tree();
    let outgoing: BTreeSet<_> = conf.voters.iter().copied().collect_tree();
    let demoted: BTreeSet<_> = demote.iter().copied().collect_tree();
    let removed: BTreeSet<_> = outgoing.difference(&incoming).copied().collect_tree();
    let has_duplicates = incoming.len() != voters.len() || demoted.len() != demote.len();
    // A replica that has not caught up yet could block all commits.
    let unknown = incoming.iter().any(|replica| !conf.contains(*replica));
    if incoming.is_empty()
        || incoming == outgoing
        || has_duplicates
        || unknown
        || !demoted.is_subset(&removed)
    {
        return None;
    }
    let joins = incoming.difference(&outgoing).map(|replica| (ConfChangeType::AddNode, *replica));
    let leaves = removed.iter().map(|replica| match demoted.contains(replica) {
        true => (ConfChangeType::AddLearnerNode, *replica),
        false => (ConfChangeType::RemoveNode, *replica),
    });
    Some(ConfChangeKind::Joint(joins.chain(leaves).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[u64]) -> Vec<ReplicaId> {
        ids.iter().copied().map(ReplicaId).collect()
    }

    fn is_valid(step: &ConfStep, conf: &ConfState) -> bool {
        step.change(conf, 1).is_some()
    }

    fn enter(voters: &[u64], demote: &[u64]) -> ConfStep {
        ConfStep::EnterJoint { voters: ids(voters), demote: ids(demote) }
    }

    #[test]
    fn invalid_changes_are_rejected() {
        let plain = ConfState::simple(ids(&[1, 2, 3]), ids(&[4]));
        assert!(is_valid(&ConfStep::AddLearner(ReplicaId(5)), &plain));
        for replica in [0, 1, 4] {
            assert!(!is_valid(&ConfStep::AddLearner(ReplicaId(replica)), &plain), "{replica}");
        }
        assert!(is_valid(&ConfStep::RemoveLearner(ReplicaId(4)), &plain));
        for replica in [1, 5] {
            assert!(!is_valid(&ConfStep::RemoveLearner(ReplicaId(replica)), &plain), "{replica}");
        }
        assert!(!is_valid(&ConfStep::LeaveJoint, &plain));
        assert!(is_valid(&enter(&[1, 2, 4], &[3]), &plain));
        assert!(is_valid(&enter(&[1], &[]), &plain));
        // No voters, no change, a duplicate, an unknown replica, a demoted incoming voter, a demoted learner.
        let bad = [
            enter(&[], &[]),
            enter(&[3, 2, 1], &[]),
            enter(&[1, 1], &[]),
            enter(&[1, 5], &[]),
            enter(&[1, 2], &[2]),
            enter(&[1, 2], &[4]),
        ];
        for step in bad {
            assert!(!is_valid(&step, &plain), "{step:?}");
        }
    }

    #[test]
    fn a_joint_configuration_can_only_be_left() {
        let voters_outgoing = ids(&[1, 2]);
        let joint = ConfState { voters_outgoing, ..ConfState::simple(ids(&[2, 3]), ids(&[4])) };
        assert!(is_valid(&ConfStep::LeaveJoint, &joint));
        let others =
            [ConfStep::AddLearner(ReplicaId(5)), ConfStep::RemoveLearner(ReplicaId(4)), enter(&[2], &[])];
        for step in others {
            assert!(!is_valid(&step, &joint), "{step:?}");
        }
    }
}
