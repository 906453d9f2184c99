//! Requests above the limits are rejected at once, and the limits recover.

use std::time::Duration;

use hcube_node::server::Config;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::harness::{TestHypercube, eventually, send};

async fn read_some(stream: &mut TcpStream) -> String {
    let mut text = vec![0; 2000];
    let length =
        tokio::time::timeout(Duration::from_secs(10), stream.read(&mut text)).await.unwrap().unwrap();
    String::from_utf8_lossy(&text[..length]).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_above_the_limit_gets_a_response() {
    let cube = TestHypercube::with_config(1, Config { connections_max: 12, ..Config::default() }).await;
    let address = cube.peers[0].server.client_address();
    let mut taken = Vec::new();
    let refused = eventually("a connection is refused", async || {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let response = read_some(&mut stream).await;
        if response.starts_with("HTTP/1.1 503") {
            return Some(response);
        }
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        taken.push(stream);
        None
    })
    .await;
    assert!(refused.contains("\"overloaded\"") && refused.contains("retry-after: 1"), "{refused}");
    // Idle connections are closed for new ones.
    eventually("a request is accepted again", async || {
        (send(cube.get(0, "/healthz")).await.status == 200).then_some(())
    })
    .await;
    drop(taken);
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_below_the_limit_are_never_refused() {
    let cube = TestHypercube::new(1).await;
    let address = cube.peers[0].server.client_address();
    for _ in 0..20 {
        let mut streams = Vec::new();
        for _ in 0..200 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = b"GET /healthz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
            stream.write_all(request).await.unwrap();
            streams.push(stream);
        }
        for stream in &mut streams {
            let response = read_some(stream).await;
            assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        }
    }
}

/// New connections that arrive at the same time each replace one idle connection.
#[tokio::test(flavor = "multi_thread")]
async fn every_new_connection_gets_the_permit_of_an_evicted_one() {
    const CONNECTIONS: usize = 200;
    let config = Config { connections_max: CONNECTIONS, ..Config::default() };
    let cube = TestHypercube::with_config(1, config).await;
    let address = cube.peers[0].server.client_address();
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    // Connections can be evicted after two idle seconds.
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    let mut served = Vec::new();
    for _ in 0..CONNECTIONS / 2 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        served.push(stream);
    }
    for stream in &mut served {
        let response = read_some(stream).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_above_the_limit_is_rejected_but_probes_are_served() {
    let cube = TestHypercube::with_config(1, Config { requests_max: 2, ..Config::default() }).await;
    cube.create("t", 1).await;
    let poll = || {
        let request = cube.get(0, "/v1/topics/t/messages?wait=20000");
        // The other poll and a request below may reach the limit first.
        let poll = async move {
            while send(request.try_clone().unwrap()).await.status == 503 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::spawn(poll)
    };
    let polls = [poll(), poll()];
    let refused = eventually("a request is refused", async || {
        let received = send(cube.get(0, "/v1/topics")).await;
        (received.status != 200).then_some(received)
    })
    .await;
    assert_eq!((refused.status, refused.code().as_str()), (503, "overloaded"));
    assert_eq!(refused.header("retry-after"), "1");
    assert_eq!(send(cube.get(0, "/readyz")).await.status, 200);
    // Disconnected clients free their permits.
    for poll in polls {
        poll.abort();
    }
    eventually("a request is accepted again", async || {
        (send(cube.get(0, "/v1/topics")).await.status == 200).then_some(())
    })
    .await;
    cube.publish(0, "t", "x").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunked_body_is_rejected_at_the_limit() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let address = cube.peers[0].server.client_address();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = "POST /v1/topics/t/messages HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let chunk = [&b"10000\r\n"[..], &vec![b'x'; 0x10000], b"\r\n"].concat();
    // The response arrives before the end of the body.
    for _ in 0..17 {
        stream.write_all(&chunk).await.unwrap();
    }
    let response = read_some(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 413") && response.contains("message-too-large"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_is_rejected_before_100_continue() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let address = cube.peers[0].server.client_address();
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = "POST /v1/topics/t/messages HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\n\
                content-length: 99999999\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let response = read_some(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn request_bodies_are_limited_by_memory() {
    let cube = TestHypercube::with_config(1, Config { body_bytes_max: 300 << 10, ..Config::default() }).await;
    cube.create("t", 1).await;
    let publish = |bytes: usize| send(cube.post(0, "/v1/topics/t/messages").body(vec![b'x'; bytes]));
    let refused = publish(400 << 10).await;
    assert_eq!((refused.status, refused.code().as_str()), (503, "overloaded"));
    assert_eq!(publish(200 << 10).await.status, 200);
    assert_eq!(publish(200 << 10).await.status, 200);
}
