//! The two ends of a partition. They differ only if it has had a transaction.

use serde::{Deserialize, Serialize};

/// The offset after all that a partition stores, with markers and the messages of open and aborted transactions.
///
/// Use it to delete, to count, and to find out whether a partition is unused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct StoredEnd(pub u64);

/// The offset after the last message that hcube's readers can receive now. Acknowledged messages may wait behind it.
///
/// Use it to deliver, and to find out whether a reader has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct VisibleEnd(pub u64);
