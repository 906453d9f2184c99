//! Stores outside of the segments where the log and its shards end, so that damage cannot hide that.

use std::collections::BTreeMap;
use std::io;

use hcube_core::ids::ShardId;

use super::Log;
use crate::disk::Disk;
use crate::ops::HardState;
use crate::recovery::{Certainty, Damage};
use crate::shard_ends::ShardEnd;
use crate::{end_mark, segment};

/// The ends of the shards are synced after this many calls of [`Log::mark_end`] without a write. No publish waits for that sync then.
const IDLE_MARKS: u32 = 5;

impl<D: Disk> Log<D> {
    /// Stores how far the log is durable, and where each shard ends. Call it a few times a second.
    pub fn mark_end(&mut self) {
        // A segment without a frame is not part of the log yet.
        if self.durable.offset <= segment::HEADER_BYTES {
            return;
        }
        let is_new_segment = self.marked_end.is_none_or(|marked| marked.segment != self.durable.segment);
        self.idle_marks = self.idle_marks.saturating_add(1);
        // The log works without these files, and its own writes report a disk that fails.
        if self.marked_end != Some(self.durable) {
            let _optional = end_mark::store(&self.disk, self.salt, self.durable, is_new_segment);
            self.marked_end = Some(self.durable);
            self.idle_marks = 0;
        }
        let _optional = self.store_shard_ends(is_new_segment || self.idle_marks >= IDLE_MARKS);
    }

    fn store_shard_ends(&mut self, syncs: bool) -> io::Result<()> {
        // During a repair, the ends from its start stay. They have what the untrusted replicas had before.
        let is_repairing = self.has_unmarked_damage || self.untrusted().next().is_some();
        if self.shard_ends.position != Some(self.durable) && self.head == self.durable && !is_repairing {
            let ends = self.trusted_ends().collect();
            self.shard_ends.store(&self.disk, self.salt, self.durable, &ends)?;
            if self.idle_marked {
                self.shard_ends.seal(&self.disk, self.salt)?;
            }
        }
        if syncs { self.shard_ends.sync(&self.disk) } else { Ok(()) }
    }

    /// Stores what the scan has found. A later scan could not find it again, because the repair overwrites and reclaims frames.
    pub(super) fn store_salvaged_ends(&mut self, damage: &Damage) -> io::Result<()> {
        let mut ends: BTreeMap<_, _> =
            self.trusted_ends().filter(|(shard, _)| !damage.concerns(*shard)).collect();
        for (shard, salvage) in
            damage.shards.iter().filter(|(_, salvage)| salvage.certainty == Certainty::Exact)
        {
            let replica = self.shards.get(shard).map(|index| index.replica).unwrap_or_default();
            let hard_state = HardState { term: salvage.term, vote: HardState::UNTRUSTED, commit: 0 };
            ends.insert(*shard, ShardEnd { replica, hard_state, last: salvage.last, is_salvaged: true });
        }
        self.shard_ends.break_seal(&self.disk);
        self.shard_ends.store(&self.disk, self.salt, self.durable, &ends)?;
        self.shard_ends.sync(&self.disk)
    }

    /// The replicas whose hard state marks them.
    pub(super) fn untrusted(&self) -> impl Iterator<Item = ShardId> {
        let is_marked = |hard_state: (HardState, u64)| hard_state.0.vote == HardState::UNTRUSTED;
        self.shards
            .iter()
            .filter(move |(_, shard)| shard.hard_state.is_some_and(is_marked))
            .map(|(id, _)| *id)
    }

    fn trusted_ends(&self) -> impl Iterator<Item = (ShardId, ShardEnd)> {
        self.shards.iter().filter_map(|(id, shard)| {
            let (hard_state, _) = shard.hard_state.filter(|(found, _)| found.vote != HardState::UNTRUSTED)?;
            let last = (shard.last_term, shard.last());
            Some((*id, ShardEnd { replica: shard.replica, hard_state, last, is_salvaged: false }))
        })
    }
}
