//! Accepts the connections of some ports, within their common limits.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use axum::Router;
use futures_util::FutureExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinSet, unconstrained};
use tokio::time::{Instant, sleep, timeout};

use super::connection::serve_connection;
use crate::http::{AppState, refuse};
use crate::service::access::admission::{ClientConnection, Senders};
use crate::service::access::connection::ConnectionState;
use crate::service::cluster::phase::{IDLE_BEFORE_CLOSE, Phase, closed, not_accepting};
use crate::service::limits::PortLimits;

/// At the connection limit, a connection that has been idle for this long is closed for a new one.
const EVICTABLE_AFTER: Duration = Duration::from_secs(2);
/// Idle connections are listed at most this often, because that visits all connections.
const LIST_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of checking whether clients still use their connections, after the listener was closed.
const USE_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Connections that are taken from the queue of the system at most, before the listener is closed.
const QUEUED_MAX: usize = 1024;

pub(super) struct Listener {
    sockets: Vec<(TcpListener, Senders)>,
    /// The value of the label `port` in metrics.
    port: &'static str,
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
    pub fn new(port: &'static str, sockets: Vec<(TcpListener, Senders)>, app: Arc<AppState>) -> Self {
        let limits = Arc::new(PortLimits::new(&app.service.config));
        let phases = app.service.phases.clone();
        let (states, idle) = (Vec::new(), Vec::new());
        Self { sockets, port, limits, app, phases, states, idle, idle_since: None }
    }

    /// Serves connections until the server shuts down, then waits until they have ended. `in_use` is dropped once the
    /// listener is closed and no further request is expected.
    pub async fn run(mut self, router: Router, in_use: watch::Receiver<()>) {
        let mut connections = JoinSet::new();
        let mut phases = self.phases.clone();
        loop {
            let accepted = tokio::select! {
                accepted = next_connection(&mut self.sockets) => accepted,
                Some(_ended) = connections.join_next() => continue,
                () = not_accepting(&mut phases) => break,
            };
            match accepted {
                Ok(connection) => self.accept(connection, &mut connections, &router),
                Err(error) => {
                    // Most likely the limit of open files.
                    tracing::warn!(%error, port = self.port, "cannot accept a connection");
                    self.evict_idle();
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
        // The system would reset the connections that it has accepted already.
        for _ in 0..QUEUED_MAX {
            let Some(Ok(connection)) = unconstrained(next_connection(&mut self.sockets)).now_or_never()
            else {
                break;
            };
            self.accept(connection, &mut connections, &router);
        }
        drop(self.sockets);
        tokio::select! {
            _unused = timeout(IDLE_BEFORE_CLOSE, none_expects_a_request(&self.states)) => {}
            () = closed(&mut phases) => {}
        }
        drop(in_use);
        while connections.join_next().await.is_some() {}
    }

    fn accept(
        &mut self,
        (stream, remote, senders): Accepted,
        connections: &mut JoinSet<()>,
        router: &Router,
    ) {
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
            let client = ClientConnection {
                state,
                limits: Arc::clone(&self.limits),
                senders,
                remote: remote.ip().to_canonical(),
            };
            let (router, phases) = (router.clone(), self.phases.clone());
            let (app, port) = (Arc::clone(&self.app), self.port);
            let task = async move {
                let permit = match free {
                    Some(permit) => permit,
                    None => permit.await,
                };
                let gauge = app.service.node.metrics().http.connection(port);
                if serve_connection(&app, stream, local.ip(), client, router, phases).await.is_err() {
                    app.service.node.metrics().http.aborted(port);
                }
                drop((permit, gauge));
            };
            connections.spawn(task.boxed());
        } else if let Ok(permit) = Arc::clone(&self.limits.refusals).try_acquire_owned() {
            self.app.service.node.metrics().http.refused(self.port);
            let has_tls = self.app.tls.is_some();
            let task = async move {
                if !has_tls {
                    refuse(stream).await;
                }
                drop(permit);
            };
            connections.spawn(task.boxed());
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

type Accepted = (TcpStream, SocketAddr, Senders);

/// The ports take turns, so that a busy one cannot keep out the clients of another.
async fn next_connection(sockets: &mut [(TcpListener, Senders)]) -> std::io::Result<Accepted> {
    sockets.rotate_left(1);
    poll_fn(|context| {
        let mut polled = sockets.iter().map(|(socket, senders)| {
            socket.poll_accept(context).map_ok(|(stream, remote)| (stream, remote, *senders))
        });
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

/// Waits until each connection has ended, has a request in flight, or has been idle for [`IDLE_BEFORE_CLOSE`].
async fn none_expects_a_request(states: &[Weak<ConnectionState>]) {
    let was_just_used = |state: Arc<ConnectionState>| {
        let unused = state.unused();
        !unused.is_zero() && unused < IDLE_BEFORE_CLOSE
    };
    while states.iter().filter_map(Weak::upgrade).any(was_just_used) {
        sleep(USE_CHECK_INTERVAL).await;
    }
}
