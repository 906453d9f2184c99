//! Routing: every peer accepts every request and forwards it to a peer that can serve it.

mod attempts;
mod coalesce;
mod silence;
mod zones;

use std::collections::BTreeMap;

use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_metadata::Changed;
use hcube_protocol::frame::{ForwardedRequest, ForwardedResponse, FrameFormat};
use hcube_protocol::request::{Answer, Error, Request, ServedBy, StartPosition};
use hcube_protocol::{Action, Frame};

use self::attempts::limit_attempt;
use self::coalesce::Coalescer;
use self::zones::TreeRoutes;
use crate::kernel::calls::call::{Blocked, Call, CallId, CallState, Origin, PollKey, PollParams};
use crate::kernel::calls::pipelines::TurnTarget;
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

/// Time reserved for the response to travel back, in milliseconds.
const RESPONSE_MS: u64 = 250;
/// Limit of the attempts that follow a redirect to another leader at once. Later ones wait for the next tick.
const IMMEDIATE_REDIRECTS: u32 = 4;
/// Peers without a replica pass on their hints, which may lead in a circle after moves. So one of this many attempts ignores a hint
/// to such a peer. The others follow it, because the local placement may be old.
const HINT_ATTEMPTS: u32 = 8;

/// Which peer should serve a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Destination {
    Local,
    Remote(NodeId),
}

#[derive(Debug, Default)]
pub(crate) struct Router {
    /// The node that last responded as leader of each shard.
    pub leader_hints: BTreeMap<ShardId, NodeId>,
    pub coalescer: Coalescer,
    routes: TreeRoutes,
    /// Until this time, new requests may be much older than they seem.
    backlog_until_ms: u64,
}

