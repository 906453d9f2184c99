//! Finds the peers whose compactions fail or are late.

use hcube_api::usage::PeerDisk;
use hcube_cli_common::output::counted;
use hcube_client::Client;

use super::Finding;

const CHECK: &str = "topics";
/// The same as in the alert `HypercubeCompactionBehind`.
const BEHIND_MS_MAX: u64 = 3_600_000;

pub async fn problems(client: &Client) -> Vec<Finding> {
    match client.disks().await {
        Ok(list) => list.disks.iter().filter_map(judge).collect(),
        Err(error) => vec![Finding::problem(
            CHECK,
            format!("cannot check the compactions: {error}"),
            "hcube cluster status",
        )],
    }
}

fn judge(disk: &PeerDisk) -> Option<Finding> {
    let compaction = disk.compaction?;
    let peer = &disk.label;
    if compaction.failing_partitions > 0 {
        let partitions = counted(compaction.failing_partitions, "partition");
        let detail = format!("the compaction of {partitions} fails on peer {peer}");
        return Some(Finding::problem(CHECK, detail, "search the log of the peer for \"compaction failed\""));
    }
    let minutes = compaction.behind_ms / 60_000;
    let detail = format!("a compaction or an erasure has been due on peer {peer} for {minutes} minutes");
    (compaction.behind_ms > BEHIND_MS_MAX)
        .then(|| Finding::problem(CHECK, detail, "check the log and the free space of the peer"))
}
