//! Groups whose members assign the partitions themselves: the group protocol `classic`.
//!
//! ```text
//!          join              all have joined        the leader has assigned
//! Empty ---------> Joining ------------------> Syncing ------------------> Stable
//!                     ^                           |                           |
//!                     +---------------------------+---------------------------+
//!                        a member joins, leaves, or is silent for too long
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hcube_core::tree::CollectTree as _;
use hcube_metadata::Meta;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::assignor::PartitionSet;
use crate::embedded::read_subscription;
use crate::error::GroupError;

/// The kind of groups whose members share partitions. Those of Kafka Connect share other work.
pub const CONSUMERS: &str = "consumer";
/// How long the first member waits for others, so that a group that starts needs one rebalance and not many.
pub const FIRST_DELAY: Duration = Duration::from_millis(500);
pub const MEMBERS_MAX: usize = 1_000;
/// Bytes of a member's subscriptions, and of its assignment. A member must fit into a batch of the log.
pub const MEMBER_BYTES_MAX: usize = 256 << 10;
/// Bounds of the time after which a silent member is removed.
pub const SESSION_MIN: Duration = Duration::from_secs(1);
pub const SESSION_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum ClassicPhase {
    #[default]
    Empty,
    /// Members may join from `not_before` until `deadline`.
    Joining {
        not_before: Duration,
        deadline: Duration,
    },
    Syncing,
    Stable,
}

/// A member as it joins, and as the log has it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClassicMember {
    /// The last generation that it belongs to.
    pub generation: i32,
    pub instance: Option<String>,
    pub session: Duration,
    /// How long it may take to join again.
    pub rebalance: Duration,
    /// Assignors, with the member's subscription in the format of each. The preferred one comes first.
    pub protocols: Vec<(String, OpaqueBytes)>,
    pub client: String,
    pub host: String,
    pub assignment: OpaqueBytes,
}

/// Bytes of a client, which JSON has in Base64.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OpaqueBytes(pub Bytes);

/// What the log has of a generation, beside its number and its members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredGeneration {
    pub protocol_type: String,
    pub protocol: String,
    /// The member that assigns the partitions.
    pub leader: String,
    pub is_stable: bool,
}

/// The end of a rebalance for one member.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Joined {
    pub generation: i32,
    pub protocol_type: String,
    pub protocol: String,
    pub leader: String,
    /// For the leader: ID, instance and subscription of each member.
    pub members: Vec<(String, Option<String>, Bytes)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synced {
    pub protocol_type: String,
    pub protocol: String,
    pub assignment: Bytes,
}

#[derive(Debug)]
pub(crate) struct ClassicSession {
    pub member: ClassicMember,
    has_joined: bool,
    pub last_seen: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct ClassicGroup {
    pub phase: ClassicPhase,
    pub generation: i32,
    pub protocol_type: String,
    pub protocol: String,
    leader: String,
    pub members: BTreeMap<String, ClassicSession>,
}

impl ClassicMember {
    pub fn bytes(&self) -> usize {
        let protocols: usize =
            self.protocols.iter().map(|(name, bytes)| 64 + name.len() + bytes.0.len()).sum();
        protocols
            + self.client.len()
            + self.instance.as_ref().map_or(0, String::len)
            + self.assignment.0.len()
    }

    /// The subscription in the format of a protocol.
    pub(crate) fn metadata(&self, protocol: &str) -> Option<Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, bytes)| bytes.0.clone())
    }

    /// The topics of a consumer, and the partitions that it still read when it joined.
    pub(crate) fn subscription(&self, meta: &Meta) -> Option<(Vec<String>, PartitionSet)> {
        read_subscription(meta, &self.protocols.first()?.1.0)
    }

    /// The first of its protocols that all of these members know.
    pub(crate) fn common_protocol<'m>(&self, others: impl Iterator<Item = &'m Self> + Clone) -> Option<&str> {
        let mut names = self.protocols.iter().map(|(name, _)| name.as_str());
        names.find(|name| others.clone().all(|other| other.protocols.iter().any(|(known, _)| known == name)))
    }
}

