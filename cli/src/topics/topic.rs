//! `hcube topic`.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use hcube_api::Code;
use hcube_api::messages::Start;
use hcube_api::topics::{
    CompactionMode, CreateTopic, MessageBytes, NewTopic, Partition, PatchRetention, PatchTopic, PurgeTopic,
    RetentionPolicy, TopicCompaction, TopicDescription, TopicDetails, TopicPatch, TopicSummary,
};
use hcube_api::usage::TopicSize;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, Table, counted, grouped, message_count};
use hcube_cli_common::printer::local_time;
use hcube_cli_common::units::Bound;
use hcube_client::Client;
use hcube_core::access::TopicPattern;
use hcube_core::setting_names::CLEANUP_POLICY;
use hcube_core::topic::Name;
use jiff::tz::TimeZone;
use serde::Serialize;

use super::transaction::report_waiting_in;
use super::transfer::compaction::{has_policy, may_have_holes};
use crate::args::position::Position;
use crate::cluster::args::WaitArgs;
use crate::cluster::{Administration, scrub};
use crate::k8s::PortForward;
use crate::messages::pull;
use crate::topics::topic::args::{AlterTopicArgs, CreateTopicArgs, TopicCommand};

pub mod args;
pub mod copy;

const PARTITION_COLUMNS: [&str; 7] =
    ["partition", "slot", "leader", "replicas", "in sync", "start offset", "end offset"];

/// A topic in the JSON output of `hcube topic list`.
#[derive(Debug, Serialize)]
struct ListedTopic {
    #[serde(flatten)]
    summary: TopicSummary,
    /// Number of stored messages; null if a partition has no leader.
    messages: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    compacted: bool,
}

#[derive(Debug, Serialize)]
struct ListedTopics {
    topics: Vec<ListedTopic>,
}

/// Runs the command.
pub async fn run(
    command: TopicCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    if let TopicCommand::Copy(args) = &command {
        return copy::run(args, connection, output).await;
    }
    let client = connection.client()?;
    match command {
        TopicCommand::Create(args) => create(&client, args, output).await,
        TopicCommand::Copy(_) => unreachable!("handled above"),
        TopicCommand::List => output.document(&count_messages(&client).await?, list),
        TopicCommand::Describe { topic } => {
            let details = client.topic_details(&topic).await?;
            if !output.is_json() {
                let TopicDescription { name, id, retention, .. } = &details.topic;
                output.info(format_args!(
                    "{name} ({id}), {}{}",
                    cleanup_text(*retention, is_compacted(details.compaction.as_ref())),
                    others_text(&details)
                ));
                report_waiting_in(&client, &details, output).await;
            }
            // Peers of an older version have no sizes.
            let size = client.topic_size(&topic).await.unwrap_or_default();
            output.document(&DescribedTopic::new(details, size), DescribedTopic::table)
        }
        TopicCommand::Alter(args) => alter(&client, args, connection, forward, output).await,
        TopicCommand::SkipLost { topic, partition, yes, admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            scrub::skip_lost(&administration, &topic, partition, yes, output).await
        }
        TopicCommand::Purge { topic, before, partition } => {
            purge(&client, topic, before, partition, output).await
        }
        TopicCommand::Delete { topics: patterns, yes } => {
            let topics = pull::matching_topics(&patterns, &client).await?;
            if !yes && patterns.iter().any(|pattern| matches!(pattern, TopicPattern::Prefix(_))) {
                let mut matching = count_messages(&client).await?;
                matching.topics.retain(|topic| topics.contains(&topic.summary.name));
                output.document(&matching, list)?;
                anyhow::bail!(
                    "nothing was deleted; to delete these topics with all their messages, add --yes"
                );
            }
            for topic in topics {
                client.delete_topic(&topic).await?;
                output.info(format_args!("{topic} deleted"));
                if output.is_json() {
                    output.json(&serde_json::json!({ "deleted": topic }))?;
                }
            }
            Ok(())
        }
    }
}

