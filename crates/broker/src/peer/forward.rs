//! Routing: every peer accepts every request and forwards it to a peer that can serve it.

use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_core::meta::Changed;

use super::Peer;
use super::call::Blocked;
use super::calls::{Call, CallId, CallState, Origin};
use crate::Action;
use crate::frame::{ForwardedRequest, ForwardedResponse, Frame};
use crate::request::{Answer, Error, Request, Route};

/// Time reserved for the response to travel back, in milliseconds.
const RESPONSE_MS: u64 = 250;
/// Limit of the attempts that follow a redirect to another leader at once. Later ones wait for the next tick.
const IMMEDIATE_REDIRECTS: u32 = 4;

/// Which peer should serve a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Destination {
    Local,
    Remote(NodeId),
}

impl Peer {
    /// Serves, forwards or parks a call.
    pub(super) fn dispatch(&mut self, id: CallId) {
        let Some(call) = self.calls.get(id) else { return };
        let shard = call.request.shard(&self.meta);
        let destination = match self.destination(shard, call) {
            Ok(destination) => destination,
            Err(blocked) => return self.blocked(id, blocked),
        };
        let node = if let Destination::Remote(node) = destination { node } else { self.node };
        if !self.take_turn(id, shard, node) {
            return;
        }
        match destination {
            Destination::Local => self.serve(id, shard),
            Destination::Remote(node) => self.forward(id, node),
        }
        self.end_turn(id);
    }

    /// Decides which peer should serve a call.
    fn destination(&self, shard: ShardId, call: &Call) -> Result<Destination, Blocked> {
        if self.meta.placement_of(shard).is_none() {
            return Err(Error::UnknownTopic.into());
        }
        self.check_coordinator_call(shard, call)?;
        let route = call.request.properties().route;
        match route {
            Route::Node(node) => {
                // Requests to unknown nodes fail here.
                let is_remote = node != self.node && self.meta.members.contains_key(&node);
                return Ok(if is_remote { Destination::Remote(node) } else { Destination::Local });
            }
            Route::AnyReplica if self.can_read(shard) => return Ok(Destination::Local),
            Route::AnyReplica | Route::Leader if self.leads(shard) => return Ok(Destination::Local),
            Route::AnyReplica | Route::Leader => {}
        }
        match call.target {
            // The sender expected the leader here. Respond instead of forwarding again, so that requests cannot loop.
            Some(target) if target == self.node => Ok(Destination::Local),
            Some(target) => Ok(Destination::Remote(target)),
            None => {
                // After a failed attempt, the replica in this zone may be down.
                let in_zone = || (call.tries == 0).then(|| self.reader_in_zone(shard)).flatten();
                let reader = if route == Route::AnyReplica {
                    in_zone().or_else(|| self.nearest_reader(shard))
                } else {
                    None
                };
                let node = reader.or_else(|| self.likely_leader(shard, call.tries));
                node.map(Destination::Remote).ok_or(Blocked::Park)
            }
        }
    }

    /// The nearest other replica, if the slot has read-only replicas.
    fn nearest_reader(&self, shard: ShardId) -> Option<NodeId> {
        let placement = self.meta.placement_of(shard).filter(|placement| !placement.learners.is_empty())?;
        let cube = self.meta.cube();
        let distance = |node: &NodeId| {
            self.meta
                .members
                .get(node)
                .map(|member| (cube.distance(self.vertex, member.vertex), member.vertex))
        };
        let others = placement.replicas().map(|replica| replica.node).filter(|node| *node != self.node);
        others.filter(|node| distance(node).is_some()).min_by_key(distance)
    }

    /// The last known leader. Without one, a voter: another one for each attempt.
    fn likely_leader(&self, shard: ShardId, tries: u32) -> Option<NodeId> {
        let is_other = |node: &NodeId| *node != self.node;
        if let Some(leader) = self.shards.role(shard).and_then(|role| role.leader) {
            return Some(leader).filter(is_other);
        }
        // The shard may have a leader even if the local replica has none: only the link between them may be broken.
        // Another peer may still take this one for the leader.
        if let Some(hint) = self.leader_hints.get(&shard).copied().filter(is_other) {
            return Some(hint);
        }
        let placement = self.meta.placement_of(shard)?;
        let voters: Vec<NodeId> = placement.voters.iter().map(|voter| voter.node).filter(is_other).collect();
        if tries == 0 && placement.leader != self.node {
            return Some(placement.leader);
        }
        (!voters.is_empty()).then(|| voters[tries as usize % voters.len()])
    }

