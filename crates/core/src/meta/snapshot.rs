//! Encoding of the complete metadata, for snapshots and for joining peers.
//!
//! Format 6 ends with a list of sections, each with a tag and a length. A new field becomes a row of [`SECTIONS`].
//! Format 5 has only the contents of the first two, up to the last one that is used.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::command::{read_topic, write_topic};
use super::{BalancingState, Loss, Member, Meta, Placement, Replica, SnapshotMap, TopicMap};
use crate::access::{Access, Accounts};
use crate::codec::{DecodeError, Reader, Writer};
use crate::failpoints::{self, Failpoint};
use crate::feature;
use crate::ids::{ClusterId, Incarnation, NodeId, ReplicaId, ShardId, TopicId, Vertex};
use crate::placement::NodeStatus;
use crate::tree::CollectTree as _;

/// Version of the format.
const FORMAT: u8 = 5;
/// Written from [`feature::SECTIONS`] on, if there is a section.
const SECTIONS_FORMAT: u8 = 6;

/// A part of the metadata that is left out while it has its default value.
struct Section {
    is_used: fn(&Meta) -> bool,
    write: fn(&Meta, &mut Vec<u8>),
    read: fn(&mut Meta, &mut Reader) -> Result<(), DecodeError>,
}

/// The index is the tag, so new sections go to the end.
const SECTIONS: &[Section] = &[
    Section {
        is_used: |meta| !meta.annotations.is_empty(),
        write: Meta::write_all_annotations,
        read: Meta::read_all_annotations,
    },
    Section {
        is_used: |meta| meta.balancing != BalancingState::default(),
        write: |meta, out| meta.balancing.write(out),
        read: |meta, reader| BalancingState::read(reader).map(|state| meta.balancing = state),
    },
    Section {
        is_used: |meta| *meta.accounts != Accounts::default(),
        write: |meta, out| meta.accounts.write(out),
        read: |meta, reader| Accounts::read(reader).map(|accounts| meta.accounts = Arc::new(accounts)),
    },
];

