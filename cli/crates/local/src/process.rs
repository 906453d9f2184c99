//! Process handles that stay valid across commands: a reused PID is never mistaken for the original process.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

#[cfg(target_os = "linux")]
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::Signal;
#[cfg(target_os = "linux")]
use rustix::process::{Pid, PidfdFlags, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

/// Poll interval while waiting for an exit.
const POLL: Duration = Duration::from_millis(10);

/// Identifies a process by PID, start time and boot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerProcess {
    pub pid: u32,
    /// Start time in clock ticks since boot.
    start_ticks: u64,
    boot_id: String,
}

impl PeerProcess {
    /// The process that has this PID now, if any.
    pub fn of(pid: u32) -> Option<Self> {
        let start_ticks = start_ticks(pid)?;
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned();
        Some(Self { pid, start_ticks, boot_id })
    }

    /// Whether any thread of the process is running. A zombie is not running.
    pub fn is_running(&self) -> bool {
        !has_ended(self.pid) && Self::of(self.pid).as_ref() == Some(self)
    }

    /// Whether a signal has stopped all threads: field 3 of `/proc/PID/task/TID/stat` (proc(5)).
    pub fn is_stopped(&self) -> bool {
        let is_stopped = |thread: fs::DirEntry| {
            let text = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
            text.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('T'))
        };
        fs::read_dir(format!("/proc/{}/task", self.pid))
            .is_ok_and(|threads| threads.flatten().all(is_stopped))
    }

    /// Whether the process runs this program, or a copy with the same contents. `known` caches comparisons.
    pub fn runs(&self, program: &Path, known: &mut Vec<(FileId, bool)>) -> bool {
        // The link leads to the original file, even after it was replaced or deleted.
        let own = PathBuf::from(format!("/proc/{}/exe", self.pid));
        let (Some(own_id), Some(id)) = (file_id(&own), file_id(program)) else { return true };
        if own_id == id {
            return true;
        }
        if let Some((_, is_same)) = known.iter().find(|(known, _)| *known == own_id) {
            return *is_same;
        }
        let is_same = own_id.bytes == id.bytes && fs::read(own).ok() == fs::read(program).ok();
        known.push((own_id, is_same));
        is_same
    }

    /// Sends a signal. Returns whether the process was running.
    #[cfg(not(target_os = "linux"))]
    pub fn signal(&self, _signal: Signal) -> io::Result<bool> {
        Ok(false)
    }

    /// Sends a signal. Returns whether the process was running.
    #[cfg(target_os = "linux")]
    pub fn signal(&self, signal: Signal) -> io::Result<bool> {
        let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) else { return Ok(false) };
        // Open the descriptor before the check: it refers to this process even if the PID is reused later.
        let Ok(descriptor) = pidfd_open(pid, PidfdFlags::empty()) else { return Ok(false) };
        if !self.is_running() {
            return Ok(false);
        }
        match pidfd_send_signal(&descriptor, signal) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::SRCH) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits for the exit. Returns false on timeout.
    pub async fn wait(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        while self.is_running() {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        true
    }
}

/// Identifies the contents of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileId {
    device: u64,
    inode: u64,
    bytes: u64,
}

fn file_id(path: &Path) -> Option<FileId> {
    let data = fs::metadata(path).ok()?;
    Some(FileId { device: data.dev(), inode: data.ino(), bytes: data.len() })
}

/// Whether all threads have exited. The main thread can be a zombie while others still hold ports and the
/// directory lock (pidfd_open(2)).
#[cfg(target_os = "linux")]
fn has_ended(pid: u32) -> bool {
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return true };
    let Ok(descriptor) = pidfd_open(pid, PidfdFlags::empty()) else { return true };
    let mut ends = [PollFd::new(&descriptor, PollFlags::IN)];
    poll(&mut ends, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok_and(|ready| ready > 0)
}

/// Other systems have no `/proc`, so [`PeerProcess::of`] finds no process there.
#[cfg(not(target_os = "linux"))]
fn has_ended(_pid: u32) -> bool {
    true
}

/// Start time from field 22 of `/proc/PID/stat` (proc(5)).
fn start_ticks(pid: u32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // Field 2 is the program name in parentheses, which can contain spaces and parentheses.
    let (_, fields) = text.rsplit_once(") ")?;
    let mut fields = fields.split(' ');
    fields.nth(19)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_process_runs_until_it_is_terminated() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = PeerProcess::of(child.id()).unwrap();
        assert!(process.is_running());
        assert!(process.signal(Signal::TERM).unwrap());
        child.wait().unwrap();
        assert!(!process.is_running());
        assert!(!process.signal(Signal::TERM).unwrap());
    }

    #[test]
    fn copies_of_a_program_are_the_same_build() {
        let dir = tempfile::tempdir().unwrap();
        let (copy, original) = (dir.path().join("copy"), std::env::current_exe().unwrap());
        fs::copy(&original, &copy).unwrap();
        let process = PeerProcess::of(std::process::id()).unwrap();
        let runs = |program: &Path| process.runs(program, &mut Vec::new());
        assert!(runs(&original) && runs(&copy));
        fs::write(&copy, "another build").unwrap();
        assert!(!runs(&copy));
    }

    #[test]
    fn a_reused_pid_is_never_signalled() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = PeerProcess::of(child.id()).unwrap();
        let earlier = PeerProcess { start_ticks: process.start_ticks - 1, ..process.clone() };
        let rebooted = PeerProcess { boot_id: "another".into(), ..process.clone() };
        for stranger in [earlier, rebooted] {
            assert!(!stranger.is_running());
            assert!(!stranger.signal(Signal::KILL).unwrap());
        }
        assert!(process.is_running());
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[tokio::test]
    async fn a_zombie_is_not_running() {
        let mut child = Command::new("true").spawn().unwrap();
        let process = PeerProcess::of(child.id());
        if let Some(process) = process {
            assert!(process.wait(Duration::from_secs(10)).await);
        }
        child.wait().unwrap();
    }
}
