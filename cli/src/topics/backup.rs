//! `hcube backup`.

use std::collections::BTreeSet;
use std::path::Path;

use hcube_api::topics::{TopicDescription, TopicDetails};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, counted, message_count};
use hcube_cli_common::signals;
use hcube_client::{Client, Name};
use hcube_core::access::TopicPattern;
use indicatif::ProgressBar;
use jiff::Timestamp;
use serde_json::json;
use tokio::task::yield_now;

use super::owners::OwnNames;
use super::transfer::groups::{report_dead, some_names};
use super::transfer::snapshot::Overtaken;
use super::transfer::source::{SourceTopic, is_deleted};
use super::transfer::{ReadPartition, compaction};
use crate::messages::pull;
use crate::topics::backup::args::BackupArgs;

pub mod args;
mod files;
pub mod restore;

use files::{BackupWriter, FileWriter, Manifest, TopicBackup};

/// How often a topic is read again because messages or tombstones were deleted before they were read.
const ATTEMPTS: u32 = 3;

/// Runs the command.
pub async fn run(args: BackupArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    for _ in 1..ATTEMPTS {
        match attempt(args.clone(), connection, output).await {
            Err(error) if matches!(error.downcast_ref(), Some(Overtaken::Cut)) => {
                output.info("a compaction was faster; beginning again")
            }
            result => return result,
        }
    }
    attempt(args, connection, output).await
}

async fn attempt(args: BackupArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let BackupArgs { directory, topics, own_groups } = args;
    let time = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let names = pull::topics(&topics, &connection.client()?).await?;
    if names.is_empty() {
        return Err(ExitError::not_found("there is no such topic; see `hcube topic list`").into());
    }
    let client = connection.patient_client()?;
    let mut snapshots = SourceTopic::take_all(&client, &names, |name| is_named(name, &topics)).await?;
    let own = OwnNames::read(&client).await?;
    let lacking = snapshots.iter().filter(|snapshot| snapshot.lacks_groups(&own));
    let lacking: Vec<Name> = lacking.map(|snapshot| snapshot.details.topic.name.clone()).collect();
    anyhow::ensure!(
        lacking.is_empty() || own_groups,
        "nothing was saved: this token cannot see the consumer groups that other owners have in {}; use one that may subscribe \
         and observe, or add --own-groups",
        some_names(&Vec::from_iter(lacking.iter().map(Name::as_str)))
    );
    snapshots.sort_by_key(|snapshot| !snapshot.is_urgent());
    let is_exact = snapshots.iter().all(|snapshot| snapshot.is_exact);
    let mut backup = Backup { client, topics, is_exact, files: BackupWriter::create(&directory)?, output };
    let bar =
        output.progress_bar(snapshots.iter().map(|snapshot| snapshot.details.messages()).sum(), "messages");
    let written = tokio::select! {
        written = backup.write(snapshots, &bar) => written,
        () = signals::interrupted() => Err(anyhow::anyhow!("interrupted")),
    };
    bar.finish_and_clear();
    let manifest = written.map(|topics| Manifest::new(time, topics).with_owners(&own, lacking));
    let finished = manifest.and_then(|manifest| backup.files.finish(&manifest).map(|()| manifest));
    let manifest = match finished {
        Ok(manifest) => manifest,
        Err(error) => return Err(remove(&directory, error)),
    };
    if !backup.is_exact {
        output.info(
            "not kept, because the peers have an earlier version: the times and null headers of Kafka producers, the texts of commits, and the \
             settings of Kafka beside retention",
        );
    }
    report(&manifest, &directory, output)
}

/// Other topics may be deleted during the backup.
fn is_named(topic: &Name, topics: &[TopicPattern]) -> bool {
    topics.contains(&TopicPattern::Exact(topic.clone()))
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
    report_losses(manifest, output);
    if let Some(missing) = missing_groups(manifest) {
        output.info(format_args!("not kept: {missing}"));
    }
    let (topics, messages) = (manifest.topics.len(), manifest.messages);
    output.info(format_args!("{} saved in {}", content_text(manifest), directory.display()));
    if output.is_json() {
        output.json(&json!({ "directory": directory, "topics": topics, "messages": messages }))
    } else {
        Ok(())
    }
}

fn missing_groups(manifest: &Manifest) -> Option<String> {
    let topics: Vec<_> = manifest.lacks_groups.iter().map(Name::as_str).collect();
    (!topics.is_empty()).then(|| format!("the consumer groups of other owners in {}", some_names(&topics)))
}

