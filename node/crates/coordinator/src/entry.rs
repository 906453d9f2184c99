//! What the log has of a group: its generation, members and committed offsets.
//!
//! An entry is a message. Its key is the [`GroupId`] as text, and its value is a [`GroupEntry`] in JSON. Version 2 has negative offsets,
//! any text as a name, and groups with members of both protocols. These need [`KAFKA_COORDINATOR`]. Older peers ignore its other new
//! fields.
//!
//! [`KAFKA_COORDINATOR`]: hcube_core::feature::KAFKA_COORDINATOR

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::TopicId;
use hcube_core::record::Record;
use hcube_core::tree::CollectTree as _;
use hcube_metadata::Meta;
use hcube_protocol::held::ChangedOffsets;
use serde::{Deserialize, Serialize};

use crate::classic::{ClassicMember, StoredGeneration};
use crate::consumer::StoredConsumer;
use crate::id::GroupId;

/// After this time without members and commits, the offsets of a group are deleted. The default of Kafka.
pub const UNUSED_MS: u64 = 7 * 86_400_000;

/// The newest version of entries.
const VERSION: u32 = 2;
/// Offsets in one entry. With their texts, they fit into a batch.
const ENTRY_COMMITS_MAX: usize = 100;
/// Memory of a group, a member, a partition of a member and an offset, without their texts.
const GROUP_BYTES: usize = 1_500;
const MEMBER_BYTES: usize = 1_500;
const PARTITION_BYTES: usize = 200;
const COMMIT_BYTES: usize = 160;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commit {
    /// Some clients commit a negative one to give up their position.
    pub offset: i64,
    /// A text of the consumer.
    #[serde(default)]
    pub metadata: String,
    /// The version of the topic. Together with it, the metadata says whether the topic was deleted.
    #[serde(default)]
    pub topic_version: u64,
    /// A random number of the process that has received the commit, and a number that rises there. A repeated request that arrives late
    /// therefore replaces no later commit.
    #[serde(default)]
    pub order: (u32, u64),
}

/// What the next coordinator needs to know of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "a group has one kind, and few members")]
pub(crate) enum StoredMember {
    Classic(ClassicMember),
    Consumer(StoredConsumer),
}

/// The memory of a member with this many bytes of texts. The log and the group each have a copy.
pub(crate) fn member_bytes(texts: usize) -> usize {
    MEMBER_BYTES + 2 * texts
}

impl StoredMember {
    /// The topics that it has subscribed to by name.
    pub fn topics(&self, meta: &Meta) -> Vec<String> {
        match self {
            Self::Classic(member) => member.subscription(meta).unwrap_or_default().0,
            Self::Consumer(member) => member.subscription.names.clone(),
        }
    }

    pub fn bytes(&self, id: &str) -> usize {
        let member = match self {
            Self::Classic(member) => return member_bytes(id.len() + member.bytes()),
            Self::Consumer(member) => member,
        };
        let StoredConsumer { info, subscription, partitions, classic, .. } = member;
        let texts = [&subscription.pattern, &info.instance, &info.rack].into_iter().flatten();
        let texts: usize = texts.chain(&subscription.names).map(|text| 24 + text.len()).sum();
        let partitions: usize = partitions.iter().map(|(_, partitions)| partitions.len()).sum();
        let classic = classic.as_ref().map_or(0, ClassicMember::bytes);
        member_bytes(id.len() + info.client.len() + texts + classic) + PARTITION_BYTES * partitions
    }
}

/// A change of a group. The fields are applied in this order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GroupEntry {
    /// Only set in the log, and missing in the first version.
    #[serde(default)]
    pub version: u32,
    /// Whether the group was deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// Topics whose offsets were deleted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted_topics: BTreeSet<TopicId>,
    /// Partitions whose offsets were deleted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted_commits: BTreeSet<(TopicId, u16)>,
    /// Members that have changed, by their ids. `None` for those that are gone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<String, Option<StoredMember>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<i32>,
    /// More about the generation, for the classic protocol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classic: Option<StoredGeneration>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commits: Vec<(TopicId, u16, Commit)>,
    /// Whether `commits` are those of a snapshot. They replace none: a transaction may have committed since the snapshot was made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_snapshot: bool,
    /// When the group was first seen without members after its last use, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unused_since_ms: Option<u64>,
}

