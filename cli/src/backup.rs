//! `hcube backup`.

use std::path::Path;

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::groups::GroupDescription;
use hcube_api::topics::{MessageBytes, TopicDescription};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, grouped, message_count};
use hcube_cli_common::signals;
use hcube_client::{Client, Error, Name};
use hcube_core::access::TopicPattern;
use indicatif::ProgressBar;
use jiff::Timestamp;
use serde_json::json;
use tokio::task::yield_now;

use crate::args::BackupArgs;
use crate::pull;
use crate::topic::snapshot::{self, SnapshotReader};

mod files;
pub mod restore;

use files::{BackupWriter, FileWriter, Manifest, PartitionBackup, TopicBackup};

/// How often a topic is read again because retention deleted messages that had not been read yet.
const ATTEMPTS: u32 = 3;

/// What a topic had when the backup began.
struct Snapshot {
    topic: TopicDescription,
    max_message_bytes: Option<MessageBytes>,
    groups: Vec<GroupDescription>,
}

/// Runs the command.
pub async fn run(args: BackupArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let BackupArgs { directory, topics } = args;
    let time = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let names = pull::topics(&topics, &connection.client()?).await?;
    if names.is_empty() {
        return Err(ExitError::not_found("there is no such topic; see `hcube topic list`").into());
    }
    let client = connection.patient_client()?;
    let mut snapshots = Vec::new();
    for name in names {
        match take_snapshot(&client, &name).await {
            Err(error) if is_optional(&name, &topics, &error) => {}
            snapshot => snapshots.push(snapshot?),
        }
    }
    let mut backup = Backup { client, topics, files: BackupWriter::create(&directory)?, output };
    let bar =
        output.progress_bar(snapshots.iter().map(|snapshot| snapshot.topic.messages()).sum(), "messages");
    let written = tokio::select! {
        written = backup.write(snapshots, &bar) => written,
        () = signals::interrupted() => Err(anyhow::anyhow!("interrupted")),
    };
    bar.finish_and_clear();
    let manifest = written.map(|topics| Manifest::new(time, topics));
    let finished = manifest.and_then(|manifest| backup.files.finish(&manifest).map(|()| manifest));
    let manifest = match finished {
        Ok(manifest) => manifest,
        Err(error) => return Err(remove(&directory, error)),
    };
    report(&manifest, &directory, output)
}

/// Describes the groups before the topic, so that no position is after the end.
async fn take_snapshot(client: &Client, name: &Name) -> anyhow::Result<Snapshot> {
    let groups = client.groups(name).await?;
    let details = snapshot::details(client, name).await?;
    Ok(Snapshot { topic: details.topic, max_message_bytes: details.max_message_bytes, groups })
}

/// Whether a topic was deleted meanwhile that the user did not name.
fn is_optional(topic: &Name, topics: &[TopicPattern], error: &anyhow::Error) -> bool {
    let is_deleted = error.downcast_ref::<Error>().and_then(Error::code) == Some(Code::UnknownTopic);
    is_deleted && !topics.contains(&TopicPattern::Exact(topic.clone()))
}

fn remove(directory: &Path, error: anyhow::Error) -> anyhow::Error {
    let shown = directory.display();
    match files::remove_incomplete(directory) {
        Ok(()) => error.context("the backup failed, and its files were deleted"),
        Err(remaining) => {
            error.context(format!("the backup failed; delete {shown}, which is incomplete ({remaining})"))
        }
    }
}

fn report(manifest: &Manifest, directory: &Path, output: &Output) -> anyhow::Result<()> {
    for topic in &manifest.topics {
        for group in topic.groups.iter().filter(|group| group.lag.dead > 0) {
            let (topic, group, dead) = (&topic.name, &group.group, message_count(group.lag.dead));
            output.info(format_args!(
                "{group} of {topic} has {dead} in its list of dead ones, which a backup does not include; see `hcube group \
                 dead {topic} {group}`"
            ));
        }
    }
    let (topics, messages) = (manifest.topics.len(), manifest.messages);
    output.info(format_args!(
        "{} in {} saved in {}",
        message_count(messages),
        topic_count(topics),
        directory.display()
    ));
    if output.is_json() {
        output.json(&json!({ "directory": directory, "topics": topics, "messages": messages }))
    } else {
        Ok(())
    }
}

