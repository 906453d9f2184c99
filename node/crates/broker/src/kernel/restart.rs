//! Startup: restores the state of all shards from the log, and finds replicas that must be replaced.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use hcube_consensus::{CommittedEntry, EntryKind, ShardMap, Shards};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_core::rng::Rng;
use hcube_log::{Certainty, Damage, HardState, LogPosition, RecoveredShard, Recovery};
use hcube_metadata::Meta;
use hcube_protocol::Now;
use hcube_protocol::genesis::Invitation;
use hcube_protocol::slot::SlotStateMachine;

use super::Kernel;
use super::calls::Calls;
use super::clock::Clocks;
use super::environment::Environment;
use super::marks::LogMarks;
use super::notice::PeerNotice;
use super::replicas::{Replicas, SlotReplica};
use crate::Config;
use crate::start::{self, Replay, StartError};

impl Kernel {
    /// See [`crate::Peer::start`].
    pub fn start(
        config: Config,
        node: NodeId,
        recovery: &Recovery,
        read: impl Fn(LogPosition) -> std::io::Result<Bytes>,
        now: Now,
        seed: u64,
    ) -> Result<Self, StartError> {
        let mut rng = Rng::new(seed);
        let mut shards = Shards::new(config.consensus.clone(), rng.next_u64());
        let copy = newer_copy(recovery, node);
        let meta = match &copy {
            Some(copy) => copy.meta().map_err(|source| StartError::State { shard: ShardId::META, source })?,
            None => restore_metadata(recovery, &read)?,
        };
        let damage = recovery.damage.clone().filter(|_| meta.feature_level >= feature::REPAIR);
        let damaged = if damage.is_some() { BTreeSet::new() } else { start::damaged_slots(recovery)? };
        if meta.feature_level > config.feature_level {
            let (level, known) = (meta.feature_level, config.feature_level);
            return Err(StartError::FeatureLevel { level, known });
        }
        let vertex = meta.members.get(&node).ok_or(StartError::NotMember)?.vertex;
        let lost_replicas = check_replicas(&meta, node, recovery, &damaged)?;
        let mut notices = VecDeque::new();
        for (shard, replica) in lost_replicas.iter().filter(|(shard, _)| damaged.contains(shard)) {
            shards.write_tombstone(*shard, *replica);
        }
        let mut slots = ShardMap::default();
        for (&shard, recovered) in &recovery.shards {
            // The log names a slot that this hypercube does not have.
            let Some(placement) = meta.placement_of(shard) else { continue };
            if damaged.contains(&shard) {
                shards.write_tombstone(shard, recovered.replica);
                notices.push_back(PeerNotice::Destroyed {
                    shard,
                    unused: recovered.base.files.iter().map(|file| file.id).collect(),
                });
                continue;
            }
            if recovered.hard_state.vote == HardState::UNTRUSTED {
                shards.write_mark(shard, recovered.hard_state);
            }
            if shard == ShardId::META && copy.is_some() {
                continue;
            }
            let replay = start::replay(shard, recovered, &read)?;
            if shard != ShardId::META {
                let slot = restore_slot(shard, recovered, &replay)?;
                let state_id = slots.keys().len() as u64;
                let mut replica = SlotReplica::new(recovered.replica, slot, &recovered.base.files, state_id);
                replica.state_bytes = recovered.base.state.len();

                slots.insert(shard, replica);
            }
            shards
                .restore(shard, recovered, replay.replayed(recovered.base.index), placement.nodes())
                .map_err(|error| StartError::Entry { shard, index: error.index, source: error.source })?;
        }
        if let Some(copy) = copy {
            shards.create_untrusted(ShardId::META, copy.replica, copy.base, meta.metadata.nodes());
        }
        let mut kernel = Self {
            full_disk_bytes_left: config.full_disk_publish_bytes,
            env: Environment {
                config,
                node,
                vertex,
                now,
                ticks: 0,
                clocks: Clocks::new(now),
                meta: Arc::new(meta),
                links: BTreeMap::new(),
                vitals: Default::default(),
                disk_full: false,
                is_shutting_down: false,
                disk_space: None,
            },
            replicas: Replicas::new(shards, slots, lost_replicas, LogMarks::new(recovery, rng.next_u64())),
            calls: Calls::new(&mut rng),
            rng,
            actions: Vec::new(),
            notices,
            broken_links: BTreeMap::new(),
            commit_broadcast_ms: 0,
            placement_epoch: 0,
            has_placed: false,
            configured: BTreeSet::new(),
        };
        kernel.replicas.damage = damage;
        kernel.replicas.marks.review_start(0, || kernel.env.mates());
        // The last committed placement may not be executed yet.
        kernel.reconcile_replicas();
        Ok(kernel)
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
        // The shard has no replica on this node.
        let Some(replica) = placement.replica_on(node) else { continue };
        let found = recovery.shards.get(&shard).map(|recovered| recovered.replica);
        let destroyed = recovery.tombstones.contains(&(shard, replica));
        // The log may have lost every trace of a damaged replica.
        if destroyed || damaged.contains(&shard) {
            lost_replicas.push((shard, replica));
            continue;
        }
        // A replica that damage has removed is created again, but not trusted.
        let may_be_gone = |damage: &Damage| {
            damage.concerns(shard) || damage.concerns(ShardId::META) || damage.unseen != Certainty::Exact
        };
        if found == Some(replica) || recovery.damage.as_ref().is_some_and(may_be_gone) {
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

/// The copy of the metadata, if damage has left less in the log.
fn newer_copy(recovery: &Recovery, node: NodeId) -> Option<Invitation> {
    let copy = Invitation::decode(recovery.metadata_copy.clone()?).ok().filter(|copy| copy.node == node)?;
    let is_older = |found: &RecoveredShard| {
        found.hard_state.vote == HardState::UNTRUSTED && found.hard_state.commit < copy.base.index
    };
    recovery.shards.get(&ShardId::META).is_none_or(is_older).then_some(copy)
}

fn restore_metadata(
    recovery: &Recovery,
    read: &impl Fn(LogPosition) -> std::io::Result<Bytes>,
) -> Result<Meta, StartError> {
    let shard = ShardId::META;
    let recovered = recovery.shards.get(&shard).ok_or(StartError::NoMetadata)?;
    let mut meta =
        Meta::decode(recovered.base.state.clone()).map_err(|source| StartError::State { shard, source })?;
    for CommittedEntry { index, term, kind, data } in start::replay(shard, recovered, read)?.committed {
        let data = if kind == EntryKind::Normal { data } else { Bytes::new() };
        // The log also has rejected commands, which change nothing.
        let _rejected = meta.apply_entry(index, term, &data).map_err(|source| StartError::Entry {
            shard,
            index,
            source,
        })?;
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
    for entry in &replay.committed {
        slot.replay(entry).map_err(|source| StartError::Entry { shard, index: entry.index, source })?;
    }
    Ok(slot)
}
