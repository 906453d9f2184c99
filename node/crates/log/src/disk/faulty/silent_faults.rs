//! Faults that the disk does not report, and direct changes of its content.

use super::{FaultyDisk, lock};

/// Operations that report success without doing their work. None by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SilentFaults {
    /// `sync_dir` does nothing.
    pub ignore_dir_syncs: bool,
    /// `sync_data` does nothing for files that were opened below this directory.
    pub ignore_syncs_in: Option<&'static str>,
    /// Failed syncs report success.
    pub hide_sync_errors: bool,
    /// `links` always returns 1.
    pub hide_links: bool,
}

impl SilentFaults {
    pub(super) fn skip(self, path: &str) -> bool {
        self.ignore_syncs_in.is_some_and(|dir| path.starts_with(dir))
    }
}

impl FaultyDisk {
    /// Sets the silent faults. They stay active after crashes.
    pub fn set_silent_faults(&self, silent_faults: SilentFaults) {
        self.lock().silent_faults = silent_faults;
    }

    /// Cancels [`FaultyDisk::fail_next_sync`].
    pub fn clear_sync_failure(&self) {
        self.lock().fail_next_sync = false;
    }

    /// The paths of all files with the end of their last nonzero byte, sorted by path.
    pub fn content(&self) -> Vec<(String, u64)> {
        let state = self.lock();
        state.files.iter().map(|(path, inode)| (path.clone(), lock(inode).content_end() as u64)).collect()
    }

    /// Zeroes the last `bytes` of content, durably, in the newest file below a directory that has content.
    pub fn truncate_newest(&self, dir: &str, bytes: usize) {
        let state = self.lock();
        for (_, inode) in state.files.iter().rev().filter(|(path, _)| path.starts_with(dir)) {
            let mut inode = lock(inode);
            let end = inode.content_end();
            // Do not damage the segment header.
            if end > 512 {
                return inode.zero_from(end.saturating_sub(bytes).max(512));
            }
        }
    }
}
