//! The difference between two placements.

use hcube_core::ids::{NodeId, Slot};

use super::Assignment;

/// The changes to one slot's placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The slot.
    pub slot: Slot,
    /// Nodes that receive a replica, in ascending order.
    pub add: Vec<NodeId>,
    /// Nodes that lose their replica, in ascending order.
    pub remove: Vec<NodeId>,
    /// The new preferred leader, if it changes.
    pub leader: Option<NodeId>,
}

/// Computes the changes from `current` to `target`, by slot. Unchanged slots are omitted. `current` has one
/// assignment per slot, or is empty for a new cluster.
#[must_use]
pub fn diff(current: &[Assignment], target: &[Assignment]) -> Vec<Move> {
    let moves = (0..).zip(target).map(|(slot, to)| {
        let from = current.get(usize::from(slot));
        let hosted = from.map_or(&[][..], |from| &from.replicas);
        Move {
            slot: Slot(slot),
            add: only_in(&to.replicas, hosted),
            remove: only_in(hosted, &to.replicas),
            leader: Some(to.leader).filter(|leader| from.is_none_or(|from| from.leader != *leader)),
        }
    });
    moves.filter(|step| !step.add.is_empty() || !step.remove.is_empty() || step.leader.is_some()).collect()
}

/// Returns the nodes of `these` that are not in `those`, in ascending order.
fn only_in(these: &[NodeId], those: &[NodeId]) -> Vec<NodeId> {
    let mut only: Vec<NodeId> = these.iter().copied().filter(|node| !those.contains(node)).collect();
    only.sort_unstable();
    only
}
