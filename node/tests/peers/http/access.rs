//! Who may use which endpoint: every endpoint with every kind of identity.

use std::time::Duration;

use hcube_api::openapi::{OperationId, Port, Route, routes};
use hcube_api::stream::PROTOCOL;
use hcube_core::ids::ProducerId;
use hcube_node::server::{AccessConfig, Config};
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::publish_streams::{Stream, batch_of};
use super::tokens::{AUDIENCE, FakeApiServer};
use crate::harness::{TOKEN, TestHypercube, eventually, send};

/// What a client needs for an endpoint. Requests are about the topic `shop.orders`, which namespace `shop` owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Required {
    Nothing,
    /// Any identity that is not blocked.
    Identity,
    /// Any identity, except for one that may only observe.
    OwnNames,
    /// The right to subscribe or to observe.
    Offsets,
    /// Any right on the topic.
    AnyRight,
    Publish,
    Subscribe,
    Create,
    Delete,
    /// The administration token, or the hypercube's own namespace.
    Inspection,
    Administration,
}

fn required(endpoint: &Route) -> Required {
    use OperationId as Op;
    match endpoint.operation {
        Op::Health | Op::Ready | Op::Metrics | Op::OpenApi => Required::Nothing,
        // Each batch of a publish stream is checked, and each topic of an atomic publish.
        Op::PublishStream
        | Op::ListTopics
        | Op::DescribeAccess
        | Op::DescribeCluster
        | Op::PlanCluster
        | Op::ListDisks
        | Op::AssessHealth
        | Op::DescribeArchive
        | Op::MeasureLoad
        | Op::PublishAtomically
        | Op::ListTransactions
        | Op::AbortTransaction
        | Op::ListKafkaGroups
        | Op::ListKafkaCommits
        | Op::ExchangeToken
        | Op::ListConnections
        | Op::CheckAccess => Required::Identity,
        Op::RegisterPublisher | Op::RemovePublisher => Required::OwnNames,
        Op::ListGroups | Op::DescribeGroup | Op::ListDeliveries | Op::DescribeKafkaGroup => Required::Offsets,
        Op::ListUsers | Op::DescribeSettings => Required::Inspection,
        Op::DescribeTopic | Op::MeasureTopic | Op::FindRoute => Required::AnyRight,
        Op::Publish | Op::SetKey | Op::DeleteKey => Required::Publish,
        Op::Pull
        | Op::PutGroup
        | Op::AlterGroup
        | Op::DeleteGroup
        | Op::PullGroup
        | Op::AcknowledgeGroup
        | Op::ListDead
        | Op::RetryDead
        | Op::DiscardDead
        | Op::ResetGroup
        | Op::ResetKafkaGroup
        | Op::StoreKafkaCommits
        | Op::ListKeys
        | Op::TakeCut
        | Op::GetKey
        | Op::DeleteKafkaGroup => Required::Subscribe,
        Op::CreateTopic | Op::AlterTopic => Required::Create,
        Op::PurgeTopic | Op::DeleteTopic => Required::Delete,
        Op::Bootstrap
        | Op::Join
        | Op::Identity
        | Op::ListMembers
        | Op::AddMember
        | Op::DrainMember
        | Op::CancelDrain
        | Op::RemoveMember
        | Op::AlterCluster
        | Op::UnsafeRecover
        | Op::DescribeScrub
        | Op::StartScrub
        | Op::SkipLost
        | Op::InspectArchive
        | Op::EnableArchive
        | Op::CheckArchive
        | Op::DisableArchive
        | Op::RequestCheckpoint
        | Op::ResumeArchive
        | Op::Restore
        | Op::SetReadReplicas
        | Op::DescribeBalancing
        | Op::SetBalancing
        | Op::ListAccess
        | Op::SetAccessPolicy
        | Op::PutToken
        | Op::RemoveToken
        | Op::RenewToken
        | Op::AlterToken
        | Op::AlterQuotas
        | Op::CreateAcls
        | Op::DeleteAcls
        | Op::RetireSecrets
        | Op::ListAccounts
        | Op::SetPassword
        | Op::Block
        | Op::Unblock => Required::Administration,
        other => panic!("the right for {other:?} is not listed"),
    }
}

/// A client, and the rights that it has.
pub struct TestClient {
    pub name: &'static str,
    pub token: Option<String>,
    /// The code of requests that need an identity, if the client has no valid one.
    pub refused: Option<&'static str>,
    pub rights: &'static [Required],
}

