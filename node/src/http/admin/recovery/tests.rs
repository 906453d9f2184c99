//! Which slots are recovered, and from which replica.

use hcube_core::ids::{ClusterId, Incarnation, Slot, Vertex};
use hcube_core::meta::Founder;
use hcube_core::meta::change::NewMember;
use hcube_metadata::{MetaCommand, genesis};

use super::*;

/// Seven peers, and four slots with five replicas each. Replaces the first `count` voters of slot 0, and returns all of its
/// voters.
fn after_losses(count: usize) -> (Meta, Vec<NodeId>) {
    let founder = |vertex: u16| Founder {
        incarnation: Incarnation(u128::from(vertex) + 1),
        vertex: Vertex(vertex),
        zone: String::new(),
        peer_address: "peer:1".into(),
        client_address: "client:1".into(),
    };
    let mut meta = genesis(ClusterId(1), (0..7).map(founder).collect(), 4, 5).unwrap();
    let voters: Vec<NodeId> = meta.placement[0].voting_nodes().collect();
    assert_eq!(voters.len(), 5);
    for node in &voters[..count] {
        let vertex = meta.members[node].vertex;
        let new = NewMember {
            incarnation: Incarnation(100 + u128::from(node.0)),
            vertex,
            zone: String::new(),
            peer_address: "peer:1".into(),
            client_address: "client:1".into(),
            replaces: Some(*node),
        };
        meta.apply(MetaCommand::Change(Change::AddMember(new))).unwrap();
    }
    (meta, voters)
}

fn is_stuck(meta: &Meta, lost: &[NodeId]) -> bool {
    let lost = lost.iter().copied().collect();
    stuck_shards(meta, &lost).iter().any(|(shard, _)| *shard == Slot(0).into())
}

/// The status of a replica of slot 0 with this last entry.
fn replica(last: (u64, u64)) -> Vec<SlotStatus> {
    let (slot, lost_majority) = (Slot(0), true);
    vec![SlotStatus {
        slot,
        bytes: 1,
        leads: false,
        in_sync: true,
        in_configuration: true,
        lost_majority,
        last,
    }]
}

fn recovery(meta: &Meta, statuses: &SurvivorStatuses) -> Result<Option<Change>, Code> {
    let shard = Slot(0).into();
    let placement = meta.placement_of(shard).unwrap();
    match recovery_of(meta, shard, placement, statuses) {
        Ok(recovery) => Ok(recovery.map(|(_, change)| change)),
        Err(problem) => Err(problem.code),
    }
}

#[test]
fn a_slot_without_majority_recovers_from_its_most_recent_replica() {
    let (meta, voters) = after_losses(2);
    assert!(!is_stuck(&meta, &voters[..2]), "three of five voters are left");
    let (meta, voters) = after_losses(3);
    assert!(is_stuck(&meta, &voters[..3]) && !is_stuck(&meta, &voters[..2]), "all lost nodes must be listed");
    let version = meta.placement[0].version;
    let mut statuses =
        SurvivorStatuses::from([(voters[3], Some(replica((2, 9)))), (voters[4], Some(replica((3, 4))))]);
    let survivor = Some(voters[4]);
    let expected = Change::Recover { shard: Slot(0).into(), version, survivor };
    assert_eq!(recovery(&meta, &statuses), Ok(Some(expected)));
    statuses.insert(voters[3], None);
    assert_eq!(recovery(&meta, &statuses), Err(Code::SurvivorUnreachable));
    let mut leads = replica((3, 4));
    leads[0].leads = true;
    statuses.insert(voters[4], Some(leads));
    assert_eq!(recovery(&meta, &statuses), Ok(None), "the slot has a leader");
}

#[test]
fn a_slot_without_replicas_starts_empty() {
    let (mut meta, voters) = after_losses(5);
    assert!(is_stuck(&meta, &voters));
    let change = recovery(&meta, &SurvivorStatuses::new()).unwrap().unwrap();
    assert!(matches!(change, Change::Recover { survivor: None, .. }), "{change:?}");
    meta.apply(MetaCommand::Change(change)).unwrap();
    let recovered = &meta.placement[0];
    assert_eq!((recovered.voters.len(), meta.losses.len(), meta.losses[0].survivor), (1, 1, None));
    assert!(meta.members.contains_key(&recovered.voters[0].node), "the new replica is on a member");
    assert!(!lacks_majority(&meta, recovered));
    // The new replica has a new ID, so that it cannot be mistaken for a lost one.
    assert!(recovered.leaving.iter().all(|old| old.id < recovered.voters[0].id));
}

#[test]
fn peers_that_were_lost_with_the_metadata_need_no_replacement() {
    let (mut meta, voters) = after_losses(0);
    let lost = voters[..3].to_vec();
    let change = Change::RecoverMetadata { survivor: voters[4], lost: lost.clone() };
    meta.apply(MetaCommand::Change(change)).unwrap();
    assert!(is_stuck(&meta, &lost));
    let statuses =
        SurvivorStatuses::from([(voters[3], Some(replica((2, 9)))), (voters[4], Some(replica((2, 9))))]);
    let change = recovery(&meta, &statuses).unwrap().unwrap();
    meta.apply(MetaCommand::Change(change)).unwrap();
    assert!(!lacks_majority(&meta, &meta.placement[0]));
}
