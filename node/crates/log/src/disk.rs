//! The disk abstraction: product code accesses files only through [`Disk`] and [`File`].
//!
//! Paths are relative to the data directory and use `/` as separator.

use std::fmt;
use std::io;

/// Alignment of direct writes: no disk has larger blocks.
pub(crate) const BLOCK_BYTES: usize = 4096;

mod deleted;
#[cfg(any(test, feature = "faulty"))]
pub mod faulty;
mod pace;
mod real;

pub use deleted::DeletedFile;
pub use pace::{DiskPace, DiskPiece, set_pace};
pub use real::{LockError, RealDisk};

pub trait Disk: Clone + fmt::Debug + Send + Sync + 'static {
    /// The type of open files.
    type File: File;

    /// Creates a file for reading and writing. Fails with `AlreadyExists` if it exists.
    fn create_new(&self, path: &str) -> io::Result<Self::File>;
    /// Opens a file for reading and writing. Fails with `NotFound` if it does not exist.
    fn open(&self, path: &str) -> io::Result<Self::File>;
    /// Whether the file or directory exists.
    fn exists(&self, path: &str) -> io::Result<bool>;
    /// Whether the path leads to this open file. It does not after the file or its directory was deleted, moved or replaced.
    fn leads_to(&self, path: &str, file: &Self::File) -> io::Result<bool>;
    /// The sorted names in a directory. Fails with `NotFound` if the directory does not exist.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    /// Renames a file and replaces an existing one. Durable after [`Disk::sync_dir`].
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Creates a hard link, whose name must be free. Durable after [`Disk::sync_dir`] of its directory.
    ///
    /// Fails with `NotFound` if the file does not exist, and on file systems without hard links.
    fn link(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file name. Durable after [`Disk::sync_dir`]. Open handles stay readable.
    fn remove(&self, path: &str) -> io::Result<()>;
    /// Creates a directory and missing parents. Durable after [`Disk::sync_dir`] of the parent.
    fn create_dir_all(&self, dir: &str) -> io::Result<()>;
    /// Makes creations, renames and removals in a directory durable. The data directory itself is `""`.
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// Free space in bytes.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Used and free space in bytes, if the disk can report it. Space that is reserved for other users does not count.
    fn total_bytes(&self) -> Option<u64> {
        None
    }

    /// Changes whenever writes may have been lost that were not synced, if the system can report that.
    fn boot_id(&self) -> Option<u128> {
        None
    }
}

/// Whether an operation failed because the disk is full, or the user's quota used up. There may be space later.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether a read failed because of the file, and not because the process lacks a resource or a permission.
pub fn is_damage(error: &io::Error) -> bool {
    use rustix::io::Errno;
    !matches!(
        Errno::from_io_error(error),
        Some(
            Errno::MFILE
                | Errno::NFILE
                | Errno::NOMEM
                | Errno::ACCESS
                | Errno::PERM
                | Errno::ROFS
                | Errno::AGAIN
        )
    )
}

/// Fills `buf` from byte `at`, with zeros for the blocks that cannot be read. Returns where those begin.
pub(crate) fn read_or_zeros<F: File>(file: &F, buf: &mut [u8], at: u64) -> io::Result<Vec<u64>> {
    let mut unreadable = Vec::new();
    if file.read_exact_at(buf, at).is_ok() {
        return Ok(unreadable);
    }
    let (first, rest) = buf.split_at_mut(buf.len().min(BLOCK_BYTES - at as usize % BLOCK_BYTES));
    let mut at = at;
    for block in std::iter::once(first).chain(rest.chunks_mut(BLOCK_BYTES)) {
        match file.read_exact_at(block, at) {
            Err(error) if is_damage(&error) => {
                block.fill(0);
                unreadable.push(at);
            }
            read => read?,
        }
        at += block.len() as u64;
    }
    Ok(unreadable)
}

/// Zeros are written in chunks of this many bytes.
pub(crate) const ZEROS_BYTES: usize = 512 << 10;

/// Zeroes the bytes from `start` to `end`.
pub(crate) fn zero<F: File + ?Sized>(file: &F, start: u64, end: u64) -> io::Result<()> {
    let zeros = vec![0; usize::try_from(end.saturating_sub(start)).unwrap_or(ZEROS_BYTES).min(ZEROS_BYTES)];
    let mut at = start;
    while at < end {
        let count = usize::try_from(end - at).unwrap_or(ZEROS_BYTES).min(zeros.len());
        file.write_at(&zeros[..count], at)?;
        at += count as u64;
    }
    Ok(())
}

/// An open file. Several threads may read while one writes.
pub trait File: fmt::Debug + Send + Sync + 'static {
    /// Reads into `buf` from byte `at`. May return fewer bytes, at the end of the file or for any other reason.
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;
    /// Writes all of `buf` at byte `at` and extends the file if needed. Durable after [`File::sync_data`].
    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()>;
    /// Like [`File::write_at`], but bypasses the page cache (`O_DIRECT`) if `buf`, `at` and the file system allow it.
    /// For large data that is rarely read. The file must have no other user meanwhile.
    fn write_direct_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        self.write_at(buf, at)
    }
    /// Reserves space and extends the file to this many bytes; unwritten bytes read as zeros. Durable after
    /// [`File::sync_data`].
    ///
    /// Nearly free where the file system supports it, but each later sync of bytes that were never written costs
    /// more.
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        zero(self, self.len()?, bytes)
    }
    /// Makes everything written durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// Drops the bytes before `end` from the page cache, so that the next read shows what the disk has.
    fn evict(&self, _end: u64) {}

    /// Number of hard links to the file.
    fn links(&self) -> io::Result<u64>;
    /// Size of the file in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `buf` from byte `at`. Fails with `UnexpectedEof` if the file ends before.
    fn read_exact_at(&self, buf: &mut [u8], at: u64) -> io::Result<()> {
        let mut done = 0;
        while done < buf.len() {
            match self.read_at(&mut buf[done..], at + done as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Removes a file; does nothing if it does not exist.
pub(crate) fn remove_if_exists<D: Disk>(disk: &D, path: &str) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The names in a directory; empty if it does not exist.
pub(crate) fn list_or_empty<D: Disk>(disk: &D, dir: &str) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}
