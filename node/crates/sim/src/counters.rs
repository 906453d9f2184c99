//! Counters that the simulation updates during a run.

use crate::fault_kind::FaultKind;

/// Number of faults and storage events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventCounters {
    /// Injected faults by kind, in the order of [`FaultKind::ALL`].
    pub faults: [u64; FaultKind::ALL.len()],
    /// Machines that lost power for any reason.
    pub crashes: u64,
    /// Clocks that were set to a wrong time, also at the start.
    pub wrong_clocks: u64,
    /// Torn bytes that were removed from logs.
    pub torn_bytes: u64,
    /// Flushes into sorted files.
    pub flushes: u64,
    /// Steps of compactions by key.
    pub compaction_steps: u64,
    /// Flushes that left batches in log segments.
    pub left_in_segments: u64,
    /// Flushes that merged files.
    pub merges: u64,
    /// Files reported for a rewrite because they pinned an underused segment.
    pub underused_segments: u64,
    /// Batches received by replicas that restored a snapshot.
    pub received_batches: u64,
    /// Deleted log segments.
    pub reclaimed: u64,
    /// Fetches of old entries for followers.
    pub fetches: u64,
    /// Times a peer detected a full disk.
    pub full: u64,
    /// Processes that exited because of a disk error.
    pub sync_errors: u64,
    /// Damaged replicas that had to be replaced.
    pub damaged: u64,
    /// Injured disks that became whole again.
    pub repairs: u64,
    /// Starts that were correctly refused.
    pub refused_starts: u64,
    /// Frames from processes that are not members.
    pub refused_frames: u64,
    /// Received invitations.
    pub invitations: u64,
    /// Machines that became members.
    pub joined: u64,
    /// Interrupted attempts to become a member.
    pub interrupted_joins: u64,
    /// Peers that exited after they were removed.
    pub left: u64,
}

/// Number of completed operations of the administrator.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AdminCounters {
    /// Peers that joined at a new vertex.
    pub joins: u64,
    /// Peers that were drained and removed.
    pub leaves: u64,
    /// Cancelled drains.
    pub cancels: u64,
    /// Replacements of lost peers.
    pub replacements: u64,
    /// Changes of the replication factor.
    pub replications: u64,
    /// Changes of the number of read replicas.
    pub readers: u64,
    /// Pauses of replica moves.
    pub pauses: u64,
    /// Rejected changes.
    pub rejections: u64,
    /// Requests that were sent again.
    pub retries: u64,
}
