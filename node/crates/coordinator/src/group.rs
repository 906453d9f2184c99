//! One group: serves its requests with the protocol that it has, and finds the changes that its log lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::TopicId;
use hcube_core::tree::CollectTree as _;
use hcube_metadata::Meta;

use crate::assignor::PartitionSet;
use crate::classic::{
    CONSUMERS, ClassicGroup, ClassicMember, ClassicPhase, MEMBER_BYTES_MAX, MEMBERS_MAX, SESSION_MAX,
    SESSION_MIN, StoredGeneration,
};
use crate::consumer::{ConsumerMember, Heartbeat, JOINING, ModernGroup};
use crate::embedded::read_assignment;
use crate::entry::{Commit, GroupEntry, StoredGroup, StoredMember, member_bytes};
use crate::error::GroupError;
use crate::id::GroupId;
use crate::migration::{adopt, downgrade, info_of, upgrade};
use crate::request::{GroupRequest, GroupResponse, GroupResult, GroupView, MemberRef, MemberView};
use crate::topics::{GroupCaller, TopicSubscription, named};

/// A member may change its subscription and get an assignment of this many bytes, however full the memory is.
const SMALL_BYTES: usize = 4 << 10;

/// The bytes by which a group may still grow.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Headroom {
    /// For new members and offsets.
    pub for_new: usize,
    pub for_existing: usize,
}

/// What a group needs to serve a request.
pub(crate) struct GroupContext<'c> {
    pub now: Duration,
    pub meta: &'c Meta,
    pub client: &'c GroupCaller,
    pub member: &'c MemberRef,
    pub headroom: Headroom,
}

/// A group without members is a classic one.
#[derive(Debug)]
enum Members {
    Classic(ClassicGroup),
    Consumer(ModernGroup),
}

#[derive(Debug)]
pub(crate) struct CoordinatedGroup {
    members: Members,
    /// The result of the committed entries.
    pub stored: StoredGroup,
}

impl Default for CoordinatedGroup {
    fn default() -> Self {
        Self { members: Members::Classic(ClassicGroup::default()), stored: StoredGroup::default() }
    }
}

impl CoordinatedGroup {
    /// Continues with the members that the log has.
    pub fn restore(&mut self, now: Duration, meta: &Meta) {
        let mut classic = BTreeMap::new();
        let mut consumers = BTreeMap::new();
        for (id, member) in self.stored.members.clone() {
            match member {
                _ if failpoints::is_enabled(Failpoint::MembersNotRestored) => {}
                StoredMember::Classic(member) => classic.extend([(id, member)]),
                StoredMember::Consumer(member) => {
                    consumers.extend([(id, ConsumerMember::restore(now, member))])
                }
            }
        }
        let generation = self.stored.generation;
        self.members = if consumers.is_empty() {
            let stored = self.stored.classic.clone().unwrap_or_default();
            Members::Classic(ClassicGroup::restore(now, generation, stored, classic))
        } else {
            // The log has both kinds if a change of the protocol was stored in part.
            consumers.extend(classic.into_iter().map(|(id, member)| (id, adopt(now, meta, &member))));
            Members::Consumer(ModernGroup::restore(generation, consumers))
        };
    }

    /// Whether the group has anything to keep. Clients may request groups that do not exist.
    pub fn exists(&self) -> bool {
        self.members_count() > 0 || !self.stored.is_empty()
    }

    pub fn members_count(&self) -> usize {
        match &self.members {
            Members::Classic(group) => group.members.len(),
            Members::Consumer(group) => group.members.len(),
        }
    }

    /// Removes silent members, and continues rebalances. Returns whether anything has changed.
    pub fn tick(&mut self, now: Duration, meta: &Meta) -> bool {
        let group = match &mut self.members {
            Members::Classic(group) => return group.tick(now),
            Members::Consumer(group) => group,
        };
        let has_changed = group.tick(now);
        let Some(classic) = downgrade(now, meta, group) else { return has_changed };
        self.members = Members::Classic(classic);
        true
    }

