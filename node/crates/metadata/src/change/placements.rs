//! Changes of the replica placement, and reports that it was reached.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ReplicaId, ShardId};

use super::{ChangeError, Changed};
use crate::placement::NodeStatus;
use crate::{Loss, Meta, Placement, Replica};

impl Meta {
    pub(super) fn place(
        &mut self,
        shard: ShardId,
        version: u64,
        voters: &[NodeId],
        learners: &[NodeId],
        leader: NodeId,
    ) -> Result<Changed, ChangeError> {
        let placement = self.at_version(shard, version)?;
        let mut all: Vec<NodeId> = voters.iter().chain(learners).copied().collect();
        all.sort_unstable();
        let repeats = all.windows(2).any(|pair| pair[0] == pair[1]);
        // A lost node may keep its existing replicas in the placement, but cannot get new ones.
        let may = |node: &NodeId| {
            let keeps = || placement.replicas().any(|replica| replica.node == *node);
            if self.is_lost(*node) { keeps() } else { self.members.contains_key(node) }
        };
        if voters.is_empty() || repeats || !voters.contains(&leader) || !all.iter().all(may) {
            return Err(ChangeError::Placement(shard));
        }
        self.set_placement(shard, voters, learners, leader);
        Ok(Changed::Done)
    }

    /// Sets the desired voters, learners and leader of a shard. Starts a new epoch if they differ from the current
    /// ones.
    pub(super) fn set_placement(
        &mut self,
        shard: ShardId,
        voters: &[NodeId],
        learners: &[NodeId],
        leader: NodeId,
    ) {
        // All members follow the metadata.
        let followers: Vec<NodeId> = self.present().map(|m| m.node).filter(|n| !voters.contains(n)).collect();
        let learners = if shard == ShardId::META { &followers } else { learners };
        let (epoch, mut next) = (self.epoch + 1, self.next_replica);
        let Some(placement) = self.placement_of_mut(shard) else { return };
        let changed = placement.set(voters, learners, || {
            next += 1;
            ReplicaId(next - 1)
        });
        if !changed && placement.leader == leader {
            return;
        }
        placement.leader = leader;
        if changed {
            placement.version = epoch;
        }
        self.epoch = epoch;
        self.next_replica =
            if failpoints::is_enabled(Failpoint::ReusedReplicaId) { self.next_replica } else { next };
    }

    pub(super) fn set_leader(
        &mut self,
        shard: ShardId,
        version: u64,
        leader: NodeId,
    ) -> Result<Changed, ChangeError> {
        let placement = self.at_version(shard, version)?;
        if !placement.votes(leader) {
            return Err(ChangeError::Placement(shard));
        }
        self.epoch += u64::from(placement.leader != leader);
        if let Some(placement) = self.placement_of_mut(shard) {
            placement.leader = leader;
        }
        Ok(Changed::Done)
    }

    pub(super) fn settled(&mut self, shard: ShardId, version: u64) -> Changed {
        let epoch = self.epoch + 1;
        // Ignore reports about an outdated placement.
        let placement = self.placement_of_mut(shard).filter(|p| p.version == version && !p.settled);
        if let Some(placement) = placement {
            placement.settled = true;
            placement.leaving.clear();
            placement.previous_voters.clear();
            self.epoch = epoch;
            self.forget_lost();
        }
        Changed::Done
    }

    /// Removes replaced members that no longer have a replica in any placement.
    fn forget_lost(&mut self) {
        let mut lost = std::mem::take(&mut self.lost);
        lost.retain(|node, _| {
            self.shards().any(|(_, placement)| placement.all().any(|replica| replica.node == *node))
        });
        self.lost = lost;
    }

    pub(super) fn replace_replica(&mut self, shard: ShardId, damaged: ReplicaId) -> Changed {
        let (epoch, next) = (self.epoch + 1, ReplicaId(self.next_replica));
        let Some(placement) = self.placement_of_mut(shard) else { return Changed::Done };
        if placement.replicas().any(|replica| replica.id == damaged) {
            placement.unsettle();
        }
        let Placement { voters, learners, leaving, .. } = placement;
        // If the replica is not listed, it was already replaced or removed.
        if let Some(replica) = voters.iter_mut().chain(learners).find(|replica| replica.id == damaged) {
            leaving.push(std::mem::replace(replica, Replica { id: next, node: replica.node }));
            leaving.sort_unstable_by_key(|replica| (replica.node, replica.id));
            placement.version = epoch;
            self.epoch = epoch;
            self.next_replica = next.0 + 1;
        }
        Changed::Done
    }

