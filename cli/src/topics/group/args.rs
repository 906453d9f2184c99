//! Arguments of `hcube group`, `hcube work` and `hcube ack`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use hcube_api::groups::{GroupAcks, GroupPatch, LeaseId, MessagePosition, RejectedLease, SelectDead};
use hcube_cli_common::units::parse_duration;
use hcube_core::consumer_group::GroupOrder;
use hcube_core::topic::Name;

use crate::args::checked::{Checked, FromRaw};
use crate::args::position::{Position, parse_position};

/// Arguments of `hcube group`.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// List consumer groups and how far they are behind
    #[command(visible_alias = "ls")]
    List {
        /// Topic, or the name of a group [default: all]
        topic: Option<Name>,
    },
    /// Short for `hcube group list`, and with a group for `hcube group show`
    #[command(hide = true)]
    Lag(LagArgs),
    /// Show the settings of a group and its position in each partition
    #[command(aliases = ["describe", "info"], allow_missing_positional = true)]
    Show {
        #[command(flatten)]
        group: SoughtGroup,
        /// The group of Kafka clients, if hcube has a group of its own with the same name
        #[arg(long)]
        kafka: bool,
    },
    /// Create a group; of an existing one, only the given settings change
    #[command(aliases = ["add", "new"])]
    Create {
        #[command(flatten)]
        group: GroupName,
        #[command(flatten)]
        settings: GroupSettingsArgs,
        /// Start position, as for `hcube group reset --to`; an existing group stays where it is [default: earliest]
        #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_position)]
        from: Option<Position>,
    },
    /// Change the given settings of a group; the others stay, and so does its position
    #[command(
        aliases = ["edit", "update", "set"],
        allow_missing_positional = true,
        group = clap::ArgGroup::new("change").args(["order", "lease", "attempts", "backoff"]).required(true).multiple(true)
    )]
    Alter {
        #[command(flatten)]
        group: SoughtGroup,
        #[command(flatten)]
        settings: GroupSettingsArgs,
    },
    /// Move a group to another position; stop Kafka clients first
    #[command(alias = "seek", allow_missing_positional = true)]
    Reset {
        #[command(flatten)]
        group: SoughtGroup,
        /// The group of Kafka clients, if hcube has a group of its own with the same name
        #[arg(long)]
        kafka: bool,
        /// New position: -5 (the last five messages), 10m (ago), 9:00, today, last monday, 2026-12-17 13:00,
        /// 2026-12-17T13:00:00Z, earliest, latest, an offset (with --partition), or a cursor
        #[arg(long, alias = "from", value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_position)]
        to: Position,
        /// Partition [default: all]
        #[arg(long, value_name = "P")]
        partition: Option<u16>,
    },
    /// Copy the positions of a group to another owner, whose clients continue there; without a topic, in all topics
    #[command(allow_missing_positional = true)]
    Copy {
        #[command(flatten)]
        group: SoughtGroup,
        /// A namespace, token:NAME, or - for Kafka's users and administrators
        #[arg(long, value_name = "OWNER")]
        to_owner: String,
    },
    /// Delete a group and its progress; stop its consumers first, since a pull creates it again
    #[command(aliases = ["rm", "del", "remove"], allow_missing_positional = true)]
    Delete {
        #[command(flatten)]
        group: SoughtGroup,
        /// The group of Kafka clients, if hcube has a group of its own with the same name
        #[arg(long)]
        kafka: bool,
    },
    /// List the messages that failed too often or were rejected
    #[command(aliases = ["dlq", "dead-letters", "failed"], allow_missing_positional = true)]
    Dead {
        #[command(flatten)]
        group: SoughtGroup,
    },
    /// Deliver dead messages again
    #[command(override_usage = "hcube group retry [OPTIONS] [TOPIC] <GROUP> <MESSAGE...|--all>")]
    Retry(Checked<DeadSelection>),
    /// Remove messages from the list of dead messages; they remain in the topic
    #[command(override_usage = "hcube group discard [OPTIONS] [TOPIC] <GROUP> <MESSAGE...|--all>")]
    Discard(Checked<DeadSelection>),
}