impl Meta {
    /// Encodes the metadata: the format version, then the fields in order.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let used: Vec<_> = (0u8..).zip(SECTIONS).filter(|(_, section)| (section.is_used)(self)).collect();
        let has_tags = self.feature_level >= feature::SECTIONS && !used.is_empty();
        let mut out = vec![if has_tags { SECTIONS_FORMAT } else { FORMAT }];
        out.u128(self.cluster.0);
        out.u16(self.slots);
        out.u8(self.replication);
        out.u32(self.feature_level);
        out.u64(self.epoch);
        out.u64(self.next_node);
        out.u64(self.next_replica);
        out.list(self.members.values(), write_member);
        write_placement(&mut out, &self.metadata);
        out.list(self.placement.iter(), write_placement);
        out.u64(self.topics_version);
        out.list(self.topics.values(), |out, topic| write_topic(out, topic));
        out.list(self.deleted.iter(), |out, id| out.u128(id.0));
        out.list(self.lost.values(), write_member);
        out.list(self.retired.iter(), |out, (incarnation, node)| {
            out.u128(incarnation.0);
            out.u64(node.0);
        });
        out.flag(self.paused);
        out.list(self.losses.iter(), |out, loss| {
            out.u32(loss.shard.0);
            out.u64(loss.epoch);
            out.option(loss.survivor, |out, node| out.u64(node.0));
        });
        out.list(self.read_replicas.iter(), |out, (topic, count)| {
            out.u128(topic.0);
            out.u8(*count);
        });
        if failpoints::is_enabled(Failpoint::NoAccessInSnapshots) {
            Access::default().write(&mut out);
        } else {
            self.access.write(&mut out);
        }
        if has_tags {
            out.list(used.into_iter(), |out, (tag, section)| {
                let mut content = Vec::new();
                (section.write)(self, &mut content);
                out.u8(tag);
                out.bytes(&content);
            });
        } else if let Some((last, _)) = used.last() {
            SECTIONS[..=usize::from(*last)].iter().for_each(|section| (section.write)(self, &mut out));
        }
        out.into()
    }

    /// Decodes the metadata.
    ///
    /// # Errors
    /// If the bytes are invalid or have another format version.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let format = reader.u8("metadata format")?;
        if !matches!(format, FORMAT | SECTIONS_FORMAT) {
            return Err(DecodeError::Unknown { what: "metadata format", value: format.into() });
        }
        let mut meta = Self {
            cluster: ClusterId(reader.u128("cluster")?),
            slots: reader.u16("slots")?,
            replication: reader.u8("replication")?,
            feature_level: reader.u32("feature level")?,
            epoch: reader.u64("epoch")?,
            next_node: reader.u64("next node")?,
            next_replica: reader.u64("next replica")?,
            members: read_members(&mut reader)?,
            lost: BTreeMap::new(),
            retired: BTreeMap::new(),
            paused: false,
            balancing: BalancingState::default(),
            losses: Vec::new(),
            read_replicas: BTreeMap::new(),
            metadata: read_placement(&mut reader)?,
            placement: reader.list("placement", read_placement)?,
            access: Arc::default(),
            accounts: Arc::default(),
            topics: TopicMap::new_sync(),
            by_id: TopicMap::new_sync(),
            annotations: SnapshotMap::new_sync(),
            topics_bytes: 0,
            owned: SnapshotMap::new_sync(),
            topics_version: reader.u64("topics version")?,
            deleted: VecDeque::new(),
        };
        if meta.placement.len() != usize::from(meta.slots) || meta.members.is_empty() {
            return Err(DecodeError::Invalid("placement"));
        }
        for topic in reader.list("topics", read_topic)? {
            meta.insert_topic(topic);
        }
        meta.deleted = reader.list("deleted topics", |reader| reader.u128("topic").map(TopicId))?.into();
        meta.read_member_changes(&mut reader)?;
        meta.access = Arc::new(Access::read(&mut reader)?);
        if format == SECTIONS_FORMAT {
            reader.list("sections", |reader| meta.read_section(reader))?;
        } else {
            for section in SECTIONS {
                if reader.remaining() > 0 {
                    (section.read)(&mut meta, &mut reader)?;
                }
            }
        }
        reader.finish()?;
        Ok(meta)
    }

    fn read_section(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let tag = reader.u8("section")?;
        let mut content = Reader::new(reader.bytes("section")?);
        match SECTIONS.get(usize::from(tag)) {
            Some(section) => (section.read)(self, &mut content).and_then(|()| content.finish()),
            // A peer refuses to start at such a level, and says that its version is too old.
            None if self.feature_level > feature::NEWEST => Ok(()),
            None => Err(DecodeError::Unknown { what: "section", value: tag.into() }),
        }
    }

    fn read_member_changes(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        self.lost = read_members(reader)?;
        let retired = reader.list("retired disks", |reader| {
            Ok((Incarnation(reader.u128("incarnation")?), NodeId(reader.u64("node")?)))
        })?;
        self.retired = retired.into_iter().collect_tree();
        self.paused = reader.flag("paused")?;
        self.losses = reader.list("losses", |reader| {
            Ok(Loss {
                shard: ShardId(reader.u32("shard")?),
                epoch: reader.u64("epoch")?,
                survivor: reader.option("survivor", |reader| reader.u64("node").map(NodeId))?,
            })
        })?;
        let read_replicas = reader.list("read replicas", |reader| {
            Ok((TopicId(reader.u128("topic")?), reader.u8("read replicas")?))
        })?;
        self.read_replicas = read_replicas.into_iter().collect_tree();
        Ok(())
    }
}

fn write_member(out: &mut Vec<u8>, member: &Member) {
    out.u64(member.node.0);
    out.u128(member.incarnation.0);
    out.u16(member.vertex.0);
    out.text(&member.zone);
    out.text(&member.peer_address);
    out.text(&member.client_address);
    out.u8(match member.status {
        NodeStatus::Active => 0,
        NodeStatus::Draining => 1,
        NodeStatus::Dead => 2,
    });
}

fn read_members(reader: &mut Reader) -> Result<BTreeMap<NodeId, Member>, DecodeError> {
    let members = reader.list("members", read_member)?;
    Ok(members.into_iter().map(|member| (member.node, member)).collect_tree())
}

