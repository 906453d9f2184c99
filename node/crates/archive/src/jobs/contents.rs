//! Reads the states of the shards in a complete checkpoint.

use std::collections::BTreeMap;

use hcube_core::ids::ShardId;
use hcube_core::topic::{KAFKA_GROUPS, slot_of};
use hcube_metadata::Meta;
use hcube_metadata::archive::ArchiveProblem;
use hcube_protocol::PartitionId;
use hcube_protocol::slot::SlotStateMachine;

use crate::catalog::ShardCatalog;
use crate::checkpoint::Checkpoint;
use crate::manifest::{CopyKey, IndexedExtent, ObjectPart};
use crate::store::ArchiveBucket;
use crate::tasks::Result;

/// Slots that are read at a time, and windows of extents in each.
pub(super) const LANES: usize = 4;
pub(super) const WINDOWS: usize = 2;
const NAMED_PARTITIONS_MAX: usize = 10;

pub(super) fn manifest(
    bucket: &ArchiveBucket,
    checkpoint: &Checkpoint,
    shard: ShardId,
) -> Result<ObjectPart> {
    let missing = || bucket.damaged(&Checkpoint::key(checkpoint.number), &format!("lacks group {shard}"));
    checkpoint.shards.get(&shard).map(|entry| entry.manifest).ok_or_else(missing)
}

pub(super) async fn metadata(bucket: &ArchiveBucket, manifest: ObjectPart) -> Result<Meta> {
    let catalog = ShardCatalog::load(bucket, ShardId::META, manifest).await?;
    catalog.read_state(bucket, ShardId::META, |bytes| Meta::decode(bytes).ok()).await
}

#[derive(Default)]
pub(super) struct ArchivedSlot {
    pub state: SlotStateMachine,
    pub catalog: ShardCatalog,
    /// Those of the chosen topics. Some may be pages.
    pub extents: Vec<IndexedExtent>,
    /// The records below these ends are not among the extents.
    pub tiered_ends: BTreeMap<PartitionId, u64>,
}

impl ArchivedSlot {
    /// Reads a slot for the topics of `meta`.
    pub async fn read(bucket: &ArchiveBucket, shard: ShardId, part: ObjectPart, meta: &Meta) -> Result<Self> {
        let catalog = ShardCatalog::load(bucket, shard, part).await?;
        let state = catalog.read_state(bucket, shard, |bytes| SlotStateMachine::decode(&bytes).ok()).await?;
        let is_covered = state.partitions().all(|(id, state)| {
            let copy = catalog.copies.get(&CopyKey::first(id));
            copy.is_some_and(|copy| (copy.start, copy.end) == (state.log_start(), state.next_offset()))
        });
        if !is_covered {
            return Err(
                bucket.damaged(&part.object.key(shard), "has a manifest that does not match its state")
            );
        }
        let extents = catalog
            .extents()
            .filter(|(key, _)| {
                !key.is_second
                    && state.partition(key.partition).is_some()
                    && has_partition(meta, key.partition)
            })
            .collect();
        Ok(Self { state, catalog, extents, tiered_ends: BTreeMap::new() })
    }

    /// Leaves all records in the archive that may stay there.
    pub fn leave_tiered(&mut self, meta: &Meta) {
        for (id, state) in
            self.state.partitions().filter(|(id, _)| has_partition(meta, *id) && !meta.stays_local(id.0))
        {
            let copy = &self.catalog.copies[&CopyKey::first(id)];
            if state.compaction().decision.below == 0 && copy.marks.dropped == 0 {
                self.tiered_ends.insert(id, copy.final_end());
            }
        }
        self.extents.retain_mut(|(key, extent)| {
            extent.first = extent.first.max(self.tiered_ends.get(&key.partition).copied().unwrap_or(0));
            extent.first < extent.end
        });
    }

    /// The total of the progress has counted this many bytes for the slot. Leaves only those of the chosen topics.
    pub fn correct_total(&self, bucket: &ArchiveBucket, counted_bytes: u64) {
        let bytes: u64 = self.extents.iter().map(|(_, extent)| extent.rows_bytes()).sum();
        let progress = &mut bucket.io.mailbox().progress;
        progress.total_bytes = (progress.total_bytes + bytes).saturating_sub(counted_bytes);
    }
}

/// Metadata of an earlier checkpoint may have fewer partitions than the slots.
pub(super) fn has_partition(meta: &Meta, (topic, partition): PartitionId) -> bool {
    meta.topic_by_id(topic).is_some_and(|topic| partition < topic.partitions)
}

pub(super) fn partitions_in(meta: &Meta, shard: ShardId) -> impl Iterator<Item = PartitionId> {
    meta.topics().flat_map(move |topic| {
        let is_in_slot = move |number: &u16| shard == slot_of(&topic.name, *number, meta.slots).into();
        (0..topic.partitions).filter(is_in_slot).map(|number| (topic.id, number))
    })
}

pub(super) fn partition_name(meta: &Meta, (topic, partition): PartitionId) -> String {
    format!(
        "partition {partition} of topic {}",
        meta.topic_by_id(topic).expect("only chosen topics are read").name
    )
}

/// Adds the partitions to the damage of their slot's state.
pub(super) fn with_partitions(damage: &ArchiveProblem, meta: &Meta, shard: ShardId) -> ArchiveProblem {
    let mut partitions: Vec<_> = partitions_in(meta, shard).collect();
    partitions.sort_by_key(|(topic, _)| {
        meta.topic_by_id(*topic).is_some_and(|topic| topic.name.as_str() == KAFKA_GROUPS)
    });
    let mut partitions = partitions.into_iter();
    let names: Vec<_> =
        partitions.by_ref().take(NAMED_PARTITIONS_MAX).map(|id| partition_name(meta, id)).collect();
    let with = match (names.len(), partitions.count()) {
        (0, _) => "none of these topics".to_owned(),
        (_, 0) => names.join(", "),
        (_, more) => format!("{} and {more} more", names.join(", ")),
    };
    damage
        .cause
        .with(format!("{damage}; it had the state of slot {}, with {with}", shard.slot().expect("a slot")))
}
