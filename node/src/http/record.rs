//! Reports each request to the metrics and the audit log when it ends.

use std::net::IpAddr;
use std::time::Instant;

use hcube_api::openapi::Operation;
use http::request::Parts;
use http::{Method, Request, StatusCode, Uri};

use crate::metrics::operation_label;
use crate::service::Service;
use crate::service::audit::{AuditOutcome, AuditedRequest};
use crate::service::caller::Caller;

/// What the metrics and the audit log show of a request.
#[derive(Debug)]
pub(super) struct RequestRecord {
    /// The value of the label `operation` in metrics.
    label: &'static str,
    /// Whether the audit log contains the request if it succeeds.
    is_audited: bool,
    method: Method,
    uri: Uri,
    /// Address of the client, or of a proxy before it.
    client: IpAddr,
}

impl RequestRecord {
    /// Describes a request before it is processed.
    pub fn new<B>(operation: Option<Operation>, request: &Request<B>, client: IpAddr) -> Self {
        Self {
            label: operation.map_or("none", operation_label),
            is_audited: operation.is_some_and(|operation| is_audited(operation, request.method())),
            method: request.method().clone(),
            uri: request.uri().clone(),
            client,
        }
    }

    /// Describes the batches of a publish stream by the request that opened it.
    pub fn publish_stream(parts: &Parts, client: IpAddr) -> Self {
        let (method, uri) = (parts.method.clone(), parts.uri.clone());
        Self { label: "publish-stream", is_audited: false, method, uri, client }
    }

    /// Reports the request. `caller` is `None` without a valid token.
    pub fn ended(&self, service: &Service, caller: Option<&Caller>, status: StatusCode, began: Instant) {
        service.node.metrics().http.request_ended(self.label, status.as_u16(), began.elapsed());
        let outcome = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => AuditOutcome::Refused,
            _ if status.is_success() && self.is_audited => AuditOutcome::Changed,
            _ => return,
        };
        let (method, path) = (self.method.as_str(), self.uri.path());
        let request = AuditedRequest { outcome, method, path, client: self.client, status: status.as_u16() };
        service.audit.record(&request, caller);
    }
}

/// Whether successful requests are logged: all changes except messages, registrations and acknowledgements, which are too many.
fn is_audited(operation: Operation, method: &Method) -> bool {
    let is_frequent = matches!(
        operation,
        Operation::Publish
            | Operation::ExchangeToken
            | Operation::RegisterPublisher
            | Operation::RemovePublisher
            | Operation::PullGroup
            | Operation::AcknowledgeGroup
    );
    !method.is_safe() && !is_frequent
}
