//! The replicated state machine of a slot: partitions, offsets, deduplication, consumer groups, registrations and transactions.
//!
//! Every replica applies the same committed commands in log order. Only the locations of the records
//! ([`partition::Chunk`]) differ between replicas.

mod aborted;
mod archived;
mod compaction;
mod counts;
mod history;
mod idle_producers;
mod losses;
mod marks;
mod open_loss;
mod open_transactions;
pub mod partition;
mod producers;
pub mod progress;
mod publishers;
mod shares;
mod snapshot;
mod splice;
mod tiers;
mod time;
mod time_index;
mod transactional_ids;
mod transactions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_core::ids::ProducerId;
use hcube_core::record::Batch;
use hcube_core::topic::Name;
use hcube_log::SortedFileId;
use hcube_metadata::history::ShardHistory;
use serde::{Deserialize, Serialize};

use crate::PartitionId;
use crate::command::{SlotCommand, TierSource};
use crate::transaction::TransactionMark;

pub use aborted::{AbortedBatches, AbortedList, TransactionRecords};
pub use compaction::DecisionTime;
pub use counts::{COUNTED_BYTES_MAX, MessageCount, PartitionEnds, Tally};
pub use losses::LossOutcome;
pub use marks::{CompactionDecision, CompactionMarks, CompactionState};
pub use open_loss::OpenLoss;
pub use open_transactions::OpenTransaction;
pub use partition::{Chunk, ChunkLocation, PartitionState};
pub use producers::{Admission, BatchMetadata, ProducerState, ProducerView, SequenceError};
pub use progress::GroupProgress;
pub use tiers::PartitionTiers;
pub use time::TimeCorrection;
pub use time_index::TimeSpan;
pub use transactional_ids::{
    CoordinatedTransaction, TransactionResult, TransactionalIdState, TransactionalIds,
};

/// Maximum size of a registration in the encoded state, without the name.
const REGISTRATION_BYTES: usize = 30;

/// A registered publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublisherRegistration {
    /// The producer ID. It never changes.
    pub id: ProducerId,
    /// The latest epoch.
    pub epoch: u32,
}

/// The state of a slot at an index of its log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SlotStateMachine {
    partitions: BTreeMap<PartitionId, PartitionState>,
    /// The topics version of the last [`SlotCommand::Close`]. In older metadata the topic still exists, so a leader with
    /// such metadata must not open its partitions again.
    closed_version: u64,
    publishers: BTreeMap<Name, PublisherRegistration>,
    /// The timestamp of the newest batch, in milliseconds since 1970.
    timestamp_ms: u64,
    /// The placement version of the last configuration change.
    conf_version: u64,
    /// The first timestamp of each recent period, see [`idle_producers`].
    periods_ms: VecDeque<u64>,
    /// Encoded by [`snapshot`], if there is one.
    #[serde(skip)]
    correction: Option<TimeCorrection>,
    /// Encoded by [`snapshot`], if there are any.
    #[serde(skip)]
    transactional_ids: TransactionalIds,
    /// Encoded by [`snapshot`], unless it is empty.
    #[serde(skip)]
    history: ShardHistory,
    /// Encoded by [`snapshot`], if there is one.
    #[serde(skip)]
    loss: Option<OpenLoss>,
    /// Encoded by [`snapshot`], if there is one.
    #[serde(skip)]
    tier_source: Option<TierSource>,
    /// Number of producers in all partitions.
    #[serde(skip)]
    producers: usize,
    /// See [`SlotStateMachine::state_bytes`].
    #[serde(skip)]
    state_bytes: usize,
}

/// Result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied {
    /// The partition is not open.
    NotOpen,
    Publisher(PublisherRegistration),
    /// The publisher has a newer registration, with this epoch.
    Fenced {
        epoch: u32,
    },
    Transaction(TransactionResult),
    /// The command was ignored, because its leader must have had another state.
    Impossible,
    Done,
}

impl SlotStateMachine {
    /// The placement version of the last configuration change. A leader with an older placement must not change the
    /// configuration.
    pub fn conf_version(&self) -> u64 {
        self.conf_version
    }

    /// Applies a configuration change for this placement version.
    pub fn apply_conf(&mut self, version: u64) {
        self.conf_version = self.conf_version.max(version);
    }

    /// Applies the command at `index` of the slot's log. Replicas use [`Self::apply_entry`].
    pub fn apply(&mut self, index: u64, command: &SlotCommand) -> Applied {
        // These know their size only afterwards.
        match command {
            SlotCommand::Consume { partition, group, rules, time_ms, changes } => {
                return self.change_partition(*partition, |state| {
                    state.consume(index, *group, *rules, *time_ms, changes)
                });
            }
            SlotCommand::Publish { partition, base_offset, timestamp_ms, batch, mark } => {
                return self.publish(
                    index,
                    *partition,
                    *base_offset,
                    *timestamp_ms,
                    (batch, mark.as_deref()),
                );
            }
            SlotCommand::LogStart { partition, offset, messages } => {
                return self
                    .change_partition(*partition, |state| state.truncate_below(*offset, messages.as_ref()));
            }
            SlotCommand::Transaction(command) => return self.apply_transaction(index, command),
            SlotCommand::Lost(lost) => return self.begin_loss(index, lost),
            SlotCommand::Resume(resumption) => return self.resume(index, resumption),
            _ => {}
        }
        let (added, removed) = self.state_bytes_delta(command);
        let applied = self.apply_command(command);
        if applied != Applied::NotOpen {
            self.state_bytes = self.state_bytes + added - removed;
        }
        applied
    }

