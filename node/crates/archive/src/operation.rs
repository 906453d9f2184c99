//! The four operations of an object store.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hcube_metadata::archive::ArchiveLocation;

/// An operation to execute once, concurrently with others. Each needs a [`StoreResult`], also after a timeout.
#[derive(Debug, Clone)]
pub struct StoreRequest {
    pub id: u64,
    pub location: Arc<ArchiveLocation>,
    pub operation: StoreOperation,
}

/// Keys are relative to the URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreOperation {
    /// Creates an object, only if the key has none.
    Create {
        key: String,
        bytes: Bytes,
    },
    /// A range beyond the end of the object returns fewer bytes.
    Get {
        key: String,
        range: Option<Range<u64>>,
    },
    /// Returns all keys with a prefix, which ends with a slash, that are greater than a key. Their order does not matter.
    List {
        prefix: String,
        after: Option<String>,
    },
    Delete {
        key: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreAnswer {
    Done,
    Bytes(Bytes),
    Keys(Vec<String>),
}

/// The texts reach the metadata and the log, so they must have no credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("not found")]
    NotFound,
    /// Also for a conflict with a create that is still in progress.
    #[error("the object already exists")]
    AlreadyExists,
    /// A retry would fail too.
    #[error("{0}")]
    Refused(String),
    /// The operation may still take effect.
    #[error("{0}")]
    Failed(String),
}

pub type StoreResult = Result<StoreAnswer, StoreError>;
