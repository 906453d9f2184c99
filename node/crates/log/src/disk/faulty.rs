//! An in-memory disk with injected faults, for tests and the simulator.
//!
//! Writes are visible at once and durable after `sync_data`. Creations, renames and removals are durable after
//! `sync_dir`. At a [`FaultyDisk::crash`], the seed decides which unsynced changes survive, are lost or are torn.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use hcube_core::rng::Rng;
use parking_lot::{Mutex, MutexGuard};

use super::{Disk, File};

mod inode;
mod silent_faults;
#[cfg(test)]
mod tests;

pub use inode::FileInjury;
use inode::Inode;
pub use silent_faults::SilentFaults;

/// A handle to an in-memory disk. Clones refer to the same disk.
#[derive(Debug, Clone, Default)]
pub struct FaultyDisk {
    state: Arc<Mutex<DiskState>>,
}

/// An open file of a [`FaultyDisk`]. Fails after a crash.
#[derive(Debug)]
pub struct FaultyFile {
    state: Arc<Mutex<DiskState>>,
    inode: Arc<Mutex<Inode>>,
    /// The path under which the file was opened.
    path: String,
    /// Number of crashes before the file was opened.
    crashes: u64,
}

/// Numbers of disk operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    pub writes: u64,
    /// Bytes written by `write_at`.
    pub written_bytes: u64,
    pub syncs: u64,
    pub dir_syncs: u64,
    /// All operations that change the disk: writes, syncs, creations, renames and removals.
    pub operations: u64,
}

#[derive(Debug, Default)]
struct DiskState {
    files: BTreeMap<String, Arc<Mutex<Inode>>>,
    dirs: BTreeSet<String>,
    durable_files: BTreeMap<String, Arc<Mutex<Inode>>>,
    durable_dirs: BTreeSet<String>,
    /// Directory changes that are not durable yet, in order.
    pending: Vec<DirChange>,
    capacity: Option<u64>,
    /// The capacity is a quota.
    is_quota: bool,
    /// Each write needs as much free space as it writes.
    copies_on_write: bool,
    fail_next_sync: bool,
    silent_faults: SilentFaults,
    operation_limit: Option<u64>,
    crashes: u64,
    /// See [`Disk::boot_id`].
    boots: u128,
    counters: Counters,
}

#[derive(Debug)]
enum DirChange {
    Create(String, Arc<Mutex<Inode>>),
    Rename(String, String, Arc<Mutex<Inode>>),
    Remove(String),
    MakeDir(String),
}

impl DiskState {
    /// A new disk with copies of these files.
    fn of(
        files: &BTreeMap<String, Arc<Mutex<Inode>>>,
        dirs: &BTreeSet<String>,
        copy: impl Fn(&Inode) -> Inode,
    ) -> FaultyDisk {
        let mut copies = BTreeMap::new();
        let files: BTreeMap<_, _> = files
            .iter()
            .map(|(path, inode)| {
                let copy = || Arc::new(Mutex::new(copy(&lock(inode))));
                (path.clone(), Arc::clone(copies.entry(Arc::as_ptr(inode)).or_insert_with(copy)))
            })
            .collect();
        let durable_files = files.clone();
        let state =
            Self { durable_files, files, durable_dirs: dirs.clone(), dirs: dirs.clone(), ..Self::default() };
        FaultyDisk { state: Arc::new(Mutex::new(state)) }
    }
}

impl FaultyDisk {
    /// An empty disk without faults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Simulates a power loss and restart. Each unsynced sector of 512 bytes survives, is lost or is torn; of the
    /// unsynced directory changes, the first few survive. Open files become invalid.
    pub fn crash(&self, seed: u64) {
        let mut state = self.lock();
        let mut rng = Rng::new(seed);
        let survive = rng.below(state.pending.len() as u64 + 1);
        let pending = std::mem::take(&mut state.pending);
        for change in pending.into_iter().take(usize::try_from(survive).unwrap_or(usize::MAX)) {
            state.make_durable(change);
        }
        state.dirs = state.durable_dirs.clone();
        let dirs = &state.dirs;
        let reachable = |path: &String| parent(path).is_empty() || dirs.contains(parent(path));
        state.files =
            state.durable_files.iter().filter(|(path, _)| reachable(path)).map(clone_pair).collect();
        state.durable_files = state.files.clone();
        for inode in state.files.values() {
            lock(inode).crash(&mut rng);
        }
        state.crashes += 1;
        state.boots += 1;
        state.operation_limit = None;
        state.fail_next_sync = false;
    }

    /// Copies the disk. In the copy everything is durable, and there are no faults.
    pub fn fork(&self) -> Self {
        let state = self.lock();
        let copy = DiskState::of(&state.files, &state.dirs, Inode::fork);
        copy.lock().boots = state.boots;
        copy
    }

    /// Copies only the durable content, which is sure to survive a crash now.
    pub fn durable_fork(&self) -> Self {
        let state = self.lock();
        let copy = DiskState::of(&state.durable_files, &state.durable_dirs, Inode::durable_fork);
        copy.lock().boots = state.boots + 1;
        copy
    }

