//! Transactions of Kafka clients and atomic publishes, through peers with and without a replica.

use bytes::BytesMut;
use hcube_core::record::{Record, kafka};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::fetch_request::{FetchPartition, FetchTopic};
use kacrab_protocol::generated::{
    ApiKey, ApiVersionsRequestData, ApiVersionsResponseData, EndTxnRequestData, EndTxnResponseData,
    ErrorCode, FetchRequestData, FetchResponseData, InitProducerIdRequestData, InitProducerIdResponseData,
    OffsetFetchRequestData, OffsetFetchRequestTopic, OffsetFetchResponseData, PartitionProduceData,
    ProduceRequestData, ProduceResponseData, TopicProduceData, TxnOffsetCommitRequestData,
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponseData,
};
use reqwest::Method;
use serde_json::{Value, json};

use super::access::{change, start};
use super::kafka::KafkaClient;
use super::tokens::{AUDIENCE, FakeApiServer};
use crate::harness::{TestHypercube, eventually, send};

/// Sends a request, and decodes its response.
macro_rules! call {
    ($client:expr, $key:ident, $version:expr, $request:expr, $response:ident) => {{
        let request = $request;
        let mut body = $client
            .request(ApiKey::$key, $version, |out: &mut BytesMut| request.write(out, $version).unwrap())
            .await;
        $response::read(&mut body, $version).unwrap()
    }};
}

fn text(text: &str) -> KafkaString {
    text.to_owned().into()
}

mod late;
mod users;

struct Transactor {
    client: KafkaClient,
    id: &'static str,
    number: i64,
    epoch: i16,
    /// The version of its ends and offsets. Below 5, it uses the protocol before KIP-890.
    version: i16,
}

impl Transactor {
    async fn start(client: KafkaClient) -> Result<Self, ErrorCode> {
        Self::named(client, "copier").await
    }

    async fn named(mut client: KafkaClient, id: &'static str) -> Result<Self, ErrorCode> {
        let init = InitProducerIdRequestData::default().with_transactional_id(Some(text(id)));
        let init = init.with_transaction_timeout_ms(60_000).with_producer_id(-1).with_producer_epoch(-1);
        let response = call!(client, InitProducerId, 5, init, InitProducerIdResponseData);
        match response.error_code.into() {
            ErrorCode::None => Ok(Self {
                client,
                id,
                number: response.producer_id,
                epoch: response.producer_epoch,
                version: 5,
            }),
            code => Err(code),
        }
    }

    /// Writes the first message of a transaction.
    async fn write(&mut self, topic: &str, value: &'static str) -> ErrorCode {
        self.write_at(topic, value, 0).await
    }

    async fn write_at(&mut self, topic: &str, value: &'static str, sequence: i32) -> ErrorCode {
        let mut batch = Vec::new();
        kafka::encode(
            &mut batch,
            0,
            0,
            &[Record { key: Some(value.into()), value: value.into(), ..Record::default() }],
        );
        batch[22] = 0x10;
        batch[43..57].copy_from_slice(
            &[&self.number.to_be_bytes()[..], &self.epoch.to_be_bytes(), &sequence.to_be_bytes()].concat(),
        );
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        let partitions = vec![PartitionProduceData::default().with_records(Some(batch.into()))];
        let topics = vec![TopicProduceData::default().with_name(text(topic)).with_partition_data(partitions)];
        let produce = ProduceRequestData::default()
            .with_transactional_id(Some(text(self.id)))
            .with_acks(-1)
            .with_topic_data(topics);
        let version = if self.version < 5 { 9 } else { 12 };
        call!(self.client, Produce, version, produce, ProduceResponseData).responses[0].partition_responses[0]
            .error_code
            .into()
    }

    async fn commit_offset(&mut self, offset: i64, generation: i32) -> ErrorCode {
        let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)];
        let commit = TxnOffsetCommitRequestData::default()
            .with_transactional_id(text(self.id))
            .with_group_id(text("g"))
            .with_producer_id(self.number)
            .with_producer_epoch(self.epoch)
            .with_generation_id(generation)
            .with_topics(vec![
                TxnOffsetCommitRequestTopic::default().with_name(text("t")).with_partitions(partitions),
            ]);
        let version = self.version;
        call!(self.client, TxnOffsetCommit, version, commit, TxnOffsetCommitResponseData).topics[0].partitions
            [0]
        .error_code
        .into()
    }

    async fn offset(&mut self, requires_stable: bool) -> (i64, ErrorCode) {
        let topics =
            vec![OffsetFetchRequestTopic::default().with_name(text("t")).with_partition_indexes(vec![0])];
        let fetch = OffsetFetchRequestData::default()
            .with_group_id(text("g"))
            .with_topics(Some(topics))
            .with_require_stable(requires_stable);
        let found =
            &call!(self.client, OffsetFetch, 7, fetch, OffsetFetchResponseData).topics[0].partitions[0];
        (found.committed_offset, found.error_code.into())
    }

    async fn end(&mut self, commits: bool) -> ErrorCode {
        let end = EndTxnRequestData::default().with_transactional_id(text(self.id)).with_committed(commits);
        let end = end.with_producer_id(self.number).with_producer_epoch(self.epoch);
        let version = self.version;
        let response = call!(self.client, EndTxn, version, end, EndTxnResponseData);
        if response.error_code == 0 && version >= 5 {
            (self.number, self.epoch) = (response.producer_id, response.producer_epoch);
        }
        response.error_code.into()
    }
}

