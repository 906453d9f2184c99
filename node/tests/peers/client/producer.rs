//! Tests of the producer: order, no duplicates and no losses, despite faults.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hcube_client::api::topics::{PatchRetention, PatchTopic};
use hcube_client::api::{Code, Problem};
use hcube_client::{Delivery, Producer, Record, SendError};
use hcube_core::record::{Batch, BatchProducer};
use hcube_core::topic::partition_of;

use super::proxies::{InjectedFault, ProxiedHypercube, topic};
use crate::harness::eventually;

const PUBLISH: &str = "POST /v1/topics/quakes/messages";

fn record(value: impl ToString) -> Record {
    Record { value: value.to_string().into(), ..Record::default() }
}

fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

async fn start(without_streams: bool, peers: u16, partitions: u16) -> ProxiedHypercube {
    if without_streams {
        ProxiedHypercube::start_without_streams(peers, partitions).await
    } else {
        ProxiedHypercube::start(peers, partitions).await
    }
}

async fn enqueue(producer: &Producer, range: std::ops::Range<u32>) -> Vec<Delivery> {
    let mut deliveries = Vec::new();
    for number in range {
        deliveries.push(producer.enqueue_to(0, record(number)).await.unwrap());
    }
    deliveries
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_stored_once_in_order_and_in_batches() {
    let cluster = ProxiedHypercube::start(2, 1).await;
    let producer = cluster.client(&[1]).producer(&topic()).batch_records(50).build().await.unwrap();
    let deliveries = enqueue(&producer, 0..1000).await;
    for (offset, outcome) in (0..).zip(join_all(deliveries).await) {
        let ack = outcome.unwrap();
        assert_eq!((ack.partition, ack.offset, ack.duplicate), (0, offset, false));
    }
    producer.close().await.unwrap();
    assert_eq!(cluster.stored(0).await, numbers(0..1000));
    let requests = cluster.receivers(PUBLISH).len();
    assert!((20..200).contains(&requests), "{requests} requests");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_select_partitions_and_other_messages_use_all() {
    let cluster = ProxiedHypercube::start(2, 4).await;
    let producer = cluster.client(&[0]).producer(&topic()).build().await.unwrap();
    assert_eq!(producer.partitions(), 4);
    for key in ["alaska", "nevada", "japan"] {
        let keyed = Record { key: Some(key.into()), ..record(key) };
        assert_eq!(producer.send(keyed).await.unwrap().partition, partition_of(key.as_bytes(), 4));
    }
    for number in 0..4 {
        producer.send(record(number)).await.unwrap();
    }
    for partition in 0..4 {
        assert!(cluster.stored(partition).await.iter().any(|value| value.len() == 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_streams_each_partition_has_one_batch_in_flight() {
    let cluster = ProxiedHypercube::start_without_streams(2, 8).await;
    let producer = cluster.client(&[0]).producer(&topic()).batch_records(10).build().await.unwrap();
    let tasks = (0..8u16).map(|partition| {
        let producer = producer.clone();
        tokio::spawn(async move {
            let mut deliveries = Vec::new();
            for number in 0..300 {
                deliveries.push(producer.enqueue_to(partition, record(number)).await.unwrap());
            }
            join_all(deliveries).await.into_iter().all(|outcome| outcome.is_ok())
        })
    });
    assert!(join_all(tasks).await.into_iter().all(|all_acknowledged| all_acknowledged.unwrap()));
    for partition in 0..8 {
        assert_eq!(cluster.stored(partition).await, numbers(0..300));
    }
    assert_eq!(cluster.shared.publishing.lock().unwrap().1, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_sent_directly_to_the_leader() {
    let cluster = ProxiedHypercube::start(3, 8).await;
    let partition = cluster.partition_of_another_peer(8).await;
    let leader = cluster.leader(partition).await;
    let producer = cluster.client(&[0]).producer(&topic()).build().await.unwrap();
    for number in 0..20 {
        producer.enqueue_to(partition, record(number)).await.unwrap().await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let receivers = cluster.receivers(PUBLISH);
    assert_eq!((receivers[0], receivers[19]), (0, leader));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_producer_uses_new_partitions() {
    for without in [false, true] {
        let cluster = start(without, 1, 1).await;
        let producer = cluster.client(&[0]).producer(&topic()).build().await.unwrap();
        producer.send(record(0)).await.unwrap();
        let retention = PatchRetention { age_ms: None, bytes: None };
        let more = PatchTopic { retention, partitions: Some(2_u16.try_into().unwrap()) };
        cluster.direct.alter_topic(&topic(), &more).await.unwrap();
        producer.send(record(1)).await.unwrap();
        assert_eq!(producer.partitions(), 2);
        let key = (0u32..).map(|key| key.to_string()).find(|key| partition_of(key.as_bytes(), 2) == 1);
        let keyed = Record { key: key.map(Into::into), ..record(2) };
        assert_eq!(producer.send(keyed).await.unwrap().partition, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_responses_do_not_cause_duplicates() {
    let cluster = ProxiedHypercube::start(2, 1).await;
    let producer = cluster.client(&[0, 1]).producer(&topic()).batch_records(7).build().await.unwrap();
    let unknown = || InjectedFault::ExecuteThenRefuse(Problem::new(Code::PublishUnknown, "late"));
    let no_leader = || InjectedFault::Refuse(Problem::new(Code::NoLeader, "election"));
    for fault in [
        unknown(),
        InjectedFault::ExecuteThenDisconnect(0),
        no_leader(),
        InjectedFault::ExecuteThenDisconnect(5),
        unknown(),
        no_leader(),
    ] {
        cluster.inject_publish_fault(fault);
    }
    let deliveries = enqueue(&producer, 0..50).await;
    let acks: Vec<_> = join_all(deliveries).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(acks.iter().map(|ack| ack.offset).collect::<Vec<_>>(), (0..50).collect::<Vec<_>>());
    assert!(acks.iter().any(|ack| ack.duplicate) && acks.iter().any(|ack| !ack.duplicate));
    assert_eq!(cluster.stored(0).await, numbers(0..50));
}

#[tokio::test(flavor = "multi_thread")]
async fn publishing_continues_when_the_leader_fails() {
    let mut cluster = ProxiedHypercube::start(2, 1).await;
    let client = cluster.builder(&[1]).request_timeout(Duration::from_secs(1)).build().unwrap();
    let producer = client.producer(&topic()).batch_records(5).build().await.unwrap();
    let mut deliveries = enqueue(&producer, 0..100).await;
    cluster.wait_until("a first batch", |cluster| !cluster.receivers(PUBLISH).is_empty()).await;
    cluster.kill(0);
    deliveries.extend(enqueue(&producer, 100..200).await);
    assert!(join_all(deliveries).await.into_iter().all(|outcome| outcome.is_ok()));
    assert_eq!(cluster.stored(0).await, numbers(0..200));
}

// On one thread, all messages are enqueued before the first is sent.
#[tokio::test]
async fn a_failed_batch_stops_its_partition_and_is_reported() {
    let cluster = ProxiedHypercube::start(1, 2).await;
    let client = cluster.client(&[0]);
    let producer = client.producer(&topic()).batch_records(2).build().await.unwrap();
    producer.enqueue_to(0, record("first")).await.unwrap().await.unwrap();
    cluster.inject_publish_fault(InjectedFault::Refuse(Problem::new(Code::Fenced, "epoch 9 took over")));
    let outcomes: Vec<_> = join_all(enqueue(&producer, 0..5).await).await;
    assert!(
        matches!(&outcomes[0], Err(SendError::Unacknowledged(failure))
        if failure.acknowledged == 1 && !failure.maybe_stored && failure.cause.code() == Some(Code::Fenced)),
        "{outcomes:?}"
    );
    assert!(matches!(&outcomes[4], Err(SendError::NotSent(_))));
    assert!(matches!(producer.enqueue_to(0, record(9)).await, Err(SendError::NotSent(_))));
    // The other partition still works, and messages without a key use it.
    for number in 0..3 {
        assert_eq!(producer.send(record(number)).await.unwrap().partition, 1);
    }
    let error = producer.close().await.unwrap_err();
    let (failure, not_sent) = &error.partitions[0];
    assert_eq!((error.partitions.len(), failure.messages as u64 + not_sent), (1, 6));
    assert!(!failure.maybe_stored);
    assert_eq!(cluster.stored(0).await, ["first"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_fail_after_the_delivery_timeout() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let builder = cluster.client(&[0]).producer(&topic()).delivery_timeout(Duration::from_millis(300));
    let producer = builder.build().await.unwrap();
    for _ in 0..100 {
        cluster.inject_publish_fault(InjectedFault::Refuse(Problem::new(Code::NoLeader, "no majority")));
    }
    let started = Instant::now();
    let error = producer.send(record("a")).await.unwrap_err();
    assert!(started.elapsed() < Duration::from_secs(3));
    assert!(!error.maybe_stored() && error.cause().unwrap().code() == Some(Code::NoLeader), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_without_state_registers_again() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.client(&[0]);
    let producer = client.producer(&topic()).build().await.unwrap();
    producer.send(record("a")).await.unwrap();
    let forgotten = || InjectedFault::Refuse(Problem::new(Code::UnknownProducer, "forgotten"));
    cluster.inject_publish_fault(forgotten());
    assert_eq!(producer.send(record("b")).await.unwrap().offset, 1);
    assert_eq!(producer.send(record("c")).await.unwrap().offset, 2);
    // But not if the batch may have been stored with the previous identity.
    cluster
        .inject_publish_fault(InjectedFault::ExecuteThenRefuse(Problem::new(Code::PublishUnknown, "late")));
    cluster.inject_publish_fault(forgotten());
    let error = producer.send(record("d")).await.unwrap_err();
    assert!(error.maybe_stored() && error.cause().unwrap().code() == Some(Code::UnknownProducer));
    assert_eq!(cluster.stored(0).await, ["a", "b", "c", "d"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn registering_a_name_fences_the_previous_producer() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.client(&[0]);
    let name = "ada".parse().unwrap();
    let first = client.producer(&topic()).name(&name).build().await.unwrap();
    first.send(record("a")).await.unwrap();
    let second = client.producer(&topic()).name(&name).build().await.unwrap();
    second.send(record("b")).await.unwrap();
    let error = first.send(record("c")).await.unwrap_err();
    assert_eq!(error.cause().unwrap().code(), Some(Code::Fenced));
    assert_eq!(cluster.stored(0).await, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registered_name_replaces_an_epoch_that_was_never_registered() {
    let cluster = ProxiedHypercube::start(1, 2).await;
    let name = "ada".parse().unwrap();
    let producer = cluster.client(&[0]).producer(&topic()).name(&name).build().await.unwrap();
    producer.enqueue_to(0, record("a")).await.unwrap().await.unwrap();
    let sent = Batch::parse(cluster.shared.last_batch.lock().unwrap().clone()).unwrap();
    let stranger = BatchProducer { id: sent.producer().id, epoch: 4_000_000, sequence: 0 };
    for partition in [0, 1] {
        let batch = Batch::build(stranger, [&record("stranger")]).unwrap();
        cluster.direct.publish_batch(&topic(), partition, &batch).await.unwrap();
    }
    for partition in [0, 1, 0, 1] {
        producer.enqueue_to(partition, record("b")).await.unwrap().await.unwrap();
    }
    assert_eq!(cluster.stored(0).await, ["a", "stranger", "b", "b"]);
    // It also works after the partition has deleted the producer state.
    cluster.inject_publish_fault(InjectedFault::Refuse(Problem::new(Code::UnknownProducer, "forgotten")));
    producer.enqueue_to(0, record("c")).await.unwrap().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_messages_are_refused_before_they_are_sent() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let producer = cluster.client(&[0]).producer(&topic()).buffer_bytes(1000).build().await.unwrap();
    let error = producer.send(record("x".repeat((1 << 20) + 1))).await.unwrap_err();
    assert!(matches!(&error, SendError::Refused(cause) if cause.code() == Some(Code::MessageTooLarge)));
    let error = producer.enqueue_to(1, record("x")).await.unwrap_err();
    assert_eq!(error.cause().unwrap().code(), Some(Code::UnknownPartition));
    // A message may be larger than the buffer.
    producer.send(record("x".repeat(5000))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn linger_delays_a_batch_until_the_flush() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let builder = cluster.client(&[0]).producer(&topic()).linger(Duration::from_secs(60));
    let producer = builder.build().await.unwrap();
    let mut deliveries = enqueue(&producer, 0..10).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    deliveries.extend(enqueue(&producer, 10..20).await);
    assert_eq!(cluster.receivers(PUBLISH).len(), 0);
    producer.flush().await.unwrap();
    assert_eq!(cluster.receivers(PUBLISH).len(), 1);
    assert!(join_all(deliveries).await.into_iter().all(|outcome| outcome.is_ok()));
}

#[tokio::test(flavor = "multi_thread")]
async fn close_completes_all_pending_calls() {
    let cluster = ProxiedHypercube::start(1, 2).await;
    for round in 0..20 {
        let client = cluster.client(&[0]);
        let producer = client.producer(&topic()).buffer_bytes(200).batch_records(3).build().await.unwrap();
        let senders = (0..30).map(|number| {
            let producer = producer.clone();
            tokio::spawn(async move { producer.send(record(number)).await })
        });
        let senders: Vec<_> = senders.collect();
        tokio::time::sleep(Duration::from_millis(round)).await;
        producer.close().await.unwrap();
        let before = cluster.stored(0).await.len() + cluster.stored(1).await.len();
        for outcome in join_all(senders).await {
            let outcome = outcome.unwrap();
            assert!(matches!(outcome, Ok(_) | Err(SendError::Closed)), "{outcome:?}");
        }
        let after = cluster.stored(0).await.len() + cluster.stored(1).await.len();
        assert_eq!(before, after, "nothing is published after close");
        assert!(matches!(producer.send(record("late")).await, Err(SendError::Closed)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn buffered_messages_are_sent_after_the_producer_is_dropped() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let producer = cluster.client(&[0]).producer(&topic()).build().await.unwrap();
    drop(enqueue(&producer, 0..100).await);
    drop(producer);
    let all = async || (cluster.stored(0).await == numbers(0..100)).then_some(());
    eventually("all messages are stored", all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_batches_are_stored_in_order() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let producer = cluster.client(&[0]).producer(&topic()).batch_records(10).build().await.unwrap();
    let deliveries = enqueue(&producer, 0..2000).await;
    for (offset, outcome) in (0..).zip(join_all(deliveries).await) {
        assert_eq!(outcome.unwrap().offset, offset);
    }
    assert_eq!(cluster.stored(0).await, numbers(0..2000));
    assert_eq!(cluster.receivers("GET /v1/publish"), [0], "one stream to one peer");
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_with_batches_in_flight_are_retried_in_order() {
    for without in [false, true] {
        let cluster = start(without, 2, 1).await;
        let client = cluster.builder(&[0, 1]).request_timeout(Duration::from_millis(300)).build().unwrap();
        let producer = client.producer(&topic()).batch_records(7).build().await.unwrap();
        let problem = |code| Problem::new(code, "for now");
        for round in 0..12 {
            // Delays before the fault vary the number of batches in flight.
            for _ in 0..round % 5 {
                cluster.inject_publish_fault(InjectedFault::Slow(Duration::from_millis(1)));
            }
            cluster.inject_publish_fault(match round % 4 {
                0 => InjectedFault::ExecuteThenDisconnect(0),
                1 => InjectedFault::Refuse(problem(Code::NoLeader)),
                2 => InjectedFault::ExecuteThenRefuse(problem(Code::PublishUnknown)),
                _ => InjectedFault::Slow(Duration::from_millis(500)),
            });
        }
        let outcomes = join_all(enqueue(&producer, 0..1000).await).await;
        let offsets: Vec<u64> = outcomes.into_iter().map(|outcome| outcome.unwrap().offset).collect();
        assert_eq!(offsets, (0..1000).collect::<Vec<_>>());
        assert_eq!(cluster.stored(0).await, numbers(0..1000));
        assert!(cluster.shared.publish_faults.lock().unwrap().is_empty(), "unused faults");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_without_streams_receive_single_requests() {
    let cluster = ProxiedHypercube::start_without_streams(1, 1).await;
    let producer = cluster.client(&[0]).producer(&topic()).batch_records(5).build().await.unwrap();
    for outcome in join_all(enqueue(&producer, 0..100).await).await {
        outcome.unwrap();
    }
    assert_eq!(cluster.stored(0).await, numbers(0..100));
    assert_eq!(cluster.receivers("GET /v1/publish").len(), 1, "the client tries to open a stream only once");
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_in_flight_behind_a_failure_may_be_stored() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    // All batches are full, even if this machine is too busy to send the messages at once.
    let builder = cluster.client(&[0]).producer(&topic()).batch_records(7);
    let producer = builder.linger(Duration::from_secs(1)).build().await.unwrap();
    let problem = |code| Problem::new(code, "for now");
    // The first batch is sent alone. The next four are in flight together and stored. The first of them fails on its retry.
    cluster.inject_publish_fault(InjectedFault::Slow(Duration::from_millis(1)));
    (0..4).for_each(|_| {
        cluster.inject_publish_fault(InjectedFault::ExecuteThenRefuse(problem(Code::PublishUnknown)))
    });
    cluster.inject_publish_fault(InjectedFault::Refuse(problem(Code::Fenced)));
    let outcomes = join_all(enqueue(&producer, 0..70).await).await;
    for (number, outcome) in outcomes.iter().enumerate() {
        match number {
            0..7 => assert!(outcome.is_ok()),
            7..35 => assert!(outcome.as_ref().unwrap_err().maybe_stored(), "{number}: {outcome:?}"),
            _ => assert!(matches!(outcome, Err(SendError::NotSent(_))), "{number}: {outcome:?}"),
        }
    }
    let error = producer.close().await.unwrap_err();
    let (failure, not_sent) = &error.partitions[0];
    assert_eq!((failure.messages, failure.maybe_stored, *not_sent), (28, true, 35));
    assert_eq!(cluster.stored(0).await, numbers(0..35));
}
