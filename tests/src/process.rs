//! The process of a peer, from the state file of `hcube local`.

use std::fs;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde_json::Value;

/// Identified by process id and start time, so that a reused process id is never signalled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerPid {
    pub pid: u32,
    start_ticks: u64,
}

impl PeerPid {
    /// Parses an entry of `peers` in the state file. Returns `None` for a stopped peer.
    pub fn of_state(entry: &Value) -> Option<Self> {
        let number = |name: &str| entry[name].as_u64();
        Some(Self { pid: u32::try_from(number("pid")?).ok()?, start_ticks: number("start_ticks")? })
    }

    /// Whether the process still runs. Zombies do not count.
    pub fn runs(&self) -> bool {
        stat(self.pid).is_some_and(|(has_ended, ticks)| !has_ended && ticks == self.start_ticks)
    }

    /// Sends a signal. Returns false if the process has ended.
    pub fn signal(&self, signal: Signal) -> bool {
        let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) else { return false };
        // Open the descriptor before checking the start time: from then on the process id cannot be reused.
        let Ok(descriptor) = pidfd_open(pid, PidfdFlags::empty()) else { return false };
        self.runs() && pidfd_send_signal(&descriptor, signal).is_ok()
    }
}

/// Whether a process has ended, and its start time: fields 3, 20 and 22 of `/proc/PID/stat` (proc(5)).
fn stat(pid: u32) -> Option<(bool, u64)> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, after_name) = text.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split(' ').collect();
    // The state is that of the first thread. The ports stay open until the last one has ended.
    let has_ended = *fields.first()? == "Z" && matches!(*fields.get(17)?, "0" | "1");
    Some((has_ended, fields.get(19)?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_process_that_was_named_is_signalled() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let (_, start_ticks) = stat(child.id()).unwrap();
        let peer = PeerPid { pid: child.id(), start_ticks };
        let namesake = PeerPid { start_ticks: start_ticks + 1, ..peer.clone() };
        assert!(!namesake.runs() && !namesake.signal(Signal::KILL));
        assert!(peer.runs() && peer.signal(Signal::KILL));
        child.wait().unwrap();
        assert!(!peer.runs());
    }
}
