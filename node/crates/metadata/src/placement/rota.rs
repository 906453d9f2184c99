//! The order in which hosts take turns to lead. If all slots follow it, every run of slots has its leaders spread evenly.

use std::cmp::Reverse;

use super::draft::Draft;

/// All hosts in an order that repeats over the slots.
#[derive(Debug)]
pub(super) struct Rota(Vec<usize>);

impl Rota {
    /// An order with which many slots have a replica on the host whose turn it is.
    pub fn fitting(draft: &Draft<'_>) -> Self {
        let hosts = draft.problem.hosts.len();
        // By turn and host: the slots of the turn with a replica on the host.
        let mut fits = vec![vec![0_usize; hosts]; hosts];
        for slot in 0..draft.problem.slots() {
            draft.replicas(slot).iter().for_each(|host| fits[slot % hosts][*host] += 1);
        }
        let mut choices: Vec<(usize, usize)> =
            (0..hosts).flat_map(|turn| (0..hosts).map(move |host| (turn, host))).collect();
        choices.sort_by_key(|(turn, host)| (Reverse(fits[*turn][*host]), turn != host));
        let mut order: Vec<Option<usize>> = vec![None; hosts];
        let mut is_taken = vec![false; hosts];
        for (turn, host) in choices {
            if order[turn].is_none() && !is_taken[host] {
                (order[turn], is_taken[host]) = (Some(host), true);
            }
        }
        let mut order: Vec<usize> = order.into_iter().flatten().collect();
        while let Some((a, b)) = improving_swap(&order, &fits) {
            order.swap(a, b);
        }
        Self(order)
    }

    /// The host whose turn it is to lead the slot.
    pub fn host(&self, slot: usize) -> usize {
        self.0[slot % self.0.len()]
    }
}

fn improving_swap(order: &[usize], fits: &[Vec<usize>]) -> Option<(usize, usize)> {
    let mut pairs = (0..order.len()).flat_map(|a| (0..a).map(move |b| (a, b)));
    pairs.find(|&(a, b)| fits[a][order[b]] + fits[b][order[a]] > fits[a][order[a]] + fits[b][order[b]])
}
