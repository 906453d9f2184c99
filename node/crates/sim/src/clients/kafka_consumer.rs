//! A consumer of a Kafka group, with one request at a time. It treats errors as the Java client does.

use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use hcube_coordinator::assignor::PartitionSet;
use hcube_coordinator::classic::{CONSUMERS, ClassicMember, Joined, OpaqueBytes};
use hcube_coordinator::consumer::Heartbeat;
use hcube_coordinator::embedded::{read_assignment, read_subscription, write_assignment, write_partitions};
use hcube_coordinator::error::GroupError;
use hcube_coordinator::request::{GroupRequest, GroupResponse, GroupResult, MemberRef};
use hcube_metadata::{Meta, Topic};

use crate::invariants::violated;

pub(super) const SESSION: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupProtocol {
    /// A classic member that gives up all partitions before it joins.
    Eager,
    /// A classic member that only gives up those that it loses.
    Cooperative,
    Consumer,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ConsumerStep {
    ReserveId,
    Join,
    AwaitJoin,
    Sync(Vec<(String, Bytes)>),
    Work,
}

#[derive(Debug)]
pub(super) struct KafkaConsumer {
    pub protocol: GroupProtocol,
    pub member: MemberRef,
    pub owned: PartitionSet,
    step: ConsumerStep,
}

impl KafkaConsumer {
    pub fn new(id: String, protocol: GroupProtocol) -> Self {
        let step =
            if protocol == GroupProtocol::Consumer { ConsumerStep::Work } else { ConsumerStep::ReserveId };
        Self { protocol, member: MemberRef { id, ..MemberRef::default() }, owned: PartitionSet::new(), step }
    }

    /// Whether it reads its partitions.
    pub fn is_working(&self) -> bool {
        self.step == ConsumerStep::Work && self.member.generation.is_some()
    }

    /// The next request, other than a commit.
    pub fn request(&self, meta: &Meta, topic: &Topic) -> GroupRequest {
        match &self.step {
            ConsumerStep::ReserveId => GroupRequest::ReserveId,
            ConsumerStep::Join => {
                let mut subscription = vec![0, 1, 0, 0, 0, 1];
                subscription.put_uint(topic.name.as_str().len() as u64, 2);
                subscription.put_slice(topic.name.as_str().as_bytes());
                subscription.put_i32(-1);
                write_partitions(&mut subscription, meta, &self.owned);
                let protocols = vec![("sticky".to_owned(), OpaqueBytes(subscription.into()))];
                let member = ClassicMember {
                    session: SESSION,
                    rebalance: SESSION,
                    protocols,
                    ..ClassicMember::default()
                };
                GroupRequest::Join { is_new: false, protocol_type: CONSUMERS.to_owned(), member }
            }
            ConsumerStep::AwaitJoin => GroupRequest::AwaitJoin,
            ConsumerStep::Sync(assignments) => GroupRequest::Sync(assignments.clone()),
            ConsumerStep::Work if self.protocol != GroupProtocol::Consumer => GroupRequest::ClassicHeartbeat,
            ConsumerStep::Work => GroupRequest::ConsumerHeartbeat(Heartbeat {
                epoch: self.member.generation.unwrap_or_default(),
                names: Some(vec![topic.name.to_string()]),
                owned: Some(self.owned.clone()),
                rebalance: Some(SESSION),
                session: Some(SESSION),
                ..Heartbeat::default()
            }),
        }
    }

    /// The request with which it stops.
    pub fn leave(&self) -> GroupRequest {
        if self.protocol == GroupProtocol::Consumer {
            GroupRequest::ConsumerHeartbeat(Heartbeat { epoch: -1, ..Heartbeat::default() })
        } else {
            GroupRequest::Leave(vec![self.member.clone()])
        }
    }

    /// Handles the result of [`Self::request`]. Returns `false` if the consumer has lost its membership.
    pub fn handle(&mut self, meta: &Meta, topic: &Topic, result: GroupResult) -> bool {
        match (result, &self.step) {
            (Ok(GroupResponse::Done), ConsumerStep::ReserveId) => self.step = ConsumerStep::Join,
            (Ok(GroupResponse::Waiting), ConsumerStep::Join) => self.step = ConsumerStep::AwaitJoin,
            (Ok(GroupResponse::Done | GroupResponse::Waiting), _) => {}
            (Ok(GroupResponse::Joined(joined)), _) => {
                self.member.generation = Some(joined.generation);
                self.step = ConsumerStep::Sync(assign(meta, topic, &joined));
            }
            (Ok(GroupResponse::Synced(synced)), _) => {
                let (assigned, _) = read_assignment(meta, &synced.assignment).unwrap_or_default();
                self.step =
                    if self.owned.is_subset(&assigned) { ConsumerStep::Work } else { ConsumerStep::Join };
                self.owned = assigned;
            }
            (Ok(GroupResponse::Heartbeat(result)), _) => {
                self.member.generation = Some(result.epoch);
                self.owned = result.assignment.unwrap_or_else(|| self.owned.clone());
            }
            (
                Err(GroupError::Unavailable | GroupError::DiskFull),
                ConsumerStep::Work | ConsumerStep::ReserveId,
            ) => {}
            (Err(GroupError::Unavailable | GroupError::DiskFull | GroupError::Rebalancing), _) => {
                self.rejoin()
            }
            (Err(GroupError::IllegalGeneration), _) => {
                self.owned.clear();
                self.rejoin();
            }
            (Err(GroupError::UnknownMember | GroupError::FencedEpoch), _) => return false,
            (other, _) => violated("responses are correct", &format!("{self:?} got the response {other:?}")),
        }
        true
    }

    fn rejoin(&mut self) {
        if self.protocol == GroupProtocol::Eager {
            self.owned.clear();
        }
        self.step = ConsumerStep::Join;
    }
}

/// The assignment of a leader. A partition that another member still reads is only assigned in the next generation.
fn assign(meta: &Meta, topic: &Topic, joined: &Joined) -> Vec<(String, Bytes)> {
    let owned = joined.members.iter().map(|(.., bytes)| read_subscription(meta, bytes).unwrap_or_default().1);
    let owned: Vec<_> = owned.collect();
    let share = |(index, (id, ..)): (usize, &(String, _, _))| {
        let partitions =
            (0..topic.partitions).skip(index).step_by(owned.len()).map(|partition| (topic.id, partition));
        let is_free = |partition: &_| {
            owned[index].contains(partition) || !owned.iter().any(|other| other.contains(partition))
        };
        (id.clone(), write_assignment(meta, &partitions.filter(is_free).collect()))
    };
    joined.members.iter().enumerate().map(share).collect()
}
