//! Ends the waits for peers that do not respond, so that clients can go elsewhere.

use hcube_core::ids::NodeId;
use hcube_protocol::request::{Error, ServedBy};
use hcube_protocol::{Action, Frame};

use super::Router;
use crate::kernel::calls::call::{Call, CallState, Origin};
use crate::kernel::context::Context;

impl Router {
    /// The other peer may not notice the silence. So its own calls stay, and it is informed of those that end.
    pub(super) fn link_silent(&mut self, cx: &mut Context<'_>, node: NodeId) {
        for id in cx.calls.find_all(|call| call.state == CallState::Forwarded(node)) {
            cx.actions.push(Action::Send { to: node, frame: Frame::Cancel(id) });
        }
        self.take_back_calls(cx, node);
    }
}

/// On a peer that is cut off, fails the requests that wait for a shard whose majority is on the other side.
pub(super) fn release_clients(cx: &mut Context<'_>) {
    if !cx.env.vitals.is_cut_off() {
        return;
    }
    let is_stuck = |call: &Call| {
        let shard = call.request.shard(&cx.env.meta);
        let lacks_majority = cx.env.meta.placement_of(shard).is_some_and(|placement| {
            let heard = placement
                .voting_nodes()
                .filter(|node| *node == cx.env.node || cx.env.links.contains_key(node));
            2 * heard.count() <= placement.voters.len()
        });
        matches!((call.origin, call.state), (Origin::Client(_), CallState::Parked | CallState::Commit))
            && !matches!(call.request.properties().route, ServedBy::Node(_))
            && !cx.replicas.leads(shard)
            && lacks_majority
    };
    for id in cx.calls.find_all(is_stuck) {
        let may_be_executed = cx.calls[id].may_be_executed || cx.calls[id].state == CallState::Commit;
        cx.finish(id, Err(if may_be_executed { Error::OutcomeUnknown } else { Error::NoLeader }));
    }
}
