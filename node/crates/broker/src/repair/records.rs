//! Fetches unreadable records into a new file, as a replica does that catches up: from the other replicas, or else from the archive.

use std::collections::VecDeque;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::record::Batch;
use hcube_log::{SortedFileId, SortedFileMeta};
use hcube_protocol::request::{Answer, Error, Request, StoredBatch};
use hcube_protocol::slot::{Chunk, ChunkLocation, CompactionMarks, PartitionState};
use hcube_protocol::{Action, PartitionId, ReceiveError};

use super::archived::fetch_archived;
use super::backfill::Backfill;
use super::copies::combined_batch;
use super::fit::{Misfit, combined, marks_of};
use super::spare::SpareSearch;
use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::dropped::{chunks_changed, drop_deleted};
use crate::kernel::fetched::chunk_of;
use crate::kernel::notice::PeerNotice;
use crate::kernel::replicas::unreadable::UnreadableRun;

const FETCH_TIMEOUT_MS: u64 = 2_000;
const RETRY_TICKS: u64 = 5;
/// The same for lost records.
const LOST_RETRY_TICKS: u64 = 50;
/// Records are lost after this many attempts in which no replica had them.
const LOST_FAILURES: u32 = 3;
/// Or after this many, ten minutes, if a copy did not fit. Its sender may have a long compaction to finish.
const MISFIT_FAILURES: u32 = 1_200;
/// Readers get the first records after this many bytes.
const FILE_BYTES: u64 = 32 << 20;

#[derive(Debug, Default)]
pub(crate) struct RecordRepairs {
    transfer: Option<Transfer>,
    /// The next transfer prefers it, because another node may hang.
    last_sender: Option<NodeId>,
    backfill: Backfill,
    pub fetched_bytes: u64,
}

/// It always waits for a response, or for the disk.
#[derive(Debug)]
struct Transfer {
    file: SortedFileId,
    /// The first run. Adjacent ones may follow up to `end`.
    run: UnreadableRun,
    next: u64,
    end: u64,
    /// Whether it replaces all records before the run too.
    is_prefix: bool,
    /// The first one is being asked.
    senders: VecDeque<NodeId>,
    refusals: Refusals,
    written: Option<(Chunk, CompactionMarks)>,
    has_holes: bool,
    /// Whether the run is remote, but readable.
    is_backfill: bool,
    /// Whether a batch of a backfill is aborted. The archive has none.
    has_aborted: bool,
}

/// The responses without records, since the last one with some.
#[derive(Debug, Default)]
struct Refusals {
    count: usize,
    is_uncertain: bool,
    has_misfit: bool,
    /// The first offset from which a sender has records again.
    damage_end: Option<u64>,
    /// After all have refused: what each sender has in place of the next batch.
    copies: Vec<Option<StoredBatch>>,
    /// Then the logs of the untrusted senders.
    spare: SpareSearch,
    /// That is the last step.
    has_asked_archive: bool,
}

