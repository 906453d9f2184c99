//! Disks with valid checksums and the wrong content: mostly from snapshots.

use hcube_core::ids::ShardId;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_log::{Base, Log, Op};
use hcube_metadata::{Change, Meta, MetaCommand};
use hcube_protocol::Request;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::damage::RepairOrder;
use hcube_protocol::slot::SlotStateMachine;

use super::cluster::{RecoveringCluster, SECOND_US};
use crate::invariants::check;
use crate::streams::{once_in, pick};

/// A copy of a disk, and the number of messages that were acknowledged before it.
struct DiskSnapshot {
    at: usize,
    disk: FaultyDisk,
    acknowledged: usize,
}

fn snapshot(run: &RecoveringCluster, at: usize) -> DiskSnapshot {
    DiskSnapshot { at, disk: run.sim.machines[at].disk.durable_fork(), acknowledged: run.acknowledged.len() }
}

fn publish_and_settle(run: &mut RecoveringCluster) {
    let rounds = 1 + run.sim.streams.clients.below(8);
    run.publish_rounds(rounds);
    run.settle();
}

/// The other peers know that the disk went back, so nothing is lost.
pub(super) fn restore_one(run: &mut RecoveringCluster) {
    let [restored, behind, ahead] = run.voters()[..] else { unreachable!("three voters") };
    if once_in(&mut run.sim.streams.faults, 4) {
        return restore_a_moment(run, [restored, behind, ahead]);
    }
    let old = snapshot(run, restored);
    publish_and_settle(run);
    if !once_in(&mut run.sim.streams.faults, 3) {
        run.sim.crash(behind);
        run.publish_rounds(2);
        run.sim.crash(ahead);
    }
    run.sim.switch_off(restored);
    run.sim.restore_disk(restored, old.disk);
    run.sim.start(restored);
    if run.sim.machines[behind].is_off() {
        run.sim.start(behind);
    }
    run.pause(10 * SECOND_US);
    run.interrupt();
    run.pause(10 * SECOND_US);
}

/// No peer has stored yet that it has seen more of the disk. The one with the message starts together with the others.
fn restore_a_moment(run: &mut RecoveringCluster, [restored, behind, _]: [usize; 3]) {
    run.sim.crash(behind);
    run.publish_rounds(1);
    run.settle();
    let old = snapshot(run, restored);
    run.publish(&run.topics[0].clone(), 0, 100);
    run.crash_all();
    run.wait(2 * SECOND_US);
    run.sim.network.loss = Default::default();
    run.sim.restore_disk(restored, old.disk);
    (0..run.sim.machines.len()).for_each(|at| run.sim.start(at));
}

/// The newest copy of each slot wins, in whichever order the peers start.
pub(super) fn restore_several(run: &mut RecoveringCluster) {
    let mut machines: Vec<usize> = (0..run.sim.machines.len()).collect();
    machines.rotate_left(run.sim.streams.faults.below(3) as usize);
    if once_in(&mut run.sim.streams.faults, 3) {
        machines.pop();
    }
    let mut snapshots = Vec::new();
    run.settle();
    let mut saved_meta = run.sim.newest_meta().clone();
    for at in machines {
        snapshots.push(snapshot(run, at));
        saved_meta = run.sim.newest_meta().clone();
        publish_and_settle(run);
    }
    for (index, message) in run.acknowledged.iter().enumerate() {
        let lacks = |at: usize| snapshots.iter().any(|old| old.at == at && old.acknowledged <= index);
        if run
            .placement(run.shard(message.partition))
            .replicas()
            .all(|replica| lacks(run.machine(replica.node)))
        {
            run.doomed.insert(index);
        }
    }
    run.sim.invariants.is_suspended = true;
    let restores_twice = snapshots.len() == run.sim.machines.len() && once_in(&mut run.sim.streams.faults, 2);
    for attempt in 0..=u8::from(restores_twice) {
        if attempt > 0 {
            run.recover();
            let first = run.acknowledged.len();
            run.publish_rounds(3);
            run.doomed.extend(first..run.acknowledged.len());
        }
        run.crash_all();
        snapshots.iter().for_each(|old| run.sim.restore_disk(old.at, old.disk.fork()));
        if snapshots.len() == run.sim.machines.len() {
            run.sim.invariants.placement.rewind(saved_meta.clone());
        }
        run.start_all(8 * SECOND_US);
        run.interrupt();
    }
}

