//! Reads the files of a hypercube's directory: state, secrets, logs, data.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use serde_json::Value;

use super::LocalCluster;
use crate::process::PeerPid;

/// Lines of each peer's log that are printed when a test fails.
const SHOWN_LINES: usize = 40;

impl LocalCluster {
    /// The process of each vertex, `None` for stopped peers.
    pub fn processes(&self) -> Vec<Option<PeerPid>> {
        let text = fs::read(self.dir().join("state.json")).unwrap_or_default();
        let state: Value = serde_json::from_slice(&text).unwrap_or_default();
        state["peers"]
            .as_array()
            .map(|peers| peers.iter().map(PeerPid::of_state).collect())
            .unwrap_or_default()
    }

    pub fn admin_token(&self) -> String {
        let token = fs::read_to_string(self.dir().join("token"));
        token.unwrap_or_else(|error| panic!("no admin token: {error}")).trim().to_owned()
    }

    pub fn data_dir(&self, vertex: u16) -> PathBuf {
        self.dir().join(format!("peer-{}", self.label(vertex)))
    }

    pub fn log(&self, vertex: u16) -> String {
        let path = self.dir().join(format!("peer-{}.log", self.label(vertex)));
        String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
    }

    /// Prints the end of each peer's log to stderr. This bypasses the test harness, which would capture it.
    pub(super) fn show_logs(&self) {
        let mut text = format!("\n=== {} stays for inspection\n", self.dir().display());
        for vertex in self.vertices() {
            let log = self.log(vertex);
            let lines: Vec<&str> = log.lines().collect();
            text.push_str(&format!("=== peer {} ({} lines)\n", self.label(vertex), lines.len()));
            for line in &lines[lines.len().saturating_sub(SHOWN_LINES)..] {
                text.push_str(line);
                text.push('\n');
            }
        }
        // There is nowhere to report that stderr is closed.
        let _ = std::io::stderr().write_all(text.as_bytes());
    }
}
