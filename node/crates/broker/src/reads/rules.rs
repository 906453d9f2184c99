//! The rules of all reads: which replica may respond, when the leader must confirm, and what a reader sees.

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ShardId, TopicId};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Answer, Error, Pull, Request, StartPosition, StoredBatch};
use hcube_protocol::slot::PartitionState;
use hcube_protocol::transaction::Isolation;
use hcube_protocol::{ReadError, ReadFilter, ReadPlan};

use crate::kernel::calls::call::{Blocked, Call, CallState};
use crate::kernel::context::Context;
use crate::kernel::replicas::unreadable::UnreadableRun;

/// Limit of the batches in one response, in bytes.
const PULL_BYTES_MAX: u32 = 8 << 20;
/// A leader serves compacted topics for this many milliseconds after a confirmation of its leadership has begun.
const CONFIRMATION_MS: u64 = 100;

/// How to continue a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PullStep {
    Answer(Answer),
    Read(ReadPlan),
    /// Wait for a record at this offset.
    Poll {
        from: u64,
    },
    /// Only the leader can decide.
    RedirectToLeader,
    /// This peer is the leader and must confirm its leadership first.
    Confirm,
}

/// What the rules need to know about a pull or a watch.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadTerms {
    pub topic: TopicId,
    pub from: StartPosition,
    pub isolation: Isolation,
    /// Whether the reader wants this replica, however old its state is.
    pub names_replica: bool,
    /// Whether the end of a fresh follower counts.
    pub may_lag: bool,
    /// Whether the leadership was confirmed for this very read.
    pub is_confirmed: bool,
    /// The monotonic time at which the state of a compacted partition must have been current.
    pub asked_ms: u64,
}

/// What the local replica may tell a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadDecision {
    /// There are records from this offset on.
    Records(u64),
    /// There are none yet.
    AtEnd(u64),
    /// This follower will probably reach the offset soon.
    Ahead(u64),
    OutOfRange(u64),
    /// See [`PullStep::RedirectToLeader`].
    RedirectToLeader,
    /// This leader can decide after a confirmation for this very read.
    Confirm,
    /// This leader can decide after any recent confirmation.
    Unconfirmed,
}

/// Decides how to continue a pull.
pub(crate) fn pull_step(
    cx: &Context<'_>,
    shard: ShardId,
    call: &Call,
    pull: &Pull,
) -> Result<PullStep, Blocked> {
    let has_replica = cx.replicas.slots().contains_key(&shard);
    match pull.replica {
        Some(node) if node != cx.env.node || !has_replica => return Err(Error::ReplicaNotFound.into()),
        // The replica was removed after the sender chose this peer. The sender can choose another one.
        None if !has_replica && call.target == Some(cx.env.node) => {
            return Err(Error::NotLeader(None).into());
        }
        None if !has_replica => return Err(Blocked::Park),
        Some(_) if cx.replicas.is_suspect(shard) => return Err(Blocked::Park),
        None if pull.leader && cx.replicas.leads(shard) && cx.replicas.is_suspect(shard) => {
            return Err(Blocked::Park);
        }
        _ => {}
    }
    cx.env.check_exists(&pull.topic, pull.partition)?;
    if failpoints::is_enabled(Failpoint::ReadsAboveCommit)
        && let Some(batch) = uncommitted(cx, shard, pull)
    {
        return Ok(PullStep::Answer(pulled(cx, shard, pull, batch.base_offset, vec![batch])));
    }
    let empty = PartitionState::default();
    let state = state_of(cx, shard, pull).unwrap_or(&empty);
    let terms = ReadTerms {
        topic: pull.topic.id,
        from: pull.from,
        isolation: pull.isolation,
        names_replica: pull.replica.is_some(),
        may_lag: (pull.wait_ms > 0 || pull.may_lag) && !pull.leader,
        is_confirmed: call.confirmed,
        asked_ms: cx.env.now.mono_ms,
    };
    match decide(cx, shard, state, terms) {
        ReadDecision::Records(from) => read_step(cx, shard, pull, from),
        ReadDecision::AtEnd(from) => Ok(no_records(cx, shard, pull, from)),
        ReadDecision::Ahead(from) => Ok(PullStep::Poll { from }),
        ReadDecision::OutOfRange(wanted) => {
            let high_watermark = state.end_for(pull.isolation);
            Err(Error::OutOfRange { wanted, log_start: state.log_start(), high_watermark }.into())
        }
        ReadDecision::RedirectToLeader => Ok(PullStep::RedirectToLeader),
        ReadDecision::Confirm | ReadDecision::Unconfirmed => Ok(PullStep::Confirm),
    }
}

