//! Damage in the store, and on all disks. Each side repairs the other, and a restore returns what is whole.

use std::collections::BTreeSet;

use hcube_archive::{CHECKPOINTS, Checkpoint, RestoreMode, RestoreOrder};
use hcube_core::ids::ShardId;
use hcube_core::record::Record;
use hcube_core::topic::slot_of;
use hcube_log::disk::faulty::FileInjury;
use hcube_metadata::archive::ArchiveSettings;
use hcube_protocol::Answer;
use hcube_protocol::archive::ArchiveCommand;
use hcube_protocol::request::StartPosition;

use super::cluster::{ArchivedCluster, SimLoad, settings};
use super::disasters::healthy_cluster;
use crate::clients::pull;
use crate::clients::random_changes::{QUEUE, publish};
use crate::convergence::differences;
use crate::invariants::restored::RestoredCluster;
use crate::invariants::{check, tables, violated};
use crate::scenario::Scenario;
use crate::scenario::single_topic::SLOTS;
use crate::store::{location, read_only};
use crate::streams::{once_in, pick};

const WHOLE: &str = "what the store has whole can be restored";
const SECOND_US: u64 = 1_000_000;

/// An object that the newest restore point needs.
pub(super) fn needed_object(run: &mut ArchivedCluster, is_wanted: impl Fn(&str) -> bool) -> String {
    let keys = run.store().needed.values().next_back().cloned().unwrap_or_default();
    let keys: Vec<_> = keys.iter().filter(|key| is_wanted(key)).collect();
    pick(&mut run.sim.streams.archive, &keys).expect("a restore point has objects").clone()
}

/// Objects change behind the back of the cluster.
pub(super) fn damage_objects(run: &mut ArchivedCluster) {
    for _ in 0..3 {
        run.wait_for_restore_point();
        let key = needed_object(run, |key| !key.starts_with(CHECKPOINTS));
        run.store().objects.remove(&key);
        run.store().injured = Some(key.clone());
        run.wait_for_restore_point();
        check!(
            "a requested restore point can be restored",
            run.store().restored.is_some(),
            "{key} is missing"
        );
        resume(run);
    }
    // Nothing expires or is requested, so only the scrub reads the old objects.
    run.succeed(&ArchiveCommand::Enable(Box::new(ArchiveSettings { window_ms: 3_600_000, ..settings() })));
    run.load = SimLoad::Idle;
    run.run_for(8 * SECOND_US);
    let oldest = run.wait_for_restore_point();
    let key = needed_object(run, |key| !key.starts_with(CHECKPOINTS));
    run.run_for(SECOND_US);
    run.sim.store.store.borrow_mut().injure(&key, &mut run.sim.streams.archive);
    run.wait("checkpoints complete", |run| {
        run.store().newest().is_some_and(|newest| newest.number > oldest + 3)
    });
    run.wait("a damaged object is replaced", |run| run.store().restored.is_some());
    resume(run);
    lose_checkpoints(run);
    run.succeed(&ArchiveCommand::Enable(Box::new(settings())));
}

/// Lets the checks find what the old restore points have lost.
fn resume(run: &mut ArchivedCluster) {
    run.run_for(SECOND_US);
    run.wait_for_restore_point();
    run.run_for(SECOND_US);
    run.succeed(&ArchiveCommand::Resume);
}

/// First an old one, then the newest one.
fn lose_checkpoints(run: &mut ArchivedCluster) {
    let number = run.wait_for_restore_point();
    run.wait_for_restore_point();
    run.store().objects.remove(&Checkpoint::key(number));
    run.wait_for_restore_point();
    run.run_for(SECOND_US);
    check!("lost restore points are reported", run.state().damage.is_some(), "{:?}", run.state());
    run.wait_for_restore_point();
    run.succeed(&ArchiveCommand::Resume);
    run.wait_for_restore_point();
    run.run_for(SECOND_US);
    let state = run.state();
    let is_settled =
        state.damage.is_none() && state.summary.oldest.is_some_and(|oldest| oldest.number > number);
    check!("only intact restore points are offered", is_settled, "{number} is lost: {state:?}");

    run.wait("checkpoints complete", |run| run.state().is_confirmed());
    let key = Checkpoint::key(run.state().number);
    run.sim.store.store.borrow_mut().injure(&key, &mut run.sim.streams.archive);
    run.run_for(3 * SECOND_US);
    run.succeed(&ArchiveCommand::Resume);
    resume(run);
    resume(run);
}

