//! `hcube topic copy`.

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::topics::{NewTopic, Partitions, TopicDescription};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, message_count};
use hcube_cli_common::signals;
use hcube_client::{Client, Message};
use hcube_core::limits;
use hcube_core::topic::Name;
use indicatif::ProgressBar;
use serde_json::json;

use crate::topic::size_limit::SizeLimit;
use crate::topic::snapshot::{self, SnapshotReader};

/// Copies the messages that are stored when the command starts.
pub async fn run(
    from: &Name,
    to: &Name,
    append: bool,
    connection: &Connection,
    output: &Output,
) -> anyhow::Result<()> {
    anyhow::ensure!(from != to, "the two topics must be different");
    let client = connection.client()?;
    let source = snapshot::describe(&client, from).await?;
    // The target is only created if the source can be read.
    let patient = connection.patient_client()?;
    let mut reader = SnapshotReader::new(&patient, &source).await?;
    let first = reader.next_chunk().await?;
    let target = open_target(&client, &source, to, output).await?;
    let stored = target.messages();
    if stored != Some(0) && !append {
        let stored = stored.map_or_else(|| "messages".to_owned(), message_count);
        bail!(
            "{to} has {stored} already, and a second copy would store its messages twice; to do that, use --append, or \
             delete the topic first with `hcube topic delete {to}`"
        );
    }
    let is_aligned = source.partitions.len() == target.partitions.len();
    let bar = output.progress_bar(source.messages(), "messages");
    let copied = tokio::select! {
        copied = copy(&patient, reader, first, to, is_aligned, &bar) => copied,
        () = signals::interrupted() => Err(anyhow::anyhow!("interrupted")),
    };
    // Finishing moves the bar to its end.
    let count = bar.position();
    bar.finish_and_clear();
    copied.with_context(|| {
        let begun = message_count(count);
        format!("the copy in {to} is incomplete, with about {begun}; delete the topic before you copy again")
    })?;
    output.info(format_args!("{} copied from {from} to {to}", message_count(count)));
    if output.is_json() { output.json(&json!({ "from": from, "to": to, "messages": count })) } else { Ok(()) }
}

/// Returns the target, and creates it like the source if it does not exist.
async fn open_target(
    client: &Client,
    source: &TopicDescription,
    to: &Name,
    output: &Output,
) -> anyhow::Result<TopicDescription> {
    match client.describe_topic(to).await {
        Err(error) if error.code() == Some(Code::UnknownTopic) => {}
        known => return Ok(known?),
    }
    let partitions = Partitions::try_from(u16::try_from(source.partitions.len())?)?;
    let mut settings = NewTopic::default();
    settings.partitions = partitions;
    settings.retention = source.retention;
    settings.max_message_bytes = client.topic_details(&source.name).await?.max_message_bytes;
    client.create_topic_with(to, &settings).await?;
    output.info(format_args!("{to} created"));
    // The response to the creation may come before the leaders are known.
    Ok(client.describe_topic(to).await?)
}

/// Copies `messages`, and then the rest of the reader.
async fn copy(
    client: &Client,
    mut reader: SnapshotReader,
    mut messages: Vec<Message>,
    to: &Name,
    is_aligned: bool,
    bar: &ProgressBar,
) -> anyhow::Result<()> {
    let producer = client.producer(to).message_bytes_max(limits::MESSAGE_BYTES_MAX).build().await?;
    let mut limit = SizeLimit::new(client, to, None).await?;
    while !messages.is_empty() {
        for message in messages {
            limit.make_room(&message.record).await?;
            // The buffer limits how far the reader can be ahead. `close` reports messages that fail.
            let _delivery = if is_aligned {
                producer.enqueue_to(message.partition, message.record).await?
            } else {
                producer.enqueue(message.record).await?
            };
            bar.inc(1);
        }
        messages = reader.next_chunk().await?;
    }
    producer.close().await?;
    limit.finish().await
}
