//! Executes the jobs of repairs and scrubs, see [`hcube_protocol::damage`].

use std::io;

use hcube_core::ids::ShardId;
use hcube_log::SortedFileMeta;
use hcube_log::disk::{Disk, is_damage};
use hcube_log::identity::{DiskIdentity, IdentityError, MemberIdentity};
use hcube_log::small_file::{self, METADATA_COPY};
use hcube_log::sorted::{SortedError, SortedFile};
use hcube_protocol::command::batch_of;
use hcube_protocol::damage::{CheckedPart, RepairEvent, RepairJob};
use hcube_protocol::genesis::Invitation;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{BatchSource, FlushInput, PartitionId};

use crate::Storage;

const SCRUB: &str = "scrub";

/// Reads the identity of a disk. If its file is damaged, or missing beside a log, restores it from the copy of the metadata.
///
/// # Errors
/// If neither can be read.
pub fn load_identity<D: Disk>(disk: &D) -> Result<Option<DiskIdentity>, IdentityError> {
    let loaded = DiskIdentity::load(disk);
    let is_lost = match &loaded {
        Ok(None) => disk.list("log").is_ok_and(|names| !names.is_empty()),
        Err(IdentityError::Io(error)) => is_damage(error),
        other => matches!(other, Err(IdentityError::Damaged)),
    };
    let from_copy = || {
        let copy = Invitation::decode(small_file::load(disk, METADATA_COPY).ok()?).ok()?;
        let incarnation = copy.meta().ok()?.members.get(&copy.node)?.incarnation;
        Some(DiskIdentity {
            incarnation,
            member: Some(MemberIdentity { cluster: copy.cluster, node: copy.node }),
        })
    };
    let Some(identity) = is_lost.then(from_copy).flatten() else { return loaded };
    identity.store(disk)?;
    Ok(Some(identity))
}

impl<D: Disk> Storage<D> {
    /// The reads of any kind that have failed since the last call. Call it with each tick.
    pub fn take_failed_reads(&self) -> Vec<RepairEvent> {
        std::mem::take(&mut *self.failed_reads.lock()).into_iter().map(RepairEvent::Failed).collect()
    }

    /// `may_proceed` is called between the reads of a check. It ends the check by returning false.
    pub fn repair(&self, job: RepairJob, mut may_proceed: impl FnMut() -> bool) -> Option<RepairEvent> {
        match job {
            RepairJob::Check { file, chunks } => Some(RepairEvent::Checked(
                self.check(file, &chunks, &mut may_proceed).filter(|_| may_proceed()),
            )),
            RepairJob::ReadEntries { call, positions } => {
                let data =
                    positions.iter().map_while(|position| self.entry_at(*position, None).ok()).collect();
                Some(RepairEvent::Entries { call, data })
            }
            RepairJob::ReadDamagedEntry { call, position } => {
                Some(RepairEvent::DamagedEntry { call, entry: self.reader.read_damaged(position) })
            }
            RepairJob::ReadDamagedBatch { call, source, partition, offset } => {
                Some(RepairEvent::DamagedBatch { call, batch: self.damaged_batch(source, partition, offset) })
            }
            RepairJob::LoadScrub => {
                Some(RepairEvent::ScrubLoaded(small_file::load(&self.disk, SCRUB).unwrap_or_default()))
            }
            RepairJob::StoreScrub(state) => {
                let _repeated_after_a_restart = small_file::store(&self.disk, SCRUB, &state);
                None
            }
            RepairJob::StoreCopy { identity, copy } => {
                Some(RepairEvent::CopyStored(self.store_copy(identity, &copy).ok()))
            }
            RepairJob::RemoveOrphans => {
                let _left_for_the_next_start = self.remove(&std::mem::take(&mut *self.orphans.lock()));
                None
            }
        }
    }

    fn damaged_batch(
        &self,
        source: BatchSource,
        (topic, partition): PartitionId,
        offset: u64,
    ) -> Option<StoredBatch> {
        match source {
            BatchSource::Memory(batch) => Some(batch),
            BatchSource::Remote { .. } => None,
            BatchSource::Log { base_offset, timestamp_ms, position } => Some(StoredBatch {
                base_offset,
                timestamp_ms,
                batch: batch_of(&self.reader.read_damaged(position)?.data)?,
            }),
            BatchSource::File { file, newest_ms, .. } => {
                let row = self.files.open(&file).ok()?.damaged_row(topic, partition, offset)?;
                Some(StoredBatch {
                    base_offset: row.base_offset,
                    timestamp_ms: row.timestamp_ms.min(newest_ms),
                    batch: row.batch,
                })
            }
        }
    }

    /// Returns how many of the two files were damaged.
    fn store_copy(&self, identity: DiskIdentity, copy: &[u8]) -> io::Result<u64> {
        // A directory that was emptied must not get its identity back.
        if !self.reader.is_in(&self.disk) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let lacks_identity = DiskIdentity::load(&self.disk).ok().flatten().is_none();
        if lacks_identity {
            identity.store(&self.disk)?;
        }
        let before = small_file::load(&self.disk, METADATA_COPY);
        if before.as_deref().ok() != Some(copy) {
            small_file::store(&self.disk, METADATA_COPY, copy)?;
        }
        Ok(u64::from(lacks_identity)
            + u64::from(before.is_err_and(|error| error.kind() != io::ErrorKind::NotFound)))
    }

    fn check(
        &self,
        file: Option<SortedFileMeta>,
        chunks: &[(ShardId, FlushInput)],
        may_proceed: &mut dyn FnMut() -> bool,
    ) -> Option<CheckedPart> {
        let mut checked = CheckedPart::default();
        if let Some(file) = file {
            if !chunks.is_empty()
                && let Ok(open) = self.files.open(&file)
            {
                open.evict();
            }
            // A file that is open already would hide a damaged footer, and the loss of its name.
            if let Err(error) = SortedFile::open(&self.disk, file) {
                note(&mut checked, &error)?;
            }
        } else {
            let Some(segment) = self.reader.find_damage(may_proceed) else { return Some(checked) };
            checked.damage = Some(format!("log segment {segment} is damaged"));
        }
        for (shard, FlushInput { partition, first, source, .. }) in chunks {
            match source {
                BatchSource::Memory(_) | BatchSource::Remote { .. } => {}
                BatchSource::Log { position, .. } => {
                    if self.reader.read(*position).is_err_and(|error| error.kind() != io::ErrorKind::NotFound)
                    {
                        checked.unreadable.push((*shard, *partition, *first..first + 1));
                    }
                }
                BatchSource::File { file, end, .. } => {
                    let mut next = *first;
                    while next < *end {
                        for row in self.file_rows(file, *partition, next..*end, u64::MAX) {
                            may_proceed().then_some(())?;
                            next = match row {
                                Ok(row) => row.end_offset(),
                                Err(error) => {
                                    note(&mut checked, &error)?;
                                    let open = self.files.open(file).ok();
                                    let readable = open
                                        .and_then(|open| open.next_readable(partition.0, partition.1, next));
                                    let readable = readable.unwrap_or(*end).min(*end);
                                    checked.unreadable.push((*shard, *partition, next..readable));
                                    readable
                                }
                            };
                        }
                    }
                }
            }
        }
        Some(checked)
    }
}

/// `None` if the error says nothing about the file.
fn note(checked: &mut CheckedPart, error: &SortedError) -> Option<()> {
    error.is_damage().then(|| _ = checked.damage.get_or_insert_with(|| error.to_string()))
}
