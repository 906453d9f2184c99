//! A hypercube whose peers run in network namespaces of their own, so that single connections can be cut.

mod faults;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use reqwest::blocking::Client;
use serde_json::{Value, json};

use crate::http::{self, HttpResponse};
use crate::loop_disk::LoopDisk;
use crate::network::{BridgedNetwork, add_address, ip};
use crate::program;
use crate::wait::{eventually, seconds};

pub use faults::{InjectedFault, PeerFault};

/// Ports for clients, other peers and administration. Each peer has an address of its own.
const PORTS: [u16; 3] = [8000, 8100, 8200];
const TOKEN: &str = "token-of-this-test";

/// A hypercube with one network namespace for each peer.
#[derive(Debug)]
pub struct NetnsCluster {
    network: BridgedNetwork,
    /// Second and third part of its addresses.
    net: [u8; 2],
    /// The peers have no IPv4 address, not even 127.0.0.1.
    is_ipv6: bool,
    peers: Vec<Child>,
    /// Empty if the peers share the disk of this machine.
    disks: Vec<LoopDisk>,
    /// Sends requests from the host's network.
    pub client: Client,
    dir: tempfile::TempDir,
}

impl NetnsCluster {
    /// Starts peers with 16 slots and three replicas. Returns `None` if the test is skipped.
    pub fn up(count: u16) -> Option<Self> {
        Self::start_all(count, false, false)
    }

    /// Like [`Self::up`], in a network with IPv6 only. The peers listen on all addresses, as in pods.
    pub fn up_with_ipv6(count: u16) -> Option<Self> {
        Self::start_all(count, true, false)
    }

    /// Like [`Self::up`], with a file system for each peer.
    #[must_use]
    pub fn up_with_disks(count: u16) -> Option<Self> {
        Self::start_all(count, false, true)
    }

    fn start_all(count: u16, is_ipv6: bool, has_disks: bool) -> Option<Self> {
        let network = BridgedNetwork::create()?;
        let process = std::process::id();
        let byte = |number: u32| u8::try_from(number % 250).unwrap_or_default();
        let net = [byte(process), byte(process / 250 + u32::from(network.number))];
        let dir = tempfile::Builder::new().prefix("hcube-cluster-").tempdir();
        let dir = dir.unwrap_or_else(|error| panic!("no temporary directory: {error}"));
        let mut cluster =
            Self { network, net, is_ipv6, peers: Vec::new(), disks: Vec::new(), client: http::client(), dir };
        if !cluster.connect_host() {
            let cause = format!("cannot connect this machine to the bridge as {}", cluster.host_address(254));
            return crate::skip::skip_or_fail(if is_ipv6 { "ipv6" } else { "netns" }, &cause);
        }
        for name in ["secret", "token"] {
            write_secret(&cluster.path(name), TOKEN);
        }
        for vertex in 0..count {
            let address = cluster.with_prefix(cluster.address(vertex));
            cluster.network.connect(vertex, &address);
            if is_ipv6 {
                let namespace = cluster.network.namespace(vertex);
                assert!(ip(&["-n", &namespace, "addr", "del", "127.0.0.1/8", "dev", "lo"]), "no IPv4");
            }
            if has_disks {
                cluster.disks.push(LoopDisk::mount(&cluster.path(&format!("disk-{vertex}")))?);
            }
            let peer = cluster.start(vertex);
            cluster.peers.push(peer);
        }
        cluster.bootstrap(count);
        Some(cluster)
    }

    pub fn vertices(&self) -> std::ops::Range<u16> {
        0..u16::try_from(self.peers.len()).unwrap_or_default()
    }

    /// Client URL of a peer.
    pub fn endpoint(&self, vertex: u16) -> String {
        format!("http://{}", self.socket(vertex, PORTS[0]))
    }

