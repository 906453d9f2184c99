//! Membership changes and cluster-wide settings.

use super::*;

#[test]
fn a_peer_joins_at_the_next_vertex_as_a_metadata_learner() {
    let mut meta = cube(3, 3);
    let member = join(&mut meta, new_member(900, 3));
    assert_eq!((member.node, member.vertex, member.status), (NodeId(4), Vertex(3), NodeStatus::Active));
    assert_eq!(nodes(&meta.metadata), (vec![1, 2, 3], vec![4], vec![]));
    assert!(!meta.metadata.settled && meta.metadata.version == meta.epoch);
    assert_eq!(
        rejected(&meta, Change::AddMember(new_member(901, 5))),
        ChangeError::NotNext { next: Vertex(4) }
    );
    let taken = ChangeError::VertexTaken { vertex: Vertex(3), node: NodeId(4) };
    assert_eq!(rejected(&meta, Change::AddMember(new_member(901, 3))), taken);
    assert_eq!(join(&mut meta, new_member(901, 4)).node, NodeId(5));
}

#[test]
fn an_incarnation_can_join_only_once() {
    let mut meta = cube(3, 1);
    let member = join(&mut meta, new_member(900, 3));
    // A retry with another address returns the existing member.
    let again = NewMember { peer_address: "elsewhere:1".to_owned(), ..new_member(900, 3) };
    assert_eq!(join(&mut meta, again), member);
    let used = |node| ChangeError::IncarnationUsed { node: NodeId(node) };
    assert_eq!(rejected(&meta, Change::AddMember(new_member(900, 4))), used(4));
    settle(&mut meta, META);
    drain(&mut meta, 4);
    apply(&mut meta, Change::RemoveMember { node: NodeId(4) });
    assert_eq!(rejected(&meta, Change::AddMember(new_member(900, 3))), used(4));
    join(&mut meta, replacement(901, 0, 1));
    assert_eq!(rejected(&meta, Change::AddMember(new_member(101, 3))), used(1));
}

#[test]
fn the_number_of_peers_is_limited() {
    let meta = cube(limits::PEERS_MAX, 1);
    assert_eq!(
        rejected(&meta, Change::AddMember(new_member(9000, limits::PEERS_MAX))),
        ChangeError::TooManyPeers
    );
}

#[test]
fn invalid_addresses_and_zones_are_rejected() {
    let meta = cube(1, 1);
    let text = |what: &str| ChangeError::Text(what.to_owned());
    let long = "a".repeat(limits::ADDRESS_BYTES_MAX + 1);
    let longest = long[1..].to_owned();
    for address in [String::new(), long.clone()] {
        let peer = NewMember { peer_address: address.clone(), ..new_member(900, 1) };
        assert_eq!(rejected(&meta, Change::AddMember(peer)), text("peer address"));
        let client = NewMember { client_address: address, ..new_member(900, 1) };
        assert_eq!(rejected(&meta, Change::AddMember(client)), text("client address"));
    }
    assert_eq!(
        rejected(&meta, Change::AddMember(NewMember { zone: long, ..new_member(900, 1) })),
        text("zone")
    );
    let good = NewMember { zone: String::new(), peer_address: longest, ..new_member(900, 1) };
    assert!(meta.clone().change(Change::AddMember(good)).is_ok());
}

#[test]
fn a_replacement_inherits_vertex_status_and_vote_but_not_leadership() {
    let mut meta = cube(3, 3);
    allow_drains(&mut meta);
    let leader = meta.metadata.leader;
    let old = meta.members[&leader].clone();
    let vertex = old.vertex.0;
    let member = join(&mut meta, replacement(900, vertex, leader.0));
    assert_eq!((member.node, member.vertex, member.status), (NodeId(4), old.vertex, NodeStatus::Active));
    assert!(!meta.members.contains_key(&leader));
    assert_eq!(meta.lost[&leader].status, NodeStatus::Dead);
    assert!(meta.metadata.votes(NodeId(4)) && !meta.metadata.votes(leader));
    assert_ne!(meta.metadata.leader, NodeId(4), "it has no data yet");
    assert_eq!(meta.metadata.leaving.len(), 1);
    // The replaced node stays listed while slots have a replica on it.
    assert!(meta.placement[0].votes(leader));
    settle(&mut meta, META);
    assert!(meta.lost.contains_key(&leader));
    for slot in 1..=4 {
        place_shard(&mut meta, ShardId(slot), &[2, 3, 4], &[]);
        settle(&mut meta, ShardId(slot));
    }
    assert!(meta.lost.is_empty());
    assert_eq!(rejected(&meta, Change::Drain { node: leader }), ChangeError::Retired(leader));
}

