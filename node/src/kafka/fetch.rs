//! Serves the fetches of consumers.
//!
//! `session` finds the partitions of a request, `read` waits for them and reads them, and `response` encodes the result.

mod polls;
mod read;
mod response;
mod session;

use std::time::Duration;

use bytes::Bytes;
use hcube_protocol::ProbeMode;
use kacrab_protocol::generated::fetch_request::FetchRequestData;
use tokio::sync::Mutex;

use super::error::{Unanswered, read_code};
use super::names::existing_partition;
use super::read_replica::ReplicaChoice;
use super::request::{KafkaContext, KafkaRequest};
use super::transactions;
use crate::service::access::caller::SUBSCRIBE;
use crate::service::limits::memory::Reservation;
use crate::service::reads::reader::TopicReader;
use polls::RemotePolls;
use read::{FetchPosition, FetchReader, PartitionRead};
use response::{FetchedPartition, FetchedTopic, TOPIC_ID_VERSION};
use session::{FetchSession, SessionSlot};

/// Bytes of a response at most, whatever the client asks for.
pub(super) const RESPONSE_BYTES_MAX: i32 = 16 << 20;
/// Memory of a topic or partition while it is fetched. That of the first ones belongs to the connection.
const ENTRY_BYTES: usize = 256;
const UNCOUNTED_ENTRIES: usize = 256;
/// How long a consumer waits for `fetch.min.bytes` at most.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// What the fetches of a connection share. They are served one after the other, as in Kafka.
#[derive(Debug, Default)]
pub(super) struct ConsumerConnection(Mutex<(SessionSlot, RemotePolls)>);

impl ConsumerConnection {
    /// Returns the parts of the response. `memory` is that of the response.
    ///
    /// # Errors
    /// If the request is malformed, or has more partitions than there is memory for.
    pub async fn fetch(
        &self,
        request: &mut KafkaRequest,
        context: &KafkaContext,
        memory: &mut Reservation,
    ) -> Result<Vec<Bytes>, Unanswered> {
        let (slot, polls) = &mut *self.0.lock().await;
        let body = FetchRequestData::read(&mut request.body, request.version)?;
        let entries: usize = body.topics.iter().map(|topic| 1 + topic.partitions.len()).sum();
        let mut planned = memory.sibling();
        planned.grow(ENTRY_BYTES * entries.saturating_sub(UNCOUNTED_ENTRIES))?;
        let has_topic_ids = request.version >= TOPIC_ID_VERSION;
        let mut session = match slot.take(&body, has_topic_ids, &context.service.fetch_session_memory) {
            Ok(session) => session,
            Err(code) => return Ok(response::encode(request, Err(code), &[])?),
        };
        let (reader, decided) = plan(context, &body, &session).await;
        let mut read =
            reader.read(polls, request.began.into()).await.into_iter().map(|read| reserve(memory, read));
        let fetched = decided.into_iter().filter_map(|decided| decided.or_else(|| read.next()));
        let topics = changes(&mut session, fetched);
        let bytes = topics.iter().flat_map(|(_, partitions)| partitions).map(|(_, fetched)| match fetched {
            FetchedPartition::Records(chunk) => chunk.batch_bytes(),
            _ => 0,
        });
        request.throttle = request.throttle.max(context.quotas.count_fetch(bytes.sum()));
        let parts = response::encode(request, Ok(session.id), &topics);
        slot.put(session);
        Ok(parts?)
    }
}

/// Looks up the topics and checks the rights. Returns the result of each partition, or `None` if the reader has it.
async fn plan<'c>(
    context: &'c KafkaContext,
    request: &FetchRequestData,
    session: &FetchSession,
) -> (FetchReader<'c>, Vec<Option<FetchedPartition>>) {
    let isolation = transactions::isolation(&context.broker, request.isolation_level);
    let replicas = ReplicaChoice::new(context, request.rack_id.as_str());
    let status = context.broker.handle.status();
    let count = session.topics.iter().map(|topic| topic.partitions.len()).sum();
    let mut topics = Vec::new();
    let mut positions = Vec::with_capacity(count);
    let mut decided = Vec::with_capacity(count);
    for wanted in &session.topics {
        let topic = match wanted.key.find(&context.broker, SUBSCRIBE).await {
            Ok(topic) => topic,
            Err(error) => {
                let code = error.code(read_code);
                decided.extend(wanted.partitions.iter().map(|_| Some(FetchedPartition::Failed(code))));
                continue;
            }
        };
        for wanted in &wanted.partitions {
            decided.push(match existing_partition(&topic, wanted.index) {
                Err(problem) => Some(FetchedPartition::Failed(read_code(&problem))),
                Ok(partition) => {
                    let preferred = replicas.preferred(&topic, partition);
                    if preferred.is_none() {
                        if let Err(problem) = context.redirects.check(&status, &topic, partition, true) {
                            decided.push(Some(FetchedPartition::Failed(read_code(&problem))));
                            continue;
                        }
                        let offset = u64::try_from(wanted.offset).unwrap_or(u64::MAX);
                        positions.push(FetchPosition {
                            topic: topics.len(),
                            partition,
                            offset,
                            bytes_max: size(wanted.bytes_max),
                        });
                    }
                    preferred.map(FetchedPartition::Redirected)
                }
            });
        }
        let may_lag = replicas.may_lag();
        topics.push(TopicReader { may_lag, isolation, ..TopicReader::new(&context.broker, &topic) });
    }
    replicas.pause().await;
    let waits = request.min_bytes > 0 && !positions.is_empty() && positions.len() == count;
    let wait_ms = if waits { u64::try_from(request.max_wait_ms).unwrap_or_default() } else { 0 };
    let reader = FetchReader {
        context,
        topics,
        positions,
        mode: ProbeMode { isolation, may_lag: wait_ms > 0 || replicas.may_lag() },
        bytes_min: size(request.min_bytes),
        bytes_max: size(request.max_bytes.clamp(1, RESPONSE_BYTES_MAX)).min(context.quotas.fetch_bytes_max()),
        timeout: Duration::from_millis(wait_ms).min(WAIT_MAX),
    };
    (reader, decided)
}

fn size(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or_default()
}

/// Counts the records of a partition as memory of the response, also if other responses share them.
fn reserve(memory: &mut Reservation, read: PartitionRead) -> FetchedPartition {
    let reserved = read.and_then(|chunk| match memory.grow_by(chunk.batch_bytes()) {
        Ok(()) => Ok(chunk),
        Err(problem) => Err(read_code(&problem)),
    });
    reserved.map_or_else(FetchedPartition::Failed, FetchedPartition::Records)
}

/// Selects the partitions about which the client learns something. In the first response of a session, these are all.
fn changes(
    session: &mut FetchSession,
    mut fetched: impl Iterator<Item = FetchedPartition>,
) -> Vec<FetchedTopic> {
    let mut topics = Vec::new();
    for topic in &mut session.topics {
        let mut partitions = Vec::new();
        for (wanted, fetched) in topic.partitions.iter_mut().zip(&mut fetched) {
            let chunk = if let FetchedPartition::Records(chunk) = &fetched { Some(chunk) } else { None };
            let bounds = chunk.map(|chunk| chunk.bounds);
            wanted.was_served = chunk.is_some_and(|chunk| !chunk.batches.is_empty());
            if wanted.was_served || bounds.is_none() || bounds != wanted.reported {
                partitions.push((wanted.index, fetched));
            }
            wanted.reported = bounds;
        }
        if !partitions.is_empty() {
            topics.push((topic.key.clone(), partitions));
        }
    }
    topics
}
