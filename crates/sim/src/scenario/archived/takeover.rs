//! A new cluster of another size continues the archive, with the clients of the old one.

use hcube_archive::{ArchiveJob, Checkpoint, RestoreMode, RestoreOrder, jobs};
use hcube_broker::archive::ArchiveCommand;
use hcube_core::archive::ArchiveCause;
use hcube_core::ids::ClusterId;

use super::cluster::{ArchivedCluster, SimLoad, settings};
use crate::convergence::differences;
use crate::invariants::history::LogHistory;
use crate::invariants::restored::RestoredCluster;
use crate::invariants::{check, violated};
use crate::machine::{ARCHIVE_CONFIG, founders};
use crate::simulation::Simulation;
use crate::store::{StoreFaults, finish};
use crate::streams::{once_in, pick};

const RESTORES: &str = "a restore succeeds";

pub(super) fn after_total_loss(mut old: ArchivedCluster) -> ArchivedCluster {
    (0..old.sim.streams.archive.below(12)).for_each(|_| old.step());
    let mut new = restore(&mut old, None);
    check_restored(&mut new);
    new
}

/// The old cluster seems gone, because its next checkpoint is on its way for a long time.
pub(super) fn beside_the_old_cluster(mut old: ArchivedCluster) -> ArchivedCluster {
    // Earlier checkpoints may have the times of wrong clocks.
    let number = old.wait_for_restore_point();
    old.wait("the floor rises", |old| old.store().floor() >= number);
    old.sim.store.faults.stalls_checkpoints = true;
    old.sim.store.has_stalled = false;
    old.wait("checkpoints complete", |old| old.sim.store.has_stalled);
    let floor = old.store().floor();
    let times: Vec<_> = old.store().chain.range(floor..).map(|(_, checkpoint)| checkpoint.time_ms).collect();
    let at_ms = pick(&mut old.sim.streams.archive, &times[..times.len().div_ceil(2)]);
    let mut new = restore(&mut old, at_ms);
    let takeover = new.state().number;
    if once_in(&mut new.sim.streams.archive, 2) {
        check_fenced(&mut old);
    }
    let floor = new.store().floor();
    new.wait_for_restore_point();
    let is_paused = new.store().floor() == floor && new.state().is_retention_paused;
    check!("a restore at a time deletes nothing", is_paused, "{:?}", new.state());
    new.succeed(&ArchiveCommand::Resume);
    check_restored(&mut new);
    new.wait("garbage is deleted", |new| !new.store().objects.contains_key(&Checkpoint::key(takeover)));
    check_fenced(&mut old);
    new
}

fn check_fenced(old: &mut ArchivedCluster) {
    const NAME: &str = "a takeover fences the old cluster";
    old.load = SimLoad::Keys;
    old.sim.store.faults.stalls_checkpoints = false;
    old.wait(NAME, |old| old.state().is_fenced());
    let resumed = old.command(&ArchiveCommand::Resume).map_err(|problem| problem.cause);
    check!(NAME, resumed == Err(ArchiveCause::Used), "its resume returns {resumed:?}");
}

/// Repeats a job on a faulty store until it succeeds.
fn persist<T>(sim: &mut Simulation, job: impl Fn(u64) -> ArchiveJob<T>) -> T {
    let faults = StoreFaults { rate: 150, ..StoreFaults::default() };
    for _ in 0..50 {
        let now = sim.now(0);
        let rng = &mut sim.streams.archive;
        let mut store = sim.store.store.borrow_mut();
        match finish(job(rng.next_u64()), now, |now, operation| {
            store.execute(1_000 * now.mono_ms, operation, faults, rng)
        }) {
            Ok(value) => return value,
            // A late create may be that of the old cluster, or of the last attempt.
            Err(problem) => check!(
                RESTORES,
                matches!(problem.cause, ArchiveCause::Unavailable | ArchiveCause::StillWritten),
                "{problem}"
            ),
        }
    }
    violated(RESTORES, "all attempts have failed")
}

fn restore(old: &mut ArchivedCluster, at_ms: Option<u64>) -> ArchivedCluster {
    let order = |pinned| RestoreOrder {
        cluster: ClusterId(2),
        at_ms,
        mode: RestoreMode::Takeover(settings()),
        pinned,
    };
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
    sim.invariants.history = Some(LogHistory::new(restored));
    (0..sim.machines.len()).for_each(|at| sim.start(at));
    ArchivedCluster { load: SimLoad::All, ..ArchivedCluster::new(sim, old.producers.survive()) }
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
