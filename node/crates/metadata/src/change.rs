//! Changes of members and placement.
//!
//! Each change is validated against the current state and applied completely or not at all. Repeating a change
//! returns the same result.

mod codec;
mod load_moves;
mod members;
mod placements;
#[cfg(test)]
mod tests;

use hcube_core::ids::{Incarnation, NodeId, ReplicaId, ShardId, Vertex};
use hcube_core::limits;
use hcube_core::meta::change::NewMember;
use hcube_core::topic::Name;
use serde::{Deserialize, Serialize};

use super::{LoadMove, Member, Meta};

/// A change of members or placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Tag 1: Adds a peer at the next vertex, or replaces a peer whose disk is lost.
    AddMember(NewMember),
    /// Tag 2: Starts to drain a peer. Only the highest vertex that is not draining can be drained.
    Drain {
        /// The node to drain.
        node: NodeId,
    },
    /// Tag 3: Cancels the drain of a peer, and of all draining peers with lower vertices.
    CancelDrain {
        /// The node to keep.
        node: NodeId,
    },
    /// Tag 4: Removes a drained peer permanently.
    RemoveMember {
        /// The node to remove.
        node: NodeId,
    },
    /// Tag 5: Changes the replication factor.
    SetReplication {
        /// The new replication factor: 1, 3, 5 or 7.
        replication: u8,
    },
    /// Tag 6: Pauses or resumes replica moves.
    SetPaused {
        /// Whether moves are paused.
        paused: bool,
    },
    /// Tag 7: Changes the number of read replicas of a topic.
    SetReadReplicas {
        /// Topic name.
        topic: Name,
        /// Number of read replicas, in addition to the voters.
        count: u8,
    },
    /// Tag 8: Changes the placement of a shard. For the metadata shard, `learners` is ignored: all other members are
    /// learners.
    Place {
        /// The shard to place.
        shard: ShardId,
        /// Version of the placement that is replaced.
        version: u64,
        /// Nodes with a voting replica.
        voters: Vec<NodeId>,
        /// Nodes with a replica that does not vote.
        learners: Vec<NodeId>,
        /// The preferred leader.
        leader: NodeId,
    },
    /// Tag 9: Changes the preferred leader of a shard without moving replicas.
    SetLeader {
        /// The shard to change.
        shard: ShardId,
        /// Current version of the placement.
        version: u64,
        /// The preferred leader.
        leader: NodeId,
    },
    /// Tag 10: Reports that the Raft configuration of a shard has reached its desired placement.
    Settled {
        /// The shard that has reached it.
        shard: ShardId,
        /// Version of the placement.
        version: u64,
    },
    /// Tag 11: Replaces a damaged replica, which was destroyed, by a new one on the same node.
    ReplaceReplica {
        /// The shard of the replica.
        shard: ShardId,
        /// The damaged replica.
        replica: ReplicaId,
    },
    /// Tag 12: Recovers a slot that has permanently lost its majority. Acknowledged messages may be lost.
    Recover {
        /// The shard to recover.
        shard: ShardId,
        /// Version of the placement that is replaced.
        version: u64,
        /// The node whose replica is kept. `None` resets the shard, because no replica is left.
        survivor: Option<NodeId>,
    },
    /// Tag 13: Recovers the metadata shard after it has permanently lost its majority.
    ///
    /// This entry is not committed by a majority. It directly follows the entry that makes the survivor the only
    /// voter, and both take effect together.
    RecoverMetadata {
        /// The node whose replica is kept.
        survivor: NodeId,
        /// The nodes whose disks are permanently lost.
        lost: Vec<NodeId>,
    },
    /// Tag 14: Raises the feature level after all members support it.
    RaiseLevel {
        /// The new level.
        level: u32,
    },
    /// Tag 15: Changes the addresses of a member. Needs the feature level
    /// [`ADDRESSES`](hcube_core::feature::ADDRESSES).
    SetAddresses(MemberAddresses),
    /// Tag 16: Turns balancing by load on or off. This and the next change need [`BALANCING`](hcube_core::feature::BALANCING).
    SetBalancing {
        /// Whether it is on.
        is_on: bool,
    },
    /// Tag 17: Moves leaders or replicas away from a peer with too much load.
    MoveByLoad {
        /// The epoch for which the move was planned.
        epoch: u64,
        /// The move.
        change: LoadMove,
    },
}

