//! Adding, draining, replacing and removing members, through different peers.

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use super::refusals::assert_refused;
use crate::harness::{CLUSTER, Received, TestHypercube, eventually, send};

const OTHER: &str = "00000000000000000000000000000043";
const MEMBERS: &str = "/v1/members";

fn cluster_body(cluster: &str) -> Value {
    json!({ "cluster_id": cluster })
}

/// The request that adds the peer with this index at a vertex.
fn add_request(cube: &TestHypercube, number: usize, vertex: u16) -> Value {
    let peer = &cube.peers[number];
    json!({
        "cluster_id": CLUSTER,
        "vertex": vertex,
        "incarnation": peer.node.incarnation().to_string(),
        "peer_address": peer.node.peer_address().to_string(),
        "client_address": peer.server.client_address().to_string(),
    })
}

/// A copy of a body with some fields changed.
fn with(body: &Value, changes: Value) -> Value {
    let mut body = body.clone();
    let Value::Object(changes) = changes else { panic!("an object") };
    changes.into_iter().for_each(|(name, value)| body[name] = value);
    body
}

fn admin_request(
    cube: &TestHypercube,
    at: usize,
    method: Method,
    path: &str,
    body: &Value,
) -> RequestBuilder {
    cube.admin(at, method, path).body(body.to_string())
}

pub async fn drain(cube: &TestHypercube, at: usize, node: u64) -> Received {
    send(admin_request(cube, at, Method::POST, &format!("{MEMBERS}/{node}/drain"), &cluster_body(CLUSTER)))
        .await
}

async fn cancel(cube: &TestHypercube, at: usize, node: u64) -> Received {
    send(admin_request(
        cube,
        at,
        Method::POST,
        &format!("{MEMBERS}/{node}/cancel-drain"),
        &cluster_body(CLUSTER),
    ))
    .await
}

pub async fn remove(cube: &TestHypercube, at: usize, node: u64) -> Received {
    send(cube.admin(at, Method::DELETE, &format!("{MEMBERS}/{node}?cluster_id={CLUSTER}"))).await
}

pub async fn patch(cube: &TestHypercube, at: usize, changes: Value) -> Value {
    let patched =
        send(admin_request(cube, at, Method::PATCH, "/v1/cluster", &with(&cluster_body(CLUSTER), changes)))
            .await;
    assert_eq!(patched.status, 200, "{}", patched.text());
    patched.json()
}

async fn member(cube: &TestHypercube, at: usize, node: u64) -> Option<Value> {
    let listed = send(cube.admin(at, Method::GET, MEMBERS)).await;
    assert_eq!(listed.status, 200, "{}", listed.text());
    let members = listed.json()["members"].as_array().unwrap().clone();
    members.into_iter().find(|member| member["node_id"] == node)
}