    /// Forwards a call towards a node: over a direct link if there is one, otherwise along the edges of the hypercube.
    /// Long polls always use the edges, where they are coalesced.
    fn forward(&mut self, id: CallId, target: NodeId) {
        self.leave_poll(id);
        let Some(call) = self.calls.get(id) else { return };
        let coalescing = self.coalescing_route(call, target);
        let via = coalescing.map(|(_, via)| via).or_else(|| self.next_hop(call, target));
        if via.is_some_and(|via| self.is_too_new_for(&call.request, via)) {
            return self.finish(id, Err(Error::OldLeader));
        }
        if coalescing.is_some_and(|(key, _)| self.join_poll(id, key)) {
            return;
        }
        match via {
            Some(via) => self.send_request(id, target, via),
            None => self.unreachable(id, target),
        }
    }

    /// The next peer on the way to a node: the node itself if it is connected, otherwise a neighbour in the hypercube.
    fn next_hop(&self, call: &Call, target: NodeId) -> Option<NodeId> {
        if call.is_forwarded() && call.ttl == 0 {
            return None;
        }
        if self.links.contains_key(&target) {
            return Some(target);
        }
        let cube = self.meta.cube();
        let to = self.meta.members.get(&target)?.vertex;
        let usable = |vertex: Vertex| {
            self.meta.member_at(vertex).is_some_and(|member| self.links.contains_key(&member.node))
        };
        let straight = self.tree_hop(to).filter(|hop| usable(*hop) && !call.path.contains(hop));
        let hop = straight.or_else(|| cube.detour(self.vertex, to, &call.path, usable))?;
        self.meta.member_at(hop).map(|member| member.node)
    }

    fn send_request(&mut self, id: CallId, target: NodeId, via: NodeId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let properties = call.request.properties();
        assert!(
            properties.retry_safe || !call.may_be_executed,
            "a request that may be executed is sent again"
        );
        let timeout_ms = call.deadline_ms.saturating_sub(self.now.mono_ms);
        let mut request = call.request.clone();
        if let Request::Pull(pull) = &mut request {
            pull.may_lag &= self.meta.feature_level >= feature::ZONES;
        }
        // Leave time for an empty response to travel back before the deadline.
        let wait_max_ms = timeout_ms.saturating_sub(RESPONSE_MS);
        request.limit_wait_ms(u32::try_from(wait_max_ms).unwrap_or(u32::MAX));
        let ttl = if call.is_forwarded() {
            call.ttl - 1
        } else {
            u16::try_from(self.meta.cube().ttl()).unwrap_or(u16::MAX)
        };
        let forwarded = ForwardedRequest {
            id,
            target,
            path: call.path.clone(),
            ttl,
            timeout_ms: u32::try_from(timeout_ms).unwrap_or(u32::MAX),
            request,
            order: call.order,
        };
        call.may_be_executed |= properties.mutates;
        call.tries += 1;
        self.calls.set_state(id, CallState::Forwarded(via));
        self.limit_attempt(id);
        self.actions.push(Action::Send { to: via, frame: Frame::Request(forwarded) });
    }

    /// Handles a call for a node that cannot be reached.
    fn unreachable(&mut self, id: CallId, target: NodeId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        if call.is_forwarded() {
            // `NotLeader` lets the first peer try another route.
            let error = if call.may_be_executed { Error::OutcomeUnknown } else { Error::NotLeader(None) };
            return self.finish(id, Err(error));
        }
        call.tries += 1;
        self.leader_hints.retain(|_, node| *node != target);
        self.park(id);
    }

    /// Handles a request from another peer.
    pub(super) fn forwarded_request(&mut self, from: NodeId, forwarded: ForwardedRequest) {
        let ForwardedRequest { id, target, mut path, ttl, timeout_ms, request, order } = forwarded;
        path.push(self.vertex);
        let deadline_ms = self.now.mono_ms + u64::from(timeout_ms);
        let mut call = Call::new(Origin::Peer(from, id), request, deadline_ms, path);
        call.ttl = ttl;
        call.target = Some(target);
        call.order = order;
        self.start_call(call);
    }

