//! Requests end in the same way in all protocols: with their result in the metrics and the audit log, and within quotas.

use std::collections::BTreeMap;
use std::sync::{Mutex, Once};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hcube_api::stream::PROTOCOL;
use hcube_core::ids::ProducerId;
use hcube_core::topic::KAFKA_GROUPS;
use hcube_node::server::Config;
use kacrab_protocol::generated::ErrorCode;
use reqwest::Method;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tracing::{Event, Metadata, span};

use super::access::change;
use super::kafka::{KafkaClient, commit};
use super::publish_streams::{Stream, batch_of};
use crate::harness::{TOKEN, TestHypercube, eventually, send};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http,
    Stream,
    Kafka,
}

const PROTOCOLS: [Protocol; 3] = [Protocol::Http, Protocol::Stream, Protocol::Kafka];

/// What a client sees of a publish.
#[derive(Debug, Default)]
struct Published {
    is_stored: bool,
    /// How long the peer asks the client to wait.
    delay: Duration,
}

impl Protocol {
    /// The label of publishes in the metrics, or that of the request with the token.
    fn label(self, is_login: bool) -> &'static str {
        match (self, is_login) {
            (Self::Http, _) => "publish",
            (Self::Stream, false) => "publish-stream",
            (Self::Stream, true) => "open-publish-stream",
            (Self::Kafka, false) => "kafka-produce",
            (Self::Kafka, true) => "kafka-login",
        }
    }

    /// Publishes one message on a new connection.
    async fn publish(self, cube: &TestHypercube, token: &str, to: (&str, u16), value: &str) -> Published {
        let (topic, partition) = to;
        match self {
            Self::Http => {
                let request = cube.post(0, &format!("/v1/topics/{topic}/messages?partition={partition}"));
                let received = send(request.bearer_auth(token).body(value.to_owned())).await;
                let delay = Duration::from_millis(received.json()["retry_after_ms"].as_u64().unwrap_or(0));
                Published { is_stored: received.status == 200, delay }
            }
            Self::Stream => {
                let open = cube.get(0, "/v1/publish").bearer_auth(token).header("connection", "upgrade");
                let response = open.header("upgrade", PROTOCOL).send().await.unwrap();
                if response.status() != 101 {
                    return Published::default();
                }
                let mut stream = Stream::new(response.upgrade().await.unwrap());
                stream.send(0, topic, partition, &batch_of(ProducerId::NONE, 0, value)).await;
                Published { is_stored: stream.outcome().await.unwrap().result.is_ok(), delay: Duration::ZERO }
            }
            Self::Kafka => {
                let address = cube.peers[0].server.client_address();
                let Some(mut client) = KafkaClient::with_token(cube, address, "127.0.0.1", token).await
                else {
                    return Published::default();
                };
                let (code, delay) = client.publish(topic, partition, value).await;
                Published { is_stored: code == ErrorCode::None, delay }
            }
        }
    }
}

/// The fields of a line of the audit log.
type AuditLine = BTreeMap<&'static str, String>;

/// The lines of all tests of this program, with the threads that wrote them.
static AUDIT_LOG: Mutex<Vec<(ThreadId, AuditLine)>> = Mutex::new(Vec::new());

struct AuditSubscriber;

impl tracing::Subscriber for AuditSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "audit"
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = AuditLine::new();
        event.record(&mut |field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
            line.insert(field.name(), format!("{value:?}").trim_matches('"').to_owned());
        });
        AUDIT_LOG.lock().unwrap().push((thread::current().id(), line));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// Takes the new lines about this identity, and those of this thread. A test on one thread also serves its connections there.
fn take_audit_lines(identity: &str) -> Vec<AuditLine> {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(AuditSubscriber).unwrap());
    let mut log = AUDIT_LOG.lock().unwrap();
    let own = log
        .extract_if(.., |(thread, line)| *thread == thread::current().id() || line["identity"] == identity);
    own.map(|(_, line)| line).collect()
}

/// The value of `hcube_http_requests_total`.
fn requests(cube: &TestHypercube, label: &str, status: u16) -> u64 {
    let name = format!("hcube_http_requests_total{{operation=\"{label}\",status=\"{status}\"}} ");
    let text = cube.peers[0].node.metrics().text();
    text.lines().find_map(|line| line.strip_prefix(&name)).map_or(0, |count| count.parse().unwrap())
}

/// One peer with TLS, the topics `shop.orders` and `payroll`, and that of Kafka's groups.
async fn start() -> TestHypercube {
    let cube = TestHypercube::with_tls(1, Config::default(), |_| ()).await;
    for topic in ["shop.orders", "payroll"] {
        assert_eq!(send(cube.put(0, &format!("/v1/topics/{topic}")).bearer_auth(TOKEN)).await.status, 201);
    }
    let mut client = connect(&cube, TOKEN).await;
    eventually("a coordinator", async || client.has_coordinator("g").await.then_some(())).await;
    cube
}