/// Names what a restore cannot bring back.
fn report_losses(Manifest { topics, messages, .. }: &Manifest, output: &Output) {
    topics.iter().for_each(|topic| report_dead(&topic.groups, output));
    let names = |is_touched: fn(&TopicBackup) -> bool| {
        let touched: Vec<&str> =
            topics.iter().filter(|topic| is_touched(topic)).map(|topic| topic.name.as_str()).collect();
        (!touched.is_empty()).then(|| some_names(&touched))
    };
    if let Some(names) =
        names(|topic| topic.may_have_holes() || topic.partitions.iter().any(|read| read.first_offset > 0))
    {
        output.info(format_args!(
            "not kept: the offsets of {names}, which begin at 0 after a restore; consumer groups follow"
        ));
    }
    if let Some(names) = names(|topic| topic.read_replicas > 0) {
        output.info(format_args!("not kept: the read replicas of {names}"));
    }
    if *messages > 0 {
        output.info(
            "not kept: the time at which hcube received a message. Kafka clients get its original time, as CreateTime; retention \
             and other clients go by that of the restore",
        );
    }
    output.info("not kept: tokens, users, rights, registered publishers and the settings of the hypercube");
}

/// Counts the messages, topics and groups.
fn content_text(Manifest { topics, messages, .. }: &Manifest) -> String {
    let own: usize = topics.iter().map(|topic| topic.groups.len()).sum();
    let kafka: BTreeSet<&str> =
        topics.iter().flat_map(|topic| &topic.kafka_groups).map(|group| &*group.name).collect();
    let groups = match own + kafka.len() {
        0 => String::new(),
        groups => format!(" with {}", counted(groups as u64, "consumer group")),
    };
    format!("{} in {}{groups}", message_count(*messages), counted(topics.len() as u64, "topic"))
}

struct Backup<'o> {
    client: Client,
    topics: Vec<TopicPattern>,
    /// See [`SourceTopic::is_exact`].
    is_exact: bool,
    files: BackupWriter,
    output: &'o Output,
}

impl Backup<'_> {
    async fn write(
        &mut self,
        snapshots: Vec<SourceTopic>,
        bar: &ProgressBar,
    ) -> anyhow::Result<Vec<TopicBackup>> {
        let mut written = Vec::new();
        for (index, mut snapshot) in snapshots.into_iter().enumerate() {
            let name = snapshot.details.topic.name.clone();
            bar.set_message(name.to_string());
            let file_name = files::file_name(&name, index);
            let mut attempt = 1;
            let partitions = loop {
                let mut file = self.files.begin(&file_name)?;
                let begun = bar.position();
                match self.write_messages(&snapshot, &mut file, bar).await {
                    Ok(partitions) => {
                        self.files.add(file)?;
                        break Some(partitions);
                    }
                    Err(error) if is_deleted(&error) && !is_named(&name, &self.topics) => {
                        self.output.info(format_args!(
                            "{name} was deleted meanwhile, and is not part of the backup"
                        ));
                        self.files.discard(file)?;
                        break None;
                    }
                    Err(error)
                        if !matches!(error.downcast_ref(), None | Some(Overtaken::Cut))
                            && attempt < ATTEMPTS => {}
                    Err(error) => return Err(error.context(format!("cannot read {name}"))),
                }
                attempt += 1;
                bar.set_position(begun);
                snapshot.refresh(&self.client).await?;
            };
            let Some(partitions) = partitions else { continue };
            let was_compacted = compaction::was_compacted(&snapshot.details);
            let had_transactions = compaction::had_transactions(&snapshot.details);
            let SourceTopic {
                details:
                    TopicDetails { topic, max_message_bytes, settings, partitioner, declared_replicas, .. },
                groups,
                kafka_groups,
                ..
            } = snapshot;
            let TopicDescription { owner, retention, read_replicas, .. } = topic;
            written.push(TopicBackup {
                kafka_groups,
                name,
                file: file_name,
                owner,
                retention,
                max_message_bytes,
                settings,
                partitioner,
                declared_replicas,
                was_compacted,
                had_transactions,
                read_replicas,
                partitions,
                groups,
            });
        }
        Ok(written)
    }

    async fn write_messages(
        &mut self,
        topic: &SourceTopic,
        file: &mut FileWriter,
        bar: &ProgressBar,
    ) -> anyhow::Result<Vec<ReadPartition>> {
        let mut stored = topic.reader(&self.client);
        let mut lines = Vec::new();
        loop {
            let messages = stored.next_chunk().await?;
            if messages.is_empty() {
                self.is_exact &= stored.has_times;
                return Ok(stored.partitions());
            }
            lines.clear();
            messages.iter().try_for_each(|message| message.write_line(&mut lines))?;
            file.write(&lines)?;
            bar.inc(messages.len() as u64);
            // Let the command notice an interrupt, even if the next messages are there already.
            yield_now().await;
        }
    }
}