    /// Serves a request. Changes of the offsets go into `entry`, and those of the members into [`Self::unsaved`].
    pub fn serve(
        &mut self,
        context: &GroupContext<'_>,
        request: GroupRequest,
        entry: &mut GroupEntry,
    ) -> GroupResult {
        let &GroupContext { now, meta, client, member, .. } = context;
        match request {
            GroupRequest::Join { is_new, protocol_type, member } => {
                self.join(context, is_new, &protocol_type, member)
            }
            GroupRequest::AwaitJoin => self.await_join(context),
            GroupRequest::Sync(assignments) => self.sync(context, assignments),
            GroupRequest::ClassicHeartbeat => {
                self.check_member(context, [])?;
                match &mut self.members {
                    Members::Classic(group) => drop(group.sync(&member.id, None)?),
                    Members::Consumer(group) => {
                        group.classic_heartbeat(now, &member.id, &|topics| client.search(meta, topics))?;
                    }
                }
                Ok(GroupResponse::Done)
            }
            GroupRequest::Leave(members) => {
                Ok(GroupResponse::Left(members.iter().map(|member| self.leave(context, member)).collect()))
            }
            GroupRequest::ConsumerHeartbeat(heartbeat) => self.heartbeat(context, heartbeat),
            GroupRequest::Commit(commits) => {
                self.check_commit(context, &commits)?;
                entry.commits = commits;
                Ok(GroupResponse::Done)
            }
            GroupRequest::CheckCommit(commits) => {
                // Before KIP-447, producers do not name the consumer.
                if member.generation.is_some() || !member.id.is_empty() {
                    self.check_committer(context, &commits)?;
                }
                self.check_growth(context, &commits).map(|()| GroupResponse::Done)
            }
            GroupRequest::DeleteOffsets(_) | GroupRequest::DeleteTopic(_) | GroupRequest::Delete
                if !self.exists() =>
            {
                Err(GroupError::UnknownGroup)
            }
            GroupRequest::DeleteOffsets(mut partitions) => {
                let subscribed = self.subscribed(context, &partitions);
                // Also those without an offset, because a transaction may hold one.
                partitions.retain(|one| !subscribed.contains(&one.0));
                entry.deleted_commits = partitions;
                Ok(GroupResponse::Subscribed(subscribed))
            }
            GroupRequest::DeleteTopic(_) | GroupRequest::Delete if self.members_count() > 0 => {
                Err(GroupError::NotEmpty)
            }
            GroupRequest::DeleteTopic(topic) => {
                entry.deleted_topics.insert(topic);
                Ok(GroupResponse::Done)
            }
            GroupRequest::Delete => {
                client.check(meta, self.stored.commits.keys().filter_map(|(id, _)| meta.topic_by_id(*id)))?;
                self.delete(entry);
                Ok(GroupResponse::Done)
            }
            GroupRequest::Offsets(topics) => {
                // Some classic members name themselves too.
                if let Members::Consumer(group) = &mut self.members
                    && member.generation.is_some()
                    && group.classic(&member.id).is_err()
                {
                    group.check(now, &member.id, member.generation, [].into_iter())?;
                }
                Ok(GroupResponse::Offsets(self.exists().then(|| self.stored.offsets(topics.as_ref()))))
            }
            // These concern the partition, which has served them.
            GroupRequest::ReserveId | GroupRequest::Describe | GroupRequest::List { .. } => {
                Ok(GroupResponse::Done)
            }
        }
    }

    /// Begins again without a generation.
    pub fn delete(&mut self, entry: &mut GroupEntry) {
        self.members = Members::Classic(ClassicGroup::default());
        entry.deleted = true;
    }

    fn join(
        &mut self,
        context: &GroupContext<'_>,
        is_new: bool,
        kind: &str,
        mut member: ClassicMember,
    ) -> GroupResult {
        let &GroupContext { now, meta, client, member: MemberRef { id, .. }, .. } = context;
        let previous = self.other_instance(context.member);
        if !is_new && previous.is_some() {
            return Err(GroupError::FencedInstance);
        }
        if !is_new && self.member(id).is_none() {
            return Err(GroupError::UnknownMember);
        }
        let (topics, _) = member.subscription(meta).filter(|_| kind == CONSUMERS).unwrap_or_default();
        self.check_rights(context, topics)?;
        self.check_size(context, previous.as_ref().unwrap_or(id), id.len() + kind.len() + member.bytes())?;
        member.session = member.session.clamp(SESSION_MIN, SESSION_MAX);
        member.rebalance = member.rebalance.max(SESSION_MIN);
        let joined = match &mut self.members {
            Members::Classic(group) => {
                group.join((now, meta), (id, previous), kind, member)?;
                group.joined(now, id)?;
                // It may have been the last one.
                group.tick(now);
                group.joined(now, id)?
            }
            // Older peers would take the member for one of the newer protocol.
            Members::Consumer(_) if meta.feature_level < feature::KAFKA_COORDINATOR => {
                return Err(GroupError::Unavailable);
            }
            Members::Consumer(_) if kind != CONSUMERS => return Err(GroupError::InconsistentProtocol),
            Members::Consumer(group) => {
                Some(group.classic_join((now, meta), (id, previous), client, member)?)
            }
        };
        Ok(joined.map_or(GroupResponse::Waiting, GroupResponse::Joined))
    }

