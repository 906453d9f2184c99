//! The link topology: which peers a node connects to.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::NodeId;
use hcube_metadata::cube::Zones;
use hcube_metadata::{Meta, Placement};

/// The peers that a node has links to, with their addresses.
///
/// These are:
///
/// - peers with a replica of the same slot, because leaders replicate directly to followers,
/// - the voters of the metadata shard, which every peer follows,
/// - the node's neighbours in the hypercube and in the smaller one of its zone, which forward requests.
///
/// Replicas that are being removed still count. The relation is symmetric. Removed nodes and nodes with a lost disk
/// have no links.
pub fn linked_peers(meta: &Meta, node: NodeId) -> BTreeMap<NodeId, String> {
    let Some(own) = meta.members.get(&node) else { return BTreeMap::new() };
    let Placement { voters, leaving, .. } = &meta.metadata;
    let voters: BTreeSet<NodeId> = voters.iter().chain(leaving).map(|replica| replica.node).collect();
    let followers = meta.members.keys().copied().filter(|_| voters.contains(&node));
    let mates = meta
        .placement
        .iter()
        .filter(|placement| placement.replica_on(node).is_some())
        .flat_map(|placement| placement.all().map(|replica| replica.node));
    let mut neighbours = meta.cube().folded_neighbours(own.vertex);
    if meta.members.values().any(|member| member.zone != own.zone) {
        let names = meta.members.values().map(|member| (member.vertex, member.zone.as_str()));
        neighbours.extend(Zones::new(meta.cube(), names).neighbours(own.vertex));
    }
    let neighbours = neighbours.into_iter().filter_map(|vertex| Some(meta.member_at(vertex)?.node));
    let peers: BTreeSet<NodeId> =
        voters.iter().copied().chain(followers).chain(mates).chain(neighbours).collect();
    let others = peers.into_iter().filter(|peer| *peer != node && !meta.is_lost(*peer));
    let addresses = others.filter_map(|peer| meta.members.get(&peer));
    addresses.map(|member| (member.node, member.peer_address.clone())).collect()
}

/// Whether two nodes are known to be in different zones.
pub(super) fn crosses_zones(meta: &Meta, one: NodeId, other: NodeId) -> bool {
    let zone = |node| meta.members.get(&node).map(|member| &member.zone).filter(|zone| !zone.is_empty());
    zone(one).zip(zone(other)).is_some_and(|(one, other)| one != other)
}

#[cfg(test)]
pub(super) mod tests {
    use hcube_core::ids::{ClusterId, Incarnation, ReplicaId, Vertex};
    use hcube_core::meta::Founder;
    use hcube_metadata::{Member, Replica, genesis};

    use super::*;

    /// A hypercube of nodes 1 to `peers` at vertices from 0, with incarnations from 100.
    pub(in crate::peer::links) fn meta(peers: u16, slots: u16) -> Meta {
        let founder = |vertex: u16| Founder {
            incarnation: Incarnation(100 + u128::from(vertex)),
            vertex: Vertex(vertex),
            zone: String::new(),
            peer_address: format!("10.0.0.{vertex}:8100"),
            client_address: format!("10.0.0.{vertex}:8000"),
        };
        genesis(ClusterId(1), (0..peers).map(founder).collect(), slots, 3).unwrap()
    }

    #[test]
    fn peers_of_a_small_hypercube_are_fully_connected() {
        let links = linked_peers(&meta(5, 8), NodeId(2));
        assert_eq!(links.keys().map(|node| node.0).collect::<Vec<_>>(), [1, 3, 4, 5]);
        assert_eq!(links[&NodeId(4)], "10.0.0.3:8100");
    }

    #[test]
    fn links_of_a_large_hypercube_are_few_and_symmetric() {
        let meta = meta(100, 64);
        let all: BTreeMap<NodeId, _> =
            meta.members.keys().map(|node| (*node, linked_peers(&meta, *node))).collect();
        let voters: Vec<NodeId> = meta.metadata.voters.iter().map(|voter| voter.node).collect();
        for (node, peers) in &all {
            assert!(voters.contains(node) || peers.len() < 30, "{node} has {} links", peers.len());
            assert!(!peers.contains_key(node));
            let vertex = meta.members[node].vertex;
            for neighbour in meta.cube().folded_neighbours(vertex) {
                assert!(peers.contains_key(&meta.member_at(neighbour).unwrap().node));
            }
            assert!(peers.keys().all(|peer| all[peer].contains_key(node)), "links of {node} are symmetric");
        }
    }

    #[test]
    fn the_peers_of_a_zone_have_links_among_each_other() {
        let mut meta = meta(60, 8);
        for member in meta.members.values_mut() {
            member.zone = format!("zone-{}", member.vertex.0 % 3);
        }
        // The vertices 57 and 54 are the last two of their zone, and share no edge.
        assert!(linked_peers(&meta, NodeId(58)).contains_key(&NodeId(55)));
        assert!(
            !crosses_zones(&meta, NodeId(58), NodeId(55)) && crosses_zones(&meta, NodeId(58), NodeId(57))
        );
        for node in meta.members.keys() {
            assert!(
                linked_peers(&meta, *node).keys().all(|peer| linked_peers(&meta, *peer).contains_key(node))
            );
        }
    }

    #[test]
    fn a_node_that_is_not_a_member_has_no_links() {
        assert!(linked_peers(&meta(3, 8), NodeId(9)).is_empty());
    }

    #[test]
    fn leaving_replicas_keep_their_links_and_lost_disks_do_not() {
        let mut meta = meta(40, 16);
        let own = NodeId(40);
        let near = linked_peers(&meta, own);
        let far = |node: &&NodeId| **node != own && !near.contains_key(*node);
        let other = *meta.members.keys().find(far).unwrap();
        let replica = |node| Replica { id: ReplicaId(9000 + node), node: NodeId(node) };
        meta.placement[3].learners.push(replica(own.0));
        meta.placement[3].leaving.push(replica(other.0));
        assert!(
            linked_peers(&meta, own).contains_key(&other) && linked_peers(&meta, other).contains_key(&own)
        );

        let third = NodeId(39);
        let before = linked_peers(&meta, third);
        meta.metadata.leaving.push(replica(own.0));
        assert!(
            linked_peers(&meta, third).contains_key(&own),
            "a leaving voter may still lead the metadata shard"
        );
        assert_eq!(linked_peers(&meta, own).len(), 39);
        meta.metadata.leaving.clear();
        assert_eq!(linked_peers(&meta, third), before);

        let lost = meta.members.remove(&other).unwrap();
        meta.members.insert(NodeId(41), Member { node: NodeId(41), ..lost.clone() });
        meta.lost.insert(other, lost);
        assert!(!linked_peers(&meta, own).contains_key(&other) && linked_peers(&meta, other).is_empty());
    }
}
