//! Installation of snapshots. A snapshot has the state of a slot but not its records. So a replica first fetches the
//! missing records, and installs the snapshot when all of them are durable.
//!
//! Committed records are identical on all replicas, so local and already fetched records are never fetched again, even
//! if another leader offers another snapshot. The exception is a compacted partition whose sender has dropped a tombstone
//! for which this replica may still have a value, or has forgotten an aborted transaction whose records it may still have. It is
//! fetched from its start.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_consensus::{Envelope, SnapshotData};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::record::{Batch, greatest_timestamp_ms, messages_count};
use hcube_log::{SortedFileId, SortedFileMeta};

use super::Peer;
use super::calls::{Call, CallId, CallState, Origin};
use super::replica::SlotReplica;
use crate::command::PartitionId;
use crate::request::{Answer, Error, Request, StoredBatch};
use crate::slot::{Chunk, ChunkLocation, CompactionMarks, PartitionState, SlotStateMachine};
use crate::{Action, BatchSource, ReadPlan, ReadToken, ReceiveError};

/// Bytes of records that catching up may fetch per tick. Limits its share of network and disk.
pub(super) const STAGING_BYTES_PER_TICK: u64 = 8 << 20;
/// Timeout of a request for records, in milliseconds.
const FETCH_TIMEOUT_MS: u64 = 3_000;
/// Ticks before a retry after a failure.
const RETRY_TICKS: u64 = 5;
/// Ticks before a retry if the disk is full.
const FULL_DISK_TICKS: u64 = 50;
/// Size at which a file of received records is completed. A failure loses at most one incomplete file.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Records to fetch, from the offset `from` to `end` (exclusive).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MissingRecords {
    partition: PartitionId,
    from: u64,
    end: u64,
}

/// A snapshot that waits for missing records.
#[derive(Debug)]
pub(super) struct Staging {
    from: NodeId,
    index: u64,
    envelope: Envelope,
    /// The state of the snapshot.
    state: SlotStateMachine,
    /// Ordered by partition.
    missing: VecDeque<MissingRecords>,
    /// Complete files of received records.
    files: Vec<SortedFileMeta>,
    /// The records in these files, by partition.
    received: BTreeMap<PartitionId, Vec<Chunk>>,
    copies: Copies,
    /// The incomplete file.
    writing: Option<IncompleteFile>,
    step: Step,
    /// Whether the disk had no space for the records.
    pub is_full: bool,
}

/// What is known about the compaction of the received records.
#[derive(Debug, Default)]
struct Copies {
    /// The marks of the received records of each partition.
    marks: BTreeMap<PartitionId, CompactionMarks>,
    /// Partitions with records that came from a compacted replica.
    compacted: BTreeSet<PartitionId>,
    /// Partitions whose local records are not used.
    replaced: BTreeSet<PartitionId>,
}

/// When to continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// After the response of the sender or the disk.
    Busy,
    /// At this tick.
    Tick(u64),
}

/// A file of received records that is being written.
#[derive(Debug)]
struct IncompleteFile {
    file: SortedFileId,
    bytes: u64,
    chunks: Vec<(PartitionId, Chunk)>,
    /// The end of its last records, also if they are no longer wanted.
    last: (PartitionId, u64),
}

impl Copies {
    /// The local state of a partition, if its records are used for a snapshot that begins at this offset.
    fn own<'s>(
        &self,
        own: &'s SlotStateMachine,
        id: PartitionId,
        log_start: u64,
    ) -> Option<&'s PartitionState> {
        own.partition(id).filter(|own| own.next_offset() > log_start && !self.replaced.contains(&id))
    }

    /// The marks of the local and the received records together. `None` if there are no records.
    fn marks(&self, own: Option<&PartitionState>, id: PartitionId) -> Option<CompactionMarks> {
        let own = own
            .map(|own| own.compaction().marks)
            .filter(|_| !failpoints::is_enabled(Failpoint::SendersMarksTaken));
        own.into_iter().chain(self.marks.get(&id).copied()).reduce(CompactionMarks::with)
    }
}

