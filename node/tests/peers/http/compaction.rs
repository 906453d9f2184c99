//! Compacted topics and reads by key, through peers with and without a replica.

use std::collections::VecDeque;

use hcube_api::messages::frames::BatchFrame;
use hcube_api::messages::sse::{CAUGHT_UP, EventDecoder, MESSAGE, PROBLEM, ServerSentEvent};
use reqwest::{Method, Response};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::harness::{TIMEOUT, TestHypercube, eventually, send};

const TOPIC: &str = "/v1/topics/t";
const BATCH: &str = "application/vnd.hcube.batch";

/// Publishes one batch. Each word is a key, and its value is the key with the round.
async fn publish(cube: &TestHypercube, keys: &str, round: u32) {
    let line = |key| json!({ "key": key, "value": format!("{key}{round}") }).to_string() + "\n";
    let request = cube.post(0, &format!("{TOPIC}/messages")).header("content-type", "application/x-ndjson");
    let published = send(request.body(keys.split(' ').map(line).collect::<String>())).await;
    assert_eq!(published.status, 200, "{}", published.text());
}

/// Starts the compaction, and waits until only this many messages are left.
async fn compact(cube: &TestHypercube, tombstone_ms: u64, messages: u64) {
    let settings = json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "1", "delete.retention.ms": tombstone_ms.to_string() });
    let altered =
        send(cube.request(0, Method::PATCH, TOPIC).body(json!({ "settings": settings }).to_string())).await;
    assert_eq!(altered.status, 200, "{}", altered.text());
    eventually("the topic is compacted", async || {
        (send(cube.get(0, TOPIC)).await.json()["compaction"]["partitions"][0]["messages"] == messages)
            .then_some(())
    })
    .await;
}

/// A compaction leaves the offsets 0, 2, 5 and 6 of these seven.
async fn with_holes(peers: u16) -> TestHypercube {
    let cube = TestHypercube::new(peers).await;
    cube.create("t", 1).await;
    publish(&cube, "a b c", 1).await;
    publish(&cube, "d", 1).await;
    publish(&cube, "d b d", 2).await;
    cube
}

fn offsets(page: &Value) -> Vec<u64> {
    page["messages"].as_array().unwrap().iter().map(|message| message["offset"].as_u64().unwrap()).collect()
}

fn frame_offsets(body: Vec<u8>) -> Vec<u64> {
    BatchFrame::all(body.into()).unwrap().unwrap().iter().flat_map(BatchFrame::offsets).collect()
}

struct Watch {
    response: Response,
    decoder: EventDecoder,
    events: VecDeque<ServerSentEvent>,
}

impl Watch {
    async fn open(cube: &TestHypercube, query: &str) -> Self {
        Self::resume(cube, query, 0).await
    }

    async fn resume(cube: &TestHypercube, query: &str, deleted_offsets: u64) -> Self {
        let request = cube
            .get(0, &format!("{TOPIC}/keys?{query}"))
            .header("accept", "text/event-stream")
            .header("hcube-deleted-offsets", deleted_offsets);
        Self {
            response: request.send().await.unwrap(),
            decoder: EventDecoder::default(),
            events: VecDeque::new(),
        }
    }

