//! The members of a consumer group and their rebalances. Pure: time comes from outside.
//!
//! ```text
//!          join              all have joined        the leader has assigned
//! Empty ---------> Joining ------------------> Syncing ------------------> Stable
//!                     ^                           |                           |
//!                     +---------------------------+---------------------------+
//!                        a member joins, leaves, or is silent for too long
//! ```

mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kacrab_protocol::generated::{ConsumerProtocolSubscriptionData, ErrorCode};
use tokio::time::Instant;

pub(super) use stored::{StoredClassicMember, StoredGeneration};

/// The kind of groups whose members share partitions. Those of Kafka Connect share other work.
pub(super) const CONSUMERS: &str = "consumer";
/// How long the first member waits for others, so that a group that starts needs one rebalance and not many.
pub(super) const FIRST_DELAY: Duration = Duration::from_millis(500);
pub(super) const MEMBERS_MAX: usize = 1_000;
/// Bytes of a member's subscriptions, and of its assignment. A member must fit into a batch of the log.
pub(super) const MEMBER_BYTES_MAX: usize = 256 << 10;
/// Bounds of the time after which a silent member is removed.
pub(super) const SESSION_MIN: Duration = Duration::from_secs(1);
pub(super) const SESSION_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupPhase {
    Empty,
    /// Members may join from `not_before` until `deadline`.
    Joining {
        not_before: Instant,
        deadline: Instant,
    },
    Syncing,
    Stable,
}

/// What a member says when it joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JoiningMember {
    pub instance: Option<String>,
    pub session: Duration,
    pub rebalance: Duration,
    /// Ways to assign partitions, with the member's subscription in the format of each. The preferred one comes first.
    pub protocols: Vec<(String, Bytes)>,
    pub client: String,
    pub host: String,
}

impl JoiningMember {
    fn bytes(&self) -> usize {
        let protocols: usize = self.protocols.iter().map(|(name, bytes)| 8 + name.len() + bytes.len()).sum();
        protocols + self.client.len() + self.instance.as_ref().map_or(0, String::len)
    }

    /// The subscription in the format of a protocol.
    pub fn subscription(&self, protocol: &str) -> Option<Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, bytes)| bytes.clone())
    }

    /// The topics of a consumer's subscription. All versions of it begin like the first one.
    pub fn topics(&self, protocol: &str) -> Option<BTreeSet<String>> {
        let mut bytes = self.subscription(protocol)?;
        let _version = kacrab_protocol::primitives::read_i16(&mut bytes).ok()?;
        let subscription = ConsumerProtocolSubscriptionData::read(&mut bytes, 0).ok()?;
        Some(subscription.topics.iter().map(ToString::to_string).collect())
    }
}

#[derive(Debug)]
pub(super) struct GroupMember {
    pub info: JoiningMember,
    pub assignment: Bytes,
    has_joined: bool,
    last_seen: Instant,
}

/// The members of a group.
#[derive(Debug)]
pub(super) struct GroupMembers {
    pub state: GroupPhase,
    pub generation: i32,
    pub protocol_type: String,
    pub protocol: String,
    /// The member that assigns the partitions.
    pub leader: String,
    pub members: BTreeMap<String, GroupMember>,
}

impl Default for GroupMembers {
    fn default() -> Self {
        Self {
            state: GroupPhase::Empty,
            generation: 0,
            protocol_type: String::new(),
            protocol: String::new(),
            leader: String::new(),
            members: BTreeMap::new(),
        }
    }
}

impl GroupMembers {
    /// Removes silent members, and ends a rebalance whose time is over. Returns whether anything has changed.
    pub fn tick(&mut self, now: Instant) -> bool {
        let is_joining = matches!(self.state, GroupPhase::Joining { .. });
        let before = self.members.len();
        // A member that waits for the end of a rebalance sends no heartbeats.
        self.members.retain(|_, member| {
            is_joining && member.has_joined || now < member.last_seen + member.info.session
        });
        let mut has_changed = self.members.len() < before;
        if has_changed && !is_joining {
            self.rebalance(now);
        }
        if let GroupPhase::Joining { not_before, deadline } = self.state {
            let all_joined = self.members.values().all(|member| member.has_joined);
            if now >= deadline || all_joined && now >= not_before {
                self.members.retain(|_, member| member.has_joined);
                self.begin_generation(now);
                has_changed = true;
            }
        }
        has_changed
    }

