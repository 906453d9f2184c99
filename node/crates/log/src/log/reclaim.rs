//! Reclaims old segments: copies the latest state that they hold to the head of the log, then removes them.

use std::sync::Arc;

use super::{Log, ShardIndex};
use crate::disk::Disk;
use crate::error::WriteError;

/// A segment is reclaimed even from a short log if at most one in this many of its bytes has to be copied.
const COPY_SHARE: u64 = 8;

impl<D: Disk> Log<D> {
    /// Removes the oldest segments that hold no entry above its shard's base. Returns how many.
    ///
    /// First copies every hard state, base, tombstone and note whose latest version is in them to the head of the log.
    /// Their files are deleted or recycled. Syncs earlier writes. A crash leaves either the old copies or the new
    /// ones.
    pub fn reclaim(&mut self) -> Result<usize, WriteError> {
        self.sync()?;
        let old = self.reclaimable();
        for number in &old {
            // One at a time, to limit memory: the states of all shards together may be large.
            // Damage may have left a gap in the numbers.
            let next = self.sizes.range(number + 1..).next().map_or(number + 1, |(next, _)| *next);
            self.copy_to_head(next)?;
            self.sync()?;
            self.remove_segment(*number)?;
        }
        if self.full && !old.is_empty() {
            // Another error than a full disk shows up when a batch needs the segment.
            let _ = self.allocate_reserve().and_then(|_| self.preallocate_segment());
        }
        Ok(old.len())
    }

    /// The oldest sealed segments that are pinned neither by entries nor by damage, as long as copying their latest
    /// states pays off. Without that limit an idle log with large states would copy them forever.
    pub(super) fn reclaimable(&self) -> Vec<u64> {
        if self.has_unmarked_damage || self.untrusted().any(|shard| !self.without_salvage.contains(&shard)) {
            return Vec::new();
        }
        let entries = self.shards.values().filter_map(ShardIndex::oldest_needed);
        let end = entries.chain([self.head.segment]).min().unwrap_or(self.head.segment);
        let mut excess = self.excess_segments();
        let pays_off = |(number, bytes): &(&u64, &u64)| {
            let is_excess = excess > 0;
            excess = excess.saturating_sub(1);
            is_excess || self.base_bytes_in(**number) <= **bytes / COPY_SHARE
        };
        self.sizes.range(..end).take_while(pays_off).map(|(number, _)| *number).collect()
    }

    /// Number of sealed segments above the limit, or of those that a renewal deletes.
    ///
    /// The limit is the configured number, or 0 on a full disk, plus space for twice the latest states of all shards.
    /// That makes copying a state the exception.
    pub(super) fn excess_segments(&self) -> usize {
        let states: u64 = self.shards.values().map(|shard| u64::from(shard.base.length)).sum();
        let for_states = usize::try_from(2 * states / self.config.segment_bytes).unwrap_or(usize::MAX);
        let limit = for_states + if self.full { 0 } else { self.config.sealed_segments_target };
        let renewed = self.sizes.range(..self.head.segment.min(self.renewed_below())).count();
        self.sizes.range(..self.head.segment).count().saturating_sub(limit).max(renewed)
    }

    /// Total size of the latest shard states in a segment, in bytes.
    fn base_bytes_in(&self, segment: u64) -> u64 {
        let here = self.shards.values().filter(|shard| shard.base.segment == segment);
        here.map(|shard| u64::from(shard.base.length)).sum()
    }

    /// Copies everything whose latest version is below segment `end`, and marks the segments below as not needed.
    fn copy_to_head(&mut self, end: u64) -> Result<(), WriteError> {
        let bases = self.shards.iter().filter(|(_, shard)| shard.base.segment < end);
        let bases: Vec<_> = bases.map(|(id, shard)| (*id, Arc::clone(&shard.content))).collect();
        let note = self.note.clone().filter(|(_, segment)| *segment < end);
        let mut builder = self.begin_batch()?;
        builder.add_low_watermark(end);
        if let Some((note, _)) = &note {
            builder.note(note)?;
        }
        for (id, base) in &bases {
            builder.copy_base(*id, base)?;
        }
        for (id, shard) in &self.shards {
            if let Some((hard_state, segment)) = shard.hard_state
                && segment < end
            {
                builder.copy_hard_state(*id, hard_state)?;
            }
        }
        for ((id, replica), _) in self.tombstones.iter().filter(|(_, segment)| **segment < end) {
            builder.copy_tombstone(*id, *replica);
        }
        let batch = builder.finish();
        self.write_frames(&batch)?;
        self.apply_changes(batch.changes);
        Ok(())
    }
}
