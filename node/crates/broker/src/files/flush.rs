//! Flush: moves records from the log to sorted files, so that log segments can be deleted. Merges sorted files to
//! limit their number and to free the space of deleted records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use hcube_consensus::SnapshotData;
use hcube_core::ids::ShardId;
use hcube_core::tree::CollectTree as _;
use hcube_log::SortedFileId;
use hcube_protocol::damage::DiskPart;
use hcube_protocol::merge::FileUsage;
use hcube_protocol::slot::{Chunk, ChunkLocation};
use hcube_protocol::{Action, Flush, FlushInput, Flushed, ShardState};

use super::erasure::Erasure;
use crate::kernel::context::Context;
use crate::kernel::replicas::SlotReplica;

/// Ticks between two checks for merges.
const MERGE_TICKS: u64 = 10;
/// Ticks before a failed merge is retried: ten minutes. Files may be damaged.
const RETRY_TICKS: u64 = 6_000;
/// The same on a full disk, where each deleted file may make room for the next merge.
const FULL_RETRY_TICKS: u64 = 20;
/// With more files than this, a slot merges them even if the log waits for flushes.
const FILES_MAX: usize = 100;

/// The current flush and pending ones.
#[derive(Debug, Default)]
pub(crate) struct FlushQueue {
    /// Shards whose entries prevent the deletion of old log segments.
    requested: BTreeSet<ShardId>,
    /// Shards whose files will be merged when no other flush is pending.
    merges: BTreeSet<ShardId>,
    /// Slots whose files have changed since the last check, or whose records were deleted.
    changed: BTreeSet<ShardId>,
    /// Files to rewrite because they pin log segments with little live data.
    rewrites: BTreeSet<SortedFileId>,
    /// Slots whose last merge failed, with the tick of the next attempt.
    merge_after: BTreeMap<ShardId, u64>,
    /// The last flushed shard. Shards take turns, because a segment can only be deleted after all of them are
    /// flushed.
    last: ShardId,
    in_progress: Option<InProgress>,
    /// The shard whose files a compaction reads, so that they must not be merged.
    pub compacting: Option<ShardId>,
    pub erasure: Erasure,
    /// Whether the disk is too full for the log, or for a snapshot.
    pub lacks_space: bool,
    /// Files to delete once the log write that drops the last reference is durable. The number of that write is `None`
    /// until it is known.
    pending_deletions: Vec<(Option<u64>, Vec<SortedFileId>)>,
}

#[derive(Debug)]
struct InProgress {
    shard: ShardId,
    index: u64,
    state_id: u64,
    file: SortedFileId,
    merged: BTreeSet<SortedFileId>,
    has_remote_chunks: bool,
}

impl FlushQueue {
    pub fn request(&mut self, shards: Vec<ShardId>) {
        // Another flush of the current shard would only produce a second, small file.
        let in_progress = self.in_progress.as_ref().map(|in_progress| in_progress.shard);
        self.requested.extend(shards.into_iter().filter(|shard| Some(*shard) != in_progress));
    }

    /// Requests a flush, unless the shard has one in progress. Returns whether it did.
    pub fn request_if_idle(&mut self, shard: ShardId) -> bool {
        self.in_progress.as_ref().is_none_or(|in_progress| in_progress.shard != shard)
            && self.requested.insert(shard)
    }

    /// Whether files of this shard are being merged.
    pub fn is_merging(&self, shard: ShardId) -> bool {
        self.in_progress
            .as_ref()
            .is_some_and(|in_progress| in_progress.shard == shard && !in_progress.merged.is_empty())
    }

    /// The next shard, and whether to merge its files.
    fn take_next(&mut self) -> Option<(ShardId, bool)> {
        let next = self.requested.range((Excluded(self.last), Unbounded)).next();
        let Some(next) = next.or_else(|| self.requested.first()).copied() else {
            return self.merges.pop_first().map(|shard| (shard, true));
        };
        self.requested.remove(&next);
        self.last = next;
        Some((next, false))
    }

    /// Returns `false` for a while after a failed merge.
    fn may_merge(&self, shard: ShardId, tick: u64) -> bool {
        self.merge_after.get(&shard).is_none_or(|after| tick >= *after)
    }

    /// Called when records in a slot's files were deleted.
    pub fn records_deleted(&mut self, shard: ShardId) {
        self.changed.insert(shard);
    }

    /// Called when a repair has changed the chunks of a slot.
    pub fn repaired(&mut self, shard: ShardId) {
        self.merge_after.remove(&shard);
        self.changed.insert(shard);
    }

    /// Deletes files as soon as the log base that drops the references is durable.
    pub fn delete_when_durable(&mut self, files: Vec<SortedFileId>) {
        if !files.is_empty() {
            self.pending_deletions.push((None, files));
        }
    }

    /// Assigns the number of the next log write to the files added since the last one.
    pub fn assign_write(&mut self, write: u64) {
        for (number, _) in self.pending_deletions.iter_mut().filter(|(number, _)| number.is_none()) {
            *number = Some(write);
        }
    }

