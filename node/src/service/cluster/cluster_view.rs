//! A snapshot of the metadata and of the peer's status, with lookups by node and slot.

use std::sync::Arc;

use hcube_api::label::Label;
use hcube_broker::Status;
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_metadata::{Meta, Placement};

/// The hypercube at one moment, as this peer or all members together see it.
#[derive(Debug, Clone)]
pub(crate) struct ClusterView {
    pub status: Arc<Status>,
    pub meta: Arc<Meta>,
    /// The number of digits in a label.
    pub dimension: u8,
    /// Whether the status has what all members report, and not only what this peer knows.
    pub is_whole: bool,
}

impl ClusterView {
    pub fn new(status: Arc<Status>, meta: Arc<Meta>) -> Self {
        let dimension = u8::try_from(meta.cube().dimension()).unwrap_or(u8::MAX);
        Self { status, meta, dimension, is_whole: false }
    }

    pub fn label(&self, vertex: Vertex) -> Label {
        Label::new(vertex, self.dimension)
    }

    /// The label of a node's vertex, if the node is a member.
    pub fn label_of(&self, node: NodeId) -> Option<Label> {
        self.meta.members.get(&node).map(|member| self.label(member.vertex))
    }

    /// The labels of those nodes that are members.
    pub fn labels(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<Label> {
        nodes.into_iter().filter_map(|node| self.label_of(node)).collect()
    }

    /// The labels of a shard's replicas.
    pub fn replicas(&self, placement: &Placement) -> Vec<Label> {
        self.labels(placement.replicas().map(|replica| replica.node))
    }

    /// The leader of a shard, if it is known.
    pub fn leader(&self, shard: ShardId) -> Option<NodeId> {
        match self.status.shards.get(&shard) {
            Some(local) => local.leader,
            None => self.status.leader_hints.get(&shard).copied(),
        }
    }

    /// The shards of all slots, without the metadata shard.
    pub fn slots(&self) -> impl Iterator<Item = (ShardId, &Placement)> {
        self.meta.shards().filter(|(shard, _)| *shard != ShardId::META)
    }
}
