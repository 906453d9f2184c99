//! Rejected proposals, and actions that wait for the disk.

use bytes::Bytes;
use hcube_consensus::{ConfStep, EntryKind, ProposeError, Replayed, Shards};
use hcube_core::ids::{ReplicaId, ShardId};

use super::cluster::{SHARD, TestCluster, ids};

#[test]
fn invalid_changes_return_the_reason() {
    let mut cluster = TestCluster::new(&[1, 2, 3], 1);
    let leader = cluster.elect();
    let follower = (1..=3).find(|node| *node != leader).unwrap();
    let add = ConfStep::AddLearner(ReplicaId(4));
    assert_eq!(cluster.shards(leader).propose_conf(ShardId(1), &add, 1), Err(ProposeError::NoReplica));
    assert_eq!(cluster.shards(follower).propose_conf(SHARD, &add, 1), Err(ProposeError::NotLeader));
    assert_eq!(
        cluster.shards(leader).propose_conf(SHARD, &ConfStep::LeaveJoint, 1),
        Err(ProposeError::Invalid)
    );
    let proposed = cluster.shards(leader).propose_conf(SHARD, &add, 77).unwrap();
    assert!(cluster.shards(leader).has_pending_conf_change(SHARD));
    let second = ConfStep::AddLearner(ReplicaId(5));
    assert_eq!(cluster.shards(leader).propose_conf(SHARD, &second, 1), Err(ProposeError::Dropped));
    cluster.run_until_idle();
    assert!(!cluster.shards(leader).has_pending_conf_change(SHARD));
    let applied = &cluster.entries[&proposed.index];
    assert_eq!(EntryKind::of(1, &applied.data), Ok(EntryKind::Conf { version: 77 }));
    assert_eq!(cluster.shards(leader).propose_conf(SHARD, &add, 1), Err(ProposeError::Invalid));
}

#[test]
fn changes_are_dropped_during_a_leadership_transfer() {
    let mut cluster = TestCluster::new(&[1, 2, 3], 2);
    let leader = cluster.elect();
    let other = (1..=3).find(|node| *node != leader).unwrap();
    cluster.shards(leader).transfer(SHARD, ReplicaId(other));
    let add = ConfStep::AddLearner(ReplicaId(4));
    assert_eq!(cluster.shards(leader).propose_conf(SHARD, &add, 1), Err(ProposeError::Dropped));
}

#[test]
fn a_sole_voter_sends_nothing_before_its_term_is_durable() {
    let mut cluster = TestCluster::new(&[1], 3);
    cluster.add_replica(2, 2);
    cluster.step(&ConfStep::AddLearner(ReplicaId(2)));
    cluster.crash(1, 0, 0);
    cluster.restart(1);
    for _ in 0..40 {
        cluster.shards(1).tick();
        cluster.process_output(1);
    }
    assert!(cluster.shards(1).role(SHARD).unwrap().leads, "it elects itself before the write completes");
    cluster.propose(1, b"same place, same term").unwrap();
    cluster.process_output(1);
    assert!(cluster.network.is_empty(), "its term is not durable yet");
    cluster.run_until_idle();
    assert_eq!(cluster.applied(2), cluster.applied(1));
}

#[test]
fn a_sole_voter_cannot_campaign_before_its_log_is_written() {
    let mut cluster = TestCluster::new(&[1, 2], 4);
    let leader = cluster.elect();
    let other = 3 - leader;
    cluster.step(&ConfStep::EnterJoint { voters: ids(&[other]), demote: Vec::new() });
    cluster.shards(leader).propose_conf(SHARD, &ConfStep::LeaveJoint, 1).unwrap();
    cluster.process_output(leader);
    cluster.deliver_all();
    cluster.process_output(other);
    cluster.persist(other);
    // One more entry is being written when the replica becomes the sole voter.
    cluster.propose(leader, b"behind").unwrap();
    cluster.process_output(leader);
    cluster.persist(leader);
    cluster.deliver_all();
    cluster.process_output(leader);
    cluster.deliver_all();
    cluster.process_output(other);
    assert_eq!(cluster.conf(other).voters, ids(&[other]));
    assert!(!cluster.nodes[&other].writes.is_empty());
    for _ in 0..60 {
        cluster.shards(other).tick();
        cluster.shards(other).campaign(SHARD);
        cluster.process_output(other);
    }
    assert!(!cluster.shards(other).role(SHARD).unwrap().leads);
    cluster.run_until_idle();
    cluster.shards(other).campaign(SHARD);
    assert!(cluster.shards(other).role(SHARD).unwrap().leads);
    cluster.publish(b"after");
}

#[test]
fn elections_are_reproducible() {
    let run = || {
        let mut cluster = TestCluster::new(&[1, 2, 3, 4, 5], 6);
        let mut trace = Vec::new();
        for voters in [&[1, 2, 3][..], &[4, 5], &[1, 2, 3, 4, 5]] {
            let leader = cluster.elect();
            for id in voters {
                if !cluster.conf(leader).contains(ReplicaId(*id)) {
                    cluster.step(&ConfStep::AddLearner(ReplicaId(*id)));
                }
            }
            // The leader may be a member of either half.
            cluster.step(&ConfStep::EnterJoint { voters: ids(voters), demote: Vec::new() });
            let leader = cluster.elect();
            cluster.shards(leader).propose_conf(SHARD, &ConfStep::LeaveJoint, 1).unwrap();
            for _ in 0..40 {
                cluster.tick();
                let roles = cluster.up().into_iter().map(|node| cluster.shards(node).role(SHARD).unwrap());
                trace.push(roles.map(|role| (role.term, role.leader)).collect::<Vec<_>>());
            }
            cluster.publish(b"entry");
        }
        trace
    };
    assert_eq!(run(), run());
}

#[test]
fn entries_of_unknown_kinds_are_not_restored() {
    let mut cluster = TestCluster::new(&[1], 5);
    cluster.step(&ConfStep::AddLearner(ReplicaId(2)));
    cluster.crash(1, 0, 0);
    let existing = cluster.nodes[&1].disk.stored.as_ref().unwrap();
    let tail: Vec<_> = existing.entries.iter().map(|(entry, _)| entry.data.clone()).collect();
    let replayed = Replayed { applied: existing.base.index, confs: Vec::new(), tail };
    let recovered = cluster.nodes[&1].disk.recover().unwrap();
    let conf_at = recovered.entries.iter().position(|entry| entry.kind == 1).unwrap();
    let restore = |recovered, replayed| {
        Shards::new(cluster.config.clone(), 1).restore(
            SHARD,
            &recovered,
            replayed,
            cluster.replica_nodes.clone(),
        )
    };
    let mut unknown = recovered.clone();
    unknown.entries[conf_at].kind = 2;
    let index = unknown.entries[conf_at].index;
    assert_eq!(restore(unknown, replayed.clone()).unwrap_err().index, index);
    let mut empty = replayed.clone();
    empty.tail[conf_at] = Bytes::new();
    assert_eq!(restore(recovered.clone(), empty).unwrap_err().index, index);
    assert!(restore(recovered, replayed).is_ok());
}
