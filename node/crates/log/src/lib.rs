//! The write-ahead log that all shards of a node share, and the sorted files that records move into.
//!
//! Everything here is synchronous and deterministic: no threads, no clock, no randomness. The node's log thread or
//! the simulator calls it, over a real or a faulty [`disk::Disk`].
//!
//! - [`Log`] appends entries, votes and bases of all shards to one write-ahead log; one `fdatasync` covers all.
//! - [`Log::open`] scans the segments. It truncates a torn tail, and reports what damage has left of each shard.
//! - [`sorted`] holds the files that records move into before their segments are deleted.
//! - [`identity`] binds a disk to one incarnation of a node.

pub mod buffers;
mod damaged_copy;
pub mod disk;
mod end_mark;
mod error;
mod frame;
pub mod identity;
mod log;
mod ops;
mod reader;
mod recovery;
mod scan;
pub mod schedule;
mod segment;
mod shard_ends;
pub mod small_file;
pub mod sorted;

pub use crate::damaged_copy::{DamagedEntry, combine_copies};
pub use crate::error::{OpenError, SyncError, WriteError};
pub use crate::log::{Config, Log, PreallocatedSegment, Preallocation, Stats};
pub use crate::ops::{Base, Entry, HardState, LogPosition, Op};
pub use crate::reader::LogReader;
pub use crate::recovery::{
    Certainty, Damage, EntryLink, RecoveredEntry, RecoveredShard, Recovery, Salvage, SegmentPosition,
    SpareEntry,
};
pub use crate::sorted::{SortedFileId, SortedFileMeta};
