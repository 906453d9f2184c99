//! A hypercube of nodes in this process, and an HTTP client.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hcube_api::admin::PeerIdentity;
use hcube_node::config::Secret;
use hcube_node::server::{self, Server};
use hcube_node::{Config, Node};
use hcube_tls::Authority;
use reqwest::{Client, Method, RequestBuilder};
use serde_json::{Value, json};
use tempfile::TempDir;

pub use crate::wait::{TIMEOUT, eventually};

/// The administration token of every node.
pub const TOKEN: &str = "the token of these tests";

pub struct TestPeer {
    pub node: Arc<Node>,
    pub server: Server,
    /// The address for clients in the member list. A test with a proxy changes it before the bootstrap.
    pub client_address: SocketAddr,
    /// Empty, unless a test changes it before the bootstrap.
    pub zone: String,
}

/// A running hypercube.
pub struct TestHypercube {
    /// The peers by vertex.
    pub peers: Vec<TestPeer>,
    pub client: Client,
    http: server::Config,
    /// Directory with the data of the peers, and the certificate authority `ca.crt`.
    pub dir: TempDir,
    has_tls: bool,
}

impl Drop for TestHypercube {
    /// Open requests keep the nodes alive for a moment after their directory is deleted.
    fn drop(&mut self) {
        self.peers.iter().for_each(|peer| peer.node.abandon());
    }
}

/// The cluster ID of every test.
pub const CLUSTER: &str = "00000000000000000000000000000042";

/// A response with its complete body.
#[derive(Debug)]
pub struct Received {
    pub status: u16,
    pub headers: reqwest::header::HeaderMap,
    pub body: Vec<u8>,
}

impl Received {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).unwrap_or_else(|| panic!("no {name} in {:?}", self.headers)).to_str().unwrap()
    }

    /// The code of a problem, or an empty string for another body.
    pub fn code(&self) -> String {
        let value: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        value["code"].as_str().unwrap_or_default().to_owned()
    }
}

/// Sends a request and reads the response.
pub async fn send(request: RequestBuilder) -> Received {
    let response = request.timeout(TIMEOUT).send().await.expect("a response");
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    Received { status, headers, body: response.bytes().await.expect("a body").to_vec() }
}

impl TestHypercube {
    /// Starts peers that do not belong to a hypercube yet.
    pub async fn unbootstrapped(count: u16, http: server::Config) -> Self {
        Self::start_peers(count, http, None).await
    }

    async fn start_peers(count: u16, http: server::Config, secured: Option<&dyn Fn(&Path)>) -> Self {
        // Tests also create clients without TLS settings.
        hcube_tls::install_provider();
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new("test").unwrap();
        std::fs::write(dir.path().join("ca.crt"), authority.certificates_pem()).unwrap();
        std::fs::write(dir.path().join("ca.key"), authority.key_pem()).unwrap();
        let mut tls = hcube_tls::client_config(Some(authority.certificates_pem().as_bytes())).unwrap();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let client = Client::builder().tls_backend_preconfigured(tls).no_proxy().pool_max_idle_per_host(8);
        let client = client.build().unwrap();
        let has_tls = secured.is_some();
        let mut hypercube = Self { peers: Vec::new(), client, http, dir, has_tls };
        for number in 0..count {
            if let Some(prepare) = secured {
                prepare(&hypercube.data_dir(number.into()));
            }
            hypercube.start().await;
        }
        hypercube
    }

    /// Starts another peer with an empty disk.
    pub async fn start(&mut self) {
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let token = Secret::new(TOKEN.as_bytes()).unwrap();
        let secret = Secret::new(b"a secret of these tests").unwrap();
        let config = Config {
            peer_listen: any,
            // Elections start after 0.5 s. With less, a busy machine causes them.
            tick_ms: 50,
            segment_bytes: 16 << 20,
            tls_dir: self.has_tls.then(|| self.dir.path().to_owned()),
            ..Config::new(self.data_dir(self.peers.len()), secret, token)
        };
        let node = Arc::new(Node::start(config).await.unwrap());
        let server = Server::start(Arc::clone(&node), self.http.clone(), any, any).await.unwrap();
        let client_address = server.client_address();
        self.peers.push(TestPeer { node, server, client_address, zone: String::new() });
    }

    /// Bootstraps a hypercube, and waits until all of its peers are ready.
    pub async fn new(count: u16) -> Self {
        Self::with_config(count, server::Config::default()).await
    }

    pub async fn with_config(count: u16, http: server::Config) -> Self {
        Self::unbootstrapped(count, http).await.bootstrapped().await
    }

