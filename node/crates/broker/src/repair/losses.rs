//! Has the metadata record each loss, and then lets its slot resume.

use std::collections::BTreeSet;

use hcube_consensus::Trust;
use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_core::meta::LossCause;
use hcube_core::tree::CollectTree as _;
use hcube_metadata::{LossChange, LossRecord};
use hcube_protocol::command::{Resumption, SlotCommand};
use hcube_protocol::request::Request;
use hcube_protocol::slot::LossOutcome;

use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;
use crate::kernel::replicas::Replicas;

const TIMEOUT_MS: u64 = 3_000;
/// Ticks between two attempts to report a loss.
const REPORT_TICKS: u64 = 10;
/// Ticks between two steps towards resuming.
const STEP_TICKS: u64 = 5;

pub(super) fn tick(cx: &mut Context<'_>) {
    if !cx.env.ticks.is_multiple_of(STEP_TICKS)
        || cx.env.meta.feature_level < feature::LOSSES
        || cx.replicas.shards().trust(ShardId::META) != Trust::Full
    {
        return;
    }

    let open = cx.replicas.slots().iter().filter(|(_, replica)| replica.slot.has_open_loss());
    for shard in
        open.map(|(shard, _)| *shard).filter(|shard| cx.replicas.is_ready_leader(*shard)).collect::<Vec<_>>()
    {
        resume(cx, shard);
    }
    // A report waits for its slot to resume, and would otherwise keep the call of the same loss from that.
    if cx.env.ticks.is_multiple_of(REPORT_TICKS) {
        report(cx);
    }
}

/// The replicas that were reset, and of which the metadata does not know yet.
pub(super) fn unrecorded_resets(replicas: &Replicas) -> usize {
    replicas.marks().reports().iter().filter(|(_, lost)| lost.cause != LossCause::OldDisks).count()
}

/// Lost offsets go to their slot first, which must not assign them.
fn report(cx: &mut Context<'_>) {
    for (shard, lost) in cx.replicas.marks().reports().to_vec() {
        let id = lost.id;
        if cx.env.meta.loss_records.iter().any(|record| record.id == id) {
            cx.replicas.end_loss_report(id);
        } else if let Some(slot) = shard.slot().filter(|_| !lost.ranges.is_empty()) {
            call(cx, id, Request::ReportLoss { slot, lost: Box::new(lost) });
        } else {
            let record = LossRecord::new(id, shard, lost.cause, Vec::new());
            call(cx, id, Request::ChangeLosses(Box::new(LossChange::Record { record, topics: Vec::new() })));
        }
    }
}

/// With the record, the local metadata also has all topics from before the loss.
fn resume(cx: &mut Context<'_>, shard: ShardId) {
    let meta = &cx.env.meta;
    // No loss is open, or its record has not reached the local metadata.
    let Some(LossOutcome { record, ends }) = cx.replicas.slots()[&shard].slot.loss_outcome(shard, meta)
    else {
        return;
    };
    let id = record.id;
    let topics: BTreeSet<_> = ends.iter().map(|((topic, _), _)| *topic).collect_tree();
    let is_same = |known: &LossRecord| (known.id, &known.ranges) == (id, &record.ranges);
    if !meta.loss_records.iter().any(is_same) || !topics.iter().all(|topic| meta.has_transactions(*topic)) {
        let change = LossChange::Record { record, topics: topics.into_iter().collect() };
        return call(cx, id, Request::ChangeLosses(Box::new(change)));
    }
    let is_idle = cx.replicas.shards().indexes(shard).is_some_and(|indexes| indexes.applied == indexes.last);
    if let Some(time_ms) = cx.replicas.time_ms(cx.env, shard).filter(|_| is_idle) {
        let resumption = Resumption { id, topics_version: meta.topics_version(), time_ms, ends };
        let _repeated = cx.replicas.propose_command(shard, &SlotCommand::Resume(resumption), None);
    }
}

fn call(cx: &mut Context<'_>, id: u64, request: Request) {
    if cx.calls.by_origin(Origin::Loss(id)).is_none() {
        cx.call(Origin::Loss(id), request, TIMEOUT_MS);
    }
}
