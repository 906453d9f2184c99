//! Properties of all placements, and comparison with the optimum in small cases.

mod brute_force;

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, Slot, Vertex};
use hcube_metadata::placement::{
    Assignment, Candidate, Move, NodeStatus, PlanError, diff, effective_replication, metadata_voters, plan,
};
use proptest::prelude::*;

fn active(node: u64, zone: &str) -> Candidate {
    let vertex = Vertex(u16::try_from(node).unwrap());
    Candidate { node: NodeId(node), vertex, zone: zone.to_owned(), status: NodeStatus::Active }
}

/// N active peers at the vertices 0..N, assigned to the zones in turn.
fn peers(n: u64, zones: u64) -> Vec<Candidate> {
    (0..n).map(|node| active(node, &format!("z{}", node % zones))).collect()
}

/// Number of replicas and of leaders on each active node.
fn loads(candidates: &[Candidate], plan: &[Assignment]) -> (Vec<usize>, Vec<usize>) {
    let of = |c: &&Candidate| c.status == NodeStatus::Active;
    let hosted = |c: &Candidate| plan.iter().filter(|a| a.replicas.contains(&c.node)).count();
    let led = |c: &Candidate| plan.iter().filter(|a| a.leader == c.node).count();
    (candidates.iter().filter(of).map(hosted).collect(), candidates.iter().filter(of).map(led).collect())
}

fn spread(loads: &[usize]) -> usize {
    loads.iter().max().unwrap() - loads.iter().min().unwrap()
}

fn added(moves: &[Move]) -> usize {
    moves.iter().map(|step| step.add.len()).sum()
}

/// Checks that the replicas are sorted, on distinct vertices, and include the leader.
fn assert_valid(candidates: &[Candidate], plan: &[Assignment]) {
    let vertex: BTreeMap<NodeId, Vertex> = candidates.iter().map(|c| (c.node, c.vertex)).collect();
    for assignment in plan {
        assert!(assignment.replicas.is_sorted_by(|a, b| a < b), "{assignment:?}");
        assert!(assignment.replicas.contains(&assignment.leader));
        let mut vertices: Vec<Vertex> = assignment.replicas.iter().map(|node| vertex[node]).collect();
        vertices.sort_unstable();
        assert!(vertices.is_sorted_by(|a, b| a < b), "one vertex twice: {assignment:?}");
    }
}

#[test]
fn effective_replication_is_odd_and_fits_the_peers() {
    let table =
        [(3, 8, 3), (3, 2, 1), (3, 3, 3), (5, 4, 3), (7, 1, 1), (4, 9, 3), (3, 0, 0), (255, 1000, 255)];
    for (wanted, peers, effective) in table {
        assert_eq!(effective_replication(wanted, peers), effective);
    }
}

#[test]
fn invalid_input_is_rejected() {
    let three = peers(3, 1);
    assert!(matches!(plan(&three, 0, 3, &[]), Err(PlanError::Nothing { .. })));
    assert!(matches!(plan(&three, 4, 0, &[]), Err(PlanError::Nothing { .. })));
    assert_eq!(plan(&[], 4, 3, &[]), Err(PlanError::NoActiveNode(Slot(0))));
    let one = plan(&three, 1, 3, &[]).unwrap();
    assert_eq!(plan(&three, 4, 3, &one), Err(PlanError::CurrentSlots { slots: 4, found: 1 }));
    let twice = [active(1, ""), active(1, "")];
    assert_eq!(plan(&twice, 4, 3, &[]), Err(PlanError::DuplicateNode(NodeId(1))));
    let crowd = [active(1, ""), Candidate { node: NodeId(9), ..active(1, "") }];
    assert_eq!(plan(&crowd, 4, 3, &[]), Err(PlanError::DuplicateVertex(Vertex(1))));
    assert_eq!(plan(&[active(1024, "")], 4, 3, &[]), Err(PlanError::Vertex(Vertex(1024))));
}

