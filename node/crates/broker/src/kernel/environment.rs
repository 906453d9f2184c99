//! What a peer knows about itself, the time and the cluster. Only the kernel changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hcube_core::consumer_group::GroupSettings;
use hcube_core::ids::{ConsumerGroupId, NodeId, TopicId, Vertex};
use hcube_metadata::Meta;
use hcube_protocol::request::{DiskSpace, Error, TopicRef};
use hcube_protocol::{Now, Observations};

use super::calls::call::Blocked;
use super::clock::Clocks;
use super::vitals::Vitals;
use crate::Config;

pub(crate) struct Environment {
    pub config: Config,
    pub node: NodeId,
    pub vertex: Vertex,
    pub now: Now,
    pub ticks: u64,
    pub clocks: Clocks,
    pub meta: Arc<Meta>,
    /// Connected nodes that are not silent, with the newest feature level that each supports.
    pub links: BTreeMap<NodeId, u32>,
    pub vitals: Vitals,
    /// Whether this process is about to stop, and must not lead any shard.
    pub is_shutting_down: bool,
    pub disk_full: bool,
    pub disk_space: Option<DiskSpace>,
}

impl Environment {
    /// Whether this node was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        !self.meta.members.contains_key(&self.node)
    }

    /// Includes the nodes whose link is silent, but still open.
    pub fn connected_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.links.keys().copied().chain(self.vitals.silent_connections())
    }

    /// The other voters of the shards with a local replica.
    pub fn mates(&self) -> BTreeSet<NodeId> {
        let placements =
            self.meta.shards().filter(|(_, placement)| placement.replica_on(self.node).is_some());
        let mut mates = BTreeSet::new();
        mates.extend(placements.flat_map(|(_, placement)| placement.voting_nodes()));
        mates.retain(|node| *node != self.node && self.meta.members.contains_key(node));
        mates
    }

    pub fn observations(&self) -> Observations {
        self.vitals.observations(self.now.mono_ms, &self.links)
    }

    /// Checks that the partition exists.
    pub fn check_exists(&self, topic: &TopicRef, partition: u16) -> Result<(), Blocked> {
        match self.meta.topic_by_id(topic.id) {
            Some(known) if known.name == topic.name && partition < known.partitions => Ok(()),
            // The topic may have received more partitions.
            Some(known) if known.name == topic.name && self.meta.topics_version() < topic.version => {
                Err(Blocked::Park)
            }
            None if !self.meta.is_topic_gone(topic.id, topic.version) => Err(Blocked::Park),
            _ => Err(Error::UnknownTopic.into()),
        }
    }

    /// Checks that the consumer group exists.
    pub fn check_group(&self, topic: TopicId, group: ConsumerGroupId) -> Result<(), Blocked> {
        if self.group_settings(topic, group).is_some() {
            return Ok(());
        }
        let is_deleted = self.meta.is_group_deleted(topic, group);
        Err(if is_deleted { Error::UnknownGroup.into() } else { Blocked::Park })
    }

    /// The settings of a consumer group, if it exists.
    pub fn group_settings(&self, topic: TopicId, group: ConsumerGroupId) -> Option<&GroupSettings> {
        let topic = self.meta.topic_by_id(topic)?;
        topic.groups.iter().find(|known| known.id == group).map(|known| &known.settings)
    }

    /// How far this peer's clock is ahead of the other peers' clocks, in milliseconds.
    pub fn clock_offset_ms(&self) -> i64 {
        self.clocks.ahead_ms(self.now)
    }
}