    fn change_partition(&mut self, id: PartitionId, change: impl FnOnce(&mut PartitionState)) -> Applied {
        let Some(partition) = self.partitions.get_mut(&id) else { return Applied::NotOpen };
        let before = partition.state_bytes();
        change(partition);
        self.state_bytes = self.state_bytes + partition.state_bytes() - before;
        Applied::Done
    }

    fn apply_command(&mut self, command: &SlotCommand) -> Applied {
        match command {
            SlotCommand::Open { partition, version } => {
                if *version < self.closed_version {
                    return Applied::NotOpen;
                }
                self.partitions.entry(*partition).or_insert_with(|| PartitionState::new(*version));
                Applied::Done
            }
            SlotCommand::Close { topic, version } => {
                self.closed_version = self.closed_version.max(*version);
                self.partitions.retain(|(id, _), _| id != topic);
                self.count_producers();
                Applied::Done
            }
            SlotCommand::Compact { partition, decision } => self.change_partition(*partition, |state| {
                let next_offset = state.next_offset();
                state.compaction_mut().decision.advance(*decision, next_offset);
                state.forget_cleared();
            }),
            SlotCommand::Consume { .. }
            | SlotCommand::Publish { .. }
            | SlotCommand::LogStart { .. }
            | SlotCommand::Lost(_)
            | SlotCommand::Resume(_)
            | SlotCommand::Transaction(_) => {
                unreachable!("handled by `apply`")
            }
            SlotCommand::Check(_) => Applied::Done,
            SlotCommand::Tier(ends) => {
                self.tier(ends);
                Applied::Done
            }
            SlotCommand::RegisterPublisher { name, id, previous } => {
                self.register_publisher(name, *id, *previous)
            }
            SlotCommand::UnregisterPublisher { name } => {
                self.publishers.remove(name);
                Applied::Done
            }
            SlotCommand::ChangeTime(change) => {
                self.change_time(*change);
                Applied::Done
            }
        }
    }

    /// Upper bound of the encoded state that clients have created: open partitions, registrations, transactions and the progress of
    /// consumer groups. The leader limits it.
    pub fn state_bytes(&self) -> usize {
        self.state_bytes
    }

    /// How a command would change [`SlotStateMachine::state_bytes`]: added and removed bytes.
    pub fn state_bytes_delta(&self, command: &SlotCommand) -> (usize, usize) {
        let registration = |name: &Name| REGISTRATION_BYTES + name.as_str().len();
        let added = |bytes, is_new| if is_new { (bytes, 0) } else { (0, 0) };
        let removed = |bytes, exists| if exists { (0, bytes) } else { (0, 0) };
        match command {
            SlotCommand::Publish { partition, mark, .. } => match mark.as_deref() {
                Some(TransactionMark::Begin(head)) => (self.opening_bytes(*partition, head), 0),
                Some(TransactionMark::BeginTentatively(head, _)) => {
                    (self.opening_bytes(*partition, head) + open_transactions::TENTATIVE_BYTES, 0)
                }
                _ => (0, 0),
            },
            SlotCommand::Transaction(command) => (self.transaction_bytes(command), 0),
            SlotCommand::LogStart { messages: Some(messages), .. } => {
                (messages.unstarted.len() * progress::PROGRESS_BYTES, 0)
            }
            SlotCommand::LogStart { .. }
            | SlotCommand::ChangeTime(_)
            | SlotCommand::Compact { .. }
            | SlotCommand::Check(_)
            | SlotCommand::Tier(_)
            | SlotCommand::Lost(_)
            | SlotCommand::Resume(_) => (0, 0),
            SlotCommand::Open { partition, .. } => {
                added(partition::PARTITION_BYTES, !self.partitions.contains_key(partition))
            }
            SlotCommand::Close { topic, .. } => {
                let closed = self.partitions.iter().filter(|((id, _), _)| id == topic);
                (0, closed.map(|(_, partition)| partition.state_bytes()).sum())
            }
            SlotCommand::Consume { partition, group, rules, changes, .. } => {
                let progress = self.partitions.get(partition).and_then(|partition| partition.group(*group));
                (progress::added_bytes(progress.is_none(), *rules, changes), 0)
            }
            SlotCommand::RegisterPublisher { name, .. } => {
                added(registration(name), !self.publishers.contains_key(name))
            }
            SlotCommand::UnregisterPublisher { name } => {
                removed(registration(name), self.publishers.contains_key(name))
            }
        }
    }