    /// A hypercube whose peers use TLS and need tokens. `prepare` is called with each data directory.
    pub async fn with_tls(count: u16, http: server::Config, prepare: impl Fn(&Path)) -> Self {
        Self::start_peers(count, http, Some(&prepare)).await.bootstrapped().await
    }

    fn data_dir(&self, number: usize) -> PathBuf {
        self.dir.path().join(format!("peer-{number}"))
    }

    /// Creates a hypercube with all current peers, and waits until they are ready.
    pub async fn bootstrapped(self) -> Self {
        let hypercube = self;
        let body = hypercube.bootstrap_request(CLUSTER).await;
        let created = send(hypercube.admin(0, Method::POST, "/v1/bootstrap").body(body.to_string())).await;
        assert_eq!(created.status, 201, "{}", created.text());
        for vertex in 0..hypercube.peers.len() {
            hypercube.wait_ready(vertex).await;
        }
        hypercube
    }

    /// Waits until a peer is ready.
    pub async fn wait_ready(&self, vertex: usize) {
        eventually("the peer is ready", async || {
            (send(self.get(vertex, "/readyz")).await.status == 200).then_some(())
        })
        .await;
    }

    /// The body of a bootstrap request with all current peers as founders.
    pub async fn bootstrap_request(&self, cluster: &str) -> Value {
        let mut founders = Vec::new();
        for (vertex, peer) in self.peers.iter().enumerate() {
            let identity = send(self.admin(vertex, Method::GET, "/v1/identity")).await;
            let identity: PeerIdentity = serde_json::from_slice(&identity.body).unwrap();
            founders.push(json!({
                "incarnation": identity.incarnation,
                "vertex": vertex,
                "zone": peer.zone,
                "peer_address": peer.node.peer_address().to_string(),
                "client_address": peer.client_address.to_string(),
            }));
        }
        json!({ "cluster_id": cluster, "slots": 4, "replication": 3, "founders": founders })
    }

    pub fn request(&self, vertex: usize, method: Method, path: &str) -> RequestBuilder {
        let address = self.peers[vertex].server.client_address();
        self.client.request(method, format!("{}://{address}{path}", self.scheme()))
    }

    fn scheme(&self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }

    /// A request to the administration port, with the token.
    pub fn admin(&self, vertex: usize, method: Method, path: &str) -> RequestBuilder {
        self.admin_without_token(vertex, method, path).bearer_auth(TOKEN)
    }

    pub fn admin_without_token(&self, vertex: usize, method: Method, path: &str) -> RequestBuilder {
        let address = self.peers[vertex].server.admin_address();
        self.client.request(method, format!("{}://{address}{path}", self.scheme()))
    }

    pub fn get(&self, vertex: usize, path: &str) -> RequestBuilder {
        self.request(vertex, Method::GET, path)
    }

    pub fn post(&self, vertex: usize, path: &str) -> RequestBuilder {
        self.request(vertex, Method::POST, path)
    }

    pub fn put(&self, vertex: usize, path: &str) -> RequestBuilder {
        self.request(vertex, Method::PUT, path)
    }

    /// Creates a topic.
    pub async fn create(&self, name: &str, partitions: u16) {
        let body = json!({ "partitions": partitions }).to_string();
        let created = send(self.put(0, &format!("/v1/topics/{name}")).body(body)).await;
        assert_eq!(created.status, 201, "{}", created.text());
    }

    /// Publishes a message and returns its offset.
    pub async fn publish(&self, vertex: usize, topic: &str, text: &str) -> u64 {
        let path = format!("/v1/topics/{topic}/messages");
        let published = send(self.post(vertex, &path).body(text.to_owned())).await;
        assert_eq!(published.status, 200, "{}", published.text());
        published.json()["offset"].as_u64().unwrap()
    }

    /// Repeats a pull until it returns `count` messages or more. A replica may be behind the last acknowledgement.
    pub async fn pull_at_least(&self, vertex: usize, path: &str, count: usize) -> Vec<Value> {
        eventually("the replicas have all messages", async || {
            let pulled = send(self.get(vertex, path)).await.json();
            pulled["messages"].as_array().filter(|messages| messages.len() >= count).cloned()
        })
        .await
    }
}

/// Stops a node whose server has shut down. Like the program, it first waits for the tasks of the closed connections.
pub async fn shut_down(node: Arc<Node>) {
    eventually("the end of all requests", async || (Arc::strong_count(&node) == 1).then_some(())).await;
    Arc::into_inner(node).expect("the only reference").shutdown().await;
}
