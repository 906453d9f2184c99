//! What a restore has written to the disks. Its chunks describe its files, and all replicas of a slot are equal.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::{ProducerId, ShardId};
use hcube_core::record::{Batch, Record};
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::sorted::SortedFile;
use hcube_log::{Base, Op};
use hcube_metadata::Meta;
use hcube_metadata::archive::RestorePoint;
use hcube_protocol::PartitionId;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::slot::{ChunkLocation, SlotStateMachine};

use super::{check, tables};

const NAME: &str = "restored replicas are whole";

/// By offset.
pub(crate) type ProducedRecords = BTreeMap<u64, (ProducerId, Record)>;

#[derive(Clone, Default)]
pub(crate) struct SlotContent {
    pub index: u64,
    pub state: SlotStateMachine,
    pub records: BTreeMap<PartitionId, ProducedRecords>,
    /// The offsets at which batches begin.
    pub batches: BTreeSet<(PartitionId, u64)>,
}

#[derive(Clone)]
pub(crate) struct RestoredCluster {
    pub meta: Meta,
    pub slots: BTreeMap<ShardId, SlotContent>,
}

pub(super) fn add_batch(all: &mut ProducedRecords, stored: StoredBatch) {
    let producer = Batch::parse_stored(stored.batch.clone()).expect("a stored batch is valid").producer().id;
    all.extend(
        tables::records(0, &[stored]).0.into_iter().map(|(offset, record)| (offset, (producer, record))),
    );
}

impl RestoredCluster {
    pub fn new(meta: Meta) -> Self {
        Self { meta, slots: BTreeMap::new() }
    }

    pub fn point(&self) -> RestorePoint {
        self.meta.archive.source.as_ref().expect("a restored genesis has a source").point
    }

    pub fn records(&self, id: PartitionId) -> Option<&ProducedRecords> {
        self.slots.values().find_map(|slot| slot.records.get(&id))
    }

    pub fn add_replicas(&mut self, disk: &FaultyDisk, ops: &[Op]) {
        for op in ops.iter().filter(|op| op.shard() != ShardId::META) {
            let Op::Base { shard, base, .. } = op else { continue };
            if let Some(other) = self.slots.insert(*shard, read(&disk.durable_fork(), base)) {
                check!(NAME, other.records == self.slots[shard].records, "those of shard {shard} differ");
            }
        }
    }
}

fn read(disk: &FaultyDisk, base: &Base) -> SlotContent {
    let state = SlotStateMachine::decode(&base.state).expect("a restored state is valid");
    let mut records = BTreeMap::new();
    let mut batches = BTreeSet::new();
    for (id, partition) in state.partitions() {
        let mut all = ProducedRecords::new();
        let mut next =
            partition.chunks().next().map_or(u64::MAX, |chunk| chunk.first).min(partition.log_start());
        for chunk in partition.chunks() {
            if chunk.location == ChunkLocation::Remote {
                check!(NAME, chunk.first == next, "{id:?} has {chunk:?} at offset {next}");
                next = chunk.end;
                continue;
            }
            let file = base.files.iter().find(|file| chunk.location == ChunkLocation::File(file.id));
            let file = std::sync::Arc::new(
                SortedFile::open(disk, *file.expect("a base lists its files"))
                    .expect("its files are durable"),
            );
            for row in file.range(id.0, id.1, chunk.first..chunk.end) {
                let row = row.expect("the disk has no damage");
                check!(
                    NAME,
                    row.base_offset == next,
                    "{id:?} has offset {} in place of {next}",
                    row.base_offset
                );
                next = row.end_offset();
                batches.insert((id, row.base_offset));
                add_batch(
                    &mut all,
                    StoredBatch {
                        base_offset: row.base_offset,
                        timestamp_ms: row.timestamp_ms,
                        batch: row.batch,
                    },
                );
            }
            let count = all.range(chunk.first..).count() as u64;
            check!(NAME, chunk.first + count + chunk.holes == chunk.end, "{chunk:?} has {count} records");
        }
        check!(NAME, next == partition.next_offset(), "{id:?} ends at {next}");
        records.insert(id, all.split_off(&partition.log_start()));
    }
    SlotContent { index: base.index, state, records, batches }
}
