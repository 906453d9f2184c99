//! Tests of hypercube arithmetic: exhaustive for small N, random for large N.

use std::collections::{BTreeSet, VecDeque};

use hcube_core::ids::Vertex;
use hcube_core::limits::PEERS_MAX;
use hcube_metadata::cube::{Cube, CubeError, VertexLabelError};
use proptest::prelude::*;

fn cube(peers: u16) -> Cube {
    Cube::new(peers).unwrap()
}

/// A hypercube of any size and two of its vertices.
fn cube_and_pair() -> impl Strategy<Value = (Cube, Vertex, Vertex)> {
    let pair = |n: u16| (Just(cube(n)), (0..n).prop_map(Vertex), (0..n).prop_map(Vertex));
    (1..=PEERS_MAX).prop_flat_map(pair)
}

#[test]
fn the_number_of_peers_is_limited() {
    assert_eq!(Cube::new(0), Err(CubeError { peers: 0 }));
    assert!(Cube::new(PEERS_MAX).is_ok() && Cube::new(PEERS_MAX + 1).is_err());
}

#[test]
fn dimension_is_the_rounded_up_logarithm() {
    for n in 1..=PEERS_MAX {
        let dimension = cube(n).dimension();
        assert!(u32::from(n) <= 1 << dimension, "{n}");
        assert!(dimension == 0 || u32::from(n) > 1 << (dimension - 1), "{n}");
    }
}

#[test]
fn labels_read_back_for_every_vertex_of_every_size() {
    for n in [1, 2, 3, 5, 8, 9, 64, 100, PEERS_MAX] {
        for v in cube(n).vertices() {
            let label = cube(n).label(v);
            assert_eq!(label.len(), cube(n).dimension().max(1) as usize);
            assert_eq!(cube(n).parse_label(&label), Ok(v));
        }
    }
}

#[test]
fn label_errors_contain_the_valid_range() {
    let (label, first, last) = ("10".to_owned(), "000".to_owned(), "101".to_owned());
    let form = VertexLabelError::Form { label, digits: 3, first, last: last.clone() };
    assert_eq!(cube(6).parse_label("10"), Err(form));
    let absent = VertexLabelError::Absent { label: "110".to_owned(), peers: 6, last };
    assert_eq!(cube(6).parse_label("110"), Err(absent));
    for wrong in ["", "+01", "1O1", "0101", " 01", "١٠١"] {
        assert!(matches!(cube(6).parse_label(wrong), Err(VertexLabelError::Form { .. })), "{wrong}");
    }
}

#[test]
fn edges_join_numbers_that_differ_in_one_bit() {
    for n in 1..=130 {
        let cube = cube(n);
        let listed: BTreeSet<_> = cube.edges().collect();
        assert_eq!(cube.edges().count(), listed.len());
        let differing = |u: u16| (0..u).filter(move |v| (u ^ v).is_power_of_two());
        let expected: BTreeSet<_> =
            (0..n).flat_map(|u| differing(u).map(move |v| (Vertex(u), Vertex(v)))).collect();
        assert_eq!(listed, expected);
        let largest = cube.vertices().map(|v| cube.neighbours(v).count()).max();
        assert_eq!(largest, Some(cube.dimension() as usize), "vertex 0 has every dimension");
    }
}

#[test]
fn folded_edges_are_symmetric_contain_the_plain_ones_and_bound_the_degree() {
    for n in 2..=300 {
        let cube = cube(n);
        for v in cube.vertices() {
            let folded = cube.folded_neighbours(v);
            assert!(folded.is_sorted_by(|a, b| a < b) && !folded.contains(&v));
            assert!(cube.neighbours(v).all(|w| folded.contains(&w)));
            assert!(folded.iter().all(|w| cube.contains(*w) && cube.folded_neighbours(*w).contains(&v)));
            assert!(folded.len() >= n.ilog2() as usize, "{n} {v}");
            assert!(n <= 4 || folded.len() <= 2 * (cube.dimension() as usize - 1), "{n} {v}");
        }
    }
}

/// Whether all vertices that are not dead are connected by folded edges.
fn connected(cube: Cube, dead: &BTreeSet<Vertex>) -> bool {
    let mut left: BTreeSet<Vertex> = cube.vertices().filter(|v| !dead.contains(v)).collect();
    let mut queue: VecDeque<Vertex> = left.pop_first().into_iter().collect();
    while let Some(at) = queue.pop_front() {
        queue.extend(cube.folded_neighbours(at).into_iter().filter(|next| left.remove(next)));
    }
    left.is_empty()
}

