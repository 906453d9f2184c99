//! Kafka's protocol keeps the offsets of namespaces private, and survives malformed requests.

use bytes::{BufMut as _, Bytes};
use hcube_core::record::{Record, kafka};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::*;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::access::{start, static_token};
use super::kafka::KafkaClient;
use super::tokens::{AUDIENCE, FakeApiServer};
use crate::harness::{TestHypercube, eventually};

const TOPIC: &str = "shop.orders";

/// Requests that name the topic.
pub const TOPIC_REQUESTS: [ApiKey; 11] = [
    ApiKey::Metadata,
    ApiKey::DescribeConfigs,
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::OffsetCommit,
    ApiKey::CreateTopics,
    ApiKey::CreatePartitions,
    ApiKey::AlterConfigs,
    ApiKey::DeleteRecords,
    ApiKey::DeleteTopics,
];

/// Sends a request about the topic, and returns its error code.
pub async fn attempt(client: &mut KafkaClient, key: ApiKey) -> i16 {
    macro_rules! call {
        ($version:literal, $request:expr, $response:ident) => {{
            let mut bytes = client.request(key, $version, |out| $request.write(out, $version).unwrap()).await;
            $response::read(&mut bytes, $version).unwrap()
        }};
    }
    let name = KafkaString::from_static(TOPIC);
    match key {
        ApiKey::Metadata => {
            let topic = MetadataRequestTopic::default().with_name(Some(name));
            let request = MetadataRequestData::default().with_topics(Some(vec![topic]));
            call!(9, request, MetadataResponseData).topics[0].error_code
        }
        ApiKey::DescribeConfigs => {
            let topic = DescribeConfigsResource::default().with_resource_type(2).with_resource_name(name);
            let request = DescribeConfigsRequestData::default().with_resources(vec![topic]);
            call!(4, request, DescribeConfigsResponseData).results[0].error_code
        }
        ApiKey::DescribeLogDirs => {
            let request = DescribeLogDirsRequestData::default().with_topics(None);
            let response = call!(4, request, DescribeLogDirsResponseData);
            let Some(listed) = response.results.first().map(|result| &result.topics) else {
                return response.error_code;
            };
            if listed.iter().any(|topic| topic.name == name) {
                0
            } else {
                ErrorCode::TopicAuthorizationFailed.into()
            }
        }
        ApiKey::Produce => {
            let mut batch = Vec::new();
            kafka::encode(&mut batch, 0, 0, &[Record::default()]);
            let partition = PartitionProduceData::default().with_records(Some(batch.into()));
            let topic = TopicProduceData::default().with_name(name).with_partition_data(vec![partition]);
            let request = ProduceRequestData::default().with_acks(-1).with_topic_data(vec![topic]);
            call!(9, request, ProduceResponseData).responses[0].partition_responses[0].error_code
        }
        ApiKey::Fetch => {
            let topic = fetch_request::FetchTopic::default()
                .with_topic(name)
                .with_partitions(vec![Default::default()]);
            let request = FetchRequestData::default().with_topics(vec![topic]);
            call!(12, request, FetchResponseData).responses[0].partitions[0].error_code
        }
        ApiKey::ListOffsets => {
            let topic = ListOffsetsTopic::default().with_name(name).with_partitions(vec![Default::default()]);
            let request = ListOffsetsRequestData::default().with_topics(vec![topic]);
            call!(7, request, ListOffsetsResponseData).topics[0].partitions[0].error_code
        }
        ApiKey::OffsetCommit => {
            client.has_coordinator("g").await;
            client.commit(TOPIC, "g", 7).await
        }
        ApiKey::CreateTopics => {
            let topic =
                CreatableTopic::default().with_name(name).with_num_partitions(1).with_replication_factor(3);
            let request = CreateTopicsRequestData::default().with_topics(vec![topic]);
            call!(7, request, CreateTopicsResponseData).topics[0].error_code
        }
        ApiKey::CreatePartitions => {
            let topic = CreatePartitionsTopic::default().with_name(name).with_count(2);
            let request =
                CreatePartitionsRequestData::default().with_topics(vec![topic]).with_validate_only(true);
            call!(3, request, CreatePartitionsResponseData).results[0].error_code
        }
        ApiKey::AlterConfigs => {
            let topic = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
            let request =
                AlterConfigsRequestData::default().with_resources(vec![topic.with_resource_name(name)]);
            call!(2, request, AlterConfigsResponseData).responses[0].error_code
        }
        ApiKey::DeleteRecords => {
            let topic =
                DeleteRecordsTopic::default().with_name(name).with_partitions(vec![Default::default()]);
            let request = DeleteRecordsRequestData::default().with_topics(vec![topic]);
            call!(2, request, DeleteRecordsResponseData).topics[0].partitions[0].error_code
        }
        ApiKey::DeleteTopics => {
            let request = DeleteTopicsRequestData::default().with_topic_names(vec![name]);
            call!(5, request, DeleteTopicsResponseData).responses[0].error_code
        }
        other => unreachable!("{other:?}"),
    }
}

/// One connection to each peer. Empty if the token is refused.
async fn connect(cube: &TestHypercube, token: &str) -> Vec<KafkaClient> {
    let mut connections = Vec::new();
    for peer in &cube.peers {
        connections
            .extend(KafkaClient::with_token(cube, peer.server.client_address(), "127.0.0.1", token).await);
    }
    connections
}

