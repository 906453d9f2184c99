//! Tests of TLS and of tokens that expire while a client is connected.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hcube_client::api::Code;
use hcube_client::api::access::{PutToken, Sha256Hex, TokenRights};
use hcube_client::api::topics::CreateTopic;
use hcube_client::{
    Admin, Client, ClientBuilder, Consumer, Error, Producer, Record, RenewableToken, Transport, Url,
};
use hcube_core::access::Verb;
use hcube_node::server::Config;
use sha2::{Digest as _, Sha256};

use super::proxies::{ProxiedHypercube, topic};
use crate::harness::{TOKEN, TestHypercube};

const TRANSPORTS: [Transport; 3] = [Transport::Frames, Transport::Polls, Transport::Events];

/// A hypercube that accepts one token, beside that of the administrator.
struct SecuredHypercube {
    peers: TestHypercube,
    admin: Admin,
}

impl SecuredHypercube {
    /// Starts peers with one topic.
    async fn start(count: u16, token: &str) -> Self {
        let peers = TestHypercube::with_tls(count, Config::default(), |_| {}).await;
        let port = peers.peers[0].server.admin_address();
        let builder = Client::builder([url(port)]).ca_file(peers.dir.path().join("ca.crt"));
        let cluster = Self { admin: Admin::from_builder(builder, TOKEN).unwrap(), peers };
        let owner = cluster.builder().token(TOKEN).build().unwrap();
        owner.create_topic(&topic(), &CreateTopic::default()).await.unwrap();
        cluster.replace_token(token).await;
        cluster
    }

    /// Replaces the only token. Subscriptions and publish streams with the previous one end.
    async fn replace_token(&self, token: &str) {
        let verbs = BTreeSet::from([Verb::Publish, Verb::Subscribe]);
        let rights = TokenRights { verbs, topics: vec!["*".parse().unwrap()], expires_at_ms: None };
        let put = PutToken { sha256: Sha256Hex(Sha256::digest(token).into()), rights };
        self.admin.put_token(&"ci".parse().unwrap(), &put).await.unwrap();
        for peer in &self.peers.peers {
            // A peer that does not have the change yet refuses the token.
            let client = Client::builder([url(peer.server.client_address())]).ca_file(self.ca_file());
            let client = client.token(token).build().unwrap();
            let accepted = async || client.describe_topic(&topic()).await.ok();
            crate::harness::eventually("the peer accepts the token", accepted).await;
        }
    }

    fn ca_file(&self) -> PathBuf {
        self.peers.dir.path().join("ca.crt")
    }

    fn builder(&self) -> ClientBuilder {
        let urls = self.peers.peers.iter().map(|peer| url(peer.server.client_address()));
        Client::builder(urls.collect::<Vec<_>>()).ca_file(self.ca_file())
    }

    fn with_file(&self, token: &Path) -> Client {
        self.builder().token_file(token).build().unwrap()
    }

    /// Returns the values of all messages.
    async fn stored(&self) -> Vec<String> {
        let client = self.builder().token(TOKEN).build().unwrap();
        let mut consumer = client.consumer(&topic()).follow(false).build().await.unwrap();
        let mut values = Vec::new();
        while let Some(message) = consumer.next().await.unwrap() {
            values.push(String::from_utf8(message.record.value.to_vec()).unwrap());
        }
        values
    }
}

fn url(address: std::net::SocketAddr) -> Url {
    format!("https://{address}").parse().unwrap()
}

async fn send(producer: &Producer, value: &str) {
    producer.send(Record { value: value.to_owned().into(), ..Record::default() }).await.unwrap();
}

