//! Parts of the requests for consumer groups, and their results.

use hcube_core::ids::ConsumerGroupId;
use hcube_core::topic::Name;
use serde::{Deserialize, Serialize};

use super::topic::TopicRef;
use crate::command::GroupChange;
use crate::slot::progress::Dead;

/// Parameters of [`Request::Consume`](super::Request::Consume).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consume {
    pub topic: TopicRef,
    pub partition: u16,
    pub group: ConsumerGroupId,
    /// Changes of the group's progress, for example acknowledgements.
    pub changes: Vec<GroupChange>,
    /// Records to lease after these changes.
    pub take: Option<Take>,
}

impl Consume {
    /// Whether the request may need an entry in the slot's log.
    pub fn adds_changes(&self) -> bool {
        !self.changes.is_empty() || self.take.is_some_and(|take| take.max_records > 0)
    }

    /// Whether the request waits until there are records.
    pub fn waits(&self) -> bool {
        self.changes.is_empty() && self.take.is_some_and(|take| take.wait_ms > 0)
    }
}

/// A request for records of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Take {
    /// Random number, so that a repeated request gets the same records.
    pub holder: u64,
    /// With 0, the response only says whether there are records.
    pub max_records: u32,
    /// Approximate limit of the records in bytes. The response has at least one record.
    pub max_bytes: u32,
    /// How long to wait for a record if there is none, in milliseconds. Only for requests without changes.
    pub wait_ms: u32,
}

/// Records that a consumer has leased.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasedRun {
    /// Number of the lease. Later leases of a partition have higher numbers.
    pub lease: u64,
    pub first: u64,
    /// Exclusive.
    pub end: u64,
    /// Number of earlier failures.
    pub failures: u16,
}

/// Progress of a consumer group in a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GroupPosition {
    /// The oldest record that is not finished, or the offset of the next record.
    pub position: u64,
    pub high_watermark: u64,
    /// Number of records that are neither finished nor dead.
    pub lag: u64,
    /// Approximate timestamp of the oldest of these records, in milliseconds since 1970.
    pub oldest_ms: Option<u64>,
    /// Number of records that consumers have leased.
    pub in_flight: u64,
    /// Number of records that failed and wait for another attempt.
    pub retrying: u64,
    /// Number of records that were given up.
    pub dead: u64,
    /// Number of records that retention deleted before they were finished.
    pub expired: u64,
}

impl GroupPosition {
    /// Adds the position in another partition.
    pub fn add(&mut self, other: &Self) {
        self.lag += other.lag;
        self.oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
        self.in_flight += other.in_flight;
        self.retrying += other.retrying;
        self.dead += other.dead;
        self.expired += other.expired;
    }
}

/// A consumer group and the sum of its positions at one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSummary {
    pub topic: Name,
    pub group: Name,
    /// The oldest position and the sum of all counts.
    pub position: GroupPosition,
}

/// Dead records of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadRun {
    pub first: u64,
    /// Exclusive.
    pub end: u64,
    pub dead: Dead,
}

/// Records that a consumer group has handed out and not finished: a consumer has them, or they have failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRun {
    pub first: u64,
    /// Exclusive.
    pub end: u64,
    pub is_leased: bool,
    /// Number of earlier failures.
    pub failures: u16,
    /// Time until the lease or the delay of the next attempt ends, in milliseconds.
    pub remaining_ms: u64,
}
