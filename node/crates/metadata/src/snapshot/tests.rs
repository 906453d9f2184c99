//! Tests of the metadata and its snapshots.

use hcube_core::access::{AccessChange, AdmittedNamespaces, Quota, Quotas, Right, rights_for};
use hcube_core::consumer_group::{GroupOrder, GroupSettings};
use hcube_core::ids::ConsumerGroupId;
use hcube_core::limits;
use hcube_core::meta::Founder;
use hcube_core::meta::change::NewMember;
use hcube_core::topic::{Name, Retention};
use proptest::prelude::*;

use super::super::genesis;
use super::*;
use crate::access::{AccountChange, TokenSecret};
use crate::change::Change;
use crate::command::{CommandError, CommandResult, Effect, MetaCommand};
use crate::{GenesisError, Topic};

fn founder(vertex: u16) -> Founder {
    Founder {
        incarnation: Incarnation(100 + u128::from(vertex)),
        vertex: Vertex(vertex),
        zone: String::new(),
        peer_address: format!("peer-{vertex}:1"),
        client_address: format!("client-{vertex}:1"),
    }
}

fn topic(id: u128, name: &str, partitions: u16) -> Topic {
    let (name, retention) = (name.parse().unwrap(), Retention::default());
    Topic {
        id: TopicId(id),
        name,
        partitions,
        retention,
        version: 0,
        owner: String::new(),
        groups: Vec::new(),
    }
}

fn created(outcome: CommandResult) -> TopicId {
    match outcome {
        Ok(Effect::Topic(topic)) => topic.id,
        other => panic!("not a topic: {other:?}"),
    }
}

#[test]
fn the_bytes_of_the_sections_never_change() {
    let balancing = "01 0000000000000000 00000000";
    let annotations = "01000000 07000000000000000000000000000000 01000000 0100000061 0100000062";
    for (level, is_annotated, format, tail) in [
        (3, false, 5, format!("00000000 {balancing}")),
        (3, true, 5, format!("{annotations} {balancing}")),
        (4, false, 6, format!("01000000 01 0d000000 {balancing}")),
        (4, true, 6, format!("02000000 00 22000000 {annotations} 01 0d000000 {balancing}")),
        (feature::NEWEST + 1, false, 6, format!("01000000 01 0d000000 {balancing}")),
    ] {
        let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
        meta.feature_level = level;
        let plain = meta.encode();
        meta.balancing.is_off = true;
        if is_annotated {
            meta.annotate(TopicId(7), [("a".to_owned(), "b".to_owned())].into());
        }
        let mut bytes = meta.encode().to_vec();
        assert_eq!((plain[0], bytes[0], &bytes[1..plain.len()]), (5, format, &plain[1..]));
        let hex: Vec<_> = bytes[plain.len()..].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex.concat(), tail.replace(' ', ""));
        assert_eq!(Meta::decode(bytes.clone().into()), Ok(meta));
        if format == 6 {
            bytes[plain.len() + 4] = 99;
            assert_eq!(Meta::decode(bytes.into()).is_ok(), level > feature::NEWEST, "an unknown tag");
        }
    }
}

#[test]
fn a_snapshot_has_the_topics_of_each_right_of_a_token() {
    let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
    meta.feature_level = feature::ACCESS_EDITS;
    let mut rights = rights_for([Right::Publish], &["a".parse().unwrap()]);
    rights.extend(rights_for([Right::Subscribe], &["b".parse().unwrap()]));
    let name: Name = "t".parse().unwrap();
    let secret = TokenSecret { sha256: [1; 32], expires_at_ms: None };
    meta.apply(MetaCommand::Accounts(AccountChange::PutToken(name.clone(), secret, rights.clone()))).unwrap();
    let read = Meta::decode(meta.encode()).unwrap();
    assert_eq!(read.accounts.rights_of(&read.access, &name), rights);
}

#[test]
fn genesis_places_every_slot_and_repeats_exactly() {
    let make = || genesis(ClusterId(1), (0..8).map(founder).collect(), 64, 3).unwrap();
    let meta = make();
    assert_eq!(meta, make());
    assert!(meta.placement.iter().all(|placement| placement.voters.len() == 3));
    assert_eq!((meta.metadata.voters.len(), meta.metadata.learners.len()), (5, 3));
    let mut ids: Vec<_> =
        meta.shards().flat_map(|(_, placement)| placement.replicas()).map(|r| r.id).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 64 * 3 + 8);
    assert!(ids.iter().all(|id| id.0 < meta.next_replica));
}

