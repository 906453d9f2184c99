//! Routes between zones: for every division of small hypercubes into zones, and for samples of larger ones.

use hcube_core::ids::Vertex;
use hcube_core::rng::Rng;
use hcube_metadata::cube::{Cube, Zones};

const NAMES: [&str; 5] = ["a", "b", "c", "", "e"];

/// A hypercube with the zone of each vertex.
#[derive(Debug)]
struct Division {
    cube: Cube,
    names: Vec<&'static str>,
    zones: Zones,
}

#[derive(Debug, PartialEq, Eq)]
enum RouteFault {
    Loop,
    NoLink,
    Crossings,
}

impl Division {
    fn new(names: Vec<&'static str>) -> Self {
        let cube = Cube::new(names.len().try_into().unwrap()).unwrap();
        let zones = Zones::new(cube, cube.vertices().zip(names.iter().copied()));
        Self { cube, names, zones }
    }

    fn crosses(&self, u: Vertex, v: Vertex) -> bool {
        self.names[usize::from(u.0)] != self.names[usize::from(v.0)]
    }

    /// The links that every hypercube has.
    fn is_linked(&self, u: Vertex, v: Vertex) -> bool {
        self.zones.distance(u, v) == Some(1) || self.cube.folded_neighbours(u).contains(&v)
    }

    /// The crossings that a route may have: none inside a zone, and one if an edge connects both zones.
    fn crossings_max(&self, from: Vertex, to: Vertex) -> usize {
        let mut mates = self.cube.vertices().filter(|mate| !self.crosses(from, *mate));
        if !self.crosses(from, to) {
            0
        } else if mates
            .any(|mate| self.cube.folded_neighbours(mate).iter().any(|next| !self.crosses(*next, to)))
        {
            1
        } else {
            usize::MAX
        }
    }

    /// Follows the routes between all vertices.
    fn check(
        &self,
        is_linked: impl Fn(Vertex, Vertex) -> bool,
        next_hop: impl Fn(Vertex, Vertex) -> Option<Vertex>,
    ) -> Result<(), RouteFault> {
        for to in self.cube.vertices() {
            let hops: Vec<_> = self.cube.vertices().map(|at| next_hop(at, to)).collect();
            let route = |from| {
                let route = std::iter::successors(Some(from), |at: &Vertex| hops[usize::from(at.0)]);
                route.take(self.cube.ttl() as usize + 1).collect::<Vec<_>>()
            };
            let routes: Vec<_> = self.cube.vertices().map(route).collect();
            if routes.iter().any(|route| route.last() != Some(&to)) {
                return Err(RouteFault::Loop);
            }
            for route in routes {
                if route.len() > 1 && !is_linked(route[0], route[1]) {
                    return Err(RouteFault::NoLink);
                }
                let crossings = route.windows(2).filter(|hop| self.crosses(hop[0], hop[1])).count();
                if crossings > 0 && crossings > self.crossings_max(route[0], to) {
                    return Err(RouteFault::Crossings);
                }
            }
        }
        Ok(())
    }

    fn next_hop(&self, at: Vertex, to: Vertex) -> Option<Vertex> {
        self.zones.next_hop(at, to, |next| self.is_linked(at, next))
    }
}

/// Every division of up to seven peers into up to three zones. Vertex 0 is always in the first zone.
fn small() -> impl Iterator<Item = Division> {
    (1..=7u32).flat_map(|peers| {
        let names =
            move |number: usize| (0..peers).map(|at| NAMES[3 * number / 3usize.pow(at) % 3]).collect();
        (0..3usize.pow(peers - 1)).map(names).map(Division::new)
    })
}

/// Zones that alternate, zones in blocks, and random ones.
fn large() -> Vec<Division> {
    let mut rng = Rng::new(48);
    let mut all = Vec::new();
    for peers in [8, 9, 12, 16, 17, 31, 40] {
        for count in 2..=NAMES.len() {
            all.push((0..peers).map(|at| NAMES[at % count]).collect());
            all.push((0..peers).map(|at| NAMES[at * count / peers]).collect());
            all.push((0..peers).map(|_| NAMES[usize::try_from(rng.below(count as u64)).unwrap()]).collect());
        }
    }
    all.into_iter().map(Division::new).collect()
}

#[test]
fn routes_form_trees_and_cross_between_zones_at_most_once() {
    for division in small().chain(large()) {
        let checked = division.check(|u, v| division.is_linked(u, v), |at, to| division.next_hop(at, to));
        assert_eq!(checked, Ok(()), "{:?}", division.names);
    }
}

#[test]
fn further_links_cause_no_loops() {
    for division in large() {
        let is_linked = |u: Vertex, v: Vertex| division.is_linked(u, v) || (u.0 * v.0) % 7 == 1;
        let next_hop = |at, to| division.zones.next_hop(at, to, |next| is_linked(at, next));
        assert_eq!(division.check(is_linked, next_hop), Ok(()), "{:?}", division.names);
    }
}

#[test]
fn a_single_zone_has_the_routes_of_the_hypercube() {
    for peers in 1..=33 {
        let Division { cube, zones, .. } = Division::new(vec!["a"; peers]);
        for at in cube.vertices() {
            let mut neighbours: Vec<_> = cube.neighbours(at).collect();
            neighbours.sort_unstable();
            assert_eq!(zones.neighbours(at), neighbours);
            assert!(cube.vertices().all(|to| zones.next_hop(at, to, |_| true) == cube.next_hop(at, to)));
        }
    }
}

/// A deliberate bug: routes ignore zones.
#[test]
fn the_check_finds_needless_crossings() {
    let division = Division::new(vec!["a", "b", "c", "a"]);
    let checked = division.check(|_, _| true, |at, to| division.cube.next_hop(at, to));
    assert_eq!(checked, Err(RouteFault::Crossings));
}

/// A deliberate bug: some peers use these routes while older ones follow the edges. The feature level prevents that.
#[test]
fn routes_of_two_versions_can_form_a_loop() {
    let has_loop = |division: Division| {
        division.cube.vertices().any(|old| {
            let next_hop =
                |at, to| if at == old { division.cube.next_hop(at, to) } else { division.next_hop(at, to) };
            division.cube.vertices().any(|to| {
                let route = std::iter::successors(Some(old), |at| next_hop(*at, to));
                route.skip(1).take(division.names.len()).any(|at| at == old)
            })
        })
    };
    assert!(small().chain(large()).any(has_loop));
}

#[test]
fn vertices_that_do_not_exist_have_no_zone() {
    let zones = Division::new(vec!["a", "b"]).zones;
    assert_eq!(zones.distance(Vertex(0), Vertex(2)), None);
    assert!(zones.neighbours(Vertex(2)).is_empty());
    let _no_panic = zones.next_hop(Vertex(5), Vertex(2), |_| true);
}