impl Staging {
    /// Decides whether the records from an offset on fit those before them, given the marks of their sender. If not, the partition is
    /// fetched again.
    fn accepts(
        &mut self,
        own: &SlotStateMachine,
        id: PartitionId,
        from: u64,
        sender: Option<CompactionMarks>,
    ) -> bool {
        let piece = sender.unwrap_or_default().of_part(from);
        let log_start = self.state.partition(id).map_or(0, PartitionState::log_start);
        let before = self.copies.marks(self.copies.own(own, id, log_start), id);
        let may_miss_tombstone = before.is_some_and(|before| before.compacted < piece.dropped);
        // An earlier sender has split the first batch, and this one has not.
        let overlaps = self.received_chunks().any(|(of, chunk)| of == id && chunk.end > from);
        if overlaps || (may_miss_tombstone && !failpoints::is_enabled(Failpoint::OwnRecordsKept)) {
            self.discard(id);
            self.find_missing(own);
            return false;
        }
        if piece.dropped > 0 && self.copies.own(own, id, log_start).is_none() {
            // The log may still add records to the local replica.
            self.copies.replaced.insert(id);
        }
        self.copies.marks.entry(id).and_modify(|marks| *marks = marks.with(piece)).or_insert(piece);
        self.copies.compacted.extend(sender.map(|_| id));
        true
    }

    fn received_chunks(&self) -> impl Iterator<Item = (PartitionId, Chunk)> {
        let complete = self.received.iter().flat_map(|(id, chunks)| chunks.iter().map(|chunk| (*id, *chunk)));
        complete.chain(self.writing.iter().flat_map(|writing| writing.chunks.iter().copied()))
    }

    /// Uses neither the local nor the received records of a partition.
    fn discard(&mut self, id: PartitionId) {
        self.copies.marks.remove(&id);
        self.copies.replaced.insert(id);
        self.received.remove(&id);
        self.writing.iter_mut().for_each(|writing| writing.chunks.retain(|(partition, _)| *partition != id));
    }

    /// Whether the snapshot lists all aborted transactions in records that are cleared below this offset.
    fn lists_aborted(&self, id: PartitionId, cleared: u64) -> bool {
        let Some(state) = self.state.partition(id) else { return true };
        state.aborted().is_none_or(|aborted| aborted.forgotten() <= cleared.max(state.log_start()))
            || failpoints::is_enabled(Failpoint::UnclearedRecordsKept)
    }

    /// Determines the records that are neither in the local replica nor received.
    fn find_missing(&mut self, own: &SlotStateMachine) {
        let unfit = self.state.partitions().filter(|(id, state)| {
            let marks = self.copies.marks(self.copies.own(own, *id, state.log_start()), *id);
            !self.lists_aborted(*id, marks.unwrap_or_default().cleared)
        });
        for id in unfit.map(|(id, _)| id).collect::<Vec<_>>() {
            self.discard(id);
        }
        let mut received: BTreeMap<PartitionId, u64> = BTreeMap::new();
        for (id, chunk) in self.received_chunks() {
            let end = received.entry(id).or_default();
            *end = chunk.end.max(*end);
        }
        let missing = |(id, partition): (PartitionId, &PartitionState)| {
            let local =
                self.copies.own(own, id, partition.log_start()).map_or(0, PartitionState::next_offset);
            let received = received.get(&id).copied().unwrap_or_default();
            let from = partition.log_start().max(local).max(received);
            (from < partition.next_offset()).then_some(MissingRecords {
                partition: id,
                from,
                end: partition.next_offset(),
            })
        };
        self.missing = self.state.partitions().filter_map(missing).collect();
    }

    /// Whether to complete the current file: all records are received, the file is full, or the next records would
    /// break its order.
    fn is_file_complete(&self) -> bool {
        self.writing.as_ref().is_some_and(|writing| {
            let last = Some(writing.last);
            let next = self.missing.front().map(|missing| (missing.partition, missing.from));
            next.is_none() || next < last || writing.bytes >= FILE_BYTES_MAX
        })
    }