#[test]
fn genesis_rejects_invalid_arguments() {
    let create = |founders, slots, replication| genesis(ClusterId(1), founders, slots, replication);
    assert_eq!(create(vec![], 64, 3), Err(GenesisError::Peers(0)));
    assert_eq!(create(vec![founder(1)], 64, 3), Err(GenesisError::Vertices(1)));
    assert_eq!(create(vec![founder(0)], 63, 3), Err(GenesisError::Slots(63)));
    assert_eq!(create(vec![founder(0)], 64, 2), Err(GenesisError::Replication(2)));
    let twin = Founder { incarnation: Incarnation(100), ..founder(1) };
    assert_eq!(create(vec![founder(0), twin], 64, 3), Err(GenesisError::Incarnation(Incarnation(100))));
}

#[test]
fn a_deleted_topic_cannot_return_and_its_name_can_be_reused() {
    let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
    let name = "orders";
    meta.apply(MetaCommand::CreateTopic(topic(1, name, 2))).unwrap();
    assert_eq!(created(meta.apply(MetaCommand::CreateTopic(topic(9, name, 2)))), TopicId(1));
    assert!(matches!(meta.apply(MetaCommand::CreateTopic(topic(9, name, 3))), Err(CommandError::Exists(_))));
    let delete = |id| MetaCommand::DeleteTopic { name: name.parse().unwrap(), id };
    assert_eq!(meta.apply(delete(TopicId(7))), Err(CommandError::Unknown));
    meta.apply(delete(TopicId(1))).unwrap();
    assert!(meta.apply(MetaCommand::CreateTopic(topic(1, name, 2))).is_err());
    assert_eq!(created(meta.apply(MetaCommand::CreateTopic(topic(2, name, 2)))), TopicId(2));
    assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
}

#[test]
fn topics_of_other_owners_are_not_taken_over() {
    let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
    let owned =
        |id, owner: &str| MetaCommand::CreateTopic(Topic { owner: owner.into(), ..topic(id, "orders", 2) });
    meta.apply(owned(1, "shop")).unwrap();
    assert_eq!(created(meta.apply(owned(2, "shop"))), TopicId(1));
    for owner in ["", "billing"] {
        assert!(matches!(meta.apply(owned(3, owner)), Err(CommandError::Exists(_))), "{owner}");
    }
    let name = "orders".parse().unwrap();
    assert_eq!(meta.target_topic(&name).owner, Some("shop"));
    for owner in ["Shop", "a.b", "a/b"] {
        assert!(MetaCommand::decode(owned(1, owner).encode()).is_err(), "{owner} is no namespace");
    }
}

#[test]
fn a_group_that_is_deleted_and_created_again_gets_a_new_id() {
    let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
    meta.apply(MetaCommand::CreateTopic(topic(1, "orders", 2))).unwrap();
    let (topic, name): (Name, Name) = ("orders".parse().unwrap(), "billing".parse().unwrap());
    let put = |settings| MetaCommand::PutGroup {
        topic: topic.clone(),
        id: TopicId(1),
        name: name.clone(),
        settings,
    };
    let group_id = |outcome: CommandResult| match outcome {
        Ok(Effect::Topic(topic)) => topic.group(&name).unwrap().id,
        other => panic!("not a topic: {other:?}"),
    };
    let queue = GroupSettings { order: GroupOrder::None, attempts: 9, ..GroupSettings::default() };
    let first = group_id(meta.apply(put(Some(queue.clone()))));
    assert_eq!(group_id(meta.apply(put(None))), first, "a pull changed the settings");
    assert_eq!(group_id(meta.apply(put(Some(GroupSettings { attempts: 3, ..queue.clone() })))), first);
    assert_eq!(meta.apply(put(Some(GroupSettings::default()))), Err(CommandError::GroupOrder));
    assert!(!meta.is_group_deleted(TopicId(1), first));
    let delete = || MetaCommand::DeleteGroup { topic: topic.clone(), id: TopicId(1), group: first };
    meta.apply(delete()).unwrap();
    assert!(meta.is_group_deleted(TopicId(1), first));
    assert!(!meta.is_group_deleted(TopicId(1), ConsumerGroupId(first.0 + 9)), "it may still be created");
    assert_eq!(meta.apply(delete()), Err(CommandError::UnknownGroup));
    assert!(group_id(meta.apply(put(None))) > first);
    assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
    for command in [put(None), put(Some(queue)), delete()] {
        assert_eq!(MetaCommand::decode(command.encode()).unwrap(), command);
    }
}

