//! The steps of a restore, when they are not sent in the usual way.

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{CLUSTER, TestHypercube, eventually, send};

async fn checkpoint(cube: &TestHypercube) -> Value {
    let body = json!({"cluster_id": CLUSTER}).to_string();
    let number =
        send(cube.admin(0, Method::POST, "/v1/archive/checkpoint").body(body)).await.json()["checkpoint"]
            .as_u64()
            .unwrap();
    eventually("a restore point", async || {
        let archive = send(cube.get(0, "/v1/archive")).await.json();
        (archive["checkpoint"].as_u64()? >= number).then(|| archive["newest_restore_point_ms"].clone())
    })
    .await
}

async fn reach(cube: &TestHypercube, vertex: usize, request: &Value, stage: &str) -> Value {
    eventually(stage, async || {
        let received = send(cube.admin(vertex, Method::POST, "/v1/restore").body(request.to_string())).await;
        assert!(received.status == 200 && received.json()["failure"].is_null(), "{}", received.text());
        Some(received.json()).filter(|report| report["stage"] == stage)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn founders_with_another_download_or_none_follow_the_first_one() {
    let old = TestHypercube::new(1).await;
    let store = json!({"url": format!("file://{}/archive", old.dir.path().display())});
    let enabled = send(
        old.admin(0, Method::PUT, "/v1/archive")
            .body(json!({"cluster_id": CLUSTER, "store": store}).to_string()),
    )
    .await;
    assert_eq!(enabled.status, 200, "{}", enabled.text());
    old.create("t", 1).await;
    old.publish(0, "t", "first").await;
    let earlier = checkpoint(&old).await;
    old.publish(0, "t", "second").await;
    checkpoint(&old).await;

    let new = TestHypercube::unbootstrapped(3, hcube_node::server::Config::default()).await;
    let bootstrap = new.bootstrap_request(&CLUSTER.replace("42", "43")).await;
    let mut abandoned = json!({"bootstrap": bootstrap, "selection": {"store": store, "at_ms": earlier}});
    abandoned["plan"] = reach(&new, 0, &abandoned, "downloaded").await["plan"].take();
    reach(&new, 1, &abandoned, "downloaded").await;
    abandoned["finish"] = true.into();
    assert_eq!(
        send(new.admin(1, Method::POST, "/v1/restore").body(abandoned.to_string())).await.code(),
        "invalid-argument"
    );
    assert!(new.peers.iter().all(|peer| peer.node.handle().is_none()));

    let newest = json!({"bootstrap": bootstrap, "selection": {"store": store}, "finish": true});
    for _ in 0..2 {
        reach(&new, 0, &newest, "finished").await;
    }
    for vertex in 0..3 {
        new.wait_ready(vertex).await;
        let path = format!("/v1/topics/t/messages?from=earliest&partition=0&replica={vertex:02b}");
        assert_eq!(new.pull_at_least(vertex, &path, 2).await[1]["value"], "second");
    }
}
