//! The two ports of a node: one for clients of HTTP and Kafka, and one for administration. Each has its own listener and limits.
//! The optional ports for Kafka's users share those of the first.

mod connection;
mod listener;
mod opening;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::listener::Listener;
use crate::Node;
use crate::http::{AppState, Hosts, router};
use crate::service::Service;
use crate::service::access::admission::Senders;
use crate::service::access::token_use;
use crate::service::cluster::phase::{self, Phase};
use crate::service::cluster::ready;
use crate::service::kafka_groups::kafka_lag;
use crate::service::port_tls::PortTls;

pub use crate::service::cluster::shared_hosts::SharedHost;
pub use crate::service::{AccessConfig, Config};

/// How long a graceful shutdown waits for requests in flight.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The running listeners of both ports.
#[derive(Debug)]
pub struct Server {
    client_address: SocketAddr,
    admin_address: SocketAddr,
    user_addresses: Vec<SocketAddr>,
    phases: watch::Sender<Phase>,
    /// Each listener has a receiver while it expects requests.
    in_use: watch::Sender<()>,
    tasks: JoinSet<()>,
}

impl Server {
    /// Starts serving a node at these addresses. Port 0 selects a free port.
    ///
    /// # Errors
    /// If an address cannot be bound, or the certificate authority cannot be used.
    pub async fn start(
        node: Arc<Node>,
        config: Config,
        client: SocketAddr,
        admin: SocketAddr,
    ) -> io::Result<Self> {
        let bind = |address: SocketAddr| {
            let failure = |error: io::Error| {
                io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))
            };
            hcube_process::listen(address).map_err(failure)
        };
        let (client, admin) = (bind(client)?, bind(admin)?);
        let (client_address, admin_address) = (client.local_addr()?, admin.local_addr()?);
        let mut sockets = vec![(client, Senders::Clients)];
        let mut user_addresses = Vec::new();
        let certified =
            config.access.certificates_listener.as_ref().map(|(port, _)| (*port, Senders::Certified));
        for (port, senders) in
            certified.into_iter().chain(config.access.plaintext_port.map(|port| (port, Senders::Plaintext)))
        {
            let socket = bind(SocketAddr::new(client_address.ip(), port))?;
            user_addresses.push(socket.local_addr()?);
            tracing::info!(port, ?senders, "serving Kafka's users");
            sockets.push((socket, senders));
        }
        let phases = watch::Sender::new(Phase::Serving);
        let shared = config.shared_hosts.iter().chain(&config.announced_address).map(SharedHost::host);
        let hosts = Hosts::new(config.hosts.iter().map(String::as_str).chain(shared));
        let tls = match &node.config().tls_dir {
            Some(dir) => {
                Some(PortTls::load(dir, &node, &config.access, hosts.names()).map_err(io::Error::other)?)
            }
            None => None,
        };
        let service = Arc::new(Service::new(node, config, phases.subscribe()));
        let mut tasks = JoinSet::new();
        tasks.spawn(ready::watch(Arc::clone(&service), phases.clone()).boxed());
        if let Some(tls) = &tls {
            tasks.spawn(tls.clone().renew(Arc::clone(&service)).boxed());
        }
        tasks.spawn(kafka_lag::update_metrics(Arc::clone(&service)).boxed());
        tasks.spawn(token_use::report(Arc::clone(&service)).boxed());
        let app = Arc::new(AppState { service, hosts, tls });
        let in_use = watch::Sender::new(());
        let client = Listener::new("client", sockets, Arc::clone(&app));
        tasks.spawn(client.run(router::client(Arc::clone(&app)), in_use.subscribe()).boxed());
        let admin = Listener::new("admin", vec![(admin, Senders::Administrators)], Arc::clone(&app));
        tasks.spawn(admin.run(router::admin(app), in_use.subscribe()).boxed());
        tracing::info!(client = %client_address, admin = %admin_address, "serving HTTP");
        Ok(Self { client_address, admin_address, user_addresses, phases, in_use, tasks })
    }

    /// The address of the client port.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// The addresses for Kafka's users: first that with certificates, then that without TLS.
    pub fn user_addresses(&self) -> &[SocketAddr] {
        &self.user_addresses
    }

    /// The address of the administration port.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin_address
    }

    /// Closes the listeners, and waits up to 1.5 s for the next request on connections that were just used. Its response asks the
    /// client to close the connection. Requests are served until [`Server::shutdown`].
    pub async fn stop_accepting(&self) {
        phase::enter(&self.phases, Phase::NotAccepting);
        self.in_use.closed().await;
    }

    /// Closes the listeners, waits for requests in flight until the shutdown timeout, and closes all connections.
    pub async fn shutdown(mut self) {
        phase::enter(&self.phases, Phase::Closing);
        let all = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, all).await.is_err() {
            tracing::warn!(timeout = ?SHUTDOWN_TIMEOUT, "shutdown timeout: closing requests in flight");
        }
        self.tasks.shutdown().await;
    }
}
