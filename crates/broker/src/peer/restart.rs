//! Startup: restores the state of all shards from the log, and finds replicas that must be replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use hcube_consensus::Shards;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_core::meta::{Meta, MetaCommand};
use hcube_core::rng::Rng;
use hcube_log::{LogPosition, RecoveredShard, Recovery};

use super::Peer;
use super::calls::Calls;
use super::clock::Clocks;
use super::coalesce::Coalescer;
use super::coordinator::CoordinatedPartitions;
use super::flush::FlushQueue;
use super::membership::MembershipState;
use super::pipeline::Pipelines;
use super::replica::{Leadership, SlotReplica};
use super::retention::LogStartSearches;
use crate::command::SlotCommand;
use crate::slot::SlotStateMachine;
use crate::start::{self, Replay, StartError};
use crate::{Config, Now};

impl Peer {
    /// Starts a peer from its log. `read` returns the data of an entry; `seed` is for election timeouts and IDs.
    ///
    /// Slot replicas with damaged log entries are destroyed and replaced.
    ///
    /// # Errors
    /// If the metadata shard is damaged, or the node is not a member of the cluster. Then nothing has been changed.
    pub fn start(
        config: Config,
        node: NodeId,
        recovery: &Recovery,
        read: impl Fn(LogPosition) -> std::io::Result<Bytes>,
        now: Now,
        seed: u64,
    ) -> Result<Self, StartError> {
        let damaged = start::damaged_slots(recovery)?;
        let mut rng = Rng::new(seed);
        let mut shards = Shards::new(config.consensus.clone(), rng.next_u64());
        let meta = restore_metadata(recovery, &read)?;
        if meta.feature_level > config.feature_level {
            let (level, known) = (meta.feature_level, config.feature_level);
            return Err(StartError::FeatureLevel { level, known });
        }
        let vertex = meta.members.get(&node).ok_or(StartError::NotMember)?.vertex;
        let lost_replicas = check_replicas(&meta, node, recovery, &damaged)?;
        let mut flushes = FlushQueue::default();
        for (shard, replica) in lost_replicas.iter().filter(|(shard, _)| damaged.contains(shard)) {
            shards.write_tombstone(*shard, *replica);
        }
        let mut slots = BTreeMap::new();
        for (&shard, recovered) in &recovery.shards {
            let Some(placement) = meta.placement_of(shard) else { continue };
            if damaged.contains(&shard) {
                shards.write_tombstone(shard, recovered.replica);
                flushes.delete_when_durable(recovered.base.files.iter().map(|file| file.id).collect());
                continue;
            }
            let replay = start::replay(shard, recovered, &read)?;
            if shard != ShardId::META {
                let slot = restore_slot(shard, recovered, &replay)?;
                let state_id = slots.len() as u64;
                let mut replica = SlotReplica::new(recovered.replica, slot, &recovered.base.files, state_id);
                replica.state_bytes = recovered.base.state.len();
                flushes.records_deleted(shard);
                slots.insert(shard, replica);
            }
            shards
                .restore(shard, recovered, replay.replayed(recovered.base.index), placement.nodes())
                .map_err(|error| StartError::Entry { shard, index: error.index, source: error.source })?;
        }
        let mut peer = Self {
            full_disk_bytes_left: config.full_disk_publish_bytes,
            config,
            node,
            vertex,
            now,
            ticks: 0,
            meta: Arc::new(meta),
            metadata: Leadership::default(),
            last_state_id: slots.len() as u64,
            slots,
            shards,
            calls: Calls::new(&mut rng),
            pipelines: Pipelines::new(rng.next_u64()),
            pending_commits: BTreeMap::new(),
            pending_reads: BTreeMap::new(),
            appended: Default::default(),
            polls: BTreeMap::new(),
            group_queues: BTreeMap::new(),
            coordinated: CoordinatedPartitions::default(),
            coalescer: Coalescer::default(),
            zones: None,
            leader_hints: BTreeMap::new(),
            links: BTreeMap::new(),
            broken_links: BTreeMap::new(),
            flushes,
            compactions: super::Compactions::default(),
            transaction_calls: Default::default(),
            transaction_progress: BTreeMap::new(),
            participation: Default::default(),
            searches: LogStartSearches::default(),
            staging: BTreeMap::new(),
            staging_budget_bytes: 0,
            membership: MembershipState::new(lost_replicas),
            load: super::load::LoadMeter::new(now),
            own_addresses: None,
            reported: BTreeMap::new(),
            conf_changed: BTreeSet::new(),
            disk_full: false,
            disk_space: None,
            commit_broadcast_ms: 0,
            clocks: Clocks::new(now),
            rng,
            actions: Vec::new(),
        };
        // The last committed placement may not be executed yet.
        peer.reconcile_replicas();
        Ok(peer)
    }
}

/// Compares the replicas placed on this node with those in its log. Returns destroyed and damaged replicas, which must
/// be replaced.
///
/// A replica may be missing because it is not created yet: replicas are durable before they vote. But if a settled
/// configuration counts on it, it did exist. Then the disk has lost data, possibly including votes.
fn check_replicas(
    meta: &Meta,
    node: NodeId,
    recovery: &Recovery,
    damaged: &BTreeSet<ShardId>,
) -> Result<Vec<(ShardId, ReplicaId)>, StartError> {
    let mut lost_replicas = Vec::new();
    for (shard, placement) in meta.shards() {
        let Some(replica) = placement.replica_on(node) else { continue };
        let found = recovery.shards.get(&shard).map(|recovered| recovered.replica);
        let destroyed = recovery.tombstones.contains(&(shard, replica));
        // The log may have lost every trace of a damaged replica.
        if destroyed || damaged.contains(&shard) {
            lost_replicas.push((shard, replica));
            continue;
        }
        if found == Some(replica) {
            continue;
        }
        // The log may have a newer replica that is not in the local metadata yet.
        let newer = found.is_some_and(|found| found > replica);
        let is_voter = placement.settled && placement.votes(node);
        if shard == ShardId::META || (is_voter && !newer) {
            return Err(StartError::ReplicaLost { shard, replica });
        }
    }
    Ok(lost_replicas)
}

fn restore_metadata(
    recovery: &Recovery,
    read: &impl Fn(LogPosition) -> std::io::Result<Bytes>,
) -> Result<Meta, StartError> {
    let shard = ShardId::META;
    let recovered = recovery.shards.get(&shard).ok_or(StartError::NoMetadata)?;
    let mut meta =
        Meta::decode(recovered.base.state.clone()).map_err(|source| StartError::State { shard, source })?;
    for (index, data) in start::replay(shard, recovered, read)?.commands() {
        let command =
            MetaCommand::decode(data).map_err(|source| StartError::Entry { shard, index, source })?;
        // The log also has rejected commands, which change nothing.
        let _rejected = meta.apply(command);
    }
    Ok(meta)
}

fn restore_slot(
    shard: ShardId,
    recovered: &RecoveredShard,
    replay: &Replay,
) -> Result<SlotStateMachine, StartError> {
    let mut slot = SlotStateMachine::decode(&recovered.base.state)
        .map_err(|source| StartError::State { shard, source })?;
    for (index, data) in replay.commands() {
        let command =
            SlotCommand::decode(data).map_err(|source| StartError::Entry { shard, index, source })?;
        slot.apply(index, &command);
    }
    for version in replay.conf_versions() {
        slot.apply_conf(version);
    }
    Ok(slot)
}
