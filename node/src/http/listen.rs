//! Accepts and serves the connections of one port.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use axum::Router;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use hcube_tls::tokio_rustls::TlsAcceptor;
use http::header::CONNECTION;
use http::{HeaderName, HeaderValue, Request, StatusCode};
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinSet, unconstrained};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_io_timeout::TimeoutStream;

use super::body::Http2Body;
use super::context::{CloseConnection, ConnectionContext};
use super::socket::{ClientSocket, ReplayStream, WRITE_TIMEOUT};
use super::{AppState, response};
use crate::Node;
use crate::kafka::KafkaConnection;
use crate::service::admission::{ClientConnection, Senders};
use crate::service::connection::{ConnectionState, SharedAddress};
use crate::service::error::overloaded;
use crate::service::limits::PortLimits;
use crate::service::phase::{Phase, closed};
use crate::service::shared_hosts::Arrival;

/// The first bytes of an HTTP/2 connection with prior knowledge (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 22;
/// A connection is closed if it has no request for this long after the last one. A proxy must close first, because it would
/// lose a request that it sends at the same moment. Load balancers of Google Cloud keep idle connections for 600 s, and those
/// of AWS, nginx, Traefik and HAProxy for 60 to 90 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(620);
/// [`IDLE_TIMEOUT`] for clients, some of which then close first.
const KEEP_ALIVE: &str = "timeout=620";
/// A client has this long for the first byte of a new connection.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(60);
/// A client has this long to send its preface or its first headers after the first byte.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// When clients are asked to move to another peer, a connection is closed once it has been idle for this long. Others end
/// with their next response, so that no client loses a request that it sends at that moment.
const LEAVING_IDLE: Duration = Duration::from_secs(1);
/// At the connection limit, a connection that has been idle for this long is closed for a new one.
const EVICTABLE_AFTER: Duration = Duration::from_secs(2);
/// Idle connections are listed at most this often, because that visits all connections.
const LIST_INTERVAL: Duration = Duration::from_millis(100);
/// A connection above the limit is closed after this time, even if the client has not read the `overloaded` response.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of a request's head at most. A cursor of 1,024 partitions fits several times.
const HEAD_BYTES_MAX: usize = 128 << 10;

pub(super) struct Listener {
    socket: TcpListener,
    /// The value of the label `port` in metrics.
    port: &'static str,
    senders: Senders,
    limits: Arc<PortLimits>,
    app: Arc<AppState>,
    phases: watch::Receiver<Phase>,
    /// The connections, and some that have ended.
    states: Vec<Weak<ConnectionState>>,
    /// Connections that were idle at `idle_since`; the last one has been idle for longest.
    idle: Vec<Weak<ConnectionState>>,
    idle_since: Option<Instant>,
}

impl Listener {
    pub fn new(socket: TcpListener, senders: Senders, app: Arc<AppState>) -> Self {
        let port = match senders {
            Senders::Clients => "client",
            Senders::Administrators => "admin",
        };
        let limits = Arc::new(PortLimits::new(&app.service.config));
        let phases = app.service.phases.clone();
        let (states, idle) = (Vec::new(), Vec::new());
        Self { socket, port, senders, limits, app, phases, states, idle, idle_since: None }
    }

