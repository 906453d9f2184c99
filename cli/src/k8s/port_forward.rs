//! Port-forwards to the pods of a hypercube, behind a local HTTP proxy.
//!
//! Clients use the in-cluster names of the peers, so they can follow redirects and learn members as inside the
//! cluster. The proxy opens a port-forward for each connection. TLS is between client and peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_client::{RenewableCa, RenewableToken, Url};
use hcube_crd::names::{ADMIN_PORT, ADMIN_TOKEN_KEY, CLIENT_PORT, ObjectNames};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Api;
use kube::api::{ListParams, Portforwarder};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

pub mod access;
pub mod credentials;
pub mod pods;
mod proxy_request;

use access::explain;
use credentials::{CA_RENEWAL_INTERVAL, RENEWAL_INTERVAL, TokenSource};
use pods::{PodState, PodTarget};
use proxy_request::ProxyRequest;

/// Maximum age of the cached pod list.
const POD_CACHE_AGE: Duration = Duration::from_secs(1);
/// Timeout for requests to the API server.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Number of administration clients. Each one starts with another pod.
const ADMIN_CLIENTS: usize = 3;

/// The proxy, with the credentials for its hypercube. Dropping it stops it.
#[derive(Debug)]
pub struct PortForward {
    dialer: Arc<Dialer>,
    proxy: Url,
    ca: RenewableCa,
    /// The token for clients, or why there is none. Administration does not need it.
    token: Result<RenewableToken, String>,
    /// Whether `--service-account` was given.
    pub has_chosen_account: bool,
    /// Serves the proxy, and renews token and certificate authorities.
    _tasks: JoinSet<()>,
}

impl PortForward {
    /// Starts the proxy on a free local port, and requests a token of `service_account`. That is a name in the namespace
    /// of the hypercube, or `NAMESPACE/NAME`. Fails if no pod is ready.
    pub async fn open(
        client: kube::Client,
        names: ObjectNames,
        service_account: &str,
    ) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("cannot listen on a local port")?;
        let proxy = format!("http://{}", listener.local_addr()?).parse()?;
        let tokens = TokenSource::new(client.clone(), &names, service_account);
        let dialer = Arc::new(Dialer {
            client: client.clone(),
            names: names.clone(),
            cached_pods: Mutex::default(),
            next_pod: AtomicUsize::new(0),
            last_error: Mutex::default(),
        });
        let (ready, ca_certificates, token) = tokio::join!(
            dialer.check_ready(),
            credentials::ca_certificates(&client, &names),
            tokens.request()
        );
        ready?;
        let ca = RenewableCa::new(ca_certificates?);
        let token = token.and_then(|token| Ok(RenewableToken::new(&token)?));
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, Arc::clone(&dialer)));
        tasks.spawn(credentials::renew_ca(client, names, ca.clone(), CA_RENEWAL_INTERVAL));
        if let Ok(token) = &token {
            tasks.spawn(tokens.renew(token.clone(), RENEWAL_INTERVAL));
        }
        let token = token.map_err(|error| format!("{error:#}"));
        Ok(Self { dialer, proxy, ca, token, has_chosen_account: false, _tasks: tasks })
    }

    /// Connects clients through the proxy, with the token of the ServiceAccount.
    pub fn connection(&self) -> Connection {
        Connection { token: Some(self.token.clone()), ..self.without_token(self.dialer.names.client_url()) }
    }

    /// Like [`PortForward::connection`], with another token.
    pub fn connection_with(&self, token: &str) -> anyhow::Result<Connection> {
        Ok(Connection { token: Some(Ok(RenewableToken::new(token)?)), ..self.connection() })
    }

    /// The administration ports. Each endpoint stands for another pod.
    pub fn admin_ports(&self) -> Connection {
        let url = format!("https://{}:{ADMIN_PORT}", self.dialer.names.audience());
        self.without_token(url.clone()).with_endpoints(vec![url; ADMIN_CLIENTS])
    }

    fn without_token(&self, endpoint: String) -> Connection {
        Connection {
            proxy: Some(self.proxy.clone()),
            ca: Some(self.ca.clone()),
            ..Connection::direct([endpoint])
        }
    }

    /// Reads the administration token from the operator's Secret.
    pub async fn token(&self) -> anyhow::Result<String> {
        let Dialer { client, names, .. } = &*self.dialer;
        let secrets: Api<Secret> = Api::namespaced(client.clone(), &names.namespace);
        let action = format!(
            "get secret {}, which holds the administration token (or give --token-file)",
            names.secret()
        );
        let secret =
            secrets.get(&names.secret()).await.map_err(|error| explain(error, &action, &names.namespace))?;
        token_of(&secret).with_context(|| format!("Secret {} has no key {ADMIN_TOKEN_KEY}", names.secret()))
    }

    /// The last connection error.
    pub fn last_error(&self) -> Option<String> {
        self.dialer.last_error.lock().clone()
    }
}

/// The first line is the current token; older ones may follow during a rotation.
fn token_of(secret: &Secret) -> Option<String> {
    let text = std::str::from_utf8(&secret.data.as_ref()?.get(ADMIN_TOKEN_KEY)?.0).ok()?;
    text.lines().map(str::trim).find(|line| !line.is_empty()).map(str::to_owned)
}

