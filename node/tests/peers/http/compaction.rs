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
        let request = cube.get(0, &format!("{TOPIC}/keys?{query}")).header("accept", "text/event-stream");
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
