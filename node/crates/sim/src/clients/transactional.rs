//! Transactional producers of both protocols, with zombies and requests that they give up. Each has one request at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_core::feature;
use hcube_core::ids::{ProducerId, Slot};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::rng::Rng;
use hcube_core::topic::slot_of;
use hcube_protocol::held::ChangedOffsets;
use hcube_protocol::request::{TopicRef, TransactionalPublish};
use hcube_protocol::stamps::{ConnectionStamps, KnownStamps, RequestLane, StampKey};
use hcube_protocol::transaction::{
    EPOCH_MAX, Participant, ProducerEpoch, StampedRequest, TransactionAnswer, TransactionChange,
    TransactionError, TransactionRef, TransactionalId,
};
use hcube_protocol::{Answer, Error, Request};

use super::publisher::encode;
use crate::invariants::ledger::{Attempted, HELD_PARTITION, Ledger};
use crate::invariants::{check, violated};
use crate::streams::once_in;

const TIMEOUT_MS: u32 = 2_500;
/// Keys that are written at one time. The window moves on, so that a lost value is not repaired by a later one.
const KEYS: u64 = 8;

/// What a producer works with.
pub(crate) struct LedgerContext<'c> {
    pub topic: &'c TopicRef,
    pub slots: u16,
    pub ledger: &'c mut Ledger,
    pub starts: &'c mut Starts,
    pub rng: &'c mut Rng,
    pub now_us: u64,
}

/// The requests with which processes have taken over one transactional ID.
#[derive(Debug, Default)]
pub(crate) struct Starts {
    sent: u64,
    acknowledged: u64,
    /// The number of the last one that was acknowledged.
    latest: u64,
}

impl LedgerContext<'_> {
    /// A few records of a transaction.
    pub fn records(&mut self, transaction: usize) -> Vec<Record> {
        let record = |rng: &mut Rng| Record {
            key: Some((transaction as u64 / 2 + rng.below(KEYS)).to_string().into()),
            headers: Vec::new(),
            value: format!("{transaction:0$}", usize::try_from(rng.below(100)).expect("small")).into(),
        };
        (0..=self.rng.below(2)).map(|_| record(self.rng)).collect()
    }

    fn participant(&self, partition: u16) -> Participant {
        Participant {
            partition: (self.topic.id, partition),
            slot: slot_of(&self.topic.name, partition, self.slots),
        }
    }

    /// Its epochs end soon.
    fn fresh(&mut self) -> ProducerEpoch {
        ProducerEpoch { epoch: EPOCH_MAX - 4, ..ProducerEpoch::first(self.rng.next_u64()) }
    }
}

#[derive(Debug, Clone)]
enum ProducerStep {
    Init,
    Join(u16),
    /// The first part of a write of held records in the older protocol.
    Offsets(Vec<Record>),
    Write(u16, Vec<Record>),
    /// A write whose response is not awaited, behind this many records of another such write.
    GiveUp(u16, Vec<Record>, u64),
    /// A write that is stored, but whose sequence is used again. librdkafka does that after it has missed the response.
    Forget(u16, Vec<Record>),
    Sleep {
        until_us: u64,
    },
    End {
        commits: bool,
    },
}

/// One process with a transactional ID.
#[derive(Debug)]
pub(crate) struct SimTransactor {
    id: TransactionalId,
    /// Whether it uses the protocol of KIP-890.
    pub is_modern: bool,
    producer: Option<ProducerEpoch>,
    /// How many starts had been sent when its own was sent, and when that was acknowledged.
    start: (u64, u64),
    /// Whether all earlier starts were acknowledged when its own was sent.
    was_alone: bool,
    sequences: BTreeMap<u16, u64>,
    /// The partitions in which the next sequence was already used.
    forgotten: BTreeSet<u16>,
    pub transaction: usize,
    steps: VecDeque<ProducerStep>,
    /// What the peers at the other end of its connections remember.
    connections: BTreeMap<RequestLane, ConnectionStamps>,
    /// How many connections for batches it has closed.
    closed_connections: u64,
    /// What the peer of its next connection knows.
    known: KnownStamps,
    /// The request in flight, if it has a stamp.
    stamped: Option<(RequestLane, StampKey)>,
    /// The stamp for the held records that follow.
    hold_stamp: u64,
    pub is_fenced: bool,
}