/// Damages one object at a time, restores, and puts it back.
pub(super) fn restore_around_damage(run: &mut ArchivedCluster) {
    run.wait_for_restore_point();
    let whole = run.store().restored.clone().expect("no object is damaged");
    let order = read_only(whole.point().number);
    for _ in 0..25 {
        let key = needed_object(run, |_| true);
        let mut store = run.sim.store.store.borrow_mut();
        let intact = store.objects[&key].clone();
        let is_flipped = store.injure(&key, &mut run.sim.streams.archive);
        let shard = key
            .split('/')
            .nth(1)
            .filter(|_| !key.starts_with(CHECKPOINTS))
            .and_then(|shard| shard.parse().ok())
            .map(ShardId);
        match store.restore(RestoreOrder { accepts_loss: true, ..order.clone() }, &mut BTreeSet::new()) {
            Ok((found, warnings)) if shard.is_some_and(|shard| shard != ShardId::META) => {
                check_losses(&whole, &found, shard, is_flipped, &warnings)
            }
            // The checkpoint or the list of topics is an earlier one, or there is none.
            Ok(_) => {}
            Err(problem) => check!(WHOLE, shard.is_none_or(|shard| shard == ShardId::META), "{problem}"),
        }
        for topic in whole.meta.topics().filter(|_| shard.is_some_and(|shard| shard != ShardId::META)) {
            let slots =
                (0..topic.partitions).map(|partition| ShardId::from(slot_of(&topic.name, partition, SLOTS)));
            let open = whole
                .slots
                .values()
                .flat_map(|slot| slot.state.partitions())
                .filter(|(id, _)| id.0 == topic.id);
            let coordinators = open
                .flat_map(|(_, state)| state.open_transactions())
                .map(|open| open.head.id.slot(SLOTS).into());
            if slots.chain(coordinators).all(|needed| Some(needed) != shard) {
                let mode = RestoreMode::ReadOnly { location: location(), topics: vec![topic.name.clone()] };
                let restored = store.restore(RestoreOrder { mode, ..order.clone() }, &mut BTreeSet::new());
                let (found, _) =
                    restored.unwrap_or_else(|problem| violated(WHOLE, &format!("{}: {problem}", topic.name)));
                let mut ids = (0..topic.partitions).map(|partition| (topic.id, partition));
                check!(WHOLE, ids.all(|id| found.records(id) == whole.records(id)), "{} differs", topic.name);
            }
        }
        store.objects.insert(key, intact);
        store.injured = None;
    }
}

fn check_losses(
    whole: &RestoredCluster,
    found: &RestoredCluster,
    damaged: Option<ShardId>,
    is_flipped: bool,
    warnings: &[String],
) {
    let is_earlier = warnings.iter().any(|warning| warning.contains("the state of slot"));
    for (&shard, slot) in whole.slots.iter().filter(|(shard, _)| !is_earlier || Some(**shard) != damaged) {
        let mut lost = Vec::new();
        for (id, records) in &slot.records {
            let restored = &found.slots[&shard].records[id];
            check!(
                WHOLE,
                restored.iter().all(|(offset, record)| records.get(offset) == Some(record)),
                "{id:?} has other records"
            );
            lost.extend(
                records.keys().filter(|offset| !restored.contains_key(offset)).map(|offset| (*id, *offset)),
            );
            let state = found.slots[&shard].state.partition(*id).expect("it has records");
            let last = state.visible_end().0.checked_sub(1);
            let is_waited_for =
                last.is_some_and(|last| records.contains_key(&last) && !restored.contains_key(&last));
            check!("readers wait for no lost message", !is_waited_for, "{id:?} ends with {last:?}");
        }
        let Some((first, last)) = lost.first().zip(lost.last()) else { continue };
        let is_one_batch =
            first.0 == last.0 && slot.batches.range(*first..=*last).all(|batch| batch == first);
        let is_least = Some(shard) == damaged && !warnings.is_empty() && (is_one_batch || !is_flipped);
        check!(WHOLE, is_least, "{lost:?} are lost, with {warnings:?}");
    }
}

/// The same batch is damaged on all replicas, in their logs or in their sorted files.
pub(super) fn damage_all_disks(scenario: &Scenario) {
    const NAME: &str = "a batch returns from the archive";
    let mut run = healthy_cluster(scenario, 3, 3);
    let topic = run.topic(QUEUE);
    let mut values = Vec::new();
    for round in 0..3 {
        let count = 3 + run.sim.streams.clients.below(if round == 1 { 60 } else { 6 });
        let mut offsets = Vec::new();
        for _ in 0..count {
            let value = format!("{:-<600}", format!("message {}.", values.len()));
            let records = [Record { value: value.clone().into(), ..Record::default() }];
            let Answer::Published { base_offset, .. } = run.request(&publish(topic.clone(), 0, &records))
            else {
                unreachable!("a publish")
            };
            offsets.push((base_offset, values.len()));
            values.push(value);
        }
        run.wait_for_restore_point();
        run.run_for(3 * SECOND_US);
        let (offset, index) = pick(&mut run.sim.streams.faults, &offsets).expect("some were published");
        run.sim.invariants.is_suspended = true;
        run.sim.invariants.history = None;
        let restarts = once_in(&mut run.sim.streams.faults, 2);
        for at in 0..3 {
            if restarts {
                run.sim.switch_off(at);
            }
            run.sim.machines[at].injure_text(values[index].trim_end_matches('-').as_bytes(), |byte| {
                FileInjury::FlippedBit(byte + 50, 1)
            });
        }
        (0..3).filter(|_| restarts).for_each(|at| run.sim.start(at));
        for node in run.meta().members.keys() {
            let request = pull(&topic, 0, StartPosition::Offset(offset), 0, Some(*node));
            run.wait(NAME, |run| match run.attempt(&request) {
                Some(Ok(Answer::Pulled { batches, .. })) => tables::records(offset, &batches)
                    .0
                    .first()
                    .is_some_and(|(at, record)| *at == offset && record.value == values[index]),
                _ => false,
            });
        }
        run.wait("the cluster recovers", |run| differences(&run.sim).is_empty());
    }
}
