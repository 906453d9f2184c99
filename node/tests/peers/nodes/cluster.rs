//! A hypercube of several nodes in one process, over loopback and real disks.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Instant;

use hcube_core::feature;
use hcube_core::ids::{ClusterId, NodeId, ProducerId, TopicId, Vertex};
use hcube_core::meta::Founder;
use hcube_core::meta::change::NewMember;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::{Name, Retention};
use hcube_metadata::{Change, ChangeError, Changed, Meta};
use hcube_node::config::Secret;
use hcube_node::{BootstrapParams, Config, Handle, Node, NodeStartError};
use hcube_protocol::request::{Pull, StartPosition, StoredBatch, TopicRef};
use hcube_protocol::{Answer, Error, Request};
use tempfile::TempDir;

pub use crate::wait::{TIMEOUT, eventually};

/// Timeout of requests.
pub const REQUEST_TIMEOUT_MS: u32 = 20_000;

/// The nodes by vertex; `None` if stopped.
pub struct NodeCluster {
    pub nodes: Vec<Option<Node>>,
    pub id: ClusterId,
    configs: Vec<Config>,
    dir: TempDir,
}

/// The secrets of all test clusters.
pub fn secret() -> Secret {
    Secret::new(b"a secret of these tests").unwrap()
}

/// A configuration with short ticks and small segments, on free ports.
pub fn config(data_dir: PathBuf) -> Config {
    let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
    let base = Config::new(data_dir, secret(), secret());
    Config {
        client_listen: any,
        peer_listen: any,
        admin_listen: any,
        tick_ms: 20,
        segment_bytes: 16 << 20,
        sealed_segments_target: 1,
        ..base
    }
}

/// Turns on TLS for links. Only HTTP ports read the files in this directory.
pub fn tls_dir() -> PathBuf {
    PathBuf::from("tls")
}

/// The number of refused links of a node.
pub fn refused_links(node: &Node) -> u32 {
    let text = node.metrics().text();
    let count = text.lines().find_map(|line| line.strip_prefix("hcube_links_refused_total "));
    count.unwrap().parse().unwrap()
}

impl NodeCluster {
    /// Nodes that are not members yet.
    pub async fn unbound(peers: u16) -> Self {
        Self::unbound_at(peers, feature::NEWEST).await
    }

    /// Nodes that are not members yet, with this newest feature level.
    pub async fn unbound_at(peers: u16, level: u32) -> Self {
        Self::unbound_with(peers, |config| config.feature_level = level).await
    }

    async fn unbound_with(peers: u16, change: impl Fn(&mut Config)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (mut nodes, mut configs) = (Vec::new(), Vec::new());
        for vertex in 0..peers {
            let data_dir = dir.path().join(format!("peer-{vertex}"));
            let mut config = config(data_dir);
            change(&mut config);
            let node = Node::start(config.clone()).await.unwrap();
            // A restarted node keeps its address.
            config.peer_listen = node.peer_address();
            configs.push(config);
            nodes.push(Some(node));
        }
        Self { nodes, id: ClusterId(42), configs, dir }
    }

    /// Adds a node that is not a member yet, at the next vertex.
    pub async fn add_unbound(&mut self) -> usize {
        let vertex = self.nodes.len();
        let config = config(self.dir().join(format!("peer-{vertex}")));
        self.configs.push(Config { tls_dir: self.configs[0].tls_dir.clone(), ..config });
        self.nodes.push(None);
        self.start(vertex).await;
        self.configs[vertex].peer_listen = self.node(vertex).peer_address();
        vertex
    }

    /// Kills a node and starts another at the same address, on an empty disk.
    pub async fn wipe(&mut self, vertex: usize) {
        self.kill(vertex);
        self.configs[vertex].data_dir.set_extension("new");
        self.start(vertex).await;
    }

