//! Routes that stay inside zones.
//!
//! The edges of a hypercube ignore zones. With three zones that alternate, every edge connects two of them. So the peers of
//! each zone form a smaller hypercube of their own, in the order of their vertices.

use std::collections::BTreeMap;

use hcube_core::ids::Vertex;
use hcube_core::tree::CollectTree as _;

use super::Cube;

/// The zones of a hypercube. Peers without a zone count as one more zone.
///
/// Like those of [`Cube`], the methods do not panic for a vertex that does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zones {
    cube: Cube,
    /// For each vertex, the index of its zone and its vertex in the hypercube of that zone.
    places: Vec<(usize, Vertex)>,
    /// For each zone, its vertices in ascending order.
    members: Vec<Vec<Vertex>>,
}

impl Zones {
    /// Groups the vertices by the names of their zones.
    pub fn new<'a>(cube: Cube, names: impl IntoIterator<Item = (Vertex, &'a str)>) -> Self {
        let names: BTreeMap<Vertex, &str> = names.into_iter().collect_tree();
        let mut indexes = BTreeMap::new();
        let mut zones = Self { cube, places: Vec::new(), members: Vec::new() };
        for vertex in cube.vertices() {
            let index =
                *indexes.entry(names.get(&vertex).copied().unwrap_or_default()).or_insert_with(|| {
                    zones.members.push(Vec::new());
                    zones.members.len() - 1
                });
            let rank = u16::try_from(zones.members[index].len()).expect("a hypercube has fewer vertices");
            zones.places.push((index, Vertex(rank)));
            zones.members[index].push(vertex);
        }
        zones
    }

    /// The number of hops between two vertices inside their zone. `None` if their zones differ.
    #[must_use]
    pub fn distance(&self, u: Vertex, v: Vertex) -> Option<u32> {
        let (zone, u) = self.place(u)?;
        let (other, v) = self.place(v)?;
        (zone == other).then(|| self.cube.distance(u, v))
    }

    /// The neighbours of a vertex in the hypercube of its zone. The relation is symmetric.
    #[must_use]
    pub fn neighbours(&self, vertex: Vertex) -> Vec<Vertex> {
        self.mates(vertex).filter(|mate| self.distance(vertex, *mate) == Some(1)).collect()
    }

    /// The next vertex on the route from `at` to `target`. `None` if they are equal, or if the route needs a link that is down.
    ///
    /// `is_linked` returns whether `at` has a link to a vertex. The route follows the first of these rules that applies:
    ///
    /// 1. Inside the target's zone, it follows the hypercube of that zone. With a single zone, that is [`Cube::route`].
    /// 2. It takes a link into the target's zone, to the vertex that is nearest to the target.
    /// 3. It stays in its zone, towards the nearest vertex that has a folded edge into the target's zone.
    /// 4. It follows [`Cube::route`].
    ///
    /// So it crosses between zones at most once if any path along the edges does. Each rule shortens its own distance and never
    /// leads to a later rule. The routes to a target therefore form a tree, whichever links exist.
    pub fn next_hop(&self, at: Vertex, target: Vertex, is_linked: impl Fn(Vertex) -> bool) -> Option<Vertex> {
        if self.distance(at, target).is_some() {
            return self.hop_inside(at, target);
        }
        let entries = self.mates(target).filter(|mate| is_linked(*mate));
        if let Some(entry) = entries.min_by_key(|entry| self.distance(*entry, target)) {
            return Some(entry);
        }
        let is_exit = |mate: &Vertex| {
            self.cube.folded_neighbours(*mate).iter().any(|next| self.distance(*next, target).is_some())
        };
        match self.mates(at).filter(is_exit).min_by_key(|exit| self.distance(at, *exit)) {
            Some(exit) => self.hop_inside(at, exit),
            None => self.cube.next_hop(at, target),
        }
    }

    fn hop_inside(&self, at: Vertex, target: Vertex) -> Option<Vertex> {
        let (zone, from) = self.place(at)?;
        let (_, to) = self.place(target)?;
        // A route does not depend on the size of its hypercube.
        let hop = self.cube.next_hop(from, to)?;
        self.members[zone].get(usize::from(hop.0)).copied()
    }

    /// All vertices in the zone of this one, including itself.
    fn mates(&self, vertex: Vertex) -> impl Iterator<Item = Vertex> {
        self.place(vertex).into_iter().flat_map(|(zone, _)| &self.members[zone]).copied()
    }

    fn place(&self, vertex: Vertex) -> Option<(usize, Vertex)> {
        self.places.get(usize::from(vertex.0)).copied()
    }
}
