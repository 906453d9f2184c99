//! The reserve: one segment file that is allocated while there is space, for the time when there is none.
//!
//! Deletions, retention and purges free space only after the log has written them, and the log writes in order. If no
//! other segment can be allocated, the log therefore continues in the reserve. Publishes that were accepted before fit
//! into it, and everything behind them is written.
//!
//! Copy-on-write file systems need free space for every write. There the reserve is deleted instead, when a write fails.
//!
//! The file survives a restart, because a full disk would have no room to allocate it again. Older versions delete it
//! when they open the log.

use std::io;
use std::sync::Arc;

use super::{Log, Preallocation, RecycledFile};
use crate::disk::{Disk, File, remove_if_exists, zero};
use crate::segment;

/// Name of the file in the directory of the log.
pub(super) const NAME: &str = "reserve.tmp";

fn path() -> String {
    format!("{}/{NAME}", segment::DIR)
}

impl<D: Disk> Log<D> {
    /// Returns the most urgent allocation, if any: the next segment or the reserve.
    ///
    /// Run the job on another thread, and pass the result to [`Log::finish_preallocation`].
    pub fn begin_allocation(&mut self) -> Option<Preallocation<D>> {
        // A log that was full gets its reserve first. Then publishes are only accepted while there is one.
        let reserve = if self.full { self.begin_reserve() } else { None };
        reserve.or_else(|| self.begin_preallocation()).or_else(|| self.begin_reserve())
    }

    /// Allocates the reserve now if it is missing. Returns whether the log has one.
    pub fn allocate_reserve(&mut self) -> io::Result<bool> {
        if let Some(job) = self.begin_reserve() {
            self.finish_preallocation(job.run(|_| Ok(())))?;
        }
        Ok(self.reserve.is_some())
    }

    fn begin_reserve(&mut self) -> Option<Preallocation<D>> {
        if self.preallocating || self.poisoned || self.reserve.is_some() {
            return None;
        }
        self.preallocating = true;
        Some(self.allocation(None))
    }

    /// Keeps an allocated file as the reserve.
    pub(super) fn install_reserve(&mut self, from: &str, file: Arc<D::File>) -> io::Result<()> {
        // If a crash undoes this, the next start deletes the file.
        self.disk.rename(from, &path())?;
        self.reserve = Some(file);
        self.full &= !self.has_spare();
        Ok(())
    }

    /// Opens the reserve of an earlier run.
    pub(super) fn open_reserve(&mut self) -> io::Result<()> {
        if !self.disk.exists(&path())? {
            return Ok(());
        }
        let file = self.disk.open(&path())?;
        if file.len()? == self.config.segment_bytes {
            self.reserve = Some(Arc::new(file));
            return Ok(());
        }
        drop(file);
        remove_if_exists(&self.disk, &path())
    }

    /// Turns the reserve into a segment. Returns `None` if there is no reserve.
    pub(super) fn use_reserve(&mut self, number: u64) -> io::Result<Option<Arc<D::File>>> {
        let Some(file) = self.reserve.take() else { return Ok(None) };
        self.full = true;
        let reserve = RecycledFile { path: path(), file };
        let file = reserve.into_segment(&self.disk, number, self.salt, self.config.segment_bytes)?;
        segment::publish(&self.disk, &path(), number)?;
        Ok(Some(file))
    }

    /// Zeroes the old entries in a reserve that was recycled.
    pub(super) fn erase_reserve(&self) -> io::Result<()> {
        let Some(file) = &self.reserve else { return Ok(()) };
        let mut first_frames = [0; 1024];
        let start = u64::from(segment::HEADER_BYTES);
        if file.read_exact_at(&mut first_frames, start).is_ok() && first_frames.iter().all(|byte| *byte == 0)
        {
            return Ok(());
        }
        // The first frames go last, so that they show after a crash that the rest may be left.
        let rest = start + first_frames.len() as u64;
        for (from, end) in [(rest, self.config.segment_bytes), (start, rest)] {
            zero(&**file, from, end)?;
            file.sync_data()?;
        }
        Ok(())
    }

    /// Deletes the reserve to free its space. Returns false if there is none.
    pub(super) fn delete_reserve(&mut self) -> bool {
        let Some(_file) = self.reserve.take() else { return false };
        self.full = true;
        // If this fails, the next start finds the file and keeps it.
        self.disk.remove(&path()).is_ok()
    }

    pub(super) fn reserve_bytes(&self) -> u64 {
        if self.reserve.is_some() { self.config.segment_bytes } else { 0 }
    }
}
