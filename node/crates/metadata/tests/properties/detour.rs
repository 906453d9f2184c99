//! Tests of detours around dead vertices and broken links.
//!
//! An adversary decides whether a vertex is dead when it is first tried. A walk depends only on the faults that it
//! has met, so branching at each first try covers all sets of faults.

use hcube_core::ids::Vertex;
use hcube_metadata::cube::Cube;
use proptest::prelude::*;

/// The faults chosen so far.
struct Adversary {
    cube: Cube,
    may_sever: bool,
    dead: Vec<Vertex>,
    is_severed: Vec<(Vertex, Vertex)>,
    longest: usize,
}

fn link(u: Vertex, v: Vertex) -> (Vertex, Vertex) {
    (u.min(v), u.max(v))
}

impl Adversary {
    fn new(cube: Cube, may_sever: bool) -> Self {
        Self { cube, may_sever, dead: Vec::new(), is_severed: Vec::new(), longest: 0 }
    }

    /// Explores all next steps with up to `left` more faults.
    fn walk(&mut self, walk: &mut Vec<Vertex>, target: Vertex, left: u32) {
        let at = walk[walk.len() - 1];
        if at == target {
            self.longest = self.longest.max(walk.len() - 1);
            return;
        }
        assert!(walk.len() < 2 * usize::from(self.cube.peers()), "lost on {walk:?}, dead {:?}", self.dead);
        let usable = |next| !self.dead.contains(&next) && !self.is_severed.contains(&link(at, next));
        let next = self.cube.detour(at, target, walk, usable).unwrap_or_else(|| {
            panic!("stuck after {walk:?}, dead {:?}, cut {:?}", self.dead, self.is_severed);
        });
        let known = walk.contains(&next);
        walk.push(next);
        self.walk(walk, target, left);
        walk.pop();
        if left > 0 && !known {
            if next != target {
                self.dead.push(next);
                self.walk(walk, target, left - 1);
                self.dead.pop();
            }
            if self.may_sever {
                self.is_severed.push(link(at, next));
                self.walk(walk, target, left - 1);
                self.is_severed.pop();
            }
        }
    }
}

/// The longest walk between any two vertices with fewer than `floor(log2 N)` faults.
fn longest_walk(n: u16, may_sever: bool) -> usize {
    let cube = Cube::new(n).unwrap();
    let mut adversary = Adversary::new(cube, may_sever);
    for s in cube.vertices() {
        for t in cube.vertices() {
            adversary.walk(&mut vec![s], t, n.ilog2().saturating_sub(1));
        }
    }
    adversary.longest
}

#[test]
fn detours_around_dead_vertices_have_at_most_three_hops_per_dimension() {
    let longest: Vec<usize> = (1..=17).map(|n| longest_walk(n, false)).collect();
    assert_eq!(longest, [0, 1, 1, 2, 2, 3, 3, 5, 7, 6, 6, 5, 5, 5, 6, 8, 8]);
    for (n, longest) in (1..=17).zip(longest) {
        assert!(longest <= 3 * Cube::new(n).unwrap().dimension() as usize);
    }
}

#[test]
fn detours_around_broken_links_arrive_within_the_ttl() {
    for n in 1..=15 {
        assert!(longest_walk(n, true) <= Cube::new(n).unwrap().ttl() as usize, "{n}");
    }
}

#[test]
fn a_detour_without_faults_is_a_shortest_path() {
    for n in 1..=64 {
        let cube = Cube::new(n).unwrap();
        for (s, t) in cube.vertices().flat_map(|s| cube.vertices().map(move |t| (s, t))) {
            let mut walk = vec![s];
            while walk[walk.len() - 1] != t {
                let at = walk[walk.len() - 1];
                walk.push(cube.detour(at, t, &walk, |_| true).unwrap());
            }
            assert!(walk.len() < 2 + cube.distance(s, t) as usize, "{n} {walk:?}");
        }
    }
}

#[test]
fn a_walk_backtracks_and_ends_at_its_source() {
    let cube = Cube::new(8).unwrap();
    let (v0, v1, v3) = (Vertex(0), Vertex(1), Vertex(3));
    assert_eq!(cube.detour(v3, Vertex(7), &[v0, v1, v3], |next| next == v1), Some(v1));
    assert_eq!(cube.detour(v1, Vertex(7), &[v0, v1, v3, v1], |next| next == v0), Some(v0));
    assert_eq!(cube.detour(v0, Vertex(7), &[v0, v1, v3, v1, v0], |_| false), None);
    assert_eq!(cube.detour(v1, Vertex(7), &[v0, v1], |_| false), None, "the link back is broken too");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn detours_in_large_hypercubes_arrive_within_the_ttl(
        n in 18..=1024_u16, s in any::<u16>(), t in any::<u16>(), near_source in any::<bool>(),
        picks in proptest::collection::vec((any::<u16>(), any::<bool>()), 9),
    ) {
        let cube = Cube::new(n).unwrap();
        let (s, t) = (Vertex(s % n), Vertex(t % n));
        let mut walk = vec![s];
        let mut near = cube.folded_neighbours(if near_source { s } else { t });
        near.retain(|v| *v != s && *v != t);
        // Faults near the source or the target are the worst case. Every other one is two hops away.
        let dead: Vec<Vertex> = picks.iter().take(n.ilog2() as usize - 1).map(|(pick, far)| {
            let close = near[usize::from(*pick) % near.len()];
            if *far { cube.folded_neighbours(close)[0] } else { close }
        }).filter(|v| *v != s && *v != t).collect();
        while walk[walk.len() - 1] != t {
            prop_assert!(walk.len() <= cube.ttl() as usize, "{:?} dead {:?}", walk, dead);
            let at = walk[walk.len() - 1];
            walk.push(cube.detour(at, t, &walk, |next| !dead.contains(&next)).unwrap());
        }
    }
}
