//! Start, completion, cancellation and timeout of calls.

use hcube_core::ids::Vertex;

use super::Peer;
use super::calls::{Call, CallId, CallState, Origin};
use crate::Action;
use crate::coordinator::CoordinatorInput;
use crate::frame::{ForwardedResponse, Frame};
use crate::request::{Answer, Error, Reply};

/// Limit of concurrent calls. Further ones fail with [`Error::Overloaded`].
const CALLS_MAX: usize = 20_000;

/// Why a call cannot be served now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Blocked {
    /// This peer may be able to serve it later.
    Park,
    Fail(Error),
}

impl From<Error> for Blocked {
    fn from(error: Error) -> Self {
        Self::Fail(error)
    }
}

impl Peer {
    /// Starts a call, or fails it if there are too many.
    pub(super) fn start_call(&mut self, call: Call) {
        // Long polls can be numerous and slow, so half of the capacity is reserved for other requests.
        let capacity = if call.request.is_long_poll() { CALLS_MAX / 2 } else { CALLS_MAX };
        let full = self.calls.len() >= capacity
            || self.calls.bytes() + call.request.bytes() > self.config.requests_bytes_max;
        let id = self.calls.insert(call);
        if full {
            self.finish(id, Err(Error::Overloaded));
        } else {
            if let Some(call) = self.calls.get(id) {
                self.pipelines.wait(id, call);
            }
            self.dispatch(id);
        }
    }

    /// Completes or parks a call that cannot be served now.
    pub(super) fn blocked(&mut self, id: CallId, reason: Blocked) {
        match reason {
            Blocked::Park => self.park(id),
            Blocked::Fail(error) => self.finish(id, Err(error)),
        }
    }

    /// Completes a call with a result from this peer.
    pub(super) fn finish(&mut self, id: CallId, result: Result<Answer, Error>) {
        let path = self.calls.get(id).map(|call| call.path.clone()).unwrap_or_default();
        self.finish_with_path(id, result, path);
    }

    /// Completes a call whose request took this path.
    pub(super) fn finish_with_path(&mut self, id: CallId, result: Result<Answer, Error>, path: Vec<Vertex>) {
        let Some(call) = self.remove_call(id) else { return };
        match call.origin {
            Origin::Client(id) => self.actions.push(Action::Reply { id, reply: Reply { result, path } }),
            Origin::Peer(to, id) => {
                let frame = Frame::Response(ForwardedResponse { id, result, path });
                self.actions.push(Action::Send { to, frame });
            }
            Origin::Snapshot(shard) => self.records_fetched(shard, &call.request, result),
            // `membership` repeats the report until the metadata shows the change.
            Origin::Report(_) => {}
            Origin::Load(node) => self.load_reported(node, result),
            Origin::Transaction(number) => self.transaction_call_done(number, result),
            Origin::Coordinator(epoch) => {
                self.actions.push(Action::Coordinator(CoordinatorInput::Reply { epoch, result }));
            }
        }
    }

    /// Drops a call whose response is no longer needed, here and at the peer that it was forwarded to. Log entries that
    /// it has proposed remain.
    pub(super) fn cancel(&mut self, origin: Origin) {
        let Some(id) = self.calls.by_origin(origin) else { return };
        if let Some(Call { state: CallState::Forwarded(to), .. }) = self.remove_call(id) {
            self.actions.push(Action::Send { to, frame: Frame::Cancel(id) });
        }
    }

    fn remove_call(&mut self, id: CallId) -> Option<Call> {
        self.remove_poll(id);
        self.leave_poll(id);
        let call = self.calls.remove(id)?;
        self.pipelines.remove(id, &call);
        Some(call)
    }

    /// Retries the call later. A peer that was removed from the cluster fails it at once, so that the sender can try
    /// another peer.
    pub(super) fn park(&mut self, id: CallId) {
        self.calls.set_state(id, CallState::Parked);
        let Some(call) = self.calls.get(id) else { return };
        self.pipelines.wait(id, call);
        if !self.is_removed() {
            return;
        }
        let error = match call.origin {
            _ if call.may_be_executed => Error::OutcomeUnknown,
            Origin::Peer(..) => Error::NotLeader(None),
            _ => Error::Removed,
        };
        self.finish(id, Err(error));
    }

    /// Ends calls whose time is up: polls with an empty response, other calls with an error.
    pub(super) fn expire_calls(&mut self) {
        for id in self.calls.due(self.now.mono_ms) {
            let Some(call) = self.calls.get(id) else { continue };
            if call.state == CallState::Record {
                self.end_poll(id);
                continue;
            }
            if call.state == CallState::Group {
                self.end_consumer_wait(id);
                continue;
            }
            if call.state == CallState::Coalesced && call.deadline_ms > self.now.mono_ms {
                // Its wait time is over, but the deadline is not: request the current offsets.
                self.resume_poll(id);
                continue;
            }
            if !call.request.is_long_poll() && call.deadline_ms > self.now.mono_ms {
                self.end_attempt(id);
                continue;
            }
            let may_be_executed =
                call.may_be_executed || matches!(call.state, CallState::Commit | CallState::Coordinator(_));
            let error = if may_be_executed { Error::OutcomeUnknown } else { Error::NoLeader };
            self.finish(id, Err(error));
        }
    }
}
