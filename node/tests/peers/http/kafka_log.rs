//! Kafka clients that send many requests at once, and that wait for records.

use std::time::{Duration, Instant};

use hcube_core::record::{Record, kafka};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::fetch_request::{FetchPartition, FetchTopic};
use kacrab_protocol::generated::{
    ApiKey, ErrorCode, FetchRequestData, FetchResponseData, PartitionProduceData, ProduceRequestData,
    ProduceResponseData, TopicProduceData,
};

use super::kafka::KafkaClient;
use crate::harness::{TIMEOUT, TestHypercube};

const TOPIC: &str = "quakes";
/// Longer than a test may take.
const LONG_WAIT: Duration = Duration::from_secs(60);
const SHORT_WAIT: Duration = Duration::from_millis(200);

async fn start() -> (TestHypercube, KafkaClient) {
    let hypercube = TestHypercube::new(1).await;
    hypercube.create(TOPIC, 2).await;
    let client = KafkaClient::without_tls(hypercube.peers[0].server.client_address()).await;
    (hypercube, client)
}

/// Sends one record to partition 0.
async fn send_produce(client: &mut KafkaClient, acks: i16, value_bytes: usize) {
    let mut batch = Vec::new();
    kafka::encode(&mut batch, 0, 0, &[Record { value: vec![7; value_bytes].into(), ..Record::default() }]);
    let partition = PartitionProduceData::default().with_records(Some(batch.into()));
    let topic = TopicProduceData::default().with_name(KafkaString::from_static(TOPIC));
    let topics = vec![topic.with_partition_data(vec![partition])];
    let request = ProduceRequestData::default().with_acks(acks).with_topic_data(topics);
    client.send(ApiKey::Produce, 9, |out| request.write(out, 9).unwrap()).await;
}

async fn acknowledged_offset(client: &mut KafkaClient) -> i64 {
    let response = ProduceResponseData::read(&mut client.receive(ApiKey::Produce, 9).await, 9).unwrap();
    let partition = &response.responses[0].partition_responses[0];
    assert_eq!(partition.error_code, 0, "{partition:?}");
    partition.base_offset
}

/// Reads the first `partitions`: partition 0 from `offset`, the others from their start.
async fn send_fetch(client: &mut KafkaClient, partitions: i32, offset: i64, bytes_min: i32, wait: Duration) {
    let wanted = (0..partitions).map(|partition| {
        FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(if partition == 0 { offset } else { 0 })
            .with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default().with_topic(KafkaString::from_static(TOPIC));
    let request = FetchRequestData::default()
        .with_topics(vec![topic.with_partitions(wanted.collect())])
        .with_min_bytes(bytes_min)
        .with_max_wait_ms(wait.as_millis().try_into().unwrap());
    client.send(ApiKey::Fetch, 12, |out| request.write(out, 12).unwrap()).await;
}

/// The error code of partition 0, and the bytes of its records.
async fn fetched(client: &mut KafkaClient) -> (i16, usize) {
    let mut bytes = tokio::time::timeout(TIMEOUT, client.receive(ApiKey::Fetch, 12)).await.unwrap();
    let partition = FetchResponseData::read(&mut bytes, 12).unwrap().responses.remove(0).partitions.remove(0);
    (partition.error_code, partition.records.map_or(0, |records| records.len()))
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_to_many_requests_are_complete_and_in_order() {
    const LARGE_BYTES: usize = 900_000;
    let (_hypercube, mut client) = start().await;
    send_produce(&mut client, -1, LARGE_BYTES).await;
    assert_eq!(acknowledged_offset(&mut client).await, 0);
    // Together, the responses exceed the buffers of the socket. Requests with `acks=0` have none.
    for _ in 0..12 {
        send_produce(&mut client, 0, 10).await;
        send_produce(&mut client, -1, 10).await;
        send_fetch(&mut client, 1, 0, 1, LONG_WAIT).await;
    }
    for round in 1..=12 {
        assert_eq!(acknowledged_offset(&mut client).await, 2 * round);
        assert!(matches!(fetched(&mut client).await, (0, LARGE_BYTES..)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_waits_for_its_bytes_or_until_its_time_is_over() {
    for partitions in [1, 2] {
        let (hypercube, mut consumer) = start().await;
        let mut producer = KafkaClient::without_tls(hypercube.peers[0].server.client_address()).await;
        let mut publish = async |value_bytes| {
            send_produce(&mut producer, -1, value_bytes).await;
            acknowledged_offset(&mut producer).await
        };

        send_fetch(&mut consumer, partitions, 0, 0, LONG_WAIT).await;
        assert_eq!(fetched(&mut consumer).await, (0, 0), "nothing is enough");
        send_fetch(&mut consumer, partitions, 5, 1, LONG_WAIT).await;
        assert_eq!(fetched(&mut consumer).await, (ErrorCode::OffsetOutOfRange.into(), 0));

        let began = Instant::now();
        send_fetch(&mut consumer, partitions, 0, 1, SHORT_WAIT).await;
        assert_eq!(fetched(&mut consumer).await, (0, 0));
        assert!(began.elapsed() >= SHORT_WAIT / 2, "no record exists");

        send_fetch(&mut consumer, partitions, 0, 1, LONG_WAIT).await;
        publish(100).await;
        assert!(matches!(fetched(&mut consumer).await, (0, 100..1000)), "the first record ends the wait");

        let began = Instant::now();
        send_fetch(&mut consumer, partitions, 0, 1000, SHORT_WAIT).await;
        assert!(matches!(fetched(&mut consumer).await, (0, 100..1000)));
        assert!(began.elapsed() >= SHORT_WAIT, "too few bytes exist");

        send_fetch(&mut consumer, partitions, 0, 1000, TIMEOUT / 2).await;
        publish(1000).await;
        assert!(matches!(fetched(&mut consumer).await, (0, 1100..)), "both records are returned");
    }
}
