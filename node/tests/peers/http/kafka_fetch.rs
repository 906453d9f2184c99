//! Fetches of many partitions, their sessions, and records that consumers share.

use bytes::{Buf as _, Bytes, BytesMut};
use hcube_core::record::kafka::KafkaBatch;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kacrab_protocol::generated::fetch_response::PartitionData;
use kacrab_protocol::generated::{
    ApiKey, DeleteRecordsPartition, DeleteRecordsRequestData, DeleteRecordsTopic, ErrorCode,
    FetchRequestData, FetchResponseData, MetadataRequestData, MetadataResponseData,
};
use reqwest::Method;

use super::kafka::KafkaClient;
use crate::harness::{TestHypercube, eventually, send};

const TOPIC: &str = "quakes";
const NAME: KafkaString = KafkaString::from_static(TOPIC);
/// Longer than a test may take.
const LONG_WAIT_MS: i32 = 60_000;

async fn start(peers: u16, partitions: u16) -> (TestHypercube, KafkaClient) {
    let hypercube = TestHypercube::new(peers).await;
    hypercube.create(TOPIC, partitions).await;
    let client = connect(&hypercube).await;
    (hypercube, client)
}

async fn connect(hypercube: &TestHypercube) -> KafkaClient {
    KafkaClient::without_tls(hypercube.peers[0].server.client_address()).await
}

async fn publish(client: &mut KafkaClient, partition: u16, bytes: usize) {
    assert_eq!(client.publish(TOPIC, partition, &"x".repeat(bytes)).await.0, ErrorCode::None);
}

/// A request for partitions with their offsets, which does not wait.
fn request(offsets: impl IntoIterator<Item = (i32, i64)>) -> FetchRequestData {
    let partitions = offsets.into_iter().map(|(partition, offset)| {
        FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20)
    });
    FetchRequestData::default()
        .with_topics(vec![FetchTopic::default().with_topic(NAME).with_partitions(partitions.collect())])
}

fn waiting(request: FetchRequestData, wait_ms: i32) -> FetchRequestData {
    request.with_min_bytes(1).with_max_wait_ms(wait_ms)
}

async fn send_fetch(client: &mut KafkaClient, request: FetchRequestData) {
    client.send(ApiKey::Fetch, 12, |out| request.write(out, 12).unwrap()).await;
}

async fn receive(client: &mut KafkaClient) -> FetchResponseData {
    FetchResponseData::read(&mut client.receive(ApiKey::Fetch, 12).await, 12).unwrap()
}

async fn fetch(client: &mut KafkaClient, request: FetchRequestData) -> FetchResponseData {
    send_fetch(client, request).await;
    receive(client).await
}

/// The first offset of each batch. Verifies the checksums.
fn offsets(partition: &PartitionData) -> Vec<i64> {
    let mut records: Bytes = partition.records.clone().unwrap();
    let mut offsets = Vec::new();
    while !records.is_empty() {
        let batch = records.split_to(12 + (&records[8..]).get_u32() as usize);
        offsets.push((&batch[..]).get_i64());
        KafkaBatch::parse(batch).unwrap();
    }
    offsets
}

/// The partitions of a response without an error, with the offsets of their batches.
fn summary(response: &FetchResponseData) -> Vec<(i32, Vec<i64>)> {
    assert_eq!(response.error_code, 0);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let partitions = partitions.inspect(|partition| assert_eq!(partition.error_code, 0));
    partitions.map(|partition| (partition.partition_index, offsets(partition))).collect()
}

