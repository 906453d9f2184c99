//! Changes of the replica placement.

use super::*;
use crate::rebalancer::{MoveLimits, Rebalancer, lacks_majority};

#[test]
fn read_replicas_count_as_replicas_of_a_node() {
    let mut meta = cube(4, 1);
    drain(&mut meta, 4);
    move_all_from(&mut meta, 4);
    assert_eq!(meta.replicas_hosted(NodeId(4)), 0);
    let voter = meta.placement[0].voters[0].node.0;
    place_shard(&mut meta, SLOT, &[voter], &[4]);
    assert_eq!(meta.replicas_hosted(NodeId(4)), 1);
}

#[test]
fn placing_a_shard_keeps_existing_replicas() {
    let mut meta = cube(4, 3);
    place_shard(&mut meta, SLOT, &[1, 2, 3], &[]);
    settle(&mut meta, SLOT);
    let before = meta.placement[0].clone();
    place_shard(&mut meta, SLOT, &[4, 2, 1], &[]);
    let after = meta.placement[0].clone();
    assert_eq!(nodes(&after), (vec![1, 2, 4], vec![], vec![3]));
    assert_eq!(after.voters[..2], before.voters[..2]);
    assert_eq!((after.version, after.settled, after.leader), (meta.epoch, false, NodeId(4)));
    // A voter that becomes a learner keeps its replica. So does a leaving node that is placed again.
    place_shard(&mut meta, SLOT, &[3], &[2]);
    let back = meta.placement[0].clone();
    assert_eq!(nodes(&back), (vec![3], vec![2], vec![1, 4]));
    assert_eq!((back.voters[0], back.learners[0]), (before.voters[2], before.voters[1]));
    let gone = back.leaving.clone();
    assert!(
        gone.iter().all(|replica| !meta.is_retired(SLOT, replica.id)),
        "they exist until the placement is settled"
    );
    settle(&mut meta, SLOT);
    assert!(gone.iter().all(|replica| meta.is_retired(SLOT, replica.id)));
    place_shard(&mut meta, SLOT, &[1, 3, 4], &[]);
    assert!(
        meta.placement[0].replicas().all(|replica| !gone.contains(&replica)),
        "replica ids are never reused"
    );
    assert!(!meta.is_retired(SLOT, ReplicaId(meta.next_replica)), "a future id is not retired");
}

#[test]
fn invalid_placements_are_rejected() {
    let mut meta = cube(4, 3);
    join(&mut meta, replacement(900, 0, 1));
    let wrong = ChangeError::Placement(SLOT);
    let cases: [(&[u64], &[u64]); 5] =
        [(&[], &[]), (&[2, 2, 3], &[]), (&[2], &[2]), (&[2, 3, 9], &[]), (&[2], &[9])];
    for (voters, learners) in cases {
        assert_eq!(rejected(&meta, place(&meta, SLOT, voters, learners)), wrong);
    }
    let leader = Change::Place {
        shard: SLOT,
        version: meta.placement[0].version,
        voters: vec![NodeId(2)],
        learners: vec![NodeId(3)],
        leader: NodeId(3),
    };
    assert_eq!(rejected(&meta, leader), wrong);
    assert_eq!(rejected(&meta, place(&meta, ShardId(99), &[2], &[])), ChangeError::Placement(ShardId(99)));
    // A lost node may keep its replica, but cannot get a new one.
    place_shard(&mut meta, SLOT, &[2, 3, 4], &[]);
    assert_eq!(rejected(&meta, place(&meta, SLOT, &[1, 2, 3], &[])), wrong);
}

#[test]
fn placing_a_shard_where_it_is_changes_nothing() {
    let meta = cube(4, 3);
    let placement = &meta.placement[0];
    let same = Change::Place {
        shard: SLOT,
        version: placement.version,
        voters: placement.voting_nodes().collect(),
        learners: vec![],
        leader: placement.leader,
    };
    let mut after = meta.clone();
    assert_eq!(after.change(same), Ok(Changed::Done));
    assert_eq!(after, meta);
}

#[test]
fn all_members_follow_the_metadata_shard() {
    let mut meta = cube(5, 3);
    place_shard(&mut meta, META, &[1, 2, 5], &[3]);
    assert_eq!(nodes(&meta.metadata), (vec![1, 2, 5], vec![3, 4], vec![]));
}

#[test]
fn only_voters_can_lead_and_the_version_stays() {
    let mut meta = cube(4, 3);
    let placement = meta.placement[0].clone();
    let version = placement.version;
    let other = placement.voting_nodes().find(|node| *node != placement.leader).unwrap();
    apply(&mut meta, Change::SetLeader { shard: SLOT, version, leader: other });
    assert_eq!((meta.placement[0].leader, meta.placement[0].version), (other, version));
    assert!(meta.placement[0].settled);
    let outside = (1..=4).map(NodeId).find(|node| !placement.votes(*node)).unwrap();
    let to_outside = Change::SetLeader { shard: SLOT, version, leader: outside };
    assert_eq!(rejected(&meta, to_outside), ChangeError::Placement(SLOT));
    let stale = ChangeError::Stale { shard: SLOT, version };
    assert_eq!(rejected(&meta, Change::SetLeader { shard: SLOT, version: 7, leader: other }), stale);
    let nowhere = Change::SetLeader { shard: ShardId(99), version, leader: other };
    assert_eq!(rejected(&meta, nowhere), ChangeError::Placement(ShardId(99)));
}

