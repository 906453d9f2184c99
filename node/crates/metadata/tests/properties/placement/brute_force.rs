//! Compares plans with the optimum of all placements in small cases.

use std::collections::BTreeMap;

use hcube_metadata::placement::{Assignment, Candidate, plan};
use proptest::prelude::*;

use super::{active, diff, loads};

/// The planner's objectives, highest priority first. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// Sum of the squared number of replicas per slot and zone. Lowest if replicas are spread evenly.
    zone_cost: usize,
    /// Sum of the squared loads. Lowest if replicas are balanced.
    load: usize,
    /// Number of new replicas.
    moves: usize,
}

fn cost(candidates: &[Candidate], current: &[Assignment], plan: &[Assignment]) -> Cost {
    let zone: BTreeMap<_, _> = candidates.iter().map(|c| (c.node, c.zone.as_str())).collect();
    let squares = |counts: &[usize]| counts.iter().map(|count| count * count).sum::<usize>();
    let zone_cost = |assignment: &Assignment| {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        assignment.replicas.iter().for_each(|node| *counts.entry(zone[node]).or_default() += 1);
        squares(&counts.into_values().collect::<Vec<_>>())
    };
    Cost {
        zone_cost: plan.iter().map(zone_cost).sum(),
        load: squares(&loads(candidates, plan).0),
        moves: diff(current, plan).iter().map(|step| step.add.len()).sum(),
    }
}

/// The cost of the best placement.
fn best(candidates: &[Candidate], replicas: u32, current: &[Assignment], slots: usize) -> Cost {
    let sets: Vec<Assignment> = (0..1_u32 << candidates.len())
        .filter(|set| set.count_ones() == replicas)
        .map(|set| {
            let members = candidates.iter().enumerate().filter(|(bit, _)| set >> bit & 1 == 1);
            let replicas: Vec<_> = members.map(|(_, candidate)| candidate.node).collect();
            Assignment { leader: replicas[0], replicas }
        })
        .collect();
    let choice = |number: usize| {
        let digit = |slot: u32| sets[number / sets.len().pow(slot) % sets.len()].clone();
        (0..slots as u32).map(digit).collect::<Vec<_>>()
    };
    let all = (0..sets.len().pow(slots as u32)).map(|number| cost(candidates, current, &choice(number)));
    all.min().unwrap()
}

/// Sum of the squared number of leaders per peer. Lowest if leaders are balanced.
fn leader_cost(candidates: &[Candidate], plan: &[Assignment]) -> usize {
    loads(candidates, plan).1.iter().map(|led| led * led).sum()
}

/// The lowest cost of all choices of leaders for these replicas.
fn best_leader_cost(candidates: &[Candidate], plan: &[Assignment]) -> usize {
    let choices: usize = plan.iter().map(|assignment| assignment.replicas.len()).product();
    let choice = |mut number: usize| {
        let mut plan = plan.to_vec();
        for assignment in &mut plan {
            assignment.leader = assignment.replicas[number % assignment.replicas.len()];
            number /= assignment.replicas.len();
        }
        leader_cost(candidates, &plan)
    };
    (0..choices).map(choice).min().unwrap()
}

/// Peers in zones, number of slots, replication factor and an arbitrary current placement.
fn small() -> impl Strategy<Value = (Vec<Candidate>, u16, u8, Vec<Assignment>)> {
    let zones = proptest::collection::vec(0..3_u8, 3..=5);
    (zones, 1..=3_u16, prop_oneof![Just(1), Just(3)]).prop_flat_map(|(zones, slots, replication)| {
        let candidates: Vec<Candidate> =
            (0..).zip(zones).map(|(node, zone)| active(node, &zone.to_string())).collect();
        let nodes: Vec<_> = candidates.iter().map(|candidate| candidate.node).collect();
        let hosted = proptest::sample::subsequence(nodes, 1..=3);
        let assignment = hosted.prop_map(|replicas| Assignment { leader: replicas[0], replicas });
        let table = proptest::collection::vec(assignment, usize::from(slots));
        (Just(candidates), Just(slots), Just(replication), table)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn no_placement_is_better((candidates, slots, replication, current) in small()) {
        let planned = plan(&candidates, slots, replication, &current).unwrap();
        let best = best(&candidates, replication.into(), &current, slots.into());
        let found = cost(&candidates, &current, &planned);
        prop_assert_eq!((found.zone_cost, found.load), (best.zone_cost, best.load));
        prop_assert!(found.moves <= best.moves + best.moves / 4);
        prop_assert_eq!(leader_cost(&candidates, &planned), best_leader_cost(&candidates, &planned));
    }
}
