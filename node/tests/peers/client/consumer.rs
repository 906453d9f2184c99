//! Tests of the consumer: order, no gaps and no duplicates, despite faults.

use std::time::Duration;

use hcube_client::api::messages::{PullQuery, Start};
use hcube_client::api::{Code, Problem};
use hcube_client::{Consumer, Record, Transport};

use super::proxies::{InjectedFault, ProxiedHypercube, topic};

const TRANSPORTS: [Transport; 3] = [Transport::Frames, Transport::Polls, Transport::Events];

/// Publishes numbers to a partition in batches of five.
pub async fn publish(cluster: &ProxiedHypercube, partition: u16, range: std::ops::Range<u32>) {
    let builder = cluster.direct.producer(&topic()).batch_records(5);
    let producer = builder.linger(Duration::from_millis(50)).build().await.unwrap();
    for number in range {
        let record = Record { value: number.to_string().into(), ..Record::default() };
        // `close` waits for the acknowledgement.
        drop(producer.enqueue_to(partition, record).await.unwrap());
    }
    producer.close().await.unwrap();
}

/// Returns partition and offset of the next messages, after checking their values.
async fn take(consumer: &mut Consumer, count: usize) -> Vec<(u16, u64)> {
    let mut offsets = Vec::new();
    while offsets.len() < count {
        let next = tokio::time::timeout(Duration::from_secs(10), consumer.next()).await;
        let message = next.expect("no message within 10 s").unwrap().expect("the consumer follows the topic");
        assert_eq!(message.record.value, message.offset.to_string());
        offsets.push((message.partition, message.offset));
    }
    offsets
}

