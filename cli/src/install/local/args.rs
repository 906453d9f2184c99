//! Arguments of `hcube local` and `hcube node`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::archive::options::NewArchiveArgs;

/// Highest base port that leaves room for 64 ports of each of the three kinds.
const BASE_PORT_MAX: i64 = 65_535 - 264;

/// Arguments of `hcube local`.
#[derive(Debug, Subcommand)]
pub enum LocalCommand {
    /// Start all peers and wait until they are ready; the first time, create the hypercube
    Up(UpArgs),
    /// Stop all peers; their data is kept
    Down(DownArgs),
    /// Show processes, ports and readiness of all peers
    #[command(aliases = ["ps", "ls", "list"])]
    Status {
        #[command(flatten)]
        dir: LocalDirArgs,
    },
    /// Print the logs of the peers
    Logs(LogsArgs),
    /// Stop one peer; other peers take over its leaderships
    Stop {
        /// Label (101) or number (5) of the peer
        #[arg(value_name = "PEER")]
        peer: String,
        #[command(flatten)]
        dir: LocalDirArgs,
        /// Stop with SIGKILL instead of SIGTERM
        #[arg(long)]
        kill: bool,
    },
    /// Start one peer and wait until it is ready; lost data is restored from the other peers
    Start {
        /// Label (101) or number (5) of the peer
        #[arg(value_name = "PEER")]
        peer: String,
        #[command(flatten)]
        dir: LocalDirArgs,
    },
    /// Add peers, one at a time; continues an interrupted run
    Add {
        /// Number of peers to add
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=63))]
        count: u16,
        #[command(flatten)]
        dir: LocalDirArgs,
    },
    /// Drain and remove the peers at the highest vertices, one at a time, with their data
    Remove {
        /// Number of peers to remove
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=63))]
        count: u16,
        #[command(flatten)]
        dir: LocalDirArgs,
    },
    /// Delete all data and logs of a stopped hypercube
    #[command(aliases = ["delete", "destroy", "purge"])]
    Clean {
        #[command(flatten)]
        dir: LocalDirArgs,
    },
}

/// Arguments of `hcube local down`.
#[derive(Debug, Clone, Args)]
pub struct DownArgs {
    #[command(flatten)]
    pub dir: LocalDirArgs,
    /// Stop with SIGKILL instead of SIGTERM
    #[arg(long)]
    pub kill: bool,
}

/// Arguments of `hcube local logs`.
#[derive(Debug, Clone, Args)]
pub struct LogsArgs {
    /// Label (101) or number (5) of a peer [default: all peers, in the order of time]
    #[arg(value_name = "PEER")]
    pub peer: Option<String>,
    /// Wait for new lines
    #[arg(short, long)]
    pub follow: bool,
    /// Begin with the last N lines of each peer [default: all lines]
    #[arg(long, value_name = "N")]
    pub tail: Option<usize>,
    #[command(flatten)]
    pub dir: LocalDirArgs,
}

/// Selects a hypercube on this machine.
#[derive(Debug, Clone, Args)]
pub struct LocalDirArgs {
    /// Directory of the local hypercube [default: ~/.local/state/hcube/local]
    #[arg(long, value_name = "DIR", env = "HCUBE_LOCAL_DIR", hide_env_values = true)]
    pub dir: Option<PathBuf>,
}

/// Arguments of `hcube local up`. The defaults apply to a new hypercube; an existing one keeps its settings.
#[derive(Debug, Clone, Args)]
pub struct UpArgs {
    #[command(flatten)]
    pub dir: LocalDirArgs,
    /// Number of peers, 1 to 64 [default: 8, or as before]
    #[arg(long, alias = "nodes", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub peers: Option<u16>,
    /// Number of replicated logs that the partitions share: a power of two [default: 64, or as before]
    #[arg(long, value_name = "S", value_parser = parse_slots, conflicts_with = "restore")]
    pub slots: Option<u16>,
    /// Replicas of every message: 1, 3, 5 or 7 [default: 3, or as before]
    #[arg(long, value_name = "R", value_parser = parse_replication)]
    pub replication: Option<u8>,
    /// First client port; the ports from PORT + 100 and PORT + 200 are used as well [default: 8000, or as before]
    #[arg(long, alias = "port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=BASE_PORT_MAX))]
    pub base_port: Option<u16>,
    /// Serve clients at this address of the machine, or at all with 0.0.0.0. They then need TLS and a token [default:
    /// all clients on this machine, without TLS, or as before]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<IpAddr>,
    /// Require TLS and a token on this machine as well; short for --listen 127.0.0.1
    #[arg(long, conflicts_with = "listen")]
    pub tls: bool,
    /// Accept requests for another host name of this machine, such as host.docker.internal or the name of a proxy; kept for
    /// later starts
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_host)]
    pub host: Vec<String>,
    /// Keep running, and stop the peers on Ctrl-C
    #[arg(long)]
    pub foreground: bool,
    #[command(flatten)]
    pub archive: Box<NewArchiveArgs>,
}

impl UpArgs {
    /// Where clients connect with TLS.
    pub fn tls_address(&self) -> Option<IpAddr> {
        self.listen.or_else(|| self.tls.then_some(Ipv4Addr::LOCALHOST.into()))
    }
}

// The parser of `hcube node` alone: leaving out all other commands saves memory in every peer.
/// Arguments of `hcube node`.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Run one peer until SIGTERM
    Run(NodeArgs),
}

/// Arguments of `hcube node run`.
#[derive(Debug, Clone, Args)]
pub struct NodeArgs {
    #[command(flatten)]
    pub peer: hcube_node::run::Args,
    /// Exit when stdin is closed, which happens when the parent process exits
    #[arg(long)]
    pub end_with_stdin: bool,
}

/// Accepts a host name or address, also as part of a URL.
fn parse_host(text: &str) -> Result<String, String> {
    let text = text.trim();
    let text = text.split_once("://").map_or(text, |(_scheme, rest)| rest);
    let text = text.split('/').next().unwrap_or_default();
    let is_valid = |character: char| character.is_ascii_alphanumeric() || "-._:[]".contains(character);
    if !text.is_empty() && text.chars().all(is_valid) {
        Ok(text.to_owned())
    } else {
        Err("must be a host name or address, such as host.docker.internal".into())
    }
}

fn parse_slots(text: &str) -> Result<u16, String> {
    match text.parse::<u16>() {
        Ok(slots) if slots.is_power_of_two() && slots <= hcube_core::limits::SLOTS_MAX => Ok(slots),
        _ => Err(format!("must be a power of two up to {}", hcube_core::limits::SLOTS_MAX)),
    }
}

pub fn parse_replication(text: &str) -> Result<u8, String> {
    match text.parse::<u8>() {
        Ok(replication @ (1 | 3 | 5 | 7)) => Ok(replication),
        _ => Err("must be 1, 3, 5 or 7".into()),
    }
}
