//! Deleted files whose space is freed in steps.
//!
//! A file system that discards or journals the blocks of a large file at once delays all syncs meanwhile. Truncating the file
//! piece by piece leaves room for them. Each handle of a [`RealDisk`](super::RealDisk) holds a shared lock, so a file is never
//! truncated under a reader.

use std::fs;
use std::io;

use super::File;
use super::pace::{self, DiskPiece};

/// Bytes that one step frees.
const STEP_BYTES: u64 = 2 << 20;

/// A file without a name. Dropping it frees the rest of its space, once all other handles are closed.
#[derive(Debug)]
pub struct DeletedFile(fs::File);

impl DeletedFile {
    /// `None` if the file is small, or has another hard link.
    pub(super) fn new(file: fs::File) -> Option<Self> {
        (file.links().ok()? == 0 && file.len().ok()? > STEP_BYTES).then_some(Self(file))
    }

    /// Frees some space. Returns the bytes that are left.
    ///
    /// # Errors
    /// `WouldBlock` while the file has another handle; others if the disk fails.
    pub fn shrink(&self) -> io::Result<u64> {
        self.0.try_lock()?;
        let left = self.0.len()?.saturating_sub(STEP_BYTES);
        pace::run(DiskPiece::Write(STEP_BYTES as usize), || self.0.set_len(left).map(|()| 0))?;
        Ok(left)
    }
}

/// Keeps the content of a file for as long as this handle exists. Fails with `NotFound` if it was deleted since it was opened.
pub(super) fn keep_readable(file: fs::File) -> io::Result<fs::File> {
    let locked = file.try_lock_shared();
    if file.links()? == 0 {
        return Err(io::ErrorKind::NotFound.into());
    }
    locked?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, sync_channel};

    use super::*;
    use crate::disk::{Disk, RealDisk};

    fn disk_with_file() -> (tempfile::TempDir, RealDisk, Receiver<DeletedFile>) {
        let dir = tempfile::tempdir().unwrap();
        let (sender, deleted) = sync_channel(1);
        let disk = RealDisk::open(dir.path()).unwrap().with_deletions(sender, 0);
        disk.create_new("file").unwrap().write_at(b"end", STEP_BYTES).unwrap();
        (dir, disk, deleted)
    }

    #[test]
    fn a_file_shrinks_only_after_its_last_reader() {
        let (_dir, disk, deleted) = disk_with_file();
        let reader = disk.open("file").unwrap();
        disk.remove("file").unwrap();
        let file = deleted.try_recv().unwrap();
        assert_eq!(file.shrink().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        let mut end = [0; 3];
        reader.read_exact_at(&mut end, STEP_BYTES).unwrap();
        assert_eq!(&end, b"end");
        drop(reader);
        assert_eq!([file.shrink().unwrap(), file.shrink().unwrap()], [3, 0]);
    }

    #[test]
    fn a_pinned_file_is_freed_with_its_last_name() {
        let (_dir, disk, deleted) = disk_with_file();
        disk.link("file", "pin").unwrap();
        disk.remove("file").unwrap();
        assert!(deleted.try_recv().is_err());
        disk.remove("pin").unwrap();
        assert!(deleted.try_recv().is_ok());
    }

    #[test]
    fn a_file_that_is_deleted_while_it_is_opened_is_not_found() {
        let (dir, disk, deleted) = disk_with_file();
        let late = fs::File::open(dir.path().join("file")).unwrap();
        disk.remove("file").unwrap();
        deleted.try_recv().unwrap().shrink().unwrap();
        assert_eq!(keep_readable(late).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn scarce_space_is_freed_at_once() {
        let (_dir, disk, _) = disk_with_file();
        let (sender, deleted) = sync_channel(1);
        disk.with_deletions(sender, u64::MAX).remove("file").unwrap();
        assert!(deleted.try_recv().is_err());
    }
}
