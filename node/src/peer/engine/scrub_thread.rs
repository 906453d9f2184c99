//! The thread that checks files.

use std::sync::mpsc::Receiver;

use hcube_log::disk::RealDisk;
use hcube_protocol::Event;
use hcube_protocol::damage::{DamageReport, RepairEvent, RepairJob};
use hcube_storage::Storage;

use super::io_scheduler::IoScheduler;
use crate::peer::inbox::CoreSender;

/// Executes jobs until the core has ended.
pub(super) fn run(
    jobs: &Receiver<RepairJob>,
    storage: &Storage<RealDisk>,
    core: &CoreSender,
    scheduler: &IoScheduler,
) {
    for job in jobs.iter().take_while(|_| !scheduler.is_shut_down()) {
        let Some(event) = storage.repair(job, || !scheduler.is_shut_down()) else { continue };
        match &event {
            RepairEvent::Checked(Some(checked)) if checked.damage.is_some() => {
                tracing::info!(error = checked.damage, "a check has failed")
            }
            RepairEvent::Checked(None) if !scheduler.is_shut_down() => {
                tracing::warn!("cannot open a sorted file; check its permissions and the limit of open files")
            }
            _ => {}
        }
        core.event(Event::Repair(event));
    }
}

pub(super) fn log_changes(before: &DamageReport, now: &DamageReport) {
    if now.found > before.found {
        tracing::warn!(
            files = now.found - before.found,
            "found damage, which is being repaired; check the disk"
        );
    }
    if now.repaired > before.repaired {
        tracing::info!(files = now.repaired - before.repaired, "damage is repaired");
    }
    if now.recovery.old_disks > before.recovery.old_disks {
        tracing::warn!(
            "this disk went back in time, as one from a snapshot does; its replicas catch up before they vote or serve"
        );
    }
    if now.recovery.differing_replicas > before.recovery.differing_replicas {
        tracing::error!(
            replicas = now.recovery.differing_replicas,
            "replicas differ from those of other peers, and serve no client; see `hcube cluster scrub`"
        );
    }
    if now.recovery.impossible_entries > before.recovery.impossible_entries {
        tracing::error!(
            entries = now.recovery.impossible_entries,
            "committed entries do not fit the state of a replica; see `hcube cluster scrub`"
        );
    }
    if now.stuck_replicas > before.stuck_replicas {
        tracing::error!(
            replicas = now.stuck_replicas,
            "too few good copies of a log are left; see `hcube cluster scrub`"
        );
    }
    for lost in now.lost.iter().filter(|lost| !before.lost.contains(lost)) {
        tracing::error!(
            topic = lost.topic,
            partition = lost.partition,
            first = lost.first,
            last = lost.end - 1,
            "messages are lost; see `hcube topic skip-lost`"
        );
    }
}
