//! Peers that are down, and peers whose clients move to others: they hand over their leaderships, are drained or removed.

use http_body_util::Full;
use hyper::body::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use reqwest::header::CONNECTION;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::members::{drain, patch, remove};
use crate::harness::{Received, TIMEOUT, TestHypercube, eventually, send};

/// Whether the client has to open a new connection, which a load balancer sends to another peer.
fn must_move(received: &Received) -> bool {
    received.headers.get(CONNECTION).is_some_and(|value| value == "close")
}

#[tokio::test]
async fn stopped_peers_take_the_majority_down_but_do_not_lose_it() {
    let mut cube = TestHypercube::new(3).await;
    for _ in 0..2 {
        let peer = cube.peers.pop().unwrap();
        peer.server.shutdown().await;
        crate::harness::shut_down(peer.node).await;
    }
    let cluster = eventually("every slot is without a majority", async || {
        let cluster = send(cube.get(0, "/v1/cluster")).await.json();
        let slots = cluster["slots"].as_array().unwrap();
        slots.iter().all(|slot| slot["majority_down"] == true).then_some(cluster)
    })
    .await;
    assert!(cluster["slots"].as_array().unwrap().iter().all(|slot| slot["majority_lost"].is_null()));
    assert_eq!(cluster["rebalance"]["without_majority"], 0, "no disk is lost");
    let metrics = send(cube.get(0, "/metrics")).await.text();
    let slots = cluster["slots"].as_array().unwrap().len();
    assert!(metrics.contains(&format!("hcube_slots_without_majority {slots}\n")), "{metrics}");
}

#[tokio::test]
async fn a_peer_that_hands_over_is_not_ready_but_still_serves() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    cube.wait_ready(2).await;
    cube.peers[2].node.hand_off().await;
    eventually("the peer is not ready", async || {
        let ready = send(cube.get(2, "/readyz")).await;
        (ready.status == 503 && ready.code() == "not-ready").then_some(())
    })
    .await;
    let late = send(cube.post(2, "/v1/topics/t/messages").body("a late client")).await;
    assert_eq!((late.status, must_move(&late)), (200, true), "{}", late.text());
}

#[tokio::test]
async fn a_peer_with_closed_listeners_waits_for_the_next_request_of_a_pooled_client() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let publish = async || send(cube.post(0, "/v1/topics/t/messages").body("x")).await;
    let began = std::time::Instant::now();
    assert!(!must_move(&publish().await));
    cube.peers[0].server.stop_accepting().await;
    assert!(began.elapsed().as_millis() >= 1500, "{:?}", began.elapsed());
    // A new connection would be refused, so the client uses the open one.
    let late = publish().await;
    assert_eq!((late.status, must_move(&late)), (200, true), "{}", late.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn pooled_clients_leave_a_drained_peer_before_it_refuses_them() {
    let cube = &TestHypercube::new(3).await;
    cube.create("t", 4).await;
    patch(cube, 0, json!({ "replication": 1 })).await;
    let publish = async || send(cube.post(2, "/v1/topics/t/messages").body("x")).await;
    assert!(!must_move(&publish().await));
    let mut idle = TcpStream::connect(cube.peers[2].server.client_address()).await.unwrap();
    idle.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();

    assert_eq!(drain(cube, 0, 3).await.status, 202);
    eventually("the drained peer asks its clients to move", async || {
        let published = publish().await;
        assert_eq!(published.status, 200, "{}", published.text());
        must_move(&published).then_some(())
    })
    .await;
    let ready = send(cube.get(2, "/readyz")).await;
    assert_eq!(ready.code(), "not-ready", "a load balancer sends no new clients");
    let mut received = Vec::new();
    let closed = tokio::time::timeout(TIMEOUT, idle.read_to_end(&mut received)).await;
    assert!(closed.is_ok_and(|closed| closed.is_ok()) && received.starts_with(b"HTTP/1.1 200"));

    assert_eq!(remove(cube, 0, 3).await.status, 200);
    let refused = eventually("the removed peer refuses requests", async || {
        let refused = publish().await;
        assert!(must_move(&refused));
        // A publish that is forwarded while the other peers close their links may have been stored.
        (refused.status != 200 && refused.code() != "publish-unknown").then_some(refused)
    })
    .await;
    assert_eq!(refused.code(), "not-ready");
}

#[tokio::test(flavor = "multi_thread")]
async fn http_2_connections_to_a_leaving_peer_end_without_a_failed_request() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let address = cube.peers[2].server.client_address();
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let connection = tokio::spawn(connection);
    let request = || {
        let request = http::Request::post(format!("http://{address}/v1/topics/t/messages"));
        request.body(Full::new(Bytes::from("x"))).unwrap()
    };
    assert_eq!(sender.send_request(request()).await.unwrap().status(), 200);
    cube.peers[2].node.hand_off().await;
    eventually("the peer ends the connection", async || {
        if sender.ready().await.is_err() {
            return Some(());
        }
        match sender.send_request(request()).await {
            Ok(published) => assert_eq!(published.status(), 200),
            // The request was not sent.
            Err(error) => assert!(error.is_canceled(), "{error:?}"),
        }
        None
    })
    .await;
    connection.await.unwrap().unwrap();
}
