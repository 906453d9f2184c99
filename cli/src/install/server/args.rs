//! Arguments of `hcube server`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hcube_cli_common::units::parse_duration;

use crate::archive::options::NewArchiveArgs;

/// Highest base port that leaves room for the two other ports.
const BASE_PORT_MAX: i64 = 65_535 - 200;

/// Arguments of `hcube server`.
#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// Create a hypercube whose first server is this one, and print the command for the next server
    ///
    /// Makes a certificate authority, a secret and an administration token in /etc/hcube, starts the service and creates the
    /// hypercube. Continues an interrupted run.
    #[command(aliases = ["create", "bootstrap"])]
    Init(InitArgs),
    /// Add this server to a hypercube
    ///
    /// Gets the certificate authority, the secret and the administration token from the other server over TLS, starts the
    /// service and waits until this server has its part of the messages. Continues an interrupted run.
    Join(JoinArgs),
    /// Print the command that adds another server, with a new invitation
    #[command(aliases = ["invitation"])]
    Invite {
        #[command(flatten)]
        invitation: InvitationArgs,
        #[command(flatten)]
        dir: ConfigDirArgs,
    },
    /// Move all messages to the other servers, and take this server out of the hypercube
    ///
    /// Deletes the data and the secrets of the hypercube on this server at the end. Continues an interrupted run.
    #[command(aliases = ["remove"])]
    Leave(LeaveArgs),
    /// Take the place of a server that lost its disk or is gone; its messages are copied from the other servers
    Replace(ReplaceArgs),
    /// Show this server and its hypercube
    #[command(aliases = ["info", "show"])]
    Status {
        #[command(flatten)]
        dir: ConfigDirArgs,
    },
    /// Run the peer of this server with its settings, for machines without systemd
    #[command(aliases = ["start"])]
    Run {
        #[command(flatten)]
        dir: ConfigDirArgs,
    },
}

/// Selects the settings of a server.
#[derive(Debug, Clone, Args)]
pub struct ConfigDirArgs {
    /// Directory with settings, certificate authority and secrets. The service only reads the default
    #[arg(
        long,
        value_name = "DIR",
        default_value = "/etc/hcube",
        env = "HCUBE_CONFIG_DIR",
        hide_env_values = true
    )]
    pub config_dir: PathBuf,
}

/// Settings of a new server.
#[derive(Debug, Clone, Args)]
pub struct PeerArgs {
    /// Host name or IP address that the other servers use for this one; 127.0.0.1 if all are on this machine [default: the host
    /// name, or the main IP address if others cannot resolve the host name]
    #[arg(long, visible_alias = "name", value_name = "HOST")]
    pub address: Option<String>,
    /// Port for clients; PORT + 100 is for the other servers, and PORT + 200 for administration [default: 8000, or as before]
    #[arg(long, visible_alias = "port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=BASE_PORT_MAX))]
    pub base_port: Option<u16>,
    /// Directory for the messages [default: /var/lib/hcube, or as before]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Rack, room or zone of this server; replicas are spread over different ones
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<String>,
    /// Run the peer in this command instead of the service, until it is stopped with Ctrl-C
    #[arg(long)]
    pub foreground: bool,
    #[command(flatten)]
    pub dir: ConfigDirArgs,
}

/// Settings of a new invitation.
#[derive(Debug, Clone, Copy, Args)]
pub struct InvitationArgs {
    /// How long servers can join with the invitation
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_duration)]
    pub expires: Duration,
}

/// Arguments of `hcube server init`.
#[derive(Debug, Clone, Args)]
pub struct InitArgs {
    #[command(flatten)]
    pub peer: PeerArgs,
    #[command(flatten)]
    pub invitation: InvitationArgs,
    #[command(flatten)]
    pub archive: Box<NewArchiveArgs>,
}

/// Arguments of `hcube server join`.
#[derive(Debug, Clone, Args)]
pub struct JoinArgs {
    /// Host name or IP address of a server of the hypercube, with its port for clients if that is not 8000
    #[arg(value_name = "ADDRESS")]
    pub member: String,
    /// Invitation that `hcube server init` or `hcube server invite` printed there; not needed if the files in /etc/hcube have
    /// been copied to this server. Prefer the variable, because other accounts can see arguments
    #[arg(long, value_name = "TOKEN", env = "HCUBE_INVITATION", hide_env_values = true)]
    pub invitation: Option<String>,
    #[command(flatten)]
    pub peer: PeerArgs,
}

/// Arguments of `hcube server replace`.
#[derive(Debug, Clone, Args)]
pub struct ReplaceArgs {
    /// Host name or IP address of another server of the hypercube [default: one that this server knows]
    #[arg(value_name = "ADDRESS")]
    pub member: Option<String>,
    /// Server to replace: its host name, IP address or label [default: the one with the address of this server]
    #[arg(long, value_name = "SERVER")]
    pub lost: Option<String>,
    /// Invitation that `hcube server invite` printed on another server; not needed if /etc/hcube still has its files.
    /// Prefer the variable, because other accounts can see arguments
    #[arg(long, value_name = "TOKEN", env = "HCUBE_INVITATION", hide_env_values = true)]
    pub invitation: Option<String>,
    #[command(flatten)]
    pub peer: PeerArgs,
}

/// Arguments of `hcube server leave`.
#[derive(Debug, Clone, Args)]
pub struct LeaveArgs {
    /// Leave although fewer servers than replicas remain. With two servers, each message is on one disk only
    #[arg(long)]
    pub accept_fewer_replicas: bool,
    /// Keep the data directory and the files in /etc/hcube
    #[arg(long)]
    pub keep_files: bool,
    #[command(flatten)]
    pub dir: ConfigDirArgs,
}
