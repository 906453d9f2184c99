//! What a component borrows from the kernel. No function here runs a component: it queues a call or a [`PeerNotice`].

use std::collections::VecDeque;

use hcube_consensus::Proposed;
use hcube_core::ids::{ShardId, Vertex};
use hcube_core::rng::Rng;
use hcube_protocol::frame::{ForwardedResponse, FrameFormat};
use hcube_protocol::request::{Answer, Error, Reply, Request};
use hcube_protocol::{Action, Frame};

use super::calls::Calls;
use super::calls::call::{Blocked, Call, CallId, CallState, Origin};
use super::environment::Environment;
use super::notice::PeerNotice;
use super::replicas::{PendingCommit, Replicas};

/// Limit of concurrent calls. Further ones fail with [`Error::Overloaded`].
const CALLS_MAX: usize = 20_000;

pub(crate) struct Context<'k> {
    pub env: &'k Environment,
    pub replicas: &'k mut Replicas,
    pub calls: &'k mut Calls,
    pub rng: &'k mut Rng,
    pub actions: &'k mut Vec<Action>,
    pub(in crate::kernel) notices: &'k mut VecDeque<PeerNotice>,
}

impl Context<'_> {
    /// Queues a call, or fails it if there are too many.
    pub fn start_call(&mut self, call: Call) {
        // Long polls can be numerous and slow, so half of the capacity is reserved for other requests.
        let capacity = if call.request.is_long_poll() { CALLS_MAX / 2 } else { CALLS_MAX };
        let full = self.calls.len() >= capacity
            || self.calls.bytes() + call.request.bytes() > self.env.config.requests_bytes_max;
        let id = self.calls.insert(call);
        if full {
            self.finish(id, Err(Error::Overloaded));
        }
    }

    /// Completes or parks a call that cannot be served now.
    pub fn blocked(&mut self, id: CallId, reason: Blocked) {
        match reason {
            Blocked::Park => self.park(id),
            Blocked::Fail(error) => self.finish(id, Err(error)),
        }
    }

    /// Completes a call with a result from this peer.
    pub fn finish(&mut self, id: CallId, result: Result<Answer, Error>) {
        let path = std::mem::take(&mut self.calls[id].path);
        self.finish_with_path(id, result, path);
    }

    /// Completes a call whose request took this path.
    pub fn finish_with_path(&mut self, id: CallId, result: Result<Answer, Error>, path: Vec<Vertex>) {
        match self.remove_call(id).origin {
            Origin::Client(id) => self.actions.push(Action::Reply { id, reply: Reply { result, path } }),
            Origin::Peer(to, id) => {
                let format = FrameFormat::of_level(self.env.meta.feature_level);
                let frame = Frame::Response(ForwardedResponse { id, result, path, format });
                self.actions.push(Action::Send { to, frame });
            }
            origin => self.notices.push_back(PeerNotice::Answered { origin, result: Box::new(result) }),
        }
    }

    /// Drops a call whose response is no longer needed, here and at the peer that it was forwarded to. Log entries that
    /// it has proposed remain.
    pub fn cancel(&mut self, origin: Origin) {
        // The response has crossed the cancellation.
        let Some(id) = self.calls.by_origin(origin) else { return };
        if let CallState::Forwarded(to) = self.remove_call(id).state {
            self.actions.push(Action::Send { to, frame: Frame::Cancel(id) });
        }
    }

    fn remove_call(&mut self, id: CallId) -> Call {
        let call = self.calls.remove(id).expect("a call ends once");
        if let Request::Pull(pull) = &call.request
            && (call.state == CallState::Record || call.poll.is_some())
        {
            self.notices.push_back(PeerNotice::PollEnded {
                call: id,
                partition: (pull.topic.id, pull.partition),
                key: call.poll,
            });
        }
        call
    }

    /// Retries the call later. A peer that was removed from the cluster fails it at once, so that the sender can try
    /// another peer.
    pub fn park(&mut self, id: CallId) {
        self.calls.set_state(id, CallState::Parked);
        let call = &self.calls[id];

        if !self.env.is_removed() {
            return;
        }
        let error = match call.origin {
            _ if call.may_be_executed => Error::OutcomeUnknown,
            Origin::Peer(..) => Error::NotLeader(None),
            _ => Error::Removed,
        };
        self.finish(id, Err(error));
    }

    /// Retries the parked calls of one shard, or all of them.
    pub fn retry_parked(&mut self, shard: Option<ShardId>) {
        self.calls.retry_parked(|call| shard.is_none_or(|shard| call.request.shard(&self.env.meta) == shard));
    }

    /// Waits until an entry is committed.
    pub fn await_commit(&mut self, id: CallId, shard: ShardId, proposed: Proposed, answer: Option<Answer>) {
        self.calls.set_state(id, CallState::Commit);
        let waiting =
            self.replicas.pending_commits.entry(shard).or_default().entry(proposed.index).or_default();
        waiting.push(PendingCommit { term: proposed.term, call: id, answer });
    }

    /// Confirms the leadership before a read (read index), so that the local state is current.
    pub fn confirm(&mut self, id: CallId, shard: ShardId) {
        self.calls[id].confirming_ms = self.env.now.mono_ms;
        match self.replicas.shards.read_index(shard, id) {
            Ok(()) => self.calls.set_state(id, CallState::ReadIndex),
            Err(_) => self.park(id),
        }
    }

    /// Sends a request of a component. [`PeerNotice::Answered`] has the result.
    pub fn call(&mut self, origin: Origin, request: Request, timeout_ms: u64) {
        self.start_call(Call::new(
            origin,
            request,
            self.env.now.mono_ms.saturating_add(timeout_ms),
            vec![self.env.vertex],
        ));
    }

    /// Queues a notice for the other components.
    pub fn notify(&mut self, notice: PeerNotice) {
        self.notices.push_back(notice);
    }

    /// Completes or parks a call.
    pub fn respond(&mut self, id: CallId, result: Result<Answer, Blocked>) {
        match result {
            Ok(answer) => self.finish(id, Ok(answer)),
            Err(blocked) => self.blocked(id, blocked),
        }
    }
}
