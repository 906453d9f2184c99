//! The clients of a run with tiering. They fill a topic, and compare old records with those that the logs have committed.

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, ShardId};
use hcube_core::record::Record;
use hcube_protocol::request::{Pull, StartPosition, StoredBatch, TopicRef};
use hcube_protocol::slot::PartitionState;
use hcube_protocol::transaction::Isolation;
use hcube_protocol::{Answer, Error, PartitionId, Request, RequestId};

use crate::clients::random_changes::{find_topic, publish, record};
use crate::invariants::restored::RestoredCluster;
use crate::invariants::{check, tables, tiers, violated};
use crate::report::TieringReport;
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

/// A topic with two partitions, from which nothing is deleted.
pub(super) const HISTORY: &str = "history";
pub(super) const NAME: &str = "reads equal those without tiering";
const TIMEOUT_MS: u32 = 3_000;

#[derive(Default)]
pub(crate) struct ColdClients {
    pulls: BTreeMap<RequestId, (ShardId, PartitionId, u64)>,
    pub report: TieringReport,
}

pub(super) fn pull(topic: &TopicRef, partition: u16, from: StartPosition, replica: Option<NodeId>) -> Pull {
    let (topic, isolation) = (topic.clone(), Isolation::Visible);
    Pull {
        topic,
        partition,
        from,
        max_records: 50,
        max_bytes: 16 << 10,
        wait_ms: 0,
        replica,
        leader: false,
        isolation,
        may_lag: false,
    }
}

fn truth(sim: &Simulation) -> Option<&RestoredCluster> {
    sim.invariants.history.as_ref().map(|history| history.truth())
}

/// The partitions that are not compacted by key, with their topics.
pub(super) fn partitions(
    truth: &RestoredCluster,
) -> impl Iterator<Item = (ShardId, TopicRef, u16, &PartitionState)> {
    let all = truth
        .slots
        .iter()
        .flat_map(|(shard, slot)| slot.state.partitions().map(|(id, state)| (*shard, id, state)));
    all.filter(|(_, id, _)| !truth.meta.may_have_holes(id.0)).filter_map(|(shard, id, state)| {
        Some((shard, find_topic(&truth.meta, truth.meta.topic_by_id(id.0)?.name.as_str())?, id.1, state))
    })
}

/// Checks the batches of a read from an offset on. Returns the offset after them.
pub(super) fn compare(
    sim: &Simulation,
    shard: ShardId,
    id: PartitionId,
    from: u64,
    batches: &[StoredBatch],
) -> u64 {
    let (found, next) = tables::records(from, batches);
    // The truth is as old as the last checkpoint, and the newest metadata as the last change of a placement.
    let is_compacted =
        sim.machines.iter().filter_map(|machine| machine.peer()).any(|peer| peer.meta().may_have_holes(id.0));
    let slot = truth(sim).filter(|_| !is_compacted).and_then(|truth| truth.slots.get(&shard));
    let Some((state, all)) = slot.and_then(|slot| slot.state.partition(id).zip(slot.records.get(&id))) else {
        return next;
    };
    let aborted = state.aborted().map(|list| list.within(&(0..u64::MAX))).unwrap_or_default();
    let end = if batches.is_empty() { state.visible_end().0 } else { state.visible_end().0.min(next) };
    let committed = all
        .range(from..end.max(from))
        .filter(|(offset, (producer, _))| !aborted.contains(*producer, *offset + 1));
    let expected: Vec<(u64, &Record)> = committed.map(|(offset, (_, record))| (*offset, record)).collect();
    let found: Vec<_> =
        found.iter().filter(|(offset, _)| *offset < end).map(|(offset, record)| (*offset, record)).collect();
    let offsets = |all: &[(u64, &Record)]| Vec::from_iter(all.iter().map(|(offset, _)| *offset));
    check!(
        NAME,
        found == expected,
        "{id:?} from {from} has {:?} in place of {:?}",
        offsets(&found),
        offsets(&expected)
    );
    next
}

impl ColdClients {
    pub fn step(&mut self, sim: &mut Simulation, publishes: bool) {
        let running = sim.running_members();
        for peer in
            running.iter().filter_map(|at| sim.machines[*at].peer()).filter(|_| !sim.invariants.is_suspended)
        {
            tiers::check(peer, &sim.store.store.borrow());
        }
        let mut rng = sim.streams.clients.split();
        let at = pick(&mut rng, &running);
        let history = at.and_then(|at| find_topic(sim.machines[at].peer()?.meta(), HISTORY));
        let Some((at, history)) = at.zip(history) else {
            return;
        };
        if publishes {
            let records: Vec<_> =
                (0..=rng.below(2)).map(|_| record(rng.below(20), 1 + rng.below(500), &mut rng)).collect();
            sim.send_request(at, publish(history, u16::from(once_in(&mut rng, 2)), &records), TIMEOUT_MS);
        }
        let readable =
            truth(sim).into_iter().flat_map(partitions).filter(|(.., state)| !state.offsets().is_empty());
        let readable: Vec<_> = readable
            .map(|(shard, topic, partition, state)| (shard, topic, partition, state.offsets()))
            .collect();
        let Some((shard, topic, partition, offsets)) = pick(&mut rng, &readable.iter().collect::<Vec<_>>())
        else {
            return;
        };
        let (from, id) = (offsets.start + rng.below(offsets.end - offsets.start), (topic.id, *partition));
        let is_cold = sim.newest_partition(*shard, id).is_some_and(|state| from < state.tiers().local_start);
        self.report.cold_reads += u64::from(is_cold);
        let limits = (1 + rng.below(40) as u32, 1 + rng.below(4_000) as u32);
        let pull = Pull {
            max_records: limits.0,
            max_bytes: limits.1,
            ..pull(topic, *partition, StartPosition::Offset(from), None)
        };
        self.pulls.insert(sim.send_request(at, Request::Pull(pull), TIMEOUT_MS), (*shard, id, from));
    }

    pub fn handle_result(&mut self, sim: &Simulation, request: RequestId, result: &Result<Answer, Error>) {
        let Some((shard, id, from)) = self.pulls.remove(&request) else { return };
        match result {
            // A leader that was replaced may not know the record yet.
            Ok(Answer::Pulled { high_watermark, .. }) if *high_watermark <= from => {}
            Ok(Answer::Pulled { batches, from, .. }) => _ = compare(sim, shard, id, *from, batches),
            Err(Error::Store(_)) => self.report.refused_reads += 1,
            Err(Error::OutOfRange { wanted, log_start, .. }) if wanted < log_start => {}
            Err(Error::UnknownTopic) => {}
            Err(Error::Read(_)) if sim.machines.iter().any(|machine| machine.was_injured) => {}
            Err(Error::Damaged { .. } | Error::Read(_)) if sim.expects_loss => {}
            Err(error) if error.is_transient() => {}
            other => violated(NAME, &format!("{id:?} from {from}: {other:?}")),
        }
    }
}