    /// Starts the next flush, unless one is in progress.
    pub fn start_next_flush(&mut self, cx: &mut Context<'_>) {
        while self.in_progress.is_none() {
            if self.requested.is_empty()
                && let Some(file) =
                    self.erasure.next_file(cx.env.now.mono_ms, cx.env.config.erasure_interval_ms, |shard| {
                        self.compacting == Some(shard)
                    })
            {
                self.rewrite_alone(cx, file);
                continue;
            }
            // No flush is requested.
            let Some((shard, merges)) = self.take_next() else { return };
            if shard == ShardId::META {
                self.flush_metadata(cx);
            } else {
                self.flush_slot(cx, shard, merges);
            }
        }
    }

    /// Copies the live records of a file. With newer ones from the log, the copy would grow and be due again in each round of erasure.
    fn rewrite_alone(&mut self, cx: &mut Context<'_>, file: SortedFileId) {
        if cx.replicas.slots().get(&file.shard).is_none_or(|replica| !replica.files.contains_key(&file)) {
            return;
        }
        let merged = BTreeSet::from([file]);
        let inputs = flush_inputs(cx, file.shard, 0, &merged);
        self.start_flush(cx, file.shard, 0, ShardState::Omitted, inputs, merged);
    }

    fn flush_metadata(&mut self, cx: &mut Context<'_>) {
        let indexes = cx.replicas.shards().indexes(ShardId::META).expect("each peer has the metadata");
        if indexes.applied > indexes.base {
            let state = ShardState::Metadata(Arc::clone(&cx.env.meta));
            self.start_flush(cx, ShardId::META, indexes.applied, state, Vec::new(), BTreeSet::new());
        }
    }

    fn flush_slot(&mut self, cx: &mut Context<'_>, shard: ShardId, merges: bool) {
        // The replica was destroyed since the request.
        let Some(indexes) = cx.replicas.shards().indexes(shard) else { return };
        if cx.replicas.slots()[&shard].unreadable.has_part(DiskPart::Log) {
            return;
        }
        let merges = cx.replicas.begin_flush(shard) || merges;
        let merged = if merges || cx.replicas.slots()[&shard].files.len() > FILES_MAX {
            self.files_to_merge(cx, shard)
        } else {
            BTreeSet::new()
        };
        if indexes.applied == indexes.base && !merges {
            return;
        }
        let inputs = flush_inputs(cx, shard, u64::MAX, &merged);
        let replica = &cx.replicas.slots()[&shard];
        let state = ShardState::Slot(Box::new(replica.slot.clone()));
        self.start_flush(cx, shard, indexes.applied, state, inputs, merged);
    }

    fn start_flush(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        index: u64,
        state: ShardState,
        inputs: Vec<FlushInput>,
        merged: BTreeSet<SortedFileId>,
    ) {
        let (replica, state_id) = cx
            .replicas
            .slots()
            .get(&shard)
            .map_or((Default::default(), cx.replicas.metadata_state_id()), |replica| {
                (replica.replica, replica.state_id)
            });
        let file = SortedFileId { shard, replica, generation: cx.rng.next_u64() };
        let has_remote_chunks = matches!(&state, ShardState::Slot(slot) if slot.has_remote_chunks());
        self.in_progress =
            Some(InProgress { shard, index, state_id, file, merged: merged.clone(), has_remote_chunks });
        let flush = Flush { shard, index, state, file, inputs, merged };
        cx.actions.push(Action::Flush(flush));
    }

    /// The files of a slot to merge now.
    fn files_to_merge(&mut self, cx: &Context<'_>, shard: ShardId) -> BTreeSet<SortedFileId> {
        if !self.may_merge(shard, cx.env.ticks) || self.compacting == Some(shard) {
            return BTreeSet::new();
        }
        let replica = &cx.replicas.slots()[&shard];
        self.rewrites.retain(|file| file.shard != shard || replica.files.contains_key(file));
        let files = readable_files(replica);
        let rewrites = files.iter().filter(|usage| self.rewrites.contains(&usage.file.id));
        if self.lacks_space {
            // The least that frees anything. Files without live data go with each flush.
            let wasteful = files.iter().filter(|usage| usage.is_wasteful()).chain(rewrites);
            let smallest = wasteful.filter(|usage| usage.live_bytes > 0).min_by_key(|usage| usage.live_bytes);
            return smallest.map(|usage| usage.file.id).into_iter().collect_tree();
        }
        let mut chosen = cx.env.config.merge.select_files(&files);
        chosen.extend(rewrites.map(|usage| usage.file.id));
        chosen
    }

