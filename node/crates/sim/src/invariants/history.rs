//! A complete checkpoint has all that was visible before any of its entries was proposed. It restores the topics, records, keys and
//! groups of its indexes.
//!
//! The truth is a replica that applies the committed entries, and never compacts or clears.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_archive::Checkpoint;
use hcube_broker::Peer;
use hcube_core::ids::ShardId;
use hcube_log::Op;
use hcube_metadata::MetaCommand;
use hcube_protocol::PartitionId;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::genesis::GENESIS_INDEX;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::slot::{PartitionState, TransactionRecords};
use hcube_protocol::transaction::{TransactionMark, TransactionalId};

use super::committed::{CONF, CommittedEntries};
use super::restored::{ProducedRecords, RestoredCluster, add_batch};
use super::tables::{self, ReaderTable};
use super::{check, violated};

const INSTANT: &str = "a complete checkpoint is one instant";
const CONTENT: &str = "a checkpoint restores the state at its indexes";

/// When the logs first reached each index.
#[derive(Default)]
struct FirstTimes(BTreeMap<(ShardId, u64), u64>);

impl FirstTimes {
    fn get(&self, shard: ShardId, index: u64) -> Option<u64> {
        self.0.range((shard, index)..=(shard, u64::MAX)).next().map(|(_, time)| *time)
    }

    fn reach(&mut self, shard: ShardId, index: u64, time: u64) {
        if self.get(shard, index).is_none() {
            self.0.insert((shard, index), time);
        }
    }
}

pub(crate) struct LogHistory {
    /// Counts the observations.
    time: u64,
    proposed: FirstTimes,
    visible: FirstTimes,
    /// By index and term.
    commands: BTreeMap<(ShardId, u64, u64), Bytes>,
    truth: RestoredCluster,
    applied: BTreeMap<ShardId, u64>,
    /// The number of the last checkpoint that was checked.
    checked: u64,
}

impl LogHistory {
    pub fn new(genesis: RestoredCluster) -> Self {
        Self {
            time: 0,
            proposed: FirstTimes::default(),
            visible: FirstTimes::default(),
            commands: BTreeMap::new(),
            applied: genesis.slots.iter().map(|(shard, slot)| (*shard, slot.index)).collect(),
            checked: genesis.meta.archive.number,
            truth: genesis,
        }
    }

    /// As of the last checkpoint that was checked.
    pub fn truth(&self) -> &RestoredCluster {
        &self.truth
    }

    pub fn on_proposals(&mut self, peer: &Peer) {
        self.time += 1;
        for (shard, _) in peer.meta().shards() {
            self.proposed.reach(shard, peer.indexes(shard).map_or(0, |indexes| indexes.last), self.time);
        }
    }

    pub fn on_commits(&mut self, peer: &Peer) {
        self.on_proposals(peer);
        peer.commit_indexes().for_each(|(shard, commit)| self.visible.reach(shard, commit, self.time));
    }

    pub fn on_write(&mut self, op: &Op) {
        if let Op::Append { entries, .. } = op {
            let commands = entries.iter().filter(|entry| entry.kind != CONF && !entry.data.is_empty());
            self.commands
                .extend(commands.map(|entry| ((op.shard(), entry.index, entry.term), entry.data.clone())));
        }
    }

    pub fn check(
        &mut self,
        committed: &CommittedEntries,
        checkpoint: &Checkpoint,
        restored: &RestoredCluster,
    ) {
        let number = checkpoint.number;
        if number <= self.checked {
            return;
        }
        self.checked = number;
        let last_proposal = checkpoint
            .shards
            .iter()
            .filter_map(|(shard, entry)| self.proposed.get(*shard, entry.index))
            .max();
        for (&shard, entry) in &checkpoint.shards {
            let visible = self.visible.get(shard, entry.index + 1);
            check!(
                INSTANT,
                visible.is_none() || visible >= last_proposal,
                "checkpoint {number} lacks entry {} of shard {shard}",
                entry.index + 1
            );
            self.apply(committed, shard, entry.index);
        }
        let (meta, found) = (&self.truth.meta, &restored.meta);
        let is_same = meta.topics().eq(found.topics())
            && meta.topics().all(|topic| meta.annotations(topic.id) == found.annotations(topic.id))
            && (&meta.access, &meta.accounts) == (&found.access, &found.accounts);
        check!(CONTENT, is_same, "checkpoint {number} has other metadata");
        for (shard, truth) in &self.truth.slots {
            let slot = &restored.slots[shard];
            for (id, state) in truth.state.partitions().filter(|(id, _)| meta.topic_by_id(id.0).is_some()) {
                let found = slot.state.partition(id);
                check!(
                    CONTENT,
                    found.is_some_and(|found| is_same_state(found, state)),
                    "checkpoint {number} has {found:?} in place of {state:?}"
                );
                if let Some(all) = truth.records.get(&id) {
                    let open = state
                        .open_transactions()
                        .iter()
                        .filter(|open| self.is_aborted_later(committed, *shard, id, &open.head.id));
                    let doomed: Vec<_> = open.filter_map(|open| open.records).collect();
                    check_records(id, state, &doomed, all, &slot.records[&id]);
                }
            }
        }
    }

