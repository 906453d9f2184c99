//! The connections that a peer lists, and who sees them.

use hcube_node::server::Config;
use kacrab_protocol::generated::{ApiKey, ApiVersionsRequestData, ErrorCode};
use serde_json::Value;

use super::access::{start, static_token};
use super::kafka::KafkaClient;
use super::tokens::{AUDIENCE, FakeApiServer};
use crate::harness::{TOKEN, TestHypercube, eventually, send};

/// The connections of Kafka clients that the holder of a token sees at the first peer.
async fn kafka_clients(cube: &TestHypercube, token: &str) -> Vec<Value> {
    let listed = send(cube.get(0, "/v1/peer/connections").bearer_auth(token)).await.json();
    let all = listed["connections"].as_array().unwrap();
    assert_eq!(all.iter().filter(|connection| connection["own"] == true).count(), 1, "{listed}");
    all.iter().filter(|connection| connection["protocol"] == "kafka").cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_listed_with_short_names_until_they_end() {
    let cube = TestHypercube::with_config(1, Config::default()).await;
    let mut client = KafkaClient::without_tls(cube.peers[0].server.client_address()).await;
    let hello = ApiVersionsRequestData::default()
        .with_client_software_name("ö".repeat(300).into())
        .with_client_software_version("1".to_owned().into());
    client.request(ApiKey::ApiVersions, 3, |out| hello.write(out, 3).unwrap()).await;
    client.brokers().await;
    let listed = kafka_clients(&cube, "any").await;
    let [only] = &listed[..] else { panic!("{listed:?}") };
    assert_eq!((&only["software"], &only["identity"]), (&"ö".repeat(200).into(), &"anyone".into()));
    assert_eq!((&only["requests"], &only["last_operation"]), (&2.into(), &"kafka-metadata".into()));
    drop(client);
    eventually("the end of the connection", async || {
        kafka_clients(&cube, "any").await.is_empty().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_see_only_the_connections_of_their_namespace_or_token() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let token = |account| server.token(account, AUDIENCE, 3600);
    let mut clients = Vec::new();
    for token in [Some(token("shop/checkout")), Some(static_token()), Some(TOKEN.to_owned()), None] {
        let mut client =
            KafkaClient::with_tls(&cube, cube.peers[0].server.client_address(), "127.0.0.1").await;
        match token {
            Some(token) => assert_eq!(client.log_in(&token).await, Some(ErrorCode::None)),
            None => client.choose_plain(1).await,
        }
        clients.push(client);
    }
    for (token, count) in [
        (TOKEN.to_owned(), 4),
        (token("hcube/worker"), 4),
        (token("shop/other"), 1),
        (static_token(), 1),
        (token("billing/invoicer"), 0),
    ] {
        assert_eq!(kafka_clients(&cube, &token).await.len(), count);
    }
    assert_eq!(kafka_clients(&cube, &token("shop/other")).await[0]["identity"], "shop/checkout");
}
