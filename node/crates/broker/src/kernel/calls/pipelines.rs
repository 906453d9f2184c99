//! Keeps the publishes of one connection to one partition in their order, while several of them are in flight.
//!
//! The peer of the connection sends a publish only if all earlier ones are complete, or are in flight to the same leader in the
//! same term. A publish that returns without effect waits for those in flight, and then all are sent again in order.
//!
//! The leader accepts a forwarded publish only in its place, see [`PublishOrder`]. So neither a lost frame nor a late one can
//! change the order. Below [`feature::PUBLISH_ORDER`], only one publish of a pipeline is forwarded at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId};
use hcube_protocol::frame::PublishOrder;
use hcube_protocol::request::Request;
use hcube_protocol::{ConnectionId, PartitionId};

use super::call::{Call, CallId, CallState};

type PipelineKey = (ConnectionId, PartitionId);

/// The pipelines of this peer's connections.
#[derive(Debug)]
pub(crate) struct Pipelines {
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
        // Only the publishes of a connection have an order.
        let Some(key) = key_of(call) else { return };
        let pipeline = self.all.entry(key).or_default();
        if pipeline.remove_in_flight(id) {
            pipeline.last = None;
        }
        pipeline.waiting.insert(id);
    }

    /// Whether a call may go to this leader now. If it belongs to a pipeline, it is then in flight and has its [`PublishOrder`].
    pub fn take_turn(&mut self, id: CallId, call: &mut Call, number: u64, target: TurnTarget) -> bool {
        let Some(key) = key_of(call) else { return true };
        let TurnTarget { shard, leader, local_term, has_order } = target;
        let is_numbered = local_term.is_none() && has_order;
        let term = local_term.or_else(|| self.terms.get(&shard).copied()).unwrap_or_default();
        let pipeline = self.all.get_mut(&key).expect("a pipeline lasts as long as its calls");
        let before = pipeline.last.filter(|last| (last.leader, last.term) == (leader, term));
        let before = before.filter(|_| !pipeline.in_flight.is_empty());
        if pipeline.waiting.first() != Some(&id) || (before.is_none() && !pipeline.in_flight.is_empty()) {
            return false;
        }

        pipeline.waiting.remove(&id);
        pipeline.in_flight.push_back(id);
        pipeline.last = (local_term.is_some() || is_numbered).then_some(Attempt { leader, term, number });

        call.order = is_numbered.then(|| PublishOrder {
            sender: self.sender,
            number,
            after: before.map(|before| before.number),
            term,
            may_begin_anywhere: call.may_begin_anywhere(),
        });
        true
    }

    pub fn end_turn(&mut self, call: &Call) {
        // Only the publishes of a connection have an order.
        let Some(key) = key_of(call) else { return };
        let pipeline = self.all.get_mut(&key).expect("a pipeline lasts as long as its calls");
        if !matches!(call.state, CallState::Commit | CallState::Forwarded(_)) {
            pipeline.last = None;
        } else if !pipeline.waiting.is_empty() {
            self.due.push(key);
        }
    }

    /// Returns false if the call belongs to no pipeline.
    pub fn retry(&mut self, call: &Call) -> bool {
        key_of(call).inspect(|key| self.due.push(*key)).is_some()
    }

    /// A waiting publish whose turn may have come.
    pub fn take_due(&mut self) -> Option<CallId> {
        std::iter::from_fn(|| self.due.pop()).find_map(|key| self.all.get(&key)?.waiting.first().copied())
    }

    /// Records that a call is complete or cancelled.
    pub fn remove(&mut self, id: CallId, call: &Call) {
        // Only the publishes of a connection have an order.
        let Some(key) = key_of(call) else { return };
        let pipeline = self.all.get_mut(&key).expect("a pipeline lasts as long as its calls");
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

/// Where a call is about to go.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TurnTarget {
    pub shard: ShardId,
    pub leader: NodeId,
    /// Only if the leader is this peer.
    pub local_term: Option<u64>,
    /// Whether other peers know [`PublishOrder`].
    pub has_order: bool,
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

#[cfg(test)]
mod tests;
