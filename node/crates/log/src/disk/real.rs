//! A data directory in the machine's file system.

use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

#[cfg(target_os = "linux")]
use rustix::fs::{AtFlags, FallocateFlags, OFlags, StatxFlags, fallocate, fcntl_getfl, fcntl_setfl, statx};
#[cfg(target_os = "linux")]
use rustix::io::{Errno, retry_on_intr};

#[cfg(target_os = "linux")]
use super::BLOCK_BYTES;
use super::deleted::{DeletedFile, keep_readable};
use super::{Disk, File, pace, zero};

/// A data directory, locked by one process at a time.
#[derive(Debug, Clone)]
pub struct RealDisk {
    dir: Arc<LockedDir>,
    deletions: Option<DeletionQueue>,
}

#[derive(Debug, Clone)]
struct DeletionQueue {
    files: SyncSender<DeletedFile>,
    free_bytes_min: u64,
}

#[derive(Debug)]
struct LockedDir {
    root: PathBuf,
    // Holds the lock. The kernel releases it when the process ends in any way.
    _lock: fs::File,
}

/// Errors of [`RealDisk::open`].
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process has locked the directory.
    #[error("data directory {} is in use by another process", path.display())]
    InUse { path: PathBuf },
    /// The directory cannot be created or locked.
    #[error("cannot use {} as data directory: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl RealDisk {
    /// Creates the directory if needed, and locks it until the last clone is dropped.
    pub fn open(root: impl Into<PathBuf>) -> Result<Self, LockError> {
        let root = root.into();
        match Self::lock(&root) {
            Ok(lock) => Ok(Self { dir: Arc::new(LockedDir { root, _lock: lock }), deletions: None }),
            Err(fs::TryLockError::WouldBlock) => Err(LockError::InUse { path: root }),
            Err(fs::TryLockError::Error(source)) => Err(LockError::Io { path: root, source }),
        }
    }

    /// Leaves it to the receiver to free large deleted files, while the channel has room and the disk this much free space.
    pub fn with_deletions(self, files: SyncSender<DeletedFile>, free_bytes_min: u64) -> Self {
        Self { deletions: Some(DeletionQueue { files, free_bytes_min }), ..self }
    }

    pub fn root(&self) -> &Path {
        &self.dir.root
    }

    fn lock(root: &Path) -> Result<fs::File, fs::TryLockError> {
        let open = || {
            fs::create_dir_all(root)?;
            if let Some(parent) = root.canonicalize()?.parent() {
                fs::File::open(parent)?.sync_all()?;
            }
            fs::File::options().create(true).write(true).truncate(false).open(root.join("lock"))
        };
        let lock = open().map_err(fs::TryLockError::Error)?;
        lock.try_lock()?;
        Ok(lock)
    }

    fn path(&self, path: &str) -> PathBuf {
        self.dir.root.join(path)
    }
}

impl Disk for RealDisk {
    type File = fs::File;

    fn create_new(&self, path: &str) -> io::Result<fs::File> {
        fs::File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .open(self.path(path))
            .and_then(keep_readable)
    }

    fn open(&self, path: &str) -> io::Result<fs::File> {
        fs::File::options().read(true).write(true).open(self.path(path)).and_then(keep_readable)
    }

    fn exists(&self, path: &str) -> io::Result<bool> {
        self.path(path).try_exists()
    }

