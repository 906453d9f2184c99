//! A hypercube of real peers on this machine, started by `hcube local up` and killed when dropped.

mod files;
mod requests;

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};

use reqwest::blocking::Client;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::http;
use crate::process::PeerPid;
use crate::program::{self, CommandOutput};

/// Distance between a peer's ports for clients, for other peers and for administration.
const STRIDE: u16 = 100;
/// Range of the base ports, below the kernel's ephemeral ports.
const PORTS: std::ops::Range<u16> = 12_000..32_000;
/// Tests that can run at once. Each has a part of the ports.
const TEST_SLOTS: u16 = 8;

/// Size of a hypercube.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// Number of peers, N.
    pub peers: u16,
    /// Number of slots, S.
    pub slots: u16,
    /// Replicas of each slot, R.
    pub replication: u8,
}

impl Shape {
    /// This many peers with three replicas and 16 slots. Fewer slots than the default make tests faster.
    pub fn of(peers: u16) -> Self {
        Self { peers, slots: 16, replication: 3 }
    }
}

#[derive(Debug)]
pub struct LocalCluster {
    pub shape: Shape,
    /// Client port of vertex 0.
    pub base_port: u16,
    pub client: Client,
    has_tls: bool,
    dir: PathBuf,
    // Removed on drop, or kept for inspection when the test failed.
    held: Option<TempDir>,
}

impl LocalCluster {
    /// Starts this many peers.
    pub fn up(peers: u16) -> Self {
        Self::start_with(Shape::of(peers), |_| {})
    }

    /// Starts peers that need TLS and a token. [`Self::command`] has both.
    pub fn up_with_tls(peers: u16) -> Self {
        Self::launch(Shape::of(peers), true, |_| {})
    }

    /// Starts peers after `prepare` was called with their directory.
    pub fn start_with(shape: Shape, prepare: impl FnOnce(&Path)) -> Self {
        Self::launch(shape, false, prepare)
    }

    fn launch(shape: Shape, has_tls: bool, prepare: impl FnOnce(&Path)) -> Self {
        let cluster = Self::unstarted(shape, has_tls);
        prepare(&cluster.dir);
        let _ = cluster.try_up(&["--slots", &shape.slots.to_string()]).ok();
        cluster
    }

    /// A directory and ports for [`Self::try_up`].
    pub fn unstarted(shape: Shape, has_tls: bool) -> Self {
        let held = tempfile::Builder::new().prefix("hcube-tests-").tempdir();
        let held = held.unwrap_or_else(|error| panic!("no temporary directory: {error}"));
        let dir = held.path().to_owned();
        Self {
            shape,
            base_port: free_base_port(shape.peers),
            client: http::client(),
            has_tls,
            dir,
            held: Some(held),
        }
    }

    /// Runs `hcube local up` with all settings except the slots.
    pub fn try_up(&self, options: &[&str]) -> CommandOutput {
        let numbers =
            [self.shape.peers, self.shape.replication.into(), self.base_port].map(|n| n.to_string());
        let [peers, replication, port] = &numbers;
        let mut up = vec!["up", "--peers", peers, "--replication", replication, "--base-port", port];
        up.extend(self.has_tls.then_some("--tls"));
        self.local(&[&up, options].concat())
    }

