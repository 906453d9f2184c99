//! Follows one partition of the groups' topic, and appends to it with one request at a time.
//!
//! The peer accepts appends only while it leads, so a replaced coordinator stores nothing. Older peers forward theirs. Until all are
//! updated, a coordinator therefore also registers as the partition's publisher, and fences its predecessors with an empty message.

use std::collections::VecDeque;

use hcube_core::feature;
use hcube_core::ids::ProducerId;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::KAFKA_GROUPS;
use hcube_protocol::command::PreviousRegistration;
use hcube_protocol::coordinator::{CoordinatorEpoch, CoordinatorOutput};
use hcube_protocol::request::{Pull, StartPosition, StoredBatch, TopicRef};
use hcube_protocol::{Answer, Error, Request};

use crate::entry::GroupEntry;
use crate::error::CoordinatorWarning;
use crate::id::GroupId;

/// Size of a read, and of an append with several messages.
const BATCH_BYTES: usize = 1 << 20;

/// Why the groups of a partition cannot continue.
#[derive(Debug)]
pub(crate) enum LogFailure {
    /// An append has had no effect.
    Refused(Error),
    /// The groups have to be loaded again.
    Interrupted,
    Unreadable(CoordinatorWarning),
}

#[derive(Debug)]
pub(crate) struct GroupLog {
    pub epoch: CoordinatorEpoch,
    topic: TopicRef,
    /// The offset of the next message to apply, and the end of the committed ones.
    next: u64,
    end: u64,
    /// With the sequence of the next message. `None` before the registration.
    producer: Option<BatchProducer>,
    /// Messages that wait for their append.
    outbox: VecDeque<Record>,
    /// The messages below this offset are deleted when the outbox is stored.
    delete_before: Option<u64>,
    /// The request in flight.
    request: Option<Request>,
    /// The number of messages after which a snapshot is due, and the least one.
    entries_left: usize,
    snapshot_entries: usize,
}

impl GroupLog {
    pub fn new(epoch: CoordinatorEpoch, topic: TopicRef, end: u64, snapshot_entries: usize) -> Self {
        Self {
            epoch,
            topic,
            next: 0,
            end,
            producer: None,
            outbox: VecDeque::new(),
            delete_before: None,
            request: None,
            entries_left: snapshot_entries,
            snapshot_entries,
        }
    }

    /// The same log, to be read from its beginning. The reply to a request in flight is still awaited.
    pub fn restarted(&mut self) -> Self {
        let request = self.request.take();
        Self { request, ..Self::new(self.epoch, self.topic.clone(), self.end, self.snapshot_entries) }
    }

    pub fn has_request(&self) -> bool {
        self.request.is_some()
    }

    /// Whether all committed messages are applied, and all appends are committed.
    pub fn is_idle(&self) -> bool {
        self.producer.is_some() && self.next >= self.end && self.outbox.is_empty() && self.request.is_none()
    }

    pub fn needs_snapshot(&self) -> bool {
        self.entries_left == 0
    }

