//! Access without the administration token and the cluster secret.

#![allow(clippy::unwrap_used, reason = "a test; clippy only excuses functions marked as such")]

use std::net::{TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use hcube_tests::raw::{connect, exchange, random_bytes, read_to_end};
use hcube_tests::skip::skip_or_fail;
use hcube_tests::{HttpPublisher, HttpResponse, LocalCluster};
use serde_json::json;

/// First bytes from either side of a peer link: magic, version, nonce.
const OPENING_BYTES: usize = 8 + 4 + 32;

fn opening(version: u32, nonce: u8) -> Vec<u8> {
    [&b"HCUBELNK"[..], &version.to_le_bytes(), &[nonce; 32]].concat()
}

fn administration_needs_the_token(cluster: &LocalCluster) {
    let admin = format!("http://127.0.0.1:{}", cluster.admin_port(1));
    let bootstrap = json!({
        "cluster_id": "0123456789abcdef0123456789abcdef",
        "founders": [{
            "incarnation": "0123456789abcdef0123456789abcdef", "vertex": 0,
            "peer_address": "127.0.0.1:9", "client_address": "127.0.0.1:9"
        }]
    });
    let token = cluster.admin_token();
    let (part, longer) = (&token[..token.len() - 1], format!("{token}0"));
    let shown = [
        None,
        Some("Bearer ".to_owned()),
        Some(format!("Bearer {part}")),
        Some(format!("Bearer {longer}")),
        Some(format!("Bearer {}", "0".repeat(token.len()))),
        Some(format!("Basic {token}")),
        Some(token.clone()),
    ];
    for authorization in shown {
        for (method, path) in [
            ("GET", "/v1/identity"),
            ("POST", "/v1/bootstrap"),
            ("GET", "/v1/topics"),
            ("GET", "/no/such/path"),
        ] {
            let method = method.parse().expect("the methods above are valid");
            let mut request = cluster.client.request(method, format!("{admin}{path}"));
            request = request.header("content-type", "application/json").body(bootstrap.to_string());
            if let Some(value) = &authorization {
                request = request.header("authorization", value);
            }
            let response = cluster.send(request).expect_problem(401, "unauthorized");
            assert!(!response.text().contains("incarnation"), "{response}");
        }
    }
    let identity = |port: u16| {
        let request = cluster.client.get(format!("http://127.0.0.1:{port}/v1/identity")).bearer_auth(&token);
        cluster.send(request).expect(200).json()
    };
    assert_eq!(identity(cluster.admin_port(1))["vertex"], 1);
    // Another bootstrap is refused even with the token.
    let request = cluster.client.post(format!("{admin}/v1/bootstrap")).bearer_auth(&token);
    let request = request.header("content-type", "application/json").body(bootstrap.to_string());
    let _ = cluster.send(request).expect_problem(409, "wrong-cluster");
    // The client port does not serve the administration API.
    let request = cluster.client.get(format!("{}/v1/identity", cluster.endpoint(1))).bearer_auth(&token);
    let _ = cluster.send(request).expect_problem(404, "not-found");
}

fn peer_links_need_the_secret(cluster: &LocalCluster) {
    let port = cluster.peer_port(1);
    for seed in 1..40 {
        let received = exchange(port, &random_bytes(seed, 10 + 50 * usize::try_from(seed).unwrap()), true);
        assert_eq!(received, b"", "a response to random bytes");
    }
    for bytes in [&b"GET / HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n"[..], b"", b"HCUBE", &opening(2, 7)] {
        assert_eq!(exchange(port, bytes, true), b"", "a response to {bytes:?}");
    }
    // The peer sends its nonce, and closes the connection after a wrong proof.
    let garbage = random_bytes(99, 200);
    for hello in [&garbage[..0], &garbage[..40], &garbage[..200]] {
        let length = u16::try_from(hello.len()).unwrap().to_le_bytes();
        let bytes = [&opening(1, 7), &length[..], hello, &[9; 32], &random_bytes(5, 5000)].concat();
        let received = exchange(port, &bytes, true);
        // A reset connection may lose the nonce.
        assert!(
            received.is_empty() || received.len() == OPENING_BYTES,
            "{} bytes after a wrong proof",
            received.len()
        );
    }
    let long = [&opening(1, 7), &[255, 255][..], &random_bytes(3, 70_000)].concat();
    assert!(exchange(port, &long, true).len() <= OPENING_BYTES);
    // Reflection: the peer's own opening is sent back to it.
    let mut mirror = connect(port);
    std::io::Write::write_all(&mut mirror, &opening(1, 3)).unwrap();
    let mut theirs = [0; OPENING_BYTES];
    std::io::Read::read_exact(&mut mirror, &mut theirs).unwrap();
    assert_eq!(theirs[..12], opening(1, 3)[..12]);
    let _ = std::io::Write::write_all(&mut mirror, &[&[4, 0][..], b"what", &theirs[12..]].concat());
    assert_eq!(read_to_end(&mut mirror), b"");
}

fn listeners_are_bound_to_localhost(cluster: &LocalCluster) {
    // Finds this machine's external address. No packet is sent (192.0.2.0/24 is reserved for documentation, RFC
    // 5737).
    let outside = UdpSocket::bind("0.0.0.0:0").and_then(|socket| {
        socket.connect("192.0.2.1:9")?;
        socket.local_addr()
    });
    let outside = match outside {
        Ok(address) => Some(address),
        Err(error) => {
            skip_or_fail("address", &format!("this machine has no address besides loopback: {error}"))
        }
    };
    let Some(outside) = outside else { return };
    for port in [cluster.base_port, cluster.peer_port(0), cluster.admin_port(0)] {
        let reached = TcpStream::connect_timeout(&(outside.ip(), port).into(), Duration::from_secs(1));
        assert!(reached.is_err(), "{}:{port} can be reached", outside.ip());
    }
}

#[test]
fn access_needs_the_token_or_the_secret() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 1);
    let processes = cluster.processes();
    for file in ["token", "cluster.secret"] {
        let mode = std::fs::metadata(cluster.dir().join(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
    let known: HttpResponse = cluster.get(1, "/v1/cluster").expect(200);
    administration_needs_the_token(&cluster);
    peer_links_need_the_secret(&cluster);
    listeners_are_bound_to_localhost(&cluster);
    // Idle connections to the peer port do not disturb the service.
    let silent: Vec<TcpStream> = (0..100).map(|_| connect(cluster.peer_port(1))).collect();
    let mut publisher = HttpPublisher::register(&cluster.endpoints(), None, "t", 0);
    for number in 0..30 {
        assert_eq!(publisher.publish(&format!("t#{number}")).offset, number);
    }
    drop(silent);
    assert_eq!(cluster.processes(), processes, "a peer was restarted");
    assert!(processes.iter().flatten().all(hcube_tests::PeerPid::runs), "a peer ended");
    let now = cluster.get(1, "/v1/cluster").expect(200);
    assert_eq!(now.json()["members"], known.json()["members"]);
}
