//! The shared write-ahead log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::ids::{ReplicaId, ShardId};
use parking_lot::Mutex;

use crate::disk::{Disk, File};
use crate::error::{SyncError, WriteError};
use crate::ops::{LogPosition, Op};
use crate::reader::{LogReader, SegmentFiles};
use crate::recovery::SegmentPosition;
use crate::segment;
use crate::shard_ends::ShardEndFiles;

mod ends;
mod open;
mod preallocate;
mod reclaim;
mod recycle;
mod renewal;
mod reserve;
mod shard_index;
mod write_batch;

pub use preallocate::{PreallocatedSegment, Preallocation};
use recycle::RecycledFile;
pub(crate) use shard_index::ShardIndex;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Size of new segments: a multiple of 512, from 4 KiB to 2 GiB. Existing segments keep their size.
    pub segment_bytes: u64,
    /// Sealed segments beyond this number, plus those that the shards' states need, make [`Log::pressure`] request
    /// flush.
    pub sealed_segments_target: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, sealed_segments_target: 3 }
    }
}

/// Disk usage of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    /// Number of segments, including preallocated ones.
    pub segments: usize,
    /// Number of full segments that are not reclaimed yet.
    pub sealed_segments: usize,
    /// Number of old segments that [`Log::reclaim`] would remove.
    pub reclaimable_segments: usize,
    /// Size of all segments, recycled files and the reserve, in bytes.
    pub bytes: u64,
    /// Number of shards with a replica on this node.
    pub shards: usize,
    /// Whether the disk has no space for another segment, see [`Log::is_full`].
    pub full: bool,
}

/// The write-ahead log of all shards of a node: votes, entries and bases.
///
/// [`Log::write`] writes to the disk, and [`Log::sync`] makes everything written durable at once. One thread owns the
/// log; other threads read through a [`LogReader`].
#[derive(Debug)]
pub struct Log<D: Disk> {
    disk: D,
    config: Config,
    salt: u64,
    /// Open segments: sealed ones, the active one, and preallocated ones.
    files: SegmentFiles<D>,
    /// Size of each of these segments, in bytes.
    sizes: BTreeMap<u64, u64>,
    /// Segments whose space was only reserved, not zero-filled.
    reserved: BTreeSet<u64>,
    /// The next batch starts a new segment, see [`Log::set_write_heavy`].
    switch_segment: bool,
    write_heavy: bool,
    recycled: Vec<RecycledFile<D>>,
    /// Segments below this number may be in recycled files, with old entries behind their frames.
    reused_below: u64,
    renewal: Option<renewal::Renewal>,
    /// A file for the next segment when the disk has no space for one.
    reserve: Option<Arc<D::File>>,
    /// Where the next frame is written. Its segment is the active one.
    head: SegmentPosition,
    /// The CRC of the last frame.
    chain: u32,
    /// Everything before this position is durable.
    durable: SegmentPosition,
    /// Segments written to since the last sync.
    dirty: BTreeSet<u64>,
    /// The current batch has written a frontier frame and is not synced yet.
    batch_open: bool,
    /// The last frame is a frontier frame, or the log is empty.
    idle_marked: bool,
    shards: BTreeMap<ShardId, ShardIndex>,
    /// Destroyed replicas, each with the segment of its latest tombstone.
    tombstones: BTreeMap<(ShardId, ReplicaId), u64>,
    /// The scan has found damage. The first write must mark or destroy the affected replicas.
    has_unmarked_damage: bool,
    /// The untrusted replicas that do not keep segments from being reclaimed.
    without_salvage: BTreeSet<ShardId>,
    /// With the segment of its frame.
    note: Option<(Bytes, u64)>,
    shard_ends: ShardEndFiles,
    /// Calls of [`Log::mark_end`] since the log has grown.
    idle_marks: u32,
    /// The position in the end mark, from the first [`Log::mark_end`] on.
    marked_end: Option<SegmentPosition>,
    /// A copy of `durable` for the readers.
    shared_end: Arc<Mutex<SegmentPosition>>,
    written_bytes: u64,
    full: bool,
    preallocating: bool,
    poisoned: bool,
    /// Reused for each batch, to avoid allocations.
    buffer: Vec<u8>,
}

