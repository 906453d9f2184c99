//! A coordinator with a log in memory, as its clients see it. The simulator runs it on the real log, under faults.

mod limits;
mod members;
mod storage;

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};
use hcube_core::ids::{ClusterId, Incarnation, TopicId, Vertex};
use hcube_core::meta::Founder;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::{Retention, kafka_groups_topic};
use hcube_metadata::{MetaCommand, Topic, genesis};
use hcube_protocol::coordinator::CoordinatorEpoch;
use hcube_protocol::request::{StartPosition, StoredBatch, TopicRef};
use hcube_protocol::{Answer, Error, Request};

use super::*;
use crate::assignor::PartitionSet;
use crate::classic::{CONSUMERS, ClassicMember, Joined, OpaqueBytes};
use crate::embedded::{read_assignment, write_assignment, write_partitions};
use crate::entry::Commit;
use crate::request::{GroupRequest, GroupResponse, GroupResult, GroupView, MemberRef, decode};
use crate::topics::GroupCaller;

const TOPIC: TopicId = TopicId(1);
const SESSION: Duration = Duration::from_secs(10);
const EPOCH: CoordinatorEpoch = CoordinatorEpoch { partition: 0, number: 1 };

struct TestPeer {
    coordinator: Coordinator,
    meta: Meta,
    now_ms: u64,
    /// The messages from the offset `start` on.
    log: Vec<Record>,
    start: u64,
    appends: usize,
    is_full: bool,
    group: GroupId,
    client: GroupCaller,
    calls: u64,
    responses: BTreeMap<u64, GroupResult>,
}

impl TestPeer {
    /// With a topic `t` of two partitions.
    fn new(config: Config) -> Self {
        let founder = Founder {
            incarnation: Incarnation(1),
            vertex: Vertex(0),
            zone: String::new(),
            peer_address: "a:1".into(),
            client_address: "a:2".into(),
        };
        let mut meta = genesis(ClusterId(1), vec![founder], 8, 1).unwrap();
        meta.feature_level = hcube_core::feature::NEWEST;
        let (name, retention) = ("t".parse().unwrap(), Retention::default());
        let topic = Topic {
            id: TOPIC,
            name,
            partitions: 2,
            retention,
            version: 0,
            owner: String::new(),
            groups: Vec::new(),
        };
        meta.apply(MetaCommand::CreateTopic(topic)).unwrap();
        let mut peer = Self {
            coordinator: Coordinator::new(config),
            meta,
            now_ms: 0,
            log: Vec::new(),
            start: 0,
            appends: 0,
            is_full: false,
            group: GroupId::parse("g"),
            client: GroupCaller::default(),
            calls: 0,
            responses: BTreeMap::new(),
        };
        peer.elect();
        peer
    }

    /// Lets a new coordinator load the log.
    fn elect(&mut self) {
        let topic = TopicRef { name: kafka_groups_topic(), id: TopicId(9), version: 1 };
        self.run(vec![CoordinatorInput::Elected {
            epoch: EPOCH,
            topic,
            end: self.start + self.log.len() as u64,
        }]);
    }

    fn run(&mut self, inputs: Vec<CoordinatorInput>) {
        let mut outputs = VecDeque::from(self.coordinator.handle(self.now_ms, &self.meta, inputs));
        while let Some(output) = outputs.pop_front() {
            match output {
                CoordinatorOutput::Respond { call, body } => {
                    assert!(self.responses.insert(call, decode(&Answer::Coordinated(body))).is_none());
                }
                CoordinatorOutput::Request { request, .. } => {
                    let inputs = self.execute(request);
                    outputs.extend(self.coordinator.handle(self.now_ms, &self.meta, inputs));
                }
            }
        }
    }

    fn execute(&mut self, request: Request) -> Vec<CoordinatorInput> {
        let mut inputs = Vec::new();
        let result = match request {
            Request::Publish { .. } if self.is_full => Err(Error::DiskFull),
            Request::Publish { batch, .. } => {
                self.appends += 1;
                inputs.push(self.append(&batch.records().unwrap()));
                let records = batch.records_count();
                Ok(Answer::Published {
                    base_offset: 0,
                    records,
                    timestamp_ms: 0,
                    duplicate: false,
                    replicas: 1,
                })
            }
            Request::Pull(pull) => {
                let from = if let StartPosition::Offset(from) = pull.from { from } else { self.start };
                let batches = vec![stored(from, &self.log[(from - self.start) as usize..][..1])];
                Ok(Answer::Pulled { from, batches, high_watermark: 0, log_start: self.start, ends: None })
            }
            Request::DeleteRecords { before, .. } => {
                self.log.drain(..(before - self.start) as usize);
                self.start = before;
                Ok(Answer::Done)
            }
            other => panic!("{other:?}"),
        };
        inputs.push(CoordinatorInput::Reply { epoch: EPOCH, result });
        inputs
    }

    fn append(&mut self, records: &[Record]) -> CoordinatorInput {
        let batch = stored(self.start + self.log.len() as u64, records);
        self.log.extend_from_slice(records);
        CoordinatorInput::Committed { partition: 0, batch }
    }