/// The replication factor can always be lowered, but drains limit how far it can be raised.
fn allow_drains(meta: &mut Meta) {
    apply(meta, Change::SetReplication { replication: 1 });
}

#[test]
fn a_replacement_continues_the_drain() {
    let mut meta = cube(3, 1);
    drain(&mut meta, 3);
    assert_eq!(join(&mut meta, replacement(900, 2, 3)).status, NodeStatus::Draining);
}

#[test]
fn only_the_peer_at_that_vertex_is_replaced() {
    let mut meta = cube(3, 1);
    let replace = |vertex, node| Change::AddMember(replacement(900, vertex, node));
    let not = |vertex, node| ChangeError::NotReplaced { vertex: Vertex(vertex), node: NodeId(node) };
    assert_eq!(rejected(&meta, replace(1, 1)), not(1, 2));
    assert_eq!(rejected(&meta, replace(7, 1)), not(0, 1));
    assert_eq!(rejected(&meta, replace(7, 9)), ChangeError::UnknownNode(NodeId(9)));
    join(&mut meta, replacement(901, 1, 2));
    assert_eq!(rejected(&meta, replace(1, 2)), not(1, 4), "it was already replaced");
    assert_eq!(rejected(&meta, replace(7, 2)), ChangeError::Retired(NodeId(2)));
}

#[test]
fn only_the_highest_vertices_can_be_drained() {
    let mut meta = cube(6, 3);
    let not_highest = |vertex| ChangeError::NotHighest { highest: Vertex(vertex) };
    assert_eq!(rejected(&meta, Change::Drain { node: NodeId(5) }), not_highest(5));
    drain(&mut meta, 6);
    assert_eq!(rejected(&meta, Change::Drain { node: NodeId(4) }), not_highest(4));
    drain(&mut meta, 5);
    let mut older = meta.clone();
    older.feature_level = hcube_core::feature::TIERING - 1;
    assert_eq!(rejected(&older, Change::Drain { node: NodeId(4) }), ChangeError::DrainLimit);
    drain(&mut meta.clone(), 4);
    assert_eq!(rejected(&meta, Change::Drain { node: NodeId(9) }), ChangeError::UnknownNode(NodeId(9)));
    assert_eq!(rejected(&meta, Change::AddMember(new_member(900, 6))), ChangeError::Draining(NodeId(5)));
    // Only the highest draining vertex can be removed.
    move_all_from(&mut meta, 5);
    move_all_from(&mut meta, 6);
    assert_eq!(rejected(&meta, Change::RemoveMember { node: NodeId(5) }), not_highest(5));
    assert_eq!(apply(&mut meta, Change::RemoveMember { node: NodeId(6) }), Changed::Removed(NodeId(6)));
    settle(&mut meta, META);
    assert_eq!(apply(&mut meta, Change::RemoveMember { node: NodeId(5) }), Changed::Removed(NodeId(5)));
}

#[test]
fn cancelling_a_drain_keeps_lower_vertices_too() {
    let draining = |meta: &Meta| -> Vec<bool> {
        meta.members.values().map(|member| member.status == NodeStatus::Draining).collect()
    };
    let mut meta = cube(4, 1);
    drain(&mut meta, 4);
    drain(&mut meta, 3);
    apply(&mut meta, Change::CancelDrain { node: NodeId(3) });
    assert_eq!(draining(&meta), [false, false, false, true]);
    drain(&mut meta, 3);
    apply(&mut meta, Change::CancelDrain { node: NodeId(4) });
    assert_eq!(draining(&meta), [false; 4]);
    let epoch = meta.epoch;
    apply(&mut meta, Change::CancelDrain { node: NodeId(4) });
    assert_eq!(meta.epoch, epoch, "nothing was cancelled");
    assert_eq!(rejected(&meta, Change::CancelDrain { node: NodeId(9) }), ChangeError::UnknownNode(NodeId(9)));
}

