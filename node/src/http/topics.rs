//! Creates, describes, alters, deletes and lists topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::StreamExt as _;
use hcube_api::topics::{
    NewTopic, OffsetRange, Partition, Partitioner, PurgeTopic, ReplicaInfo, RetentionPolicy, TopicCompaction,
    TopicDescription, TopicDetails, TopicOverview, TopicQuery, TopicSummary,
};
use hcube_api::{Code, Problem, json};
use hcube_core::ids::Slot;
use hcube_core::topic::{Name, slot_of};
use hcube_metadata::Topic;
use hcube_metadata::access::AccessAction;
use hcube_protocol::request::{answer, ask};
use http::StatusCode;

use super::body::Response;
use super::response;
use crate::service::broker::{BrokerClient, BrokerReply, topic_ref};
use crate::service::cluster::cluster_view::ClusterView;
use crate::service::error::RequestKind;
use crate::service::reads::compaction;
use crate::service::reads::reader::partitions::{End, resolve_offsets};
use crate::service::topics::topic_settings::TopicSettings;
use crate::service::topics::{ChangedTopic, declared_replicas};

/// How long a description waits for the leader of each partition, in milliseconds. After that, the offsets are null.
const DESCRIBE_TIMEOUT_MS: u32 = 2_000;
/// Partitions or slots that are described concurrently.
const CONCURRENCY: usize = 32;

/// `GET /v1/topics`: the topics that the client may use.
pub(super) async fn list(broker: &BrokerClient, query: &str) -> Result<Response, Problem> {
    let query = TopicQuery::parse(query)?;
    let view = broker.view();
    let mut visible = view.meta.topics().filter(|topic| {
        query.after.as_ref().is_none_or(|after| topic.name > *after)
            && broker.caller.check(&view.meta, AccessAction::Describe, &topic.name).is_ok()
    });
    let mut overview = TopicOverview::default();
    let list = &mut overview.list;
    if query.offsets {
        let (topics, has_more) = page(&mut visible);
        let offsets = offsets(broker, &topics).await;
        list.next = topics.last().filter(|_| has_more).map(|topic| topic.name.clone());
        let summaries = topics.into_iter().zip(offsets);
        list.topics =
            summaries.map(|(topic, offsets)| TopicSummary { offsets, ..summary(broker, topic) }).collect();
    } else {
        list.topics = visible.map(|topic| summary(broker, topic)).collect();
    }
    let listed = overview.list.topics.iter().filter_map(|summary| view.meta.topic(&summary.name));
    let compacted = listed.filter_map(|topic| Some((topic, compaction::mode(&view.meta, topic)?)));
    let described = compacted.map(|(topic, mode)| async move {
        let described =
            if query.offsets { broker.topic_compaction(topic, DESCRIBE_TIMEOUT_MS).await } else { None };
        (topic.name.clone(), described.unwrap_or_else(|| TopicCompaction::new(mode, Vec::new())))
    });
    overview.compaction = futures_util::stream::iter(described.collect::<Vec<_>>())
        .buffer_unordered(4 * CONCURRENCY)
        .collect()
        .await;
    let mut response = response::json(StatusCode::OK, &overview);
    response::set_path(&mut response, &[view.status.vertex], view.dimension);
    Ok(response)
}

fn summary(broker: &BrokerClient, topic: &Topic) -> TopicSummary {
    let groups = topic.groups.iter().filter(|group| broker.own_group_name(topic, &group.name).is_some());
    TopicSummary {
        name: topic.name.clone(),
        id: topic.id,
        partitions: topic.partitions,
        owner: topic.owner.clone(),
        retention: topic.retention.into(),
        groups: u16::try_from(groups.count()).unwrap_or(u16::MAX),
        offsets: Vec::new(),
    }
}

/// The first topics within the limit of partitions, and whether there are more.
fn page<'t>(topics: &mut impl Iterator<Item = &'t Arc<Topic>>) -> (Vec<&'t Topic>, bool) {
    let (mut page, mut partitions): (Vec<&Topic>, usize) = (Vec::new(), 0);
    for topic in topics {
        partitions += usize::from(topic.partitions);
        if partitions > TopicQuery::PARTITIONS_MAX && !page.is_empty() {
            return (page, true);
        }
        page.push(topic);
    }
    (page, false)
}

