//! Connects the partitions of Kafka's groups that this peer leads with its [coordinator](crate::coordinator).

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId, TopicId};
use hcube_core::topic::{kafka_groups_topic, slot_of};

use super::Peer;
use super::call::Blocked;
use super::calls::{Call, CallId, CallState, Origin};
use crate::command::PartitionId;
use crate::coordinator::{BODY_BYTES_MAX, CoordinatorEpoch, CoordinatorInput, CoordinatorOutput};
use crate::frame::Frame;
use crate::request::{Answer, Error, Request, StoredBatch, TopicRef};
use crate::slot::PartitionState;
use crate::{Action, Now};

/// How long the first attempts of a request wait for another peer, in milliseconds. A paused leader is replaced long before its
/// link breaks.
const ATTEMPT_MS: u64 = 1_500;
/// Later attempts have no such limit, because the leader may only be slow.
const SHORT_ATTEMPTS: u32 = 3;
/// A peer without events for this many milliseconds was suspended.
const SUSPENDED_MS: u64 = 3_000;
/// Milliseconds in which a peer reads the requests that have arrived during its suspension.
const BACKLOG_MS: u64 = 500;
/// Timeout of the coordinator's requests to other shards, in milliseconds.
const REMOTE_TIMEOUT_MS: u64 = 10_000;

/// The partitions whose groups this peer coordinates.
#[derive(Debug, Default)]
pub(super) struct CoordinatedPartitions {
    all: BTreeMap<u16, CoordinatedPartition>,
    last_epoch: u64,
    /// Until this time, new requests may be much older than they seem.
    backlog_until_ms: u64,
}

#[derive(Debug, Clone, Copy)]
struct CoordinatedPartition {
    epoch: CoordinatorEpoch,
    topic: TopicId,
    shard: ShardId,
    term: u64,
}

impl CoordinatedPartitions {
    pub fn detect_suspension(&mut self, before: Now, now: Now) {
        if now.mono_ms > before.mono_ms + SUSPENDED_MS {
            self.backlog_until_ms = now.mono_ms + BACKLOG_MS;
        }
    }

    fn contains(&self, (topic, partition): PartitionId) -> bool {
        self.all.get(&partition).is_some_and(|led| led.topic == topic)
    }
}

impl Peer {
    /// Reports the partitions that this peer has begun or ceased to lead.
    pub(super) fn update_coordinated(&mut self) {
        let topic = self.meta.topic(&kafka_groups_topic()).cloned();
        let is_led = |led: &CoordinatedPartition| {
            topic.as_ref().is_some_and(|topic| topic.id == led.topic)
                && self.ready_term(led.shard) == Some(led.term)
        };
        let ended: Vec<_> = self.coordinated.all.values().filter(|led| !is_led(led)).copied().collect();
        for led in ended {
            self.resign(led.epoch);
        }
        let Some(topic) = topic else { return };
        for partition in 0..topic.partitions {
            let shard = slot_of(&topic.name, partition, self.meta.slots).into();
            let is_new = !self.coordinated.all.contains_key(&partition);
            let Some(term) = self.ready_term(shard).filter(|_| is_new) else { continue };
            self.coordinated.last_epoch += 1;
            let epoch = CoordinatorEpoch { partition, number: self.coordinated.last_epoch };
            self.coordinated
                .all
                .insert(partition, CoordinatedPartition { epoch, topic: topic.id, shard, term });
            let state =
                self.slots.get(&shard).and_then(|replica| replica.slot.partition((topic.id, partition)));
            let end = state.map_or(0, PartitionState::next_offset);
            let topic = TopicRef { name: topic.name.clone(), id: topic.id, version: topic.version };
            self.actions.push(Action::Coordinator(CoordinatorInput::Elected { epoch, topic, end }));
        }
    }

    fn ready_term(&self, shard: ShardId) -> Option<u64> {
        self.leadership(shard)?.term.filter(|_| self.is_ready_leader(shard))
    }

    /// The entries of the open requests are committed before those of the next leader, or never. So it can serve them again.
    fn resign(&mut self, epoch: CoordinatorEpoch) {
        let partition = epoch.partition;
        self.coordinated.all.remove(&partition);
        self.cancel(Origin::Coordinator(epoch));
        self.actions.push(Action::Coordinator(CoordinatorInput::Resigned { partition }));
        for id in self.calls.find_all(|call| call.state == CallState::Coordinator(partition)) {
            self.park(id);
        }
    }

    pub(super) fn tick_coordinator(&mut self) {
        self.update_coordinated();
        for (partition, led) in &self.coordinated.all {
            let retention_ms = self.clocks.retention_ms.get(&led.shard).copied();
            self.actions
                .push(Action::Coordinator(CoordinatorInput::Tick { partition: *partition, retention_ms }));
        }
    }

