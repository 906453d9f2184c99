//! Publish streams.

use std::collections::BTreeMap;

use hcube_api::Code;
use hcube_api::stream::{FRAME_BYTES_MAX, FrameReader, PROTOCOL, Publish, PublishResult};
use hcube_core::ids::ProducerId;
use hcube_core::record::{Batch, BatchProducer, Record};
use reqwest::{RequestBuilder, Upgraded};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::harness::{TIMEOUT, TestHypercube, eventually, send};

pub struct Stream {
    connection: Upgraded,
    frames: FrameReader,
}

impl Stream {
    pub async fn open(cube: &TestHypercube, vertex: usize) -> Self {
        Self::open_with(cube.get(vertex, "/v1/publish")).await
    }

    /// Opens a stream with a request that may have further headers.
    pub async fn open_with(request: RequestBuilder) -> Self {
        let request = request.header("connection", "upgrade");
        let response = request.header("upgrade", PROTOCOL).send().await.unwrap();
        assert_eq!(response.status().as_u16(), 101);
        assert_eq!(response.headers()["upgrade"], PROTOCOL);
        Self::new(response.upgrade().await.unwrap())
    }

    pub fn new(connection: Upgraded) -> Self {
        Self { connection, frames: FrameReader::default() }
    }

    pub async fn send(&mut self, number: u32, topic: &str, partition: u16, batch: &[u8]) {
        let topic = topic.parse().unwrap();
        let publish = Publish { number, topic, partition, batch: batch.to_vec().into() };
        self.connection.write_all(&publish.head()).await.unwrap();
        self.connection.write_all(batch).await.unwrap();
    }

