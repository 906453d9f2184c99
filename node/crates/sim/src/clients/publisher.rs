//! Simulated publishers, which retry each batch with the same sequence number until it is acknowledged.

use bytes::Bytes;
use hcube_core::ids::{NodeId, ProducerId};
use hcube_core::record::kafka::{self, KafkaBatch};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::rng::Rng;
use hcube_protocol::request::{Pull, StartPosition, TopicRef};
use hcube_protocol::{PartitionId, Request};

/// A publisher of one partition.
pub(crate) struct SimPublisher {
    pub number: u64,
    pub topic: TopicRef,
    pub partition: u16,
    /// Sequence number of the next record.
    pub sequence: u64,
    /// The current batch, which is sent again until it is acknowledged.
    pub in_flight: Option<(Batch, Vec<Bytes>)>,
    pub acknowledged_batches: u64,
    /// Those that are stored in Kafka's format.
    pub kafka_batches: u64,
    pub retries: u64,
}

impl SimPublisher {
    pub fn new(number: u64, topic: TopicRef, partition: u16) -> Self {
        Self {
            number,
            topic,
            partition,
            sequence: 0,
            in_flight: None,
            acknowledged_batches: 0,
            kafka_batches: 0,
            retries: 0,
        }
    }

    pub fn partition_id(&self) -> PartitionId {
        (self.topic.id, self.partition)
    }

    /// The next request: a retry of the current batch, or a new one. Every second publisher is a client of Kafka.
    /// `feature_level` is the one that the peer knows to which the request goes.
    pub fn next(&mut self, feature_level: u32, rng: &mut Rng) -> Request {
        if self.in_flight.is_some() {
            self.retries += 1;
        }
        let (number, sequence) = (self.number, self.sequence);
        let (batch, _) = self.in_flight.get_or_insert_with(|| {
            let count = 1 + rng.below(5);
            let values: Vec<Bytes> =
                (sequence..sequence + count).map(|sequence| value(number, sequence, rng)).collect();
            let records: Vec<Record> =
                values.iter().map(|value| Record { value: value.clone(), ..Record::default() }).collect();
            let producer = BatchProducer { id: ProducerId(u128::from(number) + 1), epoch: 0, sequence };
            (encode(producer, &records, number % 2 == 1, feature_level), values)
        });
        let batch = batch.clone();
        Request::Publish { topic: self.topic.clone(), partition: self.partition, batch }
    }

    /// Handles the acknowledgement of the current batch. Returns it and its values.
    pub fn acknowledged(&mut self) -> (Batch, Vec<Bytes>) {
        let (batch, values) = self.in_flight.take().expect("only a batch in flight is acknowledged");
        self.sequence += values.len() as u64;
        self.acknowledged_batches += 1;
        self.kafka_batches += u64::from(batch.is_kafka());
        (batch, values)
    }
}

/// The batch that a peer with this feature level stores for a client of hcube or of Kafka.
pub(super) fn encode(
    producer: BatchProducer,
    records: &[Record],
    is_kafka: bool,
    feature_level: u32,
) -> Batch {
    if is_kafka {
        encode_kafka(producer, records, 0, feature_level)
    } else {
        Batch::build(producer, records).expect("small batches are valid")
    }
}

pub(super) fn encode_kafka(
    producer: BatchProducer,
    records: &[Record],
    timestamp_ms: u64,
    feature_level: u32,
) -> Batch {
    let mut sent = Vec::new();
    kafka::encode(&mut sent, 0, timestamp_ms, records);
    let sent = KafkaBatch::parse(sent.into()).expect("small batches are valid");
    let (batch, _) = Batch::from_kafka(producer, &sent, 0).expect("small batches are valid");
    batch.for_level(feature_level).expect("small batches are valid")
}

/// A value that starts with the publisher and the sequence number, followed by random bytes.
fn value(number: u64, sequence: u64, rng: &mut Rng) -> Bytes {
    let mut out = Vec::new();
    out.extend_from_slice(&number.to_be_bytes());
    out.extend_from_slice(&sequence.to_be_bytes());
    let noise = rng.below(400);
    while (out.len() as u64) < 16 + noise {
        out.extend_from_slice(&rng.next_u64().to_le_bytes());
    }
    out.into()
}

/// A request for all records from an offset.
pub(crate) fn pull(
    topic: &TopicRef,
    partition: u16,
    from: StartPosition,
    wait_ms: u32,
    replica: Option<NodeId>,
) -> Request {
    Request::Pull(Pull {
        topic: topic.clone(),
        partition,
        from,
        max_records: 1000,
        max_bytes: 32 << 10,
        wait_ms,
        replica,
        leader: false,
        isolation: Default::default(),
        may_lag: false,
    })
}

/// Values and offsets of the records in the batches, starting at offset `from`.
pub(crate) fn values(from: u64, batches: &[hcube_protocol::request::StoredBatch]) -> Vec<(u64, Bytes)> {
    let mut values = Vec::new();
    for stored in batches {
        let batch = Batch::parse(stored.batch.clone()).expect("a batch that was read is valid");
        let records = batch.records().expect("a batch that was read is valid");
        let numbered = (stored.base_offset..).zip(records);
        values.extend(numbered.filter(|(offset, _)| *offset >= from).map(|(o, record)| (o, record.value)));
    }
    values
}
