//! What Kafka stores, refuses and finds. The expected values are those of Kafka 4.3.

use std::io::Write as _;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::{Buf as _, BufMut as _, Bytes};
use hcube_core::record::{Batch, BatchProducer, Record, kafka};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::*;
use reqwest::Method;
use serde_json::json;

use super::kafka::KafkaClient;
use super::kafka_settings::{TOPIC, alter};
use super::publish_streams::Stream;
use crate::harness::{TestHypercube, eventually, send};

const GREATEST: i64 = -3;

/// A client at the last peer, and a topic with these settings.
async fn start(peers: u16, settings: &[(&str, &str)]) -> (TestHypercube, KafkaClient) {
    let cube = TestHypercube::new(peers).await;
    cube.create(TOPIC, 1).await;
    let mut client = KafkaClient::without_tls(cube.peers.last().unwrap().server.client_address()).await;
    assert_eq!(alter(&mut client, settings).await, 0);
    (cube, client)
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

fn record(value_bytes: usize) -> Record {
    Record { value: vec![b'x'; value_bytes].into(), ..Record::default() }
}

/// A batch as a producer sends it.
struct Sent(Vec<u8>);

impl Sent {
    /// All records have this timestamp.
    fn new(timestamp_ms: i64, records: &[Record]) -> Self {
        let mut bytes = Vec::new();
        kafka::encode(&mut bytes, 0, timestamp_ms.cast_unsigned(), records);
        // The timestamps are those of the producer.
        bytes[22] = 0;
        Self(bytes)
    }

    /// Empty records with timestamps below 64. As some clients do, it leaves out the greatest one.
    fn with_times(timestamps_ms: &[u8]) -> Self {
        let Self(mut bytes) = Self::new(0, &vec![Record::default(); timestamps_ms.len()]);
        for (index, timestamp_ms) in timestamps_ms.iter().enumerate() {
            bytes[61 + 7 * index + 2] = 2 * timestamp_ms;
        }
        bytes[35..43].fill(0xFF);
        Self(bytes)
    }

    fn of_producer(mut self, id: i64, sequence: i32) -> Self {
        let mut fields = &mut self.0[43..];
        fields.put_i64(id);
        fields.put_i16(0);
        fields.put_i32(sequence);
        self
    }

    fn compressed(mut self) -> Self {
        let records = self.0.split_off(61);
        self.0[22] = 1;
        let mut encoder = flate2::write::GzEncoder::new(self.0, flate2::Compression::fast());
        encoder.write_all(&records).unwrap();
        Self(encoder.finish().unwrap())
    }

    fn bytes(Self(mut bytes): Self) -> Bytes {
        let length = u32::try_from(bytes.len() - 12).unwrap();
        (&mut bytes[8..]).put_u32(length);
        let crc = crc32c::crc32c(&bytes[21..]);
        (&mut bytes[17..]).put_u32(crc);
        bytes.into()
    }
}

async fn send_produce(client: &mut KafkaClient, batch: Sent) {
    let partition = PartitionProduceData::default().with_records(Some(Sent::bytes(batch)));
    let topic = TopicProduceData::default().with_name(KafkaString::from_static(TOPIC));
    let request = ProduceRequestData::default()
        .with_acks(-1)
        .with_topic_data(vec![topic.with_partition_data(vec![partition])]);
    client.send(ApiKey::Produce, 9, |out| request.write(out, 9).unwrap()).await;
}

async fn produced(client: &mut KafkaClient) -> Result<i64, ErrorCode> {
    let response = ProduceResponseData::read(&mut client.receive(ApiKey::Produce, 9).await, 9).unwrap();
    let partition = &response.responses[0].partition_responses[0];
    if partition.error_code == 0 { Ok(partition.base_offset) } else { Err(partition.error_code.into()) }
}

async fn produce(client: &mut KafkaClient, batch: Sent) -> Result<i64, ErrorCode> {
    send_produce(client, batch).await;
    produced(client).await
}

/// The first batch from an offset on.
async fn fetch(client: &mut KafkaClient, offset: i64) -> Bytes {
    let wanted =
        fetch_request::FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1);
    let topic = fetch_request::FetchTopic::default().with_topic(KafkaString::from_static(TOPIC));
    let request = FetchRequestData::default().with_topics(vec![topic.with_partitions(vec![wanted])]);
    let mut bytes = client.request(ApiKey::Fetch, 12, |out| request.write(out, 12).unwrap()).await;
    FetchResponseData::read(&mut bytes, 12).unwrap().responses.remove(0).partitions.remove(0).records.unwrap()
}

