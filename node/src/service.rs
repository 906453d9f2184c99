//! What a peer does for its clients, whatever their protocol: rights, limits, reading and appending.

pub(crate) mod access;
pub(crate) mod archive;
pub mod auth;
pub(crate) mod broker;
pub(crate) mod cluster;
pub(crate) mod error;
pub(crate) mod groups;
pub(crate) mod kafka_groups;
pub(crate) mod limits;
pub(crate) mod port_tls;
pub(crate) mod publish;
pub(crate) mod reads;
pub(crate) mod scrape;
pub(crate) mod socket;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod topics;
pub(crate) mod transactions;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use hcube_api::messages::PublishLimits;
use hcube_api::origin::WebOrigin;
use hcube_metadata::TypedSettings;
use tokio::sync::{Semaphore, watch};

use self::auth::IssuerConfig;
use crate::Node;
use crate::peer::memory_shares as shares;
use access::audit::AuditLog;
use access::clients::ClientRegistry;
use access::control::AccessControl;
use cluster::phase::Phase;
use cluster::plan_cache::PlanCache;
use cluster::ready::Readiness;
use cluster::shared_hosts::SharedHost;
use cluster::whole_view::WholeViewCache;
use groups::availability::GroupRegistry;
use limits::memory::MemoryBudget;
use publish::append::RoundRobin;
use reads::feed::Feeds;
use reads::kafka_reads::KafkaReads;
use reads::read_cache::ReadCache;

/// Memory of an idle connection with TLS.
const CONNECTION_BYTES: usize = 40_000;
/// Memory of a partition of an idle subscription.
const SUBSCRIBED_PARTITION_BYTES: usize = 1_300;

/// Partitions with a permanent long poll, which all of their subscriptions share. Further partitions are polled in an
/// interval. Less than half of the requests that the node accepts.
const FOLLOWED_PARTITIONS_MAX: usize = 4_000;
/// Memory for recent reads and reads ahead.
const READ_CACHE_BYTES_MAX: usize = 64 << 20;

/// Configuration of the ports for clients. Limits apply to each port separately.
#[derive(Debug, Clone)]
pub struct Config {
    /// Additional values that the `Host` header may have. The address of the connection, the advertised client address and
    /// `localhost` are always accepted.
    pub hosts: Vec<String>,
    /// Such values that stand for all peers together, as behind a load balancer.
    pub shared_hosts: Vec<SharedHost>,
    /// The address that Kafka clients get instead of the shared host that they have called.
    pub announced_address: Option<SharedHost>,
    /// Who may use this peer. Only with TLS, see [`crate::Config::tls_dir`]. Without TLS, any client may do anything.
    pub access: AccessConfig,
    /// The origins of web pages that may use the client port.
    pub allowed_origins: Vec<WebOrigin>,
    /// Whether the client port serves the web console.
    pub has_console: bool,
    /// The settings of the process by their environment variables, as administrators see them.
    pub shown_settings: BTreeMap<String, String>,
    /// Open connections.
    pub connections_max: usize,
    /// Requests in flight, including long polls.
    pub requests_max: usize,
    /// Requests in flight of one connection.
    pub connection_requests_max: usize,
    /// Partitions of all subscriptions. A subscription counts as 16 additional partitions for
    /// its buffers.
    pub subscribed_partitions_max: usize,
    /// Memory for request bodies, in bytes.
    pub body_bytes_max: usize,
    /// Memory for responses until their clients have read them, in bytes.
    pub response_bytes_max: usize,
    /// Memory for the messages that subscriptions send, in bytes.
    pub chunk_bytes_max: usize,
    /// Memory for the keys of the partitions that clients read by key, in bytes.
    pub key_bytes_max: usize,
    /// Limits of one publish to a topic without a limit of its own.
    pub publish: PublishLimits,
    /// Partitions of a topic that a Kafka client creates without a number.
    pub kafka_partitions: u16,
    /// The longest timeout that a Kafka producer may give its transactions, in milliseconds.
    pub transaction_timeout_ms_max: u32,
    /// How long a request waits for a leader and for its commit, in milliseconds.
    pub timeout_ms: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            hosts: Vec::new(),
            shared_hosts: Vec::new(),
            announced_address: None,
            access: AccessConfig::default(),
            allowed_origins: Vec::new(),
            has_console: true,
            shown_settings: BTreeMap::new(),
            connections_max: 10_000,
            requests_max: 8_000,
            connection_requests_max: 256,
            subscribed_partitions_max: 70_000,
            body_bytes_max: 256 << 20,
            response_bytes_max: 512 << 20,
            chunk_bytes_max: 1 << 30,
            key_bytes_max: 1 << 30,
            publish: PublishLimits::default(),
            kafka_partitions: 1,
            transaction_timeout_ms_max: 900_000,
            timeout_ms: 10_000,
        }
    }
}

impl Config {
    /// The limits of one publish to a topic.
    pub(crate) fn publish_limits(&self, topic: &TypedSettings) -> PublishLimits {
        PublishLimits {
            message_bytes: topic.message_bytes_max.unwrap_or(self.publish.message_bytes),
            ..self.publish
        }
    }

