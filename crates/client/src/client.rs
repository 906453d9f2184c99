//! The client: sends requests, retries them and discovers the members.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hcube_api::cluster::Cluster;
use hcube_api::{headers, paths};
use reqwest::{Response, Url};
use tokio::time::{Instant, timeout};

use crate::attempts::Attempts;
use crate::config::ClientConfig;
use crate::endpoints::{Directory, EndpointUrl};
use crate::error::Error;
use crate::http::HttpClient;
use crate::liveness::Liveness;
use crate::request::{ApiRequest, ApiResponse, read_problem};
use crate::stream::Streams;

mod accounts;
mod cluster;
mod forward;
mod groups;
mod kafka_groups;
mod keys;
mod peer;
mod publish;
mod publishers;
mod pull;
mod topics;
mod transactions;
mod zone;

pub use groups::{CreatedGroup, LeasedBatch};
pub use publish::Published;
pub(crate) use publish::{AckedBatch, OutgoingBatch};
pub(crate) use pull::EncodedPull;
pub use pull::Pulled;
pub use topics::CreatedTopic;

/// How often peers send something on an idle subscription. Probes would only add to that.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// How long a new consumer or producer waits for the list of members.
const FIRST_DISCOVERY_MAX: Duration = Duration::from_secs(1);

/// A client of one hypercube. Clones share connections and the list of members.
///
/// Every peer can serve every request. If a peer is unreachable or not ready, the client tries the next one. Failed
/// requests are retried with exponential backoff until the retry timeout. A request that may have been executed is only
/// retried if that is safe.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) inner: Arc<ClientInner>,
    pub(crate) zone: Option<Arc<zone::ReadZone>>,
}

#[derive(Debug)]
pub(crate) struct ClientInner {
    pub(crate) http: Arc<HttpClient>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) liveness: Liveness,
    pub(crate) config: ClientConfig,
    pub(crate) streams: Streams,
}

impl Client {
    /// Creates a client from validated settings.
    pub(crate) fn connect(endpoints: &[Url], http: Arc<HttpClient>, config: ClientConfig) -> Self {
        let directory = Arc::new(Directory::new(endpoints));
        let liveness = Liveness::new(Arc::clone(&http), Arc::clone(&directory));
        let streams = Streams::new(Arc::clone(&http));
        Self { inner: Arc::new(ClientInner { http, directory, liveness, config, streams }), zone: None }
    }

    /// The value of [`ClientBuilder::proxy_delay`](crate::ClientBuilder::proxy_delay). Add it to a timeout around a request.
    #[must_use]
    pub fn proxy_delay(&self) -> Duration {
        self.inner.config.proxy_delay
    }

