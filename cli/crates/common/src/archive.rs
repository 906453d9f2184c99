//! The waits of all commands that enable or restore an archive.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use hcube_api::admin::Bootstrap;
use hcube_api::archive::{
    ArchiveFailure, ArchiveOverview, ArchiveReason, PutArchive, RestoreSelection, RestoreStage,
    ScheduleChange, StartRestore, StoreAddress,
};
use hcube_client::{Admin, Error, advance_restore};
use hcube_core::ids::{ClusterId, Vertex};
use jiff::tz::TimeZone;

use crate::admin_pool::AdminPool;
use crate::output::{Output, grouped};
use crate::printer::local_time;
use crate::progress::Progress;

/// This file is beside the secret of the peers from the start of a restore until it has succeeded.
pub const RESTORE_MARK: &str = "unfinished-restore";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a peer may wait for the store before it responds.
pub const STORE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a command waits for an archive that fails, by default.
const FAILING_MAX: Duration = Duration::from_secs(60);
/// The same without a reported fault. Progress shows after each round, which takes minutes on a narrow link.
const STALLED_MAX: Duration = Duration::from_secs(1_800);

/// What a new hypercube does with an archive.
#[derive(Debug, Clone)]
pub enum ArchiveUse {
    Write(StoreAddress, ScheduleChange),
    Restore(RestoreSelection),
}

impl ArchiveUse {
    /// Runs before the bootstrap, with a client for each founder. Returns the number of slots if it has created the hypercube.
    pub async fn begin(
        &self,
        founders: &[Admin],
        bootstrap: &Bootstrap,
        output: &Output,
    ) -> anyhow::Result<Option<u16>> {
        match self {
            Self::Write(store, schedule) => {
                let checked = founders[0]
                    .check_archive(&PutArchive::new(bootstrap.cluster_id, store.clone(), *schedule))
                    .await;
                checked.map(|()| None).map_err(|error| match error.problem().and_then(ArchiveFailure::of) {
                    Some(failure) => explain(&failure, "to restore it, add --restore"),
                    None => error.into(),
                })
            }
            Self::Restore(selection) => {
                restore(founders, StartRestore::new(bootstrap.clone(), selection.clone()), output)
                    .await
                    .map(Some)
            }
        }
    }
}

