//! The operations that callers write to the log.

use bytes::Bytes;
use hcube_core::conf::ConfState;
use hcube_core::ids::{ReplicaId, ShardId};

use crate::sorted::SortedFileMeta;

/// An entry of a shard's Raft log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Entry {
    /// Raft index. Without gaps from the shard's base on.
    pub index: u64,
    /// Raft term.
    pub term: u64,
    /// Opaque to the log; the caller defines its meaning.
    pub kind: u8,
    /// May be empty.
    pub data: Bytes,
}

/// The Raft hard state of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// Current term.
    pub term: u64,
    /// The id of the replica that got this replica's vote in `term`, or 0.
    pub vote: u64,
    /// Highest committed index that is known.
    pub commit: u64,
}

impl HardState {
    /// The vote of a replica that may have forgotten votes or entries. No segment is reclaimed while a replica has it, unless
    /// after [`Op::DropSalvage`].
    pub const UNTRUSTED: u64 = u64::MAX;

    /// The hard state after an [`Op::Reset`].
    pub(crate) fn after_reset(before: Option<Self>, base: &Base) -> Self {
        Self {
            term: before.map_or(0, |before| before.term).max(base.term),
            vote: Self::UNTRUSTED,
            commit: base.index,
        }
    }
}

/// The position of an entry's data in the log. Valid until its segment is reclaimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    pub segment: u64,
    /// Offset of the data in the segment, in bytes.
    pub offset: u32,
    /// Length of the data in bytes.
    pub length: u32,
}

/// The flushed part of a shard: everything up to `index` is in `state` and `files`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Base {
    /// The last index that `state` includes; 0 in a new shard.
    pub index: u64,
    pub term: u64,
    /// The shard's configuration at `index`.
    pub conf: ConfState,
    /// The state machine at `index`, opaque to the log. Must fit into one segment, see
    /// [`Log::payload_bytes_max`](crate::Log::payload_bytes_max).
    pub state: Bytes,
    /// The sorted files that hold the records at or below `index`.
    pub files: Vec<SortedFileMeta>,
    /// Keep the entries above `index` (after a flush), or drop all entries (after a snapshot).
    pub keep_tail: bool,
}

/// A change to a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Appends entries without gaps. Truncates existing entries from the first new index on.
    Append {
        shard: ShardId,
        /// In ascending order without gaps; may be empty.
        entries: Vec<Entry>,
    },
    /// Replaces the shard's hard state.
    HardState { shard: ShardId, hard_state: HardState },
    /// Creates a replica, or moves its base forward.
    Base {
        shard: ShardId,
        /// The replica on this node. A different existing one must be destroyed first.
        replica: ReplicaId,
        /// The index never decreases.
        base: Base,
    },
    /// Destroys a replica and leaves a tombstone: this replica id can never be created here again.
    ///
    /// Destroying a replica that does not exist only leaves the tombstone.
    Destroy { shard: ShardId, replica: ReplicaId },
    /// Replaces all that the log has of a shard with this base, of any index. The replica is then [untrusted](HardState::UNTRUSTED).
    Reset { shard: ShardId, replica: ReplicaId, base: Base },
    /// Allows to reclaim segments although this replica is untrusted, until the log is opened again. Writes nothing.
    DropSalvage(ShardId),
    /// Replaces the note of the peer, which is opaque to the log.
    Note(Bytes),
}

impl Op {
    /// A note counts for the metadata shard.
    pub fn shard(&self) -> ShardId {
        match self {
            Self::Note(_) => ShardId::META,
            Self::Append { shard, .. }
            | Self::HardState { shard, .. }
            | Self::Base { shard, .. }
            | Self::Reset { shard, .. }
            | Self::DropSalvage(shard)
            | Self::Destroy { shard, .. } => *shard,
        }
    }
}
