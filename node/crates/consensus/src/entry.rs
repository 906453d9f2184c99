//! Kinds of log entries, and their encoding in the log and in messages.

use bytes::Bytes;
use hcube_core::codec::DecodeError;
use raft::eraftpb::EntryType;

use crate::conf::ConfChange;

/// Data of the state machine. Empty for the first entry of a new leader.
pub(crate) const NORMAL: u8 = 0;
/// A configuration change.
pub(crate) const CONF: u8 = 1;

/// The kind of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// Data given to [`crate::Shards::propose`], or the empty first entry of a new leader.
    Normal,
    /// A configuration change.
    Conf {
        /// The version given to [`crate::Shards::propose_conf`].
        version: u64,
    },
}

impl EntryKind {
    /// Determines the kind of an entry read from the log.
    ///
    /// # Errors
    /// If the kind is unknown, or the data is not a valid configuration change.
    pub fn of(kind: u8, data: &Bytes) -> Result<Self, DecodeError> {
        match entry_type(kind)? {
            EntryType::EntryNormal => Ok(Self::Normal),
            _ => Ok(Self::Conf { version: ConfChange::decode(data)?.version }),
        }
    }
}

/// Converts a kind to the type used by `raft`.
pub(crate) fn entry_type(kind: u8) -> Result<EntryType, DecodeError> {
    match kind {
        NORMAL => Ok(EntryType::EntryNormal),
        CONF => Ok(EntryType::EntryConfChangeV2),
        value => Err(DecodeError::Unknown { what: "entry kind", value: value.into() }),
    }
}

/// Converts a type used by `raft` to a kind.
pub(crate) fn kind_of(entry_type: EntryType) -> u8 {
    match entry_type {
        EntryType::EntryNormal => NORMAL,
        EntryType::EntryConfChangeV2 => CONF,
        EntryType::EntryConfChange => unreachable!("the old type is neither proposed nor decoded"),
    }
}
