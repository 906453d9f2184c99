//! Reads the consumer groups of both kinds, and lets them continue with the same message in another topic.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::Code;
use hcube_api::cursor::Cursor;
use hcube_api::groups::{GroupDescription, PutGroup, ResetGroup};
use hcube_api::kafka_groups::{KafkaCommit, KafkaGroupCommits};
use hcube_api::messages::Start;
use hcube_api::topics::TopicDescription;
use hcube_cli_common::output::{Output, message_count, one_line};
use hcube_client::{Client, Error, Name};

use crate::topics::owners::with_owner;

/// Groups of Kafka clients that are stored concurrently.
const CONCURRENCY: usize = 32;
/// Names in a message at most.
const NAMES_MAX: usize = 5;

/// The groups of Kafka clients in each topic.
pub struct KafkaGroups {
    topics: BTreeMap<Name, Vec<KafkaGroupCommits>>,
    /// False if the peers are too old to send the texts of commits and the settings of Kafka.
    pub is_complete: bool,
}

impl KafkaGroups {
    pub async fn read(client: &Client, topic: Option<&Name>) -> Result<Self, Error> {
        match client.kafka_commits(topic).await {
            Err(error) if error.code() == Some(Code::NotFound) => {}
            list => return Ok(Self { topics: list?.topics, is_complete: true }),
        }
        let mut topics: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for group in client.kafka_groups(topic).await? {
            let commits = group.partitions.iter().filter_map(|at| {
                Some(KafkaCommit {
                    partition: at.partition,
                    offset: at.position?.cast_signed(),
                    metadata: String::new(),
                })
            });
            let commits = KafkaGroupCommits { name: group.group_id().to_owned(), commits: commits.collect() };
            if !commits.commits.is_empty() {
                topics.entry(group.topic).or_default().push(commits);
            }
        }
        Ok(Self { topics, is_complete: false })
    }

    pub fn take(&mut self, topic: &Name) -> Vec<KafkaGroupCommits> {
        self.topics.remove(topic).unwrap_or_default()
    }
}

/// Renames the groups of a topic with this owner, and removes those without a new name. Returns the names of these.
/// `rename` gets the owner only for hcube's groups.
pub fn rename_groups(
    topic_owner: &str,
    groups: &mut Vec<GroupDescription>,
    kafka_groups: &mut Vec<KafkaGroupCommits>,
    rename: impl Fn(&str, &str) -> Option<String>,
) -> Vec<String> {
    let mut removed = Vec::new();
    groups.retain_mut(|group| {
        let name = rename(topic_owner, group.group.as_str()).and_then(|name| name.parse().ok());
        removed.extend(name.is_none().then(|| with_owner(group.group.as_str())));
        name.map(|name| group.group = name).is_some()
    });
    kafka_groups.retain_mut(|group| {
        let name = rename("", &group.name);
        removed.extend(name.is_none().then(|| with_owner(&group.name)));
        name.map(|name| group.name = name).is_some()
    });
    removed
}

/// Names the groups whose lists of dead messages are left behind.
pub fn report_dead(groups: &[GroupDescription], output: &Output) {
    for GroupDescription { topic, group, lag, .. } in groups.iter().filter(|group| group.lag.dead > 0) {
        output.info(format_args!(
            "not kept: the list of dead messages of {group} in {topic}, with {}; see `hcube group dead {topic} {group}`",
            message_count(lag.dead)
        ));
    }
}

