//! A cluster of peers in memory, and tests of complete requests. The components test single decisions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_core::ids::{NodeId, ProducerId, ShardId, TopicId, Vertex};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::{Retention, slot_of};
use hcube_log::{LogPosition, SortedFileId};
use hcube_protocol::request::{Pull, Reply, StartPosition, StoredBatch, TopicRef};
use hcube_protocol::{Action, Answer, BatchSource, Error, Event, Now, ReadPlan, Request, RequestId, genesis};

use crate::Config;
use crate::kernel::calls::call::{Blocked, Call, Origin};
use crate::kernel::fixture::{first_log, founded, positions_of};
use crate::kernel::step::LeaderStep;
use crate::peer::Peer;

/// Peers in memory. Each write is durable at once, and links deliver all frames in order.
pub(crate) struct TestCluster {
    pub peers: BTreeMap<NodeId, Peer>,
    pub now: Now,
    /// Nodes whose frames are lost, although their links look healthy.
    pub isolated: BTreeSet<NodeId>,
    pub replies: BTreeMap<RequestId, Reply>,
    pub watched: Vec<hcube_protocol::LocalRecords>,
    pub removed_files: Vec<SortedFileId>,
    last_request: u64,
}

/// A request as a client of the peer sends it.
pub(crate) fn call(request: Request) -> Call {
    Call::new(Origin::Client(RequestId(0)), request, 10_000, vec![Vertex(0)])
}

/// What a peer decides about a call for a leader.
pub(crate) fn leader_step(peer: &mut Peer, shard: ShardId, call: Call) -> Result<LeaderStep, Blocked> {
    let id = peer.kernel.calls.insert(call);
    let step = peer.parts.leader_step(&mut peer.kernel.context(), id, shard);
    peer.kernel.calls.remove(id);
    step.map(Option::unwrap)
}

/// A batch of the producer 7.
pub(crate) fn batch(epoch: u32, sequence: u64, records: usize) -> Batch {
    let producer = BatchProducer { id: ProducerId(7), epoch, sequence };
    Batch::build(producer, &vec![Record { value: "text".into(), ..Record::default() }; records]).unwrap()
}

fn read(plan: &ReadPlan) -> Vec<StoredBatch> {
    let in_memory = |source: &BatchSource| match source {
        BatchSource::Memory(stored) => stored.clone(),
        other => panic!("not in memory: {other:?}"),
    };
    plan.sources.iter().map(in_memory).collect()
}

impl TestCluster {
    /// Starts a cluster with two slots, and waits until each shard has its preferred leader.
    pub fn new(peers: u16) -> Self {
        let meta = founded(peers);
        let now = Now { mono_ms: 0, wall_ms: 1_700_000_000_000 };
        let start = |node: &NodeId| {
            let recovery = first_log(genesis::genesis_ops(&meta, *node));
            let read = |_: LogPosition| -> std::io::Result<Bytes> { panic!("the log is empty") };
            (*node, Peer::start(Config::default(), *node, &recovery, read, now, node.0).unwrap())
        };
        let peers = meta.members.keys().map(start).collect();
        let (isolated, replies) = (BTreeSet::new(), BTreeMap::new());
        let mut cluster = Self {
            peers,
            now,
            isolated,
            replies,
            watched: Vec::new(),
            removed_files: Vec::new(),
            last_request: 0,
        };
        for node in meta.members.keys() {
            for other in meta.members.keys().filter(|other| *other != node) {
                let feature_level = Config::default().feature_level;
                cluster.event(*node, Event::LinkUp { node: *other, feature_level });
            }
        }
        let leads = |cluster: &Self| {
            meta.shards().all(|(shard, placement)| {
                cluster.peers[&placement.leader].kernel.replicas.is_ready_leader(shard)
            })
        };
        cluster.wait_until(leads);
        cluster
    }

    /// Handles an event, and everything that follows from it.
    pub fn event(&mut self, node: NodeId, event: Event) {
        let mut events = vec![(node, event)];
        while !events.is_empty() {
            for (node, event) in events.drain(..) {
                self.peers.get_mut(&node).unwrap().handle_event(self.now, event);
            }
            for (node, peer) in &mut self.peers {
                for action in peer.take_actions() {
                    match action {
                        Action::Write(write) => {
                            let positions = positions_of(&write);
                            events.push((*node, Event::Written { number: write.number, positions }));
                        }
                        Action::Send { to, frame } => {
                            if !self.isolated.contains(node) && !self.isolated.contains(&to) {
                                events.push((to, Event::Frame { from: *node, frame }));
                            }
                        }
                        Action::Reply { id, reply } => _ = self.replies.insert(id, reply),
                        Action::Read { token, plan } => {
                            events.push((*node, Event::ReadDone { token, result: Ok(read(&plan)) }));
                        }
                        Action::Watched { found, .. } => self.watched.extend(found),
                        Action::RemoveFiles(files) => self.removed_files.extend(files),
                        Action::Repair(_) => {}
                        other => panic!("unexpected action: {other:?}"),
                    }
                }
            }
        }
    }

