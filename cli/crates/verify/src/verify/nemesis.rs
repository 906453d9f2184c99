//! Injects faults into a local hypercube, and records them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::bail;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_core::ids::Vertex;
use hcube_local::fleet::{Fleet, RESIZE_INTERVAL, StepOutcome};
use parking_lot::Mutex as Lock;
use rustix::process::Signal;
use tokio::sync::Mutex;

use super::data_dir;
use super::proxy::Proxies;
use super::schedule::{Fault, ScheduledFault, WARM_UP_MS};
use super::severed::{SeveredLink, SeveredLinks};

/// Timeout for peers to become ready after a fault.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for restoring an empty disk, and for adding or removing a peer.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval for polling the state of peers.
const POLL: Duration = Duration::from_millis(100);

/// A fault that was injected, or a change of the number of peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultRecord {
    pub description: String,
    /// Start in milliseconds since the beginning of the run.
    pub from_ms: u64,
    /// End of the recovery.
    pub until_ms: u64,
}

/// The peers of a run, their proxies, and the record of all faults.
pub struct Nemesis<'o> {
    pub fleet: Mutex<Fleet>,
    /// Held from the loss of data until its repair, so that only one peer lacks any.
    pub data_loss: Mutex<()>,
    /// Held during each fault of the schedule, until its peers are ready. Lock it after `data_loss` and before `fleet`.
    pub scheduled_fault: Mutex<()>,
    proxies: Option<Proxies>,
    begun: Instant,
    /// Minimum number of peers; the peers below it never leave.
    pub min: u16,
    records: Lock<Vec<FaultRecord>>,
    problems: Lock<Vec<String>>,
    pub output: &'o Output,
}

impl<'o> Nemesis<'o> {
    pub fn new(fleet: Fleet, proxies: Option<Proxies>, min: u16, output: &'o Output) -> Self {
        let (fleet, records, problems) = (Mutex::new(fleet), Lock::default(), Lock::default());
        Self {
            fleet,
            data_loss: Mutex::default(),
            scheduled_fault: Mutex::default(),
            proxies,
            begun: Instant::now(),
            min,
            records,
            problems,
            output,
        }
    }

    pub fn begun(&self) -> Instant {
        self.begun
    }

    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// All faults so far, by start time.
    pub fn fault_records(&self) -> Vec<FaultRecord> {
        let mut records = self.records.lock().clone();
        records.sort_by_key(|record| record.from_ms);
        records
    }

    /// Prints a progress line with the current time.
    pub fn announce(&self, event: &str) {
        self.output.info(format_args!("[{:6.1} s] {event}", seconds(self.now_ms())));
    }

    /// Records and prints an unexpected event, which fails the run.
    pub fn report_problem(&self, problem: String) {
        self.output.info(format_args!("[{:6.1} s] ERROR: {problem}", seconds(self.now_ms())));
        self.problems.lock().push(problem);
    }

    /// All unexpected events.
    pub fn problems(&self) -> Vec<String> {
        self.problems.lock().clone()
    }

    /// Number of connections that the proxies could not identify.
    pub fn unidentified_connections(&self) -> u64 {
        self.proxies.as_ref().map_or(0, Proxies::unidentified)
    }

    /// Injects the faults one after the other.
    pub async fn inject(&self, faults: &[ScheduledFault]) -> anyhow::Result<()> {
        for fault in faults {
            tokio::time::sleep_until((self.begun + Duration::from_millis(fault.at_ms)).into()).await;
            self.inject_one(fault).await?;
        }
        Ok(())
    }

    /// Adds and removes peers to reach each of these sizes, evenly distributed over the duration.
    pub async fn resize(&self, sizes: &[u16], duration: Duration) -> anyhow::Result<()> {
        let warm_up = Duration::from_millis(WARM_UP_MS);
        let interval =
            duration.saturating_sub(warm_up) / u32::try_from(sizes.len().max(1)).unwrap_or(u32::MAX);
        let first = Instant::now() + warm_up;
        for (index, &size) in (0u32..).zip(sizes) {
            tokio::time::sleep_until((first + interval * index).into()).await;
            let from_ms = self.now_ms();
            let description = self.resize_to(size).await?;
            self.record(description, from_ms);
        }
        Ok(())
    }

    /// Ends all faults, and waits until every peer is ready and every slot is in place.
    pub async fn recover(&self) -> anyhow::Result<()> {
        if let Some(proxies) = &self.proxies {
            proxies.sever(SeveredLinks::default());
        }
        let all = {
            let mut fleet = self.fleet.lock().await;
            let all: Vec<Vertex> = fleet.cube().vertices().collect();
            for &vertex in &all {
                fleet.signal(vertex, Signal::CONT)?;
                fleet.launch(vertex)?;
            }
            all
        };
        self.wait_ready(&all).await?;
        self.wait_settled(&all).await
    }

