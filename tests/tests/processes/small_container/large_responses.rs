//! One tenant sends each kind of request with repeated entries, and with as many as fit. The peer and another tenant continue.

use std::collections::BTreeSet;
use std::time::Instant;

use hcube_tests::cgroup::SmallMemory;
use hcube_tests::{HttpResponse, LocalCluster, eventually, seconds};
use reqwest::Method;
use serde_json::{Value, json};

use super::kafka_requests::{ALL, KafkaSocket, encode};
use super::move_to;

/// As in `deploy/samples/hypercube.yaml`.
const MEMORY_MIB: u64 = 512;
const CLIENTS: usize = 8;
const SASL_AUTHENTICATE: i16 = 36;
const POLICY_VIOLATION: u8 = 44;

struct TwoTenants {
    cluster: LocalCluster,
    group: SmallMemory,
    greedy: String,
    modest: String,
}

impl TwoTenants {
    fn start() -> Option<Self> {
        let group = SmallMemory::new(MEMORY_MIB)?;
        let cluster = LocalCluster::up_with_tls(1);
        move_to(&group, &cluster);
        let [greedy, modest] =
            [("t0", "1024", "t*"), ("modest", "1", "modest")].map(|(topic, partitions, topics)| {
                let _ = cluster.hcube(&["topic", "create", topic, "--partitions", partitions]).ok();
                let dir = cluster.dir().to_str().unwrap();
                let create = [
                    "token",
                    "create",
                    topic,
                    "--can",
                    "publish,subscribe,create",
                    "--topics",
                    topics,
                    "--dir",
                    dir,
                ];
                cluster.hcube(&create).ok().trim().to_owned()
            });
        let tenants = Self { cluster, group, greedy, modest };
        tenants.fill();
        Some(tenants)
    }

    /// Stores large messages, a group with 4 MB of texts, and a transaction in all partitions.
    fn fill(&self) {
        for _ in 0..8 {
            let _ = self
                .http(
                    &self.greedy,
                    Method::POST,
                    "/v1/topics/t0/messages?partition=0",
                    &"1".repeat(1_000_000),
                )
                .unwrap()
                .expect(200);
        }
        let _ = self.http(&self.greedy, Method::PUT, "/v1/topics/t0/groups/g0", "{}").unwrap().expect(201);
        let mut socket = self.socket();
        let partitions: Vec<_> = (0..1024).collect();
        let commit = format!("'g0 i-1 ' q-1 i1 't0 [ i# q0 '{} ]", "x".repeat(4000));
        for some in partitions.chunks(64) {
            assert!(socket.call((8, 2, &commit), some).unwrap().ends_with(&[0, 0]));
        }
        let producer = socket.call((22, 1, "'x0 i900000"), &[]).unwrap();
        let join =
            format!("'x0 q{} h0 i1 't0 [ i# ]", i64::from_be_bytes(producer[6..14].try_into().unwrap()));
        assert!(socket.call((24, 2, &join), &partitions).unwrap().ends_with(&[0, 0]));
    }

    fn socket(&self) -> KafkaSocket {
        eventually("a login", seconds(60), || KafkaSocket::login(&self.cluster, &self.greedy).ok())
    }

    fn http(&self, token: &str, method: Method, path: &str, body: &str) -> Result<HttpResponse, String> {
        let request = self
            .cluster
            .request(method, 0, path)
            .bearer_auth(token)
            .header("content-type", "application/json");
        HttpResponse::of(&self.cluster.client, request.body(body.to_owned()).timeout(seconds(120)))
    }

