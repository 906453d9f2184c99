//! The requests about the archive in object storage. New variants go to the end.

use std::ops::Range;

use bytes::Bytes;
use hcube_core::ids::ShardId;
use hcube_metadata::archive::{ArchiveProblem, ArchiveSettings};
use serde::{Deserialize, Serialize};

use crate::PartitionId;

/// A command of an administrator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveCommand {
    /// Begins to write an archive, or changes its settings.
    Enable(Box<ArchiveSettings>),
    Disable,
    /// Requests a restore point. Those from the returned number on have all that was committed before.
    Checkpoint,
    /// Ends the pauses of floor and retention. A fenced hypercube continues its archive, unless another has taken it over.
    Resume,
    /// Sets how long records stay on the disks. `None` brings all back. From [`hcube_core::feature::TIERING`] on.
    LocalRetention(Option<u64>),
}

/// The number of a checkpoint.
pub type ArchiveOutcome = Result<u64, ArchiveProblem>;

/// The last entry of a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardTip {
    pub shard: ShardId,
    pub term: u64,
    pub index: u64,
}

/// A step of the round that makes a checkpoint. `round` is a random number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoundStep {
    /// Returns the tips that a barrier would have now.
    Survey,
    /// Captures the shards that the peer leads, and returns their tips. Nothing after a tip becomes visible until the release, or
    /// until the limit has passed.
    Barrier {
        round: u64,
        limit_ms: u64,
    },
    Release {
        round: u64,
    },
    /// Waits for the state at the tip, and confirms the leadership.
    Confirm {
        round: u64,
        shard: ShardId,
    },
    /// A message for the peer's archiver.
    Work(Bytes),
    /// Reads records from the last checkpoint. A peer only asks itself. The answer is `CompactedRecords`, unless the store fails.
    Fetch {
        shard: ShardId,
        partition: PartitionId,
        offsets: Range<u64>,
    },
    /// Whether the peer knows this turn of the tiering, and has all its records back. From [`hcube_core::feature::TIERING`] on.
    Returned {
        id: u64,
        turn: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoundAnswer {
    Tips(Vec<ShardTip>),
    /// With the time of most clocks, in milliseconds since 1970.
    Released {
        is_intact: bool,
        time_ms: Option<u64>,
    },
    Confirmed,
    Worked(Bytes),
    Returned(bool),
}
