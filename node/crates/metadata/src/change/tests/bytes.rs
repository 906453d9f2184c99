//! Round trips of encoded changes, and random changes.

use proptest::prelude::*;

use super::*;

fn any_change() -> impl Strategy<Value = Change> {
    let node = || any::<u64>().prop_map(NodeId);
    let shard = || any::<u32>().prop_map(ShardId);
    let list = || proptest::collection::vec(any::<u64>().prop_map(NodeId), 0..8);
    let texts = (".{0,20}", ".{0,20}", ".{0,20}");
    prop_oneof![
        (any::<u128>(), any::<u16>(), texts, proptest::option::of(node())).prop_map(
            |(incarnation, vertex, (zone, peer_address, client_address), replaces)| {
                let (incarnation, vertex) = (Incarnation(incarnation), Vertex(vertex));
                Change::AddMember(NewMember {
                    incarnation,
                    vertex,
                    zone,
                    peer_address,
                    client_address,
                    replaces,
                })
            }
        ),
        node().prop_map(|node| Change::Drain { node }),
        node().prop_map(|node| Change::CancelDrain { node }),
        node().prop_map(|node| Change::RemoveMember { node }),
        any::<u8>().prop_map(|replication| Change::SetReplication { replication }),
        any::<bool>().prop_map(|paused| Change::SetPaused { paused }),
        ("[a-z]{1,20}", any::<u8>())
            .prop_map(|(name, count)| Change::SetReadReplicas { topic: name.parse().unwrap(), count }),
        (shard(), any::<u64>(), list(), list(), node()).prop_map(
            |(shard, version, voters, learners, leader)| {
                Change::Place { shard, version, voters, learners, leader }
            }
        ),
        (shard(), any::<u64>(), node()).prop_map(|(shard, version, leader)| Change::SetLeader {
            shard,
            version,
            leader
        }),
        (shard(), any::<u64>()).prop_map(|(shard, version)| Change::Settled { shard, version }),
        (shard(), any::<u64>().prop_map(ReplicaId))
            .prop_map(|(shard, replica)| Change::ReplaceReplica { shard, replica }),
        (shard(), any::<u64>(), proptest::option::of(node()))
            .prop_map(|(shard, version, survivor)| Change::Recover { shard, version, survivor }),
        (node(), list()).prop_map(|(survivor, lost)| Change::RecoverMetadata { survivor, lost }),
        (node(), any::<u128>(), ".{0,20}", ".{0,20}").prop_map(
            |(node, incarnation, peer_address, client_address)| {
                let incarnation = Incarnation(incarnation);
                Change::SetAddresses(MemberAddresses { node, incarnation, peer_address, client_address })
            }
        ),
    ]
}

proptest! {
    #[test]
    fn changes_round_trip_and_corrupted_ones_never_panic(change in any_change(), at: prop::sample::Index, byte: u8) {
        let command = MetaCommand::Change(change);
        let bytes = command.encode();
        prop_assert_eq!(MetaCommand::decode(bytes.clone()).unwrap(), command);
        prop_assert!(MetaCommand::decode(bytes.slice(..bytes.len() - 1)).is_err(), "a byte is missing");
        let mut corrupted = bytes.to_vec();
        let at = at.index(corrupted.len());
        corrupted[at] = byte;
        let _ = MetaCommand::decode(corrupted.into());
        let mut longer = bytes.to_vec();
        longer.push(byte);
        prop_assert!(MetaCommand::decode(longer.into()).is_err(), "a byte is left over");
    }

    #[test]
    fn any_change_leaves_valid_metadata(change in any_change(), small: bool) {
        let mut meta = cube(4, 3);
        // Small numbers, so that some of them exist.
        let change = if small { with_small_ids(change) } else { change };
        let before = meta.clone();
        if meta.change(change).is_err() {
            prop_assert_eq!(&meta, &before);
        }
        prop_assert!(meta.epoch - before.epoch <= 1);
        prop_assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
    }
}

fn with_small_ids(change: Change) -> Change {
    let node = |node: NodeId| NodeId(node.0 % 6);
    let nodes = |nodes: Vec<NodeId>| nodes.into_iter().map(node).collect();
    let shard = |shard: ShardId| ShardId(shard.0 % 6);
    match change {
        Change::AddMember(new) => {
            let vertex = Vertex(new.vertex.0 % 6);
            Change::AddMember(NewMember { vertex, replaces: new.replaces.map(node), ..new })
        }
        Change::Drain { node: n } => Change::Drain { node: node(n) },
        Change::CancelDrain { node: n } => Change::CancelDrain { node: node(n) },
        Change::RemoveMember { node: n } => Change::RemoveMember { node: node(n) },
        Change::Place { shard: g, voters, learners, leader, .. } => {
            let (voters, learners) = (nodes(voters), nodes(learners));
            Change::Place { shard: shard(g), version: 1, voters, learners, leader: node(leader) }
        }
        Change::SetLeader { shard: g, leader, .. } => {
            Change::SetLeader { shard: shard(g), version: 1, leader: node(leader) }
        }
        Change::ReplaceReplica { shard: g, replica } => {
            Change::ReplaceReplica { shard: shard(g), replica: ReplicaId(replica.0 % 20) }
        }
        Change::Recover { shard: g, survivor, .. } => {
            Change::Recover { shard: shard(g), version: 1, survivor: survivor.map(node) }
        }
        Change::RecoverMetadata { survivor, lost } => {
            Change::RecoverMetadata { survivor: node(survivor), lost: nodes(lost) }
        }
        Change::SetAddresses(new) => {
            let node = node(new.node);
            Change::SetAddresses(MemberAddresses {
                node,
                incarnation: Incarnation(100 + u128::from(node.0)),
                ..new
            })
        }
        other => other,
    }
}