    /// The value of a message, the reason of a problem, or the name of another event. Also its ID.
    async fn next(&mut self) -> (String, Option<String>) {
        loop {
            let Some(ServerSentEvent { event, data, id }) = self.events.pop_front() else {
                let piece = timeout(TIMEOUT, self.response.chunk())
                    .await
                    .expect("an event in time")
                    .unwrap()
                    .unwrap();
                self.events = self.decoder.push(&piece).unwrap().into();
                continue;
            };
            let member = |name: &str| {
                serde_json::from_str::<Value>(&data).unwrap()[name].as_str().unwrap_or(&data).to_owned()
            };
            match event.as_str() {
                MESSAGE => return (member("value"), id),
                PROBLEM => return (member("reason"), id),
                CAUGHT_UP => return (event, id),
                _ => {}
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_continue_after_holes_and_older_clients_are_refused_there() {
    let cube = with_holes(5).await;
    compact(&cube, 86_400_000, 4).await;
    for vertex in 0..5 {
        let pull = |query: &str| cube.get(vertex, &format!("{TOPIC}/messages?{query}"));
        let (mut from, mut paged) = ("earliest".to_owned(), Vec::new());
        for _ in 0..5 {
            let page = send(pull(&format!("from={from}&limit=1"))).await;
            paged.extend(offsets(&page.json()));
            page.header("hcube-next").clone_into(&mut from);
        }
        assert_eq!(paged, [0, 2, 5, 6], "at {vertex}");
        assert_eq!(offsets(&send(pull("from=3")).await.json()), [5, 6]);
        assert_eq!(offsets(&send(pull("from=timestamp:1")).await.json()), [0, 2, 5, 6]);
        let new = send(pull("from=earliest").header("accept", BATCH).header("hcube-holes", "accept")).await;
        assert_eq!(frame_offsets(new.body), [0, 2, 5, 6]);
        let old = send(pull("from=earliest").header("accept", BATCH)).await;
        assert_eq!((old.status, &old.json()["reason"]), (406, &json!("holes-unsupported")));
    }
    for (before, left) in [(1, 3), (3, 2), (6, 1)] {
        let purge = json!({ "before": before.to_string(), "partition": 0 }).to_string();
        assert_eq!(send(cube.post(0, &format!("{TOPIC}/purge")).body(purge)).await.status, 200);
        assert_eq!(send(cube.get(0, TOPIC)).await.json()["compaction"]["partitions"][0]["messages"], left);
    }
    let conflict = json!({ "settings": { "min.compaction.lag.ms": "2" } }).to_string();
    assert_eq!(send(cube.request(0, Method::PATCH, TOPIC).body(conflict)).await.code(), "invalid-argument");
    let without_key = send(cube.post(1, &format!("{TOPIC}/messages")).body("text")).await;
    assert_eq!(without_key.code(), "invalid-argument");
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_deliver_what_is_left_and_forget_dead_messages_that_are_gone() {
    let cube = with_holes(3).await;
    let post = async |action: &str, body: Value| {
        let received = send(cube.post(1, &format!("{TOPIC}/groups/{action}")).body(body.to_string())).await;
        assert_eq!(received.status, 200, "{action}: {}", received.text());
        received.json()
    };
    let get = async |path: &str| send(cube.get(2, &format!("{TOPIC}/groups/{path}"))).await.json();
    let lease = post("early/pull", json!({ "max": 3 })).await["lease"].clone();
    post("early/acks", json!({ "dead": [{ "lease": lease, "reason": "no" }] })).await;
    compact(&cube, 86_400_000, 4).await;
    let dead = get("early/dead").await;
    assert_eq!((offsets(&dead), &dead["total"]), (vec![0, 2], &json!(2)));
    assert_eq!(get("early").await["dead"], 2);

    // Without the header, each delivery of frames has consecutive offsets.
    for (group, accept, expected) in [
        ("json", "application/json", vec![vec![0, 2, 5, 6]]),
        ("old", BATCH, vec![vec![0], vec![2], vec![5, 6]]),
    ] {
        for expected in expected {
            let pull = cube.post(0, &format!("{TOPIC}/groups/{group}/pull")).header("accept", accept);
            let pulled = send(pull.body(json!({ "max": 10 }).to_string())).await;
            let lease = if accept == BATCH {
                let lease: hcube_api::groups::LeaseId = pulled.header("hcube-lease").parse().unwrap();
                let frames = BatchFrame::all(pulled.body.into()).unwrap().unwrap();
                assert!(
                    frames.iter().all(|frame| !frame.batch.is_sparse()),
                    "an older client cannot parse these"
                );
                assert_eq!(frames.iter().flat_map(BatchFrame::offsets).collect::<Vec<_>>(), expected);
                json!(lease)
            } else {
                assert_eq!(offsets(&pulled.json()), expected);
                pulled.json()["lease"].clone()
            };
            assert_eq!(post(&format!("{group}/acks"), json!({ "done": [lease] })).await["lost"], json!([]));
        }
        assert_eq!(get(group).await["lag"], 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_by_key_sees_the_last_write_at_any_peer() {
    let cube = TestHypercube::new(5).await;
    cube.create("t", 3).await;
    let path = format!("{TOPIC}/keys/a%2F%C3%A9");
    for round in 0..10 {
        let vertex = usize::try_from(round % 5).unwrap();
        publish(&cube, "a/é other third", round).await;
        assert_eq!(send(cube.get(vertex, &path)).await.json()["value"], format!("a/é{round}"));
    }
    assert_eq!(send(cube.request(3, Method::DELETE, &path)).await.status, 200);
    for vertex in 0..5 {
        let missing = send(cube.get(vertex, &path)).await;
        assert_eq!((missing.status, &missing.json()["reason"]), (404, &json!("unknown-key")));
        let (mut query, mut values) = (Some(String::new()), Vec::new());
        while let Some(from) = query {
            let page = send(cube.get(vertex, &format!("{TOPIC}/keys?limit=1{from}"))).await.json();
            values.extend(
                page["messages"].as_array().unwrap().iter().map(|message| message["value"].to_string()),
            );
            query = page["next"].as_str().map(|next| format!("&from={next}"));
        }
        values.sort();
        assert_eq!(values, [r#""other9""#, r#""third9""#]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_says_when_it_has_caught_up_and_when_it_has_missed_a_deletion() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    publish(&cube, "x1 y x2", 1).await;
    let mut watch = Watch::open(&cube, "prefix=x").await;
    assert_eq!([watch.next().await.0, watch.next().await.0], ["x11", "x21"]);
    let (event, Some(cursor)) = watch.next().await else { panic!("no cursor") };
    assert_eq!(event, CAUGHT_UP);
    publish(&cube, "y x2", 2).await;
    assert_eq!(watch.next().await.0, "x22");
    drop(watch);

    // The index of the keys misses the tombstone too.
    assert_eq!(send(cube.get(0, &format!("{TOPIC}/keys/x1"))).await.status, 200);
    assert_eq!(send(cube.request(0, Method::DELETE, &format!("{TOPIC}/keys/x1"))).await.status, 200);
    publish(&cube, "y", 3).await;
    compact(&cube, 0, 2).await;
    assert_eq!(send(cube.get(0, &format!("{TOPIC}/keys/x1"))).await.status, 404);
    assert_eq!(
        Watch::open(&cube, &format!("prefix=x&from={cursor}")).await.next().await.0,
        "deletions-missed"
    );
    let mut again = Watch::open(&cube, "prefix=x").await;
    assert_eq!([again.next().await.0, again.next().await.0], ["x22", CAUGHT_UP]);
}

async fn change(cube: &TestHypercube, method: Method, path: &str, body: &str) -> Value {
    let changed = send(cube.request(0, method, &format!("{TOPIC}{path}")).body(body.to_owned())).await;
    assert!(changed.status < 300, "{}", changed.text());
    changed.json()
}

/// Gives the key `k` a value in a partition, clearly later than the last one.
async fn set_in(cube: &TestHypercube, partition: u16, value: &str) {
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    change(cube, Method::PUT, &format!("/keys/k?partition={partition}"), value).await;
}

/// Compares a read, a list and a watch with the value of the only key. A deleted key has the empty one.
async fn assert_value(cube: &TestHypercube, expected: &str) {
    let read = send(cube.get(1, &format!("{TOPIC}/keys/k"))).await.json();
    let page = send(cube.get(2, &format!("{TOPIC}/keys"))).await.json();
    let listed: String =
        page["messages"].as_array().unwrap().iter().filter_map(|message| message["value"].as_str()).collect();
    let mut watch = Watch::open(cube, "").await;
    let mut watched = String::new();
    while let (value, _) = watch.next().await
        && value != CAUGHT_UP
    {
        watched = value;
    }
    assert_eq!([read["value"].as_str().unwrap_or_default(), &listed, &watched], [expected; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_has_its_newest_value_in_whichever_partition() {
    let cube = TestHypercube::new(3).await;
    for policy in ["compact", "delete"] {
        change(
            &cube,
            Method::PUT,
            "",
            &json!({ "partitions": 3, "settings": { "cleanup.policy": policy } }).to_string(),
        )
        .await;
        for partition in [2, 1, 0] {
            set_in(&cube, partition, &format!("in {partition}")).await;
            assert_value(&cube, &format!("in {partition}")).await;
        }
        let grown = change(&cube, Method::PATCH, "", r#"{"partitions": 7, "partitioner": "crc32"}"#).await;
        assert_eq!(grown["settings"]["delete.retention.ms"].is_string(), policy == "compact");
        assert_value(&cube, "in 0").await;
        assert_eq!(change(&cube, Method::PUT, "/keys/k", "set").await["partition"], 0);
        assert_value(&cube, "set").await;
        set_in(&cube, 5, "in 5").await;
        change(&cube, Method::DELETE, "/keys/k?partition=5", "").await;
        assert_value(&cube, "").await;
        change(&cube, Method::DELETE, "/keys/k", "").await;
        for partition in 0..7 {
            assert_eq!(send(cube.get(1, &format!("{TOPIC}/keys/k?partition={partition}"))).await.status, 404);
        }
        send(cube.request(0, Method::DELETE, TOPIC)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_finds_a_key_that_moves_to_a_partition_that_it_has_passed() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 2).await;
    change(&cube, Method::PUT, "/keys/a?partition=1", "first").await;
    set_in(&cube, 1, "old").await;
    let first = send(cube.get(0, &format!("{TOPIC}/keys?limit=1"))).await.json();
    set_in(&cube, 0, "new").await;
    let second =
        send(cube.get(0, &format!("{TOPIC}/keys?from={}", first["next"].as_str().unwrap()))).await.json();
    assert_eq!((offsets(&second), &second["messages"][0]["value"]), (vec![0], &json!("new")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_learns_of_values_that_are_removed_without_a_tombstone() {
    let cube = TestHypercube::new(1).await;
    change(&cube, Method::PUT, "", r#"{"retention": {"age_ms": 86400000}}"#).await;
    publish(&cube, "a b", 1).await;
    let mut connected = Watch::open(&cube, "").await;
    assert_eq!([connected.next().await.0, connected.next().await.0], ["a1", "b1"]);
    let from = format!("from={}", connected.next().await.1.unwrap());
    let mut resumed = Watch::open(&cube, &from).await;
    assert_eq!(resumed.next().await.0, CAUGHT_UP);

    change(&cube, Method::POST, "/purge", r#"{"before": "1", "partition": 0}"#).await;
    assert_eq!(connected.next().await.0, "", "a tombstone");
    assert_eq!(resumed.next().await.0, "deletions-missed");
    assert_eq!(Watch::open(&cube, &from).await.next().await.0, "deletions-missed");
    assert_eq!(Watch::open(&cube, "").await.response.headers()["hcube-deleted-offsets"], "1");
    assert_eq!(Watch::resume(&cube, &from, 1).await.next().await.0, CAUGHT_UP);
    publish(&cube, "c", 1).await;
    assert_eq!(connected.next().await.0, "c1");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_reads_end_although_only_two_indexes_fit() {
    let config = hcube_node::server::Config { key_bytes_max: 1 << 20, ..Default::default() };
    let cube = &TestHypercube::with_config(1, config).await;
    cube.create("t", 8).await;
    for first in (0..15_000).step_by(5_000) {
        let lines: String = (first..first + 5_000)
            .map(|key| json!({ "key": key.to_string(), "value": "v".repeat(150) }).to_string() + "\n")
            .collect();
        for partition in 0..8 {
            let request = cube
                .post(0, &format!("{TOPIC}/messages?partition={partition}"))
                .header("content-type", "application/x-ndjson");
            assert_eq!(send(request.body(lines.clone())).await.status, 200);
        }
    }
    let read = async |query: String| {
        let attempt = async || {
            Some(send(cube.get(0, &format!("{TOPIC}/keys/7{query}"))).await)
                .filter(|read| read.code() != "not-ready")
        };
        eventually("the read ends", attempt).await
    };
    for found in
        futures_util::future::join_all((0..8).map(|partition| read(format!("?partition={partition}")))).await
    {
        assert_eq!(found.status, 200, "{}", found.text());
    }
    assert_eq!(read(String::new()).await.code(), "limit-reached");
}
