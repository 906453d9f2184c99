//! Encoding and decoding of a forwarded publish. Counted by `tests/bench/regress`.

use std::hint::black_box;

use bytes::Bytes;
use hcube_core::ids::{NodeId, TopicId, Vertex};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_protocol::frame::ForwardedRequest;
use hcube_protocol::request::TopicRef;
use hcube_protocol::{Frame, Request};

use crate::counted::{Counted, Step, repeat};

fn publish() -> Frame {
    let record = Record { value: vec![7; 4096].into(), ..Record::default() };
    let batch = Batch::build(BatchProducer::default(), &[record]).unwrap();
    let topic = TopicRef { name: "orders".parse().unwrap(), id: TopicId(9), version: 0 };
    Frame::Request(ForwardedRequest {
        id: 1,
        target: NodeId(3),
        path: vec![Vertex(1), Vertex(3)],
        ttl: 9,
        timeout_ms: 10_000,
        request: Request::Publish { topic, partition: 3, batch },
        order: None,
        format: Default::default(),
    })
}

fn encode() -> Step {
    let frame = publish();
    repeat(move || black_box(&frame).encode())
}

fn decode() -> Step {
    let bytes = Bytes::from(publish().encode());
    repeat(move || Frame::decode(black_box(&bytes).clone()).unwrap())
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "frame: encode a forwarded publish of 4 KiB", repeats: 200, ready: encode },
    Counted { name: "frame: decode a forwarded publish of 4 KiB", repeats: 200, ready: decode },
];
