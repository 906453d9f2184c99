//! Computes a balanced placement from the current one with few moves.
//!
//! First, replicas that cannot stay are dropped and missing ones are added. Then overloaded hosts hand replicas to
//! underloaded ones, directly or along an augmenting path. A balanced placement is a maximum flow from slots to
//! hosts, so such a path exists until every host has its quota. Finally, unnecessary moves are undone.

mod augmenting_path;
mod cycle_canceling;

use std::cmp::Reverse;

use augmenting_path::Search;

use super::draft::Draft;
use super::problem::PlacementProblem;

/// Computes the balanced placement.
pub(super) fn balance(problem: &PlacementProblem) -> Draft<'_> {
    let mut draft = Draft::current(problem);
    let quota = draft.quotas();
    for slot in 0..problem.slots() {
        trim(&mut draft, slot, &quota);
    }
    let mut room: Vec<u64> = (0..problem.hosts.len()).map(|host| room_rank(&draft, host, &quota)).collect();
    for slot in 0..problem.slots() {
        fill(&mut draft, slot, &quota, &mut room);
    }
    // `fill` may have raised a different host than planned. Recomputing the quotas accepts that if it is equally
    // balanced.
    let quota = draft.quotas();
    for search in [Search::Free, Search::Cheapest, Search::Shortest] {
        for host in 0..problem.hosts.len() {
            while draft.load(host) > quota[host] && move_one(&mut draft, host, &quota, search) {}
        }
        while augmenting_path::augment(&mut draft, &quota, search) {}
    }
    let balanced = (0..problem.hosts.len()).all(|host| draft.load(host) == quota[host]);
    assert!(balanced, "every quota within the zone bounds is reachable by augmenting paths");
    cycle_canceling::cancel_cycles(&mut draft);
    draft
}

/// Drops replicas that exceed the slot's zone bounds, starting with the most overloaded hosts.
fn trim(draft: &mut Draft<'_>, slot: usize, quota: &[usize]) {
    let problem = draft.problem;
    let spread = problem.spread(slot);
    let spare: usize = spread.replicas - spread.low.iter().sum::<usize>();
    loop {
        let hosted: Vec<usize> = (0..problem.zones).map(|zone| draft.in_zone(slot, zone)).collect();
        let above_low: usize =
            hosted.iter().zip(&spread.low).map(|(hosted, low)| hosted.saturating_sub(*low)).sum();
        let full = hosted.iter().zip(&spread.high).any(|(hosted, high)| hosted > high);
        if !full && above_low <= spare {
            return;
        }
        let bound = if full { &spread.high } else { &spread.low };
        let excess = |host: usize| Reverse(draft.load(host) as i64 - quota[host] as i64);
        let drop = draft
            .replicas(slot)
            .iter()
            .copied()
            .filter(|host| hosted[problem.hosts[*host].zone] > bound[problem.hosts[*host].zone])
            .min_by_key(|host| (excess(*host), Reverse(problem.home_distance(slot, *host)), *host))
            .expect("a zone above its bound has a replica");
        draft.remove(slot, drop);
    }
}

/// Flag for hosts that cannot be chosen. It is larger than any rank.
const CLOSED: u64 = 1 << 63;

/// Adds the missing replicas of a slot within its zone bounds. Prefers hosts below their quota, then hosts close to
/// the slot's home.
fn fill(draft: &mut Draft<'_>, slot: usize, quota: &[usize], room: &mut [u64]) {
    let problem = draft.problem;
    let spread = problem.spread(slot);
    if draft.replicas(slot).len() >= spread.replicas {
        return;
    }
    let mut free: Vec<u64> = room
        .iter()
        .zip(problem.home_distances(slot))
        .map(|(room, hops)| room | u64::from(hops) << 52)
        .collect();
    draft.replicas(slot).iter().for_each(|host| free[*host] |= CLOSED);
    while draft.replicas(slot).len() < spread.replicas {
        let hosted: Vec<usize> = (0..problem.zones).map(|zone| draft.in_zone(slot, zone)).collect();
        let owed: usize =
            spread.low.iter().zip(&hosted).map(|(low, hosted)| low.saturating_sub(*hosted)).sum();
        let spare = spread.replicas - draft.replicas(slot).len() > owed;
        let bound = if spare { &spread.high } else { &spread.low };
        let zones = hosted.iter().zip(bound);
        let closed: Vec<u64> = zones.map(|(hosted, bound)| if hosted < bound { 0 } else { CLOSED }).collect();
        // A table lookup instead of a branch, because the order of zones is unpredictable for the processor.
        let best = free.iter().map(|rank| rank | closed[usize::from(*rank as u16)]).min();
        let best = best.filter(|rank| *rank < CLOSED).expect("a zone below its bound has a host left");
        let host = usize::from((best >> 16) as u16);
        draft.add(slot, host);
        room[host] = room_rank(draft, host, quota);
        free[host] |= CLOSED;
    }
}

/// Ranks a host for one more replica; the lowest rank wins.
///
/// Criteria, in order: the host is below its quota, it is close to the slot's home, it has the most room, it has the
/// lowest number. They are packed into one integer because a plan compares millions of them. The lowest 32 bits are
/// the numbers of the host and its zone. 5 bits from bit 52 are left for the distance to the home; the rest only
/// depends on the host's load.
fn room_rank(draft: &Draft<'_>, host: usize, quota: &[usize]) -> u64 {
    let (load, quota) = (draft.load(host), quota[host]);
    let overloaded = u64::from(load >= quota) << 57;
    // `load - quota` is between minus and plus the number of slots. The offset makes it positive.
    let full = ((1 << 17) + load as u64 - quota as u64) << 32;
    overloaded | full | (host as u64) << 16 | draft.problem.hosts[host].zone as u64
}

/// Moves one slot from an overloaded host directly to an underloaded one. Returns false if no move is possible.
fn move_one(draft: &mut Draft<'_>, from: usize, quota: &[usize], search: Search) -> bool {
    let problem = draft.problem;
    let short: Vec<usize> =
        (0..problem.hosts.len()).filter(|host| draft.load(*host) < quota[*host]).collect();
    let options = draft.slots_of(from).iter().flat_map(|slot| short.iter().map(move |to| (*slot, *to)));
    let possible = options.filter(|(slot, to)| {
        search.allows(augmenting_path::price(problem, *slot, from, *to)) && draft.can_move(*slot, from, *to)
    });
    let best = possible.min_by_key(|(slot, to)| {
        let farther =
            i64::from(problem.home_distance(*slot, *to)) - i64::from(problem.home_distance(*slot, from));
        let room = quota[*to] - draft.load(*to);
        (augmenting_path::price(problem, *slot, from, *to), farther, Reverse(room), *slot, *to)
    });
    if let Some((slot, to)) = best {
        draft.remove(slot, from);
        draft.add(slot, to);
    }
    best.is_some()
}