/// No running peer can know that the disks went back. The last peer returns with another history.
pub(super) fn restore_unnoticed(run: &mut RecoveringCluster) {
    let away = run.voters()[0];
    run.settle();
    let others = (0..run.sim.machines.len()).filter(|at| *at != away);
    let snapshots: Vec<_> = others.map(|at| snapshot(run, at)).collect();
    let first = run.acknowledged.len();
    // With elections, the history of the last peer has the same terms as the new one, or greater ones.
    for _ in 0..run.sim.streams.faults.below(4) {
        run.crash_all();
        run.start_all(SECOND_US);
        run.publish_rounds(1);
    }
    publish_and_settle(run);
    run.doomed.extend(first..run.acknowledged.len());
    run.reassigned = run.doomed.clone();
    run.sim.invariants.is_suspended = true;
    run.crash_all();
    // No pulse of the lost time is still on its way.
    run.wait(2 * SECOND_US);
    for old in snapshots {
        run.sim.restore_disk(old.at, old.disk);
        run.sim.start(old.at);
    }
    // After many rounds, the last peer needs a snapshot.
    let rounds = pick(&mut run.sim.streams.faults, &[1, 3, 30]).unwrap_or(1);
    run.publish_rounds(rounds);
    if once_in(&mut run.sim.streams.faults, 2) {
        run.settle();
        run.crash_all();
    }
    run.start_all(SECOND_US);
    run.pause(3 * SECOND_US);
    run.interrupt();
    run.wait(10 * SECOND_US);
}

/// As after a bug that only one replica has met.
pub(super) fn falsify_state(run: &mut RecoveringCluster) {
    let at = run.voters()[0];
    let is_metadata = once_in(&mut run.sim.streams.faults, 3);
    let shard = if is_metadata { ShardId::META } else { run.shard((run.topics[0].id, 0)) };
    run.sim.invariants.is_suspended = true;
    run.sim.crash(at);
    let machine = &mut run.sim.machines[at];
    machine.was_injured = true;
    let (mut log, recovery) =
        Log::open(machine.disk.clone(), run.sim.log_config.clone()).expect("the log is whole");
    let found = &recovery.shards[&shard];
    let name = "stray".parse().expect("a valid name");
    let state = if is_metadata {
        let mut meta = Meta::decode(found.base.state.clone()).expect("a valid state");
        meta.apply(MetaCommand::Change(Change::SetBalancing { is_on: false })).expect("a valid change");
        meta.encode()
    } else {
        let mut slot = SlotStateMachine::decode(&found.base.state).expect("a valid state");
        slot.apply(
            0,
            &SlotCommand::RegisterPublisher { name, id: Default::default(), previous: Default::default() },
        );
        slot.encode()
    };
    let base = Base { state, ..found.base.clone() };
    log.write(&[Op::Base { shard, replica: found.replica, base }]).expect("the disk has space");
    log.mark_idle().expect("the disk works");
    drop(log);
    run.sim.start(at);

    if is_metadata || once_in(&mut run.sim.streams.faults, 2) {
        run.recover();
        for node in run.reports().into_keys() {
            run.succeed(&Request::Repair { node, order: RepairOrder::Scrub });
        }
    } else {
        run.publish_rounds(1);
    }
    run.wait(20 * SECOND_US);
    let peer = run.sim.machines[at].peer().expect("it runs");
    let is_wrong = peer.meta().balancing.is_off
        || peer
            .slot(shard)
            .is_some_and(|slot| slot.publisher(&"stray".parse().expect("a valid name")).is_some());
    check!("a replica that differs is replaced", !is_wrong, "{}", run.sim.describe(shard));
}