    /// Panics in the logs of the peers.
    pub async fn panics(&self) -> Vec<String> {
        let fleet = self.fleet.lock().await;
        let mut panics = Vec::new();
        for vertex in fleet.cube().vertices() {
            let log = std::fs::read(fleet.log_file(vertex)).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let lines = log.lines().filter(|line| line.contains("panicked at"));
            panics.extend(lines.map(|line| format!("peer {}: {line}", fleet.label(vertex))));
        }
        panics
    }

    /// Errors for peers that exited on their own.
    pub async fn exited_peers(&self) -> Vec<String> {
        let fleet = self.fleet.lock().await;
        let exited = fleet.cube().vertices().filter(|vertex| fleet.running(*vertex).is_none());
        exited.map(|vertex| fleet.failure(vertex, "exited unexpectedly")).collect()
    }

    /// Fails if a peer has exited on its own. During a fault of the schedule, that fault checks it instead.
    pub async fn check_running(&self, vertex: Vertex) -> anyhow::Result<()> {
        let fleet = self.fleet.lock().await;
        if fleet.running(vertex).is_none() && self.scheduled_fault.try_lock().is_ok() {
            bail!(fleet.failure(vertex, "exited unexpectedly"));
        }
        Ok(())
    }

    /// Kills all peers, including suspended ones.
    pub async fn stop_all(&self) -> anyhow::Result<()> {
        self.fleet.lock().await.down(true).await?;
        Ok(())
    }

    /// Connects clients to the current peers.
    pub async fn connection(&self) -> Connection {
        self.fleet.lock().await.connection()
    }

    async fn inject_one(&self, scheduled: &ScheduledFault) -> anyhow::Result<()> {
        let _alone = if scheduled.fault == Fault::Wipe { Some(self.data_loss.lock().await) } else { None };
        let _current = self.scheduled_fault.lock().await;
        let hold_ms = scheduled.duration_ms;
        let peers: Vec<Vertex> = match scheduled.fault {
            // A peer that is leaving cannot be replaced.
            Fault::Wipe => (0..self.min).map(Vertex).collect(),
            _ => self.fleet.lock().await.cube().vertices().collect(),
        };
        let Some((first, second)) = scheduled.targets(&peers) else { return Ok(()) };
        let all: BTreeSet<Vertex> = peers.iter().copied().collect();
        let alone = BTreeSet::from([first]);
        let from_ms = self.now_ms();
        let description = self.describe(scheduled, first, second, &peers).await;
        self.output.info(format_args!("[{:6.1} s] {description}", seconds(from_ms)));
        match scheduled.fault {
            Fault::Kill => self.kill(&[first], hold_ms).await?,
            Fault::KillAll => self.kill(&peers, hold_ms / 4).await?,
            Fault::Pause => self.pause(first, hold_ms).await?,
            Fault::Wipe => self.wipe(first, hold_ms).await?,
            Fault::SeverOneWay => {
                self.sever(SeveredLinks::one_way(first, second, SeveredLink::Closed), hold_ms).await
            }
            Fault::SeverPair => {
                self.sever(
                    SeveredLinks::between(&alone, &BTreeSet::from([second]), SeveredLink::Closed),
                    hold_ms,
                )
                .await
            }
            Fault::Isolate => {
                self.sever(SeveredLinks::between(&alone, &all, SeveredLink::Closed), hold_ms).await
            }
            Fault::Stall => {
                self.sever(SeveredLinks::between(&alone, &all, SeveredLink::Stalled), hold_ms).await
            }
            Fault::Split => {
                let minority = scheduled.minority(&peers);
                let rest = all.difference(&minority).copied().collect();
                self.sever(SeveredLinks::between(&minority, &rest, SeveredLink::Closed), hold_ms).await;
            }
        }
        self.wait_ready(&peers).await?;
        if scheduled.fault == Fault::Wipe {
            self.wait_settled(&[first]).await?;
        }
        self.record(description, from_ms);
        Ok(())
    }

    async fn describe(
        &self,
        scheduled: &ScheduledFault,
        first: Vertex,
        second: Vertex,
        peers: &[Vertex],
    ) -> String {
        let fleet = self.fleet.lock().await;
        let (a, b) = (fleet.label(first), fleet.label(second));
        match scheduled.fault {
            Fault::Kill => format!("kill {a}"),
            Fault::KillAll => "kill all".to_owned(),
            Fault::Pause => format!("pause {a}"),
            Fault::SeverOneWay => format!("cut {a} -> {b}"),
            Fault::SeverPair => format!("cut {a} -- {b}"),
            Fault::Isolate => format!("isolate {a}"),
            Fault::Stall => format!("stall {a}"),
            Fault::Wipe => format!("wipe {a}"),
            Fault::Split => {
                let minority = scheduled.minority(peers);
                let labels: Vec<String> = minority.iter().map(|vertex| fleet.label(*vertex)).collect();
                format!("split {} from the rest", labels.join(" "))
            }
        }
    }

