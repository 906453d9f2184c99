//! Runs a peer process: arguments, logging, node and HTTP servers.
//!
//! Shared by the binaries `hcube-node` and `hcube`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use hcube_api::archive::CREDENTIALS_DIR;
use hcube_api::origin::WebOrigin;
use hcube_core::{feature, limits};
use hcube_process::{ShutdownSignal, ShutdownSignals};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::peer::config::{self, Secret};
use crate::peer::memory_limit;
use crate::peer::own_addresses::is_address;
use crate::server::{self, AccessConfig, Server};
use crate::service::auth::trusted_issuers;
use crate::{Config, Node};

/// How long the process waits for blocked threads when it exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Command-line arguments and environment variables of a peer.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Data directory; created if it does not exist
    #[arg(long, env = "HCUBE_DATA_DIR", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Listen address for clients
    #[arg(long, env = "HCUBE_CLIENT_LISTEN", value_name = "IP:PORT", default_value = "127.0.0.1:8000")]
    pub client_listen: SocketAddr,
    /// Listen address for other peers
    #[arg(long, env = "HCUBE_PEER_LISTEN", value_name = "IP:PORT", default_value = "127.0.0.1:8100")]
    pub peer_listen: SocketAddr,
    /// Listen address of the administration API
    #[arg(long, env = "HCUBE_ADMIN_LISTEN", value_name = "IP:PORT", default_value = "127.0.0.1:8200")]
    pub admin_listen: SocketAddr,
    /// Address that other peers use to reach this one, if it is not the listen address
    #[arg(long, env = "HCUBE_PEER_ADDRESS", value_name = "HOST:PORT")]
    pub peer_address: Option<String>,
    /// Address that clients use to reach this peer, if it is not the listen address
    #[arg(long, env = "HCUBE_CLIENT_ADDRESS", value_name = "HOST:PORT", value_parser = address)]
    pub client_address: Option<String>,
    /// Addresses to search for other peers. Needed if all peers return with other addresses; then one that works is
    /// enough. A host name may stand for several peers
    #[arg(long, env = "HCUBE_PEERS", value_name = "HOST:PORT", value_delimiter = ',', value_parser = address)]
    pub peers: Vec<String>,
    /// File with the secret that all peers share; needs mode 0600
    #[arg(long, env = "HCUBE_SECRET_FILE", value_name = "FILE")]
    pub secret_file: PathBuf,
    /// File with the token of the administration API; needs mode 0600
    #[arg(long, env = "HCUBE_TOKEN_FILE", value_name = "FILE")]
    pub token_file: PathBuf,
    /// Directory with ca.crt and ca.key, the certificate authority of the hypercube. With it, all ports use TLS and clients
    /// need a token
    #[arg(long, env = "HCUBE_TLS_DIR", value_name = "DIR")]
    pub tls_dir: Option<PathBuf>,
    /// Directory with tls.crt and tls.key, a certificate for the host names that it contains
    #[arg(long, env = "HCUBE_CERTIFICATE_DIR", value_name = "DIR", requires = "tls_dir")]
    pub certificate_dir: Option<PathBuf>,
    /// Audience that the tokens of clients must have
    #[arg(long, env = "HCUBE_AUDIENCE", value_name = "TEXT", requires = "tls_dir")]
    pub audience: Option<String>,
    /// Kubernetes namespace of the hypercube, whose ServiceAccounts may use all topics
    #[arg(long, env = "HCUBE_HOME_NAMESPACE", value_name = "NAMESPACE", default_value = "")]
    pub home_namespace: String,
    /// Further OpenID Connect issuers to trust, as a JSON list or a file with one: [{"url": "https://..."}]
    #[arg(long, env = "HCUBE_ISSUERS", value_name = "JSON|FILE", requires = "tls_dir")]
    pub issuers: Option<String>,
    /// Port for Kafka clients with certificates, such as 9093. +N is the client port plus N. Use the same value on all peers
    #[arg(long, env = "HCUBE_KAFKA_CERTIFICATES_PORT", value_name = "PORT", requires_all = ["tls_dir", "kafka_client_ca"])]
    pub kafka_certificates_port: Option<String>,
    /// File with the authorities that issue these certificates; read again every 30 s
    #[arg(long, env = "HCUBE_KAFKA_CLIENT_CA", value_name = "FILE", requires = "kafka_certificates_port")]
    pub kafka_client_ca: Option<PathBuf>,
    /// Port for Kafka clients with SCRAM and without TLS, such as 9092 or +N. Keep it within a trusted network
    #[arg(long, env = "HCUBE_KAFKA_PLAINTEXT_PORT", value_name = "PORT", requires = "tls_dir")]
    pub kafka_plaintext_port: Option<String>,
    /// At that port, a client without a login is User:ANONYMOUS, which needs ACLs like any user
    #[arg(long, env = "HCUBE_KAFKA_ANONYMOUS")]
    pub kafka_anonymous: bool,
    /// Time after which a user with a password must log in again, as `connections.max.reauth.ms` of Kafka; 0 for never
    #[arg(long, env = "HCUBE_KAFKA_REAUTH_MS", value_name = "MS", default_value_t = 0)]
    pub kafka_reauth_ms: u32,
    /// Listen on other addresses than loopback although any client can read and change all data
    #[arg(long, env = "HCUBE_INSECURE", conflicts_with = "tls_dir")]
    pub insecure: bool,
    /// Failure domain of this peer, such as a zone or rack
    #[arg(long, env = "HCUBE_ZONE", default_value = "")]
    pub zone: String,
    /// Newest feature level to use; an older one than the default allows a downgrade
    #[arg(long, env = "HCUBE_FEATURE_LEVEL", value_name = "LEVEL", default_value_t = feature::NEWEST)]
    pub feature_level: u32,
    /// Additional host names to accept in HTTP requests
    #[arg(long, env = "HCUBE_HOSTS", value_name = "HOST", value_delimiter = ',')]
    pub host: Vec<String>,
    /// Host names and IP addresses that stand for all peers together, such as that of a load balancer, with a port if it is
    /// not that of this peer. Kafka clients that call one do not connect to any other address. With an IP address in the list,
    /// all Kafka clients that call any IP address get that one
    #[arg(long, env = "HCUBE_SHARED_HOSTS", value_name = "HOST[:PORT]", value_delimiter = ',')]
    pub shared_host: Vec<server::SharedHost>,
    /// Address that Kafka clients get instead of the shared host that they have called
    #[arg(long, env = "HCUBE_ANNOUNCED_ADDRESS", value_name = "HOST:PORT")]
    pub announced_address: Option<server::SharedHost>,
    /// Origins of web pages that may use the client port (CORS), such as `https://shop.example`. They need a token like any client
    #[arg(long, env = "HCUBE_ALLOWED_ORIGINS", value_name = "ORIGIN", value_delimiter = ',')]
    pub allowed_origin: Vec<String>,
    /// Do not serve the web console
    #[arg(long, env = "HCUBE_NO_CONSOLE", value_parser = clap::builder::FalseyValueParser::new())]
    pub no_console: bool,
    /// Partitions of a topic that a Kafka client creates without a number, as `num.partitions` of Kafka
    #[arg(long, env = "HCUBE_KAFKA_PARTITIONS", value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(limits::PARTITIONS_MAX)))]
    pub kafka_partitions: u16,
    /// The longest `transaction.timeout.ms` of Kafka producers, as `transaction.max.timeout.ms` of Kafka
    #[arg(long, env = "HCUBE_TRANSACTION_MAX_TIMEOUT_MS", value_name = "MS", default_value_t = server::Config::default().transaction_timeout_ms_max, value_parser = clap::value_parser!(u32).range(1..=i64::from(i32::MAX)))]
    pub transaction_max_timeout_ms: u32,
    /// Directory with the credentials of the archive, one file for each value, such as `AWS_ACCESS_KEY_ID`. Changes of the files
    /// need no restart. The default is archive-credentials, beside the secret file
    #[arg(long, env = "HCUBE_ARCHIVE_CREDENTIALS", value_name = "DIR")]
    pub archive_credentials: Option<PathBuf>,
    /// Directory with other credentials for the source of a read-only restore
    #[arg(long, env = "HCUBE_RESTORE_CREDENTIALS", value_name = "DIR")]
    pub restore_credentials: Option<PathBuf>,
    /// Size of new log segments
    #[arg(long, env = "HCUBE_SEGMENT_BYTES", value_name = "BYTES", default_value_t = 64 << 20)]
    pub segment_bytes: u64,
    /// How often to check all files for damage, in milliseconds; 0 for only with `hcube cluster scrub`
    #[arg(long, env = "HCUBE_SCRUB_INTERVAL_MS", value_name = "MS", default_value_t = hcube_broker::Config::default().scrub_interval_ms)]
    pub scrub_interval_ms: u64,
    /// How long to keep accepting connections after SIGTERM, in milliseconds. /readyz returns 503 meanwhile, so that
    /// load balancers stop sending new connections. A peer that was removed from its hypercube does not wait
    #[arg(long, env = "HCUBE_SHUTDOWN_DELAY_MS", value_name = "MS", default_value_t = 0)]
    pub shutdown_delay_ms: u32,
    /// Log as JSON. Set RUST_LOG to select the level
    #[arg(long, env = "HCUBE_LOG_JSON")]
    pub log_json: bool,
}