#[test]
fn growing_and_shrinking_keep_the_balance_with_few_moves() {
    for (slots, replication) in [(64, 3), (64, 1), (16, 5), (128, 3)] {
        let mut plans: Vec<Vec<Assignment>> = Vec::new();
        for n in 1..=24_u64 {
            let now = peers(n, 1);
            let before = plans.last().map_or(&[][..], |plan| plan);
            let next = plan(&now, slots, replication, before).unwrap();
            assert_valid(&now, &next);
            let effective = effective_replication(replication, now.len());
            assert!(next.iter().all(|a| a.replicas.len() == usize::from(effective)));
            let (hosted, led) = loads(&now, &next);
            assert!(spread(&hosted) <= 1, "{n} peers hold {hosted:?}");
            assert!(spread(&led) <= 1, "{n} peers lead {led:?}");
            if n > 1 && effective == effective_replication(replication, now.len() - 1) {
                let most = (usize::from(slots) * usize::from(effective)).div_ceil(now.len());
                assert!(added(&diff(before, &next)) <= most + most / 4, "joining as peer {n} moves too much");
            }
            plans.push(next);
        }
        // Drain the peers again, highest first. Few replicas move beside those of the drained peer.
        let mut at = plans.pop().unwrap();
        for n in (usize::from(replication) + 1..=24).rev() {
            let mut now = peers(n as u64, 1);
            now[n - 1].status = NodeStatus::Draining;
            let left = plan(&now, slots, replication, &at).unwrap();
            let gone = NodeId(n as u64 - 1);
            let hosted = at.iter().filter(|a| a.replicas.contains(&gone)).count();
            let moves = diff(&at, &left);
            assert!((hosted..=hosted + hosted / 4).contains(&added(&moves)));
            let (hosted, led) = loads(&now, &left);
            assert!(spread(&hosted) <= 1 && spread(&led) <= 1, "{n}: {hosted:?} {led:?}");
            at = left;
        }
    }
}

/// The busiest node in a run of slots, as a multiple of the best possible spread, in percent. The median of all runs.
fn busiest_percent(
    peers: usize,
    plan: &[Assignment],
    run: usize,
    nodes: fn(&Assignment) -> &[NodeId],
) -> usize {
    let busiest = |first: usize| {
        let mut counts = vec![0; peers];
        plan.iter()
            .cycle()
            .skip(first)
            .take(run)
            .flat_map(nodes)
            .for_each(|node| counts[node.0 as usize] += 1);
        counts.into_iter().max().unwrap()
    };
    let mut all: Vec<usize> = (0..plan.len()).map(busiest).collect();
    all.sort_unstable();
    all[all.len() / 2] * 100 / (run * nodes(&plan[0]).len()).div_ceil(peers)
}

#[test]
fn every_topic_is_spread_evenly_after_each_scaling() {
    let at_once = [&[5][..], &[7], &[12], &[3, 4], &[3, 5], &[3, 6], &[3, 7], &[3, 9], &[8, 16]];
    let in_steps = [&[3, 4, 5, 6, 7, 8, 9][..], &[3, 5, 7], &[7, 5], &[7, 6], &[6, 9], &[12, 7]];
    for (sizes, is_exact) in
        at_once.map(|sizes| (sizes, true)).into_iter().chain(in_steps.map(|sizes| (sizes, false)))
    {
        let (mut placed, mut present) = (Vec::new(), 0);
        for size in sizes.iter().copied() {
            let mut now = peers(size.max(present) as u64, 1);
            now[size..].iter_mut().for_each(|leaving| leaving.status = NodeStatus::Draining);
            (placed, present) = (plan(&now, 64, 3, &placed).unwrap(), size);
            for run in 12..=40_usize {
                // At two partitions for each peer, a single one more is a half more. Few copies cannot always prevent that.
                let limit = if !is_exact && run.div_ceil(size) == 2 { 150 } else { 135 };
                let leaders = busiest_percent(size, &placed, run, |slot| std::slice::from_ref(&slot.leader));
                let replicas = busiest_percent(size, &placed, run, |slot| &slot.replicas);
                assert!(
                    leaders <= limit && replicas <= 135,
                    "{size} of {sizes:?}, {run} partitions: {leaders} %, {replicas} %"
                );
            }
        }
    }
}

