//! How busy the core thread and the log thread of each peer are during a load, from the metrics of the peers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hcube_api::cluster::Cluster;
use hcube_api::label::Label;
use hcube_cli_common::output::Output;
use hcube_client::Client;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The beginning of a sample of the metric, up to the name of the thread.
const METRIC: &str = "hcube_thread_busy_seconds_total{thread=\"";
/// Timeout for the metrics of a peer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A thread of a peer during a load.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct BusyThread {
    pub peer: Label,
    /// `core` or `log`.
    pub thread: String,
    /// Share of the time in which it was busy, from 0 to 1.
    pub busy: f64,
}

/// The busy seconds of each thread of each peer, and when they were read.
type ThreadSamples = BTreeMap<(Label, String), (f64, Instant)>;

/// Reads the metric from each peer.
pub struct ThreadMeter {
    peers: Vec<(Label, Client)>,
}

impl ThreadMeter {
    /// Finds the peers that have the metric, and reports the others.
    pub async fn connect(client: &Client, cluster: &Cluster, output: &Output) -> Self {
        let members = cluster.members.iter();
        let peers = members.filter_map(|member| {
            Some((member.label.clone(), client.only_member(&member.client_address).ok()?))
        });
        let mut meter = Self { peers: peers.collect() };
        let samples = meter.sample().await;
        let has_samples = |label: &Label| samples.keys().any(|(peer, _)| peer == label);
        meter.peers.retain(|(label, _)| has_samples(label));
        for member in cluster.members.iter().filter(|member| !has_samples(&member.label)) {
            output.info(format_args!(
                "without the threads of peer {}: it does not respond at {}, or its version is older",
                member.label, member.client_address
            ));
        }
        meter
    }

    /// Runs a load. Returns its result and the threads, the busiest first.
    pub async fn during<T>(
        &self,
        load: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<(T, Vec<BusyThread>)> {
        let before = self.sample().await;
        let result = load.await?;
        Ok((result, busy_threads(&before, &self.sample().await)))
    }

    async fn sample(&self) -> ThreadSamples {
        let mut requests = JoinSet::new();
        for (label, client) in self.peers.clone() {
            requests.spawn(async move {
                let text = timeout(TIMEOUT, client.metrics()).await.ok()?.ok()?;
                Some(parse(&label, &text, Instant::now()))
            });
        }
        requests.join_all().await.into_iter().flatten().flatten().collect()
    }
}

fn parse(peer: &Label, metrics: &str, at: Instant) -> ThreadSamples {
    let sample = |line: &str| {
        let (thread, seconds) = line.strip_prefix(METRIC)?.split_once("\"} ")?;
        Some(((peer.clone(), thread.to_owned()), (seconds.parse().ok()?, at)))
    };
    metrics.lines().filter_map(sample).collect()
}

/// Leaves out peers that lack a sample, or whose counters were reset by a restart.
fn busy_threads(before: &ThreadSamples, after: &ThreadSamples) -> Vec<BusyThread> {
    let mut threads = Vec::new();
    for (key, (seconds, at)) in after {
        let Some((first, since)) = before.get(key).filter(|(first, _)| first <= seconds) else { continue };
        let busy = (seconds - first) / at.duration_since(*since).as_secs_f64().max(1e-9);
        threads.push(BusyThread { peer: key.0.clone(), thread: key.1.clone(), busy: busy.min(1.0) });
    }
    threads.sort_by(|a, b| b.busy.total_cmp(&a.busy));
    threads
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_thread_comes_first_and_restarted_peers_are_left_out() {
        let start = Instant::now();
        let samples = |second: u64, peers: &[(&str, f64, f64)]| -> ThreadSamples {
            let of_peer = |(label, core, log): &(&str, f64, f64)| {
                let text = format!("hcube_groups 7\n{METRIC}core\"}} {core}\n{METRIC}log\"}} {log}\n");
                parse(&label.parse().unwrap(), &text, start + Duration::from_secs(second))
            };
            peers.iter().flat_map(of_peer).collect()
        };
        let before = samples(0, &[("00", 1.0, 2.0), ("01", 0.5, 0.0), ("10", 9.0, 9.0)]);
        let after = samples(4, &[("00", 2.0, 4.0), ("01", 3.5, 0.5), ("10", 1.0, 1.0), ("11", 4.0, 4.0)]);
        let threads = busy_threads(&before, &after);
        let shown: Vec<String> =
            threads.iter().map(|one| format!("{} {} {}", one.peer, one.thread, one.busy)).collect();
        assert_eq!(shown, ["01 core 0.75", "00 log 0.5", "00 core 0.25", "01 log 0.125"]);
    }
}
