//! The status of a peer, for the API, metrics and tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use hcube_consensus::Indexes;
use hcube_core::conf::ConfState;
use hcube_core::ids::{NodeId, ReplicaId, ShardId, Vertex};
use hcube_core::meta::{Meta, Placement};
use hcube_core::tree::CollectTree as _;

use super::Peer;
use super::replica::SlotReplica;
use crate::request::{DiskStatus, ReplicaStatus, SlotStatus};

/// Status of a peer.
#[derive(Debug, Clone)]
pub struct Status {
    pub node: NodeId,
    pub vertex: Vertex,
    /// Members, placement and topics, as applied by this peer.
    pub meta: Arc<Meta>,
    /// The local replicas.
    pub shards: BTreeMap<ShardId, ShardStatus>,
    /// The last known leaders of other shards.
    pub leader_hints: BTreeMap<ShardId, NodeId>,
    /// Connected nodes.
    pub links: Vec<NodeId>,
    /// Number of requests in progress.
    pub calls: usize,
    /// Number of polls since startup that were answered with the response to an identical poll.
    pub polls_shared: u64,
    /// Whether the disk has no space for records.
    pub disk_full: bool,
    /// How far this peer's wall clock is ahead of the other peers' clocks, in milliseconds. Negative if it is behind.
    pub clock_offset_ms: i64,
    /// How far the newest record of a slot that this peer leads is ahead of most clocks, in milliseconds.
    pub slots_ahead_ms: u64,
    /// Shards that are receiving a snapshot.
    pub restoring: Vec<ShardId>,
    /// The largest [`crate::slot::SlotStateMachine::state_bytes`]; the limit is
    /// [`crate::Config::slot_state_bytes_max`].
    pub state_bytes_max: usize,
    /// Number of sorted files.
    pub sorted_files: usize,
    /// Size of the records in sorted files that are not deleted.
    pub live_bytes: u64,
    /// Size of the deleted records in sorted files.
    pub dead_bytes: u64,
    pub compactions: super::CompactionCounts,
    /// How long the oldest decision to compact has been waiting for this peer, in milliseconds.
    pub compaction_behind_ms: u64,
    /// In the partitions that this peer leads. Updated with each run of retention.
    pub oldest_transaction: Option<super::OldestTransaction>,
    /// Shards whose configuration does not match their placement yet, with the nodes whose replicas are not added yet.
    /// Only for shards with a local replica.
    pub arriving: BTreeMap<ShardId, Vec<NodeId>>,
    /// Whether this node was removed from the cluster.
    pub removed: bool,
    /// Number of shards that this peer leads.
    pub leads: usize,
}

/// Status of a local replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardStatus {
    pub term: u64,
    pub leader: Option<NodeId>,
    pub indexes: Indexes,
    /// Number of replicas that are not in sync. Always 0 if this peer is not the leader.
    pub lagging: usize,
    /// Whether this follower of a slot hears from its leader and is not far behind, so that it may keep readers.
    pub is_fresh: bool,
    /// The followers to which this leader of a slot may send readers.
    pub fresh_followers: Vec<NodeId>,
    /// The time for deletions by age, in milliseconds since 1970. It ignores clocks that were changed within the last day. `None` if
    /// it may be wrong, or if this peer is not the leader.
    pub retention_ms: Option<u64>,
}

impl Peer {
    #[must_use]
    pub fn status(&self) -> Status {
        let shards: BTreeMap<ShardId, ShardStatus> = self
            .shards
            .ids()
            .filter_map(|shard| {
                let role = self.shards.role(shard)?;
                let lagging = if role.leads {
                    self.replica_states(shard).iter().filter(|replica| !replica.in_sync).count()
                } else {
                    0
                };
                let indexes = self.shards.indexes(shard)?;
                let (term, leader) = (role.term, role.leader);
                let retention_ms = self.clocks.retention_ms.get(&shard).copied().filter(|_| role.leads);
                let is_fresh = self.can_read(shard) && self.is_fresh(shard);
                let fresh_followers = self.fresh_followers(shard);
                Some((
                    shard,
                    ShardStatus { term, leader, indexes, lagging, is_fresh, fresh_followers, retention_ms },
                ))
            })
            .collect_tree();
        Status {
            node: self.node,
            vertex: self.vertex,
            meta: self.meta.clone(),
            shards,
            leader_hints: self.leader_hints.clone(),
            links: self.links.keys().copied().collect(),
            calls: self.calls.len(),
            oldest_transaction: self.participation.oldest.clone(),
            polls_shared: self.coalescer.shared,
            disk_full: self.lacks_space(),
            clock_offset_ms: self.clock_offset_ms(),
            slots_ahead_ms: self.slots_ahead_ms(),
            restoring: self.staging.keys().copied().collect(),
            state_bytes_max: self
                .slots
                .values()
                .map(|replica| replica.slot.state_bytes())
                .max()
                .unwrap_or_default(),
            sorted_files: self.slots.values().map(|replica| replica.files.len()).sum(),
            live_bytes: self.slots.values().map(|replica| replica.live_bytes).sum(),
            dead_bytes: self.slots.values().map(|replica| replica.dead_bytes).sum(),
            compactions: self.compactions.counts,
            compaction_behind_ms: self.compactions.behind_ms(self.now.mono_ms),
            arriving: self.arriving(),
            removed: self.is_removed(),
            leads: self.shards.ids().filter(|shard| self.leads(*shard)).count(),
        }
    }

