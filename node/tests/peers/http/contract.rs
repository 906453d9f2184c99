//! The server matches the OpenAPI documents.

use hcube_api::openapi::{OperationId, Port, Route, document, routes};
use hcube_api::stream::PROTOCOL;
use reqwest::Method;

use crate::harness::{TestHypercube, eventually, send};

/// A valid request body for each endpoint.
fn request_body(endpoint: &Route) -> &'static str {
    use OperationId as Op;
    match endpoint.operation {
        Op::CreateTopic => r#"{"partitions":1}"#,
        Op::AlterTopic => r#"{"retention":{"bytes":1000000}}"#,
        Op::RegisterPublisher => r#"{"name":"s"}"#,
        Op::RetryDead | Op::DiscardDead => r#"{"all":true}"#,
        Op::TakeCut => r#"{"topics":["t"]}"#,
        Op::AbortTransaction => r#"{"id":"x"}"#,
        Op::AcknowledgeGroup | Op::AlterGroup => "{}",
        Op::ResetGroup | Op::ResetKafkaGroup => r#"{"to":"latest"}"#,
        Op::StoreKafkaCommits => r#"{"name":"stored","commits":[{"partition":0,"offset":0}]}"#,
        Op::Publish => "hello",
        _ => "",
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_endpoint_is_served_as_documented() {
    let cube = TestHypercube::new(3).await;
    let mut rows = routes();
    rows.retain(|endpoint| endpoint.port == Port::Client);
    // Deletions come last, and that of the topic after that of its group.
    let order = |endpoint: &Route| {
        let is_group = matches!(
            endpoint.operation,
            OperationId::DeleteGroup | OperationId::DeleteKafkaGroup | OperationId::DeleteKey
        );
        endpoint.method == Method::DELETE && !is_group
    };
    rows.sort_by_key(|endpoint| (endpoint.method == Method::DELETE, order(endpoint)));
    for endpoint in &rows {
        if endpoint.operation == OperationId::DescribeKafkaGroup {
            // Only Kafka clients create these groups.
            super::kafka::commit(&cube, "t", "g", 0).await;
        }
        let path = endpoint
            .path
            .replace("{topic}", "t")
            .replace("{group}", "g")
            .replace("{publisher}", "p")
            .replace("{key}", "k");
        let query = if endpoint.operation == OperationId::CheckAccess { "?verb=publish&topic=t" } else { "" };
        let path = format!("{path}{query}");
        let mut request = cube.request(1, endpoint.method.clone(), &path).body(request_body(endpoint));
        if endpoint.operation == OperationId::Publish {
            request = request.header("hcube-key", "k");
        }
        if endpoint.operation == OperationId::PublishAtomically {
            request = request.body(r#"{"topic": "t", "value": 1}"#);
        }
        if endpoint.operation == OperationId::PublishStream {
            request = request.header("connection", "upgrade").header("upgrade", PROTOCOL);
        }
        // On a busy machine, a leader can change at any time.
        let received = eventually("an answer without an election", async || {
            Some(send(request.try_clone().unwrap()).await).filter(|got| got.status != 503)
        })
        .await;
        let reply = endpoint.responses.iter().find(|reply| reply.status == received.status);
        let reply =
            reply.unwrap_or_else(|| panic!("{path} returned {}: {}", received.status, received.text()));
        if let Some((media_type, _)) = reply.content.first() {
            assert_eq!(&received.header("content-type"), media_type, "{path}");
        }
        for (name, _) in &reply.headers {
            assert!(received.headers.contains_key(*name), "{path} has no {name}: {:?}", received.headers);
        }
        if endpoint.method == Method::GET && received.status != 101 {
            let head = send(cube.request(2, Method::HEAD, &path)).await;
            assert_eq!((head.status, head.body.len()), (received.status, 0), "HEAD {path}");
        }
    }
    for endpoint in routes().iter().filter(|endpoint| endpoint.port == Port::Admin) {
        if endpoint.operation == OperationId::RetireSecrets {
            super::access::put_token(&cube, "ci", "a secret", "publish").await;
        }
        // Successful requests are tested in `members`.
        let path = endpoint.path.replace("{topic}", "t").replace("{node_id}", "99").replace("{token}", "ci");
        let received = send(cube.admin(1, endpoint.method.clone(), &path)).await;
        assert_ne!(received.code(), "not-found", "{path}");
        let is_documented = endpoint.responses.iter().any(|reply| reply.status == received.status)
            || endpoint.codes().iter().any(|code| code.as_str() == received.code());
        assert!(is_documented, "{path} returned {}: {}", received.status, received.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_document_and_the_metrics_are_served_before_the_bootstrap() {
    let cube = TestHypercube::unbootstrapped(1, hcube_node::server::Config::default()).await;
    let served = send(cube.get(0, "/openapi.json")).await;
    assert_eq!(served.json(), document(Port::Client));
    let metrics = send(cube.get(0, "/metrics")).await;
    assert_eq!(metrics.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    let metrics = metrics.text();
    assert!(
        metrics.contains("hcube_http_requests_total{operation=\"open-api\",status=\"200\"} 1"),
        "{metrics}"
    );
    assert!(metrics.contains("hcube_wal_fsync_duration_seconds"), "{metrics}");
}
