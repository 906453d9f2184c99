//! The desired placement of a shard's replicas.

use std::collections::BTreeMap;

use hcube_core::conf::ConfState;
use hcube_core::ids::{NodeId, ReplicaId};
use hcube_core::tree::CollectTree as _;

/// A replica of a shard and its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// Raft id within the shard.
    pub id: ReplicaId,
    /// The node that stores the replica.
    pub node: NodeId,
}

/// The desired placement of a shard's replicas.
///
/// The shard's own Raft configuration determines its quorums. The leader changes that configuration step by step
/// until it matches this placement, and then reports that it is settled.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Placement {
    /// Desired voters, by node.
    pub voters: Vec<Replica>,
    /// Desired learners, by node.
    pub learners: Vec<Replica>,
    /// Replicas to be removed, by node. They exist until the placement is settled.
    pub leaving: Vec<Replica>,
    /// The voters of the last settled placement, by node. Empty if this one is settled.
    pub previous_voters: Vec<Replica>,
    /// The preferred leader.
    pub leader: NodeId,
    /// Epoch of the last change of `voters`, `learners` or `leaving`.
    pub version: u64,
    /// Whether the shard's configuration has reached this placement.
    pub settled: bool,
    /// Version at which the configuration was forced on the last survivor, or 0. Older configuration changes are
    /// ignored.
    pub forced_version: u64,
}

impl Placement {
    /// The initial placement of a shard, which starts with this configuration.
    #[must_use]
    pub(super) fn initial(voters: Vec<Replica>, learners: Vec<Replica>, leader: NodeId) -> Self {
        Self { voters, learners, leader, version: 1, settled: true, ..Self::default() }
    }

    /// The Raft configuration that corresponds to this placement.
    #[must_use]
    pub fn conf(&self) -> ConfState {
        let ids = |replicas: &[Replica]| replicas.iter().map(|replica| replica.id).collect();
        ConfState::simple(ids(&self.voters), ids(&self.learners))
    }

    /// The desired replicas, voters first.
    pub fn replicas(&self) -> impl Iterator<Item = Replica> {
        self.voters.iter().chain(&self.learners).copied()
    }

    /// All replicas that may exist, including those to be removed.
    pub fn all(&self) -> impl Iterator<Item = Replica> {
        self.replicas().chain(self.leaving.iter().copied())
    }

    /// The replica on a node, including one to be removed.
    #[must_use]
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        let stays = self.replicas().find(|replica| replica.node == node);
        // If there are several, all but the newest were damaged and have been destroyed.
        let goes = || self.leaving.iter().filter(|replica| replica.node == node).max_by_key(|r| r.id);
        stays.or_else(|| goes().copied()).map(|replica| replica.id)
    }

    /// Whether the node is a desired voter.
    #[must_use]
    pub fn votes(&self, node: NodeId) -> bool {
        self.voters.iter().any(|voter| voter.node == node)
    }

    /// The nodes of the desired voters, in ascending order.
    pub fn voting_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().map(|voter| voter.node)
    }

    /// The nodes of all replicas that may exist.
    #[must_use]
    pub fn nodes(&self) -> BTreeMap<ReplicaId, NodeId> {
        self.all().map(|replica| (replica.id, replica.node)).collect_tree()
    }

    /// Marks the placement as not settled before its replicas change.
    pub(super) fn unsettle(&mut self) {
        if self.settled {
            self.previous_voters.clone_from(&self.voters);
            self.settled = false;
        }
    }

    /// Replaces the desired voters and learners. Nodes keep their existing replicas; others get a new replica id from
    /// `fresh`. Returns whether anything changed.
    pub(super) fn set(
        &mut self,
        voters: &[NodeId],
        learners: &[NodeId],
        mut fresh: impl FnMut() -> ReplicaId,
    ) -> bool {
        let existing: Vec<Replica> = self.all().collect();
        let mut of = |node: &NodeId| {
            let id = self.replica_on(*node).unwrap_or_else(&mut fresh);
            Replica { id, node: *node }
        };
        let mut voters: Vec<Replica> = voters.iter().map(&mut of).collect();
        let mut learners: Vec<Replica> = learners.iter().map(&mut of).collect();
        for replicas in [&mut voters, &mut learners] {
            replicas.sort_unstable_by_key(|replica| replica.node);
        }
        if (&voters, &learners) == (&self.voters, &self.learners) {
            return false;
        }
        let stays = |replica: &Replica| voters.contains(replica) || learners.contains(replica);
        self.leaving = existing.into_iter().filter(|replica| !stays(replica)).collect();
        self.leaving.sort_unstable_by_key(|replica| (replica.node, replica.id));
        self.unsettle();
        (self.voters, self.learners) = (voters, learners);
        true
    }
}
