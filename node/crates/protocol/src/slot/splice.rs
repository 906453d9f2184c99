//! Replaces the chunks of some offsets, because their records are damaged.

use std::ops::Range;

use super::SlotStateMachine;
use super::marks::CompactionMarks;
use super::partition::Chunk;
use crate::PartitionId;

impl SlotStateMachine {
    /// Without a new chunk, the offsets must be the first ones. They begin and end between batches, or in holes.
    pub fn splice(
        &mut self,
        id: PartitionId,
        offsets: Range<u64>,
        new: Option<Chunk>,
        marks: CompactionMarks,
    ) {
        let partition = self.partitions.get_mut(&id).expect("the partition is open");
        let mut chunks: Vec<Chunk> = partition.chunks().copied().collect();
        let at = chunks.partition_point(|chunk| chunk.end <= offsets.start)
            ..chunks.partition_point(|chunk| chunk.first < offsets.end);
        let parts = parts(&chunks[at.clone()], &offsets, new);
        chunks.splice(at, parts);
        chunks.retain(|chunk| chunk.end > partition.log_start());
        partition.set_chunks(chunks);
        partition.set_marks(marks);
    }
}

/// What remains of the old chunks before and after the offsets, with the new chunk in between.
fn parts(old: &[Chunk], offsets: &Range<u64>, new: Option<Chunk>) -> Vec<Chunk> {
    let (Some(first), Some(last)) = (old.first(), old.last()) else { return Vec::new() };
    let mut before = (first.first < offsets.start).then(|| first.part(first.first, offsets.start));
    let mut after = (offsets.end < last.end).then(|| last.part(offsets.end, last.end));
    if let Some(new) = new.filter(|new| new.first <= first.first.max(offsets.start)) {
        // The sums stay exact. Only their division between the two parts is an estimate.
        let mut bytes = old.iter().map(|chunk| chunk.bytes).sum::<u64>().saturating_sub(new.bytes);
        let mut holes = old.iter().map(|chunk| chunk.holes).sum::<u64>().saturating_sub(new.holes);
        let mut offsets_left: u64 = before.iter().chain(&after).map(|part| part.end - part.first).sum();
        for part in before.iter_mut().chain(&mut after) {
            let span = part.end - part.first;
            let take = |all: &mut u64| {
                let share = (u128::from(*all) * u128::from(span) / u128::from(offsets_left)) as u64;
                *all -= share;
                share
            };
            part.bytes = take(&mut bytes).max(1);
            part.holes = take(&mut holes).min(span);
            offsets_left -= span;
        }
    }
    let new = new.map(|new| Chunk { timestamp_ms: last.timestamp_ms, ..new });
    [before, new, after].into_iter().flatten().collect()
}
