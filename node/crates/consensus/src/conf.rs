//! Configurations of a shard: conversion to and from the types of the crate `raft`, and their history.

mod change;
mod step;

use std::collections::{BTreeSet, VecDeque};

use hcube_core::conf::ConfState;
use hcube_core::ids::ReplicaId;
use hcube_core::tree::CollectTree as _;
use raft::eraftpb;

pub(crate) use change::{ConfChange, ConfChangeKind};
pub use step::ConfStep;

/// The applied configurations of a replica, from its base index on.
#[derive(Debug)]
pub(crate) struct ConfHistory {
    base: ConfState,
    /// Index of the configuration change, and the resulting configuration.
    above: VecDeque<(u64, ConfState)>,
}

impl ConfHistory {
    pub fn new(base: ConfState) -> Self {
        Self { base, above: VecDeque::new() }
    }

    /// The configuration applied last.
    pub fn latest(&self) -> &ConfState {
        self.above.back().map_or(&self.base, |(_, conf)| conf)
    }

    /// The configuration at an index that is not below the base.
    pub fn at(&self, index: u64) -> &ConfState {
        let changed_at = self.above.iter().rev().find(|(changed_at, _)| *changed_at <= index);
        changed_at.map_or(&self.base, |(_, conf)| conf)
    }

    pub fn push(&mut self, index: u64, conf: ConfState) {
        self.above.push_back((index, conf));
    }

    /// Moves the base to a higher index.
    pub fn flush(&mut self, index: u64) {
        while let Some((_, conf)) = self.above.pop_front_if(|(changed_at, _)| *changed_at <= index) {
            self.base = conf;
        }
    }
}

/// Whether `raft` accepts the configuration. It panics for invalid ones.
pub(crate) fn is_valid(conf: &ConfState) -> bool {
    let sorted = |ids: &[ReplicaId]| ids.is_sorted_by(|a, b| a < b) && !ids.contains(&ReplicaId(0));
    let lists = [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next];
    let voters: BTreeSet<&_> = conf.voters.iter().chain(&conf.voters_outgoing).collect_tree();
    !conf.auto_leave
        && !conf.voters.is_empty()
        && lists.into_iter().all(|ids| sorted(ids))
        && !conf.learners.iter().any(|id| voters.contains(id))
        && conf.learners_next.iter().all(|id| conf.voters_outgoing.contains(id) && !conf.voters.contains(id))
}

/// Converts a configuration for `raft`.
pub(crate) fn to_raft(conf: &ConfState) -> eraftpb::ConfState {
    let ids = |replicas: &[ReplicaId]| replicas.iter().map(|replica| replica.0).collect();
    eraftpb::ConfState {
        voters: ids(&conf.voters),
        learners: ids(&conf.learners),
        voters_outgoing: ids(&conf.voters_outgoing),
        learners_next: ids(&conf.learners_next),
        auto_leave: conf.auto_leave,
        ..Default::default()
    }
}

/// Converts a configuration from `raft`.
pub(crate) fn from_raft(conf: &eraftpb::ConfState) -> ConfState {
    let ids = |replicas: &[u64]| {
        let mut ids: Vec<_> = replicas.iter().copied().map(ReplicaId).collect();
        ids.sort_unstable();
        ids
    };
    ConfState {
        voters: ids(&conf.voters),
        learners: ids(&conf.learners),
        voters_outgoing: ids(&conf.voters_outgoing),
        learners_next: ids(&conf.learners_next),
        auto_leave: conf.auto_leave,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conf(voters: &[u64]) -> ConfState {
        ConfState::simple(voters.iter().copied().map(ReplicaId).collect(), Vec::new())
    }

    #[test]
    fn the_history_has_the_configuration_at_every_index_above_its_base() {
        let mut history = ConfHistory::new(conf(&[1]));
        history.push(5, conf(&[1, 2]));
        history.push(8, conf(&[1, 2, 3]));
        assert_eq!([4, 5, 7, 8, 9].map(|index| history.at(index).voters.len()), [1, 2, 2, 3, 3]);
        history.flush(7);
        assert_eq!([7, 8].map(|index| history.at(index).voters.len()), [2, 3]);
        history.flush(8);
        assert_eq!((history.at(8), history.latest()), (&conf(&[1, 2, 3]), &conf(&[1, 2, 3])));
    }

    #[test]
    fn configurations_that_panic_in_raft_are_invalid() {
        let joint = ConfState {
            voters: vec![ReplicaId(1), ReplicaId(4)],
            voters_outgoing: vec![ReplicaId(1), ReplicaId(2)],
            learners_next: vec![ReplicaId(2)],
            learners: vec![ReplicaId(7)],
            auto_leave: false,
        };
        assert!(is_valid(&joint) && is_valid(&conf(&[3])));
        let invalid: [fn(&mut ConfState); 7] = [
            |conf| conf.voters.clear(),
            |conf| conf.voters.reverse(),
            |conf| conf.voters[0] = ReplicaId(0),
            |conf| conf.learners[0] = ReplicaId(2),
            |conf| conf.learners_next[0] = ReplicaId(1),
            |conf| conf.voters_outgoing.clear(),
            |conf| conf.auto_leave = true,
        ];
        for invalidate in invalid {
            let mut conf = joint.clone();
            invalidate(&mut conf);
            assert!(!is_valid(&conf), "{conf:?}");
        }
    }
}
