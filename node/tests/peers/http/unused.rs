//! What a request cannot have an effect with is refused, and nothing is done.

use hcube_api::openapi::{OperationId, Port, routes};
use reqwest::Method;
use serde_json::json;

use crate::harness::{CLUSTER, TestHypercube, send};

const KEY: &str = "/v1/topics/t/keys/lock";
const MESSAGES: &str = "/v1/topics/t/messages";
const ATOMIC: &str = "/v1/publish?topic=t";

#[tokio::test(flavor = "multi_thread")]
async fn headers_without_an_effect_are_refused() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let request = |method: &Method, path| {
        let has_body = [Method::PUT, Method::POST].contains(method) && path != "/v1/topics/t";
        cube.request(0, method.clone(), path).body(if has_body { r#"{"value": 1}"# } else { "" })
    };
    for (method, path, name, value) in [
        (Method::PUT, KEY, "if-none-match", "*"),
        (Method::PUT, KEY, "if-match", "\"7\""),
        (Method::PUT, KEY, "content-range", "bytes 0-11/99"),
        (Method::DELETE, KEY, "if-match", "\"7\""),
        (Method::DELETE, KEY, "hcube-sequence", "0"),
        (Method::DELETE, KEY, "hcube-partition", "0"),
        (Method::PUT, "/v1/topics/t", "if-none-match", "*"),
        (Method::DELETE, "/v1/topics/t", "if-unmodified-since", "Thu, 01 Jan 2026 00:00:00 GMT"),
        (Method::POST, MESSAGES, "hcube-delay", "5s"),
        (Method::POST, MESSAGES, "hcube-partiton", "0"),
        (Method::POST, ATOMIC, "hcube-key", "k"),
        (Method::POST, ATOMIC, "hcube-sequence", "1"),
        (Method::GET, MESSAGES, "hcube-partition", "0"),
    ] {
        let refused = send(request(&method, path).header(name, value)).await;
        assert_eq!(refused.code(), "invalid-argument", "{method} {path} {name}");
    }
    let twice = request(&Method::POST, MESSAGES).header("hcube-key", "a").header("hcube-key", "b");
    assert_eq!(send(twice).await.code(), "invalid-argument");
    assert_eq!(cube.publish(0, "t", "the first one").await, 0);

    let pulled =
        send(cube.get(0, MESSAGES).header("if-none-match", "\"7\"").header("hcube-producer-id", "1")).await;
    let published = send(request(&Method::POST, MESSAGES).header("idempotency-key", "k")).await;
    for response in [pulled, published] {
        assert_eq!(response.status, 200);
        let own = response.headers.iter().filter(|(name, _)| name.as_str().starts_with("hcube-"));
        let passed_on =
            own.fold(request(&Method::POST, MESSAGES), |request, (name, value)| request.header(name, value));
        assert_eq!(send(passed_on).await.status, 200, "{:?}", response.headers);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_endpoint_refuses_unknown_parameters_and_fields() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    assert_eq!(send(cube.put(0, "/v1/topics/t/groups/g")).await.status, 201);
    super::kafka::commit(&cube, "t", "g", 0).await;
    let mut accepted = Vec::new();
    // OAuth requires that unknown parameters are ignored.
    for route in routes().iter().filter(|route| !route.operation.is_public() && !route.path.contains("oauth"))
    {
        let names = [
            ("{topic}", "t"),
            ("{group}", "g"),
            ("{key}", "k"),
            ("{publisher}", "p"),
            ("{node_id}", "9"),
            ("{token}", "x"),
        ];
        let path = names.iter().fold(route.path.to_owned(), |path, (name, value)| path.replace(name, value));
        let request = |path: &str| match route.port {
            Port::Client => cube.request(0, route.method.clone(), path),
            Port::Admin => cube.admin(0, route.method.clone(), path),
        };
        let name = if route.method.is_safe() { "sequence" } else { "dry_run" };
        let refused = send(request(&format!("{path}?{name}=1"))).await;
        let is_refused = refused.status == 400 && refused.text().contains(name);
        // Its parser is part of the client, and ignores other parameters since feature level 1.
        if route.operation != OperationId::DescribeCluster && !is_refused {
            accepted.push(format!("{} {path}?{name}: {}", route.method, refused.text()));
        }
        if !route.method.is_safe() && ![KEY, MESSAGES].map(|path| path.replace("lock", "k")).contains(&path) {
            let refused = send(request(&path).body(r#"{"dry_run": true}"#)).await;
            let is_named = route.request.is_none() || refused.text().contains("dry_run");
            if refused.status != 400 || !is_named {
                accepted.push(format!("{} {path}: {}", route.method, refused.text()));
            }
        }
    }
    assert!(accepted.is_empty(), "{accepted:#?}");
    let grant = json!({"topics": ["t"], "verbs": ["publish"], "to": ["a/b"], "dry_run": true});
    let store = json!({"url": format!("file://{}/archive", cube.dir.path().display()), "dry_run": true});
    for (path, body) in [
        ("/v1/access", json!({"namespaces": [], "grants": {"a/g": grant}})),
        ("/v1/archive", json!({"cluster_id": CLUSTER, "store": store})),
    ] {
        let refused = send(cube.admin(0, Method::PUT, path).body(body.to_string())).await;
        assert!(refused.status == 400 && refused.text().contains("dry_run"), "{path}: {}", refused.text());
    }
    assert_eq!(send(cube.get(0, "/v1/topics/t/groups/g?_=17")).await.status, 200);
}
