//! The thread that checks files. It leaves the disk to a busy log for most of the time.

use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use hcube_broker::Event;
use hcube_broker::damage::{DamageReport, RepairEvent, RepairJob};
use hcube_log::disk::RealDisk;
use hcube_storage::Storage;

use super::io_throttle::IoThrottle;
use crate::inbox::CoreSender;

/// The work between two pauses.
const SLICE: Duration = Duration::from_millis(10);

/// Executes jobs until the core has ended.
pub(super) fn run(
    jobs: &Receiver<RepairJob>,
    storage: &Storage<RealDisk>,
    core: &CoreSender,
    throttle: &IoThrottle,
) {
    for job in jobs.iter().take_while(|_| !throttle.is_shut_down()) {
        let mut budget = throttle.begin();
        let mut began = Instant::now();
        let pause = || {
            if began.elapsed() >= SLICE {
                budget.pause_after(began.elapsed());
                began = Instant::now();
            }
            !throttle.is_shut_down()
        };
        let Some(event) = storage.repair(job, pause) else { continue };
        match &event {
            RepairEvent::Checked(Some(checked)) if checked.damage.is_some() => {
                tracing::info!(error = checked.damage, "a check has failed")
            }
            RepairEvent::Checked(None) if !throttle.is_shut_down() => {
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
    if now.stuck_replicas > before.stuck_replicas {
        tracing::error!(
            replicas = now.stuck_replicas,
            "too many copies of a log are damaged; see `hcube cluster scrub`"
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
