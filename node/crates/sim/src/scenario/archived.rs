//! The run with an archive: faults of the store, then of the cluster too, recovery, and then one disaster.

mod cluster;
mod cold_clients;
mod damage;
mod disasters;
mod producers;
mod takeover;
mod tiered;

use hcube_protocol::Request;
use hcube_protocol::archive::ArchiveCommand;

use self::cluster::{ArchivedCluster, SimLoad};
pub use self::tiered::{TieringDisaster, run_tiered};
use super::single_topic::{FaultPhase, cluster};
use super::{Scenario, restart_machines};
use crate::convergence::differences;
use crate::invariants::check;
use crate::report::ArchiveRunReport;
use crate::store::StoreFaults;
use crate::streams::{once_in, pick};

/// The kinds of [`trouble`].
const TROUBLES: u64 = 7;

/// Each run has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiveDisaster {
    TotalLoss,
    OldClusterRuns,
    CopiedDisks,
    DamagedObjects,
    SlowUpload,
    DisturbedBarriers,
    LostSlot,
    AbandonedRestores,
    RestoreWithHoles,
    DamagedDisks,
}

impl ArchiveDisaster {
    pub fn of_seed(seed: u64) -> Self {
        match seed % 10 {
            0 => Self::TotalLoss,
            1 => Self::OldClusterRuns,
            2 => Self::CopiedDisks,
            3 => Self::DamagedObjects,
            4 => Self::SlowUpload,
            5 => Self::DisturbedBarriers,
            6 => Self::LostSlot,
            7 => Self::AbandonedRestores,
            8 => Self::RestoreWithHoles,
            _ => Self::DamagedDisks,
        }
    }
}

/// Runs a scenario with an archive.
///
/// # Panics
/// If an invariant is violated. The message contains its name.
pub fn run_archived(scenario: &Scenario) -> ArchiveRunReport {
    // These need a cluster of a certain shape.
    match ArchiveDisaster::of_seed(scenario.seed) {
        ArchiveDisaster::DisturbedBarriers => disasters::disturb_barriers(scenario),
        ArchiveDisaster::LostSlot => disasters::lose_a_slot(scenario),
        ArchiveDisaster::DamagedDisks => damage::damage_all_disks(scenario),
        _ => {}
    }
    let mut run = ArchivedCluster::found(cluster(scenario, |config| {
        config.retention_ticks = 3;
        config.aborted_max = 2;
        config.archive_guard_ticks = if scenario.seed.is_multiple_of(3) { 1 } else { 30 };
    }));
    run.load = SimLoad::All;
    let first = run.sim.streams.archive.below(TROUBLES);
    for kind in first..first + TROUBLES {
        trouble(&mut run, kind % TROUBLES);
        (0..45).for_each(|_| step(&mut run));
    }
    chaos(&mut run, scenario);
    heal(&mut run);
    match ArchiveDisaster::of_seed(scenario.seed) {
        ArchiveDisaster::TotalLoss => run = takeover::after_total_loss(run),
        ArchiveDisaster::OldClusterRuns => run = takeover::beside_the_old_cluster(run),
        ArchiveDisaster::CopiedDisks => disasters::copy_all_disks(&mut run),
        ArchiveDisaster::DamagedObjects => damage::damage_objects(&mut run),
        ArchiveDisaster::AbandonedRestores => run = takeover::after_abandoned_restores(run),
        ArchiveDisaster::RestoreWithHoles => {
            damage::restore_around_damage(&mut run);
            run = takeover::with_holes(run);
        }
        ArchiveDisaster::SlowUpload => disasters::upload_slowly(&mut run),
        _ => {}
    }
    check_garbage(&mut run);
    let report = run.store().report;
    ArchiveRunReport { trace: run.sim.trace(), ..report }
}