struct Dialer {
    client: kube::Client,
    names: ObjectNames,
    cached_pods: Mutex<Option<(Instant, Vec<PodState>)>>,
    next_pod: AtomicUsize,
    last_error: Mutex<Option<String>>,
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dialer").field("names", &self.names).finish_non_exhaustive()
    }
}

async fn serve(listener: TcpListener, dialer: Arc<Dialer>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let dialer = Arc::clone(&dialer);
                tokio::spawn(async move { dialer.serve_connection(stream).await });
            }
            // Most likely out of file descriptors; wait until other connections close.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

impl Dialer {
    /// Fails if no pod is ready.
    async fn check_ready(&self) -> anyhow::Result<()> {
        let states = self.pods(Duration::ZERO).await?;
        if states.iter().any(|pod| pod.ready) {
            return Ok(());
        }
        Err(ExitError::unreachable(pods::none_ready(&self.names.name, &states)).into())
    }

    /// Serves one client connection.
    async fn serve_connection(&self, mut stream: TcpStream) {
        let Ok(ProxyRequest { host, port }) = proxy_request::read(&mut stream).await else { return };
        let allowed = [CLIENT_PORT, ADMIN_PORT].contains(&port);
        let dialed = match pods::target(&self.names, &host).filter(|_| allowed) {
            Some(target) => self.dial(target, port).await,
            None => Err(anyhow!("{host}:{port} is not a peer of Hypercube {}", self.names.name)),
        };
        match dialed {
            Ok(forward) => self.relay(stream, forward, port).await,
            Err(error) => {
                // Stored first, because the command reads it as soon as its request has failed.
                self.set_error(format!("{error:#}"));
                let _closed = proxy_request::reject(&mut stream).await;
            }
        }
    }

    /// Copies data in both directions until one side closes the connection.
    async fn relay(&self, mut stream: TcpStream, mut forward: Portforwarder, port: u16) {
        let (Some(mut pod), Some(failed)) = (forward.take_stream(port), forward.take_error(port)) else {
            return;
        };
        let failed = async {
            match failed.await {
                Some(error) => error,
                // The error channel closes with the stream, which completes the other branch.
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ended = async {
                proxy_request::accept(&mut stream).await?;
                tokio::io::copy_bidirectional(&mut stream, &mut pod).await
            } => {}
            error = failed => self.set_error(error.trim().to_owned()),
        }
        forward.abort();
    }

    /// Opens a port-forward to the target; for [`PodTarget::Any`] to the first ready pod that accepts.
    async fn dial(&self, target: PodTarget, port: u16) -> anyhow::Result<Portforwarder> {
        if let PodTarget::Pod(ordinal) = target {
            return self.dial_pod(&self.names.pod(ordinal), port).await;
        }
        let first = self.next_pod.fetch_add(1, Ordering::Relaxed);
        let mut states = self.pods(POD_CACHE_AGE).await?;
        let mut last = None;
        for age_max in [POD_CACHE_AGE, Duration::ZERO] {
            if last.is_some() {
                states = self.pods(age_max).await?;
            }
            for pod in pods::round_robin(&states, first) {
                match self.dial_pod(&pod, port).await {
                    Ok(forward) => return Ok(forward),
                    Err(error) => last = Some(error),
                }
            }
        }
        Err(last.unwrap_or_else(|| anyhow!(pods::none_ready(&self.names.name, &states))))
    }

    async fn dial_pod(&self, pod: &str, port: u16) -> anyhow::Result<Portforwarder> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.names.namespace);
        match tokio::time::timeout(TIMEOUT, api.portforward(pod, &[port])).await {
            Ok(Ok(forward)) => Ok(forward),
            Ok(Err(error)) => {
                let action = format!("forward a port to pod {pod} (create pods/portforward)");
                Err(explain(error, &action, &self.names.namespace))
            }
            Err(_) => {
                Err(anyhow!("timed out after {} s opening a port-forward to pod {pod}", TIMEOUT.as_secs()))
            }
        }
    }

    /// The pods, from the cache if it is recent enough.
    async fn pods(&self, age_max: Duration) -> anyhow::Result<Vec<PodState>> {
        let cached = self.cached_pods.lock().clone();
        if let Some((at, states)) = cached
            && at.elapsed() < age_max
        {
            return Ok(states);
        }
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.names.namespace);
        let selector = ListParams::default().labels(&self.names.selector_text());
        let listed = tokio::time::timeout(TIMEOUT, api.list(&selector)).await;
        let listed = listed.with_context(|| {
            format!(
                "timed out after {} s listing pods: the Kubernetes API server does not respond",
                TIMEOUT.as_secs()
            )
        })?;
        let listed = listed.map_err(|error| explain(error, "list pods", &self.names.namespace))?;
        let states = pods::states(&self.names, &listed.items);
        *self.cached_pods.lock() = Some((Instant::now(), states.clone()));
        Ok(states)
    }

    fn set_error(&self, error: String) {
        *self.last_error.lock() = Some(error);
    }
}

#[cfg(test)]
mod tests;
