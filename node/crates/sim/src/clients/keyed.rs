//! The clients of a compacted partition: writers, readers that build a table, and consumers of groups. Each has one request at a time.

use std::collections::BTreeSet;

use hcube_broker::holes::{DeliveryLimits, fit_lease};
use hcube_core::feature;
use hcube_core::ids::{ConsumerGroupId, ProducerId};
use hcube_core::record::{Batch, BatchProducer, ExactRecord, Record};
use hcube_core::rng::Rng;
use hcube_protocol::command::{DeliveryOutcome, GroupChange};
use hcube_protocol::request::{Consume, LeasedRun, Pull, StartPosition, Take, TopicRef};
use hcube_protocol::{Answer, Request};

use super::publisher::encode;
use crate::invariants::erased::VALUE_START;
use crate::invariants::tables::{self, IN_TIME_US, ReaderTable, TOMBSTONE_MS, TableHistory};
use crate::invariants::violated;
use crate::streams::once_in;

/// Keys that are written at one time. The window moves on, so that a wrong value is not repaired by a later one.
const KEYS: u64 = 24;

/// What a client works with.
pub(crate) struct KeyedContext<'c> {
    pub topic: &'c TopicRef,
    pub partition: u16,
    pub history: &'c mut TableHistory,
    pub rng: &'c mut Rng,
    pub now_us: u64,
}

impl KeyedContext<'_> {
    fn pull(&mut self, from: u64) -> Request {
        Request::Pull(Pull {
            topic: self.topic.clone(),
            partition: self.partition,
            from: StartPosition::Offset(from),
            max_records: 1 + u32::try_from(self.rng.below(60)).expect("small"),
            max_bytes: 32 << 10,
            wait_ms: 0,
            replica: None,
            leader: false,
            isolation: Default::default(),
            may_lag: false,
        })
    }
}

#[derive(Debug)]
pub(crate) enum KeyedClient {
    Writer(KeyWriter),
    Reader(KeyReader),
    Consumer(HoleConsumer),
}

impl KeyedClient {
    /// The next request. It is the same until it succeeds. Writers only begin a batch with `writes`.
    pub fn request(&mut self, context: &mut KeyedContext<'_>, writes: bool) -> Option<Request> {
        match self {
            Self::Writer(writer) => writer.request(context, writes),
            Self::Reader(reader) => reader.request(context),
            Self::Consumer(consumer) => Some(consumer.request(context)),
        }
    }

    pub fn handle_answer(&mut self, context: &mut KeyedContext<'_>, sent_us: u64, answer: Answer) {
        match (self, answer) {
            (Self::Writer(writer), Answer::Published { base_offset, .. }) => {
                let (_, records) = writer.in_flight.take().expect("only a batch in flight is acknowledged");
                writer.sequence += records.len() as u64;
                context.history.acknowledge(base_offset, records);
            }
            (client, Answer::Pulled { from, batches, high_watermark, .. }) => {
                let (records, end) = tables::records(from, &batches);
                context.history.observe_read(sent_us, from..end, records.clone());
                match client {
                    Self::Reader(reader) => reader.handle_read(context, &records, end, high_watermark),
                    Self::Consumer(consumer) => consumer.handle_read(context, &records, end),
                    Self::Writer(_) => {}
                }
            }
            (Self::Consumer(consumer), Answer::Consumed { run, .. }) => consumer.handle_changed(run),
            (client, other) => {
                violated("responses are correct", &format!("{client:?} got the response {other:?}"))
            }
        }
    }

    /// Whether a publish has an unknown outcome.
    pub fn is_writing(&self) -> bool {
        matches!(self, Self::Writer(writer) if writer.in_flight.is_some())
    }
}

/// Overwrites and deletes keys. Every second one is a client of Kafka.
#[derive(Debug, Default)]
pub(crate) struct KeyWriter {
    number: u64,
    sequence: u64,
    in_flight: Option<(Batch, Vec<Record>)>,
}

impl KeyWriter {
    pub fn new(number: u64) -> Self {
        Self { number, ..Self::default() }
    }

    fn request(&mut self, context: &mut KeyedContext<'_>, writes: bool) -> Option<Request> {
        if self.in_flight.is_none() && writes {
            let sequences = self.sequence..=self.sequence + context.rng.below(6);
            let records: Vec<Record> = sequences.map(|sequence| self.record(context, sequence)).collect();
            let producer =
                BatchProducer { id: ProducerId((self.number + 1).into()), epoch: 0, sequence: self.sequence };
            self.in_flight =
                Some((encode(producer, &records, self.number % 2 == 1, feature::NEWEST), records));
        }
        let batch = self.in_flight.as_ref()?.0.clone();
        Some(Request::Publish { topic: context.topic.clone(), partition: context.partition, batch })
    }