#[test]
fn settled_reports_for_other_versions_are_ignored() {
    let mut meta = cube(4, 3);
    place_shard(&mut meta, SLOT, &[1, 2, 4], &[]);
    place_shard(&mut meta, SLOT, &[1, 2, 3], &[4]);
    let before = meta.clone();
    let version = meta.placement[0].version;
    for other in [0, 1, version - 1, version + 1] {
        apply(&mut meta, Change::Settled { shard: SLOT, version: other });
    }
    apply(&mut meta, Change::Settled { shard: ShardId(99), version });
    assert_eq!(meta, before);
    apply(&mut meta, Change::Settled { shard: SLOT, version });
    assert!(meta.placement[0].settled && meta.placement[0].leaving.is_empty());
    assert_eq!((meta.epoch, meta.placement[0].version), (before.epoch + 1, version));
}

#[test]
fn a_damaged_replica_is_replaced_on_the_same_node() {
    let mut meta = cube(4, 3);
    for shard in [META, SLOT] {
        let before = meta.placement_of(shard).unwrap().clone();
        let damaged = before.voters[1];
        apply(&mut meta, Change::ReplaceReplica { shard, replica: damaged.id });
        let after = meta.placement_of(shard).unwrap().clone();
        assert_eq!(nodes(&after).0, nodes(&before).0);
        assert_eq!(after.leaving, [damaged]);
        assert_eq!((after.settled, after.version), (false, meta.epoch));
        let new = after.voters[1];
        assert_eq!(after.replica_on(damaged.node), Some(new.id));
        assert!(new.id > damaged.id && !before.all().any(|replica| replica.id == new.id));
        // The new replica is damaged as well.
        apply(&mut meta, Change::ReplaceReplica { shard, replica: new.id });
        assert_eq!(meta.placement_of(shard).unwrap().leaving, [damaged, new]);
        settle(&mut meta, shard);
        assert!(meta.is_retired(shard, damaged.id) && meta.is_retired(shard, new.id));
    }
    // Move the slot off the node and back before the placement settles. Only the newest replica exists.
    place_shard(&mut meta, SLOT, &[1, 2, 3], &[]);
    settle(&mut meta, SLOT);
    let damaged = meta.placement[0].voters[2];
    apply(&mut meta, Change::ReplaceReplica { shard: SLOT, replica: damaged.id });
    let newest = meta.placement[0].voters[2];
    place_shard(&mut meta, SLOT, &[1, 2, 4], &[]);
    assert_eq!(meta.placement[0].leaving, [damaged, newest]);
    let mut back = meta.clone();
    place_shard(&mut back, SLOT, &[1, 2, 3], &[]);
    assert_eq!(back.placement[0].voters[2], newest);
    let (version, survivor) = (meta.placement[0].version, Some(damaged.node));
    apply_once(&mut meta, Change::Recover { shard: SLOT, version, survivor });
    assert_eq!(meta.placement[0].voters, [newest]);
    let before = meta.clone();
    apply(&mut meta, Change::ReplaceReplica { shard: ShardId(99), replica: ReplicaId(1) });
    apply(&mut meta, Change::ReplaceReplica { shard: SLOT, replica: ReplicaId(9999) });
    assert_eq!(meta, before);
}

#[test]
fn recovery_keeps_the_survivors_replica() {
    let mut meta = cube(4, 3);
    place_shard(&mut meta, SLOT, &[1, 2, 3], &[]);
    settle(&mut meta, SLOT);
    join(&mut meta, replacement(900, 0, 1));
    join(&mut meta, replacement(901, 1, 2));
    let placement = meta.placement[0].clone();
    let recover = |survivor: Option<u64>| Change::Recover {
        shard: SLOT,
        version: placement.version,
        survivor: survivor.map(NodeId),
    };
    for node in [1, 4, 9] {
        assert_eq!(
            rejected(&meta, recover(Some(node))),
            ChangeError::Placement(SLOT),
            "{node} has no replica"
        );
    }
    let version = placement.version - 1;
    let stale = Change::Recover { shard: SLOT, version, survivor: Some(NodeId(3)) };
    assert!(matches!(rejected(&meta, stale), ChangeError::Stale { .. }));
    let metadata = Change::Recover { shard: META, version: meta.metadata.version, survivor: Some(NodeId(3)) };
    assert_eq!(rejected(&meta, metadata), ChangeError::Placement(META));

    let mut reset = meta.clone();
    apply_once(&mut meta, recover(Some(3)));
    let alone = &meta.placement[0];
    assert_eq!(nodes(alone), (vec![3], vec![], vec![1, 2]));
    assert_eq!(alone.voters[0], placement.voters[2], "the survivor keeps its replica");
    assert_eq!((alone.leader, alone.forced_version, alone.version), (NodeId(3), meta.epoch, meta.epoch));
    assert!(!alone.settled);
    assert_eq!(meta.losses, [Loss { shard: SLOT, epoch: meta.epoch, survivor: Some(NodeId(3)) }]);

    // Without a survivor, the shard starts with a new replica.
    let next = reset.next_replica;
    apply_once(&mut reset, recover(None));
    let first = &reset.placement[0];
    assert_eq!(nodes(first), (vec![3], vec![], vec![1, 2, 3]));
    assert_eq!((first.voters[0].id, reset.next_replica), (ReplicaId(next), next + 1));
    assert_eq!(reset.losses, [Loss { shard: SLOT, epoch: reset.epoch, survivor: None }]);
    settle(&mut reset, SLOT);
    assert!(placement.all().all(|replica| reset.is_retired(SLOT, replica.id)));
}

