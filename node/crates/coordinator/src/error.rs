//! Why a coordinator refuses a request, and what it reports to the log of its process.

use serde::{Deserialize, Serialize};

/// Peers encode the errors with postcard, so new variants go to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum GroupError {
    #[error("the coordinator of the group is not ready; retry later")]
    Unavailable,
    #[error(
        "the coordinator cannot read the request or the stored groups; see its log, and update all peers"
    )]
    Unreadable,
    #[error(
        "disk full: the coordinator cannot store the change; free space, or wait until old messages expire"
    )]
    DiskFull,
    #[error("the consumer groups have used up their memory at the coordinator; delete unused groups")]
    MemoryFull,
    #[error("the group has too many members")]
    GroupFull,
    #[error("the subscription or the assignment is too large")]
    TooLarge,
    #[error("the client may not subscribe to all topics of the group")]
    Forbidden,
    #[error("the group does not exist")]
    UnknownGroup,
    #[error("the group has members; stop them first, or wait until their sessions have timed out")]
    NotEmpty,
    #[error("the consumer does not belong to the group, and has to join it again")]
    UnknownMember,
    #[error("the consumer has missed a rebalance")]
    IllegalGeneration,
    #[error("the group rebalances")]
    Rebalancing,
    #[error("the consumer has no assignor in common with the others")]
    InconsistentProtocol,
    #[error("the group has an assignor of its own, so its members must stop before group.protocol changes")]
    CustomAssignor,
    #[error("a newer consumer has this group.instance.id")]
    FencedInstance,
    #[error("another consumer uses this group.instance.id")]
    UnreleasedInstance,
    #[error("the consumer has to join the group again")]
    FencedEpoch,
    #[error("the consumer has a newer epoch")]
    StaleEpoch,
}

/// An event that administrators should know.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorWarning {
    #[error("the unused consumer group {0:?} has expired")]
    Expired(String),
    #[error(
        "the groups of partition {partition} are not served, because the entry at offset {offset} cannot be read: {reason}; \
         update this peer"
    )]
    Unreadable { partition: u16, offset: u64, reason: String },
}