/// Waits until all slots are at their planned place, according to one peer.
async fn wait_settled(cube: &TestHypercube, at: usize) -> Value {
    eventually("all slots are settled", async || {
        let cluster = send(cube.get(at, "/v1/cluster")).await.json();
        let rebalance = &cluster["rebalance"];
        let left =
            ["moving", "waiting", "under_replicated"].map(|figure| rebalance[figure].as_u64().unwrap());
        (left == [0, 0, 0]).then_some(cluster)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_refused_change_has_its_code() {
    let mut cube = TestHypercube::new(3).await;
    cube.start().await;
    cube.create("t", 1).await;
    let cube = &cube;
    let add = |body: Value| admin_request(cube, 0, Method::POST, MEMBERS, &body);
    let new = add_request(cube, 3, 3);
    let post = |path: &str, body: &Value| admin_request(cube, 1, Method::POST, path, body);
    let change = |body: Value| admin_request(cube, 2, Method::PATCH, "/v1/cluster", &body);
    let readers = |topic: &str, body: Value| {
        admin_request(cube, 2, Method::PUT, &format!("/v1/topics/{topic}/read-replicas"), &body)
    };
    let delete = |target: &str| cube.admin(1, Method::DELETE, &format!("{MEMBERS}/{target}"));
    let own = cluster_body(CLUSTER);
    #[rustfmt::skip] // One row per line.
    let rows: Vec<(&str, RequestBuilder, u16, &str)> = vec![
        ("add to another", add(with(&new, cluster_body(OTHER))), 409, "wrong-cluster"),
        ("drain of another", post("/v1/members/3/drain", &cluster_body(OTHER)), 409, "wrong-cluster"),
        ("cancel of another", post("/v1/members/3/cancel-drain", &cluster_body(OTHER)), 409, "wrong-cluster"),
        ("remove from another", delete(&format!("3?cluster_id={OTHER}")), 409, "wrong-cluster"),
        ("change of another", change(json!({ "cluster_id": OTHER, "paused": true })), 409, "wrong-cluster"),
        ("readers of another", readers("t", json!({ "cluster_id": OTHER, "count": 1 })), 409, "wrong-cluster"),
        ("vertex taken", add(with(&new, json!({ "vertex": 1 }))), 409, "vertex-taken"),
        ("not next", add(with(&new, json!({ "vertex": 5 }))), 409, "not-next"),
        ("disk of a member", add(add_request(cube, 1, 3)), 409, "incarnation-used"),
        ("alive", add(with(&new, json!({ "vertex": 1, "replaces": 2 }))), 409, "still-alive"),
        ("wrong node to replace", add(with(&new, json!({ "vertex": 1, "replaces": 99 }))), 409, "not-replaced"),
        ("unknown node to replace", add(with(&new, json!({ "vertex": 7, "replaces": 99 }))), 404, "unknown-node"),
        ("address", add(with(&new, json!({ "peer_address": "here" }))), 400, "invalid-argument"),
        ("unknown member", add(with(&new, json!({ "label": "11" }))), 400, "invalid-argument"),
        ("drain of an unknown node", post("/v1/members/99/drain", &own), 404, "unknown-node"),
        ("drain below others", post("/v1/members/1/drain", &own), 409, "not-highest"),
        ("drain below R", post("/v1/members/3/drain", &own), 409, "too-few-peers"),
        ("drain without body", post("/v1/members/3/drain", &Value::Null), 400, "invalid-argument"),
        ("drain of no number", post("/v1/members/x/drain", &own), 400, "invalid-argument"),
        ("cancel for an unknown node", post("/v1/members/99/cancel-drain", &own), 404, "unknown-node"),
        ("removal of an unknown node", delete(&format!("99?cluster_id={CLUSTER}")), 404, "unknown-node"),
        ("removal without drain", delete(&format!("3?cluster_id={CLUSTER}")), 409, "not-draining"),
        ("removal without cluster", delete("3"), 400, "invalid-argument"),
        ("removal with more", delete(&format!("3?cluster_id={CLUSTER}&force=1")), 400, "invalid-argument"),
        ("no change", change(own.clone()), 400, "invalid-argument"),
        ("replication", change(json!({ "cluster_id": CLUSTER, "replication": 2 })), 400, "invalid-argument"),
        ("too many readers", readers("t", json!({ "cluster_id": CLUSTER, "count": 17 })), 400, "invalid-argument"),
        ("readers of no topic", readers("none", json!({ "cluster_id": CLUSTER, "count": 1 })), 404, "unknown-topic"),
        ("wrong method", cube.admin(0, Method::PUT, MEMBERS), 405, "method-not-allowed"),
        ("no JSON", cube.admin(0, Method::POST, MEMBERS).body("{"), 400, "invalid-json"),
        ("no JSON type", add(new.clone()).header("content-type", "text/xml"), 415, "unsupported-media-type"),
        ("in no hypercube", admin_request(cube, 3, Method::POST, MEMBERS, &new), 503, "not-ready"),
        ("in no hypercube", cube.admin(3, Method::GET, MEMBERS), 503, "not-ready"),
    ];
    for (what, request, status, code) in rows {
        assert_refused(&send(request).await, status, code, what);
    }
    let next = send(add(with(&new, json!({ "vertex": 5 })))).await.json();
    assert_eq!(next["next"], 3);
    let few = drain(cube, 0, 3).await.json();
    assert_eq!((&few["left"], &few["replication"]), (&json!(2), &json!(3)));
    // No request had an effect.
    let listed = send(cube.admin(2, Method::GET, MEMBERS)).await.json();
    let nodes: Vec<&Value> =
        listed["members"].as_array().unwrap().iter().map(|member| &member["node_id"]).collect();
    assert_eq!(nodes, [1, 2, 3]);
    assert_eq!(
        (&listed["paused"], &listed["lost"], &listed["epoch"]),
        (&json!(false), &json!([]), &json!(1))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_can_be_cancelled_and_ends_with_the_removal() {
    let cube = &TestHypercube::new(3).await;
    cube.create("t", 4).await;
    for number in 0..20 {
        cube.publish(number % 3, "t", "kept").await;
    }
    let paused = patch(cube, 1, json!({ "replication": 1, "paused": true })).await;
    assert_eq!(
        (&paused["paused"], &paused["moving"], &paused["waiting"]),
        (&json!(true), &json!(0), &json!(4))
    );

    let drained = drain(cube, 0, 3).await;
    assert_eq!((drained.status, &drained.json()["state"]), (202, &json!("leaving")), "{}", drained.text());
    assert!(drained.json()["drain_blocker"].is_string());
    let again = drain(cube, 1, 3).await;
    assert_eq!((again.status, &again.json()["node_id"]), (202, &json!(3)));
    let full = remove(cube, 2, 3).await;
    assert_refused(&full, 409, "not-empty", "it holds every slot");
    // Four slots, and the metadata until its voters have changed.
    assert!(matches!(full.json()["replicas"].as_u64(), Some(4 | 5)), "{}", full.text());
    let refused = send(admin_request(
        cube,
        0,
        Method::POST,
        MEMBERS,
        &with(&add_request(cube, 0, 3), json!({ "incarnation": OTHER })),
    ))
    .await;
    assert_refused(&refused, 409, "drain-in-progress", "adding a member during a drain");
    assert_eq!(drain(cube, 2, 2).await.status, 202);
    assert_refused(&drain(cube, 0, 1).await, 409, "too-few-peers", "the last peer");
    let more = with(&cluster_body(CLUSTER), json!({ "replication": 3 }));
    let more = send(admin_request(cube, 1, Method::PATCH, "/v1/cluster", &more)).await;
    assert_refused(&more, 409, "too-few-peers", "more replicas than remaining peers");

    let stays = cancel(cube, 2, 3).await;
    assert_eq!((stays.status, &stays.json()["state"]), (200, &json!("up")), "{}", stays.text());
    assert_eq!(cancel(cube, 0, 3).await.status, 200);
    let below = member(cube, 2, 2).await.unwrap();
    assert_eq!(
        (&below["state"], &below["drain_blocker"]),
        (&json!("up"), &Value::Null),
        "its drain is cancelled as well"
    );

    assert_eq!(drain(cube, 0, 3).await.status, 202);
    assert_eq!(patch(cube, 0, json!({ "paused": false })).await["paused"], false);
    let empty = eventually("the member is empty", async || {
        member(cube, 0, 3).await.filter(|member| member["held"] == 0)
    })
    .await;
    assert_eq!((&empty["replicas"], &empty["arriving"]), (&json!(0), &json!(0)));
    for _ in 0..2 {
        let removed = remove(cube, 1, 3).await;
        assert_eq!((removed.status, removed.json()), (200, json!({ "removed": true, "node_id": 3 })));
    }
    assert_refused(&drain(cube, 0, 3).await, 410, "node-retired", "a removed node");
    let back = send(admin_request(cube, 0, Method::POST, MEMBERS, &add_request(cube, 2, 2))).await;
    assert_refused(&back, 409, "incarnation-used", "the disk of a removed node");

    let cluster = wait_settled(cube, 1).await;
    assert_eq!((&cluster["peers"], &cluster["replication"]), (&json!(2), &json!(1)));
    for slot in cluster["slots"].as_array().unwrap() {
        assert_eq!((&slot["state"], &slot["leaving"]), (&json!("settled"), &json!([])), "{slot}");
        assert_eq!(slot["replicas"].as_array().unwrap().len(), 1);
    }
    assert_eq!(cube.pull_at_least(0, "/v1/topics/t/messages", 20).await.len(), 20);
    // The removed peer is not ready any more.
    eventually("the removed peer is not ready", async || {
        let ready = send(cube.get(2, "/readyz")).await;
        (ready.code() == "not-ready").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_peer_gets_the_slots_of_the_plan() {
    let mut cube = TestHypercube::new(3).await;
    cube.create("t", 4).await;
    for number in 0..20 {
        cube.publish(number % 3, "t", "a message of some length").await;
    }
    let planned = send(cube.get(1, "/v1/cluster/plan?peers=4")).await;
    assert_eq!(planned.status, 200, "{}", planned.text());
    let plan = planned.json();
    assert_eq!((&plan["peers"], &plan["replication"], &plan["dimension"]), (&json!(4), &json!(3), &json!(2)));
    assert_eq!(plan["labels"], json!(["00", "01", "10", "11"]));
    assert_eq!(
        (&plan["edges_added"], &plan["edges_removed"]),
        (&json!([["01", "11"], ["10", "11"]]), &json!([]))
    );
    let moves = plan["moves"].as_array().unwrap().clone();
    let to_new_peer: Vec<&Value> = moves.iter().filter(|step| step["add"] == json!(["11"])).collect();
    assert!(!to_new_peer.is_empty(), "{plan}");
    let bytes: u64 = moves.iter().map(|step| step["bytes"].as_u64().unwrap()).sum();
    assert_eq!(plan["bytes_total"], bytes);
    assert!(bytes > 0, "{plan}");
    let as_it_is = send(cube.get(0, "/v1/cluster/plan")).await.json();
    assert_eq!((&as_it_is["peers"], &as_it_is["moves"]), (&json!(3), &json!([])));

    let bootstrap = cube.bootstrap_request(CLUSTER).await;
    cube.start().await;
    let cube = &cube;
    let added = send(admin_request(cube, 2, Method::POST, MEMBERS, &add_request(cube, 3, 3))).await;
    assert_eq!(added.status, 201, "{}", added.text());
    assert_eq!((&added.json()["label"], &added.json()["node_id"]), (&json!("11"), &json!(4)));
    // A peer that does not know the member yet would respond as if it had added it.
    eventually("the new member", async || member(cube, 0, 4).await).await;
    let again = send(admin_request(cube, 0, Method::POST, MEMBERS, &add_request(cube, 3, 3))).await;
    assert_eq!((again.status, &again.json()["node_id"]), (200, &json!(4)), "{}", again.text());
    cube.wait_ready(3).await;
    let cluster = wait_settled(cube, 3).await;
    let holds = |slot: &&Value| slot["replicas"].as_array().unwrap().contains(&json!("11"));
    let held: Vec<&Value> =
        cluster["slots"].as_array().unwrap().iter().filter(holds).map(|slot| &slot["slot"]).collect();
    let expected: Vec<&Value> = to_new_peer.iter().map(|step| &step["slot"]).collect();
    assert_eq!(held, expected);
    let joined = member(cube, 3, 4).await.unwrap();
    assert_eq!((&joined["state"], &joined["replicas"]), (&json!("up"), &json!(held.len())));
    let metrics = send(cube.get(0, "/metrics")).await.text();
    assert!(metrics.contains("hcube_members{state=\"up\"} 4\n"), "{metrics}");
    assert!(metrics.contains("hcube_slots_waiting 0\n"), "{metrics}");
    assert_eq!(cube.pull_at_least(3, "/v1/topics/t/messages", 20).await.len(), 20);

    // A bootstrap request can be repeated at every peer, even after the hypercube has changed.
    for at in 0..4 {
        let again = send(admin_request(cube, at, Method::POST, "/v1/bootstrap", &bootstrap)).await;
        assert_eq!((again.status, &again.json()["created"]), (200, &json!(false)), "{}", again.text());
        assert_eq!(again.json()["node_ids"], json!([1, 2, 3]));
        let other = with(&bootstrap, json!({ "slots": 8 }));
        let other = send(admin_request(cube, at, Method::POST, "/v1/bootstrap", &other)).await;
        assert_refused(&other, 409, "already-bootstrapped", "other settings");
    }
    let larger =
        send(admin_request(cube, 0, Method::POST, "/v1/bootstrap", &cube.bootstrap_request(CLUSTER).await))
            .await;
    assert_refused(&larger, 409, "already-bootstrapped", "another founder");
}

#[tokio::test(flavor = "multi_thread")]
async fn read_replicas_do_not_vote() {
    let cube = &TestHypercube::new(3).await;
    cube.create("t", 1).await;
    cube.publish(0, "t", "x").await;
    patch(cube, 0, json!({ "replication": 1 })).await;
    let set = admin_request(
        cube,
        1,
        Method::PUT,
        "/v1/topics/t/read-replicas",
        &json!({ "cluster_id": CLUSTER, "count": 2 }),
    );
    let set = send(set).await;
    assert_eq!((set.status, set.json()), (200, json!({ "topic": "t", "count": 2 })));
    let cluster = wait_settled(cube, 1).await;
    let topic = send(cube.get(1, "/v1/topics/t")).await.json();
    assert_eq!(topic["read_replicas"], 2);
    let partition = &topic["partitions"][0];
    let slot = &cluster["slots"][usize::try_from(partition["slot"].as_u64().unwrap()).unwrap()];
    assert_eq!(
        (slot["replicas"].as_array().unwrap().len(), slot["readers"].as_array().unwrap().len()),
        (3, 2)
    );
    let votes = |replica: &&Value| replica["votes"] == true;
    assert_eq!(partition["replicas"].as_array().unwrap().iter().filter(votes).count(), 1, "{partition}");
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_can_shrink_and_grow_and_several_peers_drain_at_once() {
    let cube = &TestHypercube::new(4).await;
    let plan = async |query: &str| send(cube.get(1, &format!("/v1/cluster/plan?{query}"))).await.json();
    let smaller = plan("peers=3").await;
    assert_eq!((&smaller["labels"], &smaller["edges_added"]), (&json!(["00", "01", "10"]), &json!([])));
    assert_eq!(smaller["edges_removed"], json!([["01", "11"], ["10", "11"]]));
    for step in smaller["moves"].as_array().unwrap() {
        assert!(!step["add"].as_array().unwrap().contains(&json!("11")), "{step}");
    }
    let larger = plan("peers=5&replication=5").await;
    assert_eq!((&larger["dimension"], &larger["replication"]), (&json!(3), &json!(5)));
    assert_eq!(larger["labels"], json!(["000", "001", "010", "011", "100"]));
    assert_eq!((&larger["edges_added"], &larger["edges_removed"]), (&json!([["000", "100"]]), &json!([])));
    assert_eq!(larger["moves"].as_array().unwrap().len(), 4, "every slot gets two more replicas");
    assert_eq!(larger["metadata_voters"].as_array().unwrap().len(), 5);
    assert_eq!((&larger["moves"][0]["remove"], &larger["moves"][0]["bytes"]), (&json!([]), &json!(0)));

    patch(cube, 0, json!({ "replication": 1, "paused": true })).await;
    for node in [4, 3, 2] {
        assert_eq!(drain(cube, 0, node).await.status, 202);
    }
    assert_refused(&remove(cube, 1, 3).await, 409, "not-highest", "a higher vertex is still a member");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_peer_is_replaced_at_its_vertex() {
    let mut cube = TestHypercube::new(4).await;
    cube.create("t", 4).await;
    for number in 0..20 {
        cube.publish(number % 4, "t", "kept").await;
    }
    cube.start().await;
    let replacement = with(&add_request(&cube, 4, 2), json!({ "replaces": 3 }));
    let add = |cube: &TestHypercube| admin_request(cube, 0, Method::POST, MEMBERS, &replacement);
    assert_refused(&send(add(&cube)).await, 409, "still-alive", "its process runs");
    // Stop the process, as if its disk were lost.
    drop(cube.peers.swap_remove(2));
    let cube = &cube;
    // The stopped peer may have been the leader of the metadata. The request then times out, and a repetition returns 200 if the
    // change was already committed.
    let mut created = 201;
    let added = eventually("the stopped peer is detected", async || {
        let got = send(add(cube)).await;
        if got.code() == "timeout" {
            created = 200;
        }
        Some(got).filter(|got| !["still-alive", "timeout"].contains(&got.code().as_str()))
    })
    .await;
    assert!([201, created].contains(&added.status), "{}", added.text());
    assert_eq!(added.json()["node_id"], 5, "{}", added.text());
    let listed = send(cube.admin(0, Method::GET, MEMBERS)).await.json();
    assert_eq!((&listed["lost"][0]["node_id"], &listed["lost"][0]["label"]), (&json!(3), &json!("10")));
    cube.wait_ready(2).await;
    let cluster = wait_settled(cube, 2).await;
    assert_eq!(cluster["members"][2]["node_id"], 5);
    eventually("the lost node has no replicas any more", async || {
        (send(cube.admin(1, Method::GET, MEMBERS)).await.json()["lost"] == json!([])).then_some(())
    })
    .await;
    assert_refused(&drain(cube, 0, 3).await, 410, "node-retired", "a replaced node");
    assert_eq!(cube.pull_at_least(2, "/v1/topics/t/messages", 20).await.len(), 20);
}