/// The first names of a list.
pub fn some_names(names: &[impl AsRef<str>]) -> String {
    let shown: Vec<String> =
        names.iter().take(NAMES_MAX).map(|name| format!("{:.80}", one_line(name.as_ref()))).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// Finds the positions of groups in a topic that receives the messages of theirs, from offset 0 on. Compaction and transactions leave holes, so the
/// messages are counted.
#[derive(Debug, Default)]
pub struct Positions {
    /// For each partition and position, the number of messages between the position before it and this one.
    counts: BTreeMap<(u16, u64), u64>,
    /// Whether the groups stay in their topic.
    is_unchanged: bool,
}

impl Positions {
    pub fn new(groups: &[GroupDescription], kafka_groups: &[KafkaGroupCommits]) -> Self {
        let own = groups.iter().flat_map(|group| &group.partitions).map(|at| (at.partition, at.position));
        let kafka = kafka_groups
            .iter()
            .flat_map(|group| &group.commits)
            .filter_map(|at| Some((at.partition, at.offset.try_into().ok()?)));
        Self { counts: own.chain(kafka).map(|position| (position, 0)).collect(), is_unchanged: false }
    }

    pub fn unchanged() -> Self {
        Self { is_unchanged: true, ..Self::default() }
    }

    /// Call it for each message.
    pub fn count(&mut self, partition: u16, offset: u64) {
        self.counts
            .range_mut((partition, offset + 1)..=(partition, u64::MAX))
            .take(1)
            .for_each(|(_, count)| *count += 1);
    }

    fn translate(&self, partition: u16, position: u64) -> u64 {
        if self.is_unchanged {
            return position;
        }
        self.counts.range((partition, 0)..=(partition, position)).map(|(_, count)| count).sum()
    }
}

/// A topic that has received the messages of another one, from offset 0 on. Groups that exist there only move forward.
pub struct GroupTarget<'t> {
    pub client: &'t Client,
    pub topic: &'t TopicDescription,
    pub source: &'t Positions,
    pub output: &'t Output,
}

impl GroupTarget<'_> {
    /// Creates a group of hcube at its position.
    pub async fn store(&self, group: &GroupDescription) -> anyhow::Result<()> {
        let (topic, name, positions) = (&self.topic.name, &group.group, positions(self.source, group));
        let GroupDescription { order, lease_ms, attempts, ref backoff_ms, .. } = *group;
        let existing = match self.client.describe_group(topic, name).await {
            Err(error) if error.code() == Some(Code::UnknownGroup) => None,
            // A client without such a group gets the description of that of the topic's owner.
            _ => self.client.groups(topic).await?.into_iter().find(|existing| existing.group == *name),
        };
        let existing = if let Some(existing) = existing {
            existing
        } else {
            let mut from = Cursor::new(self.topic.id);
            positions.iter().for_each(|(partition, position)| from.set(*partition, *position));
            let backoff_ms = backoff_ms.clone();
            let settings =
                PutGroup { order, lease_ms, attempts, backoff_ms, from: Some(Start::Cursor(from)) };
            let created = self.client.put_group(topic, name, &settings).await?;
            if created.is_new {
                return Ok(());
            }
            // An interrupted attempt has created the group, and may not have moved it.
            created.group
        };
        if (existing.order, existing.lease_ms, existing.attempts, &existing.backoff_ms)
            != (order, lease_ms, attempts, backoff_ms)
        {
            self.output.info(format_args!("{name} of {topic} keeps its present settings"));
        }
        for partition in existing.partitions {
            let position = positions.get(&partition.partition).copied().unwrap_or(0);
            if partition.position < position {
                let reset = ResetGroup { to: Start::Offset(position), partition: Some(partition.partition) };
                self.client.reset_group(topic, name, &reset).await?;
            }
        }
        Ok(())
    }

    /// Commits for groups of Kafka clients. `existing` are those that the topic has. Returns the names of the groups that could not be
    /// changed, because their consumers are running.
    pub async fn store_kafka(
        &self,
        groups: &[KafkaGroupCommits],
        existing: &[KafkaGroupCommits],
    ) -> anyhow::Result<Vec<String>> {
        let topic = &self.topic.name;
        let existing: BTreeMap<_, _> =
            existing.iter().map(|group| (&group.name, &group.commits[..])).collect();
        let (mut missing, mut ahead) = (Vec::new(), Vec::new());
        for group in groups {
            let (commits, is_ahead) =
                missing_commits(self.source, group, existing.get(&group.name).copied().unwrap_or_default());
            ahead.extend(is_ahead.then_some(&group.name));
            missing.extend(
                (!commits.is_empty()).then(|| KafkaGroupCommits { name: group.name.clone(), commits }),
            );
        }
        if !ahead.is_empty() {
            self.output.info(format_args!(
                "groups of Kafka clients keep their later positions in {topic}: {}; to move one back, use `hcube group reset`",
                some_names(&ahead)
            ));
        }
        let stores = missing.into_iter().map(|group| async move {
            match self.client.store_kafka_commits(topic, &group).await {
                Err(error) if error.code() == Some(Code::NotEmpty) => Ok(Some(group.name)),
                Err(error) if error.code() == Some(Code::NotFound) => {
                    anyhow::bail!("all messages of {topic} are stored, but the peers are too old to store the groups of Kafka clients")
                }
                stored => Ok(stored.map(|()| None)?),
            }
        });
        let running: Vec<_> = stream::iter(stores).buffered(CONCURRENCY).try_collect().await?;
        Ok(running.into_iter().flatten().collect())
    }
}

