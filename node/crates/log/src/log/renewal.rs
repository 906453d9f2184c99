//! A *renewal* replaces all files of the log, so that nothing remains of the entries that were written before it.
//!
//! The log moves on to a segment in a new file. The older segments count as excess, so their shards are flushed. Then they are
//! deleted instead of recycled.

use std::collections::BTreeSet;

use super::Log;
use crate::disk::Disk;
use crate::error::WriteError;
use crate::segment;
use crate::sorted::{self, SortedFileId};

/// A segment is left early only while the disk has free space for this many. Otherwise the log would become full.
const FREE_SEGMENTS_MIN: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Renewal {
    Requested,
    /// The segments below this number are old.
    Below(u64),
}

impl<D: Disk> Log<D> {
    /// Requests a renewal. A restart forgets it.
    pub fn renew(&mut self) {
        self.renewal = Some(Renewal::Requested);
        // Damage that affects no replica causes no write.
        self.has_unmarked_damage = false;
    }

    pub fn is_renewing(&self) -> bool {
        self.renewal.is_some()
    }

    /// Takes the next step of a renewal, if there is one. Call it after each [`Log::reclaim`], and a few times a second.
    ///
    /// At the end, returns the sorted files that still pin old segments.
    pub fn advance_renewal(&mut self) -> Result<Option<BTreeSet<SortedFileId>>, WriteError> {
        match self.renewal {
            Some(Renewal::Below(end)) if self.sizes.range(..end).next().is_none() => {
                let pinning = sorted::files_pinning_below(&self.disk, end).map_err(WriteError::Io)?;
                self.renewal = None;
                return Ok(Some(pinning));
            }
            // The job may have a recycled file, and its segment is the next one to use.
            _ if self.preallocating => {}
            Some(Renewal::Requested) => {
                self.delete_recycled().and_then(|()| self.erase_reserve()).map_err(WriteError::Io)?;
                self.renewal = Some(Renewal::Below(self.reused_below.max(self.head.segment + 1)));
            }
            Some(Renewal::Below(end)) if self.head.segment < end => self.leave_segment()?,
            _ => {}
        }
        Ok(None)
    }

    /// The segments below this number must be deleted. 0 without a renewal.
    pub(super) fn renewed_below(&self) -> u64 {
        if let Some(Renewal::Below(end)) = self.renewal { end } else { 0 }
    }

    fn leave_segment(&mut self) -> Result<(), WriteError> {
        if self.disk.free_bytes().map_err(WriteError::Io)? < FREE_SEGMENTS_MIN * self.config.segment_bytes {
            return Ok(());
        }
        self.sync()?;
        // A segment without any frame would look like a gap in the log, so it gets one first.
        self.switch_segment = self.head.offset > segment::HEADER_BYTES;
        let batch = self.begin_batch()?.finish_with_frontier();
        self.write_frames(&batch)?;
        Ok(self.sync()?)
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{ReplicaId, ShardId};

    use super::*;
    use crate::disk::File as _;
    use crate::disk::faulty::FaultyDisk;
    use crate::{Base, Config, Entry, Op};

    const SHARD: ShardId = ShardId(1);

    fn flush(log: &mut Log<FaultyDisk>, index: u64) {
        let base = Base { index, ..Base::default() };
        log.write(&[Op::Base { shard: SHARD, replica: ReplicaId(1), base }]).unwrap();
    }

    fn files_with_entries(disk: &FaultyDisk) -> Vec<String> {
        let has_entry = |(path, bytes): &(String, u64)| {
            let mut content = vec![0; usize::try_from(*bytes).unwrap()];
            disk.open(path).unwrap().read_exact_at(&mut content, 0).unwrap();
            content.windows(16).any(|window| window == [7; 16])
        };
        disk.files().into_iter().filter(has_entry).map(|(path, _)| path).collect()
    }

    #[test]
    fn old_entries_leave_segments_recycled_files_and_the_reserve() {
        for restarts in [false, true] {
            let disk = FaultyDisk::new();
            let open =
                || Log::open(disk.clone(), Config { segment_bytes: 8192, ..Config::default() }).unwrap();
            let (mut log, _) = open();
            flush(&mut log, 0);
            for index in 1..=13 {
                let entries = vec![Entry { index, term: 0, kind: 0, data: vec![7; 3000].into() }];
                log.write(&[Op::Append { shard: SHARD, entries }]).unwrap();
                if index == 10 {
                    flush(&mut log, index);
                    log.reclaim().unwrap();
                }
            }
            assert!(log.allocate_reserve().unwrap() && log.preallocate_segment().unwrap());
            log.sync().unwrap();
            assert_eq!(files_with_entries(&disk).len(), disk.files().len());
            if restarts {
                drop(log);
                (log, _) = open();
            }
            log.renew();
            for _ in 0..10 {
                if !log.pressure().is_empty() {
                    flush(&mut log, 13);
                }
                log.reclaim().unwrap();
                log.advance_renewal().unwrap();
            }
            assert_eq!((log.is_renewing(), files_with_entries(&disk)), (false, vec![]));
            drop(log);
            disk.crash(1);
            assert_eq!(open().1.shards[&SHARD].base.index, 13);
        }
    }
}
