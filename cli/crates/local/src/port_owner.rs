//! Finds the peer processes that use a port or a directory.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use hcube_cli_common::shell;

/// A running peer, as its command line describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningPeer {
    pub pid: u32,
    pub data_dir: PathBuf,
    listens: Vec<String>,
}

impl RunningPeer {
    /// All peers on this machine that were started with arguments, as `hcube local` does.
    pub fn all() -> Vec<Self> {
        let Ok(processes) = fs::read_dir("/proc") else { return Vec::new() };
        let peer = |process: fs::DirEntry| {
            let pid = process.file_name().to_str()?.parse().ok()?;
            Self::parse(pid, &fs::read(process.path().join("cmdline")).ok()?)
        };
        processes.flatten().filter_map(peer).collect()
    }

    /// Parses the content of `/proc/PID/cmdline` (proc(5)).
    fn parse(pid: u32, command_line: &[u8]) -> Option<Self> {
        let arguments: Vec<&OsStr> = command_line.split(|byte| *byte == 0).map(OsStr::from_bytes).collect();
        if arguments.get(1..3)? != ["node", "run"] {
            return None;
        }
        let value = |option: &str| {
            let at = arguments.iter().position(|argument| *argument == option)?;
            arguments.get(at + 1).copied()
        };
        let listens = ["--client-listen", "--peer-listen", "--admin-listen"].into_iter().filter_map(value);
        Some(Self {
            pid,
            data_dir: value("--data-dir")?.into(),
            listens: listens.map(|address| address.to_string_lossy().into_owned()).collect(),
        })
    }

    /// Whether the peer listens at this port.
    pub fn uses_port(&self, port: u16) -> bool {
        let suffix = format!(":{port}");
        self.listens.iter().any(|address| address.ends_with(&suffix))
    }

    /// The directory of its local hypercube.
    pub fn cluster_dir(&self) -> &Path {
        self.data_dir.parent().unwrap_or(&self.data_dir)
    }
}

/// Says which peer uses a port that the hypercube in `own_dir` needs, and how to stop it. `None` if it is another program.
pub fn explain(port: u16, own_dir: &Path) -> Option<String> {
    let peers = RunningPeer::all();
    let dir = peers.iter().find(|peer| peer.uses_port(port))?.cluster_dir();
    let shown = shell::word(dir);
    // A hypercube does not start peers that run. So the others in its directory belong to a deleted one.
    if dir != own_dir && dir.join("state.json").exists() {
        return Some(format!(
            "the local hypercube in {shown} uses it; stop that with `hcube local down --dir {shown}`"
        ));
    }
    let pids: Vec<String> =
        peers.iter().filter(|peer| peer.cluster_dir() == dir).map(|peer| peer.pid.to_string()).collect();
    Some(format!(
        "a hypercube whose directory {shown} was deleted still uses it; end its peers with `kill {}`",
        pids.join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_are_recognised_by_their_arguments() {
        let peer = |line: &str| RunningPeer::parse(7, line.replace(' ', "\0").as_bytes());
        let line = "/bin/hcube node run --data-dir /data/peer-01 --client-listen 127.0.0.1:8001 --peer-listen [::1]:8101";
        let found = peer(line).unwrap();
        assert_eq!((found.pid, found.cluster_dir()), (7, Path::new("/data")));
        assert!(found.uses_port(8001) && found.uses_port(8101) && !found.uses_port(800));
        for other in ["", "/bin/hcube", "/bin/hcube local up --dir /data", "vim node run"] {
            assert_eq!(peer(other), None, "{other}");
        }
    }
}
