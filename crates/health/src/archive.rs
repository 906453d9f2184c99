//! The restore points of the archive.

use hcube_api::archive::{ArchiveOverview, ArchiveReason};
use hcube_api::health::HealthFinding;

use crate::cause;

/// A restart or an election makes a checkpoint or two incomplete.
const MISSED_INTERVALS_MAX: u64 = 3;
const SLACK_MS: u64 = 60_000;

/// Finds the problems of an archive, the most urgent first.
pub fn assess_archive(archive: &ArchiveOverview) -> Vec<HealthFinding> {
    let mut findings = Vec::new();
    let age_ms_max = MISSED_INTERVALS_MAX * archive.interval_ms + SLACK_MS;
    let is_recent = archive.age_ms.is_some_and(|age_ms| age_ms <= age_ms_max);
    if let Some(fault) = &archive.fault
        && !(is_recent && fault.reason == ArchiveReason::Incomplete)
    {
        let (cause, state) = match fault.reason {
            ArchiveReason::Fenced | ArchiveReason::InUse => (cause::ARCHIVE_FENCED, "is fenced"),
            ArchiveReason::Damaged => (cause::ARCHIVE_DAMAGED, "is damaged"),
            _ => (cause::ARCHIVE_FAILING, "fails"),
        };
        let effect =
            if archive.has_only_copy { "; old messages may be unreadable, and the disks fill" } else { "" };
        findings.push(cause.found(&[], format!("the archive {state}: {}{effect}", fault.detail)));
    }
    match archive.age_ms {
        Some(age_ms) if !is_recent => {
            let detail = format!("the newest restore point is {} min old", age_ms / 60_000);
            findings.push(cause::ARCHIVE_BEHIND.found(&[], detail));
        }
        None if archive.enabled => {
            findings.push(cause::ARCHIVE_EMPTY.found(&[], "the archive has no restore point yet".into()));
        }
        _ => {}
    }
    if archive.retention_paused {
        findings.push(cause::ARCHIVE_PAUSED.found(&[], "retention is paused since the restore".into()));
    } else if archive.expiry_paused {
        findings.push(cause::ARCHIVE_PAUSED.found(&[], "old restore points do not expire".into()));
    }
    findings
}

#[cfg(test)]
mod tests {
    use hcube_api::archive::ArchiveFailure;

    use super::*;

    fn causes(change: impl FnOnce(&mut ArchiveOverview)) -> Vec<String> {
        let mut archive = ArchiveOverview::default();
        archive.enabled = true;
        archive.interval_ms = 30_000;
        archive.age_ms = Some(150_000);
        change(&mut archive);
        assess_archive(&archive).into_iter().map(|finding| finding.cause).collect()
    }

    #[test]
    fn each_state_has_its_cause() {
        assert_eq!(causes(|_| {}), [""; 0]);
        assert_eq!(causes(|it| *it = ArchiveOverview::default()), [""; 0]);
        assert_eq!(causes(|it| it.age_ms = Some(150_001)), ["archive-behind"]);
        assert_eq!(causes(|it| it.age_ms = None), ["archive-empty"]);
        assert_eq!(causes(|it| it.retention_paused = true), ["archive-paused"]);
        assert_eq!(causes(|it| it.fault = Some(ArchiveFailure::new(ArchiveReason::Incomplete, ""))), [""; 0]);
        for (reason, cause) in [
            (ArchiveReason::StoreRefused, "archive-failing"),
            (ArchiveReason::Fenced, "archive-fenced"),
            (ArchiveReason::Damaged, "archive-damaged"),
        ] {
            assert_eq!(causes(|it| it.fault = Some(ArchiveFailure::new(reason, ""))), [cause]);
        }
    }
}
