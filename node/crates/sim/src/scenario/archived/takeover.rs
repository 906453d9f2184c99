//! A new cluster of another size continues the archive, with the clients of the old one.

use std::collections::BTreeSet;

use hcube_archive::{ArchiveJob, Checkpoint, RestoreMode, RestoreOrder, StoreError, jobs};
use hcube_core::ids::{ClusterId, NodeId};
use hcube_log::disk::faulty::FaultyDisk;
use hcube_metadata::archive::ArchiveCause;
use hcube_protocol::archive::ArchiveCommand;

use super::cluster::{ArchivedCluster, SimLoad, settings};
use super::damage::needed_object;
use super::producers::ArchivedProducers;
use crate::convergence::differences;
use crate::invariants::history::LogHistory;
use crate::invariants::restored::RestoredCluster;
use crate::invariants::{check, violated};
use crate::machine::{ARCHIVE_CONFIG, founders};
use crate::scenario::HEALING_US;
use crate::simulation::Simulation;
use crate::store::{StoreFaults, finish, read_only};
use crate::streams::{once_in, pick};

const RESTORES: &str = "a restore succeeds";
const FENCES: &str = "a takeover fences the old cluster";

pub(super) fn after_total_loss(mut old: ArchivedCluster) -> ArchivedCluster {
    (0..old.sim.streams.archive.below(12)).for_each(|_| old.step());
    let mut new = restore(&mut old, &takeover(2, None));
    new.producers = old.producers.survive();
    check_restored(&mut new);
    new
}

pub(super) fn takeover(cluster: u128, at_ms: Option<u64>) -> RestoreOrder {
    let mode = RestoreMode::Takeover(settings());
    RestoreOrder {
        cluster: ClusterId(cluster),
        at_ms,
        mode,
        pinned: None,
        skips_wait: false,
        accepts_loss: false,
        local_retention_ms: None,
    }
}

/// The time of an early restore point, after the clocks were right for a whole window.
fn early_time(old: &mut ArchivedCluster) -> Option<u64> {
    let floor = old.store().floor();
    let store = old.sim.store.store.borrow();
    let times: Vec<_> = store.chain.range(floor..).map(|(_, checkpoint)| checkpoint.time_ms).collect();
    pick(&mut old.sim.streams.archive, &times[..times.len().div_ceil(2)])
}

/// Earlier checkpoints may have the times of wrong clocks.
fn renew_window(old: &mut ArchivedCluster) {
    let number = old.wait_for_restore_point();
    old.wait("the floor rises", |old| old.store().floor() >= number);
}

/// Restores to early times end at any operation, or right after their takeover. The old cluster or another restore follows.
pub(super) fn after_abandoned_restores(mut old: ArchivedCluster) -> ArchivedCluster {
    const NAME: &str = "an abandoned restore changes nothing";
    renew_window(&mut old);
    old.wait("checkpoints complete", |old| old.state().is_confirmed());
    let newest = old.store().newest().and_then(|newest| newest.newest);
    let objects = |old: &ArchivedCluster| {
        old.store().objects.keys().filter(|key| !key.starts_with("probes/")).cloned().collect::<Vec<_>>()
    };
    let before = objects(&old);
    let at_ms = early_time(&mut old);
    for _ in 0..10 {
        interrupt_restore(&mut old.sim, takeover(3, at_ms));
        check!(NAME, objects(&old) == before, "{:?}", objects(&old));
    }
    let mut is_fenced = false;
    for cluster in 0..old.sim.streams.archive.below(3) {
        let mut abandoned = restore(&mut old, &takeover(4 + u128::from(cluster), at_ms));
        let number = run_until_takeover(&mut abandoned);
        is_fenced = true;
        let found =
            old.store().restore(read_only(number), &mut BTreeSet::new()).map(|(found, _)| found.point());
        check!(NAME, found.as_ref().ok() == newest.as_ref(), "{found:?} is restored in place of {newest:?}");
    }
    if once_in(&mut old.sim.streams.archive, 2) {
        let at_ms = at_ms.filter(|_| once_in(&mut old.sim.streams.archive, 2));
        let mut new = restore(&mut old, &takeover(2, at_ms));
        new.producers = old.producers.survive();
        new.wait_for_restore_point();
        new.succeed(&ArchiveCommand::Resume);
        check_restored(&mut new);
        return new;
    }
    if is_fenced {
        wait_for_fence(&mut old);
        old.succeed(&ArchiveCommand::Resume);
    }
    old
}

