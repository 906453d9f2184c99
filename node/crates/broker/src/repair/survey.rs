//! Finds out what a shard loses if it continues with all that its replicas can still read.
//!
//! The survey walks from the local state through the entries of all replicas, and applies them to a copy of that state. Where none
//! has an entry, it makes one that stands for the loss. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_consensus::{CommittedEntry, EntryKind};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::meta::LossCause;
use hcube_core::record::{BATCH_OFFSETS_MAX, HEADER_BYTES, offsets_of_damaged};
use hcube_core::rng::Rng;
use hcube_log::{DamagedEntry, Entry, EntryLink};
use hcube_metadata::{LossChange, LossRecord, LostRange, MetaCommand};
use hcube_protocol::command::{LostEntries, PUBLISH_HEADER_BYTES, SlotCommand};
use hcube_protocol::damage::{CopiedEntry, LogWitness};
use hcube_protocol::request::Request;
use hcube_protocol::slot::SlotStateMachine;
use hcube_protocol::transaction::TransactionMark;

use super::copies::combined_entry;
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;

const TIMEOUT_MS: u64 = 2_000;
/// The kind of an entry that is no change of the configuration.
const NORMAL: u8 = 0;
/// How far the log must reach.
#[derive(Debug, Clone, Copy)]
pub(super) struct SurveyGoal {
    /// The greatest term and index that a replica remembers.
    pub seen: (u64, u64),
    /// Whether no entry after that one can have been committed.
    pub is_certain: bool,
    /// Whether only disks that went back make that uncertain.
    pub is_rewound: bool,
}

/// The way over the gaps in a log.
#[derive(Debug)]
pub(super) struct Bridge {
    /// The entries that the local replica must take as they are, in order.
    pub entries: Vec<Entry>,
    /// The data of an entry that stands for all later ones, whatever their number.
    pub unknown_end: Bytes,
    pub preview: LossRecord,
}

#[derive(Debug)]
pub(super) struct Survey {
    shard: ShardId,
    goal: SurveyGoal,
    /// Term and index of the last entry so far, and whether it is committed.
    last: (u64, u64),
    is_committed: bool,
    /// The end of the local log.
    own_last: u64,
    /// `None` for the metadata.
    slot: Option<SlotStateMachine>,
    nodes: BTreeSet<NodeId>,
    responses: BTreeMap<NodeId, LogWitness>,
    entries: Vec<Entry>,
    /// Equal on replicas that make the same entries.
    id: u64,
    topics_version: u64,
}

impl Survey {
    pub fn begin(
        cx: &mut Context<'_>,
        shard: ShardId,
        goal: SurveyGoal,
        nodes: BTreeSet<NodeId>,
    ) -> Option<Self> {
        if nodes.iter().any(|node| cx.calls.by_origin(Origin::Survey(shard, *node)).is_some()) {
            return None;
        }
        let (index, term, _) = cx.replicas.shards().snapshot_point(shard)?;
        let place = [shard.0.into(), goal.seen.0, goal.seen.1];
        let survey = Self {
            shard,
            goal,
            last: (term, index),
            is_committed: true,
            own_last: cx.replicas.shards().indexes(shard)?.last,
            slot: cx.replicas.slots().get(&shard).map(|replica| replica.slot.clone()),
            nodes,
            responses: BTreeMap::new(),
            entries: Vec::new(),
            id: place.into_iter().fold(0, |id, number| Rng::new(id ^ number).next_u64()),
            topics_version: cx.env.meta.topics_version(),
        };
        survey.ask(cx);
        Some(survey)
    }

    fn ask(&self, cx: &mut Context<'_>) {
        for &node in &self.nodes {
            let request =
                Request::WitnessLog { node, shard: self.shard, epoch: u64::MAX, from: self.last.1 + 1 };
            cx.call(Origin::Survey(self.shard, node), request, TIMEOUT_MS);
        }
    }

