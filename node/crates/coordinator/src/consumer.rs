//! Groups whose partitions the coordinator assigns: the group protocol `consumer` of Kafka 4.
//!
//! Consumers only send heartbeats. When the group changes, the coordinator computes a new target assignment, in a new epoch. A
//! consumer first revokes the partitions that it loses, while the others continue. A partition is assigned again after its previous
//! consumer has confirmed the revocation, so it never has two consumers.

use std::collections::BTreeMap;
use std::time::Duration;

use hcube_core::access::Principal;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::TopicId;
use hcube_core::tree::CollectTree as _;
use serde::{Deserialize, Serialize};

use crate::assignor::{Assignor, PartitionSet, Subscriber};
use crate::classic::{ClassicMember, FIRST_DELAY};
use crate::error::GroupError;
use crate::topics::TopicSubscription;

/// The epoch of a heartbeat with which a consumer joins.
pub const JOINING: i32 = 0;
/// The epoch with which a consumer leaves if it has the name of an instance and will soon be back.
const RESTARTING: i32 = -2;

/// A consumer that is silent for this long is removed. Kafka's default.
pub const SESSION: Duration = Duration::from_secs(45);
pub const INTERVAL: Duration = Duration::from_secs(3);
/// The interval while partitions move. Some clients wait no longer than this for a response.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often the topics of a subscription are searched again.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// The time for a revocation, if a consumer names none. Kafka's default.
const REBALANCE: Duration = Duration::from_secs(300);

/// Finds the topics of a subscription, with the numbers of their partitions.
pub(crate) type TopicSearch<'s> = &'s dyn Fn(&TopicSubscription) -> BTreeMap<TopicId, u16>;

/// Who a consumer is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsumerInfo {
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    pub rack: Option<String>,
}

/// Fields that are `None` have not changed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Heartbeat {
    pub epoch: i32,
    pub info: ConsumerInfo,
    pub identity: Option<Principal>,
    pub names: Option<Vec<String>>,
    pub pattern: Option<String>,
    pub assignor: Option<Assignor>,
    /// What the consumer reads.
    pub owned: Option<PartitionSet>,
    /// How long it may take to give partitions back.
    pub rebalance: Option<Duration>,
    /// Its timeout, if that is not [`SESSION`].
    pub session: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatResult {
    pub epoch: i32,
    pub interval: Duration,
    /// What the consumer should read, unless it has confirmed that.
    pub assignment: Option<PartitionSet>,
}

/// What the log has of a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredConsumer {
    pub info: ConsumerInfo,
    pub epoch: i32,
    /// The client may not have received the last response.
    pub previous_epoch: i32,
    pub subscription: TopicSubscription,
    pub assignor: Option<Assignor>,
    /// Partitions by topic, each with the epoch in which the consumer got it, or 0 if it has to give it back. Only in the log.
    pub partitions: Vec<(TopicId, Vec<(u16, i32)>)>,
    pub rebalance: Duration,
    /// Whether the instance restarts.
    pub is_away: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<Duration>,
    /// Set if the member uses the classic protocol, see [`crate::migration`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classic: Option<ClassicMember>,
}

#[derive(Debug, Default)]
pub(crate) struct ConsumerMember {
    pub state: StoredConsumer,
    /// The topics of the subscription that exist, with their partitions.
    pub topics: BTreeMap<TopicId, u16>,
    next_search: Duration,
    /// What the consumer should read in the end.
    pub target: PartitionSet,
    /// What it may read now, with the epoch in which it got each partition.
    pub assigned: BTreeMap<(TopicId, u16), i32>,
    /// What it has last reported to read.
    confirmed: PartitionSet,
    /// What it has to give back, and until when.
    pub revoking: PartitionSet,
    pub deadline: Option<Duration>,
    pub last_seen: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct ModernGroup {
    /// Rises with each assignment.
    pub epoch: i32,
    pub assignor: Assignor,
    pub members: BTreeMap<String, ConsumerMember>,
    /// Whether the group has changed since the last assignment.
    is_outdated: bool,
    /// Before this, partitions are not assigned.
    not_before: Duration,
}

impl ModernGroup {
    /// The next heartbeat computes the targets from the current assignments.
    pub fn restore(epoch: i32, members: BTreeMap<String, ConsumerMember>) -> Self {
        let epoch = members.values().map(|member| member.state.epoch).fold(epoch.max(1), i32::max);
        Self { epoch, members, is_outdated: true, ..Self::default() }
    }

    /// Removes consumers that are silent, or do not give their partitions back. Returns whether there were any.
    pub fn tick(&mut self, now: Duration) -> bool {
        let before = self.members.len();
        self.members.retain(|_, member| {
            now < member.last_seen + member.state.session.unwrap_or(SESSION)
                && member.deadline.is_none_or(|deadline| now < deadline)
        });
        self.is_outdated |= self.members.len() < before;
        self.members.len() < before
    }