#[test]
fn lost_previous_voters_count_while_replicas_are_moving() {
    let mut meta = cube(5, 3);
    place_shard(&mut meta, SLOT, &[1, 2, 3], &[]);
    settle(&mut meta, SLOT);
    // The first voter is lost and its replica is moving when the second one is lost.
    join(&mut meta, replacement(900, 0, 1));
    place_shard(&mut meta, SLOT, &[3, 4, 5], &[]);
    let lacks = |meta: &Meta| lacks_majority(meta, &meta.placement[0]);
    assert_eq!((nodes(&meta.placement[0]).2, lacks(&meta)), (vec![1, 2], false));
    join(&mut meta, replacement(901, 1, 2));
    assert!(lacks(&meta), "two of the three previous voters are lost");
    let mut arrived = meta.clone();
    settle(&mut arrived, SLOT);
    assert!(!lacks(&arrived), "the new voters are in place");
    let version = meta.placement[0].version;
    apply_once(&mut meta, Change::Recover { shard: SLOT, version, survivor: Some(NodeId(3)) });
    assert_eq!((nodes(&meta.placement[0]).0, lacks(&meta)), (vec![3], false));
}

#[test]
fn metadata_recovery_keeps_one_voter_and_the_vertices_of_lost_nodes() {
    let mut meta = cube(5, 3);
    join(&mut meta, new_member(900, 5));
    let before = meta.clone();
    let recover = |survivor: u64, lost: &[u64]| Change::RecoverMetadata {
        survivor: NodeId(survivor),
        lost: lost.iter().copied().map(NodeId).collect(),
    };
    for (survivor, lost) in [(9, vec![1]), (2, vec![1, 2])] {
        assert_eq!(rejected(&meta, recover(survivor, &lost)), ChangeError::Placement(META));
    }
    let epoch = meta.epoch + 1;
    assert_eq!(meta.change(recover(4, &[1, 2, 3])), Ok(Changed::MetadataRecovered { epoch }));
    let (alone, epoch) = (meta.metadata.clone(), meta.epoch);
    assert_eq!(nodes(&alone), (vec![4], vec![5, 6], vec![]));
    let kept = |replica: &crate::Replica| before.metadata.all().any(|hosted| hosted == *replica);
    assert!(alone.replicas().all(|replica| kept(&replica)), "the remaining peers keep their replicas");
    assert_eq!((alone.forced_version, alone.version, alone.settled), (epoch, epoch, false));
    assert_eq!(meta.losses, [Loss { shard: META, epoch, survivor: Some(NodeId(4)) }]);
    assert_eq!(meta.cube(), before.cube());
    for lost in [1, 2, 3].map(NodeId) {
        assert!(meta.is_lost(lost) && meta.retired.contains_key(&before.members[&lost].incarnation));
        assert_eq!(rejected(&meta, Change::Drain { node: lost }), ChangeError::Retired(lost));
        assert_eq!(rejected(&meta, Change::CancelDrain { node: lost }), ChangeError::Retired(lost));
    }
    assert!(matches!(rejected(&meta, place(&meta, META, &[1, 4, 5], &[])), ChangeError::Placement(META)));
    let stuck = meta.placement.iter().filter(|placement| lacks_majority(&meta, placement)).count();
    let two_of = |p: &&Placement| p.voting_nodes().filter(|node| node.0 <= 3).count() >= 2;
    assert_eq!(stuck, meta.placement.iter().filter(two_of).count());

    // Empty peers replace the lost ones, and the metadata shard gets its voters back.
    for (incarnation, vertex) in [(901, 0), (902, 1), (903, 2)] {
        let member = join(&mut meta, replacement(incarnation, vertex, u64::from(vertex) + 1));
        assert_eq!(member.status, NodeStatus::Active);
    }
    assert_eq!(meta.present().count(), 6);
    let changes = Rebalancer::default().next(&meta, MoveLimits::default()).unwrap();
    let refill = changes.iter().find(|change| matches!(change, Change::Place { shard: META, .. }));
    apply_once(&mut meta, refill.unwrap().clone());
    assert_eq!(meta.metadata.voters.len(), 5);
    assert!(meta.metadata.votes(NodeId(4)), "{:?}", meta.metadata);
    assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
}
