//! The requests of the operator to the peer in a pod.

use hcube_api::admin::DiscardDirectory;
use hcube_api::{Code, Problem, json};
use http::StatusCode;

use crate::Node;
use crate::http::body::Response;
use crate::http::response;

/// `POST /v1/pod/discard`
pub(super) async fn discard(node: &Node, body: &[u8]) -> Result<Response, Problem> {
    let DiscardDirectory { incarnation } = json::from_slice(body)?;
    let own = node.incarnation();
    if incarnation != own {
        return Err(Problem::invalid(format!("this peer has the data directory {own}, not {incarnation}")));
    }
    // An empty peer may become a member at any moment.
    if node.handle().is_none() && node.unusable().is_none() {
        return Err(Problem::invalid("the data directory of this peer is empty"));
    }
    let failed = |error| Problem::new(Code::Internal, format!("cannot change the data directory: {error}"));
    node.discard().await.map_err(failed)?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Refuses requests to a peer that could not start. It would otherwise look like an empty one, which can replace a member.
pub(super) fn check_usable(node: &Node) -> Result<(), Problem> {
    let Some(directory) = node.unusable() else { return Ok(()) };
    let cause = directory.damage.as_deref().unwrap_or("its node was removed from the hypercube");
    Err(Problem::new(Code::IncarnationUsed, format!("the peer cannot start from its volume: {cause}")))
}
