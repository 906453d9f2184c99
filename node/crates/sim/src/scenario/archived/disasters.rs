//! Disasters after which the same cluster continues with its archive.

use hcube_core::ids::{NodeId, ShardId};
use hcube_core::topic::slot_of;
use hcube_metadata::Change;
use hcube_protocol::archive::ArchiveCommand;
use hcube_protocol::{Answer, Request};

use super::cluster::{ArchivedCluster, SimLoad, settings};
use super::producers::ArchivedProducers;
use crate::clients::random_changes::{QUEUE, TABLE, publish, record};
use crate::invariants::check;
use crate::machine::NEW_LEVEL;
use crate::scenario::single_topic::SLOTS;
use crate::scenario::{Scenario, initial_meta, simulation};

/// A copy of all disks runs beside the original. Only one of them keeps writing.
pub(super) fn copy_all_disks(run: &mut ArchivedCluster) {
    let mut sim = run.sim.beside((*run.meta()).clone());
    sim.invariants.is_suspended = true;
    for original in &run.sim.machines {
        let at = sim.add_machine();
        sim.machines[at].disk = original.disk.fork();
        sim.machines[at].addresses = original.addresses;
        sim.machines[at].was_injured = original.was_injured;
    }
    run.sim.running_members().into_iter().for_each(|at| sim.start(at));
    let mut copy = ArchivedCluster::new(sim, ArchivedProducers::new(run.producers.topic.clone()));
    copy.load = SimLoad::Keys;
    // The copy needs elections first. With this delay, either may win.
    run.sim.store.faults.down_until_us = run.sim.time_us + run.sim.streams.archive.below(4_000_000);
    run.wait("one of two copies is fenced", |run| {
        while copy.sim.time_us < run.sim.time_us {
            copy.step();
        }
        run.state().is_fenced() || copy.state().is_fenced()
    });
    // The copy is stopped. Its last checkpoint may still fence the original.
    let number = run.store().newest().map_or(0, |newest| newest.number);
    run.wait("checkpoints complete", |run| run.state().is_fenced() || run.state().summary.number > number);
    run.succeed(&ArchiveCommand::Resume);
    run.wait_for_restore_point();
}

/// Idle leaders are replaced without noticing it, while they still take part in rounds. Then barriers reach busy ones late.
pub(super) fn disturb_barriers(scenario: &Scenario) {
    let mut run = healthy_cluster(scenario, 6, 3);
    let leader = |run: &ArchivedCluster, shard| {
        let mut roles = run.sim.machines.iter().map(|machine| machine.peer()?.role(shard));
        roles.position(|role| role.is_some_and(|role| role.leads))
    };
    let request_checkpoints = |run: &mut ArchivedCluster, steps| {
        for _ in 0..steps {
            run.send(Request::Archive(ArchiveCommand::Checkpoint));
            run.step();
        }
    };
    let shards = (1..=SLOTS.into()).map(ShardId);
    for shard in shards.clone().cycle().take(6) {
        run.wait_for_restore_point();
        run.sim.muted = leader(&run, shard);
        run.run_for(1_100_000);
        request_checkpoints(&mut run, 15);
        run.sim.muted = None;
    }
    run.load = SimLoad::All;
    for shard in shards {
        run.wait_for_restore_point();
        run.sim.network.lossy_machine = leader(&run, shard);
        request_checkpoints(&mut run, 60);
        run.sim.heal();
    }
}

/// The first upload of a compacted topic takes many times as long as its tombstones stay.
pub(super) fn upload_slowly(run: &mut ArchivedCluster) {
    run.load = SimLoad::Keys;
    run.succeed(&ArchiveCommand::Disable);
    for key in 0..40 {
        let large = record(u64::MAX - key, 2_000, &mut run.sim.streams.clients);
        run.request(&publish(run.topic(TABLE), 0, &[large]));
    }
    run.sim.store.faults.byte_us = 100;
    run.succeed(&ArchiveCommand::Enable(Box::new(settings())));
    run.wait_for_restore_point();
    run.sim.heal();
}

/// In a cluster with single replicas, a slot begins again after a forced recovery. It outgrows its copy before the next upload.
pub(super) fn lose_a_slot(scenario: &Scenario) {
    const NAME: &str = "the archive follows a forced recovery";
    let mut run = healthy_cluster(scenario, 3, 1);
    let topic = run.topic(QUEUE);
    let meta = run.meta();
    // The first node gets the empty replica.
    let (shard, placement) =
        meta.shards().skip(1).find(|(_, placement)| !placement.votes(NodeId(1))).expect("slots are spread");
    let partition = u16::from(ShardId::from(slot_of(&topic.name, 0, SLOTS)) != shard);
    let write = |run: &mut ArchivedCluster, key| {
        let records = [record(key, 20, &mut run.sim.streams.clients)];
        let Answer::Published { base_offset, .. } = run.request(&publish(topic.clone(), partition, &records))
        else {
            unreachable!("a publish")
        };
        (base_offset, records)
    };
    write(&mut run, 0);
    run.wait_for_restore_point();
    run.sim.invariants.is_suspended = true;
    run.sim.invariants.history = None;
    run.sim.store.faults.down_until_us = u64::MAX;
    run.sim.switch_off(run.sim.machine_of_node(placement.leader).expect("a member has a machine"));
    run.wait("requests succeed", |run| {
        run.send(Request::Change(Change::Recover { shard, version: placement.version, survivor: None }));
        !run.meta().losses.is_empty()
    });
    let written: Vec<_> = (1..10).map(|key| write(&mut run, key)).collect();
    run.sim.heal();
    run.wait_for_restore_point();
    let restored = run.store().restored.clone().expect("no object is damaged");
    for (offset, [record]) in written {
        let found = restored.records((topic.id, partition)).and_then(|all| all.get(&offset));
        check!(NAME, found.is_some_and(|(_, found)| *found == record), "offset {offset} has {found:?}");
    }
    check!(NAME, run.state().is_floor_paused, "the lost records could be swept");
}

pub(super) fn healthy_cluster(scenario: &Scenario, peers: u16, replication: u8) -> ArchivedCluster {
    let mut sim = simulation(scenario, |setup| {
        setup.meta = initial_meta(peers, SLOTS, replication, 1);
        setup.meta.feature_level = NEW_LEVEL;
        setup.wrong_clock = None;
    });
    sim.heal();
    ArchivedCluster::found(sim)
}
