//! Log segments that sorted files pin to avoid copying batches.
//!
//! A flush copies batches from the log to a sorted file. If a segment has many batches of the shard, the sorted
//! file instead refers to them in the segment, and a hard link keeps ("pins") the segment after the log has released
//! it. When little of the segments of a file is live, it is rewritten to free the space.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use hcube_log::disk::Disk;
use hcube_log::sorted::{self, PinnedBatch, PinnedSegment};
use hcube_log::{LogPosition, LogReader, SortedFileId};
use hcube_protocol::{BatchSource, FlushInput};

/// Smaller batches, on average, are always copied, because small batches are much faster to read from a sorted file.
pub(super) const MIN_BATCH_BYTES: u64 = 4 << 10;
/// A segment is pinned only if at least 1/64 of it belongs to the shard.
const MIN_SHARE: u64 = 64;
/// Pinned segments are underused if less than this percentage of them is live.
const MIN_LIVE_PERCENT: u64 = 66;

/// All pinned segments of a disk.
#[derive(Debug, Default)]
pub(super) struct PinnedSegments {
    segments: BTreeMap<u64, SegmentUse>,
    /// The segments of each file that [`PinnedSegments::take_underused`] has not returned.
    unreported: BTreeMap<SortedFileId, Vec<u64>>,
}

#[derive(Debug)]
struct SegmentUse {
    /// Size of the segment.
    bytes: u64,
    /// The files that pin the segment, with the size of their batches in it.
    files: BTreeMap<SortedFileId, u64>,
}

impl PinnedSegments {
    pub fn load<D: Disk>(disk: &D) -> io::Result<Self> {
        let mut loaded = Self::default();
        for (file, pinned) in sorted::list_pinned_segments(disk)? {
            loaded.add(disk, file, &pinned);
        }
        Ok(loaded)
    }

    /// Adds the segments that a file pins.
    pub fn add<D: Disk>(&mut self, disk: &D, file: SortedFileId, pinned: &[PinnedSegment]) {
        self.unreported.insert(file, pinned.iter().map(|segment| segment.number).collect());
        for PinnedSegment { number, bytes } in pinned {
            // If the size cannot be read, 0 makes sure that the segment never counts as underused.
            let segment_bytes = || sorted::pinned_segment_bytes(disk, file, *number).unwrap_or_default();
            let segment = (self.segments.entry(*number))
                .or_insert_with(|| SegmentUse { bytes: segment_bytes(), files: BTreeMap::new() });
            segment.files.insert(file, *bytes);
        }
    }

    /// Removes a deleted file.
    pub fn remove_file(&mut self, file: SortedFileId) {
        self.unreported.remove(&file);
        self.segments.retain(|_, segment| {
            segment.files.remove(&file);
            !segment.files.is_empty()
        });
    }

    /// Returns a file that pins an underused segment: the one with the least data in it. Returns each file only once.
    ///
    /// The whole file is copied, so its segments must also be underused together.
    pub fn take_underused<D: Disk>(&mut self, reader: &LogReader<D>) -> Option<SortedFileId> {
        let are_underused = |numbers: &[u64]| {
            // Segments that are still part of the log cannot be deleted anyway.
            let released = numbers.iter().filter(|number| reader.segment_bytes(**number).is_none());
            let segments = released.map(|number| &self.segments[number]);
            let live: u64 = segments.clone().flat_map(|segment| segment.files.values()).sum();
            live * 100 < segments.map(|segment| segment.bytes).sum::<u64>() * MIN_LIVE_PERCENT
        };
        let mut segments = self.segments.iter().filter(|(number, _)| are_underused(&[**number]));
        let file = segments.find_map(|(_, segment)| {
            let is_due = |file| self.unreported.get(file).is_some_and(|numbers| are_underused(numbers));
            let due = segment.files.iter().filter(|(file, _)| is_due(*file));
            due.min_by_key(|(_, live)| **live).map(|(file, _)| *file)
        })?;
        self.unreported.remove(&file);
        Some(file)
    }
}

/// The log segments that a flush should pin.
pub(super) fn segments_to_pin<D: Disk>(
    inputs: &[FlushInput],
    reader: &LogReader<D>,
    min_batch_bytes: u64,
) -> BTreeSet<u64> {
    let mut by_segment: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    for input in inputs {
        let BatchSource::Log { position, .. } = input.source else { continue };
        let (batches, bytes) = by_segment.entry(position.segment).or_default();
        *batches += 1;
        *bytes += u64::from(position.length);
    }
    let is_worth_pinning = |(number, (batches, bytes)): (u64, (u64, u64))| {
        let segment_bytes = reader.segment_bytes(number)?;
        (bytes >= batches * min_batch_bytes && bytes >= segment_bytes / MIN_SHARE).then_some(number)
    };
    by_segment.into_iter().filter_map(is_worth_pinning).collect()
}

/// The log segments with any of these batches.
pub(super) fn all_segments(inputs: &[FlushInput]) -> BTreeSet<u64> {
    let mut segments = BTreeSet::new();
    segments.extend(inputs.iter().filter_map(|input| match input.source {
        BatchSource::Log { position, .. } => Some(position.segment),
        _ => None,
    }));
    segments
}

/// The position of a batch in a pinned segment, from the position of its log entry. The batch is at the end of the
/// entry. Returns `None` if the segment is not in `segments`.
pub(super) fn batch_position(
    entry: LogPosition,
    batch_bytes: usize,
    segments: &BTreeSet<u64>,
) -> Option<PinnedBatch> {
    let LogPosition { segment, offset, length } = entry;
    let header_bytes = u64::from(length).checked_sub(batch_bytes as u64)?;
    segments.contains(&segment).then_some(PinnedBatch { segment, offset: u64::from(offset) + header_bytes })
}

#[cfg(test)]
mod tests {
    use hcube_log::disk::faulty::FaultyDisk;
    use hcube_log::{Config, Log};

    use super::*;

    #[test]
    fn one_underused_segment_does_not_rewrite_a_large_file() {
        let config = Config { segment_bytes: 4096, ..Config::default() };
        let reader = Log::open(FaultyDisk::new(), config).unwrap().0.reader();
        let file = SortedFileId::default();
        for (live, expected) in [([10, 99, 99], None), ([10, 99, 80], Some(file))] {
            let uses = live.map(|live| SegmentUse { bytes: 100, files: [(file, live)].into() });
            let unreported = [(file, vec![7, 8, 9])].into();
            let mut pinned = PinnedSegments { segments: (7..).zip(uses).collect(), unreported };
            assert_eq!(pinned.take_underused(&reader), expected);
        }
    }
}
