//! `hcube bench --pods`: starts the pods, sends them their loads, merges their results, and removes everything.
//!
//! The topics are created when all pods run, and each pod deletes them when it ends. So no topic is left if the command is killed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use hcube_api::cluster::Cluster;
use hcube_cli_common::output::{Output, counted, grouped};
use hcube_cli_common::progress::Progress;
use hcube_client::Client;
use hcube_load::clients::{BATCH, BenchKind, BenchLoad, BenchResult};
use hcube_load::control::{ControlChannel, PodReport, RunTopics, is_unknown_topic};
use hcube_load::pod::{COMMAND_TIMEOUT, DELETE_TIMEOUT, RETRY_TIMEOUT};
use tokio::time::sleep;

use super::BenchArgs;
use super::concurrent::PARTITIONS;
use super::report::{BenchRow, PodsReport};
use super::threads::ThreadMeter;

/// Interval of checking the pods while they start or fail.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time in which a failed pod ends, and Kubernetes reports that.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(20);
/// Each load that publishes may fill this part of the free space: a tenth.
const SPACE_DIVISOR: u64 = 10;
/// Free space of a peer that does not report it.
const UNKNOWN_FREE_BYTES: u64 = 1 << 30;
/// Bytes that a peer may store for a message in addition to its value.
const OVERHEAD_BYTES: u64 = 128;

/// The pods of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodPlan {
    /// Unique name of the run.
    pub run: String,
    /// Number of pods.
    pub pods: u16,
    /// How long the command waits until all of them run.
    pub start_timeout: Duration,
    /// After this time the pods must be ended, whatever has happened to the command.
    pub deadline: Duration,
    /// Memory limit of each pod.
    pub memory_bytes: u64,
}

impl PodPlan {
    /// The plan for the arguments, with a new name.
    pub fn new(args: &BenchArgs) -> Self {
        let loads = (args.duration + COMMAND_TIMEOUT) * 3;
        // A histogram, and a few copies of a batch.
        let client_bytes = (256 << 10) + 4 * u64::from(BATCH) * u64::from(args.size);
        Self {
            run: format!("hcube-bench-{:08x}", rand::random::<u32>()),
            pods: args.pods.unwrap_or(1),
            start_timeout: args.start_timeout,
            deadline: args.start_timeout + COMMAND_TIMEOUT + loads + DELETE_TIMEOUT,
            memory_bytes: (128 << 20) + u64::from(args.clients) * client_bytes,
        }
    }
}

/// The state of the pods while none has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodsState {
    /// Pods that have started.
    pub started: u16,
    /// Why another one does not start, with the next step.
    pub obstacle: Option<String>,
}

/// The pods of a [`PodPlan`], each of which runs a [`hcube_load::pod::LoadPod`].
pub trait LoadPods {
    /// Creates the pods.
    fn create(&self) -> impl Future<Output = anyhow::Result<()>>;

    /// Fails if a pod has failed.
    fn state(&self) -> impl Future<Output = anyhow::Result<PodsState>>;

    /// Deletes the pods, and waits until they have ended.
    fn delete(&self) -> impl Future<Output = anyhow::Result<()>>;
}

/// Runs the benchmark and prints its report. Ends early when `stop` completes.
pub async fn run(
    args: &BenchArgs,
    plan: &PodPlan,
    pods: &impl LoadPods,
    client: &Client,
    stop: impl Future<Output = ()>,
    output: &Output,
) -> anyhow::Result<()> {
    ensure!(args.clients > 0, "--pods needs at least one client in each pod; change --clients");
    let topics = RunTopics::of(&plan.run)?;
    let cluster = client.cluster().await?;
    // Not interrupted, because the deletion could overtake it.
    pods.create().await?;
    let run = PodRun { args, plan, pods, client, topics: &topics, output };
    let measured = tokio::select! {
        measured = run.measure(&cluster) => measured,
        () = stop => Err(anyhow!("interrupted")),
    };
    let printed = measured.and_then(|report| report.print(output)).and_then(|()| output.flush());
    output.info("deleting pods and topics");
    let pods_deleted = pods.delete().await;
    let topics_deleted = topics.delete(client).await.with_context(|| {
        format!("topics may be left; delete {} and {} with `hcube topic delete`", topics.load, topics.control)
    });
    let mut errors = [printed, pods_deleted, topics_deleted].into_iter().filter_map(Result::err);
    let first = errors.next();
    errors.for_each(|error| output.info(format_args!("{error:#}")));
    first.map_or(Ok(()), Err)
}

struct PodRun<'a, P> {
    args: &'a BenchArgs,
    plan: &'a PodPlan,
    pods: &'a P,
    client: &'a Client,
    topics: &'a RunTopics,
    output: &'a Output,
}

