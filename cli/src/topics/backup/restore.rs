//! `hcube restore`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::topics::{CompactionMode, TopicDetails};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table, grouped, message_count, one_line};
use hcube_cli_common::signals;
use hcube_client::{Client, Message};
use hcube_core::access::{TopicPattern, split_scope};
use hcube_input::ExactMessage;
use hcube_metadata::TypedSettings;
use indicatif::ProgressBar;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::task::{consume_budget, yield_now};

use super::files::{BackupReader, Manifest, TopicBackup};
use super::{content_text, missing_groups};
use crate::topics::backup::args::RestoreArgs;
use crate::topics::owners::{OwnNames, with_owner};
use crate::topics::transfer::groups::{GroupTarget, KafkaGroups, Positions, rename_groups, some_names};
use crate::topics::transfer::snapshot::{self, SnapshotReader};
use crate::topics::transfer::writer::TopicWriter;
use crate::topics::transfer::{compaction, new_topic};

/// Number of messages in each partition.
type Counts = BTreeMap<u16, u64>;

/// Runs the command.
pub async fn run(args: RestoreArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let mut backup = BackupReader::open(&args.directory)?;
    select(&mut backup.manifest, &args.topics)?;
    if let Some(name) = args.new_name {
        let [topic] = &mut backup.manifest.topics[..] else {
            bail!("--as renames one topic; select it with --topics")
        };
        topic.name = name;
    }
    let topics = &backup.manifest.topics;
    let bar = output.progress_bar(Some(backup.bytes()), "bytes checked");
    let mut damaged = backup.damaged(topics.iter().map(|topic| topic.file.as_str()), &bar);
    bar.finish_and_clear();
    if damaged.is_empty() {
        let bar = output.progress_bar(Some(backup.manifest.messages), "messages checked");
        damaged.extend(topics.iter().filter_map(|topic| backup.difference(topic, &bar)));
        bar.finish_and_clear();
    }
    if !damaged.is_empty() {
        let (shown, damaged) = (args.directory.display(), damaged.join("; "));
        bail!(
            "the backup in {shown} is damaged: {damaged}\nnothing was restored; to restore other topics, use --topics"
        );
    }
    if args.check {
        let time = &backup.manifest.time;
        output.info(missing_groups(&backup.manifest).map_or_else(
            || format!("complete backup of {time}"),
            |missing| format!("backup of {time}, without {missing}"),
        ));
        return output.document(&backup.manifest, list);
    }
    let client = connection.patient_client()?;
    let foreign = name_groups(&mut backup.manifest, &OwnNames::read(&client).await?);
    if !foreign.is_empty() {
        let foreign = some_names(&foreign);
        anyhow::ensure!(
            args.own_groups,
            "nothing was restored: this token cannot restore the consumer groups of other owners: {foreign}; use the \
             administration token, or add --own-groups"
        );
        output.info(format_args!("not restored: the consumer groups {foreign}"));
    }
    let restore = Restore { client, backup: &backup, output };
    let found = tokio::select! {
        found = restore.run() => found?,
        () = signals::interrupted() => bail!("interrupted; to continue, run the same command again"),
    };
    let messages = backup.manifest.messages;
    let content = content_text(&backup.manifest);
    output.info(match found {
        0 => format!("{content} restored"),
        _ if found == messages => format!("{content} are restored already"),
        _ => format!("{content} restored; an earlier restore had stored {} of the messages", grouped(found)),
    });
    if output.is_json() {
        output.json(&json!({ "topics": backup.manifest.topics.len(), "messages": messages }))
    } else {
        Ok(())
    }
}

/// Gives the groups the names that they have for this client. Removes and returns those that it cannot restore.
fn name_groups(manifest: &mut Manifest, names: &OwnNames) -> Vec<String> {
    let rename = |owner: &str, name: &str| match split_scope(name) {
        ("", _) if !manifest.has_owners => Some(name.to_owned()),
        _ => names.writable(owner, name),
    };
    let topics = manifest.topics.iter_mut();
    topics
        .flat_map(|topic| rename_groups(&topic.owner, &mut topic.groups, &mut topic.kafka_groups, rename))
        .collect()
}

/// Removes the other topics from the manifest.
fn select(manifest: &mut Manifest, patterns: &[TopicPattern]) -> anyhow::Result<()> {
    let has_match =
        |pattern: &&TopicPattern| manifest.topics.iter().any(|topic| pattern.matches(&topic.name));
    if let Some(pattern) = patterns.iter().find(|pattern| !has_match(pattern)) {
        let error = format!("the backup has no topic {pattern}; to list its topics, use --check");
        return Err(ExitError::not_found(error).into());
    }
    manifest.topics.retain(|topic| patterns.iter().any(|pattern| pattern.matches(&topic.name)));
    manifest.lacks_groups.retain(|name| patterns.iter().any(|pattern| pattern.matches(name)));
    manifest.messages = manifest.topics.iter().map(TopicBackup::messages).sum();
    Ok(())
}

