//! Checks that the store still has the objects of a checkpoint. It reads manifests, pages and states, but no records.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;

use super::findings::{ObjectDamage, StoreFindings, is_offered};
use crate::catalog::ShardCatalog;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::manifest::{ObjectId, ObjectPart};
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::Result;

/// Shards that are checked at a time. Each has its index in memory.
const LANES: usize = 4;

pub(super) async fn listed(bucket: &ArchiveBucket, shard: ShardId) -> Result<BTreeSet<ObjectId>> {
    let keys = bucket.list(&ObjectId::prefix(shard), None).await?;
    Ok(keys.iter().filter_map(|key| ObjectId::parse(shard, key)).collect())
}

/// Returns the catalog too, if it can be read.
pub(super) async fn check_manifest(
    bucket: &ArchiveBucket,
    shard: ShardId,
    manifest: ObjectPart,
    listed: &BTreeSet<ObjectId>,
) -> Result<(ObjectDamage, Option<ShardCatalog>)> {
    let catalog = match split_damage(ShardCatalog::load(bucket, shard, manifest).await)? {
        Ok(catalog) => catalog,
        Err(damage) => return Ok(([(manifest.object, damage)].into(), None)),
    };
    let mut found = ObjectDamage::new();
    if let Err(damage) = split_damage(catalog.read_state(bucket, shard, Some).await)? {
        found.insert(manifest.object, damage);
    }
    let (unlisted, lost) = catalog.objects(bucket, shard, |object| !listed.contains(object)).await?;
    for object in &unlisted {
        let key = object.key(shard);
        // Listings can be wrong, but one missing object confirms this one.
        if !found.is_empty() || bucket.get_known(&key, Some(0..1)).await?.is_none() {
            found.insert(*object, bucket.damaged(&key, "is missing"));
        }
    }
    found.extend(lost.into_iter().map(|((_, page), damage)| (page.part.object, damage)));
    Ok((found, Some(catalog)))
}

/// Checks a checkpoint before it is committed.
pub(super) async fn check_next(
    bucket: &ArchiveBucket,
    next: &Checkpoint,
    findings: &StoreFindings,
) -> Result<()> {
    let shards = next.shards.iter().filter(|_| !failpoints::is_enabled(Failpoint::RequestedPointNotChecked));
    let checks = stream::iter(shards).map(async |(&shard, entry)| {
        let (found, _) = check_manifest(bucket, shard, entry.manifest, &listed(bucket, shard).await?).await?;
        found.into_iter().for_each(|(object, damage)| findings.add(shard, Some(object), damage));
        Ok(())
    });
    checks.buffer_unordered(LANES).try_collect().await
}

/// Checks the last checkpoint and the oldest one, and that none between them is missing. Lifecycle rules begin with the oldest objects.
pub(super) async fn check_chain(bucket: &ArchiveBucket, findings: &StoreFindings) -> Result<()> {
    let state = bucket.io.meta().archive.clone();
    let mut checkpoints = vec![Checkpoint::last_of(&state)?];
    if let Some(oldest) =
        checkpoints[0].oldest_intact().filter(|oldest| oldest.number <= state.summary.number)
        && !failpoints::is_enabled(Failpoint::OldPointsNotChecked)
    {
        let numbers = chain::numbers(bucket, oldest.number).await?;
        let missing =
            (oldest.number..state.summary.number).rfind(|number| numbers.binary_search(number).is_err());
        let mut reads = vec![(oldest.number, chain::read_point(bucket, oldest).await)];
        if let Some(number) = missing {
            // The listing may be wrong.
            reads.extend(chain::read(bucket, number).await.err().map(|problem| (number, Err(problem))));
        }
        for (number, read) in reads {
            match split_damage(read)? {
                Ok(found) => checkpoints.push(found),
                Err(damage) if is_offered(&bucket.io, number)? => findings.add(ShardId::META, None, damage),
                Err(_) => {}
            }
        }
    }
    for (shard, _) in bucket.io.meta().shards() {
        let listed = listed(bucket, shard).await?;
        let mut checked = BTreeSet::new();
        for checkpoint in &checkpoints {
            if let Some(entry) = checkpoint.shards.get(&shard).filter(|entry| checked.insert(entry.manifest))
            {
                let (found, _) = check_manifest(bucket, shard, entry.manifest, &listed).await?;
                findings.add_found(bucket, shard, checkpoint.number, found).await?;
            }
        }
    }
    Ok(())
}