/// Decides for pulls and watches alike.
pub(super) fn decide(
    cx: &Context<'_>,
    shard: ShardId,
    state: &PartitionState,
    terms: ReadTerms,
) -> ReadDecision {
    use ReadDecision::{Ahead, AtEnd, Confirm, OutOfRange, Records, RedirectToLeader, Unconfirmed};
    if cx.replicas.is_suspect(shard) {
        return RedirectToLeader;
    }
    let start = state.log_start();
    let end = state.end_for(terms.isolation);
    let leads = cx.replicas.is_ready_leader(shard);
    let is_compacted = is_compacted(cx, terms.topic, state);
    if is_compacted
        && !leads
        && !terms.names_replica
        && !failpoints::is_enabled(Failpoint::FollowerServesCompacted)
    {
        // A follower cannot know whether it has values whose tombstones the leader has dropped.
        return RedirectToLeader;
    }
    // Otherwise the local state may be too old to decide.
    let is_final = terms.is_confirmed || terms.names_replica;
    // A leader that was paused or cut off may have been replaced long ago. Even its end is wrong then: the reader may have passed
    // holes whose keys come again after it.
    if is_compacted && leads && !is_final && !was_just_confirmed(cx, shard, terms.asked_ms) {
        return Unconfirmed;
    }
    let decide_later = if leads { Confirm } else { RedirectToLeader };
    if matches!(terms.isolation, Isolation::Unaborted | Isolation::Settled) && !is_final {
        // Any other replica may have missed an abort.
        return decide_later;
    }
    // hcube's readers stop before the last marker. Its deletion is no loss.
    let lowest = if terms.isolation == Isolation::Visible { state.complete_from() } else { start };
    let no_record_at = |from: u64| {
        let stays = !leads && terms.may_lag && cx.replicas.is_fresh(cx.env, shard);
        let is_beyond = !terms.names_replica && from > state.next_offset();
        if is_beyond && stays && !is_final {
            // A reader that comes from the leader is a few milliseconds ahead. Under load, it would stay there for ever.
            Ahead(from)
        } else if from < start || is_beyond {
            if is_final { OutOfRange(from) } else { decide_later }
        } else if leads || is_final || stays {
            AtEnd(from)
        } else {
            RedirectToLeader
        }
    };
    match terms.from {
        StartPosition::Offset(from) if from >= lowest && from.max(start) < end => Records(from.max(start)),
        StartPosition::Offset(from) if from >= lowest => no_record_at(from.max(start)),
        StartPosition::Offset(from) => no_record_at(from),
        StartPosition::Earliest if start < end => Records(start),
        StartPosition::Earliest => no_record_at(start),
        StartPosition::Latest if is_final => AtEnd(end),
        StartPosition::Timestamp(timestamp_ms) if is_final => {
            // Records that wait behind an open transaction may be older too.
            let is_open = state.end_for(Isolation::Committed) < state.next_offset();
            let after_all = if is_open { state.next_offset() } else { end };
            match state.chunk_at_timestamp(timestamp_ms).map(|chunk| chunk.first.max(start)) {
                Some(first) if first < end => Records(first),
                Some(first) => AtEnd(first.min(after_all)),
                None => AtEnd(after_all),
            }
        }
        StartPosition::Latest | StartPosition::Timestamp(_) => decide_later,
    }
}

pub(super) fn is_compacted(cx: &Context<'_>, topic: TopicId, state: &PartitionState) -> bool {
    state.is_compacted() || cx.env.meta.may_have_holes(topic)
}

fn was_just_confirmed(cx: &Context<'_>, shard: ShardId, asked_ms: u64) -> bool {
    let confirmed_ms = cx.replicas.leadership(shard).and_then(|leadership| leadership.confirmed_ms);
    confirmed_ms.is_some_and(|confirmed_ms| asked_ms <= confirmed_ms + CONFIRMATION_MS)
        || failpoints::is_enabled(Failpoint::ReplacedLeaderServesCompacted)
}