    /// The snapshot's state with the local locations of its records, and the files.
    fn install(
        &mut self,
        own: &SlotStateMachine,
        own_files: &BTreeMap<SortedFileId, SortedFileMeta>,
    ) -> SnapshotData {
        let received = std::mem::take(&mut self.received);
        self.state.set_chunks(|id, partition| {
            let own = self.copies.own(own, id, partition.log_start());
            let end = own.map_or(0, PartitionState::next_offset);
            let local = own.into_iter().flat_map(PartitionState::chunks).copied();
            let fetched = received.get(&id).into_iter().flatten().filter(|chunk| chunk.end > end);
            let fetched = fetched.map(|chunk| chunk.part(chunk.first.max(end), chunk.end));
            // Records may have been fetched for a newer snapshot than this one. Cut off the excess.
            let state = partition.log_start()..partition.next_offset();
            let within = |chunk: &Chunk| chunk.end > state.start && chunk.first < state.end;
            // The slot's time may have been corrected after the records were stored, here or at the sender, and the correction
            // undone. With the timestamp of the sender's chunk, they are deleted as late as there, and never too early.
            let cut = |chunk: Chunk| {
                let end = chunk.end.min(state.end);
                let timestamp_ms = partition.chunk_timestamp_ms(end - 1).unwrap_or(chunk.timestamp_ms);
                Chunk { timestamp_ms, ..chunk.part(chunk.first, end) }
            };
            let chunks: Vec<Chunk> = local.chain(fetched).filter(within).map(cut).collect();
            assert!(
                chunks.is_sorted_by(|one, next| one.end <= next.first),
                "overlapping records in a snapshot"
            );
            let is_compacted =
                self.copies.compacted.contains(&id) || own.is_some_and(PartitionState::is_compacted);
            let marks = self.copies.marks(own, id).filter(|_| is_compacted);
            (chunks, marks.unwrap_or_default().below(state.end))
        });
        let used = self.state.files();
        let files = own_files.values().chain(&self.files).filter(|file| used.contains(&file.id)).copied();
        SnapshotData { state: self.state.encode(), files: files.collect() }
    }

    /// All files that were written for the snapshot.
    fn into_files(self) -> Vec<SortedFileId> {
        let complete = self.files.into_iter().map(|file| file.id);
        complete.chain(self.writing.map(|writing| writing.file)).collect()
    }
}

impl Peer {
    /// Handles a snapshot from a leader.
    pub(super) fn snapshot_offered(&mut self, from: NodeId, envelope: Envelope) {
        let shard = envelope.shard;
        let Some((index, data)) = envelope.snapshot() else { return };
        if !self.shards.is_for_local_replica(&envelope) {
            return;
        }
        let Ok(data) = SnapshotData::decode(data.clone()) else { return };
        if shard == ShardId::META {
            if hcube_core::meta::Meta::decode(data.state).is_ok() {
                self.shards.step(from, envelope);
            }
            return;
        }
        if self.shards.indexes(shard).is_some_and(|indexes| index <= indexes.commit) {
            // The snapshot is stale. The Raft state machine responds without installing it.
            return self.shards.step(from, envelope);
        }
        if self.staging.get(&shard).is_some_and(|staging| (staging.from, staging.index) == (from, index)) {
            return;
        }
        let (Ok(state), Some(replica)) = (SlotStateMachine::decode(&data.state), self.slots.get(&shard))
        else {
            return;
        };
        let before = self.staging.remove(&shard);
        let is_full = before.as_ref().is_some_and(|before| before.is_full);
        let step = before.as_ref().map_or(Step::Tick(0), |before| before.step);
        let (files, received, copies, writing) = before
            .map(|before| (before.files, before.received, before.copies, before.writing))
            .unwrap_or_default();
        let missing = VecDeque::new();
        let mut staging = Staging {
            from,
            index,
            envelope,
            state,
            missing,
            files,
            received,
            copies,
            writing,
            step,
            is_full,
        };
        staging.find_missing(&replica.slot);
        self.staging.insert(shard, staging);
        self.advance_staging(shard);
    }

