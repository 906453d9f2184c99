//! Peers without a report, and the links between the others.

use hcube_api::cluster::Cluster;
use hcube_api::health::HealthFinding;
use hcube_api::label::Label;

use crate::cause;
use crate::report::{LinkFact, ReportedFacts};

/// Time for a link to connect, after a start or a change of the placement.
const CONNECT_MS: u64 = 10_000;

pub(crate) fn check(cluster: &Cluster, reports: &ReportedFacts, findings: &mut Vec<HealthFinding>) {
    for peer in cluster.members.iter().map(|member| &member.label) {
        let Some(facts) = reports.get(peer) else {
            findings.push(without_report(cluster, reports, peer));
            continue;
        };
        if facts.loses_packets {
            findings
                .push(cause::PACKET_LOSS.found(&[peer], format!("the network of peer {peer} loses packets")));
        }
        let others = facts.links.keys().filter(|other| peer < *other);
        findings.extend(others.filter_map(|other| link(reports, peer, other)));
    }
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
        both if both.contains(&LinkFact::Lossy) && !ends.iter().any(|end| end.loses_packets) => {
            let detail = format!("the link between peer {one} and peer {other} loses packets");
            Some(cause::PACKET_LOSS.found(&[one, other], detail))
        }
        _ => None,
    }
}