fn is_for_another_coordinator(code: i16) -> bool {
    [ErrorCode::NotCoordinator, ErrorCode::CoordinatorLoadInProgress].map(i16::from).contains(&code)
}

/// The error code from the first peer that is responsible.
async fn outcome(connections: &mut [KafkaClient], key: ApiKey) -> i16 {
    eventually("a coordinator", async || {
        for connection in &mut *connections {
            let code = attempt(connection, key).await;
            if !is_for_another_coordinator(code) {
                return Some(code);
            }
        }
        None
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_static_tokens_see_the_offsets_of_other_namespaces() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let mut owner = connect(&cube, &server.token("shop/checkout", AUDIENCE, 3600)).await;
    assert_eq!(outcome(&mut owner, ApiKey::OffsetCommit).await, 0);
    let scaler = format!("hcube_{}", "6".repeat(64));
    super::access::put_token(&cube, "scaler", &scaler, "subscribe").await;
    for (token, group, expected) in [
        (scaler.clone(), "shop/g", (ErrorCode::None, Some(7))),
        (scaler.clone(), "g", (ErrorCode::None, None)),
        // It may only publish.
        (static_token(), "shop/g", (ErrorCode::None, None)),
        (server.token("audit/reader", AUDIENCE, 3600), "shop/g", (ErrorCode::None, None)),
    ] {
        let request = OffsetFetchRequestData::default()
            .with_group_id(KafkaString::from_static(group))
            .with_topics(None);
        let fetched = eventually("a coordinator", async || {
            for mut client in connect(&cube, &token).await {
                let mut bytes =
                    client.request(ApiKey::OffsetFetch, 7, |out| request.write(out, 7).unwrap()).await;
                let response = OffsetFetchResponseData::read(&mut bytes, 7).unwrap();
                if !is_for_another_coordinator(response.error_code) {
                    return Some(response);
                }
            }
            None
        })
        .await;
        let offset = fetched.topics.first().map(|topic| topic.partitions[0].committed_offset);
        assert_eq!((fetched.error_code, offset), (expected.0.into(), expected.1), "{group}");
    }
    // The token gets a group of its own with this name.
    let mut scaler = connect(&cube, &scaler).await;
    assert_eq!(scaler[0].commit(TOPIC, "shop/g", 0).await, 0);
    assert_eq!((scaler[0].offset("shop/g").await, owner[0].offset("g").await), (Some(0), Some(7)));
}

/// Sends one request on a new connection, and returns all that comes back.
async fn exchange(cube: &TestHypercube, key: i16, version: i16, body: &[u8]) -> Bytes {
    let mut frame = Vec::new();
    frame.put_u32(10 + u32::try_from(body.len()).unwrap());
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_bytes(0, 6);
    frame.extend_from_slice(body);
    let mut socket = TcpStream::connect(cube.peers[0].server.client_address()).await.unwrap();
    let mut response = Vec::new();
    // The peer may close the connection at any time.
    let _ = socket.write_all(&frame).await;
    let _ = socket.shutdown().await;
    let _ = socket.read_to_end(&mut response).await;
    response.into()
}

/// On one thread, so that panics of the peer's tasks can be told from those of other tests.
#[tokio::test]
async fn malformed_requests_only_end_their_connection() {
    thread_local!(static PANICS: std::cell::Cell<u32> = const { std::cell::Cell::new(0) });
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.set(PANICS.get() + 1);
        report(panic);
    }));
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let mut versions = exchange(&cube, ApiKey::ApiVersions as i16, 0, &[]).await.split_off(8);
    let served = ApiVersionsResponseData::read(&mut versions, 0).unwrap().api_keys;
    // Mostly small lengths and the name of the topic, so that decoding gets far.
    let pieces: [&[u8]; 10] = [
        b"\0",
        b"\0\0\0\0",
        b"\x01",
        b"\x02",
        b"\0\0\0\x01",
        b"\x02t",
        b"\0\x01t",
        b"\xff\xff",
        b"\x7f\xff\xff\xff",
        b"\xff\xff\xff\xff\x0f",
    ];
    let mut random = StdRng::seed_from_u64(1);
    let mut answered = 0;
    for api in &served {
        for version in (api.min_version..=api.max_version + 1).cycle().take(60) {
            let mut body = vec![0; random.random_range(0..2)];
            for _ in 0..random.random_range(0..12) {
                let byte = [random.random()];
                body.extend_from_slice(
                    pieces.get(random.random_range(0..=pieces.len())).unwrap_or(&&byte[..]),
                );
            }
            body.put_bytes(0, random.random_range(0..60));
            // A valid request may wait for records or members.
            let wait = std::time::Duration::from_millis(200);
            let response = tokio::time::timeout(wait, exchange(&cube, api.api_key, version, &body)).await;
            answered += usize::from(response.is_ok_and(|response| !response.is_empty()));
        }
    }
    assert_eq!(PANICS.get(), 0);
    assert!(answered > 100, "only {answered} requests were decoded");
    let millions_of_names = [&7_000_000u32.to_be_bytes()[..], &vec![0; 14_000_000]].concat();
    assert!(exchange(&cube, ApiKey::Metadata as i16, 1, &millions_of_names).await.is_empty());
    cube.publish(0, "t", "still working").await;
}
