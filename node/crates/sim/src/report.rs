//! Statistics of a run.

use crate::counters::{AdminCounters, EventCounters};

/// Statistics of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunReport {
    /// The seed.
    pub seed: u64,
    /// Hash of all events. Equal for runs with the same seed.
    pub trace: u64,
    /// Acknowledged batches.
    pub commits: u64,
    /// Those that are stored as a Kafka producer sent them.
    pub kafka_batches: u64,
    /// Acknowledged batches of connections with several in flight.
    pub pipelined: u64,
    /// Acknowledged records. All of them were found again.
    pub records: u64,
    /// Elections.
    pub elections: u64,
    /// Batches that publishers sent again.
    pub retries: u64,
    /// Completed topic life cycles.
    pub lifecycles: u64,
    /// Acknowledged changes of the access rules.
    pub access_changes: u64,
    /// Runs of records that consumers of groups have received.
    pub leases: u64,
    /// Runs that were delivered before.
    pub redeliveries: u64,
    /// Acknowledged offsets of a Kafka group.
    pub kafka_commits: u64,
    /// Assignments in that group while it had members of both protocols.
    pub mixed_assignments: u64,
    /// Acknowledgements whose durability was checked on the disks.
    pub durability_checks: u64,
    /// Number of vertices on the longest path of a request.
    pub longest_path: u64,
    /// Polls that were answered with the result of another poll.
    pub coalesced_polls: u64,
    /// Changed placements.
    pub moves: u64,
    /// Configurations of shards.
    pub configurations: u64,
    /// Joint configurations.
    pub joint: u64,
    /// Raised feature levels.
    pub raises: u64,
    /// Number of peers at the end.
    pub peers: u64,
    /// Faults and storage events.
    pub events: EventCounters,
    /// Operations of the administrator.
    pub operations: AdminCounters,
    /// Lost frames.
    pub frames_lost: u64,
    /// Duplicated frames.
    pub frames_repeated: u64,
    /// Simulated time in milliseconds.
    pub simulated_ms: u64,
}

/// Statistics of a run with a compacted topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionReport {
    /// Hash of all events. Equal for runs with the same seed.
    pub trace: u64,
    /// Acknowledged records.
    pub records: u64,
    /// Those that were gone in the end.
    pub removed: u64,
    /// Tables of readers that were compared with the log.
    pub tables: u64,
    /// Ends of partitions that watches have reported.
    pub caught_up: u64,
    /// Faults and storage events.
    pub events: EventCounters,
}

/// Statistics of a run with transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TransactionReport {
    /// Hash of all events. Equal for runs with the same seed.
    pub trace: u64,
    /// Transactions that were committed.
    pub committed: u64,
    /// All others.
    pub aborted: u64,
    /// Processes that another one has fenced.
    pub fenced: u64,
    /// Faults and storage events.
    pub events: EventCounters,
}

/// Statistics of a run with an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ArchiveRunReport {
    /// Hash of all events. Equal for runs with the same seed.
    pub trace: u64,
    /// Complete checkpoints. Each was restored.
    pub restored: u64,
    /// All others.
    pub incomplete: u64,
    /// Hypercubes that have continued the archive of another one.
    pub takeovers: u64,
    /// Objects that were deleted.
    pub deleted: u64,
    /// Operations that took effect after they had failed.
    pub late: u64,
    /// Reads with a wrong bit.
    pub flipped: u64,
}

/// Statistics of a run with tiering.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TieringReport {
    /// Hash of all events. Equal for runs with the same seed.
    pub trace: u64,
    /// Reads of records that were remote on some replica.
    pub cold_reads: u64,
    /// Reads that have failed because of the store.
    pub refused_reads: u64,
}