    /// The next outcome, or `None` if the peer has closed the stream.
    pub async fn outcome(&mut self) -> Option<PublishResult> {
        loop {
            if let Some(frame) = self.frames.next_frame().unwrap() {
                return Some(PublishResult::decode(frame).unwrap());
            }
            let read = timeout(TIMEOUT, self.connection.read_buf(self.frames.read_buffer())).await;
            if read.expect("an outcome in time").unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    async fn code(&mut self) -> Code {
        self.outcome().await.unwrap().result.unwrap_err().code
    }
}

pub fn batch(sequence: u64, value: &str) -> Vec<u8> {
    batch_of(ProducerId(9), sequence, value)
}

pub fn batch_of(id: ProducerId, sequence: u64, value: &str) -> Vec<u8> {
    let producer = BatchProducer { id, epoch: 0, sequence };
    let record = Record { value: value.to_owned().into(), ..Record::default() };
    Batch::build(producer, &[record]).unwrap().bytes().to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_stored_in_order_through_every_peer() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 2).await;
    for vertex in 0..3 {
        let mut stream = Stream::open(&cube, vertex).await;
        let first = 200 * vertex as u64;
        for sequence in first..first + 200 {
            let partition = u16::try_from(sequence % 2).unwrap();
            let batch = batch(sequence / 2, &sequence.to_string());
            stream.send(u32::try_from(sequence).unwrap(), "t", partition, &batch).await;
        }
        let mut offsets = BTreeMap::new();
        for _ in 0..200 {
            let PublishResult { number, result } = stream.outcome().await.unwrap();
            let ack = result.unwrap().ack;
            assert_eq!((ack.count, ack.duplicate), (1, false));
            assert_eq!(u32::from(ack.partition), number % 2);
            offsets.insert(u64::from(number), ack.offset);
        }
        assert!(offsets.into_iter().all(|(sequence, offset)| offset == sequence / 2));
    }
    // A repeated batch returns its first offset.
    let mut stream = Stream::open(&cube, 1).await;
    stream.send(1, "t", 0, &batch(299, "598")).await;
    let again = stream.outcome().await.unwrap().result.unwrap().ack;
    assert_eq!((again.offset, again.duplicate), (299, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_batch_does_not_end_the_stream() {
    let cube = TestHypercube::new(1).await;
    cube.create("t", 1).await;
    let mut stream = Stream::open(&cube, 0).await;
    let refused = [
        ("nowhere", 0, batch(0, "x"), Code::UnknownTopic),
        ("t", 1, batch(0, "x"), Code::UnknownPartition),
        ("t", 0, batch(5, "x"), Code::UnknownProducer),
        ("t", 0, b"no batch at all".to_vec(), Code::InvalidBatch),
        ("t", 0, Vec::new(), Code::InvalidBatch),
        ("t", 0, batch(0, &"x".repeat(2 << 20)), Code::MessageTooLarge),
    ];
    for (topic, partition, batch, code) in refused {
        stream.send(7, topic, partition, &batch).await;
        assert_eq!(stream.code().await, code);
    }
    // A frame without a topic, and one that is shorter than its number.
    for frame in [&[1, 0, 0, 0, 0, 0, 0][..], &[1, 2]] {
        let length = u32::try_from(frame.len()).unwrap().to_le_bytes();
        stream.connection.write_all(&[&length[..], frame].concat()).await.unwrap();
        assert_eq!(stream.code().await, Code::InvalidArgument);
    }
    stream.send(8, "t", 0, &batch(0, "good")).await;
    assert_eq!(stream.outcome().await.unwrap().result.unwrap().ack.offset, 0);
    // A frame above the limit ends the stream.
    let long = u32::try_from(FRAME_BYTES_MAX + 1).unwrap().to_le_bytes();
    stream.connection.write_all(&long).await.unwrap();
    assert!(stream.outcome().await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_needs_the_upgrade_header() {
    let cube = TestHypercube::new(1).await;
    assert_eq!(send(cube.get(0, "/v1/publish")).await.code(), "invalid-argument");
    let other = cube.get(0, "/v1/publish").header("connection", "upgrade").header("upgrade", "websocket");
    assert_eq!(send(other).await.code(), "invalid-argument");
    assert_eq!(send(cube.request(0, reqwest::Method::PUT, "/v1/publish")).await.code(), "method-not-allowed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_counts_as_a_connection_until_it_ends() {
    let cube = TestHypercube::new(1).await;
    let count = async || {
        let metrics = send(cube.get(0, "/metrics")).await.text();
        let line = metrics.lines().find(|line| line.starts_with("hcube_http_connections{port=\"client\"}"));
        line.and_then(|line| line.rsplit(' ').next()?.parse::<u32>().ok()).unwrap()
    };
    // More streams than connections of the HTTP client, which are counted too.
    let mut streams = Vec::new();
    for _ in 0..20 {
        streams.push(Stream::open(&cube, 0).await);
    }
    eventually("the streams are counted", async || (count().await >= 20).then_some(())).await;
    drop(streams);
    eventually("the streams end", async || (count().await < 10).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_frames_are_limited_by_memory() {
    let config = hcube_node::server::Config { body_bytes_max: 8 << 20, ..Default::default() };
    let cube = TestHypercube::with_config(1, config).await;
    cube.create("t", 1).await;
    let mut streams = Vec::new();
    for _ in 0..4 {
        let mut stream = Stream::open(&cube, 0).await;
        let length = u32::try_from(4 << 20).unwrap().to_le_bytes();
        let begun = [&length[..], &vec![7; 3 << 20]].concat();
        // The peer may close the stream during the write.
        let _refused = stream.connection.write_all(&begun).await;
        streams.push(stream);
    }
    eventually("two streams are closed", async || {
        let mut closed = 0;
        for stream in &mut streams {
            let outcome = timeout(std::time::Duration::from_millis(20), stream.outcome()).await;
            closed += usize::from(outcome.is_ok_and(|outcome| outcome.is_none()));
        }
        (closed >= 2).then_some(())
    })
    .await;
    drop(streams);
    eventually("a batch is accepted again", async || {
        let mut stream = Stream::open(&cube, 0).await;
        stream.send(1, "t", 0, &batch(0, "x")).await;
        stream.outcome().await?.result.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_completes_the_batches_in_flight() {
    let mut cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    let mut stream = Stream::open(&cube, 1).await;
    for number in 0..100 {
        stream.send(number, "t", 0, &batch(number.into(), "x")).await;
    }
    let first = stream.outcome().await.unwrap();
    assert!(first.result.is_ok(), "{first:?}");
    let peer = cube.peers.remove(1);
    timeout(TIMEOUT, peer.server.shutdown()).await.expect("the shutdown ends");
    let mut answered = 1;
    while let Some(outcome) = stream.outcome().await {
        assert!(outcome.result.is_ok(), "{outcome:?}");
        answered += 1;
    }
    assert!(answered <= 100);
    crate::harness::shut_down(peer.node).await;
}
