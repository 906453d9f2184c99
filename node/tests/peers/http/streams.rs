//! Long polls and subscriptions.

use std::time::Duration;

use hcube_api::messages::Message;
use hcube_api::messages::frames::{self, SubscriptionItem};
use hcube_api::messages::sse::{self, EventDecoder, ServerSentEvent};
use reqwest::{Method, Response};
use tokio::time::timeout;

use crate::harness::{TIMEOUT, TestHypercube, eventually, send};

/// A subscription with server-sent events.
struct Subscriber {
    response: Response,
    decoder: EventDecoder,
    ready: std::collections::VecDeque<ServerSentEvent>,
}

impl Subscriber {
    async fn open(cube: &TestHypercube, vertex: usize, query: &str, last: Option<&str>) -> Self {
        let path = format!("/v1/topics/t/messages{query}");
        let mut request = cube.get(vertex, &path).header("accept", "text/event-stream");
        if let Some(last) = last {
            request = request.header("last-event-id", last);
        }
        let response = timeout(TIMEOUT, request.send()).await.unwrap().unwrap();
        assert_eq!(response.status().as_u16(), 200);
        Self { response, decoder: EventDecoder::default(), ready: [].into() }
    }

    /// The next event, or `None` at the end of the stream.
    async fn next(&mut self) -> Option<ServerSentEvent> {
        while self.ready.is_empty() {
            let piece = timeout(TIMEOUT, self.response.chunk()).await.expect("an event in time").unwrap()?;
            self.ready.extend(self.decoder.push(&piece).unwrap());
        }
        self.ready.pop_front()
    }

