//! Crashes and flushes during configuration changes.

use hcube_consensus::ConfStep;
use hcube_core::conf::ConfState;
use hcube_core::ids::ReplicaId;

use super::cluster::{SHARD, TestCluster, ids};

impl TestCluster {
    /// Processes one event: the output of a node, a completed write or a message.
    fn process_event(&mut self) -> bool {
        for node in self.up() {
            if self.process_output(node) || self.persist(node) {
                return true;
            }
        }
        let busy = !self.network.is_empty();
        self.deliver(0, false);
        busy
    }
}

/// Three voters and a learner. Returns the leader and the other voters.
fn with_learner(seed: u64) -> (TestCluster, u64, Vec<u64>) {
    let mut cluster = TestCluster::new(&[1, 2, 3], seed);
    cluster.add_replica(4, 4);
    cluster.step(&ConfStep::AddLearner(ReplicaId(4)));
    cluster.publish(b"before");
    let leader = cluster.catch_up();
    let rest = (1..=3).filter(|node| *node != leader).collect();
    (cluster, leader, rest)
}

/// Starts the configuration change and crashes the leader after this many events. Returns whether the change
/// completed before the crash.
fn crash_after(cluster: &mut TestCluster, desired: &[ReplicaId], events: usize) -> bool {
    for _ in 0..events {
        if !cluster.process_event() {
            if cluster.reconcile(desired) {
                return true;
            }
            for node in cluster.up() {
                cluster.shards(node).tick();
            }
        }
    }
    let leader = cluster.leader().unwrap_or(1);
    // Tears the first unfinished write at a different position each time.
    cluster.crash(leader, events % 4, events / 4 % 3);
    for _ in 0..60 {
        cluster.tick();
        cluster.reconcile(desired);
    }
    cluster.restart(leader);
    false
}

#[test]
fn a_joint_change_completes_whenever_the_leader_crashes() {
    for leader_leaves in [false, true] {
        for events in 0.. {
            let (mut cluster, leader, rest) = with_learner(events as u64);
            let desired = if leader_leaves { vec![rest[0], rest[1], 4] } else { vec![leader, rest[0], 4] };
            let mut desired_sorted = desired.clone();
            desired_sorted.sort_unstable();
            let done = crash_after(&mut cluster, &ids(&desired_sorted), events);
            cluster.reconfigure(&desired_sorted);
            cluster.publish(b"after");
            let kept = cluster.entries.values().any(|applied| applied.data == b"before"[..]);
            assert!(kept, "committed entries are kept");
            if done {
                assert!(events > 20, "a change takes some steps");
                break;
            }
        }
    }
}

/// A shard in the joint configuration of 1, 2, 3 and 1, 2, 4, with all replicas caught up.
fn in_joint(seed: u64) -> (TestCluster, ConfState) {
    let (mut cluster, ..) = with_learner(seed);
    cluster.step(&ConfStep::EnterJoint { voters: ids(&[1, 2, 4]), demote: Vec::new() });
    let joint = ConfState { voters_outgoing: ids(&[1, 2, 3]), ..ConfState::simple(ids(&[1, 2, 4]), vec![]) };
    for node in 1..=4 {
        assert_eq!(cluster.conf(node), joint);
    }
    (cluster, joint)
}

fn restart_all(cluster: &mut TestCluster) {
    for node in cluster.up() {
        cluster.crash(node, 0, 0);
    }
    for node in 1..=4 {
        cluster.restart(node);
    }
}

#[test]
fn a_joint_configuration_survives_a_restart_of_all_nodes() {
    for seed in 0..10 {
        let (mut cluster, joint) = in_joint(seed);
        restart_all(&mut cluster);
        for node in 1..=4 {
            assert_eq!(cluster.conf(node), joint, "before the election");
        }
        cluster.step(&ConfStep::LeaveJoint);
        cluster.reconfigure(&[1, 2, 4]);
    }
}

#[test]
fn a_flush_keeps_the_configuration_at_its_index() {
    let (mut cluster, joint) = in_joint(2);
    let now = cluster.applied(1);
    let plain = ConfState::simple(ids(&[1, 2, 3]), ids(&[4]));
    // Before the joint change, and at it.
    for (index, conf) in [(now - 1, plain), (now, joint.clone())] {
        for node in 1..=4 {
            cluster.flush(node, index);
        }
        cluster.run_until_idle();
        restart_all(&mut cluster);
        for node in 1..=4 {
            let base = &cluster.nodes[&node].disk.stored.as_ref().unwrap().base;
            assert_eq!((base.index, &base.conf), (index, &conf));
            assert_eq!(cluster.conf(node), joint);
        }
    }
    cluster.reconfigure(&[1, 2, 4]);
}

#[test]
fn a_restarted_follower_gets_the_joint_configuration_in_a_snapshot() {
    let (mut cluster, leader, rest) = with_learner(6);
    cluster.crash(rest[1], 0, 0);
    cluster.step(&ConfStep::EnterJoint { voters: ids(&[leader, rest[0], 4]), demote: Vec::new() });
    cluster.publish(b"meanwhile");
    let leader = cluster.catch_up();
    cluster.flush(leader, cluster.applied(leader));
    cluster.run_until_idle();
    cluster.restart(rest[1]);
    cluster.catch_up();
    let base = &cluster.nodes[&rest[1]].disk.stored.as_ref().unwrap().base;
    assert!(!base.conf.voters_outgoing.is_empty(), "it came in a snapshot");
    cluster.crash(rest[1], 0, 0);
    cluster.restart(rest[1]);
    assert!(!cluster.conf(rest[1]).voters_outgoing.is_empty());
    cluster.step(&ConfStep::LeaveJoint);
    cluster.publish(b"after");
}

#[test]
fn a_lost_commit_index_does_not_restore_an_old_configuration() {
    let (mut cluster, _) = in_joint(4);
    cluster.step(&ConfStep::LeaveJoint);
    let joint_at = cluster.applied(1) - 1;
    cluster.crash(3, 0, 0);
    // The write with the last change was torn before the commit index.
    cluster.nodes.get_mut(&3).unwrap().disk.stored.as_mut().unwrap().hard_state.commit = 1;
    cluster.restart(3);
    assert_eq!(cluster.shards(3).indexes(SHARD).unwrap().commit, joint_at);
    cluster.process_output(3);
    assert!(!cluster.conf(3).voters_outgoing.is_empty());
    // Only entries that are known to be committed are applied.
    assert_eq!(cluster.applied(3), joint_at);
}
