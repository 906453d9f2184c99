//! Arithmetic of the incomplete hypercube: labels, edges, routes and home vertices.
//!
//! N peers have the vertices `0..N` in `D = ceil(log2 N)` dimensions. Two peers share an edge if their vertex numbers
//! differ in one bit. If N is not a power of two, some neighbours do not exist; [folded
//! edges](Cube::folded_neighbours) replace them. This module does not consider whether a peer is reachable.

mod detour;
mod edges;
mod zones;

use std::num::ParseIntError;

use hcube_core::ids::Vertex;
use hcube_core::limits;

pub use zones::Zones;

/// The shape of a hypercube, which depends only on its number of peers.
///
/// Methods that take a vertex expect one that exists, see [`Cube::contains`]. For other vertices the result is
/// meaningless, but the methods do not panic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cube {
    peers: u16,
}

/// Error returned for an unsupported number of peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unsupported number of peers: {peers} (must be 1 to {})", limits::PEERS_MAX)]
pub struct CubeError {
    /// The requested number of peers.
    pub peers: u16,
}

/// Error returned if a text is not the label of a vertex.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VertexLabelError {
    /// The label does not have exactly one binary digit per dimension.
    #[error("invalid label {label:?}: labels have {digits} binary digits, from {first} to {last}")]
    Form {
        /// The given text, truncated to 32 characters.
        label: String,
        /// Number of digits in a label of this hypercube.
        digits: usize,
        /// Label of the lowest vertex.
        first: String,
        /// Label of the highest vertex.
        last: String,
    },
    /// The label is well formed, but no peer has it.
    #[error("no peer has label {label:?}: the hypercube has {peers} peers, and the highest label is {last}")]
    Absent {
        /// The given text.
        label: String,
        /// Number of peers.
        peers: u16,
        /// Label of the highest vertex.
        last: String,
    },
}

impl Cube {
    /// Creates a hypercube of 1 to [`limits::PEERS_MAX`] peers.
    pub fn new(peers: u16) -> Result<Self, CubeError> {
        if (1..=limits::PEERS_MAX).contains(&peers) { Ok(Self { peers }) } else { Err(CubeError { peers }) }
    }

    /// Number of peers, N.
    #[must_use]
    pub fn peers(self) -> u16 {
        self.peers
    }

    /// Number of dimensions, `D = ceil(log2 N)`. 0 for a single peer.
    #[must_use]
    pub fn dimension(self) -> u32 {
        u16::BITS - (self.peers - 1).leading_zeros()
    }

    /// Whether the vertex exists.
    #[must_use]
    pub fn contains(self, vertex: Vertex) -> bool {
        vertex.0 < self.peers
    }

    /// All vertices in ascending order.
    pub fn vertices(self) -> impl Iterator<Item = Vertex> {
        (0..self.peers).map(Vertex)
    }

    /// The vertex number in binary, with one digit per dimension. A single peer has the label `0`.
    #[must_use]
    pub fn label(self, vertex: Vertex) -> String {
        format!("{:0width$b}", vertex.0, width = self.label_digits())
    }

    /// Parses a label as written by [`Cube::label`].
    pub fn parse_label(self, label: &str) -> Result<Vertex, VertexLabelError> {
        let digits = self.label_digits();
        let last = || self.label(Vertex(self.peers - 1));
        let binary = label.len() == digits && label.bytes().all(|b| matches!(b, b'0' | b'1'));
        let parsed: Option<Result<u16, ParseIntError>> = binary.then(|| u16::from_str_radix(label, 2));
        match parsed {
            Some(Ok(number)) if self.contains(Vertex(number)) => Ok(Vertex(number)),
            Some(Ok(_)) => {
                Err(VertexLabelError::Absent { label: label.to_owned(), peers: self.peers, last: last() })
            }
            _ => Err(VertexLabelError::Form {
                // The label may come from a request and be very long.
                label: label.chars().take(32).collect(),
                digits,
                first: self.label(Vertex(0)),
                last: last(),
            }),
        }
    }

    /// Finds the vertex that a user names: by its label, by its number, or by a label from a time when the hypercube had
    /// another size. A number has no leading zeros.
    #[must_use]
    pub fn find(self, text: &str) -> Option<Vertex> {
        let is_number =
            text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
        let number =
            || text.parse().ok().filter(|_| is_number).map(Vertex).filter(|vertex| self.contains(*vertex));
        let is_label = text.bytes().all(|byte| matches!(byte, b'0' | b'1'));
        let label = || u16::from_str_radix(text, 2).ok().filter(|_| is_label).map(Vertex);
        self.parse_label(text)
            .ok()
            .or_else(number)
            .or_else(|| label().filter(|vertex| self.contains(*vertex)))
    }

    /// Number of hops between two vertices: the number of bits in which they differ.
    #[must_use]
    pub fn distance(self, u: Vertex, v: Vertex) -> u32 {
        (u.0 ^ v.0).count_ones()
    }

    /// The shortest path from `s` to `t`, including both.
    ///
    /// It first clears bits from the highest to the lowest, which reaches `s & t`, then sets bits from the lowest to
    /// the highest. All vertices on the path are therefore below `s` or at most `t`, so they exist for every N.
    ///
    /// The routes from all vertices to `t` form a tree, in which each vertex has at most D children.
    #[must_use]
    pub fn route(self, s: Vertex, t: Vertex) -> Vec<Vertex> {
        std::iter::successors(Some(s), |at| self.next_hop(*at, t)).collect()
    }

    /// The next vertex on the [route](Cube::route) from `s` to `t`, or `None` if they are equal.
    #[must_use]
    pub fn next_hop(self, s: Vertex, t: Vertex) -> Option<Vertex> {
        let clear = s.0 & !t.0;
        let set = t.0 & !s.0;
        match (clear, set) {
            (0, 0) => None,
            (0, _) => Some(Vertex(s.0 ^ lowest_bit(set))),
            _ => Some(Vertex(s.0 ^ highest_bit(clear))),
        }
    }

    /// The home vertex of a hash, by linear hashing (Litwin 1980).
    ///
    /// The vertex is given by the low D bits of the hash. If that vertex does not exist, the highest bit is cleared.
    /// When vertex N joins, keys move only to it, and only from its parent: N without its highest bit. When it
    /// leaves, the same keys move back.
    #[must_use]
    pub fn home(self, hash: u64) -> Vertex {
        let low = hash & ((1 << self.dimension()) - 1);
        let low = u16::try_from(low).expect("a hypercube has at most 10 dimensions");
        Vertex(self.fold(low))
    }

    /// Replaces a missing vertex by its parent, which is the same number without its highest bit.
    fn fold(self, number: u16) -> u16 {
        if number < self.peers { number } else { number ^ self.top_bit() }
    }

    /// The bit of the highest dimension. 0 for a single peer.
    fn top_bit(self) -> u16 {
        highest_bit(self.peers - 1)
    }

    fn label_digits(self) -> usize {
        self.dimension().max(1) as usize
    }
}

/// The lowest set bit. 0 for 0.
fn lowest_bit(number: u16) -> u16 {
    number & number.wrapping_neg()
}

/// The highest set bit. 0 for 0.
fn highest_bit(number: u16) -> u16 {
    number.checked_ilog2().map_or(0, |bit| 1 << bit)
}