#[test]
fn other_namespaces_cannot_use_up_the_groups_of_a_topic() {
    let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
    meta.apply(MetaCommand::CreateTopic(topic(1, "orders", 2))).unwrap();
    let mut created = |namespace: &str, groups: usize| {
        let put = |group| MetaCommand::PutGroup {
            topic: "orders".parse().unwrap(),
            id: TopicId(1),
            name: format!("{namespace}{group}").parse().unwrap(),
            settings: None,
        };
        (0..groups).take_while(|group| meta.apply(put(*group)).is_ok()).count()
    };
    assert_eq!([created("shop..", 60), created("audit..", 60), created("", 60)], [60, 15, 25]);
}

#[test]
fn deleted_topics_are_forgotten_eventually() {
    let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
    let before = meta.encode().len();
    let name = "x".repeat(limits::NAME_BYTES_MAX);
    for id in 1..3000 {
        let created = created(meta.apply(MetaCommand::CreateTopic(topic(id, &name, 2))));
        let version = meta.topics_version();
        assert!(!meta.is_topic_deleted(created, version));
        meta.apply(MetaCommand::DeleteTopic { name: name.parse().unwrap(), id: created }).unwrap();
        assert!(meta.is_topic_deleted(created, version));
        assert!(!meta.is_topic_gone(TopicId(id + 1), meta.topics_version() + 1), "it may still be created");
    }
    assert!(meta.encode().len() - before <= 16 * limits::DELETED_TOPICS_MAX);
    assert_eq!(meta.apply(MetaCommand::CreateTopic(topic(2999, &name, 2))), Err(CommandError::Deleted));
    assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
}

#[test]
fn topics_are_limited_by_the_size_of_the_metadata() {
    let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
    let name = |id: u128| format!("{id:0255}");
    let mut created = 0;
    let refused = loop {
        created += 1;
        if let Err(error) = meta.apply(MetaCommand::CreateTopic(topic(created, &name(created), 2))) {
            break error;
        }
    };
    assert_eq!(refused, CommandError::TooMany);
    assert!((30_000..limits::TOPICS_MAX as u128).contains(&created));
    let bytes = meta.encode().len();
    assert!((limits::TOPICS_BYTES_MAX * 3 / 4..limits::TOPICS_BYTES_MAX).contains(&bytes), "{bytes}");
    meta.apply(MetaCommand::DeleteTopic { name: name(1).parse().unwrap(), id: TopicId(1) }).unwrap();
    meta.apply(MetaCommand::CreateTopic(topic(created, &name(created), 2))).unwrap();
}

#[test]
fn a_namespace_owns_as_many_topics_and_partitions_as_its_quota_allows() {
    let mut meta = genesis(ClusterId(1), vec![founder(0)], 4, 1).unwrap();
    let quota = Quota { topics: Some(2), partitions: Some(9), ..Quota::default() };
    let quotas = Quotas { default: quota, ..Quotas::default() };
    let (namespaces, grants) = (AdmittedNamespaces::All, BTreeMap::new());
    let policy = AccessChange::SetPolicy { namespaces, grants, quotas };
    meta.apply(MetaCommand::Access(policy)).unwrap();
    let create = |meta: &mut Meta, id: u128, partitions, owner: &str| {
        let topic = Topic { owner: owner.into(), ..topic(id, &format!("t{id}"), partitions) };
        meta.apply(MetaCommand::CreateTopic(topic)).map_err(|error| match error {
            CommandError::Quota(reached) => (reached.resource, reached.limit),
            other => panic!("{other:?}"),
        })
    };
    create(&mut meta, 1, 4, "shop").unwrap();
    assert_eq!(create(&mut meta, 2, 6, "shop"), Err(("partitions".into(), 9)));
    create(&mut meta, 2, 5, "shop").unwrap();
    // Snapshots do not contain the counts.
    meta = Meta::decode(meta.encode()).unwrap();
    assert_eq!(create(&mut meta, 3, 1, "shop"), Err(("topics".into(), 2)));
    create(&mut meta, 1, 4, "shop").expect("a retry succeeds");
    create(&mut meta, 4, 9, "billing").expect("others have a quota of their own");
    for id in 5..9 {
        create(&mut meta, id, 9, "").expect("the hypercube's own namespace has no quota");
    }
    let (name, id) = ("t1".parse::<Name>().unwrap(), TopicId(1));
    let retention = Retention { age_ms: Some(1), bytes: None };
    let alter = |partitions| MetaCommand::AlterTopic { name: name.clone(), id, retention, partitions };
    let Err(CommandError::Quota(reached)) = meta.apply(alter(5)) else { panic!("a tenth partition") };
    assert_eq!((reached.resource.as_str(), reached.limit), ("partitions", 9));
    let Ok(Effect::Topic(altered)) = meta.apply(alter(1)) else { panic!("the retention can change") };
    assert_eq!((altered.retention, altered.partitions), (retention, 4), "partitions are never removed");
    assert_eq!(create(&mut meta, 9, 1, "shop"), Err(("topics".into(), 2)));
    meta.apply(MetaCommand::DeleteTopic { name: "t1".parse().unwrap(), id }).unwrap();
    create(&mut meta, 9, 4, "shop").unwrap();
    assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
}

