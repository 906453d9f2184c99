//! A run in which background work shares each disk with the log: it neither delays publishes much, nor starves.

use hcube_protocol::request::TopicRef;

use super::Scenario;
use super::timed_publisher::{TimedPublisher, timed_cluster};
use crate::invariants::check;
use crate::machine::shared_disk::{BackgroundWork, DiskSpeed, SharedDisk};
use crate::simulation::Simulation;
use crate::streams::{RngStreams, once_in};

const MIB: u64 = 1 << 20;
const PEERS: usize = 3;
const ROUND_US: u64 = 500;
const WORK_S: u64 = 5;
const IDLE_S: u64 = 3;
/// The p99 of publishes beside a light log may grow by this factor.
const DELAY_FACTOR_MAX: u64 = 3;

/// What runs at the same time on each disk.
const WORKS: [&[BackgroundWork]; 4] = [
    &[BackgroundWork::ColdRead],
    &[BackgroundWork::Compaction],
    &[BackgroundWork::Compaction, BackgroundWork::Flush],
    &[BackgroundWork::ColdRead, BackgroundWork::Compaction, BackgroundWork::Flush],
];

struct BackgroundRun {
    sim: Simulation,
    topic: TopicRef,
    publisher: TimedPublisher,
}

/// Runs the seed of a scenario, and returns the p99 of publishes beside the work in microseconds.
///
/// # Panics
/// If an invariant is violated. The message contains its name.
pub fn run_with_background_work(scenario: &Scenario) -> u64 {
    let mut streams = RngStreams::new(scenario.seed);
    let works = WORKS[scenario.seed as usize % WORKS.len()];
    let shape = &mut streams.shape;
    let bytes_per_s = (250 + shape.below(750)) * MIB;
    let quota_bytes_per_s = once_in(shape, 2).then(|| bytes_per_s / (2 + shape.below(2)));
    let speed = DiskSpeed { bytes_per_s, quota_bytes_per_s };
    let capacity = quota_bytes_per_s.unwrap_or(bytes_per_s);
    // The threads together need six times this rate. Their pieces are then too large for short delays.
    let log_rate = if once_in(shape, 3) { capacity / 12 } else { 0 };
    let setting = format!("{works:?}, {speed:?}, a log of {log_rate} bytes/s");

    let mut run = BackgroundRun::new(scenario, streams, speed, log_rate);
    let usual_us = run.publish(1);
    for at in 0..PEERS {
        works.iter().for_each(|work| run.sim.start_background_thread(at, *work));
    }
    let p99_us = run.publish(WORK_S);
    check!(
        "background work hardly delays publishes",
        log_rate > 0 || p99_us <= DELAY_FACTOR_MAX * usual_us,
        "{setting}: the p99 rose from {usual_us} to {p99_us} µs"
    );
    for (work, bytes) in run.take_progress().into_iter().flatten() {
        let rate = bytes / WORK_S;
        check!(
            "background work outpaces the log",
            rate > 3 * log_rate / 2 + 3 * MIB,
            "{setting}: {work:?} had {rate} bytes/s"
        );
    }

    run.sim.run_until(run.sim.time_us + IDLE_S * 1_000_000);
    for progress in run.take_progress() {
        let rate = progress.iter().map(|(_, bytes)| bytes).sum::<u64>() / IDLE_S;
        check!("an idle log leaves the whole disk", rate > 3 * capacity / 4, "{setting}: {rate} bytes/s");
    }
    p99_us
}

impl BackgroundRun {
    fn new(scenario: &Scenario, streams: RngStreams, speed: DiskSpeed, log_rate: u64) -> Self {
        let (mut sim, topic) = timed_cluster(scenario, PEERS, streams);
        // The wait for the next tick would hide all delays of the disk.
        sim.defers_actions = false;
        for machine in &mut sim.machines {
            machine.shared_disk = Some(SharedDisk::new(speed, log_rate, sim.time_us));
        }
        let publisher = TimedPublisher::new(0, 0, true, sim.time_us);
        Self { sim, topic, publisher }
    }

    /// Returns the p99 of the age of the current publish. Unlike the p99 of all delays, it counts a stall by its length.
    fn publish(&mut self, seconds: u64) -> u64 {
        let mut ages_us = Vec::new();
        for _ in 0..seconds * 1_000_000 / ROUND_US {
            ages_us.push(self.sim.time_us - self.publisher.since_us);
            self.publisher.run(&mut self.sim, &self.topic, None);
            self.sim.run_until(self.sim.time_us + ROUND_US);
        }
        ages_us.sort_unstable();
        ages_us[ages_us.len() * 99 / 100]
    }

    /// For each machine.
    fn take_progress(&mut self) -> Vec<Vec<(BackgroundWork, u64)>> {
        let disks = self.sim.machines.iter_mut().filter_map(|machine| machine.shared_disk.as_mut());
        disks.map(SharedDisk::take_progress).collect()
    }
}
