//! Shows the health of the hypercube, and checks whether this machine reaches its members.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hcube_api::archive::ArchiveOverview;
use hcube_api::cluster::{Cluster, MemberState, MemberSummary};
use hcube_api::health::{ClusterHealth, FindingLevel, HealthFinding};
use hcube_api::label::Label;
use hcube_client::{Client, Error};
use hcube_core::feature;
use hcube_health::{PeerFacts, cause};
use tokio::time::{sleep, timeout};

use super::Finding;
use crate::cluster::peer_at;
use crate::rough_time::about;

/// Timeout for each member.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a member that waits for the others.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(8);
/// An election, or the first link of a peer that has just started, usually takes less time.
const SECOND_LOOK: Duration = Duration::from_secs(1);

/// Each check, with its text if it has found nothing.
const CHECKS: [(&str, &str); 7] = [
    ("peers", "no peer is down or cut off"),
    ("links", "no link is broken or loses packets"),
    ("clocks", "the clocks agree"),
    ("disks", "no disk is known to be slow or almost full"),
    ("data", "no damage is known"),
    ("slots", "all slots have a leader and all their replicas"),
    // Most hypercubes have none.
    ("archive", ""),
];

/// A member that this machine reaches.
struct Responding {
    client: Client,
    view: Cluster,
}

struct Examination {
    cluster: Cluster,
    members: Vec<Responding>,
    health: ClusterHealth,
}

/// Checks all members. `stopped` are the labels of local peers that another check has reported.
///
/// Also returns a client for the other checks, which avoids peers that are cut off.
pub async fn check(client: Client, stopped: &[String]) -> (Vec<Finding>, Client) {
    let may_pass = |finding: &HealthFinding| {
        [cause::NO_LEADER, cause::PEER_SILENT, cause::PEER_CUT_OFF]
            .iter()
            .any(|cause| cause.explains(finding))
    };
    let mut result = examine(&client).await;
    if result.as_ref().is_ok_and(|first| first.health.findings.iter().any(may_pass)) {
        sleep(SECOND_LOOK).await;
        result = examine(&client).await;
    }
    let Examination { cluster, members, health } = match result {
        Ok(examination) => examination,
        Err(error) => {
            return (vec![Finding::problem("peers", error.to_string(), "hcube cluster status")], client);
        }
    };
    let mut findings = vec![versions(&members, env!("CARGO_PKG_VERSION"))];
    findings.extend(out_of_reach(&cluster, &health, &running(&members)));
    findings.extend(show(&cluster, &health, stopped));
    if findings.iter().all(|finding| finding.check != "archive")
        && let Ok(ArchiveOverview { age_ms: Some(age_ms), .. }) = client.archive().await
    {
        findings.push(Finding::good(
            "archive",
            format!("the newest restore point is {} old", about(age_ms / 1000)),
        ));
    }
    let is_named = |peer: &Label| health.findings.iter().any(|finding| finding.peers.contains(peer));
    let has_named = running(&members).iter().any(is_named);
    let well = members.into_iter().find(|member| has_named && !is_named(&member.view.reported_by));
    (findings, well.map_or(client, |member| member.client))
}

async fn examine(client: &Client) -> Result<Examination, Error> {
    let cluster = client.cluster().await?;
    let members = join_all(cluster.members.iter().map(|member| reach(client, &cluster, member))).await;
    let members: Vec<Responding> = members.into_iter().flatten().collect();
    if cluster.feature_level < feature::HEALTH_REPORTS {
        let health = assess_old_peers(&client.whole_cluster().await?, &members).await;
        return Ok(Examination { cluster, members, health });
    }
    let mut results = vec![client.cluster_health().await?];
    // The endpoint may be on the smaller side of a network partition.
    for member in &members {
        if !results.iter().any(|health| health.reporting.contains(&member.view.reported_by))
            && let Ok(Ok(health)) =
                timeout(HEALTH_TIMEOUT + member.client.proxy_delay(), member.client.cluster_health()).await
        {
            results.push(health);
        }
    }
    let health =
        hcube_health::seen_from_outside(results, &running(&members)).expect("the endpoint has responded");
    Ok(Examination { cluster, members, health })
}

async fn reach(client: &Client, cluster: &Cluster, member: &MemberSummary) -> Option<Responding> {
    let client = client.only_member(&member.client_address).ok()?;
    let view = timeout(TIMEOUT + client.proxy_delay(), client.cluster()).await.ok()?.ok()?;
    (view.cluster_id == cluster.cluster_id).then_some(Responding { client, view })
}

fn running(members: &[Responding]) -> Vec<Label> {
    members.iter().map(|member| member.view.reported_by.clone()).collect()
}

/// Peers below [`feature::HEALTH_REPORTS`] exchange no reports, but their metrics have some of the facts.
async fn assess_old_peers(cluster: &Cluster, members: &[Responding]) -> ClusterHealth {
    let report = async |summary: &MemberSummary| {
        let member = members.iter().find(|member| member.view.reported_by == summary.label);
        let facts = match member {
            Some(member) => facts_of(
                &timeout(HEALTH_TIMEOUT + member.client.proxy_delay(), member.client.metrics())
                    .await
                    .ok()?
                    .ok()?,
            ),
            None => (summary.state == MemberState::Up).then(PeerFacts::default)?,
        };
        Some((summary.label.clone(), facts))
    };
    let reports = join_all(cluster.members.iter().map(report)).await;
    hcube_health::assess(cluster, &reports.into_iter().flatten().collect(), &ArchiveOverview::default())
}

