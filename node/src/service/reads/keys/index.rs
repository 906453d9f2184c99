//! The last record of each key of a partition, as far as its log was read.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use hcube_api::Problem;
use hcube_api::keys::INDEXING;
use hcube_core::ids::TopicId;
use hcube_core::key::{KeyDigest, KeyHasher};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::table::{LastRecord, LastRecords};
use crate::service::error::not_ready;
use crate::service::publish::key_layout::KeyLayout;
use crate::service::reads::reader::{TopicChunk, damaged};

/// How often an index with tombstones needs the horizon of its partition.
const HORIZON_INTERVAL: Duration = Duration::from_secs(10);

/// A partition has one index for the keys whose home it is, and one for the others. Mostly the second one is empty, so a search of all
/// partitions needs little more memory than that of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IndexId {
    pub topic: TopicId,
    /// The partitioner and the number of partitions.
    pub layout: (&'static str, u16),
    pub partition: u16,
    pub has_strays: bool,
}

#[derive(Debug)]
pub(super) struct KeyIndex {
    pub id: IndexId,
    /// Held by the request that reads the log.
    pub scanning: tokio::sync::Mutex<()>,
    pub bytes: AtomicUsize,
    state: Mutex<IndexState>,
}

#[derive(Debug, Default)]
struct IndexState {
    table: LastRecords,
    /// The next offset to read.
    next: u64,
    /// The index may lack keys until it has reached this offset. A record that was compacted away has its successor before it.
    complete_at: u64,
    log_start: u64,
    horizon: u64,
    /// `None` before the first tombstone.
    horizon_due: Option<Instant>,
    is_evicted: bool,
}

/// The problem of a request that is to be repeated, because it continues to build an index.
pub(super) fn indexing(detail: &str) -> Problem {
    not_ready(detail).with("reason", INDEXING)
}

impl KeyIndex {
    pub fn new(id: IndexId) -> Self {
        Self {
            id,
            scanning: tokio::sync::Mutex::default(),
            bytes: AtomicUsize::new(0),
            state: Mutex::default(),
        }
    }

    fn state(&self) -> Result<MutexGuard<'_, IndexState>, Problem> {
        let state = self.state.lock();
        if state.is_evicted {
            Err(indexing("other reads by key needed the memory of this one"))
        } else {
            Ok(state)
        }
    }

    /// Frees the memory at once. Requests that still use the index fail.
    pub fn evict(&self) {
        if let Ok(mut state) = self.state() {
            *state = IndexState { is_evicted: true, ..IndexState::default() };
        }
    }

    pub fn get(&self, digest: KeyDigest) -> Result<Option<LastRecord>, Problem> {
        Ok(self.state()?.table.get(digest))
    }

    pub fn next(&self) -> Result<u64, Problem> {
        Ok(self.state()?.next)
    }

    /// The next offset to read, unless the index is complete up to `end`.
    pub fn missing(&self, end: u64) -> Result<Option<u64>, Problem> {
        let state = self.state()?;
        Ok(Some(state.next).filter(|next| *next < end.max(state.complete_at)))
    }

    pub fn needs_horizon(&self) -> Result<bool, Problem> {
        Ok(self.state()?.horizon_due.is_some_and(|due| due <= Instant::now()))
    }

    /// Forgets the records that the partition no longer has.
    pub fn trim(&self, log_start: u64, horizon: Option<u64>) -> Result<(), Problem> {
        let mut state = self.state()?;
        if horizon.is_some() {
            state.horizon_due = Some(Instant::now() + HORIZON_INTERVAL);
        }
        let horizon = horizon.unwrap_or(0).max(state.horizon);
        if log_start > state.log_start || horizon > state.horizon {
            state.table.retain(|record| {
                record.offset >= log_start && (!record.is_tombstone || record.offset >= horizon)
            });
            state.log_start = state.log_start.max(log_start);
            state.next = state.next.max(log_start);
            state.horizon = horizon;
            self.bytes.store(state.table.bytes(), Relaxed);
        }
        Ok(())
    }

    /// Adds the chunk at `next`.
    pub fn add(&self, hasher: KeyHasher, layout: KeyLayout, chunk: &TopicChunk) -> Result<(), Problem> {
        self.trim(chunk.log_start, None)?;
        if chunk.first_hole().is_some() {
            let mut state = self.state()?;
            state.complete_at = state.complete_at.max(chunk.high_watermark);
        }
        let is_own = |key: &&[u8]| (layout.home(key) != self.id.partition) == self.id.has_strays;
        for frame in chunk.stored_frames()? {
            let mut changes = Vec::new();
            let visited = frame.batch.each_key(|delta, record| {
                changes.extend(
                    record.key.filter(is_own).map(|key| (hasher.digest(key), delta, record.is_tombstone)),
                );
            });
            visited.map_err(|error| damaged(&error))?;
            let mut state = self.state()?;
            for (digest, delta, is_tombstone) in changes {
                let offset = frame.base_offset + u64::from(delta);
                // A request that was cancelled may finish its chunk late.
                if offset < state.next {
                    continue;
                }
                // A tombstone is only needed against the values of other partitions.
                let is_kept = !is_tombstone || layout.partitions > 1;
                if is_kept && is_tombstone {
                    state.horizon_due.get_or_insert_with(|| Instant::now() + HORIZON_INTERVAL);
                }
                state.table.set(
                    digest,
                    is_kept.then_some(LastRecord { offset, timestamp_ms: frame.timestamp_ms, is_tombstone }),
                );
            }
            state.next = state.next.max(frame.end());
            self.bytes.store(state.table.bytes(), Relaxed);
        }
        Ok(())
    }
}