async fn create(client: &Client, args: CreateTopicArgs, output: &Output) -> anyhow::Result<()> {
    let CreateTopicArgs {
        topic,
        partitions,
        retention_age,
        retention_bytes,
        max_message_bytes,
        config,
        compact,
        partitioner,
    } = args;
    let retention = RetentionPolicy {
        age_ms: retention_age.and_then(Bound::to_option),
        bytes: retention_bytes.and_then(Bound::to_option),
    };
    check_repeated(&config, &[], [retention_age, retention_bytes], max_message_bytes)?;
    let config = with_policy(config, compact.then_some(retention), retention != RetentionPolicy::default())?;
    let settings = CreateTopic { partitions, retention, ..CreateTopic::default() };
    let mut new = NewTopic::from(settings.clone());
    new.max_message_bytes = max_message_bytes;
    new.settings = config;
    new.partitioner = partitioner;
    let created = match client.create_topic_with(&topic, &new).await {
        Err(error) if error.code() == Some(Code::TopicExists) => {
            let existing = client.describe_topic(&topic).await?;
            let has_retention = existing.retention == retention || !new.settings.is_empty();
            if existing.partitions.len() == usize::from(partitions.get()) && has_retention {
                let next_step =
                    format!("{topic} has other settings; to change them, use `hcube topic alter {topic}`");
                return Err(anyhow::Error::new(error).context(next_step));
            }
            return Err(anyhow::Error::new(error).context(difference(&existing, &settings)));
        }
        created => created?,
    };
    output.info(format_args!("{topic} {}", if created.is_new { "created" } else { "already exists" }));
    if output.is_json() {
        let mut details = TopicDetails::from(created.topic);
        details.max_message_bytes = max_message_bytes;
        if !new.settings.is_empty() || partitioner.is_some() {
            details = client.topic_details(&topic).await?;
        }
        return output.json(&details);
    }
    // The response to a creation may come before the leaders are known.
    output.table(&describe(&client.describe_topic(&topic).await?))
}

async fn alter(
    client: &Client,
    args: AlterTopicArgs,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    let AlterTopicArgs {
        topic,
        retention_age,
        retention_bytes,
        max_message_bytes,
        config,
        delete_config,
        compact,
        partitioner,
        partitions,
        read_replicas,
        wait,
        admin,
    } = args;
    let retention = PatchRetention {
        age_ms: retention_age.map(Bound::to_option),
        bytes: retention_bytes.map(Bound::to_option),
    };
    check_repeated(&config, &delete_config, [retention_age, retention_bytes], max_message_bytes)?;
    let mut patch = TopicPatch::from(PatchTopic { retention, partitions });
    patch.max_message_bytes = max_message_bytes.map(Some);
    patch.partitioner = partitioner;
    let compacted =
        if compact { Some(retention.apply(client.describe_topic(&topic).await?.retention)) } else { None };
    let config = with_policy(
        config,
        compacted,
        retention.apply(RetentionPolicy::default()) != RetentionPolicy::default(),
    )?;
    if let Some(name) = delete_config.iter().find(|name| config.contains_key(*name)) {
        anyhow::bail!("{name} cannot be set and deleted at once; remove one of the options");
    }
    patch.settings.extend(delete_config.into_iter().map(|name| (name, None)));
    patch.settings.extend(config.into_iter().map(|(name, value)| (name, Some(value))));
    if patch != TopicPatch::default() {
        let altered = client.alter_topic_with(&topic, &patch).await?;
        let count = counted(altered.topic.partitions.len() as u64, "partition");
        let cleanup = cleanup_text(altered.topic.retention, is_compacted(altered.compaction.as_ref()));
        output.info(format_args!("{topic}: {count}, {cleanup}{}", others_text(&altered)));
        if (partitions.is_some() || partitioner.is_some())
            && has_policy(&altered)
            && altered.messages() != Some(0)
        {
            output.info(
                "`hcube get` finds the keys that move. Their old values stay in the former partitions, so the tombstones of \
                 producers must stay too (delete.retention.ms); to clean up, create a topic with another number of \
                 partitions, and fill it with `hcube topic copy`",
            );
        }
    }
    if let Some(count) = read_replicas {
        let administration = Administration::find(&admin, connection, forward).await?;
        set_read_replicas(&administration, &topic, count, wait, output).await?;
    }
    if output.is_json() { output.json(&client.topic_details(&topic).await?) } else { Ok(()) }
}

