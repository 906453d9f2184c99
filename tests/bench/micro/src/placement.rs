//! Instruction counts of the planner and the rebalancer after a peer has joined. Run by `tests/bench/regress`; the
//! bench `planner` measures the time for larger clusters.

use std::hint::black_box;

use hcube_core::ids::{ClusterId, Incarnation, NodeId, Vertex};
use hcube_core::meta::Founder;
use hcube_core::meta::change::NewMember;
use hcube_metadata::placement::{Assignment, Candidate, NodeStatus, plan};
use hcube_metadata::rebalancer::{MoveLimits, Rebalancer};
use hcube_metadata::{Change, Meta, MetaCommand, genesis};

use crate::counted::{Counted, Step, repeat};

const SLOTS: u16 = 256;
const REPLICATION: u8 = 3;
const ZONES: u16 = 3;

fn zone(vertex: u16) -> String {
    format!("zone-{}", vertex % ZONES)
}

fn candidates(peers: u16) -> Vec<Candidate> {
    let candidate = |vertex: u16| Candidate {
        node: NodeId(u64::from(vertex) + 1),
        vertex: Vertex(vertex),
        zone: zone(vertex),
        status: NodeStatus::Active,
    };
    (0..peers).map(candidate).collect()
}

/// A plan after the last of `PEERS` peers has joined.
fn plan_join<const PEERS: u16>() -> Step {
    let current: Vec<Assignment> = plan(&candidates(PEERS - 1), SLOTS, REPLICATION, &[]).unwrap();
    let candidates = candidates(PEERS);
    repeat(move || plan(black_box(&candidates), SLOTS, REPLICATION, black_box(&current)).unwrap())
}

fn joined(peers: u16) -> Meta {
    let founder = |vertex: u16| Founder {
        incarnation: Incarnation(u128::from(vertex) + 1),
        vertex: Vertex(vertex),
        zone: zone(vertex),
        peer_address: format!("peer-{vertex}:1"),
        client_address: format!("client-{vertex}:1"),
    };
    let founders = (0..peers - 1).map(founder).collect();
    let mut meta = genesis(ClusterId(1), founders, SLOTS, REPLICATION).unwrap();
    let Founder { incarnation, vertex, zone, peer_address, client_address } = founder(peers - 1);
    let member = NewMember { incarnation, vertex, zone, peer_address, client_address, replaces: None };
    meta.apply(MetaCommand::Change(Change::AddMember(member))).unwrap();
    meta
}

fn step<const PEERS: u16>() -> Step {
    let meta = joined(PEERS);
    repeat(move || Rebalancer::default().next(black_box(&meta), MoveLimits::default()).unwrap())
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "placement: plan of a join, 8 peers", repeats: 4, ready: plan_join::<8> },
    Counted { name: "placement: plan of a join, 16 peers", repeats: 4, ready: plan_join::<16> },
    Counted { name: "placement: plan of a join, 32 peers", repeats: 4, ready: plan_join::<32> },
    Counted { name: "placement: plan of a join, 64 peers", repeats: 4, ready: plan_join::<64> },
    Counted { name: "planner: first step of a join, 16 peers", repeats: 4, ready: step::<16> },
    Counted { name: "planner: first step of a join, 64 peers", repeats: 4, ready: step::<64> },
];
