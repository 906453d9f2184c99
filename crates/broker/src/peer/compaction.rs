//! Compaction by key. The leader decides how far, and each replica does the work for itself, one partition at a time.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_core::meta::settings::CompactionRules;
use hcube_log::{SortedFileId, SortedFileMeta};

use super::Peer;
use super::erasure::Erasure;
use super::replica::SlotReplica;
use crate::Action;
use crate::command::{PartitionId, SlotCommand};
use crate::compaction::{CompactionStep, StepResult};
use crate::request::CompactionStatus;
use crate::slot::{
    AbortedBatches, Chunk, ChunkLocation, CompactionDecision, CompactionMarks, DecisionTime, PartitionState,
};

/// A leader keeps all tombstones for this many ticks after it has sent records to a replica, which would have to start again.
const HOLD_TICKS: u64 = 40;
/// A failed pass is repeated after this many runs of retention.
const RETRY_RUNS: u64 = 3;

type PartitionKey = (ShardId, PartitionId);

#[derive(Debug, Default)]
pub(super) struct Compactions {
    /// Partitions with a decision that this replica has not carried out.
    due: BTreeMap<PartitionKey, Due>,
    /// The partition of the last pass. Partitions take turns.
    last: Option<PartitionKey>,
    pass: Option<Pass>,
    pub counts: CompactionCounts,
    pub erasure: Erasure,
}

/// What the compactions of a peer have done since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionCounts {
    pub passes: u64,
    pub failures: u64,
    pub removed_records: u64,
    pub removed_bytes: u64,
}

#[derive(Debug, Clone, Copy)]
struct Due {
    since_ms: u64,
    /// 0 unless the last pass has failed.
    retry_tick: u64,
}

#[derive(Debug)]
struct Pass {
    key: PartitionKey,
    state_id: u64,
    /// The offsets to map. After the first step, they are mapped.
    dirty: std::ops::Range<u64>,
    is_mapped: bool,
    horizon: u64,
    /// The aborted batches below `clear_below` that this replica still has.
    aborted: AbortedBatches,
    clear_below: u64,
    /// Chunks below this offset are done.
    next: u64,
    /// The file of the step in progress.
    file: Option<SortedFileId>,
}

impl Compactions {
    /// Whether a step reads the files of this shard, so that they must not be merged.
    pub fn is_reading(&self, shard: ShardId) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.key.0 == shard && pass.file.is_some())
    }

    /// The next file to rewrite for an erasure.
    pub fn next_to_erase(&mut self, now_ms: u64, retry_ms: u64) -> Option<SortedFileId> {
        let reading = self.pass.as_ref().and_then(|pass| pass.file).map(|file| file.shard);
        self.erasure.next_file(now_ms, retry_ms, |shard| Some(shard) == reading)
    }

    /// How long the oldest decision or erasure has been waiting, in milliseconds.
    pub fn behind_ms(&self, now_ms: u64) -> u64 {
        let since_ms = self.due.values().map(|due| due.since_ms).chain(self.erasure.unfinished_since_ms());
        since_ms.min().map_or(0, |since_ms| now_ms - since_ms)
    }

    pub fn status(&self, now_ms: u64) -> CompactionStatus {
        let failing = self.due.values().filter(|due| due.retry_tick > 0).count() as u64;
        CompactionStatus { failing, behind_ms: self.behind_ms(now_ms) }
    }

    pub fn add_due(&mut self, key: PartitionKey, now_ms: u64) {
        self.due.entry(key).or_insert(Due { since_ms: now_ms, retry_tick: 0 });
    }
}

impl Pass {
    fn new(key: PartitionKey, state_id: u64, state: &PartitionState) -> Self {
        let (decision, marks) = (state.compaction().decision, state.compaction().marks);
        // The first chunk may have a value and its tombstone below the log start.
        let first = state.chunks().next().filter(|_| decision.below > state.log_start());
        let compacted =
            marks.compacted.max(first.map_or(u64::MAX, |chunk| chunk.first).min(state.log_start()));
        let dirty = compacted..decision.below.max(compacted);
        // A tombstone goes only after the values of its key, so that each state between two steps is right.
        let mut horizon = decision.horizon.min(compacted);
        if failpoints::is_enabled(Failpoint::TombstonesDroppedEarly) {
            horizon = decision.below.saturating_sub(1);
        }
        let clear_below = decision.clear_below;
        let aborted = state.aborted().map(|list| list.within(&(0..clear_below))).unwrap_or_default();
        let next = if dirty.is_empty() && aborted.end() == 0 { marks.purged } else { 0 };
        Self { key, state_id, dirty, is_mapped: false, horizon, aborted, clear_below, next, file: None }
    }

    /// No record from this offset on is removed or mapped.
    fn end(&self) -> u64 {
        self.aborted.end().max(if self.dirty.is_empty() { self.horizon } else { self.dirty.end })
    }