    /// Sends a request, with retries. The future is boxed, because each crate that awaits it would otherwise compile it again.
    pub(crate) fn execute<'r>(
        &'r self,
        request: &'r ApiRequest,
    ) -> Pin<Box<dyn Future<Output = Result<ApiResponse, Error>> + Send + Sync + 'r>> {
        Box::pin(self.execute_with_retries(request))
    }

    async fn execute_with_retries(&self, request: &ApiRequest) -> Result<ApiResponse, Error> {
        let mut attempts = self.attempts(self.inner.config.retry_timeout + request.wait);
        attempts.prefer = request.prefer;
        attempts.is_idempotent = request.is_idempotent;
        attempts.is_pinned = request.is_pinned;
        // The first attempt always has its full timeout, even if the retry timeout is shorter.
        let attempt_timeout = self.inner.config.request_timeout + request.wait;
        loop {
            let endpoint = attempts.endpoint();
            match self.execute_once(request, &endpoint, attempt_timeout).await {
                Ok(response) => return Ok(response),
                Err(error) => {
                    attempts.failed(&endpoint, error).await?;
                    attempts.prefer = None;
                }
            }
        }
    }

    /// Whether a consumer that follows a topic tries again after the retry timeout. It has worked before, so it waits
    /// until the hypercube works again.
    pub(crate) fn may_repeat(&self, error: &Error) -> bool {
        matches!(error, Error::RetriesExhausted { .. }) && !self.inner.config.retry_timeout.is_zero()
    }

    pub(crate) fn attempts(&self, retry_timeout: Duration) -> Attempts<'_> {
        let mut attempts = Attempts::new(&self.inner.directory, &self.inner.http, retry_timeout);
        attempts.observer = self.inner.config.observer.as_ref();
        attempts
    }

    /// Sends a request to one peer and reads the complete response.
    pub(crate) async fn execute_once(
        &self,
        request: &ApiRequest,
        endpoint: &EndpointUrl,
        attempt_timeout: Duration,
    ) -> Result<ApiResponse, Error> {
        let response = self.send_and_read(request, endpoint);
        let result = self.inner.liveness.respond(endpoint, attempt_timeout, response).await;
        self.record_result(endpoint, request.prefer.is_none(), result.as_ref().err());
        result
    }

    /// Sends a request to one peer. The caller reads the body of the response.
    pub(crate) async fn open(&self, request: &ApiRequest, endpoint: &EndpointUrl) -> Result<Response, Error> {
        let ClientInner { liveness, config, .. } = &*self.inner;
        let result = liveness.respond(endpoint, config.request_timeout, self.send(request, endpoint)).await;
        self.record_result(endpoint, true, result.as_ref().err());
        result
    }

    /// Reads the next part of a response that has no end of its own. `is_idle`: only a keep-alive is expected.
    pub(crate) async fn next_chunk(
        &self,
        response: &mut Response,
        endpoint: &EndpointUrl,
        is_idle: bool,
    ) -> Result<Option<Bytes>, Error> {
        let chunk = async { response.chunk().await.map_err(|error| Error::from_transport(endpoint, &error)) };
        let expected = if is_idle { KEEP_ALIVE_INTERVAL } else { Duration::ZERO };
        self.inner.liveness.respond_after(endpoint, expected, self.inner.config.idle_timeout, chunk).await
    }

    async fn send_and_read(
        &self,
        request: &ApiRequest,
        endpoint: &EndpointUrl,
    ) -> Result<ApiResponse, Error> {
        ApiResponse::read(self.send(request, endpoint).await?, endpoint).await
    }

    /// Sends a request and reads the response headers. An error response is read completely.
    async fn send(&self, request: &ApiRequest, endpoint: &EndpointUrl) -> Result<Response, Error> {
        let http = &self.inner.http;
        let mut builder =
            http.request(request.method.clone(), endpoint, &request.target).headers(request.headers.clone());
        if !request.body.is_empty() {
            builder = builder.body(request.body.clone());
        }
        let response = builder.send().await.map_err(|error| Error::from_transport(endpoint, &error))?;
        if response.headers().contains_key(headers::ILL) {
            self.inner.directory.record_illness(endpoint, Instant::now());
        }
        if response.status().is_success() {
            return Ok(response);
        }
        Err(read_problem(response, endpoint).await?.into())
    }

    /// Records whether a peer works, and starts to discover the members if necessary. With `make_current`, a peer that
    /// works is used for the next requests too.
    pub(crate) fn record_result(&self, endpoint: &EndpointUrl, make_current: bool, error: Option<&Error>) {
        let directory = &self.inner.directory;
        let failure = error.filter(|error| error.is_peer_failure());
        match failure {
            Some(error) => directory.record_failure(endpoint, error, Instant::now()),
            None => directory.record_success(endpoint, make_current),
        }
        if failure.is_some() {
            self.discover_members();
        } else {
            self.refresh_members();
        }
    }

    /// Fetches the list of members in the background, unless that was done a short time ago.
    pub(crate) fn refresh_members(&self) {
        if self.inner.directory.is_outdated(Instant::now()) {
            self.discover_members();
        }
    }

    /// Waits for the first list of members, but not long. After that, a consumer or producer survives the loss of the peer
    /// that it was connected to.
    pub(crate) async fn know_members(&self) {
        if self.inner.config.discover_members {
            self.refresh_members();
            let _late = timeout(FIRST_DISCOVERY_MAX, self.inner.directory.first_discovery()).await;
        }
    }

    /// Fetches the list of members in the background, unless that has just been done.
    pub(crate) fn discover_members(&self) {
        let config = &self.inner.config;
        if !config.discover_members || !self.inner.directory.begin_discovery(Instant::now()) {
            return;
        }
        let client = self.clone();
        tokio::spawn(async move {
            client.fetch_members().await;
            client.inner.directory.end_discovery();
        });
    }

    async fn fetch_members(&self) {
        let request = ApiRequest::get(paths::CLUSTER);
        let directory = &self.inner.directory;
        for endpoint in directory.candidates(None, Instant::now()) {
            // `execute_once` would start another discovery.
            let response = self.send_and_read(&request, &endpoint);
            let response =
                self.inner.liveness.respond(&endpoint, self.inner.config.request_timeout, response).await;
            let Ok(response) = response else { continue };
            match response.json::<Cluster>() {
                Ok(cluster) => return directory.set_members(&cluster),
                Err(error) => tracing::debug!(%error, "invalid list of members"),
            }
        }
    }
}
