//! A Hypercube under test, with local ports that lead to its peers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use reqwest::blocking::Client;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::port_forward::TcpForward;
use super::{Namespace, api, condition, holds, resource};
use crate::history::{Acked, Reading, check};
use crate::http::{self, HttpResponse};
use crate::program::{self, CommandOutput, RunningCommand};
use crate::reading;
use crate::wait::{eventually, seconds};

/// Time limit for becoming ready or settled, far above the usual time.
const TIMEOUT: Duration = seconds(180);

#[derive(Debug)]
pub struct Hypercube<'n> {
    pub namespace: &'n Namespace,
    pub name: String,
    /// Client URLs by vertex, including peers that do not exist yet.
    pub endpoints: Vec<String>,
    pub(super) client: Client,
    token: String,
    /// The volume of a client pod, for the command `hcube`.
    client_dir: TempDir,
    // Dropping a port forward closes its port.
    _forwards: Vec<TcpForward>,
    further: RefCell<BTreeMap<(u16, u16), TcpForward>>,
}

impl<'n> Hypercube<'n> {
    /// Opens ports to the peers of a Hypercube that is created elsewhere.
    #[track_caller]
    pub fn connect(namespace: &'n Namespace, name: &str, peers: u16) -> Self {
        let name_of = |vertex: u16| format!("reach-{name}-{vertex}");
        let service = |vertex: u16| service(&name_of(vertex), &format!("{name}-{vertex}"), 8000);
        if peers > 0 {
            namespace.apply(&(0..peers).map(service).collect::<Vec<_>>());
        }
        let forwards: Vec<TcpForward> =
            (0..peers).map(|vertex| forward(namespace, &name_of(vertex))).collect();
        let endpoints =
            forwards.iter().map(|forward| format!("https://127.0.0.1:{}", forward.port)).collect();
        let token = namespace.token(&format!("{name}.{}.svc", namespace.name));
        for forward in &forwards {
            http::set_token(forward.port, &token);
        }
        let client_dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(client_dir.path().join("token"), &token).expect("a temporary directory takes a file");
        Self {
            namespace,
            name: name.to_owned(),
            endpoints,
            client: http::client(),
            token,
            client_dir,
            _forwards: forwards,
            further: RefCell::default(),
        }
    }

    /// Applies a Hypercube and waits until it is settled.
    #[track_caller]
    pub fn apply(namespace: &'n Namespace, name: &str, spec: &Value, peers: u16) -> Self {
        let hypercube = Self::connect(namespace, name, peers);
        namespace.apply(&[resource(name, spec)]);
        let _ = hypercube.wait_complete();
        hypercube
    }

    /// The node of the cluster on which a peer runs.
    #[track_caller]
    pub fn machine(&self, vertex: u16) -> String {
        let pod = self.namespace.get("pod", &self.pod(vertex)).expect("the peer has a pod");
        pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned()
    }

    /// A local port that leads to another port of a peer: 8100 for peer links, 8200 for administration.
    #[track_caller]
    pub fn port(&self, vertex: u16, port: u16) -> u16 {
        let mut further = self.further.borrow_mut();
        let name = format!("reach-{}-{vertex}-{port}", self.name);
        let forward = further.entry((vertex, port)).or_insert_with(|| {
            self.namespace.apply(&[service(&name, &self.pod(vertex), port)]);
            forward(self.namespace, &name)
        });
        forward.port
    }

    #[track_caller]
    pub fn get(&self) -> Value {
        let found = self.namespace.get("hypercube", &self.name);
        found.unwrap_or_else(|| panic!("no Hypercube {}", self.name))
    }

    /// Waits until the resource satisfies a predicate.
    #[track_caller]
    pub fn wait_until(&self, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        self.namespace.wait_until("hypercube", &self.name, what, TIMEOUT, is_so)
    }

