//! Notices that the disk of this peer went back in time, as one from a snapshot does. See `docs/internals/repair.md`.
//!
//! Each pulse has a [`LogMark`] of its sender, and the newest one that the sender has seen of the receiver. Peers store those in a note in
//! their logs. A log that lacks a mark of its own went back.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId};
use hcube_log::{LogPosition, Recovery, SegmentPosition};
use hcube_protocol::command::LostEntries;
use hcube_protocol::{LogMark, PulseMarks};
use serde::{Deserialize, Serialize};

const RUNS_MAX: usize = 32;
/// After its start, a peer takes part in no election for this long, unless it has heard all other voters.
const GRACE_TICKS: u64 = 30;
/// The least time between two notes that only have newer marks.
const NOTE_TICKS: u64 = 1;

/// Encoded with postcard. A later version may append fields.
#[derive(Debug, Default, Serialize, Deserialize)]
struct PeerNote {
    generation: u32,
    /// The last starts of this peer, oldest first.
    runs: Vec<ProcessRun>,
    others: BTreeMap<NodeId, LogMark>,
    is_rewound: bool,
    reports: Vec<(ShardId, LostEntries)>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ProcessRun {
    id: u64,
    /// Where its writes begin.
    start: SegmentPosition,
    /// Whether runs before it may be missing from the note.
    follows_unknown: bool,
}

/// When the note must be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NoteUrgency {
    Stored,
    Soon,
    Now,
    /// No mark may be sent until it is durable.
    Synced,
}

#[derive(Debug)]
pub(crate) struct LogMarks {
    note: PeerNote,
    urgency: NoteUrgency,
    written_tick: u64,
    /// The write of a note that must be synced. Its number is `None` until it is known.
    syncing: Option<Option<u64>>,
    /// That of the newest durable entry.
    position: SegmentPosition,
    /// The nodes that have sent a pulse since the start, with their last mark of this peer.
    heard: BTreeMap<NodeId, Option<LogMark>>,
    /// Whether others may have marks of an earlier run.
    has_past: bool,
    /// When the wait for the other voters has ended.
    pub started_tick: Option<u64>,
    /// How often this process has noticed that its disk went back.
    pub old_disks: u64,
}

impl LogMarks {
    pub fn new(recovery: &Recovery, run: u64) -> Self {
        let stored: Option<PeerNote> =
            recovery.note.as_ref().and_then(|note| postcard::from_bytes(note).ok());
        let has_past = stored.is_some();
        let mut note = stored.unwrap_or_default();
        note.runs.push(ProcessRun {
            id: run,
            start: recovery.end,
            follows_unknown: recovery.damage.is_some(),
        });
        if note.runs.len() > RUNS_MAX {
            note.runs.remove(0);
            note.runs[0].follows_unknown = true;
        }
        Self {
            note,
            urgency: NoteUrgency::Synced,
            written_tick: 0,
            syncing: None,
            position: recovery.end,
            heard: BTreeMap::new(),
            has_past,
            started_tick: (!has_past).then_some(0),
            old_disks: 0,
        }
    }

    /// Whether a node has had the chance to say that the disk went back.
    pub fn has_heard(&self, node: NodeId) -> bool {
        !self.has_past || self.heard.contains_key(&node)
    }

    /// Ends the wait for the other voters, if it is time.
    pub fn review_start(&mut self, tick: u64, voters: impl FnOnce() -> BTreeSet<NodeId>) {
        if self.started_tick.is_none()
            && (tick >= GRACE_TICKS || voters().into_iter().all(|node| self.has_heard(node)))
        {
            self.started_tick = Some(tick);
        }
    }

    /// The marks in a pulse to a node.
    pub fn for_node(&self, node: NodeId) -> PulseMarks {
        let is_durable = self.urgency < NoteUrgency::Synced && self.syncing.is_none();
        let own = LogMark { generation: self.note.generation, run: self.run().id, position: self.position };
        PulseMarks {
            own: is_durable.then_some(own),
            yours: self.note.others.get(&node).copied(),
            checked: self.heard.get(&node).copied().flatten().filter(|_| is_durable),
        }
    }

    /// Whether a pulse is the first to show that its sender lacks this run. It then gets one at once, and not with the next beat: until it
    /// has stored the run, it cannot notice a snapshot from before the start.
    pub fn needs_reply(&self, from: NodeId, marks: PulseMarks) -> bool {
        self.heard.get(&from) != Some(&marks.yours)
            && marks.yours.is_none_or(|seen| seen.run != self.run().id)
    }

