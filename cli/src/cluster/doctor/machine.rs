//! Checks the processes and the disk of the local hypercube.

use hcube_local::fleet::Fleet;

use super::Finding;
use crate::install::local::{deleted_data, restore_command};

/// Peers need space for new log segments. With less, publishes may soon be refused.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Checks a hypercube. `stopped` are the labels of the peers that do not run.
pub fn check(fleet: &Fleet, stopped: &[String]) -> Vec<Finding> {
    let (mut findings, mut deleted) = (Vec::new(), Vec::new());
    for vertex in fleet.without_data() {
        let label = fleet.label(vertex);
        findings.push(Finding::problem("data", deleted_data(&label), restore_command(fleet, vertex)));
        deleted.push(label);
    }
    let others: Vec<String> = stopped.iter().filter(|label| !deleted.contains(label)).cloned().collect();
    if deleted.is_empty() || !others.is_empty() {
        findings.push(processes(fleet.cube().peers(), &others));
    }
    let outdated = fleet.outdated_labels();
    if !outdated.is_empty() {
        findings.push(Finding::problem(
            "build",
            format!("peers {} run another build of hcube than this command", outdated.join(" ")),
            "hcube local down && hcube local up",
        ));
    }
    // Running peers report their disks themselves.
    if stopped.len() == usize::from(fleet.cube().peers()) {
        findings.extend(disk(fleet));
    }
    findings
}

fn processes(peers: u16, stopped: &[String]) -> Finding {
    match stopped {
        [] if peers == 1 => Finding::good("processes", "the peer runs on this machine"),
        [] => Finding::good("processes", format!("all {peers} peers run on this machine")),
        all if all.len() == usize::from(peers) => {
            Finding::problem("processes", "all peers are stopped", "hcube local up")
        }
        [one] => Finding::problem(
            "processes",
            format!("peer {one} is stopped"),
            format!("hcube local start {one}"),
        ),
        some => {
            Finding::problem("processes", format!("peers {} are stopped", some.join(" ")), "hcube local up")
        }
    }
}

fn disk(fleet: &Fleet) -> Option<Finding> {
    let dir = fleet.dir().display();
    let free = rustix::fs::statvfs(fleet.dir()).ok()?;
    let bytes = free.f_bavail * free.f_frsize;
    let gib = |bytes: u64| format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30));
    Some(if bytes < FREE_BYTES_MIN {
        let advice = "free space, or shorten the retention with `hcube topic alter TOPIC --retention-age`";
        Finding::problem("disk", format!("only {} are free in {dir}", gib(bytes)), advice)
    } else {
        Finding::good("disk", format!("{} are free in {dir}", gib(bytes)))
    })
}
