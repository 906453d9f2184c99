//! Keeps requests for coordinators away from peers that are paused or were paused.

use hcube_core::ids::{NodeId, ShardId};
use hcube_protocol::coordinator::is_local;
use hcube_protocol::request::{Error, Request};
use hcube_protocol::transaction::TransactionChange;
use hcube_protocol::{Action, Frame, Now};

use super::Router;
use crate::kernel::calls::call::{Blocked, Call, CallId, CallState, Origin};
use crate::kernel::context::Context;

/// How long the first attempts of a request wait for another peer, in milliseconds. A paused leader is replaced long before its
/// link breaks.
const ATTEMPT_MS: u64 = 1_500;
/// Later attempts have no such limit, because the leader may only be slow.
const SHORT_ATTEMPTS: u32 = 3;
/// A peer without events for this many milliseconds was suspended.
const SUSPENDED_MS: u64 = 3_000;
/// Milliseconds in which a peer reads the requests that have arrived during its suspension.
const BACKLOG_MS: u64 = 500;

impl Router {
    pub fn detect_suspension(&mut self, before: Now, now: Now) {
        if now.mono_ms > before.mono_ms + SUSPENDED_MS {
            self.backlog_until_ms = now.mono_ms + BACKLOG_MS;
        }
    }

    /// Refuses the calls that must not reach a coordinator or its log any more.
    pub fn check_late_call(&self, cx: &Context<'_>, shard: ShardId, call: &Call) -> Result<(), Blocked> {
        match (call.origin, &call.request) {
            (Origin::Coordinator(_), request) if is_local(request) && !cx.replicas.is_ready_leader(shard) => {
                Err(Error::NotLeader(None).into())
            }
            // Its client may have given up, and gone on through another peer. A sender that still waits repeats it.
            (
                Origin::Client(_) | Origin::Peer(..),
                Request::Coordinate { is_read: false, .. }
                | Request::Transact { change: TransactionChange::Init { .. }, .. },
            ) if cx.env.now.mono_ms < self.backlog_until_ms => {
                Err(if call.is_forwarded() { Error::NotLeader(None) } else { Error::Overloaded }.into())
            }
            _ => Ok(()),
        }
    }

    /// Ends an attempt whose time is over. The next one goes to another voter, which may know a new leader.
    pub fn end_attempt(&mut self, cx: &mut Context<'_>, id: CallId) {
        cx.calls.wake_at(id, u64::MAX);
        // The response or the deadline came first.
        let Some(call @ Call { state: CallState::Forwarded(silent), .. }) = cx.calls.get(id) else {
            return;
        };
        let (shard, silent) = (call.request.shard(&cx.env.meta), *silent);
        let is_other =
            |node: &NodeId| ![silent, cx.env.node].contains(node) && cx.env.links.contains_key(node);
        let other =
            cx.env.meta.placement_of(shard).and_then(|placement| placement.voting_nodes().find(is_other));
        self.leader_hints.extend(other.map(|other| (shard, other)));
        cx.actions.push(Action::Send { to: silent, frame: Frame::Cancel(id) });
        cx.park(id);
    }
}

/// Limits the time that a forwarded request waits for a coordinator, or for the name of one.
pub(crate) fn limit_attempt(cx: &mut Context<'_>, id: CallId) {
    // The call has failed at once, or its first peer limits the attempts.
    let Some(call) = cx.calls.get(id).filter(|call| !call.is_forwarded()) else { return };
    let is_limited = match call.request {
        Request::Transact { .. } => call.request.properties().retry_safe,
        Request::Coordinate { .. }
        | Request::Describe { .. }
        | Request::QueryTransaction { .. }
        | Request::EndTransaction(_)
        | Request::OpenTransactions { .. } => true,
        _ => false,
    };
    if is_limited {
        let wake_ms = if call.tries <= SHORT_ATTEMPTS { cx.env.now.mono_ms + ATTEMPT_MS } else { u64::MAX };
        cx.calls.wake_at(id, wake_ms);
    }
}