    /// The marks after a step.
    fn marks(&self, before: CompactionMarks, is_last: bool) -> CompactionMarks {
        let dropped = before.dropped.max(self.horizon);
        if is_last {
            CompactionMarks {
                compacted: before.compacted.max(self.dirty.end),
                dropped,
                purged: before.purged.max(self.horizon),
                cleared: before.cleared.max(self.clear_below),
            }
        } else {
            CompactionMarks { compacted: before.compacted.max(self.dirty.start), dropped, ..before }
        }
    }
}

/// Why a step cannot begin.
enum Obstacle {
    RecordsInLog,
    /// After a snapshot, the replica lacks records that retention is about to delete.
    Gap,
}

impl SlotReplica {
    /// The chunks with offsets in a range, and their files.
    fn chunks_in_files(
        &self,
        state: &PartitionState,
        from: u64,
        end: u64,
    ) -> Result<Vec<(Chunk, SortedFileMeta)>, Obstacle> {
        let (mut chunks, mut next) = (Vec::new(), from.max(state.log_start()));
        for chunk in state.chunks_from(from).take_while(|chunk| chunk.first < end) {
            let ChunkLocation::File(id) = chunk.location else { return Err(Obstacle::RecordsInLog) };
            chunks.push((*chunk, *self.files.get(&id).filter(|_| chunk.first <= next).ok_or(Obstacle::Gap)?));
            next = chunk.end;
        }
        if next < end { Err(Obstacle::Gap) } else { Ok(chunks) }
    }
}

impl Peer {
    /// Ends the wait of tombstones whose values a new leader still has. Reads of those values wait for it.
    pub(super) fn end_tombstone_waits(&mut self, shard: ShardId) {
        let partitions = self.slots.get(&shard).into_iter().flat_map(|replica| replica.slot.partitions());
        let commands = partitions.filter(|(_, state)| state.has_values_of_waiting_tombstones()).map(
            |(partition, state)| {
                let decision = state.compaction().decision;
                let decision = CompactionDecision { next_horizon: decision.horizon, ..decision };
                SlotCommand::Compact { partition, decision }
            },
        );
        for command in commands.collect::<Vec<_>>() {
            // The next decision repeats a proposal that is dropped.
            let _dropped = self.propose_command(shard, &command, None);
        }
    }

    /// Proposes how far to compact the partitions of a slot that this peer leads. Without a time, it only clears aborted records.
    pub(super) fn decide_compactions(&mut self, shard: ShardId, time: Option<DecisionTime>) {
        let Some(replica) = self.slots.get(&shard).filter(|_| self.meta.feature_level >= feature::COMPACTION)
        else {
            return;
        };
        let holds_horizon = replica.records_sent_tick.is_some_and(|tick| self.ticks < tick + HOLD_TICKS);
        let is_crowded = replica.slot.aborted_count() > self.config.aborted_max;
        let decide = |(partition, state): (PartitionId, &PartitionState)| {
            let rules = self
                .meta
                .may_have_holes(partition.0)
                .then(|| CompactionRules::of(self.meta.annotations(partition.0)));
            let before = state.compaction().decision;
            let by_key = rules.flatten().zip(time);
            let mut decision =
                by_key.map_or(before, |(rules, time)| state.decide_compaction(&rules, time, holds_horizon));
            decision.clear_below =
                decision.clear_below.max(state.decide_clearing(is_crowded, self.meta.feature_level));
            (decision != before).then_some(SlotCommand::Compact { partition, decision })
        };
        for command in replica.slot.partitions().filter_map(decide).collect::<Vec<_>>() {
            // If the proposal is dropped, the next run or the next leader decides again.
            let _dropped = self.propose_command(shard, &command, None);
        }
    }

    /// Finds the work that came with a restart or a snapshot, and begins a round of erasure if one is due.
    pub(super) fn find_due_compactions(&mut self) {
        let erasure = &mut self.compactions.erasure;
        erasure.observe(&self.meta, &self.slots, self.last_state_id);
        if erasure.begin_round(self.now.mono_ms, self.config.erasure_interval_ms) {
            self.actions.push(Action::RenewLog);
        }
        for (shard, replica) in &self.slots {
            for (partition, _) in replica.slot.partitions().filter(|(_, state)| state.has_compaction_work()) {
                self.compactions.add_due((*shard, partition), self.now.mono_ms);
            }
        }
    }

    fn compacted_partition(
        &self,
        (shard, partition): PartitionKey,
    ) -> Option<(&SlotReplica, &PartitionState)> {
        let replica = self.slots.get(&shard)?;
        Some((replica, replica.slot.partition(partition)?))
    }

