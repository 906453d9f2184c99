//! Deletes the objects that no restore point needs.
//!
//! A manifest refers only to objects of its predecessor and of its own round, except at a takeover or an anchor. So an object below the floor is
//! never needed again unless the floor or a later one of those refers to it. These are the *roots*. A late delete is harmless.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_metadata::archive::{ArchiveProblem, RestorePoint};

use super::findings::StoreFindings;
use super::presence::{check_chain, listed};
use crate::catalog::ShardCatalog;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::manifest::ObjectId;
use crate::notes::ChainNote;
use crate::store::{ArchiveBucket, IN_FLIGHT, split_damage};
use crate::tasks::Result;

/// The longest wait before a failed sweep is repeated.
const RETRY_MS_MAX: u64 = 60_000;
/// The first wait. Each further one is twice as long.
const RETRY_MS: u64 = 2_000;

/// What the rounds share with the sweeps.
#[derive(Default)]
pub(super) struct SweepState {
    pub next: Cell<Option<Checkpoint>>,
    /// While sweeps fail, the store grows without end.
    pub failure: RefCell<Option<ArchiveProblem>>,
}

/// Sweeps for each confirmed checkpoint that arrives, and looks for missing objects.
pub(super) async fn run(
    bucket: &ArchiveBucket,
    SweepState { next, failure }: &SweepState,
    findings: &StoreFindings,
) {
    let mut retry_ms = RETRY_MS;
    loop {
        if let Some(confirmed) = next.take() {
            let swept = sweep(bucket, &confirmed).await.map_err(|problem| ("delete old objects", problem));
            let checked =
                check_chain(bucket, findings).await.map_err(|problem| ("check the objects", problem));
            let problem = swept.and(checked).err();
            let problem = problem.map(|(what, problem)| {
                problem.cause.with(format!("cannot {what} of the archive: {problem}"))
            });
            problem.iter().for_each(|problem| bucket.io.warn(problem.to_string()));
            failure.replace(problem);
            if failure.borrow().is_some() {
                bucket.io.sleep(confirmed.interval_ms.min(retry_ms)).await;
                retry_ms = RETRY_MS_MAX.min(2 * retry_ms);
                next.set(next.take().or(Some(confirmed)));
                continue;
            }
            retry_ms = RETRY_MS;
        }
        bucket.io.next_turn().await;
    }
}

async fn delete_all(bucket: &ArchiveBucket, keys: impl Iterator<Item = String>) -> Result<()> {
    stream::iter(keys)
        .map(async |key| bucket.delete(&key).await)
        .buffer_unordered(IN_FLIGHT)
        .try_collect()
        .await
}

/// A damaged root keeps all objects that it may refer to, until the floor has passed it.
pub(crate) async fn sweep(bucket: &ArchiveBucket, confirmed: &Checkpoint) -> Result<()> {
    let Some(floor) = confirmed.floor else { return Ok(()) };
    let takeovers = confirmed.takeovers.iter().map(|takeover| takeover.checkpoint);
    let is_root = |point: &RestorePoint| {
        point.number > floor.number && !failpoints::is_enabled(Failpoint::TakeoverIsNoRoot)
    };
    let anchors = confirmed.anchors.iter().copied().filter(|anchor| anchor.number > floor.number);
    let mut roots = Vec::new();
    for point in [floor].into_iter().chain(takeovers.filter(is_root)).chain(anchors) {
        let Ok(root) = split_damage(chain::read_point(bucket, point).await)? else { return Ok(()) };
        roots.push(root);
    }
    let (numbers, notes) = chain::listing(bucket, 0).await?;
    let newest =
        split_damage(chain::read(bucket, numbers.last().copied().unwrap_or(confirmed.number)).await)?;
    // The next round meets the fence.
    if !newest.is_ok_and(|newest| newest.cluster == confirmed.cluster) {
        return Ok(());
    }
    let below =
        if failpoints::is_enabled(Failpoint::NewerObjectsSwept) { confirmed.number } else { floor.number };
    for &shard in roots[0].shards.keys() {
        sweep_shard(bucket, shard, &roots, below).await?;
    }
    let notes =
        notes.into_iter().filter(|note| matches!(note, ChainNote::Closed(number) if *number < floor.number));
    let checkpoints = numbers.into_iter().filter(|number| *number < floor.number).map(Checkpoint::key);
    delete_all(bucket, checkpoints.chain(notes.map(ChainNote::key))).await
}

async fn sweep_shard(bucket: &ArchiveBucket, shard: ShardId, roots: &[Checkpoint], below: u64) -> Result<()> {
    let mut garbage = listed(bucket, shard).await?;
    garbage.retain(|object| object.number < below);
    let entries = roots.iter().filter_map(|root| Some(root.shards.get(&shard)?.manifest));
    let rules = roots.iter().filter_map(|root| root.rules).filter(|_| shard == ShardId::META);
    for manifest in entries.chain(rules).collect::<BTreeSet<_>>() {
        let Ok(catalog) = split_damage(ShardCatalog::load(bucket, shard, manifest).await)? else {
            return Ok(());
        };
        let spare = |object: &ObjectId| {
            garbage.remove(object);
            false
        };
        let (_, lost) = catalog.objects(bucket, shard, spare).await?;
        if !lost.is_empty() {
            // Its objects may be among them.
            return Ok(());
        }
    }
    delete_all(bucket, garbage.into_iter().map(|object| object.key(shard))).await
}