async fn next(consumer: &mut Consumer) -> Result<String, Error> {
    let next = tokio::time::timeout(Duration::from_secs(10), consumer.next()).await;
    let message = next.expect("no message within 10 s")?.expect("the consumer follows the topic");
    Ok(String::from_utf8(message.record.value.to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_token_is_replaced_by_the_one_in_the_file() {
    for transport in TRANSPORTS {
        let cluster = SecuredHypercube::start(1, "hcube_first").await;
        let dir = tempfile::tempdir().unwrap();
        let token = dir.path().join("token");
        std::fs::write(&token, "hcube_first\n").unwrap();
        let producer = cluster.with_file(&token).producer(&topic()).build().await.unwrap();
        let client = cluster.with_file(&token);
        let mut consumer = client.consumer(&topic()).transport(transport).build().await.unwrap();
        send(&producer, "a").await;
        assert_eq!(next(&mut consumer).await.unwrap(), "a");
        for (renewed, value) in [("hcube_second", "b"), ("hcube_third", "c")] {
            std::fs::write(&token, renewed).unwrap();
            cluster.replace_token(renewed).await;
            send(&producer, value).await;
            assert_eq!(next(&mut consumer).await.unwrap(), value, "{transport:?}");
        }
        assert_eq!(cluster.stored().await, ["a", "b", "c"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_to_all_peers_are_opened_again_with_a_new_token() {
    let cluster = SecuredHypercube::start(2, "hcube_first").await;
    let dir = tempfile::tempdir().unwrap();
    let token = dir.path().join("token");
    std::fs::write(&token, "hcube_first").unwrap();
    let producer = cluster.with_file(&token).producer(&topic()).build().await.unwrap();
    // The client begins with any peer, and continues with the leader as soon as it knows its address.
    for _ in 0..50 {
        send(&producer, "a").await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    std::fs::write(&token, "hcube_second").unwrap();
    cluster.replace_token("hcube_second").await;
    send(&producer, "b").await;
    assert_eq!(cluster.stored().await.len(), 51);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_can_be_replaced_by_its_owner() {
    let cluster = SecuredHypercube::start(1, "hcube_first").await;
    let token = RenewableToken::new("hcube_first").unwrap();
    let client = cluster.builder().renewable_token(token.clone()).build().unwrap();
    let producer = client.producer(&topic()).build().await.unwrap();
    let mut consumer = client.consumer(&topic()).build().await.unwrap();
    send(&producer, "a").await;
    assert_eq!(next(&mut consumer).await.unwrap(), "a");
    // The subscription continues with the previous token until that is replaced.
    token.replace("hcube_second").unwrap();
    cluster.replace_token("hcube_second").await;
    send(&producer, "b").await;
    assert_eq!(next(&mut consumer).await.unwrap(), "b");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_expiry_of_a_fixed_token_is_reported() {
    for transport in TRANSPORTS {
        let cluster = SecuredHypercube::start(1, "hcube_first").await;
        let client = cluster.builder().token("hcube_first").build().unwrap();
        let producer = client.producer(&topic()).build().await.unwrap();
        let consumer = client.consumer(&topic()).transport(transport).wait(Duration::from_millis(50));
        let mut consumer = consumer.build().await.unwrap();
        send(&producer, "a").await;
        assert_eq!(next(&mut consumer).await.unwrap(), "a");
        cluster.replace_token("hcube_second").await;
        assert_eq!(next(&mut consumer).await.unwrap_err().code(), Some(Code::Unauthorized), "{transport:?}");
        let error = producer.send(Record::default()).await.unwrap_err();
        assert_eq!(error.cause().and_then(Error::code), Some(Code::Unauthorized));
        assert!(!error.maybe_stored());
        assert_eq!(cluster.stored().await, ["a"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_of_an_unknown_authority_are_refused() {
    let cluster = SecuredHypercube::start(1, "hcube_a").await;
    let other = hcube_tls::Authority::new("other").unwrap();
    let peer = url(cluster.peers.peers[0].server.client_address());
    let client = Client::builder([peer]).ca_certificates(other.certificates_pem()).token("hcube_a");
    let error = client.build().unwrap().list_topics().await.unwrap_err();
    assert!(matches!(&error, Error::Tls { reason, .. } if reason.contains("HCUBE_CA_FILE")), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_wait_for_a_ca_file_that_lags_behind_a_rotation() {
    let cluster = SecuredHypercube::start(1, "hcube_a").await;
    let dir = tempfile::tempdir().unwrap();
    let ca = dir.path().join("ca.crt");
    std::fs::write(&ca, hcube_tls::Authority::new("previous").unwrap().certificates_pem()).unwrap();
    let peer = url(cluster.peers.peers[0].server.client_address());
    let client = Client::builder([peer]).ca_file(&ca).token("hcube_a").build().unwrap();
    let request = tokio::spawn(async move { client.list_topics().await });
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(!request.is_finished(), "the request is retried");
    std::fs::copy(cluster.ca_file(), &ca).unwrap();
    assert_eq!(request.await.unwrap().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_are_not_sent_without_tls() {
    let cluster = ProxiedHypercube::start(1, 1).await;
    let client = cluster.builder(&[0]).token("secret").build().unwrap();
    // The proxy fails if a request has a token.
    assert_eq!(client.list_topics().await.unwrap().len(), 1);
}