    pub(super) fn recover(
        &mut self,
        shard: ShardId,
        version: u64,
        survivor: Option<NodeId>,
    ) -> Result<Changed, ChangeError> {
        let placement = self.at_version(shard, version)?;
        // A lost node cannot be the survivor.
        let survivor_replica = |node: &NodeId| {
            let there = self.members.contains_key(node) && !self.is_lost(*node);
            placement.all().filter(|replica| there && replica.node == *node).max_by_key(|r| r.id)
        };
        let replica = survivor.as_ref().and_then(survivor_replica);
        if (survivor.is_some() && replica.is_none()) || shard == ShardId::META {
            return Err(ChangeError::Placement(shard));
        }
        // If no replica is left, start with an empty one on any active peer. The rebalancer adds the others.
        let any_active = || self.members.values().find(|m| m.status == NodeStatus::Active).map(|m| m.node);
        let node = survivor.or_else(any_active).ok_or(ChangeError::Placement(shard))?;
        self.epoch += 1;
        let (epoch, next) = (self.epoch, ReplicaId(self.next_replica));
        let sole = replica.unwrap_or(Replica { id: next, node });
        self.next_replica += u64::from(replica.is_none());
        self.add_loss(Loss { shard, epoch, survivor });
        let Some(placement) = self.placement_of_mut(shard) else { return Ok(Changed::Done) };
        let mut leaving: Vec<Replica> = placement.all().filter(|replica| replica.id != sole.id).collect();
        leaving.sort_unstable_by_key(|replica| (replica.node, replica.id));
        *placement = Placement {
            voters: vec![sole],
            learners: Vec::new(),
            leaving,
            previous_voters: Vec::new(),
            leader: sole.node,
            version: epoch,
            settled: false,
            forced_version: epoch,
        };
        Ok(Changed::Done)
    }

    /// Recovers the metadata shard from the survivor's replica. Lost nodes keep their vertices until they are
    /// replaced, but nothing else.
    pub(super) fn recover_metadata(
        &mut self,
        survivor: NodeId,
        lost: &[NodeId],
    ) -> Result<Changed, ChangeError> {
        let present = self.members.contains_key(&survivor) && !self.is_lost(survivor);
        let replica = self.metadata.replica_on(survivor).filter(|_| present && !lost.contains(&survivor));
        let Some(id) = replica else { return Err(ChangeError::Placement(ShardId::META)) };
        lost.iter().for_each(|node| self.mark_dead(*node));
        self.begin_topics_versions();
        self.epoch += 1;
        let (epoch, shard) = (self.epoch, ShardId::META);
        self.add_loss(Loss { shard, epoch, survivor: Some(survivor) });
        // The survivor is the only member of the shard's configuration. All other peers join again as learners.
        let left: Vec<NodeId> = self.present().map(|m| m.node).filter(|node| *node != survivor).collect();
        let mut next = self.next_replica;
        let mut learner = |node: NodeId| {
            let hosted = self.metadata.replica_on(node);
            next += u64::from(hosted.is_none());
            Replica { id: hosted.unwrap_or(ReplicaId(next - 1)), node }
        };
        self.metadata = Placement {
            learners: left.into_iter().map(&mut learner).collect(),
            voters: vec![Replica { id, node: survivor }],
            leader: survivor,
            version: epoch,
            forced_version: epoch,
            ..Placement::default()
        };
        self.next_replica = next;
        self.forget_lost();
        Ok(Changed::MetadataRecovered { epoch })
    }

    fn at_version(&self, shard: ShardId, version: u64) -> Result<&Placement, ChangeError> {
        match self.placement_of(shard) {
            Some(placement) if placement.version == version => Ok(placement),
            Some(placement) => Err(ChangeError::Stale { shard, version: placement.version }),
            None => Err(ChangeError::Placement(shard)),
        }
    }
}
