//! Links to strangers, and to peers with another configuration.

use std::sync::Arc;

use hcube_node::config::Secret;
use hcube_node::{Config, Node};
use hcube_tls::rustls::pki_types::ServerName;
use hcube_tls::tokio_rustls::TlsConnector;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::cluster::{NodeCluster, TIMEOUT, config, create, eventually, publish, refused_links, tls_dir};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_with_another_secret_or_tls_setting_are_refused() {
    let wrong = Secret::new(b"another secret altogether").unwrap();
    for encrypted in [false, true] {
        let cluster = NodeCluster::unbound(2).await;
        let config = config(cluster.dir().join("stranger"));
        let config = if encrypted {
            Config { tls_dir: Some(tls_dir()), ..config }
        } else {
            Config { cluster_secret: wrong.clone(), ..config }
        };
        // The stranger is listed as a founder.
        let stranger = Node::start(config).await.unwrap();
        let mut params = cluster.params();
        params.founders[1].incarnation = stranger.incarnation();
        params.founders[1].peer_address = stranger.peer_address().to_string();
        let handle = cluster.node(0).bootstrap(params).await.unwrap();
        // Several connections were refused.
        eventually("links are refused", async || (refused_links(cluster.node(0)) >= 3).then_some(())).await;
        assert!(refused_links(&stranger) >= 2);
        assert!(stranger.handle().is_none());
        assert!(handle.status().links.is_empty());
    }
}

/// Sends bytes and returns the response until the end of the connection.
async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, bytes: &[u8]) -> Vec<u8> {
    let mut received = Vec::new();
    // The connection may also be reset.
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
    let _ = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut received)).await.expect("closed");
    received
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_learn_nothing_and_do_no_harm() {
    let tls = TlsConnector::from(Arc::new(hcube_tls::link::client_config().unwrap()));
    for cluster in [NodeCluster::bootstrapped(2).await, NodeCluster::encrypted(2).await] {
        let address = cluster.node(0).peer_address();
        for bytes in [
            &b"GET / HTTP/1.1\r\nHost: localhost\r\nAccept: */*\r\n\r\n"[..],
            &[0xff; 4096],
            // The beginning of a TLS handshake, with a wrong version.
            &[[22, 3, 9, 0, 200].as_slice(), &[1; 200]].concat(),
            b"HCUBELNK\x01\0\0\0",
        ] {
            let received = exchange(TcpStream::connect(address).await.unwrap(), bytes).await;
            // The acceptor's opening at most.
            assert!(received.len() <= 44, "received {received:?}");

            let socket = TcpStream::connect(address).await.unwrap();
            let stream = tls.connect(ServerName::try_from("localhost").unwrap(), socket).await;
            assert_eq!(stream.is_ok(), cluster.config(0).tls_dir.is_some());
            let Ok(stream) = stream else { continue };
            let received = exchange(stream, bytes).await;
            assert!(received.len() <= 44, "received {received:?} over TLS");
        }
        let handle = cluster.handle(1).await;
        let topic = create(&handle, "events", 1).await;
        publish(&handle, &topic, 0, 0, vec![1]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_do_not_keep_peers_out() {
    let cluster = NodeCluster::unbound(1).await;
    let address = cluster.node(0).peer_address();
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    let mut peer = TcpStream::connect(address).await.unwrap();
    peer.write_all(&[&b"HCUBELNK\x01\0\0\0"[..], &[7; 32]].concat()).await.unwrap();
    let mut opening = [0; 44];
    tokio::time::timeout(TIMEOUT, peer.read_exact(&mut opening)).await.unwrap().unwrap();
    // The oldest handshake was cancelled.
    let closed = tokio::time::timeout(TIMEOUT, silent[0].read(&mut opening)).await.unwrap();
    assert!(closed.is_err() || closed.is_ok_and(|length| length == 0));
}
