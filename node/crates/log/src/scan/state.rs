//! Replays frames into the state of all shards.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader};
use hcube_core::ids::{ReplicaId, ShardId};

use super::partial::PartialShard;
use crate::frame::{COPY, CREATE, FrameHeader, FrameKind, KEEP_TAIL, RESET, base};
use crate::log::ShardIndex;
use crate::ops::{HardState, LogPosition};
use crate::recovery::{Certainty, Damage, RecoveredEntry, RecoveredShard, SegmentPosition};
use crate::shard_ends::ShardEnd;

/// The state after the frames so far.
#[derive(Debug, Default)]
pub(crate) struct ScanState {
    shards: BTreeMap<ShardId, PartialShard>,
    tombstones: BTreeMap<(ShardId, ReplicaId), u64>,
    has_gap: bool,
    /// The last readable note, with its segment.
    pub(crate) note: Option<(Bytes, u64)>,
    pub(crate) damaged: Vec<SegmentPosition>,
    /// Segments below this one are not needed.
    pub(crate) low: u64,
    /// The highest position known to be durable.
    pub(crate) frontier: Option<SegmentPosition>,
}

/// The result of a scan.
pub(crate) struct Finished {
    pub(crate) recovered: BTreeMap<ShardId, RecoveredShard>,
    pub(crate) shards: BTreeMap<ShardId, ShardIndex>,
    pub(crate) tombstones: BTreeMap<(ShardId, ReplicaId), u64>,
    pub(crate) damage: Option<Damage>,
}

impl ScanState {
    pub(crate) fn new() -> Self {
        Self { low: 1, ..Self::default() }
    }

    /// Applies a frame whose payload is at `at`. `payload` is `None` if it is damaged.
    pub(crate) fn apply(
        &mut self,
        kind: FrameKind,
        header: &FrameHeader,
        payload: Option<&[u8]>,
        at: LogPosition,
    ) -> Result<(), DecodeError> {
        let id = ShardId(header.shard);
        let FrameHeader { term, index, flags, .. } = *header;
        match (kind, payload) {
            (FrameKind::Frontier, _) => self.frontier = self.frontier.max(Some(frontier(header)?)),
            (FrameKind::Entry, _) => self
                .partial(id)
                .add_entry(RecoveredEntry { index, term, kind: flags, position: at }, payload.is_some()),
            (FrameKind::HardState, _) => {
                self.partial(id).add_hard_state(term, payload.map(vote).transpose()?, index, at.segment)
            }
            (FrameKind::Base, Some(payload)) => {
                let (replica, base) = base::decode(header, Bytes::copy_from_slice(payload))?;
                if flags & RESET == 0 {
                    self.partial(id).add_base(replica, base, at, flags & CREATE != 0);
                } else {
                    self.partial(id).reset(replica, base, at);
                }
            }
            (FrameKind::Base, None) => self.partial(id).add_damaged_base(term, index, flags & KEEP_TAIL != 0),
            (FrameKind::Destroy, _) => {
                self.tombstones.insert((id, ReplicaId(index)), at.segment);
                if flags & COPY == 0 {
                    self.shards.remove(&id);
                }
            }
            (FrameKind::LowWatermark, _) => self.low = self.low.max(index),
            (FrameKind::Note, Some(payload)) => {
                self.note = Some((Bytes::copy_from_slice(payload), at.segment))
            }
            (FrameKind::Note, None) => {}
        }
        Ok(())
    }

    /// Records that frames of any shards are gone.
    pub(crate) fn gap(&mut self, position: SegmentPosition) {
        self.damaged.push(position);
        self.hide_ends();
    }

    /// Records that the last gap reaches beyond the current position.
    pub(crate) fn hide_ends(&mut self) {
        self.has_gap = true;
        self.shards.values_mut().for_each(PartialShard::gap);
    }

    pub(crate) fn add_end(&mut self, shard: ShardId, end: &ShardEnd) {
        self.partial(shard).add_end(end);
    }

    /// Records that the oldest segments are gone.
    pub(crate) fn start_is_lost(&mut self) {
        self.damaged.insert(0, SegmentPosition { segment: self.low, offset: 0 });
        self.has_gap = true;
        self.shards.values_mut().for_each(PartialShard::start_is_lost);
    }

    fn partial(&mut self, id: ShardId) -> &mut PartialShard {
        self.shards.entry(id).or_insert_with(|| PartialShard::new(self.has_gap))
    }

    pub(crate) fn finish(self) -> Finished {
        let mut damage = Damage {
            positions: self.damaged,
            shards: BTreeMap::new(),
            unseen: if self.has_gap { Certainty::Unknown } else { Certainty::Exact },
        };
        let mut recovered = BTreeMap::new();
        let mut shards = BTreeMap::new();
        for (id, mut partial) in self.shards {
            let (entries, salvage) = partial.finish();
            if let Some((replica, mut base, position)) = partial.base {
                base.keep_tail = true;
                let mut index = ShardIndex {
                    replica,
                    content: Arc::new(base.clone()),
                    base: position,
                    hard_state: partial.hard_state,
                    runs: Vec::new(),
                    last_term: entries.last().map_or(base.term, |entry| entry.term),
                };
                entries.iter().for_each(|entry| index.push(entry.index, entry.position.segment));
                let hard_state = match &salvage {
                    Some(salvage) => {
                        HardState { term: salvage.term, vote: HardState::UNTRUSTED, commit: index.last() }
                    }
                    None => partial.hard_state.map(|(hard_state, _)| hard_state).unwrap_or_default(),
                };
                shards.insert(id, index);
                recovered.insert(id, RecoveredShard { replica, hard_state, base, entries });
            }
            damage.shards.extend(salvage.map(|salvage| (id, salvage)));
        }
        let damage = Some(damage).filter(|damage| !damage.positions.is_empty() || !damage.shards.is_empty());
        Finished { recovered, shards, tombstones: self.tombstones, damage }
    }
}

fn vote(payload: &[u8]) -> Result<u64, DecodeError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(payload));
    let vote = reader.u64("vote")?;
    reader.finish()?;
    Ok(vote)
}

/// The durable position in a frontier frame.
pub(crate) fn frontier(header: &FrameHeader) -> Result<SegmentPosition, DecodeError> {
    let offset = u32::try_from(header.index).map_err(|_| DecodeError::Invalid("frontier offset"))?;
    Ok(SegmentPosition { segment: header.term, offset })
}
