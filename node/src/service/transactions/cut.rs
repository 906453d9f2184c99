//! Takes a [`ConsistentCut`]: pauses the commits at all coordinators, notes offsets and ends, and confirms that each pause has held.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use hcube_api::cut::{ConsistentCut, OpenAtCut, PartitionCut, TopicCut};
use hcube_api::{Code, Problem};
use hcube_core::feature;
use hcube_core::ids::Slot;
use hcube_core::topic::{Name, slot_of};
use hcube_metadata::Topic;
use hcube_protocol::request::{Ask, ask};
use hcube_protocol::transaction::PauseTicket;

use crate::service::access::caller::{Caller, SUBSCRIBE};
use crate::service::broker::BrokerClient;
use crate::service::error::needs_level;
use crate::service::kafka_groups::kafka_commits;
use crate::service::limits::response_memory::PARTITION_BYTES;

/// How long a step of the pause waits for a coordinator, in milliseconds.
const STEP_TIMEOUT_MS: u32 = 3_000;
/// Commits run for this many milliseconds between two attempts.
const RETRY_AFTER_MS: u64 = 1_000;

/// # Errors
/// `forbidden`; `not-found` during an upgrade; `no-leader` if a pause has ended early; those of the leaders.
pub(crate) async fn take(broker: &BrokerClient, names: &[Name]) -> Result<ConsistentCut, Problem> {
    if broker.handle.meta().feature_level < feature::CUTS {
        return Err(Problem::new(Code::NotFound, needs_level("a cut", feature::CUTS).detail));
    }
    let mut topics = Vec::new();
    for name in names.iter().collect::<BTreeSet<_>>() {
        match broker.topic(name, SUBSCRIBE).await {
            Err(problem) if problem.code == Code::UnknownTopic => {}
            topic => topics.push(topic?),
        }
    }
    broker.memory.add(topics.iter().map(|topic| PARTITION_BYTES * usize::from(topic.partitions)).sum())?;
    let mut cut = note(broker, &topics).await?;
    if cut.topics.values().flat_map(|topic| &topic.partitions).any(|partition| partition.open.is_some()) {
        // In a task of its own, so that the pause also ends if the client disconnects.
        cut = tokio::spawn(note_in_pause(broker.clone(), topics.clone()))
            .await
            .map_err(|_| interrupted())??;
    }
    count_hidden_groups(broker, &topics, &mut cut).await?;
    Ok(cut)
}

/// Counts the groups of others that the client cannot see, so that its backup does not lose them unnoticed.
async fn count_hidden_groups(
    broker: &BrokerClient,
    topics: &[Arc<Topic>],
    cut: &mut ConsistentCut,
) -> Result<(), Problem> {
    let meta = broker.handle.meta();
    let unobserved =
        topics.iter().map(|topic| topic.id).filter(|id| !broker.caller.observes_topic(&meta, *id));
    let mut of_kafka: BTreeMap<_, usize> = unobserved.map(|id| (id, 0)).collect();
    if !of_kafka.is_empty() {
        let administrator = BrokerClient { caller: Arc::new(Caller::administrator()), ..broker.clone() };
        let groups = administrator.list_kafka_groups(false, true).await?;
        for (_, group) in groups.iter().filter(|(_, group)| broker.caller.only_observes(&group.id.scope)) {
            for offsets in group.offsets.chunk_by(|one, other| one.0 == other.0) {
                of_kafka.entry(offsets[0].0).and_modify(|count| *count += 1);
            }
        }
    }
    for topic in topics {
        let own =
            topic.groups.iter().filter(|group| broker.own_group_name(topic, &group.name).is_none()).count();
        cut.topics.entry(topic.name.clone()).or_default().hidden_groups =
            (own + of_kafka.get(&topic.id).unwrap_or(&0)) as u64;
    }
    Ok(())
}

async fn note_in_pause(broker: BrokerClient, topics: Vec<Arc<Topic>>) -> Result<ConsistentCut, Problem> {
    let pause = rand::random();
    let resume = |slot| ask::ResumeCommits { slot, pause };
    // No commit waits for a pause that a slot without a leader would spoil.
    at_coordinators(&broker, resume).await?;
    let begin =
        |slot| ask::PauseCommits { slot, pause, topics: topics.iter().map(|topic| topic.id).collect() };
    let noted =
        async { Ok::<_, Problem>((at_coordinators(&broker, begin).await?, note(&broker, &topics).await?)) }
            .await;
    let ended = at_coordinators(&broker, resume).await;
    let (begun, cut) = noted?;
    if begun == ended? { Ok(cut) } else { Err(interrupted()) }
}

async fn at_coordinators<R: Ask<Answer = Option<PauseTicket>>>(
    broker: &BrokerClient,
    request: impl Fn(Slot) -> R,
) -> Result<Vec<Option<PauseTicket>>, Problem> {
    let broker = BrokerClient { timeout_ms: STEP_TIMEOUT_MS, ..broker.clone() };
    let requests: Vec<_> =
        (0..broker.handle.meta().slots).map(|slot| broker.request(request(Slot(slot)))).collect();
    join_all(requests).await.into_iter().map(|reply| Ok(reply?.answer)).collect()
}

/// Reads the commits before the ends, so that none is after its end.
async fn note(broker: &BrokerClient, topics: &[Arc<Topic>]) -> Result<ConsistentCut, Problem> {
    let only = if let [topic] = topics { Some(&topic.name) } else { None };
    let mut commits = kafka_commits::list(broker, only).await?;
    let slots = broker.handle.meta().slots;
    let mut cuts = vec![TopicCut::default(); topics.len()];
    let mut by_slot: BTreeMap<Slot, Vec<(usize, u16)>> = BTreeMap::new();
    for (index, topic) in topics.iter().enumerate() {
        cuts[index].kafka_groups = commits.topics.remove(&topic.name).unwrap_or_default();
        cuts[index].partitions = vec![PartitionCut::default(); topic.partitions.into()];
        for partition in 0..topic.partitions {
            by_slot.entry(slot_of(&topic.name, partition, slots)).or_default().push((index, partition));
        }
    }
    let mut requests = Vec::new();
    for (slot, found) in &by_slot {
        let partitions = found.iter().map(|(index, partition)| (topics[*index].id, *partition)).collect();
        requests.push(broker.request(ask::SlotEnds { slot: *slot, partitions }));
    }
    for (reply, found) in join_all(requests).await.into_iter().zip(by_slot.into_values()) {
        for ((index, partition), ends) in found.into_iter().zip(reply?.answer) {
            let cut = &mut cuts[index].partitions[usize::from(partition)];
            cut.end = ends.stored;
            cut.open = ends.open.map(|open| {
                open.iter().map(|one| OpenAtCut { producer: one.producer, first: one.first }).collect()
            });
        }
    }
    let mut cut = ConsistentCut::default();
    cut.topics.extend(topics.iter().map(|topic| topic.name.clone()).zip(cuts));
    Ok(cut)
}

fn interrupted() -> Problem {
    let detail = "a leader changed during the cut, or it took more than 5 s; retry, or select fewer topics";
    Problem::new(Code::NoLeader, detail).retry_after_ms(RETRY_AFTER_MS)
}