/// The messages that commit offsets. A transaction appends them to the partition of the group.
pub fn commit_records(id: &GroupId, commits: Vec<(TopicId, u16, Commit)>, feature_level: u32) -> Vec<Record> {
    GroupEntry { commits, ..GroupEntry::default() }.into_requested_records(id, feature_level).collect()
}

/// The partitions in which one of [`commit_records`] commits an offset of this group.
pub fn committed_partitions(id: &GroupId, record: &Record) -> Vec<(TopicId, u16)> {
    let entry = GroupEntry::from_record(record).ok().filter(|(group, _)| group == id);
    entry
        .into_iter()
        .flat_map(|(_, entry)| entry.commits)
        .map(|(topic, partition, _)| (topic, partition))
        .collect()
}

impl GroupEntry {
    /// Messages with the same effect, of which each fits into a batch.
    pub fn into_records(self, id: &GroupId) -> impl Iterator<Item = Record> + use<> {
        self.encode(id, false)
    }

    /// The same for the change of a client. It replaces the offsets that transactions hold.
    pub fn into_requested_records(
        self,
        id: &GroupId,
        feature_level: u32,
    ) -> impl Iterator<Item = Record> + use<> {
        self.encode(id, feature_level >= feature::ORDERED_OFFSETS)
    }

    fn encode(self, id: &GroupId, replaces_held: bool) -> impl Iterator<Item = Record> + use<> {
        let key = bytes::Bytes::from(id.to_string());
        self.split().into_iter().map(move |part| {
            let mut record = Record { key: Some(key.clone()), ..Record::default() };
            if replaces_held {
                part.changed_offsets().write(&mut record);
            }
            let value =
                serde_json::to_vec(&Self { version: VERSION, ..part }).expect("entries can be encoded");
            Record { value: value.into(), ..record }
        })
    }

    fn changed_offsets(&self) -> ChangedOffsets {
        let committed = self.commits.iter().map(|(topic, partition, _)| (*topic, *partition));
        ChangedOffsets {
            is_all: self.deleted,
            topics: self.deleted_topics.clone(),
            partitions: committed.chain(self.deleted_commits.iter().copied()).collect(),
            order: self.commits.first().map(|(.., commit)| commit.order),
            ..ChangedOffsets::default()
        }
    }

    /// # Errors
    /// If a later version has written the message.
    pub fn from_record(record: &Record) -> Result<(GroupId, Self), String> {
        let key = std::str::from_utf8(record.key.as_deref().unwrap_or_default())
            .map_err(|error| error.to_string())?;
        let mut entry: Self = serde_json::from_slice(&record.value).map_err(|error| error.to_string())?;
        if entry.version > VERSION {
            return Err(format!("it has version {}", entry.version));
        }
        if let Some(changed) = ChangedOffsets::of(record) {
            entry.commits.retain(|(topic, partition, _)| changed.partitions.contains(&(*topic, *partition)));
        }
        Ok((GroupId::parse(key), entry))
    }

    fn split(self) -> Vec<Self> {
        let Self { deleted, deleted_topics, members, generation, classic, commits, unused_since_ms, .. } =
            self;
        let mut parts = vec![Self { deleted, deleted_topics, ..Self::default() }];
        for partitions in Vec::from_iter(self.deleted_commits).chunks(ENTRY_COMMITS_MAX) {
            parts.push(Self { deleted_commits: partitions.iter().copied().collect(), ..Self::default() });
        }
        parts.extend(members.into_iter().map(|member| Self { members: [member].into(), ..Self::default() }));
        parts.push(Self { generation, classic, ..Self::default() });
        let commits = commits.chunks(ENTRY_COMMITS_MAX);
        parts.extend(commits.map(|commits| Self {
            commits: commits.to_vec(),
            is_snapshot: self.is_snapshot,
            ..Self::default()
        }));
        parts.push(Self { unused_since_ms, ..Self::default() });
        parts.retain(|part| *part != Self::default());
        parts
    }
}

