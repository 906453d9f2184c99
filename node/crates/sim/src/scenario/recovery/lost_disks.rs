//! Two of three disks are gone. The administrator recovers the metadata, replaces the peers, and recovers the slots. Any step may be
//! interrupted, and is then repeated.

use hcube_broker::recovered_in_epoch;
use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::Change;
use hcube_protocol::recovery::{MetadataStatuses, RecoveryError, choose_survivor};
use hcube_protocol::{Answer, Request};

use super::cluster::{RecoveringCluster, SECOND_US};
use crate::admin::Administrator;
use crate::invariants::check;
use crate::scenario::HEALING_US;
use crate::streams::once_in;

pub(super) fn lose_most(run: &mut RecoveringCluster) {
    let voters = run.voters();
    let node = |run: &RecoveringCluster, at: usize| run.sim.machines[at].node.expect("a member");
    let survivor = node(run, voters[0]);
    let lost = vec![node(run, voters[1]), node(run, voters[2])];
    run.settle();
    run.sim.crash(voters[0]);
    let first = run.acknowledged.len();
    run.publish_rounds(2);
    // Without a survivor, a slot begins again.
    let emptied = once_in(&mut run.sim.streams.faults, 3).then(|| run.shard((run.topics[0].id, 0)));
    let is_doomed =
        |index: &usize| *index >= first || emptied == Some(run.shard(run.acknowledged[*index].partition));
    run.doomed = (0..run.acknowledged.len()).filter(is_doomed).collect();

    run.sim.invariants.is_suspended = true;
    for at in &voters[1..] {
        run.sim.switch_off(*at);
        run.sim.machines[*at].lost = true;
    }
    run.sim.start(voters[0]);
    recover_metadata(run, survivor, &lost);
    replace(run, &lost);
    for shard in (1..=u32::from(run.sim.newest_meta().slots)).map(ShardId) {
        let survivor = Some(survivor).filter(|_| emptied != Some(shard));
        repeat(run, |run| {
            let placement = run.placement(shard);
            let change = Change::Recover { shard, version: placement.version, survivor };
            placement.forced_version > 0 || matches!(run.attempt(&Request::Change(change)), Some(Ok(_)))
        });
        run.interrupt();
    }
}

/// Repeats a step until it returns true.
fn repeat(run: &mut RecoveringCluster, mut step: impl FnMut(&mut RecoveringCluster) -> bool) {
    let end_us = run.sim.time_us + HEALING_US;
    while !step(run) {
        check!("the cluster recovers", run.sim.time_us < end_us, "{:?}", run.sim.newest_meta());
        run.wait(SECOND_US / 2);
    }
}

fn recover_metadata(run: &mut RecoveringCluster, survivor: NodeId, lost: &[NodeId]) {
    repeat(run, |run| {
        let Some(Ok(Answer::MetadataStatus(status))) =
            run.attempt(&Request::MetadataStatus { node: survivor })
        else {
            return false;
        };
        let last = status.last;
        match choose_survivor(
            &lost.iter().copied().collect(),
            &MetadataStatuses::from([(survivor, Some(status))]),
        ) {
            Ok(node) => {
                let request = Request::ForceMetadata { node, lost: lost.to_vec(), last };
                run.sim.send_request(run.machine(node), request, 2_000);
                if once_in(&mut run.sim.streams.faults, 2) {
                    run.pause(3_000);
                    run.sim.crash(run.machine(node));
                    run.start_all(SECOND_US);
                }
            }
            Err(RecoveryError::HasLeader { .. } | RecoveryError::Electable(_)) => {}
            Err(refusal) => crate::invariants::violated("a recovery can be repeated", &refusal.to_string()),
        }
        recovered_in_epoch(run.sim.newest_meta(), lost).is_some()
    });
}

fn replace(run: &mut RecoveringCluster, lost: &[NodeId]) {
    let mut admin = Administrator::default();
    lost.iter().for_each(|node| admin.replace(&mut run.sim, *node));
    repeat(run, |run| {
        for (id, reply) in std::mem::take(&mut run.sim.replies) {
            admin.handle_result(&mut run.sim, id, reply.result);
        }
        let targets = run.sim.running_members();
        admin.run(&mut run.sim, &targets);
        admin.unfinished().is_empty()
    });
}
