//! Connects the partitions of Kafka's groups that this peer leads with its [coordinator](hcube_protocol::coordinator).

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_core::ids::{ShardId, TopicId};
use hcube_core::topic::{Name, slot_of};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::coordinator::{
    BODY_BYTES_MAX, CoordinatorEpoch, CoordinatorInput, CoordinatorOutput, is_local,
};
use hcube_protocol::request::{Answer, Error, Request, StoredBatch, TopicRef};
use hcube_protocol::{Action, PartitionId};

use crate::kernel::calls::call::{CallId, CallState, Origin};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

/// Timeout of the coordinator's requests to other shards, in milliseconds.
const REMOTE_TIMEOUT_MS: u64 = 10_000;

/// The partitions whose groups this peer coordinates.
#[derive(Debug)]
pub(crate) struct Hosted {
    /// The internal topic.
    topic: Name,
    all: BTreeMap<u16, CoordinatedPartition>,
    last_epoch: u64,
}

#[derive(Debug, Clone, Copy)]
struct CoordinatedPartition {
    epoch: CoordinatorEpoch,
    topic: TopicId,
    shard: ShardId,
    term: u64,
}

impl Hosted {
    pub fn new(topic: Name) -> Self {
        Self { topic, all: BTreeMap::new(), last_epoch: 0 }
    }

    fn contains(&self, (topic, partition): PartitionId) -> bool {
        self.all.get(&partition).is_some_and(|led| led.topic == topic)
    }
}

impl Hosted {
    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        let input = match notice {
            PeerNotice::Tick => return self.tick_coordinator(cx),
            PeerNotice::Elected(_) | PeerNotice::Resigned(_) => return self.update_coordinated(cx),
            PeerNotice::Applied {
                command: SlotCommand::Publish { partition, base_offset, timestamp_ms, batch, .. },
                ..
            } if self.contains(*partition) => {
                let batch = StoredBatch {
                    base_offset: *base_offset,
                    timestamp_ms: *timestamp_ms,
                    batch: batch.clone(),
                };
                CoordinatorInput::Committed { partition: partition.1, batch }
            }
            PeerNotice::Answered { origin: Origin::Coordinator(epoch), result } => {
                CoordinatorInput::Reply { epoch: *epoch, result: (**result).clone() }
            }
            _ => return,
        };
        cx.actions.push(Action::Coordinator(input));
    }

    /// Reports the partitions that this peer has begun or ceased to lead.
    fn update_coordinated(&mut self, cx: &mut Context<'_>) {
        let topic = cx.env.meta.topic(&self.topic).cloned();
        let is_led = |led: &CoordinatedPartition| {
            topic.as_ref().is_some_and(|topic| topic.id == led.topic)
                && cx.replicas.ready_term(led.shard) == Some(led.term)
        };
        let ended: Vec<_> = self.all.values().filter(|led| !is_led(led)).copied().collect();
        for led in ended {
            self.resign(cx, led.epoch);
        }
        // No Kafka client has used a group yet.
        let Some(topic) = topic else { return };
        for partition in 0..topic.partitions {
            let shard = slot_of(&topic.name, partition, cx.env.meta.slots).into();
            let is_new = !self.all.contains_key(&partition);
            // Another peer leads the partition, or the coordinator has it already.
            let Some(term) = cx.replicas.ready_term(shard).filter(|_| is_new) else { continue };
            self.last_epoch += 1;
            let epoch = CoordinatorEpoch { partition, number: self.last_epoch };
            self.all.insert(partition, CoordinatedPartition { epoch, topic: topic.id, shard, term });
            let state = cx.replicas.partition(shard, (topic.id, partition));
            let end = state.map_or(0, |state| state.visible_end().0);
            let topic = TopicRef { name: topic.name.clone(), id: topic.id, version: topic.version };
            cx.actions.push(Action::Coordinator(CoordinatorInput::Elected { epoch, topic, end }));
        }
    }

    /// The entries of the open requests are committed before those of the next leader, or never. So it can serve them again.
    fn resign(&mut self, cx: &mut Context<'_>, epoch: CoordinatorEpoch) {
        let partition = epoch.partition;
        self.all.remove(&partition);
        cx.cancel(Origin::Coordinator(epoch));
        cx.actions.push(Action::Coordinator(CoordinatorInput::Resigned { partition }));
        for id in cx.calls.find_all(|call| call.state == CallState::Coordinator(partition)) {
            cx.park(id);
        }
    }

    fn tick_coordinator(&mut self, cx: &mut Context<'_>) {
        self.update_coordinated(cx);
        for (partition, led) in &self.all {
            let retention_ms = cx.replicas.retention_ms(led.shard);
            cx.actions
                .push(Action::Coordinator(CoordinatorInput::Tick { partition: *partition, retention_ms }));
        }
    }

    /// Passes a request on. Without a coordinator yet, it waits for the next tick.
    pub fn coordinate(&mut self, cx: &mut Context<'_>, id: CallId) {
        let Request::Coordinate { topic, partition, body, .. } = &cx.calls[id].request else {
            unreachable!("another request")
        };
        if !self.contains((topic.id, *partition)) {
            return cx.park(id);
        }
        let partition = *partition;
        let input = CoordinatorInput::Request { partition, call: id, body: Bytes::clone(body) };
        cx.calls.set_state(id, CallState::Coordinator(partition));
        cx.actions.push(Action::Coordinator(input));
    }

    pub fn coordinator_output(&mut self, cx: &mut Context<'_>, output: CoordinatorOutput) {
        match output {
            CoordinatorOutput::Respond { call: id, body } => {
                // The call has timed out or was cancelled, or its leadership has ended.
                let Some(call) =
                    cx.calls.get(id).filter(|call| matches!(call.state, CallState::Coordinator(_)))
                else {
                    return;
                };
                let fits = !call.is_forwarded() || body.len() <= BODY_BYTES_MAX;
                let too_large = || Error::Invalid("the response is too large for another peer".to_owned());
                cx.finish(id, fits.then_some(Answer::Coordinated(body)).ok_or_else(too_large));
            }
            CoordinatorOutput::Request { epoch, request } => {
                if self.all.get(&epoch.partition).is_some_and(|led| led.epoch == epoch) {
                    // An append ends with its commit or with the leadership, so its outcome is never unknown.
                    let timeout_ms = if is_local(&request) { u64::MAX } else { REMOTE_TIMEOUT_MS };
                    cx.call(Origin::Coordinator(epoch), request, timeout_ms);
                }
            }
        }
    }
}
