//! Committed entries never change: all replicas have the same committed entry at an index.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::{Op, RecoveredShard, Recovery};
use hcube_protocol::command::batch_of;

use super::check;
use crate::machine::Machine;

const NAME: &str = "committed entries never change";
/// [`hcube_log::Entry::kind`] of a configuration change.
pub(super) const CONF: u8 = 1;

/// Identifies an entry by its hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct EntryDigest {
    term: u64,
    kind: u8,
    hash: u64,
    /// Hash of the batch, if the entry contains one.
    batch: Option<u64>,
}

impl EntryDigest {
    fn of(term: u64, kind: u8, data: &Bytes) -> Self {
        let batch = if kind == CONF { None } else { batch_of(data).map(|batch| hash(&batch)) };
        Self { term, kind, hash: hash(data), batch }
    }
}

pub(super) fn hash(bytes: &[u8]) -> u64 {
    (u64::from(crc32c::crc32c(bytes)) << 32) | bytes.len() as u64
}

/// The log of a replica as seen by its peer, including writes in progress.
struct ReplicaLog {
    replica: ReplicaId,
    base: u64,
    entries: VecDeque<EntryDigest>,
    commit: u64,
}

/// The committed entries of a shard.
#[derive(Default)]
struct CommittedShard {
    entries: BTreeMap<u64, EntryDigest>,
    confs: BTreeSet<u64>,
    batches: BTreeMap<u64, u64>,
}

/// All committed entries, and the current logs of all replicas.
#[derive(Default)]
pub(crate) struct CommittedEntries {
    shards: BTreeMap<ShardId, CommittedShard>,
    replica_logs: BTreeMap<(usize, ShardId), ReplicaLog>,
}

impl CommittedEntries {
    pub fn on_start(&mut self, at: usize, machine: &Machine, recovery: &Recovery) {
        self.on_end(at);
        let Some(process) = machine.process() else { return };
        let reader = process.log.reader();
        for (shard, found) in &recovery.shards {
            let RecoveredShard { replica, base, entries, hard_state } = found;
            let digest = |entry: &hcube_log::RecoveredEntry| {
                let data = reader.read(entry.position).expect("what was recovered can be read");
                EntryDigest::of(entry.term, entry.kind, &data)
            };
            let entries = entries.iter().map(digest).collect();
            let replica_log = ReplicaLog { replica: *replica, base: base.index, entries, commit: base.index };
            self.replica_logs.insert((at, *shard), replica_log);
            self.on_commit(at, *shard, hard_state.commit);
        }
    }

    pub fn on_end(&mut self, at: usize) {
        self.replica_logs.retain(|(machine, _), _| *machine != at);
    }

    pub fn on_write(&mut self, at: usize, op: &Op) {
        let shard = op.shard();
        match op {
            Op::Append { entries, .. } => {
                let Some(replica_log) = self.replica_logs.get_mut(&(at, shard)) else { return };
                let Some(first) = entries.first().map(|entry| entry.index) else { return };
                let keep = usize::try_from(first - replica_log.base - 1).expect("logs are short");
                let digests =
                    entries.iter().map(|entry| EntryDigest::of(entry.term, entry.kind, &entry.data));
                let digests: Vec<EntryDigest> = digests.collect();
                let below =
                    (first..=replica_log.commit).zip(&digests).zip(replica_log.entries.iter().skip(keep));
                for ((index, new), old) in below {
                    let replica = replica_log.replica;
                    check!(
                        NAME,
                        new == old,
                        "replica {replica} of shard {shard} changes its committed entry {index}"
                    );
                }
                let end = first + digests.len() as u64;
                check!(
                    NAME,
                    end > replica_log.commit,
                    "replica {} of shard {shard} truncates its log to {end}, but has committed entries up to {}",
                    replica_log.replica,
                    replica_log.commit
                );
                replica_log.entries.truncate(keep);
                replica_log.entries.extend(digests);
            }
            Op::HardState { hard_state, .. } => self.on_commit(at, shard, hard_state.commit),
            Op::Base { replica, base, .. } => {
                let fresh = || ReplicaLog { replica: *replica, base: 0, entries: VecDeque::new(), commit: 0 };
                let replica_log = self.replica_logs.entry((at, shard)).or_insert_with(fresh);
                if replica_log.replica != *replica {
                    *replica_log = fresh();
                }
                let gone =
                    usize::try_from(base.index.saturating_sub(replica_log.base)).expect("logs are short");
                let gone = if base.keep_tail {
                    gone.min(replica_log.entries.len())
                } else {
                    replica_log.entries.len()
                };
                replica_log.entries.drain(..gone);
                replica_log.base = base.index;
                replica_log.commit = replica_log.commit.max(base.index);
            }
            Op::Destroy { .. } | Op::Reset { .. } => _ = self.replica_logs.remove(&(at, shard)),
            Op::DropSalvage(_) | Op::Note(_) => {}
        }
    }

    /// A replica's commit index has advanced.
    pub fn on_commit(&mut self, at: usize, shard: ShardId, commit: u64) {
        let Some(replica_log) = self.replica_logs.get_mut(&(at, shard)) else { return };
        if commit <= replica_log.commit {
            return;
        }
        let agreed = self.shards.entry(shard).or_default();
        for index in replica_log.commit.max(replica_log.base) + 1..=commit {
            let at = usize::try_from(index - replica_log.base - 1).expect("logs are short");
            let Some(digest) = replica_log.entries.get(at).copied() else {
                super::violated(
                    NAME,
                    &format!(
                        "replica {} of shard {shard} commits entry {index}, which it does not have",
                        replica_log.replica
                    ),
                );
            };
            let first = *agreed.entries.entry(index).or_insert(digest);
            check!(
                NAME,
                first == digest,
                "entry {index} of shard {shard} is {digest:?} for replica {} and was {first:?}",
                replica_log.replica
            );
            if digest.kind == CONF {
                agreed.confs.insert(index);
            }
            if let Some(batch) = digest.batch {
                agreed.batches.entry(batch).or_insert(index);
            }
        }
        replica_log.commit = replica_log.commit.max(commit);
    }

    /// The term of a committed entry.
    pub fn term(&self, shard: ShardId, index: u64) -> Option<u64> {
        Some(self.shards.get(&shard)?.entries.get(&index)?.term)
    }

    /// The index of a committed batch.
    pub fn index_of(&self, shard: ShardId, batch: &Bytes) -> Option<u64> {
        self.shards.get(&shard)?.batches.get(&hash(batch)).copied()
    }

    /// The highest index that any replica considers committed.
    pub fn last(&self, shard: ShardId) -> u64 {
        let last = self.shards.get(&shard).and_then(|agreed| agreed.entries.last_key_value());
        last.map(|(index, _)| *index).unwrap_or_default()
    }

    /// The index of the last configuration change up to `index`, or 0 for the initial configuration.
    pub fn conf_index(&self, shard: ShardId, index: u64) -> u64 {
        let confs = self.shards.get(&shard).map(|agreed| &agreed.confs);
        confs.and_then(|confs| confs.range(..=index).next_back()).copied().unwrap_or_default()
    }
}