    /// The generation, or `None` without members.
    pub fn current_generation(&mut self, now: Instant) -> Option<i32> {
        self.tick(now);
        (!self.members.is_empty()).then_some(self.generation)
    }

    /// When [`Self::tick`] has something to do during a rebalance.
    pub fn deadline(&self) -> Option<Instant> {
        let GroupPhase::Joining { not_before, deadline } = self.state else { return None };
        let all_joined = self.members.values().all(|member| member.has_joined);
        Some(if all_joined { not_before } else { deadline })
    }

    fn rebalance(&mut self, now: Instant) {
        if self.members.is_empty() {
            self.state = GroupPhase::Empty;
            return;
        }
        let longest = self.members.values().map(|member| member.info.rebalance).max().unwrap_or_default();
        for member in self.members.values_mut() {
            member.has_joined = false;
        }
        self.state = GroupPhase::Joining { not_before: now, deadline: now + longest };
    }

    fn begin_generation(&mut self, now: Instant) {
        self.generation = self.generation.wrapping_add(1).max(1);
        let Some(first) = self.members.keys().next() else {
            self.state = GroupPhase::Empty;
            return;
        };
        if !self.members.contains_key(&self.leader) {
            self.leader = first.clone();
        }
        self.protocol = self.common_protocol().unwrap_or_default();
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
            member.last_seen = now;
        }
        self.state = GroupPhase::Syncing;
    }

    /// The protocol that all members know and most of them prefer.
    fn common_protocol(&self) -> Option<String> {
        let knows =
            |member: &GroupMember, name: &str| member.info.protocols.iter().any(|(known, _)| known == name);
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let mut names = member.info.protocols.iter().map(|(name, _)| name.as_str());
            let vote = names.find(|name| self.members.values().all(|member| knows(member, name)));
            *votes.entry(vote?).or_default() += 1;
        }
        votes.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name.to_owned())
    }

    /// Adds a member, or lets it join again. [`Self::joined`] has the result.
    ///
    /// # Errors
    /// If the member has no protocol in common with the others, or the group is full.
    pub fn join(
        &mut self,
        now: Instant,
        id: &str,
        protocol_type: &str,
        mut info: JoiningMember,
    ) -> Result<(), ErrorCode> {
        self.tick(now);
        info.session = info.session.clamp(SESSION_MIN, SESSION_MAX);
        info.rebalance = info.rebalance.clamp(SESSION_MIN, SESSION_MAX);
        if id.len() + protocol_type.len() + info.bytes() > MEMBER_BYTES_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        let others = || self.members.iter().filter(|(other, _)| *other != id);
        let fits = |(name, _): &(String, Bytes)| {
            others().all(|(_, other)| other.info.protocols.iter().any(|(known, _)| known == name))
        };
        if others().next().is_some() && self.protocol_type != protocol_type
            || !info.protocols.iter().any(fits)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if self.replace_instance(now, id, &info) {
            return Ok(());
        }
        let is_unchanged = self.members.get(id).is_some_and(|member| member.info.protocols == info.protocols);
        if is_unchanged && id != self.leader && matches!(self.state, GroupPhase::Syncing | GroupPhase::Stable)
        {
            // The response to the previous request was lost.
            return Ok(());
        }
        if !self.members.contains_key(id) && self.members.len() >= MEMBERS_MAX {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        protocol_type.clone_into(&mut self.protocol_type);
        let deadline = now + info.rebalance;
        let member = GroupMember { info, assignment: Bytes::new(), has_joined: true, last_seen: now };
        self.members.insert(id.to_owned(), member);
        match self.state {
            GroupPhase::Empty => self.state = GroupPhase::Joining { not_before: now + FIRST_DELAY, deadline },
            GroupPhase::Syncing | GroupPhase::Stable => self.rebalance(now),
            GroupPhase::Joining { .. } => {}
        }
        self.joined(now, id).map(drop)
    }

    /// The id of the member with this `group.instance.id`.
    fn id_of(&self, instance: Option<&str>) -> Option<&String> {
        let instance = Some(instance?);
        self.members.iter().find(|(_, member)| member.info.instance.as_deref() == instance).map(|(id, _)| id)
    }

    /// # Errors
    /// If a newer member has the same `group.instance.id`.
    pub fn check_instance(&self, id: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        let is_replaced = !id.is_empty() && self.id_of(instance).is_some_and(|current| current != id);
        if is_replaced { Err(ErrorCode::FencedInstanceId) } else { Ok(()) }
    }

    /// Removes the predecessor of an instance that was restarted within its session. Returns whether the instance continues with
    /// the same assignment, without a rebalance.
    fn replace_instance(&mut self, now: Instant, id: &str, info: &JoiningMember) -> bool {
        let previous = self.id_of(info.instance.as_deref()).filter(|other| *other != id).cloned();
        let Some((previous, member)) = previous.and_then(|id| self.members.remove_entry(&id)) else {
            return false;
        };
        let topics = info.topics(&self.protocol);
        if self.state != GroupPhase::Stable
            || topics.is_none()
            || topics != member.info.topics(&self.protocol)
        {
            return false;
        }
        if self.leader == previous {
            id.clone_into(&mut self.leader);
        }
        self.members.insert(id.to_owned(), GroupMember { info: info.clone(), last_seen: now, ..member });
        true
    }

    /// Whether the rebalance that a member waits for has ended.
    ///
    /// # Errors
    /// If the member was removed.
    pub fn joined(&mut self, now: Instant, id: &str) -> Result<bool, ErrorCode> {
        self.tick(now);
        let is_joining = matches!(self.state, GroupPhase::Joining { .. });
        let member = self.members.get_mut(id).ok_or(ErrorCode::UnknownMemberId)?;
        if is_joining && !member.has_joined {
            // Another rebalance has begun before this request could end.
            member.has_joined = true;
            self.tick(now);
        }
        Ok(!matches!(self.state, GroupPhase::Joining { .. }))
    }

    /// Checks a request of a member, which shows that the member is alive.
    ///
    /// # Errors
    /// If the member is unknown, or has missed a rebalance.
    pub fn check(&mut self, now: Instant, id: &str, generation: i32) -> Result<(), ErrorCode> {
        self.tick(now);
        let member = self.members.get_mut(id).ok_or(ErrorCode::UnknownMemberId)?;
        member.last_seen = now;
        if generation == self.generation { Ok(()) } else { Err(ErrorCode::IllegalGeneration) }
    }

    /// Stores the assignments of the leader. Others only ask for theirs, with [`Self::assignment`].
    pub fn assign(&mut self, now: Instant, id: &str, assignments: Vec<(String, Bytes)>) {
        if self.state != GroupPhase::Syncing || id != self.leader {
            return;
        }
        for (id, assignment) in assignments {
            if let Some(member) = self.members.get_mut(&id) {
                member.assignment = assignment;
            }
        }
        for member in self.members.values_mut() {
            member.last_seen = now;
        }
        self.state = GroupPhase::Stable;
    }

    /// The assignment of a member, once there is one.
    ///
    /// # Errors
    /// Those of [`Self::check`], or if another rebalance has begun.
    pub fn assignment(
        &mut self,
        now: Instant,
        id: &str,
        generation: i32,
    ) -> Result<Option<Bytes>, ErrorCode> {
        self.check(now, id, generation)?;
        match self.state {
            GroupPhase::Joining { .. } | GroupPhase::Empty => Err(ErrorCode::RebalanceInProgress),
            GroupPhase::Syncing => Ok(None),
            GroupPhase::Stable => Ok(self.members.get(id).map(|member| member.assignment.clone())),
        }
    }

    /// Removes a member, by its id or by the name of its instance.
    ///
    /// # Errors
    /// If there is no such member.
    pub fn leave(&mut self, now: Instant, id: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        self.check_instance(id, instance)?;
        let found = if id.is_empty() { self.id_of(instance).cloned() } else { Some(id.to_owned()) };
        found.and_then(|id| self.members.remove(&id)).ok_or(ErrorCode::UnknownMemberId)?;
        if !matches!(self.state, GroupPhase::Joining { .. }) || self.members.is_empty() {
            self.rebalance(now);
        }
        self.tick(now);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
