//! The log of one replica as seen by `raft`. Recent entries are in memory; older ones have to be read from disk.

mod snapshot;

use std::cell::RefCell;
use std::collections::VecDeque;

use bytes::Bytes;
use hcube_core::conf::ConfState;
use hcube_core::ids::ReplicaId;
use hcube_log::{Base, Entry, HardState, LogPosition, RecoveredEntry};
use raft::eraftpb;
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

pub use snapshot::SnapshotData;

use crate::conf;
use crate::entry::entry_type;

/// Entries that have to be read from the log.
#[derive(Debug)]
pub(crate) struct LogFetch {
    /// Index of the first entry.
    pub low: u64,
    /// Positions of the entries.
    pub positions: Vec<LogPosition>,
    /// Context that `raft` needs with the result.
    pub context: GetEntriesContext,
}

/// An entry whose data may no longer be in memory.
#[derive(Debug, Clone, Copy)]
struct EntryMeta {
    term: u64,
    /// Kind as encoded in the log. Already validated.
    kind: u8,
    /// Position of the data, once it is written.
    position: Option<LogPosition>,
    bytes: u32,
}

/// The log of one replica. `raft` can read entries before they are durable.
#[derive(Debug)]
pub(crate) struct Store {
    hard_state: HardState,
    /// Configuration at the base.
    conf: ConfState,
    /// Initial configuration for `raft`.
    initial: ConfState,
    base_index: u64,
    base_term: u64,
    snapshot: SnapshotData,
    /// Entries after the base, without gaps.
    metas: VecDeque<EntryMeta>,
    /// Data of the most recent entries.
    cache: VecDeque<Bytes>,
    cached_bytes: usize,
    cache_limit: usize,
    /// Entries read from the log for a follower, with the index of the first one.
    fetched: Option<(u64, Vec<Bytes>)>,
    log_fetches: RefCell<Vec<LogFetch>>,
}

impl Store {
    /// Creates the store from a recovered log. `tail` contains the data of the last entries.
    pub fn new(
        hard_state: HardState,
        base: &Base,
        entries: &[RecoveredEntry],
        tail: Vec<Bytes>,
        cache_limit: usize,
    ) -> Self {
        let meta = |entry: &RecoveredEntry| EntryMeta {
            term: entry.term,
            kind: entry.kind,
            position: Some(entry.position),
            bytes: entry.position.length,
        };
        let metas: VecDeque<_> = entries.iter().map(meta).collect();
        assert!(tail.len() <= metas.len(), "more data than entries");
        Self {
            hard_state,
            conf: base.conf.clone(),
            initial: base.conf.clone(),
            base_index: base.index,
            base_term: base.term,
            snapshot: SnapshotData { state: base.state.clone(), files: base.files.clone() },
            metas,
            cached_bytes: tail.iter().map(Bytes::len).sum(),
            cache: tail.into(),
            cache_limit,
            fetched: None,
            log_fetches: RefCell::default(),
        }
    }

    /// Creates the store of an empty log.
    pub fn empty() -> Self {
        Self::new(HardState::default(), &Base::default(), &[], Vec::new(), 0)
    }

    pub fn last(&self) -> u64 {
        self.base_index + self.metas.len() as u64
    }

    pub fn base_index(&self) -> u64 {
        self.base_index
    }

    /// The base, without its files.
    pub fn base(&self) -> Base {
        let state = self.snapshot.state.clone();
        Base {
            index: self.base_index,
            term: self.base_term,
            conf: self.conf.clone(),
            state,
            ..Base::default()
        }
    }

    /// Sets the configuration for a new `raft` instance.
    pub fn set_initial(&mut self, conf: ConfState) {
        self.initial = conf;
    }

    /// Current term, vote and commit index.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns whether the term or the vote has changed.
    pub fn set_hard_state(&mut self, new: HardState) -> bool {
        let old = std::mem::replace(&mut self.hard_state, new);
        (old.term, old.vote) != (new.term, new.vote)
    }

