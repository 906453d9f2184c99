//! Deleted records leave the disk with a flush, which has to write a file first. So a disk that is getting full keeps some space for
//! that in the file `headroom`, which only such a flush may delete.

use std::io;

use hcube_log::disk::{Disk, File};
use hcube_log::sorted;
use hcube_protocol::{Flush, ShardState};

use crate::Storage;

const PATH: &str = "headroom";
/// Its size, as a share of the space that is reserved for the log.
const SHARE: u64 = 6;
/// It is created when less than this many times that space is free.
const LOW_FACTOR: u64 = 16;

impl<D: Disk> Storage<D> {
    pub(crate) fn keep_headroom(&self) -> io::Result<()> {
        let is_low =
            (self.reserved_bytes..LOW_FACTOR * self.reserved_bytes).contains(&self.disk.free_bytes()?);
        if is_low && !self.disk.exists(PATH)? {
            self.disk
                .create_new(PATH)?
                .reserve(self.reserved_bytes / SHARE)
                .or_else(|_| self.disk.remove(PATH))?;
        }
        Ok(())
    }

    /// Deletes the file if the flush would free others. Returns whether it did.
    pub(crate) fn spend_headroom(&self, flush: &Flush) -> bool {
        let has_dead_files = || match &flush.state {
            ShardState::Slot(slot) => sorted::list_orphans(&self.disk, &slot.files())
                .is_ok_and(|unused| unused.iter().any(|file| file.shard == flush.shard)),
            ShardState::Metadata(_) | ShardState::Omitted => false,
        };
        self.disk.exists(PATH).unwrap_or(false)
            && (!flush.merged.is_empty() || has_dead_files())
            && self.disk.remove(PATH).is_ok()
    }
}