impl<D: Disk> Log<D> {
    /// Writes a batch of changes atomically. They are readable at once, and durable after [`Log::sync`].
    ///
    /// Returns the position of each appended entry, in order.
    pub fn write(&mut self, ops: &[Op]) -> Result<Vec<LogPosition>, WriteError> {
        let mut builder = self.begin_batch()?;
        for op in ops {
            builder.add(op)?;
        }
        let batch = builder.finish();
        self.write_frames(&batch)?;
        let positions = batch.positions;
        self.apply_changes(batch.changes);
        self.has_unmarked_damage = false;
        self.preallocate_when_half_full();
        Ok(positions)
    }

    /// Bytes written since the log was opened, without the zero-filling of segments.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Makes everything written so far durable.
    ///
    /// An error is fatal to the process: written data may be lost and must not be acknowledged. A sync is never
    /// retried; after an error every call fails.
    pub fn sync(&mut self) -> Result<(), SyncError> {
        if self.poisoned {
            return Err(SyncError::Poisoned);
        }
        for segment in std::mem::take(&mut self.dirty) {
            let file = self.file(segment);
            // A deleted file can be synced too.
            let synced = file.sync_data().and_then(|()| file.links()).map_err(SyncError::Io);
            let checked = synced.and_then(|links| if links == 0 { self.check_file(segment) } else { Ok(()) });
            if let Err(error) = checked {
                self.poisoned = true;
                return Err(error);
            }
        }
        self.durable = self.head;
        *self.shared_end.lock() = self.head;
        self.batch_open = false;
        if self.marked_end.is_some_and(|marked| marked.segment != self.head.segment) {
            self.mark_end();
        }
        Ok(())
    }

    /// Fails if a segment was deleted, moved or replaced, alone or with the data directory.
    ///
    /// [`Log::sync`] only notices that the segments which it syncs were deleted. Call this a few times a second.
    pub fn check_files(&mut self) -> Result<(), SyncError> {
        let checked = self.sizes.keys().try_for_each(|segment| self.check_file(*segment));
        self.poisoned |= checked.is_err();
        checked
    }

    fn check_file(&self, segment: u64) -> Result<(), SyncError> {
        let path = segment::path(segment);
        match self.disk.leads_to(&path, &self.file(segment)) {
            Ok(false) => Err(SyncError::FileGone { path }),
            // If the disk fails, the next write or sync returns the error.
            Ok(true) | Err(_) => Ok(()),
        }
    }

    /// Writes and syncs a frontier frame, unless the last frame is one. Returns whether it wrote.
    ///
    /// Call it when the log becomes idle. Without this frame, damage to the last batch looks like a torn write.
    pub fn mark_idle(&mut self) -> Result<bool, WriteError> {
        if self.poisoned {
            return Err(WriteError::Poisoned);
        }
        self.sync()?;
        if self.idle_marked {
            return Ok(false);
        }
        let batch = self.begin_batch()?.finish_with_frontier();
        self.write_frames(&batch)?;
        self.sync()?;
        Ok(true)
    }

    /// The shards whose entries pin the oldest sealed segments beyond the target.
    ///
    /// The caller flushes each of them: it writes a sorted file and an [`Op::Base`], then calls [`Log::reclaim`].
    pub fn pressure(&self) -> Vec<ShardId> {
        let Some(last) = self.excess_segments().checked_sub(1) else { return Vec::new() };
        let Some(last) = self.sizes.keys().nth(last).copied() else { return Vec::new() };
        let pins = |shard: &ShardIndex| shard.oldest_needed().is_some_and(|segment| segment <= last);
        self.shards.iter().filter(|(_, shard)| pins(shard)).map(|(id, _)| *id).collect()
    }

    /// The disk with the files of the log.
    pub fn disk(&self) -> &D {
        &self.disk
    }

    /// A reader that can be used on any thread.
    pub fn reader(&self) -> LogReader<D> {
        LogReader::new(Arc::clone(&self.files), self.salt, Arc::clone(&self.shared_end))
    }

    pub fn stats(&self) -> Stats {
        Stats {
            segments: self.sizes.len(),
            sealed_segments: self.sizes.range(..self.head.segment).count(),
            reclaimable_segments: self.reclaimable().len(),
            bytes: self.sizes.values().sum::<u64>() + self.recycled_bytes() + self.reserve_bytes(),
            shards: self.shards.len(),
            full: self.full,
        }
    }

    /// Maximum size of an entry's data, or of a base with its state, in bytes.
    pub fn payload_bytes_max(&self) -> u64 {
        write_batch::payload_bytes_max(self.config.segment_bytes)
    }

    fn file(&self, segment: u64) -> Arc<D::File> {
        let files = self.files.read();
        Arc::clone(files.get(&segment).expect("a segment with a size is open"))
    }
}
