//! Requests and responses of the HTTP API, and how responses are read.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hcube_api::headers::{self, RoutePath};
use hcube_api::{Problem, media};
use hcube_core::ids::Vertex;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Method, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::endpoints::EndpointUrl;
use crate::error::Error;

/// Maximum size of a response body. Peers send smaller ones.
const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Upper limit for a `Retry-After` header, in seconds.
const RETRY_AFTER_MAX_S: u64 = 60;

/// A request that can be sent to any peer.
#[derive(Debug, Clone)]
pub(crate) struct ApiRequest {
    pub(crate) method: Method,
    /// Path and query.
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// Timeout of a long poll. It extends the request timeout.
    pub(crate) wait: Duration,
    /// Whether it is safe to send the request again after it may have been executed.
    pub(crate) is_idempotent: bool,
    /// Whether only the replica at one vertex can serve the request.
    pub(crate) is_pinned: bool,
    /// The vertex whose peer is tried first.
    pub(crate) prefer: Option<Vertex>,
}

impl ApiRequest {
    pub(crate) fn new(method: Method, target: impl Into<String>) -> Self {
        Self {
            method,
            target: target.into(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            wait: Duration::ZERO,
            is_idempotent: true,
            is_pinned: false,
            prefer: None,
        }
    }

    pub(crate) fn get(target: impl Into<String>) -> Self {
        Self::new(Method::GET, target)
    }

    pub(crate) fn json<T: Serialize>(self, body: &T) -> Self {
        self.header(CONTENT_TYPE, media::JSON).body(hcube_api::json::to_vec(body).into())
    }

    pub(crate) fn body(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }

    pub(crate) fn header(mut self, name: HeaderName, value: &'static str) -> Self {
        self.headers.insert(name, HeaderValue::from_static(value));
        self
    }

    pub(crate) fn headers(mut self, headers: HeaderMap) -> Self {
        self.headers.extend(headers);
        self
    }

    pub(crate) fn accept(self, media_type: &'static str) -> Self {
        self.header(ACCEPT, media_type)
    }

    /// Accepts offsets without a message, as compacted topics have them.
    pub(crate) fn accept_holes(self) -> Self {
        self.header(HeaderName::from_static(headers::HOLES), "accept")
    }

    pub(crate) fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    pub(crate) fn idempotent(mut self, is_idempotent: bool) -> Self {
        self.is_idempotent = is_idempotent;
        self
    }

    pub(crate) fn pinned(mut self, is_pinned: bool) -> Self {
        self.is_pinned = is_pinned;
        self
    }

    pub(crate) fn prefer(mut self, prefer: Option<Vertex>) -> Self {
        self.prefer = prefer;
        self
    }
}

/// A successful response with its complete body.
#[derive(Debug)]
pub(crate) struct ApiResponse {
    pub(crate) endpoint: EndpointUrl,
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl ApiResponse {
    pub(crate) async fn read(response: Response, endpoint: &EndpointUrl) -> Result<Self, Error> {
        let (status, headers) = (response.status(), response.headers().clone());
        let body = read_body(response, endpoint).await?;
        Ok(Self { endpoint: endpoint.clone(), status, headers, body })
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| self.invalid(error.to_string()))
    }

    /// Parses a header. Returns `None` if it is missing.
    pub(crate) fn header<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Error> {
        let Some(value) = self.headers.get(name) else { return Ok(None) };
        let parsed = value.to_str().ok().and_then(|text| text.parse().ok());
        parsed.map(Some).ok_or_else(|| self.invalid(format!("the header {name} is malformed")))
    }

    /// Returns the vertex that served the request, which is the last one of its route.
    pub(crate) fn served_by(&self) -> Option<Vertex> {
        let path: RoutePath = self.header(headers::PATH).ok()??;
        path.hops().last().map(hcube_api::label::Label::vertex)
    }

    pub(crate) fn invalid(&self, reason: String) -> Error {
        Error::InvalidResponse { endpoint: self.endpoint.to_string(), reason }
    }
}

/// Reads the problem in an error response.
pub(crate) async fn read_problem(response: Response, endpoint: &EndpointUrl) -> Result<Problem, Error> {
    let status = response.status();
    let after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    let mut problem = Problem::from_response(status, &read_body(response, endpoint).await?);
    problem.retry_after_ms =
        problem.retry_after_ms.or(after.map(|seconds: u64| seconds.min(RETRY_AFTER_MAX_S) * 1000));
    Ok(problem)
}

async fn read_body(mut response: Response, endpoint: &EndpointUrl) -> Result<Bytes, Error> {
    let length = response.content_length().and_then(|length| usize::try_from(length).ok());
    let mut body = BytesMut::with_capacity(length.unwrap_or_default().min(RESPONSE_BYTES_MAX));
    while let Some(chunk) = response.chunk().await.map_err(|error| Error::from_transport(endpoint, &error))? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            let reason = format!("the body has more than {RESPONSE_BYTES_MAX} bytes");
            return Err(Error::InvalidResponse { endpoint: endpoint.to_string(), reason });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body.freeze())
}
