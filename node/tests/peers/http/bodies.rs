//! Request bodies as programs send them: compressed, large, and in several encodings.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use hcube_api::messages::BatchAck;
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{TestHypercube, send};

const MESSAGES: &str = "/v1/topics/t/messages";
const NDJSON: &str = "application/x-ndjson";

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_bodies_are_stored_decompressed() {
    let cube = TestHypercube::new(1).await;
    let create =
        cube.put(0, "/v1/topics/t").header("content-encoding", "gzip").body(gzip(br#"{"partitions":2}"#));
    assert_eq!(send(create).await.json()["partitions"].as_array().unwrap().len(), 2);
    let admin = cube.admin(0, Method::PATCH, "/v1/cluster").header("content-encoding", "gzip");
    let altered = send(admin.body(gzip(b"{}"))).await;
    assert_ne!(altered.code(), "invalid-json", "{}", altered.text());

    let publish = |encoding: &str, body: Vec<u8>| {
        let request = cube.post(0, MESSAGES).header("hcube-partition", "0");
        send(request.header("content-encoding", encoding).header("content-type", "text/plain").body(body))
    };
    assert_eq!(publish("GZIP", gzip(b"plain text")).await.status, 200);
    assert_eq!(publish("gzip, gzip", gzip(&gzip(b"twice"))).await.status, 200);
    assert_eq!(publish("identity", b"as it is".to_vec()).await.status, 200);
    let lines = cube.post(0, MESSAGES).header("content-encoding", "gzip").header("content-type", NDJSON);
    let lines = lines.body(gzip(b"{\"value\":\"line\",\"partition\":0}\n"));
    assert_eq!(send(lines).await.status, 200);
    let pulled = send(cube.get(0, MESSAGES)).await.json();
    let values: Vec<&str> = pulled["messages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|message| message["value"].as_str().unwrap())
        .collect();
    assert_eq!(values, ["plain text", "twice", "as it is", "line"]);

    let bomb = publish("gzip", gzip(&vec![0; 16 << 20])).await;
    assert_eq!((bomb.status, bomb.code().as_str()), (413, "message-too-large"));
    // Random data grows a little when it is compressed.
    let mut random = vec![0; (1 << 20) - 100];
    rand::fill(&mut random[..]);
    assert_eq!(publish("gzip", gzip(&random)).await.status, 200);
    let unknown = publish("br", b"x".to_vec()).await;
    assert_eq!((unknown.status, unknown.header("accept-encoding")), (415, "gzip, deflate, zstd"));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_partition_takes_a_whole_request() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let lines: Vec<String> = (0..9)
        .map(|number| json!({ "key": "k", "value": format!("{number}{}", "x".repeat(900_000)) }).to_string())
        .collect();
    let producer = send(cube.post(0, "/v1/publishers")).await.json();
    let publish = |vertex: usize| {
        let request = cube.post(vertex, MESSAGES).header("content-type", NDJSON);
        let request = request.header("hcube-producer-id", producer["producer_id"].as_str().unwrap());
        send(request.header("hcube-sequence", "0").body(lines.join("\n")))
    };
    let first: BatchAck = serde_json::from_value(publish(0).await.json()).unwrap();
    assert_eq!(
        first.acks.iter().map(|ack| (ack.offset, ack.count)).collect::<Vec<_>>(),
        [(0, 4), (4, 4), (8, 1)]
    );
    let again: BatchAck = serde_json::from_value(publish(1).await.json()).unwrap();
    assert!(
        again
            .acks
            .iter()
            .zip(&first.acks)
            .all(|(again, first)| again.duplicate && again.offset == first.offset)
    );
    let pulled = send(
        cube.get(2, &format!("{MESSAGES}?limit=100&max_bytes=8388608&min_offset=8&wait=10000&partition=0")),
    )
    .await;
    let numbers: Vec<Value> = pulled.json()["messages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|message| message["value"].as_str().unwrap()[..1].into())
        .collect();
    assert!(numbers.iter().eq(["0", "1", "2", "3", "4", "5", "6", "7", "8"].iter()), "{numbers:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_suit_terminals_and_proxies() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    for path in ["/v1/topics", "/healthz", "/nothing", MESSAGES, "/openapi.json"] {
        let response = send(cube.get(0, path)).await;
        assert!(response.body.ends_with(b"}\n"), "{path}: {}", response.text());
        assert!(response.header("keep-alive").starts_with("timeout="));
    }
    for format in ["text/event-stream", "application/vnd.hcube.batch-stream"] {
        let response = cube.get(0, MESSAGES).header("accept", format).send().await.unwrap();
        assert_eq!(response.headers()["x-accel-buffering"], "no");
        assert_eq!(response.headers()["cache-control"], "no-store, no-transform");
    }
}
