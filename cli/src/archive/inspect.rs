//! `hcube archive list` and `hcube archive verify`, which read the store themselves.

use anyhow::ensure;
use hcube_api::archive::CREDENTIALS_DIR;
use hcube_archive::{ArchiveJob, Config, JobProgress, jobs};
use hcube_cli_common::archive::{size_text, time_text};
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table, counted, grouped, print_error};
use hcube_cli_common::progress::Progress;
use hcube_metadata::archive::{ArchiveCause, ArchiveLocation, ArchiveProblem};
use hcube_objects::{ObjectStores, location_of, run_job};
use serde_json::json;
use tokio::sync::watch;

use super::args::SourceArgs;
use crate::install::{local, server};

pub(super) async fn list(source: &SourceArgs, last: usize, output: &Output) -> anyhow::Result<()> {
    let listing = read(source, output, move |location| jobs::list(Config::default(), location, last)).await?;
    let mut table = Table::new(["restore point", "checkpoint", "size", "hypercube"]);
    let mut origins = Vec::new();
    let mut points = Vec::new();
    for listed in &listing.points {
        let origin_ms = listed.restored_from.map(|point| point.time_ms);
        table.row([
            time_text(listed.point.time_ms),
            listed.point.number.to_string(),
            size_text(listed.bytes),
            listed.cluster.to_string(),
        ]);
        origins.push(origin_ms.map(time_text).unwrap_or_default());
        points.push(json!({
            "time_ms": listed.point.time_ms,
            "checkpoint": listed.point.number,
            "bytes": listed.bytes,
            "cluster_id": listed.cluster,
            "restored_from_ms": origin_ms,
        }));
    }
    table.optional_column("restored from", origins);
    let oldest_ms = listing.summary.oldest.map(|point| point.time_ms);
    let document = json!({
        "cluster_id": listing.cluster,
        "slots": listing.slots,
        "oldest_restore_point_ms": oldest_ms,
        "restore_points": points,
        "damaged": details(&listing.damaged),
    });
    output.document(&document, |_| table)?;
    output.flush()?;
    check(&listing.damaged, "Choose one of the other restore points")?;
    let oldest_ms = oldest_ms.ok_or_else(|| {
        ExitError::not_found("the archive has no restore point yet; see `hcube archive status`")
    })?;
    output.info(format_args!("--at can be any time since {}", time_text(oldest_ms)));
    Ok(())
}

pub(super) async fn verify(source: &SourceArgs, at_ms: Option<u64>, output: &Output) -> anyhow::Result<()> {
    let found =
        read(source, output, move |location| jobs::verify(Config::default(), location, at_ms)).await?;
    let document = json!({
        "time_ms": found.point.time_ms,
        "checkpoint": found.point.number,
        "topics": found.topics,
        "partitions": found.partitions,
        "messages": found.messages,
        "bytes": found.bytes,
        "damaged": details(&found.damaged),
    });
    let mut table = Table::new(["restore point", "topics", "partitions", "messages", "size"]);
    let [topics, partitions, messages] =
        [found.topics.len() as u64, found.partitions, found.messages].map(grouped);
    table.row([time_text(found.point.time_ms), topics, partitions, messages, size_text(found.bytes)]);
    output.document(&document, |_| table)?;
    output.flush()?;
    let repair = match &found.repair {
        Some(Ok(())) => "If its hypercube runs, it now uploads again what it still has: wait for `hcube archive checkpoint`. Otherwise restore".to_owned(),
        Some(Err(problem)) => format!(
            "Its hypercube cannot be asked for a repair ({problem}): verify again with the right to write. Or restore"
        ),
        None => "Restore".to_owned(),
    };
    check(&found.damaged, &format!("{repair} with another --at, with --topics, or with --accept-data-loss"))?;
    output.info("this restore point is intact");
    Ok(())
}

async fn read<T: Send + 'static>(
    source: &SourceArgs,
    output: &Output,
    job: impl FnOnce(ArchiveLocation) -> ArchiveJob<T> + Send + 'static,
) -> anyhow::Result<T> {
    let dirs = [server::selected_dir(), local::default_dir(), server::default_dir()];
    let of_peers =
        || dirs.into_iter().flatten().map(|dir| dir.join(CREDENTIALS_DIR)).find(|dir| dir.exists());
    let stores = ObjectStores::new(source.credentials.clone().or_else(of_peers));
    let location = location_of(&source.store.address(&source.archive)?);
    stores.contact(&location).await?;
    let (sender, mut reports) = watch::channel((0, 0));
    let report = move |progress: JobProgress| _ = sender.send((progress.done_bytes, progress.total_bytes));
    let show = async {
        let mut progress = Progress::new(output);
        while reports.changed().await.is_ok() {
            let bytes = *reports.borrow();
            progress.wait_for(&match bytes {
                (_, 0) => "the checkpoints".into(),
                (done, total) => format!("the objects: {} of {} read", size_text(done), size_text(total)),
            });
        }
    };
    tokio::join!(run_job(&stores, || job(location), report), show).0.map_err(|problem| match problem.cause {
        ArchiveCause::NoRestorePoint => ExitError::not_found(problem.detail).into(),
        _ => problem.into(),
    })
}

fn details(damaged: &[ArchiveProblem]) -> Vec<&str> {
    damaged.iter().map(|problem| problem.detail.as_str()).collect()
}

fn check(damaged: &[ArchiveProblem], next_step: &str) -> anyhow::Result<()> {
    damaged.iter().for_each(print_error);
    ensure!(
        damaged.is_empty(),
        "the archive is damaged in {}. {next_step}",
        counted(damaged.len() as u64, "place")
    );
    Ok(())
}
