//! Moves by [load](crate::load).

use std::collections::BTreeSet;

use hcube_core::ids::{NodeId, ShardId, Slot};
use hcube_core::tree::CollectTree as _;

use crate::{LoadKind, LoadMove, LoadStep, Meta};

/// Number of moves that the metadata remembers.
const MOVES_MAX: usize = 16;

impl Meta {
    /// Applies all steps of a move, or none. Returns whether it was possible.
    pub(super) fn move_by_load(&mut self, change: LoadMove) -> bool {
        let slots: BTreeSet<Slot> = change.steps.iter().map(|step| step.slot).collect_tree();
        let placements: Option<Vec<_>> =
            change.steps.iter().map(|step| self.after_step(change.kind, *step)).collect();
        let Some(placements) = placements.filter(|all| all.len() == slots.len() && !self.balancing.is_off)
        else {
            return false;
        };
        for (step, (voters, learners, leader)) in change.steps.iter().zip(placements) {
            self.set_placement(step.slot.into(), &voters, &learners, leader);
        }
        self.balancing.count += 1;
        self.balancing.moves.push_back(change);
        if self.balancing.moves.len() > MOVES_MAX {
            self.balancing.moves.pop_front();
        }
        true
    }

    /// The voters, the learners and the leader of a slot after a step, if that is possible.
    fn after_step(&self, kind: LoadKind, step: LoadStep) -> Option<(Vec<NodeId>, Vec<NodeId>, NodeId)> {
        let placement = self.placement_of(ShardId::from(step.slot))?;
        let (from, to) = (self.member_at(step.from)?.node, self.member_at(step.to)?.node);
        let is_possible = match kind {
            LoadKind::Publishes => placement.leader == from && placement.votes(to),
            LoadKind::Disk => {
                placement.votes(from) && placement.replica_on(to).is_none() && !self.is_lost(to)
            }
        };
        let moved = |node| if node == from { to } else { node };
        let voters =
            placement.voting_nodes().map(|node| if kind == LoadKind::Disk { moved(node) } else { node });
        let learners = placement.learners.iter().map(|learner| learner.node);
        is_possible.then(|| (voters.collect(), learners.collect(), moved(placement.leader)))
    }
}
