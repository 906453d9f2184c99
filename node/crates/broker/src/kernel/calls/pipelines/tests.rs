//! Tests of pipelines whose frames are lost, late or sent to an old leader.

use std::sync::Arc;

use hcube_core::feature;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_protocol::request::{Answer, Error, TopicRef};
use hcube_protocol::{Action, Event, Frame, PublishConnection, RequestId};

use super::*;
use crate::peer::tests::{TestCluster, publish};

struct Fixture {
    cluster: TestCluster,
    topic: TopicRef,
    leader: NodeId,
    /// The peer of the connection.
    follower: NodeId,
}

impl Fixture {
    fn new() -> Self {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        Self { cluster, topic, leader, follower }
    }

    /// Publishes a record without a sequence, and returns the frames that the follower sends because of it.
    fn publish(&mut self, number: u64) -> Vec<Frame> {
        let batch = Batch::build(BatchProducer::default(), &[Record::default()]).unwrap();
        let connection = Some(PublishConnection { id: ConnectionId(1), may_begin_anywhere: false });
        let (id, request) = (RequestId(100 + number), publish(&self.topic, batch));
        let timeout_ms = 500 * u32::try_from(number + 1).unwrap();
        let peer = self.cluster.peers.get_mut(&self.follower).unwrap();
        peer.handle_event(self.cluster.now, Event::Request { id, request, timeout_ms, connection });
        let frame = |action| if let Action::Send { frame, .. } = action { Some(frame) } else { None };
        peer.take_actions().into_iter().filter_map(frame).collect()
    }

    fn deliver(&mut self, frames: Vec<Frame>) {
        for frame in frames {
            let frame = Frame::decode(frame.encode().into()).unwrap();
            self.cluster.event(self.leader, Event::Frame { from: self.follower, frame });
        }
    }

    fn offset(&mut self, number: u64) -> Result<u64, Error> {
        let id = RequestId(100 + number);
        self.cluster.wait_until(|cluster| cluster.replies.contains_key(&id));
        match self.cluster.replies[&id].result.clone()? {
            Answer::Published { base_offset, .. } => Ok(base_offset),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn publishes_are_forwarded_without_waiting_for_each_other() {
    let mut fixture = Fixture::new();
    let frames: Vec<Frame> = (0..5).flat_map(|number| fixture.publish(number)).collect();
    assert_eq!(frames.len(), 5);
    fixture.deliver(frames);
    assert_eq!([0, 1, 2, 3, 4].map(|number| fixture.offset(number)), [0, 1, 2, 3, 4].map(Ok));
    assert!(fixture.cluster.peers[&fixture.follower].kernel.calls.pipelines.all.is_empty());
}

#[test]
fn frames_that_overtake_are_sent_again() {
    let mut fixture = Fixture::new();
    let frames: Vec<Frame> = (0..3).flat_map(|number| fixture.publish(number)).collect();
    fixture.deliver(frames.into_iter().rev().collect());
    assert_eq!([0, 1, 2].map(|number| fixture.offset(number)), [0, 1, 2].map(Ok));
}

#[test]
fn a_publish_with_an_unknown_outcome_is_not_stored_behind_its_successor() {
    let mut fixture = Fixture::new();
    let late = fixture.publish(0);
    assert_eq!(fixture.offset(0), Err(Error::OutcomeUnknown));
    for (number, frames) in [(1, Vec::new()), (2, late)] {
        fixture.deliver(frames);
        let frames = fixture.publish(number);
        fixture.deliver(frames);
        assert_eq!(fixture.offset(number), Ok(number - 1));
    }
}

#[test]
fn the_leader_names_its_term_to_a_sender_with_another_one() {
    let mut fixture = Fixture::new();
    fixture.cluster.peers.get_mut(&fixture.follower).unwrap().kernel.calls.pipelines.terms.clear();
    let frames: Vec<Frame> = (0..2).flat_map(|number| fixture.publish(number)).collect();
    fixture.deliver(frames);
    assert_eq!([0, 1].map(|number| fixture.offset(number)), [0, 1].map(Ok));
}

#[test]
fn older_peers_get_one_publish_at_a_time() {
    let mut fixture = Fixture::new();
    let peer = fixture.cluster.peers.get_mut(&fixture.follower).unwrap();
    Arc::make_mut(&mut peer.kernel.env.meta).feature_level = feature::PUBLISH_ORDER - 1;
    let frames: Vec<Frame> = (0..3).flat_map(|number| fixture.publish(number)).collect();
    assert!(matches!(&frames[..], [Frame::Request(request)] if request.order.is_none()), "{frames:?}");
    fixture.deliver(frames);
    assert_eq!([0, 1, 2].map(|number| fixture.offset(number)), [0, 1, 2].map(Ok));
}
