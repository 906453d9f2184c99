//! The second step of a restore: a founder writes its replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::ids::NodeId;
use hcube_core::record::{greatest_timestamp_ms, messages_count};
use hcube_log::disk::Disk;
use hcube_log::sorted::{self, Row, SortedWriter};
use hcube_log::{Base, Op, SortedFileId, SortedFileMeta};
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveCause, ArchiveProblem, RestoreSource};
use hcube_protocol::PartitionId;
use hcube_protocol::command::{TierSource, TieredEnds};
use hcube_protocol::genesis::founder_ops;
use hcube_protocol::slot::{Chunk, ChunkLocation, PartitionState};

use super::contents::{ArchivedSlot, LANES, WINDOWS, has_partition};
use super::holes::SlotHoles;
use super::records::{lacking, with_offsets};
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::manifest::CopyKey;
use crate::pages;
use crate::rows::{ExtentRows, read_extents};
use crate::store::ArchiveBucket;
use crate::tasks::Result;

/// A file has the size of this many objects, like those of a replica that catches up.
const FILE_OBJECTS: usize = 32;

fn disk_failed(error: io::Error) -> ArchiveProblem {
    ArchiveCause::Disk
        .with(format!("cannot write the restored records: {error}; check the disk and its size"))
}

pub(super) async fn download<D: Disk>(
    bucket: &ArchiveBucket,
    genesis: &Meta,
    source: &RestoreSource,
    node: NodeId,
    disk: &D,
) -> Result<Vec<Op>> {
    let checkpoint = match Checkpoint::decode(&genesis.archive.checkpoint) {
        Some(draft) => draft?,
        None => chain::read_point(bucket, source.checkpoint).await?,
    };
    for file in sorted::list_orphans(disk, &BTreeSet::new()).map_err(disk_failed)? {
        sorted::remove_sorted(disk, file).map_err(disk_failed)?;
    }
    let replicas: Vec<_> = genesis
        .shards()
        .skip(1)
        .filter_map(|(shard, placement)| Some((shard, placement.replica_on(node)?)))
        .collect();
    let sizes = replicas.iter().filter_map(|(shard, _)| Some(checkpoint.shards.get(shard)?.bytes));
    bucket.io.mailbox().progress.total_bytes = sizes.sum();
    let bases = stream::iter(replicas).map(async |(shard, replica)| {
        let mut slot = ArchivedSlot::default();
        if let Some(entry) = checkpoint.shards.get(&shard) {
            slot = ArchivedSlot::read(bucket, shard, entry.manifest, genesis).await?;
            // The manifest of a slot with damage is not continued.
            if genesis.archive.tiering.is_some()
                && checkpoint.gaps.as_ref().is_none_or(|gaps| !gaps.shards.contains(&shard))
            {
                slot.leave_tiered(genesis);
            }
            slot.correct_total(bucket, entry.bytes);
        }
        let holes = checkpoint.gaps.as_ref().filter(|gaps| gaps.shards.contains(&shard)).map(SlotHoles::new);
        let files = ReplicaFiles {
            disk,
            id: SortedFileId { shard, replica, generation: 0 },
            bytes_max: FILE_OBJECTS * bucket.io.config.object_bytes,
            open: None,
            closed: Vec::new(),
            chunks: BTreeMap::new(),
        };
        write_replica(bucket, genesis, source.first_index, slot, holes, files).await.map(|base| (shard, base))
    });
    let mut bases: BTreeMap<_, _> = bases.buffer_unordered(LANES).try_collect().await?;
    Ok(founder_ops(genesis, node, |shard| bases.remove(&shard).expect("all replicas are written")))
}

