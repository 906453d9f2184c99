//! Short forms that users of `docker`, `nats`, `rpk` and `kubectl` try first.

use clap::Subcommand;
use hcube_core::topic::Name;

use super::cluster::{ClusterCommand, StatusArgs};
use super::groups::{AnyGroupName, GroupCommand};
use super::local::{DownArgs, LocalCommand, LogsArgs, UpArgs};
use super::{Command, TopicCommand};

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
    Lag {
        /// Topic [default: all]
        topic: Option<Name>,
        /// Consumer group [default: all]
        group: Option<Name>,
    },
}

impl ShortCommand {
    /// Returns the command that this one stands for.
    pub fn expand(self) -> Command {
        match self {
            Self::Up(args) => Command::Local(LocalCommand::Up(args)),
            Self::Down(args) => Command::Local(LocalCommand::Down(args)),
            Self::Logs(args) => Command::Local(LocalCommand::Logs(args)),
            Self::Status(args) => Command::Cluster(ClusterCommand::Status(args)),
            Self::Topics => Command::Topic(TopicCommand::List),
            Self::Lag { topic: Some(topic), group: Some(group) } => Command::Group(GroupCommand::Show {
                group: AnyGroupName { topic, group: group.into() },
                kafka: false,
            }),
            Self::Lag { topic, .. } => Command::Group(GroupCommand::List { topic }),
        }
    }
}
