//! Chooses the preferred leader of each slot.

use std::collections::VecDeque;

use super::Assignment;
use super::draft::Draft;
use super::problem::PlacementProblem;
use super::rota::Rota;
use super::runs;

/// Keeps the leaders where they are, as far as the replicas and the balance allow it.
pub(super) fn kept(draft: &Draft<'_>, current: &[Assignment]) -> Vec<Option<usize>> {
    let mut leaders = first_choice(draft.problem, draft, current);
    balance(draft.problem, draft, &mut leaders);
    leaders
}

/// Balanced leaders that take turns, as far as the replicas allow it.
pub(super) fn in_turns(draft: &Draft<'_>, rota: &Rota) -> Vec<Option<usize>> {
    let mut leaders = runs::leaders_by_rota(draft, rota);
    balance(draft.problem, draft, &mut leaders);
    if leaders.iter().enumerate().any(|(slot, leader)| *leader != Some(rota.host(slot))) {
        runs::spread_leaders(draft, &mut leaders);
    }
    leaders
}

/// The placement with these leaders.
pub(super) fn assignments(draft: &Draft<'_>, leaders: &[Option<usize>]) -> Vec<Assignment> {
    let problem = draft.problem;
    (0..problem.slots())
        .map(|slot| {
            let active = draft.replicas(slot).iter().map(|host| problem.hosts[*host].node);
            let mut replicas: Vec<_> = active.chain(problem.retained[slot].iter().copied()).collect();
            replicas.sort_unstable();
            // A slot without an active replica is led by a draining or dead node.
            let led_by = leaders[slot].map(|host| problem.hosts[host].node);
            let leader =
                led_by.or(problem.retained[slot].first().copied()).expect("every slot has a replica");
            Assignment { replicas, leader }
        })
        .collect()
}

/// The current leader if it still has a replica, else the replica closest to the slot's home. `None` without active
/// replicas.
fn first_choice(problem: &PlacementProblem, draft: &Draft<'_>, current: &[Assignment]) -> Vec<Option<usize>> {
    let choose = |slot: usize| {
        let led_by = current.get(slot).map(|assignment| assignment.leader);
        let key = |host: &&usize| {
            (Some(problem.hosts[**host].node) != led_by, problem.home_distance(slot, **host), **host)
        };
        draft.replicas(slot).iter().min_by_key(key).copied()
    };
    (0..problem.slots()).map(choose).collect()
}

/// Moves leadership from the hosts with the most leaders to hosts with at least two fewer, as long as there is a
/// path.
///
/// If no path starts at a host, no later path can pass through it or through the hosts that it reaches. They are
/// excluded from further searches.
fn balance(problem: &PlacementProblem, draft: &Draft<'_>, leaders: &mut [Option<usize>]) {
    let mut led: Vec<Vec<usize>> = vec![Vec::new(); problem.hosts.len()];
    for (slot, leader) in leaders.iter().enumerate() {
        leader.iter().for_each(|host| led[*host].push(slot));
    }
    let mut open: Vec<usize> = (0..problem.hosts.len()).collect();
    while let Some(most) = open.iter().map(|host| led[*host].len()).max() {
        let sources: Vec<usize> = open.iter().copied().filter(|host| led[*host].len() == most).collect();
        let (reached, lower) = search(draft, &led, &sources, most);
        match lower {
            Some(mut to) => {
                while let Reached::From(from, slot) = reached[to] {
                    led[from].retain(|hosted| *hosted != slot);
                    led[to].push(slot);
                    leaders[slot] = Some(to);
                    to = from;
                }
            }
            None => open.retain(|host| matches!(reached[*host], Reached::Not)),
        }
    }
}

/// How the search reached a host.
#[derive(Clone, Copy)]
enum Reached {
    Not,
    Source,
    /// From this host, by moving the leader of this slot.
    From(usize, usize),
}

/// Breadth-first search for a host that leads at least two slots fewer than `most`.
fn search(
    draft: &Draft<'_>,
    led: &[Vec<usize>],
    sources: &[usize],
    most: usize,
) -> (Vec<Reached>, Option<usize>) {
    let mut reached = vec![Reached::Not; led.len()];
    sources.iter().for_each(|host| reached[*host] = Reached::Source);
    let mut queue: VecDeque<usize> = sources.iter().copied().collect();
    while let Some(from) = queue.pop_front() {
        if led[from].len() + 2 <= most {
            return (reached, Some(from));
        }
        for slot in &led[from] {
            for to in draft.replicas(*slot) {
                if matches!(reached[*to], Reached::Not) {
                    reached[*to] = Reached::From(from, *slot);
                    queue.push_back(*to);
                }
            }
        }
    }
    (reached, None)
}
