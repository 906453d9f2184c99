//! What recoveries have lost. Health reports each loss until an administrator has accepted it.

use hcube_core::ids::{ShardId, TopicId};
use hcube_core::meta::LossCause;
use serde::{Deserialize, Serialize};

/// Offsets whose messages are gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LostRange {
    /// The topic and its partition.
    pub partition: (TopicId, u16),
    /// The first offset.
    pub first: u64,
    /// The offset after the last one.
    pub end: u64,
    /// Otherwise any number of the offsets may have had a message, also none.
    pub is_exact: bool,
}

/// One loss in one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossRecord {
    /// A random number.
    pub id: u64,
    /// The shard.
    pub shard: ShardId,
    /// The cause.
    pub cause: LossCause,
    /// The first ones, beginning with those that are exact.
    pub ranges: Vec<LostRange>,
    /// The number of ranges that are not listed.
    pub unlisted: u64,
    /// Whether an administrator knows of it.
    pub is_accepted: bool,
}

/// A change of the records. Needs [`LOSSES`](hcube_core::feature::LOSSES).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossChange {
    /// Adds a record, or updates the one with its ID.
    Record {
        /// The record.
        record: LossRecord,
        /// The topics that get holes.
        topics: Vec<TopicId>,
    },
    /// Marks the records with these IDs as accepted.
    Accept(Vec<u64>),
}

impl LossRecord {
    /// The limit of [`Self::ranges`].
    pub const RANGES_MAX: usize = 32;

    /// Only an administrator continues after damage or the loss of disks, so those are accepted.
    #[must_use]
    pub fn new(id: u64, shard: ShardId, cause: LossCause, mut ranges: Vec<LostRange>) -> Self {
        ranges.sort_by_key(|range| !range.is_exact);
        let unlisted = ranges.len().saturating_sub(Self::RANGES_MAX) as u64;
        ranges.truncate(Self::RANGES_MAX);
        let is_accepted = matches!(cause, LossCause::Damage | LossCause::LostDisks);
        Self { id, shard, cause, ranges, unlisted, is_accepted }
    }
}
