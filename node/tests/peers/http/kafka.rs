//! Kafka clients that reach all peers at one address, and their consumer groups over HTTP.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use hcube_core::record::{Record, kafka};
use hcube_node::server::Config;
use hcube_tls::tokio_rustls::TlsConnector;
use kacrab_protocol::generated::fetch_request::FetchTopic;
use kacrab_protocol::generated::{
    ApiKey, ErrorCode, FetchRequestData, FetchResponseData, FindCoordinatorRequestData,
    FindCoordinatorResponseData, ListGroupsRequestData, ListGroupsResponseData, MetadataRequestData,
    MetadataResponseData, OffsetCommitRequestData, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponseData, OffsetFetchRequestData, OffsetFetchRequestGroup, OffsetFetchResponseData,
    PartitionProduceData, ProduceRequestData, ProduceResponseData, RequestHeaderData, ResponseHeaderData,
    SaslAuthenticateRequestData, SaslAuthenticateResponseData, SaslHandshakeRequestData,
    SaslHandshakeResponseData, TopicProduceData,
};
use kacrab_protocol::version::{request_header_version, response_header_version};
use reqwest::Method;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::harness::{TIMEOUT, TOKEN, TestHypercube, eventually, send};

/// Enough groups that each peer coordinates some.
const GROUPS: usize = 12;

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

pub struct KafkaClient(Box<dyn Socket>);

/// Sends a request and decodes its response.
macro_rules! call {
    ($client:expr, $key:ident, $version:expr, $request:expr, $response:ty) => {{
        let key = kacrab_protocol::generated::ApiKey::$key;
        let mut body = $client.request(key, $version, |out| $request.write(out, $version).unwrap()).await;
        <$response>::read(&mut body, $version).unwrap()
    }};
}
pub(super) use call;

/// Commits an offset of a group, at a peer without TLS that may have to create the group's coordinator.
pub async fn commit(hypercube: &TestHypercube, topic: &str, group: &str, offset: i64) {
    eventually("a commit", async || {
        for peer in &hypercube.peers {
            let mut client = KafkaClient::without_tls(peer.server.client_address()).await;
            if client.has_coordinator(group).await && client.commit(topic, group, offset).await == 0 {
                return Some(());
            }
        }
        None
    })
    .await;
}

impl KafkaClient {
    pub async fn without_tls(address: SocketAddr) -> Self {
        Self(Box::new(TcpStream::connect(address).await.unwrap()))
    }

    async fn connect(hypercube: &TestHypercube, address: SocketAddr, host: &str) -> Self {
        Self::with_token(hypercube, address, host, TOKEN).await.unwrap()
    }

    /// `None` if the token is refused.
    pub async fn with_token(
        hypercube: &TestHypercube,
        address: SocketAddr,
        host: &str,
        token: &str,
    ) -> Option<Self> {
        let mut client = Self::with_tls(hypercube, address, host).await;
        (client.log_in(token).await.expect("a response") == ErrorCode::None).then_some(client)
    }

    /// A connection without a login.
    pub async fn with_tls(hypercube: &TestHypercube, address: SocketAddr, host: &str) -> Self {
        let ca = std::fs::read(hypercube.dir.path().join("ca.crt")).unwrap();
        Self::with_config(hcube_tls::client_config(Some(&ca)).unwrap(), address, host).await
    }

    pub async fn with_config(
        mut tls: hcube_tls::rustls::ClientConfig,
        address: SocketAddr,
        host: &str,
    ) -> Self {
        tls.alpn_protocols.clear();
        let socket = TcpStream::connect(address).await.unwrap();
        let name = host.to_owned().try_into().unwrap();
        let connected = TlsConnector::from(std::sync::Arc::new(tls)).connect(name, socket).await;
        Self(Box::new(connected.unwrap()))
    }

    pub async fn choose_plain(&mut self, version: i16) {
        let plain = SaslHandshakeRequestData::default().with_mechanism("PLAIN".to_owned().into());
        let write = |out: &mut BytesMut| plain.write(out, version).unwrap();
        let mut chosen = self.request(ApiKey::SaslHandshake, version, write).await;
        assert_eq!(SaslHandshakeResponseData::read(&mut chosen, version).unwrap().error_code, 0);
    }