/// The positions of a group in the new topic.
fn positions(source: &Positions, group: &GroupDescription) -> BTreeMap<u16, u64> {
    group.partitions.iter().map(|at| (at.partition, source.translate(at.partition, at.position))).collect()
}

/// The commits that move a group forward in the new topic, and whether it is ahead in any partition.
fn missing_commits(
    source: &Positions,
    group: &KafkaGroupCommits,
    existing: &[KafkaCommit],
) -> (Vec<KafkaCommit>, bool) {
    let existing: BTreeMap<u16, i64> =
        existing.iter().map(|commit| (commit.partition, commit.offset)).collect();
    let (mut missing, mut is_ahead) = (Vec::new(), false);
    for commit in &group.commits {
        let offset = u64::try_from(commit.offset)
            .map_or(commit.offset, |offset| source.translate(commit.partition, offset).cast_signed());
        match existing.get(&commit.partition) {
            Some(present) if *present >= offset => is_ahead |= *present > offset,
            _ => missing.push(KafkaCommit { offset, ..commit.clone() }),
        }
    }
    (missing, is_ahead)
}

#[cfg(test)]
mod tests {
    use hcube_api::groups::{GroupLag, GroupPartition};

    use super::*;

    /// Three partitions have the offsets 100 to 110, without 101.
    fn source(groups: &[GroupDescription], kafka_groups: &[KafkaGroupCommits]) -> Positions {
        let mut positions = Positions::new(groups, kafka_groups);
        for partition in 0..3 {
            (100..111).filter(|offset| *offset != 101).for_each(|offset| positions.count(partition, offset));
        }
        positions
    }

    #[test]
    fn groups_continue_with_the_same_message() {
        // Retention deleted the message at the second position. The third group has finished everything.
        let mut group = crate::topics::group::tests::group(GroupLag::default());
        group.partitions = (0..)
            .zip([104, 40, 111, 0])
            .map(|(partition, position)| GroupPartition {
                partition,
                position,
                high_watermark: 110,
                lag: GroupLag::default(),
            })
            .collect();
        assert_eq!(
            positions(&source(std::slice::from_ref(&group), &[]), &group).into_values().collect::<Vec<_>>(),
            [3, 0, 10, 0]
        );
    }

    #[test]
    fn groups_of_kafka_clients_only_move_forward() {
        let commit = |(partition, offset)| KafkaCommit { partition, offset, metadata: "text".into() };
        let group = KafkaGroupCommits {
            name: "g".into(),
            commits: (0..).zip([104, 40, 999, -2]).map(commit).collect(),
        };
        let all = (0..).zip([3, 0, 10, -2]).map(commit).collect();
        assert_eq!(missing_commits(&source(&[], std::slice::from_ref(&group)), &group, &[]), (all, false));
        let existing = [(0, 2), (1, 4), (2, 10), (3, -2)].map(commit);
        assert_eq!(
            missing_commits(&source(&[], std::slice::from_ref(&group)), &group, &existing),
            (vec![commit((0, 3))], true)
        );
    }
}
