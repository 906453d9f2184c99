//! Creating and destroying replicas.

use hcube_consensus::ConfStep;
use hcube_core::conf::ConfState;
use hcube_core::ids::{NodeId, ReplicaId};
use hcube_log::{Base, HardState, Op};

use super::cluster::{SHARD, TestCluster, ids};

#[test]
fn an_empty_replica_waits_across_restarts() {
    let mut cluster = TestCluster::new(&[1], 1);
    cluster.add_replica(2, 2);
    cluster.run_until_idle();
    for _ in 0..3 {
        cluster.ticks(60);
        cluster.shards(2).campaign(SHARD);
        cluster.run_until_idle();
        let existing = cluster.nodes[&2].disk.stored.as_ref().unwrap();
        assert_eq!((existing.base.index, existing.hard_state), (0, HardState::default()));
        assert_eq!((cluster.conf(2), cluster.applied(2)), (ConfState::default(), 0));
        assert!(!cluster.shards(2).role(SHARD).unwrap().leads);
        cluster.crash(2, 0, 0);
        cluster.restart(2);
    }
    cluster.step(&ConfStep::AddLearner(ReplicaId(2)));
    assert_eq!(cluster.applied(2), cluster.applied(1));
}

#[test]
fn a_snapshot_can_be_older_than_the_change_that_added_its_receiver() {
    for added_before in [false, true] {
        let mut cluster = TestCluster::new(&[1], 2);
        cluster.publish(b"one");
        cluster.add_replica(2, 2);
        if added_before {
            cluster.disconnected.insert((1, 2));
            cluster.shards(1).propose_conf(SHARD, &ConfStep::AddLearner(ReplicaId(2)), 1).unwrap();
            cluster.run_until_idle();
        }
        cluster.flush(1, cluster.applied(1));
        cluster.run_until_idle();
        let own = cluster.nodes[&1].disk.stored.as_ref().unwrap().base.clone();
        assert_eq!(own.conf.contains(ReplicaId(2)), added_before);
        cluster.disconnected.clear();
        if added_before {
            cluster.catch_up();
        } else {
            cluster.step(&ConfStep::AddLearner(ReplicaId(2)));
        }
        cluster.publish(b"two");
        cluster.catch_up();
        let got = &cluster.nodes[&2].disk.stored.as_ref().unwrap().base;
        assert_eq!((got.index, &got.conf), (own.index, &ConfState::simple(ids(&[1]), ids(&[2]))));
        assert_eq!(cluster.nodes[&1].state, cluster.nodes[&2].state);
        cluster.crash(2, 0, 0);
        cluster.restart(2);
        cluster.reconfigure(&[1, 2]);
    }
}

#[test]
fn a_replica_is_destroyed_and_replaced_in_one_write() {
    let mut cluster = TestCluster::new(&[1, 2, 3], 3);
    cluster.publish(b"before");
    cluster.catch_up();
    // Writes of the old replica are still in progress.
    let leader = cluster.elect();
    let node = (1..=3).find(|node| *node != leader).unwrap();
    cluster.propose(leader, b"in progress").unwrap();
    cluster.process_output(leader);
    cluster.deliver_all();
    cluster.process_output(node);
    let in_flight = cluster.nodes[&node].writes.len();
    assert!(in_flight > 0);
    assert_eq!(cluster.shards(node).destroy(SHARD), Some(ReplicaId(node)));
    assert_eq!(cluster.shards(node).destroy(SHARD), None);
    cluster.add_replica(node, 13);
    cluster.process_output(node);
    let write = cluster.nodes[&node].writes.back().unwrap();
    assert!(write.sync && cluster.nodes[&node].writes.len() == in_flight + 1);
    let shape = |op: &Op| match op {
        Op::Destroy { replica, .. } => ("destroy", replica.0),
        Op::Base { replica, base, .. } => ("base", replica.0 + base.index),
        Op::HardState { hard_state, .. } => ("hard state", hard_state.term),
        Op::Append { .. } | Op::Reset { .. } | Op::DropSalvage(_) | Op::Note(_) => ("other", 0),
    };
    assert_eq!(
        write.ops.iter().map(shape).collect::<Vec<_>>(),
        [("destroy", node), ("base", 13), ("hard state", 0)]
    );
    cluster.run_until_idle();
    assert_eq!(cluster.applied(node), 0);
    assert!(cluster.nodes[&node].disk.tombstones.contains(&ReplicaId(node)));
    let mut voters: Vec<_> = (1..=3).filter(|other| *other != node).chain([13]).collect();
    voters.sort_unstable();
    cluster.reconfigure(&voters);
    assert_eq!(cluster.nodes[&node].state, cluster.nodes[&leader].state);
    cluster.crash(node, 0, 0);
    cluster.restart(node);
    cluster.publish(b"after");
    cluster.catch_up();
}

#[test]
fn a_replica_destroyed_before_its_first_write_has_a_tombstone() {
    let mut cluster = TestCluster::new(&[1], 4);
    cluster.add_replica(2, 2);
    cluster.shards(2).destroy(SHARD);
    cluster.add_replica(2, 12);
    cluster.run_until_idle();
    let disk = &cluster.nodes[&2].disk;
    assert_eq!(disk.stored.as_ref().unwrap().replica, ReplicaId(12));
    assert!(disk.tombstones.contains(&ReplicaId(2)));
}

#[test]
fn a_replica_that_was_not_restored_can_get_a_tombstone() {
    let mut cluster = TestCluster::new(&[1], 5);
    cluster.crash(1, 0, 0);
    let mut shards = hcube_consensus::Shards::new(cluster.config.clone(), 1);
    shards.write_tombstone(SHARD, ReplicaId(1));
    shards.create(SHARD, ReplicaId(11), Base::default(), cluster.replica_nodes.clone());
    let write = shards.ready().write.unwrap();
    assert_eq!(write.ops[0], Op::Destroy { shard: SHARD, replica: ReplicaId(1) });
    let disk = &mut cluster.nodes.get_mut(&1).unwrap().disk;
    for op in &write.ops {
        disk.write(op, usize::MAX);
    }
    assert_eq!(disk.stored.as_ref().unwrap().replica, ReplicaId(11));
}

#[test]
fn messages_of_a_leader_are_accepted_once_its_node_is_known() {
    let mut cluster = TestCluster::new(&[1, 2, 3], 5);
    cluster.publish(b"before");
    let leader = cluster.catch_up();
    let follower = (1..=3).find(|node| *node != leader).unwrap();
    let mut others = cluster.replica_nodes.clone();
    others.remove(&ReplicaId(leader));
    cluster.shards(follower).set_nodes(SHARD, others.clone());
    let behind = cluster.applied(follower);
    cluster.publish(b"dropped");
    assert_eq!(cluster.applied(follower), behind, "messages from unknown replicas are dropped");
    // A replica's messages are only accepted from its own node, and `add_node` does not change known nodes.
    let third = (1..=3).find(|node| ![leader, follower].contains(node)).unwrap();
    cluster.shards(follower).add_node(SHARD, ReplicaId(leader), NodeId(99));
    cluster.shards(follower).add_node(SHARD, ReplicaId(third), NodeId(leader));
    cluster.publish(b"of another node");
    assert_eq!(cluster.applied(follower), behind);
    cluster.shards(follower).set_nodes(SHARD, others);
    cluster.shards(follower).add_node(SHARD, ReplicaId(leader), NodeId(leader));
    cluster.publish(b"received");
    cluster.catch_up();
    assert!(cluster.applied(follower) > behind);
}
