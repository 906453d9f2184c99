//! Coalescing of identical polls, which delivers records along a tree.
//!
//! Polls travel only along the edges of the hypercube. The routes from all peers to the peer that serves a partition
//! form a tree, see [`hcube_metadata::cube::Cube::route`]. Each peer on the way forwards only the first of several identical
//! polls and gives its response to all of them. So a leader sends each batch to at most D peers (D is the dimension of
//! the hypercube), regardless of the number of subscribers. With several zones, each has such a tree, see
//! [`hcube_metadata::cube::Zones::next_hop`].
//!
//! Each peer also keeps recent responses for one second, for polls that arrive late.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_core::ids::Vertex;
use hcube_core::record::Batch;
use hcube_protocol::request::{Answer, Error, Request, StoredBatch};

use crate::kernel::calls::call::{CallId, CallState, PollKey, PollParams};
use crate::kernel::context::Context;

/// How long responses are kept for late polls.
const RECENT_TICKS: u64 = 10;
/// Limit of the batches in these responses.
const RECENT_BYTES_MAX: usize = 4 << 20;

/// Polls in progress and recent responses.
#[derive(Debug, Default)]
pub(crate) struct Coalescer {
    polls: BTreeMap<PollKey, CoalescedPoll>,
    recent: VecDeque<RecentResponse>,
    recent_bytes: usize,
    /// Polls of other peers, with the tick of the last response to each.
    peer_polls: BTreeMap<PollParams, u64>,
    /// Number of polls that were answered with the response to another poll.
    pub shared: u64,
}

#[derive(Debug)]
struct CoalescedPoll {
    /// The poll that was forwarded.
    forwarded: CallId,
    /// The polls that wait for its response.
    waiting: BTreeSet<CallId>,
}

/// A response that this peer passed on. It answers polls for the offsets from `from` to `end` (exclusive).
#[derive(Debug)]
struct RecentResponse {
    tick: u64,
    params: PollParams,
    from: u64,
    end: u64,
    batches: Vec<StoredBatch>,
    high_watermark: u64,
    log_start: u64,
    ends: Option<hcube_protocol::transaction::IsolatedEnds>,
    /// The path of the request, from the next peer to the one that handled it.
    onward: Vec<Vertex>,
}

impl RecentResponse {
    fn bytes(&self) -> usize {
        self.batches.iter().map(|stored| stored.batch.len()).sum()
    }

    /// The response to a poll for one of its offsets.
    fn answer(&self, from: u64) -> Answer {
        let first = self.batches.iter().rposition(|stored| stored.base_offset <= from).unwrap_or(0);
        Answer::Pulled {
            from,
            batches: self.batches[first..].to_vec(),
            high_watermark: self.high_watermark,
            log_start: self.log_start,
            ends: self.ends,
        }
    }
}

impl Coalescer {
    /// Adds a poll. Returns whether it has to wait for one that was forwarded before.
    fn join(&mut self, key: PollKey, call: CallId) -> bool {
        let poll =
            self.polls.entry(key).or_insert(CoalescedPoll { forwarded: call, waiting: BTreeSet::new() });
        poll.forwarded != call && poll.waiting.insert(call)
    }

    /// Removes a poll. Returns the polls that waited for it.
    fn leave(&mut self, key: PollKey, call: CallId) -> BTreeSet<CallId> {
        let Some(poll) = self.polls.get_mut(&key) else { return BTreeSet::new() };
        if poll.forwarded != call {
            poll.waiting.remove(&call);
            return BTreeSet::new();
        }
        self.polls.remove(&key).map(|poll| poll.waiting).unwrap_or_default()
    }

