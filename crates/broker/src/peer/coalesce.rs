//! Coalescing of identical polls, which delivers records along a tree.
//!
//! Polls travel only along the edges of the hypercube. The routes from all peers to the peer that serves a partition
//! form a tree, see [`hcube_core::cube::Cube::route`]. Each peer on the way forwards only the first of several identical
//! polls and gives its response to all of them. So a leader sends each batch to at most D peers (D is the dimension of
//! the hypercube), regardless of the number of subscribers. With several zones, each has such a tree, see
//! [`hcube_core::cube::Zones::next_hop`].
//!
//! Each peer also keeps recent responses for one second, for polls that arrive late.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_core::ids::{NodeId, Vertex};
use hcube_core::record::Batch;

use super::Peer;
use super::calls::{Call, CallId, CallState, PollKey, PollParams};
use crate::request::{Answer, Error, Request, StartPosition, StoredBatch};

/// How long responses are kept for late polls.
const RECENT_TICKS: u64 = 10;
/// Limit of the batches in these responses.
const RECENT_BYTES_MAX: usize = 4 << 20;

/// Polls in progress and recent responses.
#[derive(Debug, Default)]
pub(super) struct Coalescer {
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
    ends: Option<crate::transaction::IsolatedEnds>,
    /// The path of the request, from the next peer to the one that handled it.
    onward: Vec<Vertex>,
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

impl Peer {
    /// The key and the next hop of a poll that can be coalesced. Returns `None` for other requests, and for polls that
    /// need a detour.
    pub(super) fn coalescing_route(&self, call: &Call, target: NodeId) -> Option<(PollKey, NodeId)> {
        let Request::Pull(pull) = &call.request else { return None };
        let StartPosition::Offset(from) = pull.from else { return None };
        let ttl_expired = call.is_forwarded() && call.ttl == 0;
        if pull.wait_ms == 0 || pull.leader || pull.replica.is_some() || ttl_expired {
            return None;
        }
        let to = self.meta.members.get(&target)?.vertex;
        let hop = self.tree_hop(to).filter(|hop| !call.path.contains(hop))?;
        let via = self.meta.member_at(hop).map(|member| member.node)?;
        let params = PollParams {
            partition: (pull.topic.id, pull.partition),
            max_records: pull.max_records,
            max_bytes: pull.max_bytes,
            isolation: pull.isolation,
        };
        self.links.contains_key(&via).then_some((PollKey { target, params, from }, via))
    }

    /// Answers a poll from a recent response, or lets it wait for an identical poll. Returns `false` if the poll must
    /// be forwarded.
    pub(super) fn join_poll(&mut self, id: CallId, key: PollKey) -> bool {
        let PollKey { params, from, .. } = key;
        let recent = self
            .coalescer
            .find_recent(params, from)
            .filter(|_| self.meta.topic_by_id(params.partition.0).is_some());
        if let Some(recent) = recent {
            let (answer, onward) = (recent.answer(from), recent.onward.clone());
            self.finish_shared(id, params, answer, &onward);
            return true;
        }
        let waits = self.coalescer.join(key, id);
        let now_ms = self.now.mono_ms;
        let Some(call) = self.calls.get_mut(id) else { return true };
        call.poll = Some(key);
        if let (true, Request::Pull(pull)) = (waits, &call.request) {
            let ends_ms = now_ms + u64::from(pull.wait_ms);
            self.calls.set_state(id, CallState::Coalesced);
            self.calls.wake_at(id, ends_ms);
        }
        waits
    }

    /// Gives the response of a forwarded poll to all polls that wait for it, and keeps it for late polls.
    pub(super) fn complete_poll(&mut self, id: CallId, result: &Result<Answer, Error>, path: &[Vertex]) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let Ok(Answer::Pulled { batches, high_watermark, log_start, ends, .. }) = result else { return };
        // After an empty response the other polls continue to wait: their time may not be up yet.
        let (Some(key), Some(last)) = (call.poll, batches.last()) else { return };
        call.poll = None;
        let onward: Vec<Vertex> = path.iter().skip(call.path.len()).copied().collect();
        self.note_peer_poll(id, key.params);
        let waiting = self.coalescer.leave(key, id);
        let end = Batch::parse_stored(last.batch.clone())
            .map_or(last.base_offset, |batch| last.base_offset + u64::from(batch.records_count()));
        let PollKey { params, from, .. } = key;
        let response = RecentResponse {
            tick: self.ticks,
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
            if let Some(call) = self.calls.get_mut(*id) {
                call.poll = None;
            }
            self.finish_shared(*id, params, response.answer(from), &response.onward);
        }
        // Subscribers of this peer share a feed, so only other peers send late polls.
        if self.coalescer.peer_polls.contains_key(&params) {
            self.coalescer.add_recent(response);
        }
    }

    /// Records that another peer polls with these parameters.
    fn note_peer_poll(&mut self, id: CallId, params: PollParams) {
        if self.calls.get(id).is_some_and(Call::is_forwarded) {
            self.coalescer.peer_polls.insert(params, self.ticks);
        }
    }

    pub(super) fn expire_recent_responses(&mut self) {
        self.coalescer.expire(self.ticks.saturating_sub(RECENT_TICKS));
    }

    /// Completes a poll with the response to another one.
    fn finish_shared(&mut self, id: CallId, params: PollParams, answer: Answer, onward: &[Vertex]) {
        self.note_peer_poll(id, params);
        let Some(call) = self.calls.get(id) else { return };
        self.coalescer.shared += 1;
        let path = call.path.iter().chain(onward).copied().collect();
        self.finish_with_path(id, Ok(answer), path);
    }

    /// Ends the coalescing of a poll. Polls that waited for its response continue on their own.
    pub(super) fn leave_poll(&mut self, id: CallId) {
        let Some(key) = self.calls.get_mut(id).and_then(|call| call.poll.take()) else { return };
        for waiting in self.coalescer.leave(key, id) {
            self.resume_poll(waiting);
        }
    }

    /// Lets all waiting polls find their route again.
    pub(super) fn separate_polls(&mut self) {
        let forwarded: Vec<CallId> = self.coalescer.polls.values().map(|poll| poll.forwarded).collect();
        for id in forwarded {
            self.leave_poll(id);
        }
    }

    /// Dispatches a poll that waited for another one, with its remaining wait time.
    pub(super) fn resume_poll(&mut self, id: CallId) {
        let now_ms = self.now.mono_ms;
        self.leave_poll(id);
        let Some(call) = self.calls.get_mut(id).filter(|call| call.state == CallState::Coalesced) else {
            return;
        };
        if let Request::Pull(pull) = &mut call.request {
            let left_ms = call.wake_ms.saturating_sub(now_ms);
            pull.wait_ms = u32::try_from(left_ms).unwrap_or(u32::MAX);
        }
        self.calls.wake_at(id, u64::MAX);
        self.calls.set_state(id, CallState::Parked);
        self.dispatch(id);
    }
}
