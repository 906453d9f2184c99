//! How components change where the records of a slot are. Its replicated state only changes with entries of its log.

use std::collections::BTreeSet;
use std::ops::Range;

use hcube_core::ids::ShardId;
use hcube_log::{SortedFileId, SortedFileMeta};
use hcube_protocol::PartitionId;
use hcube_protocol::compaction::StepResult;
use hcube_protocol::merge::FileUsage;
use hcube_protocol::slot::{Chunk, ChunkLocation, CompactionMarks, TimeSpan};

use super::{Replicas, SlotReplica};

impl Replicas {
    #[track_caller]
    pub(super) fn slot_mut(&mut self, shard: ShardId) -> &mut SlotReplica {
        self.slots.get_mut(&shard).expect("this node has a replica of the slot")
    }

    /// Returns whether chunks have changed since the last flush began.
    pub fn begin_flush(&mut self, shard: ShardId) -> bool {
        std::mem::take(&mut self.slot_mut(shard).has_new_chunks)
    }

    /// A flush has moved the batches up to `index`, and those of the `merged` files, to `file`.
    pub fn move_records(
        &mut self,
        shard: ShardId,
        index: u64,
        merged: &BTreeSet<SortedFileId>,
        file: Option<SortedFileMeta>,
    ) {
        let replica = self.slot_mut(shard);
        replica.add_file(file);
        replica.slot.flushed(index, merged, file.map(|file| file.id));
    }

    /// Makes the chunks of a partition remote that end at this offset or before.
    pub fn evict(&mut self, shard: ShardId, partition: PartitionId, end: u64) {
        let replica = self.slot_mut(shard);
        replica.slot.evict(partition, end);
        replica.may_store_remote = true;
    }

    /// The new base has no remote chunk.
    pub fn note_local_base(&mut self, shard: ShardId) {
        let replica = self.slot_mut(shard);
        replica.may_store_remote = replica.may_store_remote && replica.slot.has_remote_chunks();
    }

    /// The stored state lacks a change of the chunks.
    pub fn require_flush(&mut self, shard: ShardId) {
        self.slot_mut(shard).has_new_chunks = true;
    }

    /// Returns the files that neither a new base nor the current state refers to, and forgets them.
    pub fn release_files(
        &mut self,
        shard: ShardId,
        base_bytes: usize,
        of_base: &BTreeSet<SortedFileId>,
    ) -> Vec<SortedFileId> {
        let replica = self.slot_mut(shard);
        replica.state_bytes = base_bytes;
        let used = replica.slot.files();
        let unused = replica.files.extract_if(.., |id, _| !used.contains(id) && !of_base.contains(id));
        unused.map(|(id, _)| id).collect()
    }

    /// Updates the sizes of the live and the deleted batches.
    pub fn measure_files(&mut self, shard: ShardId) -> Vec<FileUsage> {
        let replica = self.slot_mut(shard);
        let files = replica.file_usage();
        replica.live_bytes = files.iter().map(|file| file.live_bytes).sum();
        replica.dead_bytes = files.iter().map(FileUsage::dead_bytes).sum();
        files
    }

    /// Replaces the chunks of a step of a compaction. Returns false if they have changed since it began.
    pub fn install_compacted(
        &mut self,
        shard: ShardId,
        partition: PartitionId,
        step: &StepResult,
        marks: CompactionMarks,
    ) -> bool {
        let replica = self.slot_mut(shard);
        let is_current = replica.slot.compacted(partition, &step.replaced, marks);
        if is_current {
            replica.add_file(step.file);
            replica.has_new_chunks |= !step.replaced.is_empty();
        }
        is_current
    }

    /// Replaces unreadable offsets with a chunk in a new file.
    pub fn install_repaired(
        &mut self,
        partition: PartitionId,
        offsets: Range<u64>,
        (file, chunk): (SortedFileMeta, Chunk),
        marks: CompactionMarks,
    ) {
        assert_eq!(chunk.location, ChunkLocation::File(file.id));
        let replica = self.slot_mut(file.id.shard);
        replica.add_file(Some(file));
        replica.slot.splice(partition, offsets.clone(), Some(chunk), marks);
        replica.unreadable.remove(partition, offsets);
    }

    /// A reader has found the greatest timestamp of some records.
    pub fn learn_time_span(&mut self, shard: ShardId, partition: PartitionId, span: &TimeSpan) {
        self.slot_mut(shard).slot.learn_time_span(partition, span);
    }

    /// Records were sent to a replica that catches up.
    pub fn note_records_sent(&mut self, shard: ShardId, tick: u64) {
        self.slot_mut(shard).records_sent_tick = Some(tick);
    }
}

impl SlotReplica {
    fn add_file(&mut self, file: Option<SortedFileMeta>) {
        assert!(
            file.is_none_or(|file| file.id.replica == self.replica),
            "{file:?} belongs to another replica"
        );
        self.files.extend(file.map(|file| (file.id, file)));
    }
}