async fn purge(
    client: &Client,
    topic: Name,
    before: Option<Position>,
    partition: Option<u16>,
    output: &Output,
) -> anyhow::Result<()> {
    let time = match before {
        Some(Position::Start(Start::Timestamp(ms))) => Some(local_time(ms, &TimeZone::system())),
        _ => None,
    };
    let before = match before {
        Some(before) => before.to_start(client, &topic, partition).await?,
        None => Start::Latest,
    };
    let start = |topic: &TopicDescription| {
        topic.partitions.iter().filter_map(|partition| partition.start_offset).sum::<u64>()
    };
    let stored = client.topic_details(&topic).await?;
    if let Some(time) = time {
        output.info(format_args!("{topic}: deleting the messages before {time}"));
    }
    let purged = client.purge_topic(&topic, &PurgeTopic { before, partition }).await?;
    let mut deleted = start(&purged).saturating_sub(start(&stored.topic));
    let count = |details: &TopicDetails| Some(details.messages()? + details.open_messages());
    let mut about = "";
    if let Some(before) = count(&stored).filter(|_| may_have_holes(&stored)) {
        // Peers estimate the messages in a large part of a partition with holes.
        let left = count(&client.topic_details(&topic).await?).unwrap_or(0);
        deleted = before.saturating_sub(left).min(deleted);
        about = if left > 0 && deleted > 0 && stored.messages() != stored.topic.messages() {
            "about "
        } else {
            ""
        };
    }
    output.info(format_args!("{topic}: deleted {about}{}", message_count(deleted)));
    output.document(&purged, describe)
}

/// Compares an existing topic with the requested settings.
fn difference(existing: &TopicDescription, requested: &CreateTopic) -> String {
    let TopicDescription { name, partitions, .. } = existing;
    let (before, after) = (partitions.len(), usize::from(requested.partitions.get()));
    let next_step = match after.cmp(&before) {
        Ordering::Greater => {
            format!("; to add partitions, use `hcube topic alter {name} --partitions {after}`")
        }
        Ordering::Less => "; partitions cannot be removed".into(),
        Ordering::Equal => String::new(),
    };
    let (existing, requested) =
        (settings_text(before, existing.retention), settings_text(after, requested.retention));
    format!("{name} has {existing}, not {requested}{next_step}")
}

/// The end of a list of settings: all beside partitions and retention.
fn others_text(details: &TopicDetails) -> String {
    let size =
        details.max_message_bytes.map(|bytes| format!(", messages up to {} bytes", grouped(bytes.into())));
    let partitioner = details.partitioner.map(|partitioner| format!(", partitioner {partitioner}"));
    let settings = details.settings.iter().map(|(name, value)| format!(", {name}={value}"));
    let compaction =
        details.compaction.as_ref().map(|compaction| match (compaction.mode, details.messages()) {
            (CompactionMode::Requested, _) => {
                format!("; not compacted until `hcube topic alter {} --compact`", details.topic.name)
            }
            (_, messages) => {
                messages.map(|messages| format!("; {}", message_count(messages))).unwrap_or_default()
            }
        });
    size.into_iter().chain(partitioner).chain(settings).chain(compaction).collect()
}

/// Refuses a setting that gets two values, from `--config`, `--delete-config` or its own option.
fn check_repeated(
    config: &[(String, String)],
    deleted: &[String],
    retention: [Option<Bound>; 2],
    max_message_bytes: Option<MessageBytes>,
) -> anyhow::Result<()> {
    let text = |bound: Bound| bound.to_option().map_or("-1".to_owned(), |limit| limit.to_string());
    let options = ["retention.ms", "retention.bytes", "max.message.bytes"].into_iter().zip(
        retention
            .map(|bound| bound.map(text))
            .into_iter()
            .chain([max_message_bytes.map(|bytes| bytes.get().to_string())]),
    );
    let options = options.filter_map(|(name, value)| Some((name, value?)));
    let set = config.iter().map(|(name, value)| (name.as_str(), value.trim().to_owned()));
    let mut values = BTreeMap::new();
    for (name, value) in options.chain(set).chain(deleted.iter().map(|name| (name.as_str(), "-1".to_owned())))
    {
        let other = values.insert(name, value.clone());
        anyhow::ensure!(
            other.is_none_or(|other| other == value),
            "two options give {name} different values; remove one of them"
        );
    }
    Ok(())
}