    /// Returns the bridge after the last response.
    pub fn answered(&mut self, cx: &mut Context<'_>, node: NodeId, witness: LogWitness) -> Option<Bridge> {
        self.responses.insert(node, witness);
        if self.responses.len() < self.nodes.len() {
            return None;
        }
        let responses = std::mem::take(&mut self.responses);
        if self.advance(cx.env.node, &responses) {
            self.ask(cx);
            return None;
        }
        let unknown_end = self
            .loss(self.slot.as_ref().map_or(0, |slot| slot.unknown_offsets(cx.env.now.wall_ms)), Vec::new());
        let mut preview = LossRecord::new(self.id, self.shard, self.cause(), Vec::new());
        let entries = std::mem::take(&mut self.entries);
        if !self.goal.is_certain || self.last.1 == 0 {
            self.pass(self.last.0, NORMAL, unknown_end.clone());
        }
        if let Some(outcome) = self.slot.as_ref().and_then(|slot| slot.loss_outcome(self.shard, &cx.env.meta))
        {
            preview = outcome.record;
        }
        Some(Bridge { entries, unknown_end, preview })
    }

    /// Passes at least one entry, or returns false at the end.
    fn advance(&mut self, own: NodeId, responses: &BTreeMap<NodeId, LogWitness>) -> bool {
        let next = self.last.1 + 1;
        let usable = responses
            .iter()
            .filter(|(node, _)| next > self.own_last || **node == own)
            .map(|(_, witness)| witness);
        let details = usable.clone().filter_map(|witness| witness.details.as_deref());
        let copies = details.clone().filter_map(|details| details.damaged.as_ref());
        let combined = combined_entry(copies.clone(), next);
        let keeps_later =
            self.entries.is_empty() || !failpoints::is_enabled(Failpoint::EntriesAfterLossDropped);
        let mut lists: Vec<&[CopiedEntry]> =
            usable.map(|witness| &witness.entries[..]).chain([combined.as_slice()]).collect();
        lists.retain(|list| {
            keeps_later && list.first().is_some_and(|first| first.index == next && first.term >= self.last.0)
        });
        lists.sort_by_key(|list| (list[0].term, list.len()));
        if let Some(list) = lists.iter().rfind(|list| self.fits(&list[0])) {
            for entry in *list {
                if !self.fits(entry) {
                    break;
                }
                self.pass(entry.term, entry.kind, entry.data.clone());
                self.is_committed = entry.link.is_committed;
            }
        } else if let Some([entry, ..]) = lists.last() {
            // What linked it to the entry before is gone.
            self.make(entry.term, entry.kind, entry.data.clone());
        } else if self.last >= self.goal.seen || self.last.1 == 0 {
            return false;
        } else if let Some((entry, _)) =
            copies.clone().filter(|(entry, _)| entry.term >= self.last.0).max_by_key(|(entry, _)| entry.term)
        {
            let data =
                self.damaged_loss(copies.filter(|(other, _)| other.term == entry.term).map(|(_, copy)| copy));
            self.make(entry.term, NORMAL, data);
        } else {
            let readable = details
                .filter_map(|details| details.next_readable.as_ref())
                .filter(|entry| entry.term >= self.last.0);
            let (term, end) = match readable.min_by_key(|entry| entry.index) {
                Some(entry) => (entry.link.previous_term.unwrap_or(entry.term), entry.index),
                None => (self.goal.seen.0, self.goal.seen.1.max(next) + 1),
            };
            let offsets = ((end - next) * BATCH_OFFSETS_MAX).min(LostEntries::UNKNOWN_OFFSETS);
            let data = std::iter::once(self.loss(offsets, Vec::new())).chain(std::iter::repeat(Bytes::new()));
            (next..end).zip(data).for_each(|(_, data)| self.make(term.max(self.last.0), NORMAL, data));
        }
        true
    }

    fn fits(&self, entry: &CopiedEntry) -> bool {
        entry.index <= self.own_last || entry.link.continues(entry.term, self.last.0, self.is_committed)
    }