    /// `None` if the peer closes the connection without a response.
    pub async fn log_in(&mut self, token: &str) -> Option<ErrorCode> {
        self.choose_plain(1).await;
        let message = [b"\0user\0", token.as_bytes()].concat();
        let token = SaslAuthenticateRequestData::default().with_auth_bytes(message.into());
        self.send(ApiKey::SaslAuthenticate, 2, |out| token.write(out, 2).unwrap()).await;
        let mut response = self.try_receive(ApiKey::SaslAuthenticate, 2).await?;
        Some(SaslAuthenticateResponseData::read(&mut response, 2).unwrap().error_code.into())
    }

    /// Sends a request and returns the body of the response.
    pub async fn request(&mut self, key: ApiKey, version: i16, write: impl FnOnce(&mut BytesMut)) -> Bytes {
        self.send(key, version, write).await;
        self.receive(key, version).await
    }

    pub async fn send(&mut self, key: ApiKey, version: i16, write: impl FnOnce(&mut BytesMut)) {
        let mut request = BytesMut::new();
        let header = RequestHeaderData::default().with_request_api_key(key as i16);
        let header = header.with_request_api_version(version).with_client_id(Some("test".to_owned().into()));
        header.write(&mut request, request_header_version(key as i16, version)).unwrap();
        write(&mut request);
        self.send_frame(&request).await;
    }

    pub async fn send_frame(&mut self, bytes: &[u8]) {
        let mut frame = BytesMut::new();
        frame.put_u32(u32::try_from(bytes.len()).unwrap());
        frame.extend_from_slice(bytes);
        self.0.write_all(&frame).await.unwrap();
        self.0.flush().await.unwrap();
    }

    /// `None` if the peer has closed the connection.
    pub async fn receive_frame(&mut self) -> Option<Vec<u8>> {
        let length =
            tokio::time::timeout(TIMEOUT, self.0.read_u32()).await.expect("a response in time").ok()?;
        let mut frame = vec![0; length as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        Some(frame)
    }

    pub async fn is_closed(&mut self) -> bool {
        self.receive_frame().await.is_none()
    }

    pub async fn receive(&mut self, key: ApiKey, version: i16) -> Bytes {
        self.try_receive(key, version).await.expect("an open connection")
    }

    pub async fn try_receive(&mut self, key: ApiKey, version: i16) -> Option<Bytes> {
        let mut response = Bytes::from(self.receive_frame().await?);
        ResponseHeaderData::read(&mut response, response_header_version(key as i16, version)).unwrap();
        Some(response)
    }

    /// Publishes a message. Returns the error code and the throttle time.
    pub async fn publish(&mut self, topic: &str, partition: u16, value: &str) -> (ErrorCode, Duration) {
        self.send_publish(topic, partition, value).await;
        let response = ProduceResponseData::read(&mut self.receive(ApiKey::Produce, 9).await, 9).unwrap();
        let throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap());
        (response.responses[0].partition_responses[0].error_code.into(), throttle)
    }

    pub async fn send_publish(&mut self, topic: &str, partition: u16, value: &str) {
        let mut batch = Vec::new();
        kafka::encode(&mut batch, 0, 0, &[Record { value: value.to_owned().into(), ..Record::default() }]);
        let data =
            PartitionProduceData::default().with_index(partition.into()).with_records(Some(batch.into()));
        let topic =
            TopicProduceData::default().with_name(topic.to_owned().into()).with_partition_data(vec![data]);
        let request = ProduceRequestData::default().with_acks(-1).with_topic_data(vec![topic]);
        self.send(ApiKey::Produce, 9, |out| request.write(out, 9).unwrap()).await;
    }

