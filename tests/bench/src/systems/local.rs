//! Runs hcube peers with `hcube local up`.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use hcube_client::api::topics::CreateTopic;
use hcube_client::{Client, Name};
use serde_json::Value;

use crate::servers::{ServerProcess, Servers, is_free};

/// Distance between a peer's ports for clients, for other peers and for administration.
const STRIDE: u16 = 100;
/// Range of the base ports, below the kernel's ephemeral ports.
const PORTS: std::ops::Range<u16> = 12_000..32_000;
/// Topics created concurrently.
const AT_ONCE: usize = 16;
/// Time limit for the creation of a topic.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Peers that a hypercube may grow to. Their ports are free when it starts.
const GROWN_PEERS_MAX: u16 = 7;
/// After growing, no replica and no leader must have moved for this long.
const STEADY: Duration = Duration::from_secs(5);
/// Time limit for that.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(300);

/// How to start a hypercube.
#[derive(Debug, Clone)]
pub struct LocalLauncher {
    pub program: PathBuf,
    pub tls: bool,
}

/// A running hypercube.
#[derive(Debug)]
pub struct LocalHypercube {
    /// Processes by vertex.
    pub servers: Servers,
    pub started: Instant,
    /// Client URLs.
    pub endpoints: Vec<String>,
    /// With TLS: the directory with certificate authority and token.
    pub tls_dir: Option<PathBuf>,
    /// For requests outside of measurements.
    pub client: Client,
    launcher: LocalLauncher,
    dir: PathBuf,
}

impl LocalLauncher {
    /// Starts peers with default settings.
    pub async fn start(&self, dir: &Path, peers: u16) -> Result<LocalHypercube> {
        // Blocks on purpose: if this future were dropped on another thread, its peers would keep running in a deleted
        // directory.
        tokio::task::block_in_place(|| self.start_blocking(&dir.join("hypercube"), peers))
    }

    /// Output of `hcube --version`.
    pub fn version(&self) -> String {
        let output = Command::new(&self.program).arg("--version").stdin(Stdio::null()).output();
        output.map_or_else(
            |error| error.to_string(),
            |output| String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        )
    }

    fn start_blocking(&self, dir: &Path, peers: u16) -> Result<LocalHypercube> {
        let base_port = free_base_port(peers.max(GROWN_PEERS_MAX))?;
        let mut command = self.local(dir, &["up", "--peers", &peers.to_string()]);
        command.args(["--base-port", &base_port.to_string()]);
        if self.tls {
            command.arg("--tls");
        }
        let started = Instant::now();
        let output = self.run(command)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        // Attach to the peers first, so that they are killed if some of them did not start.
        let mut servers = Servers::default();
        let mut endpoints = Vec::new();
        attach(&output, &mut servers, &mut endpoints)?;
        ensure!(output.status.success(), "hcube local up: {stderr}");
        ensure!(servers.0.len() == usize::from(peers), "{} of {peers} peers run: {stderr}", servers.0.len());
        let tls_dir = self.tls.then(|| dir.to_owned());
        let client = connect(&endpoints, tls_dir.as_deref())?;
        Ok(LocalHypercube {
            servers,
            started,
            endpoints,
            tls_dir,
            client,
            launcher: self.clone(),
            dir: dir.to_owned(),
        })
    }

    /// A command `hcube local ...` that prints JSON.
    fn local(&self, dir: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("local").args(arguments).args(["--output", "json", "--dir"]).arg(dir);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("HCUBE_") || name == "RUST_LOG" {
                command.env_remove(name);
            }
        }
        // A process group of its own, so that Ctrl-C does not reach the command. It finishes, and its peers are known
        // and killed here.
        command.process_group(0).stdin(Stdio::null());
        command
    }

    fn run(&self, mut command: Command) -> Result<Output> {
        command.output().with_context(|| format!("cannot run {}; set HCUBE_BIN", self.program.display()))
    }
}

/// Appends the peers of a printed status that the lists do not have yet.
fn attach(printed: &Output, servers: &mut Servers, endpoints: &mut Vec<String>) -> Result<()> {
    let status: Value = serde_json::from_slice(&printed.stdout).unwrap_or_default();
    for peer in status["peers"].as_array().into_iter().flatten().skip(endpoints.len()) {
        if let Some(pid) = peer["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok()) {
            servers.0.push(ServerProcess::of(pid)?);
        }
        endpoints.extend(peer["endpoint"].as_str().map(str::to_owned));
    }
    Ok(())
}

