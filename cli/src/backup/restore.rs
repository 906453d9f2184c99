//! `hcube restore`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::cursor::Cursor;
use hcube_api::groups::{GroupDescription, PutGroup, ResetGroup};
use hcube_api::messages::Start;
use hcube_api::topics::{CreateTopic, Partitions, TopicDescription};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table, grouped, message_count};
use hcube_cli_common::signals;
use hcube_client::{Client, Message};
use hcube_core::access::TopicPattern;
use hcube_core::limits;
use indicatif::ProgressBar;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::task::{consume_budget, yield_now};

use super::files::{BackupReader, Manifest, PartitionBackup, TopicBackup};
use super::topic_count;
use crate::args::RestoreArgs;
use crate::topic::size_limit::SizeLimit;
use crate::topic::snapshot::{self, SnapshotReader};

/// Number of messages in each partition.
type Counts = BTreeMap<u16, u64>;

/// Runs the command.
pub async fn run(args: RestoreArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let mut backup = BackupReader::open(&args.directory)?;
    select(&mut backup.manifest, &args.topics)?;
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
        output.info(format_args!("complete backup of {}", backup.manifest.time));
        return output.document(&backup.manifest, list);
    }
    let client = connection.patient_client()?;
    let restore = Restore { client, backup: &backup, output };
    let found = tokio::select! {
        found = restore.run() => found?,
        () = signals::interrupted() => bail!("interrupted; to continue, run the same command again"),
    };
    let messages = backup.manifest.messages;
    let before = if found > 0 { format!(", {} of them before", grouped(found)) } else { String::new() };
    output.info(format_args!(
        "{} in {} restored{before}",
        message_count(messages),
        topic_count(topics.len())
    ));
    if output.is_json() {
        output.json(&json!({ "topics": topics.len(), "messages": messages }))
    } else {
        Ok(())
    }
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
    manifest.messages = manifest.topics.iter().map(TopicBackup::messages).sum();
    Ok(())
}

