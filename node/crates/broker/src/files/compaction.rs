//! Compaction by key. The leader decides how far, and each replica does the work for itself, one partition at a time.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_log::{SortedFileId, SortedFileMeta};
use hcube_metadata::settings::CompactionRules;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::compaction::{CompactionStep, StepResult};
use hcube_protocol::request::CompactionStatus;
use hcube_protocol::slot::{
    AbortedBatches, Chunk, ChunkLocation, CompactionDecision, CompactionMarks, PartitionState,
};
use hcube_protocol::{Action, PartitionId};

use super::erasure::Erasure;
use super::flush::FlushQueue;
use super::snapshots::Snapshots;
use crate::kernel::context::Context;
use crate::kernel::replicas::SlotReplica;

/// A leader keeps all tombstones for this many ticks after it has sent records to a replica, which would have to start again.
const HOLD_TICKS: u64 = 40;
/// A failed pass is repeated after this many runs of retention.
const RETRY_RUNS: u64 = 3;

type PartitionKey = (ShardId, PartitionId);

#[derive(Debug, Default)]
pub(crate) struct Compactions {
    /// Partitions with a decision that this replica has not carried out.
    due: BTreeMap<PartitionKey, Due>,
    /// The partition of the last pass. Partitions take turns.
    last: Option<PartitionKey>,
    pass: Option<Pass>,
    pub counts: CompactionCounts,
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
    /// After a snapshot, the replica lacks records that retention is about to delete. Or they have not returned from the archive yet.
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
            match chunk.location {
                ChunkLocation::Log(_) => return Err(Obstacle::RecordsInLog),
                _ if chunk.first > next => return Err(Obstacle::Gap),
                ChunkLocation::File(id) => chunks.push((*chunk, *self.files.get(&id).ok_or(Obstacle::Gap)?)),
                ChunkLocation::Remote
                    if state.compaction().decision.below > 0
                        || failpoints::is_enabled(Failpoint::ClearingWaitsForRemote) =>
                {
                    return Err(Obstacle::Gap);
                }
                // The archive has no aborted records to clear.
                ChunkLocation::Remote => {}
            }
            next = chunk.end;
        }
        if next < end { Err(Obstacle::Gap) } else { Ok(chunks) }
    }
}

impl Compactions {
    /// How long the oldest decision or erasure has been waiting, in milliseconds.
    pub fn behind_ms(&self, erasure: &Erasure, now_ms: u64) -> u64 {
        let since_ms = self.due.values().map(|due| due.since_ms).chain(erasure.unfinished_since_ms());
        since_ms.min().map_or(0, |since_ms| now_ms - since_ms)
    }

    pub fn status(&self, erasure: &Erasure, now_ms: u64) -> CompactionStatus {
        let failing = self.due.values().filter(|due| due.retry_tick > 0).count() as u64;
        CompactionStatus { failing, behind_ms: self.behind_ms(erasure, now_ms) }
    }

    pub fn add_due(&mut self, key: PartitionKey, now_ms: u64) {
        self.due.entry(key).or_insert(Due { since_ms: now_ms, retry_tick: 0 });
    }

    /// Finds the work that came with a restart or a snapshot, and begins a round of erasure if one is due.
    pub fn find_due_compactions(&mut self, cx: &mut Context<'_>, flushes: &mut FlushQueue) {
        let erasure = &mut flushes.erasure;
        erasure.observe(&cx.env.meta, cx.replicas.slots(), cx.replicas.last_state_id());
        if erasure.begin_round(cx.env.now.mono_ms, cx.env.config.erasure_interval_ms) {
            cx.actions.push(Action::RenewLog);
        }
        for (shard, replica) in cx.replicas.slots().iter() {
            for (partition, _) in replica.slot.partitions().filter(|(_, state)| state.has_compaction_work()) {
                self.add_due((*shard, partition), cx.env.now.mono_ms);
            }
        }
    }

