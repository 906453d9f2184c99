//! Checks that a peer has recovered from a fault of its disk, while the other faults go on.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use hcube_api::Code;
use hcube_api::label::Label;
use hcube_api::messages::{PullQuery, Start};
use hcube_api::topics::{CreateTopic, Partitions};
use hcube_cli_common::scrub::{ScrubRun, is_busy};
use hcube_client::{Client, Record};
use hcube_core::ids::{NodeId, Vertex};
use hcube_core::limits;
use hcube_core::topic::Name;
use tokio::task::JoinSet;

use super::nemesis::Nemesis;

const REPAIR_TIMEOUT: Duration = Duration::from_secs(180);
/// Timeout for a condition that only needs the end of another fault, or the catching up of one peer.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
pub const POLL: Duration = Duration::from_millis(200);
/// The topic whose messages show that a replica has caught up.
const PROBE_TOPIC: &str = "verify-probe";

pub struct Scrubbed {
    /// By vertex.
    pub nodes: Vec<NodeId>,
    repaired_files: u64,
}

/// Scrubs all peers, and waits for their repairs.
pub async fn scrub(nemesis: &Nemesis<'_>) -> anyhow::Result<Scrubbed> {
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    let mut run = ScrubRun::default();
    loop {
        let fleet = nemesis.fleet.lock().await;
        let admins = fleet.admins(None);
        let cluster = fleet.cluster_id();
        drop(fleet);
        let polled = async { anyhow::Ok(run.poll(&admins?, cluster).await?) }.await;
        if let Ok(status) = &polled {
            ensure!(status.lost.is_empty(), "messages count as lost: {:?}", status.lost);
            if let Some(peer) = status.peers.iter().find(|peer| peer.differing_replicas > 0) {
                bail!("{} replicas of peer {} differ from the others", peer.differing_replicas, peer.label);
            }
            if status.unreachable.is_empty() && !status.peers.iter().any(is_busy) {
                ensure!(status.losses.is_empty(), "the peers report losses: {:?}", status.losses);
                let nodes = status.peers.iter().map(|peer| peer.node_id).collect();
                return Ok(Scrubbed {
                    nodes,
                    repaired_files: status.peers.iter().map(|peer| run.repaired(peer)).sum(),
                });
            }
        }
        ensure!(
            Instant::now() < deadline,
            "timed out after {} s waiting for repairs: {polled:?}",
            REPAIR_TIMEOUT.as_secs()
        );
        tokio::time::sleep(POLL).await;
    }
}

/// Fails if a scrub repairs anything. Call it after the recovery from all faults.
pub async fn check_copies(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let files = scrub(nemesis).await?.repaired_files;
    ensure!(files == 0, "{files} files were still damaged");
    Ok(())
}

/// A client for the peers that never leave. Its callers repeat failed requests.
pub async fn client(nemesis: &Nemesis<'_>) -> anyhow::Result<Client> {
    let connection = nemesis.connection().await;
    let staying: Vec<String> = connection.endpoints.iter().take(nemesis.min.into()).cloned().collect();
    let builder = connection.with_endpoints(staying).builder()?.discover_members(false);
    Ok(builder.request_timeout(REQUEST_TIMEOUT).retry_timeout(REQUEST_TIMEOUT).build()?)
}

/// Repeats `attempt` until it succeeds. Fails at once if the peer has crashed. `goal` completes "waiting for".
pub async fn retry<T>(
    nemesis: &Nemesis<'_>,
    vertex: Vertex,
    goal: &str,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        nemesis.check_running(vertex).await?;
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() >= deadline => {
                let seconds = RECOVERY_TIMEOUT.as_secs();
                let what = format!("timed out after {seconds} s waiting for {goal}: {error:#}");
                bail!(nemesis.fleet.lock().await.failure(vertex, &what));
            }
            Err(_) => tokio::time::sleep(POLL).await,
        }
    }
}