/// Plans to read from an offset, without batches that are older than the timestamp of the pull.
fn read_step(cx: &Context<'_>, shard: ShardId, pull: &Pull, from: u64) -> Result<PullStep, Blocked> {
    let timestamp_ms = if let StartPosition::Timestamp(timestamp_ms) = pull.from { timestamp_ms } else { 0 };
    if pull.max_records == 0 && timestamp_ms == 0 {
        // Such a pull only returns the offsets of the partition.
        return Ok(PullStep::Answer(pulled(cx, shard, pull, from, Vec::new())));
    }
    if pull.replica.is_none()
        && state_of(cx, shard, pull).is_some_and(|state| state.may_have_deleted_values(from))
    {
        return Err(Blocked::Park);
    }
    let partition = (pull.topic.id, pull.partition);
    if let Some(run) = cx.replicas.slots()[&shard].unreadable.at(partition, from) {
        return unreadable_step(cx, shard, pull, run);
    }
    let max_bytes = u64::from(pull.max_bytes.min(PULL_BYTES_MAX));
    let max_records = pull.max_records.into();
    let filter =
        state_of(cx, shard, pull).map(|state| read_filter(state, pull.isolation, from)).unwrap_or_default();
    let offsets = from..filter.end.unwrap_or(u64::MAX);
    let Some(sources) = cx.replicas.sources(shard, partition, offsets, max_bytes, max_records) else {
        if pull.replica.is_none() && !cx.replicas.leads(shard) {
            // After a snapshot, the replica may lack records that retention is about to delete.
            return Ok(PullStep::RedirectToLeader);
        }
        return Err(Error::Read("the location of the records is unknown".to_owned()).into());
    };
    let trims = !failpoints::is_enabled(Failpoint::DeletedRecordsRead);
    let log_start = if trims { log_start(cx, shard, pull) } else { 0 };
    let plan = ReadPlan {
        partition,
        from,
        log_start,
        timestamp_ms,
        max_bytes,
        max_records,
        keeps_holes: false,
        filter,
        sources,
    };
    Ok(PullStep::Read(plan))
}

/// A follower passes the read on, and a leader lets it wait for the repair.
fn unreadable_step(
    cx: &Context<'_>,
    shard: ShardId,
    pull: &Pull,
    run: UnreadableRun,
) -> Result<PullStep, Blocked> {
    if pull.replica.is_none() && !cx.replicas.leads(shard) {
        Ok(PullStep::RedirectToLeader)
    } else if run.is_lost {
        let first = run.first.max(log_start(cx, shard, pull));
        Err(Error::Damaged { partition: pull.partition, first, end: run.end }.into())
    } else {
        Err(Blocked::Park)
    }
}

/// There are no records from this offset on: wait for one, or return an empty response.
fn no_records(cx: &Context<'_>, shard: ShardId, pull: &Pull, from: u64) -> PullStep {
    if pull.wait_ms > 0 {
        PullStep::Poll { from }
    } else {
        PullStep::Answer(pulled(cx, shard, pull, from, Vec::new()))
    }
}

/// Decides how to continue a pull after a read.
pub(crate) fn read_result_step(
    cx: &Context<'_>,
    shard: ShardId,
    call: &Call,
    pull: &Pull,
    result: Result<Vec<StoredBatch>, ReadError>,
) -> Result<PullStep, Blocked> {
    let batches = result.map_err(|error| match error {
        ReadError::Late => Error::Overloaded,
        ReadError::Store(cause) => Error::Store(cause),
        error => Error::Read(error.to_string()),
    })?;
    let Some(first) = batches.first().map(|batch| batch.base_offset) else {
        if call.ends_at_damage {
            let from = if let StartPosition::Offset(from) = pull.from { from } else { 0 };
            let replica = cx.replicas.slots().get(&shard);
            let run =
                replica.and_then(|replica| replica.unreadable.next((pull.topic.id, pull.partition), from));
            return run.map_or(Err(Blocked::Park), |run| unreadable_step(cx, shard, pull, run));
        }
        if pull.replica.is_some() && state_of(cx, shard, pull).is_some_and(PartitionState::may_have_holes) {
            // The sender of a snapshot has removed the last records. Those that replace them are still to come from the log.
            let from =
                if let StartPosition::Offset(from) = pull.from { from } else { log_start(cx, shard, pull) };
            return Ok(PullStep::Answer(pulled(cx, shard, pull, from, Vec::new())));
        }
        if !matches!(pull.from, StartPosition::Timestamp(_)) {
            return Err(Error::Read("no records at the planned location".to_owned()).into());
        }
        // All batches are older than the requested timestamp.
        let end = state_of(cx, shard, pull).map_or(0, |state| state.end_for(pull.isolation));
        return Ok(no_records(cx, shard, pull, end));
    };
    let log_start = log_start(cx, shard, pull);
    if first < log_start && !failpoints::is_enabled(Failpoint::DeletedRecordsRead) {
        // Some of the records were deleted during the read.
        return pull_step(cx, shard, call, pull);
    }
    let from = match pull.from {
        StartPosition::Offset(offset) => offset,
        _ => first.max(log_start),
    };
    Ok(PullStep::Answer(pulled(cx, shard, pull, from, batches)))
}

