//! An in-memory model of the log, to compare the real one with.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_core::conf::ConfState;
use hcube_core::ids::{ReplicaId, ShardId};
use hcube_core::rng::Rng;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::{Base, Config, Entry, HardState, Log, Op, Recovery};

/// Small segments, so that a few batches fill several.
pub const SMALL: Config = Config { segment_bytes: 4096, sealed_segments_target: 2 };

/// Expected state of a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelShard {
    pub replica: ReplicaId,
    pub hard_state: HardState,
    pub base: Base,
    pub entries: Vec<Entry>,
}

/// Expected contents of a log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct State {
    pub shards: BTreeMap<ShardId, ModelShard>,
    pub tombstones: BTreeSet<(ShardId, ReplicaId)>,
}

/// The expected state, and every state that a crash may leave instead: those after each frame since the last sync.
#[derive(Debug, Clone, Default)]
pub struct Model {
    pub now: State,
    pub possible: Vec<State>,
}

impl State {
    /// The recovered state, with the entries' data read from the disk.
    pub fn of(log: &Log<FaultyDisk>, recovery: &Recovery) -> Self {
        let reader = log.reader();
        let shards = recovery.shards.iter().map(|(id, shard)| {
            let entry = |entry: &hcube_log::RecoveredEntry| Entry {
                index: entry.index,
                term: entry.term,
                kind: entry.kind,
                data: reader.read(entry.position).unwrap(),
            };
            let entries = shard.entries.iter().map(entry).collect();
            let (replica, hard_state, base) = (shard.replica, shard.hard_state, shard.base.clone());
            (*id, ModelShard { replica, hard_state, base, entries })
        });
        Self { shards: shards.collect(), tombstones: recovery.tombstones.clone() }
    }

    fn apply_entry(&mut self, id: ShardId, entry: &Entry) {
        let shard = self.shards.get_mut(&id).unwrap();
        shard.entries.retain(|old| old.index < entry.index);
        shard.entries.push(entry.clone());
    }

    /// Applies any operation except appends.
    fn apply(&mut self, op: &Op) {
        match op {
            Op::Append { .. } => unreachable!("entries are applied one by one"),
            Op::HardState { shard, hard_state } => {
                self.shards.get_mut(shard).unwrap().hard_state = *hard_state;
            }
            Op::Base { shard, replica, base } => {
                let old = self.shards.remove(shard);
                let (hard_state, mut entries) =
                    old.map(|old| (old.hard_state, old.entries)).unwrap_or_default();
                entries.retain(|entry| base.keep_tail && entry.index > base.index);
                let base = Base { keep_tail: true, ..base.clone() };
                self.shards.insert(*shard, ModelShard { replica: *replica, hard_state, base, entries });
            }
            Op::Reset { .. } | Op::DropSalvage(_) | Op::Note(_) => unreachable!("`rewind.rs` tests these"),
            Op::Destroy { shard, replica } => {
                self.tombstones.insert((*shard, *replica));
                if self.shards.get(shard).is_some_and(|existing| existing.replica == *replica) {
                    self.shards.remove(shard);
                }
            }
        }
    }
}

impl Model {
    pub fn write(&mut self, ops: &[Op]) {
        for op in ops {
            if let Op::Append { shard, entries } = op {
                for entry in entries {
                    self.possible.push(self.now.clone());
                    self.now.apply_entry(*shard, entry);
                }
            } else {
                self.possible.push(self.now.clone());
                self.now.apply(op);
            }
        }
    }

    pub fn sync(&mut self) {
        self.possible.clear();
    }

    /// Asserts that the recovered state is possible, and continues from it.
    pub fn recover(&mut self, recovered: State, context: &str) {
        assert!(
            recovered == self.now || self.possible.contains(&recovered),
            "{context}: recovered {recovered:#?}\nwhich is none of {} states up to {:#?}",
            self.possible.len(),
            self.now
        );
        *self = Self { now: recovered, possible: Vec::new() };
    }
}

/// Opens the log and asserts that it has no damage.
pub fn open(disk: &FaultyDisk) -> (Log<FaultyDisk>, State) {
    let (log, recovery) = Log::open(disk.clone(), SMALL).unwrap();
    assert_eq!(recovery.damage, None);
    let state = State::of(&log, &recovery);
    (log, state)
}

/// Number of recycled files.
pub fn recycled(disk: &FaultyDisk) -> usize {
    disk.files().iter().filter(|(path, _)| path.ends_with("-recycled.tmp")).count()
}

pub fn base(index: u64, state: &[u8], keep_tail: bool) -> Base {
    let conf = ConfState::simple(vec![ReplicaId(1), ReplicaId(2), ReplicaId(index + 3)], vec![]);
    Base { index, term: index / 3, conf, state: Bytes::copy_from_slice(state), files: vec![], keep_tail }
}

pub fn create(shard: u32, replica: u64) -> Op {
    Op::Base { shard: ShardId(shard), replica: ReplicaId(replica), base: base(0, b"born", false) }
}

pub fn append(shard: u32, indices: std::ops::RangeInclusive<u64>, bytes: usize) -> Op {
    let entry = |index: u64| Entry {
        index,
        term: index / 2,
        kind: (index % 5) as u8,
        data: vec![(index % 251) as u8 ^ shard as u8; bytes].into(),
    };
    Op::Append { shard: ShardId(shard), entries: indices.map(entry).collect() }
}

pub fn vote(shard: u32, term: u64, vote: u64) -> Op {
    Op::HardState { shard: ShardId(shard), hard_state: HardState { term, vote, commit: term } }
}

pub fn flush(shard: u32, replica: u64, index: u64) -> Op {
    Op::Base { shard: ShardId(shard), replica: ReplicaId(replica), base: base(index, b"flushed", true) }
}

/// A random operation that is valid in this state.
pub fn random_op(state: &State, rng: &mut Rng) -> Vec<Op> {
    let shard = 1 + rng.below(4) as u32;
    let id = ShardId(shard);
    let Some(existing) = state.shards.get(&id) else {
        let born = state.tombstones.iter().filter(|(dead, _)| *dead == id).count() as u64;
        return vec![create(shard, 10 + born)];
    };
    let last = existing.entries.last().map_or(existing.base.index, |entry| entry.index);
    let replica = existing.replica.0;
    match rng.below(20) {
        0 => vec![Op::Destroy { shard: id, replica: existing.replica }],
        1 => {
            let snapshot = base(last + rng.below(5), &[3; 200], false);
            vec![Op::Base { shard: id, replica: existing.replica, base: snapshot }]
        }
        2..=4 => vec![flush(shard, replica, existing.base.index + rng.below(last - existing.base.index + 1))],
        5..=8 => vec![vote(shard, rng.below(100), rng.below(3))],
        9 => {
            let first = existing.base.index + 1 + rng.below(last - existing.base.index + 1);
            vec![append(shard, first..=first + rng.below(3), rng.below(600) as usize)]
        }
        _ => {
            let entries = append(shard, last + 1..=last + 1 + rng.below(4), rng.below(600) as usize);
            vec![vote(shard, rng.below(100), 1), entries]
        }
    }
}