/// The offsets of all partitions of these topics. Sends one request to the leader of each slot.
async fn offsets(broker: &BrokerClient, topics: &[&Topic]) -> Vec<Vec<OffsetRange>> {
    let slots = broker.view().meta.slots;
    // The partitions of each slot, with the index of their topic.
    let mut by_slot: BTreeMap<Slot, Vec<(usize, u16)>> = BTreeMap::new();
    for (index, topic) in topics.iter().enumerate() {
        for partition in 0..topic.partitions {
            by_slot.entry(slot_of(&topic.name, partition, slots)).or_default().push((index, partition));
        }
    }
    let requests = by_slot.into_iter().map(|(slot, found)| {
        let partitions = found.iter().map(|(index, partition)| (topics[*index].id, *partition)).collect();
        let (broker, request) = (broker.clone(), ask::SlotOffsets { slot, partitions });
        async move { (found, broker.request_with(request, RequestKind::Other, DESCRIBE_TIMEOUT_MS).await) }
    });
    let requests: Vec<_> = requests.collect();
    let mut replies = futures_util::stream::iter(requests).buffer_unordered(CONCURRENCY);
    let mut offsets: Vec<Vec<OffsetRange>> =
        topics.iter().map(|topic| vec![OffsetRange::default(); topic.partitions.into()]).collect();
    while let Some((found, reply)) = replies.next().await {
        if let Ok(BrokerReply { answer: ranges, .. }) = reply {
            for ((index, partition), range) in found.into_iter().zip(ranges) {
                offsets[index][usize::from(partition)] =
                    OffsetRange { start_offset: Some(range.start), high_watermark: Some(range.end) };
            }
        }
    }
    offsets
}

/// `PUT /v1/topics/{topic}`
pub(super) async fn create(broker: &BrokerClient, name: &Name, body: &[u8]) -> Result<Response, Problem> {
    let ChangedTopic { topic, is_new, path } =
        broker.create_topic(name, json::from_slice_or_default::<NewTopic>(body)?).await?;
    let view = broker.view();
    let (status, body) = if is_new {
        (StatusCode::CREATED, new_topic(&view, &topic))
    } else {
        (StatusCode::OK, described_topic(broker, &topic).await?)
    };
    let mut response = response::json(status, &body);
    response::set_path(&mut response, &path, view.dimension);
    Ok(response)
}

/// `GET /v1/topics/{topic}`
pub(super) async fn describe(broker: &BrokerClient, name: &Name) -> Result<Response, Problem> {
    let describe = |topic: Arc<Topic>| async move { described_topic(broker, &topic).await };
    let body = broker.with_topic(name, AccessAction::Describe, describe).await?;
    let view = broker.view();
    let mut response = response::json(StatusCode::OK, &body);
    response::set_path(&mut response, &[view.status.vertex], view.dimension);
    Ok(response)
}

/// `PATCH /v1/topics/{topic}`
pub(super) async fn alter(broker: &BrokerClient, name: &Name, body: &[u8]) -> Result<Response, Problem> {
    let ChangedTopic { topic, path, .. } = broker.alter_topic(name, &json::from_slice(body)?).await?;
    let mut response = response::json(StatusCode::OK, &described_topic(broker, &topic).await?);
    response::set_path(&mut response, &path, broker.view().dimension);
    Ok(response)
}

/// `POST /v1/topics/{topic}/purge`
pub(super) async fn purge(broker: &BrokerClient, name: &Name, body: &[u8]) -> Result<Response, Problem> {
    let PurgeTopic { before, partition } = &json::from_slice_or_default(body)?;
    let purge = |topic: Arc<Topic>| async move {
        let offsets = resolve_offsets(broker, &topic, before, *partition, End::Stored).await?;
        let not_empty = offsets.into_iter().filter(|(_, before)| *before > 0);
        let requests = not_empty.map(|(partition, before)| {
            broker.request(ask::DeleteRecords { topic: topic_ref(&topic), partition, before })
        });
        let mut requests = futures_util::stream::iter(requests).buffer_unordered(CONCURRENCY);
        while let Some(reply) = requests.next().await {
            reply?;
        }
        described_topic(broker, &topic).await
    };
    let body = broker.with_topic(name, AccessAction::Delete, purge).await?;
    let mut response = response::json(StatusCode::OK, &body);
    response::set_path(&mut response, &[broker.view().status.vertex], broker.view().dimension);
    Ok(response)
}

/// `DELETE /v1/topics/{topic}`
pub(super) async fn delete(broker: &BrokerClient, name: &Name) -> Result<Response, Problem> {
    let path = broker.delete_topic(name).await?.path;
    let mut response = response::empty(StatusCode::NO_CONTENT);
    response::set_path(&mut response, &path, broker.view().dimension);
    Ok(response)
}