impl RecordRepairs {
    pub fn writes(&self, file: SortedFileId) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.file == file)
    }

    pub fn start_next(&mut self, cx: &mut Context<'_>) {
        while self.transfer.is_none() {
            let runs = cx
                .replicas
                .slots()
                .iter()
                .flat_map(|(shard, replica)| replica.unreadable.iter().map(|run| (*shard, *run)));
            let due = runs.filter(|(_, run)| run.retry_tick <= cx.env.ticks);
            let next = due.min_by_key(|(_, run)| run.retry_tick).or_else(|| self.backfill.next_run(cx));
            // No run is due for another attempt.
            let Some((shard, run)) = next else { return };
            self.start(cx, shard, run, None);
        }
    }

    /// A sender that is `ahead` also replaces the records before the run. It is asked first, because only its own ones fit to its others.
    fn start(&mut self, cx: &mut Context<'_>, shard: ShardId, run: UnreadableRun, ahead: Option<NodeId>) {
        let replica = &cx.replicas.slots()[&shard];
        let state = replica
            .slot
            .partition(run.partition)
            .filter(|state| !cx.env.meta.is_topic_deleted(run.partition.0, state.opened_version()));
        let start = state.and_then(|state| Some(state.chunks().next()?.first.max(state.log_start())));
        let Some(start) = start.filter(|start| *start < run.end) else {
            return drop_deleted(cx, shard, run.partition, run.end);
        };
        let is_prefix = ahead.is_some() || run.first <= start;
        let is_backfill = replica.unreadable.at(run.partition, run.first).is_none();
        if is_backfill {
            // Only a success ends the pause.
            self.backfill.pause(cx);
        }
        let adjacent = std::iter::successors(Some(run), |run| {
            replica.unreadable.at(run.partition, run.end).filter(|_| !is_backfill)
        });
        let replicas = cx.env.meta.placement_of(shard).into_iter().flat_map(|placement| placement.all());
        let mut senders: Vec<_> =
            replicas.map(|replica| replica.node).filter(|node| !cx.env.meta.is_lost(*node)).collect();
        // This node may still have the records in memory.
        senders.sort_unstable_by_key(|node| {
            (
                Some(*node) != ahead,
                !cx.env.links.contains_key(node),
                *node != cx.env.node,
                Some(*node) != self.last_sender,
                *node,
            )
        });
        senders.dedup();
        let transfer = Transfer {
            file: SortedFileId { shard, replica: replica.replica, generation: cx.rng.next_u64() },
            run,
            next: if is_prefix { start } else { run.first },
            end: adjacent.last().map_or(run.end, |run| run.end),
            is_prefix,
            senders: senders.into(),
            refusals: Refusals::default(),
            written: None,
            has_holes: false,
            is_backfill,
            has_aborted: false,
        };
        self.proceed(cx, transfer);
    }

    /// Requests more records, completes the file, or gives up for now.
    fn proceed(&mut self, cx: &mut Context<'_>, mut transfer: Transfer) {
        let Transfer { file, run, next, end, .. } = transfer;
        let partition = run.partition;
        let is_refused = transfer.refusals.count == transfer.senders.len();
        let may_combine =
            transfer.refusals.damage_end.is_some() && cx.env.meta.feature_level >= feature::LOSSES;
        let progress = transfer.written.filter(|_| next > run.first);
        if progress.is_some_and(|(chunk, _)| {
            next == end || is_refused || (chunk.bytes >= FILE_BYTES && !transfer.has_holes)
        }) {
            cx.actions.push(Action::Receive { file, partition, batches: Vec::new(), is_last: true });
        } else if !is_refused {
            let request = Request::FetchRecords {
                node: transfer.senders[0],
                shard: file.shard,
                partition,
                from: next,
                end,
            };
            cx.call(Origin::Repair, request, FETCH_TIMEOUT_MS);
        } else if let Some(&node) =
            transfer.senders.get(transfer.refusals.copies.len()).filter(|_| may_combine)
        {
            cx.call(
                Origin::Repair,
                Request::FetchDamaged { node, shard: file.shard, partition, offset: next },
                FETCH_TIMEOUT_MS,
            );
        } else if !transfer.write_combined(cx) && !transfer.ask_further(cx) && !transfer.write_hole(cx) {
            return transfer.postpone(cx);
        }
        self.transfer = Some(transfer);
    }

    pub fn fetched(&mut self, cx: &mut Context<'_>, result: Result<Answer, Error>) {
        let mut transfer = self.transfer.take().expect("a request belongs to a transfer");
        let shard = transfer.file.shard;
        let Some(own) = transfer.own(cx) else { return transfer.postpone(cx) };
        if transfer.refusals.spare.is_running || transfer.refusals.has_asked_archive {
            if !transfer.write_further(cx, result) {
                self.proceed(cx, transfer);
                return self.start_next(cx);
            }
            self.transfer = Some(transfer);
            return;
        }
        if transfer.refusals.count == transfer.senders.len() {
            transfer.refusals.is_uncertain |=
                result.is_err() && !failpoints::is_enabled(Failpoint::LostAfterOneReplica);
            transfer.refusals.copies.push(if let Ok(Answer::DamagedBatch(copy)) = result {
                copy
            } else {
                None
            });
            self.proceed(cx, transfer);
            return self.start_next(cx);
        }
        let (mut batches, sender) = match result {
            Ok(Answer::Pulled { log_start, .. }) if log_start >= transfer.end => {
                drop_deleted(cx, shard, transfer.run.partition, transfer.end);
                return transfer.postpone(cx);
            }
            Ok(Answer::Pulled { batches, .. }) => (batches, None),
            Ok(Answer::CompactedRecords { batches, marks }) => (batches, Some(marks)),
            Err(Error::Damaged { end, .. }) if end > transfer.next => {
                transfer.refusals.damage_end = transfer.refusals.damage_end.into_iter().chain([end]).min();
                (Vec::new(), None)
            }
            other => {
                let is_untrusted =
                    other == Err(Error::Overloaded) && cx.env.meta.feature_level >= feature::LOSSES;
                transfer.refusals.spare.nodes.extend(is_untrusted.then(|| (transfer.senders[0], 1)));
                transfer.refusals.is_uncertain |= other != Err(Error::ReplicaNotFound)
                    && !failpoints::is_enabled(Failpoint::LostAfterOneReplica);
                (Vec::new(), None)
            }
        };
        if batches.len() > 1 && failpoints::is_enabled(Failpoint::RepairSkipsBatch) {
            batches.remove(0);
        }
        if let Some(chunk) = chunk_of(&batches) {
            let marks = marks_of(own, &chunk, sender.unwrap_or_default());
            match transfer.check(own, &chunk, marks) {
                Ok(()) => {
                    self.last_sender = transfer.senders.front().copied();
                    self.fetched_bytes += if transfer.is_backfill { 0 } else { chunk.bytes };
                    transfer.has_holes |= sender.is_some();
                    transfer.write(cx, batches, chunk, marks);
                    self.transfer = Some(transfer);
                    return;
                }
                // Every second attempt replaces the earlier records too. The others look for a sender that fits.
                Err(Misfit::Ahead)
                    if !transfer.is_prefix
                        && transfer.written.is_none()
                        && transfer.run.failures % 2 == 1 =>
                {
                    return self.start(cx, shard, transfer.run, transfer.senders.front().copied());
                }
                Err(_) => transfer.refusals.has_misfit = true,
            }
        }
        transfer.refusals.count += 1;
        transfer.senders.rotate_left(1);
        self.proceed(cx, transfer);
        self.start_next(cx);
    }

    pub fn received(&mut self, cx: &mut Context<'_>, result: Result<Option<SortedFileMeta>, ReceiveError>) {
        let transfer = self.transfer.take().expect("the file belongs to a transfer");
        match result {
            Ok(None) => self.proceed(cx, transfer),
            Ok(Some(file)) if transfer.install(cx, file).is_some() => {
                self.backfill.resume();
                self.start_next(cx)
            }
            _ => Transfer { refusals: Refusals::default(), ..transfer }.postpone(cx),
        }
    }
}