fn read_member(reader: &mut Reader) -> Result<Member, DecodeError> {
    Ok(Member {
        node: NodeId(reader.u64("node")?),
        incarnation: Incarnation(reader.u128("incarnation")?),
        vertex: Vertex(reader.u16("vertex")?),
        zone: reader.text("zone")?,
        peer_address: reader.text("peer address")?,
        client_address: reader.text("client address")?,
        status: match reader.u8("status")? {
            0 => NodeStatus::Active,
            1 => NodeStatus::Draining,
            2 => NodeStatus::Dead,
            value => return Err(DecodeError::Unknown { what: "status", value: value.into() }),
        },
    })
}

fn write_placement(out: &mut Vec<u8>, placement: &Placement) {
    let replica = |out: &mut Vec<u8>, replica: &Replica| {
        out.u64(replica.id.0);
        out.u64(replica.node.0);
    };
    out.list(placement.voters.iter(), replica);
    out.list(placement.learners.iter(), replica);
    out.u64(placement.leader.0);
    out.list(placement.leaving.iter(), replica);
    out.u64(placement.version);
    out.flag(placement.settled);
    out.u64(placement.forced_version);
    out.list(placement.previous_voters.iter(), replica);
}

fn read_placement(reader: &mut Reader) -> Result<Placement, DecodeError> {
    let replica = |reader: &mut Reader| {
        Ok(Replica { id: ReplicaId(reader.u64("replica")?), node: NodeId(reader.u64("node")?) })
    };
    let (voters, learners) = (reader.list("voters", replica)?, reader.list("learners", replica)?);
    Ok(Placement {
        voters,
        learners,
        leader: NodeId(reader.u64("leader")?),
        leaving: reader.list("leaving", replica)?,
        version: reader.u64("version")?,
        settled: reader.flag("settled")?,
        forced_version: reader.u64("forced")?,
        previous_voters: reader.list("previous voters", replica)?,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Founder, genesis};
    use super::*;
    use crate::access::{AccessChange, AdmittedNamespaces, Quota, Quotas};
    use crate::consumer_group::{GroupOrder, GroupSettings};
    use crate::ids::ConsumerGroupId;
    use crate::limits;
    use crate::meta::change::{Change, NewMember};
    use crate::meta::command::{CommandError, CommandResult, Effect, MetaCommand};
    use crate::meta::{GenesisError, Topic};
    use crate::topic::{Name, Retention};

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
        assert!(matches!(
            meta.apply(MetaCommand::CreateTopic(topic(9, name, 3))),
            Err(CommandError::Exists(_))
        ));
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
        let owned = |id, owner: &str| {
            MetaCommand::CreateTopic(Topic { owner: owner.into(), ..topic(id, "orders", 2) })
        };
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
            assert!(
                !meta.is_topic_gone(TopicId(id + 1), meta.topics_version() + 1),
                "it may still be created"
            );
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
            meta.placement
                .iter()
                .any(|placement| !placement.leaving.is_empty() && placement.forced_version > 0)
        );
        assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(mut input in prop::collection::vec(any::<u8>(), 0..400), cut in 0usize..400, at: prop::sample::Index) {
            let _ = Meta::decode(input.clone().into());
            let _ = MetaCommand::decode(input.clone().into());
            let mut real = genesis(ClusterId(1), (0..4).map(founder).collect(), 4, 3).unwrap().encode().to_vec();
            let position = at.index(real.len());
            real[position] = input.pop().unwrap_or(0);
            real.truncate(real.len().saturating_sub(cut));
            let _ = Meta::decode(real.into());
        }

        #[test]
        fn commands_round_trip(
            id: u128, partitions in 1u16..=1024, age: Option<u64>, bytes: Option<u64>, owner in "[a-z0-9-]{0,63}",
        ) {
            let retention = Retention { age_ms: age, bytes };
            let name: crate::topic::Name = "a".parse().unwrap();
            for command in [
                MetaCommand::CreateTopic(Topic { id: TopicId(id), name: name.clone(), partitions, retention, version: 0, owner, groups: Vec::new() }),
                MetaCommand::AlterTopic { name: name.clone(), id: TopicId(id), retention, partitions },
                MetaCommand::DeleteTopic { name, id: TopicId(id) },
            ] {
                prop_assert_eq!(MetaCommand::decode(command.encode()).unwrap(), command);
            }
        }
    }
}
