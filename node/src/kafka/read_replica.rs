//! Sends consumers with `client.rack` to a replica in their zone, and back to the leader (KIP-392).
//!
//! Only the leader names a follower, because only it knows which ones are in sync. Every other peer names the leader. It does so
//! with `preferred_read_replica` too: after an error, Java and librdkafka return to the leader, but franz-go stays where it is.

use std::sync::OnceLock;
use std::time::Duration;

use hcube_core::ids::{NodeId, ShardId};
use hcube_core::topic::slot_of;
use hcube_metadata::{Placement, Topic};

use super::replicas;
use super::request::KafkaContext;
use crate::service::broker::BrokerClient;
use crate::service::cluster::cluster_view::ClusterView;
use crate::service::topics::declared_replicas;

/// Two isolated peers may name each other, and clients follow without a backoff.
const ISOLATED_PAUSE: Duration = Duration::from_millis(200);

/// The choice of replicas for one fetch.
pub(super) struct ReplicaChoice<'r> {
    broker: &'r BrokerClient,
    rack: &'r str,
    /// `None` if no peer is in the rack, or if the client cannot choose its peer.
    view: Option<ClusterView>,
    is_isolated: OnceLock<bool>,
}

impl<'r> ReplicaChoice<'r> {
    pub fn new(context: &'r KafkaContext, rack: &'r str) -> Self {
        let broker = &context.broker;
        let view = (!rack.is_empty() && context.shared_address.is_none()).then(|| broker.view());
        let view = view.filter(|view| view.meta.members.values().any(|member| member.zone == rack));
        Self { broker, rack, view, is_isolated: OnceLock::new() }
    }

    /// Whether the consumer accepts the end of a follower as the end of a partition.
    pub fn may_lag(&self) -> bool {
        self.view.is_some()
    }

    /// The id of another broker that the consumer should use for a partition.
    pub fn preferred(&self, topic: &Topic, partition: u16) -> Option<i32> {
        let view = self.view.as_ref()?;
        let own = view.status.node;
        let shard = slot_of(&topic.name, partition, view.meta.slots).into();
        // Only leaders serve compacted topics.
        let is_wanted = |node: &NodeId| {
            view.meta.members.get(node).is_some_and(|member| member.zone == self.rack)
                && !view.meta.may_have_holes(topic.id)
        };
        let node = match view.status.shards.get(&shard) {
            Some(local) if is_wanted(&own) && (local.is_fresh || local.leader == Some(own)) => return None,
            Some(local) if local.leader == Some(own) => {
                // The Java client only follows to a replica that the metadata lists.
                let declared = declared_replicas::declared(&view.meta, topic.id);
                let listed = replicas::listed(view.meta.placement_of(shard)?, own, declared);
                let followers = local.fresh_followers.iter().copied().filter(|node| listed.contains(node));
                let wanted: Vec<NodeId> = followers.filter(is_wanted).collect();
                wanted[usize::from(partition).checked_rem(wanted.len())?]
            }
            _ => self.way_to_leader(view, shard, view.meta.placement_of(shard)?)?,
        };
        view.meta.members.get(&node).map(|member| member.vertex.0.into())
    }

    /// The leader, or a peer that knows it. `None` if this peer should forward the reads, as during an election.
    fn way_to_leader(&self, view: &ClusterView, shard: ShardId, placement: &Placement) -> Option<NodeId> {
        let own = view.status.node;
        let leader = match view.status.shards.get(&shard) {
            Some(local) => local.leader,
            // Clients only accept replicas. An outdated hint may name another peer.
            None => view
                .leader(shard)
                .filter(|hint| placement.replica_on(*hint).is_some())
                .or(Some(placement.leader)),
        };
        if let Some(leader) = leader.filter(|leader| view.status.links.contains(leader)) {
            return Some(leader);
        }
        let is_isolated = *self.is_isolated.get_or_init(|| self.broker.is_isolated());
        let mut others = leader
            .into_iter()
            .chain([placement.leader])
            .chain(placement.voters.iter().map(|voter| voter.node));
        others.find(|node| is_isolated && *node != own)
    }

    /// Delays the response if this peer had to guess a broker.
    pub async fn pause(&self) {
        if self.is_isolated.get() == Some(&true) {
            tokio::time::sleep(ISOLATED_PAUSE).await;
        }
    }
}
