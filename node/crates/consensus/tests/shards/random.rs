//! Random events: all replicas agree on the log and on the history of configurations.

use hcube_core::ids::NodeId;
use proptest::prelude::*;

use super::cluster::{SHARD, TestCluster, ids};

const NODES: u64 = 5;
const CONFIGURATIONS: [&[u64]; 7] =
    [&[1], &[1, 2, 3], &[2, 3, 4], &[3, 4, 5], &[1, 2, 3, 4, 5], &[4, 5], &[5]];

#[derive(Debug, Clone)]
enum Action {
    Drain(u64),
    Persist(u64),
    Deliver(prop::sample::Index),
    Lose(prop::sample::Index),
    Tick(u64),
    /// Runs without faults for this many ticks.
    Run(usize),
    Disconnect(u64, u64),
    Reconnect,
    Crash(u64, usize, usize),
    Restart(u64),
    Propose(u64),
    Campaign(u64),
    /// A node loses its connection to another.
    SuspectLeader(u64, u64),
    Reconcile(usize),
    /// Flushes the log of a node up to this many entries before the last applied one.
    Flush(u64, u64),
}

fn actions() -> impl Strategy<Value = Action> {
    let node = || 1..=NODES;
    prop_oneof![
        20 => node().prop_map(Action::Drain),
        20 => node().prop_map(Action::Persist),
        30 => any::<prop::sample::Index>().prop_map(Action::Deliver),
        2 => any::<prop::sample::Index>().prop_map(Action::Lose),
        6 => node().prop_map(Action::Tick),
        6 => (1usize..30).prop_map(Action::Run),
        2 => (node(), node()).prop_map(|(a, b)| Action::Disconnect(a, b)),
        2 => Just(Action::Reconnect),
        2 => (node(), 0usize..4, 0usize..3).prop_map(|(node, ops, entries)| Action::Crash(node, ops, entries)),
        5 => node().prop_map(Action::Restart),
        6 => node().prop_map(Action::Propose),
        2 => node().prop_map(Action::Campaign),
        4 => (node(), node()).prop_map(|(node, of)| Action::SuspectLeader(node, of)),
        16 => (0..CONFIGURATIONS.len()).prop_map(Action::Reconcile),
        2 => (node(), 0u64..4).prop_map(|(node, distance)| Action::Flush(node, distance)),
    ]
}

fn apply(cluster: &mut TestCluster, action: Action) {
    match action {
        Action::Drain(node) => {
            cluster.process_output(node);
        }
        Action::Persist(node) if cluster.is_up(node) => {
            cluster.persist(node);
        }
        Action::Deliver(at) if !cluster.network.is_empty() => {
            cluster.deliver(at.index(cluster.network.len()), false)
        }
        Action::Lose(at) if !cluster.network.is_empty() => {
            cluster.deliver(at.index(cluster.network.len()), true)
        }
        Action::Tick(node) if cluster.is_up(node) => cluster.shards(node).tick(),
        Action::Run(ticks) => cluster.ticks(ticks),
        Action::Disconnect(a, b) => {
            cluster.disconnected.insert((a, b));
        }
        Action::Reconnect => cluster.disconnected.clear(),
        Action::Crash(node, ops, entries) if cluster.is_up(node) => cluster.crash(node, ops, entries),
        Action::Restart(node) if !cluster.is_up(node) => cluster.restart(node),
        Action::Propose(node) if cluster.is_up(node) => {
            // Fails if the node is not the leader.
            let _ = cluster.propose(node, b"entry");
        }
        Action::SuspectLeader(node, of) if cluster.is_up(node) => {
            cluster.shards(node).suspect_leader(NodeId(of), 0)
        }
        Action::Campaign(node) if cluster.is_up(node) => cluster.shards(node).campaign(SHARD),
        Action::Reconcile(desired) => {
            cluster.reconcile(&ids(CONFIGURATIONS[desired]));
        }
        Action::Flush(node, distance) if cluster.is_up(node) => {
            let at = cluster.shards(node).indexes(SHARD).unwrap();
            if at.applied > at.base + distance {
                cluster.flush(node, at.applied - distance);
            }
        }
        _ => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn all_replicas_agree_whatever_happens(
        seed: u64,
        actions in prop::collection::vec(actions(), 1..500),
        desired in 0..CONFIGURATIONS.len(),
    ) {
        let mut cluster = TestCluster::new(&[1, 2, 3], seed);
        for node in [4, 5] {
            cluster.add_replica(node, node);
        }
        cluster.run_until_idle();
        for action in actions {
            apply(&mut cluster, action);
        }
        cluster.disconnected.clear();
        for node in 1..=NODES {
            if !cluster.is_up(node) {
                cluster.restart(node);
            }
        }
        cluster.reconfigure(CONFIGURATIONS[desired]);
        let last = cluster.publish(b"last");
        cluster.catch_up();
        for node in CONFIGURATIONS[desired] {
            prop_assert_eq!(cluster.applied(*node), last);
            prop_assert_eq!(&cluster.nodes[node].state, &cluster.nodes[&CONFIGURATIONS[desired][0]].state);
        }
    }
}
