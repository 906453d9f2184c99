//! `hcube archive`: the continuous backup in an object store.

pub mod args;
mod inspect;
mod new_hypercube;
pub mod options;

use anyhow::{bail, ensure};
use hcube_api::archive::ArchiveOverview;
use hcube_api::health::FindingLevel;
use hcube_cli_common::archive::{STORE_TIMEOUT, checkpoint, enable, refusal, size_text, time_text};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, Table};

use crate::cluster::Administration;
use crate::k8s::PortForward;
use crate::rough_time::about;
use crate::topics::topic::age_text;
use args::ArchiveSubcommand as Sub;

pub async fn run(
    command: Sub,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    let find = async |args| {
        let administration = Administration::find(&args, connection, forward).await?;
        anyhow::Ok((administration.admins().clone(), administration.cluster()))
    };
    match command {
        Sub::List { source, last } => inspect::list(&source, last, output).await,
        Sub::Verify { source, at } => inspect::verify(&source, at, output).await,
        Sub::Enable { .. } | Sub::Disable(_) if forward.is_some() => {
            bail!("the operator would undo this; change spec.archive of the Hypercube instead")
        }
        Sub::Enable { archive, store, schedule, no_wait, admin } => {
            let (admins, cluster) = find(admin).await?;
            let enabled = enable(&admins, cluster, store.address(&archive)?, schedule.change()?).await?;
            output.info("the archive is enabled");
            show(&if no_wait { enabled } else { checkpoint(&admins, cluster, None, output).await? }, output)
        }
        Sub::Checkpoint { timeout, admin } => {
            let (admins, cluster) = find(admin).await?;
            show(&checkpoint(&admins, cluster, timeout, output).await?, output)
        }
        Sub::Disable(admin) => {
            let (admins, cluster) = find(admin).await?;
            let result =
                admins.waiting(STORE_TIMEOUT).call(async |admin| admin.disable_archive(cluster).await).await;
            show(&result.map_err(refusal)?, output)?;
            output.info("the archive is disabled; its objects stay until you delete them");
            Ok(())
        }
        Sub::Resume(admin) => {
            let (admins, cluster) = find(admin).await?;
            let result =
                admins.waiting(STORE_TIMEOUT).call(async |admin| admin.resume_archive(cluster).await).await;
            show(&result.map_err(refusal)?, output)?;
            output.info("messages and restore points expire as configured");
            Ok(())
        }
        Sub::Status(admin) => {
            let archive = find(admin).await?.0.call(async |admin| admin.archive().await).await?;
            show(&archive, output)?;
            ensure!(
                archive.enabled,
                "this hypercube has no archive; start one with `hcube archive enable URL`, or with spec.archive"
            );
            match hcube_health::assess_archive(&archive)
                .first()
                .filter(|finding| finding.level > FindingLevel::Advice)
            {
                Some(finding) => bail!("{}", finding.detail),
                None => Ok(()),
            }
        }
    }
}

fn show(archive: &ArchiveOverview, output: &Output) -> anyhow::Result<()> {
    if archive.retention_paused || archive.expiry_paused {
        let what = if archive.retention_paused { "messages and restore points" } else { "restore points" };
        output.info(format_args!("old {what} stay until you run `hcube archive resume`"));
    }
    if output.is_json() {
        return output.json(archive);
    }
    let Some(store) = &archive.store else { return Ok(()) };
    let time = |ms: Option<u64>| ms.map_or_else(|| "none yet".to_owned(), time_text);
    let age = archive.age_ms.map(|ms| format!(", {} ago", about(ms / 1000))).unwrap_or_default();
    let mut interval = age_text(archive.schedule.interval_ms);
    if archive.interval_ms > archive.schedule.interval_ms {
        interval += &format!(
            ", but {} while the states of the slots are this large",
            about(archive.interval_ms / 1000)
        );
    }
    let local_retention = match archive.schedule.local_retention_ms {
        Some(ms) => Some(format!("{}; older messages may be in the archive only", age_text(ms))),
        None => {
            archive.has_only_copy.then(|| "off; old messages are still returning to the disks".to_owned())
        }
    };
    let mut table = Table::new(["archive", "value"]);
    for (name, value) in [
        ("URL", Some(store.url.clone())),
        ("endpoint", store.endpoint.clone()),
        ("region", store.region.clone()),
        ("newest restore point", Some(time(archive.newest_restore_point_ms) + &age)),
        ("oldest restore point", Some(time(archive.oldest_restore_point_ms))),
        ("interval", Some(interval)),
        ("window", Some(age_text(archive.schedule.window_ms))),
        ("local retention", local_retention),
        ("size", Some(size_text(archive.bytes))),
        ("pending", (archive.pending_bytes > 0).then(|| size_text(archive.pending_bytes))),
        ("problem", archive.fault.as_ref().map(|fault| fault.detail.clone())),
    ] {
        if let Some(value) = value {
            table.row([name, &value]);
        }
    }
    output.table(&table)
}
