//! Work on an archive that needs no hypercube.

mod contents;
mod download;
pub(crate) mod inspect;
pub(crate) mod plan;

use hcube_core::archive::{ArchiveCause, ArchiveLocation};
use hcube_core::ids::{ClusterId, NodeId};
use hcube_core::meta::Meta;
use hcube_log::Op;
use hcube_log::disk::Disk;

use self::inspect::{ArchiveListing, Verification};
use self::plan::{RestoreOrder, RestorePlan};
use crate::chain::ChainHead;
use crate::config::Config;
use crate::store::ArchiveBucket;
use crate::tasks::{ArchiveJob, Result, TaskIo};

pub(crate) fn job<T: 'static>(
    config: Config,
    location: &ArchiveLocation,
    seed: u64,
    work: impl AsyncFnOnce(ArchiveBucket) -> Result<T> + 'static,
) -> ArchiveJob<T> {
    let io = TaskIo::new(config, seed);
    let bucket = ArchiveBucket::new(&io, location);
    ArchiveJob::new(io, work(bucket))
}

/// Checks that a new hypercube can write its archive to a location.
pub fn check_unused(
    config: Config,
    location: ArchiveLocation,
    cluster: ClusterId,
    seed: u64,
) -> ArchiveJob<()> {
    job(config, &location, seed, async move |bucket| {
        if ChainHead::own(&bucket, cluster).await?.is_some() {
            // All disks are lost, but the ID has stayed. The empty hypercube would replace the restore points.
            let url = bucket.url();
            return Err(ArchiveCause::Used
                .with(format!("{url} already has an archive; restore from it, or use another URL")));
        }
        bucket.probe(async |_| Ok(())).await
    })
}

/// Lists the newest restore points.
pub fn list(config: Config, location: ArchiveLocation, limit: usize) -> ArchiveJob<ArchiveListing> {
    job(config, &location, 0, async move |bucket| inspect::list(&bucket, limit).await)
}

/// Reads all that a restore at this time would read.
pub fn verify(config: Config, location: ArchiveLocation, at_ms: Option<u64>) -> ArchiveJob<Verification> {
    job(config, &location, 0, async move |bucket| inspect::verify(&bucket, at_ms).await)
}

/// Chooses a restore point, and takes the archive over if that is ordered.
pub fn plan(config: Config, order: RestoreOrder, seed: u64) -> ArchiveJob<RestorePlan> {
    job(config, &order.mode.location().clone(), seed, async move |bucket| plan::plan(&bucket, &order).await)
}

/// Writes the replicas of a founder to a disk without an owner, and returns the first content of its log. All sorted files that the
/// disk had are deleted. A poll blocks while it writes.
///
/// # Panics
/// If the genesis is not from a [`RestorePlan`].
pub fn download<D: Disk>(config: Config, genesis: Meta, node: NodeId, disk: D) -> ArchiveJob<Vec<Op>> {
    let source = genesis.archive.source.clone().expect("the genesis of a restore has a source");
    job(config, &source.location.clone(), 0, async move |bucket| {
        download::download(bucket, &genesis, &source, node, &disk).await
    })
}