async fn connect(cube: &TestHypercube, peer: usize) -> KafkaClient {
    KafkaClient::without_tls(cube.peers[peer].server.client_address()).await
}

/// The offsets of the batches, negative for a marker. Also the stable offset and the high watermark.
async fn fetch(client: &mut KafkaClient, isolation: i8) -> (Vec<i64>, i64, i64) {
    let partitions = vec![FetchPartition::default().with_partition_max_bytes(1 << 20)];
    let topics = vec![FetchTopic::default().with_topic(text("t")).with_partitions(partitions)];
    let fetch = FetchRequestData::default()
        .with_isolation_level(isolation)
        .with_max_bytes(1 << 20)
        .with_topics(topics);
    let data = call!(client, Fetch, 11, fetch, FetchResponseData).responses.remove(0).partitions.remove(0);
    let (mut rest, mut offsets) = (data.records.as_deref().unwrap_or_default(), Vec::new());
    while let Some((head, _)) = rest.split_first_chunk::<23>() {
        let offset = i64::from_be_bytes(head[..8].try_into().unwrap());
        offsets.push(if head[22] & 0x20 == 0 { offset } else { -offset });
        rest = &rest[12 + u32::from_be_bytes(head[8..12].try_into().unwrap()) as usize..];
    }
    (offsets, data.last_stable_offset, data.high_watermark)
}