    /// Handles a pulse. Returns whether it shows that the disk went back.
    pub fn received(&mut self, from: NodeId, marks: PulseMarks) -> bool {
        self.heard.insert(from, marks.yours);
        let known = self.note.others.get(&from).copied();
        let urgency = match (known, marks.own) {
            (Some(known), Some(new)) if known.run == new.run => (new > known).then_some(NoteUrgency::Soon),
            // The evidence stays until the sender has seen it.
            _ => (known.is_none() || known == marks.checked).then_some(NoteUrgency::Now),
        };
        if let Some((new, urgency)) = marks.own.zip(urgency) {
            self.note.others.insert(from, new);
            self.urgency = self.urgency.max(urgency);
        }
        let Some(seen) = marks.yours else { return false };
        let went_back = !self.has(seen) && !failpoints::is_enabled(Failpoint::OldDiskTrusted);
        self.note.generation = self.note.generation.max(seen.generation);
        went_back
    }

    /// Whether the log has all up to a mark, or has been repaired since it was lost.
    fn has(&self, mark: LogMark) -> bool {
        let runs = &self.note.runs;
        mark.generation < self.note.generation
            || match runs.iter().position(|run| run.id == mark.run) {
                Some(at) => runs.get(at + 1).is_none_or(|next| mark.position <= next.start),
                None => runs.iter().any(|run| run.follows_unknown && mark.position <= run.start),
            }
    }

    fn run(&self) -> &ProcessRun {
        self.note.runs.last().expect("this process is a run")
    }

    /// Records that the disk went back. Returns whether this peer may have acknowledged entries without knowing that.
    pub fn went_back(&mut self) -> bool {
        let is_late =
            self.started_tick.is_some() && self.position > self.run().start && !self.note.is_rewound;
        self.note.generation += 1;
        self.old_disks += 1;
        self.set_rewound(true);
        is_late
    }

    /// Whether the untrusted replicas may lack entries although no frame is damaged.
    pub fn is_rewound(&self) -> bool {
        self.note.is_rewound
    }

    pub fn set_rewound(&mut self, is_rewound: bool) {
        if is_rewound || self.note.is_rewound {
            self.urgency = NoteUrgency::Synced;
        }
        self.note.is_rewound = is_rewound;
    }

    /// The losses that this peer has noticed, and that the metadata does not have yet.
    pub fn reports(&self) -> &[(ShardId, LostEntries)] {
        &self.note.reports
    }

    pub fn add_report(&mut self, shard: ShardId, lost: LostEntries) {
        if !failpoints::is_enabled(Failpoint::LossNotReported) {
            self.note.reports.push((shard, lost));
            self.urgency = NoteUrgency::Synced;
        }
    }

    pub fn remove_report(&mut self, id: u64) {
        self.note.reports.retain(|(_, lost)| lost.id != id);
        self.urgency = self.urgency.max(NoteUrgency::Now);
    }

    /// The note if it is due, and whether it needs no sync. A peer that is about to stop is `in_haste`.
    pub fn take_note(
        &mut self,
        tick: u64,
        is_full: bool,
        in_haste: bool,
        is_member: impl Fn(NodeId) -> bool,
    ) -> Option<(Bytes, bool)> {
        let is_due = match self.urgency {
            NoteUrgency::Stored => false,
            NoteUrgency::Soon => !is_full && (in_haste || tick >= self.written_tick + NOTE_TICKS),
            NoteUrgency::Now | NoteUrgency::Synced => true,
        };
        if !is_due {
            return None;
        }
        let may_wait = std::mem::replace(&mut self.urgency, NoteUrgency::Stored) < NoteUrgency::Synced;
        if !may_wait {
            self.syncing = Some(None);
        }
        self.written_tick = tick;
        self.note.others.retain(|node, _| is_member(*node));
        Some((postcard::to_extend(&self.note, Vec::new()).expect("a note can be encoded").into(), may_wait))
    }

    pub fn write_started(&mut self, number: u64) {
        self.syncing = self.syncing.map(|known| known.or(Some(number)));
    }

    /// Writes with entries are synced. Returns whether the note that the marks have waited for is now durable.
    pub fn written(&mut self, number: u64, entries: &[LogPosition]) -> bool {
        let synced = self.syncing.take_if(|known| known.is_some_and(|known| known <= number));
        if let Some(last) = entries.last() {
            self.position = SegmentPosition { segment: last.segment, offset: last.offset };
        }
        synced.is_some()
    }
}

#[cfg(test)]
mod tests;
