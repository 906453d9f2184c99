//! Tests of watches.

use hcube_core::ids::NodeId;
use hcube_core::setting_names::COMPACTED;
use hcube_protocol::LocalRecords::{AtEnd, Available, Unknown};
use hcube_protocol::{Answer, Event, ProbeMode, ReadBounds, WatchedPartition};

use super::*;
use crate::peer::tests::{TestCluster, batch, publish};

const ID: RequestId = RequestId(0);

fn watch(topic: &TopicRef, from: u64, may_lag: bool, waits: bool) -> Event {
    let partitions = vec![WatchedPartition { partition: 0, from, is_polled: false }];
    let topics = vec![WatchedTopic { topic: topic.clone(), partitions }];
    let mode = ProbeMode { isolation: Isolation::Committed, may_lag };
    Event::Watch { id: ID, request: WatchRequest { topics, mode, waits } }
}

/// The response after an event.
fn found(cluster: &mut TestCluster, node: NodeId, event: Event) -> Option<LocalRecords> {
    cluster.event(node, event);
    cluster.watched.pop()
}

/// A cluster with an empty compacted topic, and its leader.
fn with_table() -> (TestCluster, TopicRef, NodeId) {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("table");
    let found = cluster.request(NodeId(1), Request::FindTopic { name: topic.name.clone() }).result;
    let Ok(Answer::Topic(info)) = found else { panic!("{found:?}") };
    let annotations = [(COMPACTED.to_owned(), "true".to_owned())].into();
    let put = Request::PutTopic { topic: Box::new(info), is_new: false, annotations };
    cluster.request(NodeId(1), put).result.unwrap();
    cluster.tick();
    let (_, leader) = cluster.slot_of(&topic);
    (cluster, topic, leader)
}

#[test]
fn only_a_replica_with_a_current_state_reports_the_end() {
    let mut cluster = TestCluster::new(4);
    let topic = cluster.create_topic("orders");
    let (shard, leader) = cluster.slot_of(&topic);
    let follower = cluster.follower(shard);
    let outside = *cluster.peers.iter().find(|(_, peer)| peer.slot(shard).is_none()).unwrap().0;
    for sequence in 0..4 {
        cluster.request(NodeId(1), publish(&topic, batch(1, sequence, 1)));
    }
    let delete = Request::DeleteRecords { topic: topic.clone(), partition: 0, before: 2 };
    cluster.request(NodeId(1), delete).result.unwrap();
    cluster.tick();
    let probe = |cluster: &mut TestCluster, node, from, may_lag| {
        found(cluster, node, watch(&topic, from, may_lag, false)).unwrap()
    };
    let bounds = ReadBounds::new(2, 4, None);
    let available = Available { bounds, is_compacted: false };
    for (from, expected) in [(1, Unknown), (2, available), (4, AtEnd(bounds)), (5, Unknown)] {
        assert_eq!(probe(&mut cluster, leader, from, false), expected, "{from}");
        assert_eq!(probe(&mut cluster, follower, from, true), expected, "{from}");
        assert_eq!(probe(&mut cluster, outside, from, true), Unknown, "{from}");
    }
    assert_eq!(probe(&mut cluster, follower, 4, false), Unknown);
    cluster.isolated.insert(follower);
    (0..30).for_each(|_| cluster.tick());
    assert_eq!(probe(&mut cluster, follower, 4, true), Unknown);
}

#[test]
fn a_watch_waits_for_a_record_or_for_its_end() {
    let (mut cluster, topic, leader) = with_table();
    assert_eq!(found(&mut cluster, leader, watch(&topic, 0, true, true)), None);
    assert_eq!(found(&mut cluster, leader, Event::EndWatch(ID)), Some(AtEnd(ReadBounds::default())));
    assert_eq!(found(&mut cluster, leader, watch(&topic, 0, true, true)), None);
    (0..5).for_each(|_| cluster.tick());
    cluster.request(leader, publish(&topic, batch(1, 0, 1))).result.unwrap();
    cluster.event(leader, Event::EndWatch(ID));
    assert_eq!(cluster.watched, [Available { bounds: ReadBounds::new(0, 1, None), is_compacted: true }]);
}

#[test]
fn a_leader_that_is_cut_off_does_not_report_the_end_of_a_compacted_topic() {
    let (mut cluster, topic, leader) = with_table();
    cluster.isolated.insert(leader);
    assert_eq!(found(&mut cluster, leader, watch(&topic, 0, true, true)), None);
    assert_eq!(found(&mut cluster, leader, Event::EndWatch(ID)), None);
    cluster.wait_until(|cluster| !cluster.watched.is_empty());
    assert_eq!(cluster.watched, [Unknown]);
}

#[test]
fn a_watch_of_a_compacted_topic_ends_with_the_leadership() {
    let (mut cluster, topic, leader) = with_table();
    assert_eq!(found(&mut cluster, leader, watch(&topic, 0, true, true)), None);
    cluster.isolated.insert(leader);
    cluster.wait_until(|cluster| !cluster.watched.is_empty());
    assert_eq!(cluster.watched, [Unknown]);
}