    #[track_caller]
    pub fn wait_ready(&self) -> Value {
        self.wait_until("is Ready", |object| holds(object, "Ready", true))
    }

    /// Waits until the Hypercube is ready and no change is pending.
    #[track_caller]
    pub fn wait_settled(&self) -> Value {
        self.wait_until("has settled", |object| self.is_settled(object))
    }

    /// Waits with kubectl, as documented, right after a change of the spec. Asserts that the change is complete.
    #[track_caller]
    pub fn wait_complete(&self) -> Value {
        let _ = self.start_wait().finish(seconds(660)).ok();
        let object = self.get();
        assert!(self.is_settled(&object), "the wait returned too early: {object}, {:?}", self.pods());
        object
    }

    /// Starts `kubectl wait` for the completion of the last change.
    pub fn start_wait(&self) -> RunningCommand {
        let mut command = Command::new("kubectl");
        command.args(["--namespace", &self.namespace.name, "wait", &format!("hypercube/{}", self.name)]);
        command.args(["--for=condition=Reconciling=false", "--timeout=600s"]);
        RunningCommand::start(command)
    }

    /// Whether the resource reports no problem and no change, and the pods agree.
    fn is_settled(&self, object: &Value) -> bool {
        let peers = object["spec"]["replicas"].as_u64().unwrap_or_default();
        holds(object, "Ready", true)
            && ["Reconciling", "Stalled", "Draining", "Rebalancing", "Degraded"]
                .iter()
                .all(|kind| holds(object, kind, false))
            && object["status"]["replicas"] == peers
            && object["status"]["slots"]["underReplicated"] == 0
            && self.pods().len() as u64 == peers
            && self.ready_pods().len() as u64 == peers
    }

    /// Waits for a condition with status True and this reason, and returns its message.
    #[track_caller]
    pub fn wait_condition(&self, kind: &str, reason: &str) -> String {
        let object = self.wait_until(&format!("has condition {kind} with reason {reason}"), |object| {
            holds(object, kind, true) && condition(object, kind)["reason"] == reason
        });
        let message = condition(&object, kind)["message"].as_str().unwrap_or_default().to_owned();
        assert!(!message.is_empty(), "{kind} without a message: {object}");
        message
    }

    #[track_caller]
    pub fn scale(&self, replicas: u16) {
        let resource = format!("hypercube/{}", self.name);
        let _ = self.namespace.kubectl(&["scale", &resource, &format!("--replicas={replicas}")]).ok();
    }

    #[track_caller]
    pub fn patch(&self, spec: &Value) -> CommandOutput {
        let patch = json!({ "spec": spec }).to_string();
        self.namespace.kubectl(&["patch", "hypercube", &self.name, "--type=merge", "-p", &patch])
    }

    pub fn pod(&self, vertex: u16) -> String {
        format!("{}-{vertex}", self.name)
    }

    pub fn pods(&self) -> Vec<Value> {
        let selector = format!("app.kubernetes.io/name=hcube,app.kubernetes.io/instance={}", self.name);
        api::list(&api::path(Some(&self.namespace.name), "pod"), &selector).unwrap_or_default()
    }

