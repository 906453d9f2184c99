//! Arguments of `hcube topic`.

use clap::{Args, Subcommand};
use hcube_api::topics::{MessageBytes, Partitioner, Partitions};
use hcube_cli_common::units::{self, Bound};
use hcube_core::access::TopicPattern;
use hcube_core::topic::Name;

use crate::args::list::item;
use crate::args::position::{Position, parse_before};
use crate::cluster::args::{AdminArgs, WaitArgs};

/// Arguments of `hcube topic`.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Create a topic; no effect if it exists with the same partitions and retention
    #[command(aliases = ["add", "new"])]
    Create(CreateTopicArgs),
    /// List all topics with their number of messages
    #[command(visible_alias = "ls")]
    List,
    /// Show the partitions of a topic with their replicas and offsets
    #[command(aliases = ["show", "info", "get"])]
    Describe {
        /// Topic
        topic: Name,
    },
    /// Change the retention, other settings or the number of read replicas of a topic, or add partitions
    #[command(
        aliases = ["edit", "update", "set"],
        group = clap::ArgGroup::new("change").required(true).multiple(true)
    )]
    Alter(AlterTopicArgs),
    /// Delete messages at once, but keep the topic
    #[command(aliases = ["truncate", "clear"])]
    Purge {
        /// Topic
        topic: Name,
        /// Delete only the messages before this position: -100 (keep the last hundred), 10m (keep the last ten minutes),
        /// yesterday, 2026-12-17 13:00 (local time), 2026-12-17T13:00:00Z, an offset (with --partition), or a cursor
        /// [default: all messages, also those in and behind an open transaction]
        #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_before)]
        before: Option<Position>,
        /// Partition [default: all]
        #[arg(long, value_name = "P")]
        partition: Option<u16>,
    },
    /// Let readers pass the messages that are damaged on all replicas
    SkipLost {
        /// Topic
        topic: Name,
        /// Partition [default: all]
        #[arg(long, value_name = "P")]
        partition: Option<u16>,
        /// Give these messages up for good; without it, the command only lists them
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Copy a topic with its messages, settings and consumer groups
    ///
    /// Kafka clients get the original time of each message. Retention and other clients go by the time of the copy. If both topics
    /// have the same number of partitions, each message stays in its partition, and groups continue with the same message.
    #[command(alias = "cp")]
    Copy(CopyArgs),
    /// Delete topics and all their messages at once
    #[command(aliases = ["rm", "del", "remove"])]
    Delete {
        /// Topics; a `*` at the end stands for any text, and needs --yes
        #[arg(required = true, value_name = "TOPIC", value_delimiter = ',', value_parser = item::<TopicPattern>)]
        topics: Vec<TopicPattern>,
        /// Delete all topics that match; without this option, a name with a `*` only lists them
        #[arg(short, long, alias = "force")]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct CreateTopicArgs {
    /// Name of the topic: 1 to 255 letters, digits, '.', '_' and '-'
    pub topic: Name,
    /// Number of partitions, 1 to 1024; can be increased later
    #[arg(short, long, value_name = "P", default_value = "1", value_parser = parse_partitions)]
    pub partitions: Partitions,
    /// Delete messages older than this, such as 7d, 12h or 30m [default: none, which keeps them forever]
    #[arg(
        long,
        aliases = ["retention", "max-age"],
        value_name = "AGE",
        value_parser = units::parse_age_or_none
    )]
    pub retention_age: Option<Bound>,
    /// Delete the oldest messages of a partition beyond this size, such as 10GiB (10 x 2^30) or 10GB (10 x 10^9)
    /// [default: none]
    #[arg(long, alias = "max-bytes", value_name = "SIZE", value_parser = units::parse_bytes_or_none)]
    pub retention_bytes: Option<Bound>,
    /// Refuse larger messages and larger batches of Kafka producers; at most 10MiB [default: 1MiB]
    #[arg(long, alias = "max-message-size", value_name = "SIZE", value_parser = parse_message_bytes)]
    pub max_message_bytes: Option<MessageBytes>,
    /// A setting under its name in Kafka, such as cleanup.policy=compact; may be repeated
    #[arg(short, long, aliases = ["topic-config", "set"], value_name = "NAME=VALUE", value_parser = parse_setting)]
    pub config: Vec<(String, String)>,
    /// Keep only the latest message of each key; sets cleanup.policy to compact, or with a retention to compact,delete
    #[arg(long, aliases = ["compacted", "compaction"])]
    pub compact: bool,
    /// Assigns keys to partitions: xxh3 (hcube), murmur2 (Java, franz-go, KafkaJS), crc32 (librdkafka) or fnv1a (sarama) [default: xxh3]
    #[arg(long, value_name = "NAME")]
    pub partitioner: Option<Partitioner>,
}