    /// Starts the next step, unless one is in progress or has to wait.
    pub fn advance_compaction(
        &mut self,
        cx: &mut Context<'_>,
        flushes: &mut FlushQueue,
        snapshots: &Snapshots,
    ) {
        if self.pass.as_ref().is_some_and(|pass| pass.file.is_some()) {
            return;
        }
        // No partition is due.
        let Some(mut pass) = self.pass.take().or_else(|| self.next_pass(cx)) else { return };
        let (shard, partition) = pass.key;
        // The partition is gone, or a snapshot replaces it. The pass ends.
        let Some((replica, state)) =
            compacted_partition(cx, pass.key).filter(|_| is_current(cx, snapshots, &pass))
        else {
            return;
        };
        // The base of the last step frees the files that it has replaced. Merges go between two steps too.
        if !replica.has_new_chunks && !flushes.is_merging(shard) {
            let from = if pass.is_mapped { pass.next } else { pass.next.min(pass.dirty.start) };
            match replica.chunks_in_files(state, from, pass.end()) {
                Ok(chunks) => {
                    let file =
                        SortedFileId { shard, replica: replica.replica, generation: cx.rng.next_u64() };
                    let (dirty, bytes_max) =
                        ((!pass.is_mapped).then(|| pass.dirty.clone()), cx.env.config.compaction_step_bytes);
                    cx.actions.push(Action::Compact(CompactionStep {
                        partition,
                        dirty,
                        horizon: pass.horizon,
                        aborted: pass.aborted.clone(),
                        chunks,
                        file,
                        bytes_max,
                        may_split: cx.env.meta.feature_level >= feature::SPLIT_BATCHES,
                    }));
                    pass.file = Some(file);
                    flushes.compacting = Some(shard);
                }
                Err(Obstacle::RecordsInLog) => {
                    // Other partitions go first, in case that the flush cannot succeed.
                    flushes.request(vec![shard]);
                    return flushes.start_next_flush(cx);
                }
                Err(Obstacle::Gap) => return,
            }
        } else if flushes.request_if_idle(shard) {
            flushes.start_next_flush(cx);
        }
        self.pass = Some(pass);
    }

    fn next_pass(&mut self, cx: &mut Context<'_>) -> Option<Pass> {
        let mut due = std::mem::take(&mut self.due);
        due.retain(|key, _| {
            compacted_partition(cx, *key).is_some_and(|(_, state)| state.has_compaction_work())
        });
        let later = due.range((self.last.map_or(Unbounded, Excluded), Unbounded));
        let next = later.chain(&due).find(|(_, due)| due.retry_tick <= cx.env.ticks).map(|(key, _)| *key);
        self.due = due;
        self.last = next.or(self.last);
        let (replica, state) = compacted_partition(cx, next?)?;
        Some(Pass::new(next?, replica.state_id, state))
    }

    /// Handles the result of a step.
    pub fn compaction_stepped(
        &mut self,
        cx: &mut Context<'_>,
        flushes: &mut FlushQueue,
        snapshots: &Snapshots,
        result: Result<StepResult, String>,
    ) {
        let mut pass = self.pass.take().expect("a step belongs to a pass");
        flushes.compacting = None;
        let (shard, file) = (pass.key.0, pass.file.take());
        // Merges that the step has delayed.
        flushes.records_deleted(shard);
        let key = pass.key;
        let is_installed = match result {
            _ if !is_current(cx, snapshots, &pass) => false,
            Ok(result) => self.install_step(cx, flushes, pass, &result),
            Err(_) => {
                self.counts.failures += 1;
                let retry_tick = cx.env.ticks + RETRY_RUNS * cx.env.config.retention_ticks;
                self.due.entry(key).and_modify(|due| due.retry_tick = retry_tick);
                false
            }
        };
        if !is_installed {
            cx.actions.push(Action::RemoveFiles(Vec::from_iter(file)));
        }
        flushes.start_next_flush(cx);
        self.advance_compaction(cx, flushes, snapshots);
    }

