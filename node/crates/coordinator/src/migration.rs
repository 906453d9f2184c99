//! Lets a running group change its protocol, one member at a time.
//!
//! While any member uses the protocol `consumer`, the coordinator assigns the partitions of all members. It translates the requests
//! of the classic ones: a heartbeat makes them join again if their partitions change, a join reports what they still read, and a sync
//! returns their assignment. When the last member of the newer protocol has left, the others rebalance as a classic group.

use std::time::Duration;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::tree::CollectTree as _;
use hcube_metadata::Meta;

use crate::assignor::PartitionSet;
use crate::classic::{CONSUMERS, ClassicGroup, ClassicMember, Joined, OpaqueBytes, StoredGeneration, Synced};
use crate::consumer::{
    ConsumerInfo, ConsumerMember, Heartbeat, JOINING, ModernGroup, StoredConsumer, TopicSearch,
};
use crate::embedded::{read_assignment, write_assignment};
use crate::error::GroupError;
use crate::topics::{GroupCaller, TopicSubscription};

/// Assignors whose members need no user data in their assignments. librdkafka still sends some.
const PLAIN_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// The same members, whose partitions the coordinator assigns from now on.
pub(crate) fn upgrade(now: Duration, meta: &Meta, group: &ClassicGroup) -> Result<ModernGroup, GroupError> {
    let mut members = group.members.values().map(|session| &session.member);
    let is_custom = |member: &ClassicMember| {
        let has_user_data = read_assignment(meta, &member.assignment.0).is_some_and(|(_, has_any)| has_any);
        group.protocol_type != CONSUMERS
            || member.subscription(meta).is_none()
            || has_user_data && !PLAIN_ASSIGNORS.contains(&group.protocol.as_str())
    };
    if members.any(is_custom) {
        return Err(GroupError::CustomAssignor);
    }
    let members = group.members.iter().map(|(id, session)| (id.clone(), adopt(now, meta, &session.member)));
    Ok(ModernGroup::restore(group.generation, members.collect_tree()))
}

/// A classic member that keeps its partitions. Without an assignment, it has those with which it has joined.
pub(crate) fn adopt(now: Duration, meta: &Meta, member: &ClassicMember) -> ConsumerMember {
    let (names, mut owned) = member.subscription(meta).unwrap_or_default();
    let mut assigned =
        read_assignment(meta, &member.assignment.0).map_or_else(|| owned.clone(), |(all, _)| all);
    if failpoints::is_enabled(Failpoint::MigrationForgetsAssignments) {
        (owned, assigned) = (PartitionSet::new(), PartitionSet::new());
    }
    let state = StoredConsumer {
        info: info_of(member),
        epoch: member.generation,
        subscription: TopicSubscription { names, ..TopicSubscription::default() },
        rebalance: member.rebalance,
        session: Some(member.session),
        classic: Some(ClassicMember { assignment: OpaqueBytes::default(), ..member.clone() }),
        ..StoredConsumer::default()
    };
    let mut adopted = ConsumerMember::restore(now, state);
    adopted.assigned = assigned.iter().map(|partition| (*partition, member.generation.max(1))).collect_tree();
    adopted.revoking = &owned - &assigned;
    adopted.target = assigned;
    adopted
}

/// The members as a classic group that rebalances, if none uses the newer protocol.
pub(crate) fn downgrade(now: Duration, meta: &Meta, group: &ModernGroup) -> Option<ClassicGroup> {
    let members = group.members.iter().map(|(id, member)| {
        let classic = member.state.classic.clone()?;
        let assignment = OpaqueBytes(write_assignment(meta, &member.partitions()));
        Some((id.clone(), ClassicMember { generation: member.state.epoch, assignment, ..classic }))
    });
    let stored = StoredGeneration { protocol_type: CONSUMERS.to_owned(), ..StoredGeneration::default() };
    Some(ClassicGroup::restore(now, group.epoch, stored, members.collect::<Option<_>>()?))
}

pub(crate) fn info_of(member: &ClassicMember) -> ConsumerInfo {
    let ClassicMember { instance, client, host, .. } = member;
    ConsumerInfo { instance: instance.clone(), client: client.clone(), host: host.clone(), rack: None }
}

impl ModernGroup {
    /// What a classic member has joined with.
    pub(crate) fn classic(&self, id: &str) -> Result<&ClassicMember, GroupError> {
        self.members.get(id).and_then(|member| member.state.classic.as_ref()).ok_or(GroupError::UnknownMember)
    }

    /// The response names no leader, so that no member computes an assignment.
    pub(crate) fn classic_join(
        &mut self,
        (now, meta): (Duration, &Meta),
        (id, previous): (&str, Option<String>),
        client: &GroupCaller,
        member: ClassicMember,
    ) -> Result<Joined, GroupError> {
        let others =
            self.members.iter().filter(|(other, _)| *other != id && Some(*other) != previous.as_ref());
        let is_consistent =
            member.common_protocol(others.filter_map(|(_, other)| other.state.classic.as_ref()));
        let (names, owned) =
            is_consistent.and(member.subscription(meta)).ok_or(GroupError::InconsistentProtocol)?;
        let heartbeat = Heartbeat {
            epoch: self.members.get(id).map_or(JOINING, |member| member.state.epoch),
            info: info_of(&member),
            identity: client.identity.clone(),
            names: Some(names),
            owned: Some(owned),
            rebalance: Some(member.rebalance),
            session: Some(member.session),
            ..Heartbeat::default()
        };
        if let Some(previous) = previous.as_ref().and_then(|previous| self.members.get_mut(previous)) {
            previous.state.is_away = true;
        }
        let generation =
            self.heartbeat(now, (id, previous), heartbeat, &|topics| client.search(meta, topics))?.epoch;
        let protocol = member.protocols[0].0.clone();
        self.members.entry(id.to_owned()).and_modify(|joined| joined.state.classic = Some(member));
        Ok(Joined { generation, protocol_type: CONSUMERS.to_owned(), protocol, ..Joined::default() })
    }

    pub(crate) fn classic_sync(&self, meta: &Meta, id: &str) -> Result<Synced, GroupError> {
        let protocol = self.classic(id)?.protocols.first().map(|(name, _)| name.clone()).unwrap_or_default();
        let assignment = write_assignment(meta, &self.members[id].partitions());
        Ok(Synced { protocol_type: CONSUMERS.to_owned(), protocol, assignment })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        now: Duration,
        id: &str,
        search: TopicSearch<'_>,
    ) -> Result<(), GroupError> {
        self.classic(id)?;
        self.assign(now, search);
        let gains = !self.free_for(id).is_empty();
        let Some(member) = self.members.get_mut(id) else { return Ok(()) };
        let loses =
            !member.revoking.is_empty() || member.assigned.keys().any(|one| !member.target.contains(one));
        member.deadline = (gains || loses).then(|| member.deadline.unwrap_or(now + member.state.rebalance));
        if gains || loses { Err(GroupError::Rebalancing) } else { Ok(()) }
    }
}
