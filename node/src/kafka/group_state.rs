//! A consumer group at its coordinator: its members, and what the log has of it. Pure: time comes from outside.
//!
//! Members change in memory first. A member learns of a change only after the log has it: see [`GroupState::unsaved`].

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::TopicId;
use hcube_core::meta::Topic;
use kacrab_protocol::generated::ErrorCode;
use tokio::time::Instant;

use super::consumers::Consumers;
use super::membership::{CONSUMERS, GroupMember, GroupMembers, GroupPhase, StoredGeneration};
use super::stored_group::{GroupEntry, StoredGroup, StoredMember};

/// A group has members of one kind at a time.
#[derive(Debug, Default)]
pub(super) struct GroupState {
    /// Members that assign the partitions themselves.
    pub classic: GroupMembers,
    /// Members whose partitions the coordinator assigns.
    pub consumers: Consumers,
    pub stored: StoredGroup,
}

/// The sender of a commit.
#[derive(Debug, Clone)]
pub(super) struct Committer {
    pub id: String,
    pub instance: Option<String>,
    /// Negative for a client that is no member.
    pub generation: i32,
}

impl GroupState {
    /// Continues where the previous coordinator has stopped.
    pub fn restore(now: Instant, stored: StoredGroup) -> Self {
        let mut classic = BTreeMap::new();
        let mut consumers = BTreeMap::new();
        for (id, member) in stored.members.clone() {
            match member {
                StoredMember::Classic(member) => classic.extend([(id, member)]),
                StoredMember::Consumer(member) => consumers.extend([(id, member)]),
            }
        }
        Self {
            classic: GroupMembers::restore(
                now,
                stored.generation,
                stored.classic.clone().unwrap_or_default(),
                classic,
            ),
            consumers: Consumers::restore(now, stored.generation, consumers),
            stored,
        }
    }

    /// Whether the group has anything to keep. Clients may request groups that do not exist.
    pub fn exists(&self) -> bool {
        !self.classic.members.is_empty() || !self.consumers.members.is_empty() || !self.stored.is_empty()
    }

    /// Removes silent members, and counts the others.
    pub fn members(&mut self, now: Instant) -> usize {
        self.classic.tick(now);
        self.consumers.tick(now);
        self.classic.members.len() + self.consumers.members.len()
    }

    /// Whether a member may be reading the topic.
    pub fn is_subscribed(&self, topic: &Topic) -> bool {
        let reads = |member: &GroupMember| {
            let topics = member.info.topics(&self.classic.protocol);
            self.classic.protocol_type != CONSUMERS
                || topics.is_none_or(|topics| topics.contains(topic.name.as_str()))
        };
        self.classic.members.values().any(reads)
            || self
                .consumers
                .members
                .values()
                .any(|member| member.topics.is_empty() || member.topics.contains_key(&topic.id))
    }

    /// Only members of the current generation may commit. Other clients may while there are no members.
    pub fn check_commit(
        &mut self,
        now: Instant,
        from: &Committer,
        partitions: impl Iterator<Item = (TopicId, u16)>,
    ) -> Result<(), ErrorCode> {
        if self.members(now) == 0 && from.generation < 0 {
            return Ok(());
        }
        if !self.consumers.members.is_empty() {
            return self.consumers.check(now, &from.id, from.generation, partitions);
        }
        self.classic.check_instance(&from.id, from.instance.as_deref())?;
        self.classic.check(now, &from.id, from.generation)?;
        // While members join, they still commit what they have done.
        if self.classic.state == GroupPhase::Syncing { Err(ErrorCode::RebalanceInProgress) } else { Ok(()) }
    }

    /// Whether the log has everything that a response to this member shows.
    pub fn is_saved(&self, id: &str) -> bool {
        self.member(id).as_ref() == self.stored.members.get(id) && self.is_generation_saved()
    }

    /// The changes of members that the log lacks.
    pub fn unsaved(&self) -> GroupEntry {
        let ids = self.classic.members.keys().chain(self.consumers.members.keys());
        let ids: BTreeSet<&String> = ids.chain(self.stored.members.keys()).collect();
        let mut members: BTreeMap<_, _> = ids.into_iter().map(|id| (id.clone(), self.member(id))).collect();
        members.retain(|id, member| member.as_ref() != self.stored.members.get(id));
        if members.is_empty() && self.is_generation_saved() {
            return GroupEntry::default();
        }
        let (generation, classic) = self.generation();
        GroupEntry { members, generation: Some(generation), classic, ..GroupEntry::default() }
    }

    fn member(&self, id: &str) -> Option<StoredMember> {
        let classic = self.classic.stored_member(id).map(StoredMember::Classic);
        classic.or_else(|| self.consumers.stored_member(id).map(StoredMember::Consumer))
    }

    fn generation(&self) -> (i32, Option<StoredGeneration>) {
        if !self.classic.members.is_empty() {
            (self.classic.generation, Some(self.classic.stored()))
        } else if !self.consumers.members.is_empty() {
            (self.consumers.epoch, None)
        } else {
            (self.stored.generation, self.stored.classic.clone())
        }
    }

    fn is_generation_saved(&self) -> bool {
        let (generation, classic) = self.generation();
        generation == self.stored.generation && classic == self.stored.classic
    }
}

#[cfg(test)]
mod simulation;