#[test]
fn small_hypercubes_stay_connected_with_few_dead_vertices() {
    for n in 2..=20_u16 {
        for dead in 0..1_u32 << n {
            if dead.count_ones() < n.ilog2() {
                let dead = (0..n).filter(|v| dead >> v & 1 == 1).map(Vertex).collect();
                assert!(connected(cube(n), &dead), "{n} {dead:?}");
            }
        }
    }
}

proptest! {
    #[test]
    fn large_hypercubes_stay_connected_with_few_dead_vertices(
        n in 21..=PEERS_MAX, around in any::<u16>(), picks in proptest::collection::vec(any::<u16>(), 9),
    ) {
        // Dead vertices around one vertex are the worst case.
        let cube = cube(n);
        let near = cube.folded_neighbours(Vertex(around % n));
        let dead = picks.iter().take(n.ilog2() as usize - 1).map(|pick| near[usize::from(*pick) % near.len()]);
        prop_assert!(connected(cube, &dead.collect()));
    }

    #[test]
    fn route_stays_inside_and_is_as_long_as_the_distance((cube, s, t) in cube_and_pair()) {
        let route = cube.route(s, t);
        prop_assert_eq!((route[0], route[route.len() - 1]), (s, t));
        prop_assert_eq!(route.len() as u32 - 1, cube.distance(s, t));
        prop_assert!(cube.distance(s, t) <= cube.dimension());
        prop_assert!(route.iter().all(|v| cube.contains(*v)));
        prop_assert!(route.windows(2).all(|hop| cube.neighbours(hop[0]).any(|v| v == hop[1])));
        prop_assert_eq!(cube.next_hop(s, t), route.get(1).copied());
        let lowest = route.iter().position(|v| v.0 == s.0 & t.0).unwrap();
        prop_assert!(route[..=lowest].is_sorted_by(|a, b| a > b) && route[lowest..].is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn routes_to_one_vertex_form_a_tree_of_limited_degree((cube, _, root) in cube_and_pair()) {
        let mut children = vec![0; usize::from(cube.peers())];
        for next in cube.vertices().filter_map(|vertex| cube.next_hop(vertex, root)) {
            children[usize::from(next.0)] += 1;
        }
        prop_assert!(children.iter().all(|count| *count <= cube.dimension()));
    }

    #[test]
    fn a_join_moves_keys_from_the_parent_to_the_new_vertex_only(n in 1..PEERS_MAX, hash in any::<u64>()) {
        let (before, after) = (cube(n).home(hash), cube(n + 1).home(hash));
        prop_assert!(cube(n).contains(before));
        if before != after {
            prop_assert_eq!((before.0, after.0), (n ^ (1 << n.ilog2()), n));
        }
    }
}

#[test]
fn hashes_are_distributed_over_all_vertices() {
    for n in 1..=PEERS_MAX {
        let mut homes = vec![0; usize::from(n)];
        let all = 1_u64 << cube(n).dimension();
        (0..all).for_each(|hash| homes[usize::from(cube(n).home(hash).0)] += 1);
        assert!(homes.iter().all(|count| (1..=2).contains(count)), "{n}");
    }
}

#[test]
fn people_name_a_peer_by_label_or_number_of_any_time() {
    let find = |peers, text| Cube::new(peers).unwrap().find(text).map(|vertex| vertex.0);
    for (peers, text, vertex) in [
        (3, "1", Some(1)),
        (3, "01", Some(1)),
        (3, "11", None),
        (8, "101", Some(5)),
        (8, "5", Some(5)),
        (8, "0101", Some(5)),
        (9, "101", Some(5)),
        (9, "010", Some(2)),
        (9, "1001", None),
        (16, "10", Some(10)),
        (16, "010", Some(2)),
        (16, "0", Some(0)),
        (9, "", None),
        (9, "+5", None),
        (9, "x", None),
        (9, "00000000000000000101", Some(5)),
        (9, "11111111111111111", None),
    ] {
        assert_eq!(find(peers, text), vertex, "{text} of {peers} peers");
    }
}