    fn await_join(&mut self, context: &GroupContext<'_>) -> GroupResult {
        let &GroupContext { now, meta, client, member: MemberRef { id, .. }, .. } = context;
        if self.other_instance(context.member).is_some() {
            return Err(GroupError::FencedInstance);
        }
        let joined = match &mut self.members {
            Members::Classic(group) => group.joined(now, id)?,
            Members::Consumer(group) => {
                let member = group.classic(id)?.clone();
                Some(group.classic_join((now, meta), (id, None), client, member)?)
            }
        };
        Ok(joined.map_or(GroupResponse::Waiting, GroupResponse::Joined))
    }

    fn sync(&mut self, context: &GroupContext<'_>, assignments: Vec<(String, Bytes)>) -> GroupResult {
        self.check_member(context, [])?;
        let sizes = assignments.iter().map(|(_, assignment)| assignment.len());
        if sizes.clone().any(|bytes| bytes > MEMBER_BYTES_MAX) {
            return Err(GroupError::TooLarge);
        }
        if sizes.filter(|bytes| *bytes > SMALL_BYTES).map(member_bytes).sum::<usize>()
            > context.headroom.for_existing
        {
            return Err(GroupError::MemoryFull);
        }
        let synced = match &mut self.members {
            Members::Classic(group) => group.sync(&context.member.id, Some(assignments))?,
            Members::Consumer(group) => Some(group.classic_sync(context.meta, &context.member.id)?),
        };
        Ok(synced.map_or(GroupResponse::Waiting, GroupResponse::Synced))
    }

    /// Removes a member, by its ID or by the name of its instance.
    fn leave(&mut self, context: &GroupContext<'_>, member: &MemberRef) -> Result<(), GroupError> {
        let id = match self.other_instance(member) {
            Some(_) if !member.id.is_empty() => return Err(GroupError::FencedInstance),
            other => other.unwrap_or_else(|| member.id.clone()),
        };
        let topics = self.member(&id).ok_or(GroupError::UnknownMember)?.topics(context.meta);
        context.client.check(context.meta, named(context.meta, &topics))?;
        match &mut self.members {
            Members::Classic(group) => group.remove(context.now, &id),
            Members::Consumer(group) => group.remove(&id),
        }
        Ok(())
    }

    fn heartbeat(&mut self, context: &GroupContext<'_>, heartbeat: Heartbeat) -> GroupResult {
        let &GroupContext { now, meta, client, member: MemberRef { id, .. }, .. } = context;
        let is_joining = heartbeat.epoch == JOINING;
        let previous = self.other_instance(context.member).filter(|_| is_joining);
        if is_joining || heartbeat.names.is_some() || heartbeat.pattern.is_some() {
            self.check_rights(context, Vec::new())?;
            let info = &heartbeat.info;
            let texts = heartbeat.names.iter().flatten().chain([id, &info.client]);
            let texts = texts.chain([&heartbeat.pattern, &info.instance, &info.rack].into_iter().flatten());
            self.check_size(
                context,
                previous.as_ref().unwrap_or(id),
                texts.map(|text| 8 + text.len()).sum(),
            )?;
        }
        if let Members::Classic(group) = &self.members
            && is_joining
        {
            if !group.members.is_empty() && meta.feature_level < feature::KAFKA_COORDINATOR {
                return Err(GroupError::Unavailable);
            }
            self.members = Members::Consumer(upgrade(now, meta, group)?);
        }
        let Members::Consumer(group) = &mut self.members else { return Err(GroupError::UnknownMember) };
        let result = group.heartbeat(now, (id, previous), heartbeat, &|topics| client.search(meta, topics));
        if let Some(classic) = downgrade(now, meta, group) {
            self.members = Members::Classic(classic);
        }
        result.map(GroupResponse::Heartbeat)
    }