fn offsets(partition: u16, range: std::ops::Range<u64>) -> Vec<(u16, u64)> {
    range.map(|offset| (partition, offset)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_ordered_while_others_are_published() {
    for transport in TRANSPORTS {
        let cluster = ProxiedHypercube::start(2, 1).await;
        publish(&cluster, 0, 0..40).await;
        let builder = cluster.client(&[0]).consumer(&topic()).transport(transport);
        let mut consumer = builder.build().await.unwrap();
        assert_eq!(take(&mut consumer, 40).await, offsets(0, 0..40));
        let (live, ()) = tokio::join!(take(&mut consumer, 30), publish(&cluster, 0, 40..70));
        assert_eq!(live, offsets(0, 40..70));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_are_ordered_despite_lost_connections() {
    for transport in TRANSPORTS {
        let cluster = ProxiedHypercube::start(2, 2).await;
        publish(&cluster, 0, 0..50).await;
        publish(&cluster, 1, 0..50).await;
        for after in [3, 0, 700, 4, 1] {
            cluster.inject_pull_fault(InjectedFault::ExecuteThenDisconnect(after));
            cluster.inject_pull_fault(InjectedFault::Refuse(Problem::new(Code::NoLeader, "election")));
        }
        let builder = cluster.client(&[0, 1]).consumer(&topic()).transport(transport);
        let mut consumer = builder.build().await.unwrap();
        let all = take(&mut consumer, 100).await;
        for partition in 0..2 {
            let own: Vec<_> = all.iter().copied().filter(|(at, _)| *at == partition).collect();
            assert_eq!(own, offsets(partition, 0..50), "{transport:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_peer_is_replaced() {
    for transport in TRANSPORTS {
        let mut cluster = ProxiedHypercube::start(2, 1).await;
        publish(&cluster, 0, 0..20).await;
        // The consumer must know the other peer before this one fails.
        let slow = InjectedFault::Slow(Duration::from_millis(300));
        cluster.shared.cluster_faults.lock().unwrap().push_back(slow);
        let builder = cluster.client(&[0]).consumer(&topic()).transport(transport);
        let mut consumer = builder.build().await.unwrap();
        assert_eq!(take(&mut consumer, 20).await, offsets(0, 0..20));
        cluster.kill(0);
        publish(&cluster, 0, 20..40).await;
        assert_eq!(take(&mut consumer, 20).await, offsets(0, 20..40), "{transport:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_peer_is_replaced() {
    let mut cluster = ProxiedHypercube::start(2, 1).await;
    publish(&cluster, 0, 0..20).await;
    let client = cluster.builder(&[0]).idle_timeout(Duration::from_secs(2)).build().unwrap();
    let mut consumers = Vec::new();
    for transport in TRANSPORTS {
        let mut consumer = client.consumer(&topic()).transport(transport).build().await.unwrap();
        assert_eq!(take(&mut consumer, 20).await, offsets(0, 0..20));
        consumers.push(consumer);
    }
    let producer = client.producer(&topic()).build().await.unwrap();
    let record = |value: &str| Record { value: value.to_owned().into(), ..Record::default() };
    producer.send(record("20")).await.unwrap();
    cluster.pause(0);
    // Each of them notices the pause on its own. The timeouts of a request and of a long poll are longer.
    let limit = Duration::from_secs(10);
    tokio::time::timeout(limit, producer.send(record("21"))).await.unwrap().unwrap();
    for consumer in &mut consumers {
        assert_eq!(tokio::time::timeout(limit, take(consumer, 2)).await.unwrap(), offsets(0, 20..22));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outages_may_be_longer_than_the_retry_timeout() {
    for transport in TRANSPORTS {
        let cluster = ProxiedHypercube::start(2, 1).await;
        let short = Duration::from_millis(100);
        let client = cluster.builder(&[0]).retry_timeout(short).idle_timeout(short).build().unwrap();
        let mut consumer = client.consumer(&topic()).transport(transport).wait(short).build().await.unwrap();
        for _ in 0..30 {
            cluster.inject_pull_fault(InjectedFault::Refuse(Problem::new(Code::NoLeader, "outage")));
        }
        publish(&cluster, 0, 0..5).await;
        assert_eq!(take(&mut consumer, 5).await, offsets(0, 0..5), "{transport:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_starts_at_the_given_position() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    publish(&cluster, 0, 0..12).await;
    tokio::time::sleep(Duration::from_millis(5)).await;
    publish(&cluster, 0, 12..23).await;
    let client = cluster.client(&[0]);
    let query = PullQuery { from: Some(Start::Offset(12)), ..PullQuery::default() };
    let time_ms = client.pull(&topic(), &query).await.unwrap().messages[0].timestamp_ms;
    for transport in TRANSPORTS {
        for (start, first) in [(Start::Earliest, 0), (Start::Offset(7), 7), (Start::Timestamp(time_ms), 12)] {
            let builder = client.consumer(&topic()).partition(0).from(start).transport(transport);
            let mut consumer = builder.build().await.unwrap();
            assert_eq!(take(&mut consumer, 5).await, offsets(0, first..first + 5), "{transport:?}");
            assert_eq!(consumer.cursor().get(0), Some(first + 5));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_includes_everything_published_after_the_build() {
    for transport in TRANSPORTS {
        let cluster = ProxiedHypercube::start(2, 1).await;
        publish(&cluster, 0, 0..10).await;
        let builder = cluster.client(&[0]).consumer(&topic()).from(Start::Latest).transport(transport);
        // The first response is lost.
        cluster.inject_pull_fault(InjectedFault::ExecuteThenDisconnect(0));
        let mut consumer = builder.build().await.unwrap();
        publish(&cluster, 0, 10..20).await;
        assert_eq!(take(&mut consumer, 10).await, offsets(0, 10..20), "{transport:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_follow_the_consumer_ends_with_the_topic() {
    let cluster = ProxiedHypercube::start(2, 2).await;
    publish(&cluster, 0, 0..30).await;
    publish(&cluster, 1, 0..3).await;
    let builder = cluster.client(&[0]).consumer(&topic()).follow(false).limit(4);
    let mut consumer = builder.build().await.unwrap();
    let mut count = 0;
    loop {
        let chunk = consumer.next_chunk().await.unwrap();
        if chunk.is_empty() {
            break;
        }
        count += chunk.len();
    }
    assert_eq!(count, 33);
    assert_eq!(consumer.cursor().iter().collect::<Vec<_>>(), [(0, 30), (1, 3)]);
    assert!(consumer.next().await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn permanent_errors_are_returned_after_the_received_messages() {
    for transport in TRANSPORTS {
        let cluster = ProxiedHypercube::start(2, 1).await;
        publish(&cluster, 0, 0..3).await;
        let builder = cluster.client(&[0]).consumer(&topic()).transport(transport);
        let mut consumer = builder.wait(Duration::from_millis(50)).build().await.unwrap();
        take(&mut consumer, 3).await;
        if transport == Transport::Polls {
            cluster.inject_pull_fault(InjectedFault::Refuse(Problem::new(Code::OffsetOutOfRange, "gone")));
            for _ in 0..2 {
                let error = consumer.next().await.unwrap_err();
                assert_eq!(error.code(), Some(Code::OffsetOutOfRange));
            }
        }
    }
    let cluster = ProxiedHypercube::start(1, 1).await;
    let missing = cluster.client(&[0]).consumer(&"nowhere".parse().unwrap()).build().await;
    assert_eq!(missing.unwrap_err().code(), Some(Code::UnknownTopic));
}

#[tokio::test(flavor = "multi_thread")]
async fn polls_replace_unsupported_subscriptions() {
    let cluster = ProxiedHypercube::start(2, 1).await;
    publish(&cluster, 0, 0..3).await;
    cluster.inject_pull_fault(InjectedFault::Refuse(Problem::new(Code::NotAcceptable, "unsupported")));
    let mut consumer = cluster.client(&[0]).consumer(&topic()).build().await.unwrap();
    assert_eq!(take(&mut consumer, 3).await, offsets(0, 0..3));
    publish(&cluster, 0, 3..9).await;
    assert_eq!(take(&mut consumer, 6).await, offsets(0, 3..9));
    // The first request resolves the start position and the second one is refused. Only polls send more.
    assert!(cluster.receivers("GET /v1/topics/quakes/messages").len() > 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn next_is_cancel_safe() {
    let cluster = ProxiedHypercube::start(2, 1).await;
    let mut consumer = cluster.client(&[0]).consumer(&topic()).build().await.unwrap();
    let (_, ()) = tokio::join!(
        async {
            for _ in 0..20 {
                assert!(tokio::time::timeout(Duration::from_millis(1), consumer.next()).await.is_err());
            }
        },
        tokio::time::sleep(Duration::from_millis(1))
    );
    publish(&cluster, 0, 0..10).await;
    assert_eq!(take(&mut consumer, 10).await, offsets(0, 0..10));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_subscription_reconnects() {
    let cluster = ProxiedHypercube::start(2, 1).await;
    let client = cluster.builder(&[0, 1]).idle_timeout(Duration::from_millis(200)).build().unwrap();
    let mut consumer = client.consumer(&topic()).build().await.unwrap();
    let request = "GET /v1/topics/quakes/messages";
    // The first request resolves the start position.
    cluster.wait_until("a second subscription", |cluster| cluster.receivers(request).len() >= 3).await;
    publish(&cluster, 0, 0..5).await;
    assert_eq!(take(&mut consumer, 5).await, offsets(0, 0..5));
}
