//! State of one partition: offsets, producers, consumer groups, and the locations of its records on this replica.

mod chunk_rows;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ConsumerGroupId, ProducerId};
use hcube_core::record::{Batch, greatest_timestamp_ms};
use hcube_core::tree::CollectTree as _;
use hcube_log::SortedFileId;
use serde::{Deserialize, Serialize};

use super::marks::{CompactionMarks, CompactionState};
use super::open_transactions::PartitionTransactions;
use super::producers::{Admission, BatchMetadata, ProducerState, Producers};
use super::progress::{ChangeContext, GroupProgress};
use crate::command::{DeletedMessages, GroupChange, GroupRules};

/// Maximum size of an open partition in the encoded state.
pub(super) const PARTITION_BYTES: usize = 70;
/// Adjacent batches in a sorted file are combined into chunks of up to this size.
const CHUNK_BYTES: u64 = 64 << 10;
/// In large partitions, chunks may be larger, up to 1/16 of the partition. Retention deletes whole chunks.
const CHUNK_SHARE: u64 = 16;
/// A search by time may download a whole remote chunk. So one has at most this size, or this share of a larger partition.
const REMOTE_BYTES: u64 = 64 << 20;
const REMOTE_SHARE: u64 = 256;
/// A hole of this many offsets stays apart from records. Estimates spread the holes of a chunk evenly.
const WIDE_HOLE_OFFSETS: u64 = 1 << 20;

/// Where a chunk is stored on this replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkLocation {
    /// A single batch, in the slot's log at this index.
    Log(u64),
    /// In a sorted file.
    File(SortedFileId),
    /// Only in the archive, which knows where.
    Remote,
}

/// Consecutive records that are stored together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chunk {
    pub first: u64,
    /// Exclusive.
    pub end: u64,
    /// Timestamp of the newest record, in milliseconds since 1970. After a correction of the slot's time, batches may have
    /// later ones.
    pub timestamp_ms: u64,
    /// No record has a later timestamp for Kafka consumers. `None` for records of older versions, until they are searched.
    pub greatest_ms: Option<i64>,
    pub bytes: u64,
    /// Offsets whose records a compaction has removed, and those of markers.
    pub holes: u64,
    pub location: ChunkLocation,
}

/// The state of a partition. Replicated, except for `chunks`, the marks of compactions and the list of aborted transactions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartitionState {
    /// The topics version of the leader that opened the partition.
    opened_version: u64,
    log_start: u64,
    next_offset: u64,
    timestamp_ms: u64,
    producers: Producers,
    groups: BTreeMap<ConsumerGroupId, GroupProgress>,
    #[serde(with = "chunk_rows")]
    chunks: VecDeque<Chunk>,
    /// Encoded by [`super::snapshot`], if there is any.
    #[serde(skip)]
    compaction: CompactionState,
    /// The same.
    #[serde(skip)]
    transactions: Option<Box<PartitionTransactions>>,
    /// The number of offsets before the log start that had no message. Encoded in the same way.
    #[serde(skip)]
    pub(super) deleted_holes: u64,
    /// See [`Self::tiered_end`]. Encoded in the same way.
    #[serde(skip)]
    pub(super) tiered_end: u64,
}

impl PartitionState {
    pub fn new(opened_version: u64) -> Self {
        Self { opened_version, ..Self::default() }
    }

    /// The topics version of the leader that opened the partition. The topic existed in that version.
    pub fn opened_version(&self) -> u64 {
        self.opened_version
    }

    /// The first offset that is not deleted.
    pub fn log_start(&self) -> u64 {
        self.log_start
    }

    /// A reader at this offset or a later one has missed no message.
    pub fn complete_from(&self) -> u64 {
        self.log_start - self.deleted_holes
    }

    /// The offset of the next record. All records below it are committed.
    pub fn next_offset(&self) -> u64 {
        self.next_offset
    }

    /// The stored records, as hcube's own readers see them.
    pub fn offsets(&self) -> Range<u64> {
        self.log_start..self.visible_end().0
    }

    /// Timestamp of the newest record, in milliseconds since 1970; 0 without records.
    pub fn timestamp_ms(&self) -> u64 {
        self.timestamp_ms
    }

