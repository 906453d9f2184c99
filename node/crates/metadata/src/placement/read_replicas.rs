//! Placement of read replicas, which follow a slot without voting.

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, Vertex};
use hcube_core::tree::CollectTree as _;

use super::{Assignment, Candidate, NodeStatus};

/// Chooses the nodes of each slot's read replicas, in ascending order. A slot gets fewer than `wanted` if there are
/// not enough active nodes.
///
/// Current read replicas stay where possible. New ones go to the nodes with the fewest read replicas, then to
/// vertices far from the slot's other replicas, so that every peer has a replica nearby. `voters`, `wanted` and
/// `current` are indexed by slot; `current` may be empty.
#[must_use]
pub fn place_read_replicas(
    candidates: &[Candidate],
    voters: &[Assignment],
    wanted: &[u8],
    current: &[Vec<NodeId>],
) -> Vec<Vec<NodeId>> {
    let mut hosts: Vec<Host> = candidates
        .iter()
        .filter(|candidate| candidate.status == NodeStatus::Active)
        .map(|candidate| Host { node: candidate.node, vertex: candidate.vertex, load: 0 })
        .collect();
    hosts.sort_unstable_by_key(|host| host.vertex);
    let number: BTreeMap<NodeId, usize> = hosts.iter().map(|host| host.node).zip(0..).collect_tree();
    let numbers = |nodes: &[NodeId]| nodes.iter().filter_map(|node| number.get(node).copied()).collect();
    // Hosts of the voters and of the read replicas, by slot.
    let mut taken: Vec<(Vec<usize>, Vec<usize>)> = (0..voters.len())
        .map(|slot| {
            if wanted[slot] == 0 {
                return (Vec::new(), Vec::new());
            }
            let voting: Vec<usize> = numbers(&voters[slot].replicas);
            let mut reading: Vec<usize> = numbers(current.get(slot).map_or(&[], Vec::as_slice));
            reading.retain(|host| !voting.contains(host));
            reading.truncate(wanted[slot].into());
            (voting, reading)
        })
        .collect();
    taken.iter().flat_map(|(_, reading)| reading).for_each(|host| hosts[*host].load += 1);
    for (slot, (voting, reading)) in taken.iter_mut().enumerate() {
        while reading.len() < usize::from(wanted[slot]) {
            let Some(host) = best(&hosts, voting, reading) else { break };
            hosts[host].load += 1;
            reading.push(host);
        }
    }
    let named = |(_, reading): (_, Vec<usize>)| {
        let mut nodes: Vec<NodeId> = reading.into_iter().map(|host| hosts[host].node).collect();
        nodes.sort_unstable();
        nodes
    };
    taken.into_iter().map(named).collect()
}

/// A node that can have read replicas.
struct Host {
    node: NodeId,
    vertex: Vertex,
    /// Number of read replicas on the node.
    load: u32,
}

/// The best host for one more read replica, or `None` if all are taken.
fn best(hosts: &[Host], voting: &[usize], reading: &[usize]) -> Option<usize> {
    let taken: Vec<usize> = voting.iter().chain(reading).copied().collect();
    let near: Vec<u16> = taken.iter().map(|host| hosts[*host].vertex.0).collect();
    let nearest = |host: usize| near.iter().map(|other| (other ^ hosts[host].vertex.0).count_ones()).min();
    let mut best: Option<(usize, Option<u32>)> = None;
    for host in 0..hosts.len() {
        let load = hosts[host].load;
        let least = best.map(|(best, _)| hosts[best].load);
        // The distance is only compared among hosts with the lowest load, so it is not computed for others.
        if least.is_some_and(|least| load > least) || taken.contains(&host) {
            continue;
        }
        let distance = nearest(host);
        if least != Some(load) || best.is_some_and(|(_, farthest)| distance > farthest) {
            best = Some((host, distance));
        }
    }
    best.map(|(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::plan;

    fn cube(peers: u16) -> Vec<Candidate> {
        let candidate = |vertex: u16| Candidate {
            node: NodeId(u64::from(vertex) + 1),
            vertex: Vertex(vertex),
            zone: String::new(),
            status: NodeStatus::Active,
        };
        (0..peers).map(candidate).collect()
    }

    #[test]
    fn read_replicas_are_balanced_and_never_on_voters() {
        let candidates = cube(8);
        let voters = plan(&candidates, 16, 3, &[]).unwrap();
        let all = place_read_replicas(&candidates, &voters, &[2; 16], &[]);
        let mut load = BTreeMap::new();
        for (slot, hosted) in all.iter().enumerate() {
            assert_eq!(hosted.len(), 2);
            assert!(hosted.iter().all(|node| !voters[slot].replicas.contains(node)));
            hosted.iter().for_each(|node| *load.entry(*node).or_insert(0) += 1);
        }
        let (low, high) = (load.values().min().unwrap(), load.values().max().unwrap());
        assert!(high - low <= 2, "{load:?}");
        assert_eq!(
            place_read_replicas(&candidates, &voters, &[2; 16], &all),
            all,
            "a valid placement changes nothing"
        );
    }

    #[test]
    fn read_replicas_are_limited_by_the_active_nodes() {
        let mut candidates = cube(5);
        let voters = plan(&candidates, 4, 3, &[]).unwrap();
        let all = place_read_replicas(&candidates, &voters, &[9, 0, 1, 0], &[]);
        assert_eq!([all[0].len(), all[1].len(), all[2].len()], [2, 0, 1]);
        candidates[4].status = NodeStatus::Draining;
        let moved = place_read_replicas(&candidates, &voters, &[9, 0, 1, 0], &all);
        assert!(moved.iter().flatten().all(|node| *node != candidates[4].node));
    }
}
