//! Connections of Kafka clients: their logins, the addresses that they get, and their end at an isolated peer.

use futures_util::future::join_all;
use hcube_node::server::Config;
use kacrab_protocol::generated::{
    ApiKey, ErrorCode, ListGroupsRequestData, ListGroupsResponseData, MetadataRequestData,
    MetadataResponseData,
};
use reqwest::Method;
use serde_json::json;

use super::access::change;
use super::endings::create_token;
use super::kafka::KafkaClient;
use super::kafka_refusals::attempt;
use crate::harness::{TOKEN, TestHypercube, eventually, send};

async fn start(peers: u16, config: Config) -> TestHypercube {
    let cube = TestHypercube::with_tls(peers, config, |_| ()).await;
    assert_eq!(send(cube.put(0, "/v1/topics/shop.orders").bearer_auth(TOKEN)).await.status, 201);
    cube
}

/// A connection to the first peer, without a login. The handshake has no server name.
async fn open(cube: &TestHypercube) -> KafkaClient {
    KafkaClient::with_tls(cube, cube.peers[0].server.client_address(), "127.0.0.1").await
}

async fn connect(cube: &TestHypercube) -> KafkaClient {
    let mut client = open(cube).await;
    assert_eq!(client.log_in(TOKEN).await, Some(ErrorCode::None));
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_follows_version_0_of_the_handshake_in_a_bare_frame() {
    let cube = start(1, Config::default()).await;
    for (token, response) in [(TOKEN, Some(Vec::new())), ("wrong", None)] {
        let mut client = open(&cube).await;
        client.choose_plain(0).await;
        client.send_frame(&[b"user\0user\0", token.as_bytes()].concat()).await;
        assert_eq!(client.receive_frame().await, response);
        if response.is_some() {
            assert_eq!(client.publish("shop.orders", 0, "x").await.0, ErrorCode::None);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_token_gets_an_error_and_ends_the_connection() {
    let cube = start(1, Config::default()).await;
    for wrong in ["wrong".to_owned(), format!("hcube_{}", "7".repeat(64))] {
        let mut client = connect(&cube).await;
        assert_eq!(client.log_in(&wrong).await, Some(ErrorCode::SaslAuthenticationFailed));
        assert!(client.is_closed().await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_problems_are_not_wrong_passwords() {
    let mut cube = start(1, Config::default()).await;
    let token = create_token(&cube, "busy", &["*"]).await;
    let quotas = json!({"tenants": {"token:busy": {"requests_per_second": 1}}});
    change(&cube, Method::PUT, "/v1/access", json!({"namespaces": [], "grants": {}, "quotas": quotas})).await;
    // This peer belongs to no hypercube.
    cube.start().await;
    let mut early = KafkaClient::with_tls(&cube, cube.peers[1].server.client_address(), "127.0.0.1").await;
    let above_quota = join_all((0..14).map(async |_| open(&cube).await.log_in(&token).await));
    let (above_quota, early) = tokio::join!(above_quota, early.log_in(TOKEN));
    assert_eq!(above_quota, [Some(ErrorCode::None); 14]);
    assert_eq!(early, None, "the connection is closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_leave_an_isolated_peer() {
    let mut cube = start(3, Config { timeout_ms: 1_000, ..Config::default() }).await;
    for peer in cube.peers.split_off(1) {
        peer.server.shutdown().await;
        crate::harness::shut_down(peer.node).await;
    }
    // The peer may still take itself for the leader, and does not know the outcome then.
    eventually("a publish without a leader", async || {
        let mut client = connect(&cube).await;
        let (code, _) = client.publish("shop.orders", 0, "x").await;
        assert!([ErrorCode::RequestTimedOut, ErrorCode::NotLeaderOrFollower].contains(&code), "{code}");
        assert!(client.is_closed().await);
        (code == ErrorCode::NotLeaderOrFollower).then_some(())
    })
    .await;
    let mut client = connect(&cube).await;
    assert_eq!(
        ErrorCode::from(attempt(&mut client, ApiKey::ListOffsets).await),
        ErrorCode::NotLeaderOrFollower
    );
    assert!(client.is_closed().await);
    // The replica of this peer has no records, but the leader may have some.
    let mut client = connect(&cube).await;
    let code = client.fetch_code("shop.orders").await;
    assert!([ErrorCode::None, ErrorCode::NotLeaderOrFollower].contains(&code), "{code}");
    assert!(client.is_closed().await);

    let all = MetadataRequestData::default().with_topics(None);
    let mut response =
        connect(&cube).await.request(ApiKey::Metadata, 9, |out| all.write(out, 9).unwrap()).await;
    let metadata = MetadataResponseData::read(&mut response, 9).unwrap();
    assert_eq!(metadata.brokers.len(), 3);
    assert_ne!(metadata.topics[0].partitions[0].leader_id, 0);
    assert_ne!(metadata.controller_id, 0);
    // The others may have created this token.
    assert_eq!(open(&cube).await.log_in(&format!("hcube_{}", "7".repeat(64))).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_without_a_server_name_get_the_shared_ip_address() {
    let shared_hosts = ["127.0.0.2:30080", "localhost:9092"].map(|host| host.parse().unwrap()).to_vec();
    let cube = start(3, Config { shared_hosts, ..Config::default() }).await;
    let mut client = connect(&cube).await;
    assert_eq!(client.brokers().await, [("127.0.0.2".to_owned(), 30_080)]);
    let address = cube.peers[0].server.client_address();
    let mut by_name = KafkaClient::with_token(&cube, address, "localhost", TOKEN).await.unwrap();
    assert_eq!(by_name.brokers().await, [("localhost".to_owned(), 9092)]);
    // Peers call each other without a server name too, and must not pass these requests on again.
    for number in 0..6 {
        let group = format!("group-{number}");
        eventually("a commit", async || {
            let is_done =
                client.has_coordinator(&group).await && client.commit("shop.orders", &group, 0).await == 0;
            is_done.then_some(())
        })
        .await;
    }
    let all = ListGroupsRequestData::default();
    let mut listed = client.request(ApiKey::ListGroups, 4, |out| all.write(out, 4).unwrap()).await;
    assert_eq!(ListGroupsResponseData::read(&mut listed, 4).unwrap().groups.len(), 6);
}
