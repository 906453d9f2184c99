//! What a watch looks for in a partition, and what it finds.

use crate::request::TopicRef;
use crate::transaction::{IsolatedEnds, Isolation};

/// What to watch.
#[derive(Debug)]
pub struct WatchRequest {
    /// Each topic at most once.
    pub topics: Vec<WatchedTopic>,
    pub mode: ProbeMode,
    /// Whether to wait while all partitions are at their end.
    pub waits: bool,
}

#[derive(Debug)]
pub struct WatchedTopic {
    pub topic: TopicRef,
    /// Each partition at most once.
    pub partitions: Vec<WatchedPartition>,
}

#[derive(Debug, Clone, Copy)]
pub struct WatchedPartition {
    pub partition: u16,
    pub from: u64,
    /// Whether the reader waits for it at another peer too. [`LocalRecords::Unknown`] then does not end the wait.
    pub is_polled: bool,
}

impl WatchedPartition {
    pub fn is_idle(self, found: LocalRecords) -> bool {
        matches!(found, LocalRecords::AtEnd(_)) || (self.is_polled && found == LocalRecords::Unknown)
    }
}

/// The offsets of a partition for one reader. None of them ever decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReadBounds {
    /// The first offset that is not deleted.
    pub log_start: u64,
    /// Where the partition ends for the isolation of the reader.
    pub end: u64,
    /// Where it ends for Kafka's `read_committed`.
    pub committed: u64,
    /// Where it ends for Kafka's `read_uncommitted`.
    pub uncommitted: u64,
}

impl ReadBounds {
    /// `ends` is `None` if the partition has never had a transaction.
    pub fn new(log_start: u64, end: u64, ends: Option<IsolatedEnds>) -> Self {
        let IsolatedEnds { committed, uncommitted } =
            ends.unwrap_or(IsolatedEnds { committed: end, uncommitted: end });
        Self { log_start, end, committed, uncommitted }
    }

    /// The later one of two states of a partition.
    pub fn later(self, other: Self) -> Self {
        Self {
            log_start: self.log_start.max(other.log_start),
            end: self.end.max(other.end),
            committed: self.committed.max(other.committed),
            uncommitted: self.uncommitted.max(other.uncommitted),
        }
    }
}

/// What the probes of one reader have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeMode {
    pub isolation: Isolation,
    /// Whether the end of a follower counts, as for a long poll. The leader may have more records.
    pub may_lag: bool,
}

/// What a watch has found in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalRecords {
    /// There are records at the offset. Those of a compacted partition can change.
    Available { bounds: ReadBounds, is_compacted: bool },
    /// There are none yet.
    AtEnd(ReadBounds),
    /// Only a pull can tell, with an error or with the response of another replica.
    Unknown,
}