/// The state that the entries of a group lead to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct StoredGroup {
    pub generation: i32,
    pub classic: Option<StoredGeneration>,
    pub members: BTreeMap<String, StoredMember>,
    pub commits: BTreeMap<(TopicId, u16), Commit>,
    /// `None` while the group is in use, as far as the log says. The next generation or commit ends this time.
    unused_since_ms: Option<u64>,
    /// Memory of the members and offsets.
    bytes: usize,
}

impl StoredGroup {
    pub fn apply(&mut self, entry: GroupEntry) {
        if entry.deleted {
            *self = Self::default();
        }
        let of_topics =
            entry.deleted_topics.iter().flat_map(|topic| self.of_topic(*topic).map(|(key, _)| *key));
        for partition in of_topics.chain(entry.deleted_commits).collect::<Vec<_>>() {
            self.bytes -= self.commits.remove(&partition).map_or(0, |old| COMMIT_BYTES + old.metadata.len());
        }
        for (id, member) in entry.members {
            self.bytes -= self.members.remove(&id).map_or(0, |old| old.bytes(&id));
            if let Some(member) = member {
                self.bytes += member.bytes(&id);
                self.members.insert(id, member);
            }
        }
        if let Some(generation) = entry.generation {
            self.generation = generation;
            self.classic = entry.classic;
        }
        if entry.generation.is_some() || !entry.commits.is_empty() {
            self.unused_since_ms = None;
        }
        self.unused_since_ms = entry.unused_since_ms.or(self.unused_since_ms);
        for (topic, partition, commit) in entry.commits {
            let old = self.commits.get(&(topic, partition));
            let is_later = |old: &Commit| old.order.0 != commit.order.0 || old.order.1 <= commit.order.1;
            if old.is_none_or(|old| !entry.is_snapshot && is_later(old)) {
                self.bytes -= old.map_or(0, |old| COMMIT_BYTES + old.metadata.len());
                self.bytes += COMMIT_BYTES + commit.metadata.len();
                self.commits.insert((topic, partition), commit);
            }
        }
    }

    /// The memory of the group.
    pub fn bytes(&self, id: &GroupId) -> usize {
        if self.is_empty() { 0 } else { GROUP_BYTES + 3 * id.name.len() + self.bytes }
    }

    /// The memory that these commits would add: for new partitions, and for longer texts in the others.
    pub fn growth(&self, commits: &[(TopicId, u16, Commit)]) -> (usize, usize) {
        commits.iter().fold((0, 0), |(new, existing), (topic, partition, commit)| {
            match self.commits.get(&(*topic, *partition)) {
                Some(old) => (new, existing + commit.metadata.len().saturating_sub(old.metadata.len())),
                None => (new + COMMIT_BYTES + commit.metadata.len(), existing),
            }
        })
    }

    fn of_topic(&self, topic: TopicId) -> impl Iterator<Item = (&(TopicId, u16), &Commit)> {
        self.commits.range((topic, 0)..=(topic, u16::MAX))
    }

    /// The offsets in these topics, or in all.
    pub fn offsets(&self, topics: Option<&BTreeSet<TopicId>>) -> Vec<(TopicId, u16, Commit)> {
        let flatten =
            |(&(topic, partition), commit): (&(TopicId, u16), &Commit)| (topic, partition, commit.clone());
        match topics {
            Some(topics) => topics.iter().flat_map(|topic| self.of_topic(*topic)).map(flatten).collect(),
            None => self.commits.iter().map(flatten).collect(),
        }
    }

