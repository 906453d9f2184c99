//! The result of [`crate::Log::open`].

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{ReplicaId, ShardId};

use crate::ops::{Base, HardState, LogPosition};

/// The contents of a log after it was opened.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovery {
    /// Every replica of this node. A damaged one has only its committed entries before the damage.
    pub shards: BTreeMap<ShardId, RecoveredShard>,
    /// Destroyed replicas, which must never be created again.
    pub tombstones: BTreeSet<(ShardId, ReplicaId)>,
    /// Durable data that cannot be read any more.
    pub damage: Option<Damage>,
    /// The content of [`METADATA_COPY`](crate::small_file::METADATA_COPY). Only read after damage.
    pub metadata_copy: Option<bytes::Bytes>,
    /// The last [`Op::Note`](crate::Op::Note) that can be read.
    pub note: Option<bytes::Bytes>,
    /// Where the log continues. All earlier writes are before it.
    pub end: SegmentPosition,
    /// Size of the torn tail that was truncated, in bytes. It was never durable.
    pub torn_bytes: u64,
    /// Bytes read during the scan.
    pub scanned_bytes: u64,
    /// The disk held no log, and a new one was created.
    pub fresh: bool,
}

/// A replica of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredShard {
    pub replica: ReplicaId,
    pub hard_state: HardState,
    /// The latest base, with `keep_tail` set.
    pub base: Base,
    /// The entries from `base.index + 1` on, without gaps.
    pub entries: Vec<RecoveredEntry>,
}

/// An entry. Its data stays on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveredEntry {
    pub index: u64,
    pub term: u64,
    pub kind: u8,
    pub position: LogPosition,
}

/// Durable data that cannot be read any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The damaged positions, in the order of the log.
    pub positions: Vec<SegmentPosition>,
    /// The shards that may have lost a vote or an entry, also those without a base.
    pub shards: BTreeMap<ShardId, Salvage>,
    /// For a shard of which the log has no trace. `Exact` if the log cannot have had one.
    pub unseen: Certainty,
}

/// What a damaged log still knows about a shard.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Salvage {
    pub certainty: Certainty,
    /// The greatest term that was found.
    pub term: u64,
    /// The greatest term and index of an entry that was found, readable or not.
    pub last: (u64, u64),
    /// The readable entries behind those of the [`RecoveredShard`], by index.
    pub spare: BTreeMap<u64, SpareEntry>,
    /// The entries of which only the header can be read.
    pub damaged: BTreeMap<u64, SpareEntry>,
}

/// Whether [`Salvage::term`] and [`Salvage::last`] are at least those that the replica had.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, serde::Serialize, serde::Deserialize,
)]
pub enum Certainty {
    /// Frames are gone that may have had the newest ones.
    #[default]
    Unknown,
    /// A guess, which only peers below [`hcube_core::feature::LOSSES`] send. It proves nothing.
    Likely,
    Exact,
}

/// An entry of a damaged log. A frame that is gone may have replaced it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpareEntry {
    pub entry: RecoveredEntry,
    pub link: EntryLink,
}

/// What is known about the log that an entry belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EntryLink {
    pub previous_term: Option<u64>,
    pub is_committed: bool,
}

impl EntryLink {
    /// Whether its entry, of this term, certainly continues a log that ends at the index before it.
    pub fn continues(self, term: u64, last_term: u64, is_last_committed: bool) -> bool {
        term == last_term || self.previous_term == Some(last_term) || (self.is_committed && is_last_committed)
    }
}

/// A position in the log.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, serde::Serialize, serde::Deserialize,
)]
pub struct SegmentPosition {
    pub segment: u64,
    pub offset: u32,
}

impl Damage {
    /// Whether the shard's replica must not be trusted.
    pub fn concerns(&self, shard: ShardId) -> bool {
        self.shards.contains_key(&shard)
    }
}
