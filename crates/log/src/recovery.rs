//! The result of [`crate::Log::open`].

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{ReplicaId, ShardId};

use crate::ops::{Base, HardState, LogPosition};

/// The contents of a log after it was opened.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovery {
    /// Every replica of this node. A damaged one has the state before the damage, for inspection only.
    pub shards: BTreeMap<ShardId, RecoveredShard>,
    /// Destroyed replicas, which must never be created again.
    pub tombstones: BTreeSet<(ShardId, ReplicaId)>,
    /// Durable data that cannot be read any more.
    pub damage: Option<Damage>,
    /// Size of the torn tail that was cut, in bytes. It was never durable.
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
    pub scope: DamageScope,
    /// The damaged positions, in the order of the log.
    pub positions: Vec<SegmentPosition>,
}

/// The shards that damage affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DamageScope {
    /// These shards. Empty if only the log's own bookkeeping is damaged, which affects no shard.
    Shards(BTreeSet<ShardId>),
    /// Every shard of the node, including shards that the log has lost.
    All,
}

/// A position in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentPosition {
    pub segment: u64,
    pub offset: u32,
}

impl Damage {
    /// Whether the shard's replica must stop voting and be replaced.
    pub fn concerns(&self, shard: ShardId) -> bool {
        match &self.scope {
            DamageScope::Shards(shards) => shards.contains(&shard),
            DamageScope::All => true,
        }
    }
}