    /// Replaces the disk by an empty one. Open files become invalid.
    pub fn wipe(&self) {
        let mut state = self.lock();
        let DiskState { capacity, is_quota, silent_faults, crashes, .. } = *state;
        *state =
            DiskState { capacity, is_quota, silent_faults, crashes: crashes + 1, ..DiskState::default() };
    }

    /// Flips bit `bit` (0 to 7) of byte `byte`, durably and without an error.
    ///
    /// # Panics
    /// If there is no such file or byte.
    pub fn flip_bit(&self, path: &str, byte: u64, bit: u8) {
        let inode = Arc::clone(self.lock().files.get(path).expect("the file to damage exists"));
        lock(&inode).flip(usize::try_from(byte).expect("a file fits memory"), bit);
    }

    /// Damages an existing file, durably and without an error.
    pub fn injure(&self, path: &str, injury: &FileInjury) {
        let mut state = self.lock();
        lock(&state.files[path]).injure(injury);
        if *injury == FileInjury::Missing {
            state.files.remove(path);
            state.durable_files.remove(path);
        }
    }

    /// Limits the total size of all files. Writes beyond it fail with `StorageFull`.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        let mut state = self.lock();
        (state.capacity, state.is_quota) = (bytes, false);
    }

    /// Like [`FaultyDisk::set_capacity`] with a quota: writes beyond it fail with `QuotaExceeded`, and the free space does
    /// not show it.
    pub fn set_quota(&self, bytes: u64) {
        let mut state = self.lock();
        (state.capacity, state.is_quota) = (Some(bytes), true);
    }

    /// Lets each write need free space, also where the file has data, as on btrfs. A write without space may be incomplete.
    pub fn copy_on_write(&self) {
        self.lock().copies_on_write = true;
    }

    /// Makes the next `sync_data` or `sync_dir` fail, once.
    ///
    /// Like a kernel, the disk then considers the affected data clean: it can be read, but later syncs do not write
    /// it and a crash loses it.
    pub fn fail_next_sync(&self) {
        self.lock().fail_next_sync = true;
    }

    /// Makes all changes fail after this many more operations, until the next crash.
    pub fn set_operation_limit(&self, operations: Option<u64>) {
        self.lock().operation_limit = operations;
    }

    pub fn counters(&self) -> Counters {
        self.lock().counters
    }

    /// The paths of all files with their sizes, sorted by path.
    pub fn files(&self) -> Vec<(String, u64)> {
        let state = self.lock();
        state.files.iter().map(|(path, inode)| (path.clone(), lock(inode).len())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        lock(&self.state)
    }

    fn file(&self, state: &DiskState, path: &str, inode: Arc<Mutex<Inode>>) -> FaultyFile {
        let path = path.to_owned();
        FaultyFile { state: Arc::clone(&self.state), inode, path, crashes: state.crashes }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// The directory of a path, `""` for a file in the data directory itself.
fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

fn clone_pair((path, inode): (&String, &Arc<Mutex<Inode>>)) -> (String, Arc<Mutex<Inode>>) {
    (path.clone(), Arc::clone(inode))
}

impl DiskState {
    /// Counts an operation. Fails once the operation limit is reached.
    fn operate(&mut self) -> io::Result<()> {
        match &mut self.operation_limit {
            Some(0) => return Err(io::Error::other("simulated power loss")),
            Some(left) => *left -= 1,
            None => {}
        }
        self.counters.operations += 1;
        Ok(())
    }

    /// Counts a sync. Returns false if it fails silently.
    fn sync(&mut self) -> io::Result<bool> {
        self.operate()?;
        let fails = std::mem::take(&mut self.fail_next_sync);
        if fails && !self.silent_faults.hide_sync_errors {
            return Err(io::Error::other("simulated sync error"));
        }
        Ok(!fails)
    }

    fn need_dir(&self, dir: &str) -> io::Result<()> {
        if dir.is_empty() || self.dirs.contains(dir) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn used(&self) -> u64 {
        // A file with two hard links is counted once.
        let inodes: BTreeMap<_, _> = self.files.values().map(|inode| (Arc::as_ptr(inode), inode)).collect();
        inodes.values().map(|inode| lock(inode).len()).sum()
    }

    fn make_durable(&mut self, change: DirChange) {
        match change {
            DirChange::Create(path, inode) => _ = self.durable_files.insert(path, inode),
            DirChange::Rename(from, to, inode) => {
                self.durable_files.remove(&from);
                self.durable_files.insert(to, inode);
            }
            DirChange::Remove(path) => _ = self.durable_files.remove(&path),
            DirChange::MakeDir(path) => _ = self.durable_dirs.insert(path),
        }
    }
}

impl DirChange {
    fn concerns(&self, dir: &str) -> bool {
        match self {
            Self::Create(path, _) | Self::Remove(path) | Self::MakeDir(path) => parent(path) == dir,
            Self::Rename(from, to, _) => parent(from) == dir || parent(to) == dir,
        }
    }
}

impl Disk for FaultyDisk {
    type File = FaultyFile;

    fn create_new(&self, path: &str) -> io::Result<FaultyFile> {
        let mut state = self.lock();
        state.operate()?;
        state.need_dir(parent(path))?;
        if state.files.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let inode = Arc::default();
        state.files.insert(path.to_owned(), Arc::clone(&inode));
        state.pending.push(DirChange::Create(path.to_owned(), Arc::clone(&inode)));
        Ok(self.file(&state, path, inode))
    }

    fn open(&self, path: &str) -> io::Result<FaultyFile> {
        let state = self.lock();
        let inode = Arc::clone(state.files.get(path).ok_or(io::ErrorKind::NotFound)?);
        Ok(self.file(&state, path, inode))
    }

    fn exists(&self, path: &str) -> io::Result<bool> {
        let state = self.lock();
        Ok(path.is_empty() || state.files.contains_key(path) || state.dirs.contains(path))
    }

    fn leads_to(&self, path: &str, file: &FaultyFile) -> io::Result<bool> {
        Ok(self.lock().files.get(path).is_some_and(|inode| Arc::ptr_eq(inode, &file.inode)))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let state = self.lock();
        state.need_dir(dir)?;
        let inside = |path: &&String| parent(path) == dir;
        let mut names: Vec<String> = (state.files.keys().filter(inside))
            .chain(state.dirs.iter().filter(inside))
            .map(|path| path.rsplit('/').next().unwrap_or(path).to_owned())
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.operate()?;
        state.need_dir(parent(to))?;
        let inode = state.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.files.insert(to.to_owned(), Arc::clone(&inode));
        state.pending.push(DirChange::Rename(from.to_owned(), to.to_owned(), inode));
        Ok(())
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.operate()?;
        state.need_dir(parent(to))?;
        if state.files.contains_key(to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let inode = Arc::clone(state.files.get(from).ok_or(io::ErrorKind::NotFound)?);
        state.files.insert(to.to_owned(), Arc::clone(&inode));
        state.pending.push(DirChange::Create(to.to_owned(), inode));
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.operate()?;
        state.files.remove(path).ok_or(io::ErrorKind::NotFound)?;
        state.pending.push(DirChange::Remove(path.to_owned()));
        Ok(())
    }

    fn create_dir_all(&self, dir: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.operate()?;
        let ends = dir.match_indices('/').map(|(at, _)| at).chain([dir.len()]);
        for path in ends.map(|end| &dir[..end]) {
            if state.dirs.insert(path.to_owned()) {
                state.pending.push(DirChange::MakeDir(path.to_owned()));
            }
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.need_dir(dir)?;
        let works = state.sync()?;
        state.counters.dir_syncs += 1;
        if !works || state.silent_faults.ignore_dir_syncs {
            return Ok(());
        }
        let pending = std::mem::take(&mut state.pending);
        for change in pending {
            if change.concerns(dir) {
                state.make_durable(change);
            } else {
                state.pending.push(change);
            }
        }
        Ok(())
    }

    fn boot_id(&self) -> Option<u128> {
        Some(self.lock().boots)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let state = self.lock();
        let capacity = state.capacity.filter(|_| !state.is_quota);
        Ok(capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(state.used())))
    }
}

impl FaultyFile {
    fn state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = lock(&self.state);
        if state.crashes == self.crashes {
            Ok(state)
        } else {
            Err(io::Error::other("the file was opened before a simulated crash"))
        }
    }
}

impl File for FaultyFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let _state = self.state()?;
        lock(&self.inode).read(buf, at)
    }

    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        let mut state = self.state()?;
        state.operate()?;
        let grows = (at + buf.len() as u64).saturating_sub(lock(&self.inode).len());
        let needed = if state.copies_on_write { buf.len() as u64 } else { grows };
        if let Some(capacity) = state.capacity
            && needed > 0
            && state.used() + needed > capacity
        {
            if grows == 0 {
                lock(&self.inode).write(&buf[..buf.len() / 2], at);
            }
            let is_quota = state.is_quota;
            return Err(
                if is_quota { io::ErrorKind::QuotaExceeded } else { io::ErrorKind::StorageFull }.into()
            );
        }
        state.counters.writes += 1;
        state.counters.written_bytes += buf.len() as u64;
        lock(&self.inode).write(buf, at);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.state()?;
        let mut inode = lock(&self.inode);
        let works = state.sync().inspect_err(|_| inode.forget_unsynced())?;
        state.counters.syncs += 1;
        match works {
            true if state.silent_faults.skip(&self.path) => {}
            true => inode.sync(),
            false => inode.forget_unsynced(),
        }
        Ok(())
    }

    fn links(&self) -> io::Result<u64> {
        let state = self.state()?;
        if state.silent_faults.hide_links {
            return Ok(1);
        }
        Ok(state.files.values().filter(|inode| Arc::ptr_eq(inode, &self.inode)).count() as u64)
    }

    fn len(&self) -> io::Result<u64> {
        let _state = self.state()?;
        Ok(lock(&self.inode).len())
    }
}
