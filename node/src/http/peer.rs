//! What a peer reports about itself: its connections and its settings.

use hcube_api::label::Label;
use hcube_api::peer::{PeerConnections, PeerSettings};
use hcube_api::{Code, Problem};
use http::StatusCode;

use super::body::Response;
use super::context::RequestContext;
use super::response;

/// `GET /v1/peer/connections`
pub(super) fn connections(context: &RequestContext<'_>) -> Response {
    let connections = context.service.clients.list(&context.broker.caller, &context.connection.state);
    response::json(StatusCode::OK, &PeerConnections::new(label(context), connections))
}

/// `GET /v1/peer/settings`
pub(super) fn settings(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let caller = &context.broker.caller;
    if !caller.may_inspect() {
        let detail =
            format!("{} may not read the settings of a peer; use the administration token", caller.name());
        return Err(Problem::new(Code::Forbidden, detail));
    }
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

fn label(context: &RequestContext<'_>) -> Label {
    let view = context.broker.view();
    view.label(view.status.vertex)
}
