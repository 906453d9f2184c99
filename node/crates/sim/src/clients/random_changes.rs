//! Changes of all that a checkpoint has. Their responses do not matter, because checkpoints are compared with the logs.

use hcube_core::ids::TopicId;
use hcube_core::record::{Batch, BatchProducer, NULL_VALUE_HEADER, Record};
use hcube_core::rng::Rng;
use hcube_core::topic::{Name, Retention};
use hcube_metadata::{Meta, Topic};
use hcube_protocol::Request;
use hcube_protocol::request::{Consume, Take, TopicRef};

use crate::invariants::access::AccessEntry;
use crate::streams::once_in;

/// A compacted topic with one partition.
pub(crate) const TABLE: &str = "table";
/// A topic with two partitions that are purged, and a consumer group.
pub(crate) const QUEUE: &str = "queue";
/// A topic that is created and deleted.
const BRIEF: &str = "brief";

fn name(text: &str) -> Name {
    text.parse().expect("a valid name")
}

pub(crate) fn find_topic(meta: &Meta, text: &str) -> Option<TopicRef> {
    let Topic { name, id, version, .. } = &**meta.topic(&name(text))?;
    Some(TopicRef { name: name.clone(), id: *id, version: *version })
}

/// Without bytes, it is a tombstone.
pub(crate) fn record(key: u64, bytes: u64, rng: &mut Rng) -> Record {
    let headers = Vec::from_iter((bytes == 0).then(|| (NULL_VALUE_HEADER.to_owned(), "true".into())));
    let value = (0..bytes).map(|_| rng.next_u64().to_le_bytes()[0]).collect();
    Record { key: Some(key.to_string().into()), headers, value }
}

pub(crate) fn publish(topic: TopicRef, partition: u16, records: &[Record]) -> Request {
    Request::Publish {
        topic,
        partition,
        batch: Batch::build(BatchProducer::default(), records).expect("a small batch"),
    }
}

/// The keys move on, so that no later record repairs a wrong one.
pub(crate) fn write_keys(topic: TopicRef, partition: u16, now_us: u64, rng: &mut Rng) -> Request {
    let records: Vec<_> = (0..=rng.below(3))
        .map(|_| record(now_us / 1_000_000 + rng.below(5), 20 * rng.below(3), rng))
        .collect();
    publish(topic, partition, &records)
}

/// `end_of` returns the end of a partition.
pub(crate) fn random_change(
    meta: &Meta,
    now_us: u64,
    rng: &mut Rng,
    end_of: impl Fn(&TopicRef, u16) -> u64,
) -> Option<Request> {
    let partition = u16::from(once_in(rng, 2));
    let queue = find_topic(meta, QUEUE)?;
    Some(match (rng.below(24), find_topic(meta, BRIEF)) {
        (0..10, _) => write_keys(find_topic(meta, TABLE)?, 0, now_us, rng),
        (10..17, _) => write_keys(queue, partition, now_us, rng),
        (17..19, _) => {
            let before = end_of(&queue, partition).saturating_sub(rng.below(4 + 60 * u64::from(partition)));
            Request::DeleteRecords { topic: queue, partition, before }
        }
        (19, _) => {
            let take = Some(Take { holder: rng.next_u64(), max_records: 3, max_bytes: u32::MAX, wait_ms: 0 });
            let group = meta.topic(&queue.name)?.groups.first()?.id;
            Request::Consume(Consume { topic: queue, partition, group, changes: Vec::new(), take })
        }
        (20, _) => [AccessEntry::Token, AccessEntry::User][usize::from(partition)](rng.below(3))
            .request(once_in(rng, 2)),
        (21, Some(TopicRef { name, id, .. })) => Request::DeleteTopic { name, id },
        (_, Some(topic)) => write_keys(topic, partition, now_us, rng),
        (_, None) => Request::CreateTopic {
            name: name(BRIEF),
            id: TopicId(rng.next_u64().into()),
            partitions: 2,
            retention: Retention { age_ms: None, bytes: Some(200) },
            owner: String::new(),
        },
    })
}