    async fn kill(&self, vertices: &[Vertex], hold_ms: u64) -> anyhow::Result<()> {
        {
            let mut fleet = self.fleet.lock().await;
            for &vertex in vertices {
                fleet.signal(vertex, Signal::KILL)?;
            }
            for &vertex in
                vertices.iter().filter(|vertex| fleet.cube().contains(**vertex)).collect::<Vec<_>>()
            {
                fleet.stop(vertex, true).await?;
            }
        }
        hold(hold_ms).await;
        self.launch(vertices).await
    }

    async fn wipe(&self, vertex: Vertex, hold_ms: u64) -> anyhow::Result<()> {
        let mut fleet = self.fleet.lock().await;
        let dir = fleet.data_dir(vertex);
        if dir.is_symlink() {
            // The peer stays on its tmpfs.
            fleet.stop(vertex, true).await?;
            data_dir::clear(&dir)?;
        } else {
            fleet.wipe(vertex).await?;
        }
        drop(fleet);
        hold(hold_ms).await;
        self.launch(&[vertex]).await
    }

    /// Starts peers unless they have left, or were started by a resize.
    async fn launch(&self, vertices: &[Vertex]) -> anyhow::Result<()> {
        let mut fleet = self.fleet.lock().await;
        for &vertex in vertices {
            if fleet.cube().contains(vertex) {
                fleet.launch(vertex)?;
            }
        }
        Ok(())
    }

    async fn pause(&self, vertex: Vertex, hold_ms: u64) -> anyhow::Result<()> {
        self.fleet.lock().await.signal(vertex, Signal::STOP)?;
        hold(hold_ms).await;
        let mut fleet = self.fleet.lock().await;
        if fleet.cube().contains(vertex) {
            fleet.signal(vertex, Signal::CONT)?;
        }
        Ok(())
    }

    async fn sever(&self, severed: SeveredLinks, hold_ms: u64) {
        let Some(proxies) = &self.proxies else { return };
        proxies.sever(severed);
        hold(hold_ms).await;
        proxies.sever(SeveredLinks::default());
    }

    /// Waits until these peers are ready. Peers with empty disks become members again.
    pub async fn wait_ready(&self, vertices: &[Vertex]) -> anyhow::Result<()> {
        for &vertex in vertices {
            let deadline = Instant::now() + READY_TIMEOUT;
            loop {
                let fleet = self.fleet.lock().await;
                // `resize_to` waits for the peer that is joining or leaving.
                let is_resizing = fleet.resize().is_some() && vertex.0 + 1 == fleet.cube().peers();
                if !fleet.cube().contains(vertex) || is_resizing || fleet.check_ready(vertex).await? {
                    break;
                }
                if Instant::now() >= deadline {
                    let failure =
                        format!("is not ready {} s after the end of the fault", READY_TIMEOUT.as_secs());
                    bail!(fleet.failure(vertex, &failure));
                }
                drop(fleet);
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Waits until every slot is in place.
    async fn wait_settled(&self, vertices: &[Vertex]) -> anyhow::Result<()> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let pending = self.fleet.lock().await.pending_slots(vertices).await;
            match pending {
                Ok(0) => return Ok(()),
                Ok(pending) if Instant::now() >= deadline => {
                    bail!(
                        "timed out after {} s waiting for {pending} slots to recover",
                        SETTLE_TIMEOUT.as_secs()
                    )
                }
                Err(error) if Instant::now() >= deadline => return Err(error),
                _ => tokio::time::sleep(POLL).await,
            }
        }
    }

    async fn resize_to(&self, size: u16) -> anyhow::Result<String> {
        let mut fleet = self.fleet.lock().await;
        let peers = fleet.cube().peers();
        let description = if size > peers {
            fleet.grow(size - peers).await?;
            format!("add {}", hcube_metadata::cube::Cube::new(size)?.label(Vertex(size - 1)))
        } else {
            fleet.shrink(peers - size)?;
            format!("remove {}", fleet.label(Vertex(peers - 1)))
        };
        drop(fleet);
        self.output.info(format_args!("[{:6.1} s] {description}", seconds(self.now_ms())));
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let outcome = self.fleet.lock().await.step().await?;
            match outcome {
                StepOutcome::Finished => return Ok(description),
                StepOutcome::Done(_) => {}
                StepOutcome::Waiting { goal, pending } if Instant::now() >= deadline => {
                    bail!(
                        "{description}: timed out after {} s waiting for {goal} ({pending} pending)",
                        SETTLE_TIMEOUT.as_secs()
                    )
                }
                StepOutcome::Waiting { .. } => tokio::time::sleep(RESIZE_INTERVAL).await,
            }
        }
    }

    pub fn record(&self, description: String, from_ms: u64) {
        let until_ms = self.now_ms();
        let mut records = self.records.lock();
        records.push(FaultRecord { description, from_ms, until_ms });
    }
}

/// Converts milliseconds to seconds.
#[expect(clippy::cast_precision_loss, reason = "a run takes hours at most")]
pub fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

async fn hold(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}