    /// Starts the next step, unless one is in progress or has to wait.
    pub(super) fn advance_compaction(&mut self) {
        if self.compactions.pass.as_ref().is_some_and(|pass| pass.file.is_some()) {
            return;
        }
        let Some(mut pass) = self.compactions.pass.take().or_else(|| self.next_pass()) else { return };
        let (shard, partition) = pass.key;
        let Some((replica, state)) = self.compacted_partition(pass.key).filter(|_| self.is_current(&pass))
        else {
            return;
        };
        // The base of the last step frees the files that it has replaced. Merges go between two steps too.
        if !replica.has_new_chunks && !self.flushes.is_merging(shard) {
            let from = if pass.is_mapped { pass.next } else { pass.next.min(pass.dirty.start) };
            match replica.chunks_in_files(state, from, pass.end()) {
                Ok(chunks) => {
                    let file =
                        SortedFileId { shard, replica: replica.replica, generation: self.rng.next_u64() };
                    let (dirty, bytes_max) =
                        ((!pass.is_mapped).then(|| pass.dirty.clone()), self.config.compaction_step_bytes);
                    self.actions.push(Action::Compact(CompactionStep {
                        partition,
                        dirty,
                        horizon: pass.horizon,
                        aborted: pass.aborted.clone(),
                        chunks,
                        file,
                        bytes_max,
                        may_split: self.meta.feature_level >= feature::SPLIT_BATCHES,
                    }));
                    pass.file = Some(file);
                }
                Err(Obstacle::RecordsInLog) => {
                    // Other partitions go first, in case that the flush cannot succeed.
                    self.flushes.request(vec![shard]);
                    return self.start_next_flush();
                }
                Err(Obstacle::Gap) => return,
            }
        } else if self.flushes.request_if_idle(shard) {
            self.start_next_flush();
        }
        self.compactions.pass = Some(pass);
    }

    /// Whether the replica is the same as when the pass began. One that receives a snapshot keeps its marks as they are.
    fn is_current(&self, pass: &Pass) -> bool {
        let shard = pass.key.0;
        self.slots.get(&shard).is_some_and(|replica| replica.state_id == pass.state_id)
            && !self.staging.contains_key(&shard)
    }

    fn next_pass(&mut self) -> Option<Pass> {
        let mut due = std::mem::take(&mut self.compactions.due);
        due.retain(|key, _| {
            self.compacted_partition(*key).is_some_and(|(_, state)| state.has_compaction_work())
        });
        let later = due.range((self.compactions.last.map_or(Unbounded, Excluded), Unbounded));
        let next = later.chain(&due).find(|(_, due)| due.retry_tick <= self.ticks).map(|(key, _)| *key);
        self.compactions.due = due;
        self.compactions.last = next.or(self.compactions.last);
        let (replica, state) = self.compacted_partition(next?)?;
        Some(Pass::new(next?, replica.state_id, state))
    }

    /// Handles the result of a step.
    pub(super) fn compaction_stepped(&mut self, result: Result<StepResult, String>) {
        let Some(mut pass) = self.compactions.pass.take() else { return };
        let (shard, file) = (pass.key.0, pass.file.take());
        // Merges that the step has delayed.
        self.flushes.records_deleted(shard);
        let key = pass.key;
        let is_installed = match result {
            _ if !self.is_current(&pass) => false,
            Ok(result) => self.install_step(pass, &result),
            Err(_) => {
                self.compactions.counts.failures += 1;
                let retry_tick = self.ticks + RETRY_RUNS * self.config.retention_ticks;
                self.compactions.due.entry(key).and_modify(|due| due.retry_tick = retry_tick);
                false
            }
        };
        if !is_installed {
            self.actions.push(Action::RemoveFiles(Vec::from_iter(file)));
        }
        self.start_next_flush();
        self.advance_compaction();
    }

    /// Replaces the chunks of a step. Returns false if they have changed meanwhile; the step is then repeated.
    fn install_step(&mut self, mut pass: Pass, result: &StepResult) -> bool {
        let (shard, partition) = pass.key;
        let Some(before) = self.compacted_partition(pass.key).map(|(_, state)| state.compaction().marks)
        else {
            return false;
        };
        let Some(replica) = self.slots.get_mut(&shard) else { return false };
        if !pass.is_mapped && !failpoints::is_enabled(Failpoint::FullMapEndsCompaction) {
            pass.dirty.end = result.mapped_end;
        }
        pass.is_mapped = true;
        let is_last = result.continues_at.is_none();
        if !replica.slot.compacted(partition, &result.replaced, pass.marks(before, is_last)) {
            // The storage has dropped the map after the last step.
            self.compactions.pass = (!is_last).then_some(pass);
            return false;
        }
        replica.files.extend(result.file.map(|file| (file.id, file)));
        if !result.replaced.is_empty() {
            replica.has_new_chunks = true;
            self.flushes.request_if_idle(shard);
        }
        self.compactions.erasure.compacted(partition.0, &result.replaced);
        let counts = &mut self.compactions.counts;
        for (old, new) in &result.replaced {
            counts.removed_records += new.holes.saturating_sub(old.holes);
            counts.removed_bytes += old.bytes.saturating_sub(new.bytes);
        }
        if let Some(next) = result.continues_at {
            self.compactions.pass = Some(Pass { next, ..pass });
        } else {
            counts.passes += 1;
            self.compactions.due.entry(pass.key).and_modify(|due| due.retry_tick = 0);
            if replica.slot.partition(partition).is_some_and(|state| !state.has_compaction_work()) {
                self.compactions.due.remove(&pass.key);
            }
            // Reads may have waited for it.
            self.retry_parked(Some(shard));
        }
        true
    }
}