#[test]
fn drains_cannot_leave_fewer_peers_than_replicas() {
    let mut meta = cube(5, 3);
    drain(&mut meta, 5);
    drain(&mut meta, 4);
    let few = |left, replication| ChangeError::TooFewPeers { left, replication };
    assert_eq!(rejected(&meta, Change::SetReplication { replication: 5 }), few(3, 5));
    let mut small = cube(3, 3);
    assert_eq!(rejected(&small, Change::Drain { node: NodeId(3) }), few(2, 3));
    apply(&mut small, Change::SetReplication { replication: 1 });
    drain(&mut small, 3);
    assert_eq!(rejected(&small, Change::SetReplication { replication: 3 }), few(2, 3));
    drain(&mut small, 2);
    assert_eq!(rejected(&cube(1, 1), Change::Drain { node: NodeId(1) }), few(0, 1));
}

#[test]
fn the_replication_factor_is_odd_and_may_exceed_the_number_of_peers() {
    let mut meta = cube(3, 3);
    for replication in [0, 2, 4, 6, 8, 9] {
        assert_eq!(
            rejected(&meta, Change::SetReplication { replication }),
            ChangeError::Replication(replication)
        );
    }
    for replication in [7, 5, 1, 3] {
        apply(&mut meta, Change::SetReplication { replication });
        assert_eq!(meta.replication, replication);
    }
}

#[test]
fn only_drained_empty_peers_are_removed_and_ids_are_never_reused() {
    let mut meta = cube(4, 3);
    let remove = Change::RemoveMember { node: NodeId(4) };
    assert_eq!(rejected(&meta, remove.clone()), ChangeError::NotDraining(NodeId(4)));
    let unknown = Change::RemoveMember { node: NodeId(9) };
    assert_eq!(rejected(&meta, unknown), ChangeError::UnknownNode(NodeId(9)));
    drain(&mut meta, 4);
    let hosted = meta.replicas_hosted(NodeId(4));
    assert!(hosted > 0);
    assert_eq!(rejected(&meta, remove.clone()), ChangeError::NotEmpty { node: NodeId(4), replicas: hosted });
    let at_first = meta.clone();
    move_all_from(&mut meta, 4);
    // Unsettled placements may still count the node's vote.
    place_shard(&mut meta, SLOT, &[1, 2, 4], &[]);
    settle(&mut meta, SLOT);
    place_shard(&mut meta, SLOT, &[1, 2, 3], &[]);
    assert!(matches!(rejected(&meta, remove.clone()), ChangeError::NotEmpty { replicas: 1, .. }));
    settle(&mut meta, SLOT);
    place_shard(&mut meta, META, &[1], &[]);
    assert!(matches!(rejected(&meta, remove.clone()), ChangeError::NotEmpty { replicas: 1, .. }));
    settle(&mut meta, META);
    assert_eq!(apply(&mut meta, remove.clone()), Changed::Removed(NodeId(4)));
    assert_eq!(nodes(&meta.metadata).2, [4], "the removed node is still leaving the metadata shard");
    settle(&mut meta, META);
    assert!(nodes(&meta.metadata).2.is_empty());
    assert_eq!(meta.retired[&Incarnation(104)], NodeId(4));
    for change in [Change::Drain { node: NodeId(4) }, Change::CancelDrain { node: NodeId(4) }] {
        assert_eq!(rejected(&meta, change), ChangeError::Retired(NodeId(4)));
    }
    let next = join(&mut meta, new_member(900, 3));
    assert_eq!(next.node, NodeId(5), "node ids are never reused");
    let before: Vec<ReplicaId> = at_first.shards().flat_map(|(_, p)| p.all().map(|r| r.id)).collect();
    let replica = meta.metadata.replica_on(next.node).unwrap();
    assert!(!before.contains(&replica) && replica.0 > before.iter().map(|id| id.0).max().unwrap());
}