    /// Takes the next step of the installation, unless one is in progress.
    fn advance_staging(&mut self, shard: ShardId) {
        let (Some(staging), Some(replica)) = (self.staging.get_mut(&shard), self.slots.get(&shard)) else {
            return;
        };
        if !matches!(staging.step, Step::Tick(tick) if tick <= self.ticks) {
            return;
        }
        if self.shards.indexes(shard).is_some_and(|indexes| staging.index <= indexes.commit) {
            // The replica has caught up from the log, so the snapshot is no longer needed.
            return self.cancel_staging(shard);
        }
        if staging.is_file_complete() {
            let Some(IncompleteFile { file, last: (partition, _), .. }) = staging.writing else { return };
            staging.step = Step::Busy;
            return self.actions.push(Action::Receive {
                file,
                partition,
                batches: Vec::new(),
                is_last: true,
            });
        }
        let missing =
            staging.missing.front().filter(|_| !failpoints::is_enabled(Failpoint::SnapshotBeforeRecords));
        let Some(missing) = missing.copied() else {
            if replica.slot.has_records_in_log() {
                // The snapshot replaces the log, so records in the log are moved to a sorted file first.
                staging.step = Step::Tick(self.ticks + 1);
                self.flushes.request(vec![shard]);
                return self.start_next_flush();
            }
            return self.install_snapshot(shard);
        };
        // The budget of this tick is used up.
        if self.staging_budget_bytes == 0 {
            staging.step = Step::Tick(self.ticks + 1);
            return;
        }
        staging.step = Step::Busy;
        self.staging_budget_bytes = self.staging_budget_bytes.saturating_sub(self.config.fetch_bytes.into());
        let MissingRecords { partition, from, end } = missing;
        let request = Request::FetchRecords { node: staging.from, shard, partition, from, end };
        let deadline_ms = self.now.mono_ms + FETCH_TIMEOUT_MS;
        let call = Call::new(Origin::Snapshot(shard), request, deadline_ms, vec![self.vertex]);
        self.start_call(call);
    }

    /// Handles the result of a request for records.
    pub(super) fn records_fetched(
        &mut self,
        shard: ShardId,
        request: &Request,
        result: Result<Answer, Error>,
    ) {
        let Some(staging) = self.staging.get_mut(&shard) else { return };
        staging.step = Step::Tick(self.ticks);
        let Some(missing) = staging.missing.front().copied() else { return self.advance_staging(shard) };
        let matches_next = |request: &Request| {
            matches!(request, Request::FetchRecords { partition, from, .. }
                if (*partition, *from) == (missing.partition, missing.from))
        };
        let (batches, marks) = match result {
            // The response belongs to an earlier snapshot.
            _ if !matches_next(request) => return self.advance_staging(shard),
            Ok(Answer::Pulled { batches, .. }) => (batches, None),
            Ok(Answer::CompactedRecords { batches, marks }) => (batches, Some(marks)),
            _ => {
                staging.step = Step::Tick(self.ticks + RETRY_TICKS);
                return;
            }
        };
        let partition = missing.partition;
        let Some(chunk) = chunk_of(&batches) else {
            // Retention or the deletion of the topic removed these records. The log after the snapshot has that change.
            staging.missing.pop_front();
            return self.advance_staging(shard);
        };
        if !staging.lists_aborted(partition, marks.unwrap_or_default().of_part(chunk.first).cleared) {
            // The sender has lost its last compaction in a crash, and repeats it.
            staging.step = Step::Tick(self.ticks + RETRY_TICKS);
            return;
        }
        let Some(SlotReplica { replica, slot: own, .. }) = self.slots.get(&shard) else { return };
        if !staging.accepts(own, partition, chunk.first, marks) {
            return self.advance_staging(shard);
        }
        staging.missing[0].from = chunk.end;
        if chunk.end >= missing.end {
            staging.missing.pop_front();
        }
        let replica = *replica;
        let writing = staging.writing.get_or_insert_with(|| IncompleteFile {
            file: SortedFileId { shard, replica, generation: self.rng.next_u64() },
            bytes: 0,
            chunks: Vec::new(),
            last: (partition, 0),
        });
        writing.last = (partition, chunk.end);
        writing.bytes += chunk.bytes;
        let location = ChunkLocation::File(writing.file);
        match writing.chunks.last_mut() {
            Some((last, before)) if *last == partition && before.end == chunk.first => {
                *before = before.followed_by(Chunk { location, ..chunk });
            }
            _ => writing.chunks.push((partition, Chunk { location, ..chunk })),
        }
        staging.step = Step::Busy;
        self.actions.push(Action::Receive { file: writing.file, partition, batches, is_last: false });
    }