    /// Checks the right to a member's topics. A new one also needs it for those of the others, whose partitions it can change.
    fn check_rights(&self, context: &GroupContext<'_>, mut topics: Vec<String>) -> Result<(), GroupError> {
        let &GroupContext { meta, client, member, .. } = context;
        if client.identity.is_some() && self.member(&member.id).is_none() {
            let others: BTreeSet<_> =
                self.stored.members.values().flat_map(|other| other.topics(meta)).collect();
            topics.extend(others);
        }
        client.check(meta, named(meta, &topics))
    }

    /// Checks that there is room for a member of this size, which replaces the one with this ID.
    fn check_size(&self, context: &GroupContext<'_>, id: &str, bytes: usize) -> Result<(), GroupError> {
        let is_known = self.member(id).is_some();
        let room = if is_known { context.headroom.for_existing } else { context.headroom.for_new };
        if bytes > MEMBER_BYTES_MAX {
            Err(GroupError::TooLarge)
        } else if !is_known && self.members_count() >= MEMBERS_MAX {
            Err(GroupError::GroupFull)
        } else if member_bytes(bytes) > room && !(is_known && bytes <= SMALL_BYTES) {
            Err(GroupError::MemoryFull)
        } else {
            Ok(())
        }
    }

    /// Only members of the current generation may commit. Other clients may while there are no members.
    fn check_commit(
        &mut self,
        context: &GroupContext<'_>,
        commits: &[(TopicId, u16, Commit)],
    ) -> Result<(), GroupError> {
        if self.members_count() > 0 || context.member.generation.is_some() {
            self.check_committer(context, commits)?;
        }
        // While members join, they still commit what they have done.
        if matches!(&self.members, Members::Classic(group) if group.phase == ClassicPhase::Syncing) {
            return Err(GroupError::Rebalancing);
        }
        self.check_growth(context, commits)
    }

    fn check_committer(
        &mut self,
        context: &GroupContext<'_>,
        commits: &[(TopicId, u16, Commit)],
    ) -> Result<(), GroupError> {
        let checked =
            self.check_member(context, commits.iter().map(|(topic, partition, _)| (*topic, *partition)));
        if failpoints::is_enabled(Failpoint::OffsetOfOldGeneration) { Ok(()) } else { checked }
    }

    fn check_growth(
        &self,
        context: &GroupContext<'_>,
        commits: &[(TopicId, u16, Commit)],
    ) -> Result<(), GroupError> {
        let (new, existing) = self.stored.growth(commits);
        let Headroom { for_new, for_existing } = context.headroom;
        if new > for_new || existing > for_existing { Err(GroupError::MemoryFull) } else { Ok(()) }
    }

    fn check_member(
        &mut self,
        &GroupContext { now, member, .. }: &GroupContext<'_>,
        partitions: impl IntoIterator<Item = (TopicId, u16)>,
    ) -> Result<(), GroupError> {
        let checked = match &mut self.members {
            Members::Classic(group) => group.check(now, &member.id, member.generation),
            Members::Consumer(group) => {
                group.check(now, &member.id, member.generation, partitions.into_iter())
            }
        };
        checked.map_err(|error| self.other_instance(member).map_or(error, |_| GroupError::FencedInstance))
    }

    /// The ID of another member with the same `group.instance.id`.
    fn other_instance(&self, member: &MemberRef) -> Option<String> {
        let is_same = |instance: &Option<String>| *instance == member.instance;
        member.instance.as_ref()?;
        let id = match &self.members {
            Members::Classic(group) => group.members.iter().find(|(_, one)| is_same(&one.member.instance))?.0,
            Members::Consumer(group) => {
                group.members.iter().find(|(_, one)| is_same(&one.state.info.instance))?.0
            }
        };
        (*id != member.id).then(|| id.clone())
    }

    /// The topics of these partitions that a member may be reading.
    fn subscribed(&self, context: &GroupContext<'_>, partitions: &PartitionSet) -> BTreeSet<TopicId> {
        let view = self.view(context.meta, &GroupId::default(), true);
        let subscriptions: BTreeSet<&_> =
            view.members.iter().map(|member| &member.subscription).collect_tree();
        let found =
            subscriptions.iter().flat_map(|topics| context.client.search(context.meta, topics).into_keys());
        let found: BTreeSet<_> = found.collect_tree();
        let is_unknown = !view.members.is_empty() && view.protocol_type != CONSUMERS;
        partitions
            .iter()
            .map(|(topic, _)| *topic)
            .filter(|topic| is_unknown || found.contains(topic))
            .collect()
    }

