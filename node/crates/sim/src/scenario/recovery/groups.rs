//! A group of hcube and one of Kafka, which read the first partition of a recovery. Neither may skip a new message.

use hcube_broker::holes::{DeliveryLimits, fit_lease};
use hcube_coordinator::entry::Commit;
use hcube_coordinator::id::GroupId;
use hcube_coordinator::request::{GroupCall, GroupRequest, GroupResponse, MemberRef, decode};
use hcube_coordinator::topics::GroupCaller;
use hcube_core::consumer_group::GroupSettings;
use hcube_core::topic::kafka_groups_topic;
use hcube_protocol::command::{DeliveryOutcome, GroupChange};
use hcube_protocol::request::{Consume, LeasedRun, Take, TopicRef};
use hcube_protocol::{Answer, Request};

use super::cluster::{RecoveringCluster, SECOND_US};
use crate::invariants::{check, violated};
use crate::scenario::HEALING_US;

const NAME: &str = "no group skips a new message";

impl RecoveringCluster {
    pub fn create_groups(&mut self) {
        let log = self.create_topic(kafka_groups_topic().as_str(), 3, 1);
        let TopicRef { name: topic, id, .. } = self.topics[0].clone();
        let settings =
            GroupSettings { lease_ms: 2_000, attempts: 1_000, backoff_ms: vec![0], ..Default::default() };
        let name = "workers".parse().expect("a valid name");
        let Answer::Topic(topic) =
            self.succeed(&Request::PutGroup { topic, id, name, settings: Some(settings) })
        else {
            unreachable!("a group was created")
        };
        self.groups.known = Some((topic.groups[0].id, log));
    }

    /// Lets both groups finish the newest acknowledged message.
    pub fn advance_groups(&mut self) {
        let topic = self.topics[0].clone();
        let newest = self.acknowledged.iter().rfind(|message| message.partition == (topic.id, 0));
        let Some(newest) = newest.map(|message| message.offset) else { return };
        let stored = self.read(&topic, 0, None);
        let end_us = self.sim.time_us + HEALING_US;
        let mut is_done = false;
        while !is_done {
            check!(NAME, self.sim.time_us < end_us, "offset {newest} is not delivered");
            let Some(run) = self.consume(Vec::new(), true) else { continue };
            let limits = DeliveryLimits { records: u64::MAX, runs: 1 };
            let offsets = stored.range(run.first..).map(|(offset, _)| *offset);
            let fitted = fit_lease(&run, offsets, run.end, limits);
            is_done = fitted.offsets.contains(&newest);
            self.groups.delivered.extend(fitted.offsets.clone());
            let (first, end) = (fitted.offsets.start, fitted.offsets.end);
            let done = GroupChange::Settle { outcome: DeliveryOutcome::Done, lease: run.lease, first, end };
            self.consume(fitted.changes.into_iter().chain((first < end).then_some(done)).collect(), false);
        }
        let offset = newest.cast_signed() + 1;
        let commit = Commit { offset, topic_version: topic.version, ..Commit::default() };
        self.coordinate(&GroupRequest::Commit(vec![(topic.id, 0, commit)]));
    }

    fn consume(&mut self, changes: Vec<GroupChange>, takes: bool) -> Option<LeasedRun> {
        let (group, _) = self.groups.known.clone().expect("the groups exist");
        let holder = self.sim.streams.clients.next_u64();
        let take = takes.then_some(Take { holder, max_records: 100, max_bytes: 1 << 20, wait_ms: 500 });
        let topic = self.topics[0].clone();
        match self.succeed(&Request::Consume(Consume { topic, partition: 0, group, changes, take })) {
            Answer::Consumed { run, .. } => run,
            other => violated("responses are correct", &format!("a consumer got {other:?}")),
        }
    }

    fn coordinate(&mut self, request: &GroupRequest) -> GroupResponse {
        let (_, log) = self.groups.known.clone().expect("the groups exist");
        let end_us = self.sim.time_us + HEALING_US;
        loop {
            let call = GroupCall {
                group: GroupId::parse("readers"),
                client: GroupCaller::default(),
                member: MemberRef::default(),
                request: request.clone(),
            };
            match decode(&self.succeed(&call.encode(log.clone(), 0))) {
                Ok(response) => return response,
                Err(error) => check!("requests succeed", self.sim.time_us < end_us, "{request:?}: {error:?}"),
            }
            self.wait(SECOND_US / 10);
        }
    }

    /// Publishes new messages, and checks that both groups get to see them.
    pub fn check_groups(&mut self) {
        let GroupResponse::Offsets(offsets) = self.coordinate(&GroupRequest::Offsets(None)) else {
            violated("responses are correct", "the coordinator sent no offsets")
        };
        let committed = offsets.iter().flatten().map(|(.., commit)| commit.offset).max().unwrap_or(0);
        let first = self.acknowledged.len();
        self.groups.delivered.clear();
        self.publish_rounds(2);
        for message in self.acknowledged[first..].iter().filter(|new| new.partition == (self.topics[0].id, 0))
        {
            check!(
                NAME,
                self.groups.delivered.contains(&message.offset) && committed <= message.offset.cast_signed(),
                "a new message has offset {}; Kafka's group is at {committed}",
                message.offset
            );
        }
    }
}