    fn lacks_space(&self) -> bool {
        self.disk_full || self.staging.values().any(|staging| staging.is_full)
    }

    pub(super) fn disk_status(&self) -> DiskStatus {
        let partitions = self.slots.values().flat_map(|replica| replica.slot.partitions());
        let record_bytes = partitions.map(|(_, state)| state.remaining_bytes()).sum();
        DiskStatus { space: self.disk_space, record_bytes, is_full: self.lacks_space() }
    }

    fn arriving(&self) -> BTreeMap<ShardId, Vec<NodeId>> {
        let moving = self.meta.shards().filter(|(_, placement)| !placement.settled);
        let of_shard = |(shard, placement): (ShardId, &Placement)| {
            let conf = self.shards.conf(shard)?;
            let voters = placement.voters.iter().filter(|voter| !conf.voters.contains(&voter.id));
            let learners = placement.learners.iter().filter(|learner| !conf.learners.contains(&learner.id));
            Some((shard, voters.chain(learners).map(|replica| replica.node).collect()))
        };
        moving.filter_map(of_shard).collect_tree()
    }

    /// Status of the local slot replicas, ordered by slot.
    pub(super) fn slot_statuses(&self) -> Vec<SlotStatus> {
        let status = |(shard, replica): (&ShardId, &SlotReplica)| {
            let indexes = self.shards.indexes(*shard)?;
            let conf = self.shards.conf(*shard)?;
            let in_sync = indexes.applied > 0 && indexes.applied >= indexes.commit;
            Some(SlotStatus {
                slot: shard.slot()?,
                bytes: replica.slot.partitions().map(|(_, state)| state.bytes()).sum(),
                leads: self.leads(*shard),
                in_sync,
                in_configuration: conf.contains(self.shards.replica(*shard)?),
                // A lagging replica may not have the current configuration.
                lost_majority: in_sync && self.has_lost_majority(*shard, conf),
                last: (self.shards.last_term(*shard)?, indexes.last),
            })
        };
        self.slots.iter().filter_map(status).collect()
    }

    /// Whether at least half of the voters of a configuration are on lost disks.
    fn has_lost_majority(&self, shard: ShardId, conf: &ConfState) -> bool {
        let nodes = self.meta.placement_of(shard).map(Placement::nodes).unwrap_or_default();
        let lost = |voter: &&ReplicaId| nodes.get(voter).is_some_and(|n| self.meta.is_lost(*n));
        [&conf.voters, &conf.voters_outgoing]
            .into_iter()
            .any(|half| !half.is_empty() && half.iter().filter(lost).count() * 2 >= half.len())
    }

    /// The configuration of a shard, as applied by the local replica.
    #[must_use]
    pub fn conf(&self, shard: ShardId) -> Option<&ConfState> {
        self.shards.conf(shard)
    }

    /// The commit indexes of all local replicas.
    pub fn commit_indexes(&self) -> impl Iterator<Item = (ShardId, u64)> {
        self.shards.ids().filter_map(|shard| Some((shard, self.shards.indexes(shard)?.commit)))
    }

    /// The local replica of a shard.
    #[must_use]
    pub fn replica(&self, shard: ShardId) -> Option<ReplicaId> {
        self.shards.replica(shard)
    }

    /// Members, placement and topics, as applied by this peer.
    #[must_use]
    pub fn meta(&self) -> &Arc<Meta> {
        &self.meta
    }

    /// The state of a slot on this peer.
    #[must_use]
    pub fn slot(&self, shard: ShardId) -> Option<&crate::slot::SlotStateMachine> {
        self.slots.get(&shard).map(|replica| &replica.slot)
    }

    /// The Raft role of the local replica of a shard.
    #[must_use]
    pub fn role(&self, shard: ShardId) -> Option<hcube_consensus::Role> {
        self.shards.role(shard)
    }

    /// The replicas of a shard that this peer leads.
    pub(super) fn replica_states(&self, shard: ShardId) -> Vec<ReplicaStatus> {
        let Some(placement) = self.meta.placement_of(shard) else { return Vec::new() };
        let commit = self.shards.indexes(shard).map_or(0, |indexes| indexes.commit);
        let followers = self.shards.followers(shard);
        let conf = self.shards.conf(shard);
        placement
            .replicas()
            .map(|replica| {
                let follower = followers.iter().find(|follower| follower.replica == replica.id);
                let in_sync = follower.is_some_and(|follower| follower.active && follower.matched >= commit);
                let votes = conf.is_some_and(|conf| conf.is_voter(replica.id));
                ReplicaStatus { node: replica.node, in_sync, votes }
            })
            .collect()
    }
}
