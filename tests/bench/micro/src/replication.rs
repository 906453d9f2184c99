//! Instruction counts of Raft on three nodes, without log, encoding and network. Run by `tests/bench/regress`.

use bytes::Bytes;
use hcube_core::ids::ShardId;

use crate::counted::{Counted, Step, repeat};
use crate::trio::Trio;

/// Replicates one entry per shard, from the proposal until all nodes have applied it.
fn replicate<const SHARDS: u32>() -> Step {
    let mut trio = Trio::new(SHARDS);
    let data = Bytes::from(vec![7; 4096]);
    repeat(move || {
        for shard in 0..SHARDS {
            trio.leader().propose(ShardId(shard), data.clone()).unwrap();
        }
        trio.settle();
    })
}

/// One tick of a leader without anything to replicate.
fn idle<const SHARDS: u32>() -> Step {
    let mut trio = Trio::new(SHARDS);
    repeat(move || {
        trio.leader().tick();
        trio.settle()
    })
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "raft: an entry on three nodes", repeats: 200, ready: replicate::<1> },
    Counted { name: "raft: an entry each of 64 shards on three nodes", repeats: 10, ready: replicate::<64> },
    Counted { name: "raft: a tick of a leader of 64 idle shards", repeats: 20, ready: idle::<64> },
];