/// The process ends after a random number of operations.
fn interrupt_restore(sim: &mut Simulation, order: RestoreOrder) {
    let now = sim.now(0);
    let rng = &mut sim.streams.archive;
    let mut operations = 0..rng.below(60);
    let seed = rng.next_u64();
    let mut store = sim.store.store.borrow_mut();
    let mut execute = |_, operation| match operations.next() {
        Some(_) => store.execute(1_000 * now.mono_ms, operation, StoreFaults::default(), rng),
        None => Err(StoreError::Refused("interrupted".to_owned())),
    };
    if let Ok(plan) = finish(jobs::plan(ARCHIVE_CONFIG, order, seed), now, &mut execute) {
        let genesis = plan.genesis(founders(1, 1), 1).expect("valid founders");
        let _abandoned =
            finish(jobs::download(ARCHIVE_CONFIG, genesis, NodeId(1), FaultyDisk::new()), now, execute);
    }
}

/// An object of a slot is damaged. The new cluster works without its records, and writes intact restore points.
pub(super) fn with_holes(mut old: ArchivedCluster) -> ArchivedCluster {
    let key = needed_object(&mut old, |key| key.starts_with("shards/") && !key.starts_with("shards/0/"));
    old.sim.store.store.borrow_mut().injure(&key, &mut old.sim.streams.archive);
    let mut new = restore(&mut old, &RestoreOrder { accepts_loss: true, ..takeover(2, None) });
    new.load = SimLoad::Keys;
    new.wait_for_restore_point();
    check!("a requested restore point can be restored", new.store().restored.is_some(), "{key} is damaged");
    new.wait("the cluster recovers", |new| differences(&new.sim).is_empty());
    // Damage that the chosen restore point does not need may be in older ones.
    let number = new.wait_for_restore_point();
    new.wait("the floor rises", |new| {
        if new.state().is_floor_paused {
            new.succeed(&ArchiveCommand::Resume);
        }
        new.store().floor() > number
    });
    new
}

/// The old cluster seems gone, because its next checkpoint is on its way for a long time.
pub(super) fn beside_the_old_cluster(mut old: ArchivedCluster) -> ArchivedCluster {
    renew_window(&mut old);
    old.sim.store.faults.stalls_checkpoints = true;
    old.sim.store.has_stalled = false;
    old.wait("checkpoints complete", |old| old.sim.store.has_stalled);
    let at_ms = early_time(&mut old);
    let mut new = restore(&mut old, &takeover(2, at_ms));
    new.producers = old.producers.survive();
    let takeover = new.state().number;
    let floor = new.store().floor();
    if once_in(&mut new.sim.streams.archive, 2) {
        run_until_takeover(&mut new);
        wait_for_fence(&mut old);
    }
    new.wait_for_restore_point();
    let is_paused = new.store().floor() == floor && new.state().is_retention_paused;
    check!("a restore at a time deletes nothing", is_paused, "{:?}", new.state());
    new.succeed(&ArchiveCommand::Resume);
    check_restored(&mut new);
    new.wait("garbage is deleted", |new| !new.store().objects.contains_key(&Checkpoint::key(takeover)));
    check_fenced(&mut old);
    new
}

/// Returns the number of its checkpoint, which has no successor yet.
fn run_until_takeover(new: &mut ArchivedCluster) -> u64 {
    let number = new.state().number;
    let end_us = new.sim.time_us + HEALING_US;
    while new.store().newest().is_some_and(|newest| newest.number < number) {
        check!(RESTORES, new.sim.time_us < end_us, "{:?}", new.state());
        new.run_for(500);
    }
    number
}

fn wait_for_fence(old: &mut ArchivedCluster) {
    old.load = SimLoad::Keys;
    old.sim.store.faults.stalls_checkpoints = false;
    old.wait(FENCES, |old| old.state().is_fenced());
}

fn check_fenced(old: &mut ArchivedCluster) {
    wait_for_fence(old);
    let resumed = old.command(&ArchiveCommand::Resume).map_err(|problem| problem.cause);
    check!(FENCES, resumed == Err(ArchiveCause::Used), "its resume returns {resumed:?}");
}