impl Transfer {
    /// The partition, if its records are still unreadable, or remote.
    fn own<'c>(&self, cx: &'c Context<'_>) -> Option<&'c PartitionState> {
        let replica = cx
            .replicas
            .slots()
            .get(&self.file.shard)
            .filter(|replica| replica.replica == self.file.replica)?;
        let UnreadableRun { partition, first, .. } = self.run;
        let state = replica.slot.partition(partition)?;
        let is_remote = || state.remote_chunks().any(|chunk| (chunk.first..chunk.end).contains(&first));
        (if self.is_backfill { is_remote() } else { replica.unreadable.at(partition, first).is_some() })
            .then_some(state)
    }

    /// Checks that a fetched chunk can be the next one.
    fn check(&self, own: &PartitionState, chunk: &Chunk, marks: CompactionMarks) -> Result<(), Misfit> {
        // If the first chunk begins later, its sender has deleted all records before it.
        let is_prefix = self.is_prefix || chunk.first > self.next;
        let follows = match self.written {
            Some((_, before)) => chunk.first == self.next && before.compacted >= marks.dropped,
            None => chunk.first == self.next || is_prefix,
        };
        // The sender may not have split a batch yet.
        if !follows || chunk.end > self.end || chunk.end <= self.next {
            return Err(Misfit::Behind);
        }
        combined(own, marks, chunk.end, is_prefix).map(drop)
    }