async fn connect(cube: &TestHypercube, token: &str) -> KafkaClient {
    KafkaClient::with_token(cube, cube.peers[0].server.client_address(), "127.0.0.1", token).await.unwrap()
}

/// Creates a static token with all verbs.
pub async fn create_token(cube: &TestHypercube, name: &str, topics: &[&str]) -> String {
    let hex = |text: &str| Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let token = format!("hcube_{}", hex(name));
    let verbs = ["publish", "subscribe", "create", "delete"];
    let body =
        json!({"sha256": hex(&token), "rights": {"verbs": verbs, "topics": topics, "expires_at_ms": null}});
    change(cube, Method::PUT, &format!("/v1/access/tokens/{name}"), body).await;
    token
}

#[tokio::test]
async fn each_protocol_reports_the_result_of_a_publish() {
    const IDENTITY: &str = "token:results";
    let cube = start().await;
    let valid = &create_token(&cube, "results", &["shop.*", "hcube.*"]).await;
    let wrong = &"wrong".to_owned();
    take_audit_lines(IDENTITY);
    for (token, topic, partition, status, audited) in [
        (valid, "shop.orders", 0, 200, None),
        (valid, "shop.missing", 0, 404, None),
        (valid, "shop.orders", 7, 404, None),
        (valid, "payroll", 0, 403, Some(IDENTITY)),
        (valid, KAFKA_GROUPS, 0, 403, Some(IDENTITY)),
        (wrong, "shop.orders", 0, 401, Some("unknown")),
    ] {
        for protocol in PROTOCOLS {
            let case = format!("{protocol:?}: {status} for {topic}/{partition}");
            let label = protocol.label(token == wrong);
            let before = requests(&cube, label, status);
            let published = protocol.publish(&cube, token, (topic, partition), "x").await;
            assert_eq!(published.is_stored, status == 200, "{case}");
            assert_eq!(requests(&cube, label, status), before + 1, "{case}");
            let lines = take_audit_lines(IDENTITY);
            assert_eq!(lines.len(), usize::from(audited.is_some()), "{case}: {lines:?}");
            for line in lines {
                assert_eq!(Some(&*line["identity"]), audited, "{case}");
                assert_eq!(
                    (&*line["status"], &*line["client"]),
                    (&*status.to_string(), "127.0.0.1"),
                    "{case}"
                );
                assert!(status == 401 || line["path"].contains(topic), "{case}: {line:?}");
            }
        }
    }
}