    pub fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        self.outbox.extend(records);
    }

    /// Appends the state of all groups, which replaces all earlier messages. If that is interrupted, these stay.
    pub fn append_snapshot(&mut self, records: impl IntoIterator<Item = Record>) {
        self.append(records);
        self.delete_before = Some(self.next);
        // Large snapshots are written less often.
        self.entries_left = self.outbox.len() + self.snapshot_entries.max(2 * self.outbox.len());
    }

    /// Whether the log was read, and earlier coordinators are fenced.
    pub fn is_loaded(&mut self, feature_level: u32) -> bool {
        if feature_level >= feature::KAFKA_COORDINATOR {
            self.producer.get_or_insert_default();
        }
        self.is_idle()
    }

    /// The next request, unless one is in flight.
    pub fn poll(&mut self) -> Option<CoordinatorOutput> {
        if self.request.is_some() {
            return None;
        }
        let (topic, partition) = (self.topic.clone(), self.epoch.partition);
        let request = match self.producer {
            None => Request::RegisterPublisher {
                name: format!("{KAFKA_GROUPS}.{partition}").parse().expect("a valid name"),
                // The ID of the topic is random, and no client has it as a producer.
                id: ProducerId((topic.id.0 ^ u128::from(partition) << 64).max(1)),
                previous: PreviousRegistration::default(),
            },
            Some(producer) if !self.outbox.is_empty() => {
                Request::Publish { topic, partition, batch: self.next_batch(producer) }
            }
            Some(_) if self.next < self.end => Request::Pull(Pull {
                topic,
                partition,
                from: if self.next == 0 { StartPosition::Earliest } else { StartPosition::Offset(self.next) },
                max_records: u32::MAX,
                max_bytes: u32::try_from(BATCH_BYTES).expect("a small size"),
                wait_ms: 0,
                replica: None,
                leader: true,
                isolation: Default::default(),
                may_lag: false,
            }),
            Some(_) => Request::DeleteRecords { topic, partition, before: self.delete_before.take()? },
        };
        self.request = Some(request.clone());
        Some(CoordinatorOutput::Request { epoch: self.epoch, request })
    }

    fn next_batch(&mut self, producer: BatchProducer) -> Batch {
        let mut bytes = 0;
        let fits = |record: &&Record| {
            bytes += record.encoded_bytes();
            bytes <= BATCH_BYTES
        };
        let count = self.outbox.iter().take_while(fits).count().max(1);
        let records: Vec<_> = self.outbox.drain(..count).collect();
        Batch::build(producer, &records).expect("each entry fits into a batch")
    }

    /// Handles the reply to the request in flight. Returns the entries that were read.
    pub fn replied(
        &mut self,
        result: Result<Answer, Error>,
    ) -> Result<Vec<(GroupId, GroupEntry)>, LogFailure> {
        let mut entries = Vec::new();
        match (self.request.take(), result) {
            (_, Ok(Answer::Publisher(registered))) => {
                self.producer =
                    Some(BatchProducer { id: registered.id, epoch: registered.epoch, sequence: 0 });
                self.outbox.push_front(Record::default());
            }
            (_, Ok(Answer::Published { records, .. })) => {
                let producer = self.producer.iter_mut().filter(|producer| producer.id != ProducerId::NONE);
                producer.for_each(|producer| producer.sequence += u64::from(records));
            }
            (_, Ok(Answer::Pulled { from, batches, .. })) => {
                self.next = self.next.max(from);
                for batch in &batches {
                    // A loss leaves a hole.
                    self.next = self.next.max(batch.base_offset);
                    entries.extend(self.committed(batch)?);
                }
            }
            // The next snapshot deletes these messages too.
            (Some(Request::DeleteRecords { .. }), _) => {}
            (
                Some(Request::Publish { .. }),
                Err(error @ (Error::DiskFull | Error::Overloaded | Error::StateFull)),
            ) => {
                self.outbox.clear();
                self.delete_before = None;
                return Err(LogFailure::Refused(error));
            }
            _ => return Err(LogFailure::Interrupted),
        }
        Ok(entries)
    }

    /// Returns the entries of a committed batch, unless earlier ones have to be read first.
    pub fn committed(&mut self, stored: &StoredBatch) -> Result<Vec<(GroupId, GroupEntry)>, LogFailure> {
        let partition = self.epoch.partition;
        let unreadable = |offset, reason| {
            LogFailure::Unreadable(CoordinatorWarning::Unreadable { partition, offset, reason })
        };
        let batch = Batch::parse(stored.batch.clone())
            .map_err(|error| unreadable(stored.base_offset, error.to_string()))?;
        if self.next >= self.end {
            self.next = self.next.max(stored.base_offset);
        }
        self.end = self.end.max(stored.base_offset + u64::from(batch.records_count()));
        let mut entries = Vec::new();
        for (offset, record) in (stored.base_offset..).zip(batch.each_record()) {
            if offset != self.next {
                continue;
            }
            let record = record.map_err(|error| unreadable(offset, error.to_string()))?;
            // Entries of all versions have a key and a JSON object. Clients of older peers could publish other messages.
            if record.key.is_some() && record.value.starts_with(b"{") {
                entries.push(GroupEntry::from_record(&record).map_err(|reason| unreadable(offset, reason))?);
            }
            self.next += 1;
            self.entries_left = self.entries_left.saturating_sub(1);
        }
        Ok(entries)
    }
}