    pub fn compaction(&self) -> CompactionState {
        self.compaction
    }

    pub(super) fn compaction_mut(&mut self) -> &mut CompactionState {
        &mut self.compaction
    }

    /// Whether the partition has ever been compacted, here or on a replica that sent its records.
    pub fn is_compacted(&self) -> bool {
        self.compaction != CompactionState::default()
    }

    /// Whether some offsets may have no record for a reader.
    pub fn may_have_holes(&self) -> bool {
        self.is_compacted() || self.transactions.is_some()
    }

    pub(super) fn transactions(&self) -> Option<&PartitionTransactions> {
        self.transactions.as_deref()
    }

    pub(super) fn transactions_mut(&mut self) -> Option<&mut PartitionTransactions> {
        self.transactions.as_deref_mut()
    }

    pub(super) fn set_transactions(&mut self, transactions: PartitionTransactions) {
        self.transactions = Some(Box::new(transactions));
    }

    /// About how many offsets from `first` on have this many records.
    pub fn offsets_for(&self, first: u64, records: u64) -> u64 {
        let Some(chunk) = self.chunks_from(first).next().filter(|chunk| chunk.holes > 0) else {
            return records;
        };
        let span = chunk.end - chunk.first;
        let offsets = u128::from(records) * u128::from(span) / u128::from((span - chunk.holes).max(1));
        u64::try_from(offsets).unwrap_or(u64::MAX).min(chunk.end.saturating_sub(first)).max(records)
    }

    /// The progress of a consumer group, if it has received a record.
    pub fn group(&self, group: ConsumerGroupId) -> Option<&GroupProgress> {
        self.groups.get(&group)
    }

    pub(super) fn group_mut(&mut self, group: ConsumerGroupId) -> Option<&mut GroupProgress> {
        self.groups.get_mut(&group)
    }

    /// The progress of all consumer groups.
    pub fn groups(&self) -> impl Iterator<Item = (ConsumerGroupId, &GroupProgress)> {
        self.groups.iter().map(|(group, progress)| (*group, progress))
    }

    /// Changes the progress of a consumer group with the log entry at `index`.
    pub(super) fn consume(
        &mut self,
        index: u64,
        group: ConsumerGroupId,
        rules: GroupRules,
        time_ms: u64,
        changes: &[GroupChange],
    ) {
        let context =
            ChangeContext { index, rules, time_ms, log_start: self.log_start, next_offset: self.next_offset };
        for change in changes {
            let start = match change {
                GroupChange::Forget => {
                    self.groups.remove(&group);
                    continue;
                }
                GroupChange::Start { at } => (*at).clamp(self.log_start, self.next_offset),
                _ => self.log_start,
            };
            let new = || GroupProgress::new(start, rules.ordered);
            self.groups.entry(group).or_insert_with(new).apply(&context, change);
        }
    }

    /// Maximum size of this partition in the encoded state, without its producers and chunks.
    pub(super) fn state_bytes(&self) -> usize {
        let transactions = self.transactions().map_or(0, PartitionTransactions::state_bytes);
        PARTITION_BYTES + transactions + self.groups.values().map(GroupProgress::state_bytes).sum::<usize>()
    }

    /// For [`hcube_core::failpoints::Failpoint::NoDeduplicationInSnapshots`].
    pub(super) fn clear_producers(&mut self) {
        self.producers = Producers::default();
    }

    pub(super) fn producers(&self) -> &Producers {
        &self.producers
    }

    pub(super) fn producers_mut(&mut self) -> &mut Producers {
        &mut self.producers
    }

    /// Removes the producers without an open transaction whose last batch is older than this timestamp.
    pub(super) fn expire_producers(&mut self, timestamp_ms: u64) {
        let open = self.open_transactions().iter().filter_map(|open| Some(open.records?.producer));
        let open = open.collect_tree();
        self.producers.expire(timestamp_ms, &open);
    }

    /// The last batch of each producer.
    pub fn producer_views(&self) -> Vec<super::producers::ProducerView> {
        self.producers.views().collect()
    }

    pub fn producer(&self, id: ProducerId) -> Option<&ProducerState> {
        self.producers.get(id)
    }

