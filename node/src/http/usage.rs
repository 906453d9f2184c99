//! Reports what is in use at the moment: bytes of partitions, disks of peers, and unfinished messages of groups.

use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hcube_api::Problem;
use hcube_api::usage::{DeliveryList, DiskList, OpenDelivery, PeerCompaction, PeerDisk, TopicSize};
use hcube_core::topic::Name;
use hcube_metadata::access::AccessAction;
use hcube_protocol::request::{OpenRun, ask};
use http::StatusCode;
use serde::Serialize;

use super::body::Response;
use super::response;
use crate::service::broker::{BrokerClient, topic_ref};
use crate::service::cluster::member_status::MemberStates;
use crate::service::error::RequestKind;
use crate::service::groups::GroupClient;
use crate::service::reads::reader::partitions::CONCURRENCY;

/// How long a size waits for the leader of each partition, in milliseconds. After that, it is null.
const SIZE_TIMEOUT_MS: u32 = 2_000;

/// `GET /v1/topics/{topic}/size`
pub(super) async fn topic_size(broker: &BrokerClient, name: &Name) -> Result<Response, Problem> {
    let topic = &broker.topic(name, AccessAction::Describe).await?;
    let measure = |partition| async move {
        let request = ask::Describe { topic: topic_ref(topic), partition };
        let found = broker.request_with(request, RequestKind::Other, SIZE_TIMEOUT_MS).await.ok()?.answer;
        Some((found.bytes, found.tiers.map_or(0, |tiers| tiers.remote_bytes.min(found.bytes))))
    };
    let sizes: Vec<_> =
        stream::iter((0..topic.partitions).map(measure)).buffered(CONCURRENCY).collect().await;
    let mut size = TopicSize::default();
    size.partition_bytes = sizes.iter().map(|size| size.map(|(all, _)| all)).collect();
    if broker.handle.meta().archive.tiering.is_some() {
        size.archive_only_bytes = sizes.iter().map(|size| size.map(|(_, remote)| remote)).collect();
    }
    Ok(respond(broker, &size))
}

/// `GET /v1/cluster/disks`
pub(super) async fn disks(broker: &BrokerClient) -> Response {
    let view = broker.view();
    let states = MemberStates::new(&view);
    let reports = broker.request_each(states.to_ask(), |node| ask::NodeDisk { node });
    let compactions = broker.request_each(states.to_ask(), |node| ask::NodeCompaction { node });
    let (reports, compactions) = futures_util::future::join(reports, compactions).await;
    let mut list = DiskList::default();
    for member in states.members() {
        let Some(Some(report)) = reports.get(&member.node) else { continue };
        let mut disk = PeerDisk::new(view.label(member.vertex));
        disk.message_bytes = report.record_bytes;
        disk.free_bytes = report.space.map(|space| space.free_bytes);
        disk.total_bytes = report.space.map(|space| space.total_bytes);
        disk.full = report.is_full;
        disk.compaction = compactions.get(&member.node).copied().flatten().map(|status| {
            let mut compaction = PeerCompaction::default();
            compaction.failing_partitions = status.failing;
            compaction.behind_ms = status.behind_ms;
            compaction
        });
        list.disks.push(disk);
    }
    respond(broker, &list)
}

/// `GET /v1/topics/{topic}/groups/{group}/deliveries`
pub(super) async fn deliveries(broker: &BrokerClient, names: &[Name]) -> Result<Response, Problem> {
    let list = |client: Arc<GroupClient>| async move {
        let partitions = (0..client.topic.partitions).map(|partition| in_partition(&client, partition));
        let partitions: Vec<_> = partitions.collect();
        let mut list = DeliveryList::default();
        list.deliveries = stream::iter(partitions).buffered(CONCURRENCY).try_concat().await?;
        Ok(respond(broker, &list))
    };
    GroupClient::inspect(broker, &names[0], &names[1], list).await
}

async fn in_partition(client: &GroupClient, partition: u16) -> Result<Vec<OpenDelivery>, Problem> {
    let delivery = |run: OpenRun| {
        let mut delivery = OpenDelivery::default();
        delivery.partition = partition;
        delivery.offset = run.first;
        delivery.count = run.end - run.first;
        delivery.in_flight = run.is_leased;
        delivery.failures = run.failures;
        delivery.remaining_ms = run.remaining_ms;
        delivery
    };
    let request = ask::OpenRuns { topic: topic_ref(&client.topic), partition, group: client.group.id };
    Ok(client.broker.request_list(request).await?.answer.into_iter().map(delivery).collect())
}

pub(super) fn respond(broker: &BrokerClient, body: &impl Serialize) -> Response {
    let view = broker.view();
    let mut response = response::json(StatusCode::OK, body);
    response::set_path(&mut response, &[view.status.vertex], view.dimension);
    response
}
