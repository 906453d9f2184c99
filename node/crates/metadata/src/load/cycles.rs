//! Finds cycles of moves: a heavy slot leaves a host, and a light one comes back to it, each along a path of hosts.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use hcube_core::tree::CollectTree as _;

/// Limit of the weights that are tried for the heavy slot.
const WEIGHTS_MAX: usize = 16;

/// A possible move of a slot.
#[derive(Debug, Clone, Copy)]
pub(super) struct Edge {
    pub slot: usize,
    pub from: usize,
    pub to: usize,
}

/// Cycles that take weight from a host. No slot moves twice in a cycle.
pub(super) fn through(host: usize, hosts: usize, edges: &[Edge], weights: &[u64]) -> Vec<Vec<Edge>> {
    let reverse = |edge: &Edge| Edge { slot: edge.slot, from: edge.to, to: edge.from };
    let reversed: Vec<Edge> = edges.iter().map(reverse).collect();
    let back = paths(host, hosts, &reversed, |slot| weights[slot]);
    let own: BTreeSet<u64> =
        edges.iter().filter(|edge| edge.from == host).map(|edge| weights[edge.slot]).collect();
    let mut cycles = Vec::new();
    for weight in own.into_iter().rev().take(WEIGHTS_MAX) {
        // A host on the way passes on a slot like the one that it gets.
        for (away, back) in
            paths(host, hosts, edges, |slot| weights[slot].abs_diff(weight)).into_iter().zip(&back)
        {
            let cycle: Vec<Edge> = away.iter().rev().copied().chain(back.iter().map(reverse)).collect();
            let slots: BTreeSet<usize> = cycle.iter().map(|edge| edge.slot).collect_tree();
            if !away.is_empty() && !back.is_empty() && slots.len() == cycle.len() {
                cycles.push(cycle);
            }
        }
    }
    cycles
}

/// The cheapest path from `start` to each host, last edge first (Dijkstra 1959). Empty if there is none.
fn paths(start: usize, hosts: usize, edges: &[Edge], price: impl Fn(usize) -> u64) -> Vec<Vec<Edge>> {
    let mut leaving = vec![Vec::new(); hosts];
    edges.iter().for_each(|edge| leaving[edge.from].push(*edge));
    let mut costs = vec![u64::MAX; hosts];
    let mut reached_by: Vec<Option<Edge>> = vec![None; hosts];
    costs[start] = 0;
    let mut queue = BinaryHeap::from([Reverse((0, start))]);
    while let Some(Reverse((cost, from))) = queue.pop() {
        for edge in std::mem::take(&mut leaving[from]) {
            let sum = price(edge.slot).saturating_add(cost).saturating_add(1);
            if sum < costs[edge.to] {
                (costs[edge.to], reached_by[edge.to]) = (sum, Some(edge));
                queue.push(Reverse((sum, edge.to)));
            }
        }
    }
    reached_by
        .iter()
        .map(|last| std::iter::successors(*last, |edge| reached_by[edge.from]).collect())
        .collect()
}