/// The node ID on the disk of a peer.
pub async fn node_of(nemesis: &Nemesis<'_>, vertex: Vertex) -> anyhow::Result<NodeId> {
    retry(nemesis, vertex, "its node ID", async || {
        nemesis.fleet.lock().await.identity(vertex).await?.node_id.context("it is no member")
    })
    .await
}

/// Creates a topic with one partition in each slot, unless it exists.
pub async fn create_topic(client: &Client, topic: &Name) -> anyhow::Result<()> {
    let partitions = Partitions::try_from(limits::SLOTS_DEFAULT)?;
    match client.create_topic(topic, &CreateTopic { partitions, ..CreateTopic::default() }).await {
        Err(error) if error.code() != Some(Code::TopicExists) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Waits until each replica of a peer has served a new message and is trusted. Fails if the peer is not `node` any more.
pub async fn wait_in_sync(nemesis: &Nemesis<'_>, vertex: Vertex, node: NodeId) -> anyhow::Result<()> {
    let mut probe = Probe {
        client: client(nemesis).await?,
        topic: PROBE_TOPIC.parse()?,
        node,
        progress: BTreeMap::new(),
    };
    retry(nemesis, vertex, "a new topic", async || create_topic(&probe.client, &probe.topic).await).await?;
    retry(nemesis, vertex, "its replicas to catch up", async || probe.poll().await).await?;
    if node_of(nemesis, vertex).await? != node {
        bail!(nemesis.fleet.lock().await.failure(vertex, "was replaced"));
    }
    retry(nemesis, vertex, "its replicas to be trusted", async || {
        let admins = nemesis.fleet.lock().await.admins(None)?;
        let status = admins.call(async |admin| admin.scrub_status().await).await?;
        let peer = status.peers.iter().find(|peer| peer.node_id == node).context("it is unreachable")?;
        ensure!(peer.untrusted_replicas == 0, "{} are untrusted", peer.untrusted_replicas);
        Ok(())
    })
    .await
}

/// Publishes one message to each slot of a node, and reads it from that node's replica.
struct Probe {
    client: Client,
    topic: Name,
    node: NodeId,
    /// By partition.
    progress: BTreeMap<u16, Progress>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    New,
    Published { offset: u64 },
    Read,
}

impl Probe {
    /// Fails until all messages were read.
    async fn poll(&mut self) -> anyhow::Result<()> {
        let mut requests = JoinSet::new();
        for described in self.client.describe_topic(&self.topic).await?.partitions {
            let partition = described.partition;
            let progress = self.progress.get(&partition).copied().unwrap_or(Progress::New);
            if let Some(replica) = described.replicas.into_iter().find(|replica| replica.node_id == self.node)
            {
                let request =
                    advance(self.client.clone(), self.topic.clone(), partition, replica.label, progress);
                requests.spawn(async move { (partition, described.slot, request.await) });
            }
        }
        let mut behind = Vec::new();
        for (partition, slot, progress) in requests.join_all().await {
            self.progress.insert(partition, progress);
            if progress != Progress::Read {
                behind.push(slot.0);
            }
        }
        behind.sort_unstable();
        ensure!(behind.is_empty(), "it serves no new message in the slots {behind:?}");
        Ok(())
    }
}

async fn advance(
    client: Client,
    topic: Name,
    partition: u16,
    replica: Label,
    progress: Progress,
) -> Progress {
    let offset = match progress {
        Progress::New => match client.publish(&topic, Some(partition), Record::default(), None).await {
            Ok(published) => published.ack.offset,
            Err(_) => return progress,
        },
        Progress::Published { offset } => offset,
        Progress::Read => return progress,
    };
    let query = PullQuery {
        partition: Some(partition),
        from: Some(Start::Offset(offset)),
        replica: Some(replica),
        ..PullQuery::default()
    };
    match client.pull(&topic, &query).await {
        Ok(pulled) if !pulled.messages.is_empty() => Progress::Read,
        _ => Progress::Published { offset },
    }
}
