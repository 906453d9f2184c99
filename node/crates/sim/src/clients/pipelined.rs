//! A client like the connection of a Kafka producer: five publishes in flight at one peer, and responses in their order.
//!
//! It treats errors as librdkafka does. Without sequences, a batch that fails is dropped. With them, the client waits for all
//! responses, and sends the batches again. A wrong sequence of the oldest open batch ends such a producer for ever.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use hcube_broker::open_batches::{OpenBatch, OpenBatches};
use hcube_core::feature;
use hcube_core::ids::{ProducerId, ShardId};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_protocol::request::TopicRef;
use hcube_protocol::{Answer, ConnectionId, Error, PartitionId, PublishConnection, Request, RequestId};

use super::{known_level, publisher};
use crate::invariants::{check, violated};
use crate::machine::AcknowledgedBatch;
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

const IN_FLIGHT_MAX: usize = 5;
const TIMEOUT_MS: u32 = 1_500;
/// Batches after which a producer takes a new id, because its first batches have rules of their own.
const PRODUCER_BATCHES: u64 = 10;

/// A batch with one record.
#[derive(Debug)]
struct Message {
    batch: Batch,
    /// What Kafka consumers see, if the batch is in their format.
    timestamp_ms: i64,
    offset: Option<u64>,
    /// The connection of its only attempt, unless the peer could not guarantee its place.
    connection: Option<ConnectionId>,
}

struct Connection {
    id: ConnectionId,
    at: usize,
    boot_id: u64,
    open_batches: OpenBatches<()>,
    in_flight: VecDeque<Attempt>,
    /// The message of the last attempt that has ended, if it has failed.
    last_failed: Option<usize>,
}

struct Attempt {
    id: RequestId,
    /// The index of the message.
    message: usize,
    batch: OpenBatch,
    feature_level: u32,
    timeout_us: u64,
    result: Option<Result<Answer, Error>>,
}

/// A publisher of one partition.
pub(crate) struct PipelinedPublisher {
    topic: TopicRef,
    partition: u16,
    shard: ShardId,
    /// The producer of the next batch, if the client has sequences.
    producer: Option<BatchProducer>,
    messages: Vec<Message>,
    /// The first message that is neither acknowledged nor dropped, and the next one to send.
    open: usize,
    next: usize,
    /// Whether nothing is sent until all responses have arrived.
    is_draining: bool,
    connection: Option<Connection>,
    connections: u64,
}

impl PipelinedPublisher {
    pub fn new(topic: TopicRef, partition: u16, shard: ShardId, has_sequences: bool) -> Self {
        let producer =
            has_sequences.then(|| BatchProducer { id: ProducerId(1 << 64), ..BatchProducer::default() });
        let messages = Vec::new();
        Self {
            topic,
            partition,
            shard,
            producer,
            messages,
            open: 0,
            next: 0,
            is_draining: false,
            connection: None,
            connections: 0,
        }
    }

    pub fn partition_id(&self) -> PartitionId {
        (self.topic.id, self.partition)
    }

    pub fn is_done(&self) -> bool {
        self.open == self.messages.len()
    }

    pub fn acknowledged(&self) -> u64 {
        self.messages.iter().filter(|message| message.offset.is_some()).count() as u64
    }

    /// Sends some batches: retries, or new ones if `new` is set.
    pub fn run(&mut self, sim: &mut Simulation, targets: &[usize], new: bool) {
        self.check_connection(sim, targets);
        for _ in 0..=sim.streams.clients.below(IN_FLIGHT_MAX as u64) {
            let Some(at) = self.connection.as_ref().map(|connection| connection.at) else { return };
            if self.is_draining || self.next >= self.open + IN_FLIGHT_MAX || sim.machines[at].paused {
                return;
            }
            if self.next == self.messages.len() && !(new && self.add_message(sim, at)) {
                return;
            }
            self.send(sim);
        }
    }