    /// The parameters to add the node at a vertex as a member.
    pub fn new_member(&self, vertex: usize, replaces: Option<NodeId>) -> NewMember {
        let node = self.node(vertex);
        NewMember {
            incarnation: node.incarnation(),
            vertex: Vertex(u16::try_from(vertex).unwrap()),
            zone: String::new(),
            peer_address: node.peer_address().to_string(),
            client_address: format!("127.0.0.1:{}", 8000 + vertex),
            replaces,
        }
    }

    /// A hypercube that was bootstrapped through its first node.
    pub async fn bootstrapped(peers: u16) -> Self {
        Self::bootstrapped_at(peers, feature::NEWEST).await
    }

    /// The same, with this newest feature level.
    pub async fn bootstrapped_at(peers: u16, level: u32) -> Self {
        Self::unbound_at(peers, level).await.into_bootstrapped().await
    }

    /// The same, with links over TLS.
    pub async fn encrypted(peers: u16) -> Self {
        Self::unbound_with(peers, |config| config.tls_dir = Some(tls_dir())).await.into_bootstrapped().await
    }

    async fn into_bootstrapped(self) -> Self {
        self.node(0).bootstrap(self.params()).await.unwrap();
        for vertex in 0..self.nodes.len() {
            self.handle(vertex).await;
        }
        self
    }

    /// The parameters of the hypercube.
    pub fn params(&self) -> BootstrapParams {
        let founder = |(vertex, node): (u16, &Option<Node>)| {
            let node = node.as_ref().unwrap();
            Founder {
                incarnation: node.incarnation(),
                vertex: Vertex(vertex),
                zone: String::new(),
                peer_address: node.peer_address().to_string(),
                client_address: format!("127.0.0.1:{}", 8000 + vertex),
            }
        };
        let founders = (0..).zip(&self.nodes).map(founder).collect();
        BootstrapParams { cluster: self.id, founders, slots: 4, replication: 3 }
    }

    pub fn node(&self, vertex: usize) -> &Node {
        self.nodes[vertex].as_ref().unwrap()
    }

    pub fn config(&self, vertex: usize) -> &Config {
        &self.configs[vertex]
    }

    /// Sets the newest feature level of a node from its next start on.
    pub fn set_level(&mut self, vertex: usize, level: u32) {
        self.configs[vertex].feature_level = level;
    }

    /// Directory for further data directories.
    pub fn dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    pub async fn handle(&self, vertex: usize) -> Handle {
        tokio::time::timeout(TIMEOUT, self.node(vertex).joined()).await.expect("the node is bootstrapped")
    }

    /// Shuts a node down.
    pub async fn stop(&mut self, vertex: usize) {
        self.nodes[vertex].take().unwrap().shutdown().await;
    }

    /// Simulates a crash of a node's process.
    pub fn kill(&mut self, vertex: usize) {
        drop(self.nodes[vertex].take().unwrap());
    }

    /// Starts a stopped node at another address. It searches the others at `peers` if it cannot find them.
    pub async fn start_elsewhere(&mut self, vertex: usize, peers: Vec<String>) {
        self.configs[vertex].peer_listen.set_port(0);
        self.configs[vertex].peers = peers;
        self.start(vertex).await;
        self.configs[vertex].peer_listen = self.node(vertex).peer_address();
    }

    /// Starts a node on its disk.
    pub async fn start(&mut self, vertex: usize) {
        let config = self.configs[vertex].clone();
        let node =
            eventually("the data directory comes free", async || match Node::start(config.clone()).await {
                Ok(node) => Some(node),
                // The threads of the killed node are still running.
                Err(NodeStartError::Lock(_) | NodeStartError::Listen { .. }) => None,
                Err(error) => panic!("vertex {vertex}: {error}"),
            })
            .await;
        self.nodes[vertex] = Some(node);
    }
}

/// Creates a topic through a peer.
pub async fn create(handle: &Handle, name: &str, partitions: u16) -> TopicRef {
    let (name, id): (Name, _) = (name.parse().unwrap(), TopicId(u128::from(partitions) << 64 | 7));
    let request = Request::CreateTopic {
        name: name.clone(),
        id,
        partitions,
        retention: Retention::default(),
        owner: String::new(),
    };
    match handle.request(request, REQUEST_TIMEOUT_MS).await.result {
        Ok(Answer::Topic(topic)) => TopicRef { name, id: topic.id, version: topic.version },
        other => panic!("{other:?}"),
    }
}

