//! Deleted messages: no client can read them, and readers continue after them.

use hcube_api::cursor::Cursor;
use hcube_api::messages::frames::{BatchFrame, FrameDecoder, SubscriptionItem};
use hcube_api::messages::sse::{EventDecoder, MESSAGE};
use hcube_api::topics::TopicDescription;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::harness::{TIMEOUT, TestHypercube, eventually, send};

const MESSAGES: &str = "/v1/topics/t/messages";
const BATCH: &str = "application/vnd.hcube.batch";
const BATCH_STREAM: &str = "application/vnd.hcube.batch-stream";

/// Publishes messages in one batch.
async fn publish(cube: &TestHypercube, values: &[&str]) {
    let lines: Vec<String> = values.iter().map(|value| json!({ "value": value }).to_string()).collect();
    let request = cube.post(0, MESSAGES).header("content-type", "application/x-ndjson");
    assert_eq!(send(request.body(lines.join("\n"))).await.status, 200);
}

/// Deletes the messages before an offset, and waits until no peer returns them.
async fn purge(cube: &TestHypercube, before: u64) {
    let body = json!({ "before": before.to_string(), "partition": 0 }).to_string();
    let purged = send(cube.post(0, "/v1/topics/t/purge").body(body)).await;
    assert_eq!(purged.json()["partitions"][0]["start_offset"], before);
    for vertex in 0..cube.peers.len() {
        eventually("the replicas have deleted the messages", async || {
            let pulled = send(cube.get(vertex, &format!("{MESSAGES}?limit=1"))).await.json();
            (pulled["messages"][0]["offset"] == before).then_some(())
        })
        .await;
    }
}

/// The values of all messages in a response, including those that clients would skip.
async fn values(cube: &TestHypercube, vertex: usize, query: &str, accept: &str) -> Vec<String> {
    let response = send(cube.get(vertex, &format!("{MESSAGES}?{query}")).header("accept", accept)).await;
    assert_eq!(response.status, 200, "{query} as {accept}: {}", response.text());
    let text = |value: &Value| value["value"].as_str().unwrap().to_owned();
    match accept {
        "application/json" => response.json()["messages"].as_array().unwrap().iter().map(text).collect(),
        BATCH => {
            let frames = BatchFrame::all(response.body.into()).unwrap().unwrap();
            let messages = frames.iter().flat_map(|frame| frame.messages(0).unwrap());
            messages.map(|message| String::from_utf8(message.record.value.to_vec()).unwrap()).collect()
        }
        _ => response.text().lines().map(|line| text(&serde_json::from_str(line).unwrap())).collect(),
    }
}

/// The value of the first message of a subscription.
async fn first_value(cube: &TestHypercube, vertex: usize, query: &str, accept: &str) -> String {
    let request = cube.get(vertex, &format!("{MESSAGES}?{query}")).header("accept", accept);
    let mut response = request.send().await.unwrap();
    assert_eq!(response.status().as_u16(), 200, "{query} as {accept}");
    let (mut frames, mut events) = (FrameDecoder::default(), EventDecoder::default());
    loop {
        let piece = timeout(TIMEOUT, response.chunk()).await.expect("a message in time").unwrap().unwrap();
        if accept == BATCH_STREAM {
            if let Some(item) = frames.push(&piece).unwrap().into_iter().next() {
                let SubscriptionItem::Batch(frame) = item else { panic!("{item:?}") };
                return String::from_utf8(frame.messages(0).unwrap()[0].record.value.to_vec()).unwrap();
            }
        } else if let Some(event) = events.push(&piece).unwrap().iter().find(|event| event.event == MESSAGE) {
            return serde_json::from_str::<Value>(&event.data).unwrap()["value"].as_str().unwrap().to_owned();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_messages_are_never_sent() {
    // Some of the peers have no replica.
    let cube = TestHypercube::new(5).await;
    cube.create("t", 1).await;
    publish(&cube, &["secret 1", "secret 2", "public"]).await;
    publish(&cube, &["later"]).await;
    let topic: TopicDescription =
        serde_json::from_value(send(cube.get(0, "/v1/topics/t")).await.json()).unwrap();
    let empty = Cursor::new(topic.id);
    purge(&cube, 2).await;
    for vertex in 0..5 {
        for from in ["earliest", "timestamp:1", "2", &empty.to_string()] {
            for accept in ["application/json", "application/x-ndjson", BATCH] {
                let read = values(&cube, vertex, &format!("from={from}"), accept).await;
                assert_eq!(read, ["public", "later"], "from {from} as {accept} at {vertex}");
                let page = values(&cube, vertex, &format!("from={from}&limit=1"), accept).await;
                assert_eq!(page, ["public"], "one from {from} as {accept} at {vertex}");
            }
            for accept in ["text/event-stream", BATCH_STREAM] {
                let first = first_value(&cube, vertex, &format!("from={from}"), accept).await;
                assert_eq!(first, "public", "from {from} as {accept} at {vertex}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_continues_after_deleted_messages() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    publish(&cube, &["a", "b", "c", "d"]).await;
    let page = send(cube.get(1, &format!("{MESSAGES}?limit=1"))).await;
    let next = page.header("hcube-next").to_owned();
    purge(&cube, 2).await;
    for vertex in 0..3 {
        for accept in ["application/json", "application/x-ndjson"] {
            assert_eq!(values(&cube, vertex, &format!("from={next}"), accept).await, ["c", "d"]);
        }
        assert_eq!(first_value(&cube, vertex, &format!("from={next}"), "text/event-stream").await, "c");
        // An offset names a message, and clients that read frames must learn that they missed some.
        for (from, accept) in [("1", "application/json"), (&next, BATCH), (&next, BATCH_STREAM)] {
            let refused = cube.get(vertex, &format!("{MESSAGES}?from={from}")).header("accept", accept);
            let refused = send(refused).await;
            assert_eq!((refused.status, refused.code().as_str()), (416, "offset-out-of-range"));
            assert_eq!(refused.json()["start_offset"], 2);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_size_limit_keeps_the_newest_messages_of_a_batch() {
    let cube = TestHypercube::new(1).await;
    let limit = json!({ "partitions": 1, "retention": { "bytes": 500_000 } }).to_string();
    assert_eq!(send(cube.put(0, "/v1/topics/t").body(limit)).await.status, 201);
    // Each message takes 12 bytes more, and the batch 48.
    publish(&cube, &["x".repeat(988).as_str(); 900]).await;
    let start = eventually("messages are deleted", async || {
        let topic = send(cube.get(0, "/v1/topics/t")).await.json();
        topic["partitions"][0]["start_offset"].as_u64().filter(|start| *start > 0)
    });
    assert_eq!(start.await, 400);
}