    /// Kafka's name of the phase.
    pub fn state(&self) -> &'static str {
        // A classic member only joins again if its partitions change.
        let is_settled = |member: &ConsumerMember| {
            (member.state.epoch == self.epoch || member.state.classic.is_some())
                && member.revoking.is_empty()
                && member.assigned.len() == member.target.len()
        };
        match self.is_outdated {
            true => "Assigning",
            false if self.members.values().all(is_settled) => "Stable",
            false => "Reconciling",
        }
    }

    /// Serves a consumer that joins, stays or leaves. One that joins replaces `previous`, which has the same instance.
    pub fn heartbeat(
        &mut self,
        now: Duration,
        (id, previous): (&str, Option<String>),
        mut heartbeat: Heartbeat,
        search: TopicSearch<'_>,
    ) -> Result<HeartbeatResult, GroupError> {
        let epoch = heartbeat.epoch;
        if epoch == JOINING {
            self.join(now, id, previous, &heartbeat.info)?;
        }
        let member = self.members.get_mut(id).ok_or(GroupError::UnknownMember)?;
        if epoch < JOINING {
            member.state.is_away = true;
            member.revoking.clear();
            member.deadline = None;
            if epoch != RESTARTING || member.state.info.instance.is_none() {
                self.remove(id);
            }
            return Ok(HeartbeatResult { epoch, interval: Duration::ZERO, assignment: None });
        }
        // The client has not received the last response.
        let is_repeated = epoch == member.state.previous_epoch
            && heartbeat.owned.iter().flatten().all(|partition| member.holds(partition));
        if member.state.is_away || epoch != member.state.epoch && !is_repeated {
            return Err(GroupError::FencedEpoch);
        }
        let owned = heartbeat.owned.take();
        self.is_outdated |= member.update(now, heartbeat, search);
        self.assign(now, search);
        self.reconcile(now, id, owned);
        let interval = if self.state() == "Stable" { INTERVAL } else { SHORT_INTERVAL };
        let member = &self.members[id];
        let is_confirmed = epoch != JOINING
            && member.revoking.is_empty()
            && member.confirmed.iter().eq(member.assigned.keys());
        Ok(HeartbeatResult {
            epoch: member.state.epoch,
            interval,
            assignment: (!is_confirmed).then(|| member.partitions()),
        })
    }

    /// A member that is known has lost all partitions, and keeps its target.
    fn join(
        &mut self,
        now: Duration,
        id: &str,
        previous: Option<String>,
        info: &ConsumerInfo,
    ) -> Result<(), GroupError> {
        // Classic instances do not announce their restart.
        let is_running = |member: &ConsumerMember| !member.state.is_away && member.state.classic.is_none();
        if previous.as_ref().is_some_and(|previous| is_running(&self.members[previous])) {
            return Err(GroupError::UnreleasedInstance);
        }
        if self.members.is_empty() {
            self.not_before = now + FIRST_DELAY;
        }
        let old = self.members.remove(previous.as_deref().unwrap_or(id));
        self.is_outdated |= old.is_none();
        let ConsumerMember { topics, target, state: StoredConsumer { assignor, .. }, .. } =
            old.unwrap_or_default();
        let state = StoredConsumer {
            info: info.clone(),
            assignor,
            rebalance: REBALANCE,
            ..StoredConsumer::default()
        };
        self.members
            .insert(id.to_owned(), ConsumerMember { state, topics, target, ..ConsumerMember::default() });
        Ok(())
    }

    pub fn remove(&mut self, id: &str) {
        self.members.remove(id);
        self.is_outdated = true;
    }

    /// Decides who should read what, if the group has changed.
    pub fn assign(&mut self, now: Duration, search: TopicSearch<'_>) {
        if !self.is_outdated || now < self.not_before {
            return;
        }
        // Most members have the same subscription.
        let mut found = BTreeMap::new();
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        for member in self.members.values_mut() {
            member
                .topics
                .clone_from(found.entry(member.state.subscription.clone()).or_insert_with_key(search));
            member.next_search = now + SEARCH_INTERVAL;
            member.state.assignor.into_iter().for_each(|assignor| *votes.entry(assignor).or_default() += 1);
        }
        self.assignor = votes.into_iter().max_by_key(|(_, count)| *count).unwrap_or_default().0;
        let counts = found.into_values().flatten().collect_tree();
        let consumers = self.members.iter().map(|(id, member)| {
            (id.as_str(), Subscriber { topics: &member.topics, partitions: &member.target })
        });
        for (id, target) in self.assignor.assign(&consumers.collect_tree(), &counts) {
            self.members.entry(id).and_modify(|member| member.target = target);
        }
        self.epoch = self.epoch.wrapping_add(1).max(1);
        self.is_outdated = false;
    }

    /// The partitions of a member's target that it does not have yet, and that no other member reads.
    pub fn free_for(&self, id: &str) -> Vec<(TopicId, u16)> {
        let member = &self.members[id];
        let missing = member.target.iter().filter(|partition| !member.assigned.contains_key(partition));
        let is_free = |partition: &&(TopicId, u16)| {
            !self.members.values().any(|other| other.holds(partition))
                || failpoints::is_enabled(Failpoint::AssignedBeforeRevoked)
        };
        missing.filter(is_free).copied().collect()
    }