    /// Total size of the batches.
    pub fn bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.bytes).sum()
    }

    /// Total size of the batches, without the deleted part of the first chunk. That part is estimated.
    pub fn remaining_bytes(&self) -> u64 {
        let deleted = self.chunks.front().map_or(0, |chunk| {
            let (deleted, records) = (self.log_start.saturating_sub(chunk.first), chunk.end - chunk.first);
            u64::try_from(u128::from(chunk.bytes) * u128::from(deleted) / u128::from(records))
                .unwrap_or(chunk.bytes)
        });
        self.bytes() - deleted
    }

    /// All chunks, oldest first.
    pub fn chunks(&self) -> impl DoubleEndedIterator<Item = &Chunk> {
        self.chunks.iter()
    }

    /// The chunks from the one with `offset` on.
    pub fn chunks_from(&self, offset: u64) -> impl Iterator<Item = &Chunk> {
        let first = self.chunks.partition_point(|chunk| chunk.end <= offset);
        self.chunks.range(first..)
    }

    /// The first chunk with a record that is not older than `timestamp_ms`.
    pub fn chunk_at_timestamp(&self, timestamp_ms: u64) -> Option<&Chunk> {
        self.chunks.get(self.chunks.partition_point(|chunk| chunk.timestamp_ms < timestamp_ms))
    }

    /// See [`super::SlotStateMachine::last_timestamp_before`].
    pub(super) fn last_timestamp_before(&self, timestamp_ms: u64) -> u64 {
        let at = self.chunks.partition_point(|chunk| chunk.timestamp_ms <= timestamp_ms);
        at.checked_sub(1).and_then(|at| self.chunks.get(at)).map_or(0, |chunk| chunk.timestamp_ms)
    }

    /// The approximate timestamp of a record, in milliseconds since 1970. Between the newest records of two chunks it is
    /// interpolated.
    pub fn timestamp_at(&self, offset: u64) -> Option<u64> {
        let at = self.chunks.partition_point(|chunk| chunk.end <= offset);
        let chunk = self.chunks.get(at)?;
        let before = at.checked_sub(1).and_then(|before| self.chunks.get(before));
        let Some(before) = before.filter(|_| !chunk.is_in_log()) else {
            return Some(chunk.timestamp_ms);
        };
        let (records, position) = (chunk.end - chunk.first, offset.saturating_sub(chunk.first) + 1);
        let span_ms = u128::from(chunk.timestamp_ms.saturating_sub(before.timestamp_ms));
        let elapsed_ms = span_ms * u128::from(position) / u128::from(records);
        Some(before.timestamp_ms + u64::try_from(elapsed_ms).unwrap_or_default())
    }

    /// The end of the records from `range.start` on that have about `bytes_max` bytes together. At least one record.
    pub fn end_within(&self, range: &std::ops::Range<u64>, bytes_max: u64) -> u64 {
        let mut bytes_left = bytes_max;
        for chunk in self.chunks_from(range.start) {
            let records = chunk.end - chunk.first;
            let first = chunk.first.max(range.start);
            let fitting = u128::from(bytes_left) * u128::from(records) / u128::from(chunk.bytes.max(1));
            let end = first.saturating_add(u64::try_from(fitting).unwrap_or(u64::MAX));
            if end < chunk.end || chunk.end >= range.end {
                return end.clamp(range.start + 1, range.end);
            }
            bytes_left -= chunk.bytes * (chunk.end - first) / records;
        }
        range.end
    }

    /// Checks whether the batch is the next one of its producer.
    pub fn admit(&self, batch: &Batch) -> Admission {
        let producer = batch.producer();
        if producer.id == ProducerId::NONE {
            return Admission::New;
        }
        ProducerState::admit(self.producers.get(producer.id), batch)
    }

    /// Appends an admitted batch, stored at `index` of the slot's log.
    pub fn push(&mut self, batch: &Batch, timestamp_ms: u64, index: u64) {
        let (producer, records) = (batch.producer(), batch.records_count());
        let base_offset = self.next_offset;
        let metadata = BatchMetadata { sequence: producer.sequence, records, base_offset, timestamp_ms };
        self.producers.add_batch(producer, metadata);
        self.next_offset += u64::from(records);
        self.timestamp_ms = timestamp_ms;
        self.chunks.push_back(Chunk {
            first: base_offset,
            end: self.next_offset,
            timestamp_ms,
            greatest_ms: greatest_timestamp_ms(batch.bytes(), timestamp_ms),
            bytes: batch.bytes().len() as u64,
            holes: u64::from(records - batch.messages_count()),
            location: ChunkLocation::Log(index),
        });
    }

    /// Deletes records below an offset.
    pub fn truncate_below(&mut self, offset: u64, messages: Option<&DeletedMessages>) {
        let offset = offset.clamp(self.log_start, self.next_offset);
        let messages_end = messages.map_or(offset, |messages| messages.end.min(offset));
        self.deleted_holes =
            offset - if messages_end > self.log_start { messages_end } else { self.complete_from() };
        for (group, is_ordered) in messages.iter().flat_map(|messages| &messages.unstarted) {
            self.groups
                .entry(*group)
                .or_insert_with(|| GroupProgress::unstarted(self.log_start, *is_ordered));
        }
        self.log_start = offset;
        while self.chunks.front().is_some_and(|chunk| chunk.end <= self.log_start) {
            self.chunks.pop_front();
        }
        for (group, progress) in &mut self.groups {
            let unfinished =
                messages.and_then(|messages| messages.unfinished.iter().find(|(id, _)| id == group));
            progress.truncate_below(self.log_start, unfinished.map_or(u64::MAX, |(_, count)| *count));
        }
        if let Some(transactions) = &mut self.transactions {
            transactions.aborted.truncate_below(self.log_start);
        }
    }

    /// The sorted files with records of this partition.
    pub fn files(&self) -> impl Iterator<Item = SortedFileId> {
        let ids: BTreeSet<_> = self
            .chunks
            .iter()
            .filter_map(|chunk| match chunk.location {
                ChunkLocation::File(id) => Some(id),
                ChunkLocation::Log(_) | ChunkLocation::Remote => None,
            })
            .collect();
        ids.into_iter()
    }

    /// Updates the locations after a flush moved all batches up to `index` of the log, and all records of the
    /// files `merged`, to `file`.
    ///
    /// # Panics
    /// If there were such records but no file.
    pub fn flushed(&mut self, index: u64, merged: &BTreeSet<SortedFileId>, file: Option<SortedFileId>) {
        let moves = |chunk: &Chunk| match chunk.location {
            ChunkLocation::Log(chunk_index) => chunk_index <= index,
            ChunkLocation::File(id) => merged.contains(&id),
            ChunkLocation::Remote => false,
        };
        if !self.chunks.iter().any(moves) {
            return;
        }
        let location = ChunkLocation::File(file.expect("a flush with records writes a file"));
        self.chunks.iter_mut().filter(|chunk| moves(chunk)).for_each(|chunk| chunk.location = location);
        self.join_chunks();
    }

    /// See [`super::SlotStateMachine::compacted`].
    pub(super) fn compacted(&mut self, replaced: &[(Chunk, Chunk)], marks: CompactionMarks) -> bool {
        let mut found = Vec::new();
        // Retention may have deleted the first ones.
        for (old, new) in replaced.iter().filter(|(old, _)| old.end > self.log_start) {
            let at = self.chunks.partition_point(|chunk| chunk.end < old.end);
            match self.chunks.get(at) {
                Some(chunk)
                    if (chunk.first, chunk.end, chunk.location) == (old.first, old.end, old.location) =>
                {
                    found.push((at, Chunk { timestamp_ms: chunk.timestamp_ms, ..*new }));
                }
                _ => return false,
            }
        }
        for (at, new) in found {
            self.chunks[at] = new;
        }
        self.clear_remote(&(self.compaction.marks.cleared..marks.cleared));
        self.set_marks(marks);
        self.join_chunks();
        true
    }

    pub(super) fn set_marks(&mut self, marks: CompactionMarks) {
        self.compaction.marks = marks;
        // A sender without holes of its own may have read some from the archive.
        if !self.may_have_holes() && self.chunks.iter().any(|chunk| chunk.holes > 0) {
            self.compaction.marks = marks.with_holes();
        }
        self.forget_cleared();
    }

    /// A backfill clears beyond the decision. Other replicas keep those aborted records, and may still send them for a repair.
    pub(super) fn forget_cleared(&mut self) {
        let CompactionState { decision, marks } = self.compaction;
        if let Some(transactions) = &mut self.transactions {
            transactions.aborted.forget_below(marks.cleared.min(decision.clear_below));
        }
    }

    pub(super) fn join_chunks(&mut self) {
        let all = self.bytes();
        let local_max = (all - self.remote_chunks().map(|chunk| chunk.bytes).sum::<u64>()) / CHUNK_SHARE;
        let remote_max = (all / CHUNK_SHARE).min(REMOTE_BYTES.max(all / REMOTE_SHARE));
        let bytes_max = |chunk: &Chunk| {
            CHUNK_BYTES.max(if chunk.location == ChunkLocation::Remote { remote_max } else { local_max })
        };
        // The times of the chunks around the first record that is not compacted decide when that is due. So they must not change.
        let below = self.compaction.decision.below;
        let dirty = if below == 0 { u64::MAX } else { below.max(self.log_start) };
        let mut chunks: VecDeque<Chunk> = VecDeque::new();
        for chunk in std::mem::take(&mut self.chunks) {
            match chunks.back_mut() {
                Some(last)
                    if last.joins(&chunk)
                        && last.bytes + chunk.bytes <= bytes_max(&chunk)
                        && !(last.first..chunk.end).contains(&dirty) =>
                {
                    *last = last.followed_by(chunk);
                }
                _ => chunks.push_back(chunk),
            }
        }
        self.chunks = chunks;
    }

    /// Changes the timestamps of the partition and its chunks. Their order must stay the same.
    pub(super) fn change_timestamps(&mut self, change: impl Fn(u64) -> u64) {
        self.timestamp_ms = change(self.timestamp_ms);
        for chunk in &mut self.chunks {
            chunk.timestamp_ms = change(chunk.timestamp_ms);
        }
    }

    /// Timestamp of the newest record in the chunk with this offset.
    pub fn chunk_timestamp_ms(&self, offset: u64) -> Option<u64> {
        self.chunks_from(offset).next().map(|chunk| chunk.timestamp_ms)
    }

    pub(super) fn chunks_mut(&mut self) -> impl Iterator<Item = &mut Chunk> {
        self.chunks.iter_mut()
    }

    pub(super) fn set_chunks(&mut self, chunks: Vec<Chunk>) {
        self.chunks = chunks.into();
    }
}