fn facts_of(metrics: &str) -> PeerFacts {
    let metric = |name: &str| {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.unwrap_or(0_i64)
    };
    let mut facts = PeerFacts::default();
    facts.disk.is_full = metric("hcube_disk_full") == 1;
    facts.clock_offset_ms = metric("hcube_clock_offset_seconds").saturating_mul(1000);
    facts.slots_ahead_ms = metric("hcube_slot_time_ahead_seconds").saturating_mul(1000).unsigned_abs();
    facts
}

/// Members that the other peers reach, while this machine does not.
fn out_of_reach(cluster: &Cluster, health: &ClusterHealth, running: &[Label]) -> Option<Finding> {
    let is_hidden = |member: &&MemberSummary| {
        health.reporting.contains(&member.label) && !running.contains(&member.label)
    };
    let hidden: Vec<String> = cluster.members.iter().filter(is_hidden).map(peer_at).collect();
    let advice = "they run, so open the firewall to these addresses; if one is an old address of a server, correct it there in \
                  /etc/hcube/hcube.env, and restart the service";
    (!hidden.is_empty()).then(|| {
        Finding::problem("peers", format!("this machine gets no response from {}", hidden.join(", ")), advice)
    })
}

fn show(cluster: &Cluster, health: &ClusterHealth, stopped: &[String]) -> Vec<Finding> {
    // Newer peers may have more checks.
    let check_of = |finding: &HealthFinding| {
        CHECKS.iter().map(|(check, _)| *check).find(|check| *check == finding.check).unwrap_or("peers")
    };
    let is_stopped =
        |finding: &HealthFinding| finding.peers.iter().any(|peer| stopped.contains(&peer.to_string()));
    let scope = match cluster.members.len().saturating_sub(health.reporting.len()) {
        0 => String::new(),
        unknown => format!("; unknown for {unknown} of {} peers", cluster.members.len()),
    };
    let mut lines = Vec::new();
    for (check, good) in CHECKS {
        let found: Vec<_> = health.findings.iter().filter(|finding| check_of(finding) == check).collect();
        let is_checked =
            cluster.feature_level >= feature::HEALTH_REPORTS || !["links", "data"].contains(&check);
        if found.is_empty() && is_checked && !good.is_empty() {
            lines.push(Finding::good(check, format!("{good}{scope}")));
        }
        lines.extend(
            found
                .into_iter()
                .filter(|finding| !is_stopped(finding))
                .map(|finding| line(cluster, check, finding)),
        );
    }
    lines
}

fn line(cluster: &Cluster, check: &'static str, finding: &HealthFinding) -> Finding {
    let named = cluster.members.iter().filter(|member| finding.peers.contains(&member.label));
    let detail = named.fold(finding.detail.clone(), |text, member| {
        text.replace(&format!("peer {}", member.label), &peer_at(member))
    });
    Finding {
        ok: finding.level == FindingLevel::Advice,
        cause: Some(finding.cause.clone()),
        peers: finding.peers.clone(),
        ..Finding::problem(check, detail, &finding.next_step)
    }
}

fn versions(members: &[Responding], own: &str) -> Finding {
    let mut versions = BTreeMap::<&str, Vec<&Label>>::new();
    for member in members {
        versions.entry(&member.view.version).or_default().push(&member.view.reported_by);
    }
    if versions.keys().all(|version| *version == own) {
        return Finding::good("version", format!("peers and command have version {own}"));
    }
    let list = versions.into_iter().map(|(version, peers)| format!("{version} on {}", labels(peers)));
    let list = list.collect::<Vec<_>>().join(", ");
    let advice = "install the same version everywhere; update one peer after the other";
    Finding::problem("version", format!("the command has version {own}, the peers {list}"), advice)
}

/// A label alone, such as 10, would look like a number of peers.
fn labels<'l>(labels: impl IntoIterator<Item = &'l Label>) -> String {
    labels.into_iter().map(|label| format!("peer {label}")).collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::cluster;

    /// Only peer 0 reports.
    fn health(metrics: &str) -> ClusterHealth {
        hcube_health::assess(
            &cluster(),
            &[(cluster().members[0].label.clone(), facts_of(metrics))].into(),
            &ArchiveOverview::default(),
        )
    }

    fn find(cause: &str, metrics: &str, stopped: &[String]) -> Option<Finding> {
        show(&cluster(), &health(metrics), stopped)
            .into_iter()
            .find(|line| line.cause.as_deref() == Some(cause))
    }

    #[test]
    fn silent_peers_are_reported_once_and_with_their_address() {
        let found = find("peer-down", "", &[]).unwrap();
        assert!(!found.ok && found.detail.contains("peer 1 (127.0.0.1:8001)"), "{found:?}");
        assert!(find("peer-down", "", &["1".into()]).is_none());
        assert!(out_of_reach(&cluster(), &health(""), &[]).unwrap().detail.contains("127.0.0.1:8000"));
        assert!(out_of_reach(&cluster(), &health(""), &health("").reporting).is_none());
    }

    #[test]
    fn old_peers_are_judged_by_their_metrics() {
        let bad = "hcube_disk_full 1\nhcube_clock_offset_seconds -61\nhcube_slot_time_ahead_seconds 259200\n";
        for cause in ["disk-full", "clock-off", "time-ahead"] {
            assert!(!find(cause, bad, &[]).unwrap().ok);
            assert!(find(cause, "# HELP hcube_disk_full 1\nhcube_disk_full 0\n", &[]).is_none());
        }
    }
}
