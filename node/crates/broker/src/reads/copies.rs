//! Reads for another replica that catches up.

use hcube_consensus::Trust;
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_protocol::request::{Answer, Error, Request, StoredBatch};
use hcube_protocol::slot::{CompactionMarks, PartitionState};
use hcube_protocol::{PartitionId, ReadError, ReadToken};

use crate::kernel::calls::call::{CallId, CallState};
use crate::kernel::context::Context;
use crate::kernel::tiers;

/// Serves records to another replica that catches up.
pub(crate) fn fetch_records(cx: &mut Context<'_>, id: CallId, shard: ShardId) {
    let call = &cx.calls[id];
    let Request::FetchRecords { node, partition, from, end, .. } = call.request else {
        unreachable!("another request")
    };
    let requester =
        call.path.first().and_then(|vertex| cx.env.meta.member_at(*vertex)).map(|member| member.node);
    let shards = cx.replicas.shards();
    let is_trusted = [shard, ShardId::META].iter().all(|shard| shards.trust(*shard) == Trust::Full);
    // Otherwise the records may be in entries that are not restored yet.
    let absent = if is_trusted { Error::ReplicaNotFound } else { Error::Overloaded };
    // A request for a node that has left the cluster ends at another one, which may lack the records.
    if node != cx.env.node || !cx.replicas.can_read(shard) {
        return cx.finish(id, Err(absent));
    }
    let placement = cx.env.meta.placement_of(shard);
    if let Some(replica) = requester.and_then(|node| placement?.replica_on(node)) {
        cx.replicas.extend_snapshot(shard, replica);
    }
    let state = cx.replicas.partition(shard, partition);
    if state.is_none() && cx.env.meta.topic_by_id(partition.0).is_some() {
        // This replica is newer than the one that sent the snapshot.
        return cx.finish(id, Err(absent));
    }
    // Skip deleted records. A full disk may have dropped them before it has applied their deletion.
    let kept_from = |state: &PartitionState| {
        state.log_start().max(state.chunks().next().map_or(state.next_offset(), |chunk| chunk.first))
    };
    let from = state.map_or(end, |state| kept_from(state).max(from));
    if from >= end {
        let log_start = state.map_or(0, kept_from);
        return cx.finish(
            id,
            Ok(Answer::Pulled { from, batches: Vec::new(), high_watermark: 0, log_start, ends: None }),
        );
    }
    // A damaged batch may still be in memory, and a read error may have ended.
    let is_damaged = cx.replicas.slots()[&shard].unreadable.at(partition, from).is_some();
    let max_bytes = if is_damaged { 1 } else { cx.env.config.fetch_bytes.into() };
    let marks = state.filter(|state| state.is_compacted()).map(|state| {
        let marks = state.compaction().marks;
        Box::new(CompactionMarks { cleared: marks.cleared.max(state.log_start()), ..marks })
    });
    let Some(plan) = cx.replicas.copy_plan(shard, partition, from..end, max_bytes) else {
        return cx.finish(id, Err(absent));
    };
    cx.calls[id].marks = marks;
    cx.replicas.note_records_sent(shard, cx.env.ticks);
    cx.calls.set_state(id, CallState::Disk);
    tiers::start_read(cx, shard, ReadToken::Call(id), plan);
}

/// The response to [`Request::FetchRecords`], which needs no offsets.
pub(crate) fn fetched(from: u64, batches: Vec<StoredBatch>) -> Answer {
    Answer::Pulled { from, batches, high_watermark: 0, log_start: 0, ends: None }
}

/// The response after a failed read.
pub(crate) fn fetch_error(
    cx: &Context<'_>,
    shard: ShardId,
    partition: PartitionId,
    from: u64,
    error: &ReadError,
) -> Error {
    let from = cx.replicas.partition(shard, partition).map_or(from, |state| state.log_start().max(from));
    match cx.replicas.slots().get(&shard).and_then(|replica| replica.unreadable.at(partition, from)) {
        Some(run)
            if cx.env.meta.feature_level >= feature::REPAIR
                && !matches!(error, ReadError::Late | ReadError::Store(_)) =>
        {
            Error::Damaged { partition: partition.1, first: run.first, end: run.end }
        }
        _ => Error::Read(error.to_string()),
    }
}