    fn leads_to(&self, path: &str, file: &fs::File) -> io::Result<bool> {
        let id = |found: fs::Metadata| (found.dev(), found.ino());
        match fs::metadata(self.path(path)) {
            Ok(found) => Ok(id(found) == id(file.metadata()?)),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.path(dir))? {
            // Names that are not UTF-8 are not hcube's.
            names.extend(entry?.file_name().into_string());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        fs::hard_link(self.path(from), self.path(to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let has_space =
            |queue: &&DeletionQueue| self.free_bytes().is_ok_and(|free| free >= queue.free_bytes_min);
        let queue = self.deletions.as_ref().filter(has_space);
        let file = queue.and_then(|_| self.open(path).ok());
        fs::remove_file(self.path(path))?;
        if let Some((queue, file)) = queue.zip(file.and_then(DeletedFile::new)) {
            // The name must not return after a crash, with a part of its content.
            self.sync_dir(path.rsplit_once('/').map_or("", |(dir, _)| dir))?;
            let _freed_at_once = queue.files.try_send(file);
        }
        Ok(())
    }

    fn create_dir_all(&self, dir: &str) -> io::Result<()> {
        fs::create_dir_all(self.path(dir))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        fs::File::open(self.path(dir))?.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.dir.root)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn boot_id(&self) -> Option<u128> {
        static ID: std::sync::OnceLock<Option<u128>> = std::sync::OnceLock::new();
        *ID.get_or_init(|| {
            let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
            u128::from_str_radix(&text.trim().replace('-', ""), 16).ok()
        })
    }

    fn total_bytes(&self) -> Option<u64> {
        let stat = rustix::fs::statvfs(&self.dir.root).ok()?;
        let blocks = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_add(stat.f_bavail);
        Some(blocks.saturating_mul(stat.f_frsize))
    }
}

impl File for fs::File {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        pace::read_at(self, buf, at)
    }

    fn write_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        FileExt::write_all_at(self, buf, at)
    }

    #[cfg(target_os = "linux")]
    fn write_direct_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        if !buf.len().is_multiple_of(BLOCK_BYTES) || !at.is_multiple_of(BLOCK_BYTES as u64) {
            return File::write_at(self, buf, at);
        }
        // `O_DIRECT` requires memory that is aligned to blocks.
        let mut aligned: Vec<u8> = Vec::with_capacity(buf.len() + BLOCK_BYTES);
        let start = aligned.as_ptr().align_offset(BLOCK_BYTES);
        aligned.resize(start, 0);
        aligned.extend_from_slice(buf);
        let flags = fcntl_getfl(self)?;
        match fcntl_setfl(self, flags | OFlags::DIRECT) {
            Ok(()) => {
                let written = pace::write_at(self, &aligned[start..], at);
                fcntl_setfl(self, flags)?;
                match written {
                    Err(error) if error.raw_os_error() == Some(Errno::INVAL.raw_os_error()) => {
                        File::write_at(self, buf, at)
                    }
                    written => written,
                }
            }
            // The file system does not support this.
            Err(Errno::INVAL) => File::write_at(self, buf, at),
            Err(error) => Err(error.into()),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn write_direct_at(&self, buf: &[u8], at: u64) -> io::Result<()> {
        pace::write_at(self, buf, at)
    }

    #[cfg(not(target_os = "linux"))]
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        zero(self, File::len(self)?, bytes)
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        match retry_on_intr(|| fallocate(self, FallocateFlags::empty(), 0, bytes)) {
            // The file system does not support this.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => zero(self, File::len(self)?, bytes),
            reserved => Ok(reserved?),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        Self::sync_data(self)
    }

    #[cfg(target_os = "linux")]
    fn evict(&self, end: u64) {
        let _optional =
            rustix::fs::fadvise(self, 0, std::num::NonZeroU64::new(end), rustix::fs::Advice::DontNeed);
    }

    fn links(&self) -> io::Result<u64> {
        // Requests no timestamps. Since Linux 6.13, reading them makes the next write update the inode, which the next sync may
        // have to write too.
        #[cfg(target_os = "linux")]
        if let Ok(found) = statx(self, "", AtFlags::EMPTY_PATH, StatxFlags::NLINK)
            && StatxFlags::from_bits_retain(found.stx_mask).contains(StatxFlags::NLINK)
        {
            return Ok(found.stx_nlink.into());
        }
        Ok(self.metadata()?.nlink())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_and_cached_writes_can_be_mixed() {
        let root = std::env::temp_dir().join(format!("hcube-real-disk-{}", std::process::id()));
        let disk = RealDisk::open(&root).unwrap();
        let file = disk.create_new("file").unwrap();
        let bytes: Vec<u8> = (0..3 * BLOCK_BYTES + 700).map(|at| (at % 251) as u8).collect();
        // The memory of the slices is not aligned.
        file.write_direct_at(&bytes[..2 * BLOCK_BYTES], 0).unwrap();
        file.write_direct_at(&bytes[2 * BLOCK_BYTES..3 * BLOCK_BYTES], 2 * BLOCK_BYTES as u64).unwrap();
        file.write_direct_at(&bytes[3 * BLOCK_BYTES..], 3 * BLOCK_BYTES as u64).unwrap();
        file.sync_data().unwrap();
        let mut read = vec![0; bytes.len()];
        File::read_exact_at(&disk.open("file").unwrap(), &mut read, 0).unwrap();
        assert!(read == bytes && file.len().unwrap() == bytes.len() as u64);
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn deleted_moved_and_replaced_files_are_noticed() {
        let root = std::env::temp_dir().join(format!("hcube-real-disk-gone-{}", std::process::id()));
        let disk = RealDisk::open(&root).unwrap();
        disk.create_dir_all("log").unwrap();
        let [first, second] = ["log/1", "log/2"].map(|path| disk.create_new(path).unwrap());
        assert!(disk.leads_to("log/1", &first).unwrap() && !disk.leads_to("log/1", &second).unwrap());
        disk.rename("log/2", "log/1").unwrap();
        assert!(disk.leads_to("log/1", &second).unwrap() && !disk.leads_to("log/1", &first).unwrap());
        let moved = root.with_added_extension("moved");
        fs::rename(&root, &moved).unwrap();
        assert!(!disk.leads_to("log/1", &second).unwrap());
        fs::remove_dir_all(moved).unwrap();
        assert!(!disk.leads_to("log/1", &second).unwrap());
        assert_eq!(File::links(&second).unwrap(), 0);
    }

    #[test]
    fn reserved_space_reads_as_zeros_and_keeps_written_data() {
        let root = std::env::temp_dir().join(format!("hcube-real-disk-room-{}", std::process::id()));
        let disk = RealDisk::open(&root).unwrap();
        let file = disk.create_new("file").unwrap();
        File::write_at(&file, b"written", 0).unwrap();
        File::reserve(&file, 100_000).unwrap();
        assert_eq!(file.len().unwrap(), 100_000);
        let mut read = vec![1; 100_000];
        File::read_exact_at(&file, &mut read, 0).unwrap();
        assert!(read.starts_with(b"written") && read[7..].iter().all(|byte| *byte == 0));
        fs::remove_dir_all(root).unwrap();
    }
}
