//! Arguments of `hcube pull` and `subscribe`.

use clap::Args;
use hcube_api::messages::{PullQuery, Start};
use hcube_cli_common::printer::FilterArgs;
use hcube_cli_common::units::{parse_count, parse_duration};
use hcube_core::access::TopicPattern;
use hcube_core::topic::Name;

use crate::args::list::item;
use crate::args::position::{Position, parse_last, parse_position};

/// Where to read.
#[derive(Debug, Clone, Default, Args)]
pub struct ReadArgs {
    /// Partition [default: all]
    #[arg(short, long, value_name = "P")]
    pub partition: Option<u16>,
    /// Start position: -5 (the last five messages, or those before --until), 10m (ago), 9:00, today, last monday,
    /// 2026-12-17 13:00, 2026-12-17T13:00:00Z, earliest, latest, an offset (with --partition), or a printed cursor
    /// [default: earliest]
    #[arg(
        long,
        alias = "since",
        value_name = "POSITION",
        allow_hyphen_values = true,
        value_parser = parse_position
    )]
    pub from: Option<Position>,
    /// The last N messages, as with --from -N; also --tail
    #[arg(
        long,
        alias = "tail",
        value_name = "N",
        allow_hyphen_values = true,
        conflicts_with = "from",
        value_parser = parse_last
    )]
    last: Option<Position>,
    /// Stop before this position, such as `--from yesterday --until today` [default: the end]
    #[arg(long, alias = "to", value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_position)]
    pub until: Option<Position>,
    /// Maximum number of messages [default: all]
    #[arg(long, aliases = ["count", "num", "max-messages"], value_name = "N", value_parser = parse_count)]
    pub limit: Option<u64>,
    /// Read from the replicas in this zone, which can be a moment behind the leaders
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
}

impl ReadArgs {
    /// The client for the zone, if there is one.
    pub fn client(&self, client: &hcube_client::Client) -> Result<hcube_client::Client, hcube_client::Error> {
        self.zone.as_ref().map_or_else(|| Ok(client.clone()), |zone| client.in_zone(zone))
    }

    /// Whether the end is a time or an offset before the start.
    pub fn ends_before_start(&self) -> bool {
        match (&self.from, &self.until) {
            (
                Some(Position::Start(Start::Timestamp(from))),
                Some(Position::Start(Start::Timestamp(until))),
            )
            | (Some(Position::Start(Start::Offset(from))), Some(Position::Start(Start::Offset(until)))) => {
                until < from
            }
            _ => false,
        }
    }

    /// The start position.
    pub fn start(&self) -> Position {
        self.from.as_ref().or(self.last.as_ref()).cloned().unwrap_or(Position::Start(Start::Earliest))
    }
}

/// Arguments of `hcube pull`.
#[derive(Debug, Clone, Args)]
pub struct PullArgs {
    /// Topics; a `*` at the end stands for any text
    #[arg(required = true, value_name = "TOPIC", value_delimiter = ',', value_parser = item::<TopicPattern>)]
    pub topics: Vec<TopicPattern>,
    #[command(flatten)]
    pub read: ReadArgs,
    #[command(flatten)]
    pub filter: FilterArgs,
    /// Maximum time to wait for a message if there is none yet, at most 30s
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = parse_wait)]
    pub wait: std::time::Duration,
    /// Read only from the replica at the peer with this label (101) or number (5)
    #[arg(long, value_name = "PEER")]
    pub replica: Option<String>,
}

/// Arguments of `hcube subscribe`.
#[derive(Debug, Clone, Args)]
pub struct SubscribeArgs {
    /// Topics; a `*` at the end stands for any text, which includes topics that are created later
    #[arg(required = true, value_name = "TOPIC", value_delimiter = ',', value_parser = item::<TopicPattern>)]
    pub topics: Vec<TopicPattern>,
    #[command(flatten)]
    pub read: ReadArgs,
    #[command(flatten)]
    pub filter: FilterArgs,
    /// Wait for new messages; without this option the command ends after the last stored message
    #[arg(short, long, alias = "watch", conflicts_with = "until")]
    pub follow: bool,
    /// Share the messages with the other consumers of this group. Each message is acknowledged as soon as it was read from
    /// the output; `hcube work` waits until it was processed. The group is created if it does not exist, and starts with the
    /// earliest message
    #[arg(
        short,
        long,
        aliases = ["queue", "consumer", "durable"],
        value_name = "NAME",
        conflicts_with_all = ["from", "last", "until", "partition", "key", "contains", "zone"]
    )]
    pub group: Option<Name>,
    /// Print the next message of the group with its lease, or up to --limit messages, and acknowledge them later with
    /// `hcube ack`
    #[arg(long, requires = "group")]
    pub no_ack: bool,
}

fn parse_wait(text: &str) -> Result<std::time::Duration, String> {
    let wait = parse_duration(text)?;
    if wait.as_millis() > u128::from(PullQuery::WAIT_MS_MAX) {
        return Err(format!("must be at most {} s", PullQuery::WAIT_MS_MAX / 1000));
    }
    Ok(wait)
}