impl TestClient {
    pub fn has(&self, required: Required) -> bool {
        match required {
            Required::Nothing | Required::Identity => true,
            Required::OwnNames => self.rights != OBSERVER,
            Required::Offsets => self.rights == OBSERVER || self.has(Required::Subscribe),
            right => self.rights.contains(&right),
        }
    }
}

const OBSERVER: &[Required] = &[Required::AnyRight, Required::Offsets];
/// All rights on the topic.
const ALL: &[Required] = HOME.split_last().unwrap().1;
const HOME: &[Required] = EVERYTHING.split_last().unwrap().1;
const EVERYTHING: &[Required] = &[
    Required::AnyRight,
    Required::Publish,
    Required::Subscribe,
    Required::Create,
    Required::Delete,
    Required::Inspection,
    Required::Administration,
];

pub fn clients(server: &FakeApiServer) -> Vec<TestClient> {
    let token = |account| Some(server.token(account, AUDIENCE, 3600));
    let client = |name, token, refused, rights| TestClient { name, token, refused, rights };
    vec![
        client("without a token", None, Some("unauthorized"), &[]),
        client("wrong token", Some("wrong".into()), Some("unauthorized"), &[]),
        client("expired", Some(server.token("shop/checkout", AUDIENCE, -3600)), Some("unauthorized"), &[]),
        client(
            "for others",
            Some(server.token("shop/checkout", "other.hcube.svc", 3600)),
            Some("unauthorized"),
            &[],
        ),
        client("blocked", token("shop/mallory"), Some("forbidden"), &[]),
        client("other namespace", token("billing/invoicer"), None, &[]),
        client("namespace that is not admitted", token("evil/worker"), None, &[]),
        client("granted", token("audit/reader"), None, &[Required::AnyRight, Required::Subscribe]),
        client("static token", Some(static_token()), None, &[Required::AnyRight, Required::Publish]),
        client("observer", token("monitoring/lag"), None, OBSERVER),
        client("owner", token("shop/checkout"), None, ALL),
        client("home", token("hcube/worker"), None, HOME),
        client("administrator", Some(TOKEN.into()), None, EVERYTHING),
    ]
}

pub fn static_token() -> String {
    format!("hcube_{}", "5".repeat(64))
}

/// Starts a hypercube with the topic `shop.orders`, and the rules that `clients` expects.
pub async fn start(server: &FakeApiServer) -> TestHypercube {
    let access =
        AccessConfig { namespace: "hcube".into(), issuers: vec![server.issuer()], ..AccessConfig::default() };
    let cube =
        TestHypercube::with_tls(3, Config { access, ..Config::default() }, |dir| server.write_keys(dir))
            .await;
    let grant = json!({"topics": ["shop.*"], "verbs": ["subscribe"], "to": ["audit/reader"]});
    let observe = json!({"topics": ["shop.orders"], "verbs": [], "to": ["monitoring/lag"]});
    // Without effect: the topics of `shop` do not belong to `billing`.
    let foreign =
        json!({"topics": ["*"], "verbs": ["publish", "subscribe", "create", "delete"], "to": ["evil/*"]});
    let policy = json!({
        "namespaces": ["shop", "billing", "audit"],
        "grants": {"shop/readers": grant, "billing/all": foreign, "shop/lag": observe},
        "observing_grants": ["shop/lag"],
    });
    change(&cube, Method::PUT, "/v1/access", policy).await;
    put_token(&cube, "ci", &static_token(), "publish").await;
    change(&cube, Method::POST, "/v1/access/block", json!({"identity": "shop/mallory"})).await;
    create_topic(&cube, server).await;
    cube
}

/// Creates a static token with one right on the topic.
pub async fn put_token(cube: &TestHypercube, name: &str, token: &str, verb: &str) {
    let rights = json!({"verbs": [verb], "topics": ["shop.orders"], "expires_at_ms": null});
    let hash: String = Sha256::digest(token).iter().map(|byte| format!("{byte:02x}")).collect();
    change(
        cube,
        Method::PUT,
        &format!("/v1/access/tokens/{name}"),
        json!({"sha256": hash, "rights": rights}),
    )
    .await;
}

