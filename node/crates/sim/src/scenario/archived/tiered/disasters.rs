//! Disasters while the archive has the only copy.

use hcube_archive::{CHECKPOINTS, Checkpoint, RestoreOrder};
use hcube_core::ids::ShardId;
use hcube_core::topic::slot_of;
use hcube_metadata::archive::ArchiveSettings;
use hcube_metadata::settings::TopicUpdate;
use hcube_metadata::{Change, StoredSettings};
use hcube_protocol::Request;
use hcube_protocol::archive::ArchiveCommand;
use hcube_protocol::damage::RepairOrder;

use super::clients::{read_all, read_partition};
use super::{HISTORY, SECOND_US, begin_tiering, end_tiering, remote_bytes, settle};
use crate::clients::random_changes::{publish, record};
use crate::invariants::check;
use crate::scenario::Scenario;
use crate::scenario::archived::cluster::{ArchivedCluster, COMPACTION, SimLoad, settings};
use crate::scenario::archived::cold_clients::ColdClients;
use crate::scenario::archived::damage::needed_object;
use crate::scenario::archived::disasters::{copy_all_disks, healthy_cluster};
use crate::scenario::archived::takeover::{restore, takeover};
use crate::scenario::single_topic::SLOTS;
use crate::streams::once_in;

fn work(run: &mut ArchivedCluster, steps: u64) {
    run.load = SimLoad::All;
    (0..steps).for_each(|_| run.step());
    run.load = SimLoad::Idle;
}

pub(super) fn fill(run: &mut ArchivedCluster, batches: u16) {
    for number in 0..batches {
        let records = [record(number.into(), 1_000, &mut run.sim.streams.clients)];
        run.request(&publish(run.topic(HISTORY), number % 2, &records));
    }
}

pub(super) fn restore_without_download(mut old: ArchivedCluster) -> ArchivedCluster {
    let mut new = restore(&mut old, &RestoreOrder { local_retention_ms: Some(1_000), ..takeover(2, None) });
    check!("a restore leaves the history in the archive", remote_bytes(&new) > 0, "{:?}", new.state());
    new.cold = Some(ColdClients::default());
    new.cold.iter_mut().zip(old.cold).for_each(|(new, old)| new.report = old.report);
    new.producers = old.producers.survive();
    new.admin.start_random_operation(&mut new.sim, std::slice::from_ref(&new.producers.topic.name));
    work(&mut new, 60);
    new.admin.finish(&new.sim);
    new
}

/// The store loses its newest checkpoint. Or a copy of all disks writes to it too.
pub(super) fn fence(mut run: ArchivedCluster) -> ArchivedCluster {
    work(&mut run, 20);
    if once_in(&mut run.sim.streams.archive, 2) {
        // After a whole window of the copy, a resume is refused.
        run.succeed(&ArchiveCommand::Enable(Box::new(ArchiveSettings {
            window_ms: 3_600_000,
            ..settings()
        })));
        copy_all_disks(&mut run);
        run.succeed(&ArchiveCommand::Enable(Box::new(settings())));
    } else {
        run.wait("checkpoints complete", |run| run.state().is_confirmed());
        let key = Checkpoint::key(run.state().number);
        run.sim.store.store.borrow_mut().injure(&key, &mut run.sim.streams.archive);
        run.run_for(3 * SECOND_US);
        run.succeed(&ArchiveCommand::Resume);
    }
    let number = run.wait_for_restore_point();
    run.load = SimLoad::All;
    run.wait("the floor rises", |run| {
        if run.state().is_floor_paused {
            run.succeed(&ArchiveCommand::Resume);
        }
        run.store().floor() > number
    });
    run
}

/// Readers learn which records are lost, and get all others. After a skip, the archive is whole again.
pub(super) fn damage_an_object(mut run: ArchivedCluster) -> ArchivedCluster {
    const NAME: &str = "a damaged object costs only its records";
    let topic = run.topic(HISTORY);
    let before = [0, 1].map(|partition| read_partition(&mut run, &topic, partition));
    let key = needed_object(&mut run, |key| !key.starts_with(CHECKPOINTS) && !key.starts_with("shards/0/"));
    let object_bytes = run.store().objects[&key].len();
    run.sim.invariants.history = None;
    run.sim.expects_loss = true;
    run.sim.store.store.borrow_mut().injure(&key, &mut run.sim.streams.archive);
    let restarts = once_in(&mut run.sim.streams.faults, 2);
    for at in run.sim.running_members().into_iter().filter(|_| restarts) {
        // No leader then has the index in its memory.
        run.sim.switch_off(at);
        run.sim.start(at);
    }
    // A hole needs a record after it.
    work(&mut run, 60);
    for partition in 0..2 {
        read_partition(&mut run, &topic, partition);
    }
    let number = run.succeed(&ArchiveCommand::Checkpoint);
    run.load = SimLoad::All;
    run.wait(NAME, |run| {
        skip_lost(run);
        run.state().summary.newest.is_some_and(|newest| newest.number >= number)
            && run.store().restored.is_some()
    });
    run.load = SimLoad::Idle;
    let mut lost_bytes = 0;
    for (partition, before) in (0..).zip(before) {
        let after = read_partition(&mut run, &topic, partition);
        for (offset, (_, record)) in before {
            check!(
                NAME,
                after.get(&offset).is_none_or(|(_, found)| *found == record),
                "offset {offset} has changed"
            );
            lost_bytes += if after.contains_key(&offset) { 0 } else { record.value.len() };
        }
    }
    // Without its index, a slot loses what it has evicted since an earlier one.
    check!(NAME, lost_bytes <= object_bytes || restarts, "{lost_bytes} bytes are lost with {key}");
    run.succeed(&ArchiveCommand::Resume);
    run
}