    pub fn peer(&mut self, node: NodeId) -> &mut Peer {
        self.peers.get_mut(&node).unwrap()
    }

    /// Advances the time by 100 ms.
    pub fn tick(&mut self) {
        self.now.mono_ms += 100;
        self.now.wall_ms += 100;
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            self.event(node, Event::Tick);
        }
    }

    pub fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) {
        for _ in 0..200 {
            if condition(self) {
                return;
            }
            self.tick();
        }
        panic!("the condition is not met within 20 seconds");
    }

    /// Sends a request to a peer without waiting for the response.
    pub fn send(&mut self, node: NodeId, request: Request) -> RequestId {
        self.last_request += 1;
        let id = RequestId(self.last_request);
        self.event(node, Event::Request { id, request, timeout_ms: 10_000, connection: None });
        id
    }

    /// Sends a request to a peer and waits for the response.
    pub fn request(&mut self, node: NodeId, request: Request) -> Reply {
        let id = self.send(node, request);
        self.wait_until(|cluster| cluster.replies.contains_key(&id));
        self.replies.remove(&id).unwrap()
    }

    /// The response to a request, if it has arrived.
    pub fn reply(&self, id: RequestId) -> Option<&Result<Answer, Error>> {
        self.replies.get(&id).map(|reply| &reply.result)
    }

    pub fn create_topic(&mut self, name: &str) -> TopicRef {
        let (name, id, retention) = (name.parse().unwrap(), TopicId(5), Retention::default());
        let create = Request::CreateTopic { name, id, partitions: 1, retention, owner: String::new() };
        match self.request(NodeId(1), create).result {
            Ok(Answer::Topic(topic)) => TopicRef { name: topic.name, id: topic.id, version: topic.version },
            other => panic!("{other:?}"),
        }
    }

    /// The shard of a topic's only partition, with its leader.
    pub fn slot_of(&self, topic: &TopicRef) -> (ShardId, NodeId) {
        let shard = slot_of(&topic.name, 0, 2).into();
        let leader = self.peers.iter().find(|(_, peer)| peer.kernel.replicas.is_ready_leader(shard));
        (shard, *leader.expect("the slot has a leader").0)
    }

    /// A node with a replica of the shard that does not lead it.
    pub fn follower(&self, shard: ShardId) -> NodeId {
        let follows = |peer: &Peer| {
            peer.kernel.replicas.shards().replica(shard).is_some() && !peer.kernel.replicas.leads(shard)
        };
        *self.peers.iter().find(|(_, peer)| follows(peer)).unwrap().0
    }
}

pub(crate) fn publish(topic: &TopicRef, batch: Batch) -> Request {
    Request::Publish { topic: topic.clone(), partition: 0, batch }
}

/// A pull of a topic's only partition.
pub(crate) fn pull(topic: &TopicRef, from: StartPosition, wait_ms: u32) -> Pull {
    Pull {
        topic: topic.clone(),
        partition: 0,
        from,
        max_records: 100,
        max_bytes: 1 << 20,
        wait_ms,
        replica: None,
        leader: false,
        isolation: Default::default(),
        may_lag: false,
    }
}

#[test]
fn every_peer_takes_publishes_and_returns_the_same_records() {
    let mut cluster = TestCluster::new(4);
    let topic = cluster.create_topic("orders");
    for node in 1..=4 {
        let published = cluster.request(NodeId(node), publish(&topic, batch(1, node - 1, 1)));
        let Ok(Answer::Published { base_offset, duplicate: false, replicas: 3, .. }) = published.result
        else {
            panic!("{published:?}");
        };
        assert_eq!(base_offset, node - 1);
    }
    cluster.tick();
    let answers: Vec<_> = (1..=4)
        .map(|node| {
            let request = Request::Pull(pull(&topic, StartPosition::Earliest, 0));
            cluster.request(NodeId(node), request).result.unwrap()
        })
        .collect();
    let Answer::Pulled { batches, high_watermark: 4, .. } = &answers[0] else { panic!("{answers:?}") };
    assert_eq!(batches.iter().map(|stored| stored.base_offset).collect::<Vec<_>>(), [0, 1, 2, 3]);
    assert!(answers.iter().all(|answer| *answer == answers[0]));
}