impl SimTransactor {
    pub fn new(name: usize, is_modern: bool) -> Self {
        Self {
            id: TransactionalId { scope: String::new(), name: name.to_string() },
            is_modern,
            producer: None,
            start: (0, 0),
            was_alone: false,
            sequences: BTreeMap::new(),
            forgotten: BTreeSet::new(),
            transaction: 0,
            steps: [ProducerStep::Init].into(),
            connections: BTreeMap::new(),
            closed_connections: 0,
            known: KnownStamps::default(),
            stamped: None,
            hold_stamp: 0,
            is_fenced: false,
        }
    }

    fn plan(&mut self, context: &mut LedgerContext<'_>) {
        let serials = (!self.is_modern).then(BTreeSet::new);
        self.transaction =
            context.ledger.begin(Attempted { producer: self.producer, serials, ..Attempted::default() });
        for _ in 0..=context.rng.below(4) {
            let partition = u16::try_from(context.rng.below(u64::from(HELD_PARTITION) + 1)).expect("small");
            self.steps.extend((!self.is_modern).then_some(ProducerStep::Join(partition)));
            let records = context.records(self.transaction);
            let has_offsets = !self.is_modern && partition == HELD_PARTITION;
            self.steps.extend(has_offsets.then(|| ProducerStep::Offsets(records.clone())));
            if once_in(context.rng, if self.is_modern { 15 } else { 8 }) {
                let aborts = self.is_modern || !once_in(context.rng, 4);
                let end = if aborts { ProducerStep::End { commits: false } } else { ProducerStep::Init };
                let ahead = records.len() as u64;
                self.steps.push_back(ProducerStep::GiveUp(partition, records, 0));
                if !self.is_modern && partition != HELD_PARTITION && once_in(context.rng, 2) {
                    self.steps.push_back(ProducerStep::GiveUp(
                        partition,
                        context.records(self.transaction),
                        ahead,
                    ));
                }
                return self.steps.push_back(end);
            }
            if !self.is_modern && partition != HELD_PARTITION && once_in(context.rng, 15) {
                let end = ProducerStep::End { commits: false };
                return self.steps.extend([ProducerStep::Forget(partition, records), end]);
            }
            self.steps.push_back(ProducerStep::Write(partition, records));
            if once_in(context.rng, 25) {
                let until_us = context.now_us + context.rng.below(1_500 * u64::from(TIMEOUT_MS));
                self.steps.push_back(ProducerStep::Sleep { until_us });
            }
        }
        self.steps.push_back(ProducerStep::End { commits: !once_in(context.rng, 3) });
    }

    /// The next request, and whether its response is awaited. A step is repeated until it has one.
    pub fn request(&mut self, context: &mut LedgerContext<'_>) -> Option<(Request, bool)> {
        if self.steps.is_empty() {
            self.plan(context);
        }
        self.stamped = None;
        let step = self.steps.front()?.clone();
        let change = match (step, self.producer) {
            (ProducerStep::Init, current) | (_, current @ None) => {
                if current.is_none() {
                    self.was_alone = context.starts.sent == context.starts.acknowledged;
                    context.starts.sent += 1;
                    self.start.0 = context.starts.sent;
                }
                TransactionChange::Init {
                    timeout_ms: TIMEOUT_MS,
                    current,
                    fresh: context.fresh(),
                    sequence: None,
                }
            }
            (ProducerStep::Join(partition), Some(producer)) => {
                self.stamp(producer, StampedRequest::Join(vec![context.participant(partition)]))
            }
            (ProducerStep::Offsets(_), Some(producer)) => {
                self.stamp(producer, StampedRequest::Offsets(context.participant(HELD_PARTITION)))
            }
            (
                ProducerStep::Write(partition, records) | ProducerStep::Forget(partition, records),
                Some(producer),
            ) => {
                return Some((self.write(context, producer, partition, &records, 0), true));
            }
            (ProducerStep::GiveUp(partition, records, ahead), Some(producer)) => {
                self.steps.pop_front();
                let request = self.write(context, producer, partition, &records, ahead);
                // It may be stored. The rest of its connection would follow it.
                self.forgotten.insert(partition);
                if !matches!(self.steps.front(), Some(ProducerStep::GiveUp(..))) {
                    self.reconnect();
                }
                return Some((request, false));
            }
            (ProducerStep::Sleep { until_us }, _) => {
                if context.now_us >= until_us {
                    self.steps.pop_front();
                }
                return None;
            }
            (ProducerStep::End { commits }, Some(producer)) => {
                let is_replaced = context.starts.latest > self.start.1;
                context.ledger.transactions[self.transaction].may_commit |= commits && !is_replaced;
                if self.is_modern {
                    TransactionChange::Decide { producer, commits, fresh: Some(context.fresh()) }
                } else {
                    self.stamp(producer, StampedRequest::Decide { commits })
                }
            }
        };
        Some((Request::Transact { id: self.id.clone(), change }, true))
    }

