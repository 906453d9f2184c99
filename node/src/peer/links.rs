//! TCP links between peers: the listener, a dialer for each linked peer, and the table of connections.
//!
//! A link starts with a mutual challenge over the cluster secret ([`handshake`]). Nothing else is parsed before both
//! sides have passed it. Each side then sends a [`hello::Hello`], and [`admission`] checks it against the metadata.
//!
//! A peer with a TLS directory encrypts its links ([`tls`]). Otherwise messages only have a checksum against
//! corruption, so the network between peers must be trusted.
//!
//! Both peers of a pair dial, so one working address is enough. Each prefers the connection that it made itself. A
//! link is closed when its peer is removed from the hypercube.
//!
//! Each address of the member list may be outdated. Linked peers exchange newer ones ([`known_addresses`]), and a node
//! that lacks links also tries configured addresses ([`search`]).
//!
//! An unbound peer does not dial. A member that finds the peer's disk in the metadata sends it an introduction: the
//! genesis for a founder, an invitation for any other new member.

mod admission;
mod channel;
mod connection;
mod dialer;
mod handshake;
mod hello;
mod known_addresses;
mod listener;
mod outbox;
mod search;
mod table;
mod tls;
mod topology;
mod wire;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use hcube_core::ids::{ClusterId, Incarnation, NodeId};
use hcube_log::identity::MemberIdentity;
use hcube_metadata::Meta;
use hcube_protocol::Frame;
use hcube_protocol::genesis::Invitation;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::bootstrap::StoredGenesis;
use super::config::Secret;
use super::core_runtime::CoreRuntime;
use super::inbox::CoreSender;
use super::metrics::Metrics;
use hello::Hello;
use known_addresses::KnownAddresses;
use table::LinkTable;
use tls::PeerTls;

pub use topology::linked_peers;

/// Timeout of the handshake on a new connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of sending the genesis or an invitation: the metadata of a large hypercube over a slow network.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The links of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Links {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    secret: Secret,
    /// `None` if the links are in plain text.
    tls: Option<PeerTls>,
    incarnation: Incarnation,
    feature_level: u32,
    /// The advertised address of this node.
    address: String,
    source: Option<SocketAddr>,
    bytes_max: usize,
    metrics: Arc<Metrics>,
    /// `None` until the node is a member.
    local_member: watch::Sender<Option<Arc<LocalMember>>>,
    table: LinkTable,
    /// Addresses of peers that are newer than the member list.
    addresses: Arc<KnownAddresses>,
    /// Configured addresses to search for peers, `host:port`.
    peers: Vec<String>,
    /// Receives the genesis or invitation from a member.
    introductions: mpsc::Sender<Introduction>,
}

/// A message that makes an unbound node a member.
#[derive(Debug)]
pub(crate) enum Introduction {
    /// The node is a founder of a new hypercube.
    Genesis(Box<Meta>),
    /// The node joins an existing hypercube.
    Invitation(Box<Invitation>),
}

impl Introduction {
    pub fn cluster(&self) -> ClusterId {
        match self {
            Self::Genesis(genesis) => genesis.cluster,
            Self::Invitation(invitation) => invitation.cluster,
        }
    }
}

/// The state of a node that is a member of a hypercube.
#[derive(Debug)]
pub(crate) struct LocalMember {
    pub membership: MemberIdentity,
    /// Sent to founders that are not members yet. `None` if this node is no founder, or its genesis file is damaged.
    pub genesis: Option<StoredGenesis>,
    /// The applied metadata.
    pub meta: watch::Receiver<Arc<Meta>>,
    pub inputs: CoreSender,
    /// The runtime of the core, which also reads the links.
    pub core: CoreRuntime,
}

/// Configuration of the links.
#[derive(Debug)]
pub(crate) struct LinksConfig {
    /// The cluster secret.
    pub secret: Secret,
    /// Whether links use TLS. All peers of a hypercube need the same setting.
    pub encrypted: bool,
    pub incarnation: Incarnation,
    /// The newest feature level of this node.
    pub feature_level: u32,
    /// The advertised address of this node, `host:port`. If empty, other peers use the one in the metadata.
    pub address: String,
    /// Addresses to search for peers that cannot be found otherwise, `host:port`.
    pub peers: Vec<String>,
    /// The source address of outgoing connections, with port 0. `None` lets the system choose.
    pub source: Option<SocketAddr>,
    /// Maximum size of a link's send queue, in bytes.
    pub bytes_max: usize,
    pub metrics: Arc<Metrics>,
}

