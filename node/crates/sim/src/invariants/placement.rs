//! Replicas are only created and destroyed according to the committed placement.

use std::collections::BTreeMap;

use hcube_broker::Peer;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_log::Op;
use hcube_metadata::Meta;

use super::check;
use crate::machine::Machine;

const NAME: &str = "replicas match the committed placement";

/// All committed placements.
#[derive(Default)]
pub(crate) struct Placements {
    /// Shard and node of each replica.
    locations: BTreeMap<ReplicaId, (ShardId, NodeId)>,
    /// Epoch and process at the last check of each machine.
    last_checked: BTreeMap<usize, (u64, u64)>,
    /// Desired voters by version, since the placement was last settled.
    desired_voters: BTreeMap<(ShardId, u64), Vec<ReplicaId>>,
    /// The newest metadata.
    newest: Option<Meta>,
    /// Number of changed placements.
    pub moves: u64,
}

impl Placements {
    /// Whether the metadata of a machine has changed since the last check.
    pub fn has_changed(&mut self, at: usize, boot_id: u64, meta: &Meta) -> bool {
        self.last_checked.insert(at, (boot_id, meta.epoch)) != Some((boot_id, meta.epoch))
    }

    pub fn observe(&mut self, meta: &Meta) {
        for (shard, placement) in meta.shards() {
            let voters = placement.voters.iter().map(|voter| voter.id).collect();
            self.desired_voters.insert((shard, placement.version), voters);
            if placement.settled {
                self.desired_voters.retain(|(of, version), _| *of != shard || *version >= placement.version);
            }
        }
        if self.newest.as_ref().is_some_and(|newest| newest.epoch >= meta.epoch) {
            return;
        }
        for (shard, placement) in meta.shards() {
            let before = self.newest.as_ref().and_then(|newest| newest.placement_of(shard));
            self.moves += u64::from(before.is_some_and(|before| before.version != placement.version));
            for replica in placement.all() {
                let first = *self.locations.entry(replica.id).or_insert((shard, replica.node));
                let here = (shard, replica.node);
                check!(NAME, first == here, "replica {} is placed on {first:?} and {here:?}", replica.id);
            }
        }
        self.newest = Some(meta.clone());
    }

    /// All disks have gone back, so no peer has later metadata.
    pub fn rewind(&mut self, meta: Meta) {
        self.newest = Some(meta);
    }

    /// The newest metadata that any peer has applied.
    pub fn newest(&self) -> &Meta {
        self.newest.as_ref().expect("set by `Invariants::new`")
    }

    /// All sets of voters that a configuration change in progress may lead to.
    pub fn desired_voters(&self, shard: ShardId) -> impl Iterator<Item = &Vec<ReplicaId>> {
        self.desired_voters.range((shard, 0)..=(shard, u64::MAX)).map(|(_, voters)| voters)
    }

    /// The node of a replica.
    pub fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        self.locations.get(&replica).map(|(_, node)| *node)
    }

    pub fn on_write(&mut self, machine: &Machine, peer: &Peer, op: &Op) {
        match op {
            Op::Base { shard, replica, .. } => {
                let here = machine.node.map(|node| (*shard, node));
                let first = self.locations.get(replica).copied();
                check!(
                    NAME,
                    first == here,
                    "replica {replica} is created on {here:?}, but placed on {first:?}"
                );
            }
            Op::Destroy { shard, replica } => {
                let meta = peer.meta();
                let newer = meta.placement_of(*shard).and_then(|placement| {
                    let node = machine.node?;
                    placement.all().filter(|other| other.node == node).map(|other| other.id).max()
                });
                let replaced = newer.is_some_and(|newer| newer > *replica);
                let damaged = machine.damaged.contains(replica);
                check!(
                    NAME,
                    meta.is_retired(*shard, *replica) || replaced || damaged,
                    "replica {replica} of shard {shard} is destroyed on node {:?}, but still placed there",
                    machine.node
                );
            }
            Op::Append { .. }
            | Op::HardState { .. }
            | Op::Reset { .. }
            | Op::DropSalvage(_)
            | Op::Note(_) => {}
        }
    }

    /// Checks that retired replicas are destroyed.
    pub fn check(&self, machine: &Machine, peer: &Peer) {
        for (shard, _) in peer.meta().shards().filter(|(shard, _)| *shard != ShardId::META) {
            let Some(replica) = peer.replica(shard) else { continue };
            // Untrusted metadata destroys nothing.
            let retired = peer.meta().is_retired(shard, replica) && peer.is_trusted(ShardId::META);
            let node = machine.node;
            check!(NAME, !retired, "replica {replica} of shard {shard} is retired, but still on {node:?}");
        }
    }
}
