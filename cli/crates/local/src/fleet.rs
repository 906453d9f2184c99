//! Starts, stops and monitors the processes of a local hypercube.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use hcube_cli_common::admin_pool::AdminPool;
use hcube_cli_common::archive::ArchiveUse;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{self, Output};
use hcube_core::ids::{ClusterId, Vertex};
use hcube_core::limits;
use hcube_metadata::cube::Cube;
use rustix::process::Signal;

use crate::admin::{self, LocalAdmin};
use crate::cluster_dir::{ClusterDir, LocalState, PendingResize};
use crate::host;
use crate::ports::{Network, Ports};
use crate::process::PeerProcess;

mod bootstrap;
mod launch;
mod membership;
mod resize;

pub use launch::SEGMENT_BYTES;
pub use membership::Started;
pub use resize::{PEERS_MAX, RESIZE_INTERVAL, ResizeStep, StepOutcome, pending_slots};

/// Timeout for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay before a command reports that it waits for peers to exit.
const EXIT_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// Interval for polling the state of peers.
const POLL: Duration = Duration::from_millis(30);
/// Number of log lines that an error quotes.
const QUOTED_LINES: usize = 5;

/// Requested settings; `None` keeps the current value, or selects the default for a new hypercube.
#[derive(Debug, Clone, Copy, Default)]
pub struct FleetOptions {
    pub peers: Option<u16>,
    pub slots: Option<u16>,
    pub replication: Option<u8>,
    /// First client port.
    pub base_port: Option<u16>,
    /// Where peers listen for clients, who then need TLS and a token.
    pub listen: Option<IpAddr>,
}

/// Whether peers outlive the command that started them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// Peers run until they are stopped.
    Detached,
    /// Peers stop when the command exits for any reason.
    Attached,
}

/// A local hypercube. Its directory is locked while this value exists, unless released.
#[derive(Debug)]
pub struct Fleet {
    files: ClusterDir,
    state: LocalState,
    lifetime: Lifetime,
    network: Network,
    stopped: BTreeSet<Vertex>,
    children: BTreeMap<Vertex, Child>,
}

impl Fleet {
    /// Opens an existing hypercube.
    pub async fn open(dir: &Path) -> anyhow::Result<Self> {
        let files = ClusterDir::open(dir).await?;
        let state = files.load()?.context("the hypercube was removed by another command")?;
        Ok(Self::of(files, state, Lifetime::Detached))
    }

    /// Reads an existing hypercube without locking it, to show it while another command changes it.
    pub fn view(dir: &Path) -> anyhow::Result<Self> {
        let files = ClusterDir::view(dir)?;
        let state = files.load()?.context("the hypercube was removed by another command")?;
        Ok(Self::of(files, state, Lifetime::Detached))
    }

    /// Opens the hypercube in a directory, or creates one.
    pub async fn open_or_create(
        dir: &Path,
        options: FleetOptions,
        lifetime: Lifetime,
    ) -> anyhow::Result<Self> {
        let files = ClusterDir::create(dir).await?;
        let state = match files.load()? {
            // Without the data of any peer there is nothing to preserve.
            Some(mut state) if files.has_data(&state) => {
                check_options(&state, options)
                    .with_context(|| format!("{} holds another hypercube", dir.display()))?;
                change_ports(&mut state, options.base_port)?;
                state
            }
            Some(former) if former.bootstrapped => {
                output::print_error(format_args!(
                    "the data of all peers in {} was deleted; creating a new hypercube",
                    dir.display()
                ));
                new_state(&former, options)
            }
            _ => {
                let defaults = LocalState::new(8, limits::SLOTS_DEFAULT, limits::REPLICATION_DEFAULT, 8000);
                new_state(&defaults, options)
            }
        };
        files.make_secrets(&state)?;
        let fleet = Self::of(files, state, lifetime);
        fleet.save()?;
        Ok(fleet)
    }

    /// Saves the state and the addresses of the peers.
    fn save(&self) -> anyhow::Result<()> {
        self.files.store(&self.state)?;
        self.files.store_endpoints(&self.endpoints())
    }

    fn of(files: ClusterDir, state: LocalState, lifetime: Lifetime) -> Self {
        let (network, stopped, children) = (Network::Direct, BTreeSet::new(), BTreeMap::new());
        Self { files, state, lifetime, network, stopped, children }
    }