    /// Appends entries and replaces existing ones from the first index on.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        assert!(first > self.base_index && first <= self.last() + 1, "entries must continue the log");
        let keep = usize::try_from(first - self.base_index - 1).expect("the log's tail fits in memory");
        let drop = self.metas.len() - keep;
        self.metas.truncate(keep);
        for _ in 0..drop {
            if let Some(data) = self.cache.pop_back() {
                self.cached_bytes -= data.len();
            }
        }
        for Entry { term, kind, data, .. } in entries {
            let bytes = u32::try_from(data.len()).expect("entries are smaller than 4 GiB");
            self.metas.push_back(EntryMeta { term: *term, kind: *kind, position: None, bytes });
            self.cached_bytes += data.len();
            self.cache.push_back(data.clone());
        }
        self.fetched = None;
    }

    /// Sets the position of an entry, unless the entry was replaced in the meantime.
    pub fn written(&mut self, index: u64, term: u64, position: LogPosition) {
        if let Some(meta) = self.meta_mut(index).filter(|meta| meta.term == term) {
            meta.position = Some(position);
        }
    }

    /// Position of an entry, or `None` if it is not written yet.
    pub fn position(&self, index: u64) -> Option<LogPosition> {
        self.meta_at(index)?.position
    }

    pub fn kind(&self, index: u64) -> Option<u8> {
        Some(self.meta_at(index)?.kind)
    }

    /// Location of an entry's data.
    pub fn locate(&self, index: u64) -> Option<Located> {
        let meta = self.meta_at(index)?;
        let data = self.cached(index).cloned();
        match (data, meta.position) {
            (Some(data), _) => Some(Located::Memory(data)),
            (None, Some(position)) => Some(Located::Disk(position)),
            (None, None) => unreachable!("an entry without a position stays in memory"),
        }
    }

    /// Drops the data of applied and written entries while the cache exceeds its limit.
    pub fn trim(&mut self, applied: u64) {
        while self.cached_bytes > self.cache_limit {
            let oldest = self.last() + 1 - self.cache.len() as u64;
            let written = self.meta_mut(oldest).is_some_and(|meta| meta.position.is_some());
            if oldest > applied || !written {
                break;
            }
            if let Some(data) = self.cache.pop_front() {
                self.cached_bytes -= data.len();
            }
        }
    }

    /// Moves the base to an applied index. Later entries are kept.
    pub fn flush(&mut self, index: u64, term: u64, conf: ConfState, snapshot: SnapshotData) {
        assert!(index >= self.base_index && index <= self.last(), "the flush index must be within the log");
        let gone = usize::try_from(index - self.base_index).expect("the log's tail fits in memory");
        self.metas.drain(..gone);
        while self.cache.len() > self.metas.len() {
            if let Some(data) = self.cache.pop_front() {
                self.cached_bytes -= data.len();
            }
        }
        (self.base_index, self.base_term, self.conf, self.snapshot) = (index, term, conf, snapshot);
    }

    /// Replaces the log by a snapshot.
    pub fn restore(&mut self, index: u64, term: u64, conf: ConfState, snapshot: SnapshotData) {
        (self.base_index, self.base_term, self.conf, self.snapshot) = (index, term, conf, snapshot);
        self.metas.clear();
        self.cache.clear();
        self.cached_bytes = 0;
        self.fetched = None;
    }

    pub fn set_fetched(&mut self, fetched: Option<(u64, Vec<Bytes>)>) {
        self.fetched = fetched;
    }

    pub fn take_log_fetches(&self) -> Vec<LogFetch> {
        self.log_fetches.take()
    }

    fn meta_mut(&mut self, index: u64) -> Option<&mut EntryMeta> {
        let at = self.meta_position(index)?;
        self.metas.get_mut(at)
    }

    /// Position of an entry in `metas`, or `None` if it is flushed.
    fn meta_position(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.base_index + 1)?).ok()
    }

    fn cached(&self, index: u64) -> Option<&Bytes> {
        let first = self.last() + 1 - self.cache.len() as u64;
        self.cache.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    fn data(&self, index: u64) -> Option<&Bytes> {
        self.cached(index).or_else(|| {
            let (first, entries) = self.fetched.as_ref()?;
            entries.get(usize::try_from(index.checked_sub(*first)?).ok()?)
        })
    }

    fn meta_at(&self, index: u64) -> Option<&EntryMeta> {
        self.metas.get(self.meta_position(index)?)
    }

    /// End of the longest range from `low` up to `high` with at most `max_bytes`. Contains at least one entry.
    fn within(&self, low: u64, high: u64, max_bytes: u64) -> u64 {
        let mut bytes = 0;
        let fits = |index: &u64| {
            bytes += self.meta_at(*index).map_or(0, |meta| u64::from(meta.bytes) + 32);
            *index == low || bytes <= max_bytes
        };
        (low..high).take_while(fits).last().map_or(low, |last| last + 1)
    }
}

/// Location of an entry's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Located {
    /// The data is in memory.
    Memory(Bytes),
    /// The data is in the log.
    Disk(LogPosition),
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard_state = eraftpb::HardState {
            term: self.hard_state.term,
            vote: self.hard_state.vote,
            commit: self.hard_state.commit,
            ..Default::default()
        };
        Ok(RaftState::new(hard_state, conf::to_raft(&self.initial)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.base_index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last() + 1, "raft requested entries beyond the log");
        let high = self.within(low, high, max_size.into().unwrap_or(u64::MAX));
        let here: Vec<_> = (low..high).map_while(|index| self.entry(index)).collect();
        if !here.is_empty() || low == high {
            return Ok(here);
        }
        assert!(context.can_async(), "entries that are not applied stay in memory");
        let positions = (low..high).map_while(|index| self.meta_at(index)?.position).collect();
        self.log_fetches.borrow_mut().push(LogFetch { low, positions, context });
        Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base_index {
            return Ok(self.base_term);
        }
        if index < self.base_index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let meta = self.meta_at(index).ok_or(raft::Error::Store(StorageError::Unavailable))?;
        Ok(meta.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base_index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<eraftpb::Snapshot> {
        if self.base_index == 0 || self.base_index < request_index {
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = eraftpb::Snapshot::default();
        // Files are not sent. The receiver has its own files.
        let data = SnapshotData { state: self.snapshot.state.clone(), files: Vec::new() };
        snapshot.set_data(data.encode());
        let metadata = snapshot.mut_metadata();
        metadata.index = self.base_index;
        metadata.term = self.base_term;
        metadata.set_conf_state(conf::to_raft(&self.conf));
        if !self.conf.contains(ReplicaId(to)) {
            // `raft` rejects a snapshot whose configuration does not contain the receiver. The entry that adds it is
            // above the base. Adding a learner twice has no effect.
            metadata.mut_conf_state().learners.push(to);
        }
        Ok(snapshot)
    }
}

impl Store {
    fn entry(&self, index: u64) -> Option<eraftpb::Entry> {
        let EntryMeta { term, kind, .. } = *self.meta_at(index)?;
        let entry_type = entry_type(kind).expect("checked when the entry came in");
        Some(eraftpb::Entry {
            index,
            term,
            entry_type,
            data: self.data(index)?.clone(),
            ..Default::default()
        })
    }
}