impl Router {
    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        match *notice {
            PeerNotice::Tick => {
                if self.routes.update_zones(cx) {
                    // While peers had different routes, polls may have begun to wait for each other in a cycle.
                    self.coalescer.separate_polls(cx);
                }
                self.coalescer.expire_recent_responses(cx);
                silence::release_clients(cx);
            }
            PeerNotice::Silent(node) => self.link_silent(cx, node),
            PeerNotice::PollEnded { call, key: Some(key), .. } => self.coalescer.release(cx, key, call),
            _ => {}
        }
    }

    /// Forwards, parks or fails a call. Returns true instead if this peer has to serve it.
    pub fn dispatch(&mut self, cx: &mut Context<'_>, id: CallId, shard: ShardId) -> bool {
        let (leader, local_term) = match self.destination(cx, shard, &cx.calls[id]) {
            Ok(Destination::Local) => {
                (cx.env.node, Some(cx.replicas.shards().role(shard).map_or(0, |role| role.term)))
            }
            Ok(Destination::Remote(node)) => (node, None),
            Err(blocked) => {
                cx.blocked(id, blocked);
                return false;
            }
        };
        let has_order = cx.env.meta.feature_level >= feature::PUBLISH_ORDER;
        if !cx.calls.take_turn(id, TurnTarget { shard, leader, local_term, has_order }) {
            return false;
        }
        if local_term.is_none() {
            self.forward(cx, id, leader);
            cx.calls.end_turn(id);
        }
        local_term.is_some()
    }

    /// Decides which peer should serve a call.
    fn destination(&self, cx: &Context<'_>, shard: ShardId, call: &Call) -> Result<Destination, Blocked> {
        if cx.env.meta.placement_of(shard).is_none() {
            return Err(Error::UnknownTopic.into());
        }
        self.check_late_call(cx, shard, call)?;
        let route = call.request.properties().route;
        match route {
            ServedBy::Node(node) => {
                // Requests to unknown nodes fail here.
                // The metadata of a damaged peer may be older than its links.
                let is_witness = matches!(call.origin, Origin::Witness(..) | Origin::Survey(..));
                let is_remote =
                    node != cx.env.node && (is_witness || cx.env.meta.members.contains_key(&node));
                return Ok(if is_remote { Destination::Remote(node) } else { Destination::Local });
            }
            ServedBy::AnyReplica if cx.replicas.can_read(shard) => return Ok(Destination::Local),
            ServedBy::AnyReplica | ServedBy::Leader if cx.replicas.leads(shard) => {
                return Ok(Destination::Local);
            }
            ServedBy::AnyReplica | ServedBy::Leader => {}
        }
        match call.target {
            // The sender expected the leader here. Respond instead of forwarding again, so that requests cannot loop.
            Some(target) if target == cx.env.node => Ok(Destination::Local),
            Some(target) => Ok(Destination::Remote(target)),
            None => {
                // After a failed attempt, the replica in this zone may be down.
                let in_zone = || (call.tries == 0).then(|| self.routes.reader_in_zone(cx, shard)).flatten();
                let reader = if route == ServedBy::AnyReplica {
                    in_zone().or_else(|| nearest_reader(cx, shard))
                } else {
                    None
                };
                let node = reader.or_else(|| self.likely_leader(cx, shard, call.tries));
                node.map(Destination::Remote).ok_or(Blocked::Park)
            }
        }
    }

    /// The last known leader. Without one, a voter: another one for each attempt.
    fn likely_leader(&self, cx: &Context<'_>, shard: ShardId, tries: u32) -> Option<NodeId> {
        let is_other = |node: &NodeId| *node != cx.env.node;
        if let Some(leader) = cx.replicas.shards().role(shard).and_then(|role| role.leader) {
            return Some(leader).filter(is_other);
        }
        let placement = cx.env.meta.placement_of(shard)?;
        // The shard may have a leader even if the local replica has none: only the link between them may be broken.
        // Another peer may still take this one for the leader.
        if let Some(hint) = self.leader_hints.get(&shard).copied().filter(is_other)
            && (!(tries + 1).is_multiple_of(HINT_ATTEMPTS) || placement.replica_on(hint).is_some())
        {
            return Some(hint);
        }
        let voters: Vec<NodeId> = placement.voters.iter().map(|voter| voter.node).filter(is_other).collect();
        let is_well = |node: &NodeId| !cx.env.vitals.is_ill(*node) && !cx.env.vitals.is_silent(*node);
        let mut candidates = [placement.leader].into_iter().chain(voters.iter().copied());
        if tries == 0
            && let Some(node) = candidates.find(|node| is_other(node) && is_well(node))
        {
            return Some(node);
        }
        (!voters.is_empty()).then(|| voters[tries as usize % voters.len()])
    }

    /// Forwards a call towards a node: over a direct link if there is one, otherwise along the edges of the hypercube.
    /// Long polls always use the edges, where they are coalesced.
    fn forward(&mut self, cx: &mut Context<'_>, id: CallId, target: NodeId) {
        self.coalescer.leave_poll(cx, id);
        let call = &cx.calls[id];
        let coalescing = self.coalescing_route(cx, call, target);
        let via = coalescing.map(|(_, via)| via).or_else(|| self.next_hop(cx, call, target));
        if let Some(Err(blocked)) = via.map(|via| cx.check_level(&call.request, via)) {
            return cx.blocked(id, blocked);
        }
        if coalescing.is_some_and(|(key, _)| self.coalescer.join_poll(cx, id, key)) {
            return;
        }
        match via {
            Some(via) => send_request(cx, id, target, via),
            None => self.unreachable(cx, id, target),
        }
    }

    /// The next peer on the way to a node: the node itself if it is connected, otherwise a neighbour in the hypercube.
    fn next_hop(&self, cx: &Context<'_>, call: &Call, target: NodeId) -> Option<NodeId> {
        if call.is_forwarded() && call.ttl == 0 {
            return None;
        }
        if cx.env.links.contains_key(&target) {
            return Some(target);
        }
        let cube = cx.env.meta.cube();
        let to = cx.env.meta.members.get(&target)?.vertex;
        let usable = |vertex: Vertex| {
            cx.env.meta.member_at(vertex).is_some_and(|member| cx.env.links.contains_key(&member.node))
        };
        let is_well = |vertex: Vertex| {
            usable(vertex)
                && cx.env.meta.member_at(vertex).is_some_and(|member| !cx.env.vitals.is_ill(member.node))
        };
        let straight = self.routes.tree_hop(cx, to).filter(|hop| is_well(*hop) && !call.path.contains(hop));
        let hop = straight
            .or_else(|| cube.detour(cx.env.vertex, to, &call.path, is_well))
            .or_else(|| cube.detour(cx.env.vertex, to, &call.path, usable))?;
        cx.env.meta.member_at(hop).map(|member| member.node)
    }

    /// Handles a call for a node that cannot be reached.
    fn unreachable(&mut self, cx: &mut Context<'_>, id: CallId, target: NodeId) {
        let call = &mut cx.calls[id];
        if call.is_forwarded() {
            // `NotLeader` lets the first peer try another route.
            let error = if call.may_be_executed { Error::OutcomeUnknown } else { Error::NotLeader(None) };
            return cx.finish(id, Err(error));
        }
        call.tries += 1;
        self.leader_hints.retain(|_, node| *node != target);
        cx.park(id);
    }

    /// Handles the response to a forwarded call.
    pub fn forwarded_response(&mut self, cx: &mut Context<'_>, from: NodeId, response: ForwardedResponse) {
        let ForwardedResponse { id, result, path, .. } = response;
        // The call has ended, or a later attempt went to another node.
        let Some(call) = cx.calls.get_mut(id).filter(|call| call.state == CallState::Forwarded(from)) else {
            return;
        };
        let shard = call.request.shard(&cx.env.meta);
        match result {
            Err(Error::NotLeader(leader)) if !call.is_forwarded() => {
                // Nothing was executed, so the call can be retried elsewhere.
                call.may_be_executed = false;
                if let Request::Pull(pull) = &mut call.request {
                    pull.leader = true;
                }
                let retry_now = leader.is_some() && call.tries < IMMEDIATE_REDIRECTS;
                match leader {
                    Some(leader) => self.leader_hints.insert(shard, leader),
                    None => self.leader_hints.remove(&shard),
                };
                if retry_now && !cx.env.is_removed() {
                    cx.calls.retry(id);
                } else {
                    cx.park(id);
                }
            }
            Err(Error::OutOfOrder { leader, term }) if !call.is_forwarded() => {
                call.may_be_executed = false;
                let retry_now = call.tries < IMMEDIATE_REDIRECTS;
                self.leader_hints.insert(shard, leader);
                cx.calls.pipelines.set_term(shard, term);
                if retry_now && !cx.env.is_removed() {
                    cx.calls.retry(id);
                } else {
                    cx.park(id);
                }
            }
            result => {
                self.update_leader_hint(cx, shard, &result, &path);
                self.coalescer.complete_poll(cx, id, &result, &path);
                cx.finish_with_path(id, result, path);
            }
        }
    }

    /// Updates the leader hint from a response that only a leader can send.
    fn update_leader_hint(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        result: &Result<Answer, Error>,
        path: &[Vertex],
    ) {
        let by_leader = !matches!(
            result,
            Err(_)
                | Ok(Answer::Pulled { .. }
                    | Answer::NodeStatus(_)
                    | Answer::NodeHealth(_)
                    | Answer::CompactedRecords { .. }
                    | Answer::Damage(_)
                    | Answer::Witness(_)
                    | Answer::ArchiveRound(_)
                    | Answer::MetadataStatus(_)
                    | Answer::Changed(Changed::MetadataRecovered { .. }))
        );
        let server = path.last().and_then(|vertex| cx.env.meta.member_at(*vertex)).map(|member| member.node);
        if let (true, Some(node)) = (by_leader, server) {
            self.leader_hints.insert(shard, node);
        }
    }

    /// Handles a broken link: retries the calls that were forwarded over it, or fails them if a retry is not safe.
    pub fn link_down(&mut self, cx: &mut Context<'_>, node: NodeId) {
        for origin in cx.calls.reads_of(node) {
            cx.cancel(origin);
        }
        self.take_back_calls(cx, node);
    }

    fn take_back_calls(&mut self, cx: &mut Context<'_>, node: NodeId) {
        self.leader_hints.retain(|_, hint| *hint != node);
        for id in cx.calls.find_all(|call| call.state == CallState::Forwarded(node)) {
            if cx.calls[id].request.properties().retry_safe {
                cx.park(id);
            } else {
                cx.finish(id, Err(Error::OutcomeUnknown));
            }
        }
    }

    /// The key and the next hop of a poll that can be coalesced. Returns `None` for other requests, and for polls that
    /// need a detour.
    fn coalescing_route(&self, cx: &Context<'_>, call: &Call, target: NodeId) -> Option<(PollKey, NodeId)> {
        let Request::Pull(pull) = &call.request else { return None };
        let StartPosition::Offset(from) = pull.from else { return None };
        let ttl_expired = call.is_forwarded() && call.ttl == 0;
        if pull.wait_ms == 0 || pull.leader || pull.replica.is_some() || ttl_expired {
            return None;
        }
        let to = cx.env.meta.members.get(&target)?.vertex;
        let hop = self.routes.tree_hop(cx, to).filter(|hop| !call.path.contains(hop))?;
        let via = cx.env.meta.member_at(hop).map(|member| member.node)?;
        let params = PollParams {
            partition: (pull.topic.id, pull.partition),
            max_records: pull.max_records,
            max_bytes: pull.max_bytes,
            isolation: pull.isolation,
        };
        let is_usable = cx.env.links.contains_key(&via) && (via == target || !cx.env.vitals.is_ill(via));
        is_usable.then_some((PollKey { target, params, from }, via))
    }

    /// Handles a call whose deadline has come, or whose wait for another peer is over.
    pub fn wake(&mut self, cx: &mut Context<'_>, id: CallId) {
        let call = &cx.calls[id];
        let has_time = call.deadline_ms > cx.env.now.mono_ms;
        if has_time && call.state == CallState::Coalesced {
            // Requests the current offsets.
            self.coalescer.resume_poll(cx, id);
        } else if has_time && !call.request.is_long_poll() {
            self.end_attempt(cx, id);
        } else {
            let may_be_executed = call.may_be_executed
                || matches!(
                    call.state,
                    CallState::Commit | CallState::GroupCommit | CallState::Coordinator(_)
                );
            cx.finish(id, Err(if may_be_executed { Error::OutcomeUnknown } else { Error::NoLeader }));
        }
    }
}

