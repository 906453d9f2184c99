//! The damage that the leader knows of. Rounds report it, and have the uploads replace it.
//!
//! It is only in memory. The next leader finds the same: by its first sweep, by the notes, or by scrubbing the same slot again.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_metadata::archive::{ArchiveCause, ArchiveChange, ArchiveProblem};

use super::change::change;
use crate::catalog::ShardCatalog;
use crate::checkpoint::Checkpoint;
use crate::manifest::{ObjectId, ShardObjects};
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::{Result, TaskIo};

pub(super) type ObjectDamage = BTreeMap<ObjectId, ArchiveProblem>;

#[derive(Default)]
pub(super) struct StoreFindings {
    /// The first one that the metadata does not have yet.
    unreported: RefCell<Option<ArchiveProblem>>,
    objects: RefCell<ShardObjects>,
    /// The shards whose manifest no upload can continue.
    unreadable: RefCell<BTreeSet<ShardId>>,
    /// See [`Checkpoint::scrubbed`].
    pub scrubbed: Cell<Option<(ShardId, u64)>>,
}

/// Whether a checkpoint is offered for restores. A sweep may be deleting the objects of others, or their damage is known.
pub(super) fn is_offered(io: &TaskIo, number: u64) -> Result<bool> {
    let last = Checkpoint::last_of(&io.meta().archive)?;
    Ok(!last.is_repairing && last.oldest_intact().is_some_and(|oldest| oldest.number <= number))
}

impl StoreFindings {
    pub fn add(&self, shard: ShardId, object: Option<ObjectId>, damage: ArchiveProblem) {
        self.unreported.borrow_mut().get_or_insert(damage);
        if let Some(object) = object {
            self.objects.borrow_mut().entry(shard).or_default().insert(object);
        }
    }

    pub fn add_unreadable(&self, shard: ShardId, damage: ArchiveProblem) {
        self.unreadable.borrow_mut().insert(shard);
        self.add(shard, None, damage);
    }

    /// Adds the damage of a checkpoint, as far as it still matters.
    pub async fn add_found(
        &self,
        bucket: &ArchiveBucket,
        shard: ShardId,
        number: u64,
        mut found: ObjectDamage,
    ) -> Result<()> {
        if !found.is_empty() && !is_offered(&bucket.io, number)? {
            let Some(entry) = Checkpoint::last_of(&bucket.io.meta().archive)?.shards.remove(&shard) else {
                return Ok(());
            };
            match split_damage(ShardCatalog::load(bucket, shard, entry.manifest).await)? {
                Ok(catalog) => {
                    let (needed, _) =
                        catalog.objects(bucket, shard, |object| found.contains_key(object)).await?;
                    // The object of a manifest also stands for its index, which a sweep may have deleted.
                    found.retain(|object, damage| {
                        needed.contains(object) && damage.detail.contains(&object.key(shard))
                    });
                }
                Err(damage) => found = [(entry.manifest.object, damage)].into(),
            }
        }
        found.into_iter().for_each(|(object, damage)| self.add(shard, Some(object), damage));
        Ok(())
    }

    pub fn is_unreported(&self) -> bool {
        self.unreported.borrow().is_some()
    }

    pub fn is_repaired(&self) -> bool {
        !self.is_unreported() && self.objects.borrow().is_empty()
    }

    /// Those that the next upload must replace.
    pub fn objects(&self) -> ShardObjects {
        self.objects.borrow().clone()
    }

    pub fn replaced(&self, replaced: &ShardObjects) {
        self.objects.borrow_mut().retain(|shard, objects| {
            objects.retain(|object| replaced.get(shard).is_none_or(|replaced| !replaced.contains(object)));
            !objects.is_empty()
        });
    }

    /// Stops the floor, and makes the next round upload the unreadable shards from their start.
    pub async fn report(&self, io: &TaskIo, version: u64) -> Result<()> {
        let Some(found) = self.unreported.take() else { return Ok(()) };
        let mut shards = self.unreadable.take();
        if io.meta().feature_level < feature::ARCHIVE_REPAIR {
            shards.extend(self.objects.take().into_keys());
        }
        let damage = ArchiveCause::Damaged.with(format!(
            "{found}; what the peers still have is uploaded again, but older restore points may be lost; check the bucket's lifecycle rules, then run `hcube archive resume`"
        ));
        let warning = damage.to_string();
        let result = change(io, ArchiveChange::Damage { version, shards: shards.clone(), damage }).await;
        if result.is_ok() {
            io.warn(warning);
        } else {
            self.unreported.replace(Some(found));
            self.unreadable.borrow_mut().extend(shards);
        }
        result
    }
}