    fn write(
        &mut self,
        cx: &mut Context<'_>,
        batches: Vec<StoredBatch>,
        chunk: Chunk,
        marks: CompactionMarks,
    ) {
        let chunk = Chunk { location: ChunkLocation::File(self.file), ..chunk };
        self.written = Some(
            self.written
                .map_or((chunk, marks), |(before, others)| (before.followed_by(chunk), others.with(marks))),
        );
        if let Some(list) = self.own(cx).and_then(PartitionState::aborted).filter(|_| self.is_backfill) {
            let aborted = list.within(&(chunk.first..chunk.end));
            self.has_aborted |= batches.iter().any(|stored| {
                let is_aborted = |batch: Batch| {
                    aborted
                        .contains(batch.producer().id, stored.base_offset + u64::from(batch.records_count()))
                };
                Batch::parse(stored.batch.clone()).is_ok_and(is_aborted)
            });
        }
        self.is_prefix |= chunk.first > self.next;
        self.next = chunk.end;
        self.refusals = Refusals::default();
        cx.actions.push(Action::Receive {
            file: self.file,
            partition: self.run.partition,
            batches,
            is_last: false,
        });
    }

    /// Writes the next batch, if its damaged copies yield it. Returns whether they did.
    fn write_combined(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(own) = self.own(cx) else { return false };
        let copies = self
            .senders
            .iter()
            .zip(&self.refusals.copies)
            .filter_map(|(node, copy)| Some((*node, copy.as_ref()?)));
        let (local, others): (Vec<_>, Vec<_>) = copies.partition(|(node, _)| *node == cx.env.node);
        // Another replica may have compacted the batch further.
        if local.is_empty() && own.is_compacted() {
            return false;
        }
        let copies: Vec<_> = local.into_iter().chain(others).map(|(_, copy)| copy).collect();
        let batches: Vec<_> = combined_batch(&copies).into_iter().collect();
        let Some(chunk) = chunk_of(&batches) else { return false };
        let marks = marks_of(own, &chunk, own.compaction().marks);
        let fits = self.check(own, &chunk, marks).is_ok();
        if fits {
            self.write(cx, batches, chunk, marks);
        }
        fits
    }

    /// Asks the untrusted replicas, and then the archive. Returns whether a request has begun.
    fn ask_further(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(request) = self.refusals.spare.next_request(self.file.shard) {
            cx.call(Origin::Repair, request, FETCH_TIMEOUT_MS);
            return true;
        }
        !std::mem::replace(&mut self.refusals.has_asked_archive, true)
            && fetch_archived(cx, Origin::Repair, self.file.shard, self.run.partition, self.next..self.end)
    }

    /// Returns whether one of those has sent records that fit.
    fn write_further(&mut self, cx: &mut Context<'_>, result: Result<Answer, Error>) -> bool {
        let (batches, marks) = match result {
            result if self.refusals.spare.is_running => (
                self.refusals.spare.answered(result, self.run.partition, self.next..self.end),
                CompactionMarks::default(),
            ),
            Ok(Answer::CompactedRecords { batches, marks }) => (batches, marks),
            _ => {
                self.refusals.is_uncertain = true;
                return false;
            }
        };
        let Some((own, chunk)) = self.own(cx).zip(chunk_of(&batches)) else { return false };
        let marks = marks_of(own, &chunk, marks);
        let fits = self.check(own, &chunk, marks).is_ok();
        if fits {
            self.has_holes |= chunk.holes > 0;
            self.write(cx, batches, chunk, marks);
        }
        fits
    }

    /// Writes a hole for skipped records that are still lost. Returns whether it did.
    fn write_hole(&mut self, cx: &mut Context<'_>) -> bool {
        let is_due = self.run.is_skipped
            && !self.refusals.is_uncertain
            && self.written.is_none()
            && self.next >= self.run.first;
        let Some(own) = self.own(cx).filter(|_| is_due) else { return false };
        let span = self.refusals.damage_end.unwrap_or(u64::MAX).min(self.run.end) - self.next;
        let batch = Batch::hole(u32::try_from(span).unwrap_or(u32::MAX)).bytes().clone();
        // A merge raises the time to that of the record before.
        let batches = vec![StoredBatch { base_offset: self.next, timestamp_ms: 0, batch }];
        let chunk = chunk_of(&batches).expect("a hole is a batch");
        let marks = CompactionMarks { compacted: u64::MAX, dropped: 0, ..own.compaction().marks };
        self.end = chunk.end;
        self.has_holes = true;
        self.write(cx, batches, chunk, marks);
        true
    }

