//! Evens out every run of neighbouring slots, by swaps that leave the number of replicas on each host as it is.

use super::crowding::{Crowding, pairs};
use super::draft::Draft;
use super::rota::Rota;

/// Limit of the passes over the slots, for each price of a copy.
const PASSES_MAX: usize = 6;
/// What it is worth that a slot has a replica on the host whose turn it is to lead, in [`Crowding::unit`]s.
const TURN: i32 = 4;
/// Hosts that share all their slots with the same few others are even too, but only those could take over from them. This is the
/// price of such a pair, in hundredths of a [`Crowding::unit`].
const PAIRING: i32 = 60;

/// Spreads the replicas, and puts them where the rota needs leaders. At most `extra` further replicas are copied for that.
pub(super) fn spread_replicas(draft: &mut Draft<'_>, rota: &Rota, extra: usize) {
    let problem = draft.problem;
    let mut crowding = Crowding::new(problem.hosts.len(), problem.slots());
    for slot in 0..problem.slots() {
        draft.replicas(slot).iter().for_each(|host| crowding.add(slot, *host));
    }
    let unit = crowding.unit();
    let shared = vec![vec![0; problem.hosts.len()]; problem.hosts.len()];
    let mut search = SwapSearch { draft, rota, crowding, shared, copies_left: extra as i32 };
    (0..problem.slots()).for_each(|slot| search.count_shared(slot, 1));
    // The price of a copy falls, so that the few copies go where they gain the most.
    let mut passes = 0..;
    for copy_price in [4 * TURN * unit, TURN * unit, TURN * unit / 2, unit / 4] {
        for pass in passes.by_ref().take(PASSES_MAX) {
            let swapped = pairs(problem.slots(), pass).filter(|(a, b)| search.improve(*a, *b, copy_price));
            if swapped.count() == 0 {
                break;
            }
        }
    }
}

struct SwapSearch<'s, 'a> {
    draft: &'s mut Draft<'a>,
    rota: &'s Rota,
    crowding: Crowding,
    /// The number of slots that two hosts have in common.
    shared: Vec<Vec<i32>>,
    copies_left: i32,
}

impl SwapSearch<'_, '_> {
    /// Swaps a replica of one slot with one of the other, if that gains something.
    fn improve(&mut self, a: usize, b: usize, copy_price: i32) -> bool {
        let Some((x, y)) = self.best_swap(a, b, copy_price) else { return false };
        self.copies_left -= self.copies(a, x, y) + self.copies(b, y, x);
        self.crowding.swap((a, x), (b, y));
        for (slot, from, to) in [(a, x, y), (b, y, x)] {
            self.count_shared(slot, -1);
            self.draft.remove(slot, from);
            self.draft.add(slot, to);
            self.count_shared(slot, 1);
        }
        true
    }

    fn best_swap(&self, a: usize, b: usize, copy_price: i32) -> Option<(usize, usize)> {
        let draft = &*self.draft;
        let turn_price = TURN * self.crowding.unit();
        let mut best = (0, None);
        for &x in draft.replicas(a).iter().filter(|x| !draft.holds(b, **x)) {
            for &y in draft.replicas(b).iter().filter(|y| !draft.holds(a, **y)) {
                let copies = self.copies(a, x, y) + self.copies(b, y, x);
                let turns = self.turns(a, x, y) + self.turns(b, y, x);
                let pairing = self.pairing_price(a, x, y) + self.pairing_price(b, y, x);
                let price = self.crowding.swap_price((a, x), (b, y)) + pairing + copies * copy_price
                    - turns * turn_price;
                if price < best.0
                    && copies <= self.copies_left
                    && draft.can_move(a, x, y)
                    && draft.can_move(b, y, x)
                {
                    best = (price, Some((x, y)));
                }
            }
        }
        best.1
    }

    fn count_shared(&mut self, slot: usize, sign: i32) {
        let hosts = self.draft.replicas(slot);
        hosts.iter().for_each(|x| hosts.iter().for_each(|y| self.shared[*x][*y] += sign));
    }

    fn pairing_price(&self, slot: usize, from: usize, to: usize) -> i32 {
        let others = self.draft.replicas(slot).iter().filter(|other| **other != from);
        let more: i32 = others.map(|other| self.shared[to][*other] + 1 - self.shared[from][*other]).sum();
        more * (self.crowding.unit() * PAIRING / 100) / self.shared[from][from]
    }

    /// How many more replicas are copied after a move.
    fn copies(&self, slot: usize, from: usize, to: usize) -> i32 {
        let holds = |host| i32::from(self.draft.problem.holds_now(slot, host));
        holds(from) - holds(to)
    }

    /// How many more slots can follow the rota after a move.
    fn turns(&self, slot: usize, from: usize, to: usize) -> i32 {
        let host = self.rota.host(slot);
        i32::from(to == host) - i32::from(from == host)
    }
}

/// Swaps the leaders of slots until no swap spreads them better.
pub(super) fn spread_leaders(draft: &Draft<'_>, leaders: &mut [Option<usize>]) {
    let mut crowding = Crowding::new(draft.problem.hosts.len(), leaders.len());
    for (slot, leader) in leaders.iter().enumerate() {
        leader.iter().for_each(|host| crowding.add(slot, *host));
    }
    for pass in 0..PASSES_MAX {
        let mut has_swapped = false;
        for (a, b) in pairs(leaders.len(), pass) {
            let (Some(x), Some(y)) = (leaders[a], leaders[b]) else { continue };
            if x != y && crowding.swap_price((a, x), (b, y)) < 0 && draft.holds(a, y) && draft.holds(b, x) {
                crowding.swap((a, x), (b, y));
                leaders.swap(a, b);
                has_swapped = true;
            }
        }
        if !has_swapped {
            break;
        }
    }
}

/// The leaders of the rota. A slot without a replica there gets the one that leads the fewest slots nearby.
pub(super) fn leaders_by_rota(draft: &Draft<'_>, rota: &Rota) -> Vec<Option<usize>> {
    let slots = draft.problem.slots();
    let mut crowding = Crowding::new(draft.problem.hosts.len(), slots);
    let mut leaders: Vec<Option<usize>> =
        (0..slots).map(|slot| Some(rota.host(slot)).filter(|host| draft.holds(slot, *host))).collect();
    for (slot, leader) in leaders.iter().enumerate() {
        leader.iter().for_each(|host| crowding.add(slot, *host));
    }
    for (slot, leader) in leaders.iter_mut().enumerate().filter(|(_, leader)| leader.is_none()) {
        *leader =
            draft.replicas(slot).iter().copied().min_by_key(|host| (crowding.price(slot, *host), *host));
        leader.iter().for_each(|host| crowding.add(slot, *host));
    }
    leaders
}
