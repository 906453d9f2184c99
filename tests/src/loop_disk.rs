//! A file system in a file. Unlike a tmpfs, it can be frozen.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::skip;

/// A mounted ext4 file system, unmounted when dropped.
#[derive(Debug)]
pub struct LoopDisk(PathBuf);

impl LoopDisk {
    /// Creates a directory and mounts an empty disk on it. Needs root. Returns `None` if the test is skipped.
    #[must_use]
    pub fn mount(at: &Path) -> Option<Self> {
        let script = r#"mkdir "$0"; truncate -s 3G "$0.img"; mkfs.ext4 -q "$0.img"; mount -o loop "$0.img" "$0"; rm "$0.img""#;
        skip::set_up("loop", Command::new("sh").args(["-ec", script]).arg(at))?;
        Some(Self(at.to_owned()))
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
