//! Empties the data directory of a pod, on request of the operator.
//!
//! The running peer only renames the file `identity`, and exits. Its next start deletes the other files, and the renamed one last.
//! So no crash leaves a member with a part of its log.

use std::path::Path;
use std::{fs, io};

const IDENTITY: &str = "identity";
const MARKER: &str = "discarded";
const LOCK: &str = "lock";

/// Marks a directory for [`finish`], durably. Idempotent.
pub(crate) fn begin(directory: &Path) -> io::Result<()> {
    let marker = directory.join(MARKER);
    match fs::rename(directory.join(IDENTITY), &marker) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::File::options().create(true).append(true).open(marker)?;
        }
        renamed => renamed?,
    }
    sync(directory)
}

/// Empties a locked directory if it is marked. A restored identity file cancels that.
pub(crate) fn finish(directory: &Path) -> io::Result<()> {
    let marker = directory.join(MARKER);
    if !marker.try_exists()? {
        return Ok(());
    }
    if !directory.join(IDENTITY).try_exists()? {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if entry.file_name() != MARKER && entry.file_name() != LOCK {
                fs::remove_file(entry.path())?;
            }
        }
        sync(directory)?;
        tracing::info!("deleted the discarded data; starting as a new peer");
    }
    fs::remove_file(marker)?;
    sync(directory)
}

fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names in a member's directory after a change and the next start.
    fn names_after(change: impl FnOnce(&Path) -> io::Result<()>) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        fs::create_dir(path.join("log")).unwrap();
        for name in [IDENTITY, LOCK, "genesis", "log/1"] {
            fs::write(path.join(name), name).unwrap();
        }
        change(path).unwrap();
        finish(path).unwrap();
        let entries = fs::read_dir(path).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn marked_directory_is_emptied() {
        assert_eq!(names_after(begin), [LOCK]);
        assert_eq!(names_after(|path| begin(path).and(begin(path))), [LOCK]);
        assert_eq!(names_after(|path| fs::remove_file(path.join(IDENTITY)).and(begin(path))), [LOCK]);
    }

    #[test]
    fn other_directories_keep_their_files() {
        let all = ["genesis", IDENTITY, LOCK, "log"];
        assert_eq!(names_after(|_| Ok(())), all);
        assert_eq!(names_after(|path| begin(path).and(fs::write(path.join(IDENTITY), "restored"))), all);
        assert_eq!(names_after(|path| fs::remove_file(path.join(IDENTITY))), ["genesis", LOCK, "log"]);
    }

    #[test]
    fn links_are_not_followed() {
        let outside = tempfile::tempdir().unwrap();
        fs::write(outside.path().join("file"), "").unwrap();
        let link = |path: &Path| std::os::unix::fs::symlink(outside.path(), path.join("link"));
        assert_eq!(names_after(|path| link(path).and(begin(path))), [LOCK]);
        assert!(outside.path().join("file").exists());
    }
}