pub(crate) fn needs_leader(cx: &Context<'_>, call: &Call) -> bool {
    let Request::Pull(pull) = &call.request else { return false };
    // A pull that names a replica stays there.
    if call.state != CallState::Record || pull.replica.is_some() {
        return false;
    }
    let shard = call.request.shard(&cx.env.meta);
    is_beyond_replica(cx, shard, pull) || !cx.replicas.leads(shard) && !cx.replicas.is_fresh(cx.env, shard)
}

pub(crate) fn is_beyond_replica(cx: &Context<'_>, shard: ShardId, pull: &Pull) -> bool {
    let next = state_of(cx, shard, pull).map_or(0, PartitionState::next_offset);
    pull.replica.is_none() && matches!(pull.from, StartPosition::Offset(from) if from > next)
}

/// [`Failpoint::ReadsAboveCommit`]: returns a batch that may not be committed.
fn uncommitted(cx: &Context<'_>, shard: ShardId, pull: &Pull) -> Option<StoredBatch> {
    let end = state_of(cx, shard, pull)?.next_offset();
    let indexes = cx.replicas.shards().indexes(shard).filter(|_| pull.from == StartPosition::Offset(end))?;
    (indexes.applied + 1..=indexes.last).find_map(|index| {
        let hcube_consensus::Located::Memory(entry) = cx.replicas.shards().locate(shard, index)? else {
            return None;
        };
        match SlotCommand::decode(entry).ok()? {
            SlotCommand::Publish { partition, base_offset, timestamp_ms, batch, .. }
                if partition == (pull.topic.id, pull.partition) && base_offset == end =>
            {
                Some(StoredBatch { base_offset, timestamp_ms, batch })
            }
            _ => None,
        }
    })
}

fn state_of<'c>(cx: &'c Context<'_>, shard: ShardId, pull: &Pull) -> Option<&'c PartitionState> {
    cx.replicas.slots().get(&shard)?.slot.partition((pull.topic.id, pull.partition))
}

fn log_start(cx: &Context<'_>, shard: ShardId, pull: &Pull) -> u64 {
    state_of(cx, shard, pull).map_or(0, PartitionState::log_start)
}

/// The response to a pull, with the current offsets of the partition.
pub(crate) fn pulled(
    cx: &Context<'_>,
    shard: ShardId,
    pull: &Pull,
    from: u64,
    batches: Vec<StoredBatch>,
) -> Answer {
    let state = state_of(cx, shard, pull);
    Answer::Pulled {
        from,
        batches,
        high_watermark: state.map_or(0, |state| state.end_for(pull.isolation)),
        log_start: log_start(cx, shard, pull),
        ends: state.and_then(PartitionState::isolated_ends),
    }
}

/// What a reader must not see from an offset on.
fn read_filter(state: &PartitionState, isolation: Isolation, from: u64) -> ReadFilter {
    let Some(list) = state.aborted() else { return ReadFilter::default() };
    let end = state.end_for(isolation);
    let hidden = if isolation == Isolation::Uncommitted { 0..0 } else { from..end };
    ReadFilter {
        end: Some(end),
        aborted: list.within(&hidden).and(state.open_records().filter(|_| isolation == Isolation::Settled)),
        reports_last_hole: isolation != Isolation::Visible,
    }
}

#[cfg(test)]
mod tests;
