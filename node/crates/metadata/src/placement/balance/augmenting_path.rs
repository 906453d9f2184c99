//! Augmenting paths: sequences of moves that shift load from an overloaded host to an underloaded one.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::placement::draft::{Draft, ReplicaMove};
use crate::placement::problem::PlacementProblem;

/// What the search minimizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Search {
    /// The number of moves. Considers only moves that do not create additional new replicas.
    Free,
    /// The number of new replicas, then the number of moves.
    Cheapest,
    /// The number of moves, regardless of new replicas.
    Shortest,
}

impl Search {
    /// Whether the search considers a move of this price.
    pub fn allows(self, price: u32) -> bool {
        self != Self::Free || price == 0
    }

    fn weight(self, price: u32) -> u32 {
        // A path has fewer than 2^16 moves because it visits each host at most once.
        if self == Self::Shortest { 1 } else { 1 + price * (1 << 16) }
    }
}

/// 1 if the move replaces an existing replica by a new one, else 0.
pub(super) fn price(problem: &PlacementProblem, slot: usize, from: usize, to: usize) -> u32 {
    u32::from(problem.holds_now(slot, from) && !problem.holds_now(slot, to))
}

/// Shifts one unit of load from a host above its quota to a host below it, along the best path. Returns false if
/// there is no such path.
///
/// Each move is valid on its own, but two moves of the same slot across zones may violate its bounds together. Then
/// nothing is moved. This cannot happen with [`Search::Shortest`], because one move could replace the two and all
/// moves between them.
pub(super) fn augment(draft: &mut Draft<'_>, quota: &[usize], search: Search) -> bool {
    let hosts = draft.problem.hosts.len();
    let mut cost = vec![u32::MAX; hosts];
    let mut reached_by: Vec<Option<ReplicaMove>> = vec![None; hosts];
    let mut queue = BinaryHeap::new();
    // Cost of the best path found so far. More expensive ones are skipped.
    let mut limit = u32::MAX;
    for host in (0..hosts).filter(|host| draft.load(*host) > quota[*host]) {
        cost[host] = 0;
        queue.push(Reverse((0, host)));
    }
    while let Some(Reverse((spent, from))) = queue.pop() {
        if draft.load(from) < quota[from] {
            let moves = std::iter::successors(reached_by[from], |step| reached_by[step.from]);
            return draft.apply(&moves.collect::<Vec<_>>());
        }
        if spent > cost[from] {
            continue;
        }
        for slot in draft.slots_of(from) {
            for to in 0..hosts {
                let bound = limit.min(cost[to]);
                if spent + search.weight(0) >= bound {
                    continue;
                }
                let price = price(draft.problem, *slot, from, to);
                let sum = spent + search.weight(price);
                if sum < bound && search.allows(price) && draft.can_move(*slot, from, to) {
                    cost[to] = sum;
                    if draft.load(to) < quota[to] {
                        limit = sum;
                    }
                    reached_by[to] = Some(ReplicaMove { slot: *slot, from, to });
                    queue.push(Reverse((sum, to)));
                }
            }
        }
    }
    false
}
