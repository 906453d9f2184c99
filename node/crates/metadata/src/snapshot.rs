//! Encoding of the complete metadata, for snapshots and for joining peers.
//!
//! Format 6 ends with a list of sections, each with a tag and a length. A new field becomes a row of [`SECTIONS`].
//! Format 5 has only the contents of the first two, up to the last one that is used.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::access::Access;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{ClusterId, Incarnation, NodeId, ReplicaId, ShardId, TopicId, Vertex};
use hcube_core::tree::CollectTree as _;

use super::archived::{read_postcard, write_postcard};
use super::command::{read_topic, write_topic};
use super::{BalancingState, Loss, Member, Meta, Placement, Replica, SnapshotMap, TopicMap};
use crate::access::{Accounts, ClientQuotas};
use crate::archive::ArchiveState;
use crate::history::ShardHistory;
use crate::placement::NodeStatus;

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
    Section {
        is_used: |meta| *meta.archive != ArchiveState::default(),
        write: |meta, out| write_postcard(out, &*meta.archive),
        read: |meta, reader| read_postcard(reader).map(|state| meta.archive = Arc::new(state)),
    },
    Section {
        is_used: |meta| !meta.loss_records.is_empty(),
        write: |meta, out| write_postcard(out, &*meta.loss_records),
        read: |meta, reader| read_postcard(reader).map(|records| meta.loss_records = Arc::new(records)),
    },
    Section {
        is_used: |meta| !meta.history.is_empty(),
        write: |meta, out| write_postcard(out, &meta.history),
        read: |meta, reader| read_postcard(reader).map(|history| meta.history = history),
    },
    Section {
        is_used: |meta| !meta.accounts.token_rights.is_empty(),
        write: |meta, out| meta.accounts.write_token_rights(out),
        read: |meta, reader| Arc::make_mut(&mut meta.accounts).read_token_rights(reader),
    },
    Section {
        is_used: |meta| !meta.accounts.quotas.is_empty(),
        write: |meta, out| meta.accounts.quotas.write(out),
        read: |meta, reader| {
            ClientQuotas::read(reader)
                .map(|quotas| Arc::make_mut(&mut meta.accounts).quotas = Arc::new(quotas))
        },
    },
    Section {
        is_used: |meta| meta.archive.tiering.is_some(),
        write: |meta, out| write_postcard(out, &meta.archive.tiering),
        read: |meta, reader| {
            read_postcard(reader).map(|tiering| Arc::make_mut(&mut meta.archive).tiering = tiering)
        },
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
            archive: Arc::default(),
            loss_records: Arc::default(),
            history: ShardHistory::default(),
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
mod tests;
