//! Full disks as a fault. Each round limits the disk of one peer, fills it with a ballast topic, and deletes that topic.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use hcube_api::Code;
use hcube_client::{Client, Record};
use hcube_core::ids::{NodeId, Vertex};
use hcube_core::rng::Rng;
use hcube_core::topic::Name;
use hcube_local::fleet::{Fleet, SEGMENT_BYTES};
use serde::Serialize;
use tokio::task::JoinSet;

use super::nemesis::Nemesis;
use super::recovery;
use super::schedule::within;
use super::tmpfs::PeerTmpfs;

/// The peer with the small disk. It never leaves.
const VERTEX: Vertex = Vertex(1);
/// Size of the disk without the messages of the workload. The log needs half of it.
const DISK_BYTES: u64 = 12 * SEGMENT_BYTES;
/// Disk space for each message of the workload, with its index and a copy during a merge.
const MESSAGE_BYTES: u64 = 300;
/// The disk has room for the messages that the workload publishes in this time.
const ROUND_MAX: Duration = Duration::from_secs(120);
/// A peer stops taking messages when a little less is free. It has to free this much after the deletion.
const LOW_BYTES: u64 = 4 * SEGMENT_BYTES;
/// Leaders keep this much in their logs. A follower that misses more needs a snapshot.
const LOG_BYTES: u64 = 3 * SEGMENT_BYTES;
const BALLAST_VALUE_BYTES: usize = 512 << 10;
/// Number of partitions that receive ballast at the same time.
const BALLAST_PARTITIONS: usize = 4;
/// Timeout for each part of the ballast.
const FILL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the disk stays full after the last ballast.
const HOLD: Duration = Duration::from_secs(1);
/// Minimum and maximum time before the first round, and between two rounds.
const FIRST_MS: (u64, u64) = (3_000, 8_000);
const PAUSE_MS: (u64, u64) = (10_000, 25_000);
/// No further round starts this shortly before the end of the run.
const LAST_ROUND: Duration = Duration::from_secs(20);
/// Separates the random numbers of this fault from those of the others.
const STREAM: u64 = 0x6675_6c6c;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct FullDiskCounts {
    /// How often the disk had no free byte.
    filled: u32,
    /// Rounds that killed and restarted the peer on its full disk. Other faults may do that too.
    restarted: u32,
    /// Rounds in which the peer has freed its disk and caught up.
    recovered: u32,
    ballast_bytes: u64,
}

impl std::fmt::Display for FullDiskCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { filled, restarted, recovered, ballast_bytes } = self;
        write!(
            f,
            "full disks: {filled} ({restarted} with a restart) by {} MiB of ballast; {recovered} recovered",
            ballast_bytes >> 20
        )
    }
}

/// Gives one peer a disk that can fill. Call it before the peers start.
pub fn mount(fleet: &Fleet) -> anyhow::Result<PeerTmpfs> {
    PeerTmpfs::mount(&fleet.data_dir(VERTEX)).map_err(|error| {
        anyhow::anyhow!(
            "--full-disk cannot mount a tmpfs: {error:#}; it needs `unshare` and `mount` of util-linux, and either \
             unprivileged user namespaces or root with CAP_SYS_ADMIN"
        )
    })
}

pub struct FullDiskFault<'n> {
    nemesis: &'n Nemesis<'n>,
    disk: &'n PeerTmpfs,
    rng: Rng,
    /// Messages per second of the workload.
    rate: u32,
    pub counts: FullDiskCounts,
}

/// The topic that fills the disk of a node.
struct Ballast {
    client: Client,
    topic: Name,
    node: NodeId,
}

impl<'n> FullDiskFault<'n> {
    pub fn new(nemesis: &'n Nemesis<'n>, disk: &'n PeerTmpfs, seed: u64, rate: u32) -> Self {
        Self { nemesis, disk, rng: Rng::new(seed ^ STREAM), rate, counts: FullDiskCounts::default() }
    }

    /// Runs rounds for this duration, and at least one.
    pub async fn inject(&mut self, duration: Duration) -> anyhow::Result<()> {
        let nemesis = self.nemesis;
        let begun = Instant::now();
        let mut pause = Duration::from_millis(within(&mut self.rng, FIRST_MS));
        let mut restarts = self.rng.below(2) == 0;
        loop {
            tokio::time::sleep(pause).await;
            // A full peer stores nothing, so it counts as a lost disk.
            let alone = nemesis.data_loss.lock().await;
            let from_ms = nemesis.now_ms();
            let description = format!("fill the disk of {}", self.label().await);
            nemesis.announce(&description);
            let result = self.round(restarts).await;
            nemesis.record(description.clone(), from_ms);
            result.context(description)?;
            self.disk.reset_size()?;
            drop(alone);
            restarts = !restarts;
            pause = Duration::from_millis(within(&mut self.rng, PAUSE_MS));
            if begun.elapsed() + pause + LAST_ROUND > duration {
                return Ok(());
            }
        }
    }