fn chaos(run: &mut ArchivedCluster, scenario: &Scenario) {
    let mut phase = FaultPhase::new(
        &run.sim,
        &Scenario { chaos_ms: scenario.chaos_ms / 3, ..scenario.clone() },
        4_000_000,
    );
    let topic = run.producers.topic.clone();
    while phase.next_round(&mut run.sim, &mut run.admin, &topic).is_some() {
        if once_in(&mut run.sim.streams.archive, 30) {
            let kind = run.sim.streams.archive.below(TROUBLES);
            trouble(run, kind);
        }
        step(run);
    }
}

/// Replaces the faults that concern the archive most.
fn trouble(run: &mut ArchivedCluster, kind: u64) {
    let sim = &mut run.sim;
    let mut faults = StoreFaults { rate: 20, replaces_floors: true, ..StoreFaults::default() };
    sim.network.lossy_machine = None;
    match kind {
        0 => faults.down_until_us = u64::MAX,
        1 => faults.latency_us = 400_000,
        2 => faults.range_us = 900_000,
        3 => faults.rate = 200,
        4 => faults.stalls_checkpoints = true,
        5 => {
            faults.absent_until_us = sim.time_us + sim.streams.archive.below(4_000_000);
            faults.lists_absent = once_in(&mut sim.streams.archive, 2);
        }
        _ => {
            let running = sim.running_members();
            sim.network.lossy_machine = pick(&mut sim.streams.archive, &running);
        }
    }
    sim.store.faults = faults;
}

/// The administrator knows of the floors that the store replaces.
fn accept_replaced_floors(run: &mut ArchivedCluster) -> bool {
    // A resume would also end a fence.
    let damage = run
        .running_meta()
        .filter(|meta| !meta.archive.is_fenced())
        .and_then(|meta| meta.archive.damage.clone());
    if let Some(damage) = &damage {
        check!("only injured objects are damaged", damage.detail.contains("was replaced"), "{damage}");
        run.send(Request::Archive(ArchiveCommand::Resume));
    }
    damage.is_some()
}

fn step(run: &mut ArchivedCluster) {
    accept_replaced_floors(run);
    if once_in(&mut run.sim.streams.archive, 8) {
        run.send(Request::Archive(ArchiveCommand::Checkpoint));
    }
    run.step();
}

fn heal(run: &mut ArchivedCluster) {
    run.sim.heal();
    run.admin.finish(&run.sim);
    run.load = SimLoad::Idle;
    // Late requests of the administrator arrive.
    run.run_for(2_000_000);
    run.wait("the cluster recovers", |run| {
        restart_machines(&mut run.sim, &mut run.admin);
        let targets = run.sim.running_members();
        run.admin.run(&mut run.sim, &targets);
        run.admin.unfinished().is_empty() && differences(&run.sim).is_empty()
    });
    run.wait("a fence ends when the checkpoint is back", |run| {
        // A resume that has met the store while it seemed empty has begun a new chain.
        if run.state().is_fenced() && run.state().number == 1 {
            run.succeed(&ArchiveCommand::Resume);
        }
        !run.state().is_fenced()
    });
    run.load = SimLoad::All;
    // A replaced floor counts as damage until the next one.
    let number = run.wait_for_restore_point();
    run.wait("the floor rises", |run| !accept_replaced_floors(run) && run.store().floor() > number);
}

fn check_garbage(run: &mut ArchivedCluster) {
    run.load = SimLoad::Idle;
    let number = run.wait_for_restore_point();
    // A failed command may leave its probe.
    let old: Vec<_> = run.store().objects.keys().filter(|key| !key.starts_with("probes/")).cloned().collect();
    run.wait("garbage is deleted", |run| {
        // The scrub may find late what old restore points have lost.
        if run.store().injured.is_some() && run.state().damage.is_some() {
            run.succeed(&ArchiveCommand::Resume);
        }
        let store = run.store();
        let is_needed = |key| store.needed.values().any(|keys| keys.contains(key));
        store.floor() > number && old.iter().all(|key| !store.objects.contains_key(key) || is_needed(key))
    });
}
