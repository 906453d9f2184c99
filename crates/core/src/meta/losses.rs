//! The record of what recoveries have lost. Health reports each loss until an administrator has accepted it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Meta;
use super::settings::TRANSACTIONAL;
use crate::ids::{ShardId, TopicId};

/// Older records are dropped, the accepted ones first.
const RECORDS_MAX: usize = 256;
/// Replicas that the lost metadata has placed may still exist. Their IDs are below the next one after this step.
const REPLICA_IDS_SKIPPED: u64 = 1 << 20;

/// Why entries of a shard are gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LossCause {
    /// No replica could read them.
    Damage,
    /// Most disks were lost.
    LostDisks,
    /// Most disks went back in time.
    OldDisks,
    /// Disks went back unnoticed, and the shard has continued without the entries of one replica.
    Fork,
    /// The state of one replica differed from the others. No entry is gone.
    OtherState,
}

impl LossCause {
    /// Its name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Damage => "damage",
            Self::LostDisks => "lost-disks",
            Self::OldDisks => "old-disks",
            Self::Fork => "fork",
            Self::OtherState => "other-state",
        }
    }
}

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

/// A change of the records. Needs [`LOSSES`](crate::feature::LOSSES).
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

impl Meta {
    pub(super) fn change_losses(&mut self, change: LossChange) {
        match change {
            LossChange::Record { record, topics } => {
                topics.into_iter().for_each(|topic| self.allow_holes(topic));
                self.record_loss(record);
            }
            LossChange::Accept(ids) => {
                for record in Arc::make_mut(&mut self.loss_records) {
                    record.is_accepted |= ids.contains(&record.id);
                }
            }
        }
    }

    /// The hole of a loss may be the end of its partition, as the marker of a transaction is.
    fn allow_holes(&mut self, topic: TopicId) {
        if self.topic_by_id(topic).is_some() {
            let mut annotations = self.annotations(topic).clone();
            annotations.insert(TRANSACTIONAL.to_owned(), "true".to_owned());
            self.annotate(topic, annotations);
        }
    }

    fn record_loss(&mut self, record: LossRecord) {
        let records = Arc::make_mut(&mut self.loss_records);
        if let Some(known) = records.iter_mut().find(|known| known.id == record.id) {
            *known = LossRecord { is_accepted: known.is_accepted, ..record };
            return;
        }
        if records.len() >= RECORDS_MAX {
            records.remove(records.iter().position(|known| known.is_accepted).unwrap_or(0));
        }
        let LossRecord { shard, cause, .. } = record;
        records.push(record);
        // A forced recovery has done the rest already.
        if matches!(cause, LossCause::OtherState | LossCause::LostDisks) {
            return;
        }
        self.reset_archived(shard);
        if shard == ShardId::META {
            self.begin_topics_versions();
            self.next_replica += REPLICA_IDS_SKIPPED;
            self.epoch += 1;
        }
    }
}