    /// An entry that leads to this state.
    pub fn snapshot(&self) -> GroupEntry {
        let has_offsets = !failpoints::is_enabled(Failpoint::NoOffsetsInSnapshots);
        GroupEntry {
            members: self
                .members
                .iter()
                .map(|(id, member)| (id.clone(), Some(member.clone())))
                .collect_tree(),
            generation: Some(self.generation),
            classic: self.classic.clone(),
            commits: if has_offsets { self.offsets(None) } else { Vec::new() },
            is_snapshot: true,
            unused_since_ms: self.unused_since_ms,
            ..GroupEntry::default()
        }
    }

    /// The entry that is due because the group is not used any more, is used again, or a topic was deleted. `is_deleted`
    /// decides about topics by their ID and version.
    pub fn cleaning(
        &self,
        has_members: bool,
        now_ms: u64,
        is_deleted: impl Fn(TopicId, u64) -> bool,
    ) -> Option<GroupEntry> {
        if self.commits.is_empty() {
            let is_abandoned = !has_members && !self.is_empty();
            return is_abandoned.then(|| GroupEntry { deleted: true, ..GroupEntry::default() });
        }
        let mut entry = GroupEntry::default();
        let deleted = self.commits.iter().filter(|((id, _), commit)| is_deleted(*id, commit.topic_version));
        entry.deleted_topics.extend(deleted.map(|((topic, _), _)| *topic));
        match (has_members, self.unused_since_ms) {
            (true, Some(_)) => {
                entry.generation = Some(self.generation);
                entry.classic.clone_from(&self.classic);
            }
            (true, None) => {}
            (false, Some(since_ms)) => entry.deleted = now_ms.saturating_sub(since_ms) >= UNUSED_MS,
            (false, None) => entry.unused_since_ms = Some(now_ms),
        }
        (entry != GroupEntry::default()).then_some(entry)
    }

