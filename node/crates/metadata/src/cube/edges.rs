//! Plain and folded edges of the incomplete hypercube.

use hcube_core::ids::Vertex;

use super::Cube;

impl Cube {
    /// The existing vertices that differ from `vertex` in one bit, in ascending dimension.
    pub fn neighbours(self, vertex: Vertex) -> impl Iterator<Item = Vertex> {
        (0..self.dimension()).map(move |bit| Vertex(vertex.0 ^ (1 << bit))).filter(move |v| self.contains(*v))
    }

    /// All plain edges as (higher vertex, lower vertex), sorted by the higher vertex, then by dimension.
    pub fn edges(self) -> impl Iterator<Item = (Vertex, Vertex)> {
        self.vertices().flat_map(move |u| self.neighbours(u).filter(move |v| *v < u).map(move |v| (u, v)))
    }

    /// The vertices linked to `vertex` by plain or folded edges, in ascending order. The relation is symmetric.
    ///
    /// A missing vertex is represented by its parent, which is the same number without its highest bit. The parent
    /// therefore has its own edges and those of its missing child. An edge to a missing vertex leads to that vertex's
    /// parent.
    ///
    /// Every vertex has at least `floor(log2 N)` links, and at most `2 (D - 1)` for N > 4. The rest stays connected
    /// if fewer than `floor(log2 N)` vertices are dead.
    #[must_use]
    pub fn folded_neighbours(self, vertex: Vertex) -> Vec<Vertex> {
        let child = vertex.0 | self.top_bit();
        let represented = (child != vertex.0 && child >= self.peers).then_some(child);
        let mut linked: Vec<Vertex> = std::iter::once(vertex.0)
            .chain(represented)
            .flat_map(|number| (0..self.dimension()).map(move |bit| Vertex(self.fold(number ^ (1 << bit)))))
            .filter(|other| *other != vertex)
            .collect();
        linked.sort_unstable();
        linked.dedup();
        linked
    }
}
