//! A hypercube with TLS: encryption, tokens and their rights, revocation.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test; clippy only excuses functions marked as such"
)]

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use hcube_tests::program::{self, RunningCommand};
use hcube_tests::raw::{exchange, random_bytes};
use hcube_tests::{LocalCluster, PeerPid, eventually, seconds};
use serde_json::Value;

/// A TLS record with a ClientHello of 16 bytes, without its content.
const TLS_START: &[u8] = &[22, 3, 1, 0, 16, 1, 0, 0, 12];

/// Any client may check its own rights, unless it is blocked.
const OWN_RIGHTS: &str = "/v1/access?verb=subscribe&topic=ci.builds";

/// `curl` with the certificate authority of the hypercube.
fn curl(cluster: &LocalCluster, token: Option<&str>, arguments: &[&str]) -> Command {
    let mut command = Command::new("curl");
    command
        .args(["--silent", "--show-error", "--max-time", "60", "--cacert"])
        .arg(cluster.dir().join("ca.crt"));
    if let Some(token) = token {
        command.args(["--header", &format!("authorization: Bearer {token}")]);
    }
    command.args(arguments);
    command
}

/// Sends a request to the client port of peer 1. Returns status and code of the response.
#[track_caller]
fn status(cluster: &LocalCluster, token: Option<&str>, path: &str, arguments: &[&str]) -> (u16, String) {
    status_at(cluster, 1, token, path, arguments)
}

#[track_caller]
fn status_at(
    cluster: &LocalCluster,
    vertex: u16,
    token: Option<&str>,
    path: &str,
    arguments: &[&str],
) -> (u16, String) {
    let url = format!("{}{path}", cluster.endpoint(vertex));
    let mut command = curl(cluster, token, &["--write-out", "\n%{http_code}", &url]);
    command.args(arguments);
    let output = program::run(command).ok();
    let (body, status) = output.rsplit_once('\n').unwrap();
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    (status.parse().unwrap(), body["code"].as_str().unwrap_or_default().to_owned())
}