/// The nearest other replica, if the slot has read-only replicas.
fn nearest_reader(cx: &Context<'_>, shard: ShardId) -> Option<NodeId> {
    let placement = cx.env.meta.placement_of(shard).filter(|placement| !placement.learners.is_empty())?;
    let cube = cx.env.meta.cube();
    let distance = |node: &NodeId| {
        cx.env
            .meta
            .members
            .get(node)
            .map(|member| (cube.distance(cx.env.vertex, member.vertex), member.vertex))
    };
    let others = placement.replicas().map(|replica| replica.node).filter(|node| *node != cx.env.node);
    others.filter(|node| distance(node).is_some() && !cx.env.vitals.is_ill(*node)).min_by_key(distance)
}

fn send_request(cx: &mut Context<'_>, id: CallId, target: NodeId, via: NodeId) {
    let call = &mut cx.calls[id];
    let properties = call.request.properties();
    assert!(properties.retry_safe || !call.may_be_executed, "a request that may be executed is sent again");
    let timeout_ms = call.deadline_ms.saturating_sub(cx.env.now.mono_ms);
    let mut request = call.request.clone();
    if let Request::Pull(pull) = &mut request {
        pull.may_lag &= cx.env.meta.feature_level >= feature::ZONES;
    }
    // Leave time for an empty response to travel back before the deadline.
    let wait_max_ms = timeout_ms.saturating_sub(RESPONSE_MS);
    request.limit_wait_ms(u32::try_from(wait_max_ms).unwrap_or(u32::MAX));
    let ttl = if call.is_forwarded() {
        call.ttl - 1
    } else {
        u16::try_from(cx.env.meta.cube().ttl()).unwrap_or(u16::MAX)
    };
    let forwarded = ForwardedRequest {
        id,
        target,
        path: call.path.clone(),
        ttl,
        timeout_ms: u32::try_from(timeout_ms).unwrap_or(u32::MAX),
        request,
        order: call.order,
        format: FrameFormat::of_level(cx.env.meta.feature_level),
    };
    call.may_be_executed |= properties.mutates;
    call.tries += 1;
    cx.calls.set_state(id, CallState::Forwarded(via));
    limit_attempt(cx, id);
    cx.actions.push(Action::Send { to: via, frame: Frame::Request(forwarded) });
}

