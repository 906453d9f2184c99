//! Configuration changes without faults: growing, shrinking and replacing.

use hcube_consensus::ConfStep;
use hcube_core::conf::ConfState;
use hcube_core::ids::ReplicaId;

use super::cluster::{SHARD, TestCluster, ids};

#[test]
fn a_shard_grows_from_one_to_three_to_five() {
    let mut cluster = TestCluster::new(&[1], 1);
    cluster.publish(b"one");
    for node in [2, 3] {
        cluster.add_replica(node, node);
    }
    cluster.reconfigure(&[1, 2, 3]);
    cluster.publish(b"three");
    for node in [4, 5] {
        cluster.add_replica(node, node);
    }
    cluster.reconfigure(&[1, 2, 3, 4, 5]);
    let last = cluster.publish(b"five");
    cluster.catch_up();
    assert!(cluster.up().into_iter().all(|node| cluster.applied(node) == last));
}

#[test]
fn a_shard_shrinks_from_five_to_three_to_one_without_its_leader() {
    for seed in 0..20 {
        let mut cluster = TestCluster::new(&[1, 2, 3, 4, 5], seed);
        let leader = cluster.elect();
        cluster.publish(b"five");
        let others: Vec<_> = (1..=5).filter(|node| *node != leader).collect();
        cluster.reconfigure(&others[..3]);
        cluster.publish(b"three");
        let leader = cluster.elect();
        let last: Vec<_> = others[..3].iter().copied().filter(|node| *node != leader).take(1).collect();
        cluster.reconfigure(&last);
        cluster.publish(b"one");
        assert_eq!(cluster.leader(), Some(last[0]));
    }
}

#[test]
fn a_leader_removed_from_the_configuration_steps_down() {
    for seed in 0..20 {
        let mut cluster = TestCluster::new(&[1, 2, 3], seed);
        let leader = cluster.elect();
        let rest: Vec<_> = (1..=3).filter(|node| *node != leader).collect();
        cluster.step(&ConfStep::EnterJoint { voters: ids(&rest), demote: Vec::new() });
        cluster.shards(leader).propose_conf(SHARD, &ConfStep::LeaveJoint, 1).unwrap();
        // An entry proposed after the removal is committed without the leader, before it is on the leader's own disk.
        cluster.propose(leader, b"behind").unwrap();
        cluster.process_output(leader);
        cluster.deliver_all();
        for node in &rest {
            cluster.process_output(*node);
            cluster.persist(*node);
            cluster.process_output(*node);
        }
        cluster.run_until_idle();
        assert!(!cluster.shards(leader).role(SHARD).unwrap().leads);
        let next = cluster.catch_up();
        assert!(rest.contains(&next));
        assert_eq!(cluster.conf(next).voters, ids(&rest));
        cluster.publish(b"after");
        // The former leader has no vote and cannot start an election.
        cluster.shards(leader).campaign(SHARD);
        cluster.ticks(60);
        assert_eq!(cluster.leader(), Some(next));
    }
}

#[test]
fn a_demoted_voter_becomes_a_learner() {
    let mut cluster = TestCluster::new(&[1, 2, 3], 5);
    let leader = cluster.elect();
    let rest: Vec<_> = (1..=3).filter(|node| *node != leader).collect();
    cluster.step(&ConfStep::EnterJoint { voters: ids(&rest), demote: ids(&[leader]) });
    assert_eq!(cluster.conf(leader).learners_next, ids(&[leader]));
    cluster.step(&ConfStep::LeaveJoint);
    let last = cluster.publish(b"after");
    cluster.catch_up();
    assert_eq!(cluster.conf(leader), ConfState::simple(ids(&rest), ids(&[leader])));
    assert_eq!(cluster.applied(leader), last);
    let now = cluster.leader().unwrap();
    let followers = cluster.shards(now).followers(SHARD);
    assert_eq!(followers.len(), 3);
    assert!(followers.iter().all(|one| one.voter == (one.replica != ReplicaId(leader))));
}

#[test]
fn a_dead_voter_is_replaced() {
    for seed in 0..20 {
        let mut cluster = TestCluster::new(&[1, 2, 3], seed);
        cluster.publish(b"before");
        cluster.crash(1 + seed % 3, 0, 0);
        cluster.add_replica(4, 4);
        let rest: Vec<_> = (1..=4).filter(|node| *node != 1 + seed % 3).collect();
        cluster.reconfigure(&rest);
        // The replacement counts: another node can be lost now.
        cluster.crash(rest[0], 0, 0);
        cluster.publish(b"after");
    }
}

#[test]
fn an_unreachable_learner_does_not_block_commits() {
    let mut cluster = TestCluster::new(&[1], 3);
    cluster.step(&ConfStep::AddLearner(ReplicaId(9)));
    for _ in 0..50 {
        cluster.publish(b"on");
        cluster.tick();
    }
    let followers = cluster.shards(1).followers(SHARD);
    assert_eq!((followers[1].replica, followers[1].matched, followers[1].active), (ReplicaId(9), 0, false));
    cluster.step(&ConfStep::RemoveLearner(ReplicaId(9)));
    assert_eq!(cluster.conf(1), ConfState::simple(ids(&[1]), Vec::new()));
    assert_eq!(cluster.shards(1).followers(SHARD).len(), 1);
}

#[test]
fn both_halves_of_a_joint_configuration_must_agree() {
    let mut cluster = TestCluster::new(&[1, 2, 3], 8);
    for node in [4, 5] {
        cluster.add_replica(node, node);
        cluster.step(&ConfStep::AddLearner(ReplicaId(node)));
    }
    let leader = cluster.elect();
    let rest: Vec<_> = (1..=3).filter(|node| *node != leader).collect();
    cluster.step(&ConfStep::EnterJoint { voters: ids(&[leader, 4, 5]), demote: Vec::new() });
    // Without a majority in both halves, nothing is committed and no read is confirmed.
    for lost in [rest, vec![4, 5]] {
        let before = cluster.applied(leader);
        cluster.disconnected = lost.iter().map(|node| (leader, *node)).collect();
        cluster.propose(leader, b"entry").unwrap();
        cluster.shards(leader).read_index(SHARD, 1).unwrap();
        cluster.ticks(2);
        assert_eq!((cluster.applied(leader), cluster.reads.len()), (before, 0));
        cluster.disconnected.clear();
        cluster.ticks(4);
        assert_eq!((cluster.applied(leader), cluster.reads.len()), (before + 1, 1));
        cluster.reads.clear();
    }
}