    /// Brings a consumer nearer to its target.
    fn reconcile(&mut self, now: Duration, id: &str, owned: Option<PartitionSet>) {
        if self.members.get_mut(id).is_none_or(|member| member.revoke(now, owned)) {
            return;
        }
        let free = self.free_for(id);
        let member = self.members.get_mut(id).expect("it has revoked its partitions");
        member.assigned.extend(free.into_iter().map(|partition| (partition, self.epoch)));
        if member.state.epoch != self.epoch {
            member.state.previous_epoch = std::mem::replace(&mut member.state.epoch, self.epoch);
        }
    }

    /// Checks a request of a member about these partitions. An earlier epoch is sufficient if it had them then.
    pub fn check(
        &mut self,
        now: Duration,
        id: &str,
        epoch: Option<i32>,
        mut partitions: impl Iterator<Item = (TopicId, u16)>,
    ) -> Result<(), GroupError> {
        let member = self.members.get_mut(id).ok_or(GroupError::UnknownMember)?;
        let current = Some(member.state.epoch);
        if member.state.classic.is_some() {
            member.last_seen = now;
            return if epoch == current { Ok(()) } else { Err(GroupError::IllegalGeneration) };
        }
        let had = |partition| member.assigned.get(&partition).is_some_and(|since| Some(*since) <= epoch);
        if epoch == current || epoch < current && partitions.all(had) {
            Ok(())
        } else {
            Err(GroupError::StaleEpoch)
        }
    }
}

impl ConsumerMember {
    /// Begins a new session. The consumer keeps its partitions.
    pub fn restore(now: Duration, mut state: StoredConsumer) -> Self {
        let partitions = std::mem::take(&mut state.partitions);
        let mut member = Self { state, last_seen: now, ..Self::default() };
        for (topic, partitions) in partitions {
            for (partition, since) in partitions {
                if since == 0 {
                    member.revoking.insert((topic, partition));
                } else {
                    member.assigned.insert((topic, partition), since);
                }
            }
        }
        member.target = member.partitions();
        member
    }

    pub fn stored(&self) -> StoredConsumer {
        let mut partitions: BTreeMap<TopicId, Vec<_>> = BTreeMap::new();
        let revoking = self.revoking.iter().map(|partition| (partition, &0));
        for ((topic, partition), since) in self.assigned.iter().chain(revoking) {
            partitions.entry(*topic).or_default().push((*partition, *since));
        }
        StoredConsumer { partitions: partitions.into_iter().collect(), ..self.state.clone() }
    }

    /// What it may read now.
    pub fn partitions(&self) -> PartitionSet {
        self.assigned.keys().copied().collect()
    }

    /// Takes back what the consumer should no longer read. Returns whether it still reads some of it.
    fn revoke(&mut self, now: Duration, owned: Option<PartitionSet>) -> bool {
        let Self { target, assigned, revoking, .. } = self;
        let lost = assigned.extract_if(.., |partition, _| !target.contains(partition));
        revoking.extend(lost.map(|(partition, _)| partition));
        if let Some(owned) = owned {
            revoking.retain(|partition| owned.contains(partition));
            self.confirmed = owned;
        }
        let is_waiting = !revoking.is_empty();
        self.deadline = is_waiting.then(|| self.deadline.unwrap_or(now + self.state.rebalance));
        is_waiting
    }

    /// Whether no other consumer may read this partition.
    fn holds(&self, partition: &(TopicId, u16)) -> bool {
        self.assigned.contains_key(partition) || self.revoking.contains(partition)
    }

    /// Takes the settings of a heartbeat. Returns whether partitions have to be assigned again.
    fn update(&mut self, now: Duration, heartbeat: Heartbeat, search: TopicSearch<'_>) -> bool {
        self.last_seen = now;
        let state = &mut self.state;
        state.rebalance = heartbeat.rebalance.unwrap_or(state.rebalance);
        state.session = heartbeat.session.or(state.session);
        let old = state.subscription.clone();
        let subscription = TopicSubscription {
            names: heartbeat.names.unwrap_or(old.names),
            // An empty pattern removes the previous one.
            pattern: heartbeat.pattern.or(old.pattern).filter(|pattern| !pattern.is_empty()),
            identity: heartbeat.identity,
        };
        let assignor = heartbeat.assignor.or(state.assignor);
        let mut is_outdated = std::mem::replace(&mut state.assignor, assignor) != assignor;
        if subscription != state.subscription || now >= self.next_search {
            let topics = search(&subscription);
            is_outdated |= topics != self.topics;
            self.topics = topics;
            self.next_search = now + SEARCH_INTERVAL;
            state.subscription = subscription;
        }
        is_outdated
    }
}

#[cfg(test)]
mod tests;