    fn stamp(&mut self, producer: ProducerEpoch, request: StampedRequest) -> TransactionChange {
        let is_offsets = matches!(request, StampedRequest::Offsets(_));
        let lane = if is_offsets { RequestLane::Offsets } else { RequestLane::Changes };
        let stamp = self.arrived(lane, StampKey::new(Slot(0), producer, lane, &request));
        TransactionChange::Stamped { producer, stamp, request }
    }

    fn arrived(&mut self, lane: RequestLane, key: StampKey) -> u64 {
        self.stamped = Some((lane, key));
        self.connections.entry(lane).or_insert_with(|| ConnectionStamps::new(&self.known)).arrived(key)
    }

    /// Closes the connection of the last request. Its repeat takes a new one.
    fn reconnect(&mut self) {
        if let Some((lane, _)) = self.stamped.take() {
            self.connections.remove(&lane);
            self.closed_connections += u64::from(lane == RequestLane::Batches);
        }
    }

    /// Takes the last request out of the network, which delivers it later. Returns the held records that its peer then sends.
    pub fn lose_request(&mut self, context: &mut LedgerContext<'_>) -> Option<Request> {
        self.reconnect();
        let (Some(ProducerStep::Offsets(records)), Some(producer)) =
            (self.steps.front().cloned(), self.producer)
        else {
            return None;
        };
        let held = self.write(context, producer, HELD_PARTITION, &records, 0);
        if once_in(context.rng, 3) {
            self.steps = [ProducerStep::End { commits: false }].into();
        }
        Some(held)
    }

    fn write(
        &mut self,
        context: &LedgerContext<'_>,
        producer: ProducerEpoch,
        partition: u16,
        records: &[Record],
        ahead: u64,
    ) -> Request {
        let is_held = partition == HELD_PARTITION;
        let mut stamp = self.hold_stamp;
        let batch = if is_held {
            // All transactions also commit the same offset of one group.
            let mut offset = Record { key: Some("group".into()), ..records[0].clone() };
            ChangedOffsets { partitions: [(context.topic.id, 0)].into(), ..ChangedOffsets::default() }
                .write(&mut offset);
            Batch::build(BatchProducer::default(), records.iter().chain([&offset]))
                .expect("small batches are valid")
        } else {
            let sequence = self.sequences.get(&partition).copied().unwrap_or_default() + ahead;
            let writer = BatchProducer {
                id: ProducerId(producer.number.into()),
                epoch: producer.epoch.into(),
                sequence,
            };
            let content = (partition, sequence);
            stamp = self.arrived(
                RequestLane::Batches,
                StampKey::new(Slot(0), producer, RequestLane::Batches, content),
            );
            encode(writer, records, !self.is_modern, feature::NEWEST)
        };
        let stamp = (!self.is_modern).then_some(stamp);
        // In most epochs, it is like librdkafka.
        let may_be_tentative = !self.is_modern && !is_held && !producer.epoch.is_multiple_of(3);
        let connection = may_be_tentative.then_some(self.closed_connections);
        let transaction =
            TransactionRef { id: self.id.clone(), producer, joins: self.is_modern, stamp, connection };
        Request::PublishInTransaction(Box::new(TransactionalPublish {
            topic: context.topic.clone(),
            partition,
            batch,
            transaction,
            is_held,
        }))
    }