    /// Reduces the buffers to shares of the memory that the process may use, in bytes. Beyond them, clients get `overloaded`.
    pub fn fit_memory(self, memory: usize) -> Self {
        Self {
            connections_max: self.connections_max.min(shares::CONNECTIONS.of(memory) / CONNECTION_BYTES),
            subscribed_partitions_max: self
                .subscribed_partitions_max
                .min(shares::SUBSCRIPTIONS.of(memory) / SUBSCRIBED_PARTITION_BYTES),
            body_bytes_max: self.body_bytes_max.min(shares::BODIES.of(memory)),
            response_bytes_max: self.response_bytes_max.min(shares::RESPONSES.of(memory)),
            chunk_bytes_max: self.chunk_bytes_max.min(shares::CHUNKS.of(memory)),
            key_bytes_max: self.key_bytes_max.min(shares::KEY_INDEXES.of(memory)),
            ..self
        }
    }
}

/// How clients are authenticated, and the certificate that they get.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AccessConfig {
    /// The directory with `tls.crt` and `tls.key`, a certificate for the names that it contains. Other names use the
    /// certificate that the peer makes itself.
    pub certificate_dir: Option<PathBuf>,
    /// The namespace of the hypercube, whose ServiceAccounts may use all topics. Empty outside of Kubernetes.
    pub namespace: String,
    /// The trusted issuers of tokens.
    pub issuers: Vec<IssuerConfig>,
    /// A port for Kafka's users with certificates, and the file with the authorities that issue them.
    pub certificates_listener: Option<(u16, PathBuf)>,
    /// A port for Kafka's users without TLS. Both are at the IP address of the client port.
    pub plaintext_port: Option<u16>,
    /// Whether a client without a login is `User:ANONYMOUS` there.
    pub allows_anonymous: bool,
    /// After this many milliseconds, a user with a password must log in again. 0: never.
    pub reauthentication_ms: u32,
}

/// What all requests of clients share.
#[derive(Debug)]
pub(crate) struct Service {
    pub node: Arc<Node>,
    pub config: Config,
    /// `None` if this peer does not authenticate its clients.
    pub access_control: Option<AccessControl>,
    pub audit: AuditLog,
    pub phases: watch::Receiver<Phase>,
    pub readiness: Readiness,
    pub plan_cache: PlanCache,
    pub whole_view: WholeViewCache,
    pub reported_leaders: cluster::reported_leaders::ReportedLeaders,
    pub round_robin: RoundRobin,
    pub atomic_ids: transactions::atomic::IdPool,
    pub known_stamps: Arc<parking_lot::Mutex<hcube_protocol::stamps::KnownStamps>>,
    pub feeds: Feeds,
    pub read_cache: ReadCache,
    pub kafka_reads: KafkaReads,
    /// One permit for each byte of Kafka's fetch sessions.
    pub fetch_session_memory: Arc<Semaphore>,
    pub keys: reads::keys::KeyIndexes,
    /// For messages that are parsed and stored.
    pub work_memory: MemoryBudget,
    /// Consumer groups that clients pull.
    pub groups: GroupRegistry,
    pub clients: ClientRegistry,
}

impl Service {
    pub fn new(node: Arc<Node>, config: Config, phases: watch::Receiver<Phase>) -> Self {
        let has_tls = node.config().tls_dir.is_some();
        let shared_bytes =
            shares::READ_CACHE.beside(shares::CHUNKS, config.chunk_bytes_max).min(READ_CACHE_BYTES_MAX);
        // The rest is for reads ahead.
        let read_cache = ReadCache::new(shared_bytes / 2);
        Self {
            access_control: has_tls.then(|| AccessControl::start(&node, &config.access)),
            audit: AuditLog::default(),
            phases,
            readiness: Readiness::default(),
            plan_cache: PlanCache::default(),
            whole_view: WholeViewCache::default(),
            reported_leaders: cluster::reported_leaders::ReportedLeaders::default(),
            round_robin: RoundRobin::default(),
            atomic_ids: transactions::atomic::IdPool::default(),
            known_stamps: Arc::default(),
            feeds: Feeds::new(
                FOLLOWED_PARTITIONS_MAX,
                shares::FEEDS.beside(shares::CHUNKS, config.chunk_bytes_max),
            ),
            kafka_reads: KafkaReads::new(read_cache.clone(), shared_bytes / 2),
            read_cache,
            fetch_session_memory: Arc::new(Semaphore::new(
                shares::FETCH_SESSIONS.beside(shares::RESPONSES, config.response_bytes_max),
            )),
            keys: reads::keys::KeyIndexes::new(config.key_bytes_max),
            work_memory: MemoryBudget::for_requests(
                shares::WORK.beside(shares::BODIES, config.body_bytes_max),
            ),
            groups: GroupRegistry::default(),
            clients: ClientRegistry::default(),
            node,
            config,
        }
    }
}