impl Args {
    /// How long connections are accepted after SIGTERM.
    pub fn shutdown_delay(&self) -> Duration {
        Duration::from_millis(self.shutdown_delay_ms.into())
    }

    /// Builds the configuration and reads both secrets.
    ///
    /// # Errors
    /// If a file cannot be read, or is readable by other users.
    pub fn config(&self) -> anyhow::Result<(Config, server::Config)> {
        // Not part of `Config::check`, so that tests can simulate a version with a newer feature level.
        if !(feature::OLDEST..=feature::NEWEST).contains(&self.feature_level) {
            return Err(config::Error::FeatureLevel(self.feature_level).into());
        }
        self.check_exposure()?;
        let cluster_secret = Secret::from_file(&self.secret_file).context("invalid cluster secret")?;
        let admin_token = Secret::from_file(&self.token_file).context("invalid administration token")?;
        let config = Config {
            client_listen: self.client_listen,
            peer_listen: self.peer_listen,
            admin_listen: self.admin_listen,
            peer_address: self.peer_address.clone(),
            client_address: self.client_address.clone().filter(|address| !address.is_empty()),
            peers: self.peers.iter().filter(|address| !address.is_empty()).cloned().collect(),
            tls_dir: self.tls_dir.clone(),
            zone: self.zone.clone(),
            is_pod: self.is_pod(),
            feature_level: self.feature_level,
            segment_bytes: self.segment_bytes,
            scrub_interval_ms: self.scrub_interval_ms,
            archive_credentials: Some(self.archive_credentials()),
            restore_credentials: self.restore_credentials.clone(),
            ..Config::new(&self.data_dir, cluster_secret, admin_token)
        };
        let access = AccessConfig {
            certificate_dir: self.certificate_dir.clone(),
            namespace: self.home_namespace.clone(),
            issuers: trusted_issuers(self.audience.as_deref(), self.issuers.as_deref())?,
            certificates_listener: self
                .user_port(self.kafka_certificates_port.as_deref())?
                .zip(self.kafka_client_ca.clone()),
            plaintext_port: self.user_port(self.kafka_plaintext_port.as_deref())?,
            allows_anonymous: self.kafka_anonymous,
            reauthentication_ms: self.kafka_reauth_ms,
        };
        // An empty environment variable sets nothing.
        let origins = self.allowed_origin.iter().filter(|origin| !origin.trim().is_empty());
        let origins: Result<Vec<WebOrigin>, String> = origins.map(|origin| origin.parse()).collect();
        let http = server::Config {
            allowed_origins: origins.map_err(anyhow::Error::msg).context("invalid HCUBE_ALLOWED_ORIGINS")?,
            has_console: !self.no_console,
            shown_settings: self.shown(),
            hosts: self.host.clone(),
            shared_hosts: self.shared_host.clone(),
            announced_address: self.announced_address.clone().filter(|address| !address.host().is_empty()),
            access,
            kafka_partitions: self.kafka_partitions,
            transaction_timeout_ms_max: self.transaction_max_timeout_ms,
            ..server::Config::default()
        };
        Ok(match memory_limit::read() {
            Some(memory) => (config.fit_memory(memory), http.fit_memory(memory)),
            None => (config, http),
        })
    }