fn list(manifest: &Manifest) -> Table {
    let mut table = Table::new(["topic", "partitions", "messages", "groups"]);
    for topic in &manifest.topics {
        let kafka =
            topic.kafka_groups.iter().map(|group| format!("{:.80}", one_line(&with_owner(&group.name))));
        let groups: Vec<String> =
            topic.groups.iter().map(|group| with_owner(group.group.as_str())).chain(kafka).collect();
        let partitions = topic.partitions.len().to_string();
        table.row([topic.name.to_string(), partitions, grouped(topic.messages()), groups.join(" ")]);
    }
    table
}

struct Restore<'b> {
    client: Client,
    backup: &'b BackupReader,
    output: &'b Output,
}

impl Restore<'_> {
    /// Returns the number of messages that had been restored before.
    async fn run(&self) -> anyhow::Result<u64> {
        let Manifest { topics, messages, .. } = &self.backup.manifest;
        // Nothing changes if any topic cannot be restored.
        let (mut restored, mut conflicts) = (Vec::new(), Vec::new());
        for topic in topics {
            let existing = match self.client.describe_topic(&topic.name).await {
                Err(error) if error.code() == Some(Code::UnknownTopic) => None,
                _ => Some(snapshot::details(&self.client, &topic.name).await?),
            };
            match self.restored(topic, existing.as_ref()).await? {
                Ok(counts) => restored.push(counts),
                Err(reason) => conflicts.push(format!("{} {reason}", topic.name)),
            }
        }
        if !conflicts.is_empty() {
            let conflicts = conflicts.join("; ");
            bail!(
                "nothing was restored: {conflicts}; delete these topics first, or select others with --topics"
            );
        }
        let found: u64 = restored.iter().flat_map(BTreeMap::values).sum();
        let bar = self.output.progress_bar(Some(messages - found), "messages");
        let mut existing = KafkaGroups::read(&self.client, None).await?;
        let mut running = Vec::new();
        for (topic, restored) in topics.iter().zip(restored) {
            bar.set_message(topic.name.to_string());
            let restored = self.restore(topic, restored, &mut existing, &bar).await;
            running.extend(restored.with_context(|| {
                format!("{} is incomplete; to continue, run the same command again", topic.name)
            })?);
        }
        bar.finish_and_clear();
        running.sort_unstable();
        running.dedup();
        if !running.is_empty() {
            bail!(
                "all messages are restored, but not the positions of Kafka groups whose consumers are running: {}; stop these \
                 consumers, and run the same command again",
                some_names(&running)
            );
        }
        Ok(found)
    }

    /// Returns how many messages of each partition an interrupted restore has stored, or why the topic cannot be restored.
    async fn restored(
        &self,
        topic: &TopicBackup,
        existing: Option<&TopicDetails>,
    ) -> anyhow::Result<Result<Counts, String>> {
        let Some(details) = existing else { return Ok(Ok(Counts::new())) };
        let existing = &details.topic;
        let (partitions, expected) = (existing.partitions.len(), topic.partitions.len());
        if partitions != expected {
            return Ok(Err(format!("exists with {partitions} partitions instead of {expected}")));
        }
        let stored =
            existing.partitions.iter().map(|stored| (stored.partition, stored.high_watermark.unwrap_or(0)));
        let stored: Counts = stored.filter(|(_, count)| *count > 0).collect();
        let is_beginning = existing.partitions.iter().zip(&topic.partitions).all(|(stored, partition)| {
            stored.start_offset == Some(0) && stored.high_watermark <= Some(partition.messages)
        });
        let other = || Ok(Err("has messages of its own".to_owned()));
        if !is_beginning {
            return other();
        }
        if compaction::used_transactions(details) {
            return Ok(Err("has had transactions of its own".to_owned()));
        }
        let is_complete = stored.values().sum::<u64>() == topic.messages();
        if is_complete && details.compaction.as_ref().is_some_and(|it| it.mode == CompactionMode::On) {
            // The last step of a restore has started the compaction, so the messages cannot be compared.
            return self.ends_alike(topic, details).await.map(|is_alike| {
                if is_alike { Ok(stored) } else { Err("has messages of its own".to_owned()) }
            });
        }
        let mut digests = Digests::default();
        let mut messages = SnapshotReader::new(&self.client, details);
        loop {
            let chunk = messages.next_chunk().await?;
            if chunk.is_empty() {
                break;
            }
            chunk.iter().try_for_each(|message| digests.add(message))?;
            yield_now().await;
        }
        let mut expected = Digests::default();
        let mut left = stored.clone();
        for message in self.backup.messages(topic)? {
            if left.is_empty() {
                break;
            }
            let message = message?;
            if take(&mut left, message.partition) {
                expected.add(&message)?;
            }
            // Yields now and then, so that the command notices an interrupt.
            consume_budget().await;
        }
        if digests.finish() == expected.finish() { Ok(Ok(stored)) } else { other() }
    }

    /// Whether each partition ends with the same message as in the backup. No compaction removes that one.
    async fn ends_alike(&self, topic: &TopicBackup, existing: &TopicDetails) -> anyhow::Result<bool> {
        let mut last = BTreeMap::new();
        for message in self.backup.messages(topic)? {
            let message = message?;
            last.insert(message.partition, message.record);
        }
        let mut stored = SnapshotReader::new(&self.client, existing);
        let mut found = BTreeMap::new();
        while let chunk @ [_, ..] = &stored.next_chunk().await?[..] {
            found.extend(chunk.iter().map(|message| (message.partition, message.record.clone())));
        }
        Ok(found == last)
    }

    /// Returns the groups of Kafka clients that are not restored, because their consumers are running.
    async fn restore(
        &self,
        topic: &TopicBackup,
        mut restored: Counts,
        existing: &mut KafkaGroups,
        bar: &ProgressBar,
    ) -> anyhow::Result<Vec<String>> {
        let is_ours = self.create(topic).await?;
        let mut positions = Positions::new(&topic.groups, &topic.kafka_groups);
        let mut writer = TopicWriter::new(&self.client, &topic.name, topic.max_message_bytes).await?;
        let present = self.client.describe_topic(&topic.name).await?.retention.bytes;
        writer.protect_from_retention(present.and(topic.retention.bytes).or(present));
        for message in self.backup.messages_by_time(topic).await? {
            let message = message?;
            positions.count(message.partition, message.offset);
            if take(&mut restored, message.partition) {
                writer.skip(message.partition, &message.record);
            } else {
                writer.add(message.partition, message.record).await?;
                bar.inc(1);
            }
            consume_budget().await;
        }
        writer.finish(self.output).await?;
        let details = snapshot::details(&self.client, &topic.name).await?;
        let stored = &details.topic;
        let ends: u64 = stored.partitions.iter().filter_map(|partition| partition.high_watermark).sum();
        if let Some(more @ 1..) = ends.checked_sub(topic.messages()) {
            self.output.info(format_args!(
                "{} has {} more than the backup, because others publish to it; its groups may receive some messages again",
                topic.name,
                message_count(more)
            ));
        }
        let target =
            GroupTarget { client: &self.client, topic: stored, source: &positions, output: self.output };
        for group in &topic.groups {
            target.store(group).await?;
        }
        if topic.read_replicas > 0 && stored.read_replicas != topic.read_replicas {
            let (name, count) = (&topic.name, topic.read_replicas);
            self.output.info(format_args!(
                "{name} had read replicas; to add them, use `hcube topic alter {name} --read-replicas {count}`"
            ));
        }
        let running = target.store_kafka(&topic.kafka_groups, &existing.take(&topic.name)).await?;
        compaction::report_partitioner(topic.partitioner, &details, self.output);
        if is_ours {
            compaction::start(&self.client, &topic.name, &topic.settings, topic.was_compacted, self.output)
                .await?;
        } else if TypedSettings::of(&topic.settings).compacts && !compaction::has_policy(&details) {
            self.output
                .info(format_args!("to compact {0}, use `hcube topic alter {0} --compact`", topic.name));
        }
        Ok(running)
    }

    /// Returns false if the topic exists with other settings.
    async fn create(&self, topic: &TopicBackup) -> anyhow::Result<bool> {
        let name = &topic.name;
        let mut settings = new_topic(topic.partitions.len(), topic.retention, &topic.settings)?;
        settings.partitioner = topic.partitioner;
        settings.declared_replicas = topic.declared_replicas;
        settings.owner.clone_from(&topic.owner);
        let mut created = self.client.create_topic_with(name, &settings).await;
        if created.as_ref().is_err_and(|error| error.code() == Some(Code::Forbidden))
            && !settings.owner.is_empty()
        {
            // Only administrators can choose the owner. Other clients own the topics that they create.
            settings.owner.clear();
            created = self.client.create_topic_with(name, &settings).await;
        }
        match created {
            Err(error) if error.code() == Some(Code::TopicExists) => {
                self.output.info(format_args!("{name} keeps its present settings"));
                Ok(false)
            }
            created => Ok(created.map(|_| true)?),
        }
    }
}

/// Counts a message of the partition down. Returns false if none is left.
fn take(left: &mut Counts, partition: u16) -> bool {
    let Some(count) = left.get_mut(&partition) else { return false };
    *count -= 1;
    if *count == 0 {
        left.remove(&partition);
    }
    true
}

/// Hashes of the messages of each partition, to compare them independently of their order in other partitions.
#[derive(Default)]
struct Digests(BTreeMap<u16, Sha256>);

impl Digests {
    fn add(&mut self, message: &ExactMessage) -> anyhow::Result<()> {
        let digest = self.0.entry(message.partition).or_default();
        digest.update(serde_json::to_vec(&Message { offset: 0, timestamp_ms: 0, ..message.to_message() })?);
        Ok(())
    }

    fn finish(self) -> BTreeMap<u16, Vec<u8>> {
        self.0.into_iter().map(|(partition, digest)| (partition, digest.finalize().to_vec())).collect()
    }
}
