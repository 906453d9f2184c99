//! A small in-memory file system, for tests of a full disk.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::skip;

/// A mounted tmpfs, unmounted when dropped.
#[derive(Debug)]
pub struct Tmpfs(PathBuf);

impl Tmpfs {
    /// Creates a directory and mounts a tmpfs of this size on it. Returns `None` if the test is skipped.
    pub fn mount(at: &Path, mebibytes: u32) -> Option<Self> {
        std::fs::create_dir_all(at).unwrap_or_else(|error| panic!("{}: {error}", at.display()));
        let options = format!("size={mebibytes}m,mode=700");
        skip::set_up(
            "tmpfs",
            Command::new("mount").args(["-t", "tmpfs", "-o", &options, "hcube-tests"]).arg(at),
        )?;
        Some(Self(at.to_owned()))
    }

    pub fn resize(&self, mebibytes: u32) {
        assert!(
            mount(&["-o", &format!("remount,size={mebibytes}m")], &self.0),
            "the tmpfs cannot be resized"
        );
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // Lazy, because a process that is about to end may still have open files.
        let _ = Command::new("umount").arg("-l").arg(&self.0).stderr(Stdio::null()).status();
    }
}

fn mount(arguments: &[&str], at: &Path) -> bool {
    let status = Command::new("mount").args(arguments).arg(at).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}
