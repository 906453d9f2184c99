//! Describes the hypercube, its planned moves, and the route of a request.

mod plan;

use hcube_api::Problem;
use hcube_api::cluster::{ClusterQuery, PartitionRoute, RouteQuery};
use hcube_core::topic::{Name, slot_of};
use hcube_metadata::access::AccessAction;
use hcube_protocol::request::ask;
use http::StatusCode;

use super::body::Response;
use super::response;
use crate::service::Service;
use crate::service::broker::{BrokerClient, BrokerReply, topic_ref};
use crate::service::cluster::{description, health};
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
    let body = description::describe(&service.plan_cache, &view).await?;
    let mut response = response::json(StatusCode::OK, &body);
    response::set_path(&mut response, &[view.status.vertex], view.dimension);
    Ok(response)
}

/// `GET /v1/cluster/health`
pub(super) async fn assess(service: &Service, broker: &BrokerClient) -> Result<Response, Problem> {
    let reports = service.whole_view.current_reports(broker).await;
    Ok(super::usage::respond(broker, &health::assess(&service.plan_cache, broker, &reports).await?))
}

/// `GET /v1/cluster/route/{topic}`
pub(super) async fn route(
    broker: &BrokerClient,
    name: &Name,
    query: Option<&str>,
) -> Result<Response, Problem> {
    let query = RouteQuery::parse(query.unwrap_or_default())?;
    let topic = broker.topic(name, AccessAction::Describe).await?;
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
