//! Reads whole partitions of a run with tiering.

use std::collections::BTreeMap;

use hcube_core::record::Record;
use hcube_protocol::request::{Pull, StartPosition, StoredBatch, TopicRef};
use hcube_protocol::{Answer, Error, Request};

use crate::invariants::{check, tables, violated};
use crate::scenario::archived::cluster::ArchivedCluster;
use crate::scenario::archived::cold_clients::{NAME, compare, partitions, pull};

/// Repeats a read until it has a lasting result.
pub(super) fn read(run: &mut ArchivedCluster, pull: &Pull) -> Result<(u64, Vec<StoredBatch>), Error> {
    let mut last = None;
    for _ in 0..200 {
        match run.attempt(&Request::Pull(pull.clone())) {
            Some(Ok(Answer::Pulled { from, batches, .. })) => return Ok((from, batches)),
            Some(Err(error @ (Error::Damaged { .. } | Error::OutOfRange { .. } | Error::UnknownTopic))) => {
                return Err(error);
            }
            other => last = other,
        }
        run.run_for(100_000);
    }
    violated(NAME, &format!("{pull:?} fails: {last:?}; {:?}", run.state()))
}

/// All records of a partition, without those that are reported as lost.
pub(super) fn read_partition(
    run: &mut ArchivedCluster,
    topic: &TopicRef,
    partition: u16,
) -> BTreeMap<u64, (u64, Record)> {
    let (mut all, mut from) = (BTreeMap::new(), 0);
    loop {
        match read(run, &Pull { leader: true, ..pull(topic, partition, StartPosition::Offset(from), None) }) {
            Ok((_, batches)) if batches.is_empty() => return all,
            Ok((_, batches)) => {
                for stored in batches {
                    let (records, end) = tables::records(from, std::slice::from_ref(&stored));
                    all.extend(
                        records.into_iter().map(|(offset, record)| (offset, (stored.timestamp_ms, record))),
                    );
                    from = end;
                }
            }
            Err(Error::Damaged { end, .. }) if run.sim.expects_loss => from = end,
            Err(error) => violated(NAME, &format!("offset {from}: {error}")),
        }
    }
}

/// Each replica returns the records that the logs have committed, and that the newest restore point has.
pub(super) fn read_all(run: &mut ArchivedCluster) {
    let known = run.store().restored.clone().expect("the newest restore point is whole");
    let all: Vec<_> = partitions(&known)
        .map(|(shard, topic, partition, state)| (shard, topic, partition, state.offsets()))
        .collect();
    for (shard, topic, partition, offsets) in all {
        let id = (topic.id, partition);
        let archived = known.records(id).expect("it is restored");
        for node in run.meta().placement_of(shard).expect("it is placed").voting_nodes().collect::<Vec<_>>() {
            let (mut from, mut waits) = (offsets.start, 0..100);
            while from < offsets.end {
                match read(run, &pull(&topic, partition, StartPosition::Offset(from), Some(node))) {
                    Ok((_, batches)) if batches.is_empty() => {
                        // The replica has just started.
                        check!(NAME, waits.next().is_some(), "{id:?} seems to end at {from} on node {node}");
                        run.step();
                    }
                    Ok((first, batches)) => {
                        from = compare(&run.sim, shard, id, first, &batches);
                        let (found, _) = tables::records(first, &batches);
                        let found = found
                            .iter()
                            .filter(|(offset, _)| *offset < offsets.end)
                            .map(|(offset, record)| (offset, record));
                        let expected = archived
                            .range(first..from.min(offsets.end).max(first))
                            .map(|(offset, (_, record))| (offset, record));
                        check!(
                            NAME,
                            found.eq(expected),
                            "{id:?} from {first} on node {node} differs from the archive"
                        );
                    }
                    Err(Error::OutOfRange { log_start, .. }) if log_start > from => from = log_start,
                    Err(Error::UnknownTopic) => break,
                    Err(error) => violated(NAME, &format!("{id:?} from {from} on node {node}: {error}")),
                }
            }
        }
    }
}