    async fn round(&mut self, restarts: bool) -> anyhow::Result<()> {
        let nemesis = self.nemesis;
        let disk = self.disk;
        let ballast = Ballast {
            client: recovery::client(nemesis).await?,
            topic: format!("verify-ballast-{}", self.counts.filled).parse()?,
            node: recovery::node_of(nemesis, VERTEX).await?,
        };
        let create = async || recovery::create_topic(&ballast.client, &ballast.topic).await;
        recovery::retry(nemesis, VERTEX, "the ballast topic", create).await?;
        let messages = u64::from(self.rate) * (nemesis.begun().elapsed() + ROUND_MAX).as_secs();
        disk.resize((DISK_BYTES + messages * MESSAGE_BYTES).max(disk.usage()?.used_bytes + 2 * LOW_BYTES))?;

        self.publish_until(&ballast, |_| Ok(disk.usage()?.free_bytes < LOW_BYTES)).await?;
        self.publish_until(&ballast, |bytes| Ok(bytes >= LOG_BYTES)).await?;
        // A peer leaves some space unused. This file takes it, and stays until the peer has recovered.
        let _rest = disk.occupy_rest()?;
        self.counts.filled += 1;
        let size_mib = disk.usage()?.used_bytes >> 20;
        nemesis.announce(&format!("the disk of {} is full at {size_mib} MiB", self.label().await));
        self.publish_until(&ballast, |bytes| Ok(bytes >= LOG_BYTES)).await?;
        if restarts {
            self.restart().await?;
        }
        tokio::time::sleep(HOLD).await;

        nemesis.announce("delete the ballast");
        recovery::retry(nemesis, VERTEX, "the deletion of the ballast", async || ballast.delete().await)
            .await?;
        let has_space = async || {
            let free = disk.usage()?.free_bytes;
            ensure!(free >= LOW_BYTES, "{} of {size_mib} MiB are free", free >> 20);
            Ok(())
        };
        recovery::retry(nemesis, VERTEX, "free space after the deletion", has_space).await?;
        recovery::wait_in_sync(nemesis, VERTEX, ballast.node).await?;
        self.counts.recovered += 1;
        nemesis.announce(&format!("{} has free space and is in sync", self.label().await));
        Ok(())
    }

    /// Publishes ballast until `is_done`, which receives the bytes that were acknowledged in this call.
    async fn publish_until(
        &mut self,
        ballast: &Ballast,
        is_done: impl Fn(u64) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + FILL_TIMEOUT;
        let mut bytes = 0;
        while !is_done(bytes)? {
            ensure!(
                Instant::now() < deadline,
                "timed out after {} s and {} MiB of ballast",
                FILL_TIMEOUT.as_secs(),
                bytes >> 20
            );
            // Without the peer, the ballast would only fill the other disks.
            if bytes > self.disk.usage()?.free_bytes + 2 * DISK_BYTES {
                tokio::time::sleep(recovery::POLL).await;
                self.nemesis.check_running(VERTEX).await?;
                continue;
            }
            let publish = async || ballast.publish().await;
            let added = recovery::retry(self.nemesis, VERTEX, "its leaders to take ballast", publish).await?;
            bytes += added;
            self.counts.ballast_bytes += added;
        }
        Ok(())
    }

    async fn restart(&mut self) -> anyhow::Result<()> {
        self.nemesis.check_running(VERTEX).await?;
        let mut fleet = self.nemesis.fleet.lock().await;
        self.nemesis.announce(&format!("kill and restart {} on its full disk", fleet.label(VERTEX)));
        fleet.stop(VERTEX, true).await?;
        fleet.launch(VERTEX)?;
        self.counts.restarted += 1;
        Ok(())
    }

    async fn label(&self) -> String {
        self.nemesis.fleet.lock().await.label(VERTEX)
    }
}

impl Ballast {
    /// Publishes once to some partitions in which the node is a follower. Returns the acknowledged bytes.
    async fn publish(&self) -> anyhow::Result<u64> {
        let described = self.client.describe_topic(&self.topic).await?;
        // A leader with a full disk refuses publishes, so it would never fall behind.
        let followed = described.partitions.iter().filter(|partition| {
            let own = partition.replicas.iter().find(|replica| replica.node_id == self.node);
            own.zip(partition.leader.as_ref()).is_some_and(|(own, leader)| own.label != *leader)
        });
        let value = Bytes::from(vec![b'x'; BALLAST_VALUE_BYTES]);
        let mut requests = JoinSet::new();
        for partition in followed.take(BALLAST_PARTITIONS).map(|partition| partition.partition) {
            for _ in 0..2 {
                let client = self.client.clone();
                let topic = self.topic.clone();
                let record = Record { value: value.clone(), ..Record::default() };
                requests.spawn(async move { client.publish(&topic, Some(partition), record, None).await });
            }
        }
        let results = requests.join_all().await;
        match results.iter().filter(|result| result.is_ok()).count() {
            0 => match results.into_iter().find_map(Result::err) {
                Some(error) => Err(error.into()),
                None => bail!("it follows no leader"),
            },
            count => Ok((count * BALLAST_VALUE_BYTES) as u64),
        }
    }

    async fn delete(&self) -> anyhow::Result<()> {
        match self.client.delete_topic(&self.topic).await {
            Err(error) if error.code() != Some(Code::UnknownTopic) => Err(error.into()),
            _ => Ok(()),
        }
    }
}
