//! Installation of snapshots. A snapshot has the state of a slot but not its records. So a replica first fetches the
//! missing records, and installs the snapshot when all of them are durable.
//!
//! Committed records are identical on all replicas, so local and already fetched records are never fetched again, even
//! if another leader offers another snapshot. The exception is a compacted partition whose sender has dropped a tombstone
//! for which this replica may still have a value, or has forgotten an aborted transaction whose records it may still have. It is
//! fetched from its start.
//!
//! With tiering, the records that the archive has are not fetched. They become remote chunks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_consensus::{Envelope, SnapshotData};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::NodeId;
use hcube_log::{SortedFileId, SortedFileMeta};
use hcube_protocol::PartitionId;
use hcube_protocol::slot::{Chunk, ChunkLocation, CompactionMarks, PartitionState, SlotStateMachine};

/// Size at which a file of received records is completed. A failure loses at most one incomplete file.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Records to fetch, from the offset `from` to `end` (exclusive).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MissingRecords {
    pub partition: PartitionId,
    pub from: u64,
    pub end: u64,
}

/// A snapshot that waits for missing records.
#[derive(Debug)]
pub(crate) struct Staging {
    pub from: NodeId,
    pub index: u64,
    pub envelope: Envelope,
    /// The state of the snapshot.
    pub state: SlotStateMachine,
    /// Ordered by partition.
    pub missing: VecDeque<MissingRecords>,
    /// Complete files of received records.
    pub files: Vec<SortedFileMeta>,
    /// The records in these files, by partition.
    pub received: BTreeMap<PartitionId, Vec<Chunk>>,
    pub copies: Copies,
    pub remote: RemoteRecords,
    /// The incomplete file.
    pub writing: Option<IncompleteFile>,
    pub step: StagingStep,
    /// The start of the last request for records.
    pub requested: Option<(PartitionId, u64)>,
    /// Whether the disk had no space for the records.
    pub is_full: bool,
}

/// What is known about the compaction of the received records.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// The marks of the received records of each partition.
    marks: BTreeMap<PartitionId, CompactionMarks>,
    /// Partitions with records that came from a compacted replica.
    compacted: BTreeSet<PartitionId>,
    /// Partitions whose local records are not used.
    replaced: BTreeSet<PartitionId>,
    /// The chunks that stay in the archive, in order.
    remote: BTreeMap<PartitionId, Vec<Chunk>>,
}

/// Which missing records need not be fetched.
#[derive(Debug, Default)]
pub(crate) struct RemoteRecords {
    /// Only in these partitions.
    pub partitions: BTreeSet<PartitionId>,
    /// Whether all below the tiered end. Otherwise only those that are remote at the sender.
    pub has_all_tiered: bool,
}

impl RemoteRecords {
    /// The chunks of a snapshot from an offset on that stay in the archive.
    fn chunks(&self, id: PartitionId, state: &PartitionState, from: u64) -> Vec<Chunk> {
        let tiered_end = if self.has_all_tiered { state.tiered_end() } else { 0 };
        let chunks = state.chunks_from(from).take_while(|_| self.partitions.contains(&id));
        // A part of a chunk with holes would have an estimate for its count.
        let end = |chunk: &Chunk| match chunk.location {
            ChunkLocation::Remote => chunk.end,
            _ if chunk.holes > 0 && chunk.end > tiered_end => 0,
            _ => tiered_end,
        };
        chunks.filter_map(|chunk| chunk.remote_part(&(from..end(chunk)))).collect()
    }
}

/// When to continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StagingStep {
    /// After the response of the sender or the disk.
    Busy,
    /// At this tick.
    Tick(u64),
}