    /// Replaces the chunks of a step. Returns false if they have changed meanwhile; the step is then repeated.
    fn install_step(
        &mut self,
        cx: &mut Context<'_>,
        flushes: &mut FlushQueue,
        mut pass: Pass,
        result: &StepResult,
    ) -> bool {
        let (shard, partition) = pass.key;
        let Some(before) = compacted_partition(cx, pass.key).map(|(_, state)| state.compaction().marks)
        else {
            return false;
        };
        if !pass.is_mapped && !failpoints::is_enabled(Failpoint::FullMapEndsCompaction) {
            pass.dirty.end = result.mapped_end;
        }
        pass.is_mapped = true;
        let is_last = result.continues_at.is_none();
        if !cx.replicas.install_compacted(shard, partition, result, pass.marks(before, is_last)) {
            // The storage has dropped the map after the last step.
            self.pass = (!is_last).then_some(pass);
            return false;
        }

        if !result.replaced.is_empty() {
            flushes.request_if_idle(shard);
        }
        flushes.erasure.compacted(partition.0, &result.replaced);
        let counts = &mut self.counts;
        for (old, new) in &result.replaced {
            counts.removed_records += new.holes.saturating_sub(old.holes);
            counts.removed_bytes += old.bytes.saturating_sub(new.bytes);
        }
        if let Some(next) = result.continues_at {
            self.pass = Some(Pass { next, ..pass });
        } else {
            counts.passes += 1;
            self.due.entry(pass.key).and_modify(|due| due.retry_tick = 0);
            if cx.replicas.partition(shard, partition).is_some_and(|state| !state.has_compaction_work()) {
                self.due.remove(&pass.key);
            }
            // Reads may have waited for it.
            cx.retry_parked(Some(shard));
        }
        true
    }
}

/// Ends the wait of tombstones whose values a new leader still has. Reads of those values wait for it.
pub(crate) fn end_tombstone_waits(cx: &mut Context<'_>, shard: ShardId) {
    let partitions =
        cx.replicas.slots().get(&shard).into_iter().flat_map(|replica| replica.slot.partitions());
    let commands =
        partitions.filter(|(_, state)| state.has_values_of_waiting_tombstones()).map(|(partition, state)| {
            let decision = state.compaction().decision;
            let decision = CompactionDecision { next_horizon: decision.horizon, ..decision };
            SlotCommand::Compact { partition, decision }
        });
    for command in commands.collect::<Vec<_>>() {
        // The next decision repeats a proposal that is dropped.
        let _dropped = cx.replicas.propose_command(shard, &command, None);
    }
}

/// Proposes how far to compact the partitions of a slot that this peer leads. Without a time, it only clears aborted records.
pub(crate) fn decide_compactions(cx: &mut Context<'_>, shard: ShardId) {
    // Older peers know no compaction.
    let Some(replica) =
        cx.replicas.slots().get(&shard).filter(|_| cx.env.meta.feature_level >= feature::COMPACTION)
    else {
        return;
    };
    let time = replica.leadership.retention_time;
    let holds_horizon = replica.records_sent_tick.is_some_and(|tick| cx.env.ticks < tick + HOLD_TICKS);
    let is_crowded = replica.slot.aborted_count() > cx.env.config.aborted_max;
    let decide = |(partition, state): (PartitionId, &PartitionState)| {
        let rules = cx
            .env
            .meta
            .may_have_holes(partition.0)
            .then(|| CompactionRules::of(cx.env.meta.annotations(partition.0)));
        let before = state.compaction().decision;
        let holds_horizon = holds_horizon || replica.leadership.guards.growing.contains(&partition);
        let by_key = rules.flatten().zip(time);
        let mut decision =
            by_key.map_or(before, |(rules, time)| state.decide_compaction(&rules, time, holds_horizon));
        decision.clear_below =
            decision.clear_below.max(state.decide_clearing(is_crowded, cx.env.meta.feature_level));
        (decision != before).then_some(SlotCommand::Compact { partition, decision })
    };
    for command in replica.slot.partitions().filter_map(decide).collect::<Vec<_>>() {
        // If the proposal is dropped, the next run or the next leader decides again.
        let _dropped = cx.replicas.propose_command(shard, &command, None);
    }
}

fn compacted_partition<'c>(
    cx: &'c Context<'_>,
    (shard, partition): PartitionKey,
) -> Option<(&'c SlotReplica, &'c PartitionState)> {
    let replica = cx.replicas.slots().get(&shard)?;
    Some((replica, replica.slot.partition(partition)?))
}

/// Whether the replica is the same as when the pass began. One that receives a snapshot keeps its marks as they are.
fn is_current(cx: &Context<'_>, snapshots: &Snapshots, pass: &Pass) -> bool {
    let shard = pass.key.0;
    cx.replicas.slots().get(&shard).is_some_and(|replica| replica.state_id == pass.state_id)
        && !snapshots.staging.contains_key(&shard)
}