#[test]
fn topics_lost_in_a_recovery_do_not_count_as_deleted() {
    let mut meta = genesis(ClusterId(1), (0..3).map(founder).collect(), 4, 3).unwrap();
    let lost = meta.topics_version() + 9;
    let change = Change::RecoverMetadata { survivor: NodeId(1), lost: vec![NodeId(2)] };
    meta.apply(MetaCommand::Change(change)).unwrap();
    assert!(meta.is_topic_gone(TopicId(1), lost) && !meta.is_topic_deleted(TopicId(1), lost));
}

#[test]
fn a_changed_state_round_trips() {
    let mut meta = genesis(ClusterId(1), (0..4).map(founder).collect(), 4, 3).unwrap();
    meta.apply(MetaCommand::CreateTopic(topic(1, "orders", 2))).unwrap();
    let new = |incarnation, vertex, replaces| {
        let Founder { zone, peer_address, client_address, .. } = founder(vertex);
        let (incarnation, vertex) = (Incarnation(incarnation), Vertex(vertex));
        Change::AddMember(NewMember { incarnation, vertex, zone, peer_address, client_address, replaces })
    };
    let damaged = meta.placement[1].voters[0].id;
    let survivor = meta.placement[2].voters[1].node;
    for change in [
        new(900, 4, None),
        Change::Drain { node: NodeId(5) },
        new(901, 0, Some(NodeId(1))),
        Change::ReplaceReplica { shard: ShardId(2), replica: damaged },
        Change::Recover { shard: ShardId(3), version: 1, survivor: Some(survivor) },
        Change::Recover { shard: ShardId(4), version: 1, survivor: None },
        Change::SetPaused { paused: true },
        Change::SetReadReplicas { topic: "orders".parse().unwrap(), count: 2 },
    ] {
        meta.apply(MetaCommand::Change(change)).unwrap();
    }
    let Meta { lost, retired, losses, .. } = &meta;
    assert_eq!((lost.len(), retired.len(), losses.len()), (1, 1, 2));
    let block = AccessChange::Block { identity: "shop/checkout".parse().unwrap() };
    assert_eq!(meta.apply(MetaCommand::Access(block)), Ok(Effect::Access { version: 1 }));
    assert!(
        meta.placement.iter().any(|placement| !placement.leaving.is_empty() && placement.forced_version > 0)
    );
    assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
}

proptest! {
    #[test]
    fn random_bytes_never_panic(mut input in prop::collection::vec(any::<u8>(), 0..400), length in 0usize..400, at: prop::sample::Index) {
        let _ = Meta::decode(input.clone().into());
        let _ = MetaCommand::decode(input.clone().into());
        let mut real = genesis(ClusterId(1), (0..4).map(founder).collect(), 4, 3).unwrap().encode().to_vec();
        let position = at.index(real.len());
        real[position] = input.pop().unwrap_or(0);
        real.truncate(real.len().saturating_sub(length));
        let _ = Meta::decode(real.into());
    }

    #[test]
    fn commands_round_trip(
        id: u128, partitions in 1u16..=1024, age: Option<u64>, bytes: Option<u64>, owner in "[a-z0-9-]{0,63}",
    ) {
        let retention = Retention { age_ms: age, bytes };
        let name: hcube_core::topic::Name = "a".parse().unwrap();
        for command in [
            MetaCommand::CreateTopic(Topic { id: TopicId(id), name: name.clone(), partitions, retention, version: 0, owner, groups: Vec::new() }),
            MetaCommand::AlterTopic { name: name.clone(), id: TopicId(id), retention, partitions },
            MetaCommand::DeleteTopic { name, id: TopicId(id) },
        ] {
            prop_assert_eq!(MetaCommand::decode(command.encode()).unwrap(), command);
        }
    }
}