/// A file of received records that is being written.
#[derive(Debug)]
pub(crate) struct IncompleteFile {
    pub file: SortedFileId,
    pub bytes: u64,
    pub chunks: Vec<(PartitionId, Chunk)>,
    /// The end of its last records, also if they are no longer wanted.
    pub last: (PartitionId, u64),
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
    pub fn accepts(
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

    pub fn received_chunks(&self) -> impl Iterator<Item = (PartitionId, Chunk)> {
        let complete = self.received.iter().flat_map(|(id, chunks)| chunks.iter().map(|chunk| (*id, *chunk)));
        complete.chain(self.writing.iter().flat_map(|writing| writing.chunks.iter().copied()))
    }

    /// Uses neither the local nor the received records of a partition.
    pub fn discard(&mut self, id: PartitionId) {
        self.copies.marks.remove(&id);
        self.copies.replaced.insert(id);
        self.received.remove(&id);
        self.copies.remote.remove(&id);
        self.writing.iter_mut().for_each(|writing| writing.chunks.retain(|(partition, _)| *partition != id));
    }

    pub fn has_remote_chunks(&self) -> bool {
        !self.copies.remote.is_empty()
    }

    /// Uses none of the local records.
    pub fn discard_own(&mut self, own: &SlotStateMachine) {
        for (id, _) in
            own.partitions().filter(|(id, _)| !self.copies.replaced.contains(id)).collect::<Vec<_>>()
        {
            self.discard(id);
        }
    }

    /// Whether the snapshot lists all aborted transactions in records that are cleared below this offset.
    pub fn lists_aborted(&self, id: PartitionId, cleared: u64) -> bool {
        let Some(state) = self.state.partition(id) else { return true };
        state.aborted().is_none_or(|aborted| aborted.forgotten() <= cleared.max(state.log_start()))
            || failpoints::is_enabled(Failpoint::UnclearedRecordsKept)
    }

    /// Determines the records that are neither in the local replica nor received.
    pub fn find_missing(&mut self, own: &SlotStateMachine) {
        let unfit = self.state.partitions().filter(|(id, state)| {
            let marks = self.copies.marks(self.copies.own(own, *id, state.log_start()), *id);
            !self.lists_aborted(*id, marks.unwrap_or_default().cleared)
                || self.copies.remote.contains_key(id) && !self.remote.partitions.contains(id)
        });
        for id in unfit.map(|(id, _)| id).collect::<Vec<_>>() {
            self.discard(id);
        }
        let mut received: BTreeMap<PartitionId, u64> = BTreeMap::new();
        for (id, chunk) in self.received_chunks() {
            let end = received.entry(id).or_default();
            *end = chunk.end.max(*end);
        }
        self.missing.clear();
        for (id, partition) in self.state.partitions() {
            let local =
                self.copies.own(own, id, partition.log_start()).map_or(0, PartitionState::next_offset);
            let received = received.get(&id).copied().unwrap_or_default();
            let mut from = partition.log_start().max(local).max(received);
            // Those before the received records stay, also if they are from an earlier snapshot.
            let mut remote = self.copies.remote.remove(&id).unwrap_or_default();
            remote.retain(|chunk| chunk.end <= received);
            let added = self.remote.chunks(id, partition, from);
            for (end, next) in
                added.iter().map(|chunk| (chunk.first, chunk.end)).chain([(partition.next_offset(), 0)])
            {
                self.missing.extend((from < end).then_some(MissingRecords { partition: id, from, end }));
                from = next;
            }
            remote.extend(added);
            self.copies.remote.extend((!remote.is_empty()).then_some((id, remote)));
        }
    }

    /// Whether to complete the current file: all records are received, the file is full, or the next records would
    /// break its order.
    pub fn is_file_complete(&self) -> bool {
        self.writing.as_ref().is_some_and(|writing| {
            let last = Some(writing.last);
            let next = self.missing.front().map(|missing| (missing.partition, missing.from));
            next.is_none() || next < last || writing.bytes >= FILE_BYTES_MAX
        })
    }

    /// The snapshot's state with the local locations of its records, and the files.
    pub fn install(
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
            let trim = |chunk: Chunk| {
                let end = chunk.end.min(state.end);
                let timestamp_ms = partition.chunk_timestamp_ms(end - 1).unwrap_or(chunk.timestamp_ms);
                Chunk { timestamp_ms, ..chunk.part(chunk.first, end) }
            };
            let remote = self.copies.remote.get(&id).into_iter().flatten();
            let mut added: Vec<Chunk> =
                fetched.chain(remote.filter_map(|chunk| chunk.remote_part(&(end..u64::MAX)))).collect();
            added.sort_by_key(|chunk| chunk.first);
            let chunks: Vec<Chunk> = local.chain(added).filter(within).map(trim).collect();
            assert!(
                chunks.is_sorted_by(|one, next| one.end <= next.first),
                "overlapping records in a snapshot"
            );
            let is_compacted =
                self.copies.compacted.contains(&id) || own.is_some_and(PartitionState::is_compacted);
            // The holes of remote chunks are counted as far as their sender has cleared them.
            let of_remote = self.copies.remote.get(&id).map(|_| partition.compaction().marks);
            let is_compacted = is_compacted || of_remote.is_some() && partition.is_compacted();
            let marks = self.copies.marks(own, id).into_iter().chain(of_remote).reduce(CompactionMarks::with);
            let marks = marks.filter(|_| is_compacted).map(CompactionMarks::with_holes);
            (chunks, marks.unwrap_or_default().below(state.end))
        });
        let used = self.state.files();
        let files = own_files.values().chain(&self.files).filter(|file| used.contains(&file.id)).copied();
        SnapshotData { state: self.state.encode(), files: files.collect() }
    }

    /// All files that were written for the snapshot.
    pub fn into_files(self) -> Vec<SortedFileId> {
        let complete = self.files.into_iter().map(|file| file.id);
        complete.chain(self.writing.map(|writing| writing.file)).collect()
    }
}
