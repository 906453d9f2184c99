//! All replicas of a slot have the same state after the same entries.

use std::collections::BTreeMap;

use hcube_broker::{Peer, Status};
use hcube_core::ids::{ConsumerGroupId, ShardId};
use hcube_protocol::PartitionId;
use hcube_protocol::slot::{GroupProgress, OpenTransaction, TimeCorrection, TransactionalIds};

use super::check;

/// Limit for state created by clients in a slot, in bytes.
pub(crate) const SLOT_STATE_BYTES_MAX: usize = 10 << 10;

/// The compared part of a slot's state. The location of records differs between replicas.
#[derive(Debug, PartialEq, Eq)]
struct Digest {
    placed: u64,
    timestamp_ms: u64,
    correction: Option<TimeCorrection>,
    partitions: Vec<(PartitionId, u64, u64, u64)>,
    groups: Vec<(PartitionId, ConsumerGroupId, GroupProgress)>,
    transactional_ids: TransactionalIds,
    /// With the visible end of their partition.
    transactions: Vec<(u64, Vec<OpenTransaction>)>,
}

/// Digest of each slot's state by index.
#[derive(Default)]
pub(crate) struct States {
    seen: BTreeMap<(ShardId, u64), Digest>,
}

impl States {
    pub fn check(&mut self, peer: &Peer, status: &Status) {
        for (shard, state) in &status.shards {
            let Some(slot) = peer.slot(*shard) else { continue };
            let bytes = slot.state_bytes();
            check!(
                "the state of a slot is limited",
                bytes <= SLOT_STATE_BYTES_MAX,
                "shard {shard} has {bytes} bytes"
            );
            let index = state.indexes.applied;
            let partitions = slot
                .partitions()
                .map(|(id, state)| (id, state.log_start(), state.next_offset(), state.tiered_end()));
            let (placed, timestamp_ms) = (slot.conf_version(), slot.timestamp_ms());
            let groups = slot.partitions().flat_map(|(partition, state)| {
                state.groups().map(move |(group, progress)| (partition, group, progress.clone()))
            });
            let digest = Digest {
                placed,
                timestamp_ms,
                correction: slot.time_correction(),
                partitions: partitions.collect(),
                groups: groups.collect(),
                transactional_ids: slot.transactional_ids().clone(),
                transactions: slot
                    .partitions()
                    .map(|(_, state)| (state.visible_end().0, state.open_transactions().to_vec()))
                    .collect(),
            };
            match self.seen.get(&(*shard, index)) {
                Some(first) => check!(
                    "replicas have the same state",
                    *first == digest,
                    "shard {shard} at entry {index} is {digest:?} on node {} and was {first:?}",
                    status.node
                ),
                None => _ = self.seen.insert((*shard, index), digest),
            }
        }
    }
}
