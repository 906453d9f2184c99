//! `hcube topic copy`.

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::groups::GroupDescription;
use hcube_api::kafka_groups::KafkaGroupCommits;
use hcube_api::topics::TopicDetails;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, message_count};
use hcube_cli_common::signals;
use hcube_client::Client;
use hcube_core::topic::Name;
use hcube_input::ExactMessage;
use indicatif::ProgressBar;
use serde_json::json;

use crate::topics::owners::OwnNames;
use crate::topics::topic::args::CopyArgs;
use crate::topics::transfer::groups::{
    GroupTarget, KafkaGroups, Positions, rename_groups, report_dead, some_names,
};
use crate::topics::transfer::snapshot;
use crate::topics::transfer::source::SourceTopic;
use crate::topics::transfer::time_order::TimeOrderedReader;
use crate::topics::transfer::writer::TopicWriter;
use crate::topics::transfer::{compaction, new_topic};

/// Copies the messages that are stored when the command starts, and the consumer groups.
pub async fn run(args: &CopyArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let CopyArgs { topic: from, to, append, no_groups, own_groups } = args;
    anyhow::ensure!(from != to, "the two topics must be different");
    // A hypercube that cannot be reached is reported soon.
    connection.client()?.describe_topic(from).await?;
    let client = connection.patient_client()?;
    let source = SourceTopic::take_all(&client, std::slice::from_ref(from), |_| true).await?.remove(0);
    if source.has_open_transactions() {
        output.info(format_args!(
            "{from} has open transactions; what they commit from now on is not part of the copy"
        ));
    }
    // The target is only created if the source can be read.
    let mut reader = source.reader(&client);
    let names = OwnNames::read(&client).await?;
    let lacks_groups = source.lacks_groups(&names);
    let SourceTopic { details: source, mut groups, mut kafka_groups, .. } = source;
    let foreign = rename_groups(&source.topic.owner, &mut groups, &mut kafka_groups, |owner, name| {
        names.writable(owner, &names.stored(owner, name))
    });
    if *no_groups {
        groups.clear();
        kafka_groups.clear();
    } else if (lacks_groups || !foreign.is_empty()) && !own_groups {
        bail!(
            "nothing was copied: this token cannot copy the consumer groups that other owners have in {from}; use the administration token, or add --own-groups"
        );
    }
    let messages = TimeOrderedReader::open(&mut reader).await?;
    let (details, is_new) = open_target(&client, &source, to, output).await?;
    let target = &details.topic;
    let mut positions = Positions::new(&groups, &kafka_groups);
    if !details.is_empty() && !append {
        let stored = details
            .messages()
            .map_or_else(|| "messages".to_owned(), |count| message_count(count + details.open_messages()));
        bail!(
            "{to} has {stored} already, and a second copy would store its messages twice; to do that, use --append, or \
             delete the topic first with `hcube topic delete {to}`"
        );
    }
    // Another limit than that of the source is meant to be kept.
    let retention_bytes = source.topic.retention.bytes.filter(|bytes| target.retention.bytes == Some(*bytes));
    let is_aligned = source.topic.partitions.len() == target.partitions.len();
    let has_groups = !groups.is_empty() || !kafka_groups.is_empty();
    let is_unused = !compaction::used_transactions(&details)
        && target.partitions.iter().all(|partition| partition.high_watermark == Some(0));
    if has_groups && !(is_aligned && is_unused) {
        bail!(
            "nothing was copied: the consumer groups of {from} cannot continue in {to}, which has other partitions or has had messages; \
             to copy only the messages, add --no-groups"
        );
    }
    let bar = output.progress_bar(source.messages(), "messages");
    let copied = tokio::select! {
        copied = copy(&client, (messages, &mut positions), (&details, retention_bytes), is_aligned, (&bar, output)) => copied,
        () = signals::interrupted() => Err(anyhow::anyhow!("interrupted")),
    };
    // Finishing moves the bar to its end.
    let count = bar.position();
    bar.finish_and_clear();
    copied.with_context(|| {
        let begun = message_count(count);
        format!("the copy in {to} is incomplete, with about {begun}; delete the topic before you copy again")
    })?;
    if is_new {
        compaction::start(&client, to, &source.settings, compaction::was_compacted(&source), output).await?;
    } else if is_aligned {
        compaction::report_partitioner(source.partitioner, &details, output);
    }
    if !reader.has_times {
        output.info("not kept, because the peers have an earlier version: the times and the settings of Kafka clients");
    }
    if has_groups {
        let target = GroupTarget { client: &client, topic: target, source: &positions, output };
        copy_groups(&target, &groups, &kafka_groups).await?;
    }
    output.info(format_args!("{} copied from {from} to {to}", message_count(count)));
    if output.is_json() { output.json(&json!({ "from": from, "to": to, "messages": count })) } else { Ok(()) }
}

async fn copy_groups(
    target: &GroupTarget<'_>,
    groups: &[GroupDescription],
    kafka_groups: &[KafkaGroupCommits],
) -> anyhow::Result<()> {
    let to = &target.topic.name;
    for group in groups {
        target.store(group).await?;
    }
    report_dead(groups, target.output);
    let existing = KafkaGroups::read(target.client, Some(to)).await?.take(to);
    let running = target.store_kafka(kafka_groups, &existing).await?;
    if !running.is_empty() {
        bail!(
            "all messages are copied, but not the positions of Kafka groups whose consumers are running: {}; to keep them, stop the \
             consumers, delete {to}, and copy again",
            some_names(&running)
        );
    }
    Ok(())
}

/// Returns the target and whether it is new. Creates it like the source if it does not exist.
async fn open_target(
    client: &Client,
    source: &TopicDetails,
    to: &Name,
    output: &Output,
) -> anyhow::Result<(TopicDetails, bool)> {
    let is_new = match client.describe_topic(to).await {
        Err(error) if error.code() == Some(Code::UnknownTopic) => {
            let mut settings =
                new_topic(source.topic.partitions.len(), source.topic.retention, &source.settings)?;
            settings.max_message_bytes = source.max_message_bytes;
            settings.partitioner = source.partitioner;
            settings.declared_replicas = source.declared_replicas;
            client.create_topic_with(to, &settings).await?;
            output.info(format_args!("{to} created"));
            true
        }
        known => known.map(|_| false)?,
    };
    // The response to the creation may come before the leaders are known.
    Ok((snapshot::details(client, to).await?, is_new))
}

async fn copy(
    client: &Client,
    (mut messages, positions): (TimeOrderedReader<'_>, &mut Positions),
    (TopicDetails { topic: target, partitioner, .. }, retention_bytes): (&TopicDetails, Option<u64>),
    is_aligned: bool,
    (bar, output): (&ProgressBar, &Output),
) -> anyhow::Result<()> {
    let partitions = u16::try_from(target.partitions.len())?;
    let mut writer = TopicWriter::new(client, &target.name, None).await?;
    writer.protect_from_retention(retention_bytes);
    while let Some(ExactMessage { partition, offset, record, .. }) = messages.next().await? {
        positions.count(partition, offset);
        let partition = match &record.key {
            _ if is_aligned => partition,
            Some(key) => partitioner.unwrap_or_default().partition(key, partitions),
            None => u16::try_from((u64::from(partition) + offset) % u64::from(partitions))?,
        };
        writer.add(partition, record).await?;
        bar.inc(1);
    }
    writer.finish(output).await
}
