//! What clients, coordinators and partitions send each other about transactions. All of it needs
//! [`feature::TRANSACTIONS`](hcube_core::feature::TRANSACTIONS), and is encoded with postcard.
//!
//! The slot of a [`TransactionalId`] *coordinates* its transactions. The partitions that one of them writes to are its *participants*.

use std::fmt;

use bytes::Bytes;
use hcube_core::access::{ISSUER_SCOPE, SCOPE_SEPARATOR};
use hcube_core::ids::Slot;
use hcube_core::topic::{alias_of, slot_of};
use serde::{Deserialize, Serialize};

use crate::PartitionId;

/// Bytes in the name of a transactional ID.
pub const ID_BYTES_MAX: usize = 1_000;
/// After this epoch, a producer gets a new number. Kafka's clients reserve the next one.
pub const EPOCH_MAX: u16 = 32_766;

/// Names a producer across its restarts. It has one transaction at a time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransactionalId {
    /// The namespace or identity whose clients have the ID. Empty for the hypercube's own namespace.
    pub scope: String,
    pub name: String,
}

impl TransactionalId {
    /// The slot that coordinates its transactions.
    pub fn slot(&self, slots: u16) -> Slot {
        slot_of(&alias_of(&self.to_string()), 0, slots)
    }

    pub fn bytes(&self) -> usize {
        4 + self.scope.len() + self.name.len()
    }

    /// The IDs of a tenant share a quota. Other issuers can make any number of identities, so they count as one.
    pub fn tenant(&self) -> &str {
        if self.scope.starts_with(ISSUER_SCOPE) { ISSUER_SCOPE } else { &self.scope }
    }
}

impl fmt::Display for TransactionalId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.scope.is_empty() { "" } else { SCOPE_SEPARATOR };
        write!(out, "{}{separator}{}", self.scope, self.name)
    }
}

/// The instance of a producer that may use a transactional ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProducerEpoch {
    /// Kafka's producer ID.
    pub number: u64,
    pub epoch: u16,
}

impl ProducerEpoch {
    /// The first epoch of a producer with a random number.
    pub fn first(random: u64) -> Self {
        Self { number: (random >> 1).max(1), epoch: 0 }
    }
}

/// Identifies a transaction at its coordinator: the log entry that began it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Serial {
    pub term: u64,
    pub index: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Participant {
    pub partition: PartitionId,
    pub slot: Slot,
}

/// A change at the coordinator. A `fresh` producer is used if the ID is new, or its epochs are used up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionChange {
    /// Fences the producer of an ID, aborts its open transaction, and returns the next one.
    Init {
        timeout_ms: u32,
        /// The producer of a sender that wants to continue after an error. It stays fenced if another one has taken over.
        current: Option<ProducerEpoch>,
        fresh: ProducerEpoch,
        /// The sender's number for the next transaction. Nothing changes if this one or a later one was committed.
        sequence: Option<u64>,
    },
    /// Adds participants, and begins a transaction if none is open.
    Join { producer: ProducerEpoch, participants: Vec<Participant> },
    /// Commits or aborts. With `fresh`, as in KIP-890, it also returns the next producer, so that no late request of this transaction
    /// can reach the next one.
    Decide { producer: ProducerEpoch, commits: bool, fresh: Option<ProducerEpoch> },
    /// Aborts a transaction because its time is up, or for an administrator, and fences its producer. Returns nothing if it is not open.
    Expire { serial: Serial, fresh: ProducerEpoch },
    /// From the leader: all participants have the outcome.
    Complete { serial: Serial },
    /// A request of the older protocol. From [`hcube_core::feature::STAMPS`] on.
    Stamped { producer: ProducerEpoch, stamp: u64, request: StampedRequest },
}

impl TransactionChange {
    /// The participants that it adds, if it is a join.
    pub fn participants(&self) -> Option<&[Participant]> {
        match self {
            Self::Join { participants, .. }
            | Self::Stamped { request: StampedRequest::Join(participants), .. } => Some(participants),
            _ => None,
        }
    }

    /// Whether it can end an open transaction.
    pub fn may_end(&self) -> bool {
        self.participants().is_none()
            && !matches!(self, Self::Stamped { request: StampedRequest::Offsets(_), .. })
    }

    pub fn commits(&self) -> bool {
        matches!(
            self,
            Self::Decide { commits: true, .. }
                | Self::Stamped { request: StampedRequest::Decide { commits: true }, .. }
        )
    }
}

/// A request that the coordinator applies if its [stamp](crate::stamps) is valid.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StampedRequest {
    Join(Vec<Participant>),
    Decide {
        commits: bool,
    },
    /// Precedes the offsets for a group. They are held with the stamp of the response, which is valid in this transaction only.
    Offsets(Participant),
}

