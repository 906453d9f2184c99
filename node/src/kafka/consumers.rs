//! Consumers whose partitions the coordinator assigns: the group protocol `consumer` of Kafka 4. Pure: time comes from outside.
//!
//! Consumers only send heartbeats. When the group changes, the coordinator computes a new target assignment, in a new epoch. A
//! consumer first revokes the partitions that it loses, while the others continue. A partition is assigned again after its previous
//! consumer has confirmed the revocation, so it never has two consumers.

mod stored;

use std::collections::BTreeMap;
use std::time::Duration;

use hcube_core::ids::TopicId;
use kacrab_protocol::generated::ErrorCode;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::assignor::{Assignor, PartitionSet, Subscriber};

pub(super) use stored::StoredConsumer;

/// The epoch of a heartbeat with which a consumer joins.
pub(super) const JOINING: i32 = 0;
/// The epoch with which a consumer leaves if it has the name of an instance and will soon be back.
const RESTARTING: i32 = -2;

/// A consumer that is silent for this long is removed. Kafka's default.
pub(super) const SESSION: Duration = Duration::from_secs(45);
pub(super) const INTERVAL: Duration = Duration::from_secs(3);
/// The interval while partitions move. Some clients wait no longer than this for a response.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long the first consumer waits for others, so that a group that starts moves no partitions.
const FIRST_DELAY: Duration = Duration::from_millis(500);
/// How often the topics of a subscription are searched again.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
const REBALANCE_MAX: Duration = Duration::from_secs(30 * 60);
const CONSUMERS_MAX: usize = 1_000;

/// The topics that a consumer wants to read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(super) struct TopicSubscription {
    pub names: Vec<String>,
    /// A regular expression for further names.
    pub pattern: Option<String>,
}