#[derive(Debug, Args)]
pub struct AlterTopicArgs {
    /// Topic
    pub topic: Name,
    /// Delete messages older than this; `none` keeps them forever
    #[arg(
        long,
        aliases = ["retention", "max-age"],
        value_name = "AGE",
        value_parser = units::parse_age_or_none,
        group = "change"
    )]
    pub retention_age: Option<Bound>,
    /// Delete the oldest messages of a partition beyond this size; `none` removes the limit
    #[arg(
        long,
        alias = "max-bytes",
        value_name = "SIZE",
        value_parser = units::parse_bytes_or_none,
        group = "change"
    )]
    pub retention_bytes: Option<Bound>,
    /// Refuse larger messages and larger batches of Kafka producers; at most 10MiB
    #[arg(long, alias = "max-message-size", value_name = "SIZE", value_parser = parse_message_bytes, group = "change")]
    pub max_message_bytes: Option<MessageBytes>,
    /// A setting under its name in Kafka, such as cleanup.policy=compact; may be repeated
    #[arg(short, long, aliases = ["topic-config", "set", "add-config"], value_name = "NAME=VALUE", value_parser = parse_setting, group = "change")]
    pub config: Vec<(String, String)>,
    /// Restore the default of such a setting; may be repeated
    #[arg(long, aliases = ["delete", "unset"], value_name = "NAME", value_delimiter = ',', group = "change")]
    pub delete_config: Vec<String>,
    /// Keep only the latest message of each key; sets cleanup.policy to compact, or with a retention to compact,delete
    #[arg(long, aliases = ["compacted", "compaction"], group = "change")]
    pub compact: bool,
    /// Assigns keys to partitions: xxh3 (hcube), murmur2 (Java, franz-go, KafkaJS), crc32 (librdkafka) or fnv1a (sarama)
    #[arg(long, value_name = "NAME", group = "change")]
    pub partitioner: Option<Partitioner>,
    /// New number of partitions, higher than before; many keys are assigned to another partition from then on
    #[arg(short, long, value_name = "P", value_parser = parse_partitions, group = "change")]
    pub partitions: Option<Partitions>,
    /// Number of additional replicas that only serve reads, 0 to 16; needs the administration port
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..=16), group = "change")]
    pub read_replicas: Option<u8>,
    #[command(flatten)]
    pub wait: WaitArgs,
    #[command(flatten)]
    pub admin: AdminArgs,
}

/// Arguments of `hcube topic copy`.
#[derive(Debug, Args)]
pub struct CopyArgs {
    /// Topic to read; it does not change
    #[arg(value_name = "FROM")]
    pub topic: Name,
    /// Topic to write; created with the same settings if it does not exist
    pub to: Name,
    /// Copy to a topic that has messages already; copying twice stores the messages twice
    #[arg(long)]
    pub append: bool,
    /// Do not copy the consumer groups
    #[arg(long)]
    pub no_groups: bool,
    /// Leave out the consumer groups of other owners, instead of failing
    #[arg(long, conflicts_with = "no_groups")]
    pub own_groups: bool,
}

fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as cleanup.policy=compact")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

fn parse_partitions(text: &str) -> Result<Partitions, String> {
    let count: u16 = text.parse().map_err(|_| format!("{text:?} is not a number of partitions"))?;
    Partitions::try_from(count).map_err(|error| error.to_string())
}

fn parse_message_bytes(text: &str) -> Result<MessageBytes, String> {
    MessageBytes::try_from(units::parse_bytes(text)?).map_err(|error| error.to_string())
}