    /// The memory of a member, or 0.
    pub fn member_bytes(&self, id: &str) -> usize {
        self.member(id).map_or(0, |member| member.bytes(id))
    }

    /// Whether the log has everything that a response to this member shows.
    pub fn is_saved(&self, id: &str) -> bool {
        self.member(id).as_ref() == self.stored.members.get(id) && self.is_generation_saved()
    }

    /// The changes of members that the log lacks.
    pub fn unsaved(&self) -> GroupEntry {
        let mut ids: BTreeSet<&String> = self.stored.members.keys().collect_tree();
        match &self.members {
            Members::Classic(group) => ids.extend(group.members.keys()),
            Members::Consumer(group) => ids.extend(group.members.keys()),
        }
        let members = ids.into_iter().map(|id| (id.clone(), self.member(id)));
        let members: BTreeMap<_, _> =
            members.filter(|(id, member)| member.as_ref() != self.stored.members.get(id)).collect_tree();
        if members.is_empty() && self.is_generation_saved() {
            return GroupEntry::default();
        }
        let (generation, classic) = self.generation();
        GroupEntry { members, generation: Some(generation), classic, ..GroupEntry::default() }
    }

    fn member(&self, id: &str) -> Option<StoredMember> {
        Some(match &self.members {
            Members::Classic(group) => StoredMember::Classic(group.members.get(id)?.member.clone()),
            Members::Consumer(group) => StoredMember::Consumer(group.members.get(id)?.stored()),
        })
    }

    fn generation(&self) -> (i32, Option<StoredGeneration>) {
        match &self.members {
            Members::Classic(group) => (group.generation, group.stored()),
            Members::Consumer(group) => (group.epoch, None),
        }
    }

    fn is_generation_saved(&self) -> bool {
        let (generation, classic) = self.generation();
        generation == self.stored.generation && classic == self.stored.classic
    }

    /// Without `has_partitions`, the view has neither members nor offsets.
    pub fn view(&self, meta: &Meta, id: &GroupId, has_partitions: bool) -> GroupView {
        let limit = if has_partitions { usize::MAX } else { 0 };
        let offsets = self.stored.commits.iter().take(limit);
        let offsets =
            offsets.map(|((topic, partition), commit)| (*topic, *partition, commit.offset)).collect();
        let view =
            GroupView { id: id.clone(), generation: self.generation().0, offsets, ..GroupView::default() };
        match &self.members {
            Members::Classic(group) => {
                let members = group.members.iter().take(limit);
                GroupView {
                    state: group.state().to_owned(),
                    protocol_type: group.protocol_type.clone(),
                    protocol: if group.phase == ClassicPhase::Stable {
                        group.protocol.clone()
                    } else {
                        String::new()
                    },
                    members: members
                        .map(|(id, session)| classic_view(meta, group, id, &session.member))
                        .collect(),
                    ..view
                }
            }
            Members::Consumer(group) => GroupView {
                is_consumer: true,
                state: group.state().to_owned(),
                protocol_type: CONSUMERS.to_owned(),
                protocol: group.assignor.name().to_owned(),
                members: group.members.iter().take(limit).map(consumer_view).collect(),
                ..view
            },
        }
    }
}

fn classic_view(meta: &Meta, group: &ClassicGroup, id: &str, member: &ClassicMember) -> MemberView {
    let is_consumer = group.protocol_type == CONSUMERS;
    let (names, _) = member.subscription(meta).filter(|_| is_consumer).unwrap_or_default();
    let (assigned, _) =
        read_assignment(meta, &member.assignment.0).filter(|_| is_consumer).unwrap_or_default();
    MemberView {
        id: id.to_owned(),
        info: info_of(member),
        subscription: TopicSubscription { names, ..TopicSubscription::default() },
        assigned,
        classic: Some((member.metadata(&group.protocol).unwrap_or_default(), member.assignment.0.clone())),
        ..MemberView::default()
    }
}

fn consumer_view((id, member): (&String, &ConsumerMember)) -> MemberView {
    MemberView {
        id: id.clone(),
        info: member.state.info.clone(),
        epoch: member.state.epoch,
        subscription: member.state.subscription.clone(),
        assigned: member.partitions(),
        target: member.target.clone(),
        classic: member.state.classic.as_ref().map(|_| Default::default()),
    }
}