/// Changes the access rules, and waits until all peers apply them.
pub async fn change(cube: &TestHypercube, method: Method, path: &str, body: Value) {
    let changed = send(cube.admin(1 % cube.peers.len(), method, path).body(body.to_string())).await;
    assert_eq!(changed.status, 200, "{path}: {}", changed.text());
    let version = changed.json()["version"].as_u64();
    for vertex in 0..cube.peers.len() {
        eventually("the peer applies the rules", async || {
            let rules = send(cube.admin(vertex, Method::GET, "/v1/access")).await;
            (rules.json()["version"].as_u64() >= version).then_some(())
        })
        .await;
    }
}

pub async fn create_topic(cube: &TestHypercube, server: &FakeApiServer) {
    let owner = server.token("shop/checkout", AUDIENCE, 3600);
    let created = send(cube.put(0, "/v1/topics/shop.orders").bearer_auth(owner)).await;
    assert!([200, 201].contains(&created.status), "{}", created.text());
    assert_eq!(created.json()["owner"], "shop");
}

fn authenticated(request: RequestBuilder, token: Option<&String>) -> RequestBuilder {
    match token {
        Some(token) => request.bearer_auth(token),
        None => request,
    }
}

fn request(cube: &TestHypercube, vertex: usize, endpoint: &Route, token: Option<&String>) -> RequestBuilder {
    let names = [
        ("{topic}", "shop.orders"),
        ("{group}", "g"),
        ("{key}", "k"),
        ("{publisher}", "p"),
        ("{node_id}", "99"),
        ("{token}", "none"),
    ];
    let mut path = endpoint.path.to_owned();
    for (parameter, value) in names {
        path = path.replace(parameter, value);
    }
    let body = match endpoint.operation {
        OperationId::AlterTopic => r#"{"retention":{}}"#,
        OperationId::RegisterPublisher => r#"{"name":"s"}"#,
        OperationId::RetryDead | OperationId::DiscardDead => r#"{"all":true}"#,
        OperationId::TakeCut => r#"{"topics":["shop.orders"]}"#,
        OperationId::AcknowledgeGroup | OperationId::AlterGroup => "{}",
        OperationId::ResetGroup | OperationId::ResetKafkaGroup => r#"{"to":"latest"}"#,
        OperationId::StoreKafkaCommits => r#"{"name":"stored","commits":[{"partition":0,"offset":0}]}"#,
        OperationId::Publish => "hello",
        _ => "",
    };
    if endpoint.operation == OperationId::CheckAccess {
        path += "?verb=publish&topic=shop.orders";
    }
    let request = match endpoint.port {
        Port::Client => cube.request(vertex, endpoint.method.clone(), &path),
        Port::Admin => cube.admin_without_token(vertex, endpoint.method.clone(), &path),
    };
    let request = match endpoint.operation {
        OperationId::PublishStream => request.header("connection", "upgrade").header("upgrade", PROTOCOL),
        OperationId::ExchangeToken => {
            return request.body(format!("assertion={}", token.map_or("", |it| it)));
        }
        _ => request.body(body),
    };
    authenticated(request, token)
}