async fn values(cube: &TestHypercube, topic: &str) -> Vec<Value> {
    let page = send(cube.get(0, &format!("/v1/topics/{topic}/messages?from=earliest"))).await.json();
    page["messages"].as_array().unwrap().iter().map(|message| message["value"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_reader_sees_its_part_of_committed_aborted_and_open_transactions() {
    let cube = TestHypercube::new(4).await;
    cube.create("t", 1).await;
    let mut producer = Transactor::start(connect(&cube, 0).await).await.unwrap();
    for (value, commits) in [("aborted", false), ("committed", true), ("aborted", false)] {
        assert_eq!([producer.write("t", value).await, producer.end(commits).await], [ErrorCode::None; 2]);
    }
    assert_eq!(producer.write("t", "open").await, ErrorCode::None);
    assert_eq!(send(cube.post(1, "/v1/topics/t/messages").body("plain")).await.status, 200);
    for peer in 0..4 {
        let mut client = connect(&cube, peer).await;
        let everything = (vec![0, 2, 4, 6, 7], 6, 8);
        eventually("the replica has all", async || (fetch(&mut client, 0).await == everything).then_some(()))
            .await;
        assert_eq!(fetch(&mut client, 1).await, (vec![2, -5], 6, 8));
    }
    assert_eq!(values(&cube, "t").await, ["committed"]);
    let listed = send(cube.get(3, "/v1/transactions")).await.json();
    assert_eq!(listed["transactions"][0]["id"], "copier");
    assert_eq!(listed["transactions"][0]["topics"], json!([{ "topic": "t", "partitions": [0] }]));

    Transactor::start(connect(&cube, 1).await).await.unwrap();
    assert_eq!(producer.end(true).await, ErrorCode::ProducerFenced);
    eventually("the plain message", async || {
        (values(&cube, "t").await == ["committed", "plain"]).then_some(())
    })
    .await;
    let topic = send(cube.get(0, "/v1/topics/t")).await.json();
    assert_eq!(
        (&topic["compaction"]["mode"], &topic["compaction"]["partitions"][0]["messages"]),
        (&json!("never"), &json!(2))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_by_key_sees_the_committed_messages_among_open_transactions() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let settings = json!({ "settings": { "cleanup.policy": "compact" } }).to_string();
    assert_eq!(send(cube.request(0, Method::PATCH, "/v1/topics/t").body(settings)).await.status, 200);
    let mut producer = Transactor::start(connect(&cube, 0).await).await.unwrap();
    assert_eq!(producer.write("t", "open").await, ErrorCode::None);
    assert_eq!(
        send(cube.post(1, "/v1/topics/t/messages").header("hcube-key", "plain").body("stored")).await.status,
        200
    );
    let get = async |key: &str| send(cube.get(2, &format!("/v1/topics/t/keys/{key}"))).await;
    assert_eq!([get("open").await.status, get("other").await.status], [404; 2]);
    assert_eq!(get("plain").await.json()["value"], "stored");
    assert_eq!(send(cube.request(1, Method::DELETE, "/v1/topics/t/keys/plain")).await.status, 200);
    assert_eq!(get("plain").await.status, 404);
    let mut second = Transactor::named(connect(&cube, 1).await, "second").await.unwrap();
    for (key, commits, status) in [("aborted", false, 404), ("committed", true, 200)] {
        assert_eq!(second.write("t", key).await, ErrorCode::None);
        assert_eq!(get(key).await.status, 404);
        assert_eq!(second.end(commits).await, ErrorCode::None);
        assert_eq!(get(key).await.status, status);
    }
    // The first transaction commits with messages on both sides of an open one.
    assert_eq!(second.write("t", "between").await, ErrorCode::None);
    assert_eq!(producer.write_at("t", "last", 1).await, ErrorCode::None);
    assert_eq!(producer.end(true).await, ErrorCode::None);
    for (key, status) in [("open", 200), ("committed", 200), ("between", 404), ("last", 200)] {
        assert_eq!(get(key).await.status, status, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_time_skips_older_messages_behind_an_open_transaction() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let mut producer = Transactor::start(connect(&cube, 0).await).await.unwrap();
    assert_eq!(producer.write("t", "open").await, ErrorCode::None);
    let publish =
        async |value: &'static str| send(cube.post(0, "/v1/topics/t/messages").body(value)).await.status;
    assert_eq!(publish("older").await, 200);
    let read =
        async |from: &str| send(cube.get(0, &format!("/v1/topics/t/messages?from={from}"))).await.json();
    let start = read("2100-01-01T00:00:00Z").await;
    assert_eq!(publish("newer").await, 200);
    assert_eq!(producer.end(true).await, ErrorCode::None);
    let first = eventually("a message", async || {
        read(start["next"].as_str().unwrap()).await["messages"].get(0).cloned()
    });
    assert_eq!(first.await["value"], "newer");
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_unstable_until_their_transaction_ends() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    super::kafka::commit(&cube, "t", "g", 1).await;
    let mut producer = Transactor::start(connect(&cube, 0).await).await.unwrap();
    assert_eq!(producer.commit_offset(9, 4).await, ErrorCode::UnknownMemberId);
    for (offset, commits, expected) in [(5, false, 1), (7, true, 7)] {
        assert_eq!(producer.commit_offset(offset, -1).await, ErrorCode::None);
        assert_eq!(producer.offset(false).await, (1, ErrorCode::None));
        assert_eq!(producer.offset(true).await, (-1, ErrorCode::UnstableOffsetCommit));
        assert_eq!(producer.end(commits).await, ErrorCode::None);
        assert_eq!(producer.offset(true).await, (expected, ErrorCode::None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_request_at_another_peer_wins_over_held_offsets() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let mut first = Transactor::start(connect(&cube, 1).await).await.unwrap();
    let mut second = Transactor::named(connect(&cube, 2).await, "second").await.unwrap();
    for (is_reversed, later) in [(false, 20), (true, 5)] {
        assert_eq!(
            [first.commit_offset(10, -1).await, second.commit_offset(later, -1).await],
            [ErrorCode::None; 2]
        );
        for producer in if is_reversed { [&mut second, &mut first] } else { [&mut first, &mut second] } {
            assert_eq!(producer.end(true).await, ErrorCode::None);
        }
        assert_eq!(first.offset(true).await, (later, ErrorCode::None));
    }
    assert_eq!(first.commit_offset(10, -1).await, ErrorCode::None);
    super::kafka::commit(&cube, "t", "g", 50).await;
    assert_eq!(first.end(true).await, ErrorCode::None);
    assert_eq!(first.offset(true).await, (50, ErrorCode::None));
    assert_eq!(first.commit_offset(10, -1).await, ErrorCode::None);
    assert_eq!(send(cube.request(0, Method::DELETE, "/v1/topics/t/kafka-groups/g")).await.status, 204);
    assert_eq!(first.end(true).await, ErrorCode::None);
    assert_eq!(first.offset(true).await, (-1, ErrorCode::None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_cannot_continue_in_a_topic_that_was_created_again() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let mut producer = Transactor::start(connect(&cube, 0).await).await.unwrap();
    assert_eq!(producer.write("t", "old").await, ErrorCode::None);
    assert_eq!(send(cube.request(0, Method::DELETE, "/v1/topics/t")).await.status, 204);
    cube.create("t", 1).await;
    assert_eq!(producer.write_at("t", "new", 1).await, ErrorCode::OutOfOrderSequenceNumber);
}

#[tokio::test(flavor = "multi_thread")]
async fn java_repeats_a_commit_that_it_has_sent_before_its_batches() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let mut client = connect(&cube, 0).await;
    let versions = ApiVersionsRequestData::default().with_client_software_name(text("apache-kafka-java"));
    call!(client, ApiVersions, 3, versions, ApiVersionsResponseData);
    let mut producer = Transactor::start(client).await.unwrap();
    for _ in 0..2 {
        assert_eq!(producer.end(true).await, ErrorCode::ConcurrentTransactions);
        assert_eq!(producer.write("t", "late").await, ErrorCode::None);
        assert_eq!(producer.end(true).await, ErrorCode::None);
    }
    assert_eq!(producer.end(true).await, ErrorCode::ConcurrentTransactions);
    assert_eq!(producer.end(true).await, ErrorCode::InvalidTxnState);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_atomic_publish_appends_nothing() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    cube.create("u", 1).await;
    let settings = json!({ "settings": { "cleanup.policy": "compact" } }).to_string();
    assert_eq!(send(cube.request(0, Method::PATCH, "/v1/topics/u").body(settings)).await.status, 200);
    let body = format!("{}\n{}", json!({ "value": 1 }), json!({ "topic": "u", "value": "without a key" }));
    assert_eq!(send(cube.post(0, "/v1/publish?topic=t").body(body)).await.code(), "invalid-argument");
    assert_eq!(send(cube.post(0, "/v1/topics/t/messages").body("plain")).await.status, 200);
    assert_eq!(fetch(&mut connect(&cube, 0).await, 0).await, (vec![0], 1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_atomic_publish_stores_all_once_or_nothing() {
    let cube = TestHypercube::new(3).await;
    cube.create("a", 1).await;
    cube.create("b", 1).await;
    let publish = async |peer, query: &str, second: Value| {
        send(
            cube.post(peer, &format!("/v1/publish?topic=a{query}"))
                .body(format!("{}\n{second}", json!({ "value": "first" }))),
        )
        .await
    };
    let valid = json!({ "topic": "b", "value": "second" });
    assert_eq!(publish(0, "", json!({ "topic": "c", "value": "" })).await.code(), "unknown-topic");
    assert_eq!(
        publish(0, "", json!({ "topic": "b", "partition": 1, "value": "" })).await.code(),
        "unknown-partition"
    );
    assert_eq!(
        publish(0, "", json!({ "topic": "b", "value": "x".repeat(2 << 20) })).await.code(),
        "message-too-large"
    );
    let stored = publish(0, "&publisher=p&sequence=3", valid.clone()).await.json();
    assert_eq!(stored["acks"][1], json!({ "topic": "b", "partition": 0, "offset": 0, "count": 1 }));
    assert_eq!(
        publish(1, "&publisher=p&sequence=3", valid.clone()).await.json(),
        json!({ "duplicate": true, "acks": [] })
    );
    assert_eq!(publish(2, "", valid).await.status, 200);
    for (topic, value) in [("a", "first"), ("b", "second")] {
        eventually("both messages", async || (values(&cube, topic).await == [value, value]).then_some(()))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_belong_to_their_namespace_and_need_the_rights_of_their_topics() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let grant = json!({ "topics": ["*"], "verbs": ["publish"], "to": ["billing/writer"] });
    change(
        &cube,
        Method::PUT,
        "/v1/access",
        json!({ "namespaces": ["shop", "billing"], "grants": { "shop/partners": grant } }),
    )
    .await;
    let token = |account| server.token(account, AUDIENCE, 3600);
    let start = async |account| {
        let address = cube.peers[0].server.client_address();
        Transactor::start(
            KafkaClient::with_token(&cube, address, "localhost", &token(account)).await.unwrap(),
        )
        .await
    };
    let mut intern = start("billing/intern").await.unwrap();
    assert_eq!(intern.write("shop.orders", "no").await, ErrorCode::TopicAuthorizationFailed);
    let atomic = cube.post(0, "/v1/publish?topic=shop.orders").body(r#"{"value":1}"#);
    assert_eq!(send(atomic.bearer_auth(token("billing/intern"))).await.code(), "forbidden");
    let mut writer = start("billing/writer").await.unwrap();
    assert_eq!(writer.write("shop.orders", "yes").await, ErrorCode::None);
    assert_eq!(start("billing/intern").await.err(), Some(ErrorCode::TransactionalIdAuthorizationFailed));
    start("shop/checkout").await.unwrap();
    let listed = send(cube.get(0, "/v1/transactions").bearer_auth(token("shop/checkout"))).await.json();
    assert_eq!(listed["transactions"], json!([]));
    assert_eq!(writer.end(true).await, ErrorCode::None);
}
