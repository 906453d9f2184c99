//! A batch with its place in a partition.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A batch as it was read from a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBatch {
    /// Offset of the first record.
    pub base_offset: u64,
    /// Milliseconds since 1970.
    pub timestamp_ms: u64,
    /// The batch as its publisher encoded it.
    pub batch: Bytes,
}
