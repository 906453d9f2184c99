//! Reads the shards of a complete checkpoint.

use hcube_broker::slot::SlotStateMachine;
use hcube_core::archive::ArchiveProblem;
use hcube_core::ids::ShardId;
use hcube_core::meta::Meta;

use crate::catalog::ShardCatalog;
use crate::checkpoint::Checkpoint;
use crate::manifest::{CopyKey, IndexedExtent, ObjectPart};
use crate::store::ArchiveBucket;
use crate::tasks::Result;

/// Slots that are read at a time, and windows of extents in each.
pub(super) const LANES: usize = 4;
pub(super) const WINDOWS: usize = 2;

fn manifest(bucket: &ArchiveBucket, checkpoint: &Checkpoint, shard: ShardId) -> Result<ObjectPart> {
    let missing = || bucket.damaged(&Checkpoint::key(checkpoint.number), &format!("lacks group {shard}"));
    checkpoint.shards.get(&shard).map(|entry| entry.manifest).ok_or_else(missing)
}

/// The metadata of a checkpoint, with the access rules of the newest one. So revoked tokens stay revoked.
pub(super) async fn metadata(
    bucket: &ArchiveBucket,
    checkpoint: &Checkpoint,
    newest: &Checkpoint,
) -> Result<Meta> {
    let read = async |part| {
        let catalog = ShardCatalog::load(bucket, ShardId::META, part).await?;
        catalog.read_state(bucket, ShardId::META, |bytes| Meta::decode(bytes).ok()).await
    };
    let own = manifest(bucket, checkpoint, ShardId::META)?;
    let mut meta = read(own).await?;
    if let Some(rules) = newest.rules.filter(|rules| *rules != own) {
        let rules = read(rules).await?;
        meta.access = rules.access;
        meta.accounts = rules.accounts;
    }
    meta.feature_level = meta.feature_level.max(newest.feature_level);
    Ok(meta)
}

pub(super) struct ArchivedSlot {
    pub state: SlotStateMachine,
    pub catalog: ShardCatalog,
    /// Those of the chosen topics.
    pub extents: Vec<IndexedExtent>,
}

impl ArchivedSlot {
    /// Reads a slot for the topics of `meta`, and removes all else from the total of the progress.
    pub async fn read(
        bucket: &ArchiveBucket,
        checkpoint: &Checkpoint,
        shard: ShardId,
        meta: &Meta,
    ) -> Result<Self> {
        let part = manifest(bucket, checkpoint, shard)?;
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
        let extents: Vec<_> = catalog
            .extents()
            .filter(|(key, _)| !key.is_second && meta.topic_by_id(key.partition.0).is_some())
            .collect();
        let bytes: u64 = extents.iter().map(|(_, extent)| u64::from(extent.part.bytes)).sum();
        let progress = &mut bucket.io.mailbox().progress;
        progress.total_bytes = (progress.total_bytes + bytes).saturating_sub(checkpoint.shards[&shard].bytes);
        Ok(Self { state, catalog, extents })
    }
}

/// Adds the records that are affected.
pub(super) fn with_offsets(
    damage: &ArchiveProblem,
    meta: &Meta,
    (key, extent): &IndexedExtent,
) -> ArchiveProblem {
    let (topic, partition) = key.partition;
    let name = &meta.topic_by_id(topic).expect("only chosen topics are read").name;
    damage.cause.with(format!(
        "{damage}; it had offsets {} to {} of partition {partition} of topic {name}",
        extent.first,
        extent.end - 1
    ))
}
