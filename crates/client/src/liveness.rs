//! Finds peers that no longer respond although their connections are open, such as a paused process or a machine without
//! power.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::io;
use std::iter::successors;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hcube_api::paths;
use reqwest::Method;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::endpoints::{Directory, EndpointUrl};
use crate::error::Error;
use crate::http::HttpClient;

/// Time without a response after which a peer is probed, and between two probes.
const FIRST_PROBE: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A probe may need a new connection, so it has the connect timeout. It has this much more if no other peer responds either,
/// because the client itself or its network may be slow.
const EXTRA_TIME: Duration = Duration::from_secs(3);

/// The probes of all peers. All requests of a client that wait for the same peer share them.
#[derive(Debug)]
pub(crate) struct Liveness {
    http: Arc<HttpClient>,
    directory: Arc<Directory>,
    peers: Mutex<BTreeMap<EndpointUrl, Arc<LastProbe>>>,
}

/// Locked while a probe is sent, so that others wait for its result.
type LastProbe = tokio::sync::Mutex<Option<ProbeResult>>;

#[derive(Debug, Clone, Copy)]
struct ProbeResult {
    at: Instant,
    is_silent: bool,
}

impl Liveness {
    pub(crate) fn new(http: Arc<HttpClient>, directory: Arc<Directory>) -> Self {
        Self { http, directory, peers: Mutex::default() }
    }

    /// Waits for a response of a peer, until the timeout ends or the peer does not respond to a probe either.
    pub(crate) fn respond<T>(
        &self,
        endpoint: &EndpointUrl,
        limit: Duration,
        response: impl Future<Output = Result<T, Error>>,
    ) -> impl Future<Output = Result<T, Error>> {
        self.respond_after(endpoint, Duration::ZERO, limit, response)
    }

    /// The same for a response that is `expected` to take a while.
    pub(crate) async fn respond_after<T>(
        &self,
        endpoint: &EndpointUrl,
        expected: Duration,
        limit: Duration,
        response: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            result = timeout(limit, response) => result.unwrap_or_else(|_elapsed| {
                Err(Error::Timeout { endpoint: endpoint.to_string(), timeout: limit })
            }),
            error = self.silence(endpoint, expected) => Err(error),
        }
    }

    /// Ends when the peer does not respond to a probe.
    pub(crate) async fn silence(&self, endpoint: &EndpointUrl, expected: Duration) -> Error {
        let started = Instant::now();
        let mut due = started + expected + FIRST_PROBE;
        loop {
            sleep_until(due).await;
            // Boxed, because few waits get this far.
            let probe = Box::pin(self.recent_probe(endpoint)).await;
            if probe.is_silent {
                return Error::Timeout { endpoint: endpoint.to_string(), timeout: started.elapsed() };
            }
            due = probe.at + PROBE_INTERVAL;
        }
    }

    async fn recent_probe(&self, endpoint: &EndpointUrl) -> ProbeResult {
        let peer = {
            let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(peers.entry(endpoint.clone()).or_default())
        };
        let mut last = peer.lock().await;
        match *last {
            Some(probe) if probe.at.elapsed() < FIRST_PROBE => probe,
            _ => {
                let is_silent = self.probe(endpoint).await;
                *last.insert(ProbeResult { at: Instant::now(), is_silent })
            }
        }
    }

    /// Returns whether the peer is silent. It is not if it responds with an error or closes the connection, as peers do at
    /// their connection limit.
    async fn probe(&self, endpoint: &EndpointUrl) -> bool {
        let limit = self.http.connect_timeout;
        let others_are_faster = async {
            sleep(limit / 2).await;
            tokio::join!(sleep(limit / 2), self.another_response(endpoint))
        };
        tokio::select! {
            biased;
            result = self.http.request(Method::GET, endpoint, paths::HEALTH).send() => {
                result.is_err_and(|error| error.is_timeout() || is_host_unreachable(&error))
            }
            _ = others_are_faster => true,
            () = sleep(limit.saturating_add(EXTRA_TIME)) => true,
        }
    }

    /// Ends only if another peer responds.
    async fn another_response(&self, silent: &EndpointUrl) {
        for other in self.directory.candidates(None, Instant::now()) {
            if other != *silent && self.http.request(Method::GET, &other, paths::HEALTH).send().await.is_ok()
            {
                return;
            }
        }
        std::future::pending().await
    }
}

fn is_host_unreachable(error: &reqwest::Error) -> bool {
    successors(error.source(), |cause| (*cause).source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::HostUnreachable)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::Client;

    /// A server that responds to each connection after a delay.
    async fn server(delay: Duration) -> reqwest::Url {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let _request = socket.read(&mut [0; 4096]).await;
                    sleep(delay).await;
                    let _closed = socket
                        .write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
                        .await;
                });
            }
        });
        url
    }

    #[tokio::test]
    async fn all_timeouts_wait_for_a_slow_proxy() {
        let proxy = server(Duration::from_secs(7)).await;
        let builder = Client::builder([proxy.clone()]).proxy(proxy).discover_members(false);
        let builder = builder.request_timeout(PROBE_INTERVAL).retry_timeout(PROBE_INTERVAL);
        let [slow, hasty] =
            [60, 0].map(|seconds| builder.clone().proxy_delay(Duration::from_secs(seconds)).build().unwrap());
        let request = crate::request::ApiRequest::get(paths::HEALTH);
        let (slow, hasty) = tokio::join!(slow.execute(&request), hasty.execute(&request));
        assert!(slow.is_ok() && hasty.is_err(), "{slow:?}, {hasty:?}");
    }

    #[tokio::test]
    async fn a_peer_that_closes_connections_is_not_silent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = EndpointUrl::from(format!("https://{}", listener.local_addr().unwrap()));
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        let client = Client::builder([server(Duration::ZERO).await]).build().unwrap();
        assert!(!client.inner.liveness.probe(&endpoint).await);
    }
}
