//! A simulated disk that stores one shard and checks the same rules as the log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_consensus::EntryKind;
use hcube_core::ids::ReplicaId;
use hcube_log::{Base, Entry, HardState, LogPosition, Op, RecoveredEntry, RecoveredShard};

use super::cluster::{AppliedEntry, decode_state};

/// The persistent data of a node.
#[derive(Debug, Default)]
pub struct SimulatedDisk {
    pub stored: Option<StoredReplica>,
    pub tombstones: BTreeSet<ReplicaId>,
    /// Data by segment number. Each entry has its own segment.
    segments: BTreeMap<u64, Bytes>,
}

/// The stored state of a replica.
#[derive(Debug, Clone)]
pub struct StoredReplica {
    pub replica: ReplicaId,
    pub base: Base,
    pub hard_state: HardState,
    pub entries: Vec<(Entry, LogPosition)>,
}

impl StoredReplica {
    fn last(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    fn truncate(&mut self, first: u64) {
        assert!(first > self.base.index && first <= self.last() + 1, "entries have no gaps");
        self.entries.truncate(usize::try_from(first - self.base.index - 1).unwrap());
    }
}

impl SimulatedDisk {
    /// Applies an operation. Only the first `entries_max` entries of an append are written. Returns their positions.
    pub fn write(&mut self, op: &Op, entries_max: usize) -> Vec<LogPosition> {
        match op {
            Op::Append { entries, .. } => {
                let mut positions = Vec::new();
                for entry in entries.iter().take(entries_max) {
                    let segment = self.segments.len() as u64 + 1;
                    let length = u32::try_from(entry.data.len()).unwrap();
                    let position = LogPosition { segment, offset: 0, length };
                    self.segments.insert(segment, entry.data.clone());
                    let stored = self.stored.as_mut().expect("only a replica appends");
                    stored.truncate(entry.index);
                    stored.entries.push((entry.clone(), position));
                    positions.push(position);
                }
                return positions;
            }
            Op::Reset { .. } | Op::DropSalvage(_) | Op::Note(_) => unreachable!("only a peer writes these"),
            Op::HardState { hard_state, .. } => {
                let stored = self.stored.as_mut().expect("only a replica has a hard state");
                assert!(hard_state.term >= stored.hard_state.term, "terms never decrease");
                stored.hard_state = *hard_state;
            }
            Op::Base { replica, base, .. } => self.write_base(*replica, base),
            Op::Destroy { replica, .. } => {
                self.tombstones.insert(*replica);
                self.stored.take_if(|stored| stored.replica == *replica);
            }
        }
        Vec::new()
    }

    fn write_base(&mut self, replica: ReplicaId, base: &Base) {
        assert!(!self.tombstones.contains(&replica), "a destroyed replica never comes back");
        let (base, keep) = (Base { keep_tail: true, ..base.clone() }, base.keep_tail);
        let new = StoredReplica {
            replica,
            base: base.clone(),
            hard_state: HardState::default(),
            entries: Vec::new(),
        };
        let stored = self.stored.get_or_insert(new);
        assert_eq!(stored.replica, replica, "the other replica is destroyed first");
        assert!(base.index >= stored.base.index, "the base never decreases");
        stored.entries.retain(|(entry, _)| keep && entry.index > base.index);
        stored.base = base;
    }

    pub fn read(&self, position: LogPosition) -> Bytes {
        self.segments[&position.segment].clone()
    }

    /// The result of a log scan.
    pub fn recover(&self) -> Option<RecoveredShard> {
        let stored = self.stored.as_ref()?;
        let entry = |(entry, position): &(Entry, LogPosition)| RecoveredEntry {
            index: entry.index,
            term: entry.term,
            kind: entry.kind,
            position: *position,
        };
        Some(RecoveredShard {
            replica: stored.replica,
            hard_state: stored.hard_state,
            base: stored.base.clone(),
            entries: stored.entries.iter().map(entry).collect(),
        })
    }

    /// The state machine after applying all committed entries.
    pub fn replay(&self) -> Vec<AppliedEntry> {
        let Some(stored) = &self.stored else { return Vec::new() };
        let mut state = decode_state(stored.base.state.clone());
        for (entry, _) in &stored.entries {
            if entry.index <= stored.hard_state.commit {
                let kind = EntryKind::of(entry.kind, &entry.data).unwrap();
                let (index, term, data) = (entry.index, entry.term, entry.data.clone());
                state.push(AppliedEntry { index, term, conf: kind != EntryKind::Normal, data });
            }
        }
        state
    }
}
