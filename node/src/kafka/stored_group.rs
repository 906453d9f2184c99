//! What the log of the coordinators has of a consumer group: its generation, members and committed offsets. Pure.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::TopicId;
use serde::{Deserialize, Serialize};

use super::consumers::StoredConsumer;
use super::membership::{StoredClassicMember, StoredGeneration};

/// After this time without members and commits, the offsets of a group are deleted. The default of Kafka.
pub(super) const UNUSED_MS: u64 = 7 * 86_400_000;

/// Offsets in one entry. With their texts, they fit into a message.
const ENTRY_COMMITS_MAX: usize = 100;

/// Committed offsets by topic and partition.
pub(super) type CommittedOffsets = BTreeMap<(TopicId, u16), Commit>;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Commit {
    pub offset: u64,
    /// A text of the consumer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
    /// The version of the topic. Together with it, the metadata says whether the topic was deleted.
    #[serde(default)]
    pub topic_version: u64,
}

/// What the next coordinator needs to know of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StoredMember {
    Classic(StoredClassicMember),
    Consumer(StoredConsumer),
}

/// A change of a group, as JSON in the value of a message. Its key is the name of the group. The fields are applied in this order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct GroupEntry {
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
    /// When the group was first seen without members after its last use, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unused_since_ms: Option<u64>,
}

impl GroupEntry {
    /// Entries with the same effect, of which each fits into a message.
    pub fn split(&self) -> Vec<Self> {
        let Self {
            deleted,
            deleted_topics,
            deleted_commits,
            members,
            generation,
            classic,
            commits,
            unused_since_ms,
        } = self.clone();
        let mut parts = vec![Self { deleted, deleted_topics, deleted_commits, ..Self::default() }];
        parts.extend(members.into_iter().map(|member| Self { members: [member].into(), ..Self::default() }));
        parts.push(Self { generation, classic, ..Self::default() });
        let commits = commits.chunks(ENTRY_COMMITS_MAX);
        parts.extend(commits.map(|commits| Self { commits: commits.to_vec(), ..Self::default() }));
        parts.push(Self { unused_since_ms, ..Self::default() });
        parts.retain(|part| *part != Self::default());
        parts
    }
}

/// The state that the entries of a group lead to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct StoredGroup {
    pub generation: i32,
    pub classic: Option<StoredGeneration>,
    pub members: BTreeMap<String, StoredMember>,
    pub commits: CommittedOffsets,
    /// `None` while the group is in use, as far as the log says. The next generation or commit ends this time.
    unused_since_ms: Option<u64>,
}

impl StoredGroup {
    pub fn apply(&mut self, entry: GroupEntry) {
        if entry.deleted {
            *self = Self::default();
        }
        if !entry.deleted_topics.is_empty() || !entry.deleted_commits.is_empty() {
            self.commits.retain(|partition, _| {
                !entry.deleted_topics.contains(&partition.0) && !entry.deleted_commits.contains(partition)
            });
        }
        for (id, member) in entry.members {
            match member {
                Some(member) => self.members.insert(id, member),
                None => self.members.remove(&id),
            };
        }
        if let Some(generation) = entry.generation {
            self.generation = generation;
            self.classic = entry.classic;
        }
        if entry.generation.is_some() || !entry.commits.is_empty() {
            self.unused_since_ms = None;
        }
        self.unused_since_ms = entry.unused_since_ms.or(self.unused_since_ms);
        let commits = entry.commits.into_iter();
        self.commits.extend(commits.map(|(topic, partition, commit)| ((topic, partition), commit)));
    }

    /// An entry that leads to this state.
    pub fn entry(&self) -> GroupEntry {
        let commits = self.commits.iter();
        let commits = commits.map(|((topic, partition), commit)| (*topic, *partition, commit.clone()));
        GroupEntry {
            members: self.members.iter().map(|(id, member)| (id.clone(), Some(member.clone()))).collect(),
            generation: Some(self.generation),
            classic: self.classic.clone(),
            commits: commits.collect(),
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

    /// The topics with committed offsets.
    pub fn topics(&self) -> BTreeSet<TopicId> {
        self.commits.keys().map(|(topic, _)| *topic).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const TOPIC: TopicId = TopicId(1);

    fn commit(offset: u64) -> GroupEntry {
        let commit = Commit { offset, metadata: String::new(), topic_version: 5 };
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
                        // Also from its complete state, as after a compaction.
                        let state = group.entry().split();
                        group = StoredGroup::default();
                        log.iter().cloned().for_each(|entry| group.apply(entry));
                        let mut compacted = StoredGroup::default();
                        state.into_iter().for_each(|entry| compacted.apply(entry));
                        prop_assert_eq!(&group, &compacted);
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
