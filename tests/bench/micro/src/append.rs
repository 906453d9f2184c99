//! Counts the instructions of appends, for `tests/bench/regress`.
//!
//! Runs on a real disk: work of the kernel is not counted, while the work of an in-memory disk would be.

use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::disk::RealDisk;
use hcube_log::{Base, Config, Entry, Log, Op};

use crate::counted::{Counted, Step, repeat};

/// Large enough that no other segment is allocated while counting.
const SEGMENT_BYTES: u64 = 32 << 20;

/// A log in a temporary directory.
struct TempLog {
    log: Log<RealDisk>,
    dir: std::path::PathBuf,
}

impl Drop for TempLog {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn log(shards: u32) -> TempLog {
    let dir = std::env::temp_dir().join(format!("hcube-append-{}", std::process::id()));
    let disk = RealDisk::open(&dir).unwrap();
    let (mut log, _) = Log::open(disk, Config { segment_bytes: SEGMENT_BYTES, ..Config::default() }).unwrap();
    let base = |shard| Op::Base { shard: ShardId(shard), replica: ReplicaId(1), base: Base::default() };
    log.write(&(0..shards).map(base).collect::<Vec<_>>()).unwrap();
    log.sync().unwrap();
    TempLog { log, dir }
}

/// Writes an entry to each shard in one batch, and syncs it.
fn append<const SHARDS: u32, const BYTES: usize>() -> Step {
    let (mut temp, mut index) = (log(SHARDS), 0);
    let data = bytes::Bytes::from(vec![7; BYTES]);
    repeat(move || {
        index += 1;
        let entry = || Entry { index, term: 1, kind: 0, data: data.clone() };
        let op = |shard| Op::Append { shard: ShardId(shard), entries: vec![entry()] };
        let positions = temp.log.write(&(0..SHARDS).map(op).collect::<Vec<_>>()).unwrap();
        temp.log.sync().unwrap();
        positions
    })
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "log: append 256 B and sync", repeats: 50, ready: append::<1, 256> },
    Counted { name: "log: append 64 KiB and sync", repeats: 50, ready: append::<1, { 64 << 10 }> },
    Counted { name: "log: append 256 B to each of 64 shards, sync", repeats: 50, ready: append::<64, 256> },
];
