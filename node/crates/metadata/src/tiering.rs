//! Whether old records may be in the archive only. See `docs/internals/tiering.md`.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// Exists from when a local retention is set, until all replicas have their records back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tiering {
    /// Random. What a slot has recorded under another one may be about another archive.
    pub id: u64,
    /// How long records stay on the disks. `None` while they return there.
    pub local_retention_ms: Option<u64>,
    /// Counts the changes of the local retention.
    pub turn: u64,
    /// After damage, a loss or a fence, only a restore point from this number on shows that the archive has all tiered records.
    pub whole_from: u64,
}

impl Tiering {
    /// The allowed local retentions: a second to ten years.
    pub const RETENTIONS_MS: RangeInclusive<u64> = 1_000..=3_650 * 86_400_000;

    /// Tiering that begins.
    #[must_use]
    pub fn new(id: u64, local_retention_ms: u64) -> Self {
        Self { id, local_retention_ms: Some(local_retention_ms), turn: 0, whole_from: 0 }
    }
}
