//! What a peer reports about itself: its connections and its settings.

use hcube_api::Problem;
use hcube_api::label::Label;
use hcube_api::peer::{PeerConnections, PeerSettings};
use hcube_metadata::access::{AccessAction, Resource};
use http::StatusCode;

use super::body::Response;
use super::context::RequestContext;
use super::response;

/// `GET /v1/peer/connections`
pub(super) fn connections(context: &RequestContext<'_>) -> Response {
    let only = context
        .broker
        .authorize(AccessAction::Inspect, Resource::Cluster)
        .is_err()
        .then_some(&*context.broker.caller);
    let connections = context.service.clients.list(only, &context.connection.state);
    response::json(StatusCode::OK, &PeerConnections::new(label(context), connections))
}

/// `GET /v1/peer/settings`
pub(super) fn settings(context: &RequestContext<'_>) -> Result<Response, Problem> {
    context.broker.authorize(AccessAction::Inspect, Resource::Cluster)?;
    let (ports, node) = (&context.service.config, context.service.node.config());
    let limits = [
        ("connections_max", ports.connections_max),
        ("requests_max", ports.requests_max),
        ("connection_requests_max", ports.connection_requests_max),
        ("subscribed_partitions_max", ports.subscribed_partitions_max),
        ("body_bytes_max", ports.body_bytes_max),
        ("response_bytes_max", ports.response_bytes_max),
        ("subscription_bytes_max", ports.chunk_bytes_max),
        ("request_bytes_max", node.request_bytes_max),
        ("read_bytes_max", node.read_bytes_max),
        ("kafka_group_bytes_max", node.group_bytes_max),
        ("link_bytes_max", node.link_bytes_max),
    ];
    let limits = limits.into_iter().map(|(name, limit)| (name.to_owned(), limit as u64)).collect();
    Ok(response::json(
        StatusCode::OK,
        &PeerSettings::new(label(context), ports.shown_settings.clone(), limits),
    ))
}

/// `GET /v1/access/status`
pub(super) fn access_status(context: &RequestContext<'_>) -> Response {
    let access = &context.service.config.access;
    let mut status = context.broker.access_status();
    status.plaintext_listener =
        access.plaintext_port.map(|_| if access.allows_anonymous { "anonymous" } else { "login" }.to_owned());
    context.with_own_path(response::json(StatusCode::OK, &status))
}

fn label(context: &RequestContext<'_>) -> Label {
    let view = context.broker.view();
    view.label(view.status.vertex)
}
