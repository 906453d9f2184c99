//! The operations of a store, with retries and checks.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_metadata::archive::{ArchiveCause, ArchiveLocation, ArchiveProblem};

use crate::checkpoint::{CHECKPOINTS, Checkpoint};
use crate::manifest::ObjectPart;
use crate::operation::{StoreAnswer, StoreError, StoreOperation, StoreResult};
use crate::tasks::{Result, TaskIo};

/// Small requests that one task has in flight.
pub(crate) const IN_FLIGHT: usize = 16;
/// How often wrong bytes are read, because the transfer may be at fault.
pub(crate) const READS: u32 = 3;
const RETRIES_MIN: u32 = 3;
/// The first wait before a retry. The next four are each twice as long.
const RETRY_MS: u64 = 200;

/// How long a request is repeated.
#[derive(Clone, Copy)]
pub(crate) struct RetryLimits {
    retries_max: u32,
    /// It ends earlier if no request at all has succeeded for this long.
    silence_ms: u64,
}

impl RetryLimits {
    /// The next round repeats what has failed.
    pub const ROUND: Self = Self { retries_max: 8, silence_ms: 1_000 };
    /// A user waits for the result.
    pub const COMMAND: Self = Self { retries_max: 30, silence_ms: 20_000 };
    /// It would begin again.
    pub const RESTORE: Self = Self { retries_max: 40, silence_ms: 100_000 };
}

/// The objects below one URL.
#[derive(Clone)]
pub(crate) struct ArchiveBucket {
    pub io: TaskIo,
    pub location: Arc<ArchiveLocation>,
    pub retries: RetryLimits,
    /// Whether each object is read after its put. It may become the only copy.
    pub reads_back: bool,
    /// The number of a checkpoint that exists, or 0. While the store denies that one too, no object counts as missing.
    pub sentinel: Rc<Cell<u64>>,
    /// The monotonic time of the last answer.
    answered_ms: Rc<Cell<u64>>,
}

/// Separates damage, after which a reader may go on with other objects, from the failures of the store.
pub(crate) fn split_damage<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(problem) if problem.cause != ArchiveCause::Damaged => Err(problem),
        other => Ok(other),
    }
}

pub(crate) async fn read_part<T>(
    bucket: &ArchiveBucket,
    shard: ShardId,
    part: ObjectPart,
    decode: fn(Bytes) -> Option<T>,
) -> Result<T> {
    bucket
        .read(&part.object.key(shard), Some(part.range()), |bytes| decode(part.within(part.start, &bytes)?))
        .await
}

impl ArchiveBucket {
    pub fn new(io: &TaskIo, location: &ArchiveLocation) -> Self {
        Self {
            io: io.clone(),
            location: Arc::new(location.clone()),
            retries: RetryLimits::ROUND,
            reads_back: false,
            sentinel: Rc::default(),
            answered_ms: Rc::default(),
        }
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

    /// Waits before a retry. Returns false instead after the last one.
    async fn pause(&self, retry: u32, answered_ms: u64) -> bool {
        let RetryLimits { retries_max, silence_ms } = self.retries;
        let is_silent = self.io.now().mono_ms > answered_ms + silence_ms;
        if retry >= retries_max || (retry >= RETRIES_MIN && is_silent) {
            return false;
        }
        self.io.sleep(RETRY_MS << retry.min(4)).await;
        true
    }

    async fn execute(&self, operation: StoreOperation) -> StoreResult {
        let began_ms = self.io.now().mono_ms;
        let mut retry = 0;
        loop {
            let result = self.io.store(self.location.clone(), operation.clone()).await;
            if !matches!(result, Err(StoreError::Failed(_))) {
                self.answered_ms.set(self.io.now().mono_ms);
                return result;
            }
            if !self.pause(retry, self.answered_ms.get().max(began_ms)).await {
                return result;
            }
            retry += 1;
        }
    }

    /// Reads and decodes an object, or a part of it.
    pub async fn read<T>(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        decode: impl Fn(Bytes) -> Option<T>,
    ) -> Result<T> {
        for _ in 0..READS {
            let bytes =
                self.get_known(key, range.clone()).await?.ok_or_else(|| self.damaged(key, "is missing"))?;
            if let Some(value) = decode(bytes) {
                return Ok(value);
            }
        }
        Err(self.damaged(key, "is damaged"))
    }

    /// Gets an object that should exist. It only counts as missing if the other answers of the store agree.
    pub async fn get_known(&self, key: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let began_ms = self.io.now().mono_ms;
        let mut retry = 0;
        loop {
            let found = self.get(key, range.clone()).await?;
            if found.is_some() || failpoints::is_enabled(Failpoint::AbsenceBelieved) {
                return Ok(found);
            }
            if self.has_sentinel().await? && !self.is_listed(key).await? && self.has_sentinel().await? {
                return self.get(key, range).await;
            }
            if !self.pause(retry, began_ms).await {
                return Err(ArchiveCause::Unavailable.with(format!(
                    "{} denies {key}, but lists it or denies its newest checkpoint too; check the store",
                    self.url()
                )));
            }
            retry += 1;
        }
    }

    async fn is_listed(&self, key: &str) -> Result<bool> {
        let prefix = &key[..key.rfind('/').map_or(0, |at| at + 1)];
        Ok(self.list(prefix, Some(key[..key.len() - 1].to_owned())).await?.iter().any(|listed| listed == key))
    }

    /// A volume that is not mounted, or a proxy without its server, denies all objects.
    async fn has_sentinel(&self) -> Result<bool> {
        let sentinel = Checkpoint::key(self.sentinel.get());
        if self.sentinel.get() == 0 || self.get(&sentinel, Some(0..1)).await?.is_some() {
            return Ok(true);
        }
        // A sweep may have deleted it.
        let later = self.list(CHECKPOINTS, Some(sentinel)).await?;
        later
            .iter()
            .filter_map(|key| Checkpoint::number_of(key))
            .for_each(|number| self.sentinel.set(number));
        Ok(false)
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
        for _ in 0..READS {
            match self.get(key, None).await?.map(|found| found == *bytes) {
                Some(false) => {}
                other => return Ok(other),
            }
        }
        Ok(Some(false))
    }

    /// Returns false if the key has other bytes.
    pub async fn create(&self, key: &str, bytes: &Bytes) -> Result<bool> {
        for retry in 0..self.retries.retries_max {
            match self.execute(StoreOperation::Create { key: key.to_owned(), bytes: bytes.clone() }).await {
                Ok(_) => return Ok(true),
                // It may be an earlier attempt of ours, or one that never completes.
                Err(StoreError::AlreadyExists) => match self.compare(key, bytes).await? {
                    Some(is_same) => return Ok(is_same),
                    None => self.io.sleep(RETRY_MS << retry.min(4)).await,
                },
                other => return Err(self.failed("write", key, other)),
            }
        }
        Err(self.failed("write", key, Err(StoreError::AlreadyExists)))
    }

    /// Creates an object with a random key.
    pub async fn put(&self, key: &str, bytes: &Bytes) -> Result<()> {
        let is_written = self.create(key, bytes).await?;
        if is_written && self.reads_back && self.compare(key, bytes).await? != Some(true) {
            return Err(ArchiveCause::Unavailable
                .with(format!("{}/{key} does not return what was written; check the store", self.url())));
        }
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