    /// Handles the result of writing received records.
    pub(super) fn received(
        &mut self,
        file: SortedFileId,
        result: Result<Option<SortedFileMeta>, ReceiveError>,
    ) {
        let (shard, ticks) = (file.shard, self.ticks);
        let is_written =
            |staging: &&mut Staging| staging.writing.as_ref().is_some_and(|writing| writing.file == file);
        let Some(staging) = self.staging.get_mut(&shard).filter(is_written) else {
            // The installation was cancelled.
            return self.actions.push(Action::RemoveFiles(vec![file]));
        };
        staging.step = Step::Tick(ticks);
        match result {
            Ok(None) => {}
            Ok(Some(meta)) => {
                staging.is_full = false;
                staging.files.push(meta);
                for (partition, chunk) in
                    staging.writing.take().into_iter().flat_map(|writing| writing.chunks)
                {
                    staging.received.entry(partition).or_default().push(chunk);
                }
            }
            Err(error) => {
                // The incomplete file was deleted, so its records are missing again.
                staging.writing = None;
                staging.is_full = error == ReceiveError::Full;
                staging.step =
                    Step::Tick(ticks + if staging.is_full { FULL_DISK_TICKS } else { RETRY_TICKS });
                if let Some(replica) = self.slots.get(&shard) {
                    staging.find_missing(&replica.slot);
                }
            }
        }
        self.advance_staging(shard);
    }

    /// Passes the snapshot to the Raft state machine, because all its records are available.
    fn install_snapshot(&mut self, shard: ShardId) {
        let (Some(mut staging), Some(replica)) = (self.staging.remove(&shard), self.slots.get(&shard)) else {
            return;
        };
        let data = staging.install(&replica.slot, &replica.files);
        let state_id = replica.state_id;
        let envelope = staging.envelope.clone().with_snapshot_data(data.encode());
        self.shards.step(staging.from, envelope);
        self.process_shards();
        let mut unused = staging.into_files();
        // The snapshot may have been rejected, for example because another leader has a newer one.
        if self.slots.get(&shard).is_none_or(|replica| replica.state_id != state_id) {
            unused.retain(|id| data.files.iter().all(|file| file.id != *id));
        }
        self.actions.push(Action::RemoveFiles(unused));
    }

    /// Cancels the installation of a snapshot and deletes the files written for it.
    pub(super) fn cancel_staging(&mut self, shard: ShardId) {
        if let Some(call) = self.calls.by_origin(Origin::Snapshot(shard)) {
            self.calls.remove(call);
        }
        let files = self.staging.remove(&shard).map(Staging::into_files).unwrap_or_default();
        if !files.is_empty() {
            self.actions.push(Action::RemoveFiles(files));
        }
    }

    pub(super) fn retry_staging(&mut self) {
        let shards: Vec<ShardId> = self.staging.keys().copied().collect();
        for shard in shards {
            self.advance_staging(shard);
        }
    }