/// The addresses under which a member can be reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAddresses {
    /// The member.
    pub node: NodeId,
    /// Id of the member's disk. Another disk cannot change the addresses.
    pub incarnation: Incarnation,
    /// Address for other peers, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub client_address: String,
}

/// Result of a [`Change`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Changed {
    /// The changed member.
    Member(Member),
    /// The node was removed from the cluster.
    Removed(NodeId),
    /// The change was applied, or had already been.
    Done,
    /// The metadata shard was recovered after losing its majority.
    MetadataRecovered {
        /// Epoch of the recovery.
        epoch: u64,
    },
}

/// Error returned if a [`Change`] was rejected. The metadata is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError {
    /// The vertex already has a member.
    #[error("vertex {:b} is already taken by node {node}", .vertex.0)]
    VertexTaken {
        /// The requested vertex.
        vertex: Vertex,
        /// The member at that vertex.
        node: NodeId,
    },
    /// New peers must join at the next vertex.
    #[error("new peers must join at the next vertex, which is {:b}", .next.0)]
    NotNext {
        /// The next vertex.
        next: Vertex,
    },
    /// The cluster has reached the limit of peers.
    #[error("peer limit reached: a hypercube has at most {max} peers", max = limits::PEERS_MAX)]
    TooManyPeers,
    /// An address or the zone has an invalid length.
    #[error("the {0} is empty or longer than {max} bytes", max = limits::ADDRESS_BYTES_MAX)]
    Text(String),
    /// The disk is, or was, bound to another node id.
    #[error("the disk is already bound to node {node}")]
    IncarnationUsed {
        /// The node id to which it is bound.
        node: NodeId,
    },
    /// The node to replace is not at the requested vertex.
    #[error("the node to replace is not at that vertex: node {node} is at vertex {:b}", .vertex.0)]
    NotReplaced {
        /// The vertex of `node`.
        vertex: Vertex,
        /// The node at `vertex`.
        node: NodeId,
    },
    /// The node to replace still responds.
    #[error("node {0} still responds, so it cannot be replaced")]
    Alive(NodeId),
    /// No member has this node id.
    #[error("unknown node {0}")]
    UnknownNode(NodeId),
    /// The node was a member, but has been removed permanently.
    #[error("node {0} was permanently removed from the hypercube")]
    Retired(NodeId),
    /// Only the highest vertex can be drained or removed.
    #[error("only the peer with the highest label can be drained or removed, which is {:b}", .highest.0)]
    NotHighest {
        /// The highest vertex.
        highest: Vertex,
    },
    /// Too few peers would be left for the replication factor.
    #[error(
        "only {left} peers would be left for a replication factor of {replication}: lower the replication factor first"
    )]
    TooFewPeers {
        /// Number of peers that would be left.
        left: u16,
        /// The replication factor.
        replication: u8,
    },
    /// The limit of concurrent drains is reached.
    #[error("drain limit reached: at most {max} peers can be drained at the same time", max = limits::DRAINS_MAX)]
    DrainLimit,
    /// Peers cannot join while a peer is draining.
    #[error("node {0} is draining: wait until it is removed, or cancel the drain")]
    Draining(NodeId),
    /// Only drained peers can be removed.
    #[error("node {0} is not draining")]
    NotDraining(NodeId),
    /// The node still has replicas.
    #[error("node {node} still has {replicas} replicas")]
    NotEmpty {
        /// The node to remove.
        node: NodeId,
        /// Number of replicas.
        replicas: u32,
    },
    /// The replication factor is not 1, 3, 5 or 7.
    #[error("invalid replication factor: {0} (must be 1, 3, 5 or 7)")]
    Replication(u8),
    /// No topic has this name.
    #[error("unknown topic")]
    UnknownTopic,
    /// The limit of read replicas is exceeded.
    #[error("too many read replicas: a topic has at most {max}", max = limits::READ_REPLICAS_MAX)]
    TooManyReadReplicas,
    /// The placement was changed in the meantime.
    #[error("the placement of group {shard} has changed to version {version}: try again")]
    Stale {
        /// The shard.
        shard: ShardId,
        /// Its current version.
        version: u64,
    },
    /// The requested placement is invalid.
    #[error("the placement of group {0} is invalid")]
    Placement(ShardId),
}