/// Who a consumer is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct ConsumerInfo {
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    pub rack: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Heartbeat {
    pub epoch: i32,
    pub info: ConsumerInfo,
    /// Changes of the subscription.
    pub names: Option<Vec<String>>,
    pub pattern: Option<String>,
    pub assignor: Option<Assignor>,
    /// What the consumer reads, if that has changed.
    pub owned: Option<PartitionSet>,
    /// How long it may take to give partitions back.
    pub rebalance: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HeartbeatResult {
    pub epoch: i32,
    pub interval: Duration,
    /// What the consumer should read, unless it has confirmed that.
    pub assignment: Option<PartitionSet>,
}

#[derive(Debug)]
pub(super) struct ConsumerMember {
    pub info: ConsumerInfo,
    pub epoch: i32,
    /// The client may not have received the last response.
    previous_epoch: i32,
    pub subscription: TopicSubscription,
    assignor: Option<Assignor>,
    /// The topics of the subscription that exist, with their partitions.
    pub topics: BTreeMap<TopicId, u16>,
    searched: Instant,
    /// What the consumer should read in the end.
    pub target: PartitionSet,
    /// What it may read now, with the epoch in which it got each partition.
    pub assigned: BTreeMap<(TopicId, u16), i32>,
    /// What it has last said that it reads.
    confirmed: PartitionSet,
    /// What it has to give back, and until when.
    revoking: PartitionSet,
    deadline: Option<Instant>,
    rebalance: Duration,
    last_seen: Instant,
    /// Whether the instance restarts.
    is_away: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsumersPhase {
    Empty,
    Assigning,
    /// Partitions move to other consumers.
    Reconciling,
    Stable,
}

impl ConsumersPhase {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Consumers {
    /// Rises with each assignment.
    pub epoch: i32,
    pub assignor: Assignor,
    pub members: BTreeMap<String, ConsumerMember>,
    /// Whether the group has changed since the last assignment.
    is_outdated: bool,
    /// Before this, partitions are not assigned.
    not_before: Option<Instant>,
}

impl Consumers {
    /// Removes consumers that are silent, or do not give their partitions back.
    pub fn tick(&mut self, now: Instant) {
        let before = self.members.len();
        self.members.retain(|_, member| {
            now < member.last_seen + SESSION && member.deadline.is_none_or(|deadline| now < deadline)
        });
        self.is_outdated |= self.members.len() < before;
    }

    /// The epoch, or `None` without members.
    pub fn current_epoch(&mut self, now: Instant) -> Option<i32> {
        self.tick(now);
        (!self.members.is_empty()).then_some(self.epoch)
    }

    pub fn phase(&self) -> ConsumersPhase {
        let is_settled = |member: &ConsumerMember| {
            member.epoch == self.epoch
                && member.revoking.is_empty()
                && member.assigned.len() == member.target.len()
        };
        if self.members.is_empty() {
            ConsumersPhase::Empty
        } else if self.is_outdated {
            ConsumersPhase::Assigning
        } else if self.members.values().all(is_settled) {
            ConsumersPhase::Stable
        } else {
            ConsumersPhase::Reconciling
        }
    }

    /// `search` finds the topics of a subscription.
    ///
    /// # Errors
    /// If the consumer has to join again, or cannot join.
    pub fn heartbeat(
        &mut self,
        now: Instant,
        id: &str,
        heartbeat: Heartbeat,
        search: impl Fn(&TopicSubscription) -> BTreeMap<TopicId, u16>,
    ) -> Result<HeartbeatResult, ErrorCode> {
        self.tick(now);
        if heartbeat.epoch == JOINING {
            self.join(now, id, &heartbeat.info)?;
        }
        let member = self.members.get_mut(id).ok_or(ErrorCode::UnknownMemberId)?;
        // The client has not received the last response.
        let is_repeated = heartbeat.epoch == member.previous_epoch
            && heartbeat.owned.iter().flatten().all(|partition| member.holds(partition));
        let is_joining = heartbeat.epoch == JOINING;
        if member.is_away || !is_joining && heartbeat.epoch != member.epoch && !is_repeated {
            return Err(ErrorCode::FencedMemberEpoch);
        }
        member.last_seen = now;
        if let Some(rebalance) = heartbeat.rebalance {
            member.rebalance = rebalance.min(REBALANCE_MAX);
        }
        if let Some(owned) = &heartbeat.owned {
            member.confirmed.clone_from(owned);
        }
        let has_changed =
            member.subscribe(now, heartbeat.names, heartbeat.pattern, heartbeat.assignor, &search);
        self.is_outdated |= has_changed;
        if self.is_outdated && self.not_before.is_none_or(|not_before| now >= not_before) {
            self.assign(now, &search);
        }
        self.reconcile(now, id, heartbeat.owned.as_ref());
        let interval = if self.phase() == ConsumersPhase::Stable { INTERVAL } else { SHORT_INTERVAL };
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        let is_confirmed = !is_joining && member.confirmed.iter().eq(member.assigned.keys());
        let assignment = (!is_confirmed).then(|| member.assigned.keys().copied().collect());
        Ok(HeartbeatResult { epoch: member.epoch, interval, assignment })
    }

    fn join(&mut self, now: Instant, id: &str, info: &ConsumerInfo) -> Result<(), ErrorCode> {
        if let Some(member) = self.members.get_mut(id) {
            // It has lost everything that it had.
            member.reset();
            return Ok(());
        }
        let same = |member: &ConsumerMember| info.instance.is_some() && member.info.instance == info.instance;
        let previous = self.members.iter().find(|(_, member)| same(member));
        if let Some((previous, member)) = previous.map(|(id, member)| (id.clone(), member)) {
            if !member.is_away {
                return Err(ErrorCode::UnreleasedInstanceId);
            }
            // The instance is back, and continues with its partitions.
            if let Some(mut member) = self.members.remove(&previous) {
                member.reset();
                member.info = info.clone();
                self.members.insert(id.to_owned(), member);
            }
            return Ok(());
        }
        if self.members.len() >= CONSUMERS_MAX {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        if self.members.is_empty() {
            self.not_before = Some(now + FIRST_DELAY);
        }
        self.epoch = self.epoch.max(1);
        self.members.insert(id.to_owned(), ConsumerMember::new(now, info.clone()));
        self.is_outdated = true;
        Ok(())
    }

    /// Decides who should read what.
    fn assign(&mut self, now: Instant, search: impl Fn(&TopicSubscription) -> BTreeMap<TopicId, u16>) {
        // All see the same topics. Most have the same subscription.
        let mut found: BTreeMap<TopicSubscription, BTreeMap<TopicId, u16>> = BTreeMap::new();
        for member in self.members.values_mut() {
            let topics = found.entry(member.subscription.clone()).or_insert_with_key(&search);
            member.topics.clone_from(topics);
            member.searched = now;
        }
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        for assignor in self.members.values().filter_map(|member| member.assignor) {
            *votes.entry(assignor).or_default() += 1;
        }
        self.assignor =
            votes.into_iter().max_by_key(|(_, count)| *count).map(|(it, _)| it).unwrap_or_default();
        let topics = self.members.values().flat_map(|member| &member.topics);
        let counts = topics.map(|(topic, count)| (*topic, *count)).collect();
        let consumers = self.members.iter().map(|(id, member)| {
            (id.as_str(), Subscriber { topics: &member.topics, partitions: &member.target })
        });
        for (id, target) in self.assignor.assign(&consumers.collect(), &counts) {
            if let Some(member) = self.members.get_mut(&id) {
                member.target = target;
            }
        }
        self.epoch = self.epoch.wrapping_add(1).max(1);
        self.is_outdated = false;
        self.not_before = None;
    }

    /// Brings a consumer nearer to its target.
    fn reconcile(&mut self, now: Instant, id: &str, owned: Option<&PartitionSet>) {
        let Some(member) = self.members.get_mut(id) else { return };
        if member.revoke(now, owned) {
            return;
        }
        let missing: Vec<_> =
            member.target.iter().filter(|one| !member.assigned.contains_key(one)).copied().collect();
        let is_free = |partition: &(TopicId, u16)| !self.members.values().any(|other| other.holds(partition));
        let free: Vec<_> = missing.into_iter().filter(is_free).collect();
        let epoch = self.epoch;
        if let Some(member) = self.members.get_mut(id) {
            member.assigned.extend(free.into_iter().map(|partition| (partition, epoch)));
            if member.epoch != epoch {
                member.previous_epoch = member.epoch;
                member.epoch = epoch;
            }
        }
    }

    /// Removes a consumer that stops. If its epoch is [`RESTARTING`], its partitions wait for it.
    ///
    /// # Errors
    /// If there is no such consumer.
    pub fn leave(&mut self, now: Instant, id: &str, epoch: i32) -> Result<(), ErrorCode> {
        self.tick(now);
        let member = self.members.get_mut(id).ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == RESTARTING && member.info.instance.is_some() {
            member.is_away = true;
            member.revoking.clear();
            member.deadline = None;
            return Ok(());
        }
        self.members.remove(id);
        self.is_outdated = true;
        Ok(())
    }

    /// Checks a commit or a request for committed offsets.
    ///
    /// # Errors
    /// If the consumer was removed, or got some of these partitions in a later epoch.
    pub fn check(
        &mut self,
        now: Instant,
        id: &str,
        epoch: i32,
        mut partitions: impl Iterator<Item = (TopicId, u16)>,
    ) -> Result<(), ErrorCode> {
        self.tick(now);
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        let had = |partition| member.assigned.get(&partition).is_some_and(|since| *since <= epoch);
        if epoch == member.epoch || epoch < member.epoch && partitions.all(had) {
            return Ok(());
        }
        Err(ErrorCode::StaleMemberEpoch)
    }
}

impl ConsumerMember {
    fn new(now: Instant, info: ConsumerInfo) -> Self {
        Self {
            info,
            epoch: JOINING,
            previous_epoch: JOINING,
            subscription: TopicSubscription::default(),
            assignor: None,
            topics: BTreeMap::new(),
            searched: now,
            target: PartitionSet::new(),
            assigned: BTreeMap::new(),
            confirmed: PartitionSet::new(),
            revoking: PartitionSet::new(),
            deadline: None,
            rebalance: REBALANCE_MAX,
            last_seen: now,
            is_away: false,
        }
    }

    /// The consumer reads nothing any more, and joins again.
    fn reset(&mut self) {
        self.epoch = JOINING;
        self.previous_epoch = JOINING;
        self.assigned.clear();
        self.confirmed.clear();
        self.revoking.clear();
        self.deadline = None;
        self.is_away = false;
    }

    /// Takes back what the consumer should no longer read. Returns whether it still reads some of it.
    fn revoke(&mut self, now: Instant, owned: Option<&PartitionSet>) -> bool {
        let Self { target, assigned, revoking, .. } = self;
        let lost = assigned.extract_if(.., |partition, _| !target.contains(partition));
        revoking.extend(lost.map(|(partition, _)| partition));
        if let Some(owned) = owned {
            revoking.retain(|partition| owned.contains(partition));
        }
        let is_waiting = !revoking.is_empty();
        self.deadline = is_waiting.then(|| self.deadline.unwrap_or(now + self.rebalance));
        is_waiting
    }

    /// Whether no other consumer may read this partition.
    fn holds(&self, partition: &(TopicId, u16)) -> bool {
        self.assigned.contains_key(partition) || self.revoking.contains(partition)
    }

    /// Returns whether partitions have to be assigned again.
    fn subscribe(
        &mut self,
        now: Instant,
        names: Option<Vec<String>>,
        pattern: Option<String>,
        assignor: Option<Assignor>,
        search: impl Fn(&TopicSubscription) -> BTreeMap<TopicId, u16>,
    ) -> bool {
        let mut subscription = self.subscription.clone();
        subscription.names = names.unwrap_or(subscription.names);
        // An empty pattern removes the previous one.
        subscription.pattern = pattern.or(subscription.pattern).filter(|pattern| !pattern.is_empty());
        let has_changed = subscription != self.subscription;
        self.subscription = subscription;
        if !has_changed && self.epoch != JOINING && now < self.searched + SEARCH_INTERVAL {
            return false;
        }
        let (topics, assignor) = (search(&self.subscription), assignor.or(self.assignor));
        let is_outdated = topics != self.topics || assignor != self.assignor;
        (self.topics, self.assignor, self.searched) = (topics, assignor, now);
        is_outdated
    }
}

#[cfg(test)]
mod tests;