    /// Handles the result of a flush.
    pub fn flushed(&mut self, cx: &mut Context<'_>, shard: ShardId, result: Result<Flushed, String>) {
        let done =
            self.in_progress.take().filter(|done| done.shard == shard).expect("one flush runs at a time");
        let is_current = (shard == ShardId::META && cx.replicas.metadata_state_id() == done.state_id)
            || cx.replicas.slots().get(&shard).is_some_and(|replica| replica.state_id == done.state_id);
        match result {
            Ok(flushed) if is_current && flushed.state.len() <= cx.env.config.base_bytes_max => {
                self.install_flush(cx, &done, flushed);
            }
            // A snapshot has replaced the state, or the state is too large for the log. Keep the entries in the log.
            Ok(Flushed { file, .. }) => {
                cx.actions.extend(file.map(|file| Action::RemoveFiles(vec![file.id])));
            }
            // The next disk event requests the flush again.
            Err(_) => {
                if !done.merged.is_empty() {
                    self.merge_after.insert(shard, cx.env.ticks + RETRY_TICKS);
                }
                cx.actions.push(Action::RemoveFiles(vec![done.file]));
            }
        }
        self.start_next_flush(cx);
    }

    /// Makes the flushed state the base of the shard's log.
    fn install_flush(&mut self, cx: &mut Context<'_>, done: &InProgress, flushed: Flushed) {
        let InProgress { shard, index, merged, .. } = done;
        let Flushed { file, state, files: base_files } = flushed;
        let mut files = Vec::new();
        if *shard != ShardId::META {
            cx.replicas.move_records(*shard, *index, merged, file);
            if state.is_empty() {
                // See `ShardState::Omitted`.
                cx.replicas.require_flush(*shard);
                return self.request(vec![*shard]);
            }
            if !done.has_remote_chunks {
                cx.replicas.note_local_base(*shard);
            }
            self.delete_when_durable(cx.replicas.release_files(*shard, state.len(), &base_files));
            files.extend(
                cx.replicas.slots()[shard].files.values().filter(|file| base_files.contains(&file.id)),
            );
            self.changed.insert(*shard);
        }
        cx.replicas.set_base(*shard, *index, SnapshotData { state, files });
    }

    /// Deletes the files whose last reference was dropped by a durable write.
    pub fn written(&mut self, cx: &mut Context<'_>, number: u64) {
        let pending_deletions = &mut self.pending_deletions;
        let due = pending_deletions.extract_if(.., |(write, _)| write.is_some_and(|write| write <= number));
        let files: Vec<_> = due.flat_map(|(_, files)| files).collect();
        if !files.is_empty() {
            cx.actions.push(Action::RemoveFiles(files));
        }
    }

    /// Schedules merges for slots whose files have changed.
    pub fn schedule_merges(&mut self, cx: &mut Context<'_>) {
        if !cx.env.ticks.is_multiple_of(MERGE_TICKS) {
            return;
        }
        if self.lacks_space {
            self.changed.extend(cx.replicas.slots().keys());
            self.merge_after
                .values_mut()
                .for_each(|tick| *tick = (*tick).min(cx.env.ticks + FULL_RETRY_TICKS));
        }
        for shard in std::mem::take(&mut self.changed) {
            if !cx.replicas.slots().contains_key(&shard) {
                // The replica was destroyed since the change.
                continue;
            }
            let files = cx.replicas.measure_files(shard);
            let replica = &cx.replicas.slots()[&shard];
            // Files without live data are deleted with the next base. Write it now if that frees more space than it
            // takes.
            let unused: u64 =
                files.iter().filter(|file| file.live_bytes == 0).map(FileUsage::dead_bytes).sum();
            let frees_much = unused > replica.state_bytes as u64 || (unused > 0 && self.lacks_space);
            if frees_much || replica.has_new_chunks || !self.files_to_merge(cx, shard).is_empty() {
                self.merges.insert(shard);
            }
        }
    }

    /// Schedules a file to be rewritten, because it pins a log segment with little live data.
    pub fn rewrite_file(&mut self, cx: &mut Context<'_>, file: SortedFileId) {
        self.rewrites.insert(file);
        self.merges.insert(file.shard);
        self.start_next_flush(cx);
    }
}

/// The files that a merge can read.
fn readable_files(replica: &SlotReplica) -> Vec<FileUsage> {
    let mut files = replica.file_usage();
    files.retain(|usage| !replica.unreadable.has_part(DiskPart::File(usage.file.id)));
    files
}

/// The records in the shard's log up to an index and in these files, by partition and offset.
fn flush_inputs(
    cx: &Context<'_>,
    shard: ShardId,
    index: u64,
    merged: &BTreeSet<SortedFileId>,
) -> Vec<FlushInput> {
    let replica = &cx.replicas.slots()[&shard];
    let moves = |chunk: &&Chunk| match chunk.location {
        ChunkLocation::Log(at) => at <= index,
        ChunkLocation::File(id) => merged.contains(&id),
        ChunkLocation::Remote => false,
    };
    let mut inputs = Vec::new();
    for (partition, state) in replica.slot.partitions() {
        for chunk in state.chunks().filter(moves) {
            // Prefer the position on disk to a cached copy, because the new file may refer to it.
            let source = cx.replicas.log_source(shard, chunk).or_else(|| cx.replicas.source(shard, chunk));
            let source = source.expect("a replica has all records of its state");
            inputs.push(FlushInput { partition, first: chunk.first, bytes: chunk.bytes, source });
        }
    }
    inputs
}