impl Chunk {
    /// This chunk and the next one together, at the location of the next one.
    pub fn followed_by(self, next: Self) -> Self {
        let greatest_ms = if failpoints::is_enabled(Failpoint::GreatestTimeOfLastChunk) {
            next.greatest_ms
        } else {
            self.greatest_ms.zip(next.greatest_ms).map(|(one, other)| one.max(other))
        };
        Self {
            first: self.first,
            bytes: self.bytes + next.bytes,
            holes: self.holes + next.holes,
            greatest_ms,
            ..next
        }
    }

    /// The chunk without the offsets outside of a range within it. Its size is an estimate then. With the size of the whole chunk,
    /// retention would delete too much.
    pub fn part(self, first: u64, end: u64) -> Self {
        let bytes = u128::from(self.bytes) * u128::from(end - first) / u128::from(self.end - self.first);
        let bytes = u64::try_from(bytes).unwrap_or(self.bytes).max(1);
        Self { first, end, bytes, holes: self.holes.min(end - first), ..self }
    }

    /// Whether the next chunk directly follows this one in the same file, or in the archive.
    fn joins(&self, next: &Self) -> bool {
        let is_wide_hole = |chunk: &Self| chunk.is_hole() && chunk.holes >= WIDE_HOLE_OFFSETS;
        !self.is_in_log()
            && self.location == next.location
            && self.end == next.first
            && is_wide_hole(self) == is_wide_hole(next)
    }

    /// Only such a chunk is a single batch.
    pub fn is_in_log(&self) -> bool {
        matches!(self.location, ChunkLocation::Log(_))
    }

    /// Whether it has no record.
    pub fn is_hole(&self) -> bool {
        self.holes == self.end - self.first
    }
}
