//! A topic outgrows the disks, the store goes down, and new peers join.

use hcube_log::disk::Disk as _;
use hcube_protocol::request::{DiskSpace, StartPosition};
use hcube_protocol::{Error, Event, Request};

use super::clients::{read, read_partition};
use super::{HISTORY, SECOND_US, begin_tiering, settle};
use crate::clients::random_changes::{publish, record};
use crate::invariants::check;
use crate::scenario::Scenario;
use crate::scenario::archived::cluster::ArchivedCluster;
use crate::scenario::archived::cold_clients::pull;
use crate::scenario::archived::disasters::healthy_cluster;

const PEERS: usize = 3;
const DISK_SEGMENTS: u64 = 14;
const MESSAGE_BYTES: u64 = 5_000;

pub(super) fn outgrow_and_scale(scenario: &Scenario) -> ArchivedCluster {
    let mut run = healthy_cluster(scenario, PEERS as u16, 3);
    // Only crowded disks evict.
    begin_tiering(&mut run, 3_600_000);
    let disk_bytes = DISK_SEGMENTS * run.sim.log_config.segment_bytes;
    (0..PEERS).for_each(|at| run.sim.machines[at].disk.set_capacity(Some(disk_bytes)));
    let mut written = 0;
    run.wait("a topic outgrows the disks", |run| {
        written += MESSAGE_BYTES * u64::from(write(run, disk_bytes));
        written > 2 * disk_bytes
    });

    run.sim.store.faults.down_until_us = u64::MAX;
    let mut refusals = 0;
    run.wait("publishes continue until the disks are full", |run| {
        refusals += u64::from(!write(run, disk_bytes));
        refusals == 20
    });
    let topic = run.topic(HISTORY);
    let cold = run.attempt(&Request::Pull(pull(&topic, 0, StartPosition::Earliest, None)));
    check!("an outage is no end", matches!(cold, Some(Err(Error::Store(_)) | Ok(_)) | None), "{cold:?}");
    run.sim.heal();
    (0..PEERS).for_each(|at| run.sim.machines[at].disk.set_capacity(Some(disk_bytes)));
    let mut accepted = 0;
    run.wait("a full disk evicts", |run| {
        accepted += u64::from(write(run, disk_bytes));
        accepted == 40
    });

    (0..PEERS).for_each(|at| run.sim.machines[at].disk.set_capacity(None));
    report_space(&mut run, u64::MAX / 2);
    settle(&mut run);
    search_times(&mut run);
    let before = run.sim.counters.received_batches;
    for _ in 0..2 {
        run.admin.join(&mut run.sim);
        settle(&mut run);
    }
    let copied = (run.sim.counters.received_batches - before) * MESSAGE_BYTES;
    check!("moves copy only the newest records", copied < disk_bytes / 8, "{copied} bytes were copied");
    search_times(&mut run);
    run
}

/// Returns whether the message was acknowledged.
fn write(run: &mut ArchivedCluster, disk_bytes: u64) -> bool {
    report_space(run, disk_bytes);
    let rng = &mut run.sim.streams.clients;
    let (partition, records) = (rng.below(2) as u16, [record(0, MESSAGE_BYTES, rng)]);
    matches!(run.attempt(&publish(run.topic(HISTORY), partition, &records)), Some(Ok(_)))
}

fn report_space(run: &mut ArchivedCluster, total_bytes: u64) {
    for at in 0..PEERS {
        let free_bytes = run.sim.machines[at].disk.free_bytes().unwrap_or(total_bytes).min(total_bytes);
        run.sim.handle_event(at, Event::DiskSpace(DiskSpace { free_bytes, total_bytes }));
    }
}

/// A read by time begins with the first record that is not older.
fn search_times(run: &mut ArchivedCluster) {
    let topic = run.topic(HISTORY);
    let all = read_partition(run, &topic, 0);
    for (timestamp_ms, _) in all.values().step_by(11) {
        let wanted_ms = timestamp_ms - run.sim.streams.clients.below(2);
        let first = all.iter().find(|(_, (ms, _))| *ms >= wanted_ms).map(|(offset, _)| *offset);
        let found =
            read(run, &pull(&topic, 0, StartPosition::Timestamp(wanted_ms), None)).map(|(from, _)| from);
        check!(
            "reads equal those without tiering",
            found.as_ref().ok() == first.as_ref(),
            "{wanted_ms} is at {found:?}, not {first:?}"
        );
    }
    run.run_for(SECOND_US);
}