/// Handles a request from another peer.
pub(crate) fn forwarded_request(cx: &mut Context<'_>, from: NodeId, forwarded: ForwardedRequest) {
    let ForwardedRequest { id, target, mut path, ttl, timeout_ms, request, order, .. } = forwarded;
    path.push(cx.env.vertex);
    let deadline_ms = cx.env.now.mono_ms + u64::from(timeout_ms);
    let mut call = Call::new(Origin::Peer(from, id), request, deadline_ms, path);
    call.ttl = ttl;
    call.target = Some(target);
    call.order = order;
    cx.start_call(call);
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;
    use hcube_protocol::request::{Pull, StartPosition, TopicRef};

    use super::*;
    use crate::peer::Peer;
    use crate::peer::tests::{TestCluster, batch, call, publish, pull};

    fn destination_at(peer: &mut Peer, shard: ShardId, call: &Call) -> Result<Destination, Blocked> {
        peer.parts.router.destination(&peer.kernel.context(), shard, call)
    }

    #[test]
    fn publishes_go_to_the_leader_and_pulls_to_any_replica() {
        let mut cluster = TestCluster::new(4);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        let outside =
            cluster.peers.iter().find(|(_, peer)| !peer.kernel.replicas.slots().contains_key(&shard));
        let outside = *outside.expect("three of four peers have a replica").0;
        let publish = publish(&topic, batch(1, 0, 1));
        let pull = pull(&topic, StartPosition::Earliest, 0);
        let from_leader = Request::Pull(Pull { leader: true, ..pull.clone() });
        let named = Request::Pull(Pull { replica: Some(follower), ..pull.clone() });
        let (local, to_leader) = (Destination::Local, Destination::Remote(leader));
        for (request, at_leader, at_follower, at_outside) in [
            (publish, local, to_leader, to_leader),
            (Request::Pull(pull), local, local, to_leader),
            (from_leader, local, to_leader, to_leader),
            (named, Destination::Remote(follower), local, Destination::Remote(follower)),
        ] {
            let call = call(request);
            for (node, expected) in [(leader, at_leader), (follower, at_follower), (outside, at_outside)] {
                let destination = destination_at(cluster.peer(node), shard, &call);
                assert_eq!(destination, Ok(expected), "{node}: {:?}", call.request);
            }
        }
    }

    #[test]
    fn a_request_leaves_a_circle_of_old_hints() {
        let mut cluster = TestCluster::new(6);
        let topic = cluster.create_topic("orders");
        let (shard, _) = cluster.slot_of(&topic);
        let outside =
            cluster.peers.iter().filter(|(_, peer)| !peer.kernel.replicas.slots().contains_key(&shard));
        let outside: Vec<NodeId> = outside.map(|(node, _)| *node).collect();
        for (sequence, hints) in (0..).zip([[1, 2, 1], [1, 1, 1]]) {
            for (node, hint) in outside.iter().zip(hints) {
                cluster.peer(*node).parts.router.leader_hints.insert(shard, outside[hint]);
            }
            let reply = cluster.request(outside[0], publish(&topic, batch(1, sequence, 1)));
            assert!(reply.result.is_ok(), "{hints:?}: {reply:?}");
        }
    }

    #[test]
    fn a_forwarded_request_ends_at_its_target() {
        let mut cluster = TestCluster::new(3);
        let topic = cluster.create_topic("orders");
        let (shard, _) = cluster.slot_of(&topic);
        let (follower, other) = (cluster.follower(shard), NodeId(9));
        let mut call = call(publish(&topic, batch(1, 0, 1)));
        for (target, expected) in [(follower, Destination::Local), (other, Destination::Remote(other))] {
            call.target = Some(target);
            assert_eq!(destination_at(cluster.peer(follower), shard, &call), Ok(expected));
        }
    }

    #[test]
    fn without_a_known_leader_each_attempt_tries_another_voter() {
        let mut cluster = TestCluster::new(4);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let outside = cluster
            .peers
            .values_mut()
            .find(|peer| !peer.kernel.replicas.slots().contains_key(&shard))
            .unwrap();
        outside.parts.router.leader_hints.clear();
        let mut call = call(publish(&topic, batch(1, 0, 1)));
        let mut tried = std::collections::BTreeSet::new();
        for tries in 0..4 {
            call.tries = tries;
            let Ok(Destination::Remote(node)) = destination_at(outside, shard, &call) else {
                panic!("{call:?}")
            };
            assert!(tries > 0 || node == leader, "the preferred leader comes first");
            tried.insert(node);
        }
        assert_eq!(tried.len(), 3);
    }

    #[test]
    fn a_peer_does_not_forward_to_itself() {
        let mut cluster = TestCluster::new(4);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let outside = cluster
            .peers
            .values_mut()
            .find(|peer| !peer.kernel.replicas.slots().contains_key(&shard))
            .unwrap();
        outside.parts.router.leader_hints.insert(shard, outside.kernel.env.node);
        let call = call(publish(&topic, batch(1, 0, 1)));
        assert_eq!(destination_at(outside, shard, &call), Ok(Destination::Remote(leader)));
    }

    #[test]
    fn requests_take_a_direct_link_or_a_way_without_loops() {
        let mut cluster = TestCluster::new(4);
        // The vertices 0 to 3 belong to the nodes 1 to 4.
        let peer = cluster.peers.get_mut(&NodeId(1)).unwrap();
        let topic = TopicRef { name: "orders".parse().unwrap(), id: TopicId(1), version: 1 };
        let mut call = call(publish(&topic, batch(1, 0, 1)));
        assert_eq!(peer.parts.router.next_hop(&peer.kernel.context(), &call, NodeId(4)), Some(NodeId(4)));
        peer.kernel.env.links.remove(&NodeId(4));
        let neighbour = peer.parts.router.next_hop(&peer.kernel.context(), &call, NodeId(4)).unwrap();
        assert!([NodeId(2), NodeId(3)].contains(&neighbour));
        call.path.push(Vertex(u16::try_from(neighbour.0 - 1).unwrap()));
        let other = peer.parts.router.next_hop(&peer.kernel.context(), &call, NodeId(4)).unwrap();
        assert_eq!(neighbour.0 + other.0, 5, "the other neighbour");
        call.origin = Origin::Peer(NodeId(2), 1);
        assert_eq!(
            peer.parts.router.next_hop(&peer.kernel.context(), &call, NodeId(4)),
            None,
            "the request has no hops left"
        );
    }
}