fn topic_count(count: usize) -> String {
    if count == 1 { "1 topic".into() } else { format!("{} topics", grouped(count as u64)) }
}

struct Backup<'o> {
    client: Client,
    topics: Vec<TopicPattern>,
    files: BackupWriter,
    output: &'o Output,
}

impl Backup<'_> {
    async fn write(
        &mut self,
        snapshots: Vec<Snapshot>,
        bar: &ProgressBar,
    ) -> anyhow::Result<Vec<TopicBackup>> {
        let mut written = Vec::new();
        for (index, mut snapshot) in snapshots.into_iter().enumerate() {
            let name = snapshot.topic.name.clone();
            bar.set_message(name.to_string());
            let file_name = files::file_name(&name, index);
            let mut attempt = 1;
            let partitions = loop {
                let mut file = self.files.begin(&file_name)?;
                let begun = bar.position();
                match self.write_messages(&snapshot.topic, &mut file, bar).await {
                    Ok(Some(partitions)) => {
                        self.files.add(file)?;
                        break Some(partitions);
                    }
                    Err(error) if is_optional(&name, &self.topics, &error) => {
                        self.output.info(format_args!(
                            "{name} was deleted meanwhile, and is not part of the backup"
                        ));
                        self.files.discard(file)?;
                        break None;
                    }
                    Ok(None) if attempt < ATTEMPTS => {}
                    Ok(None) => bail!("{name}: retention deletes messages faster than they are read"),
                    Err(error) => return Err(error.context(format!("cannot read {name}"))),
                }
                attempt += 1;
                bar.set_position(begun);
                snapshot = take_snapshot(&self.client, &name).await?;
            };
            let Some(partitions) = partitions else { continue };
            let Snapshot {
                topic: TopicDescription { name, owner, retention, read_replicas, .. },
                max_message_bytes,
                groups,
            } = snapshot;
            written.push(TopicBackup {
                name,
                file: file_name,
                owner,
                retention,
                max_message_bytes,
                read_replicas,
                partitions,
                groups,
            });
        }
        Ok(written)
    }

    /// Writes the messages of a topic. Returns `None` if retention deleted some that had not been read yet.
    async fn write_messages(
        &self,
        topic: &TopicDescription,
        file: &mut FileWriter,
        bar: &ProgressBar,
    ) -> anyhow::Result<Option<Vec<PartitionBackup>>> {
        let mut partitions: Vec<PartitionBackup> = topic
            .partitions
            .iter()
            .map(|partition| {
                let first_offset = partition.high_watermark.unwrap_or(0);
                PartitionBackup { partition: partition.partition, first_offset, messages: 0 }
            })
            .collect();
        let mut stored = SnapshotReader::new(&self.client, topic).await?;
        let mut lines = Vec::new();
        loop {
            let messages = match stored.next_chunk().await {
                Err(error) if error.code() == Some(Code::OffsetOutOfRange) => return Ok(None),
                messages => messages?,
            };
            if messages.is_empty() {
                break;
            }
            lines.clear();
            for message in &messages {
                let partition = partitions.get_mut(usize::from(message.partition));
                let partition =
                    partition.with_context(|| format!("unknown partition {}", message.partition))?;
                if partition.messages == 0 {
                    partition.first_offset = message.offset;
                }
                partition.messages += 1;
                serde_json::to_writer(&mut lines, message)?;
                lines.push(b'\n');
            }
            file.write(&lines)?;
            bar.inc(messages.len() as u64);
            // Let the command notice an interrupt, even if the next messages are there already.
            yield_now().await;
        }
        let is_complete = stored.is_complete();
        Ok(is_complete.then_some(partitions))
    }
}
