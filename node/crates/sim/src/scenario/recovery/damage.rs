//! Damage on most or all replicas of a slot.

use hcube_log::disk::faulty::FileInjury;
use hcube_protocol::Answer;
use hcube_protocol::request::StartPosition;

use super::cluster::{RecoveringCluster, SECOND_US};
use crate::clients::pull;
use crate::invariants::check;
use crate::streams::once_in;

const LARGE_BYTES: usize = 3_000;
/// The headers of a frame, a publish, a batch and its record.
const HEADERS_BYTES: usize = 135;

/// Damages all copies of a message on a machine, given the position of its value.
fn injure(run: &mut RecoveringCluster, at: usize, index: usize, injury: impl Fn(usize) -> FileInjury) {
    let value = &run.acknowledged[index].value;
    let name = &value[..=value.iter().position(|byte| *byte == b'.').expect("a value has a name")];
    run.sim.machines[at].injure_text(name, injury);
}

/// The machines of all replicas of the first partition.
fn replicas(run: &RecoveringCluster) -> Vec<usize> {
    let placement = run.placement(run.shard((run.topics[0].id, 0)));
    placement.replicas().map(|replica| run.machine(replica.node)).collect()
}

/// Whether the log of a machine has a message, and no sorted file does.
fn is_only_in_log(run: &RecoveringCluster, at: usize, index: usize) -> bool {
    let message = &run.acknowledged[index];
    let slot = run.sim.machines[at].peer().and_then(|peer| peer.slot(run.shard(message.partition)));
    let chunk = slot.and_then(|slot| slot.partition(message.partition)?.chunks_from(message.offset).next());
    chunk.is_none_or(|chunk| matches!(chunk.location, hcube_protocol::slot::ChunkLocation::Log(_)))
}

/// Each byte has a good copy, so nothing is lost.
pub(super) fn damage_each_copy(run: &mut RecoveringCluster) {
    let is_flushed = once_in(&mut run.sim.streams.faults, 2);
    let index = loop {
        let index = run.publish(&run.topics[0].clone(), 0, LARGE_BYTES);
        run.publish_rounds(if is_flushed { 30 } else { 1 });
        run.settle();
        if replicas(run).iter().all(|at| is_only_in_log(run, *at, index) != is_flushed) {
            break index;
        }
    };
    if !is_flushed || once_in(&mut run.sim.streams.faults, 2) {
        run.crash_all();
    }
    for (number, at) in replicas(run).into_iter().enumerate() {
        let distance = 100 + 700 * number;
        let has_zeros = once_in(&mut run.sim.streams.faults, 2);
        injure(run, at, index, |byte| match byte + distance {
            byte if has_zeros => FileInjury::Zeros(byte..byte + 512),
            byte => FileInjury::FlippedBit(byte, 1),
        });
    }
    run.start_all(SECOND_US);
    run.interrupt();
}

/// Two logs lose frames of one slot. The other slots are idle.
pub(super) fn tear_gaps(run: &mut RecoveringCluster) {
    run.settle();
    let busy: Vec<_> = (0..16).map(|_| run.publish(&run.topics[0].clone(), 0, LARGE_BYTES)).collect();
    run.settle();
    let voters = run.voters();
    let bytes = if once_in(&mut run.sim.streams.faults, 2) { 40 << 10 } else { 4 << 10 };
    if once_in(&mut run.sim.streams.faults, 2) {
        run.crash_all();
    } else {
        (0..run.sim.machines.len()).for_each(|at| run.sim.kill(at));
    }
    // A gap that reaches the end of a log hides that end after a power failure.
    for (at, index) in voters.iter().zip([busy[0], busy[1]]) {
        injure(run, *at, index, |byte| FileInjury::Zeros(byte..byte + bytes));
    }
    run.sim.start(voters[0]);
    run.wait(SECOND_US);
    check_end(run);
    run.start_all(SECOND_US);
    run.interrupt();
}

/// A replica that has lost its newest records must not report an earlier end of the partition.
fn check_end(run: &mut RecoveringCluster) {
    let topic = run.topics[0].clone();
    let newest = run.acknowledged.last().expect("a message was published").offset;
    if let Some(Ok(Answer::Pulled { high_watermark, .. })) =
        run.attempt(&pull(&topic, 0, StartPosition::Earliest, 0, None))
    {
        check!(
            "an untrusted replica states no end",
            high_watermark > newest,
            "{high_watermark} after {newest}"
        );
    }
}

/// Only that message is lost, unless a read replica has it.
pub(super) fn lose_an_entry(run: &mut RecoveringCluster) {
    let voters = run.voters();
    let has_reader = replicas(run).len() > voters.len() && once_in(&mut run.sim.streams.faults, 2);
    let is_behind = once_in(&mut run.sim.streams.faults, 3);
    run.settle();
    if is_behind {
        run.sim.crash(voters[2]);
    }
    let index = loop {
        let index = run.publish(&run.topics[0].clone(), 0, 300);
        if once_in(&mut run.sim.streams.faults, 2) {
            run.publish_rounds(1);
        }
        // The log of each peer continues behind the entry.
        for partition in 0..4 {
            if run.shard((run.topics[1].id, partition)) != run.shard((run.topics[0].id, 0)) {
                run.publish(&run.topics[1].clone(), partition, 300);
            }
        }
        run.settle();
        if replicas(run).iter().all(|at| is_only_in_log(run, *at, index)) {
            break index;
        }
    };
    run.crash_all();
    run.sim.invariants.is_suspended = true;
    let hits_headers = once_in(&mut run.sim.streams.faults, 2);
    for at in if has_reader { voters } else { replicas(run) } {
        injure(run, at, index, |byte| {
            if hits_headers {
                FileInjury::Zeros(byte.saturating_sub(HEADERS_BYTES)..byte + 100)
            } else {
                FileInjury::FlippedBit(byte + 50, 1)
            }
        });
    }
    if !has_reader {
        run.may_be_stuck = true;
        run.doomed.insert(index);
    }
    run.start_all(SECOND_US);
}
