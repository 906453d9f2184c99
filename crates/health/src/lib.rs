//! The health of a hypercube, as a pure function of what its peers report about themselves and about each other.
//!
//! `hcube doctor`, the console, the operator's conditions and the metrics only show the result of [`assess`].

mod archive;
pub mod cause;
mod disks;
mod links;
mod losses;
mod report;
mod slots;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use hcube_api::archive::ArchiveOverview;
use hcube_api::cluster::Cluster;
use hcube_api::health::{ClusterHealth, HealthFinding};
use hcube_api::label::Label;
use hcube_core::feature;

pub use archive::assess_archive;
pub use report::{DataFacts, DiskFacts, LinkFact, LossFacts, LostOffsets, PeerFacts, ReportedFacts};

/// The same as in the alert `HypercubeClockOff`.
const CLOCK_OFFSET_SECONDS_MAX: u64 = 10;
/// How far the newest message may be ahead of the clocks.
const SLOT_AHEAD_SECONDS_MAX: u64 = 60;

/// Finds the problems of a hypercube. `cluster` is the view of all members together.
pub fn assess(cluster: &Cluster, reports: &ReportedFacts, archive: &ArchiveOverview) -> ClusterHealth {
    let mut health = ClusterHealth::default();
    health.reporting = reports.keys().cloned().collect();
    links::check(cluster, reports, &mut health.findings);
    disks::check(reports, &mut health.findings);
    losses::check(reports, &mut health.findings);
    check_clocks(reports, &mut health.findings);
    slots::check(cluster, reports, &mut health);
    if archive.has_only_copy {
        for lost in health.findings.iter_mut().filter(|found| found.cause == cause::MESSAGES_LOST.name) {
            lost.next_step.insert_str(0, "bring back the objects that `hcube archive verify` names and resume the archive; if they are gone: ");
        }
    }
    health.findings.extend(assess_archive(archive));
    if cluster.feature_level < feature::HEALTH_REPORTS {
        let detail = format!(
            "links, slow disks and damage are not checked below feature level {}",
            feature::HEALTH_REPORTS
        );
        health.findings.push(cause::OLD_FEATURE_LEVEL.found(&[], detail));
    }
    health.findings.sort_by_key(|finding| Reverse(finding.level));
    health
}

/// Chooses among the results of several peers, for a client that reaches the peers `running` itself.
///
/// Peers cannot distinguish a stopped peer from one that is cut off, but such a client can. The alert rules do the same.
pub fn seen_from_outside(results: Vec<ClusterHealth>, running: &[Label]) -> Option<ClusterHealth> {
    let mut best = results.into_iter().min_by_key(|health| Reverse(health.reporting.len()))?;
    for finding in &mut best.findings {
        if let [peer] = &finding.peers[..]
            && cause::PEER_DOWN.explains(finding)
            && running.contains(peer)
        {
            let detail = format!("peer {peer} runs, but is cut off from the other peers");
            *finding = cause::PEER_CUT_OFF.found(&[peer], detail);
        }
    }
    Some(best)
}

fn check_clocks(reports: &ReportedFacts, findings: &mut Vec<HealthFinding>) {
    for (peer, facts) in reports {
        let seconds = facts.clock_offset_ms.unsigned_abs() / 1000;
        if seconds > CLOCK_OFFSET_SECONDS_MAX {
            let side = if facts.clock_offset_ms > 0 { "ahead" } else { "behind" };
            findings.push(
                cause::CLOCK_OFF.found(&[peer], format!("the clock of peer {peer} is {seconds} s {side}")),
            );
        }
    }
    let ahead = reports.values().map(|facts| facts.slots_ahead_ms / 1000).max().unwrap_or(0);
    if ahead > SLOT_AHEAD_SECONDS_MAX {
        findings
            .push(cause::TIME_AHEAD.found(&[], format!("the newest messages are {ahead} s in the future")));
    }
}