    /// The error code of a read from the beginning of partition 0.
    pub async fn fetch_code(&mut self, topic: &str) -> ErrorCode {
        let topic = FetchTopic::default().with_topic(topic.to_owned().into());
        let request =
            FetchRequestData::default().with_topics(vec![topic.with_partitions(vec![Default::default()])]);
        let mut response = self.request(ApiKey::Fetch, 12, |out| request.write(out, 12).unwrap()).await;
        FetchResponseData::read(&mut response, 12).unwrap().responses[0].partitions[0].error_code.into()
    }

    pub async fn brokers(&mut self) -> Vec<(String, i32)> {
        let all = MetadataRequestData::default().with_topics(None);
        let mut response = self.request(ApiKey::Metadata, 9, |out| all.write(out, 9).unwrap()).await;
        let metadata = MetadataResponseData::read(&mut response, 9).unwrap();
        let ids: Vec<i32> = metadata.brokers.iter().map(|broker| broker.node_id).collect();
        for partition in metadata.topics.iter().flat_map(|topic| &topic.partitions) {
            assert!(ids.contains(&partition.leader_id), "{partition:?}");
        }
        metadata.brokers.into_iter().map(|broker| (broker.host.to_string(), broker.port)).collect()
    }

    pub async fn has_coordinator(&mut self, group: &str) -> bool {
        let find = FindCoordinatorRequestData::default().with_key(group.to_owned().into());
        let mut found = self.request(ApiKey::FindCoordinator, 2, |out| find.write(out, 2).unwrap()).await;
        FindCoordinatorResponseData::read(&mut found, 2).unwrap().error_code == 0
    }

    pub async fn commit(&mut self, topic: &str, group: &str, offset: i64) -> i16 {
        self.send_commit(topic, group, offset).await;
        self.committed().await
    }

    /// The first committed offset of a group.
    pub async fn offset(&mut self, group: &str) -> Option<i64> {
        let group = OffsetFetchRequestGroup::default().with_group_id(group.to_owned().into());
        let fetch = OffsetFetchRequestData::default().with_groups(vec![group.with_topics(None)]);
        let mut fetched = self.request(ApiKey::OffsetFetch, 8, |out| fetch.write(out, 8).unwrap()).await;
        let group = OffsetFetchResponseData::read(&mut fetched, 8).unwrap().groups.remove(0);
        assert_eq!(group.error_code, 0);
        group.topics.first().map(|topic| topic.partitions[0].committed_offset)
    }

    async fn committed(&mut self) -> i16 {
        let mut response = self.receive(ApiKey::OffsetCommit, 8).await;
        OffsetCommitResponseData::read(&mut response, 8).unwrap().topics[0].partitions[0].error_code
    }