/// The code with which a request must be refused.
fn expected(required: Required, client: &TestClient) -> Option<&'static str> {
    match (required, client.refused) {
        (Required::Nothing, _) => None,
        (Required::Administration, _) => (!client.rights.contains(&required)).then_some("unauthorized"),
        (_, Some(code)) => Some(code),
        (right, None) => (!client.has(right)).then_some("forbidden"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_endpoint_checks_every_identity() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let mut wrong = Vec::new();
    for (number, endpoint) in routes().iter().enumerate() {
        for client in clients(&server) {
            let received = send(request(&cube, number % 3, endpoint, client.token.as_ref())).await;
            let code = received.code();
            let refused =
                Some(&*code).filter(|code| ["unauthorized", "forbidden", "tls-required"].contains(code));
            if refused != expected(required(endpoint), &client) {
                let Route { operation, .. } = endpoint;
                wrong.push(format!(
                    "{operation:?} by {}: {} {}",
                    client.name,
                    received.status,
                    received.text()
                ));
            }
            if endpoint.operation == OperationId::DeleteTopic && refused.is_none() {
                create_topic(&cube, &server).await;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_to_messages_is_checked() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let (owner, other) =
        (server.token("shop/checkout", AUDIENCE, 3600), server.token("billing/x", AUDIENCE, 3600));
    for (accept, query) in [
        ("application/json", "?from=earliest"),
        ("application/json", "?partition=0&from=0&replica=00"),
        ("application/json", "?partition=0&from=0&wait=10"),
        ("application/x-ndjson", ""),
        ("text/event-stream", ""),
        ("application/vnd.hcube.batch", "?partition=0&from=0"),
        ("application/vnd.hcube.batch-stream", ""),
    ] {
        let pull = |token: &str| {
            let path = format!("/v1/topics/shop.orders/messages{query}");
            cube.get(2, &path).header("accept", accept).bearer_auth(token)
        };
        let allowed = pull(&owner).send().await.unwrap();
        assert_eq!(allowed.status(), 200, "{accept}{query}");
        let refused = send(pull(&other)).await;
        assert_eq!(refused.code(), "forbidden", "{accept}{query}");
    }
    // A topic that does not exist cannot be distinguished from one of others.
    let unknown = send(cube.get(0, "/v1/topics/shop.nothing").bearer_auth(&other)).await;
    assert_eq!(unknown.code(), "forbidden");
    for path in ["/v1/topics", "/v1/topics?offsets=true"] {
        let listed = |token: &str| send(cube.get(0, path).bearer_auth(token));
        assert_eq!(listed(&owner).await.json()["topics"][0]["name"], "shop.orders");
        assert_eq!(listed(&other).await.json()["topics"], json!([]));
    }
    let mut stream = Stream::open_with(cube.get(1, "/v1/publish").bearer_auth(&other)).await;
    stream.send(1, "shop.orders", 0, &batch_of(ProducerId::NONE, 0, "a")).await;
    assert_eq!(stream.outcome().await.unwrap().result.unwrap_err().code.as_str(), "forbidden");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_client_loses_its_open_connections() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let token = server.token("shop/checkout", AUDIENCE, 3600);
    let mut stream = Stream::open_with(cube.get(1, "/v1/publish").bearer_auth(&token)).await;
    stream.send(1, "shop.orders", 0, &batch_of(ProducerId::NONE, 0, "a")).await;
    assert!(stream.outcome().await.unwrap().result.is_ok());
    let events = cube.get(2, "/v1/topics/shop.orders/messages").header("accept", "text/event-stream");
    let events = events.bearer_auth(&token).send().await.unwrap();
    assert_eq!(events.status(), 200);
    let poll = cube.get(0, "/v1/topics/shop.orders/messages?from=latest&wait=30000").bearer_auth(&token);
    let poll = tokio::spawn(send(poll));
    tokio::time::sleep(Duration::from_millis(200)).await;
    change(&cube, Method::POST, "/v1/access/block", json!({"identity": "shop/*"})).await;
    let rest = tokio::time::timeout(Duration::from_secs(5), events.text()).await;
    let rest = rest.expect("the subscription ends at once").unwrap();
    assert!(rest.contains("forbidden"), "{rest}");
    assert_eq!(poll.await.unwrap().code(), "forbidden");
    stream.send(2, "shop.orders", 0, &batch_of(ProducerId::NONE, 0, "a")).await;
    assert_eq!(stream.outcome().await.unwrap().result.unwrap_err().code.as_str(), "forbidden");
    change(&cube, Method::POST, "/v1/access/unblock", json!({"identity": "shop/*"})).await;
    stream.send(3, "shop.orders", 0, &batch_of(ProducerId::NONE, 0, "a")).await;
    assert!(stream.outcome().await.unwrap().result.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_ends_with_its_token() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let hash: String = Sha256::digest(short_token()).iter().map(|byte| format!("{byte:02x}")).collect();
    let rights =
        json!({"verbs": ["subscribe"], "topics": ["*"], "expires_at_ms": now.as_millis() as u64 + 3_000});
    change(&cube, Method::PUT, "/v1/access/tokens/short", json!({"sha256": hash, "rights": rights})).await;
    let events = cube.get(2, "/v1/topics/shop.orders/messages").header("accept", "text/event-stream");
    let events = events.bearer_auth(short_token()).send().await.unwrap();
    assert_eq!(events.status(), 200);
    let rest = tokio::time::timeout(Duration::from_secs(10), events.text()).await;
    assert!(rest.expect("the subscription ends").unwrap().contains("unauthorized"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_token_does_not_work_on_open_streams() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let mut stream = Stream::open_with(cube.get(1, "/v1/publish").bearer_auth(static_token())).await;
    stream.send(1, "shop.orders", 0, &batch_of(ProducerId::NONE, 0, "a")).await;
    assert!(stream.outcome().await.unwrap().result.is_ok());
    let rights = json!({"verbs": ["publish"], "topics": ["*"], "expires_at_ms": null});
    let new = json!({"sha256": "0".repeat(64), "rights": rights});
    change(&cube, Method::PUT, "/v1/access/tokens/ci", new).await;
    stream.send(2, "shop.orders", 0, &batch_of(ProducerId::NONE, 0, "a")).await;
    assert_eq!(stream.outcome().await.unwrap().result.unwrap_err().code.as_str(), "unauthorized");
}

fn short_token() -> String {
    format!("hcube_{}", "6".repeat(64))
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_text_only_serves_probes_and_metrics() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let (client, admin) = (cube.peers[0].server.client_address(), cube.peers[0].server.admin_address());
    for (address, path, code) in [
        (client, "/healthz", ""),
        (client, "/readyz", ""),
        (client, "/metrics", ""),
        (client, "/openapi.json", "tls-required"),
        (client, "/v1/topics", "tls-required"),
        (admin, "/v1/identity", "tls-required"),
    ] {
        let received = send(cube.client.get(format!("http://{address}{path}")).bearer_auth(TOKEN)).await;
        assert_eq!(received.code(), code, "{path}: {}", received.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn registrations_of_namespaces_are_separate() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let register = async |account: &str| {
        let token = server.token(account, AUDIENCE, 3600);
        let body = json!({"name": "worker"}).to_string();
        let publisher = send(cube.post(0, "/v1/publishers").bearer_auth(&token).body(body)).await;
        publisher.json()["epoch"].as_u64().unwrap()
    };
    let first = register("shop/checkout").await;
    assert_eq!(
        register("billing/invoicer").await,
        first,
        "another namespace starts with its own registration"
    );
    assert!(register("shop/other").await > first);
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_groups_of_other_namespaces_are_private() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let groups = async |token: &str| {
        let listed = send(cube.get(1, "/v1/topics/shop.orders/groups").bearer_auth(token)).await;
        assert_eq!(listed.status, 200, "{}", listed.text());
        let groups = listed.json()["groups"].as_array().unwrap().clone();
        groups.iter().map(|group| group["group"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let (owner, reader) = ("shop/checkout", "audit/reader");
    let tokens = [owner, reader].map(|account| server.token(account, AUDIENCE, 3600));
    for token in &tokens {
        let pulled =
            send(cube.post(0, "/v1/topics/shop.orders/groups/billing/pull").bearer_auth(token)).await;
        assert_eq!(pulled.json()["created"], true, "{}", pulled.text());
    }
    assert_eq!(groups(&tokens[1]).await, ["billing"]);
    assert_eq!(groups(&tokens[0]).await, ["billing", "audit..billing"]);
    let deleted = send(
        cube.request(2, Method::DELETE, "/v1/topics/shop.orders/groups/billing").bearer_auth(&tokens[1]),
    );
    assert_eq!(deleted.await.status, 204);
    assert_eq!(groups(TOKEN).await, ["billing"]);
    // An autoscaler reads the lag of the owner's group with another token, and cannot change it.
    let path = "/v1/topics/shop.orders/groups/billing";
    assert_eq!(send(cube.get(2, path).bearer_auth(&tokens[1])).await.json()["group"], "billing");
    let deleted = send(cube.request(2, Method::DELETE, path).bearer_auth(&tokens[1])).await;
    assert_eq!(deleted.code(), "unknown-group");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_can_check_their_rights() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let check = async |token: &str, query: &str| {
        let path = format!("/v1/access?topic=shop.orders&{query}");
        send(cube.get(1, &path).bearer_auth(token)).await
    };
    let reader = server.token("audit/reader", AUDIENCE, 3600);
    let allowed = check(&reader, "verb=subscribe").await.json();
    assert_eq!((&allowed["allowed"], &allowed["identity"]), (&json!(true), &json!("audit/reader")));
    assert!(allowed["reason"].as_str().unwrap().contains("shop/readers"), "{allowed}");
    assert_eq!(check(&reader, "verb=publish").await.json()["allowed"], false);
    assert_eq!(check(&reader, "verb=publish&identity=shop/checkout").await.code(), "forbidden");
    let other = check(TOKEN, "verb=publish&identity=shop/checkout").await.json();
    assert_eq!(other["allowed"], true);
}
