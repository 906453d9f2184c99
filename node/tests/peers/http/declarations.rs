//! Declaring twice changes nothing, and changing one setting leaves the others.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::access::put_token;
use crate::harness::{Received, TestHypercube, send};

const GROUP: &str = "/v1/topics/t/groups/g";

async fn group(cube: &TestHypercube, vertex: usize, method: Method, body: Value) -> Received {
    send(cube.request(vertex, method, GROUP).body(body.to_string())).await
}

async fn admin(cube: &TestHypercube, method: Method, path: &str, body: &Value) -> Received {
    send(cube.admin(0, method, &format!("/v1/access{path}")).body(body.to_string())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_new_group_starts_at_from() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    cube.publish(0, "t", "before").await;
    assert_eq!(group(&cube, 0, Method::PUT, json!({})).await.status, 201);
    let again = group(&cube, 0, Method::PUT, json!({"from": "latest"})).await;
    assert_eq!((again.status, &again.json()["lag"]), (200, &json!(1)));

    assert_eq!(send(cube.request(0, Method::DELETE, GROUP)).await.status, 204);
    cube.create("other", 1).await;
    let foreign = send(cube.get(0, "/v1/topics/other/messages")).await.json()["next"].clone();
    assert_eq!(group(&cube, 0, Method::PUT, json!({"from": foreign})).await.code(), "invalid-cursor");
    let created = group(&cube, 0, Method::PUT, json!({"from": "latest"})).await;
    assert_eq!((created.status, &created.json()["lag"]), (201, &json!(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_keeps_the_settings_that_a_request_leaves_out() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    assert_eq!(group(&cube, 0, Method::PATCH, json!({"attempts": 3})).await.code(), "unknown-group");
    let mut expected = json!({"order": "none", "lease_ms": 600_000, "attempts": 7, "backoff_ms": [60_000]});
    assert_eq!(group(&cube, 0, Method::PUT, expected.clone()).await.status, 201);
    for (vertex, method, change) in [
        (1, Method::PUT, json!({})),
        (2, Method::PUT, json!({"attempts": 10})),
        (0, Method::PATCH, json!({"lease_ms": 2000})),
        (1, Method::PATCH, json!({"backoff_ms": []})),
    ] {
        expected.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        let changed = group(&cube, vertex, method, change).await.json();
        assert!(
            expected.as_object().unwrap().iter().all(|(name, value)| changed[name] == *value),
            "{changed}"
        );
    }
    for (change, code) in
        [(json!({"order": "partition"}), "group-exists"), (json!({"from": "latest"}), "invalid-argument")]
    {
        assert_eq!(group(&cube, 0, Method::PATCH, change).await.code(), code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_of_a_group_all_take_effect() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    for round in 1..6 {
        let expected = json!({"attempts": 10 + round, "lease_ms": 1000 * round, "backoff_ms": [round]});
        let fields = expected.as_object().unwrap();
        let changes = fields.iter().enumerate();
        join_all(
            changes.map(|(vertex, (name, value))| group(&cube, vertex, Method::PUT, json!({name: value}))),
        )
        .await;
        let found = group(&cube, 0, Method::PUT, json!({})).await.json();
        assert!(fields.iter().all(|(name, value)| found[name] == *value), "{found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_keeps_its_declared_replicas() {
    let cube = TestHypercube::new(1).await;
    let declare = async |factor| {
        send(cube.put(0, "/v1/topics/t").body(json!({"declared_replicas": factor}).to_string())).await
    };
    assert_eq!(declare(0).await.code(), "invalid-argument");
    for status in [201, 200] {
        let declared = declare(5).await;
        assert_eq!((declared.status, &declared.json()["declared_replicas"]), (status, &json!(5)));
    }
    assert_eq!(declare(2).await.code(), "topic-exists");
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_access_rules_keep_their_version() {
    let cube = TestHypercube::new(1).await;
    let rights = json!({"verbs": ["publish"], "topics": ["a"]});
    let acl = json!({"principal": "User:ada", "permission": "allow", "operation": "Read", "resource": "topic", "name": "a"});
    let changes = [
        (
            Method::PUT,
            "/tokens/svc",
            json!({"sha256": "0a".repeat(32), "rights": rights, "further_rights": {"subscribe": ["b"]}}),
        ),
        (Method::PATCH, "/tokens/svc", json!({"add": {"publish": ["c"]}, "remove": {"publish": ["a"]}})),
        (Method::PATCH, "/quotas", json!({"tenants": {"token:svc": {"requests_per_second": 5}}})),
        (Method::POST, "/password", json!({"user": "ada", "password": "one"})),
        (Method::POST, "/password", json!({"user": "ada", "password": "another"})),
        (Method::POST, "/acls", json!({"acls": [acl]})),
        (Method::POST, "/acls/delete", json!({"acls": [acl]})),
        (Method::POST, "/block", json!({"identity": "User:ada"})),
    ];
    for (version, (method, path, body)) in (1..).zip(changes) {
        for _ in 0..2 {
            let changed = admin(&cube, method.clone(), path, &body).await;
            assert_eq!(changed.status, 200, "{path}: {}", changed.text());
            assert_eq!(
                send(cube.admin(0, Method::GET, "/v1/access")).await.json()["version"],
                version,
                "{path}"
            );
        }
    }
    let status = send(cube.get(0, "/v1/access/status")).await.json();
    assert_eq!(status["token_rights"], json!({"svc": {"publish": ["c"], "subscribe": ["b"]}}));
}

#[tokio::test(flavor = "multi_thread")]
async fn access_rules_without_an_effect_are_refused() {
    let cube = TestHypercube::new(1).await;
    put_token(&cube, "pay", "a secret", "publish").await;
    let wide = json!({"sha256": "0a".repeat(32), "rights": {"verbs": ["publish"], "topics": ["shop.*"]}});
    let version = admin(&cube, Method::PUT, "/tokens/wide", &wide).await.json()["version"].clone();
    let refuses = async |method: Method, path: &str, body: Value, code: &str| {
        assert_eq!(admin(&cube, method, path, &body).await.code(), code, "{path} {body}");
    };
    const INVALID: &str = "invalid-argument";
    for quotas in [
        json!({"tenants": {"token:pay": {"topics": 2}}}),
        json!({"tenants": {"User:ada": {"partitions": 2}}}),
        json!({"default": {"topics": 3}}),
        json!({"default": {"requests_per_second": 0}}),
        json!({"tenants": {"": {"requests_per_second": 9}}}),
        json!({"tenants": {"pay": {"requests_per_second": 9}}}),
        json!({"tenants": {"shop/checkout": {"requests_per_second": 9}}}),
    ] {
        refuses(Method::PUT, "", json!({"namespaces": [], "grants": {}, "quotas": quotas}), INVALID).await;
        refuses(Method::PATCH, "/quotas", quotas, INVALID).await;
    }
    refuses(
        Method::PATCH,
        "/quotas",
        json!({"tenants": {"token:Pay": {"requests_per_second": 9}}}),
        "not-found",
    )
    .await;
    for identity in ["token:Pay", "User:ada"] {
        refuses(Method::POST, "/block", json!({"identity": identity}), "not-found").await;
    }
    for (principal, operation, resource, name) in [
        ("token:pay", "All", "topic", "*"),
        ("User:ada", "Write", "group", "g"),
        ("User:ada", "Read", "topic", "shop.*"),
        ("User:ada", "Alter", "cluster", "main"),
    ] {
        let acl = json!({"principal": principal, "permission": "deny", "operation": operation, "resource": resource, "name": name});
        refuses(Method::POST, "/acls", json!({"acls": [acl]}), INVALID).await;
    }
    refuses(Method::PUT, "/tokens/twin", wide, INVALID).await;
    for topic in ["shop.orders", "*"] {
        refuses(Method::PATCH, "/tokens/wide", json!({"remove": {"publish": [topic]}}), INVALID).await;
    }
    refuses(Method::PATCH, "/tokens/missing", json!({"add": {"publish": ["a"]}}), "not-found").await;
    assert_eq!(send(cube.admin(0, Method::GET, "/v1/access")).await.json()["version"], version);
}