    async fn send_commit(&mut self, topic: &str, group: &str, offset: i64) {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic.to_owned().into())
            .with_partitions(vec![partition]);
        let commit = OffsetCommitRequestData::default()
            .with_group_id(group.to_owned().into())
            .with_topics(vec![topic]);
        let commit = commit.with_generation_id_or_member_epoch(-1);
        self.send(ApiKey::OffsetCommit, 8, |out| commit.write(out, 8).unwrap()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_many_commits_counts() {
    const COMMITS: i64 = 50;
    let hypercube = TestHypercube::with_tls(1, Config::default(), |_| ()).await;
    let create = hypercube.request(0, Method::PUT, "/v1/topics/quakes").bearer_auth(TOKEN).body("{}");
    assert_eq!(send(create).await.status, 201);
    let address = hypercube.peers[0].server.client_address();
    let mut client = KafkaClient::connect(&hypercube, address, "127.0.0.1").await;
    eventually("a coordinator", async || client.has_coordinator("g").await.then_some(())).await;
    eventually("a commit", async || (client.commit("quakes", "g", 0).await == 0).then_some(())).await;
    // Without waiting for the responses, as `commitAsync` does.
    for offset in 1..=COMMITS {
        client.send_commit("quakes", "g", offset).await;
    }
    for _ in 0..COMMITS {
        assert_eq!(client.committed().await, 0);
    }
    let group = hypercube.get(0, "/v1/topics/quakes/kafka-groups/g").bearer_auth(TOKEN);
    assert_eq!(send(group).await.json()["partitions"][0]["position"], COMMITS);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_is_enough_for_all_peers() {
    // More peers than replicas, so some know no leader of a coordinator's partition.
    let shared_hosts = vec!["Localhost".parse().unwrap()];
    let hypercube = TestHypercube::with_tls(5, Config { shared_hosts, ..Config::default() }, |_| ()).await;
    let create = hypercube.request(0, Method::PUT, "/v1/topics/quakes").bearer_auth(TOKEN).body("{}");
    assert_eq!(send(create).await.status, 201);
    let addresses: Vec<SocketAddr> =
        hypercube.peers.iter().map(|peer| peer.server.client_address()).collect();
    let mut direct = KafkaClient::connect(&hypercube, addresses[0], "127.0.0.1").await;
    eventually("five brokers", async || (direct.brokers().await.len() == 5).then_some(())).await;
    // A load balancer would choose a peer for each connection.
    let mut clients = Vec::new();
    for address in &addresses {
        let mut client = KafkaClient::connect(&hypercube, *address, "localhost").await;
        assert_eq!(client.brokers().await, [("localhost".to_owned(), i32::from(address.port()))]);
        clients.push(client);
    }
    let groups: Vec<String> = (0..GROUPS).map(|number| format!("group-{number}")).collect();
    for (number, group) in groups.iter().enumerate() {
        let client = &mut clients[number % addresses.len()];
        let find = FindCoordinatorRequestData::default().with_key(group.clone().into());
        eventually("a coordinator", async || {
            let mut found =
                client.request(ApiKey::FindCoordinator, 2, |out| find.write(out, 2).unwrap()).await;
            let found = FindCoordinatorResponseData::read(&mut found, 2).unwrap();
            (found.error_code == 0).then(|| assert_eq!(found.host.as_str(), "localhost"))
        })
        .await;
        eventually("a commit", async || {
            (client.commit("quakes", group, i64::try_from(number).unwrap()).await == 0).then_some(())
        })
        .await;
    }
    // One request for groups with different coordinators.
    for client in &mut clients {
        let wanted = groups.iter().map(|group| {
            OffsetFetchRequestGroup::default().with_group_id(group.clone().into()).with_topics(None)
        });
        let fetch = OffsetFetchRequestData::default().with_groups(wanted.collect());
        // On a busy machine, an election can move a coordinator.
        let fetched = eventually("the offsets of all groups", async || {
            let mut fetched =
                client.request(ApiKey::OffsetFetch, 8, |out| fetch.write(out, 8).unwrap()).await;
            let fetched = OffsetFetchResponseData::read(&mut fetched, 8).unwrap().groups;
            fetched.iter().all(|group| group.error_code == 0).then_some(fetched)
        })
        .await;
        let offsets: Vec<i64> =
            fetched.iter().map(|group| group.topics[0].partitions[0].committed_offset).collect();
        assert_eq!(offsets, (0..GROUPS).map(|number| i64::try_from(number).unwrap()).collect::<Vec<_>>());
        let all = ListGroupsRequestData::default();
        let mut listed = client.request(ApiKey::ListGroups, 4, |out| all.write(out, 4).unwrap()).await;
        assert_eq!(ListGroupsResponseData::read(&mut listed, 4).unwrap().groups.len(), GROUPS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_peer_serves_all_groups_over_http() {
    let hypercube = TestHypercube::new(3).await;
    assert_eq!(send(hypercube.get(1, "/v1/kafka-groups")).await.json(), json!({"groups": []}));
    hypercube.create("quakes", 2).await;
    for text in ["one", "two", "three"] {
        let path = "/v1/topics/quakes/messages";
        let published = send(hypercube.post(0, path).header("hcube-partition", 0).body(text)).await;
        assert_eq!(published.status, 200, "{}", published.text());
    }
    for number in 0..GROUPS {
        commit(&hypercube, "quakes", &format!("group-{number:02}"), 1).await;
    }
    let path = |number: usize| format!("/v1/topics/quakes/kafka-groups/group-{number:02}");
    for vertex in 0..3 {
        let listed = send(hypercube.get(vertex, "/v1/kafka-groups?topic=quakes")).await.json();
        let groups = listed["groups"].as_array().unwrap_or_else(|| panic!("{vertex}: {listed}"));
        let lags: Vec<u64> = groups.iter().filter_map(|group| group["lag"].as_u64()).collect();
        assert_eq!(lags, [2; GROUPS], "{listed}");
        for number in 0..GROUPS {
            let described = send(hypercube.get(vertex, &path(number))).await;
            assert_eq!(described.json()["group"], listed["groups"][number]["group"]);
            assert_eq!(described.json()["lag"], 2, "{}", described.text());
        }
    }
    for number in 0..GROUPS {
        let reset = hypercube.post(number % 3, &format!("{}/reset", path(number)));
        let reset = send(reset.body(r#"{"to":"earliest"}"#)).await;
        assert_eq!((reset.status, &reset.json()["lag"]), (200, &3.into()), "{}", reset.text());
        assert_eq!(reset.json()["partitions"][1]["position"], 0, "{}", reset.text());
        let delete = || send(hypercube.request((number + 1) % 3, Method::DELETE, &path(number)));
        assert_eq!(delete().await.status, 204);
        assert_eq!(delete().await.code(), "unknown-group");
    }
    let other = send(hypercube.get(0, "/v1/kafka-groups?topic=other")).await;
    assert_eq!(other.code(), "unknown-topic");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_of_a_group_is_any_text() {
    let hypercube = TestHypercube::new(1).await;
    hypercube.create("quakes", 1).await;
    let mut client = KafkaClient::without_tls(hypercube.peers[0].server.client_address()).await;
    let long = "x".repeat(5_000);
    let names = ["billing service", "team/app", "team..app", "..", "say \"<b>\"\\\n", "grün", &long];
    for (name, offset) in names.into_iter().zip(0..) {
        commit(&hypercube, "quakes", name, offset).await;
    }
    let listed = send(hypercube.get(0, "/v1/kafka-groups")).await.json();
    for (name, offset) in names.into_iter().zip(0..) {
        assert_eq!(client.offset(name).await, Some(offset), "{name}");
        let mut groups = listed["groups"].as_array().unwrap().iter();
        let group = groups.find(|group| group.get("name").unwrap_or(&group["group"]) == name).unwrap();
        let by_alias = format!("/v1/topics/quakes/kafka-groups/{}", group["group"].as_str().unwrap());
        assert_eq!(send(hypercube.get(0, &by_alias)).await.json(), *group);
    }
    let path = "/v1/topics/quakes/kafka-groups/team%2Fapp";
    assert_eq!(send(hypercube.get(0, path)).await.json()["name"], "team/app");
    assert_eq!(send(hypercube.request(0, Method::DELETE, path)).await.status, 204);
    assert_eq!(send(hypercube.get(0, path)).await.code(), "unknown-group");
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_without_a_position_show_their_messages() {
    let hypercube = TestHypercube::new(1).await;
    hypercube.create("quakes", 2).await;
    for partition in [0, 1, 1] {
        let publish = hypercube.post(0, "/v1/topics/quakes/messages").header("hcube-partition", partition);
        assert_eq!(send(publish.body("x")).await.status, 200);
    }
    // KafkaJS gives up a position in this way.
    commit(&hypercube, "quakes", "g", -2).await;
    let mut client = KafkaClient::without_tls(hypercube.peers[0].server.client_address()).await;
    assert_eq!(client.offset("g").await, Some(-2));
    let group = send(hypercube.get(0, "/v1/topics/quakes/kafka-groups/g")).await.json();
    let partitions = json!([
        {"partition": 0, "high_watermark": 1, "without_commit": 1},
        {"partition": 1, "high_watermark": 2, "without_commit": 2},
    ]);
    assert_eq!(
        (&group["lag"], &group["without_commit"], &group["partitions"]),
        (&json!(0), &json!(3), &partitions)
    );
}
