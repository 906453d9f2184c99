//! Reports to another replica what this node has of its shard. An untrusted one also asks its own node.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_consensus::Trust;
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_log::{Certainty, DamagedEntry, LogPosition, Salvage, SpareEntry};
use hcube_protocol::Action;
use hcube_protocol::damage::{CopiedEntry, LogWitness, RepairJob, WitnessDetails};
use hcube_protocol::request::{Answer, Error, Request};

use super::least_log::possible_voters;
use crate::kernel::calls::call::{CallId, CallState};
use crate::kernel::context::Context;
use crate::kernel::replicas::Replicas;

/// The size of an entry in a response, without its data.
const ENTRY_BYTES: u64 = 32;

/// Responses that wait for the data of their entries, with the position of the first one.
#[derive(Debug, Default)]
pub(super) struct WitnessReads(BTreeMap<CallId, (Box<LogWitness>, LogPosition)>);

impl WitnessReads {
    pub fn serve(
        &mut self,
        cx: &mut Context<'_>,
        id: CallId,
        vouched: Option<(u64, u64)>,
        blocked_ticks: Option<u64>,
    ) {
        let Request::WitnessLog { shard, epoch, from, .. } = cx.calls[id].request else {
            unreachable!("another request")
        };
        let shards = cx.replicas.shards();
        if shards.replica(shard).is_none() && shards.trust(ShardId::META) != Trust::Full {
            // This node does not know yet whether it had a replica.
            return cx.finish(id, Err(Error::Overloaded));
        }
        let mut witness = Box::new(own_witness(cx, shard));
        if let Some(details) = &mut witness.details {
            details.vouched = vouched;
            details.blocked_ticks = blocked_ticks;
        }
        if shard == ShardId::META && (epoch < witness.epoch || from == LogWitness::BASE) {
            witness.base = shards
                .snapshot_point(shard)
                .map(|(index, term, conf)| (index, term, conf, cx.env.meta.encode()));
            return cx.finish(id, Ok(Answer::Witness(witness)));
        } else if from == LogWitness::BASE {
            witness.base = shards.base(shard).map(|base| (base.index, base.term, base.conf, base.state));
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
        let Some(first) = positions.first().copied() else {
            let damaged =
                salvage(cx.replicas, shard).and_then(|salvage| salvage.damaged.get(&from)).map(copied);
            return self.read_damaged(cx, id, witness, damaged);
        };
        cx.calls.set_state(id, CallState::Disk);
        cx.actions.push(Action::Repair(RepairJob::ReadEntries { call: id, positions }));
        self.0.insert(id, (witness, first));
    }

    pub fn entries_read(&mut self, cx: &mut Context<'_>, id: CallId, data: Vec<Bytes>) {
        // The call has timed out or was cancelled during the read.
        let Some((mut witness, first)) = self.0.remove(&id).filter(|_| cx.calls.get(id).is_some()) else {
            return;
        };
        if data.is_empty() {
            let damaged = witness.entries.drain(..).next().map(|entry| (entry, first));
            return self.read_damaged(cx, id, witness, damaged);
        }
        witness.entries.truncate(data.len());
        witness.entries.iter_mut().zip(data).for_each(|(entry, data)| entry.data = data);
        cx.finish(id, Ok(Answer::Witness(witness)));
    }

    /// Continues without the requested entry.
    fn read_damaged(
        &mut self,
        cx: &mut Context<'_>,
        id: CallId,
        mut witness: Box<LogWitness>,
        damaged: Option<(CopiedEntry, LogPosition)>,
    ) {
        let Request::WitnessLog { shard, from, .. } = cx.calls[id].request else {
            unreachable!("another request")
        };
        if let Some(details) = witness.details.as_mut().filter(|_| from != LogWitness::NO_ENTRIES) {
            let spare = || {
                salvage(cx.replicas, shard)?.spare.range(from + 1..).next().map(|(_, spare)| copied(spare))
            };
            details.next_readable =
                entry_at(cx.replicas, shard, from + 1).or_else(spare).map(|(entry, _)| entry);
            if let Some((entry, position)) = damaged {
                witness.entries = vec![entry];
                cx.calls.set_state(id, CallState::Disk);
                cx.actions.push(Action::Repair(RepairJob::ReadDamagedEntry { call: id, position }));
                self.0.insert(id, (witness, position));
                return;
            }
        }
        cx.finish(id, Ok(Answer::Witness(witness)));
    }

    pub fn damaged_read(&mut self, cx: &mut Context<'_>, id: CallId, copy: Option<DamagedEntry>) {
        // The call has timed out or was cancelled during the read.
        let Some((mut witness, _)) = self.0.remove(&id).filter(|_| cx.calls.get(id).is_some()) else {
            return;
        };
        let damaged = witness.entries.pop().zip(copy);
        witness.details.get_or_insert_default().damaged = damaged;
        cx.finish(id, Ok(Answer::Witness(witness)));
    }
}

/// Without entries.
pub(super) fn own_witness(cx: &Context<'_>, shard: ShardId) -> LogWitness {
    let shards = cx.replicas.shards();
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
        details: (cx.env.meta.feature_level >= feature::LOSSES).then(|| Box::new(own_details(cx, shard))),
        ..LogWitness::default()
    };
    if let Some(salvage) = salvage(cx.replicas, shard) {
        witness.term = witness.term.max(salvage.term);
        witness.seen = last.max(salvage.last);
        witness.certainty =
            if cx.replicas.marks().is_rewound() { Certainty::Unknown } else { salvage.certainty };
    } else if shards.trust(shard) != Trust::Full || cx.replicas.lost().iter().any(|(lost, _)| *lost == shard)
    {
        witness.certainty = Certainty::Unknown;
    }
    witness
}

fn own_details(cx: &Context<'_>, shard: ShardId) -> WitnessDetails {
    let shards = cx.replicas.shards();
    let marks = cx.replicas.marks();
    let meta = &cx.env.meta;
    let may_know_more = |node| node != cx.env.node && !meta.is_gone(node) && !marks.has_heard(node);
    WitnessDetails {
        history: cx.replicas.history(cx.env, shard).cloned().unwrap_or_default(),
        is_trusted: shards.trust(shard) == Trust::Full,
        is_rewound: marks.is_rewound(),
        is_provisional: meta.placement_of(shard).into_iter().flat_map(possible_voters).any(may_know_more),
        base_index: shards.indexes(shard).map_or(0, |indexes| indexes.base),
        ..WitnessDetails::default()
    }
}

fn salvage(replicas: &Replicas, shard: ShardId) -> Option<&Salvage> {
    replicas.damage()?.shards.get(&shard).filter(|_| replicas.shards().trust(shard) != Trust::Full)
}

fn entry_at(replicas: &Replicas, shard: ShardId, index: u64) -> Option<(CopiedEntry, LogPosition)> {
    let in_log = replicas.shards().describe_entry(shard, index).zip(replicas.shards().position(shard, index));
    let in_log = in_log.map(|((term, kind, link), position)| {
        (CopiedEntry { index, term, kind, link, data: Bytes::new() }, position)
    });
    in_log.or_else(|| salvage(replicas, shard)?.spare.get(&index).map(copied))
}

fn copied(&SpareEntry { entry, link }: &SpareEntry) -> (CopiedEntry, LogPosition) {
    (
        CopiedEntry { index: entry.index, term: entry.term, kind: entry.kind, link, data: Bytes::new() },
        entry.position,
    )
}