fn first_code(response: &FetchResponseData) -> ErrorCode {
    response.responses[0].partitions[0].error_code.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_versions_are_encoded_as_the_codec_does() {
    let (hypercube, mut client) = start(1, 2).await;
    publish(&mut client, 0, 10).await;
    publish(&mut client, 0, 100_000).await;
    let over_http = hypercube.post(0, "/v1/topics/quakes/messages").header("hcube-partition", 0);
    assert_eq!(send(over_http.body("x")).await.status, 200);
    let all = MetadataRequestData::default().with_topics(None);
    let mut listed = client.request(ApiKey::Metadata, 12, |out| all.write(out, 12).unwrap()).await;
    let id = MetadataResponseData::read(&mut listed, 12).unwrap().topics[0].topic_id;
    for version in 4..=17 {
        let mut wanted = request([(0, 0), (1, 0), (2, 0)]);
        if version >= 13 {
            wanted.topics[0].topic = KafkaString::default();
            wanted.topics[0].topic_id = id;
        }
        let bytes = client.request(ApiKey::Fetch, version, |out| wanted.write(out, version).unwrap()).await;
        let response = FetchResponseData::read(&mut bytes.clone(), version).unwrap();
        let mut again = BytesMut::new();
        response.write(&mut again, version).unwrap();
        assert!(again == bytes, "version {version}");
        let topic = &response.responses[0];
        assert_eq!((&topic.topic, topic.topic_id), (&wanted.topics[0].topic, wanted.topics[0].topic_id));
        let found =
            topic.partitions.iter().map(|one| (one.error_code.into(), one.high_watermark, offsets(one)));
        let expected = [
            (ErrorCode::None, 3, vec![0, 1, 2]),
            (ErrorCode::None, 0, vec![]),
            (ErrorCode::UnknownTopicOrPartition, -1, vec![]),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected, "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_has_only_changes_and_belongs_to_its_connection() {
    let (hypercube, mut client) = start(1, 3).await;
    let mut other = connect(&hypercube).await;
    let first = fetch(&mut client, request([(0, 0), (1, 0)]).with_session_epoch(0)).await;
    assert_eq!(summary(&first), [(0, vec![]), (1, vec![])]);
    let next = |epoch, offsets: &[(i32, i64)]| {
        request(offsets.to_vec()).with_session_id(first.session_id).with_session_epoch(epoch)
    };
    assert_eq!(summary(&fetch(&mut client, next(1, &[])).await), []);

    let stolen = fetch(&mut other, next(2, &[])).await;
    assert_eq!((stolen.error_code.into(), stolen.session_id), (ErrorCode::FetchSessionIdNotFound, 0));
    fetch(&mut other, next(-1, &[])).await;
    let repeated = fetch(&mut client, next(1, &[])).await;
    assert_eq!(ErrorCode::from(repeated.error_code), ErrorCode::InvalidFetchSessionEpoch);

    send_fetch(&mut client, waiting(next(2, &[]), LONG_WAIT_MS)).await;
    publish(&mut other, 1, 10).await;
    assert_eq!(summary(&receive(&mut client).await), [(1, vec![0])]);
    assert_eq!(summary(&fetch(&mut client, next(3, &[(1, 1), (2, 0)])).await), [(2, vec![])]);
    publish(&mut other, 0, 10).await;
    let forgotten = vec![ForgottenTopic::default().with_topic(NAME).with_partitions(vec![0])];
    assert_eq!(summary(&fetch(&mut client, next(4, &[]).with_forgotten_topics_data(forgotten)).await), []);

    // Each request looks up its topics again.
    assert!(send(hypercube.request(0, Method::DELETE, "/v1/topics/quakes")).await.status < 300);
    for epoch in [5, 6] {
        assert_eq!(
            first_code(&fetch(&mut client, next(epoch, &[])).await),
            ErrorCode::UnknownTopicOrPartition
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_a_session_take_turns_in_small_responses() {
    let (_hypercube, mut client) = start(1, 3).await;
    for partition in [0, 0, 1, 1, 2, 2] {
        publish(&mut client, partition, 100).await;
    }
    let mut wanted = request([(0, 0), (1, 0), (2, 0)]);
    let mut served = Vec::new();
    for epoch in 0..6 {
        let response = fetch(&mut client, wanted.with_session_epoch(epoch).with_max_bytes(1)).await;
        let mut partitions = summary(&response);
        partitions.retain(|(_, offsets)| !offsets.is_empty());
        let (partition, offset) = (partitions[0].0, partitions[0].1[0]);
        served.append(&mut partitions);
        wanted = request([(partition, offset + 1)]).with_session_id(response.session_id);
    }
    assert_eq!(
        served,
        [(0, 0), (1, 0), (2, 0), (0, 1), (1, 1), (2, 1)].map(|(partition, offset)| (partition, vec![offset]))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_partitions_need_no_reads() {
    let (hypercube, mut client) = start(1, 200).await;
    let mut producer = connect(&hypercube).await;
    let pulls = async || {
        let metrics = send(hypercube.get(0, "/metrics")).await.text();
        let line =
            metrics.lines().find(|line| line.starts_with(r#"hcube_requests_total{kind="pull",result="ok"}"#));
        line.map_or(0, |line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap())
    };
    let all = || request((0..200).map(|partition| (partition, 0)));
    // A slot without a leader needs a read.
    let before = eventually("a fetch without reads", async || {
        let before = pulls().await;
        fetch(&mut client, all()).await;
        (pulls().await == before).then_some(before)
    })
    .await;
    send_fetch(&mut client, waiting(all(), LONG_WAIT_MS)).await;
    publish(&mut producer, 77, 10).await;
    assert_eq!(summary(&receive(&mut client).await)[77], (77, vec![0]));
    assert_eq!(pulls().await, before + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_peer_serves_the_partitions_of_all() {
    const PARTITIONS: u16 = 12;
    // More peers than replicas.
    let (hypercube, mut client) = start(5, PARTITIONS).await;
    let mut producer = connect(&hypercube).await;
    let mut next = [0; PARTITIONS as usize];
    for partition in (0..PARTITIONS).chain(0..PARTITIONS) {
        let wanted = request((0..).zip(next));
        let idle = summary(&fetch(&mut client, waiting(wanted.clone(), 10)).await);
        assert!(idle.iter().all(|(_, offsets)| offsets.is_empty()), "{idle:?}");
        send_fetch(&mut client, waiting(wanted, LONG_WAIT_MS)).await;
        publish(&mut producer, partition, 10).await;
        let next = &mut next[usize::from(partition)];
        assert_eq!(summary(&receive(&mut client).await)[usize::from(partition)].1, [*next]);
        *next += 1;
    }
    // A fetch that does not wait sees all that was acknowledged.
    for partition in 0..PARTITIONS {
        publish(&mut producer, partition, 10).await;
        let response = fetch(&mut client, request([(partition.into(), 2)])).await;
        assert_eq!(summary(&response), [(partition.into(), vec![2])]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_records_keep_the_limits_of_each_consumer_and_end_with_their_deletion() {
    let (_hypercube, mut client) = start(1, 1).await;
    for _ in 0..6 {
        publish(&mut client, 0, 1_000).await;
    }
    for (from, bytes_max, expected) in
        [(0, 2_500, 0..2), (2, 2_500, 2..4), (1, 1, 1..2), (1, 9_000, 1..6), (3, 2_500, 3..5)]
    {
        let response = fetch(&mut client, request([(0, from)]).with_max_bytes(bytes_max)).await;
        assert_eq!(summary(&response), [(0, expected.collect())], "{bytes_max} bytes from {from}");
    }
    publish(&mut client, 0, 1_000).await;
    assert_eq!(summary(&fetch(&mut client, request([(0, 5)])).await), [(0, vec![5, 6])]);
    let topic = DeleteRecordsTopic::default().with_name(NAME);
    let topic = topic.with_partitions(vec![DeleteRecordsPartition::default().with_offset(3)]);
    let delete = DeleteRecordsRequestData::default().with_topics(vec![topic]);
    client.request(ApiKey::DeleteRecords, 2, |out| delete.write(out, 2).unwrap()).await;
    assert_eq!(first_code(&fetch(&mut client, request([(0, 2)])).await), ErrorCode::OffsetOutOfRange);
    let rest = fetch(&mut client, request([(0, 3)])).await;
    assert_eq!(
        (rest.responses[0].partitions[0].log_start_offset, summary(&rest)),
        (3, vec![(0, vec![3, 4, 5, 6])])
    );
}