    fn archive_credentials(&self) -> PathBuf {
        self.archive_credentials.clone().unwrap_or_else(|| self.secret_file.with_file_name(CREDENTIALS_DIR))
    }

    /// Parses `PORT` or `+N`. An empty environment variable sets nothing.
    fn user_port(&self, text: Option<&str>) -> anyhow::Result<Option<u16>> {
        let Some(text) = text.map(str::trim).filter(|text| !text.is_empty()) else { return Ok(None) };
        let base = if text.starts_with('+') { self.client_listen.port() } else { 0 };
        let port = text.parse().ok().filter(|number| *number > 0).and_then(|number| base.checked_add(number));
        port.map(Some)
            .with_context(|| format!("{text:?} is no port for Kafka clients; use 1 to 65535, or +N"))
    }

    /// Recognizes the pods of all operator versions. A setting for that would restart them when the operator is upgraded.
    fn is_pod(&self) -> bool {
        let is_set = |variable| std::env::var_os(variable).is_some();
        !self.home_namespace.is_empty() && is_set("POD_NAME") && is_set("KUBERNETES_SERVICE_HOST")
    }

    /// The values by their environment variables. No setting contains a secret: secrets are in files.
    fn shown(&self) -> BTreeMap<String, String> {
        fn list(values: impl IntoIterator<Item = impl ToString>) -> String {
            values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(",")
        }
        let path = |path: &PathBuf| path.display().to_string();
        let settings = [
            ("HCUBE_DATA_DIR", path(&self.data_dir)),
            ("HCUBE_CLIENT_LISTEN", self.client_listen.to_string()),
            ("HCUBE_PEER_LISTEN", self.peer_listen.to_string()),
            ("HCUBE_ADMIN_LISTEN", self.admin_listen.to_string()),
            ("HCUBE_PEER_ADDRESS", list(&self.peer_address)),
            ("HCUBE_CLIENT_ADDRESS", list(&self.client_address)),
            ("HCUBE_PEERS", list(&self.peers)),
            ("HCUBE_SECRET_FILE", path(&self.secret_file)),
            ("HCUBE_TOKEN_FILE", path(&self.token_file)),
            ("HCUBE_TLS_DIR", list(self.tls_dir.iter().map(path))),
            ("HCUBE_CERTIFICATE_DIR", list(self.certificate_dir.iter().map(path))),
            ("HCUBE_AUDIENCE", list(&self.audience)),
            ("HCUBE_HOME_NAMESPACE", self.home_namespace.clone()),
            ("HCUBE_ISSUERS", list(&self.issuers)),
            ("HCUBE_KAFKA_CERTIFICATES_PORT", list(&self.kafka_certificates_port)),
            ("HCUBE_KAFKA_CLIENT_CA", list(self.kafka_client_ca.iter().map(path))),
            ("HCUBE_KAFKA_PLAINTEXT_PORT", list(&self.kafka_plaintext_port)),
            ("HCUBE_KAFKA_ANONYMOUS", self.kafka_anonymous.to_string()),
            ("HCUBE_KAFKA_REAUTH_MS", self.kafka_reauth_ms.to_string()),
            ("HCUBE_INSECURE", self.insecure.to_string()),
            ("HCUBE_ZONE", self.zone.clone()),
            ("HCUBE_FEATURE_LEVEL", self.feature_level.to_string()),
            ("HCUBE_HOSTS", list(&self.host)),
            ("HCUBE_SHARED_HOSTS", list(&self.shared_host)),
            ("HCUBE_ANNOUNCED_ADDRESS", list(&self.announced_address)),
            ("HCUBE_ALLOWED_ORIGINS", list(&self.allowed_origin)),
            ("HCUBE_NO_CONSOLE", self.no_console.to_string()),
            ("HCUBE_KAFKA_PARTITIONS", self.kafka_partitions.to_string()),
            ("HCUBE_TRANSACTION_MAX_TIMEOUT_MS", self.transaction_max_timeout_ms.to_string()),
            ("HCUBE_SCRUB_INTERVAL_MS", self.scrub_interval_ms.to_string()),
            ("HCUBE_ARCHIVE_CREDENTIALS", path(&self.archive_credentials())),
            ("HCUBE_RESTORE_CREDENTIALS", list(self.restore_credentials.iter().map(path))),
            ("HCUBE_SEGMENT_BYTES", self.segment_bytes.to_string()),
            ("HCUBE_SHUTDOWN_DELAY_MS", self.shutdown_delay_ms.to_string()),
            ("HCUBE_LOG_JSON", self.log_json.to_string()),
        ];
        settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The settings that have no effect, each with the one that it needs. A refusal would stop the upgrade of a peer that has them.
    fn ineffective(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let has_plaintext = self.kafka_plaintext_port.as_ref().is_some_and(|port| !port.trim().is_empty());
        let is_announced = self.announced_address.as_ref().is_some_and(|address| !address.host().is_empty());
        let is_shared = self.shared_host.iter().any(|address| !address.host().is_empty());
        let settings = [
            ("HCUBE_KAFKA_ANONYMOUS", "HCUBE_KAFKA_PLAINTEXT_PORT", self.kafka_anonymous && !has_plaintext),
            ("HCUBE_KAFKA_REAUTH_MS", "HCUBE_TLS_DIR", self.kafka_reauth_ms > 0 && self.tls_dir.is_none()),
            ("HCUBE_ANNOUNCED_ADDRESS", "HCUBE_SHARED_HOSTS", is_announced && !is_shared),
        ];
        settings.into_iter().filter_map(|(setting, needed, lacks)| lacks.then_some((setting, needed)))
    }

    /// Without TLS, clients are not authenticated. That is only safe if they are on this machine.
    fn check_exposure(&self) -> anyhow::Result<()> {
        let exposed = [self.client_listen, self.admin_listen, self.peer_listen];
        let exposed = exposed.iter().find(|address| !address.ip().is_loopback());
        match exposed {
            Some(address) if self.tls_dir.is_none() && !self.insecure => bail!(
                "{address} can be reached from other machines, and without TLS any client can read and change all data; \
                 set --tls-dir, or --insecure if the network is trusted"
            ),
            _ => Ok(()),
        }
    }
}

/// Whether two names differ only in one place, by up to two characters. Other variables may belong to the command or to Kubernetes.
fn is_similar(one: &str, other: &str) -> bool {
    let start = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    let end = one
        .bytes()
        .skip(start)
        .rev()
        .zip(other.bytes().skip(start).rev())
        .take_while(|(one, other)| one == other)
        .count();
    one.len().max(other.len()) - start - end <= 2
}

/// Parses `host:port`. An empty environment variable sets nothing.
fn address(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.is_empty() || is_address(text) {
        Ok(text.to_owned())
    } else {
        Err("use HOST:PORT, such as server1:8100".to_owned())
    }
}

/// Runs a peer until SIGTERM, SIGINT or until `end` closes. Sets up logging and a runtime, so this is the main function of
/// a process. It is neither async nor generic, because the caller's crate would then compile the peer's futures.
///
/// # Errors
/// If the peer cannot start.
pub fn main_with(args: &Args, end: Option<oneshot::Receiver<()>>) -> anyhow::Result<()> {
    hcube_process::init_logging(args.log_json);
    let (config, http) = args.config()?;
    for (setting, needed) in args.ineffective() {
        tracing::warn!("{setting} has no effect without {needed}; set that too, or remove it");
    }
    let known = args.shown();
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if let Some(setting) =
            known.keys().find(|setting| !known.contains_key(&*name) && is_similar(&name, setting))
        {
            tracing::warn!("{name} is no setting of a peer, and has no effect; use {setting}");
        }
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let end = async {
        match end {
            Some(end) => _ = end.await,
            None => std::future::pending().await,
        }
    };
    let ended = runtime.block_on(run(config, http, args.shutdown_delay(), end));
    // A pending DNS lookup would otherwise block the exit until the resolver times out.
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    ended
}

/// Runs a peer until SIGTERM, SIGINT or until `end` completes. Then pending requests may finish.
///
/// After SIGTERM the peer is not ready, but still accepts connections for `shutdown_delay`.
///
/// # Errors
/// If the data directory cannot be locked or read, or an address is in use.
async fn run(
    config: Config,
    http: server::Config,
    shutdown_delay: Duration,
    end: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let mut signals = ShutdownSignals::install()?;
    let (client, admin) = (config.client_listen, config.admin_listen);
    let node = Arc::new(Node::start(config).await?);
    let server = Server::start(Arc::clone(&node), http, client, admin).await?;
    let delay = tokio::select! {
        signal = signals.recv() => match signal {
            ShutdownSignal::Terminate => Some(shutdown_delay),
            ShutdownSignal::Interrupt => None,
        },
        // The kubelet starts the container again.
        () = node.discarded() => None,
        () = end => {
            tracing::info!("shutting down");
            None
        }
    };
    let close_at = delay.map(|delay| Instant::now() + delay);
    // Transfer leadership while clients are still served, so that publishes continue without a pause. From here on
    // the peer is not ready.
    node.hand_off().await;
    // The nodes of a Kubernetes cluster remove a pod from their load balancing at different times, and send new
    // connections until then. A peer that was removed from its hypercube could not serve them.
    let clients_moved = async {
        if let Some(close_at) = close_at {
            sleep_until(close_at).await;
            server.stop_accepting().await;
        }
    };
    tokio::select! {
        () = clients_moved => {}
        () = interrupted(&mut signals) => {}
        () = removed(&node) => {}
    }
    server.shutdown().await;
    match sole_owner(node).await {
        Some(node) => node.shutdown().await,
        // Dropping the last reference simulates a crash, which the node survives.
        None => {
            tracing::warn!("a connection still uses the node at shutdown; stopping without a clean shutdown")
        }
    }
    Ok(())
}

/// Waits for SIGINT.
async fn interrupted(signals: &mut ShutdownSignals) {
    while signals.recv().await != ShutdownSignal::Interrupt {}
}

/// Waits until the peer is not a member of a hypercube.
async fn removed(node: &Node) {
    if let Some(handle) = node.handle() {
        let _status = handle.wait_for_status(|status| status.removed).await;
    }
}

/// Waits until the closed connections have dropped their references to the node.
async fn sole_owner(mut node: Arc<Node>) -> Option<Node> {
    for _ in 0..100 {
        match Arc::try_unwrap(node) {
            Ok(node) => return Some(node),
            Err(shared) => node = shared,
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    None
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn every_setting_is_shown() {
        let command = Args::augment_args(Command::new("peer"));
        let variables = command.get_arguments().filter_map(|arg| Some(arg.get_env()?.to_str()?.to_owned()));
        let mut variables: Vec<String> = variables.collect();
        variables.sort();
        let line =
            "peer --data-dir d --secret-file s --token-file t --shared-host [fd00::7]:9,a --no-console";
        let shown = Args::from_arg_matches(&command.get_matches_from(line.split(' '))).unwrap().shown();
        assert_eq!(shown.keys().cloned().collect::<Vec<_>>(), variables);
        assert_eq!([&shown["HCUBE_SHARED_HOSTS"], &shown["HCUBE_NO_CONSOLE"]], ["[fd00::7]:9,a", "true"]);
    }

    #[test]
    fn settings_without_an_effect_are_found() {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            args: Args,
        }
        let count = |options: &str| {
            let line = format!("peer --data-dir d --secret-file s --token-file t {options}");
            <Line as clap::Parser>::parse_from(line.split_whitespace()).args.ineffective().count()
        };
        let settings = "--kafka-anonymous --kafka-reauth-ms 5 --announced-address a:1";
        assert_eq!([count(""), count(settings)], [0, 3]);
        assert_eq!(count(&format!("{settings} --tls-dir d --kafka-plaintext-port 9092 --shared-host b")), 0);
        let names = ["HCUBE_HOST", "HCUBE_HSOTS", "HCUBE_PORT", "HCUBE_DIR"];
        assert_eq!(names.map(|name| is_similar(name, "HCUBE_HOSTS")), [true, true, false, false]);
    }
}
