//! Tells a replica with a damaged log what this node has of its shard. That replica may be the local one.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_consensus::Trust;
use hcube_core::ids::ShardId;
use hcube_log::{Certainty, LogPosition, Salvage, SpareEntry};

use crate::Action;
use crate::damage::{CopiedEntry, LogWitness, RepairJob};
use crate::kernel::calls::call::{CallId, CallState};
use crate::kernel::context::Context;
use crate::kernel::replicas::Replicas;
use crate::request::{Answer, Error, Request};

/// The size of an entry in a response, without its data.
const ENTRY_BYTES: u64 = 32;

/// Responses that wait for the data of their entries.
#[derive(Debug, Default)]
pub(super) struct WitnessReads(BTreeMap<CallId, Box<LogWitness>>);

impl WitnessReads {
    pub fn serve(&mut self, cx: &mut Context<'_>, id: CallId) {
        let Request::WitnessLog { shard, epoch, from, .. } = cx.calls[id].request else {
            unreachable!("another request")
        };
        let shards = &cx.replicas.shards;
        if shards.replica(shard).is_none() && shards.trust(ShardId::META) != Trust::Full {
            // This node does not know yet whether it had a replica.
            return cx.finish(id, Err(Error::Overloaded));
        }
        let mut witness = Box::new(own_witness(cx, shard));
        if shard == ShardId::META && epoch < witness.epoch {
            witness.metadata = shards
                .snapshot_point(shard)
                .map(|(index, term, conf)| (index, term, conf, cx.env.meta.encode()));
            return cx.finish(id, Ok(Answer::Witness(witness)));
        }
        let mut positions = Vec::new();
        let mut bytes = 0;
        for (entry, position) in (from..u64::MAX).map_while(|index| entry_at(cx.replicas, shard, index)) {
            bytes += ENTRY_BYTES + u64::from(position.length);
            if bytes > cx.env.config.fetch_bytes.into() && !positions.is_empty() {
                break;
            }
            witness.entries.push(entry);
            positions.push(position);
        }
        if positions.is_empty() {
            return cx.finish(id, Ok(Answer::Witness(witness)));
        }
        cx.calls.set_state(id, CallState::Disk);
        cx.actions.push(Action::Repair(RepairJob::ReadEntries { call: id, positions }));
        self.0.insert(id, witness);
    }

    pub fn entries_read(&mut self, cx: &mut Context<'_>, id: CallId, data: Vec<Bytes>) {
        let Some(mut witness) = self.0.remove(&id).filter(|_| cx.calls.get(id).is_some()) else { return };
        witness.entries.truncate(data.len());
        witness.entries.iter_mut().zip(data).for_each(|(entry, data)| entry.data = data);
        cx.finish(id, Ok(Answer::Witness(witness)));
    }
}

/// Without entries.
pub(super) fn own_witness(cx: &Context<'_>, shard: ShardId) -> LogWitness {
    let shards = &cx.replicas.shards;
    let role = shards.role(shard);
    let last =
        shards.last_term(shard).zip(shards.indexes(shard).map(|indexes| indexes.last)).unwrap_or_default();
    let mut witness = LogWitness {
        term: role.map_or(0, |role| role.term),
        leads: role.is_some_and(|role| role.leads),
        last,
        seen: last,
        certainty: Certainty::Exact,
        epoch: cx.env.meta.epoch,
        ..LogWitness::default()
    };
    if let Some(salvage) = salvage(cx.replicas, shard) {
        witness.term = witness.term.max(salvage.term);
        witness.seen = last.max(salvage.last);
        witness.certainty = salvage.certainty;
    } else if shards.trust(shard) != Trust::Full {
        witness.certainty = cx
            .replicas
            .damage
            .as_ref()
            .map_or(Certainty::Unknown, |damage| damage.unseen.min(Certainty::Likely));
    } else if cx.replicas.lost.iter().any(|(lost, _)| *lost == shard) {
        witness.certainty = Certainty::Unknown;
    }
    witness
}

fn salvage(replicas: &Replicas, shard: ShardId) -> Option<&Salvage> {
    replicas.damage.as_ref()?.shards.get(&shard).filter(|_| replicas.shards.trust(shard) != Trust::Full)
}

fn entry_at(replicas: &Replicas, shard: ShardId, index: u64) -> Option<(CopiedEntry, LogPosition)> {
    let in_log = replicas.shards.describe_entry(shard, index).zip(replicas.shards.position(shard, index));
    let ((term, kind, link), position) = in_log.or_else(|| {
        let SpareEntry { entry, link } = *salvage(replicas, shard)?.spare.get(&index)?;
        Some(((entry.term, entry.kind, link), entry.position))
    })?;
    Some((CopiedEntry { index, term, kind, link, data: Bytes::new() }, position))
}