impl<P: LoadPods> PodRun<'_, P> {
    async fn measure(&self, cluster: &Cluster) -> anyhow::Result<PodsReport> {
        let meter = ThreadMeter::connect(self.client, cluster, self.output).await;
        self.wait_until_started().await?;
        let partitions =
            cluster.peers.saturating_mul(2).clamp(PARTITIONS, hcube_core::limits::PARTITIONS_MAX);
        let rows = match self.rows(partitions, &meter).await {
            Err(error) if is_unknown_topic(&error) => return Err(self.failure().await),
            rows => rows?,
        };
        Ok(PodsReport {
            version: env!("CARGO_PKG_VERSION"),
            pods: self.plan.pods,
            peers: cluster.peers,
            replication: cluster.replication,
            partitions,
            message_bytes: self.args.size,
            rows,
        })
    }

    async fn wait_until_started(&self) -> anyhow::Result<()> {
        let PodPlan { pods, start_timeout, .. } = *self.plan;
        let mut progress = Progress::new(self.output);
        let begun = Instant::now();
        let mut last_obstacle = None;
        loop {
            let PodsState { started, obstacle } = self.pods.state().await?;
            if started >= pods {
                return Ok(());
            }
            if let Some(text) = obstacle.as_ref().filter(|_| obstacle != last_obstacle) {
                progress.info(text);
            }
            last_obstacle = obstacle.or(last_obstacle);
            if begun.elapsed() >= start_timeout {
                let cause = last_obstacle.as_deref().unwrap_or("give them more time with --start-timeout");
                bail!(
                    "only {started} of {pods} pods have started within {} s: {cause}",
                    start_timeout.as_secs()
                );
            }
            progress.wait_for(&format!("the pods to start: {started} of {pods} run"));
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn rows(&self, partitions: u16, meter: &ThreadMeter) -> anyhow::Result<Vec<BenchRow>> {
        let BenchArgs { clients, size, duration, .. } = *self.args;
        let all_clients = u32::from(clients) * u32::from(self.plan.pods);
        let disks = self.client.disks().await.unwrap_or_default().disks;
        let free_bytes = disks.iter().filter_map(|disk| disk.free_bytes).min().unwrap_or(UNKNOWN_FREE_BYTES);
        let messages_max = messages_max(free_bytes, all_clients, size)?;
        self.topics.create(self.client, partitions).await?;
        let mut channel = ControlChannel::of_command(self.client, self.topics).await?;
        self.reports(&mut channel, "the pods to connect", Duration::ZERO).await?;
        let mut rows = Vec::new();
        for kind in BenchKind::ALL {
            let load = BenchLoad {
                kind,
                partitions,
                clients,
                message_bytes: size,
                messages_max,
                duration: Some(duration),
            };
            let run = async {
                channel.send(&load).await?;
                self.reports(&mut channel, kind.api(), duration).await
            };
            let (result, threads) = meter.during(run).await?;
            let note = if kind != BenchKind::Pull && result.elapsed < duration {
                "; ended early, to spare the disks"
            } else {
                ""
            };
            let (messages, seconds) = (grouped(result.messages), result.elapsed.as_secs_f64());
            self.output.info(format_args!("{}: {messages} messages in {seconds:.1} s{note}", kind.api()));
            rows.push(BenchRow::new(kind.api(), all_clients, &result).with_threads(threads));
        }
        Ok(rows)
    }

    /// Waits for the next report of each pod, which should take `duration`. Returns the merged results.
    async fn reports(
        &self,
        channel: &mut ControlChannel,
        goal: &str,
        duration: Duration,
    ) -> anyhow::Result<BenchResult> {
        let mut progress = Progress::new(self.output);
        let begun = Instant::now();
        let mut results = BTreeMap::new();
        while results.len() < usize::from(self.plan.pods) {
            let reports = channel.receive::<PodReport>().await?;
            if reports.is_empty() {
                self.pods.state().await?;
            }
            results.extend(reports.into_iter().map(|report| (report.pod, report.result)));
            let elapsed = begun.elapsed();
            let missing = usize::from(self.plan.pods).saturating_sub(results.len());
            ensure!(
                missing == 0 || elapsed < duration + RETRY_TIMEOUT + DELETE_TIMEOUT + FAILURE_TIMEOUT,
                "timed out after {} s waiting for {goal}: no report of {}; check the peers with `hcube doctor`",
                elapsed.as_secs(),
                counted(missing as u64, "pod"),
            );
            let planned =
                if duration.is_zero() { String::new() } else { format!(" of {}", duration.as_secs()) };
            progress.wait_for(&format!("{goal}: {}{planned} s", elapsed.as_secs()));
        }
        let mut all = BenchResult::default();
        results.values().flatten().for_each(|result| all.merge(result));
        Ok(all)
    }

    /// The reason why a pod has deleted the topics.
    async fn failure(&self) -> anyhow::Error {
        let begun = Instant::now();
        while begun.elapsed() < FAILURE_TIMEOUT {
            if let Err(error) = self.pods.state().await {
                return error;
            }
            sleep(CHECK_INTERVAL).await;
        }
        anyhow!("a pod or a topic of the benchmark was deleted; see `kubectl events`, and run it again")
    }
}

/// How many messages each client may publish in one load, so that no disk becomes full.
fn messages_max(free_bytes: u64, clients: u32, message_bytes: u32) -> anyhow::Result<u64> {
    let messages =
        free_bytes / SPACE_DIVISOR / u64::from(clients) / (u64::from(message_bytes) + OVERHEAD_BYTES);
    ensure!(
        messages >= u64::from(BATCH),
        "a peer has only {} MiB free, which is too little for this load; lower --pods, --clients or --size",
        free_bytes >> 20
    );
    Ok(messages - messages % u64::from(BATCH))
}

#[cfg(test)]
mod tests;
