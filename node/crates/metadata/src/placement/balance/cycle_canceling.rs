//! Cycle canceling (Klein 1967): undoes unnecessary moves.
//!
//! A cycle of moves leaves every host's load as it is, or swaps the loads of two hosts. Cycles that reduce the number
//! of new replicas are applied.

use crate::placement::draft::{Draft, ReplicaMove};

/// Maximum number of hosts. With more, the search costs more than the moves that it saves.
const HOSTS_MAX: usize = 64;
/// Maximum number of replicas times hosts, for the same reason.
const PAIRS_MAX: usize = 1 << 17;

/// Weight of balance. It exceeds any number of moves, so that balance is never traded for fewer moves.
const BALANCE: i64 = 1 << 20;

/// Applies cycles until none reduces the number of new replicas. The result has the fewest moves that the zone bounds
/// and the balance allow.
pub(super) fn cancel_cycles(draft: &mut Draft<'_>) {
    let problem = draft.problem;
    let replicas: usize = (0..problem.slots()).map(|slot| draft.replicas(slot).len()).sum();
    let small = problem.hosts.len() <= HOSTS_MAX && replicas * problem.hosts.len() <= PAIRS_MAX;
    while small && new_replicas(draft) > new_replicas_min(draft) {
        let Some(cycle) = negative_cycle(draft) else { return };
        if !draft.apply(&cycle) {
            return;
        }
    }
}

fn new_replicas(draft: &Draft<'_>) -> usize {
    let new =
        |slot: &usize| draft.replicas(*slot).iter().filter(|p| !draft.problem.holds_now(*slot, **p)).count();
    (0..draft.problem.slots()).map(|slot| new(&slot)).sum()
}

/// Lower bound for the number of new replicas, because some slots have too few now.
fn new_replicas_min(draft: &Draft<'_>) -> usize {
    let short = |slot: usize| draft.replicas(slot).len().saturating_sub(draft.problem.current[slot].len());
    (0..draft.problem.slots()).map(short).sum()
}

/// An edge of the search graph: a move, or a change of a host's load.
#[derive(Clone, Copy)]
struct Edge {
    from: usize,
    to: usize,
    slot: Option<usize>,
    cost: i64,
}

/// Finds a cycle of negative cost with the Bellman-Ford algorithm and returns its moves.
///
/// The graph has a node for each host and one for the pool. A host that ends with one more slot has an edge to the
/// pool, and one that ends with one less has an edge from it. Their costs cancel out if the balance stays the same.
fn negative_cycle(draft: &Draft<'_>) -> Option<Vec<ReplicaMove>> {
    let edges = edges(draft);
    let points = draft.problem.hosts.len() + 1;
    let mut cost = vec![0; points];
    let mut reached_by: Vec<Option<Edge>> = vec![None; points];
    let mut last = None;
    for _ in 0..points {
        last = None;
        for edge in &edges {
            if cost[edge.from] + edge.cost < cost[edge.to] {
                cost[edge.to] = cost[edge.from] + edge.cost;
                reached_by[edge.to] = Some(*edge);
                last = Some(edge.to);
            }
        }
        last?;
    }
    let back = |point: usize| reached_by[point].map_or(point, |edge| edge.from);
    // After as many steps back as there are nodes, the node is on the cycle.
    let on_cycle = (0..points).fold(last?, |point, _| back(point));
    let mut moves = Vec::new();
    let mut at = on_cycle;
    while let Some(edge) = reached_by[at] {
        moves.extend(edge.slot.map(|slot| ReplicaMove { slot, from: edge.from, to: edge.to }));
        at = edge.from;
        if at == on_cycle {
            break;
        }
    }
    Some(moves)
}

fn edges(draft: &Draft<'_>) -> Vec<Edge> {
    let problem = draft.problem;
    let pool = problem.hosts.len();
    let mut edges = Vec::new();
    for from in 0..pool {
        let mut best: Vec<Option<Edge>> = vec![None; pool];
        for slot in draft.slots_of(from) {
            for (to, best) in best.iter_mut().enumerate() {
                let new = |host| i64::from(!problem.holds_now(*slot, host));
                let cost = new(to) - new(from);
                if best.is_none_or(|best| cost < best.cost) && draft.can_move(*slot, from, to) {
                    *best = Some(Edge { from, to, slot: Some(*slot), cost });
                }
            }
        }
        edges.extend(best.into_iter().flatten());
        // The change of the squared load when it grows or shrinks by one.
        let load = i64::try_from(draft.load(from)).expect("not more slots than fit a u16");
        edges.push(Edge { from, to: pool, slot: None, cost: BALANCE * (2 * load + 1) });
        if load > 0 {
            edges.push(Edge { from: pool, to: from, slot: None, cost: -BALANCE * (2 * load - 1) });
        }
    }
    edges
}