    pub fn is_empty(&self) -> bool {
        self.generation == 0 && self.members.is_empty() && self.commits.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const TOPIC: TopicId = TopicId(1);

    fn commit(offset: u64) -> GroupEntry {
        let commit = Commit { offset: offset.cast_signed(), topic_version: 5, ..Commit::default() };
        GroupEntry { commits: vec![(TOPIC, 0, commit)], ..GroupEntry::default() }
    }

    /// Applies what is due, and returns whether the group has offsets.
    fn clean(group: &mut StoredGroup, has_members: bool, now_ms: u64) -> bool {
        group.cleaning(has_members, now_ms, |_, _| false).into_iter().for_each(|entry| group.apply(entry));
        !group.commits.is_empty()
    }

    #[test]
    fn offsets_expire_a_week_after_the_last_use() {
        let mut group = StoredGroup::default();
        group.apply(commit(7));
        assert!(clean(&mut group, true, 0), "it has members");
        assert!(clean(&mut group, true, 10 * UNUSED_MS), "for as long as it has members");
        assert!(clean(&mut group, false, 10 * UNUSED_MS));
        assert!(clean(&mut group, false, 11 * UNUSED_MS - 1));
        assert_eq!(group.cleaning(false, 11 * UNUSED_MS - 1, |_, _| false), None, "nothing is stored twice");
        assert!(!clean(&mut group, false, 11 * UNUSED_MS));
        assert_eq!(group, StoredGroup::default());
    }

    #[test]
    fn a_late_commit_replaces_no_later_one_of_its_process() {
        let mut group = StoredGroup::default();
        for (offset, order, expected) in [(7, (1, 5), 7), (6, (1, 4), 7), (-2, (1, 6), -2), (3, (2, 0), 3)] {
            let commits = vec![(TOPIC, 0, Commit { offset, order, ..Commit::default() })];
            group.apply(GroupEntry { commits, ..GroupEntry::default() });
            assert_eq!(group.commits[&(TOPIC, 0)].offset, expected);
        }
    }

    #[test]
    fn a_snapshot_replaces_no_commit_of_a_transaction_that_has_overtaken_it() {
        let id = GroupId::parse("copier");
        let apply = |group: &mut StoredGroup, records: &[Record]| {
            records.iter().for_each(|record| group.apply(GroupEntry::from_record(record).unwrap().1));
        };
        let mut group = StoredGroup::default();
        group.apply(commit(7));
        let snapshot: Vec<_> = group.snapshot().into_records(&id).collect();
        let transaction = commit_records(&id, commit(8).commits, feature::NEWEST);
        assert_eq!(committed_partitions(&id, &transaction[0]), [(TOPIC, 0)]);
        assert_eq!(committed_partitions(&GroupId::parse("other"), &transaction[0]), []);
        // The second one has read the log after its beginning was deleted.
        for mut group in [group, StoredGroup::default()] {
            apply(&mut group, &transaction);
            apply(&mut group, &snapshot);
            assert_eq!(group.commits[&(TOPIC, 0)].offset, 8);
        }
    }

    #[test]
    fn offsets_of_deleted_topics_are_deleted() {
        let mut group = StoredGroup::default();
        group.apply(commit(7));
        let is_deleted = |topic, version| (topic, version) == (TOPIC, 5);
        let entry = group.cleaning(true, 0, is_deleted).unwrap();
        assert_eq!(entry.deleted_topics, [TOPIC].into());
        group.apply(entry);
        assert!(group.commits.is_empty());
    }

    #[derive(Debug, Clone)]
    enum Event {
        Commit,
        Join,
        Leave,
        /// Another peer becomes the coordinator. It only knows the log, and the members join again after a while.
        NewCoordinator,
        Hours(u64),
    }

    fn event() -> impl Strategy<Value = Event> {
        prop_oneof![
            Just(Event::Commit),
            Just(Event::Join),
            Just(Event::Leave),
            Just(Event::NewCoordinator),
            (1..400u64).prop_map(Event::Hours),
        ]
    }

    proptest! {
        #[test]
        fn no_group_loses_a_commit_that_is_in_use_or_younger(events in prop::collection::vec(event(), 1..60)) {
            let (mut log, mut group) = (Vec::new(), StoredGroup::default());
            let (mut generation, mut has_members, mut now_ms, mut used_ms) = (0, false, 0, None);
            for event in events {
                let entry = match event {
                    Event::Commit => {
                        used_ms = Some(now_ms);
                        Some(commit(now_ms))
                    }
                    Event::Join => {
                        has_members = true;
                        generation += 1;
                        Some(GroupEntry { generation: Some(generation), ..GroupEntry::default() })
                    }
                    Event::Leave => {
                        has_members = false;
                        None
                    }
                    Event::NewCoordinator => {
                        // Also from its complete state, as after a snapshot.
                        let state = group.snapshot().split();
                        group = StoredGroup::default();
                        log.iter().cloned().for_each(|entry| group.apply(entry));
                        let mut restored = StoredGroup::default();
                        state.into_iter().for_each(|entry| restored.apply(entry));
                        prop_assert_eq!(&group, &restored);
                        group.cleaning(false, now_ms, |_, _| false)
                    }
                    Event::Hours(hours) => {
                        for _ in 0..hours {
                            now_ms += HOUR_MS;
                            let due = group.cleaning(has_members, now_ms, |_, _| false);
                            log.extend(due.clone());
                            due.into_iter().for_each(|entry| group.apply(entry));
                        }
                        None
                    }
                };
                log.extend(entry.clone());
                entry.into_iter().for_each(|entry| group.apply(entry));
                if has_members && used_ms.is_some() && !group.commits.is_empty() {
                    used_ms = Some(now_ms);
                }
                let is_young = used_ms.is_some_and(|used_ms| now_ms < used_ms + UNUSED_MS);
                let is_old = used_ms.is_none_or(|used_ms| now_ms > used_ms + UNUSED_MS + 2 * HOUR_MS);
                prop_assert!(!is_young || !group.commits.is_empty(), "lost at {now_ms}");
                prop_assert!(!is_old || group.commits.is_empty(), "kept at {now_ms}");
            }
        }
    }
}