fn refused(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

const ACCEPTED: (u16, String) = (200, String::new());

/// Waits until all peers respond like this to a request with a token. A change reaches them one after the other.
#[track_caller]
fn wait_for(cluster: &LocalCluster, token: &str, path: &str, expected: &(u16, String)) {
    for vertex in cluster.vertices() {
        eventually(&format!("{expected:?} from {path} at peer {vertex}"), seconds(10), || {
            (status_at(cluster, vertex, Some(token), path, &[]) == *expected).then_some(())
        });
    }
}

/// Creates a token with `hcube token create`.
#[track_caller]
fn create_token(cluster: &LocalCluster, name: &str, verbs: &str, topics: &str) -> String {
    let dir = cluster.dir().to_str().unwrap();
    let arguments = ["token", "create", name, "--can", verbs, "--topics", topics, "--dir", dir];
    let token = cluster.hcube(&arguments).ok().trim().to_owned();
    wait_for(cluster, &token, OWN_RIGHTS, &ACCEPTED);
    token
}

fn plain_text_only_serves_probes(cluster: &LocalCluster) {
    let get = |port: u16, path: &str| {
        let request = cluster.client.get(format!("http://127.0.0.1:{port}{path}"));
        cluster.send(request.bearer_auth(cluster.admin_token()))
    };
    let (client, admin) = (cluster.base_port + 1, cluster.admin_port(1));
    for path in ["/healthz", "/readyz", "/metrics"] {
        let _ = get(client, path).expect(200);
    }
    for (port, path) in
        [(client, "/v1/topics"), (client, "/v1/cluster"), (admin, "/v1/members"), (admin, "/v1/identity")]
    {
        let _ = get(port, path).expect_problem(403, "tls-required");
    }
}

fn clients_need_a_valid_token(cluster: &LocalCluster) {
    let wrong = format!("hcube_{}", "0".repeat(64));
    for token in [None, Some(""), Some("x"), Some(wrong.as_str()), Some("a.b.c")] {
        for path in ["/v1/topics", "/v1/topics/ci.builds/messages", "/v1/cluster"] {
            assert_eq!(status(cluster, token, path, &[]), refused(401, "unauthorized"), "{token:?} {path}");
        }
    }
    // The system does not know the certificate authority of the hypercube.
    let unknown = Command::new("curl").args(["--silent", &cluster.endpoint(0)]).status().unwrap();
    assert_eq!(unknown.code(), Some(60));
}

fn a_token_has_only_its_rights(cluster: &LocalCluster) {
    let token = create_token(cluster, "publisher", "publish", "ci.*");
    let publish = |topic: &str| {
        status(cluster, Some(&token), &format!("/v1/topics/{topic}/messages"), &["--data-binary", "hello"])
    };
    assert_eq!(publish("ci.builds"), ACCEPTED);
    assert_eq!(publish("orders"), refused(403, "forbidden"));
    let read = status(cluster, Some(&token), "/v1/topics/ci.builds/messages", &[]);
    assert_eq!(read, refused(403, "forbidden"));
    let delete = status(cluster, Some(&token), "/v1/topics/ci.builds", &["--request", "DELETE"]);
    assert_eq!(delete, refused(403, "forbidden"));
    // The administration port only accepts the administration token.
    let admin = format!("https://127.0.0.1:{}/v1/members", cluster.admin_port(1));
    let members = |token: &str| {
        let arguments = ["--output", "/dev/null", "--write-out", "%{http_code}", &admin];
        program::run(curl(cluster, Some(token), &arguments)).ok()
    };
    assert_eq!((members(&cluster.admin_token()).as_str(), members(&token).as_str()), ("200", "401"));
}

/// An open event stream that has received a message.
struct OpenStream {
    running: RunningCommand,
    received: PathBuf,
}

impl OpenStream {
    fn open(cluster: &LocalCluster, name: &str, token: &str) -> Self {
        let received = cluster.dir().join(format!("{name}.events"));
        let url = format!("{}/v1/topics/ci.builds/messages?from=earliest", cluster.endpoint(2));
        let arguments = ["--no-buffer", "--header", "accept: text/event-stream", &url, "--output"];
        let mut command = curl(cluster, Some(token), &arguments);
        command.arg(&received);
        let running = RunningCommand::start(command);
        eventually("the first event", seconds(20), || {
            fs::read_to_string(&received).ok().filter(|text| text.contains("event: message"))
        });
        Self { running, received }
    }

    /// Waits until the peer has closed the stream. Returns the code of the last event.
    fn closed(self) -> String {
        let _ = self.running.finish(seconds(5));
        let text = fs::read_to_string(&self.received).unwrap();
        let data = text.lines().rev().find_map(|line| line.strip_prefix("data: ")).unwrap();
        serde_json::from_str::<Value>(data).unwrap()["code"].as_str().unwrap_or_default().to_owned()
    }
}

fn revocation_closes_open_streams(cluster: &LocalCluster) {
    let dir = cluster.dir().to_str().unwrap();
    let [revoked, blocked] =
        ["revoked", "blocked"].map(|name| create_token(cluster, name, "subscribe", "ci.*"));
    let streams = [("revoked", &revoked), ("blocked", &blocked)];
    let [first, second] = streams.map(|(name, token)| OpenStream::open(cluster, name, token));
    let _ = cluster.hcube(&["token", "revoke", "revoked", "--dir", dir]).ok();
    assert_eq!(first.closed(), "unauthorized");
    let _ = cluster.hcube(&["block", "token:blocked", "--dir", dir]).ok();
    assert_eq!(second.closed(), "forbidden");
    wait_for(cluster, &revoked, OWN_RIGHTS, &refused(401, "unauthorized"));
    wait_for(cluster, &blocked, OWN_RIGHTS, &refused(403, "forbidden"));
    let _ = cluster.hcube(&["unblock", "token:blocked", "--dir", dir]).ok();
    wait_for(cluster, &blocked, OWN_RIGHTS, &ACCEPTED);
}

fn random_bytes_do_no_harm(cluster: &LocalCluster) {
    for port in [cluster.base_port + 1, cluster.peer_port(1), cluster.admin_port(1)] {
        for seed in 1..30 {
            let noise = random_bytes(seed, 2000);
            let _ = exchange(port, &noise, true);
            let _ = exchange(port, &[TLS_START, &noise].concat(), true);
        }
        let _ = exchange(port, TLS_START, true);
    }
    let log = cluster.log(1);
    assert!(!log.contains("panicked"), "{log}");
}

#[test]
fn a_hypercube_with_tls_only_serves_clients_with_rights() {
    let mut cluster = LocalCluster::up_with_tls(3);
    let processes = cluster.processes();
    for topic in ["ci.builds", "orders"] {
        let _ = cluster.hcube(&["topic", "create", topic]).ok();
        wait_for(&cluster, &cluster.admin_token(), &format!("/v1/topics/{topic}"), &ACCEPTED);
    }
    plain_text_only_serves_probes(&cluster);
    clients_need_a_valid_token(&cluster);
    a_token_has_only_its_rights(&cluster);
    revocation_closes_open_streams(&cluster);
    random_bytes_do_no_harm(&cluster);
    assert_eq!(cluster.hcube(&["pull", "ci.builds"]).ok(), "hello\n");
    assert_eq!(cluster.processes(), processes);
    assert!(processes.iter().flatten().all(PeerPid::runs), "a peer ended");
    // Further peers get certificates of the same authority.
    cluster.add_peers(1);
    assert_eq!(cluster.hcube(&["pull", "ci.builds", "--endpoint", &cluster.endpoint(3)]).ok(), "hello\n");
}
