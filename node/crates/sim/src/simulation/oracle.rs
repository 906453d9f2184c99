//! Global knowledge that no peer has: the newest metadata, the state of all disks, and what may still be lost.

use hcube_broker::Peer;
use hcube_core::conf::ConfState;
use hcube_core::ids::{NodeId, ReplicaId, ShardId, Vertex};
use hcube_metadata::Meta;
use hcube_protocol::PartitionId;
use hcube_protocol::slot::PartitionState;

use super::Simulation;
use crate::invariants::check;
use crate::machine::AcknowledgedBatch;

impl Simulation {
    /// The newest metadata that any peer has applied.
    pub fn newest_meta(&self) -> &Meta {
        self.invariants.placement.newest()
    }

    /// The machine whose disk is bound to a node id.
    pub fn machine_of_node(&self, node: NodeId) -> Option<usize> {
        let disk = self.invariants.members.disk(node)?;
        self.machines.iter().position(|machine| machine.incarnation == disk)
    }

    /// The machines of all members with a running peer, by node.
    pub fn running_members(&self) -> Vec<usize> {
        let machines = self.newest_meta().members.keys().filter_map(|node| self.machine_of_node(*node));
        machines.filter(|at| self.machines[*at].peer().is_some()).collect()
    }

    /// The newest state of a partition on any peer.
    pub fn newest_partition(&self, shard: ShardId, partition: PartitionId) -> Option<&PartitionState> {
        let peers = self.machines.iter().filter_map(|machine| machine.peer());
        let newest =
            peers.max_by_key(|peer| peer.status().shards.get(&shard).map(|status| status.indexes.applied))?;
        newest.slot(shard)?.partition(partition)
    }

    /// Whether the disk of a machine is bound to a member.
    pub fn is_member(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        let bound = |member: &hcube_metadata::Member| member.incarnation == machine.incarnation;
        self.newest_meta().members.values().any(bound)
    }

    /// All machines that were ever at a vertex.
    pub fn machines_at_vertex(&self, vertex: Vertex) -> Vec<usize> {
        let disks = self.invariants.members.at(vertex);
        (0..self.machines.len()).filter(|at| disks.contains(&self.machines[*at].incarnation)).collect()
    }

    /// Number of requests in progress at all members.
    pub fn pending_requests(&self) -> usize {
        let peers = self.running_members().into_iter().filter_map(|at| self.machines[at].peer());
        peers.map(|peer| peer.status().calls).sum()
    }

    /// Number of polls answered with the result of another poll, in the current processes.
    pub fn coalesced_polls(&self) -> u64 {
        let peers = self.running_members().into_iter().filter_map(|at| self.machines[at].peer());
        peers.map(|peer| peer.status().polls_shared).sum()
    }

    /// Whether a replica is neither lost nor damaged.
    fn is_intact(&self, replica: ReplicaId) -> bool {
        let machine = self.invariants.placement.node_of(replica).and_then(|node| self.machine_of_node(node));
        machine.is_some_and(|at| {
            !self.machines[at].lost
                && !self.machines[at].is_injured
                && !self.machines[at].damaged.contains(&replica)
        })
    }

    fn is_on(&self, replica: ReplicaId, at: usize) -> bool {
        self.invariants.placement.node_of(replica) == self.machines[at].node
    }

    /// Whether every majority of a shard survives the loss of its replica on a machine. This considers all
    /// configurations in force on any machine, and all that a change in progress may lead to.
    pub fn may_lose_replica(&self, shard: ShardId, at: usize) -> bool {
        if self.time_us < self.no_losses_before_us {
            return false;
        }
        let mut halves: Vec<Vec<ReplicaId>> = Vec::new();
        let confs = self.machines.iter().filter_map(|machine| machine.peer()?.conf(shard));
        let known = self.invariants.configurations.newest(shard);
        for conf in confs.chain(known) {
            halves.extend([conf.voters.clone(), conf.voters_outgoing.clone()]);
        }
        halves.extend(self.invariants.placement.desired_voters(shard).cloned());
        halves.sort_unstable();
        halves.dedup();
        halves.iter().filter(|half| half.iter().any(|replica| self.is_on(*replica, at))).all(|half| {
            let left = half.iter().filter(|replica| self.is_intact(**replica) && !self.is_on(**replica, at));
            left.count() * 2 > half.len()
        })
    }