    fn add_recent(&mut self, response: RecentResponse) {
        self.recent_bytes += response.bytes();
        self.recent.push_back(response);
        while self.recent_bytes > RECENT_BYTES_MAX {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        if let Some(oldest) = self.recent.pop_front() {
            self.recent_bytes -= oldest.bytes();
        }
    }

    /// Removes responses from before this tick.
    fn expire(&mut self, tick: u64) {
        self.peer_polls.retain(|_, at| *at >= tick);
        while self.recent.front().is_some_and(|response| response.tick < tick) {
            self.remove_oldest();
        }
    }

    /// The newest response with records at this offset.
    fn find_recent(&self, params: PollParams, from: u64) -> Option<&RecentResponse> {
        let matches = |response: &&RecentResponse| {
            response.params == params && (response.from..response.end).contains(&from)
        };
        self.recent.iter().rev().find(matches)
    }

    /// Answers a poll from a recent response, or lets it wait for an identical poll. Returns `false` if the poll must
    /// be forwarded.
    pub fn join_poll(&mut self, cx: &mut Context<'_>, id: CallId, key: PollKey) -> bool {
        let PollKey { params, from, .. } = key;
        let recent =
            self.find_recent(params, from).filter(|_| cx.env.meta.topic_by_id(params.partition.0).is_some());
        if let Some(recent) = recent {
            let (answer, onward) = (recent.answer(from), recent.onward.clone());
            self.finish_shared(cx, id, params, answer, &onward);
            return true;
        }
        let waits = self.join(key, id);
        let now_ms = cx.env.now.mono_ms;
        let call = &mut cx.calls[id];
        call.poll = Some(key);
        if let (true, Request::Pull(pull)) = (waits, &call.request) {
            let ends_ms = now_ms + u64::from(pull.wait_ms);
            cx.calls.set_state(id, CallState::Coalesced);
            cx.calls.wake_at(id, ends_ms);
        }
        waits
    }

    /// Gives the response of a forwarded poll to all polls that wait for it, and keeps it for late polls.
    pub fn complete_poll(
        &mut self,
        cx: &mut Context<'_>,
        id: CallId,
        result: &Result<Answer, Error>,
        path: &[Vertex],
    ) {
        let call = &mut cx.calls[id];
        // An error is not shared: the other polls continue on their own.
        let Ok(Answer::Pulled { batches, high_watermark, log_start, ends, .. }) = result else { return };
        // After an empty response the other polls continue to wait: their time may not be up yet.
        let (Some(key), Some(last)) = (call.poll, batches.last()) else { return };
        call.poll = None;
        let onward: Vec<Vertex> = path.iter().skip(call.path.len()).copied().collect();
        self.note_peer_poll(cx, id, key.params);
        let waiting = self.leave(key, id);
        let end = Batch::parse_stored(last.batch.clone())
            .map_or(last.base_offset, |batch| last.base_offset + u64::from(batch.records_count()));
        let PollKey { params, from, .. } = key;
        let response = RecentResponse {
            tick: cx.env.ticks,
            params,
            from,
            end,
            batches: batches.clone(),
            high_watermark: *high_watermark,
            log_start: *log_start,
            ends: *ends,
            onward,
        };
        for id in &waiting {
            cx.calls[*id].poll = None;
            self.finish_shared(cx, *id, params, response.answer(from), &response.onward);
        }
        // Subscribers of this peer share a feed, so only other peers send late polls.
        if self.peer_polls.contains_key(&params) {
            self.add_recent(response);
        }
    }

    /// Records that another peer polls with these parameters.
    fn note_peer_poll(&mut self, cx: &mut Context<'_>, id: CallId, params: PollParams) {
        if cx.calls[id].is_forwarded() {
            self.peer_polls.insert(params, cx.env.ticks);
        }
    }

    pub fn expire_recent_responses(&mut self, cx: &mut Context<'_>) {
        self.expire(cx.env.ticks.saturating_sub(RECENT_TICKS));
    }

    /// Completes a poll with the response to another one.
    fn finish_shared(
        &mut self,
        cx: &mut Context<'_>,
        id: CallId,
        params: PollParams,
        answer: Answer,
        onward: &[Vertex],
    ) {
        self.note_peer_poll(cx, id, params);
        let call = &cx.calls[id];
        self.shared += 1;
        let path = call.path.iter().chain(onward).copied().collect();
        cx.finish_with_path(id, Ok(answer), path);
    }

    /// Ends the coalescing of a poll. Polls that waited for its response continue on their own.
    pub fn leave_poll(&mut self, cx: &mut Context<'_>, id: CallId) {
        // The call has ended, or was not coalesced.
        let Some(key) = cx.calls.get_mut(id).and_then(|call| call.poll.take()) else { return };
        self.release(cx, key, id);
    }

    /// Lets all waiting polls find their route again.
    pub fn separate_polls(&mut self, cx: &mut Context<'_>) {
        let forwarded: Vec<CallId> = self.polls.values().map(|poll| poll.forwarded).collect();
        for id in forwarded {
            self.leave_poll(cx, id);
        }
    }

    /// Dispatches a poll that waited for another one, with its remaining wait time.
    pub fn resume_poll(&mut self, cx: &mut Context<'_>, id: CallId) {
        let now_ms = cx.env.now.mono_ms;
        self.leave_poll(cx, id);
        // The call has ended, or has continued already.
        let Some(call) = cx.calls.get_mut(id).filter(|call| call.state == CallState::Coalesced) else {
            return;
        };
        if let Request::Pull(pull) = &mut call.request {
            let left_ms = call.wake_ms.saturating_sub(now_ms);
            pull.wait_ms = u32::try_from(left_ms).unwrap_or(u32::MAX);
        }
        cx.calls.wake_at(id, u64::MAX);
        cx.calls.retry(id);
    }

    pub fn release(&mut self, cx: &mut Context<'_>, key: PollKey, id: CallId) {
        for waiting in self.leave(key, id) {
            self.resume_poll(cx, waiting);
        }
    }
}
