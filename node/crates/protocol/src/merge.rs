//! Selection of the sorted files to merge (by size tiers).
//!
//! Once there are enough files of similar size, they are merged into one. So the number of files grows only with the
//! logarithm of the data, and each record is rewritten a few times. Files with many deleted records are rewritten to
//! free disk space.

use std::collections::BTreeSet;

use hcube_core::tree::CollectTree as _;
use hcube_log::{SortedFileId, SortedFileMeta};

/// Number of size tiers below the largest one.
const TIERS: u32 = 5;

/// Settings for merges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MergePolicy {
    /// Limit of the data that one merge copies, unless a single file is larger.
    pub bytes_max: u64,
    /// Number of files in a tier that starts a merge.
    pub fan_in: u64,
    /// Deleted records of a slot that never start a merge, in bytes.
    pub dead_bytes_min: u64,
}

impl Default for MergePolicy {
    fn default() -> Self {
        Self { bytes_max: 256 << 20, fan_in: 8, dead_bytes_min: 1 << 20 }
    }
}

/// How much of a file is live.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileUsage {
    pub file: SortedFileMeta,
    /// Size of the batches that are not deleted.
    pub live_bytes: u64,
}

impl FileUsage {
    /// Size of the deleted batches.
    pub fn dead_bytes(&self) -> u64 {
        self.file.batch_bytes.saturating_sub(self.live_bytes)
    }

    /// Whether enough is deleted to copy the rest.
    pub fn is_wasteful(&self) -> bool {
        self.dead_bytes() > self.file.batch_bytes / 8
    }
}

impl MergePolicy {
    /// The files to merge next. Empty if no merge is necessary.
    pub fn select_files(&self, files: &[FileUsage]) -> BTreeSet<SortedFileId> {
        let dead = self.mostly_dead(files);
        if dead.is_empty() { self.similar_size(files) } else { dead }
    }

    /// If more than a fifth of the data is deleted: the files that free the most space per copied byte.
    fn mostly_dead(&self, files: &[FileUsage]) -> BTreeSet<SortedFileId> {
        let live: u64 = files.iter().map(|file| file.live_bytes).sum();
        let dead: u64 = files.iter().map(FileUsage::dead_bytes).sum();
        if dead <= self.dead_bytes_min.max(live / 4) {
            return BTreeSet::new();
        }
        let mut worst: Vec<&FileUsage> = files.iter().filter(|file| file.is_wasteful()).collect();
        worst.sort_by_key(|file| (file.live_bytes * 1000 / file.file.batch_bytes.max(1), file.file.id));
        self.limit_bytes(worst)
    }

    /// The files of the smallest tier that has too many.
    fn similar_size(&self, files: &[FileUsage]) -> BTreeSet<SortedFileId> {
        let mut tiers = vec![Vec::new(); TIERS as usize + 1];
        for file in files {
            if let Some(tier) = self.tier(file.live_bytes) {
                tiers[tier].push(file);
            }
        }
        let crowded = tiers.into_iter().rev().find(|tier| tier.len() as u64 >= self.fan_in);
        crowded.map(|tier| self.limit_bytes(tier)).unwrap_or_default()
    }

    /// The size tier: 0 for the largest files that are still merged. `None` for files that are large enough.
    fn tier(&self, bytes: u64) -> Option<usize> {
        let bound = |tier: u32| self.bytes_max / self.fan_in.pow(tier + 1);
        (0..=TIERS).take_while(|tier| bytes < bound(*tier)).last().map(|tier| tier as usize)
    }

    /// The first of these files, up to the size limit of a merge but at least one.
    fn limit_bytes(&self, files: Vec<&FileUsage>) -> BTreeSet<SortedFileId> {
        let mut bytes = 0;
        let fits = |file: &&FileUsage| {
            let is_first = bytes == 0;
            bytes += file.live_bytes;
            is_first || bytes <= self.bytes_max
        };
        files.into_iter().take_while(fits).map(|file| file.file.id).collect_tree()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn file(generation: u64, batch_bytes: u64, live_bytes: u64) -> FileUsage {
        let id = SortedFileId { generation, ..SortedFileId::default() };
        FileUsage { file: SortedFileMeta { id, bytes: batch_bytes, batch_bytes, crc: 0 }, live_bytes }
    }

    fn chosen(files: &[FileUsage]) -> Vec<u64> {
        MergePolicy::default().select_files(files).into_iter().map(|id| id.generation).collect()
    }

    #[test]
    fn files_are_merged_with_others_of_their_size() {
        let small: Vec<_> = (0..8).map(|n| file(n, 1 << 20, 1 << 20)).collect();
        let large = file(9, 100 << 20, 100 << 20);
        assert!(chosen(&[&small[..7], &[large]].concat()).is_empty());
        assert_eq!(chosen(&[&small[..], &[large]].concat()), [0, 1, 2, 3, 4, 5, 6, 7]);
        let enough: Vec<_> = (0..100).map(|n| file(n, 40 << 20, 40 << 20)).collect();
        assert!(chosen(&enough).is_empty());
    }

    #[test]
    fn the_emptiest_files_are_rewritten_first_and_only_when_it_pays() {
        let full = file(1, 100 << 20, 100 << 20);
        assert!(chosen(&[full, file(2, 10 << 20, 1 << 10)]).is_empty());
        assert_eq!(chosen(&[full, file(2, 60 << 20, 1 << 10), file(3, 60 << 20, 59 << 20)]), [2]);
        assert_eq!(chosen(&[file(1, 900 << 20, 500 << 20), file(2, 900 << 20, 400 << 20)]), [2]);
        assert!(chosen(&[file(1, 500 << 10, 0)]).is_empty());
    }

    proptest! {
        #[test]
        fn merging_ends_with_few_files_and_little_deleted_data(sizes in prop::collection::vec((1u64..1 << 25, 0u64..=100), 0..120)) {
            let limits = MergePolicy::default();
            let sizes = (0..).zip(sizes);
            let mut files: Vec<_> = sizes.map(|(n, (bytes, live))| file(n, bytes, bytes * live / 100)).collect();
            let live = |files: &[FileUsage]| files.iter().map(|file| file.live_bytes).sum::<u64>();
            let before = live(&files);
            let mut copied = 0;
            for merge in 0.. {
                let chosen = limits.select_files(&files);
                if chosen.is_empty() {
                    break;
                }
                let (merged, left): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| chosen.contains(&file.file.id));
                let bytes = live(&merged);
                copied += bytes;
                files = left;
                files.push(file(1000 + merge, bytes, bytes));
            }
            prop_assert_eq!(live(&files), before);
            prop_assert!(copied <= 8 * before, "{} bytes copied for {}", copied, before);
            let dead: u64 = files.iter().map(FileUsage::dead_bytes).sum();
            prop_assert!(dead <= limits.dead_bytes_min.max(before / 4));
            let small = files.iter().filter(|file| file.live_bytes < limits.bytes_max / 8).count();
            prop_assert!(small <= 7 * 6, "{} small files", small);
        }
    }
}
