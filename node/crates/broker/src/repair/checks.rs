//! Checks parts of the disk, one at a time, and has the damaged ones replaced.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_log::{SortedFileId, SortedFileMeta};
use hcube_protocol::damage::{CheckedPart, DiskPart, FailedRead, RepairJob};
use hcube_protocol::{Action, FlushInput, Now};

use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::replicas::Replicas;

/// Ticks between two requests to replace a part, and after a check that has failed.
const RETRY_TICKS: u64 = 20;

#[derive(Debug, Default)]
pub(crate) struct PartChecks {
    suspects: BTreeSet<DiskPart>,
    /// The files from before the start. Opening them finds those that are truncated or missing.
    unopened: Vec<SortedFileId>,
    /// With whether the check reads the records.
    current: Option<(DiskPart, bool)>,
    next_tick: u64,
    damaged: BTreeMap<DiskPart, DamagedPart>,
    pub repaired: u64,
}

#[derive(Debug)]
struct DamagedPart {
    since_ms: u64,
    rewrite_tick: u64,
}

impl PartChecks {
    pub fn new(replicas: &Replicas) -> Self {
        let unopened = replicas.slots().values().flat_map(|replica| replica.files.keys().copied()).collect();
        Self { unopened, ..Self::default() }
    }

    pub fn is_idle(&self) -> bool {
        self.current.is_none() && self.suspects.is_empty()
    }

    pub fn damaged_since(&self) -> impl Iterator<Item = (DiskPart, u64)> {
        self.damaged.iter().map(|(part, damaged)| (*part, damaged.since_ms))
    }

    pub fn add_damaged(&mut self, part: DiskPart, now: Now) {
        self.damaged.entry(part).or_insert(DamagedPart { since_ms: now.mono_ms, rewrite_tick: 0 });
    }

    pub fn read_failed(&mut self, cx: &Context<'_>, FailedRead { part, record }: FailedRead) {
        let is_known = match record {
            Some((partition, offset)) => {
                cx.replicas.slots().values().any(|replica| replica.unreadable.at(partition, offset).is_some())
            }
            None => self.damaged.contains_key(&part),
        };
        if !is_known && self.current != Some((part, true)) {
            self.suspects.insert(part);
        }
    }

    pub fn log_renewed(&mut self) {
        if self.damaged.contains_key(&DiskPart::Log) {
            self.suspects.insert(DiskPart::Log);
        }
    }

    pub fn tick(&mut self, cx: &mut Context<'_>) {
        cx.replicas.prune_unreadable();
        let is_gone = |part: &DiskPart| *part != DiskPart::Log && file_of(cx, *part).is_none();
        self.repaired += self.damaged.extract_if(.., |part, _| is_gone(part)).count() as u64;
        for (part, damaged) in &mut self.damaged {
            let is_unchecked =
                self.suspects.contains(part) || self.current.is_some_and(|(current, _)| current == *part);
            let is_needed = cx.replicas.slots().values().any(|replica| replica.unreadable.has_part(*part));
            if !is_unchecked && !is_needed && damaged.rewrite_tick <= cx.env.ticks {
                damaged.rewrite_tick = cx.env.ticks + RETRY_TICKS;
                cx.notify(PeerNotice::Rewrite(*part));
            }
        }
    }

    pub fn start_next(&mut self, cx: &mut Context<'_>) {
        while self.current.is_none() && self.next_tick <= cx.env.ticks {
            if let Some(part) = self.suspects.pop_first() {
                // The frames of the log show more cheaply whether any record is damaged.
                self.start(cx, part, part != DiskPart::Log || self.damaged.contains_key(&part));
            } else if let Some(file) = self.unopened.pop() {
                self.start(cx, DiskPart::File(file), false);
            } else {
                return;
            }
        }
    }

    /// Does nothing for a file that is no longer in use.
    pub fn start(&mut self, cx: &mut Context<'_>, part: DiskPart, reads_records: bool) {
        let file = file_of(cx, part);
        if part == DiskPart::Log || file.is_some() {
            let chunks = if reads_records { chunks_in(cx.replicas, part) } else { Vec::new() };
            self.current = Some((part, reads_records));
            cx.actions.push(Action::Repair(RepairJob::Check { file, chunks }));
        }
    }

    pub fn checked(&mut self, cx: &mut Context<'_>, result: Option<CheckedPart>) {
        let (part, has_read_records) = self.current.take().expect("one check runs at a time");
        let Some(CheckedPart { damage, unreadable }) = result else {
            self.suspects.insert(part);
            self.next_tick = cx.env.ticks + RETRY_TICKS;
            return;
        };
        let is_ignored =
            unreadable.is_empty() && has_read_records && failpoints::is_enabled(Failpoint::DamagedLogKept);
        if part == DiskPart::Log && (damage.is_none() || is_ignored) {
            // Only a renewal removes what the scan has found at the start.
            self.repaired += u64::from(has_read_records && self.damaged.remove(&part).is_some());
        } else if damage.is_some() && (part == DiskPart::Log || file_of(cx, part).is_some()) {
            self.add_damaged(part, cx.env.now);
            self.suspects.extend((!has_read_records).then_some(part));
            for (shard, partition, offsets) in unreadable {
                if cx.replicas.slots().contains_key(&shard) {
                    cx.replicas.add_unreadable(shard, partition, offsets, part);
                }
            }
        }
    }
}

fn file_of(cx: &Context<'_>, part: DiskPart) -> Option<SortedFileMeta> {
    let DiskPart::File(id) = part else { return None };
    cx.replicas.slots().get(&id.shard)?.files.get(&id).copied()
}

fn chunks_in(replicas: &Replicas, part: DiskPart) -> Vec<(ShardId, FlushInput)> {
    let mut chunks = Vec::new();
    for (shard, replica) in replicas.slots().iter() {
        if matches!(part, DiskPart::File(file) if file.shard != *shard) {
            continue;
        }
        for (partition, state) in replica.slot.partitions() {
            for chunk in state.chunks().filter(|chunk| part == chunk.location.into()) {
                let source = replicas.log_source(*shard, chunk).or_else(|| replicas.source(*shard, chunk));
                chunks.extend(source.map(|source| {
                    (*shard, FlushInput { partition, first: chunk.first, bytes: chunk.bytes, source })
                }));
            }
        }
    }
    chunks
}