#[test]
fn equal_zones_get_one_replica_each_and_equal_loads() {
    for zones in [3, 4, 5] {
        let now = peers(zones * 4, zones);
        let placed = plan(&now, 64, 3, &[]).unwrap();
        let (hosted, led) = loads(&now, &placed);
        assert!(spread(&hosted) <= 1 && spread(&led) <= 1);
        for assignment in &placed {
            let mut used: Vec<u64> = assignment.replicas.iter().map(|node| node.0 % zones).collect();
            used.sort_unstable();
            assert!(used.is_sorted_by(|a, b| a < b), "{assignment:?}");
        }
    }
}

#[test]
fn slots_stay_on_a_dead_node_only_without_enough_active_nodes() {
    let mut now = peers(3, 1);
    let placed = plan(&now, 8, 3, &[]).unwrap();
    now[1].status = NodeStatus::Dead;
    let waiting = plan(&now, 8, 3, &placed).unwrap();
    assert!(waiting.iter().all(|a| a.replicas.contains(&NodeId(1)) && a.leader != NodeId(1)));
    // A replacement at the same vertex takes over all replicas, and nothing else moves.
    now.push(Candidate { node: NodeId(7), ..active(1, "z0") });
    let replaced = plan(&now, 8, 3, &waiting).unwrap();
    for step in diff(&waiting, &replaced) {
        assert!((step.add.is_empty() && step.remove.is_empty()) || step.add == [NodeId(7)], "{step:?}");
    }
    assert!(replaced.iter().all(|a| a.replicas == [NodeId(0), NodeId(2), NodeId(7)]));
    // In a new cluster, no replica is kept on a dead node.
    now.pop();
    assert!(plan(&now, 8, 3, &[]).unwrap().iter().all(|a| a.replicas.len() == 1));
}

#[test]
fn lowering_the_replication_factor_only_removes_replicas() {
    let now = peers(7, 1);
    let five = plan(&now, 32, 5, &[]).unwrap();
    let three = plan(&now, 32, 3, &five).unwrap();
    assert_eq!(added(&diff(&five, &three)), 0);
    assert!(spread(&loads(&now, &three).0) <= 1);
}

#[test]
fn metadata_voters_are_odd_spread_and_change_little() {
    let numbers = |voters: Vec<NodeId>| voters.into_iter().map(|node| node.0).collect::<Vec<_>>();
    assert_eq!(metadata_voters(&[], &[]), []);
    for (n, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (64, 5)] {
        assert_eq!(metadata_voters(&peers(n, 1), &[]).len(), voters);
    }
    assert_eq!(numbers(metadata_voters(&peers(8, 3), &[])).iter().filter(|node| *node % 3 == 0).count(), 2);
    let mut now = peers(5, 1);
    let five = metadata_voters(&now, &[]);
    now[4].status = NodeStatus::Draining;
    assert_eq!(numbers(metadata_voters(&now, &five)).iter().filter(|node| **node < 4).count(), 3);
    let mut now = peers(8, 1);
    let voters = metadata_voters(&now, &[NodeId(1), NodeId(3), NodeId(7)]);
    assert!([1, 3, 7].iter().all(|node| voters.contains(&NodeId(*node))) && voters.len() == 5);
    now[3].status = NodeStatus::Dead;
    let kept = metadata_voters(&now, &voters);
    assert_eq!(kept.iter().filter(|node| !voters.contains(node)).count(), 1);
    assert!(!kept.contains(&NodeId(3)));
}

#[test]
fn a_thousand_peers_and_four_thousand_slots_are_balanced() {
    let born = plan(&peers(1000, 3), 4096, 3, &[]).unwrap();
    let (hosted, _) = loads(&peers(1000, 3), &born);
    assert!(spread(&hosted) <= 1);
    let grown = peers(1001, 3);
    let next = plan(&grown, 4096, 3, &born).unwrap();
    assert!(added(&diff(&born, &next)) <= (4096_usize * 3).div_ceil(1001));
}

