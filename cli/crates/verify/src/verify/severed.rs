//! Network severed links between peers. Pure; the proxies apply them.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::Vertex;

/// Effect of a severed link on connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeveredLink {
    /// Connections stay open, but transfer no data.
    Stalled,
    /// Connections are closed, and new ones are rejected.
    Closed,
}

/// Severs by sender and receiver.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SeveredLinks {
    severed: BTreeMap<(Vertex, Vertex), SeveredLink>,
}

impl SeveredLinks {
    /// Severs the direction from one peer to another.
    pub fn one_way(from: Vertex, to: Vertex, sever: SeveredLink) -> Self {
        Self { severed: BTreeMap::from([((from, to), sever)]) }
    }

    /// Severs both directions between two groups of peers.
    pub fn between(a: &BTreeSet<Vertex>, b: &BTreeSet<Vertex>, sever: SeveredLink) -> Self {
        let pairs = a.iter().flat_map(|a| b.iter().map(move |b| (*a, *b)));
        let both = pairs.filter(|(a, b)| a != b).flat_map(|(a, b)| [((a, b), sever), ((b, a), sever)]);
        Self { severed: both.collect() }
    }

    pub fn of(&self, from: Vertex, to: Vertex) -> Option<SeveredLink> {
        self.severed.get(&(from, to)).copied()
    }

    /// Whether data is transferred.
    pub fn passes(&self, from: Vertex, to: Vertex) -> bool {
        self.of(from, to).is_none()
    }

    /// Whether a connection between the two peers may exist.
    pub fn allows(&self, dialer: Vertex, listener: Vertex) -> bool {
        self.of(dialer, listener) != Some(SeveredLink::Closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Vertex = Vertex(0);
    const B: Vertex = Vertex(1);
    const C: Vertex = Vertex(2);

    #[test]
    fn a_severed_direction_does_not_affect_the_other() {
        let severed = SeveredLinks::one_way(A, B, SeveredLink::Closed);
        assert!(!severed.passes(A, B) && severed.passes(B, A));
        // The connection from B to A stays open, but transfers nothing from A to B.
        assert!(!severed.allows(A, B) && severed.allows(B, A));
    }

    #[test]
    fn peers_within_a_group_stay_connected() {
        let severed =
            SeveredLinks::between(&BTreeSet::from([A]), &BTreeSet::from([A, B, C]), SeveredLink::Stalled);
        for other in [B, C] {
            assert!(!severed.passes(A, other) && !severed.passes(other, A));
            assert!(severed.allows(A, other), "a stalled connection may stay");
        }
        assert!(severed.passes(B, C) && severed.passes(C, B) && severed.passes(A, A));
    }

    #[test]
    fn nothing_is_severed_by_default() {
        assert!(SeveredLinks::default().passes(A, B) && SeveredLinks::default().allows(A, B));
    }
}