    /// Whether the committed entries after the truth end an open transaction with an abort.
    fn is_aborted_later(
        &self,
        committed: &CommittedEntries,
        shard: ShardId,
        of: PartitionId,
        transaction: &TransactionalId,
    ) -> bool {
        let later = self.commands.range((shard, self.applied[&shard] + 1, 0)..=(shard, u64::MAX, u64::MAX));
        let mut later = later.filter(|((_, index, term), _)| committed.term(shard, *index) == Some(*term));
        let commits =
            later.find_map(|(_, data)| match SlotCommand::decode(data.clone()).expect("a valid command") {
                SlotCommand::Publish { partition, mark: Some(mark), .. } if partition == of => match *mark {
                    TransactionMark::End { id, commits } if id == *transaction => Some(commits),
                    _ => None,
                },
                _ => None,
            });
        commits == Some(false)
    }

    fn apply(&mut self, committed: &CommittedEntries, shard: ShardId, last: u64) {
        let applied = self.applied.insert(shard, last).unwrap_or(GENESIS_INDEX);
        check!(INSTANT, applied <= last, "shard {shard} goes back from entry {applied} to {last}");
        for index in applied + 1..=last {
            let Some(term) = committed.term(shard, index) else {
                violated(INSTANT, &format!("entry {index} of shard {shard} is not committed"))
            };
            let Some(data) = self.commands.remove(&(shard, index, term)) else { continue };
            if shard == ShardId::META {
                let _rejected = self.truth.meta.apply(MetaCommand::decode(data).expect("a valid command"));
                continue;
            }
            let slot = self.truth.slots.entry(shard).or_default();
            let command = SlotCommand::decode(data).expect("a valid command");
            slot.state.apply(index, &command);
            if let SlotCommand::Publish { partition, base_offset, timestamp_ms, batch, .. } = command {
                add_batch(
                    slot.records.entry(partition).or_default(),
                    StoredBatch { base_offset, timestamp_ms, batch },
                );
            }
        }
    }
}

fn is_same_state(one: &PartitionState, other: &PartitionState) -> bool {
    let values = |state: &PartitionState| {
        (state.log_start(), state.ends(), state.compaction().decision, state.producer_views())
    };
    values(one) == values(other) && one.groups().eq(other.groups())
}

/// `doomed` has the open transactions that abort later.
fn check_records(
    id: PartitionId,
    state: &PartitionState,
    doomed: &[TransactionRecords],
    all: &ProducedRecords,
    found: &ProducedRecords,
) {
    let aborted = state.aborted().map(|list| list.within(&(0..u64::MAX))).unwrap_or_default();
    let decision = state.compaction().decision;
    let mut successors = BTreeMap::new();
    let mut expected = Vec::new();
    for (offset, (producer, record)) in all.range(state.log_start()..).rev() {
        let restored = found.get(offset).map(|(_, record)| record);
        if aborted.contains(*producer, offset + 1) {
            check!(
                "aborted records stay hidden",
                restored.is_none(),
                "offset {offset} of {id:?} is restored"
            );
            continue;
        }
        // It may have been cleared between capture and upload.
        if restored.is_none()
            && *offset < decision.clear_below
            && doomed.iter().any(|open| open.producer == *producer && (open.first..open.end).contains(offset))
        {
            continue;
        }
        let is_replaced =
            successors.insert(&record.key, *offset).is_some_and(|successor| successor < decision.below);
        let may_be_gone = is_replaced || (record.has_null_value() && *offset < decision.horizon);
        check!(
            CONTENT,
            restored.map_or(may_be_gone, |restored| restored == record),
            "offset {offset} of {id:?} has {restored:?} under {decision:?}"
        );
        expected.push(record);
    }
    let mut wanted = ReaderTable::new();
    let mut table = ReaderTable::new();
    expected.into_iter().rev().for_each(|record| tables::apply(&mut wanted, record));
    found.values().for_each(|(_, record)| tables::apply(&mut table, record));
    check!("a deleted key never comes back", table == wanted, "{id:?} is restored with other keys");
}