    /// Client URLs of all peers.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.vertices().map(|vertex| self.endpoint(vertex)).collect()
    }

    /// A command `hcube ...` with the endpoints of all peers.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        program::with_peers(&self.endpoints(), arguments)
    }

    #[must_use]
    pub fn data_dir(&self, vertex: u16) -> std::path::PathBuf {
        self.disks
            .get(usize::from(vertex))
            .map_or(self.dir.path(), LoopDisk::path)
            .join(format!("data-{vertex}"))
    }

    /// Sends a GET request to the administration port.
    pub fn admin_get(&self, vertex: u16, path: &str) -> Result<HttpResponse, String> {
        let url = format!("http://{}{path}", self.socket(vertex, PORTS[2]));
        HttpResponse::of(&self.client, self.client.get(url).bearer_auth(TOKEN))
    }

    /// Drops all packets from one peer to the other. TCP needs both directions, so all their connections break.
    pub fn cut(&self, from: u16, to: u16) {
        self.route("add", from, to);
    }

    /// Reverts [`Self::cut`].
    pub fn heal(&self, from: u16, to: u16) {
        self.route("del", from, to);
    }

    fn route(&self, what: &str, from: u16, to: u16) {
        let target = self.address(to).to_string();
        let arguments = ["-n", &self.network.namespace(from), "route", what, "blackhole", &target];
        assert!(ip(&arguments), "ip {arguments:?}");
    }

    /// Sends a GET request.
    pub fn get(&self, vertex: u16, path: &str) -> Result<HttpResponse, String> {
        HttpResponse::of(&self.client, self.client.get(format!("{}{path}", self.endpoint(vertex))))
    }

    /// Publishes one message without retries.
    pub fn publish(&self, vertex: u16, topic: &str, value: &str) -> Result<HttpResponse, String> {
        let url = format!("{}/v1/topics/{topic}/messages", self.endpoint(vertex));
        let request = self.client.post(url).header("content-type", "text/plain").body(value.to_owned());
        HttpResponse::of(&self.client, request)
    }

    /// Pulls messages for a consumer group, and waits up to five seconds for them.
    pub fn pull_group(&self, vertex: u16, topic: &str, group: &str) -> Result<HttpResponse, String> {
        let url = format!("{}/v1/topics/{topic}/groups/{group}/pull", self.endpoint(vertex));
        let request = self.client.post(url).header("content-type", "application/json");
        HttpResponse::of(&self.client, request.body(r#"{"max":1000,"wait":5000}"#))
    }

    /// Reads all events of a subscription until the peer ends it.
    pub fn subscribe(&self, vertex: u16, topic: &str) -> String {
        let url = format!("{}/v1/topics/{topic}/messages?from=earliest", self.endpoint(vertex));
        let request = self.client.get(url).header("accept", "text/event-stream").timeout(seconds(90));
        let events = request.send().and_then(reqwest::blocking::Response::text);
        events.unwrap_or_else(|error| panic!("the subscription of {topic} did not end: {error}"))
    }

    /// Creates a topic with one partition and waits for its leader.
    pub fn create_topic(&self, topic: &str) {
        let request = self.client.put(format!("{}/v1/topics/{topic}", self.endpoint(0)));
        let request = request.header("content-type", "application/json").body("{}");
        let created = HttpResponse::of(&self.client, request).unwrap_or_else(|error| panic!("{error}"));
        let _ = created.expect(201);
        let _ = self.leader(0, topic);
    }

    /// The leader and the replicas of a topic's only partition, according to one peer.
    pub fn leader(&self, seen_by: u16, topic: &str) -> (u16, Vec<u16>) {
        let vertex = |label: &Value| u16::from_str_radix(label.as_str()?, 2).ok();
        eventually(&format!("a leader of {topic}"), seconds(30), || {
            let response = self.get(seen_by, &format!("/v1/topics/{topic}")).ok()?;
            let partition = &response.json()["partitions"][0];
            let replicas = partition["replicas"].as_array()?;
            let replicas = replicas.iter().filter_map(|replica| vertex(&replica["label"])).collect();
            Some((vertex(&partition["leader"])?, replicas))
        })
    }

    fn address(&self, vertex: u16) -> IpAddr {
        self.host_address(u8::try_from(vertex + 1).expect("tests use few peers"))
    }

    fn host_address(&self, host: u8) -> IpAddr {
        let [second, third] = self.net;
        if self.is_ipv6 {
            Ipv6Addr::new(0xfd00, second.into(), third.into(), 0, 0, 0, 0, host.into()).into()
        } else {
            Ipv4Addr::new(10, second, third, host).into()
        }
    }

    fn socket(&self, vertex: u16, port: u16) -> SocketAddr {
        SocketAddr::new(self.address(vertex), port)
    }

    fn with_prefix(&self, address: IpAddr) -> String {
        format!("{address}/{}", if self.is_ipv6 { 64 } else { 24 })
    }

    /// The host's end of the link to the bridge. Interface names have at most 15 characters.
    fn host_link(&self) -> String {
        format!("hc{}", self.network.tag())
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.dir.path().join(name)
    }

    fn connect_host(&self) -> bool {
        let (bridge, host_link) = (self.network.bridge(), self.host_link());
        ip(&["link", "add", &host_link, "type", "veth", "peer", "name", "root", "netns", &bridge])
            && ip(&["-n", &bridge, "link", "set", "root", "master", "bridge", "up"])
            && add_address(&[], &self.with_prefix(self.host_address(254)), &host_link)
            && ip(&["link", "set", &host_link, "up"])
    }

    fn start(&self, vertex: u16) -> Child {
        let listen = if self.is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { self.address(vertex) };
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.network.namespace(vertex)])
            .arg(program::hcube())
            .args(["node", "run"]);
        for (option, port) in ["--client-listen", "--peer-listen", "--admin-listen"].into_iter().zip(PORTS) {
            command.arg(option).arg(SocketAddr::new(listen, port).to_string());
        }
        for (option, name) in [("--secret-file", "secret"), ("--token-file", "token")] {
            command.arg(option).arg(self.path(name));
        }
        // The bridge is the only network that these addresses are in.
        command.arg("--insecure").arg("--data-dir").arg(self.data_dir(vertex));
        let log = std::fs::File::create(self.path(&format!("log-{vertex}")));
        let log = log.unwrap_or_else(|error| panic!("no log file: {error}"));
        let spawned = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        spawned.unwrap_or_else(|error| panic!("cannot start a peer: {error}"))
    }

    fn bootstrap(&self, count: u16) {
        let admin = |vertex: u16, path: &str| format!("http://{}{path}", self.socket(vertex, PORTS[2]));
        let founders: Vec<Value> = (0..count)
            .map(|vertex| {
                let identity = eventually("a peer's identity", seconds(30), || {
                    self.admin_get(vertex, "/v1/identity").ok().filter(|response| response.status == 200)
                });
                json!({
                    "incarnation": identity.json()["incarnation"],
                    "vertex": vertex,
                    "peer_address": self.socket(vertex, PORTS[1]).to_string(),
                    "client_address": self.socket(vertex, PORTS[0]).to_string(),
                })
            })
            .collect();
        let body = json!({ "cluster_id": format!("{:032x}", std::process::id()), "slots": 16, "founders": founders });
        let request = self.client.post(admin(0, "/v1/bootstrap")).bearer_auth(TOKEN);
        let request = request.header("content-type", "application/json").body(body.to_string());
        let response = HttpResponse::of(&self.client, request).unwrap_or_else(|error| panic!("{error}"));
        let _ = response.expect(201);
        for vertex in 0..count {
            eventually("a peer that is ready", seconds(60), || {
                self.get(vertex, "/readyz").ok().filter(|response| response.status == 200)
            });
        }
    }
}

impl Drop for NetnsCluster {
    fn drop(&mut self) {
        for vertex in self.vertices() {
            if std::thread::panicking() {
                let log = std::fs::read_to_string(self.path(&format!("log-{vertex}"))).unwrap_or_default();
                let lines: Vec<&str> = log.lines().rev().take(30).collect();
                let text: Vec<&str> = lines.into_iter().rev().collect();
                use std::io::Write as _;
                // There is nowhere to report that stderr is closed.
                let _ = writeln!(std::io::stderr(), "=== peer {vertex}\n{}", text.join("\n"));
            }
        }
        for peer in &mut self.peers {
            // `ip netns exec` replaces itself with the peer. An error means that the peer has ended already.
            let _ = peer.kill();
            let _ = peer.wait();
        }
        ip(&["link", "del", &self.host_link()]);
    }
}

fn write_secret(path: &Path, text: &str) {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}