/// A consumer group.
#[derive(Debug, Clone, Args)]
pub struct GroupName {
    /// Topic
    pub topic: Name,
    /// Consumer group
    pub group: Name,
    /// Its owner, as in the list: a namespace, token:NAME or - [default: you]
    #[arg(long)]
    pub owner: Option<String>,
}

/// A consumer group of either kind. The name of a group of Kafka clients is any text.
#[derive(Debug, Clone, Args)]
pub struct SoughtGroup {
    /// Topic [default: the one that has this group]
    pub topic: Option<Name>,
    /// Consumer group
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub group: String,
    /// Its owner, as in the list: a namespace, token:NAME or - [default: you]
    #[arg(long)]
    pub owner: Option<String>,
}

/// Arguments of `hcube group lag`.
#[derive(Debug, Clone, Args)]
pub struct LagArgs {
    /// Topic, or the name of a group [default: all]
    pub topic: Option<Name>,
    /// Consumer group [default: all]
    pub group: Option<String>,
}

/// Settings of `hcube group create` and `alter`.
#[derive(Debug, Clone, Args)]
pub struct GroupSettingsArgs {
    /// partition: in order within each partition; none: a work queue. Cannot be changed later [default: partition, or as before]
    #[arg(long, value_enum, hide_possible_values = true)]
    order: Option<OrderArg>,
    /// Time after which an unfinished message goes to another consumer, if its consumer has gone; 1s to 1h [default: 30s, or as before]
    #[arg(long, value_name = "TIME", value_parser = parse_ms)]
    lease: Option<u32>,
    /// Number of deliveries after which a failing message is dead, 2 to 1000 [default: 5, or as before]
    #[arg(long, value_name = "N")]
    attempts: Option<u16>,
    /// Delays before a failed message is delivered again; the last one repeats [default: 1s,10s, or as before]
    #[arg(long, value_name = "TIME,...", value_delimiter = ',', value_parser = parse_ms)]
    backoff: Option<Vec<u32>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OrderArg {
    Partition,
    None,
}

impl GroupSettingsArgs {
    pub fn into_patch(self) -> GroupPatch {
        let mut patch = GroupPatch::default();
        patch.order = self.order.map(|order| match order {
            OrderArg::Partition => GroupOrder::Partition,
            OrderArg::None => GroupOrder::None,
        });
        patch.lease_ms = self.lease;
        patch.attempts = self.attempts;
        patch.backoff_ms = self.backoff;
        patch
    }
}

/// Arguments of `hcube group retry` and `discard`. Without a topic, the other words move up.
#[derive(Debug, Clone, Args)]
pub struct DeadArgs {
    /// Topic [default: the one that has this group]
    topic: Option<Name>,
    /// Consumer group
    group: Option<String>,
    /// Messages as PARTITION:OFFSET
    #[arg(value_name = "MESSAGE")]
    messages: Vec<String>,
    /// All dead messages
    #[arg(long)]
    all: bool,
    /// The owner of the group, as in the list: a namespace, token:NAME or - [default: you]
    #[arg(long)]
    owner: Option<String>,
}

/// Dead messages of a group.
#[derive(Debug, Clone)]
pub struct DeadSelection {
    pub group: SoughtGroup,
    pub selected: SelectDead,
}

impl FromRaw for DeadSelection {
    type Raw = DeadArgs;

