//! Speed and space of disks, and damage of the data on them.

use std::collections::BTreeSet;

use hcube_api::health::HealthFinding;
use hcube_api::label::Label;

use crate::cause;
use crate::report::{DataFacts, DiskFacts, LostOffsets, ReportedFacts};

/// A busy machine can delay a sync by a few seconds.
const SYNC_WAIT_MS_MAX: u64 = 10_000;
const FREE_PERCENT_MIN: u64 = 20;
/// Space for a few segments of the log.
const FREE_BYTES_MIN: u64 = 256 << 20;
const DAY_MS: u64 = 86_400_000;

pub(crate) fn check(reports: &ReportedFacts, findings: &mut Vec<HealthFinding>) {
    for (peer, facts) in reports {
        findings.extend(speed(peer, &facts.disk));
        findings.extend(space(peer, &facts.disk));
        findings.extend(damage(peer, &facts.data));
        if facts.data.scrub_overdue_ms >= DAY_MS {
            let hours = facts.data.scrub_overdue_ms / 3_600_000;
            let detail = format!("the check of all files of peer {peer} is {hours} hours late");
            findings.push(cause::SCRUB_OVERDUE.found(&[peer], detail));
        }
    }
    // Each replica reports them.
    let all_lost: BTreeSet<_> = reports.values().flat_map(|facts| &facts.data.lost).collect();
    findings.extend(all_lost.into_iter().map(lost));
}

fn speed(peer: &Label, disk: &DiskFacts) -> Option<HealthFinding> {
    if disk.sync_wait_ms >= SYNC_WAIT_MS_MAX {
        let detail =
            format!("the disk of peer {peer} has not completed a sync for {} s", disk.sync_wait_ms / 1000);
        return Some(cause::DISK_STALLED.found(&[peer], detail));
    }
    disk.is_slow.then(|| {
        let sync = disk.sync_ms.map(|ms| format!("; a sync takes {} ms now", ms.max(disk.sync_wait_ms)));
        let detail = format!("the disk of peer {peer} has been much slower than the others");
        cause::DISK_SLOW.found(&[peer], detail + &sync.unwrap_or_default())
    })
}

fn space(peer: &Label, disk: &DiskFacts) -> Option<HealthFinding> {
    if disk.is_full {
        return Some(cause::DISK_FULL.found(&[peer], format!("the disk of peer {peer} is full")));
    }
    let (free, total) = disk.space?;
    let percent = free.saturating_mul(100) / total.max(1);
    // On a large disk that other programs have filled, the messages may still have room to double.
    let is_low = percent < FREE_PERCENT_MIN && free < disk.message_bytes.max(4 * FREE_BYTES_MIN);
    (is_low || free < FREE_BYTES_MIN).then(|| {
        let detail = format!("the disk of peer {peer} has only {} MiB free, {percent} %", free >> 20);
        cause::DISK_ALMOST_FULL.found(&[peer], detail)
    })
}

fn damage(peer: &Label, data: &DataFacts) -> Option<HealthFinding> {
    let files = |count: u64| format!("{count} damaged {}", if count == 1 { "file" } else { "files" });
    let (cause, what) = if data.stuck_replicas > 0 {
        (
            cause::LOG_LOST,
            format!("a log that no peer can restore for {} of its replicas", data.stuck_replicas),
        )
    } else if data.untrusted_replicas > 0 && data.damaged == 0 {
        let disk = if data.went_back { "a disk that went back in time" } else { "an incomplete log" };
        (cause::LOG_BEHIND, format!("{disk}, so {} of its replicas cannot vote yet", data.untrusted_replicas))
    } else if data.untrusted_replicas > 0 {
        (
            cause::DAMAGE,
            format!("a damaged log, so {} of its replicas cannot vote yet", data.untrusted_replicas),
        )
    } else if data.damaged > 0 {
        (cause::DAMAGE, format!("not yet repaired {}", files(data.damaged)))
    } else if data.went_back {
        (cause::DISK_WENT_BACK, "caught up after its disk went back in time".to_owned())
    } else if data.repaired > 0 {
        (cause::DAMAGE_REPAIRED, format!("repaired {} since its start", files(data.repaired)))
    } else {
        return None;
    };
    Some(cause.found(&[peer], format!("peer {peer} has {what}")))
}

fn lost(LostOffsets { topic, partition, first, last }: &LostOffsets) -> HealthFinding {
    let Some(topic) = topic else {
        return cause::MESSAGES_LOST.found(&[], "messages are lost in a topic that you may not see".into());
    };
    let detail = format!("the offsets {first} to {last} in partition {partition} of {topic} are lost");
    let mut finding = cause::MESSAGES_LOST.found(&[], detail);
    finding.next_step = format!("hcube topic skip-lost {topic} --partition {partition}");
    finding
}