/// The settings of `--config`, with the policy of `--compact` that keeps this retention in effect. `sets_limit` is whether an option
/// sets a retention.
fn with_policy(
    config: Vec<(String, String)>,
    compacted: Option<RetentionPolicy>,
    sets_limit: bool,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut config = BTreeMap::from_iter(config);
    if let Some(policy) = config.get(CLEANUP_POLICY) {
        anyhow::ensure!(
            compacted.is_none() || policy.contains("compact"),
            "--compact contradicts {CLEANUP_POLICY}={policy}; remove one of them"
        );
        anyhow::ensure!(
            !sets_limit || policy.contains("delete"),
            "a retention has no effect with {CLEANUP_POLICY}={policy}; use compact,delete"
        );
    } else if let Some(retention) = compacted {
        let is_limit =
            |name| config.get(name).is_some_and(|value: &String| value.trim().parse::<u64>().is_ok());
        let deletes = retention != RetentionPolicy::default()
            || is_limit("retention.ms")
            || is_limit("retention.bytes");
        config
            .insert(CLEANUP_POLICY.to_owned(), if deletes { "compact,delete" } else { "compact" }.to_owned());
    }
    Ok(config)
}

fn settings_text(partitions: usize, retention: RetentionPolicy) -> String {
    let plural = if partitions == 1 { "" } else { "s" };
    format!("{partitions} partition{plural}, {}", retention_text(retention))
}

/// Lists all topics with their numbers of messages.
async fn count_messages(client: &Client) -> anyhow::Result<ListedTopics> {
    let overview = client.topic_overview(true).await?;
    let count = |summary: &TopicSummary| ListedTopic {
        summary: TopicSummary { offsets: Vec::new(), ..summary.clone() },
        messages: overview.messages(summary),
        compacted: is_compacted(overview.compaction.get(&summary.name)),
    };
    Ok(ListedTopics { topics: overview.list.topics.iter().map(count).collect() })
}

/// Changes the number of read-only replicas.
async fn set_read_replicas(
    administration: &Administration,
    topic: &Name,
    count: u8,
    wait: WaitArgs,
    output: &Output,
) -> anyhow::Result<()> {
    let cluster = administration.cluster();
    let admins = administration.admins();
    admins.call(async |admin| admin.set_read_replicas(topic, cluster, count).await).await?;
    // Requested after the change, so that it is the epoch of the change or a later one.
    let epoch = administration.members().await?.epoch;
    output.info(format_args!("{topic}: {count} read-only replicas"));
    if !wait.no_wait {
        administration.wait_until_settled(epoch, "the read-only replicas", wait.timeout, output).await?;
    }
    Ok(())
}

fn describe(topic: &TopicDescription) -> Table {
    let mut table = Table::new(PARTITION_COLUMNS);
    topic.partitions.iter().for_each(|partition| table.row(partition_cells(partition)));
    table
}

/// What `hcube topic describe` shows. The bytes of each partition are only listed with tiering.
#[derive(Serialize)]
struct DescribedTopic {
    #[serde(flatten)]
    details: TopicDetails,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    local_bytes: Vec<Option<u64>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    archive_only_bytes: Vec<Option<u64>>,
}

impl DescribedTopic {
    fn new(details: TopicDetails, size: TopicSize) -> Self {
        let sizes = size.partition_bytes.iter().zip(&size.archive_only_bytes);
        let local_bytes = sizes.map(|(all, remote)| Some((*all)?.saturating_sub((*remote)?))).collect();
        Self { details, local_bytes, archive_only_bytes: size.archive_only_bytes }
    }

    fn table(&self) -> Table {
        let mut table = describe(&self.details.topic);
        // The offsets of a topic with holes do not show its number of messages.
        let compacted = self.details.compaction.iter().flat_map(|compaction| &compaction.partitions);
        let messages: Vec<_> = compacted.map(|partition| partition.map(|it| it.messages)).collect();
        for (heading, numbers) in [
            ("messages", &messages),
            ("bytes on disk", &self.local_bytes),
            ("in archive only", &self.archive_only_bytes),
        ] {
            if numbers.len() == self.details.topic.partitions.len() {
                table.optional_column(heading, numbers.iter().copied().map(number_cell).collect());
            }
        }
        table
    }
}