    /// The uids of all pods that are ready and not being deleted.
    pub fn ready_pods(&self) -> Vec<Value> {
        let is_ready = |pod: &Value| {
            let conditions = pod["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
            let ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
            pod["metadata"]["deletionTimestamp"].is_null() && conditions.iter().any(ready)
        };
        self.pods().into_iter().filter(is_ready).map(|pod| pod["metadata"]["uid"].clone()).collect()
    }

    /// The uid of a peer's pod, `None` if there is no pod.
    pub fn uid(&self, vertex: u16) -> Option<String> {
        let pod = self.namespace.get("pod", &self.pod(vertex))?;
        pod["metadata"]["uid"].as_str().map(str::to_owned)
    }

    /// Waits until a pod with another uid is ready at a vertex.
    #[track_caller]
    pub fn wait_replaced(&self, vertex: u16, uid: Option<&str>) {
        let _ =
            self.namespace.wait_until("pod", &self.pod(vertex), "is a new one, and ready", TIMEOUT, |pod| {
                let conditions =
                    pod["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
                let is_ready =
                    |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
                pod["metadata"]["uid"].as_str() != uid && conditions.iter().any(is_ready)
            });
    }

    /// The entry of a vertex in `status.members`.
    #[track_caller]
    pub fn member(&self, vertex: u16) -> Value {
        let object = self.get();
        let members = object["status"]["members"].as_array().cloned().unwrap_or_default();
        let found = members.into_iter().find(|member| member["vertex"] == vertex);
        found.unwrap_or_else(|| panic!("no member at {vertex}: {object}"))
    }

    /// Creates a topic through the first peer that accepts it.
    #[track_caller]
    pub fn create_topic(&self, topic: &str, partitions: u16) {
        let body = json!({ "partitions": partitions }).to_string();
        eventually(&format!("the topic {topic}"), TIMEOUT, || {
            self.endpoints.iter().find_map(|endpoint| {
                let request = self.client.put(format!("{endpoint}/v1/topics/{topic}"));
                let request = request.header("content-type", "application/json").body(body.clone());
                let response = HttpResponse::of(&self.client, request).ok()?;
                let refused = response.status < 500 && ![200, 201, 429].contains(&response.status);
                assert!(!refused, "{response}");
                (response.status < 300).then_some(())
            })
        });
    }

    /// The description of a topic, `None` if the topic does not exist.
    #[track_caller]
    pub fn topic(&self, topic: &str) -> Option<Value> {
        let described = eventually(&format!("a description of the topic {topic}"), seconds(60), || {
            self.endpoints.iter().find_map(|endpoint| {
                let request = self.client.get(format!("{endpoint}/v1/topics/{topic}"));
                HttpResponse::of(&self.client, request)
                    .ok()
                    .filter(|response| [200, 404].contains(&response.status))
            })
        });
        (described.status == 200).then(|| described.json())
    }

    /// Publishes `count` messages to partition 0.
    #[track_caller]
    pub fn publish(&self, topic: &str, name: &str, count: u64) -> Vec<Acked> {
        let mut publisher = crate::HttpPublisher::register(&self.endpoints, None, topic, 0);
        let one = |number| {
            let value = crate::history::value(name, number);
            Acked { partition: 0, offset: publisher.publish(&value).offset, value }
        };
        (0..count).map(one).collect()
    }

    /// Reads a topic through several peers and compares each result with the acknowledged messages. Then waits until
    /// all replicas of each partition are identical.
    #[track_caller]
    pub fn check(&self, topic: &str, partitions: u16, acked: &[Acked], through: &[u16]) -> Reading {
        let mut last = Reading::default();
        for &vertex in through {
            let endpoint = &self.endpoints[usize::from(vertex)];
            let began = Instant::now();
            last = loop {
                match reading::complete(&self.client, endpoint, topic, partitions, acked) {
                    Ok(reading) => break reading,
                    Err(error) => assert!(began.elapsed() < seconds(60), "{error}"),
                }
            };
            check(&format!("{topic} through vertex {vertex}"), acked, &last);
        }
        self.wait_replicas_equal(topic, partitions, through);
        last
    }

    /// Waits until the replica with this label has exactly these messages in partition 0.
    #[track_caller]
    pub fn wait_exactly(&self, topic: &str, label: &str, acked: &[Acked]) {
        reading::wait_exactly(&self.client, &self.endpoints[0], topic, 0, label, acked);
    }

    #[track_caller]
    fn wait_replicas_equal(&self, topic: &str, partitions: u16, through: &[u16]) {
        for partition in 0..partitions {
            eventually(&format!("equal replicas of {topic}/{partition}"), seconds(60), || {
                let described = self.topic(topic)?;
                let replicas = described["partitions"][usize::from(partition)]["replicas"].as_array()?;
                let labels = replicas.iter().filter_map(|replica| replica["label"].as_str());
                let mut copies = Vec::new();
                for (turn, label) in labels.enumerate() {
                    let endpoint = &self.endpoints[usize::from(through[turn % through.len()])];
                    copies.push(reading::raw(&self.client, endpoint, topic, partition, Some(label)).ok()?);
                }
                let equal = !copies.is_empty() && copies.windows(2).all(|pair| pair[0] == pair[1]);
                equal.then_some(())
            });
        }
    }

    /// A token of the ServiceAccount `default` in the namespace of the Hypercube.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Name of the ConfigMap for clients.
    pub fn client_config(&self) -> String {
        format!("hcube-{}.{}", self.name, self.namespace.name)
    }

    /// The certificate authorities of the Hypercube, from the ConfigMap for clients.
    #[track_caller]
    pub fn ca_certificates(&self) -> String {
        eventually("the certificate authorities", seconds(60), || {
            let config = self.namespace.get("configmap", &self.client_config())?;
            config["data"]["ca.crt"].as_str().map(str::to_owned)
        })
    }

    /// A command `hcube ...` with the endpoints of all peers.
    #[track_caller]
    pub fn command(&self, arguments: &[&str]) -> Command {
        let written = std::fs::write(self.client_dir.path().join("ca.crt"), self.ca_certificates());
        written.expect("a temporary directory takes a file");
        let mut command = program::with_peers(&self.endpoints, arguments);
        command.env("HCUBE_DIR", self.client_dir.path());
        command
    }

    /// Runs `hcube ...` with the endpoints of all peers.
    #[track_caller]
    pub fn hcube(&self, arguments: &[&str]) -> CommandOutput {
        program::run(self.command(arguments))
    }

    /// A command `hcube --hypercube NAME ...`, which reaches the peers by port-forwarding through the Kubernetes API.
    pub fn port_forward_command(&self, arguments: &[&str]) -> Command {
        let place = ["--namespace", &self.namespace.name, "--hypercube", &self.name];
        program::command(&[&place[..], arguments].concat())
    }

    /// Runs `hcube --hypercube NAME ...`, see [`Self::port_forward_command`].
    #[track_caller]
    pub fn hcube_port_forwarded(&self, arguments: &[&str]) -> CommandOutput {
        program::run(self.port_forward_command(arguments))
    }
}

/// Opens a local port that leads to the NodePort of a Service.
#[track_caller]
pub(super) fn forward(namespace: &Namespace, service: &str) -> TcpForward {
    let found = namespace.get("service", service);
    let port = found.as_ref().and_then(|found| found["spec"]["ports"][0]["nodePort"].as_u64());
    let address = format!("{}:{}", node_address(), port.unwrap_or_else(|| panic!("no port: {found:?}")));
    TcpForward::to(address.parse().unwrap_or_else(|error| panic!("{address}: {error}")))
}

/// The address of a worker node.
#[track_caller]
pub fn node_address() -> String {
    let list = api::list(&api::path(None, "node"), "!node-role.kubernetes.io/control-plane");
    let addresses = list.iter().flatten().find_map(|node| node["status"]["addresses"].as_array());
    let internal = addresses.into_iter().flatten().find(|address| address["type"] == "InternalIP");
    let address = internal.and_then(|address| address["address"].as_str());
    address.unwrap_or_else(|| panic!("no machine has an address: {list:?}")).to_owned()
}

/// A NodePort Service for one port of one pod, ready or not.
fn service(name: &str, pod: &str, port: u16) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": { "name": name },
        "spec": {
            "type": "NodePort",
            "publishNotReadyAddresses": true,
            "selector": { "statefulset.kubernetes.io/pod-name": pod },
            "ports": [{ "name": "reach", "port": port, "targetPort": port }],
        },
    })
}
