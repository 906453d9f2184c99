//! Reports each request to the metrics and the audit log when it ends.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Instant;

use bytes::Bytes;
use hcube_api::json;
use hcube_api::openapi::OperationId;
use http::request::Parts;
use http::{Method, Request, StatusCode, Uri};

use crate::service::Service;
use crate::service::access::caller::Caller;
use crate::service::access::ending::EndedRequest;

/// What the metrics and the audit log show of a request.
#[derive(Debug)]
pub(super) struct RequestRecord {
    /// The value of the label `operation` in metrics.
    pub label: &'static str,
    /// Whether the audit log contains the request if it succeeds.
    is_audited: bool,
    method: Method,
    uri: Uri,
    /// Address of the client, or of a proxy before it.
    client: IpAddr,
    /// For the audit log.
    pub detail: String,
    /// The JSON body of an audited request.
    body: OnceLock<Bytes>,
}

/// Fields of bodies that the audit log leaves out.
const SECRET_FIELDS: [&str; 2] = ["password", "sha256"];

/// An extension of a response: what was changed, if the path does not tell.
#[derive(Debug, Clone)]
pub(crate) struct ChangedName(pub String);

impl RequestRecord {
    /// Describes a request before it is processed.
    pub fn new<B>(operation: Option<OperationId>, request: &Request<B>, client: IpAddr) -> Self {
        Self {
            label: operation.map_or("none", OperationId::label),
            is_audited: operation.is_some_and(|operation| is_audited(operation, request.method())),
            method: request.method().clone(),
            uri: request.uri().clone(),
            client,
            detail: String::new(),
            body: OnceLock::new(),
        }
    }

    /// Describes the batches of a publish stream by the request that opened it.
    pub fn publish_stream(parts: &Parts, client: IpAddr) -> Self {
        let (method, uri) = (parts.method.clone(), parts.uri.clone());
        Self {
            label: "publish-stream",
            is_audited: false,
            method,
            uri,
            client,
            detail: String::new(),
            body: OnceLock::new(),
        }
    }

    /// Keeps the JSON body for the audit log.
    pub fn keep_body(&self, body: &Bytes) {
        if self.is_audited {
            self.body.get_or_init(|| body.clone());
        }
    }

    /// The values of a change, as JSON without secrets.
    fn values(&self) -> Option<String> {
        let mut fields: serde_json::Map<String, serde_json::Value> =
            json::from_slice(self.body.get()?).ok()?;
        fields.retain(|name, _| !SECRET_FIELDS.contains(&name.as_str()));
        (!fields.is_empty()).then(|| serde_json::Value::Object(fields).to_string())
    }

    /// Reports the request. `caller` is `None` without a valid token.
    pub fn ended(&self, service: &Service, caller: Option<&Caller>, status: StatusCode, began: Instant) {
        self.ended_at(&self.uri.path(), service, caller, status, began);
    }

    /// Reports a batch of a publish stream, with its topic behind the path.
    pub fn batch_ended(
        &self,
        service: &Service,
        caller: &Caller,
        topic: &str,
        status: StatusCode,
        began: Instant,
    ) {
        self.ended_at(
            &format_args!("{}?topic={topic}", self.uri.path()),
            service,
            Some(caller),
            status,
            began,
        );
    }

    fn ended_at(
        &self,
        path: &dyn Display,
        service: &Service,
        caller: Option<&Caller>,
        status: StatusCode,
        began: Instant,
    ) {
        let Self { label, is_audited, client, .. } = *self;
        let values = (status.is_success() && self.detail.is_empty()).then(|| self.values()).flatten();
        let request = EndedRequest {
            label,
            method: &self.method,
            path,
            client,
            status: status.as_u16(),
            detail: values.as_ref().unwrap_or(&self.detail),
            is_audited,
            began,
        };
        service.finish(&request, caller);
    }
}

/// Whether successful requests are logged: all changes except messages, registrations and acknowledgements, which are too many.
fn is_audited(operation: OperationId, method: &Method) -> bool {
    let is_frequent = matches!(
        operation,
        OperationId::Publish
            | OperationId::SetKey
            | OperationId::ExchangeToken
            | OperationId::RegisterPublisher
            | OperationId::RemovePublisher
            | OperationId::PullGroup
            | OperationId::AcknowledgeGroup
            // It is polled, and logs its steps itself.
            | OperationId::Restore
    );
    !method.is_safe() && !is_frequent
}