    /// Handles the response to a forwarded call.
    pub(super) fn forwarded_response(&mut self, from: NodeId, response: ForwardedResponse) {
        let ForwardedResponse { id, result, path } = response;
        let Some(call) = self.calls.get_mut(id).filter(|call| call.state == CallState::Forwarded(from))
        else {
            return;
        };
        let shard = call.request.shard(&self.meta);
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
                self.park(id);
                if retry_now {
                    self.retry_now(id);
                }
            }
            Err(Error::OutOfOrder { leader, term }) if !call.is_forwarded() => {
                call.may_be_executed = false;
                let retry_now = call.tries < IMMEDIATE_REDIRECTS;
                self.leader_hints.insert(shard, leader);
                self.pipelines.set_term(shard, term);
                self.park(id);
                if retry_now {
                    self.retry_now(id);
                }
            }
            result => {
                self.update_leader_hint(shard, &result, &path);
                self.complete_poll(id, &result, &path);
                self.finish_with_path(id, result, path);
            }
        }
    }

    /// Updates the leader hint from a response that only a leader can send.
    fn update_leader_hint(&mut self, shard: ShardId, result: &Result<Answer, Error>, path: &[Vertex]) {
        let by_leader = !matches!(
            result,
            Err(_)
                | Ok(Answer::Pulled { .. }
                    | Answer::NodeStatus(_)
                    | Answer::MetadataStatus(_)
                    | Answer::Changed(Changed::MetadataRecovered { .. }))
        );
        let server = path.last().and_then(|vertex| self.meta.member_at(*vertex)).map(|member| member.node);
        if let (true, Some(node)) = (by_leader, server) {
            self.leader_hints.insert(shard, node);
        }
    }

    /// Handles a broken link: retries the calls that were forwarded over it, or fails them if a retry is not safe.
    pub(super) fn link_down(&mut self, node: NodeId) {
        self.links.remove(&node);
        self.broken_links.insert(node, self.ticks);
        for origin in self.calls.reads_of(node) {
            self.cancel(origin);
        }
        self.leader_hints.retain(|_, hint| *hint != node);
        for id in self.calls.find_all(|call| call.state == CallState::Forwarded(node)) {
            if self.calls.get(id).is_some_and(|call| call.request.properties().retry_safe) {
                self.park(id);
            } else {
                self.finish(id, Err(Error::OutcomeUnknown));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;

    use super::super::tests::{TestCluster, batch, call, publish, pull};
    use super::*;
    use crate::request::{Pull, StartPosition, TopicRef};

    #[test]
    fn publishes_go_to_the_leader_and_pulls_to_any_replica() {
        let mut cluster = TestCluster::new(4);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let follower = cluster.follower(shard);
        let outside = cluster.peers.iter().find(|(_, peer)| !peer.slots.contains_key(&shard));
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
                let destination = cluster.peers[&node].destination(shard, &call);
                assert_eq!(destination, Ok(expected), "{node}: {:?}", call.request);
            }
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
            assert_eq!(cluster.peers[&follower].destination(shard, &call), Ok(expected));
        }
    }

    #[test]
    fn without_a_known_leader_each_attempt_tries_another_voter() {
        let mut cluster = TestCluster::new(4);
        let topic = cluster.create_topic("orders");
        let (shard, leader) = cluster.slot_of(&topic);
        let outside = cluster.peers.values_mut().find(|peer| !peer.slots.contains_key(&shard)).unwrap();
        outside.leader_hints.clear();
        let mut call = call(publish(&topic, batch(1, 0, 1)));
        let mut tried = std::collections::BTreeSet::new();
        for tries in 0..4 {
            call.tries = tries;
            let Ok(Destination::Remote(node)) = outside.destination(shard, &call) else { panic!("{call:?}") };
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
        let outside = cluster.peers.values_mut().find(|peer| !peer.slots.contains_key(&shard)).unwrap();
        outside.leader_hints.insert(shard, outside.node);
        let call = call(publish(&topic, batch(1, 0, 1)));
        assert_eq!(outside.destination(shard, &call), Ok(Destination::Remote(leader)));
    }

    #[test]
    fn requests_take_a_direct_link_or_a_way_without_loops() {
        let mut cluster = TestCluster::new(4);
        // The vertices 0 to 3 belong to the nodes 1 to 4.
        let peer = cluster.peers.get_mut(&NodeId(1)).unwrap();
        let topic = TopicRef { name: "orders".parse().unwrap(), id: TopicId(1), version: 1 };
        let mut call = call(publish(&topic, batch(1, 0, 1)));
        assert_eq!(peer.next_hop(&call, NodeId(4)), Some(NodeId(4)));
        peer.links.remove(&NodeId(4));
        let neighbour = peer.next_hop(&call, NodeId(4)).unwrap();
        assert!([NodeId(2), NodeId(3)].contains(&neighbour));
        call.path.push(Vertex(u16::try_from(neighbour.0 - 1).unwrap()));
        let other = peer.next_hop(&call, NodeId(4)).unwrap();
        assert_eq!(neighbour.0 + other.0, 5, "the other neighbour");
        call.origin = Origin::Peer(NodeId(2), 1);
        assert_eq!(peer.next_hop(&call, NodeId(4)), None, "the request has no hops left");
    }
}