    /// Enables proxies between the peers: peers announce the proxy's address, and listen on their own one.
    pub fn proxied(self) -> Self {
        Self { network: Network::Proxied, ..self }
    }

    /// Unlocks the directory for other commands.
    pub fn release(&mut self) {
        self.files.release();
    }

    /// Locks the directory again and reloads the state.
    pub async fn relock(&mut self) -> anyhow::Result<()> {
        self.files.relock().await?;
        self.state = self.files.load()?.context("the hypercube was removed by another command")?;
        Ok(())
    }

    pub fn dir(&self) -> &Path {
        self.files.dir()
    }

    pub fn cluster_id(&self) -> ClusterId {
        self.state.cluster_id
    }

    pub fn cube(&self) -> Cube {
        self.state.cube()
    }

    /// Resolves a label or number.
    pub fn vertex(&self, text: &str) -> anyhow::Result<Vertex> {
        self.state.vertex(text)
    }

    pub fn label(&self, vertex: Vertex) -> String {
        self.cube().label(vertex)
    }

    pub fn ports(&self, vertex: Vertex) -> Ports {
        let ports = Ports::new(self.state.base_port, vertex, self.network);
        self.state.listen.map_or(ports, |address| ports.listening_on(address))
    }

    /// URL for clients on this machine.
    pub fn endpoint(&self, vertex: Vertex) -> String {
        let scheme = if self.state.listen.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.ports(vertex).client)
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.cube().vertices().map(|vertex| self.endpoint(vertex)).collect()
    }

    /// Connects clients on this machine to all peers, with the administration token.
    pub fn connection(&self) -> Connection {
        Connection {
            ca_file: self.state.listen.map(|_| self.files.ca_file()),
            token_file: Some(self.files.token_file()),
            ..Connection::direct(self.endpoints())
        }
    }

    /// The address that other machines use, if they can reach this peer.
    pub fn client_address(&self, vertex: Vertex) -> String {
        let ports = self.ports(vertex);
        let name = host::name().filter(|_| ports.client_listen.ip().is_unspecified());
        name.map_or_else(|| ports.client.to_string(), |name| format!("{name}:{}", ports.client.port()))
    }

    /// Log file of a peer.
    pub fn log_file(&self, vertex: Vertex) -> std::path::PathBuf {
        self.files.log_file(&self.state.file_name(vertex))
    }

    /// Data directory of a peer.
    pub fn data_dir(&self, vertex: Vertex) -> std::path::PathBuf {
        self.files.data_dir(&self.state.file_name(vertex))
    }

    /// Peers whose data was deleted. It is restored from the other peers when they start.
    pub fn without_data(&self) -> Vec<Vertex> {
        let is_joining = |vertex: &Vertex| {
            matches!(self.state.resize, Some(PendingResize::Grow { joining: true, .. }))
                && vertex.0 + 1 == self.cube().peers()
        };
        let is_lost = |vertex: &Vertex| !is_joining(vertex) && !self.data_dir(*vertex).exists();
        if self.state.bootstrapped { self.cube().vertices().filter(is_lost).collect() } else { Vec::new() }
    }

    /// Adds host names by which clients reach the peers. Returns whether peers run that do not know them yet.
    pub fn add_hosts(&mut self, hosts: &[String]) -> anyhow::Result<bool> {
        let before = self.state.hosts.len();
        for host in hosts {
            if !self.state.hosts.contains(host) {
                self.state.hosts.push(host.clone());
            }
        }
        self.files.store(&self.state)?;
        let runs = self.cube().vertices().any(|vertex| self.running(vertex).is_some());
        Ok(runs && self.state.hosts.len() > before)
    }

    /// The resize in progress.
    pub fn resize(&self) -> Option<PendingResize> {
        self.state.resize
    }

    /// Administration through all running peers except `but`.
    pub fn admins(&self, but: Option<Vertex>) -> anyhow::Result<AdminPool> {
        let others = self.responsive().filter(|vertex| Some(*vertex) != but);
        self.admin()?.any(others.map(|vertex| self.ports(vertex).admin))
    }

    fn admin(&self) -> anyhow::Result<LocalAdmin> {
        LocalAdmin::new(self.connection())
    }

    /// Labels of the peers that are not running.
    pub fn down_labels(&self) -> Vec<String> {
        let down = self.cube().vertices().filter(|vertex| self.running(*vertex).is_none());
        down.map(|vertex| self.label(vertex)).collect()
    }

    /// Labels of the running peers that were started with another build of this program.
    pub fn outdated_labels(&self) -> Vec<String> {
        let Ok(program) = std::env::current_exe() else { return Vec::new() };
        let mut known = Vec::new();
        let mut is_outdated = |vertex: &Vertex| {
            self.running(*vertex).is_some_and(|process| !process.runs(&program, &mut known))
        };
        let outdated = self.cube().vertices().filter(|vertex| is_outdated(vertex));
        outdated.map(|vertex| self.label(vertex)).collect()
    }

    /// The process of a running peer.
    pub fn running(&self, vertex: Vertex) -> Option<&PeerProcess> {
        self.state.peers.get(usize::from(vertex.0))?.as_ref().filter(|process| process.is_running())
    }

    pub async fn is_ready(&self, vertex: Vertex) -> bool {
        admin::is_ready(self.ports(vertex).client).await
    }

    /// Starts all peers that are not running, bootstraps a new hypercube, and waits until all peers are ready. On
    /// failure, stops the peers that it started.
    pub async fn up(&mut self) -> anyhow::Result<Vec<Started>> {
        self.up_with(None).await
    }

    /// Like [`Fleet::up`]. A new hypercube first checks the archive, or is restored from it.
    pub async fn up_with(&mut self, archive: Option<(&ArchiveUse, &Output)>) -> anyhow::Result<Vec<Started>> {
        let missing: Vec<Vertex> =
            self.cube().vertices().filter(|vertex| self.running(*vertex).is_none()).collect();
        let started = self.start_missing(&missing, archive).await;
        if started.is_err() {
            // Ignore errors of the cleanup; the first error is the cause.
            if self.relock().await.is_ok() {
                let _ = self.end(&missing, Signal::TERM).await;
            }
        }
        started
    }

    /// Starts a peer and waits until it is ready. The directory is unlocked while waiting.
    pub async fn start(&mut self, vertex: Vertex) -> anyhow::Result<Started> {
        self.launch(vertex)?;
        self.release();
        self.wait_ready(vertex).await
    }

    /// Starts a peer without waiting.
    pub fn launch(&mut self, vertex: Vertex) -> anyhow::Result<()> {
        if self.running(vertex).is_some() { Ok(()) } else { self.spawn_all(&[vertex]) }
    }

    /// Kills a peer and deletes its data.
    pub async fn wipe(&mut self, vertex: Vertex) -> anyhow::Result<()> {
        self.end(&[vertex], Signal::KILL).await?;
        self.files.remove_data(&self.state.file_name(vertex))
    }

    /// Sends a signal to a peer. Returns whether it was running.
    pub fn signal(&mut self, vertex: Vertex, signal: Signal) -> anyhow::Result<bool> {
        if signal == Signal::STOP {
            self.stopped.insert(vertex);
        } else {
            self.stopped.remove(&vertex);
        }
        let Some(process) = self.running(vertex) else { return Ok(false) };
        process.signal(signal).with_context(|| format!("cannot signal peer {}", self.label(vertex)))
    }

    /// Peers that are running and not paused by [`Fleet::signal`].
    fn responsive(&self) -> impl Iterator<Item = Vertex> {
        let runs = |vertex: &Vertex| self.running(*vertex).is_some() && !self.stopped.contains(vertex);
        self.cube().vertices().filter(runs)
    }

    /// Stops a peer. Returns whether it was running.
    pub async fn stop(&mut self, vertex: Vertex, kill: bool) -> anyhow::Result<bool> {
        let ran = self.running(vertex).is_some();
        self.end(&[vertex], if kill { Signal::KILL } else { Signal::TERM }).await?;
        Ok(ran)
    }

    /// Stops all peers. Returns how many were running.
    pub async fn down(&mut self, kill: bool) -> anyhow::Result<usize> {
        let all: Vec<Vertex> = self.cube().vertices().collect();
        let ran = all.iter().filter(|vertex| self.running(**vertex).is_some()).count();
        self.end(&all, if kill { Signal::KILL } else { Signal::TERM }).await?;
        Ok(ran)
    }

    /// Deletes all files of a stopped hypercube.
    pub fn clean(self) -> anyhow::Result<()> {
        if let Some(vertex) = self.cube().vertices().find(|vertex| self.running(*vertex).is_some()) {
            bail!("peer {} is still running; run `hcube local down` first", self.label(vertex));
        }
        self.files.clean(&self.state)
    }

    /// Unlocks the directory and returns the child processes by label.
    pub fn into_children(self) -> BTreeMap<String, Child> {
        let cube = self.cube();
        self.children.into_iter().map(|(vertex, child)| (cube.label(vertex), child)).collect()
    }

    async fn start_missing(
        &mut self,
        missing: &[Vertex],
        archive: Option<(&ArchiveUse, &Output)>,
    ) -> anyhow::Result<Vec<Started>> {
        self.wait_for_former_peers(missing).await;
        self.spawn_all(missing)?;
        if !self.state.bootstrapped {
            self.bootstrap(archive).await?;
        }
        self.release();
        let mut all: Vec<Vertex> = self.cube().vertices().collect();
        if self.state.resize.is_some() {
            // The highest vertex is joining or leaving; the command that continues the resize waits for it.
            all.pop();
        }
        self.wait_all_ready(&all).await
    }

    /// Waits one poll interval. Fails if the peer has exited.
    async fn pause(&self, vertex: Vertex) -> anyhow::Result<()> {
        if self.running(vertex).is_none() {
            bail!(self.failure(vertex, "has exited"));
        }
        tokio::time::sleep(POLL).await;
        Ok(())
    }

    /// An error message with the end of the peer's log.
    pub fn failure(&self, vertex: Vertex, what: &str) -> String {
        let path = self.log_file(vertex);
        let log = fs::read(&path).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        let mut text = format!("peer {} {what}; log: {}", self.label(vertex), path.display());
        for line in &lines[lines.len().saturating_sub(QUOTED_LINES)..] {
            text.push_str("\n  | ");
            text.push_str(line);
        }
        text
    }

    /// Signals all peers, then waits for each. After a timeout it kills the peer.
    async fn end(&mut self, vertices: &[Vertex], signal: Signal) -> anyhow::Result<()> {
        for &vertex in vertices {
            if let Some(process) = self.running(vertex) {
                process
                    .signal(signal)
                    .with_context(|| format!("cannot signal peer {}", self.label(vertex)))?;
            }
        }
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        self.report_slow_exit(vertices).await;
        for &vertex in vertices {
            if let Some(process) = self.state.peers[usize::from(vertex.0)].clone() {
                let timeout = deadline.saturating_duration_since(Instant::now());
                if !process.wait(timeout).await {
                    process.signal(Signal::KILL)?;
                    if !process.wait(SHUTDOWN_TIMEOUT).await {
                        bail!(
                            "peer {} (process {}) does not exit after SIGKILL",
                            self.label(vertex),
                            process.pid
                        );
                    }
                }
            }
            if let Some(mut child) = self.children.remove(&vertex) {
                // The process has exited, so this returns at once; it prevents a zombie.
                child.wait()?;
            }
            self.state.peers[usize::from(vertex.0)] = None;
        }
        self.files.store(&self.state)
    }
}

