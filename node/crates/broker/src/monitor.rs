//! Measures what only health and metrics need: the age of broken links, and the volume of topics.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, TopicId};
use hcube_core::record::messages_count;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{LinkAges, MessageVolume, TopicVolumes};

use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

/// Limit of the topics with figures of their own.
const TOPICS_MAX: usize = 500;

#[derive(Debug, Default)]
pub(crate) struct Monitor {
    /// When each link has last worked.
    connected_ms: BTreeMap<NodeId, u64>,
    /// The epoch of the placement, and when this peer first saw it.
    epoch: Option<(u64, u64)>,
    published: Volumes,
}

/// The first topics have entries of their own. The others share `None`, so no entry ever decreases.
#[derive(Debug, Default)]
struct Volumes(BTreeMap<Option<TopicId>, MessageVolume>);

impl Volumes {
    fn add(&mut self, topic: TopicId, volume: MessageVolume) {
        let has_entry = self.0.len() < TOPICS_MAX || self.0.contains_key(&Some(topic));
        *self.0.entry(has_entry.then_some(topic)).or_default() += volume;
    }
}

impl Monitor {
    pub fn notice(&mut self, cx: &Context<'_>, notice: &PeerNotice) {
        let env = &cx.env;
        match notice {
            PeerNotice::Tick => {
                self.connected_ms.extend(env.links.keys().copied().map(|node| (node, env.now.mono_ms)));
                if self.epoch.is_none_or(|(epoch, _)| epoch != env.meta.epoch) {
                    self.epoch = Some((env.meta.epoch, env.now.mono_ms));
                    self.connected_ms.retain(|node, _| env.meta.members.contains_key(node));
                }
            }
            PeerNotice::TopicsDeleted => {
                self.published.0.retain(|topic, _| topic.is_none_or(|id| env.meta.topic_by_id(id).is_some()));
            }
            PeerNotice::Applied { shard, command: SlotCommand::Publish { partition, batch, .. }, .. }
                if cx.replicas.slots()[shard].leadership.ready =>
            {
                let volume =
                    MessageVolume { messages: messages_count(batch).into(), bytes: batch.len() as u64 };
                self.published.add(partition.0, volume);
            }
            _ => {}
        }
    }

    pub fn link_ages(&self, cx: &Context<'_>) -> LinkAges {
        let env = &cx.env;
        let age = |since_ms: u64| env.now.mono_ms.saturating_sub(since_ms);
        let connected: Vec<NodeId> = env.links.keys().copied().collect();
        let broken = self.connected_ms.iter().filter(|(node, _)| !connected.contains(node));
        let epoch = self.epoch.filter(|(epoch, _)| *epoch == env.meta.epoch);
        LinkAges {
            broken_ms: broken.map(|(node, since_ms)| (*node, age(*since_ms))).collect(),
            placement_ms: epoch.map_or(0, |(_, since_ms)| age(since_ms)),
            connected,
        }
    }

    pub fn topic_volumes(&self, cx: &Context<'_>) -> TopicVolumes {
        let named = |(topic, volume): (&Option<TopicId>, &MessageVolume)| match topic {
            Some(id) => Some((Some(cx.env.meta.topic_by_id(*id)?.name.clone()), *volume)),
            None => Some((None, *volume)),
        };
        let (all, remote) = stored(cx);
        let remote = remote.0.iter().filter(|_| cx.env.meta.archive.tiering.is_some()).filter_map(named);
        TopicVolumes {
            stored: all.0.iter().filter_map(named).collect(),
            remote_bytes: remote.map(|(name, volume)| (name, volume.bytes)).collect(),
            published: self.published.0.iter().filter_map(named).collect(),
        }
    }
}

/// All messages, and the bytes in the archive only. The topics with the largest partitions get the entries.
fn stored(cx: &Context<'_>) -> (Volumes, Volumes) {
    let mut partitions = Vec::new();
    for (_, replica) in cx.replicas.slots().iter().filter(|(shard, _)| cx.replicas.is_ready_leader(**shard)) {
        for (partition, state) in replica.slot.partitions() {
            let messages = state.messages(&(state.log_start()..state.next_offset()));
            partitions.push((
                partition.0,
                MessageVolume { messages, bytes: state.remaining_bytes() },
                state.tiers().remote_bytes,
            ));
        }
    }
    partitions.sort_by_key(|(_, volume, _)| Reverse(volume.bytes));
    let (mut all, mut remote) = (Volumes::default(), Volumes::default());
    for (topic, volume, bytes) in partitions {
        all.add(topic, volume);
        remote.add(topic, MessageVolume { messages: 0, bytes });
    }
    (all, remote)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_beyond_the_limit_share_one_entry() {
        let mut volumes = Volumes::default();
        for topic in (0..2_000).chain([0, 1_999]) {
            volumes.add(TopicId(topic), MessageVolume { messages: 1, bytes: 10 });
        }
        assert_eq!(volumes.0.len(), TOPICS_MAX + 1);
        assert_eq!([Some(TopicId(0)), None].map(|topic| volumes.0[&topic].messages), [2, 1_501]);
    }
}
