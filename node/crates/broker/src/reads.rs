//! Pulls and watches: reading records from the local replica, and waiting for records that do not exist yet.

pub(crate) mod copies;
pub(crate) mod describe;
pub mod lists;
mod probe;
mod rules;
pub(crate) mod watch;

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::ShardId;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Answer, Pull, Request, StartPosition, StoredBatch};
use hcube_protocol::{PartitionId, ReadError, ReadToken};

use self::copies::{fetch_error, fetched};
use self::rules::{PullStep, is_beyond_replica, needs_leader, pull_step, pulled, read_result_step};
use self::watch::Watches;
use crate::kernel::calls::call::{Blocked, Call, CallId, CallState};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::tiers;

/// How often a read is planned again because its records were moved.
const READ_TRIES: u32 = 5;
/// How often a failed read is repeated, a tick apart, while a check looks for the damage.
const CHECK_TRIES: u32 = 40;

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Long polls, by the partition whose next record they wait for.
    polls: BTreeMap<PartitionId, BTreeSet<CallId>>,
    pub watches: Watches,
}

impl Reads {
    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        self.watches.notice(cx, notice);
        match notice {
            PeerNotice::Tick => self.redirect_stale_polls(cx),
            PeerNotice::Applied { command: SlotCommand::Publish { partition, .. }, .. } => {
                self.wake_polls(cx, *partition);
            }
            PeerNotice::Applied { shard, command: SlotCommand::Close { .. }, .. }
            | PeerNotice::Restored { shard, .. } => {
                for id in self.take_polls(cx, *shard) {
                    self.pull(cx, id, *shard);
                }
            }
            PeerNotice::Applied { shard, command: SlotCommand::Compact { .. }, .. } => {
                cx.retry_parked(Some(*shard))
            }
            PeerNotice::Destroyed { shard, .. } => {
                self.take_polls(cx, *shard).into_iter().for_each(|id| cx.park(id));
                cx.retry_parked(Some(*shard));
            }
            PeerNotice::PollEnded { call, partition, .. } => self.forget_poll(*call, *partition),
            _ => {}
        }
    }

    /// Redirects polls to the leader if their follower is not fresh, or has not reached their offset within a tick.
    fn redirect_stale_polls(&mut self, cx: &mut Context<'_>) {
        let must_move = |id: &&CallId| cx.calls.get(**id).is_some_and(|call| needs_leader(cx, call));
        let ids: Vec<CallId> = self.polls.values().flatten().filter(must_move).copied().collect();
        for id in ids {
            self.remove_poll(cx, id);
            redirect_to_leader(cx, id);
        }
    }

    /// Serves a pull from the local replica.
    pub fn pull(&mut self, cx: &mut Context<'_>, id: CallId, shard: ShardId) {
        let call = &cx.calls[id];
        let pull = pull_of(call);
        let step = pull_step(cx, shard, call, pull);
        self.take_pull_step(cx, id, shard, step);
    }

    fn take_pull_step(
        &mut self,
        cx: &mut Context<'_>,
        id: CallId,
        shard: ShardId,
        step: Result<PullStep, Blocked>,
    ) {
        match step {
            Ok(PullStep::Answer(answer)) => cx.finish(id, Ok(answer)),
            Ok(PullStep::Read(plan)) => {
                cx.calls[id].ends_at_damage =
                    cx.replicas.slots()[&shard].unreadable.next(plan.partition, plan.from).is_some();
                cx.calls.set_state(id, CallState::Disk);
                // The wait time of the poll no longer applies: there are records to read.
                cx.calls.wake_at(id, u64::MAX);
                tiers::start_read(cx, shard, ReadToken::Call(id), plan);
            }
            Ok(PullStep::Poll { from }) => self.poll(cx, id, from),
            Ok(PullStep::Confirm) => {
                // A poll that was woken by a record no longer ends with its wait time.
                cx.calls.wake_at(id, u64::MAX);
                cx.confirm(id, shard);
            }
            Ok(PullStep::RedirectToLeader) => redirect_to_leader(cx, id),
            Err(blocked) => cx.blocked(id, blocked),
        }
    }

    pub fn read_done(
        &mut self,
        cx: &mut Context<'_>,
        id: CallId,
        result: Result<Vec<StoredBatch>, ReadError>,
    ) {
        // The call has timed out or was cancelled during the read.
        let Some(call) = cx.calls.get_mut(id).filter(|call| call.state == CallState::Disk) else { return };
        let shard = call.request.shard(&cx.env.meta);
        let is_gone = matches!((&call.request, &result), (Request::Pull(_), Err(ReadError::Gone)));
        if is_gone && call.tries < READ_TRIES {
            call.tries += 1;
            return self.pull(cx, id, shard);
        }
        if matches!((&call.request, &result), (Request::Pull(_), Err(ReadError::Gone | ReadError::Failed(_))))
            && call.tries < CHECK_TRIES
        {
            call.tries += 1;
            return cx.park(id);
        }
        let call = &cx.calls[id];
        match &call.request {
            Request::Pull(pull) => {
                let step = read_result_step(cx, shard, call, pull, result);
                self.take_pull_step(cx, id, shard, step);
            }
            // The replica that catches up retries failed reads.
            Request::FetchRecords { partition, from, .. } => {
                let answer = result.map(|batches| match call.marks.as_deref() {
                    Some(marks) => Answer::CompactedRecords { batches, marks: *marks },
                    None => fetched(*from, batches),
                });
                let answer = answer.map_err(|error| fetch_error(cx, shard, *partition, *from, &error));
                cx.finish(id, answer);
            }
            _ => {}
        }
    }

    /// Waits for a record at offset `from`.
    fn poll(&mut self, cx: &mut Context<'_>, id: CallId, from: u64) {
        let call = &mut cx.calls[id];
        let Request::Pull(pull) = &mut call.request else { unreachable!("only pulls poll") };
        // Fix the offset, also if the client asked for `Latest` or a timestamp.
        pull.from = StartPosition::Offset(from);
        let ends_ms = cx.env.now.mono_ms + u64::from(pull.wait_ms);
        self.polls.entry((pull.topic.id, pull.partition)).or_default().insert(id);
        if call.state != CallState::Record {
            cx.calls.set_state(id, CallState::Record);
            cx.calls.wake_at(id, ends_ms);
        }
    }

    /// Ends a poll with an empty response.
    pub fn end_poll(&mut self, cx: &mut Context<'_>, id: CallId) {
        let call = &cx.calls[id];
        let pull = pull_of(call);
        let shard = call.request.shard(&cx.env.meta);
        if is_beyond_replica(cx, shard, pull) {
            // Only the leader knows whether the offset exists.
            self.remove_poll(cx, id);
            return redirect_to_leader(cx, id);
        }
        let from = match pull.from {
            StartPosition::Offset(from) => from,
            _ => 0,
        };
        let answer = pulled(cx, shard, pull, from, Vec::new());
        cx.finish(id, Ok(answer));
    }

    fn remove_poll(&mut self, cx: &mut Context<'_>, id: CallId) {
        let pull = pull_of(&cx.calls[id]);
        self.forget_poll(id, (pull.topic.id, pull.partition));
    }

    /// Continues the polls that wait for records of this partition.
    fn wake_polls(&mut self, cx: &mut Context<'_>, partition: PartitionId) {
        for id in self.polls.remove(&partition).unwrap_or_default() {
            // The notice of its end may still be in the queue.
            let Some(call) = cx.calls.get(id) else { continue };
            let shard = call.request.shard(&cx.env.meta);
            self.pull(cx, id, shard);
        }
    }

    fn take_polls(&mut self, cx: &mut Context<'_>, shard: ShardId) -> Vec<CallId> {
        let ids = cx
            .calls
            .find_all(|call| call.state == CallState::Record && call.request.shard(&cx.env.meta) == shard);
        ids.iter().for_each(|id| self.remove_poll(cx, *id));
        ids
    }

    fn forget_poll(&mut self, id: CallId, partition: PartitionId) {
        if let Some(waiting) = self.polls.get_mut(&partition)
            && waiting.remove(&id)
            && waiting.is_empty()
        {
            self.polls.remove(&partition);
        }
    }
}

/// Lets the leader serve the call.
fn redirect_to_leader(cx: &mut Context<'_>, id: CallId) {
    let call = &mut cx.calls[id];
    if let Request::Pull(pull) = &mut call.request {
        pull.leader = true;
        if call.state == CallState::Record {
            // The leader waits for the rest of the time.
            pull.wait_ms = u32::try_from(call.wake_ms.saturating_sub(cx.env.now.mono_ms)).unwrap_or(u32::MAX);
            cx.calls.wake_at(id, u64::MAX);
        }
    }
    // If another peer forwarded the call, this responds `NotLeader`, and that peer retries at the leader.
    cx.calls.retry(id);
}

fn pull_of(call: &Call) -> &Pull {
    let Request::Pull(pull) = &call.request else { unreachable!("only pulls read and poll") };
    pull
}