/// The description of a new topic. It is empty, so no requests to its leaders are necessary.
fn new_topic(view: &ClusterView, topic: &Topic) -> TopicDetails {
    let partitions = (0..topic.partitions).map(|partition| Partition {
        start_offset: Some(0),
        high_watermark: Some(0),
        ..planned_partition(view, topic, partition)
    });
    topic_body(view, topic, partitions.collect())
}

/// A topic with the offsets and replicas that the leaders report.
///
/// # Errors
/// `unknown-topic` if the topic was deleted.
async fn described_topic(broker: &BrokerClient, topic: &Topic) -> Result<TopicDetails, Problem> {
    let view = broker.view();
    let describe = |partition| {
        let (broker, request) = (broker.clone(), ask::Describe { topic: topic_ref(topic), partition });
        async move { (partition, broker.request_with(request, RequestKind::Other, DESCRIBE_TIMEOUT_MS).await) }
    };
    let replies = futures_util::stream::iter((0..topic.partitions).map(describe))
        .buffered(CONCURRENCY)
        .collect::<Vec<_>>();
    let (replies, compaction) = tokio::join!(replies, broker.topic_compaction(topic, DESCRIBE_TIMEOUT_MS));
    let mut partitions = Vec::with_capacity(replies.len());
    for (partition, reply) in replies {
        let planned = planned_partition(&view, topic, partition);
        partitions.push(match reply {
            Ok(BrokerReply { answer, .. }) => reported_partition(&view, planned, &answer),
            Err(problem) if problem.code == Code::UnknownTopic => return Err(problem),
            Err(_) => planned,
        });
    }
    let mut details = topic_body(&view, topic, partitions);
    details.compaction = compaction;
    Ok(details)
}

fn topic_body(view: &ClusterView, topic: &Topic, partitions: Vec<Partition>) -> TopicDetails {
    let retention: RetentionPolicy = topic.retention.into();
    let read_replicas = view.meta.read_replicas_of(topic.id);
    let (name, owner) = (topic.name.clone(), topic.owner.clone());
    let mut details = TopicDetails::from(TopicDescription {
        name,
        id: topic.id,
        owner,
        retention,
        read_replicas,
        partitions,
    });
    let settings = view.meta.typed_settings(topic.id);
    details.partitioner =
        Some(settings.partitioner).filter(|partitioner| *partitioner != Partitioner::default());
    details.declared_replicas = declared_replicas::declared(&view.meta, topic.id);
    details.compaction =
        compaction::mode(&view.meta, topic).map(|mode| TopicCompaction::new(mode, Vec::new()));
    let bytes = settings.message_bytes_max;
    details.max_message_bytes = bytes.and_then(|bytes| (bytes as u64).try_into().ok());
    details.settings = TopicSettings::new(view.meta.stored_settings(topic)).others();
    details
}

/// A partition according to this peer's metadata.
fn planned_partition(view: &ClusterView, topic: &Topic, partition: u16) -> Partition {
    let slot = slot_of(&topic.name, partition, view.meta.slots);
    let placement = view.meta.placement_of(slot.into());
    let replica =
        |node, votes| Some(ReplicaInfo { label: view.label_of(node)?, node_id: node, in_sync: None, votes });
    let replicas = placement.into_iter().flat_map(|placement| {
        placement.replicas().filter_map(|hosted| replica(hosted.node, placement.votes(hosted.node)))
    });
    Partition {
        partition,
        slot,
        leader: view.leader(slot.into()).and_then(|node| view.label_of(node)),
        replicas: replicas.collect(),
        start_offset: None,
        high_watermark: None,
    }
}

/// The same partition, updated with its leader's answer.
fn reported_partition(view: &ClusterView, planned: Partition, answer: &answer::Partition) -> Partition {
    let answer::Partition { log_start, high_watermark, leader, replicas, .. } = answer;
    let update = |replica: ReplicaInfo| {
        let status = replicas.iter().find(|status| status.node == replica.node_id);
        let votes = status.map_or(replica.votes, |status| status.votes);
        ReplicaInfo { in_sync: status.map(|status| status.in_sync), votes, ..replica }
    };
    let replicas = planned.replicas.into_iter().map(update).collect();
    Partition {
        leader: view.label_of(*leader),
        replicas,
        start_offset: Some(*log_start),
        high_watermark: Some(high_watermark.0),
        ..planned
    }
}
