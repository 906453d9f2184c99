//! Peers without a report, and the links between the others.

use std::collections::BTreeSet;

use hcube_api::cluster::Cluster;
use hcube_api::health::HealthFinding;
use hcube_api::label::Label;

use crate::cause;
use crate::report::{LinkFact, ReportedFacts};

/// Time for a link to connect, after a start or a change of the placement.
const CONNECT_MS: u64 = 10_000;

pub(crate) fn check(cluster: &Cluster, reports: &ReportedFacts, findings: &mut Vec<HealthFinding>) {
    let mut well = BTreeSet::new();
    for peer in cluster.members.iter().map(|member| &member.label) {
        match of_peer(cluster, reports, peer) {
            Some(finding) => findings.push(finding),
            None => well.extend([peer]),
        }
    }
    // The finding of a peer explains all its links.
    for peer in &well {
        let others = reports[*peer].links.keys().filter(|other| peer < other && well.contains(other));
        findings.extend(others.filter_map(|other| link(reports, peer, other)));
    }
}

fn of_peer(cluster: &Cluster, reports: &ReportedFacts, peer: &Label) -> Option<HealthFinding> {
    let facts = reports.get(peer);
    let lossy =
        facts.iter().flat_map(|facts| facts.links.values()).filter(|link| **link == LinkFact::Lossy).count();
    // If only large packets vanish, links connect and break again and again, and some reports get through.
    if (facts.is_none() || lossy > 0) && reports.values().any(|facts| facts.cut_off.contains(peer)) {
        let detail = format!("peer {peer} runs, but keeps losing its links to the other peers");
        return Some(cause::PEER_CUT_OFF.found(&[peer], detail));
    }
    let Some(facts) = facts else { return Some(without_report(cluster, reports, peer)) };
    (facts.loses_packets || (lossy > 1 && 2 * lossy > facts.links.len()))
        .then(|| cause::PACKET_LOSS.found(&[peer], format!("the network of peer {peer} loses packets")))
}

fn without_report(cluster: &Cluster, reports: &ReportedFacts, peer: &Label) -> HealthFinding {
    let mut links = reports.values().filter_map(|facts| facts.links.get(peer));
    if links.any(|link| !matches!(link, LinkFact::Missing { .. })) {
        return cause::PEER_SILENT
            .found(&[peer], format!("peer {peer} is connected, but does not respond in time"));
    }
    let detail = if 2 * reports.len() > cluster.members.len() {
        format!("peer {peer} is down")
    } else {
        format!("peer {peer} is down, or peer {} is cut off from it", cluster.reported_by)
    };
    cause::PEER_DOWN.found(&[peer], detail)
}

fn link(reports: &ReportedFacts, one: &Label, other: &Label) -> Option<HealthFinding> {
    let ends = [reports.get(one)?, reports.get(other)?];
    match [*ends[0].links.get(other)?, *ends[1].links.get(one)?] {
        // After a restart, only the other end has missed the link for long.
        [LinkFact::Missing { for_ms: there }, LinkFact::Missing { for_ms: back }]
            if there.min(back) >= CONNECT_MS =>
        {
            Some(cause::LINK_DOWN.found(&[one, other], format!("peer {one} cannot reach peer {other}")))
        }
        both if both.contains(&LinkFact::Lossy) => {
            let detail = format!("the link between peer {one} and peer {other} loses packets");
            Some(cause::PACKET_LOSS.found(&[one, other], detail))
        }
        _ => None,
    }
}