#[tokio::test]
async fn every_refused_kafka_request_is_in_the_audit_log() {
    const IDENTITY: &str = "token:stranger";
    let cube = start().await;
    let token = create_token(&cube, "stranger", &["other"]).await;
    let mut client = connect(&cube, &token).await;
    eventually("a coordinator", async || (client.commit("other", "g", 0).await != 14).then_some(())).await;
    take_audit_lines(IDENTITY);
    for key in &super::kafka_refusals::TOPIC_REQUESTS {
        let code = super::kafka_refusals::attempt(&mut client, *key).await;
        assert_eq!(ErrorCode::from(code), ErrorCode::TopicAuthorizationFailed, "{key:?}");
        let lines = take_audit_lines(IDENTITY);
        let lines: Vec<_> =
            lines.iter().map(|line| (&*line["method"], &*line["path"], &*line["status"])).collect();
        assert_eq!(lines, [(&*format!("{key:?}"), "shop.orders", "403")]);
    }
    // A revoked token ends the connection at its next request.
    assert_eq!(send(cube.admin(0, Method::DELETE, "/v1/access/tokens/stranger")).await.status, 200);
    take_audit_lines(IDENTITY);
    client.send_publish("other", 0, "x").await;
    assert!(client.is_closed().await);
    let lines = take_audit_lines(IDENTITY);
    assert_eq!((&*lines[0]["method"], &*lines[0]["status"]), ("Produce", "401"));
    assert_eq!(requests(&cube, "kafka-produce", 401), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_protocol_keeps_to_the_quota_of_bytes_across_connections() {
    let cube = &start().await;
    let mut tokens = Vec::new();
    for protocol in PROTOCOLS {
        tokens.push(create_token(cube, &format!("{protocol:?}"), &["shop.*"]).await);
    }
    let quota = json!({"publish_bytes_per_second": 50_000});
    let tenants = json!({"token:Http": quota, "token:Stream": quota, "token:Kafka": quota});
    let policy = json!({"namespaces": [], "grants": {}, "quotas": {"tenants": tenants}});
    change(cube, Method::PUT, "/v1/access", policy).await;
    let check = async |(protocol, token): (Protocol, &String)| {
        let publish = async |value: &str| protocol.publish(cube, token, ("shop.orders", 0), value).await;
        let began = Instant::now();
        // One second is free, and three have to be paid.
        let large = publish(&"x".repeat(200_000)).await;
        assert!(large.is_stored, "{protocol:?}");
        let mut delay = large.delay;
        eventually("the next publish", async || {
            let next = publish("x").await;
            delay = delay.max(next.delay);
            next.is_stored.then_some(())
        })
        .await;
        assert!(began.elapsed() >= Duration::from_secs(3), "{protocol:?}: {:?}", began.elapsed());
        // A publish stream has no field for the delay.
        let is_announced = (1..3_100).contains(&delay.as_millis());
        assert!(is_announced || protocol == Protocol::Stream, "{protocol:?}: {delay:?}");
    };
    join_all(PROTOCOLS.into_iter().zip(&tokens).map(check)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_kafka_producer_continues_when_its_quota_ends() {
    let cube = start().await;
    let token = create_token(&cube, "slow", &["shop.*"]).await;
    let set = async |quota| {
        let policy = json!({"namespaces": [], "grants": {}, "quotas": {"tenants": {"token:slow": quota}}});
        change(&cube, Method::PUT, "/v1/access", policy).await;
    };
    set(json!({"publish_bytes_per_second": 10})).await;
    let mut producer = connect(&cube, &token).await;
    let (code, delay) = producer.publish("shop.orders", 0, &"x".repeat(10_000)).await;
    assert!(code == ErrorCode::None && delay > Duration::from_secs(900), "{code} {delay:?}");
    let mut next = std::pin::pin!(producer.publish("shop.orders", 0, "x"));
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut next).await.is_err());
    assert!(connect(&cube, &token).await.has_coordinator("g").await, "other requests do not wait");
    set(json!({})).await;
    assert_eq!(next.await, (ErrorCode::None, Duration::ZERO));
}

/// Requests that read the topic of the groups, and that change it or its publishers.
const READS: [(Method, &str, &str); 1] =
    [(Method::GET, "/v1/topics/hcube.kafka-groups/messages?partition=0", "")];
const CHANGES: [(Method, &str, &str); 7] = [
    (Method::POST, "/v1/topics/hcube.kafka-groups/messages", "x"),
    (Method::POST, "/v1/topics/hcube.kafka-groups/purge", "{}"),
    (Method::PATCH, "/v1/topics/hcube.kafka-groups", r#"{"retention":{}}"#),
    (Method::PUT, "/v1/topics/hcube.kafka-groups", "{}"),
    (Method::DELETE, "/v1/topics/hcube.kafka-groups", ""),
    (Method::POST, "/v1/publishers", r#"{"name":"hcube.kafka-groups.3"}"#),
    (Method::DELETE, "/v1/publishers/hcube.kafka-groups.3", ""),
];

#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_reach_the_topic_of_the_groups() {
    let cube = start().await;
    let token = create_token(&cube, "laptop", &["*"]).await;
    let status = async |token: &str, (method, path, body): &(Method, &str, &'static str)| {
        send(cube.request(0, method.clone(), path).bearer_auth(token).body(*body)).await.status
    };
    for request in READS.iter().chain(&CHANGES) {
        assert_eq!(status(&token, request).await, 403, "{request:?}");
    }
    assert_eq!(status(TOKEN, &READS[0]).await, 200);
    // `hcube group list` and `hcube doctor` send these for each topic.
    for path in ["/v1/topics/hcube.kafka-groups", "/v1/topics/hcube.kafka-groups/groups"] {
        assert_eq!(status(&token, &(Method::GET, path, "")).await, 200, "{path}");
    }
    let can_i = cube.get(0, "/v1/access?verb=subscribe&topic=hcube.kafka-groups").bearer_auth(&token);
    assert_eq!(send(can_i).await.json()["allowed"], false);
    let mut client = connect(&cube, &token).await;
    assert_eq!(client.publish(KAFKA_GROUPS, 0, "x").await.0, ErrorCode::InvalidTopicException);
    assert_eq!(client.fetch_code(KAFKA_GROUPS).await, ErrorCode::TopicAuthorizationFailed);
    assert_eq!(
        send(cube.request(0, Method::PUT, "/v1/topics/orders").bearer_auth(TOKEN).body("{}")).await.status,
        201
    );
    let mut administrator = connect(&cube, TOKEN).await;
    for (group, expected) in [("billing", Some(5)), ("TOKEN3.app..billing", None)] {
        assert_eq!(administrator.commit("orders", group, 5).await, 0);
        assert_eq!(client.offset(&format!("/{group}")).await, expected, "{group}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_tls_the_topic_of_the_groups_can_only_be_read() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    commit(&cube, "t", "g", 0).await;
    for (requests, expected) in [(&READS[..], 200), (&CHANGES[..], 403)] {
        for (method, path, body) in requests {
            assert_eq!(
                send(cube.request(0, method.clone(), path).body(*body)).await.status,
                expected,
                "{path}"
            );
        }
    }
}