/// Up to nine peers of any status in up to four zones, and an arbitrary current placement that may include unknown
/// nodes.
fn arbitrary() -> impl Strategy<Value = (Vec<Candidate>, u16, u8, Vec<Assignment>)> {
    let peer = (
        0..4_u8,
        prop_oneof![5 => Just(NodeStatus::Active), 1 => Just(NodeStatus::Draining), 1 => Just(NodeStatus::Dead)],
    );
    let table = proptest::collection::vec(proptest::collection::vec(0..11_u64, 1..6), 16);
    (proptest::collection::vec(peer, 1..10), 1..=16_u16, 1..=7_u8, table, any::<bool>()).prop_map(
        |(peers, slots, replication, table, birth)| {
            let candidate = |(node, (zone, status)): (u64, (u8, NodeStatus))| Candidate {
                status,
                ..active(node, &zone.to_string())
            };
            let assignment = |nodes: Vec<u64>| Assignment {
                leader: NodeId(nodes[0]),
                replicas: nodes.into_iter().map(NodeId).collect(),
            };
            let current = if birth { 0 } else { slots.into() };
            let current = table.into_iter().take(current).map(assignment).collect();
            ((0..).zip(peers).map(candidate).collect(), slots, replication, current)
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn planning_any_placement_is_valid_and_stable((now, slots, replication, current) in arbitrary()) {
        let Ok(next) = plan(&now, slots, replication, &current) else {
            prop_assert!(now.iter().all(|c| c.status != NodeStatus::Active));
            return Ok(());
        };
        assert_valid(&now, &next);
        let status: BTreeMap<NodeId, NodeStatus> = now.iter().map(|c| (c.node, c.status)).collect();
        let places = status.values().filter(|status| **status == NodeStatus::Active).count();
        let want = effective_replication(replication, now.len());
        for (slot, assignment) in next.iter().enumerate() {
            let on_active = assignment.replicas.iter().filter(|node| status[node] == NodeStatus::Active).count();
            prop_assert!(on_active == assignment.replicas.len() || places < usize::from(want));
            prop_assert!(assignment.replicas.len() % 2 == 1);
            prop_assert!(assignment.replicas.len() >= usize::from(effective_replication(replication, places)));
            let hosted = current.get(slot).map_or(&[][..], |a| &a.replicas);
            let stays = |node: &NodeId| status[node] == NodeStatus::Active || hosted.contains(node);
            prop_assert!(assignment.replicas.iter().all(stays));
        }
        prop_assert_eq!(diff(&next, &plan(&now, slots, replication, &next).unwrap()), []);
        let mut shuffled = now.clone();
        shuffled.reverse();
        prop_assert_eq!(plan(&shuffled, slots, replication, &current).unwrap(), next);
    }

    #[test]
    fn diff_leads_from_one_placement_to_another((now, slots, replication, current) in arbitrary()) {
        let next = plan(&now, slots, replication, &current).unwrap_or_default();
        let mut table: Vec<Assignment> = current.clone();
        table.resize(next.len(), Assignment { replicas: Vec::new(), leader: NodeId(u64::MAX) });
        for step in diff(&current, &next) {
            let assignment = &mut table[usize::from(step.slot.0)];
            assignment.replicas.retain(|node| !step.remove.contains(node));
            assignment.replicas.extend(step.add);
            assignment.replicas.sort_unstable();
            assignment.replicas.dedup();
            assignment.leader = step.leader.unwrap_or(assignment.leader);
        }
        for (done, wanted) in table.iter().zip(&next) {
            let mut replicas = done.replicas.clone();
            replicas.sort_unstable();
            replicas.dedup();
            prop_assert_eq!((&replicas, done.leader), (&wanted.replicas, wanted.leader));
        }
    }
}
