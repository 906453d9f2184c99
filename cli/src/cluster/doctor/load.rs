//! Finds load that no move can spread.

use std::collections::BTreeMap;

use hcube_api::load::{BusyPartition, ClusterLoad};
use hcube_client::Client;
use hcube_core::load::BUSY_LOAD;

use super::Finding;
use crate::cluster::load::{self, rate_text};

const CHECK: &str = "load";

pub async fn check(client: &Client) -> Vec<Finding> {
    match load::request(client).await {
        Ok(load) => load.as_ref().map_or_else(Vec::new, judge),
        Err(error) => {
            vec![Finding::problem(CHECK, format!("cannot measure the load: {error}"), "hcube cluster status")]
        }
    }
}

fn judge(load: &ClusterLoad) -> Vec<Finding> {
    let total: u64 = load.peers.iter().map(|peer| peer.rate.load).sum();
    let share = total / load.peers.len().max(1) as u64;
    let is_too_much = |load: u64| load >= BUSY_LOAD && load > share + share / 4;
    let mut slots = BTreeMap::<_, Vec<&BusyPartition>>::new();
    load.partitions.iter().for_each(|partition| slots.entry(partition.slot).or_default().push(partition));
    let name = |one: &BusyPartition| format!("partition {} of {}", one.partition, one.topic);
    let mut findings = Vec::new();
    for (slot, partitions) in slots {
        if let [first, second, ..] = partitions[..]
            && second.rate.load >= first.rate.load / 4
            && is_too_much(partitions.iter().map(|partition| partition.rate.load).sum())
        {
            let detail = format!(
                "{} and {} are busy and share slot {slot}, so one peer leads both",
                name(first),
                name(second)
            );
            findings.push(Finding::advice(CHECK, detail, more_partitions(first)));
        }
        for one in partitions.into_iter().filter(|one| is_too_much(one.rate.load)) {
            let percent = one.rate.load * 100 / total.max(1);
            let detail = format!(
                "{} has {percent} % of all load ({}), more than the share of any peer",
                name(one),
                rate_text(one.rate)
            );
            findings.push(Finding::advice(CHECK, detail, more_partitions(one)));
        }
    }
    findings
}

fn more_partitions(partition: &BusyPartition) -> String {
    format!(
        "spread the messages over more keys or partitions: hcube topic alter {} --partitions N",
        partition.topic
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The findings for three peers that share the load of partitions, which are given by slot and MB/s.
    fn found(partitions: &[(u16, u64)]) -> Vec<String> {
        let rate = |load: u64| json!({"bytes_per_second": load, "batches_per_second": 1, "load": load});
        let share = partitions.iter().map(|(_, megabytes)| megabytes * 1_000_000).sum::<u64>() / 3;
        let peers = ["00", "01", "10"].map(|label| json!({"label": label, "rate": rate(share)}));
        let partition = |(number, (slot, megabytes)): (usize, &(u16, u64))| json!({"topic": "t", "partition": number, "slot": slot, "rate": rate(megabytes * 1_000_000)});
        let partitions: Vec<_> = partitions.iter().enumerate().map(partition).collect();
        let load =
            json!({"peers": peers, "partitions": partitions, "balancing": {"enabled": true, "moves": []}});
        let findings = judge(&serde_json::from_value(load).unwrap());
        assert!(findings.iter().all(|finding| finding.ok), "load does not change the exit code");
        findings.into_iter().map(|finding| finding.detail).collect()
    }

    #[test]
    fn only_busy_load_that_cannot_be_spread_is_named() {
        assert_eq!(found(&[(0, 1)]), [""; 0]);
        assert_eq!(found(&[(0, 50), (1, 50), (2, 50)]), [""; 0]);
        assert!(
            matches!(&found(&[(0, 80), (1, 10), (2, 10)])[..], [one] if one.starts_with("partition 0 of t has 80 %"))
        );
        let shared = found(&[(7, 10), (7, 10), (2, 10)]);
        assert!(
            matches!(&shared[..], [one] if one.contains("0 of t and partition 1 of t are busy and share slot 7"))
        );
    }
}
