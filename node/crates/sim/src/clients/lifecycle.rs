//! A client that tests the life cycle of a topic: create, publish, a consumer group, more partitions, deleted records,
//! retention, delete, and create again with the same name. Every definite response must be correct.

use hcube_core::feature;
use hcube_core::ids::{ConsumerGroupId, ProducerId, TopicId};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::{Name, Retention};
use hcube_protocol::command::{DeliveryOutcome, GroupChange, PreviousRegistration};
use hcube_protocol::request::{Consume, LeasedRun, StartPosition, Take, TopicInfo, TopicRef};
use hcube_protocol::slot::PublisherRegistration;
use hcube_protocol::{Answer, Error, Request};

use super::publisher;
use crate::invariants::{check, violated};

const NAME: &str = "responses are correct";
/// Number of records published to each topic.
const RECORDS: u64 = 6;
/// Number of records in a batch.
const BATCH: u64 = 2;
/// Number of records that the client deletes. They end within a batch.
const DELETED: u64 = 1;
/// Size limit of the topic in bytes. Fewer than three records are smaller.
const RETENTION_BYTES: u64 = 2_500;
/// The first offset that the size limit keeps. It is within a batch.
const RETAINED: u64 = 3;
/// Reads after which the client sets the retention again.
const RETENTION_READS: u32 = 500;
/// Number of records that a consumer takes at once.
const TAKEN: u32 = 2;

/// The next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Create,
    Publish(u64),
    CreateGroup,
    /// Takes records under this holder.
    Take(u64),
    Acknowledge(LeasedRun),
    DescribeGroup(u64),
    RegisterPublisher,
    AddPartition,
    PublishToAdded,
    DeleteRecords,
    /// Reads the first offset, which was deleted.
    PullDeleted,
    SetRetention,
    /// Reads the first remaining offset until retention has deleted all that it may. Counts its reads.
    WaitForRetention(u32),
    Delete,
    PublishAfterDelete,
    PullAfterDelete,
}

/// A client that creates, uses and deletes a topic in a loop.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    step: Step,
    /// Id of the current topic and of its producer. Incremented after each deletion.
    generation: u128,
    /// Version of the topics when this topic was created.
    version: u64,
    name: Name,
    publisher: Option<PublisherRegistration>,
    group: ConsumerGroupId,
    /// Number of completed life cycles.
    pub completed: u64,
}

impl Lifecycle {
    pub fn new(number: u64) -> Self {
        let name = format!("life-{number}").parse().expect("a valid name");
        let generation = 1000 * (u128::from(number) + 1);
        let group = ConsumerGroupId::default();
        Self { step: Step::Create, generation, version: 0, name, publisher: None, group, completed: 0 }
    }

    fn topic(&self) -> TopicRef {
        TopicRef { name: self.name.clone(), id: TopicId(self.generation), version: self.version }
    }

    /// The request of the current step. It is repeated until the response is definite. `feature_level` is the one that the
    /// peer knows to which the request goes.
    pub fn request(&self, feature_level: u32) -> Request {
        let batch = |sequence: u64| self.batch(sequence, feature_level);
        let (topic, name, partition) = (self.topic(), self.name.clone(), 0);
        let retention = Retention { age_ms: None, bytes: Some(RETENTION_BYTES) };
        let annotates = self.has_kafka_client() && feature_level >= feature::ANNOTATIONS;
        match self.step {
            Step::Create if annotates => self.put_topic(Retention::default()),
            Step::SetRetention if annotates => self.put_topic(retention),
            Step::Create => Request::CreateTopic {
                name,
                id: topic.id,
                partitions: 1,
                retention: Retention::default(),
                owner: String::new(),
            },
            Step::Publish(sequence) => Request::Publish { topic, partition, batch: batch(sequence) },
            Step::PublishAfterDelete => Request::Publish { topic, partition, batch: batch(RECORDS) },
            Step::CreateGroup => {
                let topic = name.clone();
                Request::PutGroup { topic, id: TopicId(self.generation), name, settings: None }
            }
            Step::Take(holder) => {
                let take = Take { holder, max_records: TAKEN, max_bytes: u32::MAX, wait_ms: 0 };
                self.consume(Vec::new(), Some(take))
            }
            Step::Acknowledge(LeasedRun { lease, first, end, .. }) => self.consume(
                vec![GroupChange::Settle { outcome: DeliveryOutcome::Done, lease, first, end }],
                None,
            ),
            Step::DescribeGroup(_) => {
                Request::DescribeGroup { topic, partition, group: self.group, dead_from: None }
            }
            Step::RegisterPublisher => Request::RegisterPublisher {
                name,
                id: ProducerId(self.generation),
                previous: PreviousRegistration::default(),
            },
            Step::AddPartition => {
                Request::AlterTopic { name, id: topic.id, retention: Retention::default(), partitions: 2 }
            }
            Step::PublishToAdded => Request::Publish { topic, partition: 1, batch: batch(0) },
            Step::DeleteRecords => Request::DeleteRecords { topic, partition, before: DELETED },
            Step::SetRetention => Request::AlterTopic { name, id: topic.id, retention, partitions: 0 },
            Step::PullDeleted => publisher::pull(&topic, partition, StartPosition::Offset(0), 0, None),
            Step::WaitForRetention(_) => {
                publisher::pull(&topic, partition, StartPosition::Offset(DELETED), 0, None)
            }
            Step::Delete => Request::DeleteTopic { name, id: topic.id },
            Step::PullAfterDelete => publisher::pull(&topic, partition, StartPosition::Earliest, 0, None),
        }
    }