    /// Whether a disk or replica is lost that has not been replaced in the metadata.
    pub fn has_unreplaced_loss(&self) -> bool {
        let damaged = |replica: &hcube_metadata::Replica| !self.is_intact(replica.id);
        let listed =
            self.newest_meta().shards().any(|(_, placement)| placement.replicas().any(|r| damaged(&r)));
        listed
            || (0..self.machines.len())
                .any(|at| (self.machines[at].lost || self.machines[at].is_injured) && self.is_member(at))
    }

    /// Whether all acknowledged records survive the loss of a machine's disk.
    pub fn may_lose(&self, at: usize) -> bool {
        self.newest_meta().shards().all(|(shard, _)| self.may_lose_replica(shard, at))
    }

    /// Checks on the disks that an acknowledged batch is durable on a majority.
    pub fn check_durable(&self, acked: &AcknowledgedBatch<'_>) {
        let committed = &self.invariants.committed;
        let Some((conf, applied)) = self.newest_conf(acked.shard) else { return };
        let joint_since = committed.conf_index(acked.shard, applied);
        // The peers with the current configuration may be down.
        if conf.voters.is_empty() || joint_since != committed.conf_index(acked.shard, u64::MAX) {
            return;
        }
        let index = committed.index_of(acked.shard, acked.batch).unwrap_or_default();
        // An entry before a change of voters was committed by the previous voters.
        let under = self.invariants.configurations.committed_under(acked.shard, joint_since, index);
        let incoming = conf.voters_outgoing.is_empty() || under;
        let halves = [(&conf.voters, incoming), (&conf.voters_outgoing, !conf.voters_outgoing.is_empty())];
        for (half, _) in halves.into_iter().filter(|(_, counts)| *counts) {
            let copies = half.iter().filter(|replica| self.holds(**replica, acked)).count();
            check!(
                "acknowledged batches are durable on a majority",
                copies * 2 > half.len(),
                "offset {} of {:?} of shard {} has {copies} of {} durable copies: {}",
                acked.base_offset,
                acked.partition,
                acked.shard,
                half.len(),
                self.describe(acked.shard)
            );
        }
    }

    /// Whether a replica has the batch on its disk. Replicas that were lost since count as well, because their loss
    /// was permitted.
    fn holds(&self, replica: ReplicaId, acked: &AcknowledgedBatch<'_>) -> bool {
        let Some(at) = self.invariants.placement.node_of(replica).and_then(|node| self.machine_of_node(node))
        else {
            return false;
        };
        !self.is_intact(replica) || self.machines[at].holds_durably(&self.log_config, replica, acked)
    }

    /// The configuration of the peer that has applied the most entries of a shard.
    fn newest_conf(&self, shard: ShardId) -> Option<(ConfState, u64)> {
        let peers = self.machines.iter().filter_map(|machine| machine.peer());
        let applied = |peer: &&Peer| peer.status().shards.get(&shard).map(|state| state.indexes.applied);
        let peer = peers.max_by_key(applied)?;
        Some((peer.conf(shard)?.clone(), applied(&peer)?))
    }

    /// State of all replicas of a shard, for failure messages.
    pub fn describe(&self, shard: ShardId) -> String {
        let states = self.machines.iter().filter_map(|machine| {
            let peer = machine.peer()?;
            let status = peer.status();
            let state = status.shards.get(&shard)?;
            let (conf, links) = (peer.conf(shard), &status.links);
            let node = status.node;
            Some(format!(
                "node {node}: {state:?}, {conf:?}, links {links:?}, restoring {:?}",
                status.restoring
            ))
        });
        states.collect::<Vec<_>>().join("; ")
    }
}
