//! Instruction counts of routing. Run by `tests/bench/regress`.

use std::hint::black_box;

use hcube_core::ids::Vertex;
use hcube_metadata::cube::Cube;

use crate::counted::{Counted, Step, repeat};

/// Not a power of two, so that some edges are missing.
const PEERS: u16 = 50;
const ROOT: Vertex = Vertex(21);

fn cube() -> Cube {
    Cube::new(black_box(PEERS)).unwrap()
}

/// Calls the function for each vertex.
fn for_each_vertex<R>(call: impl Fn(&Cube, Vertex) -> R + 'static) -> Step {
    let cube = cube();
    repeat(move || {
        for vertex in cube.vertices() {
            black_box(call(&cube, black_box(vertex)));
        }
    })
}

fn next_hops() -> Step {
    for_each_vertex(|cube, to| cube.next_hop(ROOT, to))
}

fn routes() -> Step {
    for_each_vertex(|cube, from| cube.route(from, ROOT))
}

fn homes() -> Step {
    let cube = cube();
    let mut hash = 0x9E37_79B9_7F4A_7C15_u64;
    repeat(move || {
        for _ in 0..PEERS {
            hash = hash.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(1);
            black_box(cube.home(hash));
        }
    })
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "routing: next hop to each of 50 peers", repeats: 1000, ready: next_hops },
    Counted { name: "routing: route from each of 50 peers", repeats: 200, ready: routes },
    Counted { name: "routing: homes of 50 hashes", repeats: 1000, ready: homes },
];
