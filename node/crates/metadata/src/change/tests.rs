//! Tests of all changes and their errors.

mod bytes;
mod members;
mod placements;

use hcube_core::ids::{ClusterId, TopicId};
use hcube_core::meta::Founder;
use hcube_core::topic::Retention;

use super::*;
use crate::command::{CommandError, MetaCommand};
use crate::placement::NodeStatus;
use crate::{Loss, Placement, Topic, genesis};

const META: ShardId = ShardId::META;
const SLOT: ShardId = ShardId(1);

/// Nodes 1 to N at the vertices 0 to N-1, with the incarnations 101 to 100+N.
fn cube(peers: u16, replication: u8) -> Meta {
    let founder = |vertex: u16| Founder {
        incarnation: Incarnation(101 + u128::from(vertex)),
        vertex: Vertex(vertex),
        zone: String::new(),
        peer_address: format!("peer-{vertex}:1"),
        client_address: format!("client-{vertex}:1"),
    };
    genesis(ClusterId(1), (0..peers).map(founder).collect(), 4, replication).unwrap()
}

fn new_member(incarnation: u128, vertex: u16) -> NewMember {
    NewMember {
        incarnation: Incarnation(incarnation),
        vertex: Vertex(vertex),
        zone: "east".to_owned(),
        peer_address: "peer:1".to_owned(),
        client_address: "client:1".to_owned(),
        replaces: None,
    }
}

fn replacement(incarnation: u128, vertex: u16, node: u64) -> NewMember {
    NewMember { replaces: Some(NodeId(node)), ..new_member(incarnation, vertex) }
}

/// Applies a change twice. The second time must return the same result and change nothing.
fn apply(meta: &mut Meta, change: Change) -> Changed {
    let before = meta.epoch;
    let answer = meta.change(change.clone()).unwrap();
    let once = meta.clone();
    assert!(once.epoch - before <= 1, "one change, one epoch");
    assert_eq!(meta.change(change), Ok(answer.clone()));
    assert_eq!(*meta, once, "a retry changes nothing");
    answer
}

/// Applies a change for a specific version, which must fail the second time.
fn apply_once(meta: &mut Meta, change: Change) {
    assert_eq!(meta.change(change.clone()), Ok(Changed::Done));
    let once = meta.clone();
    assert!(matches!(meta.change(change), Err(ChangeError::Stale { .. })));
    assert_eq!(*meta, once);
}

/// Checks that the change is rejected and leaves the metadata unchanged.
fn rejected(meta: &Meta, change: Change) -> ChangeError {
    let mut after = meta.clone();
    let error = after.change(change).unwrap_err();
    assert_eq!(after, *meta, "a rejected change has no effect");
    error
}

fn join(meta: &mut Meta, new: NewMember) -> Member {
    match apply(meta, Change::AddMember(new)) {
        Changed::Member(member) => member,
        other => panic!("not a member: {other:?}"),
    }
}

fn drain(meta: &mut Meta, node: u64) {
    let changed = apply(meta, Change::Drain { node: NodeId(node) });
    assert!(matches!(changed, Changed::Member(Member { status: NodeStatus::Draining, .. })));
}

fn settle(meta: &mut Meta, shard: ShardId) {
    let version = meta.placement_of(shard).unwrap().version;
    apply(meta, Change::Settled { shard, version });
}

fn place(meta: &Meta, shard: ShardId, voters: &[u64], learners: &[u64]) -> Change {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
    let (voters, learners) = (nodes(voters), nodes(learners));
    let version = meta.placement_of(shard).map_or(0, |placement| placement.version);
    let leader = voters.first().copied().unwrap_or_default();
    Change::Place { shard, version, voters, learners, leader }
}

/// Places a shard on these nodes.
fn place_shard(meta: &mut Meta, shard: ShardId, voters: &[u64], learners: &[u64]) {
    let change = place(meta, shard, voters, learners);
    if nodes(meta.placement_of(shard).unwrap()) != (voters.to_vec(), learners.to_vec(), vec![]) {
        apply_once(meta, change);
    }
}

/// Moves all replicas away from a node.
fn move_all_from(meta: &mut Meta, node: u64) {
    let node = NodeId(node);
    let shards: Vec<ShardId> = meta.shards().map(|(shard, _)| shard).collect();
    for shard in shards {
        let placement = meta.placement_of(shard).unwrap();
        if !placement.votes(node) {
            continue;
        }
        let others =
            meta.active_members().map(|member| member.node).filter(|n| *n != node && !placement.votes(*n));
        let kept = placement.voting_nodes().filter(|n| *n != node).count();
        let mut voters: Vec<NodeId> = placement.voting_nodes().filter(|n| *n != node).collect();
        voters.extend(others.take(1 - kept % 2));
        let (version, leader) = (placement.version, voters[0]);
        apply_once(meta, Change::Place { shard, version, voters, learners: vec![], leader });
        settle(meta, shard);
    }
}

fn nodes(placement: &Placement) -> (Vec<u64>, Vec<u64>, Vec<u64>) {
    let of = |replicas: &[crate::Replica]| replicas.iter().map(|replica| replica.node.0).collect();
    (of(&placement.voters), of(&placement.learners), of(&placement.leaving))
}