    fn has_kafka_client(&self) -> bool {
        self.generation % 2 == 1
    }

    fn put_topic(&self, retention: Retention) -> Request {
        let TopicRef { name, id, version } = self.topic();
        let topic = TopicInfo {
            id,
            name,
            partitions: 1,
            retention,
            version,
            owner: String::new(),
            groups: Vec::new(),
        };
        let annotations = [("step".to_owned(), format!("{:?}", self.step))].into();
        Request::PutTopic { topic: Box::new(topic), is_new: self.step == Step::Create, annotations }
    }

    fn consume(&self, changes: Vec<GroupChange>, take: Option<Take>) -> Request {
        Request::Consume(Consume { topic: self.topic(), partition: 0, group: self.group, changes, take })
    }

    /// A batch whose values begin with the offsets of the records.
    fn batch(&self, sequence: u64, feature_level: u32) -> Batch {
        let producer = BatchProducer { id: ProducerId(self.generation), epoch: 0, sequence };
        let record = |offset: u64| Record {
            value: [&offset.to_be_bytes()[..], &[7; 892]].concat().into(),
            ..Record::default()
        };
        let records: Vec<Record> = (sequence..sequence + BATCH).map(record).collect();
        publisher::encode(producer, &records, self.has_kafka_client(), feature_level)
    }

