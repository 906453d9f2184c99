//! Copies and empties data directories. A directory may be a symbolic link to a file system of its own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::fs::{FallocateFlags, fallocate};

/// Zeros are skipped in pieces of this size.
const CHUNK_BYTES: usize = 64 << 10;
/// The unit of `st_blocks` (stat(2)).
const STAT_BLOCK_BYTES: u64 = 512;

/// Deletes everything in a directory.
pub fn clear(dir: &Path) -> anyhow::Result<()> {
    let remove_entries = || {
        fs::read_dir(dir)?.try_for_each(|entry| {
            let path = entry?.path();
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
        })
    };
    remove_entries().with_context(|| format!("cannot empty {}", dir.display()))
}

/// Makes `to` a copy of `from`, with its hard links, sparse files and preallocated space.
pub fn replace(from: &Path, to: &Path) -> anyhow::Result<()> {
    if to.exists() {
        clear(to)?;
    }
    copy_dir(from, to, &mut BTreeMap::new())
        .with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

/// `copies` has the first copy of each inode.
fn copy_dir(from: &Path, to: &Path, copies: &mut BTreeMap<u64, PathBuf>) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        let target = to.join(entry.file_name());
        if metadata.is_dir() {
            copy_dir(&entry.path(), &target, copies)?;
        } else if let Some(first) = copies.get(&metadata.ino()) {
            fs::hard_link(first, target)?;
        } else {
            copy_file(&File::open(entry.path())?, &File::create_new(&target)?)?;
            copies.insert(metadata.ino(), target);
        }
    }
    Ok(())
}

fn copy_file(from: &File, to: &File) -> io::Result<()> {
    let metadata = from.metadata()?;
    let length = metadata.len();
    to.set_permissions(metadata.permissions())?;
    to.set_len(length)?;
    // A peer with a full disk relies on the space of its preallocated segments.
    if length > 0 && metadata.blocks() * STAT_BLOCK_BYTES >= length {
        match fallocate(to, FallocateFlags::empty(), 0, length) {
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let zeros = vec![0; CHUNK_BYTES];
    let mut chunk = zeros.clone();
    let mut at = 0;
    loop {
        let count = from.read_at(&mut chunk, at)?;
        if count == 0 {
            return Ok(());
        }
        if chunk[..count] != zeros[..count] {
            to.write_all_at(&chunk[..count], at)?;
        }
        at += count as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_keeps_hard_links_and_holes_and_replaces_other_files() {
        let dir = tempfile::tempdir().unwrap();
        let [from, to, link] = ["from", "to", "link"].map(|name| dir.path().join(name));
        fs::create_dir_all(from.join("log")).unwrap();
        File::create(from.join("log/1.wal")).unwrap().write_all_at(b"end", 8 << 20).unwrap();
        fs::hard_link(from.join("log/1.wal"), from.join("1.pinned")).unwrap();
        fs::create_dir_all(to.join("newer")).unwrap();
        std::os::unix::fs::symlink(&to, &link).unwrap();

        replace(&from, &link).unwrap();

        assert!(link.is_symlink() && !to.join("newer").exists());
        assert!(fs::read(to.join("1.pinned")).unwrap() == fs::read(from.join("1.pinned")).unwrap());
        let copy = fs::metadata(to.join("log/1.wal")).unwrap();
        assert_eq!(copy.nlink(), 2);
        assert!(copy.blocks() * STAT_BLOCK_BYTES < 1 << 20);
    }
}
