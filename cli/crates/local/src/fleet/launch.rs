//! Starts and freezes the processes of peers.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use hcube_core::ids::Vertex;
use rustix::process::Signal;

use super::{Fleet, Lifetime, POLL};
use crate::host;
use crate::port_owner::RunningPeer;
use crate::process::PeerProcess;

/// Small log segments save disk space: with many peers on one machine, 64 MiB of preallocation each is too much.
pub const SEGMENT_BYTES: u64 = 16 << 20;
/// Peers end within a second after their data was deleted.
const FORMER_TIMEOUT: Duration = Duration::from_secs(5);
/// A thread only stops after its current system call, which may be a slow sync.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(20);

impl Fleet {
    /// Pauses a peer with SIGSTOP, and waits until its files cannot change any more. Returns whether it was running.
    pub async fn freeze(&mut self, vertex: Vertex) -> anyhow::Result<bool> {
        self.signal(vertex, Signal::STOP)?;
        let deadline = Instant::now() + FREEZE_TIMEOUT;
        while let Some(process) = self.running(vertex) {
            if process.is_stopped() {
                return Ok(true);
            }
            anyhow::ensure!(Instant::now() < deadline, self.failure(vertex, "does not stop after SIGSTOP"));
            tokio::time::sleep(POLL).await;
        }
        Ok(false)
    }

    /// Waits for the peers of a hypercube whose directory was deleted, if they still use the ports of these vertices.
    pub(super) async fn wait_for_former_peers(&self, vertices: &[Vertex]) {
        let is_busy = |vertex: &Vertex| matches!(self.ports(*vertex).in_use(), Ok(Some(_)));
        let is_known = |pid| self.state.peers.iter().flatten().any(|process| process.pid == pid);
        let is_former = |peer: &RunningPeer| peer.cluster_dir() == self.dir() && !is_known(peer.pid);
        let begun = Instant::now();
        while vertices.iter().any(is_busy)
            && begun.elapsed() < FORMER_TIMEOUT
            && RunningPeer::all().iter().any(is_former)
        {
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) fn spawn_all(&mut self, vertices: &[Vertex]) -> anyhow::Result<()> {
        for &vertex in vertices {
            self.ports(vertex).check_free(&self.label(vertex), self.dir())?;
        }
        for &vertex in vertices {
            let child = self.spawn(vertex)?;
            self.stopped.remove(&vertex);
            let process = PeerProcess::of(child.id());
            self.state.peers[usize::from(vertex.0)] = process;
            self.children.insert(vertex, child);
            // Save after each start, so that the state lists every process even if this command is interrupted.
            self.files.store(&self.state)?;
        }
        Ok(())
    }

    fn spawn(&self, vertex: Vertex) -> anyhow::Result<Child> {
        let ports = self.ports(vertex);
        let path = self.log_file(vertex);
        let log = OpenOptions::new().create(true).append(true).mode(0o600).open(&path);
        let log = log.with_context(|| format!("cannot open {}", path.display()))?;
        let program = std::env::current_exe().context("cannot find the running program")?;
        let mut command = Command::new(&program);
        command.args(["node", "run"]);
        command.arg("--data-dir").arg(self.data_dir(vertex));
        command.arg("--client-listen").arg(ports.client_listen.to_string());
        command.arg("--peer-listen").arg(ports.peer_listen.to_string());
        command.arg("--admin-listen").arg(ports.admin.to_string());
        command.arg("--secret-file").arg(self.files.secret_file());
        command.arg("--token-file").arg(self.files.token_file());
        command.arg("--segment-bytes").arg(SEGMENT_BYTES.to_string());
        if self.state.listen.is_some() {
            command.arg("--tls-dir").arg(self.dir());
        }
        let mut names = self.state.hosts.clone();
        if ports.client_listen.ip().is_unspecified() {
            names.extend(host::name().into_iter().chain(host::address().map(|address| address.to_string())));
        }
        if !names.is_empty() {
            names.extend(std::env::var("HCUBE_HOSTS").ok().filter(|names| !names.is_empty()));
            command.env("HCUBE_HOSTS", names.join(","));
        }
        command.arg("--peer-address").arg(ports.peer.to_string());
        command.arg("--client-address").arg(self.client_address(vertex));
        let peers = self.cube().vertices().map(|vertex| self.ports(vertex).peer.to_string());
        command.arg("--peers").arg(peers.collect::<Vec<_>>().join(","));
        command.stdout(log.try_clone()?).stderr(log);
        match self.lifetime {
            Lifetime::Detached => command.stdin(Stdio::null()),
            Lifetime::Attached => command.arg("--end-with-stdin").stdin(Stdio::piped()),
        };
        // These settings are for peers outside of `hcube local`; here they differ for each peer.
        for variable in ["HCUBE_PEER_ADDRESS", "HCUBE_ZONE", "HCUBE_TLS_DIR", "HCUBE_INSECURE"] {
            command.env_remove(variable);
        }
        // The option --credentials wins.
        if self.dir().join(hcube_api::archive::CREDENTIALS_DIR).is_symlink() {
            command.env_remove("HCUBE_ARCHIVE_CREDENTIALS");
        }
        // A separate process group: Ctrl-C at the terminal must only reach this command, which then stops its peers.
        command.process_group(0);
        command.spawn().with_context(|| format!("cannot start {}", program.display()))
    }
}
