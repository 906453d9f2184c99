//! Tests of the decisions about pulls.

use hcube_core::ids::NodeId;

use super::*;
use crate::peer::tests::{TestCluster, batch, call, publish, pull};

use StartPosition::{Earliest, Latest, Offset, Timestamp};

/// What the step does, and from which offset on.
fn summary(step: Result<PullStep, Blocked>) -> Result<(&'static str, u64), Error> {
    match step {
        Ok(PullStep::Read(plan)) => Ok(("read", plan.from)),
        Ok(PullStep::Poll { from }) => Ok(("poll", from)),
        Ok(PullStep::Answer(Answer::Pulled { from, batches, .. })) if batches.is_empty() => {
            Ok(("empty", from))
        }
        Ok(PullStep::Confirm) => Ok(("confirm", 0)),
        Ok(PullStep::RedirectToLeader) => Ok(("redirect", 0)),
        Err(Blocked::Fail(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

/// A cluster with the records 2 to 5 of a partition, each in its own batch.
fn with_records() -> (TestCluster, hcube_protocol::request::TopicRef) {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("orders");
    for sequence in 0..6 {
        cluster.request(NodeId(1), publish(&topic, batch(1, sequence, 1)));
    }
    let delete = Request::DeleteRecords { topic: topic.clone(), partition: 0, before: 2 };
    cluster.request(NodeId(1), delete).result.unwrap();
    cluster.tick();
    (cluster, topic)
}

#[test]
fn the_leader_decides_after_it_has_confirmed_its_leadership() {
    let (mut cluster, topic) = with_records();
    let (shard, leader) = cluster.slot_of(&topic);
    let out_of_range = |wanted| Err(Error::OutOfRange { wanted, log_start: 2, high_watermark: 6 });
    for (from, wait_ms, first, confirmed) in [
        (Offset(3), 0, Ok(("read", 3)), Ok(("read", 3))),
        (Earliest, 0, Ok(("read", 2)), Ok(("read", 2))),
        (Offset(6), 0, Ok(("empty", 6)), Ok(("empty", 6))),
        (Offset(6), 9, Ok(("poll", 6)), Ok(("poll", 6))),
        (Offset(1), 9, Ok(("confirm", 0)), out_of_range(1)),
        (Offset(7), 9, Ok(("confirm", 0)), out_of_range(7)),
        (Latest, 0, Ok(("confirm", 0)), Ok(("empty", 6))),
        (Latest, 9, Ok(("confirm", 0)), Ok(("poll", 6))),
        (Timestamp(1), 0, Ok(("confirm", 0)), Ok(("read", 2))),
        (Timestamp(u64::MAX), 9, Ok(("confirm", 0)), Ok(("poll", 6))),
    ] {
        let pull = pull(&topic, from, wait_ms);
        let mut call = call(Request::Pull(pull.clone()));
        for expected in [first, confirmed] {
            let step = pull_step(&cluster.peer(leader).kernel.context(), shard, &call, &pull);
            assert_eq!(summary(step), expected, "{from:?}, confirmed: {}", call.confirmed);
            call.confirmed = true;
        }
    }
}

#[test]
fn other_replicas_decide_only_about_their_own_records() {
    let (mut cluster, topic) = with_records();
    let (shard, leader) = cluster.slot_of(&topic);
    let follower = cluster.follower(shard);
    let step = |cluster: &mut TestCluster, from, wait_ms, replica| {
        let pull = Pull { replica, ..pull(&topic, from, wait_ms) };
        let call = call(Request::Pull(pull.clone()));
        summary(pull_step(&cluster.peer(follower).kernel.context(), shard, &call, &pull))
    };
    for (from, wait_ms, expected, as_named) in [
        (Offset(3), 0, ("read", 3), Ok(("read", 3))),
        (Offset(6), 0, ("redirect", 0), Ok(("empty", 6))),
        (Offset(6), 9, ("poll", 6), Ok(("poll", 6))),
        (Offset(7), 0, ("redirect", 0), Ok(("empty", 7))),
        (Latest, 0, ("redirect", 0), Ok(("empty", 6))),
    ] {
        assert_eq!(step(&mut cluster, from, wait_ms, None), Ok(expected), "{from:?}");
        assert_eq!(step(&mut cluster, from, wait_ms, Some(follower)), as_named, "{from:?}");
    }
    assert_eq!(step(&mut cluster, Offset(3), 0, Some(leader)), Err(Error::ReplicaNotFound));
    // Without contact to the leader, new records would never arrive.
    cluster.isolated.insert(follower);
    (0..30).for_each(|_| cluster.tick());
    assert_eq!(step(&mut cluster, Offset(6), 9, None), Ok(("redirect", 0)));
}

#[test]
fn a_read_is_planned_again_if_its_records_were_deleted() {
    let (mut cluster, topic) = with_records();
    let (shard, leader) = cluster.slot_of(&topic);
    let peer = cluster.peer(leader);
    let stored = |base_offset| StoredBatch {
        base_offset,
        timestamp_ms: 1,
        batch: batch(1, base_offset, 1).bytes().clone(),
    };
    let mut step = |from, result| {
        let pull = pull(&topic, from, 0);
        read_result_step(&peer.kernel.context(), shard, &call(Request::Pull(pull.clone())), &pull, result)
    };
    let complete = step(Offset(2), Ok(vec![stored(2), stored(3)]));
    let expected = Answer::Pulled {
        from: 2,
        batches: vec![stored(2), stored(3)],
        high_watermark: 6,
        log_start: 2,
        ends: None,
    };
    assert_eq!(complete, Ok(PullStep::Answer(expected)));
    assert_eq!(summary(step(Earliest, Ok(vec![stored(0), stored(1)]))), Ok(("read", 2)));
    assert_eq!(summary(step(Timestamp(5), Ok(Vec::new()))), Ok(("empty", 6)));
    assert!(matches!(step(Offset(2), Ok(Vec::new())), Err(Blocked::Fail(Error::Read(_)))));
}