/// A question to the coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionQuery {
    /// Returns the serial, if the producer has an open transaction with this participant.
    Verify {
        producer: ProducerEpoch,
        participant: Participant,
    },
    /// Returns the serial of the transaction that is open or ending.
    Serial,
    Describe,
    /// Like `Verify`, with the lowest valid stamp of a batch. From [`hcube_core::feature::STAMPS`] on.
    VerifyStamp {
        producer: ProducerEpoch,
        participant: Participant,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionAnswer {
    /// The producer for the next transaction.
    Producer(ProducerEpoch),
    Serial(Serial),
    /// See [`TransactionChange::Init::sequence`].
    AlreadyCommitted,
    Nothing,
    /// The open transaction, and the lowest stamp that is valid for the next request of this kind.
    Stamped {
        serial: Serial,
        stamp: u64,
    },
}

/// Why a request for a transaction has had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TransactionError {
    #[error("the transactional ID is unknown or has expired; initialize the producer again")]
    UnknownId,
    #[error("fenced: the transaction has timed out, or a newer producer has its transactional ID")]
    Fenced,
    #[error("the request does not fit the state of the transaction")]
    InvalidState,
    #[error("the previous transaction is still ending; retry later")]
    Busy,
    #[error("limit reached: too many transactional IDs; reuse them, or wait an hour until idle ones expire")]
    TooManyIds,
    #[error("too many open or recently aborted transactions in one slot; retry later")]
    TooManyOpen,
    #[error(
        "limit reached: too many partitions or offsets in the open transactions of this client; commit more often"
    )]
    TooLarge,
    /// Its repeat may have this stamp.
    #[error("the request may belong to an earlier transaction; send it again")]
    OldStamp(u64),
}

/// The transaction of a batch, as its producer names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionRef {
    pub id: TransactionalId,
    pub producer: ProducerEpoch,
    /// Whether the batch adds its partition to the transaction, as in KIP-890. Otherwise the producer has done that before.
    pub joins: bool,
    /// In the older protocol, from [`hcube_core::feature::STAMPS`] on. It is a section of the frame.
    #[serde(skip)]
    pub stamp: Option<u64>,
    /// A random number of the connection, if a batch with an old stamp may begin the transaction [tentatively](TentativeStart). Also a section.
    #[serde(skip)]
    pub connection: Option<u64>,
}

/// A transaction whose first batch in a partition had an old stamp, and may thus be a late one of an aborted transaction.
///
/// The client has then given its sequence to another batch, which must not count as a duplicate. From [`hcube_core::feature::STAMPS`] on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TentativeStart {
    /// That of the first batch. Only its batches need no valid stamp.
    pub connection: u64,
    /// Of the last batches, as many as are deduplicated.
    pub checksums: Vec<u32>,
}

/// The outcome of a transaction, for one participant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionEnd {
    pub participant: Participant,
    pub id: TransactionalId,
    pub serial: Serial,
    pub commits: bool,
}

/// A transaction as a participant knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionHead {
    pub id: TransactionalId,
    pub serial: Serial,
    pub producer: ProducerEpoch,
}

/// What a batch in the log means for a transaction. Those between the first one and the marker belong to it by their producer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionMark {
    Begin(TransactionHead),
    /// The batch is a marker: a hole of one offset, or the records that were held.
    End {
        id: TransactionalId,
        commits: bool,
    },
    /// With the connection of a [`TentativeStart`].
    BeginTentatively(TransactionHead, u64),
}

impl TransactionMark {
    /// The connection of a [`TentativeStart`].
    pub fn tentative_connection(&self) -> Option<u64> {
        if let Self::BeginTentatively(_, connection) = self { Some(*connection) } else { None }
    }
}

/// A command without an offset. Times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionCommand {
    Change {
        id: TransactionalId,
        change: TransactionChange,
        term: u64,
        /// An end needs none.
        time_ms: Option<u64>,
    },
    /// Removes the IDs that have no transaction, and were last used before this time.
    ForgetIdle { before_ms: u64 },
    /// See [`TransactionalPublish::is_held`](crate::request::TransactionalPublish::is_held).
    Hold { partition: PartitionId, head: TransactionHead, time_ms: u64, batch: Bytes },
    /// Aborts held records.
    Discard { partition: PartitionId, id: TransactionalId },
    /// Like `ForgetIdle`, for one tenant. From [`hcube_core::feature::TRANSACTION_SHARES`] on.
    ForgetIdleOf { tenant: String, before_ms: u64 },
}

/// Which records a reader sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Isolation {
    /// Committed ones, for hcube's own readers. The partition seems to end after a record, so each hole has one after it.
    #[default]
    Visible,
    /// Kafka's `read_committed`: committed ones before the oldest open transaction. A response may end with a hole.
    Committed,
    /// Kafka's `read_uncommitted`: also open and aborted ones. A response may end with a hole.
    Uncommitted,
    /// Committed and open ones, for reads by key. A response may end with a hole.
    Unaborted,
    /// Committed ones, also behind open transactions, whose records look like holes. From [`hcube_core::feature::CUTS`] on.
    Settled,
}

/// Where a partition with transactions ends for Kafka's readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsolatedEnds {
    pub committed: u64,
    pub uncommitted: u64,
}

/// Identifies a pause of commits at one leader. If its beginning and its end return the same one, it was not interrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseTicket {
    pub term: u64,
    /// The last entry of the log when the pause began.
    pub index: u64,
}