    /// Serves records to another replica that catches up.
    pub(super) fn fetch_records(&mut self, id: CallId, shard: ShardId) {
        let Some(call) = self.calls.get(id) else { return };
        let Request::FetchRecords { node, partition, from, end, .. } = call.request else { return };
        let requester =
            call.path.first().and_then(|vertex| self.meta.member_at(*vertex)).map(|member| member.node);
        // A request for a node that has left the cluster ends at another one, which may lack the records.
        if node != self.node || !self.can_read(shard) {
            return self.finish(id, Err(Error::ReplicaNotFound));
        }
        let placement = self.meta.placement_of(shard);
        if let Some(replica) = requester.and_then(|node| placement?.replica_on(node)) {
            self.shards.snapshot_progress(shard, replica);
        }
        let state = self.slots.get(&shard).and_then(|replica| replica.slot.partition(partition));
        if state.is_none() && self.meta.topic_by_id(partition.0).is_some() {
            // This replica is newer than the one that sent the snapshot.
            return self.finish(id, Err(Error::ReplicaNotFound));
        }
        // Skip records that retention has deleted, or all of them if the topic is deleted.
        let from = state.map_or(end, |state| state.log_start().max(from));
        if from >= end {
            return self.finish(id, Ok(pulled(from, Vec::new())));
        }
        let max_bytes = self.config.fetch_bytes.into();
        let marks = state.filter(|state| state.is_compacted()).map(|state| {
            let marks = state.compaction().marks;
            Box::new(CompactionMarks { cleared: marks.cleared.max(state.log_start()), ..marks })
        });
        let Some(mut sources) = self.sources(shard, partition, from..end, max_bytes, end - from) else {
            return self.finish(id, Err(Error::Read("the location of the records is unknown".to_owned())));
        };
        for source in &mut sources {
            if let BatchSource::File { end: file_end, .. } = source {
                // A hole may reach further.
                *file_end = end.min(*file_end);
            }
        }
        self.calls.get_mut(id).into_iter().for_each(|call| call.marks.clone_from(&marks));
        self.slots.entry(shard).and_modify(|replica| replica.records_sent_tick = Some(self.ticks));
        self.calls.set_state(id, CallState::Disk);
        // A replica stores complete batches.
        let (log_start, timestamp_ms, max_records) = (0, 0, end - from);
        let plan = ReadPlan {
            partition,
            from,
            log_start,
            timestamp_ms,
            max_bytes,
            max_records,
            keeps_holes: true,
            filter: crate::ReadFilter::default(),
            sources,
        };
        self.actions.push(Action::Read { token: ReadToken(id), plan });
    }
}

/// The response to [`Request::FetchRecords`], which needs no offsets.
pub(super) fn pulled(from: u64, batches: Vec<StoredBatch>) -> Answer {
    Answer::Pulled { from, batches, high_watermark: 0, log_start: 0, ends: None }
}

/// The chunk with these batches, without its final location. `None` without batches.
fn chunk_of(batches: &[StoredBatch]) -> Option<Chunk> {
    let (first, last) = (batches.first()?, batches.last()?);
    let records = Batch::parse(last.batch.clone()).ok()?.records_count();
    let mut greatest_ms =
        batches.iter().map(|stored| greatest_timestamp_ms(&stored.batch, stored.timestamp_ms));
    let end = last.base_offset + u64::from(records);
    let messages: u64 = batches.iter().map(|stored| u64::from(messages_count(&stored.batch))).sum();
    Some(Chunk {
        first: first.base_offset,
        end,
        holes: (end - first.base_offset).saturating_sub(messages),
        timestamp_ms: last.timestamp_ms,
        greatest_ms: greatest_ms.try_fold(i64::MIN, |all, one| Some(all.max(one?))),
        bytes: batches.iter().map(|stored| stored.batch.len() as u64).sum(),
        location: ChunkLocation::Log(0),
    })
}

#[cfg(test)]
mod tests;