#[test]
fn a_repeated_publish_returns_the_offset_of_the_first() {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("orders");
    for duplicates in [false, true, true] {
        let published = cluster.request(NodeId(2), publish(&topic, batch(1, 0, 3))).result;
        assert!(
            matches!(published, Ok(Answer::Published { base_offset: 0, records: 3, duplicate, .. })
                if duplicate == duplicates),
            "{published:?}"
        );
    }
}

#[test]
fn a_poll_ends_with_the_next_record() {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("orders");
    let polls: Vec<_> = (1..=3)
        .map(|node| cluster.send(NodeId(node), Request::Pull(pull(&topic, StartPosition::Offset(0), 5_000))))
        .collect();
    cluster.tick();
    assert!(polls.iter().all(|poll| cluster.reply(*poll).is_none()));
    cluster.request(NodeId(1), publish(&topic, batch(1, 0, 1)));
    cluster.tick();
    for poll in polls {
        let reply = cluster.reply(poll);
        assert!(matches!(reply, Some(Ok(Answer::Pulled { batches, .. })) if batches.len() == 1), "{reply:?}");
    }
}

#[test]
fn a_publish_is_not_acknowledged_without_a_majority() {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("orders");
    cluster.request(NodeId(1), publish(&topic, batch(1, 0, 1)));
    let (_, leader) = cluster.slot_of(&topic);
    cluster.isolated.insert(leader);
    let lost = cluster.send(leader, publish(&topic, batch(1, 1, 1)));
    (0..100).for_each(|_| cluster.tick());
    assert_eq!(cluster.reply(lost), Some(&Err(Error::OutcomeUnknown)));
    // The others continue without the batch, and the old leader follows them later.
    let (_, next) = cluster.slot_of(&topic);
    for (node, is_duplicate) in [(next, false), (leader, true)] {
        let published = cluster.request(node, publish(&topic, batch(1, 1, 1))).result;
        assert!(
            matches!(published, Ok(Answer::Published { base_offset: 1, duplicate, .. })
                if duplicate == is_duplicate),
            "{published:?}"
        );
        cluster.isolated.clear();
        // A peer that is cut off refuses requests until it hears the others.
        (0..10).for_each(|_| cluster.tick());
    }
}

#[test]
fn an_idle_peer_sends_all_heartbeats_with_its_pulses() {
    let mut cluster = TestCluster::new(3);
    // Leaderships that begin at even and at odd ticks.
    let node = NodeId(1);
    for shard in cluster.peer(NodeId(2)).kernel.replicas.slots_led().into_iter().take(2) {
        let replica = cluster.peer(node).kernel.replicas.shards().replica(shard).unwrap();
        cluster.peer(NodeId(2)).kernel.replicas.transfer_leadership(shard, replica);
        cluster.tick();
    }
    (0..2).for_each(|_| cluster.tick());
    let mut sends = [100, 200].map(|later_ms| {
        let now = Now { mono_ms: cluster.now.mono_ms + later_ms, ..cluster.now };
        cluster.peer(node).handle_event(now, Event::Tick);
        cluster.peer(node).take_actions().iter().any(|action| matches!(action, Action::Send { .. }))
    });
    sends.sort_unstable();
    assert_eq!(sends, [false, true]);
}

#[test]
fn an_idle_follower_is_in_sync_until_it_falls_silent() {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("orders");
    let (shard, leader) = cluster.slot_of(&topic);
    let follower = cluster.follower(shard);
    let lagging = |cluster: &mut TestCluster| {
        let kernel = &cluster.peer(leader).kernel;
        let replicas = kernel.replicas.replica_states(&kernel.env, shard).into_iter();
        replicas.filter(|replica| !replica.in_sync).map(|replica| replica.node).collect::<Vec<_>>()
    };
    for tick in 0..3 * hcube_consensus::ELECTION_TICKS {
        cluster.now.mono_ms += 100;
        let now = cluster.now;
        cluster.peer(leader).handle_event(now, Event::Tick);
        assert_eq!(lagging(&mut cluster), [], "before the responses to tick {tick}");
        for node in (1..=3).map(NodeId).filter(|node| *node != leader) {
            cluster.event(node, Event::Tick);
        }
    }
    cluster.isolated.insert(follower);
    (0..hcube_consensus::ELECTION_TICKS).for_each(|_| cluster.tick());
    assert_eq!(lagging(&mut cluster), [follower]);
}
