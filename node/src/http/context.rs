//! The context of a request: its connection, its headers, and a client for the broker.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use hcube_api::openapi::OperationId;
use hcube_api::{Code, Problem, media};
use hcube_core::ids::NodeId;
use hcube_core::topic::Name;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use http::request::Parts;
use hyper::upgrade::OnUpgrade;

use super::body::{self, ReceivedBody, RequestBody};
use super::error::ServeError;
use super::record::RequestRecord;
use crate::service::Service;
use crate::service::access::admission::ClientConnection;
use crate::service::broker::BrokerClient;
use crate::service::limits::{ConnectionRequest, SubscriptionPermit};

/// Bytes of a control request's body at most. The largest one sets a cursor in 1,024 partitions.
const CONTROL_BYTES_MAX: usize = 256 << 10;

/// The connection that a request arrived on.
#[derive(Debug, Clone)]
pub(super) struct ConnectionContext {
    /// This peer's own address, as the client sees it.
    pub local: IpAddr,
    /// Whether this peer has TLS, and the client does not use it.
    pub lacks_tls: bool,
    pub client: ClientConnection,
    /// Set when the connection becomes a publish stream after its last response.
    pub stream: Arc<OnceLock<PublishStream>>,
}

impl ConnectionContext {
    /// Refuses requests in plain text if this peer has TLS.
    ///
    /// # Errors
    /// `tls-required`.
    pub fn check_encrypted(&self) -> Result<(), Problem> {
        if !self.lacks_tls {
            return Ok(());
        }
        let detail = "this peer only accepts TLS: connect with https:// and the ca.crt of the hypercube";
        Err(Problem::new(Code::TlsRequired, detail))
    }
}

/// A connection that is upgraded to a publish stream.
#[derive(Debug)]
pub(super) struct PublishStream {
    pub service: Arc<Service>,
    pub broker: BrokerClient,
    pub connection: ClientConnection,
    pub record: RequestRecord,
    pub upgrade: OnUpgrade,
    /// The stream counts as a request in flight.
    pub _request: ConnectionRequest,
    pub _permit: SubscriptionPermit,
}

/// The token in the header `Authorization`, or nothing.
pub(super) fn bearer(headers: &HeaderMap) -> &[u8] {
    let credentials = headers.get(AUTHORIZATION).map_or(&[][..], |value| value.as_bytes());
    let (scheme, token) = credentials.split_at(credentials.len().min(7));
    if scheme.eq_ignore_ascii_case(b"Bearer ") { token.trim_ascii() } else { &[] }
}

/// The endpoint of a request, and the parameters in its path.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MatchedEndpoint {
    pub operation: OperationId,
    /// The names in the path, in the order of the path.
    pub names: Vec<Name>,
    /// The node ID in the path.
    pub node: Option<NodeId>,
}

/// Marks a response that is not sent: the connection is closed instead.
#[derive(Debug, Clone, Copy)]
pub(super) struct CloseConnection;

/// A request on the client port, without its body.
pub(super) struct RequestContext<'s> {
    pub service: &'s Arc<Service>,
    pub connection: &'s ClientConnection,
    pub broker: BrokerClient,
    pub parts: Parts,
    pub record: &'s RequestRecord,
    /// The names in the path, in the order of the path.
    pub names: Vec<Name>,
}

impl RequestContext<'_> {
    /// Gives a response the path of a request that this peer has served itself.
    pub fn with_own_path(&self, mut response: super::body::Response) -> super::body::Response {
        let view = self.broker.view();
        super::response::set_path(&mut response, &[view.status.vertex], view.dimension);
        response
    }

    /// Whether the client accepts offsets without a message in binary frames.
    pub fn accepts_holes(&self) -> bool {
        self.parts.headers.contains_key(hcube_api::headers::HOLES)
    }

    /// The first name in the path.
    pub fn name(&self) -> &Name {
        &self.names[0]
    }

    /// Reads a control request's body, which must be JSON.
    ///
    /// # Errors
    /// `unsupported-media-type`, `batch-too-large`, `overloaded`.
    pub async fn json_body(&self, body: RequestBody) -> Result<ReceivedBody, ServeError> {
        media::expect_json(self.header(&http::header::CONTENT_TYPE))?;
        let body = self.read(body, CONTROL_BYTES_MAX, Code::BatchTooLarge).await?;
        self.record.keep_body(&body.bytes);
        Ok(body)
    }

    /// Reads the request's body.
    ///
    /// # Errors
    /// Those of [`body::read`].
    pub async fn read(
        &self,
        body: RequestBody,
        limit: usize,
        too_large: Code,
    ) -> Result<ReceivedBody, ServeError> {
        body::read(body, &self.parts, limit, too_large, self.connection.request_memory()).await
    }

    /// A header as text, or `None` if it is missing or not text.
    pub fn header(&self, name: &http::HeaderName) -> Option<&str> {
        self.parts.headers.get(name).and_then(|value| value.to_str().ok())
    }
}