async fn restore(founders: &[Admin], mut request: StartRestore, output: &Output) -> anyhow::Result<u16> {
    let send = |vertex: Vertex, request: StartRestore| async move {
        founders[usize::from(vertex.0)].restore(&request).await
    };
    let mut progress = Progress::new(output);
    request.retry = true;
    let mut has_warned = false;
    let report = loop {
        let report = advance_restore(&request, send).await?;
        request.retry = false;
        if let Some(failure) = &report.failure {
            let error = explain(failure, "for a copy beside it, add --read-only");
            let error = match failure.reason {
                ArchiveReason::Damaged if !request.selection.accept_data_loss => {
                    anyhow!("{error}; --accept-data-loss restores all that is intact")
                }
                _ => error,
            };
            return Err(error.context("nothing was restored, and the archive is unchanged"));
        }
        if !report.warnings.is_empty() && !std::mem::replace(&mut has_warned, true) {
            progress.end();
            report.warnings.iter().for_each(|warning| output.info(format_args!("warning: {warning}")));
        }
        progress.wait_for(&match report.stage {
            RestoreStage::Finished => break report,
            RestoreStage::Planning if let Some(ms) = report.wait_ms => format!(
                "the takeover: {} s more to see whether the old hypercube still writes (if it is gone, --skip-wait ends this)",
                grouped(ms.div_ceil(1000))
            ),
            RestoreStage::Planning if report.total_bytes > 0 => {
                format!("the search for damage: {} of {}", size_text(report.downloaded_bytes), size_text(report.total_bytes))
            }
            RestoreStage::Planning => "the list of restore points".into(),
            _ => format!(
                "the download: {} of {}",
                size_text(report.downloaded_bytes),
                size_text(report.total_bytes)
            ),
        });
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let (point_ms, slots) =
        report.restore_point_ms.zip(report.slots).context("the peer names no restore point")?;
    progress.info(format_args!(
        "restored the state of {}; clients must restart before they use it",
        time_text(point_ms)
    ));
    if request.selection.at_ms.is_some() {
        output.info("retention is paused until you run `hcube archive resume`");
    }
    Ok(slots)
}

/// Waits until a restored hypercube has written its first checkpoint, which fences the old one.
pub async fn takeover(admins: &AdminPool, output: &Output) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut progress = Progress::new(output);
    loop {
        let archive = admins.call(async |admin| admin.archive().await).await?;
        let is_late = begun.elapsed() > FAILING_MAX;
        match archive.fault {
            _ if archive.checkpoint.is_some() => return Ok(()),
            Some(fault) if is_late || fault.reason == ArchiveReason::Fenced => bail!("{}", fault.detail),
            _ => ensure!(!is_late, "the store does not respond; see `hcube archive status`"),
        }
        progress.wait_for("the takeover of the archive");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Enables the archive. A value that is not given stays as it is.
pub async fn enable(
    admins: &AdminPool,
    cluster: ClusterId,
    mut store: StoreAddress,
    schedule: ScheduleChange,
) -> anyhow::Result<ArchiveOverview> {
    let current = admins.call(async |admin| admin.archive().await).await?.store;
    if let Some(current) =
        current.filter(|current| current.url.trim_end_matches('/') == store.url.trim_end_matches('/'))
    {
        store.endpoint = store.endpoint.or(current.endpoint);
        store.region = store.region.or(current.region);
        store.identity = store.identity.or(current.identity);
    }
    let request = PutArchive::new(cluster, store, schedule);
    admins
        .waiting(STORE_TIMEOUT)
        .call(async |admin| admin.enable_archive(&request).await)
        .await
        .map_err(refusal)
}

/// Waits for a restore point with all that is acknowledged now. An upload may take any time, as long as it advances.
pub async fn checkpoint(
    admins: &AdminPool,
    cluster: ClusterId,
    timeout: Option<Duration>,
    output: &Output,
) -> anyhow::Result<ArchiveOverview> {
    let (failing_max, stalled_max) = (timeout.unwrap_or(FAILING_MAX), timeout.unwrap_or(STALLED_MAX));
    let patient = admins.waiting(STORE_TIMEOUT);
    let requested =
        patient.call(async |admin| admin.request_checkpoint(cluster).await).await.map_err(refusal)?;
    let mut progress = Progress::new(output);
    let mut working_at = Instant::now();
    let mut advanced = (0, Instant::now());
    loop {
        let archive = admins.call(async |admin| admin.archive().await).await?;
        ensure!(archive.enabled, "the archive was disabled");
        if archive.checkpoint >= Some(requested.checkpoint) {
            return Ok(archive);
        }
        if archive.bytes != advanced.0 {
            advanced = (archive.bytes, Instant::now());
        }
        // Damage stays listed while the upload repairs it.
        let state = match archive.fault.filter(|fault| fault.reason != ArchiveReason::Damaged) {
            Some(fault) if fault.reason == ArchiveReason::Fenced || working_at.elapsed() > failing_max => {
                bail!("there is no new restore point: {}", fault.detail)
            }
            Some(fault) => fault.detail,
            None => {
                working_at = Instant::now();
                match archive.pending_bytes {
                    0 => "the upload runs".to_owned(),
                    pending => {
                        format!("{} uploaded, {} pending", size_text(archive.bytes), size_text(pending))
                    }
                }
            }
        };
        let stalled = advanced.1.elapsed();
        ensure!(
            stalled < stalled_max.saturating_add(Duration::from_millis(3 * archive.interval_ms)),
            "timed out after {} s without progress; see `hcube doctor`",
            stalled.as_secs()
        );
        progress.wait_for(&format!("a restore point: {state}"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A failure of the archive names its own next step.
pub fn refusal(error: Error) -> anyhow::Error {
    error
        .problem()
        .and_then(ArchiveFailure::of)
        .map_or_else(|| error.into(), |failure| anyhow!(failure.detail))
}

fn explain(failure: &ArchiveFailure, if_in_use: &str) -> anyhow::Error {
    match failure.reason {
        ArchiveReason::InUse => anyhow!("{}; {if_in_use}", failure.detail),
        ArchiveReason::Damaged => anyhow!(
            "{}; `hcube archive verify` lists all damage, and checks earlier times with --at",
            failure.detail
        ),
        _ => anyhow!("{}", failure.detail),
    }
}

pub fn size_text(bytes: u64) -> String {
    let (unit, name) = if bytes < 10_000_000 { (1000, "kB") } else { (1_000_000, "MB") };
    format!("{} {name}", grouped(bytes.div_ceil(unit)))
}

/// With milliseconds, so that it selects the same restore point in `--at`.
pub fn time_text(ms: u64) -> String {
    local_time(ms, &TimeZone::system())
}
