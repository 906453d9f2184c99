//! Describes the hypercube, its planned moves, and the route of a request.

mod plan;

use hcube_api::Problem;
use hcube_api::cluster::{
    Cluster, ClusterQuery, DataLoss, Group, MemberSummary, PartitionRoute, RouteQuery, SlotPlacement,
    SlotState,
};
use hcube_broker::request::ask;
use hcube_core::ids::ShardId;
use hcube_core::meta::Placement;
use hcube_core::meta::rebalancer::lacks_majority;
use hcube_core::topic::{Name, slot_of};
use http::StatusCode;

use super::body::Response;
use super::response;
use crate::service::Service;
use crate::service::access::caller::TopicAccess;
use crate::service::broker::{BrokerClient, BrokerReply, topic_ref};
use crate::service::cluster::cluster_view::ClusterView;
use crate::service::cluster::member_status::MemberStates;
use crate::service::error::RequestKind;

pub(super) use plan::plan;

/// How long a route waits for the partition's leader, in milliseconds.
const ROUTE_TIMEOUT_MS: u32 = 2_000;

/// `GET /v1/cluster`
pub(super) async fn describe(
    service: &Service,
    broker: &BrokerClient,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let query = ClusterQuery::parse(query.unwrap_or_default())?;
    let view = if query.whole { service.whole_view.view(broker).await } else { broker.view() };
    let plan = service.plan_cache.plan(&view.meta).await?;
    let (meta, cube, states) = (&view.meta, view.meta.cube(), MemberStates::new(&view));
    let member = |member: &hcube_core::meta::Member| MemberSummary {
        label: view.label(member.vertex),
        vertex: member.vertex,
        node_id: member.node,
        state: states.state(member),
        client_address: member.client_address.clone(),
        zone: member.zone.clone(),
    };
    let body = Cluster {
        cluster_id: meta.cluster,
        reported_by: view.label(view.status.vertex),
        version: env!("CARGO_PKG_VERSION").into(),
        peers: cube.peers(),
        dimension: view.dimension,
        replication: meta.replication,
        epoch: meta.epoch,
        feature_level: meta.feature_level,
        members: states.members().into_iter().map(member).collect(),
        edges: cube.edges().map(|(high, low)| [view.label(low), view.label(high)]).collect(),
        metadata: shard(&view, ShardId::META, &meta.metadata),
        slots: view.slots().filter_map(|(id, placement)| slot(&states, &view, id, placement)).collect(),
        rebalance: plan.rebalance(),
        losses: meta.losses.iter().map(loss_body).collect(),
    };
    let mut response = response::json(StatusCode::OK, &body);
    response::set_path(&mut response, &[view.status.vertex], view.dimension);
    Ok(response)
}

fn shard(view: &ClusterView, id: ShardId, placement: &Placement) -> Group {
    let leader = view.leader(id).and_then(|node| view.label_of(node));
    Group { leader, replicas: view.replicas(placement) }
}

fn slot(
    states: &MemberStates<'_>,
    view: &ClusterView,
    id: ShardId,
    placement: &Placement,
) -> Option<SlotPlacement> {
    let Group { leader, replicas } = shard(view, id, placement);
    let arriving = view.status.arriving.get(&id).into_iter().flatten().copied();
    Some(SlotPlacement {
        slot: id.slot()?,
        leader,
        replicas,
        state: if placement.settled { SlotState::Settled } else { SlotState::Moving },
        // The status may be older than the placement, so nodes that are no longer replicas are left out.
        arriving: view.labels(arriving.filter(|node| placement.replicas().any(|r| r.node == *node))),
        leaving: view.labels(placement.leaving.iter().map(|replica| replica.node)),
        majority_lost: lacks_majority(&view.meta, placement),
        majority_down: states.majority_down(id, placement),
        readers: view.labels(placement.learners.iter().map(|replica| replica.node)),
    })
}

/// Converts a data loss for a response.
pub(super) fn loss_body(loss: &hcube_core::meta::Loss) -> DataLoss {
    let hcube_core::meta::Loss { shard, epoch, survivor } = *loss;
    DataLoss { slot: shard.slot(), epoch, survivor }
}

/// `GET /v1/cluster/route/{topic}`
pub(super) async fn route(
    broker: &BrokerClient,
    name: &Name,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let query = RouteQuery::parse(query.unwrap_or_default())?;
    let topic = broker.topic(name, TopicAccess::Describe).await?;
    let partition = match &query {
        RouteQuery::Key(key) => broker
            .handle
            .meta()
            .typed_settings(topic.id)
            .partitioner
            .partition(key.as_bytes(), topic.partitions),
        query => query.choose(topic.partitions)?,
    };
    // This request is routed to the leader in the same way as a publish.
    let request = ask::Describe { topic: topic_ref(&topic), partition };
    let reply = broker.request_with(request, RequestKind::Other, ROUTE_TIMEOUT_MS).await;
    let view = broker.view();
    let slot = slot_of(name, partition, view.meta.slots);
    let (leader, path) = match reply {
        Ok(BrokerReply { answer, path }) => (Some(answer.leader), path),
        _ => (None, Vec::new()),
    };
    let placement = view.meta.placement_of(slot.into());
    let body = PartitionRoute {
        topic: name.clone(),
        partition,
        slot,
        home: view.label(view.meta.cube().home(slot.0.into())),
        leader: leader.and_then(|node| view.label_of(node)),
        replicas: placement.map(|placement| view.replicas(placement)).unwrap_or_default(),
        path: path.iter().map(|vertex| view.label(*vertex)).collect(),
    };
    let mut response = response::json(StatusCode::OK, &body);
    let path = if path.is_empty() { vec![view.status.vertex] } else { path };
    response::set_path(&mut response, &path, view.dimension);
    Ok(response)
}