    /// Handles a response. Continues with the next step if the response is definite.
    pub fn handle_result(&mut self, result: Result<Answer, Error>) {
        // The greedy client may have used up the space.
        if result.as_ref().is_err_and(|error| error.is_transient() || *error == Error::StateFull) {
            return;
        }
        if let Ok(Answer::Pulled { batches, log_start, .. }) = &result {
            let first = batches.first().map_or(*log_start, |stored| stored.base_offset);
            check!(
                "deleted records are not read",
                first >= *log_start,
                "{} begins at {log_start}, but offset {first} was read",
                self.name
            );
            for (offset, value) in publisher::values(first, batches) {
                let right = value[..8] == offset.to_be_bytes();
                check!(NAME, right, "another record of {} is at offset {offset}", self.name);
            }
        }
        self.step = match (self.step, result) {
            (Step::Create, Ok(Answer::Topic(topic))) => {
                check!(
                    NAME,
                    topic.id == TopicId(self.generation),
                    "{} has the id of another topic",
                    self.name
                );
                self.version = topic.version;
                Step::Publish(0)
            }
            (Step::Publish(sequence), Ok(Answer::Published { base_offset, .. })) => {
                // No other client publishes here. Offsets start at 0, and a retry gets the original offset.
                let right = base_offset == sequence;
                check!(NAME, right, "record {sequence} of {} is at offset {base_offset}", self.name);
                let next = sequence + BATCH;
                if next < RECORDS { Step::Publish(next) } else { Step::CreateGroup }
            }
            (Step::CreateGroup, Ok(Answer::Topic(topic))) => {
                self.group = topic.groups.first().map(|group| group.id).unwrap_or_default();
                Step::Take(1)
            }
            // Another attempt after the lease of the first one has expired.
            (Step::Take(holder), Ok(Answer::Consumed { run: None, .. })) => Step::Take(holder + 1),
            (Step::Take(_), Ok(Answer::Consumed { run: Some(run), .. })) => {
                check!(NAME, run.first == 0, "a consumer of {} starts at {run:?}", self.name);
                Step::Acknowledge(run)
            }
            (Step::Acknowledge(run), Ok(Answer::Consumed { lost, .. })) => {
                check!(NAME, lost.is_empty(), "the only consumer of {} has lost {run:?}", self.name);
                Step::DescribeGroup(run.end)
            }
            (Step::DescribeGroup(finished), Ok(Answer::Group { position, .. })) => {
                let right = position.position == finished && position.lag == RECORDS - finished;
                check!(NAME, right, "{} has finished {finished} records: {position:?}", self.name);
                Step::RegisterPublisher
            }
            (Step::RegisterPublisher, Ok(Answer::Publisher(publisher))) => {
                if let Some(before) = self.publisher.replace(publisher) {
                    let later = before.id == publisher.id && before.epoch < publisher.epoch;
                    check!(NAME, later, "publisher {} is {publisher:?} and was {before:?}", self.name);
                }
                Step::AddPartition
            }
            (Step::AddPartition, Ok(Answer::Topic(topic))) => {
                check!(NAME, topic.partitions == 2, "{} has {} partitions", self.name, topic.partitions);
                self.version = topic.version;
                Step::PublishToAdded
            }
            (Step::PublishToAdded, Ok(Answer::Published { base_offset, .. })) => {
                check!(NAME, base_offset == 0, "a new partition of {} starts at {base_offset}", self.name);
                Step::DeleteRecords
            }
            (Step::DeleteRecords, Ok(Answer::Done)) => Step::PullDeleted,
            // A replica that has not applied the change yet may still serve the records.
            (Step::PullDeleted, Ok(Answer::Pulled { .. })) => Step::PullDeleted,
            (Step::PullDeleted, Err(Error::OutOfRange { log_start, high_watermark, .. })) => {
                let right = (log_start, high_watermark) == (DELETED, RECORDS);
                check!(
                    NAME,
                    right,
                    "{} has the offsets {log_start} to {high_watermark} after records were deleted",
                    self.name
                );
                Step::SetRetention
            }
            (Step::SetRetention, Ok(Answer::Topic(_))) => Step::WaitForRetention(0),
            // An attempt of an earlier step that had timed out may have replaced the retention since.
            (Step::WaitForRetention(RETENTION_READS), Ok(Answer::Pulled { .. })) => Step::SetRetention,
            (Step::WaitForRetention(reads), Ok(Answer::Pulled { .. })) => Step::WaitForRetention(reads + 1),
            (Step::WaitForRetention(reads), Err(Error::OutOfRange { log_start, high_watermark, .. })) => {
                let right = log_start <= RETAINED && high_watermark == RECORDS;
                check!(
                    "retention keeps the newest records up to the limit",
                    right,
                    "only the offsets {log_start} to {high_watermark} of {} remain",
                    self.name
                );
                if log_start < RETAINED { Step::WaitForRetention(reads) } else { Step::Delete }
            }
            // A repeated delete request may not find the topic.
            (Step::Delete, Ok(Answer::Topic(_)) | Err(Error::UnknownTopic)) => Step::PublishAfterDelete,
            (Step::PublishAfterDelete, Err(Error::UnknownTopic)) => Step::PullAfterDelete,
            // A leader that has not applied the deletion yet accepts the batch, and closes the topic later.
            (Step::PublishAfterDelete, Ok(Answer::Published { .. })) => Step::PublishAfterDelete,
            (Step::PullAfterDelete, Err(Error::UnknownTopic)) => {
                self.completed += 1;
                self.restart()
            }
            // A replica that has not applied the deletion yet may still serve the records.
            (Step::PullAfterDelete, Ok(Answer::Pulled { .. })) => Step::PullAfterDelete,
            (step, result) => {
                let what = format!(
                    "topic {} of {}: {step:?} got the response {result:?}",
                    self.generation, self.name
                );
                violated(NAME, &what)
            }
        };
    }

    fn restart(&mut self) -> Step {
        self.generation += 1;
        Step::Create
    }
}