    /// Serves connections until the server shuts down, then waits until they have ended.
    pub async fn run(mut self, router: Router) {
        let mut connections = JoinSet::new();
        let mut phases = self.phases.clone();
        loop {
            let accepted = tokio::select! {
                accepted = self.socket.accept() => accepted,
                Some(_ended) = connections.join_next() => continue,
                () = closed(&mut phases) => break,
            };
            match accepted {
                Ok((stream, remote)) => {
                    self.accept(stream, remote.ip().to_canonical(), &mut connections, &router)
                }
                Err(error) => {
                    // Most likely the limit of open files.
                    tracing::warn!(%error, port = self.port, "cannot accept a connection");
                    self.evict_idle();
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
        drop(self.socket);
        while connections.join_next().await.is_some() {}
    }

    fn accept(&mut self, stream: TcpStream, remote: IpAddr, connections: &mut JoinSet<()>, router: &Router) {
        let Ok(local) = stream.local_addr() else { return };
        // Responses are written at once, so Nagle's algorithm would only delay them.
        let _best_effort = stream.set_nodelay(true);
        let mut permit = Box::pin(Arc::clone(&self.limits.connections).acquire_owned());
        // The first poll takes a free permit or joins the queue. A later connection then cannot take the permit of the
        // connection that is evicted here. `unconstrained`, because without budget the poll would do neither.
        let free = unconstrained(permit.as_mut()).now_or_never();
        if free.is_some() || self.evict_idle() {
            let state = Arc::<ConnectionState>::default();
            if self.states.len() == self.states.capacity() {
                self.states.retain(|state| state.strong_count() > 0);
            }
            self.states.push(Arc::downgrade(&state));
            let (limits, senders) = (Arc::clone(&self.limits), self.senders);
            let client = ClientConnection { state, limits, senders, remote };
            let (router, phases) = (router.clone(), self.phases.clone());
            let (app, port) = (Arc::clone(&self.app), self.port);
            let tls = app.tls.as_ref().map(|tls| tls.acceptor.clone());
            connections.spawn(async move {
                let permit = match free {
                    Some(permit) => permit,
                    None => permit.await,
                };
                let gauge = app.service.node.metrics().http.connection(port);
                if serve_connection(&app, stream, local.ip(), client, tls, router, phases).await.is_err() {
                    app.service.node.metrics().http.aborted(port);
                }
                drop((permit, gauge));
            });
        } else if let Ok(permit) = Arc::clone(&self.limits.refusals).try_acquire_owned() {
            self.app.service.node.metrics().http.refused(self.port);
            let has_tls = self.app.tls.is_some();
            connections.spawn(async move {
                if !has_tls {
                    refuse(stream).await;
                }
                drop(permit);
            });
        }
    }

    /// Closes the connection that has been idle for longest. Returns false if none has been idle for [`EVICTABLE_AFTER`].
    fn evict_idle(&mut self) -> bool {
        if self.idle.is_empty() && self.idle_since.is_none_or(|listed| listed.elapsed() >= LIST_INTERVAL) {
            self.states.retain(|state| state.strong_count() > 0);
            let states = self.states.iter().filter_map(Weak::upgrade);
            let mut idle: Vec<_> =
                states.filter_map(|state| Some((state.idle()?, Arc::downgrade(&state)))).collect();
            idle.retain(|(idle, _)| *idle >= EVICTABLE_AFTER);
            idle.sort_by_key(|(idle, _)| *idle);
            self.idle = idle.into_iter().map(|(_, state)| state).collect();
            self.idle_since = Some(Instant::now());
        }
        while let Some(state) = self.idle.pop() {
            // It may have had a request since it was listed.
            if state.upgrade().is_some_and(|state| state.evict_if_idle(EVICTABLE_AFTER)) {
                return true;
            }
        }
        false
    }
}

async fn serve_connection(
    app: &AppState,
    socket: TcpStream,
    local: IpAddr,
    client: ClientConnection,
    tls: Option<TlsAcceptor>,
    router: Router,
    mut phases: watch::Receiver<Phase>,
) -> Result<(), SlowClient> {
    let (has_tls, state) = (tls.is_some(), Arc::clone(&client.state));
    let opened = tokio::select! {
        opened = open(socket, tls) => opened,
        () = closed(&mut phases) => return Ok(()),
        () = state.aborted() => return Err(SlowClient),
    };
    let Some((protocol, stream)) = opened else { return Ok(()) };
    let lacks_tls = has_tls && !matches!(stream.socket, ClientSocket::Tls(_));
    let Protocol::Http(version) = protocol else {
        let served = KafkaConnection {
            service: Arc::clone(&app.service),
            coordinators: Arc::clone(&app.coordinators),
            client,
            lacks_tls,
            shared_address: shared_address(app, &stream.socket),
        }
        .serve(stream, phases);
        return tokio::select! {
            () = served => Ok(()),
            () = state.aborted() => Err(SlowClient),
        };
    };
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
    let served = async {
        serve_http(version, stream, service, &state, &mut phases).await;
        // The requests have ended, so this is the last reference.
        if let Some(stream) = Arc::into_inner(publish_stream).and_then(OnceLock::into_inner) {
            stream.run(phases).await;
        }
    };
    tokio::select! {
        () = served => Ok(()),
        () = state.aborted() => Err(SlowClient),
    }
}

/// The address that a client has called, if it stands for all peers together.
fn shared_address(app: &AppState, socket: &ClientSocket) -> Option<SharedAddress> {
    let (server_name, local) = socket.called()?;
    let is_forwarded = local.ip().to_canonical().is_loopback() && !has_loopback_address(&app.service.node);
    let config = &app.service.config;
    let (host, port) = Arrival { server_name, local, is_forwarded }
        .shared_address(&config.shared_hosts, config.announced_address.as_ref())?;
    match app.tls.as_ref()?.client_config() {
        Ok(tls) => Some(SharedAddress { host, port, tls: Arc::new(tls) }),
        Err(error) => {
            tracing::warn!(%error, "a Kafka client cannot use the address {host} for all peers");
            None
        }
    }
}

/// Whether the member list has a loopback address for the clients of this peer.
fn has_loopback_address(node: &Node) -> bool {
    node.handle().is_some_and(|handle| {
        let meta = handle.meta();
        let address = meta.members.get(&handle.node()).map_or("", |member| &member.client_address);
        address.starts_with("localhost:")
            || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
    })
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
        () = must_end(state, phases) => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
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
            () = state.idle_for(LEAVING_IDLE), if phase == Phase::Leaving => return,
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

/// The connection was closed because its client does not read, or because it was evicted.
struct SlowClient;

/// A handler has closed the connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("the client did not send its request in time")]
struct Disconnected;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    Http1,
    Http2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http(Version),
    Kafka,
}

/// The first byte of a Kafka client. It belongs to the length of the first request, which is short. HTTP begins with a letter.
const KAFKA: u8 = 0;

/// Completes the TLS handshake if there is one, and detects the protocol. `None` if the client is too slow, or if its
/// handshake fails.
async fn open(socket: TcpStream, tls: Option<TlsAcceptor>) -> Option<(Protocol, ReplayStream)> {
    let deadline = Instant::now() + FIRST_BYTE_TIMEOUT;
    let mut socket = match tls {
        Some(tls) if is_tls(&socket, deadline).await? => {
            let accepted = timeout(HEAD_TIMEOUT, tls.accept(socket)).await.ok()?;
            match accepted {
                Ok(stream) => ClientSocket::Tls(Box::new(stream)),
                Err(error) => {
                    tracing::debug!(%error, "TLS handshake failed");
                    return None;
                }
            }
        }
        // In plain text, only probes and metrics are served.
        Some(_) | None => ClientSocket::Plain(socket),
    };
    let (protocol, first) = detect(&mut socket, deadline).await?;
    Some((protocol, ReplayStream { first, socket }))
}

/// Whether the first byte begins a TLS handshake (RFC 8446, section 5.1). `None` if the client sends nothing in time.
async fn is_tls(socket: &TcpStream, deadline: Instant) -> Option<bool> {
    let mut first = [0];
    let length = timeout_at(deadline, socket.peek(&mut first)).await.ok()?.ok()?;
    (length > 0).then_some(first == [HANDSHAKE_RECORD])
}

/// Detects the protocol from the first bytes, and returns these. `None` if the client sends too few in time.
async fn detect(socket: &mut ClientSocket, mut deadline: Instant) -> Option<(Protocol, Bytes)> {
    let mut first = BytesMut::with_capacity(PREFACE.len());
    while PREFACE.starts_with(&first) {
        let is_first = first.is_empty();
        if timeout_at(deadline, socket.read_buf(&mut first)).await.ok()?.ok()? == 0 {
            return None;
        }
        if first.starts_with(PREFACE) {
            return Some((Protocol::Http(Version::Http2), first.freeze()));
        }
        if is_first {
            deadline = Instant::now() + HEAD_TIMEOUT;
        }
    }
    let protocol = if first[0] == KAFKA { Protocol::Kafka } else { Protocol::Http(Version::Http1) };
    Some((protocol, first.freeze()))
}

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
async fn refuse(stream: TcpStream) {
    let service = service_fn(|_request: Request<Incoming>| async {
        Ok::<_, Infallible>(response::problem(&overloaded("connections")))
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    let serving = builder.keep_alive(false).serve_connection(TokioIo::new(stream), service);
    let _result = timeout(REFUSAL_TIMEOUT, serving).await;
}