    fn pass(&mut self, time: Duration) {
        for _ in 0..time.as_millis().div_ceil(500) {
            self.now_ms += 500;
            self.run(vec![CoordinatorInput::Tick { partition: 0, retention_ms: Some(self.now_ms) }]);
        }
    }

    fn input(&mut self, member: MemberRef, request: GroupRequest) -> CoordinatorInput {
        self.calls += 1;
        let call = GroupCall { group: self.group.clone(), client: self.client.clone(), member, request };
        CoordinatorInput::Request {
            partition: 0,
            call: self.calls,
            body: postcard::to_allocvec(&call).unwrap().into(),
        }
    }

    /// Sends a request, and returns its number.
    fn send(&mut self, member: MemberRef, request: GroupRequest) -> u64 {
        let input = self.input(member, request);
        self.run(vec![input]);
        self.calls
    }

    /// Waits for a response.
    fn response(&mut self, call: u64) -> GroupResult {
        for _ in 0..10 {
            if let Some(result) = self.responses.remove(&call) {
                return result;
            }
            self.pass(Duration::from_millis(500));
        }
        panic!("no response");
    }

    fn call(&mut self, member: MemberRef, request: GroupRequest) -> GroupResult {
        let call = self.send(member, request);
        self.response(call)
    }

    fn commit(&mut self, member: MemberRef, offset: i64) -> Result<(), GroupError> {
        self.call(member, commit(offset)).map(drop)
    }

    fn describe(&mut self) -> GroupView {
        self.call(MemberRef::default(), GroupRequest::Describe)
            .unwrap()
            .into_groups()
            .pop()
            .unwrap_or_default()
    }

    fn offset(&mut self) -> Option<i64> {
        self.describe().offsets.first().map(|(.., offset)| *offset)
    }

    /// A classic member that reads these partitions of `t`.
    fn classic(&self, owned: &[u16]) -> ClassicMember {
        let mut subscription = vec![0, 1, 0, 0, 0, 1, 0, 1, b't'];
        subscription.put_i32(-1);
        write_partitions(&mut subscription, &self.meta, &partitions(owned));
        let protocols = vec![("range".to_owned(), OpaqueBytes(subscription.into()))];
        ClassicMember { session: SESSION, rebalance: 3 * SESSION, protocols, ..ClassicMember::default() }
    }

    fn send_join(&mut self, id: &str, is_new: bool, member: ClassicMember) -> u64 {
        let sender = MemberRef { id: id.to_owned(), instance: member.instance.clone(), generation: None };
        self.send(sender, GroupRequest::Join { is_new, protocol_type: CONSUMERS.to_owned(), member })
    }

    fn join(&mut self, id: &str, is_new: bool, member: ClassicMember) -> Result<Joined, GroupError> {
        let call = self.send_join(id, is_new, member);
        self.response(call).map(|response| match response {
            GroupResponse::Joined(joined) => joined,
            other => panic!("{other:?}"),
        })
    }

    /// Returns the partitions of the member.
    fn sync(&mut self, member: MemberRef, assignments: &[(&str, &[u16])]) -> Vec<u16> {
        let encode =
            |(id, all): &(&str, &[u16])| ((*id).to_owned(), write_assignment(&self.meta, &partitions(all)));
        let assignments: Vec<(String, Bytes)> = assignments.iter().map(encode).collect();
        let Ok(GroupResponse::Synced(synced)) = self.call(member, GroupRequest::Sync(assignments)) else {
            panic!("not synced")
        };
        read_assignment(&self.meta, &synced.assignment)
            .unwrap()
            .0
            .into_iter()
            .map(|(_, partition)| partition)
            .collect()
    }

    fn heartbeat(&mut self, id: &str, generation: i32) -> Result<(), GroupError> {
        self.call(member(id, generation), GroupRequest::ClassicHeartbeat).map(drop)
    }

    /// A group in generation 1, whose member `a` reads both partitions.
    fn with_member(mut self) -> Self {
        assert_eq!(self.join("a", true, self.classic(&[])).unwrap().generation, 1);
        assert_eq!(self.sync(member("a", 1), &[("a", &[0, 1])]), [0, 1]);
        self
    }
}

fn peer() -> TestPeer {
    TestPeer::new(Config::default())
}

fn member(id: &str, generation: i32) -> MemberRef {
    MemberRef { id: id.to_owned(), instance: None, generation: Some(generation) }
}

fn partitions(numbers: &[u16]) -> PartitionSet {
    numbers.iter().map(|number| (TOPIC, *number)).collect()
}

fn commit(offset: i64) -> GroupRequest {
    GroupRequest::Commit(vec![(TOPIC, 0, Commit { offset, topic_version: 1, ..Commit::default() })])
}

fn stored(base_offset: u64, records: &[Record]) -> StoredBatch {
    let batch = Batch::build(BatchProducer::default(), records).unwrap().bytes().clone();
    StoredBatch { base_offset, timestamp_ms: 0, batch }
}
