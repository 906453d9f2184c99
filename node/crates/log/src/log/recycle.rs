//! Recycles the files of reclaimed segments.
//!
//! Zero-filling a new segment writes every byte of the log twice. A recycled file only needs a new header: its old frames
//! fail their checksum, because the salt depends on the segment number.

use std::sync::Arc;

use super::Log;
use crate::disk::{Disk, File};
use crate::error::{SyncError, WriteError};
use crate::segment;

/// Maximum number of recycled files: as many as a log under full load frees at once.
const RECYCLED_MAX: usize = 8;
/// Files are recycled only while the disk has free space for this many segments.
const MIN_FREE_SEGMENTS: u64 = 8;

/// A file that becomes a segment again. Those that a crash leaves behind are deleted when the log is opened.
#[derive(Debug)]
pub(super) struct RecycledFile<D: Disk> {
    pub(super) path: String,
    pub(super) file: Arc<D::File>,
}

impl<D: Disk> Log<D> {
    /// Removes a segment from the log, durably, and recycles its file if possible.
    ///
    /// Remove segments one at a time, oldest first: a gap in the numbers always counts as damage.
    pub(super) fn remove_segment(&mut self, number: u64) -> Result<(), WriteError> {
        let recycle = self.can_recycle(number);
        let file = self.forget(number);
        let path = format!("{}/{number:020}-recycled{}", segment::DIR, segment::TEMPORARY);
        let removed = if recycle {
            self.disk.rename(&segment::path(number), &path)
        } else {
            self.disk.remove(&segment::path(number))
        };
        removed.map_err(|error| {
            // Removing younger segments after this one failed would leave a gap.
            self.poisoned = true;
            WriteError::Io(error)
        })?;
        self.disk.sync_dir(segment::DIR).map_err(|error| {
            self.poisoned = true;
            WriteError::Sync(SyncError::Io(error))
        })?;
        if let Some(file) = file.filter(|_| recycle) {
            self.recycled.push(RecycledFile { path, file });
        }
        Ok(())
    }

    fn can_recycle(&self, number: u64) -> bool {
        let bytes = self.config.segment_bytes;
        let has_room =
            || self.disk.free_bytes().is_ok_and(|free| free >= bytes.saturating_mul(MIN_FREE_SEGMENTS));
        // A second hard link means that a sorted file pins the segment.
        let is_unpinned = || self.file(number).links().is_ok_and(|links| links == 1);
        self.recycled.len() < RECYCLED_MAX
            && number >= self.renewed_below()
            && self.segment_size(number) == bytes
            && self.file(number).len().is_ok_and(|length| length == bytes)
            && is_unpinned()
            && has_room()
    }

    /// Deletes all recycled files, to give their space back while the log is idle.
    pub fn delete_recycled(&mut self) -> std::io::Result<()> {
        while let Some(recycled) = self.recycled.last() {
            self.disk.remove(&recycled.path)?;
            self.recycled.pop();
        }
        Ok(())
    }

    /// Takes a recycled file that has no readers and is not pinned.
    pub(super) fn take_recycled(&mut self) -> Option<RecycledFile<D>> {
        // Readers that opened the file while it was a segment still hold a reference. New readers cannot appear.
        let is_free = |recycled: &RecycledFile<D>| {
            Arc::strong_count(&recycled.file) == 1 && recycled.file.links().is_ok_and(|links| links == 1)
        };
        let at = self.recycled.iter().position(is_free)?;
        self.reused_below = self.newest() + 2;
        Some(self.recycled.swap_remove(at))
    }

    pub(super) fn recycled_bytes(&self) -> u64 {
        self.recycled.len() as u64 * self.config.segment_bytes
    }

    /// Drops a segment from memory and returns its file.
    pub(super) fn forget(&mut self, number: u64) -> Option<Arc<D::File>> {
        self.sizes.remove(&number);
        self.reserved.remove(&number);
        self.files.write().remove(&number)
    }
}

impl<D: Disk> RecycledFile<D> {
    /// Writes the header of a segment. The file still has its temporary name.
    pub(super) fn into_segment(
        self,
        disk: &D,
        number: u64,
        salt: u64,
        bytes: u64,
    ) -> std::io::Result<Arc<D::File>> {
        segment::recycle(&*self.file, number, salt, bytes).inspect_err(|_| {
            // The file would leak. The first error is the one to report.
            let _ = disk.remove(&self.path);
        })?;
        Ok(self.file)
    }
}

#[cfg(test)]
mod tests {
    use crate::disk::faulty::FaultyDisk;
    use crate::{Config, Log};

    #[test]
    fn a_file_with_readers_is_not_recycled() {
        let config = Config { segment_bytes: 4096, ..Config::default() };
        let (mut log, _) = Log::open(FaultyDisk::new(), config).unwrap();
        let reader = log.file(1);
        log.remove_segment(1).unwrap();
        assert!(log.take_recycled().is_none());
        drop(reader);
        assert!(log.take_recycled().is_some());
        assert!(log.take_recycled().is_none());
    }
}