fn list(manifest: &Manifest) -> Table {
    let mut table = Table::new(["topic", "partitions", "messages", "groups"]);
    for topic in &manifest.topics {
        let groups: Vec<&str> = topic.groups.iter().map(|group| group.group.as_str()).collect();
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
                _ => Some(snapshot::describe(&self.client, &topic.name).await?),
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
        for (topic, restored) in topics.iter().zip(restored) {
            bar.set_message(topic.name.to_string());
            let restored = self.restore(topic, restored, &bar).await;
            restored.with_context(|| {
                format!("{} is incomplete; to continue, run the same command again", topic.name)
            })?;
        }
        bar.finish_and_clear();
        Ok(found)
    }

    /// Returns how many messages of each partition an interrupted restore has stored, or why the topic cannot be restored.
    async fn restored(
        &self,
        topic: &TopicBackup,
        existing: Option<&TopicDescription>,
    ) -> anyhow::Result<Result<Counts, String>> {
        let Some(existing) = existing else { return Ok(Ok(Counts::new())) };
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
        let mut digests = Digests::default();
        let mut messages = SnapshotReader::new(&self.client, existing).await?;
        loop {
            let chunk = messages.next_chunk().await?;
            if chunk.is_empty() {
                break;
            }
            chunk.into_iter().try_for_each(|message| digests.add(message))?;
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
                expected.add(message)?;
            }
            // Yields now and then, so that the command notices an interrupt.
            consume_budget().await;
        }
        if digests.finish() == expected.finish() { Ok(Ok(stored)) } else { other() }
    }

    async fn restore(
        &self,
        topic: &TopicBackup,
        mut restored: Counts,
        bar: &ProgressBar,
    ) -> anyhow::Result<()> {
        self.create(topic).await?;
        let mut limit = SizeLimit::new(&self.client, &topic.name, topic.max_message_bytes).await?;
        let producer =
            self.client.producer(&topic.name).message_bytes_max(limits::MESSAGE_BYTES_MAX).build().await?;
        for message in self.backup.messages(topic)? {
            let message = message?;
            if take(&mut restored, message.partition) {
                continue;
            }
            limit.make_room(&message.record).await?;
            // The buffer limits how far the reader can be ahead. `close` reports messages that fail.
            let _delivery = producer.enqueue_to(message.partition, message.record).await?;
            bar.inc(1);
        }
        producer.close().await?;
        limit.finish().await?;
        let stored = snapshot::describe(&self.client, &topic.name).await?;
        let ends: u64 = stored.partitions.iter().filter_map(|partition| partition.high_watermark).sum();
        if let Some(more @ 1..) = ends.checked_sub(topic.messages()) {
            self.output.info(format_args!(
                "{} has {} more than the backup, because others publish to it; its groups may receive some messages again",
                topic.name,
                message_count(more)
            ));
        }
        for group in &topic.groups {
            self.restore_group(topic, group, &stored).await?;
        }
        if topic.read_replicas > 0 && stored.read_replicas != topic.read_replicas {
            let (name, count) = (&topic.name, topic.read_replicas);
            self.output.info(format_args!(
                "{name} had read replicas; to add them, use `hcube topic alter {name} --read-replicas {count}`"
            ));
        }
        Ok(())
    }

    async fn create(&self, topic: &TopicBackup) -> anyhow::Result<()> {
        let (name, retention) = (&topic.name, topic.retention);
        let partitions = Partitions::try_from(u16::try_from(topic.partitions.len())?)?;
        let mut settings = CreateTopic { partitions, retention, owner: topic.owner.clone() };
        let mut created = self.client.create_topic(name, &settings).await;
        if created.as_ref().is_err_and(|error| error.code() == Some(Code::Forbidden))
            && !settings.owner.is_empty()
        {
            // Only administrators can choose the owner. Other clients own the topics that they create.
            settings.owner.clear();
            created = self.client.create_topic(name, &settings).await;
        }
        match created {
            Err(error) if error.code() == Some(Code::TopicExists) => {
                self.output.info(format_args!("{name} keeps its present settings"));
            }
            created => drop(created?),
        }
        Ok(())
    }

    /// Creates a group at its position. A group that exists, for example because its consumers are running, only moves
    /// forward.
    async fn restore_group(
        &self,
        topic: &TopicBackup,
        group: &GroupDescription,
        stored: &TopicDescription,
    ) -> anyhow::Result<()> {
        let (name, positions) = (&group.group, positions(&topic.partitions, group));
        let GroupDescription { order, lease_ms, attempts, ref backoff_ms, .. } = *group;
        let existing = match self.client.describe_group(&topic.name, name).await {
            Err(error) if error.code() == Some(Code::UnknownGroup) => {
                let mut from = Cursor::new(stored.id);
                positions.iter().for_each(|(partition, position)| from.set(*partition, *position));
                let backoff_ms = backoff_ms.clone();
                let settings =
                    PutGroup { order, lease_ms, attempts, backoff_ms, from: Some(Start::Cursor(from)) };
                self.client.put_group(&topic.name, name, &settings).await?;
                return Ok(());
            }
            existing => existing?,
        };
        if (existing.order, existing.lease_ms, existing.attempts, &existing.backoff_ms)
            != (order, lease_ms, attempts, backoff_ms)
        {
            self.output.info(format_args!("{name} of {} keeps its present settings", topic.name));
        }
        for partition in existing.partitions {
            let position = positions.get(&partition.partition).copied().unwrap_or(0);
            if partition.position < position {
                let reset = ResetGroup { to: Start::Offset(position), partition: Some(partition.partition) };
                self.client.reset_group(&topic.name, name, &reset).await?;
            }
        }
        Ok(())
    }
}

/// Returns the positions of a group in the restored topic, whose offsets begin at 0.
fn positions(partitions: &[PartitionBackup], group: &GroupDescription) -> Counts {
    let position = |partition: &PartitionBackup| {
        let before = group.partitions.iter().find(|at| at.partition == partition.partition);
        let offset = before.map_or(0, |at| at.position);
        (partition.partition, offset.saturating_sub(partition.first_offset).min(partition.messages))
    };
    partitions.iter().map(position).collect()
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
    fn add(&mut self, message: Message) -> anyhow::Result<()> {
        let digest = self.0.entry(message.partition).or_default();
        digest.update(serde_json::to_vec(&Message { offset: 0, timestamp_ms: 0, ..message })?);
        Ok(())
    }

    fn finish(self) -> BTreeMap<u16, Vec<u8>> {
        self.0.into_iter().map(|(partition, digest)| (partition, digest.finalize().to_vec())).collect()
    }
}

#[cfg(test)]
mod tests {
    use hcube_api::groups::{GroupLag, GroupPartition};

    use super::*;

    #[test]
    fn groups_continue_with_the_same_message() {
        let partitions = [(100, 10), (100, 10), (100, 10), (0, 0)];
        let partitions: Vec<PartitionBackup> = (0..)
            .zip(partitions)
            .map(|(partition, (first_offset, messages))| PartitionBackup {
                partition,
                first_offset,
                messages,
            })
            .collect();
        // Retention deleted the message at the second position. The third group has finished everything.
        let mut group = crate::group::tests::group(GroupLag::default());
        group.partitions = (0..)
            .zip([103, 40, 110, 0])
            .map(|(partition, position)| GroupPartition {
                partition,
                position,
                high_watermark: 110,
                lag: GroupLag::default(),
            })
            .collect();
        assert_eq!(positions(&partitions, &group).into_values().collect::<Vec<_>>(), [3, 0, 10, 0]);
    }
}