    async fn value(&mut self) -> (String, String) {
        let event = self.next().await.expect("an event");
        assert_eq!(event.event, sse::MESSAGE, "{}", event.data);
        let message: Message = serde_json::from_str(&event.data).unwrap();
        (String::from_utf8(message.record.value.to_vec()).unwrap(), event.id.unwrap())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_ends_with_the_first_message() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 3).await;
    for query in ["?wait=30000", "?wait=30000&partition=1"] {
        let from = send(cube.get(1, "/v1/topics/t/messages?from=latest")).await.json();
        let from = from["next"].as_str().unwrap().to_owned();
        let poll = tokio::spawn(send(cube.get(1, &format!("/v1/topics/t/messages{query}&from={from}"))));
        // The poll finds the message whether or not it has begun.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let publish = cube.post(0, "/v1/topics/t/messages?partition=1").body("now");
        assert_eq!(send(publish).await.status, 200);
        let polled =
            timeout(Duration::from_secs(10), poll).await.expect("a response before the timeout").unwrap();
        assert_eq!(polled.json()["messages"][0]["value"], "now", "{query}");
    }
    let began = std::time::Instant::now();
    let nothing = send(cube.get(2, "/v1/topics/t/messages?from=latest&wait=300")).await;
    assert_eq!((nothing.status, nothing.json()["messages"].as_array().unwrap().len()), (200, 0));
    assert!(began.elapsed() >= Duration::from_millis(300));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_resumes_at_another_peer() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 2).await;
    cube.publish(0, "t", "before").await;
    let mut live = Subscriber::open(&cube, 1, "", None).await;
    for number in 0..10 {
        cube.publish(number % 3, "t", &format!("{number}")).await;
    }
    let (mut seen, mut last) = (Vec::new(), String::new());
    for _ in 0..5 {
        let (value, id) = live.value().await;
        seen.push(value);
        last = id;
    }
    drop(live);
    let mut resumed = Subscriber::open(&cube, 2, "?from=earliest", Some(&last)).await;
    for _ in 0..5 {
        seen.push(resumed.value().await.0);
    }
    seen.sort();
    assert!(seen.iter().map(|value| value.parse::<u32>().unwrap()).eq(0..10), "{seen:?}");

    let all = Subscriber::open(&cube, 0, "?from=earliest&partition=0", None).await;
    drop(all);
    assert_eq!(send(cube.request(0, Method::DELETE, "/v1/topics/t")).await.status, 204);
    let end = resumed.next().await.expect("a problem event");
    assert_eq!(end.event, sse::PROBLEM);
    assert!(end.data.contains("unknown-topic"), "{}", end.data);
    assert!(resumed.next().await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_messages_come_in_order_of_time() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 5).await;
    let message = |event: ServerSentEvent| serde_json::from_str::<Message>(&event.data).unwrap();
    for number in 0..100 {
        cube.publish(number % 3, "t", &format!("{number} {}", "x".repeat(number * 500))).await;
    }
    let mut subscriber = Subscriber::open(&cube, 1, "?from=earliest", None).await;
    let (mut messages, mut id) = (Vec::new(), None);
    for _ in 0..50 {
        let event = subscriber.next().await.unwrap();
        id = event.id.clone();
        messages.push(message(event));
    }
    let mut subscriber = Subscriber::open(&cube, 2, "", id.as_deref()).await;
    for _ in 50..100 {
        messages.push(message(subscriber.next().await.unwrap()));
    }
    assert!(messages.is_sorted_by_key(|message| message.timestamp_ms));
    messages.sort_by_key(|message| (message.partition, message.offset));
    messages.dedup();
    assert_eq!(messages.len(), 100, "each message comes once");
    cube.publish(0, "t", "live").await;
    assert_eq!(subscriber.value().await.0, "live");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_with_frames_sends_whole_batches_and_a_last_problem() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 2).await;
    let lines = "{\"value\":\"a\"}\n{\"value\":\"b\"}\n{\"value\":\"c\"}\n";
    let batch =
        cube.post(0, "/v1/topics/t/messages?partition=1").header("content-type", "application/x-ndjson");
    assert_eq!(send(batch.body(lines)).await.status, 200);
    let first = send(cube.get(1, "/v1/topics/t/messages?limit=1&wait=10000")).await;
    let inside = first.header("hcube-next").to_owned();
    let subscription =
        cube.get(2, "/v1/topics/t/messages").header("accept", "application/vnd.hcube.batch-stream");
    let mut response = subscription.header("last-event-id", inside).send().await.unwrap();
    assert_eq!(response.headers()["content-type"], "application/vnd.hcube.batch-stream");
    let (mut decoder, mut items) = (frames::FrameDecoder::default(), Vec::new());
    let mut until = async |count: usize| {
        while items.len() < count {
            let piece = timeout(TIMEOUT, response.chunk()).await.expect("a frame in time").unwrap().unwrap();
            items.extend(decoder.push(&piece).unwrap());
        }
        items.clone()
    };
    until(1).await;
    cube.publish(1, "t", "live").await;
    until(2).await;
    assert_eq!(send(cube.request(0, Method::DELETE, "/v1/topics/t")).await.status, 204);
    let items = until(3).await;
    let [SubscriptionItem::Batch(batch), SubscriptionItem::Batch(live), SubscriptionItem::Problem(end)] =
        &items[..]
    else {
        panic!("{items:?}")
    };
    // Batches are not split. The client skips messages before its cursor.
    assert_eq!((batch.partition, batch.base_offset, batch.batch.records_count()), (1, 0, 3));
    assert_eq!(batch.messages(1).unwrap().len(), 2);
    assert_eq!(live.messages(0).unwrap()[0].record.value, "live");
    assert_eq!(end.code, hcube_api::Code::UnknownTopic);
    assert!(response.chunk().await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_subscriber_receives_all_messages_in_order() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let mut slow = Subscriber::open(&cube, 1, "", None).await;
    // More than all buffers between the log and the client hold.
    let text = "x".repeat(200_000);
    for number in 0..60 {
        cube.publish(0, "t", &format!("{number} {text}")).await;
    }
    for number in 0..60 {
        let (value, _) = slow.value().await;
        assert!(value.starts_with(&format!("{number} ")), "{}", &value[..10]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_are_counted_until_they_end() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let open = Subscriber::open(&cube, 0, "", None).await;
    let count = async || {
        let metrics = send(cube.get(0, "/metrics")).await.text();
        let line = metrics.lines().find(|line| line.starts_with("hcube_http_subscriptions ")).unwrap();
        line.rsplit(' ').next().unwrap().to_owned()
    };
    assert_eq!(count().await, "1");
    drop(open);
    eventually("the subscription ends", async || (count().await == "0").then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_ends_subscriptions_with_not_ready() {
    let mut cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let mut live = Subscriber::open(&cube, 1, "", None).await;
    let peer = cube.peers.remove(1);
    let address = peer.server.client_address();
    timeout(TIMEOUT, peer.server.shutdown()).await.expect("the shutdown ends");
    let end = live.next().await.expect("a problem event");
    assert!(end.event == sse::PROBLEM && end.data.contains("not-ready"), "{}", end.data);
    assert!(tokio::net::TcpStream::connect(address).await.is_err(), "the port is closed");
    crate::harness::shut_down(peer.node).await;
    cube.publish(0, "t", "after the shutdown").await;
}