async fn list_offset(client: &mut KafkaClient, timestamp_ms: i64) -> ListOffsetsPartitionResponse {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp_ms);
    let topic = ListOffsetsTopic::default().with_name(KafkaString::from_static(TOPIC));
    let request = ListOffsetsRequestData::default().with_topics(vec![topic.with_partitions(vec![partition])]);
    let mut bytes = client.request(ApiKey::ListOffsets, 7, |out| request.write(out, 7).unwrap()).await;
    ListOffsetsResponseData::read(&mut bytes, 7).unwrap().topics.remove(0).partitions.remove(0)
}

/// Offset and timestamp.
async fn find(client: &mut KafkaClient, timestamp_ms: i64) -> (i64, i64) {
    let found = list_offset(client, timestamp_ms).await;
    assert_eq!(found.error_code, 0);
    (found.offset, found.timestamp)
}

async fn delete_before(client: &mut KafkaClient, offset: i64) -> ErrorCode {
    let topic = DeleteRecordsTopic::default().with_name(KafkaString::from_static(TOPIC));
    let topic = topic.with_partitions(vec![DeleteRecordsPartition::default().with_offset(offset)]);
    let request = DeleteRecordsRequestData::default().with_topics(vec![topic]);
    let mut bytes = client.request(ApiKey::DeleteRecords, 2, |out| request.write(out, 2).unwrap()).await;
    DeleteRecordsResponseData::read(&mut bytes, 2).unwrap().topics[0].partitions[0].error_code.into()
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_find_the_record_by_the_time_of_its_producer() {
    for encode in [|batch| batch, Sent::compressed] {
        let (cube, mut client) = start(1, &[]).await;
        assert_eq!([find(&mut client, 0).await, find(&mut client, GREATEST).await], [(-1, -1); 2]);
        produce(&mut client, encode(Sent::with_times(&[10, 50, 20, 30]))).await.unwrap();
        // Enough bytes for several spans.
        for timestamp_ms in [5, 40, 50] {
            produce(&mut client, Sent::new(timestamp_ms, &[record(600_000)])).await.unwrap();
        }
        for (from_ms, found) in
            [(0, (0, 10)), (11, (1, 50)), (50, (1, 50)), (51, (-1, -1)), (GREATEST, (1, 50))]
        {
            assert_eq!(find(&mut client, from_ms).await, found, "from {from_ms}");
        }
        assert_eq!(delete_before(&mut client, 2).await, ErrorCode::None);
        for (from_ms, found) in
            [(0, (2, 20)), (25, (3, 30)), (35, (5, 40)), (45, (6, 50)), (GREATEST, (6, 50))]
        {
            assert_eq!(find(&mut client, from_ms).await, found, "from {from_ms} after the deletion");
        }
        let mut expected = Sent::with_times(&[20, 30]);
        (&mut expected.0[35..]).put_i64(30);
        let rest = fetch(&mut client, 2).await;
        assert_eq!(((&rest[..]).get_i64(), &rest[8..]), (2, &Sent::bytes(expected)[8..]));
        // Other messages have the time of the leader.
        let before_ms = now_ms();
        cube.publish(0, TOPIC, "over HTTP").await;
        assert!(matches!(find(&mut client, 51).await, (7, timestamp_ms) if timestamp_ms >= before_ms));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_position_is_refused() {
    let (_cube, mut client) = start(1, &[]).await;
    assert_eq!(find(&mut client, -5).await, (-1, -1));
    assert_eq!(ErrorCode::from(list_offset(&mut client, -6).await.error_code), ErrorCode::UnsupportedVersion);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_keeps_the_type_of_its_timestamps() {
    let (_cube, mut client) = start(1, &[]).await;
    let before_ms = now_ms();
    for kind in ["CreateTime", "LogAppendTime", "CreateTime"] {
        assert_eq!(alter(&mut client, &[("message.timestamp.type", kind)]).await, 0);
        produce(&mut client, Sent::with_times(&[10, 20])).await.unwrap();
    }
    assert_eq!(find(&mut client, 15).await, (1, 20));
    let (offset, leader_ms) = find(&mut client, GREATEST).await;
    assert!(offset == 2 && leader_ms >= before_ms);
    for (offset, expected) in [(0, (0, 20)), (2, (8, leader_ms)), (4, (0, 20))] {
        let batch = fetch(&mut client, offset).await;
        assert_eq!((batch[22], (&batch[35..]).get_i64()), expected, "attributes and greatest timestamp");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_stored_batches_are_reported_as_delivered() {
    let (_cube, mut client) = start(3, &[]).await;
    let batch = |id, sequence, count| Sent::new(0, &vec![record(1); count]).of_producer(id, sequence);
    for (id, sequence, count, expected) in [
        (1, 0, 2, Ok(0)),
        (1, 0, 4, Err(ErrorCode::OutOfOrderSequenceNumber)),
        (1, 0, 2, Ok(0)),
        (1, 3, 1, Err(ErrorCode::OutOfOrderSequenceNumber)),
        // The state of this producer may have expired.
        (2, 7, 1, Ok(2)),
        (2, 8, 1, Ok(3)),
        (3, -1, 1, Err(ErrorCode::InvalidRecord)),
    ] {
        assert_eq!(
            produce(&mut client, batch(id, sequence, count)).await,
            expected,
            "producer {id}, {sequence}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_batch_of_a_producer_does_not_take_the_place_of_its_first() {
    let cube = TestHypercube::new(1).await;
    let mut client = KafkaClient::without_tls(cube.peers[0].server.client_address()).await;
    let batch = |sequence| Sent::new(0, &[record(1)]).of_producer(1, sequence);
    assert_eq!(produce(&mut client, batch(0)).await, Err(ErrorCode::UnknownTopicOrPartition));
    cube.create(TOPIC, 1).await;
    assert!(produce(&mut client, batch(1)).await.unwrap_err().is_retriable());
    assert_eq!([produce(&mut client, batch(0)).await, produce(&mut client, batch(1)).await], [Ok(0), Ok(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_batch_behind_a_temporary_failure_gets_a_temporary_error() {
    let cube = TestHypercube::new(1).await;
    let address = cube.peers[0].server.client_address();
    let mut client = KafkaClient::without_tls(address).await;
    let batch = |sequence| Sent::new(0, &[record(1)]).of_producer(1, sequence);
    assert_eq!(produce(&mut client, batch(1)).await, Err(ErrorCode::UnknownTopicOrPartition));
    cube.create(TOPIC, 1).await;
    assert_eq!(produce(&mut KafkaClient::without_tls(address).await, batch(0)).await, Ok(0));
    for sequence in [2, 3] {
        assert_eq!(produce(&mut client, batch(sequence)).await, Err(ErrorCode::NotEnoughReplicas));
    }
    // A producer that does not close the gap learns of it.
    for sequence in [2, 3] {
        assert_eq!(produce(&mut client, batch(sequence)).await, Err(ErrorCode::OutOfOrderSequenceNumber));
    }
    assert_eq!([produce(&mut client, batch(1)).await, produce(&mut client, batch(2)).await], [Ok(1), Ok(2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_may_send_a_batch_ahead_of_one_that_failed_at_another_peer() {
    let (_cube, mut client) = start(1, &[]).await;
    let hello = ApiVersionsRequestData::default().with_client_software_name("librdkafka".to_owned().into());
    client.request(ApiKey::ApiVersions, 3, |out| hello.write(out, 3).unwrap()).await;
    let (again, gap) = (Err(ErrorCode::NotEnoughReplicas), Err(ErrorCode::OutOfOrderSequenceNumber));
    let closed = [(0, Ok(0)), (2, again), (1, Ok(1)), (3, again), (2, Ok(2)), (3, Ok(3))];
    let lasting = [(5, again), (6, again), (5, gap), (6, gap)];
    for (sequence, expected) in closed.into_iter().chain(lasting) {
        let batch = Sent::new(0, &[record(1)]).of_producer(1, sequence);
        assert_eq!(produce(&mut client, batch).await, expected, "sequence {sequence}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_a_topic_refuse_batches() {
    let settings = [("cleanup.policy", "compact"), ("message.timestamp.before.max.ms", "60000")];
    let (_cube, mut client) = start(1, &settings).await;
    let keyed = [Record { key: Some(Bytes::new()), ..record(1) }];
    for (batch, expected) in [
        (Sent::new(now_ms(), &[record(1)]), Err(ErrorCode::InvalidRecord)),
        (Sent::new(1000 * now_ms(), &keyed), Err(ErrorCode::InvalidTimestamp)),
        (Sent::new(now_ms() - 120_000, &keyed).compressed(), Err(ErrorCode::InvalidTimestamp)),
        (Sent::new(now_ms() + 120_000, &keyed), Ok(0)),
        (Sent::new(kafka::NO_TIMESTAMP, &keyed), Ok(1)),
    ] {
        assert_eq!(produce(&mut client, batch).await, expected);
    }
    for (time_ms, expected) in [(now_ms(), &[0, 2][..]), (1000 * now_ms(), &[0, 1, 2])] {
        send_produce(&mut client, Sent::new(time_ms, &[record(1), keyed[0].clone(), record(1)]).compressed())
            .await;
        let response = ProduceResponseData::read(&mut client.receive(ApiKey::Produce, 9).await, 9).unwrap();
        let refused = response.responses[0].partition_responses[0].record_errors.iter();
        assert_eq!(refused.map(|error| error.batch_index).collect::<Vec<_>>(), expected);
    }
    assert_eq!(delete_before(&mut client, 1).await, ErrorCode::PolicyViolation);
    assert_eq!(alter(&mut client, &[("cleanup.policy", "compact,delete")]).await, 0);
    assert_eq!(delete_before(&mut client, 1).await, ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_size_limit_counts_the_stored_bytes() {
    let (cube, mut client) = start(1, &[]).await;
    let too_large = Err(ErrorCode::MessageTooLarge);
    assert_eq!(produce(&mut client, Sent::new(0, &[record(2_000_000)])).await, too_large);
    assert_eq!(produce(&mut client, Sent::new(0, &[record(2_000_000)]).compressed()).await, Ok(0));
    assert_eq!(produce(&mut client, Sent::new(0, &[record(900_000), record(900_000)])).await, Ok(1));
    assert_eq!(alter(&mut client, &[("max.message.bytes", "200")]).await, 0);
    let exact = Sent::new(0, &[record(130)]);
    assert_eq!(exact.0.len(), 200);
    assert_eq!(produce(&mut client, exact).await, Ok(3));
    assert_eq!(produce(&mut client, Sent::new(0, &[record(131)])).await, too_large);
    let over_http = |bytes| send(cube.post(0, "/v1/topics/quakes/messages").body(vec![b'x'; bytes]));
    assert_eq!([over_http(200).await.status, over_http(201).await.status], [200, 413]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_messages_pass_through_all_protocols() {
    const BYTES: usize = (10 << 20) - 100;
    let (cube, mut client) = start(3, &[]).await;
    let patch = |bytes: usize| {
        send(
            cube.request(2, Method::PATCH, "/v1/topics/quakes")
                .body(json!({"max_message_bytes": bytes}).to_string()),
        )
    };
    assert_eq!(patch((10 << 20) + 1).await.status, 400);
    assert_eq!(patch(10 << 20).await.json()["max_message_bytes"], 10 << 20);
    assert_eq!(produce(&mut client, Sent::new(0, &[record(BYTES)])).await, Ok(0));
    // JSON would need six bytes for each of these.
    assert_eq!(send(cube.post(2, "/v1/topics/quakes/messages").body(vec![0; BYTES])).await.status, 200);
    let mut stream = Stream::open(&cube, 1).await;
    stream.send(1, TOPIC, 0, Batch::build(BatchProducer::default(), &[record(BYTES)]).unwrap().bytes()).await;
    assert_eq!(stream.outcome().await.unwrap().result.unwrap().ack.offset, 2);
    for offset in 0..3 {
        assert!((BYTES..BYTES + 100).contains(&fetch(&mut client, offset).await.len()));
        let path = format!("/v1/topics/quakes/messages?partition=0&from={offset}");
        let pulled = send(cube.get(0, &path)).await;
        assert!((BYTES..BYTES / 2 * 3).contains(&pulled.body.len()), "{}", pulled.body.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn other_clients_read_a_large_batch_in_parts() {
    let (cube, mut client) = start(1, &[]).await;
    let numbered = |number: u32| Record { value: format!("{number:070}").into(), ..Record::default() };
    let records: Vec<Record> = (0..70_000).map(numbered).collect();
    assert_eq!(produce(&mut client, Sent::new(0, &records).compressed()).await, Ok(0));
    for log_start in [0, 3] {
        assert_eq!(delete_before(&mut client, log_start).await, ErrorCode::None);
        for from in [3, 51_000, 69_998] {
            let path = format!("/v1/topics/quakes/messages?partition=0&from={from}&limit=2");
            let pulled = send(cube.get(0, &path)).await.json();
            let read = |at: usize| pulled["messages"][at]["value"].as_str().unwrap().parse::<u32>().unwrap();
            assert_eq!([read(0), read(1)], [from, from + 1], "the log starts at {log_start}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_have_any_headers() {
    let (cube, mut client) = start(3, &[]).await;
    let names =
        (0..1000).map(|number| format!("h{number}")).chain(["", "a\tb", &"n".repeat(300)].map(str::to_owned));
    let message = Record { headers: names.map(|name| (name, "v".into())).collect(), ..record(1) };
    assert_eq!(produce(&mut client, Sent::new(0, std::slice::from_ref(&message))).await, Ok(0));
    let pull = || {
        cube.get(0, "/v1/topics/quakes/messages?partition=0&from=0").header("accept", "application/x-ndjson")
    };
    let line =
        eventually("the message", async || Some(send(pull()).await.body).filter(|body| !body.is_empty()))
            .await;
    let again = cube.post(0, "/v1/topics/quakes/messages").header("content-type", "application/x-ndjson");
    assert_eq!(send(again.body(line)).await.status, 200);
    assert_eq!(fetch(&mut client, 1).await[61..], Sent::new(0, &[message]).0[61..]);
}