    fn from_raw(
        DeadArgs { topic, group, mut messages, all, owner }: DeadArgs,
        _: &clap::ArgMatches,
    ) -> Result<Self, String> {
        let first = topic.ok_or("name the group; see `hcube group list`")?;
        // Names have no colon.
        let (topic, group) = match group {
            Some(group) if !group.contains(':') => (Some(first), group),
            message => {
                messages.splice(..0, message);
                (None, first.into())
            }
        };
        let messages = messages.iter().map(|text| parse_message(text)).collect::<Result<_, _>>()?;
        let selected = SelectDead { all, messages };
        selected
            .check()
            .map_err(|_| "give either --all, or messages as PARTITION:OFFSET from `hcube group dead`")?;
        Ok(Self { group: SoughtGroup { topic, group, owner }, selected })
    }
}

/// Arguments of `hcube work`.
#[derive(Debug, Clone, Args)]
pub struct WorkArgs {
    /// Topic
    pub topic: Name,
    /// Consumer group; created in order by partition if it does not exist
    #[arg(short, long, value_name = "NAME")]
    pub group: Name,
    /// Number of messages to process at the same time; in an ordered group, messages of different partitions
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub parallel: u16,
    /// Stop when the group has no more messages, instead of waiting for new ones; fails if one of them is dead
    #[arg(long)]
    pub stop_when_empty: bool,
    /// Kill a program with its child processes after this time, such as 5m; the attempt counts as failed [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    pub timeout: Option<Duration>,
    /// Program to run for each message, with its arguments
    #[arg(trailing_var_arg = true, required = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

/// What became of the messages; finished by default.
#[derive(Debug, Clone, Args)]
#[group(multiple = false)]
struct AckOutcome {
    /// The messages failed: deliver them again after the delay of the group
    #[arg(long, aliases = ["nak", "nack"])]
    retry: bool,
    /// The messages cannot be processed: list them as dead, with this reason
    #[arg(long, aliases = ["dead", "term"], value_name = "REASON")]
    reject: Option<String>,
    /// The messages were not processed: deliver them again at once
    #[arg(long)]
    release: bool,
    /// The messages need more time: start their lease again
    #[arg(long, alias = "progress")]
    renew: bool,
}

const ACK_EXAMPLES: &str = "\
Examples:
  hcube subscribe orders --group billing --no-ack        prints a message, and its lease
  hcube ack orders billing l0-51-0-1                     the message is finished
  hcube ack orders billing l0-51-0-1 --reject 'no price'";

/// Arguments of `hcube ack`.
#[derive(Debug, Clone, Args)]
#[command(after_help = ACK_EXAMPLES)]
pub struct AckArgs {
    #[command(flatten)]
    pub group: GroupName,
    /// Leases of the messages, as printed by `hcube subscribe --no-ack`
    #[arg(value_name = "LEASE", required = true)]
    pub leases: Vec<LeaseId>,
    #[command(flatten)]
    outcome: AckOutcome,
}

impl AckArgs {
    pub fn to_request(&self) -> GroupAcks {
        let (leases, acks) = (self.leases.clone(), GroupAcks::default());
        match &self.outcome {
            AckOutcome { retry: true, .. } => GroupAcks { retry: leases, ..acks },
            AckOutcome { release: true, .. } => GroupAcks { release: leases, ..acks },
            AckOutcome { renew: true, .. } => GroupAcks { renew: leases, ..acks },
            AckOutcome { reject: Some(reason), .. } => {
                let reject = |lease| RejectedLease { lease, reason: reason.clone() };
                GroupAcks { dead: leases.into_iter().map(reject).collect(), ..acks }
            }
            _ => GroupAcks { done: leases, ..acks },
        }
    }

    /// Describes the effect.
    pub fn outcome(&self) -> &'static str {
        match self.outcome {
            AckOutcome { retry: true, .. } => "delivered again after a delay",
            AckOutcome { release: true, .. } => "delivered again",
            AckOutcome { renew: true, .. } => "lease renewed",
            AckOutcome { reject: Some(_), .. } => "listed as dead",
            _ => "acknowledged",
        }
    }
}

/// Parses a duration; returns milliseconds.
fn parse_ms(text: &str) -> Result<u32, String> {
    u32::try_from(parse_duration(text)?.as_millis()).map_err(|_| "too long".to_owned())
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?)
        .filter(|time| !time.is_zero())
        .ok_or_else(|| "must be greater than 0; for no limit, leave it out".into())
}

fn parse_message(text: &str) -> Result<MessagePosition, String> {
    let position = text.split_once(':').and_then(|(partition, offset)| {
        Some(MessagePosition { partition: partition.parse().ok()?, offset: offset.parse().ok()? })
    });
    position.ok_or_else(|| format!("{text:?} is not PARTITION:OFFSET, such as 0:17"))
}
