//! Routing around dead peers and broken links.

use hcube_core::ids::Vertex;

use super::Cube;

impl Cube {
    /// The next hop from `at` to `target` when the direct route fails, or `None` if every path was tried.
    ///
    /// `walk` lists all visited vertices in order, from the source to `at`, including repetitions. It travels with
    /// the message. `usable` returns whether the link from `at` to a vertex works.
    ///
    /// The search is depth-first. It takes an unvisited folded neighbour, preferring the lowest distance to the
    /// target, then the fewest links to visited vertices, then the lowest number. Links to visited vertices are
    /// avoided because they tend to lead to the same dead vertices. Without an unvisited neighbour, the message
    /// returns to the vertex from which `at` was first reached.
    ///
    /// If a path exists and links work in both directions, the message arrives after fewer than `2 N` hops. A path
    /// always exists if fewer than `floor(log2 N)` vertices or links have failed. [`Cube::ttl`] has a tighter bound.
    pub fn detour(
        self,
        at: Vertex,
        target: Vertex,
        walk: &[Vertex],
        usable: impl Fn(Vertex) -> bool,
    ) -> Option<Vertex> {
        let visited_links = |v| self.folded_neighbours(v).iter().filter(|link| walk.contains(link)).count();
        let onward = self
            .folded_neighbours(at)
            .into_iter()
            .filter(|next| !walk.contains(next) && usable(*next))
            .min_by_key(|next| (self.distance(*next, target), visited_links(*next), *next));
        let came_from = || match walk.iter().position(|visited| *visited == at) {
            Some(first) => first.checked_sub(1).map(|before| walk[before]),
            None => walk.last().copied(),
        };
        onward.or_else(|| came_from().filter(|back| usable(*back)))
    }

    /// Maximum number of hops of a message on a detour: `4 D`, at least 1.
    ///
    /// Measured for all pairs of vertices and every N up to 64, with fewer than `floor(log2 N)` faults (the tests
    /// repeat it up to N = 17):
    ///
    /// - Dead vertices only: at most `3 D` hops (5 at N = 8, 8 at 16, 13 at 32, 18 at 64). `2 D` is not enough at 32.
    /// - Dead vertices and broken links: at most `4 D` hops (7, 10, 16 and 22).
    ///
    /// Above 64 peers, only random dead vertices near the source or the target were tested.
    #[must_use]
    pub fn ttl(self) -> u32 {
        (4 * self.dimension()).max(1)
    }
}
