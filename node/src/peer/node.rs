//! The lifecycle of a node: data directory, membership, engine and links.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use hcube_api::admin::{PodDiagnosis, UnusableDirectory};
use hcube_api::archive::{RestoreReport, RestoreStage, StartRestore};
use hcube_broker::start::StartError;
use hcube_core::ids::{ClusterId, Incarnation};
use hcube_core::meta::Founder;
use hcube_log::OpenError;
use hcube_log::disk::{LockError, RealDisk};
use hcube_log::identity::{DiskIdentity, IdentityError, MemberIdentity};
use hcube_metadata::{GenesisError, Meta};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::blocking_task::spawn_blocking;
use super::config::{self, Config};
use super::dns_check::{self, DnsCheck};
use super::engine::{self, Engine};
use super::handle::Handle;
use super::links::{Introduction, Links, LinksConfig, LocalMember};
use super::metrics::Metrics;
use super::restore::UnboundDisk;
use super::{bootstrap, discard, own_addresses, waiting};

/// Interval of checking for pending requests during a shutdown.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout of the leadership transfer during a shutdown. An election would not take longer.
const HAND_OFF_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a graceful shutdown waits for pending requests.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Errors of [`Node::start`].
#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    /// Invalid configuration.
    #[error(transparent)]
    Config(#[from] config::Error),
    /// The data directory cannot be locked.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The address is in use, or does not belong to this machine.
    #[error("cannot listen on {address}: {source}")]
    Listen { address: SocketAddr, source: io::Error },
    /// The settings of TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] hcube_tls::Error),
    /// The identity cannot be read, or the node cannot become a member.
    #[error(transparent)]
    Membership(#[from] bootstrap::Error),
    /// The peer cannot be started from its log.
    #[error(transparent)]
    Engine(#[from] engine::Error),
    /// The node was shut down meanwhile.
    #[error("the node is shutting down")]
    Ended,
}

impl NodeStartError {
    /// Describes the data directory if only emptying it helps. Returns the error if another version or attempt may succeed.
    fn into_unusable(self, identity: DiskIdentity) -> Result<UnusableDirectory, Self> {
        let damage = match &self {
            Self::Engine(engine::Error::Start(StartError::NotMember)) => None,
            Self::Engine(
                engine::Error::OtherCluster
                | engine::Error::Open(OpenError::Foreign { .. } | OpenError::Unreadable { .. })
                | engine::Error::Start(
                    StartError::Damaged { .. } | StartError::NoMetadata | StartError::ReplicaLost { .. },
                ),
            )
            | Self::Membership(
                bootstrap::Error::LogWithoutIdentity | bootstrap::Error::DiskIdentity(IdentityError::Damaged),
            ) => {
                // The advice after the cause needs a shell.
                self.to_string().split(';').next().map(str::to_owned)
            }
            _ => return Err(self),
        };
        tracing::error!(error = %self, "cannot start from this volume; see the conditions of the Hypercube");
        let owner = identity.member.map(|member| (member.cluster, member.node));
        Ok(UnusableDirectory::new(identity.incarnation, owner, damage))
    }
}

/// Errors of [`Node::bootstrap`].
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// Invalid founders or settings.
    #[error(transparent)]
    Genesis(#[from] GenesisError),
    /// This node cannot be a founder.
    #[error(transparent)]
    Membership(#[from] bootstrap::Error),
    /// The node became a member, but cannot start.
    #[error(transparent)]
    Start(NodeStartError),
}

/// Parameters of a new hypercube.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapParams {
    /// Permanent id of the hypercube.
    pub cluster: ClusterId,
    /// The initial members.
    pub founders: Vec<Founder>,
    /// Number of slots, a power of two.
    pub slots: u16,
    /// Replicas of each slot: 1, 3, 5 or 7.
    pub replication: u8,
}

/// A running node. Dropping it without [`Node::shutdown`] simulates a crash.
#[derive(Debug)]
pub struct Node {
    shared: Arc<Shared>,
    peer_address: SocketAddr,
    tasks: Vec<JoinHandle<()>>,
    /// Only in a pod. The node then has no links, and never becomes a member.
    unusable: Option<UnusableDirectory>,
}

#[derive(Debug)]
struct Shared {
    config: Config,
    incarnation: Incarnation,
    metrics: Arc<Metrics>,
    links: Links,
    state: Mutex<State>,
    /// The handle; `None` until the node is a member.
    handle: watch::Sender<Option<Handle>>,
    /// The leadership transfer has started. It happens only once.
    handed_off: watch::Sender<bool>,
    /// The next start empties the data directory.
    discarded: watch::Sender<bool>,
    dns: DnsCheck,
}

#[derive(Debug)]
enum State {
    /// The node does not belong to a hypercube.
    Unbound(Box<UnboundDisk>),
    Running(Engine),
    Ended,
}

impl Node {
    /// Locks the data directory, listens for peers, and starts the peer if the disk belongs to a member.
    ///
    /// # Errors
    /// See [`NodeStartError`]. Nothing is left running then.
    pub async fn start(config: Config) -> Result<Self, NodeStartError> {
        config.check()?;
        let settings = config.clone();
        let (disk, identity, mut unusable) = blocking(move || open_directory(&settings)).await?;
        let address = config.peer_listen;
        let failure = |source| NodeStartError::Listen { address, source };
        let listener = hcube_process::listen(address).map_err(failure)?;
        let peer_address = listener.local_addr().map_err(failure)?;
        let metrics = Arc::new(Metrics::new());
        let (links, introductions) = Links::new(LinksConfig {
            secret: config.cluster_secret.clone(),
            encrypted: config.tls_dir.is_some(),
            incarnation: identity.incarnation,
            feature_level: config.feature_level,
            address: advertised_address(&config, peer_address),
            peers: config.peers.clone(),
            source: source_address(address),
            bytes_max: config.link_bytes_max,
            metrics: Arc::clone(&metrics),
        })?;
        // The system may have chosen the port.
        let config = Config { peer_listen: peer_address, ..config };
        tracing::info!(incarnation = %identity.incarnation, peers = %peer_address, "node started");
        let unbound = UnboundDisk::new(config.clone(), identity.incarnation, disk.clone());
        let shared = Arc::new(Shared {
            config,
            incarnation: identity.incarnation,
            metrics,
            links: links.clone(),
            state: Mutex::new(State::Unbound(unbound.into())),
            handle: watch::Sender::new(None),
            handed_off: watch::Sender::new(false),
            discarded: watch::Sender::new(false),
            dns: DnsCheck::default(),
        });
        match identity.member {
            Some(member) => {
                let mut state = shared.state.lock().await;
                match shared.run(&mut state, disk, member).await {
                    Err(error) if shared.config.is_pod => unusable = Some(error.into_unusable(identity)?),
                    started => drop(started?),
                }
            }
            None if unusable.is_some() => {}
            None => {
                let config = shared.config.clone();
                blocking(move || own_addresses::note_first_run(&disk, &config)).await;
            }
        }
        if unusable.is_some() {
            return Ok(Self { shared, peer_address, tasks: Vec::new(), unusable });
        }
        let tasks = vec![
            tokio::spawn(check_dns(Arc::clone(&shared)).boxed()),
            tokio::spawn(links.clone().run(listener).boxed()),
            tokio::spawn(accept_introductions(Arc::clone(&shared), introductions).boxed()),
            tokio::spawn(waiting::log(links, shared.handle.subscribe()).boxed()),
        ];
        Ok(Self { shared, peer_address, tasks, unusable })
    }

    /// The data directory of a pod, if the peer could not start from it.
    pub(crate) fn unusable(&self) -> Option<&UnusableDirectory> {
        self.unusable.as_ref()
    }

    pub(crate) fn pod_report(&self) -> PodDiagnosis {
        let mut report = PodDiagnosis::default();
        report.unusable.clone_from(&self.unusable);
        report.failed_lookup = self.shared.dns.failure();
        if let Some(handle) = self.handle() {
            report.retired.extend(handle.meta().retired.keys());
        }
        report
    }

    /// Makes the next start empty the data directory. Dropping the future does not cancel it.
    pub(crate) async fn discard(&self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        blocking(move || {
            discard::begin(&shared.config.data_dir)?;
            tracing::warn!(incarnation = %shared.incarnation, "discarding the data directory on request; restarting");
            shared.discarded.send_replace(true);
            Ok(())
        })
        .await
    }

    /// Waits until the operator has discarded the data directory. The process has to end then.
    pub async fn discarded(&self) {
        let mut discarded = self.shared.discarded.subscribe();
        // The sender exists as long as this node.
        let _ended = discarded.wait_for(|discarded| *discarded).await;
    }

    /// The permanent id of this disk.
    pub fn incarnation(&self) -> Incarnation {
        self.shared.incarnation
    }

    /// The address for connections of other peers.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.shared.metrics
    }

    /// A handle for requests, or `None` until the node is a member.
    pub fn handle(&self) -> Option<Handle> {
        self.shared.handle.borrow().clone()
    }

    /// Waits until the node is a member of a hypercube.
    pub async fn joined(&self) -> Handle {
        let mut receiver = self.shared.handle.subscribe();
        loop {
            if let Some(handle) = receiver.borrow_and_update().clone() {
                return handle;
            }
            // The sender exists as long as this node.
            if receiver.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Creates a hypercube with this node as one of its founders.
    ///
    /// This node sends the genesis to the other founders as soon as it reaches them. The call is idempotent, and
    /// dropping the future does not cancel it.
    ///
    /// # Errors
    /// If the parameters are invalid, or this node is not a founder or belongs to another hypercube.
    pub async fn bootstrap(&self, params: BootstrapParams) -> Result<Handle, BootstrapError> {
        let BootstrapParams { cluster, founders, slots, replication } = params;
        let mut genesis = hcube_metadata::genesis(cluster, founders, slots, replication)?;
        genesis.feature_level = self.shared.config.feature_level;
        self.found(genesis).await
    }

    /// Starts or continues the restore of this founder. Returns `None` if it is a member already.
    pub(crate) async fn restore(
        &self,
        request: StartRestore,
    ) -> Result<Option<RestoreReport>, BootstrapError> {
        let (mut report, genesis) = match &mut *self.shared.state.lock().await {
            State::Unbound(unbound) => unbound.restore(request).await,
            State::Running(_) => return Ok(None),
            State::Ended => return Err(BootstrapError::Start(NodeStartError::Ended)),
        };
        if let Some(genesis) = genesis {
            self.found(genesis).await?;
            report.stage = RestoreStage::Finished;
        }
        Ok(Some(report))
    }

    async fn found(&self, genesis: Meta) -> Result<Handle, BootstrapError> {
        let shared = Arc::clone(&self.shared);
        let introduction = Introduction::Genesis(genesis.into());
        let joining = tokio::spawn(async move { shared.become_member(introduction).await });
        match joining.await {
            Ok(Ok(handle)) => Ok(handle),
            Ok(Err(NodeStartError::Membership(error))) => Err(BootstrapError::Membership(error)),
            Ok(Err(error)) => Err(BootstrapError::Start(error)),
            Err(_runtime_ends) => Err(BootstrapError::Start(NodeStartError::Ended)),
        }
    }

    /// The initial metadata. `None` if the node is not a member, or joined by invitation.
    pub(crate) fn genesis(&self) -> Option<Meta> {
        // The encoding was checked when the file was read.
        self.shared.links.genesis().and_then(|encoded| Meta::decode(encoded).ok())
    }

    /// Transfers leadership to other peers, so that a shutdown hardly affects clients. Waits two seconds at most.
    /// Later calls do nothing.
    pub async fn hand_off(&self) {
        if self.shared.handed_off.send_replace(true) {
            return;
        }
        let Some(handle) = self.handle() else { return };
        let began = Instant::now();
        let left = handle.hand_off(HAND_OFF_TIMEOUT).await;
        tracing::info!(
            took_ms = began.elapsed().as_millis(),
            remaining_groups = left,
            "leadership transferred"
        );
    }

    /// Waits until the leadership transfer starts, which is the first step of a shutdown.
    pub(crate) async fn handing_off(&self) {
        let mut handed_off = self.shared.handed_off.subscribe();
        // The sender exists as long as this node.
        let _ended = handed_off.wait_for(|handed_off| *handed_off).await;
    }

    /// Simulates a crash: from now on nothing more is written, and the data directory can be deleted.
    pub fn abandon(&self) {
        // Without the lock, the node is about to become a member, and has no log yet.
        if let Ok(state) = self.shared.state.try_lock()
            && let State::Running(engine) = &*state
        {
            engine.abandon();
        }
    }

    /// Shuts the node down: transfers leadership, rejects new requests, waits for pending ones for a few seconds, and
    /// completes all writes.
    ///
    /// The outcome of requests that are still pending is unknown.
    pub async fn shutdown(mut self) {
        self.hand_off().await;
        if let Some(handle) = self.handle() {
            handle.close();
            let began = Instant::now();
            while handle.requests_in_flight() > 0 && began.elapsed() < SHUTDOWN_TIMEOUT {
                sleep(DRAIN_POLL_INTERVAL).await;
            }
            // Give the links time to send the last replies.
            sleep(DRAIN_POLL_INTERVAL).await;
        }
        for task in self.tasks.drain(..) {
            task.abort();
            // The result is always a cancellation.
            let _aborted = task.await;
        }
        let state = std::mem::replace(&mut *self.shared.state.lock().await, State::Ended);
        blocking(move || match state {
            State::Running(engine) => engine.stop(),
            State::Unbound(_) | State::Ended => {}
        })
        .await;
        tracing::info!("node stopped");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.abandon();
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl Shared {
    /// Makes this node a member as given by a genesis or an invitation. Does nothing if it is that member already.
    async fn become_member(&self, introduction: Introduction) -> Result<Handle, NodeStartError> {
        let mut state = self.state.lock().await;
        let unbound = match &mut *state {
            State::Unbound(unbound) => unbound,
            State::Running(engine) => {
                let handle = engine.handle();
                let (bound, requested) = (handle.cluster(), introduction.cluster());
                return if bound == requested {
                    Ok(handle.clone())
                } else {
                    Err(bootstrap::Error::OtherCluster { bound, requested }.into())
                };
            }
            State::Ended => return Err(NodeStartError::Ended),
        };
        let restored = match &introduction {
            Introduction::Genesis(genesis) if genesis.archive.source.is_some() => {
                Some(unbound.download(genesis).ok_or(bootstrap::Error::Downloading)?)
            }
            _ => None,
        };
        let disk = unbound.idle().await;
        let (log, on_disk) = (self.config.log(), disk.clone());
        let member = blocking(move || match introduction {
            Introduction::Genesis(genesis) => {
                let member = match restored {
                    Some(ops) => bootstrap::found(&on_disk, log, &genesis, |_| ops)?,
                    None => bootstrap::bootstrap(&on_disk, log, &genesis)?,
                };
                tracing::info!(cluster = %member.cluster, node = %member.node, "joined a new hypercube as founder");
                Ok::<_, bootstrap::Error>(member)
            }
            Introduction::Invitation(invitation) => {
                let member = bootstrap::join(&on_disk, log, &invitation)?;
                tracing::info!(cluster = %member.cluster, node = %member.node, "joined a hypercube by invitation");
                Ok(member)
            }
        })
        .await?;
        self.run(&mut state, disk, member).await
    }

    /// Starts the engine of a member and activates its links.
    async fn run(
        &self,
        state: &mut State,
        disk: RealDisk,
        member: MemberIdentity,
    ) -> Result<Handle, NodeStartError> {
        let (config, links, metrics) = (self.config.clone(), self.links.clone(), Arc::clone(&self.metrics));
        let (engine, genesis) = blocking(move || {
            let engine = Engine::start(&config, &disk, member, links, &metrics)?;
            Ok::<_, engine::Error>((engine, bootstrap::load_genesis(&disk)))
        })
        .await?;
        let genesis = genesis.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the genesis file; this node works, but cannot bootstrap missing founders");
            None
        });
        let handle = engine.handle().clone();
        let (meta, inputs, core) = (engine.meta(), engine.inputs().clone(), engine.core().clone());
        self.links.activate(LocalMember { membership: member, genesis, meta, inputs, core });
        *state = State::Running(engine);
        self.handle.send_replace(Some(handle.clone()));
        Ok(handle)
    }
}

/// Locks the data directory and reads its identity. A pod whose identity is lost gets one that is not stored.
fn open_directory(
    config: &Config,
) -> Result<(RealDisk, DiskIdentity, Option<UnusableDirectory>), NodeStartError> {
    let disk = RealDisk::open(&config.data_dir)?;
    if config.is_pod {
        discard::finish(disk.root()).map_err(bootstrap::Error::from)?;
    }
    let new = DiskIdentity { incarnation: Incarnation(rand::random()), member: None };
    match bootstrap::identity(&disk, new.incarnation).map_err(NodeStartError::from) {
        Err(error) if config.is_pod => Ok((disk, new, Some(error.into_unusable(new)?))),
        identity => Ok((disk, identity?, None)),
    }
}

/// Checks the name resolution of a pod while its peer lacks the membership or a link.
async fn check_dns(shared: Arc<Shared>) {
    let address = shared.config.peer_address.as_deref().filter(|_| shared.config.is_pod);
    let Some(service) = address.and_then(dns_check::service_of) else { return };
    let is_waiting = || shared.handle.borrow().is_none() || !shared.links.missing_peers().is_empty();
    shared.dns.clone().run(service.to_owned(), is_waiting, dns_check::resolve).await;
}

/// The address that this node advertises to other peers. Empty if it listens on all addresses, since `0.0.0.0` is
/// useless to others.
fn advertised_address(config: &Config, listening: SocketAddr) -> String {
    match &config.peer_address {
        Some(address) => address.clone(),
        None if listening.ip().is_unspecified() => String::new(),
        None => listening.to_string(),
    }
}

/// The source address of outgoing connections: the one that other peers know, unless this node listens on all
/// addresses.
fn source_address(listen: SocketAddr) -> Option<SocketAddr> {
    (!listen.ip().is_unspecified()).then(|| {
        let mut source = listen;
        source.set_port(0);
        source
    })
}

/// Handles every genesis and invitation from other peers.
async fn accept_introductions(shared: Arc<Shared>, mut introductions: mpsc::Receiver<Introduction>) {
    while let Some(introduction) = introductions.recv().await {
        let cluster = introduction.cluster();
        match shared.become_member(introduction).await {
            // The other founders send the genesis until this one has joined.
            Ok(_) | Err(NodeStartError::Membership(bootstrap::Error::Downloading)) => {}
            Err(error) => {
                tracing::error!(%cluster, %error, "cannot join the hypercube that invited this node")
            }
        }
    }
}

/// Runs a blocking function on a thread for blocking work.
async fn blocking<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(run).await {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, which also drops this future.
            Err(_cancelled) => std::future::pending().await,
        },
    }
}