    fn set_producer(&mut self, producer: ProducerEpoch) {
        if self.producer.replace(producer) != Some(producer) {
            self.sequences.clear();
            self.forgotten.clear();
        }
    }

    pub fn handle_result(&mut self, context: &mut LedgerContext<'_>, result: Result<Answer, Error>) {
        let Some(step) = self.steps.front().cloned() else { return };
        if let Some((lane, key)) = self.stamped {
            let connection = self.connections.entry(lane).or_default();
            match result {
                Ok(Answer::Transaction(TransactionAnswer::Stamped { stamp, .. })) => {
                    connection.accepted(key, stamp);
                    if once_in(context.rng, 2) {
                        self.known.accepted(key, stamp);
                    }
                }
                Err(Error::Transaction(TransactionError::OldStamp(stamp))) => {
                    return connection.refused(key, stamp);
                }
                _ => {}
            }
        }
        let answer = match result {
            Ok(answer) => answer,
            Err(error) if error.is_transient() || error == Error::StateFull => return,
            Err(error) => return self.handle_refusal(context, &step, &error),
        };
        self.steps.pop_front();
        let transaction = context.ledger.transactions.get_mut(self.transaction);
        match (step, answer, transaction) {
            (ProducerStep::Init, Answer::Transaction(TransactionAnswer::Producer(producer)), _) => {
                if self.producer.is_none() {
                    context.starts.acknowledged += 1;
                    context.starts.latest = context.starts.latest.max(self.start.0);
                    self.start.1 = context.starts.sent;
                }
                self.set_producer(producer);
            }
            (ProducerStep::Offsets(_), Answer::Transaction(TransactionAnswer::Stamped { stamp, .. }), _) => {
                self.hold_stamp = stamp;
            }
            (
                ProducerStep::Join(_),
                Answer::Transaction(TransactionAnswer::Stamped { serial, .. }),
                Some(transaction),
            ) => {
                transaction.serials.get_or_insert_default().insert(serial);
            }
            (ProducerStep::Write(HELD_PARTITION, _), Answer::Done, Some(transaction)) => {
                transaction.has_held = true
            }
            (
                ProducerStep::Write(partition, records),
                Answer::Published { base_offset, .. },
                Some(transaction),
            ) => {
                *self.sequences.entry(partition).or_default() += records.len() as u64;
                transaction
                    .records
                    .extend((base_offset..).zip(records).map(|(offset, record)| (partition, offset, record)));
            }
            (ProducerStep::Forget(partition, _), Answer::Published { .. }, _) => {
                self.forgotten.insert(partition);
            }
            (ProducerStep::End { commits }, Answer::Transaction(answer), Some(transaction)) => {
                transaction.reported = Some(commits);
                if let (TransactionAnswer::Producer(next), true) = (answer, self.is_modern) {
                    self.set_producer(next);
                }
            }
            (step, answer, _) => {
                violated("responses are correct", &format!("{step:?} got the response {answer:?}"))
            }
        }
    }

    fn handle_refusal(&mut self, context: &mut LedgerContext<'_>, step: &ProducerStep, error: &Error) {
        let is_expected = match (step, error) {
            (
                ProducerStep::Write(partition, _) | ProducerStep::Forget(partition, _),
                Error::UnknownProducer,
            ) => self.forgotten.contains(partition),
            (_, Error::Transaction(error)) => {
                matches!(error, TransactionError::Fenced | TransactionError::InvalidState)
            }
            (_, error) => matches!(error, Error::Fenced { .. }),
        };
        check!("responses are correct", is_expected, "{step:?} of {self:?} failed: {error}");
        let is_alone = self.was_alone && context.starts.sent == self.start.0;
        match step {
            ProducerStep::Init => {
                check!("a producer continues after a timeout", !is_alone, "{self:?} is fenced");
                self.is_fenced = true;
            }
            ProducerStep::End { commits: true } if is_alone && self.is_modern => {
                context.ledger.transactions[self.transaction].reported = Some(false);
            }
            _ => {}
        }
        self.steps = [ProducerStep::Init].into();
    }
}