fn partition_cells(partition: &Partition) -> [String; 7] {
    let labels = |wanted: fn(Option<bool>) -> bool| {
        let replicas = partition.replicas.iter().filter(|replica| wanted(replica.in_sync));
        replicas.map(|replica| replica.label.as_str()).collect::<Vec<_>>().join(" ")
    };
    [
        partition.partition.to_string(),
        partition.slot.to_string(),
        partition.leader.as_ref().map_or_else(|| "none".to_owned(), ToString::to_string),
        labels(|_| true),
        labels(|in_sync| in_sync == Some(true)),
        number_cell(partition.start_offset),
        number_cell(partition.high_watermark),
    ]
}

fn number_cell(number: Option<u64>) -> String {
    number.map_or_else(|| "-".to_owned(), grouped)
}

fn list(list: &ListedTopics) -> Table {
    let mut table = Table::new(["topic", "partitions", "messages", "retention"]);
    for ListedTopic { summary, messages, compacted } in &list.topics {
        table.row([
            summary.name.to_string(),
            summary.partitions.to_string(),
            number_cell(*messages),
            cleanup_text(summary.retention, *compacted),
        ]);
    }
    table
}

pub fn is_compacted(compaction: Option<&TopicCompaction>) -> bool {
    compaction.is_some_and(|compaction| compaction.mode == CompactionMode::On)
}

/// Describes which messages are kept.
pub fn cleanup_text(retention: RetentionPolicy, is_compacted: bool) -> String {
    match (is_compacted, retention == RetentionPolicy::default()) {
        (true, true) => "compacted".to_owned(),
        (true, false) => format!("compacted, {}", retention_text(retention)),
        (false, _) => retention_text(retention),
    }
}

/// Describes how long messages are kept.
pub fn retention_text(retention: RetentionPolicy) -> String {
    match (retention.age_ms, retention.bytes) {
        (None, None) => "kept forever".into(),
        (Some(age), None) => format!("kept {}", age_text(age)),
        (None, Some(bytes)) => format!("kept up to {} bytes per partition", grouped(bytes)),
        (Some(age), Some(bytes)) => {
            format!("kept {}, up to {} bytes per partition", age_text(age), grouped(bytes))
        }
    }
}

/// Formats a duration in the largest unit that divides it.
pub fn age_text(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let fits = units.into_iter().find(|(unit, _)| ms.is_multiple_of(*unit));
    fits.map_or_else(|| format!("{ms}ms"), |(unit, name)| format!("{}{name}", ms / unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_use_the_largest_exact_unit() {
        let texts = [604_800_000, 5_400_000, 1500].map(age_text);
        assert_eq!(texts, ["7d", "90m", "1500ms"]);
    }

    #[test]
    fn a_setting_has_one_value() {
        let is_valid = |values: &[&str], deleted: &[String], age: Option<u64>| {
            let config: Vec<_> =
                values.iter().map(|value| ("retention.ms".to_owned(), (*value).to_owned())).collect();
            check_repeated(&config, deleted, [age.map(Bound::Some), None], None).is_ok()
        };
        assert!(is_valid(&["5000", "5000"], &[], Some(5000)));
        assert!(!is_valid(&["5000"], &[], Some(86_400_000)));
        assert!(!is_valid(&["7000", "8000"], &[], None));
        assert!(!is_valid(&[], &["retention.ms".to_owned()], Some(5000)));
    }

    #[test]
    fn a_topic_with_fewer_partitions_can_get_more() {
        let topic = |partitions: u16| CreateTopic {
            partitions: partitions.try_into().unwrap(),
            ..CreateTopic::default()
        };
        let partition = |number| Partition {
            partition: number,
            slot: hcube_core::ids::Slot(0),
            leader: None,
            replicas: Vec::new(),
            start_offset: None,
            high_watermark: None,
        };
        let existing = TopicDescription {
            owner: String::new(),
            name: "t".parse().unwrap(),
            id: hcube_core::ids::TopicId(1),
            retention: RetentionPolicy::default(),
            read_replicas: 0,
            partitions: (0..3).map(partition).collect(),
        };
        assert!(difference(&existing, &topic(5)).contains("hcube topic alter t --partitions 5"));
        assert!(!difference(&existing, &topic(2)).contains("hcube topic alter"));
    }

    #[test]
    fn retention_shows_both_limits() {
        assert_eq!(retention_text(RetentionPolicy::default()), "kept forever");
        let both = RetentionPolicy { age_ms: Some(86_400_000), bytes: Some(1000) };
        assert_eq!(retention_text(both), "kept 1d, up to 1,000 bytes per partition");
    }
}
