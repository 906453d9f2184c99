//! An LRU cache of open sorted files.

use std::collections::BTreeMap;
use std::io;

use hcube_log::disk::Disk;
use hcube_log::sorted::{SortedError, SortedFile};
use hcube_log::{SortedFileId, SortedFileMeta};
use hcube_protocol::ReadError;
use parking_lot::{Mutex, MutexGuard};

/// Limit of open file descriptors. Each sorted file needs one, and another one for each segment that it pins.
const OPEN_FILES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct FileCache<D: Disk> {
    disk: D,
    state: Mutex<CacheState<D>>,
}

#[derive(Debug)]
struct CacheState<D: Disk> {
    /// Open files, with the time of their last use.
    files: BTreeMap<SortedFileId, (SortedFile<D>, u64)>,
    /// Number of uses so far.
    time: u64,
    /// Number of removed files so far.
    removals: u64,
}

impl<D: Disk> FileCache<D> {
    pub fn new(disk: D) -> Self {
        Self { disk, state: Mutex::new(CacheState { files: BTreeMap::new(), time: 0, removals: 0 }) }
    }

    pub fn open(&self, meta: &SortedFileMeta) -> Result<SortedFile<D>, SortedError> {
        let removals = {
            let mut state = self.lock();
            if let Some(file) = state.get(meta) {
                return Ok(file);
            }
            state.removals
        };
        // Open the file without the lock: reading a long footer must not block other readers.
        let file = SortedFile::open(&self.disk, *meta).or_else(|error| {
            if error.is_damage() { SortedFile::salvage(&self.disk, *meta) } else { Err(error) }
        })?;
        let mut state = self.lock();
        // If a file was removed in the meantime, it may be this one. Caching it would keep its descriptors open.
        if state.removals == removals {
            state.insert(file.clone());
        }
        Ok(file)
    }

    /// Call it after a failed read. A read error may have ended, or a good copy may have replaced the file.
    pub fn refresh(&self, meta: &SortedFileMeta) {
        if let Ok(file) = SortedFile::open(&self.disk, *meta) {
            self.lock().files.entry(meta.id).and_modify(|(open, _)| *open = file);
        }
    }

    /// Removes a deleted file. Current readers can finish.
    pub fn remove(&self, id: SortedFileId) {
        let mut state = self.lock();
        state.removals += 1;
        state.files.remove(&id);
    }

    fn lock(&self) -> MutexGuard<'_, CacheState<D>> {
        self.state.lock()
    }
}

impl<D: Disk> CacheState<D> {
    fn get(&mut self, meta: &SortedFileMeta) -> Option<SortedFile<D>> {
        self.time += 1;
        let (file, last_use) = self.files.get_mut(&meta.id).filter(|(file, _)| file.meta() == *meta)?;
        *last_use = self.time;
        Some(file.clone())
    }

    fn insert(&mut self, file: SortedFile<D>) {
        self.files.insert(file.meta().id, (file, self.time));
        while self.files.len() > 1
            && self.files.values().map(|(file, _)| file.open_files()).sum::<usize>() > OPEN_FILES_MAX
        {
            let oldest = self.files.iter().min_by_key(|(_, (_, last_use))| *last_use).map(|(id, _)| *id);
            oldest.and_then(|id| self.files.remove(&id));
        }
    }
}

/// Converts an error, so that the caller can distinguish deleted from damaged files.
pub(super) fn read_error(error: &SortedError) -> ReadError {
    match error {
        SortedError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => ReadError::Gone,
        error => ReadError::Failed(error.to_string()),
    }
}