impl Fleet {
    /// Waits a moment until the peers have exited, and reports those that take longer.
    async fn report_slow_exit(&self, vertices: &[Vertex]) {
        let notice = Instant::now() + EXIT_NOTICE_DELAY;
        let running = || vertices.iter().filter(|vertex| self.running(**vertex).is_some());
        while running().next().is_some() {
            if Instant::now() >= notice {
                let labels: Vec<String> = running().map(|vertex| self.label(*vertex)).collect();
                return output::print_error(format_args!(
                    "waiting up to {} s for peers that are still stopping: {} (--kill does not wait)",
                    SHUTDOWN_TIMEOUT.as_secs(),
                    labels.join(" ")
                ));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// The state of a new hypercube, with these settings unless the options have others.
fn new_state(settings: &LocalState, options: FleetOptions) -> LocalState {
    let mut new = LocalState::new(
        options.peers.unwrap_or_else(|| settings.cube().peers()),
        options.slots.unwrap_or(settings.slots),
        options.replication.unwrap_or(settings.replication),
        options.base_port.unwrap_or(settings.base_port),
    );
    new.listen = options.listen.or(settings.listen);
    new.hosts.clone_from(&settings.hosts);
    new
}

/// Fails if an option differs from a setting that cannot change after creation.
fn check_options(state: &LocalState, options: FleetOptions) -> anyhow::Result<()> {
    let peers = u16::try_from(state.peers.len()).expect("a local hypercube has at most 64 peers");
    let text = |number: u16| number.to_string();
    let settings = [
        ("peers", options.peers.map(text), text(peers)),
        ("slots", options.slots.map(text), text(state.slots)),
        ("replication", options.replication.map(|one| text(one.into())), text(state.replication.into())),
        (
            "listen",
            options.listen.map(|address| address.to_string()),
            state.listen.map_or_else(|| "off".to_owned(), |address| address.to_string()),
        ),
    ];
    for (name, requested, current) in settings {
        if let Some(requested) = requested.filter(|requested| *requested != current) {
            bail!(
                "--{name} is {current} and cannot be changed to {requested}; use another --dir, or delete \
                 this hypercube with `hcube local clean`{}",
                if name == "peers" { ", or use `hcube local add` and `hcube local remove`" } else { "" }
            );
        }
    }
    Ok(())
}

/// Selects other ports for stopped peers. They find each other again by the addresses that they are started with.
fn change_ports(state: &mut LocalState, requested: Option<u16>) -> anyhow::Result<()> {
    let Some(requested) = requested.filter(|requested| *requested != state.base_port) else { return Ok(()) };
    if state.peers.iter().flatten().any(PeerProcess::is_running) {
        bail!(
            "the peers run with --base-port {}; stop them with `hcube local down` before you change it to {requested}",
            state.base_port
        );
    }
    state.base_port = requested;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_must_match_the_existing_hypercube() {
        let mut state = LocalState::new(4, 16, 3, 9000);
        let check =
            |peers, slots| check_options(&state, FleetOptions { peers, slots, ..FleetOptions::default() });
        assert!(check(None, None).is_ok());
        assert!(check(Some(4), Some(16)).is_ok());
        assert!(check(Some(8), None).is_err());
        let listen = FleetOptions { listen: Some([0, 0, 0, 0].into()), ..FleetOptions::default() };
        assert!(check_options(&state, listen).is_err());
        state.listen = listen.listen;
        assert!(check_options(&state, listen).is_ok());
    }

    #[test]
    fn only_stopped_peers_get_other_ports() {
        let mut state = LocalState::new(2, 16, 1, 9000);
        change_ports(&mut state, Some(9300)).unwrap();
        assert_eq!(state.base_port, 9300);
        state.peers[1] = PeerProcess::of(std::process::id());
        assert!(change_ports(&mut state, Some(9000)).is_err());
        assert!(change_ports(&mut state, Some(9300)).is_ok());
        assert_eq!(state.base_port, 9300);
    }

    #[tokio::test]
    async fn a_directory_keeps_its_hypercube() {
        let dir = tempfile::tempdir().unwrap();
        let open = |peers| {
            let options = FleetOptions { peers, ..FleetOptions::default() };
            Fleet::open_or_create(dir.path(), options, Lifetime::Attached)
        };
        let fleet = open(Some(2)).await.unwrap();
        let id = fleet.cluster_id();
        std::fs::create_dir(fleet.data_dir(Vertex(1))).unwrap();
        drop(fleet);
        let fleet = open(None).await.unwrap();
        assert_eq!((fleet.cluster_id(), fleet.cube().peers()), (id, 2));
        drop(fleet);
        assert!(open(Some(3)).await.is_err());
    }

    #[tokio::test]
    async fn a_hypercube_without_data_can_be_recreated() {
        let dir = tempfile::tempdir().unwrap();
        for peers in [2, 3] {
            let options = FleetOptions { peers: Some(peers), ..FleetOptions::default() };
            let mut fleet = Fleet::open_or_create(dir.path(), options, Lifetime::Attached).await.unwrap();
            assert_eq!((fleet.cube().peers(), fleet.without_data().len()), (peers, 0));
            fleet.state.bootstrapped = true;
            fleet.save().unwrap();
            assert_eq!(fleet.without_data().len(), usize::from(peers), "the data was deleted");
        }
        let options = FleetOptions { base_port: Some(9000), ..FleetOptions::default() };
        let fleet = Fleet::open_or_create(dir.path(), options, Lifetime::Attached).await.unwrap();
        assert_eq!((fleet.cube().peers(), fleet.state.base_port), (3, 9000), "other settings are kept");
        assert!(fleet.without_data().is_empty());
    }
}
