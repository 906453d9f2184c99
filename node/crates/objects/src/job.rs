//! Runs the work on an archive that needs no hypercube: listing, verification and restore.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};

use futures_util::FutureExt as _;
use hcube_api::archive::ScheduleChange;
use hcube_archive::{ArchiveJob, Config, JobProgress, StoreResult, jobs};
use hcube_metadata::archive::{ArchiveCause, ArchiveLocation, ArchiveProblem, ArchiveSettings};
use hcube_protocol::Now;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::stores::ObjectStores;

/// How soon a job notices that its result is no longer needed.
const WAIT_MS_MAX: u64 = 100;

/// Runs a job on a thread for blocking work, and its requests on the current runtime.
///
/// Dropping the future ends the job soon. `report` is dropped after the job, so it can hold a lock.
///
/// # Errors
/// That of the job.
pub async fn run_job<T: Send + 'static>(
    stores: &ObjectStores,
    create: impl FnOnce() -> ArchiveJob<T> + Send + 'static,
    mut report: impl FnMut(JobProgress) + Send + 'static,
) -> Result<T, ArchiveProblem> {
    let stores = stores.clone();
    let (caller, _waiting) = oneshot::channel();
    let ended = tokio::task::spawn_blocking(move || drive(&stores, create(), &mut report, &caller)).await;
    match ended.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result.expect("this future still waits"),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, which also drops this future.
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}

/// Completes a request with the current settings, or else with those in the store. A default could delete months of restore points.
///
/// # Errors
/// If the store cannot be read, or the result is invalid.
pub async fn settings_of(
    stores: &ObjectStores,
    location: ArchiveLocation,
    change: ScheduleChange,
    current: Option<&ArchiveSettings>,
) -> Result<ArchiveSettings, ArchiveProblem> {
    let mut settings = ArchiveSettings::new(location.clone());
    if let Some(current) = current {
        settings = ArchiveSettings { location, ..*current };
    } else if change.interval_ms.and(change.window_ms).is_none() {
        match run_job(stores, || jobs::list(Config::default(), location, 0), |_| {}).await {
            Err(problem) if problem.cause == ArchiveCause::NoRestorePoint => {}
            listing => (settings.interval_ms, settings.window_ms) = listing?.schedule_ms,
        }
    }
    settings.interval_ms = change.interval_ms.unwrap_or(settings.interval_ms);
    settings.window_ms = change.window_ms.unwrap_or(settings.window_ms);
    settings.check().map(|()| settings)
}

/// The local retention after a takeover. Without a given one it is that of the archive, whose messages may not fit on the disks.
///
/// # Errors
/// If the store cannot be read.
pub async fn local_retention_of(
    stores: &ObjectStores,
    location: ArchiveLocation,
    change: ScheduleChange,
) -> Result<Option<u64>, ArchiveProblem> {
    if change.local_retention_ms.is_some() {
        return Ok(change.local_retention_or(None));
    }
    match run_job(stores, || jobs::list(Config::default(), location, 0), |_| {}).await {
        Err(problem) if problem.cause == ArchiveCause::NoRestorePoint => Ok(None),
        listing => Ok(listing?.local_retention_ms),
    }
}

fn drive<T>(
    stores: &ObjectStores,
    mut job: ArchiveJob<T>,
    report: &mut dyn FnMut(JobProgress),
    caller: &oneshot::Sender<()>,
) -> Option<Result<T, ArchiveProblem>> {
    let began = Instant::now();
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let (sender, results) = mpsc::channel::<(u64, StoreResult)>();
    let mut requests = JoinSet::new();
    let mut first = Err(RecvTimeoutError::Timeout);
    while !caller.is_closed() {
        let now = Now {
            mono_ms: ms(began.elapsed()),
            wall_ms: ms(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()),
        };
        let polled = job.poll(now, first.into_iter().chain(results.try_iter()).collect());
        report(job.progress());
        if let Poll::Ready(result) = polled {
            return Some(result);
        }
        while requests.try_join_next().is_some() {}
        for request in job.take_requests() {
            let sender = sender.clone();
            requests.spawn(stores.execute(request).map(move |result| _ = sender.send(result)).boxed());
        }
        let wait_ms = job.wake_ms().unwrap_or(u64::MAX).saturating_sub(ms(began.elapsed()));
        first = results.recv_timeout(Duration::from_millis(wait_ms.min(WAIT_MS_MAX)));
    }
    None
}
