//! Sorted files: the storage of a slot's records after their log segments are deleted.
//!
//! A file is immutable. It is named `sorted/<shard>-<replica>-<generation>.sorted` after the replica that wrote it,
//! and holds rows in the order of (topic, partition, base offset). Little-endian:
//!
//! | part | content |
//! |---|---|
//! | header, 40 bytes | magic `HCUBESRT`, format version `u32`, shard `u32`, replica `u64`, generation `u64`, 4 zero bytes, crc32c of the 36 bytes before |
//! | rows | 48 bytes: batch length `u32`, crc32c of the rest of the row and the length, partition `u16`, 2 zero bytes, records `u32`, topic `u128`, base offset `u64`, timestamp `u64`; then the batch |
//! | footer | see `Footer` in `sorted/footer.rs`: for each partition its range and a sparse index |
//! | trailer, 24 bytes | footer length `u64`, crc32c of the footer and that length `u32`, format version `u32`, magic |
//!
//! A file is written under a temporary name, synced and renamed, so every named file is complete.
//!
//! Its batches can also stay in the log's segments, see `sorted/index.rs`. Both forms are read the same way.

use std::collections::BTreeSet;
use std::fmt;
use std::io;

use bytes::Bytes;
use hcube_core::codec::DecodeError;
use hcube_core::ids::{ReplicaId, ShardId, TopicId};
use hcube_core::tree::CollectTree as _;

use crate::disk::{Disk, list_or_empty, remove_if_exists};

mod content;
mod footer;
mod format;
mod index;
mod read;
mod write;

use format::{DIR, TEMPORARY, VERSION};

pub use footer::{IndexPoint, PartitionRange};
pub use index::{PinnedBatch, PinnedSegment, list_pinned_segments, pinned_segment_bytes, pinned_segments};
pub use read::{Rows, SortedFile};
pub use write::{SortedWriter, write_index, write_sorted};

/// The id of a sorted file, unique in the cluster: replica ids are never reused.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, serde::Serialize, serde::Deserialize,
)]
pub struct SortedFileId {
    pub shard: ShardId,
    /// The replica that wrote the file.
    pub replica: ReplicaId,
    /// A random number, unique among the replica's files.
    pub generation: u64,
}

/// The reference to a sorted file in a base. Identifies its exact content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SortedFileMeta {
    pub id: SortedFileId,
    /// Size of the file in bytes.
    pub bytes: u64,
    /// Total size of its batches in bytes.
    pub batch_bytes: u64,
    /// crc32c of the footer.
    pub crc: u32,
}

/// A batch of records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The id of the topic.
    pub topic: TopicId,
    /// The partition of the topic.
    pub partition: u16,
    /// Offset of the first record.
    pub base_offset: u64,
    /// Number of records, at least 1.
    pub records: u32,
    /// Replicated timestamp of the batch, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// The batch as the client encoded it.
    pub batch: Bytes,
}

impl Row {
    /// The offset after the last record.
    pub fn end_offset(&self) -> u64 {
        self.base_offset.saturating_add(self.records.into())
    }
}

/// Errors of reading sorted files.
#[derive(Debug, thiserror::Error)]
pub enum SortedError {
    /// The disk failed, or the file does not exist.
    #[error("cannot read sorted file {id}: {source}")]
    Io { id: SortedFileId, source: io::Error },
    /// Unknown format version, perhaps of a newer hcube.
    #[error("sorted file {id} has format version {found}; this hcube supports version {VERSION}")]
    Version { id: SortedFileId, found: u32 },
    /// A checksum is wrong.
    #[error("sorted file {id} is damaged at byte {at}")]
    Damaged {
        id: SortedFileId,
        /// Offset of the damaged part.
        at: u64,
    },
    #[error("records are missing: sorted file {id} lacks offset {offset}")]
    Missing { id: SortedFileId, offset: u64 },
    /// The file is intact, but differs from the one that the base refers to.
    #[error("sorted file {id} differs from the one that the log refers to")]
    Other { id: SortedFileId },
    /// The checksums are valid, but the content is not.
    #[error("sorted file {id} is malformed: {source}")]
    Malformed { id: SortedFileId, source: DecodeError },
}

impl SortedError {
    /// Whether the file is at fault, and not this process.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Io { source, .. } => crate::disk::is_damage(source),
            Self::Version { .. } => false,
            Self::Damaged { .. } | Self::Missing { .. } | Self::Other { .. } | Self::Malformed { .. } => true,
        }
    }
}

impl fmt::Display for SortedFileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.shard, self.replica, self.generation)
    }
}

/// Removes a sorted file, durably. Does nothing if it does not exist.
///
/// Readers that have it open can continue, but report damage once the log reuses one of its segments.
pub fn remove_sorted<D: Disk>(disk: &D, id: SortedFileId) -> io::Result<()> {
    let was_complete = disk.exists(&id.path())?;
    remove_if_exists(disk, &id.path())?;
    match write::remove_index(disk, id, was_complete) {
        // The directory does not exist.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The sorted files that pin a segment below this number.
pub(crate) fn files_pinning_below<D: Disk>(disk: &D, end: u64) -> io::Result<BTreeSet<SortedFileId>> {
    let names = list_or_empty(disk, DIR)?;
    let pins = names.iter().filter_map(|name| SortedFileId::with_pinned_segment(name));
    Ok(pins.filter(|(_, segment)| *segment < end).map(|(id, _)| id).collect_tree())
}

/// Lists sorted files that are not in `referenced`: a crash between writing a file and its base leaves them behind.
/// Also removes unfinished files, and pinned segments without an index.
///
/// Call it with the files of every recovered shard.
pub fn list_orphans<D: Disk>(disk: &D, referenced: &BTreeSet<SortedFileId>) -> io::Result<Vec<SortedFileId>> {
    let names = list_or_empty(disk, DIR)?;
    let files: BTreeSet<_> =
        names.iter().filter_map(|name| SortedFileId::from_file_name(name)).collect_tree();
    let indexes: BTreeSet<_> =
        names.iter().filter_map(|name| SortedFileId::from_index_name(name)).collect_tree();
    let is_garbage = |name: &&String| {
        let has_no_index = |id| !indexes.contains(&id);
        name.ends_with(TEMPORARY) || SortedFileId::from_pin_name(name).is_some_and(has_no_index)
    };
    for name in names.iter().filter(is_garbage) {
        remove_if_exists(disk, &format!("{DIR}/{name}"))?;
    }
    Ok(files.union(&indexes).filter(|id| !referenced.contains(id)).copied().collect())
}
