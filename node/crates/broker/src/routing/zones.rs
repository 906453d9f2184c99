//! Routing with zones: reads go to a replica in the zone of this peer, and requests leave a zone at most once.

use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_metadata::Meta;
use hcube_metadata::cube::Zones;

use crate::kernel::context::Context;

/// The zones of the members in one epoch of the metadata.
#[derive(Debug)]
pub(crate) struct ZoneRoutes {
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

#[derive(Debug, Default)]
pub(crate) struct TreeRoutes {
    /// `None` with a single zone.
    zones: Option<ZoneRoutes>,
}

impl TreeRoutes {
    /// Follows changes of the members, once per tick. Returns whether the routes have changed.
    pub fn update_zones(&mut self, cx: &mut Context<'_>) -> bool {
        if self.zones.as_ref().is_some_and(|routes| routes.epoch == cx.env.meta.epoch) {
            return false;
        }
        let new = ZoneRoutes::new(&cx.env.meta);
        let old = std::mem::replace(&mut self.zones, new);
        match (&old, &self.zones) {
            (Some(old), Some(new)) => old.zones != new.zones || old.is_used_by_all != new.is_used_by_all,
            (old, new) => old.is_some() || new.is_some(),
        }
    }

    /// The next vertex on the route to another one. These routes form a tree for each target.
    pub fn tree_hop(&self, cx: &Context<'_>, to: Vertex) -> Option<Vertex> {
        let along_edges = || cx.env.meta.cube().next_hop(cx.env.vertex, to);
        let Some(routes) = &self.zones else { return along_edges() };
        let is_linked = |vertex: Vertex| {
            routes.nodes.get(usize::from(vertex.0)).is_some_and(|node| cx.env.links.contains_key(node))
        };
        if routes.is_used_by_all {
            routes.zones.next_hop(cx.env.vertex, to, is_linked)
        } else if routes.zones.distance(cx.env.vertex, to).is_some() && is_linked(to) {
            // The last hop of a route cannot be part of a loop.
            Some(to)
        } else {
            along_edges()
        }
    }

    /// The nearest other replica in the zone of this peer, unless the first link on the way is down.
    pub fn reader_in_zone(&self, cx: &Context<'_>, shard: ShardId) -> Option<NodeId> {
        let zones = &self.zones.as_ref()?.zones;
        let candidate = |node: NodeId| {
            let member = cx.env.meta.members.get(&node).filter(|member| !member.zone.is_empty())?;
            let distance = zones.distance(cx.env.vertex, member.vertex)?;
            let via = cx.env.meta.member_at(self.tree_hop(cx, member.vertex)?)?.node;
            (cx.env.links.contains_key(&via) || cx.env.links.contains_key(&node)).then_some((distance, node))
        };
        let replicas =
            cx.env.meta.placement_of(shard)?.replicas().filter(|replica| !cx.env.vitals.is_ill(replica.node));
        replicas.filter_map(|replica| candidate(replica.node)).min().map(|(_, node)| node)
    }
}