async fn write_replica<D: Disk>(
    bucket: &ArchiveBucket,
    genesis: &Meta,
    index: u64,
    slot: ArchivedSlot,
    mut holes: Option<SlotHoles<'_>>,
    mut files: ReplicaFiles<'_, D>,
) -> Result<Base> {
    let ArchivedSlot { mut state, catalog, extents, tiered_ends } = slot;
    let shard = files.id.shard;
    let extents = pages::open_all(bucket, shard, extents).await?;
    let mut windows = read_extents(bucket, shard, &extents, WINDOWS);
    while let Some(window) = windows.try_next().await? {
        // The next requests start before the disk blocks.
        bucket.io.next_turn().await;
        for ExtentRows { entry: entry @ (key, extent), mut rows, damage } in window {
            let partition = state.partition(key.partition).expect("only its extents are read");
            if let Some(holes) = &mut holes {
                rows = holes.apply(&entry, rows, partition);
            }
            let lost = lacking(&entry, &rows);
            if let Some(damage) = damage.filter(|_| holes.is_none() || !lost.is_empty()) {
                return Err(with_offsets(&damage, genesis, &entry, &lost));
            }
            rows.into_iter().try_for_each(|row| files.append(row, partition)).map_err(disk_failed)?;
            bucket.io.mailbox().progress.done_bytes += extent.rows_bytes();
        }
    }
    files.close().map_err(disk_failed)?;
    let seed = xxhash_rust::xxh3::xxh3_64(format!("{} {shard} {index}", genesis.cluster).as_bytes());
    state.restore(seed, |id| has_partition(genesis, id));
    if holes.as_ref().is_some_and(|holes| holes.gaps.rewound.contains(&shard)) {
        state.lose_newest(index, seed, genesis.topics_version());
    }
    holes.into_iter().for_each(|holes| holes.lower_ends(&mut state));
    for (id, end) in &tiered_ends {
        let partition = state.partition(*id).expect("it is restored");
        let downloaded = files.chunks.entry(*id).or_default();
        let remote = partition.remote_chunks_before(*end, downloaded.iter().map(|chunk| chunk.holes).sum());
        downloaded.splice(..0, remote);
    }
    if let Some(tiering) = genesis.archive.tiering.filter(|_| !tiered_ends.is_empty()) {
        let source = TierSource { id: tiering.id, checkpoint: genesis.archive.number };
        state.tier(&TieredEnds { source, ends: tiered_ends.into_iter().collect() });
    }
    state.restore_chunks(|id| {
        (files.chunks.remove(&id).unwrap_or_default(), catalog.copies[&CopyKey::first(id)].marks)
    });
    Ok(Base { index, term: index, state: state.encode(), files: files.closed, ..Base::default() })
}

struct ReplicaFiles<'d, D: Disk> {
    disk: &'d D,
    /// Of the open file, or of the next one.
    id: SortedFileId,
    bytes_max: usize,
    /// With the size of its batches.
    open: Option<(SortedWriter<D>, usize)>,
    closed: Vec<SortedFileMeta>,
    chunks: BTreeMap<PartitionId, Vec<Chunk>>,
}

impl<D: Disk> ReplicaFiles<'_, D> {
    /// The chunks follow those of the archived state. These have the corrected times, by which retention deletes.
    fn append(&mut self, mut row: Row, state: &PartitionState) -> io::Result<()> {
        let archived = state.chunks_from(row.end_offset() - 1).next();
        let timestamp_ms = archived.map_or(state.timestamp_ms(), |chunk| chunk.timestamp_ms);
        row.timestamp_ms = row.timestamp_ms.min(timestamp_ms);
        let chunk = Chunk {
            first: row.base_offset,
            end: row.end_offset(),
            timestamp_ms,
            greatest_ms: greatest_timestamp_ms(&row.batch, row.timestamp_ms),
            bytes: row.batch.len() as u64,
            holes: row.records.saturating_sub(messages_count(&row.batch)).into(),
            location: ChunkLocation::File(self.id),
        };
        let chunks = self.chunks.entry((row.topic, row.partition)).or_default();
        match chunks.last_mut() {
            Some(last)
                if last.location == chunk.location && state.chunks_from(last.end - 1).next() == archived =>
            {
                *last = last.followed_by(chunk)
            }
            _ => chunks.push(chunk),
        }
        let (writer, bytes) = match &mut self.open {
            Some(open) => open,
            none => none.insert((SortedWriter::create(self.disk, self.id)?, 0)),
        };
        writer.append(&row)?;
        *bytes += row.batch.len();
        if *bytes >= self.bytes_max { self.close() } else { Ok(()) }
    }

    fn close(&mut self) -> io::Result<()> {
        if let Some((writer, _)) = self.open.take() {
            self.closed.push(writer.finish()?);
            self.id.generation += 1;
        }
        Ok(())
    }
}