/// Changes members or placement through a peer.
pub async fn change(handle: &Handle, change: Change) -> Changed {
    eventually("the change is made", async || {
        match handle.request(Request::Change(change.clone()), REQUEST_TIMEOUT_MS).await.result {
            Ok(Answer::Changed(changed)) => Some(changed),
            // These conditions are temporary.
            Err(Error::Change(ChangeError::Alive(_) | ChangeError::NotEmpty { .. })) => None,
            Err(Error::NoLeader | Error::Overloaded | Error::OutcomeUnknown) => None,
            other => panic!("{other:?}"),
        }
    })
    .await
}

/// Waits for metadata that satisfies the condition, with all shards settled.
pub async fn settled(handle: &Handle, what: &str, condition: impl Fn(&Meta) -> bool) -> std::sync::Arc<Meta> {
    let all = |meta: &Meta| meta.shards().all(|(_, placement)| placement.settled);
    let settled = handle.wait_for_meta(|meta| condition(meta) && all(meta));
    match tokio::time::timeout(TIMEOUT, settled).await {
        Ok(meta) => meta.unwrap(),
        Err(_elapsed) => panic!("{what} did not happen: {:#?}", handle.status()),
    }
}

/// Publishes one record at `offset` of a partition, exactly once: retries as the same producer if the outcome is
/// unknown. Returns once it is acknowledged.
pub async fn publish(handle: &Handle, topic: &TopicRef, partition: u16, offset: u64, value: Vec<u8>) {
    let record = Record { value: value.into(), ..Record::default() };
    let producer = BatchProducer { id: ProducerId(77), epoch: 0, sequence: offset };
    let batch = Batch::build(producer, &[record]).unwrap();
    let began = Instant::now();
    loop {
        let request = Request::Publish { topic: topic.clone(), partition, batch: batch.clone() };
        match handle.request(request, REQUEST_TIMEOUT_MS).await.result {
            Ok(Answer::Published { base_offset, .. }) => return assert_eq!(base_offset, offset),
            Err(Error::NoLeader | Error::Overloaded | Error::OutcomeUnknown) if began.elapsed() < TIMEOUT => {
            }
            other => panic!("{other:?} after {:?}", began.elapsed()),
        }
    }
}

/// Pulls up to 4 MiB from an offset.
pub async fn pull(
    handle: &Handle,
    topic: &TopicRef,
    partition: u16,
    from: u64,
    replica: Option<NodeId>,
) -> Result<(Vec<StoredBatch>, u64), Error> {
    let request = Request::Pull(Pull {
        topic: topic.clone(),
        partition,
        from: StartPosition::Offset(from),
        max_records: 10_000,
        max_bytes: 4 << 20,
        wait_ms: 0,
        replica,
        leader: replica.is_none(),
        isolation: Default::default(),
        may_lag: false,
    });
    match handle.request(request, REQUEST_TIMEOUT_MS).await.result {
        Ok(Answer::Pulled { batches, high_watermark, .. }) => Ok((batches, high_watermark)),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error),
    }
}

/// The first byte and the size of every record of a partition.
pub async fn contents(
    handle: &Handle,
    topic: &TopicRef,
    partition: u16,
    replica: Option<NodeId>,
) -> Result<Vec<(u8, usize)>, Error> {
    let mut found = Vec::new();
    loop {
        let (batches, end) = pull(handle, topic, partition, found.len() as u64, replica).await?;
        for stored in batches {
            assert_eq!(stored.base_offset, found.len() as u64, "offsets are dense");
            for record in Batch::parse(stored.batch).unwrap().records().unwrap() {
                found.push((record.value[0], record.value.len()));
            }
        }
        if found.len() as u64 >= end {
            return Ok(found);
        }
    }
}
