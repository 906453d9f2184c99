//! Work on an archive that needs no hypercube.

mod contents;
mod download;
mod holes;
pub(crate) mod inspect;
pub(crate) mod plan;
pub(crate) mod records;
mod selection;
mod takeover;

use hcube_core::ids::{ClusterId, NodeId};
use hcube_log::Op;
use hcube_log::disk::Disk;
use hcube_metadata::Meta;
use hcube_metadata::archive::{ArchiveCause, ArchiveLocation};

use self::inspect::{ArchiveListing, Verification};
use self::plan::{RestoreOrder, RestorePlan};
use crate::config::Config;
use crate::head::ChainHead;
use crate::store::{ArchiveBucket, RetryLimits};
use crate::tasks::{ArchiveJob, Result, TaskIo};

pub(crate) fn job<T: 'static>(
    config: Config,
    location: &ArchiveLocation,
    seed: u64,
    work: impl AsyncFnOnce(ArchiveBucket) -> Result<T> + 'static,
) -> ArchiveJob<T> {
    let io = TaskIo::new(config, seed);
    let mut bucket = ArchiveBucket::new(&io, location);
    bucket.retries = RetryLimits::COMMAND;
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
        match ChainHead::find(&bucket, u64::MAX).await? {
            Some(head) if head.newest.cluster != cluster => return Err(head.foreign(&bucket)),
            // All disks are lost, but the ID has stayed. The empty hypercube would replace the restore points.
            Some(_) => {
                let url = bucket.url();
                return Err(ArchiveCause::Used
                    .with(format!("{url} already has an archive; restore from it, or use another URL")));
            }
            None => {}
        }
        bucket.probe(async |_| Ok(())).await
    })
}

/// Lists the newest restore points.
pub fn list(config: Config, location: ArchiveLocation, limit: usize) -> ArchiveJob<ArchiveListing> {
    job(config, &location, 0, async move |bucket| inspect::list(&bucket, limit).await)
}

/// Reads all that a restore at this time would read, and asks the hypercube to replace what is damaged.
pub fn verify(config: Config, location: ArchiveLocation, at_ms: Option<u64>) -> ArchiveJob<Verification> {
    job(config, &location, 0, async move |bucket| inspect::verify(&bucket, at_ms).await)
}

/// Chooses a restore point. It does not change the archive: the new hypercube takes that over when it runs.
pub fn plan(config: Config, order: RestoreOrder, seed: u64) -> ArchiveJob<RestorePlan> {
    job(config, &order.mode.location().clone(), seed, async move |mut bucket| {
        bucket.retries = RetryLimits::RESTORE;
        plan::plan(&bucket, &order).await
    })
}

/// The last step before the hypercube of a genesis is created. Fails if it would be fenced, because the old one has continued.
pub fn check_takeover(config: Config, genesis: &Meta) -> ArchiveJob<()> {
    let (settings, number) = (genesis.archive.settings.clone(), genesis.archive.number);
    let location = settings.as_ref().map(|settings| settings.location.clone()).unwrap_or_default();
    job(config, &location, 0, async move |mut bucket| {
        bucket.retries = RetryLimits::RESTORE;
        if settings.is_some() { takeover::check_silent(&bucket, number).await } else { Ok(()) }
    })
}

/// Writes the replicas of a founder to a disk without an owner, and returns the first content of its log. All sorted files that the
/// disk had are deleted. A poll blocks while it writes.
///
/// # Panics
/// If the genesis is not from a [`RestorePlan`].
pub fn download<D: Disk>(config: Config, genesis: Meta, node: NodeId, disk: D) -> ArchiveJob<Vec<Op>> {
    let source = genesis.archive.source.clone().expect("the genesis of a restore has a source");
    job(config, &source.location.clone(), 0, async move |mut bucket| {
        bucket.retries = RetryLimits::RESTORE;
        bucket.sentinel.set(source.checkpoint.number);
        match download::download(&bucket, &genesis, &source, node, &disk).await {
            Err(problem) => Err(ChainHead::or_expired(&bucket, source.checkpoint.number, problem).await),
            ops => ops,
        }
    })
}
