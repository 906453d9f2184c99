//! Reads for another replica that catches up.

use hcube_core::ids::ShardId;

use crate::kernel::calls::call::{CallId, CallState};
use crate::kernel::context::Context;
use crate::request::{Answer, Error, Request, StoredBatch};
use crate::slot::CompactionMarks;
use crate::{Action, BatchSource, ReadPlan, ReadToken};

/// Serves records to another replica that catches up.
pub(crate) fn fetch_records(cx: &mut Context<'_>, id: CallId, shard: ShardId) {
    let call = &cx.calls[id];
    let Request::FetchRecords { node, partition, from, end, .. } = call.request else {
        unreachable!("another request")
    };
    let requester =
        call.path.first().and_then(|vertex| cx.env.meta.member_at(*vertex)).map(|member| member.node);
    // A request for a node that has left the cluster ends at another one, which may lack the records.
    if node != cx.env.node || !cx.replicas.can_read(shard) {
        return cx.finish(id, Err(Error::ReplicaNotFound));
    }
    let placement = cx.env.meta.placement_of(shard);
    if let Some(replica) = requester.and_then(|node| placement?.replica_on(node)) {
        cx.replicas.shards.snapshot_progress(shard, replica);
    }
    let state = cx.replicas.partition(shard, partition);
    if state.is_none() && cx.env.meta.topic_by_id(partition.0).is_some() {
        // This replica is newer than the one that sent the snapshot.
        return cx.finish(id, Err(Error::ReplicaNotFound));
    }
    // Skip records that retention has deleted, or all of them if the topic is deleted.
    let from = state.map_or(end, |state| state.log_start().max(from));
    if from >= end {
        return cx.finish(id, Ok(fetched(from, Vec::new())));
    }
    let max_bytes = cx.env.config.fetch_bytes.into();
    let marks = state.filter(|state| state.is_compacted()).map(|state| {
        let marks = state.compaction().marks;
        Box::new(CompactionMarks { cleared: marks.cleared.max(state.log_start()), ..marks })
    });
    let Some(mut sources) = cx.replicas.sources(shard, partition, from..end, max_bytes, end - from) else {
        return cx.finish(id, Err(Error::Read("the location of the records is unknown".to_owned())));
    };
    for source in &mut sources {
        if let BatchSource::File { end: file_end, .. } = source {
            // A hole may reach further.
            *file_end = end.min(*file_end);
        }
    }
    cx.calls[id].marks = marks;
    cx.replicas.slots.entry(shard).and_modify(|replica| replica.records_sent_tick = Some(cx.env.ticks));
    cx.calls.set_state(id, CallState::Disk);
    // A replica stores complete batches.
    let (log_start, timestamp_ms, max_records) = (0, 0, end - from);
    let plan = ReadPlan {
        partition,
        from,
        log_start,
        timestamp_ms,
        max_bytes,
        max_records,
        keeps_holes: true,
        filter: crate::ReadFilter::default(),
        sources,
    };
    cx.actions.push(Action::Read { token: ReadToken(id), plan });
}

/// The response to [`Request::FetchRecords`], which needs no offsets.
pub(crate) fn fetched(from: u64, batches: Vec<StoredBatch>) -> Answer {
    Answer::Pulled { from, batches, high_watermark: 0, log_start: 0, ends: None }
}
