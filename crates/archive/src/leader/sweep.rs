//! Deletes the objects that no restore point needs, and looks for missing ones.
//!
//! A manifest refers only to objects of its predecessor and of its own round, except at a takeover. So an object below the floor is
//! never needed again unless the floor or a later takeover refers to it. These are the *roots*. A late delete is harmless.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::archive::{ArchiveCause, ArchiveProblem};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;

use super::change::report_damage;
use crate::catalog::ShardCatalog;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::manifest::ObjectId;
use crate::store::{ArchiveBucket, IN_FLIGHT, split_damage};
use crate::tasks::Result;

/// The longest wait before a refused sweep is repeated.
const RETRY_MS_MAX: u64 = 60_000;

/// What the rounds share with the sweeps.
#[derive(Default)]
pub(super) struct SweepState {
    pub next: Cell<Option<Checkpoint>>,
    /// While the store refuses sweeps, it grows without end.
    pub refusal: RefCell<Option<ArchiveProblem>>,
}

/// Sweeps for each confirmed checkpoint that arrives.
pub(super) async fn run(bucket: &ArchiveBucket, SweepState { next, refusal }: &SweepState) {
    loop {
        if let Some(confirmed) = next.take() {
            let failure = sweep(bucket, &confirmed).await.err().map(|problem| {
                problem.cause.with(format!("cannot delete old objects of the archive: {problem}"))
            });
            failure.iter().for_each(|problem| bucket.io.warn(problem.to_string()));
            refusal.replace(failure.filter(|problem| problem.cause == ArchiveCause::Refused));
            if refusal.borrow().is_some() {
                bucket.io.sleep(confirmed.interval_ms.min(RETRY_MS_MAX)).await;
                next.set(next.take().or(Some(confirmed)));
                continue;
            }
            if let Err(problem) = find_missing(bucket).await {
                bucket.io.warn(format!("cannot check the objects of the archive: {problem}"));
            }
        }
        bucket.io.next_turn().await;
    }
}

async fn listed(bucket: &ArchiveBucket, shard: ShardId) -> Result<BTreeSet<ObjectId>> {
    let keys = bucket.list(&ObjectId::prefix(shard), None).await?;
    Ok(keys.iter().filter_map(|key| ObjectId::parse(shard, key)).collect())
}

async fn delete_all(bucket: &ArchiveBucket, keys: impl Iterator<Item = String>) -> Result<()> {
    stream::iter(keys)
        .map(async |key| bucket.delete(&key).await)
        .buffer_unordered(IN_FLIGHT)
        .try_collect()
        .await
}

/// Any error ends it.
pub(crate) async fn sweep(bucket: &ArchiveBucket, confirmed: &Checkpoint) -> Result<()> {
    let Some(floor) = confirmed.floor else { return Ok(()) };
    let mut roots = vec![chain::read_point(bucket, floor).await?];
    for takeover in confirmed.takeovers.iter().filter(|takeover| takeover.checkpoint.number > floor.number) {
        if !failpoints::is_enabled(Failpoint::TakeoverIsNoRoot) {
            roots.push(chain::read_point(bucket, takeover.checkpoint).await?);
        }
    }
    let numbers = chain::numbers(bucket, 0).await?;
    let newest = chain::read(bucket, numbers.last().copied().unwrap_or(confirmed.number)).await?;
    if newest.cluster != confirmed.cluster {
        return Err(ArchiveCause::Fenced.with("another hypercube has taken it over"));
    }
    let below =
        if failpoints::is_enabled(Failpoint::NewerObjectsSwept) { confirmed.number } else { floor.number };
    for &shard in roots[0].shards.keys() {
        let mut garbage = listed(bucket, shard).await?;
        garbage.retain(|object| object.number < below);
        let entries = roots.iter().filter_map(|root| Some(root.shards.get(&shard)?.manifest));
        let rules = roots.iter().filter_map(|root| root.rules).filter(|_| shard == ShardId::META);
        for manifest in entries.chain(rules).collect::<BTreeSet<_>>() {
            garbage = &garbage - &ShardCatalog::load(bucket, shard, manifest).await?.objects();
        }
        delete_all(bucket, garbage.into_iter().map(|object| object.key(shard))).await?;
    }
    delete_all(bucket, numbers.into_iter().filter(|number| *number < floor.number).map(Checkpoint::key)).await
}

/// Reports the shards of the last checkpoint that lack an object.
async fn find_missing(bucket: &ArchiveBucket) -> Result<()> {
    let mut shards = BTreeSet::new();
    let mut first = None;
    for (shard, entry) in Checkpoint::last_of(&bucket.io.meta().archive)?.shards {
        let damage = match split_damage(ShardCatalog::load(bucket, shard, entry.manifest).await)? {
            Ok(catalog) => {
                let missing = &catalog.objects() - &listed(bucket, shard).await?;
                missing.first().map(|object| bucket.damaged(&object.key(shard), "is missing"))
            }
            Err(damage) => Some(damage),
        };
        shards.extend(damage.is_some().then_some(shard));
        first = first.or(damage);
    }
    let Some(damage) = first else { return Ok(()) };
    loop {
        let version = bucket.io.meta().archive.version;
        let result = report_damage(&bucket.io, version, shards.clone(), &damage).await;
        // A round may have changed the version.
        if result.is_ok() || bucket.io.meta().archive.version == version {
            return result;
        }
    }
}
