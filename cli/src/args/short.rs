//! Short forms that users of `docker`, `nats`, `rpk` and `kubectl` try first.

use std::time::Duration;

use clap::{ArgMatches, FromArgMatches as _, Subcommand};
use hcube_cli_common::printer::FilterArgs;
use hcube_core::access::TopicPattern;

use crate::access::acl::args::AclCommand;
use crate::access::args::UserCommand;
use crate::access::quota::args::QuotaCommand;
use crate::args::{Cli, Command, Global};
use crate::cluster::args::{ClusterCommand, PeerChoice, StatusArgs};
use crate::install::local::args::{DownArgs, LocalCommand, LogsArgs, UpArgs};
use crate::messages::args::{PullArgs, ReadArgs};
use crate::topics::group::args::{GroupCommand, LagArgs, SoughtGroup};
use crate::topics::topic::args::TopicCommand;

/// Commands that stand for a longer one. They are not listed in the help.
#[derive(Debug, Subcommand)]
pub enum ShortCommand {
    /// Short for `hcube local up`
    #[command(hide = true, alias = "start")]
    Up(UpArgs),
    /// Short for `hcube local down`
    #[command(hide = true, alias = "stop")]
    Down(DownArgs),
    /// Short for `hcube local logs`
    #[command(hide = true)]
    Logs(LogsArgs),
    /// Short for `hcube cluster status`
    #[command(hide = true, aliases = ["info", "health", "peers", "nodes"])]
    Status(StatusArgs),
    /// Short for `hcube topic list`
    #[command(hide = true)]
    Topics,
    /// Short for `hcube group list`, and with a group for `hcube group show`
    #[command(hide = true, alias = "groups")]
    Lag(LagArgs),
    /// Short for `hcube group dead`
    #[command(hide = true, alias = "dlq", allow_missing_positional = true)]
    Dead(SoughtGroup),
    /// Short for `hcube cluster clients`
    #[command(hide = true, alias = "connections")]
    Clients(PeerChoice),
    /// Short for `hcube cluster settings`
    #[command(hide = true)]
    Settings(PeerChoice),
    /// Short for `hcube cluster metrics`
    #[command(hide = true)]
    Metrics {
        /// Label or number of the peer [default: the first one that responds]
        #[arg(value_name = "LABEL")]
        peer: Option<String>,
    },
    /// Short for `hcube pull TOPIC --contains TEXT`
    #[command(hide = true, alias = "find")]
    Search {
        /// Topic; a `*` at the end stands for any text
        topic: TopicPattern,
        /// Text in the value
        text: String,
    },
    /// The same as `hcube acl` and `hcube user`
    #[command(hide = true, subcommand)]
    Security(SecurityCommand),
}

/// The commands of `rpk security`.
#[derive(Debug, Subcommand)]
pub enum SecurityCommand {
    /// The same as `hcube acl`
    #[command(subcommand)]
    Acl(AclCommand),
    /// The same as `hcube user`
    #[command(subcommand)]
    User(UserCommand),
}

/// Adds `hcube cluster quotas`, the place of `hcube quota` in `rpk`.
pub fn with_cluster_quotas(definition: clap::Command) -> clap::Command {
    let quotas = QuotaCommand::augment_subcommands(clap::Command::new("quotas"));
    let quotas =
        quotas.about("The same as `hcube quota`").alias("quota").hide(true).subcommand_required(true);
    definition.mut_subcommand("cluster", |cluster| cluster.subcommand(quotas))
}

/// Reads the matches of [`with_cluster_quotas`].
pub fn from_matches(matches: &ArgMatches) -> Result<Cli, clap::Error> {
    let Some(quotas) =
        matches.subcommand_matches("cluster").and_then(|cluster| cluster.subcommand_matches("quotas"))
    else {
        return Cli::from_arg_matches(matches);
    };
    Ok(Cli {
        global: Global::from_arg_matches(matches)?,
        command: Command::Quota(QuotaCommand::from_arg_matches(quotas)?),
    })
}

impl ShortCommand {
    /// Returns the command that this one stands for.
    pub fn expand(self) -> Command {
        match self {
            Self::Up(args) => Command::Local(LocalCommand::Up(args)),
            Self::Down(args) => Command::Local(LocalCommand::Down(args)),
            Self::Logs(args) => Command::Local(LocalCommand::Logs(args)),
            Self::Status(args) => Command::Cluster(ClusterCommand::Status(args)),
            Self::Security(SecurityCommand::Acl(command)) => Command::Acl(command),
            Self::Security(SecurityCommand::User(command)) => Command::User(command),
            Self::Topics => Command::Topic(TopicCommand::List),
            Self::Lag(args) => Command::Group(GroupCommand::Lag(args)),
            Self::Dead(group) => Command::Group(GroupCommand::Dead { group }),
            Self::Clients(choice) => Command::Cluster(ClusterCommand::Clients(choice)),
            Self::Settings(choice) => Command::Cluster(ClusterCommand::Settings(choice)),
            Self::Metrics { peer } => Command::Cluster(ClusterCommand::Metrics { peer }),
            Self::Search { topic, text } => Command::Pull(PullArgs {
                topics: vec![topic],
                read: ReadArgs::default(),
                filter: FilterArgs { key: None, contains: Some(text) },
                wait: Duration::ZERO,
                replica: None,
            }),
        }
    }
}
