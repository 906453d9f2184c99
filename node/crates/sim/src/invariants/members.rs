//! A node id is permanently bound to one disk, and a disk to one node id. The member list has the addresses of that
//! disk.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{Incarnation, NodeId, Vertex};
use hcube_metadata::Meta;

use super::check;

/// All observed members.
#[derive(Default)]
pub(crate) struct MemberIds {
    disks: BTreeMap<NodeId, Incarnation>,
    nodes: BTreeMap<Incarnation, NodeId>,
    places: BTreeSet<(Incarnation, Vertex)>,
}

impl MemberIds {
    pub fn observe(&mut self, meta: &Meta) {
        let members = meta.members.values().chain(meta.lost.values());
        self.places.extend(members.clone().map(|member| (member.incarnation, member.vertex)));
        let bonds = members.map(|member| (member.node, member.incarnation));
        for member in meta.members.values() {
            for (purpose, address) in [("peer", &member.peer_address), ("client", &member.client_address)] {
                let ours = address.starts_with(&format!("{purpose}-{}:", member.incarnation));
                check!("an address belongs to the disk of its member", ours, "{member:?}");
            }
        }
        for (node, disk) in bonds.chain(meta.retired.iter().map(|(disk, node)| (*node, *disk))) {
            let (first, other) =
                (*self.disks.entry(node).or_insert(disk), *self.nodes.entry(disk).or_insert(node));
            check!(
                "a node id belongs to one disk",
                first == disk && other == node,
                "node {node} is disk {disk} and was {first}; that disk was node {other}"
            );
        }
    }

    /// The disk to which a node id is bound.
    pub fn disk(&self, node: NodeId) -> Option<Incarnation> {
        self.disks.get(&node).copied()
    }

    /// All disks that were ever at a vertex.
    pub fn at(&self, vertex: Vertex) -> Vec<Incarnation> {
        let there = self.places.iter().filter(|(_, place)| *place == vertex);
        there.map(|(disk, _)| *disk).collect()
    }
}
