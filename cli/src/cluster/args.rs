//! Arguments of `hcube cluster`, and of all commands that use the administration port.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use hcube_cli_common::units::parse_duration;
use hcube_core::topic::Name;

use crate::args::list::item;
use crate::install::local::args::{LocalDirArgs, parse_replication};

/// Arguments of `hcube cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show peers, leaders, moving slots and slots without a leader
    #[command(aliases = ["info", "health", "show", "ls", "list"])]
    Status(StatusArgs),
    /// Print an SVG picture of the hypercube, for up to 16 peers
    Draw {
        /// Also draw the path of a message of this topic, from the peer at --endpoint to all subscribers
        #[arg(long)]
        topic: Option<Name>,
        /// Partition of --topic
        #[arg(long, value_name = "P", default_value_t = 0, requires = "topic")]
        partition: u16,
        /// Colours for a light or a dark page
        #[arg(long, value_enum, default_value_t = Theme::Light)]
        theme: Theme,
    },
    /// Show replicas, addresses and blocked drains of all members; needs the administration port
    Members {
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Show what another number of peers or replicas would move; changes nothing
    Plan {
        /// Planned number of peers
        #[arg(long, value_name = "M", value_parser = clap::value_parser!(u16).range(1..=1024))]
        peers: Option<u16>,
        /// Planned number of replicas: 1, 3, 5 or 7
        #[arg(long, value_name = "R", value_parser = parse_replication)]
        replication: Option<u8>,
    },
    /// List the connections of HTTP and Kafka clients
    #[command(aliases = ["connections", "conns"])]
    Clients(PeerChoice),
    /// Show the settings with which the peers run, and where they differ
    #[command(aliases = ["config", "options"])]
    Settings(PeerChoice),
    /// Print the metrics of one peer, as Prometheus reads them at /metrics
    Metrics {
        /// Label or number of the peer [default: the first one that responds]
        #[arg(value_name = "LABEL")]
        peer: Option<String>,
    },
    /// Move all replicas away from the peer with the highest label, so that the hypercube can shrink
    ///
    /// Labels have no gaps, so only the highest peer can be drained, and the next one after it. To take out another server, use
    /// `hcube server leave` there.
    Drain {
        /// Label or number of the highest peer, as a check [default: the highest peer]
        #[arg(value_name = "LABEL")]
        peer: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Cancel the drain of a peer
    Cancel {
        /// Label or number of the peer [default: the highest draining vertex]
        #[arg(value_name = "LABEL")]
        peer: Option<String>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Show the progress of slot moves; pause or resume them
    #[command(group = ArgGroup::new("moves"))]
    Rebalance {
        /// Start no further moves; moves in progress are completed
        #[arg(long, group = "moves")]
        pause: bool,
        /// Resume paused moves
        #[arg(long, group = "moves")]
        resume: bool,
        /// Wait until all slots are in place
        #[arg(long, conflicts_with = "pause")]
        wait: bool,
        /// Stop waiting after this time, such as 10m; the moves themselves continue [default: when nothing moves for a long
        /// time]
        #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "wait")]
        timeout: Option<Duration>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Check all files and compare all replicas now, and repair what is wrong
    ///
    /// Peers also do this by themselves. The command fails unless all peers end with good and equal copies, and it lists each loss that
    /// no administrator has accepted yet. After Ctrl-C, the peers continue.
    Scrub {
        /// List the losses, and accept them: slots continue without these messages, and health stops reporting them
        #[arg(long)]
        accept_data_loss: bool,
        /// After volumes were restored from snapshots: let all offsets jump, so that none is assigned twice
        #[arg(long)]
        restored: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Recover slots after the permanent loss of most of their disks; may lose messages
    ///
    /// This is the last resort: messages that only the lost disks held are gone for good.
    ///
    /// Without --accept-data-loss, the command only shows what would be lost.
    ///
    /// If the metadata lost its majority as well, recover it first: run the command with --metadata. Then start peers
    /// with empty disks in place of the lost ones, and run it again without --metadata.
    UnsafeRecover {
        /// Peers whose disks are permanently lost, by label or number
        #[arg(long, value_name = "LABEL", required = true, num_args = 1.., value_delimiter = ',', value_parser = item::<String>)]
        lost: Vec<String>,
        /// Recover the metadata group after the loss of its majority; all other peers must be running
        #[arg(long)]
        metadata: bool,
        /// Confirm the loss of everything that only these disks held, including acknowledged messages
        #[arg(long)]
        accept_data_loss: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Change the settings of the hypercube
    #[command(group = ArgGroup::new("settings").required(true).multiple(true))]
    Set {
        /// Replicas of every message: 1, 3, 5 or 7
        #[arg(long, value_name = "R", value_parser = parse_replication, group = "settings")]
        replication: Option<u8>,
        /// Whether leaders move away from busy peers, and replicas from disks that fill first
        #[arg(long, value_name = "on|off", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true, group = "settings")]
        balance_by_load: Option<bool>,
        #[command(flatten)]
        wait: WaitArgs,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

/// Selects one peer or all.
#[derive(Debug, Clone, Args)]
pub struct PeerChoice {
    /// Label or number of the peer [default: all]
    #[arg(value_name = "LABEL")]
    pub peer: Option<String>,
}

/// Arguments of `hcube cluster status`.
#[derive(Debug, Clone, Args)]
pub struct StatusArgs {
    /// Print a line, or a JSON document, for each change; `hcube top` shows the current status
    #[arg(short, long)]
    pub watch: bool,
}

/// Colours of a picture.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Theme {
    Light,
    Dark,
}

/// Whether a command waits for completion.
#[derive(Debug, Clone, Copy, Args)]
pub struct WaitArgs {
    /// Return at once instead of waiting for completion
    #[arg(long)]
    pub no_wait: bool,
    /// Stop waiting after this time, such as 10m; the change itself continues [default: when nothing moves for a long time]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "no_wait")]
    pub timeout: Option<Duration>,
}

const ADMINISTRATION: &str = "Administration port";

/// Access to the administration ports.
#[derive(Debug, Clone, Args)]
pub struct AdminArgs {
    /// URLs of administration ports, separated by commas; needs --token-file [default: those of the local hypercube]
    #[arg(
        long,
        value_name = "URL",
        value_delimiter = ',',
        env = "HCUBE_ADMIN",
        hide_env_values = true,
        help_heading = ADMINISTRATION
    )]
    pub admin: Vec<String>,
    #[command(flatten)]
    pub local: LocalDirArgs,
}
