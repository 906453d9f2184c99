//! Checks the members of the hypercube: state, version, clock, disk, and the leaders of their slots.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hcube_api::cluster::{Cluster, MemberState, MemberSummary};
use hcube_api::label::Label;
use hcube_cli_common::output::counted;
use hcube_client::{Client, Error};

use super::Finding;
use crate::cluster::peer_at;

/// Clocks may differ by this many seconds. Retention and the times of messages depend on them.
const CLOCK_OFFSET_MAX: f64 = 5.0;

/// The newest message may be ahead of the clocks by this many seconds.
const SLOT_AHEAD_MAX: f64 = 60.0;

/// Timeout for each member.
const TIMEOUT: Duration = Duration::from_secs(2);

/// What a member reports about itself.
struct MemberReport {
    view: Cluster,
    /// In the text format of Prometheus.
    metrics: String,
}

/// Checks all members. `stopped` are the labels of local peers that another check has reported.
pub async fn check(client: &Client, stopped: &[String]) -> Vec<Finding> {
    let cluster = match client.whole_cluster().await {
        Ok(cluster) => cluster,
        Err(error) => return vec![Finding::problem("peers", error.to_string(), "hcube cluster status")],
    };
    let reports = ask_members(client, &cluster, async |member| {
        let (view, metrics) = tokio::join!(member.cluster(), member.metrics());
        Ok(MemberReport { view: view?, metrics: metrics.unwrap_or_default() })
    })
    .await;
    let mut findings = Vec::from_iter(states(&cluster, &reports, stopped));
    findings.extend([
        versions(&reports, env!("CARGO_PKG_VERSION")),
        clocks(&reports),
        disks(&reports),
        slots(&cluster),
    ]);
    findings
}

/// Sends a request to each member, except for those that are down. Returns the responses that come in time.
async fn ask_members<T>(
    client: &Client,
    cluster: &Cluster,
    request: impl AsyncFn(Client) -> Result<T, Error>,
) -> Vec<T> {
    let members = cluster.members.iter().filter(|member| member.state != MemberState::Down);
    let requests = members.map(async |member| {
        let only = client.only_member(&member.client_address).ok()?;
        tokio::time::timeout(TIMEOUT, request(only)).await.ok()?.ok()
    });
    join_all(requests).await.into_iter().flatten().collect()
}

fn states(cluster: &Cluster, reports: &[MemberReport], stopped: &[String]) -> Option<Finding> {
    let is_silent =
        |member: &&MemberSummary| reports.iter().all(|report| report.view.reported_by != member.label);
    let silent: Vec<&MemberSummary> = cluster.members.iter().filter(is_silent).collect();
    if silent.is_empty() {
        let text = match cluster.peers {
            1 => "the peer responds".to_owned(),
            peers => format!("all {peers} peers respond"),
        };
        return Some(Finding::good("peers", text));
    }
    if silent.iter().all(|member| stopped.iter().any(|stopped| stopped == member.label.as_str())) {
        return None;
    }
    let down: Vec<String> = silent.iter().map(|member| peer_at(member)).collect();
    let text = format!(
        "no response from {}; the hypercube has {}",
        down.join(", "),
        counted(cluster.peers.into(), "peer")
    );
    if silent.iter().all(|member| member.state == MemberState::Up) {
        let addresses: Vec<&str> = silent.iter().map(|member| member.client_address.as_str()).collect();
        let advice = format!(
            "they run, so open the firewall to {}; if that is an old address of a server, correct it there in \
             /etc/hcube/hcube.env, and restart the service",
            addresses.join(" ")
        );
        return Some(Finding::problem("peers", text, advice));
    }
    Some(Finding::problem("peers", text, "start these peers; if they run, see their logs"))
}

fn versions(reports: &[MemberReport], own: &str) -> Finding {
    let mut versions = BTreeMap::<&str, Vec<&Label>>::new();
    for report in reports {
        versions.entry(&report.view.version).or_default().push(&report.view.reported_by);
    }
    if versions.keys().all(|version| *version == own) {
        return Finding::good("version", format!("peers and command have version {own}"));
    }
    let list = versions.into_iter().map(|(version, peers)| format!("{version} on {}", labels(peers)));
    let list = list.collect::<Vec<_>>().join(", ");
    let advice = "install the same version everywhere; update one peer after the other";
    Finding::problem("version", format!("the command has version {own}, the peers {list}"), advice)
}

