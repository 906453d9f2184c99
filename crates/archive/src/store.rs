//! The operations of a store, with retries and checks.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::archive::{ArchiveCause, ArchiveLocation, ArchiveProblem};

use crate::operation::{StoreAnswer, StoreError, StoreOperation, StoreResult};
use crate::tasks::{Result, TaskIo};

/// Small requests that one task has in flight.
pub(crate) const IN_FLIGHT: usize = 16;
const RETRIES: u32 = 3;
/// The first wait before a retry. Each further one is twice as long.
const RETRY_MS: u64 = 200;

/// The objects below one URL.
#[derive(Clone)]
pub(crate) struct ArchiveBucket {
    pub io: TaskIo,
    pub location: Arc<ArchiveLocation>,
    pub retries: u32,
}

/// Separates damage, after which a reader may go on with other objects, from the failures of the store.
pub(crate) fn split_damage<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(problem) if problem.cause != ArchiveCause::Damaged => Err(problem),
        other => Ok(other),
    }
}

impl ArchiveBucket {
    pub fn new(io: &TaskIo, location: &ArchiveLocation) -> Self {
        Self { io: io.clone(), location: Arc::new(location.clone()), retries: RETRIES }
    }

    pub fn url(&self) -> &str {
        self.location.url.trim_end_matches('/')
    }

    pub fn damaged(&self, key: &str, what: &str) -> ArchiveProblem {
        ArchiveCause::Damaged.with(format!("the object {}/{key} {what}", self.url()))
    }

    fn failed(&self, verb: &str, key: &str, result: StoreResult) -> ArchiveProblem {
        let (cause, reason) = match result {
            Err(StoreError::Refused(reason)) => (ArchiveCause::Refused, reason),
            Err(StoreError::NotFound) => {
                (ArchiveCause::Refused, "not found; check that the bucket exists".to_owned())
            }
            Err(other) => (ArchiveCause::Unavailable, other.to_string()),
            Ok(_) => unreachable!("the answer to another operation than {verb}"),
        };
        cause.with(format!("cannot {verb} {}/{key}: {reason}", self.url()))
    }

    async fn execute(&self, operation: StoreOperation) -> StoreResult {
        for retry in 0..self.retries {
            match self.io.store(self.location.clone(), operation.clone()).await {
                Err(StoreError::Failed(_)) => self.io.sleep(RETRY_MS << retry).await,
                result => return result,
            }
        }
        self.io.store(self.location.clone(), operation).await
    }

    /// Reads and decodes an object, or a part of it. Bytes that do not decode are read again, because the transfer may be at fault.
    pub async fn read<T>(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        decode: impl Fn(Bytes) -> Option<T>,
    ) -> Result<T> {
        for _ in 0..RETRIES {
            let bytes = self.get(key, range.clone()).await?.ok_or_else(|| self.damaged(key, "is missing"))?;
            if let Some(value) = decode(bytes) {
                return Ok(value);
            }
        }
        Err(self.damaged(key, "is damaged"))
    }

    pub async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        match self.execute(StoreOperation::Get { key: key.to_owned(), range }).await {
            Ok(StoreAnswer::Bytes(bytes)) => Ok(Some(bytes)),
            Err(StoreError::NotFound) => Ok(None),
            other => Err(self.failed("read", key, other)),
        }
    }

    /// Whether an object has exactly these bytes. `None` if it does not exist.
    pub async fn compare(&self, key: &str, bytes: &Bytes) -> Result<Option<bool>> {
        for _ in 0..RETRIES {
            match self.get(key, None).await?.map(|found| found == *bytes) {
                Some(false) => {}
                other => return Ok(other),
            }
        }
        Ok(Some(false))
    }

    /// Returns false if the key has other bytes.
    pub async fn create(&self, key: &str, bytes: &Bytes) -> Result<bool> {
        for retry in 0..RETRIES {
            match self.execute(StoreOperation::Create { key: key.to_owned(), bytes: bytes.clone() }).await {
                Ok(_) => return Ok(true),
                // It may be an earlier attempt of ours, or one that never completes.
                Err(StoreError::AlreadyExists) => match self.compare(key, bytes).await? {
                    Some(is_same) => return Ok(is_same),
                    None => self.io.sleep(RETRY_MS << retry).await,
                },
                other => return Err(self.failed("write", key, other)),
            }
        }
        Err(self.failed("write", key, Err(StoreError::AlreadyExists)))
    }

    /// Creates an object with a random key.
    pub async fn put(&self, key: &str, bytes: &Bytes) -> Result<()> {
        let is_written = self.create(key, bytes).await?;
        is_written.then_some(()).ok_or_else(|| self.failed("write", key, Err(StoreError::AlreadyExists)))
    }

    /// The keys, in order.
    pub async fn list(&self, prefix: &str, after: Option<String>) -> Result<Vec<String>> {
        match self.execute(StoreOperation::List { prefix: prefix.to_owned(), after }).await {
            Ok(StoreAnswer::Keys(mut keys)) => {
                keys.sort_unstable();
                Ok(keys)
            }
            other => Err(self.failed("list", prefix, other)),
        }
    }

    pub async fn delete(&self, key: &str) -> Result<()> {
        match self.execute(StoreOperation::Delete { key: key.to_owned() }).await {
            Ok(_) | Err(StoreError::NotFound) => Ok(()),
            other => Err(self.failed("delete", key, other)),
        }
    }

    /// Checks that the store creates, never overwrites, and deletes. `check` gets the key of the probe while that exists.
    pub async fn probe(&self, check: impl AsyncFnOnce(&str) -> Result<()>) -> Result<()> {
        let key = format!("probes/{:016x}", self.io.random());
        self.put(&key, &Bytes::from_static(b"first")).await?;
        let result = match self.create(&key, &Bytes::from_static(b"second")).await {
            Ok(false) => check(&key).await,
            Ok(true) => Err(ArchiveCause::Refused.with(format!(
                "the store of {} overwrites objects, so two hypercubes could destroy the archive; use a store with conditional writes",
                self.url()
            ))),
            Err(problem) => Err(problem),
        };
        result.and(self.delete(&key).await)
    }
}