    fn record(&self, context: &mut KeyedContext<'_>, sequence: u64) -> Record {
        let key = Some((context.history.end() / 8 + context.rng.below(KEYS)).to_string().into());
        let padding = usize::try_from(context.rng.below(200)).expect("small");
        let name = format!("{VALUE_START}{} {} {sequence}.", context.partition, self.number);
        let value = (!once_in(context.rng, 3)).then(|| format!("{name:padding$}").into());
        ExactRecord { timestamp_ms: 0, key, value, headers: Vec::new() }.to_record()
    }
}

/// Reads the partition from its start to its end, again and again. Its table must be right if it was fast enough, which is Kafka's
/// promise. It must also be right if no horizon has passed it, which is what a watch checks.
#[derive(Debug, Default)]
pub(crate) struct KeyReader {
    /// The time and the horizon at the start.
    began: Option<(u64, u64)>,
    next: u64,
    table: ReaderTable,
    is_passed: bool,
    sleeps_until_us: u64,
}

impl KeyReader {
    fn request(&mut self, context: &mut KeyedContext<'_>) -> Option<Request> {
        if self.next == 0 {
            self.began = Some((context.now_us, context.history.decision.horizon));
        }
        (context.now_us >= self.sleeps_until_us).then(|| context.pull(self.next))
    }

    fn handle_read(
        &mut self,
        context: &mut KeyedContext<'_>,
        records: &[(u64, Record)],
        end: u64,
        high_watermark: u64,
    ) {
        let (began_us, safe) = self.began.unwrap_or_default();
        let has_hole = (records.len() as u64) < end - self.next;
        self.is_passed |= has_hole && context.history.decision.horizon > self.next.max(safe);
        records.iter().for_each(|(_, record)| tables::apply(&mut self.table, record));
        self.next = end;
        if end >= high_watermark {
            let Self { table, is_passed, .. } = std::mem::take(self);
            if !is_passed || context.now_us < began_us + IN_TIME_US {
                context.history.observe_table(end, table);
            }
        } else if once_in(context.rng, 50) {
            self.sleeps_until_us = context.now_us + context.rng.below(3_000 * TOMBSTONE_MS);
        }
    }
}

/// The only consumer of a group, together with the peer that fits its leases to the holes.
#[derive(Debug)]
pub(crate) struct HoleConsumer {
    pub group: ConsumerGroupId,
    /// The offsets of the records that it has received.
    pub delivered: BTreeSet<u64>,
    step: ConsumerStep,
}

#[derive(Debug)]
enum ConsumerStep {
    Take,
    Read(LeasedRun),
    Change(Vec<GroupChange>),
}

impl HoleConsumer {
    pub fn new(group: ConsumerGroupId) -> Self {
        Self { group, delivered: BTreeSet::new(), step: ConsumerStep::Take }
    }

    fn request(&self, context: &mut KeyedContext<'_>) -> Request {
        let (changes, take) = match &self.step {
            ConsumerStep::Take => {
                let max_records = 1 + u32::try_from(context.rng.below(6)).expect("small");
                (
                    Vec::new(),
                    Some(Take {
                        holder: context.rng.next_u64(),
                        max_records,
                        max_bytes: u32::MAX,
                        wait_ms: 0,
                    }),
                )
            }
            ConsumerStep::Read(run) => return context.pull(run.first),
            ConsumerStep::Change(changes) => (changes.clone(), None),
        };
        let (topic, partition) = (context.topic.clone(), context.partition);
        Request::Consume(Consume { topic, partition, group: self.group, changes, take })
    }

    fn handle_changed(&mut self, run: Option<LeasedRun>) {
        self.step = run.map_or(ConsumerStep::Take, ConsumerStep::Read);
    }

    fn handle_read(&mut self, context: &mut KeyedContext<'_>, records: &[(u64, Record)], end: u64) {
        let ConsumerStep::Read(run) = self.step else { return };
        let limits = DeliveryLimits {
            records: 1 + context.rng.below(6),
            runs: if once_in(context.rng, 2) { 1 } else { 3 },
        };
        let offsets = || records.iter().map(|(offset, _)| *offset);
        let mut fitted = fit_lease(&run, offsets(), end, limits);
        self.delivered.extend(offsets().filter(|offset| fitted.offsets.contains(offset)));
        if !fitted.offsets.is_empty() {
            let (first, end) = (fitted.offsets.start, fitted.offsets.end);
            fitted.changes.push(GroupChange::Settle {
                outcome: DeliveryOutcome::Done,
                lease: run.lease,
                first,
                end,
            });
        }
        self.step = ConsumerStep::Change(fitted.changes);
    }
}
