//! Clients that do not read, do not finish their requests, or use many resources do not block other clients.

use std::net::SocketAddr;
use std::time::Duration;

use hcube_node::server::Config;
use http_body_util::Empty;
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use reqwest::Client;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::harness::{TIMEOUT, TestHypercube, eventually, send};

/// Responses of one HTTP/2 connection whose client reads the headers but not the bodies.
async fn unread(
    address: SocketAddr,
    path: &str,
    accept: &str,
    count: usize,
) -> Vec<http::Response<Incoming>> {
    let stream = TcpStream::connect(address).await.unwrap();
    let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let builder = builder.initial_stream_window_size(1);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let mut responses = Vec::new();
    for _ in 0..count {
        let request = http::Request::get(format!("http://{address}{path}")).header("accept", accept);
        let request = request.body(Empty::<Bytes>::new());
        responses.push(timeout(TIMEOUT, sender.send_request(request.unwrap())).await.unwrap().unwrap());
    }
    responses
}

fn count(responses: &[http::Response<Incoming>], status: u16) -> usize {
    responses.iter().filter(|response| response.status().as_u16() == status).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_reads_nothing_is_limited_and_evicted() {
    let cube =
        TestHypercube::with_config(1, Config { response_bytes_max: 4 << 20, ..Config::default() }).await;
    cube.create("t", 1).await;
    cube.publish(0, "t", &"x".repeat(900 << 10)).await;
    let address = cube.peers[0].server.client_address();
    let pull = "/v1/topics/t/messages";
    let first = unread(address, pull, "*/*", 8).await;
    assert_eq!((count(&first, 200), count(&first, 429)), (1, 7));
    assert_eq!(send(cube.get(0, pull)).await.status, 200);
    // More connections than fit into the memory.
    let mut others = Vec::new();
    while others.len() < 8 {
        others.push(unread(address, pull, "*/*", 1).await);
    }
    eventually("memory is freed", async || (send(cube.get(0, pull)).await.status == 200).then_some(())).await;
    cube.publish(0, "t", "x").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_that_read_nothing_are_evicted_for_others() {
    const BYTES: usize = 900 << 10;
    let cube = TestHypercube::with_config(1, Config { chunk_bytes_max: 8 << 20, ..Config::default() }).await;
    cube.create("t", 1).await;
    for _ in 0..4 {
        cube.publish(0, "t", &"x".repeat(BYTES)).await;
    }
    let address = cube.peers[0].server.client_address();
    let (path, events) = ("/v1/topics/t/messages?from=earliest", "text/event-stream");
    let mut others = Vec::new();
    while others.len() < 8 {
        others.push(unread(address, path, events, 1).await);
    }
    let mut subscription = cube.get(0, path).header("accept", events).send().await.unwrap();
    let mut received = 0;
    while received < 4 * BYTES {
        received += timeout(TIMEOUT, subscription.chunk()).await.unwrap().unwrap().unwrap().len();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_that_is_rejected_for_memory_is_not_stored() {
    let cube = TestHypercube::with_config(1, Config { response_bytes_max: 2048, ..Config::default() }).await;
    cube.create("t", 1).await;
    // Every stored publish ends the polls, so they are repeated.
    let poll = || {
        let poll = cube.get(0, "/v1/topics/t/messages?from=latest&wait=20000");
        tokio::spawn(async move {
            loop {
                send(poll.try_clone().unwrap()).await;
            }
        })
    };
    let polls = [poll(), poll()];
    let publish = || send(cube.post(0, "/v1/topics/t/messages").body("x"));
    let mut stored = 0;
    let refused = eventually("a publish is refused", async || {
        let published = publish().await;
        stored += u64::from(published.status == 200);
        (published.status != 200).then_some(published)
    })
    .await;
    assert_eq!((refused.status, refused.code().as_str()), (503, "overloaded"));
    polls.iter().for_each(tokio::task::JoinHandle::abort);
    let next = eventually("a publish is stored again", async || {
        let published = publish().await;
        (published.status == 200).then(|| published.json()["offset"].as_u64().unwrap())
    })
    .await;
    assert_eq!(next, stored);
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_bodies_are_evicted_for_others() {
    let cube = TestHypercube::with_config(1, Config { body_bytes_max: 4 << 20, ..Config::default() }).await;
    cube.create("t", 1).await;
    let address = cube.peers[0].server.client_address();
    let mut unfinished = Vec::new();
    for _ in 0..6 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head =
            "POST /v1/topics/t/messages HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1000000\r\n\r\n";
        stream.write_all(head.as_bytes()).await.unwrap();
        // The peer may have closed the connection already.
        let _refused = stream.write_all(&vec![b'x'; 999_999]).await;
        unfinished.push(stream);
    }
    eventually("a publish is stored", async || {
        let publish = cube.post(0, "/v1/topics/t/messages").body(vec![b'x'; 900_000]);
        (send(publish).await.status == 200).then_some(())
    })
    .await;
    // A request that was not evicted can be completed.
    let mut finished = 0;
    for stream in &mut unfinished {
        let _closed = stream.write_all(b"x").await;
        let mut answer = [0; 12];
        let read = timeout(TIMEOUT, stream.read_exact(&mut answer)).await.unwrap();
        finished += usize::from(read.is_ok() && &answer == b"HTTP/1.1 200");
    }
    assert!((1..=4).contains(&finished), "{finished}");
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_to_many_partitions_do_not_block_others() {
    let cube = TestHypercube::new(1).await;
    cube.create("wide", 1_000).await;
    cube.create("t", 1).await;
    let message = async |subscription: &mut reqwest::Response| {
        let mut text = String::new();
        while !text.contains("event: message") {
            let piece = timeout(TIMEOUT, subscription.chunk()).await.unwrap().unwrap().unwrap();
            text.push_str(std::str::from_utf8(&piece).unwrap());
        }
    };
    let subscribe = async |topic: &str| {
        let request = Client::new()
            .get(format!("http://{}/v1/topics/{topic}/messages", cube.peers[0].server.client_address()));
        let mut response = request.header("accept", "text/event-stream").send().await.unwrap();
        assert_eq!(response.status().as_u16(), 200);
        assert!(timeout(TIMEOUT, response.chunk()).await.unwrap().unwrap().is_some());
        response
    };
    let mut wide = Vec::new();
    for _ in 0..5 {
        wide.push(subscribe("wide").await);
    }
    let mut narrow = subscribe("t").await;
    cube.publish(0, "t", "x").await;
    message(&mut narrow).await;
    cube.publish(0, "wide", "x").await;
    for subscription in &mut wide {
        message(subscription).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_bytes_may_arrive_one_by_one() {
    let cube = TestHypercube::new(1).await;
    let address = cube.peers[0].server.client_address();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let head = b"PUT /v1/topics/t HTTP/1.1\r\nhost: localhost\r\ncontent-length: 0\r\n\r\n";
    for (first, rest, expected) in
        [(&preface[..], &settings[..], None), (&head[..2], &head[2..], Some(b"HTTP/1.1 "))]
    {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        for byte in first {
            stream.write_all(&[*byte]).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        stream.write_all(rest).await.unwrap();
        let mut answer = [0; 9];
        timeout(TIMEOUT, stream.read_exact(&mut answer)).await.unwrap().unwrap();
        match expected {
            Some(expected) => assert_eq!(&answer, expected),
            // An HTTP/2 SETTINGS frame.
            None => assert_eq!(answer[3], 4),
        }
    }
}