impl Meta {
    /// Applies a change, or returns why it is not possible.
    pub(super) fn change(&mut self, change: Change) -> Result<Changed, ChangeError> {
        match change {
            Change::AddMember(new) => self.add_member(new),
            Change::Drain { node } => self.drain(node),
            Change::CancelDrain { node } => self.cancel_drain(node),
            Change::RemoveMember { node } => self.remove_member(node),
            Change::SetReplication { replication } => self.set_replication(replication),
            Change::SetPaused { paused } => {
                self.epoch += u64::from(self.paused != paused);
                self.paused = paused;
                Ok(Changed::Done)
            }
            Change::SetReadReplicas { topic, count } => self.set_read_replicas(&topic, count),
            Change::Place { shard, version, voters, learners, leader } => {
                self.place(shard, version, &voters, &learners, leader)
            }
            Change::SetLeader { shard, version, leader } => self.set_leader(shard, version, leader),
            Change::Settled { shard, version } => Ok(self.settled(shard, version)),
            Change::ReplaceReplica { shard, replica } => Ok(self.replace_replica(shard, replica)),
            Change::Recover { shard, version, survivor } => self.recover(shard, version, survivor),
            Change::RecoverMetadata { survivor, lost } => self.recover_metadata(survivor, &lost),
            Change::RaiseLevel { level } => {
                self.epoch += u64::from(self.feature_level < level);
                self.feature_level = self.feature_level.max(level);
                Ok(Changed::Done)
            }
            Change::SetAddresses(addresses) => self.set_addresses(addresses),
            Change::SetBalancing { is_on } => {
                self.balancing.is_off = !is_on;
                Ok(Changed::Done)
            }
            Change::MoveByLoad { epoch, change } => {
                let stale = ChangeError::Stale { shard: ShardId::META, version: self.epoch };
                if epoch == self.epoch && self.move_by_load(change) { Ok(Changed::Done) } else { Err(stale) }
            }
        }
    }

    fn set_replication(&mut self, replication: u8) -> Result<Changed, ChangeError> {
        if ![1, 3, 5, 7].contains(&replication) {
            return Err(ChangeError::Replication(replication));
        }
        let active_members = self.active_members().count();
        if replication > self.replication && active_members < self.members.len() {
            self.check_replication(active_members, replication)?;
        }
        self.epoch += u64::from(self.replication != replication);
        self.replication = replication;
        Ok(Changed::Done)
    }

    fn set_read_replicas(&mut self, topic: &Name, count: u8) -> Result<Changed, ChangeError> {
        if count > limits::READ_REPLICAS_MAX {
            return Err(ChangeError::TooManyReadReplicas);
        }
        let topic = self.topic(topic).ok_or(ChangeError::UnknownTopic)?.id;
        let before = match count {
            0 => self.read_replicas.remove(&topic).unwrap_or_default(),
            count => self.read_replicas.insert(topic, count).unwrap_or_default(),
        };
        self.epoch += u64::from(before != count);
        Ok(Changed::Done)
    }
}