    /// Recomputes [`SlotStateMachine::state_bytes`] after decoding.
    fn count_state_bytes(&mut self) {
        let registrations: usize =
            self.publishers.keys().map(|name| REGISTRATION_BYTES + name.as_str().len()).sum();
        let partitions: usize = self.partitions.values().map(PartitionState::state_bytes).sum();
        self.state_bytes = registrations + partitions + self.transactional_ids.state_bytes(|_| true);
    }

    fn publish(
        &mut self,
        index: u64,
        id: PartitionId,
        base_offset: u64,
        timestamp_ms: u64,
        (batch, mark): (&bytes::Bytes, Option<&TransactionMark>),
    ) -> Applied {
        let follows_loss = self.loss.is_some();
        let timestamp_ms = if follows_loss { timestamp_ms.max(self.timestamp_ms) } else { timestamp_ms };
        self.expire_producers(timestamp_ms);
        let batch = Batch::parse_stored(batch.clone()).expect("the leader validated the batch");
        let bridged = follows_loss.then(|| self.bridge_loss(index, id, base_offset, &batch, mark));
        let mark = bridged.as_ref().map_or(mark, Option::as_ref);
        let Some(partition) = self.partitions.get_mut(&id) else { return Applied::NotOpen };
        // The leader has checked all this against the whole log.
        if (!follows_loss && matches!(partition.admit(&batch), Admission::Duplicate(_)))
            || base_offset != partition.next_offset()
            || timestamp_ms < self.timestamp_ms
            || mark.is_some_and(|mark| !partition.fits(mark))
        {
            return Applied::Impossible;
        }
        self.timestamp_ms = timestamp_ms;
        let before = partition.producers().len();
        let bytes = (mark.is_some() || partition.holds_records()).then(|| partition.state_bytes());
        partition.push_marked(&batch, timestamp_ms, index, mark);
        self.producers += partition.producers().len() - before;
        if let Some(before) = bytes {
            self.state_bytes = self.state_bytes + partition.state_bytes() - before;
        }
        Applied::Done
    }

    pub fn transactional_ids(&self) -> &TransactionalIds {
        &self.transactional_ids
    }

    pub fn partition(&self, id: PartitionId) -> Option<&PartitionState> {
        self.partitions.get(&id)
    }

    /// All open partitions.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &PartitionState)> {
        self.partitions.iter().map(|(id, partition)| (*id, partition))
    }

    /// The topics version of the last closed topic. Leaders with older metadata cannot open partitions.
    pub fn closed_version(&self) -> u64 {
        self.closed_version
    }

    pub fn publisher(&self, name: &Name) -> Option<PublisherRegistration> {
        self.publishers.get(name).copied()
    }

    /// The timestamp of the newest batch, in milliseconds since 1970; 0 without batches.
    pub fn timestamp_ms(&self) -> u64 {
        self.timestamp_ms
    }

    /// The timestamp of the last chunk that is not newer than `timestamp_ms`; 0 if there is none.
    pub fn last_timestamp_before(&self, timestamp_ms: u64) -> u64 {
        let before = |state: &PartitionState| state.last_timestamp_before(timestamp_ms);
        self.partitions.values().map(before).max().unwrap_or(0)
    }

    /// The sorted files with live records.
    pub fn files(&self) -> BTreeSet<SortedFileId> {
        self.partitions.values().flat_map(PartitionState::files).collect()
    }

    /// Size of the live batches in each sorted file.
    pub fn live_bytes(&self) -> BTreeMap<SortedFileId, u64> {
        let mut live = BTreeMap::new();
        for chunk in self.partitions.values().flat_map(PartitionState::chunks) {
            if let ChunkLocation::File(id) = chunk.location {
                *live.entry(id).or_default() += chunk.bytes;
            }
        }
        live
    }

    /// Whether there are records in the log.
    pub fn has_records_in_log(&self) -> bool {
        let in_log = |chunk: &Chunk| matches!(chunk.location, ChunkLocation::Log(_));
        self.partitions.values().any(|partition| partition.chunks().rev().any(in_log))
    }

    /// Updates the locations after a flush moved all records up to `index` of the log, and those of the files
    /// `merged`, to `file`. `file` is `None` if there were no records.
    pub fn flushed(&mut self, index: u64, merged: &BTreeSet<SortedFileId>, file: Option<SortedFileId>) {
        for partition in self.partitions.values_mut() {
            partition.flushed(index, merged, file);
        }
    }

    /// Replaces the chunks of a snapshot and their marks with those of this replica.
    pub fn set_chunks(
        &mut self,
        mut chunks: impl FnMut(PartitionId, &PartitionState) -> (Vec<Chunk>, CompactionMarks),
    ) {
        for (id, partition) in &mut self.partitions {
            let (local, marks) = chunks(*id, partition);
            partition.set_chunks(local);
            partition.set_marks(marks);
        }
    }

    /// Replaces chunks with what a compaction has left of them, and changes the marks. Returns false and changes nothing if one of them
    /// has been joined or moved meanwhile.
    pub fn compacted(
        &mut self,
        id: PartitionId,
        replaced: &[(Chunk, Chunk)],
        marks: CompactionMarks,
    ) -> bool {
        self.partitions.get_mut(&id).is_some_and(|partition| partition.compacted(replaced, marks))
    }
}