    /// Fails if the replica has changed so that the records no longer fit.
    fn install(&self, cx: &mut Context<'_>, file: SortedFileMeta) -> Option<()> {
        let (chunk, fetched) = self.written?;
        let own = self.own(cx)?;
        let mut marks = combined(own, fetched, chunk.end, self.is_prefix).ok()?;
        if self.is_backfill && !self.has_aborted {
            marks.cleared = own.cleared_with(&chunk);
        }
        let has_holes = self.has_holes || own.is_compacted() || marks.cleared > 0 && self.is_backfill;
        let offsets = if self.is_prefix { 0 } else { chunk.first }..chunk.end;
        let marks = if has_holes { marks.with_holes() } else { marks };
        cx.replicas.install_repaired(self.run.partition, offsets, (file, chunk), marks);
        if self.is_backfill {
            // A flush in progress stays valid. If each file discarded it, none might end.
            cx.replicas.require_flush(file.id.shard);
            cx.notify(PeerNotice::Repaired { shard: file.id.shard, partition: self.run.partition });
        } else {
            chunks_changed(cx, file.id.shard, self.run.partition);
        }
        Some(())
    }

    /// Ends an attempt without a result.
    fn postpone(self, cx: &mut Context<'_>) {
        cx.actions.extend(self.written.map(|_| Action::RemoveFiles(vec![self.file])));
        // Without a leader, this peer may not know all replicas.
        let has_leader = cx.replicas.shards().role(self.file.shard).is_some_and(|role| role.leader.is_some());
        // The replica was destroyed during the attempt.
        let Some(replica) = cx.replicas.slots().get(&self.file.shard) else { return };
        let run = replica.unreadable.at(self.run.partition, self.run.first).filter(|_| !self.is_backfill);
        // The records were deleted or replaced during the attempt, or they are not unreadable.
        let Some(mut run) = run else { return };
        let Refusals { count, is_uncertain, has_misfit, damage_end, .. } = self.refusals;
        let is_certain = count == self.senders.len() && !is_uncertain && has_leader;
        let has_misfit = has_misfit || self.next < run.first;
        run.failures += u32::from(is_certain || has_misfit);
        if is_certain && run.failures >= if has_misfit { MISFIT_FAILURES } else { LOST_FAILURES } {
            run.is_lost = cx.env.meta.feature_level >= feature::REPAIR;
        }
        // The rest becomes a run of its own, which a sender may have.
        run.end = damage_end.filter(|end| *end > run.first).map_or(run.end, |end| end.min(run.end));
        run.retry_tick =
            cx.env.ticks + if run.is_lost && !run.is_skipped { LOST_RETRY_TICKS } else { RETRY_TICKS };
        cx.replicas.update_unreadable(self.file.shard, run);
    }
}

/// Lets holes replace the lost records of a partition, unless a last attempt finds them.
pub(super) fn skip_lost(cx: &mut Context<'_>, partition: PartitionId) -> Result<(), Error> {
    let slots = cx.replicas.slots().iter();
    let runs = slots.flat_map(|(shard, replica)| replica.unreadable.iter().map(|run| (*shard, *run)));
    for (shard, run) in Vec::from_iter(runs.filter(|(_, run)| run.partition == partition && run.is_lost)) {
        // The topic was deleted.
        let Some(state) = cx.replicas.partition(shard, partition) else { continue };
        // Readers need a record after each hole.
        if (run.first + 1..=run.end).contains(&state.visible_end().0) || run.end == state.next_offset() {
            return Err(Error::Invalid(format!(
                "the newest message of partition {} is lost; publish another one there first",
                partition.1
            )));
        }
        if !run.is_skipped {
            cx.replicas.update_unreadable(shard, UnreadableRun { is_skipped: true, retry_tick: 0, ..run });
        }
    }
    Ok(())
}
