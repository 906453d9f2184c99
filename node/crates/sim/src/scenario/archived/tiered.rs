//! The run with tiering: the faults of the run with an archive while records are evicted and read, one disaster, and the way back.

mod clients;
mod disasters;
mod small_disks;

use hcube_core::ids::TopicId;
use hcube_core::topic::Retention;
use hcube_metadata::archive::ArchiveCause;
use hcube_protocol::Request;
use hcube_protocol::archive::ArchiveCommand;

use super::cluster::{ArchivedCluster, SimLoad};
use super::cold_clients::{ColdClients, HISTORY};
use super::{TROUBLES, chaos, heal, step, trouble};
use crate::clients::send_until_ok;
use crate::convergence::differences;
use crate::invariants::check;
use crate::report::TieringReport;
use crate::scenario::Scenario;
use crate::scenario::single_topic::cluster;

const SECOND_US: u64 = 1_000_000;

/// Each run has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TieringDisaster {
    TotalLoss,
    Fences,
    DamagedObject,
    LateCompaction,
    SecondArchive,
    LostMajority,
    SmallDisks,
}

impl TieringDisaster {
    pub fn of_seed(seed: u64) -> Self {
        match seed % 7 {
            0 => Self::TotalLoss,
            1 => Self::Fences,
            2 => Self::DamagedObject,
            3 => Self::LateCompaction,
            4 => Self::SecondArchive,
            5 => Self::LostMajority,
            _ => Self::SmallDisks,
        }
    }
}

/// Runs a scenario with tiering.
///
/// # Panics
/// If an invariant is violated. The message contains its name.
pub fn run_tiered(scenario: &Scenario) -> TieringReport {
    let mut run = match TieringDisaster::of_seed(scenario.seed) {
        TieringDisaster::TotalLoss => disasters::restore_without_download(after_faults(scenario)),
        TieringDisaster::Fences => disasters::fence(after_faults(scenario)),
        TieringDisaster::DamagedObject => disasters::damage_an_object(after_faults(scenario)),
        TieringDisaster::LateCompaction => disasters::compact_late(after_faults(scenario)),
        TieringDisaster::SecondArchive => disasters::begin_another_archive(after_faults(scenario)),
        TieringDisaster::LostMajority => disasters::lose_a_majority(scenario),
        TieringDisaster::SmallDisks => small_disks::outgrow_and_scale(scenario),
    };
    settle(&mut run);
    clients::read_all(&mut run);
    end_tiering(&mut run);
    run.sim.store.faults.down_until_us = u64::MAX;
    clients::read_all(&mut run);
    TieringReport { trace: run.sim.trace(), ..run.cold.expect("the run has them").report }
}

fn begin_tiering(run: &mut ArchivedCluster, local_retention_ms: u64) {
    let name = HISTORY.parse().expect("a valid name");
    let create = Request::CreateTopic {
        name,
        id: TopicId(4),
        partitions: 2,
        retention: Retention::default(),
        owner: String::new(),
    };
    send_until_ok(&mut run.sim, &create);
    run.cold = Some(ColdClients::default());
    run.succeed(&ArchiveCommand::LocalRetention(Some(local_retention_ms)));
}

fn after_faults(scenario: &Scenario) -> ArchivedCluster {
    let mut run = ArchivedCluster::found(cluster(scenario, |config| {
        config.retention_ticks = 3;
        config.aborted_max = 2;
    }));
    begin_tiering(&mut run, 1_000);
    run.load = SimLoad::All;
    (0..60).for_each(|_| step(&mut run));
    let first = run.sim.streams.archive.below(TROUBLES);
    for kind in first..first + TROUBLES {
        trouble(&mut run, kind % TROUBLES);
        (0..30).for_each(|_| step(&mut run));
    }
    chaos(&mut run, scenario);
    heal(&mut run);
    settle(&mut run);
    run
}

/// Waits until the truth is current, and nothing moves or is cleared.
fn settle(run: &mut ArchivedCluster) {
    run.load = SimLoad::Idle;
    run.wait("the cluster recovers", |run| {
        let targets = run.sim.running_members();
        run.admin.run(&mut run.sim, &targets);
        run.admin.unfinished().is_empty() && differences(&run.sim).is_empty()
    });
    run.wait("aborted records are cleared", |run| {
        let peers = run.sim.running_members().into_iter().filter_map(|at| run.sim.machines[at].peer());
        let mut slots = peers.flat_map(|peer| peer.meta().shards().filter_map(|(shard, _)| peer.slot(shard)));
        slots.all(|slot| slot.partitions().all(|(_, state)| !state.has_compaction_work()))
    });
    run.wait_for_restore_point();
}

/// How many bytes the running peers have evicted.
fn remote_bytes(run: &ArchivedCluster) -> u64 {
    let peers = run.sim.running_members().into_iter().filter_map(|at| run.sim.machines[at].peer());
    let slots = peers.flat_map(|peer| peer.meta().shards().filter_map(|(shard, _)| peer.slot(shard)));
    slots.map(|slot| slot.local_and_remote_bytes().1).sum()
}

/// Brings all records back, with a crash on the way, and disables the archive.
fn end_tiering(run: &mut ArchivedCluster) {
    const NAME: &str = "the only copy is not disabled";
    let refusal = run.command(&ArchiveCommand::Disable).map_err(|problem| problem.cause);
    check!(NAME, refusal == Err(ArchiveCause::Invalid), "{refusal:?}");
    run.succeed(&ArchiveCommand::LocalRetention(None));
    let (us, running) = (run.sim.streams.faults.below(SECOND_US), run.sim.running_members());
    run.run_for(us);
    if let Some(at) = crate::streams::pick(&mut run.sim.streams.faults, &running) {
        run.sim.switch_off(at);
        run.sim.start(at);
    }
    run.wait("records return to the disks", |run| run.state().tiering.is_none());
    check!(NAME, remote_bytes(run) == 0, "{} bytes are remote", remote_bytes(run));
    run.succeed(&ArchiveCommand::Disable);
}
