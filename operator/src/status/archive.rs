//! `status.archive` and the condition `Archiving`.

use hcube_api::archive::ArchiveOverview;
use hcube_crd::conditions::{ARCHIVING, ConditionDraft};
use hcube_crd::hypercube::RestorePointsStatus;
use hcube_health::cause;

use crate::archive::{duration_text, reason, time_text};
use crate::plan::PlanInput;

pub(super) fn restore_points(archive: &ArchiveOverview) -> Option<RestorePointsStatus> {
    archive.enabled.then(|| RestorePointsStatus {
        oldest_restore_point: archive.oldest_restore_point_ms.map(time_text),
        newest_restore_point: archive.newest_restore_point_ms.map(time_text),
        bytes: archive.bytes,
        pending_bytes: archive.pending_bytes,
        only_copy_at: archive.store.as_ref().filter(|_| archive.has_only_copy).map(|store| store.url.clone()),
        local_retention: archive
            .has_only_copy
            .then(|| archive.schedule.local_retention_ms.map_or_else(|| "returning".into(), duration_text)),
    })
}

pub(crate) fn archiving(input: PlanInput<'_>) -> Option<ConditionDraft> {
    let desired = input.spec.archive.as_ref()?;
    let url = &desired.url;
    let Some(archive) = input.observed.view.as_ref().and_then(|view| view.archive.as_ref()) else {
        return Some(ConditionDraft::unknown(
            ARCHIVING,
            "PeersUnreachable",
            "no member reports the state of the archive",
        ));
    };
    if archive
        .store
        .as_ref()
        .is_none_or(|store| store.url != *url || store.endpoint != desired.access.endpoint)
    {
        let message =
            format!("the archive at {url} is not enabled yet; see the conditions Stalled and Reconciling");
        return Some(ConditionDraft::new(ARCHIVING, false, "NotEnabled", message));
    }
    let Some(finding) = hcube_health::assess_archive(archive).into_iter().next() else {
        return Some(ConditionDraft::new(
            ARCHIVING,
            true,
            "UpToDate",
            format!("{url} has a recent restore point"),
        ));
    };
    let (is_archiving, reason, command) = match &archive.fault {
        _ if cause::ARCHIVE_PAUSED.explains(&finding) => (true, "ExpiryPaused", "archive resume"),
        Some(fault) => (false, reason(fault.reason), "archive status"),
        None if cause::ARCHIVE_EMPTY.explains(&finding) => (false, "FirstUpload", "archive status"),
        None => (false, "Behind", "archive status"),
    };
    Some(ConditionDraft::new(
        ARCHIVING,
        is_archiving,
        reason,
        format!("{}; run {}", finding.detail, input.hcube(command)),
    ))
}