    /// Passes a committed batch on, if it belongs to the coordinator.
    pub(super) fn batch_committed(&mut self, partition: PartitionId, batch: impl FnOnce() -> StoredBatch) {
        if self.coordinated.contains(partition) {
            let input = CoordinatorInput::Committed { partition: partition.1, batch: batch() };
            self.actions.push(Action::Coordinator(input));
        }
    }

    /// Passes a request on. Without a coordinator yet, it waits for the next tick.
    pub(super) fn coordinate(&mut self, id: CallId) {
        let Some(Request::Coordinate { topic, partition, body, .. }) =
            self.calls.get(id).map(|call| &call.request)
        else {
            return;
        };
        if !self.coordinated.contains((topic.id, *partition)) {
            return self.park(id);
        }
        let partition = *partition;
        let input = CoordinatorInput::Request { partition, call: id, body: Bytes::clone(body) };
        self.calls.set_state(id, CallState::Coordinator(partition));
        self.actions.push(Action::Coordinator(input));
    }

    pub(super) fn coordinator_output(&mut self, output: CoordinatorOutput) {
        match output {
            CoordinatorOutput::Respond { call: id, body } => {
                let Some(call) =
                    self.calls.get(id).filter(|call| matches!(call.state, CallState::Coordinator(_)))
                else {
                    return;
                };
                let fits = !call.is_forwarded() || body.len() <= BODY_BYTES_MAX;
                let too_large = || Error::Invalid("the response is too large for another peer".to_owned());
                self.finish(id, fits.then_some(Answer::Coordinated(body)).ok_or_else(too_large));
            }
            CoordinatorOutput::Request { epoch, request } => {
                if self.coordinated.all.get(&epoch.partition).is_some_and(|led| led.epoch == epoch) {
                    // An append ends with its commit or with the leadership, so its outcome is never unknown.
                    let deadline_ms =
                        if is_local(&request) { u64::MAX } else { self.now.mono_ms + REMOTE_TIMEOUT_MS };
                    self.start_call(Call::new(
                        Origin::Coordinator(epoch),
                        request,
                        deadline_ms,
                        vec![self.vertex],
                    ));
                }
            }
        }
    }

    /// Refuses the calls that must not reach a coordinator or its log any more.
    pub(super) fn check_coordinator_call(&self, shard: ShardId, call: &Call) -> Result<(), Blocked> {
        match (call.origin, &call.request) {
            (Origin::Coordinator(_), request) if is_local(request) && !self.is_ready_leader(shard) => {
                Err(Error::NotLeader(None).into())
            }
            // Its client may have given up, and gone on through another peer. A sender that still waits repeats it.
            (
                Origin::Client(_) | Origin::Peer(..),
                Request::Coordinate { is_read: false, .. } | Request::Transact { .. },
            ) if self.now.mono_ms < self.coordinated.backlog_until_ms => {
                Err(if call.is_forwarded() { Error::NotLeader(None) } else { Error::Overloaded }.into())
            }
            _ => Ok(()),
        }
    }

    /// Whether a request would be sent to a peer that cannot decode it.
    pub(super) fn is_too_new_for(&self, request: &Request, via: NodeId) -> bool {
        let level = self.links.get(&via).copied().unwrap_or_default().max(self.meta.feature_level);
        matches!(request, Request::Coordinate { .. }) && level < feature::KAFKA_COORDINATOR
    }

    /// Limits the time that a forwarded request waits for a coordinator, or for the name of one.
    pub(super) fn limit_attempt(&mut self, id: CallId) {
        let Some(call) = self.calls.get(id).filter(|call| !call.is_forwarded()) else { return };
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
            let wake_ms = if call.tries <= SHORT_ATTEMPTS { self.now.mono_ms + ATTEMPT_MS } else { u64::MAX };
            self.calls.wake_at(id, wake_ms);
        }
    }

    /// Ends an attempt whose time is over. The next one goes to another voter, which may know a new leader.
    pub(super) fn end_attempt(&mut self, id: CallId) {
        self.calls.wake_at(id, u64::MAX);
        let Some(call @ Call { state: CallState::Forwarded(silent), .. }) = self.calls.get(id) else {
            return;
        };
        let (shard, silent) = (call.request.shard(&self.meta), *silent);
        let is_other = |node: &NodeId| ![silent, self.node].contains(node) && self.links.contains_key(node);
        let other =
            self.meta.placement_of(shard).and_then(|placement| placement.voting_nodes().find(is_other));
        self.leader_hints.extend(other.map(|other| (shard, other)));
        self.actions.push(Action::Send { to: silent, frame: Frame::Cancel(id) });
        self.park(id);
    }
}

/// Whether a request of the coordinator concerns its own partition.
fn is_local(request: &Request) -> bool {
    !matches!(request, Request::RegisterPublisher { .. })
}
