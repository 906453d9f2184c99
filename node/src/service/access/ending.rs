//! Ends requests. All protocols and ports report their results here, so that metrics and the audit log show the same for each.

use std::fmt::Display;
use std::net::IpAddr;
use std::time::Instant;

use hcube_api::Code;

use super::audit::{AuditOutcome, AuditedRequest};
use super::caller::Caller;
use crate::service::Service;

/// The label of logins with SASL or a certificate.
pub(crate) const LOGIN_LABEL: &str = "kafka-login";

/// A request and its result.
pub(crate) struct EndedRequest<'r> {
    /// The value of the label `operation` in metrics.
    pub label: &'static str,
    /// The kind of the request in its protocol.
    pub method: &'r dyn Display,
    /// The path of the request, or the topics and groups that it names.
    pub path: &'r dyn Display,
    /// Address of the client, or of a proxy before it.
    pub client: IpAddr,
    /// The status that HTTP has for this result.
    pub status: u16,
    /// See [`AuditedRequest::detail`].
    pub detail: &'r str,
    /// Whether the audit log contains the request if it succeeds.
    pub is_audited: bool,
    pub began: Instant,
}

impl Service {
    /// Reports a request to the metrics and the audit log. `caller` is `None` without a valid token.
    pub fn finish(&self, request: &EndedRequest<'_>, caller: Option<&Caller>) {
        let EndedRequest { label, method, path, client, status, detail, is_audited, began } = *request;
        self.node.metrics().http.request_ended(label, status, began.elapsed());
        let outcome = match status {
            200..300 if is_audited => AuditOutcome::Changed,
            // A guess beyond the limit of failed logins.
            429 if label == LOGIN_LABEL => AuditOutcome::Refused,
            _ if is_refusal(status) => AuditOutcome::Refused,
            _ => return,
        };
        let method = &method.to_string();
        let path = &path.to_string();
        self.audit.record(&AuditedRequest { outcome, method, path, client, status, detail }, caller);
    }
}

/// Whether a status means that the sender is unknown or lacks a right.
pub(crate) fn is_refusal(status: u16) -> bool {
    status == Code::Unauthorized.status() || status == Code::Forbidden.status()
}
