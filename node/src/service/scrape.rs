//! Updates the metrics that are only computed when they are scraped.

use std::sync::Arc;

use hcube_api::Problem;
use hcube_protocol::request::ask;

use super::access::caller::Caller;
use super::broker::BrokerClient;
use super::cluster::health;
use super::cluster::member_status::MemberStates;
use super::{Service, archive, groups};
use crate::Handle;

pub(crate) async fn update_metrics(service: &Service, handle: &Handle) {
    let metrics = service.node.metrics();
    let broker =
        BrokerClient::new(handle.clone(), service.config.timeout_ms, Arc::new(Caller::administrator()));
    metrics.archive.update(&archive::overview(&broker));
    let (cluster, topics, ()) = tokio::join!(
        update_cluster(service, &broker),
        broker.request(ask::NodeTopics { node: handle.node() }),
        groups::update_metrics(metrics, handle, broker.timeout_ms),
    );
    if let Err(problem) = topics.map(|topics| metrics.topics.update(topics.answer)).and(cluster) {
        tracing::debug!(%problem, "some metrics keep their values");
    }
}

async fn update_cluster(service: &Service, broker: &BrokerClient) -> Result<(), Problem> {
    let metrics = service.node.metrics();
    let reports = service.whole_view.recent_reports(broker).await;
    let health = health::assess(&service.plan_cache, broker, &reports).await?;
    let view = broker.view();
    let plan = service.plan_cache.plan(&view.meta).await?;
    let states = MemberStates::new(&view);
    let member_states = states.members().into_iter().map(|member| states.state(member));
    metrics.update_members(member_states, states.figures(&plan), view.meta.losses.len());
    metrics.health.update(&view.label(view.status.vertex), &health);
    if let Some(own) = reports.get(&view.status.node) {
        metrics.disk.update(own);
    }
    Ok(())
}