    /// Connects to a peer, if the last one has ended or does not respond, and now and then without a reason.
    fn check_connection(&mut self, sim: &mut Simulation, targets: &[usize]) {
        if let Some(Connection { at, boot_id, in_flight, .. }) = &self.connection {
            let machine = &sim.machines[*at];
            let is_late = in_flight.front().is_some_and(|attempt| attempt.timeout_us < sim.time_us);
            let is_alive = machine.peer().is_some() && machine.boot_id == *boot_id && !is_late;
            if is_alive && !(in_flight.is_empty() && once_in(&mut sim.streams.clients, 10)) {
                return;
            }
        }
        if let Some(connection) = self.connection.take() {
            for attempt in connection.in_flight {
                sim.cancel(connection.at, attempt.id);
                self.failed(&attempt);
            }
            self.resume();
        }
        let at = pick(&mut sim.streams.clients, targets).filter(|at| sim.machines[*at].peer().is_some());
        self.connections += 1;
        self.connection = at.map(|at| Connection {
            id: ConnectionId(self.connections),
            at,
            boot_id: sim.machines[at].boot_id,
            open_batches: OpenBatches::default(),
            in_flight: VecDeque::new(),
            last_failed: None,
        });
    }

    /// Returns false if the next message has to wait.
    fn add_message(&mut self, sim: &mut Simulation, at: usize) -> bool {
        let (number, level, is_done) = (self.messages.len() as u64, known_level(sim, at), self.is_done());
        if let Some(producer) = self.producer.as_mut().filter(|_| number % PRODUCER_BATCHES == 0) {
            if !is_done {
                return false;
            }
            // A producer whose state has expired continues with any sequence.
            let sequence = if level >= feature::PUBLISH_ORDER { sim.streams.clients.below(3) } else { 0 };
            *producer = BatchProducer { id: ProducerId(producer.id.0 + 1), epoch: 0, sequence };
        }
        let record = Record { value: self.value(self.messages.len()), ..Record::default() };
        let timestamp_ms = sim.streams.clients.below(1_000_000);
        let batch =
            publisher::encode_kafka(self.producer.unwrap_or_default(), &[record], timestamp_ms, level);
        self.producer.iter_mut().for_each(|producer| producer.sequence += 1);
        self.messages.push(Message {
            batch,
            timestamp_ms: timestamp_ms.cast_signed(),
            offset: None,
            connection: None,
        });
        true
    }

    /// Other invariants take the first eight bytes for a client. [`Self::check`] has the order of this one.
    fn value(&self, message: usize) -> Bytes {
        let client = (u64::from(self.partition) + 1) << 32 | message as u64;
        [client.to_be_bytes(), [0; 8]].concat().into()
    }

    fn send(&mut self, sim: &mut Simulation) {
        let Some(connection) = &mut self.connection else { return };
        let message = &mut self.messages[self.next];
        message.connection = Some(connection.id);
        let batch = connection.open_batches.arrived(&(), message.batch.producer(), 1, sim.time_us / 1000);
        let may_begin_anywhere = self.producer.is_some() && batch.may_begin;
        let request = Request::Publish {
            topic: self.topic.clone(),
            partition: self.partition,
            batch: message.batch.clone(),
        };
        let feature_level = known_level(sim, connection.at);
        let publish = PublishConnection { id: connection.id, may_begin_anywhere };
        let id = sim.send_in_order(connection.at, request, TIMEOUT_MS, publish);
        let timeout_us = sim.time_us + 1000 * u64::from(TIMEOUT_MS) + 500_000;
        connection.in_flight.push_back(Attempt {
            id,
            message: self.next,
            batch,
            feature_level,
            timeout_us,
            result: None,
        });
        self.next += 1;
    }

    pub fn sent(&self, id: RequestId) -> bool {
        self.connection.iter().flat_map(|connection| &connection.in_flight).any(|attempt| attempt.id == id)
    }