#[test]
fn read_replicas_are_set_per_topic_and_deleted_with_it() {
    let mut meta = cube(4, 1);
    let name: Name = "orders".parse().unwrap();
    let id = TopicId(7);
    let set = |count| Change::SetReadReplicas { topic: "orders".parse().unwrap(), count };
    assert_eq!(rejected(&meta, set(1)), ChangeError::UnknownTopic);
    let (retention, owner) = (Retention::default(), String::new());
    let topic =
        Topic { id, name: name.clone(), partitions: 2, retention, version: 0, owner, groups: Vec::new() };
    meta.apply(MetaCommand::CreateTopic(topic)).unwrap();
    assert_eq!(rejected(&meta, set(limits::READ_REPLICAS_MAX + 1)), ChangeError::TooManyReadReplicas);
    for count in [limits::READ_REPLICAS_MAX, 0, 2] {
        apply(&mut meta, set(count));
        assert_eq!(meta.read_replicas_of(id), count);
    }
    let epoch = meta.epoch;
    meta.apply(MetaCommand::DeleteTopic { name, id }).unwrap();
    assert!(meta.read_replicas.is_empty());
    assert_eq!(meta.epoch, epoch + 1, "the rebalancer is notified by the epoch");
}

#[test]
fn pausing_and_resuming_change_the_epoch() {
    let mut meta = cube(1, 1);
    for paused in [true, false] {
        let epoch = meta.epoch;
        apply(&mut meta, Change::SetPaused { paused });
        assert_eq!((meta.paused, meta.epoch), (paused, epoch + 1));
    }
}

#[test]
fn commands_return_the_error_of_a_change() {
    let mut meta = cube(1, 1);
    let outcome = meta.apply(MetaCommand::Change(Change::SetReplication { replication: 2 }));
    assert_eq!(outcome, Err(CommandError::Change(ChangeError::Replication(2))));
}

#[test]
fn the_feature_level_never_decreases() {
    let mut meta = cube(3, 3);
    let (level, epoch) = (meta.feature_level, meta.epoch);
    for (asked, found, at) in [(level + 2, level + 2, epoch + 1), (level + 1, level + 2, epoch + 1)] {
        let change = Change::RaiseLevel { level: asked };
        assert_eq!(
            meta.apply(MetaCommand::Change(change)),
            Ok(crate::command::Effect::Changed(Changed::Done))
        );
        assert_eq!((meta.feature_level, meta.epoch), (found, at));
    }
}

#[test]
fn only_the_disk_of_a_member_changes_its_addresses() {
    let mut meta = cube(3, 3);
    let moved = |node: u64, incarnation: u128| {
        Change::SetAddresses(MemberAddresses {
            node: NodeId(node),
            incarnation: Incarnation(incarnation),
            peer_address: "elsewhere:1".to_owned(),
            client_address: "elsewhere:2".to_owned(),
        })
    };
    let before = meta.clone();
    let Changed::Member(member) = apply(&mut meta, moved(2, 102)) else { panic!("not a member") };
    assert_eq!((&*member.peer_address, &*member.client_address), ("elsewhere:1", "elsewhere:2"));
    let expected = Member {
        peer_address: member.peer_address,
        client_address: member.client_address,
        ..before.members[&NodeId(2)].clone()
    };
    assert_eq!(meta.members[&NodeId(2)], expected, "nothing else changes");
    assert_eq!((meta.epoch, &meta.placement), (before.epoch + 1, &before.placement));

    assert_eq!(rejected(&meta, moved(2, 101)), ChangeError::UnknownNode(NodeId(2)));
    assert_eq!(rejected(&meta, moved(9, 102)), ChangeError::UnknownNode(NodeId(9)));
    // A late request of a disk that was replaced.
    join(&mut meta, replacement(900, 1, 2));
    assert_eq!(rejected(&meta, moved(2, 102)), ChangeError::Retired(NodeId(2)));
    let empty = MemberAddresses {
        node: NodeId(1),
        incarnation: Incarnation(101),
        peer_address: String::new(),
        client_address: "a:1".to_owned(),
    };
    assert!(matches!(rejected(&meta, Change::SetAddresses(empty)), ChangeError::Text(_)));
}
