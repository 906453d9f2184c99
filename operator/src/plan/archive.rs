//! Makes the archive of a running hypercube follow `spec.archive`.

use hcube_api::archive::{ArchiveReason, PutArchive, ScheduleChange};
use hcube_core::feature;

use super::{BootstrapPhase, PlanAction, PlanInput, ReconcilePlan, Severity};
use crate::archive;

pub(super) fn plan(input: PlanInput<'_>, plan: &mut ReconcilePlan) {
    let BootstrapPhase::Done(cluster) = input.phase() else { return };
    let (Some(view), Ok(desired)) = (input.view(cluster), archive::settings(input.spec)) else { return };
    // The rules of the CRD refuse this too, but only know the last status.
    if let Some(own) =
        view.archive.as_ref().filter(|actual| actual.has_only_copy).and_then(|actual| actual.store.as_ref())
        && desired.as_ref().is_none_or(|(store, _)| store.url != own.url)
    {
        let message = format!(
            "{} has the only copy of old messages; put it back into spec.archive. Without localRetention, they return to the volumes",
            own.url
        );
        return plan.stall("ArchiveHasOnlyCopy", message);
    }
    let Some((store, schedule)) = desired else {
        if view.archive.as_ref().is_some_and(|actual| actual.enabled) {
            plan.act(PlanAction::DisableArchive);
        }
        return;
    };
    let Some(actual) = &view.archive else {
        let message =
            format!("waiting for the state of the archive, which needs feature level {}", feature::ARCHIVE);
        return plan.wait("WaitingForArchive", message);
    };
    // Old pods may lack the credentials.
    if plan.notices.iter().any(|notice| notice.severity == Severity::Progressing) {
        return;
    }
    if actual.store.as_ref() != Some(&store) || actual.schedule != schedule {
        let mut change = ScheduleChange::from(schedule);
        // Older peers refuse the field, so it is only sent when it matters.
        change.local_retention_ms =
            change.local_retention_ms.or(actual.schedule.local_retention_ms.map(|_| 0));
        plan.act(PlanAction::EnableArchive(PutArchive::new(cluster, store, change)));
    } else if let Some(fault) = &actual.fault
        && !matches!(
            fault.reason,
            ArchiveReason::StoreUnavailable | ArchiveReason::Incomplete | ArchiveReason::Other
        )
    {
        plan.stall(
            archive::reason(fault.reason),
            format!("spec.archive: {}; see {}", fault.detail, input.hcube("archive status")),
        );
    }
}