    /// Handles a result, and those behind it that have waited for it.
    pub fn handle_result(&mut self, sim: &mut Simulation, id: RequestId, result: Result<Answer, Error>) {
        let Some(mut connection) = self.connection.take() else { return };
        if let Some(attempt) = connection.in_flight.iter_mut().find(|attempt| attempt.id == id) {
            attempt.result = Some(result);
        }
        while let Some(attempt) = connection.in_flight.pop_front_if(|attempt| attempt.result.is_some()) {
            let has_failed = attempt.result.as_ref().is_some_and(Result::is_err);
            let last_failed =
                std::mem::replace(&mut connection.last_failed, has_failed.then_some(attempt.message));
            match &attempt.result {
                Some(Ok(Answer::Published { base_offset, .. })) => {
                    connection.open_batches.ended(&(), attempt.batch);
                    self.stored(sim, attempt.message, *base_offset);
                }
                Some(Err(error @ (Error::SequenceGap { .. } | Error::SequenceTooOld))) => {
                    check!(
                        "producers do not end",
                        attempt.message > self.open,
                        "the oldest open batch got {error:?}"
                    );
                    check!(
                        "producers keep their epoch",
                        last_failed != Some(attempt.message - 1)
                            || connection.open_batches.awaits_previous(&(), attempt.batch),
                        "the batch behind a temporary failure got {error:?}"
                    );
                    self.failed(&attempt);
                }
                Some(Err(error))
                    if error.is_transient() || matches!(error, Error::StateFull | Error::UnknownProducer) =>
                {
                    self.failed(&attempt);
                }
                other => violated(
                    "publishes are not rejected",
                    &format!("a connection got the response {other:?}"),
                ),
            }
        }
        if connection.in_flight.is_empty() {
            self.resume();
        }
        self.connection = Some(connection);
    }

    fn stored(&mut self, sim: &mut Simulation, message: usize, base_offset: u64) {
        self.messages[message].offset = Some(base_offset);
        let (shard, partition, values) = (self.shard, self.partition_id(), [self.value(message)]);
        let batch = self.messages[message].batch.bytes();
        sim.invariants.acknowledge(&AcknowledgedBatch {
            shard,
            partition,
            base_offset,
            batch,
            values: &values,
        });
        // A stored batch shows that all before it are stored too.
        self.open = self.open.max(message + 1);
    }

    fn failed(&mut self, attempt: &Attempt) {
        if self.producer.is_some() {
            self.is_draining = true;
            return;
        }
        self.open = attempt.message + 1;
        // Older peers may store it late.
        if attempt.feature_level < feature::PUBLISH_ORDER {
            self.messages[attempt.message].connection = None;
        }
    }

    fn resume(&mut self) {
        self.is_draining = false;
        self.next = self.open;
    }

    /// Checks the complete content of the partition.
    pub fn check(&self, sim: &Simulation, content: &[Bytes]) {
        let offsets: BTreeMap<&Bytes, usize> = content.iter().zip(0..).collect();
        let mut last = BTreeMap::new();
        for (number, message) in self.messages.iter().enumerate() {
            let Some(&offset) = offsets.get(&self.value(number)) else {
                check!(
                    "acknowledged records are never lost",
                    self.producer.is_none(),
                    "message {number} is missing"
                );
                continue;
            };
            // Sequences keep the order across connections.
            let Some(scope) = self.producer.map_or(message.connection, |_| Some(ConnectionId(0))) else {
                continue;
            };
            let before = last.insert(scope, offset);
            check!(
                "publishes of a connection keep their order",
                before < Some(offset),
                "message {number} is at offset {offset}, and the one before it at {before:?}"
            );
            if message.batch.is_kafka() {
                self.check_time(sim, offset as u64, message.timestamp_ms);
            }
        }
    }

    /// A search by time skips a chunk whose greatest timestamp is less than the one that it wants.
    fn check_time(&self, sim: &Simulation, offset: u64, timestamp_ms: i64) {
        let peers = sim.running_members().into_iter().filter_map(|at| sim.machines[at].peer());
        let states = peers.filter_map(|peer| peer.slot(self.shard)?.partition(self.partition_id()));
        for chunk in states.filter_map(|state| state.chunks_from(offset).next()) {
            check!(
                "searches by time find every record",
                chunk.greatest_ms >= Some(timestamp_ms),
                "offset {offset} has the timestamp {timestamp_ms}, but is in {chunk:?}"
            );
        }
    }
}