impl Links {
    /// Creates the links of an unbound node. The receiver gets the genesis or invitation that makes it a member.
    ///
    /// # Errors
    /// If the certificate for TLS cannot be made.
    pub fn new(setup: LinksConfig) -> Result<(Self, mpsc::Receiver<Introduction>), hcube_tls::Error> {
        // One is enough: a second introduction is a duplicate, or is refused.
        let (introductions, receiver) = mpsc::channel(1);
        let LinksConfig {
            secret,
            encrypted,
            incarnation,
            feature_level,
            address,
            peers,
            source,
            bytes_max,
            metrics,
        } = setup;
        let shared = Shared {
            secret,
            tls: encrypted.then(PeerTls::new).transpose()?,
            incarnation,
            feature_level,
            address,
            source,
            bytes_max,
            metrics,
            local_member: watch::Sender::new(None),
            table: LinkTable::default(),
            addresses: Arc::default(),
            peers,
            introductions,
        };
        Ok((Self { shared: Arc::new(shared) }, receiver))
    }

    /// The encoded genesis; `None` if the node is not a member or was invited.
    pub fn genesis(&self) -> Option<Bytes> {
        Some(self.shared.local_member()?.genesis.as_ref()?.encoded.clone())
    }

    /// Id of this node's disk.
    pub fn incarnation(&self) -> Incarnation {
        self.shared.incarnation
    }

    /// Activates the links of a member: dials other peers and passes their frames to the core.
    pub fn activate(&self, member: LocalMember) {
        self.shared.local_member.send_replace(Some(Arc::new(member)));
    }

    /// Accepts and makes connections until the future is dropped.
    pub async fn run(self, listener: TcpListener) {
        tokio::join!(
            listener::run(Arc::clone(&self.shared), listener),
            dialer::run(Arc::clone(&self.shared)),
            search::run(Arc::clone(&self.shared)),
        );
    }

    /// The peers that this node should have a link to but cannot reach, with the addresses that it tries.
    pub fn missing_peers(&self) -> BTreeMap<NodeId, Vec<String>> {
        self.shared.missing_peers()
    }

    /// Sends a frame if the peer is connected and its queue has room. Never blocks.
    pub fn send(&self, to: NodeId, frame: Frame) {
        self.shared.table.send(to, frame, &self.shared.metrics);
    }

    /// Sends a small frame, which may be lost, together with the next one.
    pub fn send_with_next(&self, to: NodeId, frame: Frame) {
        if let Some(outbox) = self.shared.table.outbox(to) {
            outbox.hold_frame(frame);
        }
    }
}

/// The time until the clock shows a multiple of the interval. The timers of all links then share one wake-up.
fn until_next(interval: Duration) -> Duration {
    let passed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() % interval.as_micros();
    interval.saturating_sub(Duration::from_micros(passed.try_into().unwrap_or_default()))
}

impl Shared {
    fn local_member(&self) -> Option<Arc<LocalMember>> {
        self.local_member.borrow().clone()
    }

    fn hello(&self) -> Hello {
        Hello {
            feature_level: self.feature_level,
            incarnation: self.incarnation,
            member: self.local_member().map(|member| member.membership),
            address: self.address.clone(),
        }
    }

    /// See [`Links::missing_peers`].
    fn missing_peers(&self) -> BTreeMap<NodeId, Vec<String>> {
        let Some(member) = self.local_member() else { return BTreeMap::new() };
        let meta = Arc::clone(&member.meta.borrow());
        let missing = linked_peers(&meta, member.membership.node).into_iter();
        let missing = missing.filter(|(node, _)| !self.table.is_linked(*node));
        let with_learned = |(node, listed): (NodeId, String)| {
            let learned = self.addresses.of(node).filter(|learned| *learned != listed);
            (node, [listed].into_iter().chain(learned).collect())
        };
        missing.map(with_learned).collect()
    }
}
