//! The status of a peer, for the API, metrics and tests.

use std::collections::BTreeMap;
use std::sync::Arc;

use hcube_consensus::Indexes;
use hcube_core::conf::ConfState;
use hcube_core::ids::{Incarnation, NodeId, ReplicaId, ShardId, Vertex};
use hcube_core::tree::CollectTree as _;
use hcube_metadata::{Meta, Placement};
use hcube_protocol::Observations;
use hcube_protocol::genesis::Invitation;

use super::Peer;
use crate::files::compaction::CompactionCounts;
use crate::transactions::participation::OldestTransaction;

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
    /// Connected nodes that are not silent.
    pub links: Vec<NodeId>,
    pub observations: Observations,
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
    /// The largest [`hcube_protocol::slot::SlotStateMachine::state_bytes`]; the limit is
    /// [`crate::Config::slot_state_bytes_max`].
    pub state_bytes_max: usize,
    /// Number of sorted files.
    pub sorted_files: usize,
    /// Size of the records in sorted files that are not deleted.
    pub live_bytes: u64,
    /// Size of the deleted records in sorted files.
    pub dead_bytes: u64,
    pub compactions: CompactionCounts,
    pub damage: hcube_protocol::damage::DamageReport,
    /// Whether a shard with a local replica cannot continue until a loss is accepted.
    pub awaits_administrator: bool,
    /// How long the oldest decision to compact has been waiting for this peer, in milliseconds.
    pub compaction_behind_ms: u64,
    /// In the partitions that this peer leads. Updated with each run of retention.
    pub oldest_transaction: Option<OldestTransaction>,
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
    pub fn status(&self) -> Status {
        let shards: BTreeMap<ShardId, ShardStatus> = self
            .kernel
            .replicas
            .shards()
            .ids()
            .filter_map(|shard| {
                let role = self.kernel.replicas.shards().role(shard)?;
                let lagging = if role.leads {
                    self.kernel
                        .replicas
                        .replica_states(&self.kernel.env, shard)
                        .iter()
                        .filter(|replica| !replica.in_sync)
                        .count()
                } else {
                    0
                };
                let indexes = self.kernel.replicas.shards().indexes(shard)?;
                let (term, leader) = (role.term, role.leader);
                let retention_ms = self.kernel.replicas.retention_ms(shard).filter(|_| role.leads);
                let is_fresh = self.kernel.replicas.can_read(shard)
                    && self.kernel.replicas.is_fresh(&self.kernel.env, shard);
                let fresh_followers = self.kernel.replicas.fresh_followers(&self.kernel.env, shard);
                Some((
                    shard,
                    ShardStatus { term, leader, indexes, lagging, is_fresh, fresh_followers, retention_ms },
                ))
            })
            .collect_tree();
        Status {
            node: self.kernel.env.node,
            vertex: self.kernel.env.vertex,
            meta: self.kernel.env.meta.clone(),
            shards,
            leader_hints: self.parts.router.leader_hints.clone(),
            links: self.kernel.env.links.keys().copied().collect(),
            observations: self.kernel.env.observations(),
            calls: self.kernel.calls.len(),
            oldest_transaction: self
                .parts
                .leaders
                .values()
                .filter_map(|leader| leader.participation.oldest.as_ref())
                .max_by_key(|oldest| oldest.age_ms)
                .cloned(),
            polls_shared: self.parts.router.coalescer.shared,
            disk_full: self.kernel.env.disk_full || self.parts.files.lacks_space(),
            clock_offset_ms: self.kernel.env.clock_offset_ms(),
            slots_ahead_ms: self.kernel.replicas.slots_ahead_ms(&self.kernel.env),
            restoring: self.parts.files.snapshots.staging.keys().copied().collect(),
            state_bytes_max: self
                .kernel
                .replicas
                .slots()
                .values()
                .map(|replica| replica.slot.state_bytes())
                .max()
                .unwrap_or_default(),
            sorted_files: self.kernel.replicas.slots().values().map(|replica| replica.files.len()).sum(),
            live_bytes: self.kernel.replicas.slots().values().map(|replica| replica.live_bytes).sum(),
            dead_bytes: self.kernel.replicas.slots().values().map(|replica| replica.dead_bytes).sum(),
            compactions: self.parts.files.compactions.counts,
            compaction_behind_ms: self
                .parts
                .files
                .compactions
                .behind_ms(&self.parts.files.flushes.erasure, self.kernel.env.now.mono_ms),
            damage: self.parts.repair.report(&self.kernel.env, &self.kernel.replicas),
            awaits_administrator: self.parts.repair.awaits_administrator(&self.kernel.env),
            arriving: self.arriving(),
            removed: self.kernel.env.is_removed(),
            leads: self
                .kernel
                .replicas
                .shards()
                .ids()
                .filter(|shard| self.kernel.replicas.leads(*shard))
                .count(),
        }
    }

    fn arriving(&self) -> BTreeMap<ShardId, Vec<NodeId>> {
        let moving = self.kernel.env.meta.shards().filter(|(_, placement)| !placement.settled);
        let of_shard = |(shard, placement): (ShardId, &Placement)| {
            let conf = self.kernel.replicas.shards().conf(shard)?;
            let voters = placement.voters.iter().filter(|voter| !conf.voters.contains(&voter.id));
            let learners = placement.learners.iter().filter(|learner| !conf.learners.contains(&learner.id));
            Some((shard, voters.chain(learners).map(|replica| replica.node).collect()))
        };
        moving.filter_map(of_shard).collect_tree()
    }

    /// The configuration of a shard, as applied by the local replica.
    pub fn conf(&self, shard: ShardId) -> Option<&ConfState> {
        self.kernel.replicas.shards().conf(shard)
    }

    /// The commit indexes of all local replicas.
    pub fn commit_indexes(&self) -> impl Iterator<Item = (ShardId, u64)> {
        self.kernel
            .replicas
            .shards()
            .ids()
            .filter_map(|shard| Some((shard, self.kernel.replicas.shards().indexes(shard)?.commit)))
    }

    /// The log indexes of the local replica of a shard.
    pub fn indexes(&self, shard: ShardId) -> Option<Indexes> {
        self.kernel.replicas.shards().indexes(shard)
    }

    /// The local replica of a shard.
    pub fn replica(&self, shard: ShardId) -> Option<ReplicaId> {
        self.kernel.replicas.shards().replica(shard)
    }

    /// Members, placement and topics, as applied by this peer.
    pub fn meta(&self) -> &Arc<Meta> {
        &self.kernel.env.meta
    }

    /// The state of a slot on this peer.
    pub fn slot(&self, shard: ShardId) -> Option<&hcube_protocol::slot::SlotStateMachine> {
        self.kernel.replicas.slots().get(&shard).map(|replica| &replica.slot)
    }

    /// Whether the local replica of a shard has forgotten nothing through damage.
    pub fn is_trusted(&self, shard: ShardId) -> bool {
        self.kernel.replicas.shards().trust(shard) == hcube_consensus::Trust::Full
    }

    /// The Raft role of the local replica of a shard.
    pub fn role(&self, shard: ShardId) -> Option<hcube_consensus::Role> {
        self.kernel.replicas.shards().role(shard)
    }

    /// The invitation for a new member, if the metadata has a member with this incarnation.
    pub fn invitation(&self, incarnation: Incarnation) -> Option<Invitation> {
        let member =
            self.kernel.env.meta.members.values().find(|member| member.incarnation == incarnation)?;
        Invitation::new(&self.kernel.env.meta, self.kernel.replicas.shards(), member.node)
    }
}