impl ClassicGroup {
    /// The sessions of all members begin again, and so does a rebalance that was interrupted.
    pub fn restore(
        now: Duration,
        generation: i32,
        stored: StoredGeneration,
        members: BTreeMap<String, ClassicMember>,
    ) -> Self {
        let StoredGeneration { protocol_type, protocol, leader, is_stable } = stored;
        // The members of a large group need several batches, of which the last ones can be missing.
        let is_complete = members.values().all(|member| member.generation == generation);
        let session = |member| ClassicSession { member, has_joined: true, last_seen: now };
        let members = members.into_iter().map(|(id, member)| (id, session(member))).collect_tree();
        let mut group =
            Self { phase: ClassicPhase::Stable, generation, protocol_type, protocol, leader, members };
        if !is_stable || !is_complete || group.members.is_empty() {
            group.rebalance(now);
        }
        group
    }

    /// `None` if the group has never had a member.
    pub fn stored(&self) -> Option<StoredGeneration> {
        (!self.protocol_type.is_empty()).then(|| StoredGeneration {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            is_stable: self.phase == ClassicPhase::Stable,
        })
    }

    /// Kafka's name of the phase.
    pub fn state(&self) -> &'static str {
        match self.phase {
            ClassicPhase::Empty => "Empty",
            ClassicPhase::Joining { .. } => "PreparingRebalance",
            ClassicPhase::Syncing => "CompletingRebalance",
            ClassicPhase::Stable => "Stable",
        }
    }

    fn is_joining(&self) -> bool {
        matches!(self.phase, ClassicPhase::Joining { .. })
    }

    /// Removes silent members, and ends a rebalance whose time is over. Returns whether anything has changed.
    pub fn tick(&mut self, now: Duration) -> bool {
        let before = (self.members.len(), self.phase);
        self.members.retain(|_, session| now < session.last_seen + session.member.session);
        if self.members.len() < before.0 && (!self.is_joining() || self.members.is_empty()) {
            self.rebalance(now);
        }
        if let ClassicPhase::Joining { not_before, deadline } = self.phase
            && (now >= deadline
                || now >= not_before && self.members.values().all(|session| session.has_joined))
        {
            self.members.retain(|_, session| session.has_joined);
            self.begin_generation(now);
        }
        before != (self.members.len(), self.phase)
    }

    fn rebalance(&mut self, now: Duration) {
        self.members.values_mut().for_each(|session| session.has_joined = false);
        self.phase = match self.members.values().map(|session| session.member.rebalance).max() {
            Some(longest) => ClassicPhase::Joining { not_before: now, deadline: now + longest },
            None => ClassicPhase::Empty,
        };
    }

    fn begin_generation(&mut self, now: Duration) {
        self.generation = self.generation.wrapping_add(1).max(1);
        let Some(first) = self.members.keys().next() else { return self.rebalance(now) };
        if !self.members.contains_key(&self.leader) {
            self.leader = first.clone();
        }
        // The protocol that all members know and most of them prefer.
        let members = self.members.values().map(|session| &session.member);
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for vote in members.clone().filter_map(|member| member.common_protocol(members.clone())) {
            *votes.entry(vote).or_default() += 1;
        }
        self.protocol = votes.into_iter().max_by_key(|(_, count)| *count).unwrap_or_default().0.to_owned();
        for session in self.members.values_mut() {
            session.member.generation = self.generation;
            session.member.assignment = OpaqueBytes::default();
            session.last_seen = now;
        }
        self.phase = ClassicPhase::Syncing;
    }

    /// Adds a member, or lets it join again. It replaces `previous`, which has the same instance. [`Self::joined`] has the result.
    pub fn join(
        &mut self,
        (now, meta): (Duration, &Meta),
        (id, previous): (&str, Option<String>),
        protocol_type: &str,
        mut member: ClassicMember,
    ) -> Result<(), GroupError> {
        let previous = previous.unwrap_or_else(|| id.to_owned());
        let others =
            self.members.iter().filter(|(other, _)| **other != previous).map(|(_, other)| &other.member);
        if others.clone().next().is_some() && self.protocol_type != protocol_type
            || protocol_type.is_empty()
            || member.common_protocol(others).is_none()
        {
            return Err(GroupError::InconsistentProtocol);
        }
        let mut is_unchanged = false;
        if let Some(ClassicSession { member: old, .. }) = self.members.remove(&previous) {
            let topics = |member: &ClassicMember| member.subscription(meta).map(|(topics, _)| topics);
            is_unchanged = if previous == id {
                // The response to the previous request was lost. The leader also joins to assign new partitions.
                let may_repeat = self.phase == ClassicPhase::Syncing || id != self.leader;
                may_repeat && !self.is_joining() && old.protocols == member.protocols
            } else {
                // The instance was restarted within its session.
                let has_same_topics = topics(&member).is_some_and(|new| Some(new) == topics(&old));
                self.phase == ClassicPhase::Stable
                    && has_same_topics
                    && member.metadata(&self.protocol).is_some()
            };
            member.generation = old.generation;
            member.assignment = if is_unchanged { old.assignment } else { OpaqueBytes::default() };
            if self.leader == previous {
                id.clone_into(&mut self.leader);
            }
        }
        protocol_type.clone_into(&mut self.protocol_type);
        let deadline = now + member.rebalance;
        self.members.insert(id.to_owned(), ClassicSession { member, has_joined: true, last_seen: now });
        match self.phase {
            ClassicPhase::Empty => {
                self.phase = ClassicPhase::Joining { not_before: now + FIRST_DELAY, deadline }
            }
            ClassicPhase::Syncing | ClassicPhase::Stable if !is_unchanged => self.rebalance(now),
            _ => {}
        }
        Ok(())
    }

    /// The end of the rebalance that a member waits for, if it has come.
    pub fn joined(&mut self, now: Duration, id: &str) -> Result<Option<Joined>, GroupError> {
        let session = self.members.get_mut(id).ok_or(GroupError::UnknownMember)?;
        session.last_seen = now;
        // Another rebalance may have begun before the request could end.
        session.has_joined = true;
        if self.is_joining() {
            return Ok(None);
        }
        let members = self.members.iter().take_while(|_| self.leader == id).map(|(id, session)| {
            let metadata = session.member.metadata(&self.protocol).unwrap_or_default();
            (id.clone(), session.member.instance.clone(), metadata)
        });
        Ok(Some(Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: members.collect(),
        }))
    }

    /// Checks a request of a member, which shows that the member is alive.
    pub fn check(&mut self, now: Duration, id: &str, generation: Option<i32>) -> Result<(), GroupError> {
        let session = self.members.get_mut(id).ok_or(GroupError::UnknownMember)?;
        session.last_seen = now;
        if generation == Some(session.member.generation) {
            Ok(())
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }

    /// Stores the assignments if they are from the leader. Returns that of a [checked](Self::check) member, once there is one.
    pub fn sync(
        &mut self,
        id: &str,
        assignments: Option<Vec<(String, Bytes)>>,
    ) -> Result<Option<Synced>, GroupError> {
        if let Some(assignments) =
            assignments.filter(|_| self.phase == ClassicPhase::Syncing && id == self.leader)
        {
            for (id, assignment) in assignments {
                self.members.entry(id).and_modify(|session| session.member.assignment.0 = assignment);
            }
            self.phase = ClassicPhase::Stable;
        }
        match self.phase {
            ClassicPhase::Joining { .. } | ClassicPhase::Empty => Err(GroupError::Rebalancing),
            ClassicPhase::Syncing => Ok(None),
            ClassicPhase::Stable => Ok(self.members.get(id).map(|session| Synced {
                protocol_type: self.protocol_type.clone(),
                protocol: self.protocol.clone(),
                assignment: session.member.assignment.0.clone(),
            })),
        }
    }

    pub fn remove(&mut self, now: Duration, id: &str) {
        self.members.remove(id);
        if !self.is_joining() || self.members.is_empty() {
            self.rebalance(now);
        }
    }
}

impl Serialize for OpaqueBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for OpaqueBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Bytes::deserialize(deserializer).map(Self);
        }
        let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?);
        Ok(Self(bytes.map_err(D::Error::custom)?.into()))
    }
}