/// Runs a job on a store that fails a third of the requests.
fn persist<T>(sim: &mut Simulation, job: impl Fn(u64) -> ArchiveJob<T>) -> T {
    let faults = StoreFaults { rate: 333, ..StoreFaults::default() };
    let now = sim.now(0);
    let rng = &mut sim.streams.archive;
    let mut store = sim.store.store.borrow_mut();
    let result = finish(job(rng.next_u64()), now, |now, operation| {
        store.execute(1_000 * now.mono_ms, operation, faults, rng)
    });
    result.unwrap_or_else(|problem| violated(RESTORES, &problem.detail))
}

pub(super) fn restore(old: &mut ArchivedCluster, order: &RestoreOrder) -> ArchivedCluster {
    let order = |pinned| RestoreOrder { pinned, ..order.clone() };
    let rules = old.store().restored.as_ref().map(|newest| newest.meta.access.version);
    let plan = persist(&mut old.sim, |seed| jobs::plan(ARCHIVE_CONFIG, order(None), seed));
    for pinned in [None, Some(plan.pin)] {
        let again = persist(&mut old.sim, |seed| jobs::plan(ARCHIVE_CONFIG, order(pinned), seed));
        check!("all founders have the same plan", again == plan, "{again:?} and {plan:?}");
    }
    let peers = pick(&mut old.sim.streams.archive, &[1, 3, 4, 5]).unwrap_or(3);
    let genesis = plan.genesis(founders(peers, 1), 3).expect("valid founders");
    check!("revoked rights stay revoked", Some(genesis.access.version) >= rules, "{:?}", genesis.access);
    let mut sim = old.sim.beside(genesis.clone());
    let mut restored = RestoredCluster::new(genesis.clone());
    for &node in genesis.members.keys() {
        let at = sim.add_machine();
        let disk = sim.machines[at].disk.clone();
        let download = |_| jobs::download(ARCHIVE_CONFIG, genesis.clone(), node, disk.clone());
        if once_in(&mut sim.streams.archive, 3) {
            // The power fails before the founder has written its log.
            persist(&mut sim, download);
            disk.crash(sim.streams.disk.next_u64());
        }
        let ops = persist(&mut sim, download);
        restored.add_replicas(&disk, &ops);
        sim.machines[at].found(node, &genesis, &sim.log_config, &ops);
    }
    if genesis.archive.tiering.is_some() {
        // The disks have only the newest ones.
        let whole =
            old.store().restore(read_only(plan.pin), &mut BTreeSet::new()).expect("no object is damaged").0;
        restored
            .slots
            .iter_mut()
            .for_each(|(shard, slot)| slot.records.clone_from(&whole.slots[shard].records));
    }
    sim.invariants.history = Some(LogHistory::new(restored));
    (0..sim.machines.len()).for_each(|at| sim.start(at));
    ArchivedCluster {
        load: SimLoad::All,
        ..ArchivedCluster::new(sim, ArchivedProducers::new(old.producers.topic.clone()))
    }
}

/// The restored cluster works, moves its replicas, and ends all transactions.
fn check_restored(new: &mut ArchivedCluster) {
    for round in 0..90 {
        if round % 30 == 0 {
            new.admin.start_random_operation(&mut new.sim, std::slice::from_ref(&new.producers.topic.name));
        }
        let targets = new.sim.running_members();
        new.admin.run(&mut new.sim, &targets);
        new.step();
    }
    new.load = SimLoad::Idle;
    new.admin.finish(&new.sim);
    new.run_for(2_000_000);
    new.wait("the cluster recovers", |new| {
        let targets = new.sim.running_members();
        new.admin.run(&mut new.sim, &targets);
        new.admin.unfinished().is_empty() && differences(&new.sim).is_empty()
    });
    // So the next checkpoint shows what the replicas have, and not what the archive had.
    new.succeed(&ArchiveCommand::Disable);
    new.succeed(&ArchiveCommand::Enable(Box::new(settings())));
    new.wait_for_restore_point();
    let newest = |new: &ArchivedCluster| new.store().restored.clone().expect("no object is damaged");
    new.wait("no transaction hangs", |new| {
        newest(new)
            .slots
            .values()
            .flat_map(|slot| slot.state.partitions())
            .all(|(_, state)| state.open_transactions().is_empty())
    });
    new.producers.check_whole(&newest(new));
}
