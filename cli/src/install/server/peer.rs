//! Requests to the peer of this server and to other members, with the certificate authority and the token in /etc/hcube.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use hcube_api::admin::{MemberStatus, PeerIdentity};
use hcube_cli_common::admin_pool::{AdminPool, read_token};
use hcube_cli_common::connection::Connection;
use hcube_client::Admin;

use super::address::{STRIDE, ServerAddress, host_of};
use super::files::{CA, ConfigDir, TOKEN, URL};
use super::settings::Settings;
use crate::cluster::Administration;
use crate::cluster::args::AdminArgs;
use crate::install::local::args::LocalDirArgs;

/// Timeout of a request to the peer on this machine.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between requests while waiting.
pub const POLL: Duration = Duration::from_millis(300);

/// The peer of this server.
#[derive(Debug)]
pub struct OwnPeer {
    pub files: ConfigDir,
    pub settings: Settings,
}

impl OwnPeer {
    pub fn load(config_dir: &Path) -> anyhow::Result<Self> {
        let files = ConfigDir::new(config_dir);
        let settings = Settings::load_or_default(&files)?;
        // Says who may read it.
        files.read(TOKEN)?;
        Ok(Self { files, settings })
    }

    /// Connects to these addresses with the files of this server.
    pub fn connect(&self, endpoints: Vec<String>) -> Connection {
        let ca_file = Some(self.files.path(CA)).filter(|path| path.exists());
        let token_file = Some(self.files.path(TOKEN));
        Connection { endpoints, ca_file, token_file, ..Connection::default() }
    }

    /// Administration of this peer.
    pub fn admin(&self) -> anyhow::Result<Admin> {
        Ok(Admin::from_builder(
            self.connect(vec![self.admin_url()?]).builder()?,
            &read_token(&self.files.path(TOKEN))?,
        )?)
    }

    /// Administration through any of these ports.
    pub fn admins(&self, urls: Vec<String>) -> anyhow::Result<AdminPool> {
        AdminPool::new(&self.connect(urls), &read_token(&self.files.path(TOKEN))?)
    }

    /// Administration and status of the hypercube through another server, or through several.
    pub async fn administration(&self, servers: &[ServerAddress]) -> anyhow::Result<Administration> {
        let clients = servers.iter().map(ServerAddress::client_url).collect();
        let admin = servers.iter().map(ServerAddress::admin_url).collect();
        let args = AdminArgs { admin, local: LocalDirArgs { dir: None } };
        Administration::find(&args, &self.connect(clients), None).await
    }

    /// The URL of the administration port on this machine.
    pub fn admin_url(&self) -> anyhow::Result<String> {
        Ok(self.url(self.settings.admin_listen()?))
    }

    /// The URL for clients on this machine.
    pub fn client_url(&self) -> anyhow::Result<String> {
        Ok(self.url(self.settings.client_listen()?))
    }

    fn url(&self, listen: SocketAddr) -> String {
        let ip = match listen.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        let scheme = if self.files.has(CA) { "https" } else { "http" };
        format!("{scheme}://{}", SocketAddr::new(ip, listen.port()))
    }

    /// Asks the peer for its identity, once.
    pub async fn identity(&self) -> anyhow::Result<PeerIdentity> {
        let builder = self.connect(vec![self.admin_url()?]).builder()?;
        let builder = builder.request_timeout(TIMEOUT).retry_timeout(Duration::ZERO);
        Ok(Admin::from_builder(builder, &read_token(&self.files.path(TOKEN))?)?.identity().await?)
    }

    /// Whether the peer serves clients.
    pub async fn is_ready(&self) -> anyhow::Result<bool> {
        let builder = self.connect(vec![self.client_url()?]).builder()?.discover_members(false);
        let client = builder.request_timeout(TIMEOUT).retry_timeout(Duration::ZERO).build()?;
        Ok(client.ready().await.is_ok())
    }

    /// Waits until the peer is ready.
    pub async fn wait_ready(&self, timeout: Duration) -> anyhow::Result<()> {
        let begun = Instant::now();
        while !self.is_ready().await? {
            anyhow::ensure!(
                begun.elapsed() < timeout,
                "this server is not ready after {} s; see its log, of a service with `journalctl -u hcube`, and repeat the command",
                timeout.as_secs()
            );
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Writes the address that commands on this server use.
    pub fn write_url(&self) -> anyhow::Result<()> {
        self.files.replace(URL, &self.client_url()?).map(|_changed| ())
    }
}

/// The address of a member. Its administration port has the usual distance to its port for clients.
pub fn address_of(member: &MemberStatus) -> Option<ServerAddress> {
    let (_, port) = member.client_address.rsplit_once(':')?;
    Some(ServerAddress { host: host_of(&member.client_address).to_owned(), port: port.parse().ok()? })
}

/// The members at the time when this server joined.
pub fn known_members(settings: &Settings) -> Vec<ServerAddress> {
    let address = |peer: &str| {
        let port = peer.rsplit_once(':')?.1.parse::<u16>().ok()?.checked_sub(STRIDE)?;
        Some(ServerAddress { host: host_of(peer).to_owned(), port })
    };
    settings.peers().into_iter().filter_map(address).collect()
}
