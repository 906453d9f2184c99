//! Checks which data would survive a power failure now.

use bytes::Bytes;
use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::identity::DiskIdentity;
use hcube_log::sorted::SortedFile;
use hcube_log::{Log, RecoveredShard, Recovery, small_file};
use hcube_protocol::command::batch_of;
use hcube_protocol::slot::{ChunkLocation, SlotStateMachine};
use hcube_protocol::{BatchSource, PartitionId, ReadPlan};
use hcube_storage::Storage;

use super::Machine;

/// A batch that was acknowledged, so it must be durable on a majority.
pub(crate) struct AcknowledgedBatch<'a> {
    pub shard: ShardId,
    pub partition: PartitionId,
    pub base_offset: u64,
    pub batch: &'a Bytes,
    pub values: &'a [Bytes],
}

/// The slots with damaged records in their files.
pub(crate) fn unreadable_slots(
    disk: &FaultyDisk,
    log: &Log<FaultyDisk>,
    recovery: &Recovery,
) -> Vec<ShardId> {
    let storage = Storage::new(disk.clone(), log.reader());
    let is_readable = |found: &RecoveredShard| {
        let slot = SlotStateMachine::decode(&found.base.state).expect("a valid state");
        let chunks = slot.partitions().flat_map(|(id, state)| state.chunks().map(move |chunk| (id, chunk)));
        chunks.filter(|(_, chunk)| chunk.location != ChunkLocation::Remote).all(|(partition, chunk)| {
            let file = *found
                .base
                .files
                .iter()
                .find(|file| chunk.location == ChunkLocation::File(file.id))
                .expect("a base lists its files");
            let sources = vec![BatchSource::File { file, end: chunk.end, newest_ms: u64::MAX }];
            let plan = ReadPlan {
                partition,
                from: chunk.first,
                log_start: 0,
                timestamp_ms: 0,
                max_bytes: u64::MAX,
                max_records: u64::MAX,
                keeps_holes: true,
                sources,
                filter: Default::default(),
            };
            SortedFile::open(disk, file).is_ok() && storage.read(&plan).is_ok()
        })
    };
    let slots = recovery
        .shards
        .iter()
        .filter(|(shard, found)| **shard != ShardId::META && !found.base.files.is_empty());
    slots.filter(|(_, found)| !is_readable(found)).map(|(shard, _)| *shard).collect()
}

impl Machine {
    /// Whether a power failure now would leave a disk without damage.
    pub fn is_whole(&self, config: &hcube_log::Config) -> bool {
        let disk = self.disk.durable_fork();
        let has_small_files = small_file::load(&disk, small_file::METADATA_COPY).is_ok()
            && matches!(DiskIdentity::load(&disk), Ok(Some(_)));
        let has_whole_segments = disk
            .files()
            .iter()
            .all(|(path, bytes)| !path.ends_with(".wal") || *bytes == config.segment_bytes);
        let Ok((log, recovery)) = Log::open(disk.clone(), config.clone()) else { return false };
        has_small_files
            && has_whole_segments
            && recovery.damage.is_none()
            && unreadable_slots(&disk, &log, &recovery).is_empty()
    }

    /// Whether the batch would survive on this replica if the power failed now.
    pub fn holds_durably(
        &self,
        config: &hcube_log::Config,
        replica: ReplicaId,
        wanted: &AcknowledgedBatch<'_>,
    ) -> bool {
        let disk = self.disk.durable_fork();
        // A log that cannot be opened has no data.
        let Ok((log, recovery)) = Log::open(disk.clone(), config.clone()) else { return false };
        let damaged = recovery.damage.as_ref().is_some_and(|damage| damage.concerns(wanted.shard));
        let here = |found: &&RecoveredShard| found.replica == replica && !damaged;
        let Some(found) = recovery.shards.get(&wanted.shard).filter(here) else { return false };
        let in_log = found.entries.iter().any(|entry| {
            let data = log.reader().read(entry.position).expect("what was recovered can be read");
            batch_of(&data).as_ref() == Some(wanted.batch)
        });
        in_log || in_file(&disk, &log, found, wanted).is_some()
    }
}

/// Searches the batch in the sorted files of the base.
fn in_file(
    disk: &FaultyDisk,
    log: &Log<FaultyDisk>,
    found: &RecoveredShard,
    wanted: &AcknowledgedBatch<'_>,
) -> Option<()> {
    let slot = SlotStateMachine::decode(&found.base.state).ok()?;
    let partition = slot.partition(wanted.partition)?;
    let covers = |(first, end): (u64, u64)| first <= wanted.base_offset && wanted.base_offset < end;
    let chunk = partition.chunks().find(|chunk| covers((chunk.first, chunk.end)))?;
    let ChunkLocation::File(id) = chunk.location else { return None };
    let file = *found.base.files.iter().find(|file| file.id == id)?;
    let plan = ReadPlan {
        partition: wanted.partition,
        from: wanted.base_offset,
        log_start: 0,
        timestamp_ms: 0,
        max_bytes: 1,
        max_records: 1,
        keeps_holes: false,
        sources: vec![BatchSource::File { file, end: chunk.end, newest_ms: chunk.timestamp_ms }],
        filter: Default::default(),
    };
    let batches = Storage::new(disk.clone(), log.reader()).read(&plan).ok()?;
    batches.iter().any(|stored| stored.batch == *wanted.batch).then_some(())
}
