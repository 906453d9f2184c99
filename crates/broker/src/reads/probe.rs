//! Probes: what a pull would find in the local replica. A probe is no call, so a reader of many partitions can afford one for each.

use hcube_core::ids::ShardId;
use hcube_core::topic::slot_of;

use crate::kernel::context::Context;
use crate::request::TopicRef;
use crate::slot::PartitionState;
use crate::transaction::{IsolatedEnds, Isolation};

/// The offsets of a partition for one reader. None of them ever decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReadBounds {
    /// The first offset that is not deleted.
    pub log_start: u64,
    /// Where the partition ends for the isolation of the reader.
    pub end: u64,
    /// Where it ends for Kafka's `read_committed`.
    pub committed: u64,
    /// Where it ends for Kafka's `read_uncommitted`.
    pub uncommitted: u64,
}

impl ReadBounds {
    /// `ends` is `None` if the partition has never had a transaction.
    #[must_use]
    pub fn new(log_start: u64, end: u64, ends: Option<IsolatedEnds>) -> Self {
        let IsolatedEnds { committed, uncommitted } =
            ends.unwrap_or(IsolatedEnds { committed: end, uncommitted: end });
        Self { log_start, end, committed, uncommitted }
    }

    /// The later one of two states of a partition.
    #[must_use]
    pub fn later(self, other: Self) -> Self {
        Self {
            log_start: self.log_start.max(other.log_start),
            end: self.end.max(other.end),
            committed: self.committed.max(other.committed),
            uncommitted: self.uncommitted.max(other.uncommitted),
        }
    }
}

/// What the probes of one reader have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeMode {
    pub isolation: Isolation,
    /// Whether the end of a follower counts, as for a long poll. The leader may have more records.
    pub may_lag: bool,
}

/// The result of [`Peer::probe`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalRecords {
    /// There are records at the offset. Those of a compacted partition can change.
    Available { bounds: ReadBounds, is_compacted: bool },
    /// There are none yet. [`Peer::take_appended`] reports the next one.
    AtEnd(ReadBounds),
    /// Only a pull can tell, with an error or with the response of another replica.
    Unknown,
}

/// Looks for records from an offset on.
#[must_use]
pub(crate) fn probe(
    cx: &Context<'_>,
    topic: &TopicRef,
    partition: u16,
    from: u64,
    mode: ProbeMode,
) -> LocalRecords {
    let shard = ShardId::from(slot_of(&topic.name, partition, cx.env.meta.slots));
    let Some(replica) = cx.replicas.slots.get(&shard) else { return LocalRecords::Unknown };
    let leads = cx.replicas.is_ready_leader(shard);
    let has_state = leads || (cx.replicas.can_read(shard) && cx.replicas.is_fresh(cx.env, shard));
    if !has_state || cx.env.check_exists(topic, partition).is_err() {
        return LocalRecords::Unknown;
    }
    let state = replica.slot.partition((topic.id, partition));
    let bounds = state.map_or_else(ReadBounds::default, |state| {
        ReadBounds::new(state.log_start(), state.end_for(mode.isolation), state.isolated_ends())
    });
    let is_compacted =
        || state.is_some_and(PartitionState::is_compacted) || cx.env.meta.may_have_holes(topic.id);
    if !(bounds.log_start..=bounds.uncommitted).contains(&from) || (!leads && is_compacted()) {
        LocalRecords::Unknown
    } else if from < bounds.end {
        LocalRecords::Available { bounds, is_compacted: is_compacted() }
    } else if leads || mode.may_lag {
        LocalRecords::AtEnd(bounds)
    } else {
        LocalRecords::Unknown
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::NodeId;

    use super::*;
    use crate::Request;
    use crate::peer::tests::{TestCluster, batch, publish};

    #[test]
    fn only_a_replica_with_a_current_state_answers() {
        let mut cluster = TestCluster::new(4);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        let outside = *cluster
            .peers
            .iter()
            .find(|(_, peer)| !peer.kernel.replicas.slots.contains_key(&shard))
            .unwrap()
            .0;
        for sequence in 0..4 {
            cluster.request(NodeId(1), publish(&topic, batch(1, sequence, 1)));
        }
        let delete = Request::DeleteRecords { topic: topic.clone(), partition: 0, before: 2 };
        cluster.request(NodeId(1), delete).result.unwrap();
        cluster.tick();
        let probe = |cluster: &mut TestCluster, node, from, may_lag| {
            cluster.peer(node).probe(&topic, 0, from, ProbeMode { isolation: Isolation::Committed, may_lag })
        };
        let bounds = ReadBounds::new(2, 4, None);
        let available = LocalRecords::Available { bounds, is_compacted: false };
        let unknown = LocalRecords::Unknown;
        for (from, expected) in [(1, unknown), (2, available), (4, LocalRecords::AtEnd(bounds)), (5, unknown)]
        {
            assert_eq!(probe(&mut cluster, leader, from, false), expected, "{from}");
            assert_eq!(probe(&mut cluster, follower, from, true), expected, "{from}");
            assert_eq!(probe(&mut cluster, outside, from, true), unknown, "{from}");
        }
        assert_eq!(probe(&mut cluster, follower, 4, false), unknown);
        let peer = cluster.peers.get_mut(&follower).unwrap();
        assert_eq!(peer.take_appended(), [(topic.id, 0)].into());
        assert!(peer.take_appended().is_empty());
        cluster.isolated.insert(follower);
        (0..30).for_each(|_| cluster.tick());
        assert_eq!(probe(&mut cluster, follower, 4, true), unknown);
    }
}
