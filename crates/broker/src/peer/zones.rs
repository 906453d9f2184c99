//! Routing with zones: reads go to a replica in the zone of this peer, and requests leave a zone at most once.

use hcube_core::cube::Zones;
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_core::meta::Meta;

use super::Peer;

/// The zones of the members in one epoch of the metadata.
#[derive(Debug)]
pub(super) struct ZoneRoutes {
    epoch: u64,
    zones: Zones,
    /// The node at each vertex.
    nodes: Vec<NodeId>,
    /// Whether all peers use [`Zones::next_hop`]. Together with the routes of older peers, it can form loops.
    is_used_by_all: bool,
}

impl ZoneRoutes {
    /// `None` with a single zone.
    fn new(meta: &Meta) -> Option<Self> {
        let mut names = meta.members.values().map(|member| &member.zone);
        let first = names.next()?;
        if names.all(|name| name == first) {
            return None;
        }
        let mut members: Vec<_> = meta.members.values().collect();
        members.sort_unstable_by_key(|member| member.vertex);
        Some(Self {
            epoch: meta.epoch,
            zones: Zones::new(
                meta.cube(),
                members.iter().map(|member| (member.vertex, member.zone.as_str())),
            ),
            nodes: members.iter().map(|member| member.node).collect(),
            is_used_by_all: meta.feature_level >= feature::ZONES,
        })
    }
}

impl Peer {
    /// Follows changes of the members, once per tick.
    pub(super) fn update_zones(&mut self) {
        if self.zones.as_ref().is_some_and(|routes| routes.epoch == self.meta.epoch) {
            return;
        }
        let new = ZoneRoutes::new(&self.meta);
        let old = std::mem::replace(&mut self.zones, new);
        let has_changed = match (&old, &self.zones) {
            (Some(old), Some(new)) => old.zones != new.zones || old.is_used_by_all != new.is_used_by_all,
            (old, new) => old.is_some() || new.is_some(),
        };
        if has_changed {
            // While peers had different routes, polls may have begun to wait for each other in a cycle.
            self.separate_polls();
        }
    }

    /// The next vertex on the route to another one. These routes form a tree for each target.
    pub(super) fn tree_hop(&self, to: Vertex) -> Option<Vertex> {
        let along_edges = || self.meta.cube().next_hop(self.vertex, to);
        let Some(routes) = &self.zones else { return along_edges() };
        let is_linked = |vertex: Vertex| {
            routes.nodes.get(usize::from(vertex.0)).is_some_and(|node| self.links.contains_key(node))
        };
        if routes.is_used_by_all {
            routes.zones.next_hop(self.vertex, to, is_linked)
        } else if routes.zones.distance(self.vertex, to).is_some() && is_linked(to) {
            // The last hop of a route cannot be part of a loop.
            Some(to)
        } else {
            along_edges()
        }
    }

    /// The nearest other replica in the zone of this peer, unless the first link on the way is down.
    pub(super) fn reader_in_zone(&self, shard: ShardId) -> Option<NodeId> {
        let zones = &self.zones.as_ref()?.zones;
        let candidate = |node: NodeId| {
            let member = self.meta.members.get(&node).filter(|member| !member.zone.is_empty())?;
            let distance = zones.distance(self.vertex, member.vertex)?;
            let via = self.meta.member_at(self.tree_hop(member.vertex)?)?.node;
            (self.links.contains_key(&via) || self.links.contains_key(&node)).then_some((distance, node))
        };
        let replicas = self.meta.placement_of(shard)?.replicas();
        replicas.filter_map(|replica| candidate(replica.node)).min().map(|(_, node)| node)
    }
}
