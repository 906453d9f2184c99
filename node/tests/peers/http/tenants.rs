//! Namespaces that share a hypercube: quotas, and producers that others cannot impersonate.

use std::time::{Duration, Instant};

use hcube_api::Code;
use hcube_api::messages::frames::BatchFrame;
use hcube_core::ids::ProducerId;
use reqwest::Method;
use serde_json::{Value, json};

use super::access::{change, start};
use super::publish_streams::{Stream, batch_of};
use super::tokens::{AUDIENCE, FakeApiServer};
use crate::harness::{TestHypercube, send};

const MESSAGES: &str = "/v1/topics/shop.orders/messages";

/// Admits `shop` and `billing`, which may use all topics of `shop`.
async fn set_quotas(cube: &TestHypercube, quotas: Value) {
    let grant = json!({"topics": ["*"], "verbs": ["publish", "subscribe"], "to": ["billing/*"]});
    let grants = json!({"shop/partners": grant});
    let policy = json!({"namespaces": ["shop", "billing"], "grants": grants, "quotas": quotas});
    change(cube, Method::PUT, "/v1/access", policy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribers_cannot_use_the_producer_id_of_another_namespace() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    set_quotas(&cube, json!({})).await;
    let token = |account| server.token(account, AUDIENCE, 3600);
    let (shop, billing) = (token("shop/checkout"), token("billing/invoicer"));
    let registered = send(cube.post(0, "/v1/publishers").bearer_auth(&shop)).await;
    let id: ProducerId = serde_json::from_value(registered.json()["producer_id"].clone()).unwrap();
    let mut victim = Stream::open_with(cube.get(1, "/v1/publish").bearer_auth(&shop)).await;
    victim.send(0, "shop.orders", 0, &batch_of(id, 0, "first")).await;
    assert!(victim.outcome().await.unwrap().result.is_ok());

    // The other namespace sees the ID, but can neither send the next sequence nor another epoch.
    let pull = cube.get(2, &format!("{MESSAGES}?partition=0&from=0"));
    let frames = send(pull.header("accept", "application/vnd.hcube.batch").bearer_auth(&billing)).await;
    let stolen = BatchFrame::all(frames.body.into()).unwrap().unwrap()[0].batch.producer();
    assert_eq!(stolen.id, id);
    let mut thief = Stream::open_with(cube.get(1, "/v1/publish").bearer_auth(&billing)).await;
    thief.send(0, "shop.orders", 0, &batch_of(id, 1, "stolen")).await;
    assert_eq!(thief.outcome().await.unwrap().result.unwrap_err().code, Code::Forbidden);
    let publish = cube.post(1, &format!("{MESSAGES}?partition=0")).bearer_auth(&billing).body("stolen");
    let publish = publish.header("hcube-producer-id", id.to_string()).header("hcube-producer-epoch", 7);
    assert_eq!(send(publish.header("hcube-sequence", 0)).await.code(), "forbidden");

    victim.send(1, "shop.orders", 0, &batch_of(id, 1, "second")).await;
    let ack = victim.outcome().await.unwrap().result.unwrap().ack;
    assert_eq!((ack.offset, ack.duplicate), (1, false));
    // Clients of the same namespace may continue a publisher.
    let mut successor = Stream::open_with(cube.get(1, "/v1/publish").bearer_auth(token("shop/other"))).await;
    successor.send(0, "shop.orders", 0, &batch_of(id, 2, "third")).await;
    assert!(successor.outcome().await.unwrap().result.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_owns_at_most_as_many_topics_as_its_quota_allows() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    set_quotas(&cube, json!({"default": {"topics": 2}})).await;
    let create = |account: &str, topic: &str| {
        let token = server.token(account, AUDIENCE, 3600);
        send(cube.put(2, &format!("/v1/topics/{topic}")).bearer_auth(token))
    };
    assert_eq!(create("shop/checkout", "shop.second").await.status, 201);
    let refused = create("shop/checkout", "shop.third").await;
    assert_eq!(refused.code(), "limit-reached");
    for part in ["shop", "2 topics", "spec.access.quotas"] {
        assert!(refused.text().contains(part), "{}", refused.text());
    }
    assert_eq!(create("billing/invoicer", "billing.first").await.status, 201);
    set_quotas(&cube, json!({"default": {"topics": 2}, "tenants": {"shop": {"topics": 3}}})).await;
    assert_eq!(create("shop/checkout", "shop.third").await.status, 201, "a new quota applies at once");
}

#[tokio::test(flavor = "multi_thread")]
async fn rates_of_a_tenant_are_limited() {
    let server = FakeApiServer::new();
    let cube = start(&server).await;
    let (shop, home) =
        (server.token("shop/checkout", AUDIENCE, 3600), server.token("hcube/worker", AUDIENCE, 3600));
    let publish = |token: &str, bytes| {
        send(
            cube.post(0, MESSAGES)
                .bearer_auth(token)
                .header("content-type", "text/plain")
                .body("x".repeat(bytes)),
        )
    };
    let list = |token: &str| send(cube.get(0, "/v1/topics").bearer_auth(token));

    set_quotas(&cube, json!({"default": {"publish_bytes_per_second": 1_000}})).await;
    assert_eq!(publish(&shop, 100_000).await.status, 200, "the first publish may exceed the limit");
    let refused = publish(&shop, 1).await;
    assert_eq!((refused.status, &*refused.code()), (429, "too-many-requests"));
    assert!(refused.header("retry-after").parse::<u64>().unwrap() > 50);
    assert_eq!(publish(&home, 1).await.status, 200, "the hypercube's own namespace has no default");
    assert_eq!(list(&shop).await.status, 200, "reads do not count");

    set_quotas(
        &cube,
        json!({"tenants": {"shop": {"requests_per_second": 1}, "": {"requests_per_second": 1}}}),
    )
    .await;
    for token in [&shop, &home] {
        let mut codes = Vec::new();
        for _ in 0..20 {
            codes.push(list(token).await.code());
        }
        assert!(codes.contains(&"too-many-requests".to_owned()), "{codes:?}");
    }
    assert_eq!(list(&server.token("billing/invoicer", AUDIENCE, 3600)).await.status, 200);

    // A publish stream is delayed, and loses nothing.
    set_quotas(&cube, json!({"tenants": {"shop": {"publish_bytes_per_second": 100_000}}})).await;
    let mut stream = Stream::open_with(cube.get(0, "/v1/publish").bearer_auth(&shop)).await;
    let began = Instant::now();
    for number in 0..4 {
        stream.send(number, "shop.orders", 0, &batch_of(ProducerId::NONE, 0, &"x".repeat(100_000))).await;
        assert!(stream.outcome().await.unwrap().result.is_ok());
    }
    // The last batch is read after two others are paid: one second each, and the burst of one second is free.
    assert!(began.elapsed() > Duration::from_millis(1_900), "{:?}", began.elapsed());
}