    /// Runs clients of one tenant at the same time. Meanwhile, each publish of the other one must succeed.
    fn survive(&self, what: &str, clients: usize, client: impl Fn() + Sync) {
        let began = Instant::now();
        std::thread::scope(|scope| {
            let running: Vec<_> = (0..clients).map(|_| scope.spawn(&client)).collect();
            while running.iter().any(|thread| !thread.is_finished()) {
                let published =
                    self.http(&self.modest, Method::POST, "/v1/publish?topic=modest", r#"{"value":1}"#);
                assert!(
                    published.as_ref().is_ok_and(|response| response.status == 200),
                    "{what}: {published:?}"
                );
                std::thread::sleep(seconds(1) / 10);
            }
        });
        assert_eq!(self.group.kills(), 0, "{what}");
        println!("{what}: {:.1?}", began.elapsed());
    }
}

#[test]
fn no_kafka_request_takes_the_memory_of_others() {
    let Some(tenants) = TwoTenants::start() else { return };
    let versions = tenants.socket().call((18, 0, ""), &[]).unwrap();
    let served: BTreeSet<_> =
        versions[6..].chunks(6).map(|api| i16::from_be_bytes([api[0], api[1]])).collect();
    assert_eq!(served, ALL.iter().map(|(key, ..)| *key).collect(), "each kind of request needs a layout");
    for layout in ALL.iter().filter(|(key, ..)| *key != SASL_AUTHENTICATE) {
        assert!(tenants.socket().call(*layout, &[0]).is_ok(), "{layout:?} is malformed");
    }
    let whole_groups =
        |count| tenants.socket().call((9, 8, "compact [ 'g0 b0 b0 ] b0 b0"), &vec![0; count]).unwrap().len();
    assert_eq!(whole_groups(3000), whole_groups(1));
    let too_many =
        tenants.socket().call((9, 8, "compact [ 'g0 b2 't0 b2 i0 b0 b0 ] b0 b0"), &[0; 100]).unwrap();
    assert!(too_many.ends_with(&[POLICY_VIOLATION, 0, 0]));
    for layout in ALL {
        let entry_bytes = encode(*layout, &[10_000]).len() - encode(*layout, &[]).len();
        // The largest requests that need no memory for their bodies, and about the largest that get it.
        for (bytes, pipelined) in [(16_000_usize, 2), (850_000, 1)] {
            if entry_bytes == 0 && pipelined == 1 {
                continue;
            }
            let count = bytes.checked_div(entry_bytes).unwrap_or(0);
            for (kind, numbers) in [("equal", vec![0; count]), ("different", (0..count).collect())] {
                let frames = encode(*layout, &numbers).repeat(pipelined);
                tenants.survive(&format!("{layout:?} with {count} {kind} entries"), CLIENTS, || {
                    // A refusal may close the connection.
                    let _ = KafkaSocket::login(&tenants.cluster, &tenants.greedy).and_then(|mut socket| {
                        socket.send(&frames)?;
                        (0..pipelined).try_for_each(|_| socket.receive().map(drop))
                    });
                });
            }
        }
    }
}

/// A value of a schema in which the outermost lists have this many entries.
fn example(document: &Value, schema: &Value, count: usize) -> Value {
    if let Some(path) = schema["$ref"].as_str() {
        return example(document, document.pointer(&path[1..]).unwrap(), count);
    }
    match schema["type"].as_str() {
        Some("array") => vec![example(document, &schema["items"], 1); count].into(),
        Some("object") => {
            let is_required =
                |name: &str| schema["required"].as_array().is_some_and(|all| all.contains(&json!(name)));
            let fields = schema["properties"].as_object().into_iter().flatten();
            let fields = fields.filter(|(name, field)| is_required(name) || field["type"] == "array");
            fields.map(|(name, field)| (name.clone(), example(document, field, count))).collect()
        }
        Some("integer") => json!(0),
        _ => json!("t0"),
    }
}

#[test]
fn no_http_request_takes_the_memory_of_others() {
    let Some(tenants) = TwoTenants::start() else { return };
    let document = tenants.cluster.get(0, "/openapi.json").json();
    let paths = document["paths"].as_object().unwrap();
    let mut count = 0;
    // Deletions come last, so that the others find something.
    for method in [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
        for (path, operations) in paths {
            let Some(operation) = operations.get(method.as_str().to_lowercase()) else { continue };
            let mut path = path.replace("{topic}", "t0").replace("{group}", "g0").replace(['{', '}'], "");
            if method == Method::GET && path.ends_with("/messages") {
                path += "?from=earliest&limit=10000&max_bytes=8388608";
            }
            let content = &operation["requestBody"]["content"];
            let schema = &content["application/json"]["schema"];
            let body = |count| example(&document, schema, count).to_string();
            let bodies = if path == "/v1/publish" {
                vec!["{\"topic\":\"t0\",\"value\":1}\n".repeat(65_536)]
            } else if content.is_null() {
                vec![String::new()]
            } else {
                [250_000, 4_000_000].map(|bytes| body(bytes / (body(2).len() - body(1).len()).max(1))).into()
            };
            for body in bodies {
                tenants.survive(&format!("{method} {path} with {} bytes", body.len()), 4 * CLIENTS, || {
                    // The refusal of a body may close the connection.
                    let response = tenants.http(&tenants.greedy, method.clone(), &path, &body);
                    assert!(!response.is_ok_and(|response| response.status == 500));
                });
            }
            count += 1;
        }
    }
    assert!(count >= paths.len());
    tenants.survive("long polls of all partitions", 4 * CLIENTS, || {
        let response = tenants
            .http(&tenants.greedy, Method::GET, "/v1/topics/t0/messages?from=latest&wait=3000", "")
            .unwrap();
        assert!([200, 429, 503].contains(&response.status), "{response}");
    });
}
