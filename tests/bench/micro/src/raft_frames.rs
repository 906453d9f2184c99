//! Encoding and decoding of frames with Raft messages. Counted by `tests/bench/regress`.

use std::hint::black_box;

use bytes::Bytes;
use hcube_core::ids::{NodeId, ShardId};
use hcube_protocol::Frame;

use crate::counted::{Counted, Step, repeat};
use crate::trio::Trio;

/// The messages of a leader of this many shards to one follower, after `action`.
fn raft(shards: u32, action: impl FnOnce(&mut Trio)) -> Frame {
    let mut trio = Trio::new(shards);
    action(&mut trio);
    let messages = trio.leaders_messages().into_iter().filter(|message| message.to == NodeId(2));
    let envelopes: Vec<_> = messages.map(|message| message.envelope).collect();
    assert!(!envelopes.is_empty(), "the leader sends messages");
    Frame::Raft(envelopes)
}

fn append() -> Frame {
    raft(1, |trio| {
        for _ in 0..16 {
            trio.leader().propose(ShardId(0), Bytes::from(vec![7; 4096])).unwrap();
        }
    })
}

fn heartbeats() -> Frame {
    raft(64, |trio| {
        (0..hcube_consensus::HEARTBEAT_TICKS).for_each(|_| trio.leader().tick());
    })
}

fn encode(frame: fn() -> Frame) -> Step {
    let frame = frame();
    repeat(move || black_box(&frame).encode())
}

fn decode(frame: fn() -> Frame) -> Step {
    let bytes = Bytes::from(frame().encode());
    repeat(move || Frame::decode(black_box(&bytes).clone()).unwrap())
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "frame: encode Raft's 16 entries of 4 KiB", repeats: 100, ready: || encode(append) },
    Counted { name: "frame: decode Raft's 16 entries of 4 KiB", repeats: 100, ready: || decode(append) },
    Counted { name: "frame: encode heartbeats of 64 shards", repeats: 100, ready: || encode(heartbeats) },
    Counted { name: "frame: decode heartbeats of 64 shards", repeats: 100, ready: || decode(heartbeats) },
];