    fn pass(&mut self, term: u64, kind: u8, data: Bytes) {
        self.last = (term, self.last.1 + 1);
        if let (Some(slot), Ok(kind)) = (&mut self.slot, EntryKind::of(kind, &data)) {
            let _checked_by_its_leader =
                slot.replay(&CommittedEntry { index: self.last.1, term, kind, data });
        }
    }

    /// Passes an entry that belongs to the bridge.
    fn make(&mut self, term: u64, kind: u8, data: Bytes) {
        self.entries.push(Entry { index: self.last.1 + 1, term, kind, data: data.clone() });
        self.pass(term, kind, data);
        self.is_committed = false;
    }

    /// A damaged publish may still name its partition. That counts if its offset is the next one there.
    fn damaged_loss<'c>(&self, copies: impl Iterator<Item = &'c DamagedEntry> + Clone) -> Bytes {
        let ranges = copies.clone().filter_map(|copy| match SlotCommand::decode(copy.data.clone()) {
            Ok(SlotCommand::Publish { partition, base_offset: first, batch, mark, .. }) => {
                let slot = self.slot.as_ref().filter(|slot| slot.partition(partition).is_some())?;
                let (offsets, is_exact) = offsets_of_damaged(&batch);
                // An exact range would also say that no transaction has ended there.
                let is_exact = is_exact && !matches!(mark.as_deref(), Some(TransactionMark::End { .. }));
                (slot.assigned_end(partition) == first).then(|| LostRange {
                    partition,
                    first,
                    end: first + offsets,
                    is_exact,
                })
            }
            _ => None,
        });
        let may_be_publish =
            copies.clone().any(|copy| copy.data.len() >= PUBLISH_HEADER_BYTES + HEADER_BYTES);
        match ranges.max_by_key(|range| (range.is_exact, range.end)) {
            Some(range) => self.loss(0, vec![range]),
            None => self.loss(if may_be_publish { BATCH_OFFSETS_MAX } else { 0 }, Vec::new()),
        }
    }

    fn cause(&self) -> LossCause {
        if self.goal.is_rewound && self.last >= self.goal.seen && self.entries.is_empty() {
            LossCause::OldDisks
        } else {
            LossCause::Damage
        }
    }

    /// The data of an entry that stands for lost ones.
    fn loss(&self, offsets: u64, ranges: Vec<LostRange>) -> Bytes {
        let Self { id, topics_version, shard, .. } = *self;
        if shard == ShardId::META {
            let record = LossRecord::new(id, shard, self.cause(), Vec::new());
            return MetaCommand::Losses(LossChange::Record { record, topics: Vec::new() }).encode();
        }
        SlotCommand::Lost(LostEntries { id, cause: self.cause(), topics_version, offsets, ranges }).encode()
    }
}

impl Bridge {
    /// Appends its entries that follow the local log directly.
    pub fn extend_log(&self, cx: &mut Context<'_>, shard: ShardId) {
        // The replica was destroyed since the survey.
        let Some(last) = cx.replicas.shards().indexes(shard).map(|indexes| indexes.last) else { return };
        let following = self.entries.iter().filter(|entry| entry.index > last).zip(last + 1..);
        following
            .take_while(|(entry, index)| entry.index == *index)
            .for_each(|(entry, _)| append(cx, shard, entry.clone()));
    }

    /// Appends the entry for an unknown end, in a term that no replica has seen. Returns its term and index.
    pub fn close(&self, cx: &mut Context<'_>, shard: ShardId, term: u64) -> Option<(u64, u64)> {
        let index = cx.replicas.shards().indexes(shard)?.last + 1;
        append(cx, shard, Entry { index, term, kind: NORMAL, data: self.unknown_end.clone() });
        (cx.replicas.shards().indexes(shard)?.last == index).then_some((term, index))
    }
}

fn append(cx: &mut Context<'_>, shard: ShardId, entry: Entry) {
    let link = EntryLink { previous_term: cx.replicas.shards().last_term(shard), is_committed: false };
    cx.replicas.adopt_term(shard, entry.term);
    cx.replicas.adopt_entries(shard, std::iter::once((entry, link)));
}
