//! Forced recovery after the loss of a majority.

use bytes::Bytes;
use hcube_consensus::{ConfStep, ProposeError};
use hcube_core::conf::ConfState;
use hcube_core::ids::ReplicaId;

use super::cluster::{SHARD, TestCluster, ids};

/// A leader of five whose log ends with a joint change and an entry that no other node received. All other nodes are
/// lost.
fn isolated_survivor(seed: u64) -> (TestCluster, u64) {
    let mut cluster = TestCluster::new(&[1, 2, 3, 4, 5], seed);
    for node in [6, 7] {
        cluster.add_replica(node, node);
        cluster.step(&ConfStep::AddLearner(ReplicaId(node)));
    }
    cluster.publish(b"before");
    let leader = cluster.catch_up();
    cluster.disconnected = (1..=7).map(|node| (leader, node)).collect();
    let voters = ids(&[1, 6, 7]);
    cluster.shards(leader).propose_conf(SHARD, &ConfStep::EnterJoint { voters, demote: vec![] }, 5).unwrap();
    cluster.propose(leader, b"not replicated").unwrap();
    cluster.run_until_idle();
    for node in (1..=7).filter(|node| *node != leader) {
        cluster.crash(node, 0, 0);
    }
    cluster.ticks(60);
    (cluster, leader)
}

fn sole(replica: u64) -> ConfState {
    ConfState::simple(ids(&[replica]), Vec::new())
}

#[test]
fn a_forced_survivor_keeps_its_whole_log() {
    for seed in 0..10 {
        let (mut cluster, survivor) = isolated_survivor(seed);
        assert_eq!(cluster.leader(), None, "a minority cannot elect a leader");
        cluster.shards(survivor).force_sole_voter(SHARD, 9).unwrap();
        cluster.run_until_idle();
        assert_eq!(cluster.conf(survivor), sole(survivor));
        assert!(cluster.nodes[&survivor].state.iter().any(|applied| applied.data == b"not replicated"[..]));
        assert_eq!(cluster.elect(), survivor);
        let last = cluster.publish(b"after");
        cluster.crash(survivor, 0, 0);
        cluster.restart(survivor);
        assert_eq!(cluster.conf(survivor), sole(survivor));
        assert_eq!(cluster.elect(), survivor);
        assert!(cluster.applied(survivor) > last);
    }
}

#[test]
fn a_forced_change_and_its_entry_are_atomic() {
    // The part of the write that survives the crash: the two entries, then the hard state that commits them.
    for (ops, entries, survives) in [(0, 0, false), (0, 1, false), (0, 2, false), (1, 0, false), (9, 0, true)]
    {
        let (mut cluster, survivor) = isolated_survivor(8);
        let conf = cluster.conf(survivor);
        let proposed =
            cluster.shards(survivor).force_sole_voter_with(SHARD, 9, Bytes::from_static(b"why")).unwrap();
        cluster.process_output(survivor);
        cluster.crash(survivor, ops, entries);
        cluster.restart(survivor);
        // Entries that were durable before the crash are applied at the start.
        for applied in cluster.nodes[&survivor].state.clone() {
            cluster.entries.entry(applied.index).or_insert(applied);
        }
        cluster.process_output(survivor);
        let why = cluster.nodes[&survivor].state.iter().find(|applied| applied.data == b"why"[..]);
        assert_eq!(why.map(|why| why.index), survives.then_some(proposed.index), "{ops} {entries}");
        assert_eq!(cluster.conf(survivor), if survives { sole(survivor) } else { conf });
        if survives {
            assert_eq!(cluster.elect(), survivor);
            cluster.publish(b"after");
        }
    }
}

#[test]
fn new_replicas_do_not_need_the_lost_voters() {
    for with_flush in [false, true] {
        let (mut cluster, survivor) = isolated_survivor(3);
        cluster.shards(survivor).force_sole_voter(SHARD, 9).unwrap();
        cluster.run_until_idle();
        cluster.elect();
        if with_flush {
            cluster.flush(survivor, cluster.applied(survivor));
            cluster.run_until_idle();
        }
        cluster.disconnected.clear();
        for node in [8, 9] {
            cluster.add_replica(node, node);
        }
        let mut voters = vec![survivor, 8, 9];
        voters.sort_unstable();
        cluster.reconfigure(&voters);
        cluster.crash(survivor, 0, 0);
        cluster.publish(b"without the survivor");
    }
}

#[test]
fn a_forced_change_takes_effect_when_it_is_durable() {
    let (mut cluster, survivor) = isolated_survivor(4);
    let (before, conf) = (cluster.applied(survivor), cluster.conf(survivor));
    cluster.shards(survivor).force_sole_voter(SHARD, 9).unwrap();
    cluster.process_output(survivor);
    for _ in 0..60 {
        cluster.shards(survivor).tick();
        cluster.process_output(survivor);
    }
    assert_eq!((cluster.applied(survivor), cluster.conf(survivor)), (before, conf));
    assert!(!cluster.shards(survivor).role(SHARD).unwrap().leads);
    assert_eq!(cluster.propose(survivor, b"no"), Err(ProposeError::NotLeader));
    cluster.run_until_idle();
    assert_eq!(cluster.conf(survivor), sole(survivor));
}

#[test]
fn a_lost_forced_write_leaves_the_shard_unchanged() {
    for (ops, entries) in [(0, 0), (0, 1), (1, 0)] {
        let (mut cluster, survivor) = isolated_survivor(5);
        let conf = cluster.conf(survivor);
        cluster.shards(survivor).force_sole_voter(SHARD, 9).unwrap();
        cluster.process_output(survivor);
        cluster.crash(survivor, ops, entries);
        cluster.restart(survivor);
        cluster.process_output(survivor);
        assert_eq!(cluster.conf(survivor), conf);
        // The other nodes return after all.
        cluster.disconnected.clear();
        for node in (1..=7).filter(|node| *node != survivor) {
            cluster.restart(node);
        }
        cluster.publish(b"together");
        cluster.catch_up();
    }
}

#[test]
fn a_survivor_in_a_joint_configuration_or_a_learner_can_be_forced() {
    for survivor in [1, 3, 4] {
        let mut cluster = TestCluster::new(&[1, 2, 3], 6);
        cluster.add_replica(4, 4);
        cluster.step(&ConfStep::AddLearner(ReplicaId(4)));
        if survivor != 4 {
            cluster.step(&ConfStep::EnterJoint { voters: ids(&[1, 2, 4]), demote: ids(&[3]) });
        }
        for node in (1..=4).filter(|node| *node != survivor) {
            cluster.crash(node, 0, 0);
        }
        cluster.shards(survivor).force_sole_voter(SHARD, 9).unwrap();
        cluster.run_until_idle();
        assert_eq!(cluster.conf(survivor), sole(survivor));
        cluster.publish(b"alone");
    }
}

#[test]
fn only_members_of_the_shard_can_be_forced() {
    let mut cluster = TestCluster::new(&[1], 7);
    cluster.add_replica(2, 2);
    cluster.run_until_idle();
    assert_eq!(cluster.shards(2).force_sole_voter(SHARD, 9), Err(ProposeError::Invalid));
}
