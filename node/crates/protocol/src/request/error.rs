//! Why requests fail. Peers encode the errors with postcard, so new variants go to the end.

use hcube_core::access::{AccessTooLarge, QuotaReached};
use hcube_core::ids::NodeId;
use hcube_metadata::ChangeError;
use hcube_metadata::command::CommandError;
use serde::{Deserialize, Serialize};

use super::TopicInfo;
use crate::slot::SequenceError;
use crate::slot::progress::OPEN_RECORDS_MAX;
use crate::transaction::TransactionError;

/// Why a request failed. Unless a variant says otherwise, nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    #[error("unknown topic or partition")]
    UnknownTopic,
    #[error("the topic exists with different settings")]
    TopicExists(Box<TopicInfo>),
    #[error("{}", CommandError::TooMany)]
    TooManyTopics,
    /// The offset is deleted or does not exist yet.
    #[error(
        "offset {wanted} is out of range: the partition has offsets from {log_start} to {high_watermark}"
    )]
    OutOfRange {
        wanted: u64,
        /// The first offset that is not deleted.
        log_start: u64,
        /// The offset of the next record.
        high_watermark: u64,
    },
    #[error(
        "limit reached: the slot has no space for another registration, partition or consumer; \
         delete unused topics, publishers or consumer groups"
    )]
    StateFull,
    /// The request is invalid, although the peer that received it from the client should have rejected it.
    #[error("invalid request: {0}")]
    Invalid(String),
    /// Records before this batch are missing.
    #[error("sequence gap: expected sequence {expected}")]
    SequenceGap { expected: u64 },
    /// The sequence number was used before, but the batch is too old to detect a duplicate.
    #[error("the sequence is too old to detect a duplicate")]
    SequenceTooOld,
    /// A newer registration of the same publisher is active.
    #[error("fenced: the same publisher has a newer registration, with epoch {epoch}")]
    Fenced { epoch: u32 },
    #[error("unknown or expired producer; register the publisher again")]
    UnknownProducer,
    /// No leader was available before the timeout.
    #[error("timed out waiting for a leader; check `hcube cluster status`")]
    NoLeader,
    /// The request may have been executed, or may still be.
    #[error("unknown outcome: the request may have been executed; check its effect before you retry")]
    OutcomeUnknown,
    #[error("the node has no such replica")]
    ReplicaNotFound,
    #[error("this peer has too many requests, was paused or is shutting down; retry later")]
    Overloaded,
    /// The leader's disk is full.
    #[error(
        "disk full: the partition's leader refuses publishes; free space, or wait until old messages expire"
    )]
    DiskFull,
    #[error("cannot read the records: {0}")]
    Read(String),
    /// The receiving node is not the leader. Contains the leader's node ID if it is known.
    #[error("not the leader")]
    NotLeader(Option<NodeId>),
    /// The change of members or placement is not allowed.
    #[error(transparent)]
    Change(ChangeError),
    /// The receiving peer was removed from the cluster. Only its own clients get this error.
    #[error("this peer was removed from the cluster; use another peer")]
    Removed,
    /// The slot has too many active producers to accept another one.
    #[error("too many active producers in one slot; retry later")]
    TooManyProducers,
    #[error("{AccessTooLarge}")]
    AccessTooLarge,
    #[error("unknown consumer group")]
    UnknownGroup,
    #[error("{}", CommandError::GroupOrder)]
    GroupOrder,
    #[error("{}", CommandError::TooManyGroups)]
    TooManyGroups,
    /// The group has too many unfinished or dead records in the partition to receive new ones.
    #[error(
        "limit reached: the group has {OPEN_RECORDS_MAX} unfinished or dead messages in one partition; acknowledge \
         messages in flight, and retry or discard dead ones"
    )]
    GroupFull,
    /// The owner of the topic has reached its quota.
    #[error(transparent)]
    Quota(QuotaReached),
    /// A forwarded publish is not in its place, see [`crate::frame::PublishOrder`]. Its sender repeats it.
    #[error("the publish has overtaken another one, or is meant for another term")]
    OutOfOrder { leader: NodeId, term: u64 },
    /// The settings of the topic have changed since they were read.
    #[error("{}", CommandError::Conflict)]
    Conflict,
    /// The request was not forwarded, because the leader could not decode it.
    #[error("the peer that serves this request has an older version; retry when the update is complete")]
    OldLeader,
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// A replica that fetches records gets this error if only the sender's copy is damaged.
    #[error("the messages at offsets {first} to {} of partition {partition} are damaged on all replicas", end - 1)]
    Damaged { partition: u16, first: u64, end: u64 },
    /// From [`hcube_core::feature::TIERING`] on.
    #[error("the messages are in the archive, which cannot be read now: {0}")]
    Store(String),
}

impl From<SequenceError> for Error {
    fn from(error: SequenceError) -> Self {
        match error {
            SequenceError::Gap { expected } => Self::SequenceGap { expected },
            SequenceError::TooOld => Self::SequenceTooOld,
            SequenceError::Fenced { epoch } => Self::Fenced { epoch },
            SequenceError::UnknownProducer => Self::UnknownProducer,
        }
    }
}

impl Error {
    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::OutcomeUnknown
                | Self::NoLeader
                | Self::NotLeader(_)
                | Self::Overloaded
                | Self::DiskFull
                | Self::Removed
                | Self::TooManyProducers
                | Self::GroupFull
                | Self::OldLeader
                | Self::Store(_)
                | Self::Transaction(TransactionError::Busy | TransactionError::TooManyOpen)
        )
    }
}