fn skip_lost(run: &mut ArchivedCluster) {
    for at in run.sim.running_members() {
        let status = run.sim.machines[at].peer().expect("it runs").status();
        for lost in &status.damage.lost {
            let topic = crate::clients::random_changes::find_topic(&run.meta(), &lost.topic);
            let order = topic.map(|topic| RepairOrder::Skip((topic.id, lost.partition)));
            order.into_iter().for_each(|order| _ = run.send(Request::Repair { node: status.node, order }));
        }
    }
}

/// The records return, and are compacted.
pub(super) fn compact_late(mut run: ArchivedCluster) -> ArchivedCluster {
    let (meta, topic) = (run.meta(), run.topic(HISTORY));
    let before =
        StoredSettings { retention: Default::default(), annotations: meta.annotations(topic.id).clone() };
    let annotations = COMPACTION.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    let after = StoredSettings { annotations, ..before.clone() };
    let update = TopicUpdate { name: topic.name.clone(), id: topic.id, partitions: 2, before, after };
    run.wait("requests succeed", |run| {
        run.send(Request::UpdateTopic(Box::new(update.clone())));
        run.meta().stays_local(topic.id)
    });
    work(&mut run, 60);
    settle(&mut run);
    for peer in run.sim.running_members().into_iter().filter_map(|at| run.sim.machines[at].peer()) {
        let states =
            peer.meta().shards().filter_map(|(shard, _)| peer.slot(shard)).flat_map(|slot| slot.partitions());
        for (id, state) in states.filter(|(id, _)| id.0 == topic.id) {
            let is_done = state.remote_chunks().next().is_none() && state.compaction().marks.compacted > 0;
            check!("compacted topics stay on the disks", is_done, "{id:?} is {state:?}");
        }
    }
    run
}

/// The slots still have the tiered ends of the first archive, while the upload to the second one is slow.
pub(super) fn begin_another_archive(mut run: ArchivedCluster) -> ArchivedCluster {
    read_all(&mut run);
    end_tiering(&mut run);
    run.sim.store.faults.byte_us = 100;
    run.succeed(&ArchiveCommand::Enable(Box::new(settings())));
    run.succeed(&ArchiveCommand::LocalRetention(Some(1_000)));
    work(&mut run, 60);
    run.sim.heal();
    run
}

/// The survivor of a slot is behind the archive. It keeps what it has evicted, and the archive gives up the rest.
pub(super) fn lose_a_majority(scenario: &Scenario) -> ArchivedCluster {
    const NAME: &str = "the archive follows a forced recovery";
    let mut run = healthy_cluster(scenario, 7, 3);
    begin_tiering(&mut run, 1_000);
    let topic = run.topic(HISTORY);
    fill(&mut run, 300);
    run.wait("records are evicted", |run| remote_bytes(run) > 0);
    settle(&mut run);
    let kept = read_partition(&mut run, &topic, 0);
    let shard = ShardId::from(slot_of(&topic.name, 0, SLOTS));
    let voters: Vec<_> = run.meta().placement_of(shard).expect("it is placed").voting_nodes().collect();
    let machines: Vec<_> =
        voters.iter().map(|node| run.sim.machine_of_node(*node).expect("a member")).collect();
    run.sim.switch_off(machines[0]);
    fill(&mut run, 20);
    run.wait_for_restore_point();
    let all = read_partition(&mut run, &topic, 0);
    let forgotten: Vec<_> = all
        .into_iter()
        .filter(|(offset, _)| !kept.contains_key(offset))
        .map(|(_, (_, record))| record)
        .collect();

    run.sim.invariants.is_suspended = true;
    run.sim.invariants.history = None;
    // So the slot outgrows its copy before the next upload.
    run.sim.store.faults.down_until_us = u64::MAX;
    run.sim.start(machines[0]);
    for (at, node) in machines.iter().zip(&voters).skip(1) {
        run.sim.switch_off(*at);
        run.sim.machines[*at].lost = true;
        run.admin.replace(&mut run.sim, *node);
    }
    run.wait(NAME, |run| {
        let (meta, targets) = (run.meta(), run.sim.running_members());
        run.admin.run(&mut run.sim, &targets);
        for (shard, placement) in meta.shards().skip(1).filter(|(_, placement)| placement.forced_version == 0)
        {
            if hcube_metadata::rebalancer::lacks_majority(&meta, placement) {
                let survivor = placement.voting_nodes().find(|node| !meta.is_lost(*node));
                run.send(Request::Change(Change::Recover { shard, version: placement.version, survivor }));
            }
        }
        run.admin.unfinished().is_empty()
            && meta.shards().all(|(_, placement)| placement.settled)
            && !meta.losses.is_empty()
    });
    fill(&mut run, 300);
    run.sim.store.faults.down_until_us = 0;
    settle(&mut run);
    run.succeed(&ArchiveCommand::Resume);
    let after = read_partition(&mut run, &topic, 0);
    check!(
        NAME,
        kept.iter().all(|(offset, record)| after.get(offset) == Some(record)),
        "the survivor has lost records"
    );
    let restored = run.store().restored.clone().expect("no object is damaged");
    let archived = restored.records((topic.id, 0)).expect("it has records");
    check!(
        NAME,
        archived.keys().eq(after.keys()),
        "it has {} records in place of {}",
        archived.len(),
        after.len()
    );
    let newest = run.sim.newest_partition(shard, (topic.id, 0)).expect("it is open");
    let lost = archived.values().filter(|(_, record)| forgotten.contains(record)).count();
    check!(NAME, lost == 0, "{lost} lost records are still in the archive, of {:?}", newest.offsets());
    run
}