impl LocalHypercube {
    /// A client with its own connections, like a separate program.
    pub fn connect(&self) -> Result<Client> {
        connect(&self.endpoints, self.tls_dir.as_deref())
    }

    /// `HOST:PORT` of each peer.
    pub fn hosts(&self) -> Vec<String> {
        self.endpoints.iter().filter_map(|endpoint| Some(endpoint.split_once("://")?.1.to_owned())).collect()
    }

    /// Creates topics with one partition.
    pub async fn create_topics(&self, names: &[String]) -> Result<()> {
        for some in names.chunks(AT_ONCE) {
            let mut tasks = tokio::task::JoinSet::new();
            for name in some {
                let (client, name) = (self.client.clone(), name.parse::<Name>()?);
                tasks.spawn(async move { create_topic(&client, &name).await });
            }
            while let Some(ended) = tasks.join_next().await {
                ended??;
            }
        }
        Ok(())
    }

    /// Adds peers up to this number, and waits until replicas and leaders have stopped moving.
    pub async fn grow(&mut self, peers: u16) -> Result<()> {
        // Blocks for the same reason as the start.
        tokio::task::block_in_place(|| self.add_peers(usize::from(peers)))?;
        let began = Instant::now();
        let mut last = (Vec::new(), began);
        while last.1.elapsed() < STEADY {
            ensure!(
                began.elapsed() < GROWTH_TIMEOUT,
                "replicas or leaders still move after {GROWTH_TIMEOUT:?}"
            );
            let cluster = self.client.whole_cluster().await?;
            if cluster.slots != last.0 || cluster.rebalance.moving + cluster.rebalance.waiting > 0 {
                last = (cluster.slots, Instant::now());
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    }

    fn add_peers(&mut self, peers: usize) -> Result<()> {
        let count = peers.saturating_sub(self.endpoints.len()).to_string();
        let added = self.launcher.run(self.launcher.local(&self.dir, &["add", "--count", &count]))?;
        let status = self.launcher.run(self.launcher.local(&self.dir, &["status"]))?;
        attach(&status, &mut self.servers, &mut self.endpoints)?;
        let stderr = String::from_utf8_lossy(&added.stderr);
        ensure!(added.status.success() && self.servers.0.len() == peers, "hcube local add: {stderr}");
        Ok(())
    }

    /// The vertex that leads the only partition of a topic.
    pub async fn leader(&self, topic: &str) -> Result<usize> {
        let described = self.client.describe_topic(&topic.parse()?).await?;
        let leader = described.partitions.first().and_then(|partition| partition.leader.as_ref());
        Ok(usize::from(leader.context("the topic has no leader")?.vertex().0))
    }
}

fn connect(endpoints: &[String], tls_dir: Option<&Path>) -> Result<Client> {
    let urls = endpoints.iter().map(|endpoint| endpoint.parse());
    let mut builder = Client::builder(urls.collect::<Result<Vec<_>, _>>()?);
    if let Some(dir) = tls_dir {
        builder = builder.ca_file(dir.join("ca.crt")).token_file(dir.join("token"));
    }
    Ok(builder.build()?)
}

async fn create_topic(client: &Client, name: &Name) -> Result<()> {
    let began = Instant::now();
    loop {
        match client.create_topic(name, &CreateTopic::default()).await {
            Ok(_) => return Ok(()),
            Err(error) if began.elapsed() > TIMEOUT => {
                return Err(error).with_context(|| format!("topic {name}"));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Finds a base port with which all ports of this many peers are free.
fn free_base_port(peers: u16) -> Result<u16> {
    let places = (PORTS.end - PORTS.start) / (3 * STRIDE);
    // Concurrent processes start their search at different ports.
    let first = u16::try_from(std::process::id() % u32::from(places)).unwrap_or_default();
    for turn in 0..places {
        let base = PORTS.start + (first + turn) % places * 3 * STRIDE;
        let mut all = (0..peers).flat_map(|vertex| (0..3).map(move |kind| base + kind * STRIDE + vertex));
        if all.all(is_free) {
            return Ok(base);
        }
    }
    bail!("no {} free ports between {} and {}", 3 * peers, PORTS.start, PORTS.end)
}
