//! Cost of encoding and decoding the frames of a publish stream. Run by `tests/bench/regress`.

use std::hint::black_box;

use bytes::Bytes;
use hcube_api::messages::PublishAck;
use hcube_api::stream::{FrameReader, Publish, PublishResult, StreamAck};
use hcube_core::ids::Vertex;
use hcube_core::record::{Batch, BatchProducer, Record};

use crate::counted::{Counted, Step, repeat};

const FRAMES: u32 = 16;

fn publish(number: u32) -> Publish {
    let record = Record { value: vec![7; 4096].into(), ..Record::default() };
    let batch = Batch::build(BatchProducer::default(), &[record]).unwrap();
    Publish { number, topic: "orders".parse().unwrap(), partition: 3, batch: batch.bytes().clone() }
}

fn outcome(number: u32) -> PublishResult {
    let ack = PublishAck {
        partition: 3,
        offset: u64::from(number),
        count: 1,
        timestamp_ms: 1_800_000_000_000,
        duplicate: false,
    };
    PublishResult { number, result: Ok(StreamAck { ack, leader: Vertex(2), partitions: 4 }) }
}

/// Decodes all frames in `wire`.
fn decode_frames(frames: &mut FrameReader, wire: &[u8], mut each: impl FnMut(Bytes)) {
    frames.read_buffer().extend_from_slice(black_box(wire));
    while let Some(frame) = frames.next_frame().unwrap() {
        each(frame);
    }
}

fn heads() -> Step {
    let publishes: Vec<Publish> = (0..FRAMES).map(publish).collect();
    repeat(move || publishes.iter().map(|one| black_box(one).head().len()).sum::<usize>())
}

fn read_publishes() -> Step {
    let publishes = (0..FRAMES).map(publish);
    let wire: Vec<u8> = publishes.flat_map(|one| [&one.head()[..], &one.batch].concat()).collect();
    let mut frames = FrameReader::default();
    repeat(move || {
        decode_frames(&mut frames, &wire, |frame| {
            black_box(Publish::decode(frame).unwrap());
        });
    })
}

fn write_outcomes() -> Step {
    let outcomes: Vec<PublishResult> = (0..FRAMES).map(outcome).collect();
    let mut out = Vec::new();
    repeat(move || {
        out.clear();
        outcomes.iter().for_each(|one| black_box(one).write(&mut out));
        out.len()
    })
}

fn read_outcomes() -> Step {
    let mut wire = Vec::new();
    (0..FRAMES).for_each(|number| outcome(number).write(&mut wire));
    let mut frames = FrameReader::default();
    repeat(move || {
        decode_frames(&mut frames, &wire, |frame| {
            black_box(PublishResult::decode(frame).unwrap());
        });
    })
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "publish stream: heads of 16 batches", repeats: 200, ready: heads },
    Counted { name: "publish stream: read 16 batches of 4 KiB", repeats: 200, ready: read_publishes },
    Counted { name: "publish stream: write 16 outcomes", repeats: 200, ready: write_outcomes },
    Counted { name: "publish stream: read 16 outcomes", repeats: 200, ready: read_outcomes },
];