    /// Directory with the data, logs and secrets of all peers.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn vertices(&self) -> std::ops::Range<u16> {
        0..self.shape.peers
    }

    pub fn label(&self, vertex: u16) -> String {
        let digits = (u16::BITS - (self.shape.peers - 1).leading_zeros()).max(1) as usize;
        format!("{vertex:0digits$b}")
    }

    #[track_caller]
    pub fn vertex(&self, label: &str) -> u16 {
        u16::from_str_radix(label, 2).unwrap_or_else(|error| panic!("{label:?}: {error}"))
    }

    /// Client URL of a peer.
    pub fn endpoint(&self, vertex: u16) -> String {
        let scheme = if self.has_tls { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.base_port + vertex)
    }

    /// Client URLs of all peers.
    pub fn endpoints(&self) -> Vec<String> {
        self.vertices().map(|vertex| self.endpoint(vertex)).collect()
    }

    /// Port for connections of other peers.
    pub fn peer_port(&self, vertex: u16) -> u16 {
        self.base_port + STRIDE + vertex
    }

    /// Port for administration.
    pub fn admin_port(&self, vertex: u16) -> u16 {
        self.base_port + 2 * STRIDE + vertex
    }

    /// Runs `hcube local ...` on this hypercube.
    #[track_caller]
    pub fn local(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = program::command(&["local"]);
        command.args(arguments).arg("--dir").arg(&self.dir);
        program::run(command)
    }

    /// A command `hcube ...` with the endpoints of all peers.
    pub fn command(&self, arguments: &[&str]) -> std::process::Command {
        let mut command = program::with_peers(&self.endpoints(), arguments);
        if self.has_tls {
            // Has the certificate authority and the administration token.
            command.env("HCUBE_DIR", &self.dir);
        }
        command
    }

    /// Runs `hcube ...` with the endpoints of all peers.
    #[track_caller]
    pub fn hcube(&self, arguments: &[&str]) -> CommandOutput {
        program::run(self.command(arguments))
    }

    /// Kills a peer with SIGKILL.
    #[track_caller]
    pub fn kill(&self, vertex: u16) {
        let peer = self.process(vertex);
        let _ = self.local(&["stop", &self.label(vertex), "--kill"]).ok();
        assert!(!peer.runs(), "peer {} was not killed", self.label(vertex));
    }

    /// Starts a peer and waits until it is ready.
    #[track_caller]
    pub fn start(&self, vertex: u16) {
        let _ = self.local(&["start", &self.label(vertex)]).ok();
    }

    /// Stops a peer with SIGTERM and waits for its end.
    #[track_caller]
    pub fn stop(&self, vertex: u16) {
        let _ = self.local(&["stop", &self.label(vertex)]).ok();
    }

    /// Adds peers and waits until they hold their share of the replicas.
    #[track_caller]
    pub fn add_peers(&mut self, count: u16) {
        let _ = self.local(&["add", "--count", &count.to_string()]).ok();
        self.shape.peers += count;
    }

    /// Drains and removes the peers at the highest vertices.
    #[track_caller]
    pub fn remove_peers(&mut self, count: u16) {
        let _ = self.local(&["remove", "--count", &count.to_string()]).ok();
        self.shape.peers -= count;
    }

    /// Deletes the data of a stopped peer.
    #[track_caller]
    pub fn wipe(&self, vertex: u16) {
        let dir = self.data_dir(vertex);
        std::fs::remove_dir_all(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    }

    #[track_caller]
    pub fn node_id(&self, vertex: u16) -> u64 {
        let cluster = self.get(0, "/v1/cluster").expect(200).json();
        let id = cluster["members"][usize::from(vertex)]["node_id"].as_u64();
        id.unwrap_or_else(|| panic!("no member at {vertex}: {cluster}"))
    }

    /// Stops all peers, with SIGKILL or SIGTERM.
    #[track_caller]
    pub fn stop_all(&self, kill: bool) {
        let _ = self.local(if kill { &["down", "--kill"] } else { &["down"] }).ok();
    }

    /// Starts all peers again and waits until they are ready.
    #[track_caller]
    pub fn start_all(&self) {
        let _ = self.local(&["up"]).ok();
    }

    #[track_caller]
    pub fn process(&self, vertex: u16) -> PeerPid {
        let peers = self.processes();
        let peer = peers.get(usize::from(vertex)).cloned().flatten();
        peer.unwrap_or_else(|| panic!("peer {} does not run", self.label(vertex)))
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        let peers: Vec<PeerPid> = self.processes().into_iter().flatten().collect();
        for peer in &peers {
            // SIGKILL also ends processes stopped by SIGSTOP. An error means that the process has ended already.
            let _ = peer.signal(Signal::KILL);
        }
        let began = std::time::Instant::now();
        while peers.iter().any(PeerPid::runs) && began.elapsed().as_secs() < 10 {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        if std::thread::panicking() {
            self.show_logs();
            if let Some(held) = self.held.take() {
                let _ = held.keep();
            }
        }
    }
}

/// Finds a base port with which all ports of this many peers are free.
pub fn free_base_port(peers: u16) -> u16 {
    static TURN: AtomicU16 = AtomicU16::new(0);
    let stride = 3 * STRIDE;
    let places = (PORTS.end - PORTS.start) / stride / TEST_SLOTS;
    // The ports of a stopped peer look free. So tests that run at once never search among the same ones.
    let slot = std::env::var("NEXTEST_TEST_GLOBAL_SLOT").map_or(0, |slot| slot.parse().expect("a number"));
    assert!(slot < TEST_SLOTS, "there are ports for {TEST_SLOTS} tests at once");
    for _ in 0..places {
        let place = slot * places + TURN.fetch_add(1, Ordering::Relaxed) % places;
        let base = PORTS.start + place * stride;
        let mut all = (0..peers).flat_map(|vertex| (0..3).map(move |kind| base + kind * STRIDE + vertex));
        if all.all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
            return base;
        }
    }
    panic!("no {} free ports between {} and {}", 3 * peers, PORTS.start, PORTS.end)
}
