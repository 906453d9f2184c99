//! Old snapshots as a fault. Each round copies the data directory of a peer, and later starts the peer from that copy.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use hcube_api::cluster::MemberState;
use hcube_core::ids::{NodeId, Vertex};
use hcube_core::rng::Rng;
use rustix::process::Signal;
use serde::Serialize;

use super::nemesis::{Nemesis, seconds};
use super::schedule::{WARM_UP_MS, within};
use super::{data_dir, recovery};

/// Minimum and maximum time that a peer runs on after its snapshot. Other faults can extend it.
const AGE_MS: (u64, u64) = (1_000, 6_000);
/// Minimum and maximum time between two rounds.
const PAUSE_MS: (u64, u64) = (2_000, 6_000);
/// How long all peers are connected before a rollback. The others then know that the snapshot is old.
const CONNECTED: Duration = Duration::from_secs(2);
/// No further round starts this shortly before the end of the run.
const LAST_ROUND: Duration = Duration::from_secs(15);
/// Separates the random numbers of this fault from those of the others.
const STREAM: u64 = 0x726f_6c6c;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct RollbackCounts {
    rollbacks: u32,
    /// Rollbacks after which the peer has caught up and was trusted again.
    recovered: u32,
    /// The rollbacks by the state of the peer during the snapshot.
    of_stopped: u32,
    of_killed: u32,
    of_paused: u32,
    oldest_snapshot_ms: u64,
}

impl std::fmt::Display for RollbackCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { rollbacks, recovered, of_stopped, of_killed, of_paused, oldest_snapshot_ms } = self;
        write!(
            f,
            "rollbacks: {rollbacks} to snapshots up to {:.1} s old ({of_stopped} of stopped, {of_killed} of killed, \
             {of_paused} of paused peers); {recovered} recovered",
            seconds(*oldest_snapshot_ms)
        )
    }
}

/// The state of a peer while its directory is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Stopped,
    Killed,
    Paused,
}

const SOURCES: [Source; 3] = [Source::Paused, Source::Killed, Source::Stopped];

struct Snapshot {
    dir: PathBuf,
    vertex: Vertex,
    node: NodeId,
    source: Source,
    taken_ms: u64,
}

pub struct RollbackFault<'n> {
    nemesis: &'n Nemesis<'n>,
    rng: Rng,
    pub counts: RollbackCounts,
}

impl<'n> RollbackFault<'n> {
    pub fn new(nemesis: &'n Nemesis<'n>, seed: u64) -> Self {
        Self { nemesis, rng: Rng::new(seed ^ STREAM), counts: RollbackCounts::default() }
    }

    /// Runs rounds for this duration, and at least until one peer was rolled back.
    pub async fn inject(&mut self, duration: Duration) -> anyhow::Result<()> {
        let begun = Instant::now();
        let mut pause = Duration::from_millis(WARM_UP_MS);
        let first = self.rng.below(SOURCES.len() as u64) as usize;
        for source in SOURCES.into_iter().cycle().skip(first) {
            tokio::time::sleep(pause).await;
            let vertex = Vertex(self.rng.below(self.nemesis.min.into()) as u16);
            let snapshot = self.take_snapshot(vertex, source).await?;
            tokio::time::sleep(Duration::from_millis(within(&mut self.rng, AGE_MS))).await;
            self.roll_back(&snapshot).await?;
            std::fs::remove_dir_all(&snapshot.dir).context("cannot delete the snapshot")?;
            pause = Duration::from_millis(within(&mut self.rng, PAUSE_MS));
            if self.counts.rollbacks > 0 && begun.elapsed() + pause + LAST_ROUND > duration {
                break;
            }
        }
        Ok(())
    }