fn clocks(reports: &[MemberReport]) -> Finding {
    let offsets = reports.iter().filter_map(|report| {
        Some((&report.view.reported_by, metric(&report.metrics, "hcube_clock_offset_seconds")?))
    });
    let wrong = offsets.filter(|(_, offset)| offset.abs() > CLOCK_OFFSET_MAX);
    let wrong: Vec<String> = wrong.map(|(label, offset)| format!("peer {label} by {offset:.0} s")).collect();
    match wrong.as_slice() {
        [] => {
            let ahead =
                reports.iter().filter_map(|report| metric(&report.metrics, "hcube_slot_time_ahead_seconds"));
            let ahead = ahead.fold(0.0, f64::max);
            if ahead <= SLOT_AHEAD_MAX {
                return Finding::good("clocks", "the clocks of the peers agree");
            }
            Finding::problem(
                "clocks",
                format!(
                    "the newest messages are {ahead:.0} s in the future: the clocks were ahead, or are behind now"
                ),
                "check the NTP service of all peers; with right clocks, new messages get the right time as soon as all \
                 peers have this version",
            )
        }
        wrong => Finding::problem(
            "clocks",
            format!("clocks differ from those of the other peers: {}", wrong.join(", ")),
            "check the NTP service of these machines, for example with `timedatectl`",
        ),
    }
}

fn disks(reports: &[MemberReport]) -> Finding {
    let full = reports.iter().filter(|report| metric(&report.metrics, "hcube_disk_full") == Some(1.0));
    let full = labels(full.map(|report| &report.view.reported_by));
    if full.is_empty() {
        return Finding::good("disks", "all peers have space for new messages");
    }
    let advice = "free space, or shorten the retention with `hcube topic alter TOPIC --retention-age`";
    Finding::problem("disks", format!("publishes are refused, because the disk is full: {full}"), advice)
}

fn slots(cluster: &Cluster) -> Finding {
    let count = |is_affected: fn(&hcube_api::cluster::SlotPlacement) -> bool| {
        cluster.slots.iter().filter(|slot| is_affected(slot)).count()
    };
    let all = cluster.slots.len();
    let (lost, down) = (count(|slot| slot.majority_lost), count(|slot| slot.majority_down));
    let leaderless = count(|slot| slot.leader.is_none());
    if lost > 0 {
        let text = format!("{lost} of {all} slots have lost the disks of most of their replicas");
        return Finding::problem("slots", text, "hcube cluster unsafe-recover --help");
    }
    if down > 0 {
        let text = format!("{down} of {all} slots accept no messages: most of their peers are down");
        return Finding::problem("slots", text, "start the peers that are down");
    }
    if leaderless > 0 {
        let text = format!(
            "{leaderless} of {all} slots have no leader; an election usually takes less than a second"
        );
        return Finding::problem("slots", text, "hcube cluster status --watch");
    }
    if cluster.rebalance.paused {
        return Finding::problem("slots", "slot moves are paused", "hcube cluster rebalance --resume");
    }
    Finding::good("slots", format!("all {all} slots have a leader"))
}

/// A label alone, such as 10, would look like a number of peers.
fn labels<'l>(labels: impl IntoIterator<Item = &'l Label>) -> String {
    labels.into_iter().map(|label| format!("peer {label}")).collect::<Vec<_>>().join(" and ")
}

/// The value of a metric without labels.
fn metric(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::Vertex;

    use super::*;
    use crate::cluster::tests::cluster;

    fn report(vertex: u16, metrics: &str) -> MemberReport {
        let label = Label::new(Vertex(vertex), 1);
        let view = Cluster { reported_by: label, ..cluster() };
        MemberReport { view, metrics: metrics.into() }
    }

    #[test]
    fn silent_peers_are_reported_once() {
        let found = states(&cluster(), &[report(0, "")], &[]).unwrap();
        assert!(!found.ok && found.detail.contains("peer 1 (127.0.0.1:8001)"), "{found:?}");
        assert!(states(&cluster(), &[report(0, "")], &["1".into()]).is_none());
        let unreachable = states(&cluster(), &[report(1, "")], &[]).unwrap();
        assert!(unreachable.next_step.unwrap().contains("127.0.0.1:8000"), "peer 0 is up");
    }

    #[test]
    fn versions_clocks_and_disks_of_all_peers_are_compared() {
        let good = "# HELP hcube_disk_full x\nhcube_disk_full 0\nhcube_clock_offset_seconds -0.2\n";
        let bad = "hcube_disk_full 1\nhcube_clock_offset_seconds -61.4\n";
        let reports = [report(0, good), report(1, bad)];
        assert!(versions(&reports, "0").ok && !versions(&reports, "1").ok);
        for (finding, value) in [(clocks(&reports), "1 by -61 s"), (disks(&reports), "full: peer 1")] {
            assert!(!finding.ok && finding.detail.contains(value), "{finding:?}");
        }
        let ahead =
            clocks(&[report(0, "hcube_clock_offset_seconds 0\nhcube_slot_time_ahead_seconds 259200\n")]);
        assert!(!ahead.ok && ahead.detail.contains("259200 s"), "{ahead:?}");
        assert!(clocks(&reports[..1]).ok && disks(&reports[..1]).ok);
    }

    #[test]
    fn slots_without_a_leader_are_a_problem() {
        assert!(!slots(&cluster()).ok);
        let mut healthy = cluster();
        healthy.slots.truncate(1);
        assert!(slots(&healthy).ok);
        healthy.rebalance.paused = true;
        assert!(!slots(&healthy).ok);
    }
}
