//! Requests to the administration ports of local peers.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use hcube_api::admin::{Bootstrap, Bootstrapped, PeerIdentity};
use hcube_cli_common::admin_pool::{self, AdminPool};
use hcube_cli_common::connection::Connection;
use hcube_client::{Admin, Client};

/// Local peers respond quickly or not at all.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Client for the administration ports of local peers.
#[derive(Debug, Clone)]
pub struct LocalAdmin {
    connection: Connection,
    token: String,
}

impl LocalAdmin {
    /// Uses certificate authority and token of a connection, not its endpoints.
    pub fn new(connection: Connection) -> anyhow::Result<Self> {
        let file = connection.token_file.as_deref().context("a local hypercube has a token file")?;
        Ok(Self { token: admin_pool::read_token(file)?, connection })
    }

    /// Identity of the peer behind an administration port.
    pub async fn identity(&self, admin: SocketAddr) -> anyhow::Result<PeerIdentity> {
        Ok(tokio::time::timeout(TIMEOUT, self.client(admin)?.identity())
            .await
            .with_context(|| format!("no response from {admin} within {} s", TIMEOUT.as_secs()))??)
    }

    /// Creates the hypercube. Idempotent.
    pub async fn bootstrap(&self, admin: SocketAddr, bootstrap: &Bootstrap) -> anyhow::Result<Bootstrapped> {
        Ok(self.client(admin)?.bootstrap(bootstrap).await?)
    }

    /// Administration through any of these peers.
    pub fn any(&self, admins: impl IntoIterator<Item = SocketAddr>) -> anyhow::Result<AdminPool> {
        AdminPool::new(&self.at(admins), &self.token)
    }

    pub fn client(&self, admin: SocketAddr) -> anyhow::Result<Admin> {
        Ok(Admin::from_builder(self.at([admin]).builder()?, &self.token)?)
    }

    fn at(&self, admins: impl IntoIterator<Item = SocketAddr>) -> Connection {
        let scheme = self.connection.scheme();
        let urls = admins.into_iter().map(|admin| format!("{scheme}://{admin}"));
        self.connection.with_endpoints(urls.collect::<Vec<_>>())
    }
}

/// Whether the peer with this client address is ready. Probes need no TLS.
pub async fn is_ready(client: SocketAddr) -> bool {
    let Ok(url) = format!("http://{client}").parse() else { return false };
    // One attempt, and only at this peer; callers poll.
    let builder = Client::builder([url]).discover_members(false).request_timeout(TIMEOUT);
    match builder.retry_timeout(Duration::ZERO).build() {
        Ok(client) => client.ready().await.is_ok(),
        Err(_) => false,
    }
}