    async fn take_snapshot(&self, vertex: Vertex, source: Source) -> anyhow::Result<Snapshot> {
        let nemesis = self.nemesis;
        // A snapshot has no damage, and fits on the disk.
        let _alone = nemesis.data_loss.lock().await;
        let _quiet = nemesis.scheduled_fault.lock().await;
        nemesis.wait_ready(&[vertex]).await?;
        let node = recovery::node_of(nemesis, vertex).await?;
        let mut fleet = nemesis.fleet.lock().await;
        let from_ms = nemesis.now_ms();
        let verb = match source {
            Source::Stopped => "stop",
            Source::Killed => "kill",
            Source::Paused => "pause",
        };
        let description = format!("{verb} and snapshot {}", fleet.label(vertex));
        nemesis.announce(&description);
        let was_running = match source {
            Source::Paused => fleet.freeze(vertex).await?,
            Source::Stopped | Source::Killed => fleet.stop(vertex, source == Source::Killed).await?,
        };
        if !was_running {
            bail!(fleet.failure(vertex, "exited unexpectedly"));
        }
        let taken_ms = nemesis.now_ms();
        let dir = fleet.data_dir(vertex).with_extension("snapshot");
        data_dir::replace(&fleet.data_dir(vertex), &dir)?;
        fleet.signal(vertex, Signal::CONT)?;
        fleet.launch(vertex)?;
        drop(fleet);
        nemesis.wait_ready(&[vertex]).await?;
        nemesis.record(description, from_ms);
        Ok(Snapshot { dir, vertex, node, source, taken_ms })
    }

    async fn roll_back(&mut self, snapshot: &Snapshot) -> anyhow::Result<()> {
        let nemesis = self.nemesis;
        let vertex = snapshot.vertex;
        let _alone = nemesis.data_loss.lock().await;
        let quiet = nemesis.scheduled_fault.lock().await;
        if recovery::node_of(nemesis, vertex).await? != snapshot.node {
            let label = nemesis.fleet.lock().await.label(vertex);
            nemesis.announce(&format!("discard the snapshot of {label}, which was wiped"));
            return Ok(());
        }
        self.wait_connected(vertex).await?;
        tokio::time::sleep(CONNECTED).await;

        let mut fleet = nemesis.fleet.lock().await;
        let from_ms = nemesis.now_ms();
        let age_ms = from_ms - snapshot.taken_ms;
        let description = format!("roll back {} by {:.1} s", fleet.label(vertex), seconds(age_ms));
        nemesis.announce(&description);
        if !fleet.stop(vertex, true).await? {
            bail!(fleet.failure(vertex, "exited unexpectedly"));
        }
        data_dir::replace(&snapshot.dir, &fleet.data_dir(vertex))?;
        fleet.launch(vertex)?;
        drop(fleet);
        drop(quiet);
        self.count(snapshot.source, age_ms);

        let recovered = recovery::wait_in_sync(nemesis, vertex, snapshot.node).await;
        nemesis.record(description.clone(), from_ms);
        recovered.context(description)?;
        self.counts.recovered += 1;
        Ok(())
    }

    /// Waits until all peers are ready, and this one reports none of them as down.
    async fn wait_connected(&self, vertex: Vertex) -> anyhow::Result<()> {
        let fleet = self.nemesis.fleet.lock().await;
        let all: Vec<Vertex> = fleet.cube().vertices().collect();
        let connection = fleet.connection().with_endpoints([fleet.endpoint(vertex)]);
        drop(fleet);
        self.nemesis.wait_ready(&all).await?;
        let client = connection.builder()?.discover_members(false).retry_timeout(Duration::ZERO).build()?;
        recovery::retry(self.nemesis, vertex, "its links", async || {
            for member in client.cluster().await?.members {
                ensure!(member.state != MemberState::Down, "peer {} is down", member.label);
            }
            Ok(())
        })
        .await
    }

    fn count(&mut self, source: Source, age_ms: u64) {
        let counts = &mut self.counts;
        counts.rollbacks += 1;
        counts.oldest_snapshot_ms = counts.oldest_snapshot_ms.max(age_ms);
        match source {
            Source::Stopped => counts.of_stopped += 1,
            Source::Killed => counts.of_killed += 1,
            Source::Paused => counts.of_paused += 1,
        }
    }
}
