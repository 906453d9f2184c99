//! Serves the requests of one HTTP connection.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use futures_util::FutureExt as _;
use http::header::CONNECTION;
use http::{HeaderName, HeaderValue, Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_io_timeout::TimeoutStream;

use super::body::Http2Body;
use super::context::{CloseConnection, ConnectionContext};
use super::response;
use crate::service::access::admission::ClientConnection;
use crate::service::access::connection::ConnectionState;
use crate::service::cluster::phase::{IDLE_BEFORE_CLOSE, Phase};
use crate::service::error::overloaded;
use crate::service::socket::{ReplayStream, WRITE_TIMEOUT};

/// A connection is closed if it has no request for this long after the last one. A proxy must close first, because it would
/// lose a request that it sends at the same moment. Load balancers of Google Cloud keep idle connections for 600 s, and those
/// of AWS, nginx, Traefik and HAProxy for 60 to 90 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(620);
/// [`IDLE_TIMEOUT`] for clients, some of which then close first.
const KEEP_ALIVE: &str = "timeout=620";
/// A connection above the limit is closed after this time, even if the client has not read the `overloaded` response.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of a request's head at most. A cursor of 1,024 partitions fits several times.
const HEAD_BYTES_MAX: usize = 128 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    Http1,
    Http2,
}

/// A connection whose first bytes are those of HTTP.
pub(crate) struct HttpConnection {
    pub version: Version,
    pub router: Router,
    /// This peer's end of the connection.
    pub local: IpAddr,
    pub client: ClientConnection,
    /// The peer has TLS, and the client does not use it.
    pub lacks_tls: bool,
}

impl HttpConnection {
    /// Serves requests, and then the publish stream that one of them may have opened.
    pub async fn serve(self, stream: ReplayStream, mut phases: watch::Receiver<Phase>) {
        let Self { version, router, local, client, lacks_tls } = self;
        let state = Arc::clone(&client.state);
        let context = ConnectionContext { local, lacks_tls, client, stream: Arc::default() };
        let publish_stream = Arc::clone(&context.stream);
        let router = TowerToHyperService::new(router);
        let service = service_fn(move |request: Request<Incoming>| {
            let (parts, body) = request.into_parts();
            let body = match version {
                Version::Http1 => axum::body::Body::new(body),
                Version::Http2 => axum::body::Body::new(Http2Body::new(body, &parts.headers)),
            };
            let mut request = Request::from_parts(parts, body);
            request.extensions_mut().insert(context.clone());
            let (response, state) = (router.call(request), Arc::clone(&context.client.state));
            async move {
                let mut response = response.await.unwrap_or_else(|never| match never {});
                if response.extensions().get::<CloseConnection>().is_some() {
                    return Err(Disconnected);
                }
                announce_end(version, &state, &mut response);
                Ok(response)
            }
        });
        serve_http(version, stream, service, &state, &mut phases).await;
        // The requests have ended, so this is the last reference.
        if let Some(stream) = Arc::into_inner(publish_stream).and_then(OnceLock::into_inner) {
            stream.run(phases).await;
        }
    }
}

/// Serves HTTP until the client closes the connection, the server shuts down, or the connection is upgraded.
async fn serve_http<S>(
    version: Version,
    stream: ReplayStream,
    service: S,
    state: &ConnectionState,
    phases: &mut watch::Receiver<Phase>,
) where
    S: Service<
            Request<Incoming>,
            Response = http::Response<axum::body::Body>,
            Error = Disconnected,
            Future: Send + 'static,
        >,
{
    let builder = builder(version);
    let mut stream = Box::pin(TimeoutStream::new(stream));
    stream.as_mut().set_write_timeout_pinned(Some(WRITE_TIMEOUT));
    let mut serving = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    let ended = tokio::select! {
        // The first response already depends on the phase.
        biased;
        // A request that has arrived is read first. Otherwise its connection would count as idle, and close without a response.
        () = must_end(state, phases) => match serving.as_mut().now_or_never() {
            Some(ended) => ended,
            None => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        },
        ended = serving.as_mut() => ended,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "HTTP connection closed");
    }
}

/// Waits until the connection must end after its current requests: at the shutdown of the server, or when its client is to
/// move to another peer.
async fn must_end(state: &ConnectionState, phases: &mut watch::Receiver<Phase>) {
    loop {
        let phase = *phases.borrow_and_update();
        state.is_leaving.store(phase != Phase::Serving, Ordering::Relaxed);
        if phase == Phase::Closing {
            return;
        }
        tokio::select! {
            changed = phases.changed() => if changed.is_err() { return },
            () = state.idle_for(IDLE_BEFORE_CLOSE), if phase == Phase::Leaving => return,
            () = state.left() => return,
        }
    }
}

/// Announces in a response whether the connection stays open.
fn announce_end(version: Version, state: &ConnectionState, response: &mut http::Response<axum::body::Body>) {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }
    let is_last = response.headers().contains_key(CONNECTION) || state.is_leaving.load(Ordering::Relaxed);
    let headers = response.headers_mut();
    match version {
        Version::Http1 if is_last => {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Version::Http1 => {
            headers.insert(HeaderName::from_static("keep-alive"), HeaderValue::from_static(KEEP_ALIVE));
        }
        // HTTP/2 has the frame GOAWAY instead of the header.
        Version::Http2 if is_last => {
            headers.remove(CONNECTION);
            state.leave();
        }
        Version::Http2 => {}
    }
}

/// A handler has closed the connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("the client did not send its request in time")]
struct Disconnected;

fn builder(version: Version) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        // Above the limit of requests in flight, so that clients that exceed it get a 429.
        .max_concurrent_streams(1024)
        .max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
        .keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(20));
    match version {
        Version::Http1 => builder.http1_only(),
        Version::Http2 => builder.http2_only(),
    }
}

/// Responds to a connection above the limit with `overloaded`, and closes it. A connection with TLS is only closed.
pub(crate) async fn refuse(stream: TcpStream) {
    let service = service_fn(|_request: Request<Incoming>| async {
        Ok::<_, Infallible>(response::problem(&overloaded("connections")))
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    let serving = builder.keep_alive(false).serve_connection(TokioIo::new(stream), service);
    let _result = timeout(REFUSAL_TIMEOUT, serving).await;
}
