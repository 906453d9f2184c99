//! Keeps the publishes of one connection to one partition in their order, while several of them are in flight.
//!
//! The peer of the connection sends a publish only if all earlier ones are complete, or are in flight to the same leader in the
//! same term. A publish that returns without effect waits for those in flight, and then all are sent again in order.
//!
//! The leader accepts a forwarded publish only in its place, see [`PublishOrder`]. So neither a lost frame nor a late one can
//! change the order. Below [`feature::PUBLISH_ORDER`], only one publish of a pipeline is forwarded at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};

use super::Peer;
use super::calls::{Call, CallId, CallState};
use crate::frame::PublishOrder;
use crate::request::Request;
use crate::{ConnectionId, PartitionId};

/// Accepted attempts that a leader remembers of each sender. The successor of a forgotten one is sent again.
const ATTEMPTS_MAX: usize = 256;

type PipelineKey = (ConnectionId, PartitionId);

/// The pipelines of this peer's connections.
#[derive(Debug)]
pub(super) struct Pipelines {
    /// See [`PublishOrder::sender`].
    sender: u64,
    all: BTreeMap<PipelineKey, Pipeline>,
    /// Pipelines whose first waiting publish may be able to continue.
    due: Vec<PipelineKey>,
    /// The last known term of each shard that had a leader.
    terms: BTreeMap<ShardId, u64>,
}

/// The incomplete publishes of a connection to a partition. Their ids are in the order of their arrival.
#[derive(Debug, Default)]
struct Pipeline {
    in_flight: VecDeque<CallId>,
    waiting: BTreeSet<CallId>,
    /// How the last publish was sent. `None` if no other one may follow those in flight.
    last: Option<Attempt>,
}

#[derive(Debug, Clone, Copy)]
struct Attempt {
    leader: NodeId,
    term: u64,
    number: u64,
}

/// The attempts that a leader has accepted in its term, by sender, in ascending order.
#[derive(Debug, Default)]
pub(super) struct AcceptedAttempts(BTreeMap<u64, VecDeque<u64>>);

impl AcceptedAttempts {
    /// Whether the publish before this one was accepted.
    pub fn has_predecessor(&self, order: &PublishOrder) -> bool {
        let accepted = self.0.get(&order.sender);
        order.after.is_none_or(|after| accepted.is_some_and(|all| all.binary_search(&after).is_ok()))
    }

    /// Whether a later attempt of the sender was accepted. It may be the successor of this publish.
    pub fn is_overtaken(&self, order: &PublishOrder) -> bool {
        self.0.get(&order.sender).and_then(VecDeque::back).is_some_and(|last| *last >= order.number)
    }

    pub fn add(&mut self, order: &PublishOrder) {
        let accepted = self.0.entry(order.sender).or_default();
        if accepted.len() == ATTEMPTS_MAX {
            accepted.pop_front();
        }
        accepted.push_back(order.number);
    }
}

impl Pipeline {
    fn remove_in_flight(&mut self, id: CallId) -> bool {
        let at = self.in_flight.iter().position(|other| *other == id);
        at.and_then(|at| self.in_flight.remove(at)).is_some()
    }
}

impl Pipelines {
    pub fn new(sender: u64) -> Self {
        Self { sender, all: BTreeMap::new(), due: Vec::new(), terms: BTreeMap::new() }
    }

    /// Records a term in which the shard has or had a leader.
    pub fn set_term(&mut self, shard: ShardId, term: u64) {
        self.terms.insert(shard, term);
    }

    /// Records that a call is new, or has returned without effect.
    pub fn wait(&mut self, id: CallId, call: &Call) {
        let Some(key) = key_of(call) else { return };
        let pipeline = self.all.entry(key).or_default();
        if pipeline.remove_in_flight(id) {
            pipeline.last = None;
        }
        pipeline.waiting.insert(id);
    }

    /// Records that a call is complete or cancelled.
    pub fn remove(&mut self, id: CallId, call: &Call) {
        let Some(key) = key_of(call) else { return };
        let Some(pipeline) = self.all.get_mut(&key) else { return };
        if !pipeline.remove_in_flight(id) {
            pipeline.waiting.remove(&id);
        }
        if !pipeline.waiting.is_empty() {
            self.due.push(key);
        } else if pipeline.in_flight.is_empty() {
            self.all.remove(&key);
        }
    }
}

fn key_of(call: &Call) -> Option<PipelineKey> {
    let (topic, partition) = match &call.request {
        Request::Publish { topic, partition, .. } => (topic, partition),
        Request::PublishInTransaction(publish) => (&publish.topic, &publish.partition),
        _ => return None,
    };
    let connection = call.connection.filter(|_| !failpoints::is_enabled(Failpoint::PublishesOvertake))?;
    Some((connection.id, (topic.id, *partition)))
}

impl Peer {
    /// Whether a call may go to this leader now. If it belongs to a pipeline, it is then in flight and has its [`PublishOrder`].
    pub(super) fn take_turn(&mut self, id: CallId, shard: ShardId, leader: NodeId) -> bool {
        let Some(key) = self.calls.get(id).and_then(key_of) else { return true };
        let is_local = leader == self.node;
        let is_numbered = !is_local && self.meta.feature_level >= feature::PUBLISH_ORDER;
        let term = if is_local {
            self.shards.role(shard).map(|role| role.term)
        } else {
            self.pipelines.terms.get(&shard).copied()
        };
        let term = term.unwrap_or_default();
        let Some(pipeline) = self.pipelines.all.get_mut(&key) else { return true };
        let before = pipeline.last.filter(|last| (last.leader, last.term) == (leader, term));
        let before = before.filter(|_| !pipeline.in_flight.is_empty());
        if pipeline.waiting.first() != Some(&id) || (before.is_none() && !pipeline.in_flight.is_empty()) {
            return false;
        }
        let number = self.calls.new_id();
        pipeline.waiting.remove(&id);
        pipeline.in_flight.push_back(id);
        pipeline.last = (is_local || is_numbered).then_some(Attempt { leader, term, number });
        let Some(call) = self.calls.get_mut(id) else { return false };
        call.order = is_numbered.then(|| PublishOrder {
            sender: self.pipelines.sender,
            number,
            after: before.map(|before| before.number),
            term,
            may_begin_anywhere: call.may_begin_anywhere(),
        });
        true
    }

    /// Lets the next publish follow a call that was just served or forwarded.
    pub(super) fn end_turn(&mut self, id: CallId) {
        let Some(call) = self.calls.get(id) else { return };
        let Some(key) = key_of(call) else { return };
        let Some(pipeline) = self.pipelines.all.get_mut(&key) else { return };
        if !matches!(call.state, CallState::Commit | CallState::Forwarded(_)) {
            pipeline.last = None;
        } else if !pipeline.waiting.is_empty() {
            self.pipelines.due.push(key);
        }
    }

    /// Tries a call again before the next tick. In a pipeline, the first waiting publish is tried.
    pub(super) fn retry_now(&mut self, id: CallId) {
        let Some(call) = self.calls.get(id) else { return };
        match key_of(call) {
            Some(key) => {
                self.park(id);
                self.pipelines.due.push(key);
            }
            None => self.dispatch(id),
        }
    }

    /// Dispatches the waiting publishes whose turn may have come.
    pub(super) fn advance_pipelines(&mut self) {
        while let Some(key) = self.pipelines.due.pop() {
            let next = self.pipelines.all.get(&key).and_then(|pipeline| pipeline.waiting.first());
            if let Some(id) = next {
                self.dispatch(*id);
            }
        }
    }
}

#[cfg(test)]
mod tests;
