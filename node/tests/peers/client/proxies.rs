//! A real hypercube behind HTTP proxies that record requests and inject faults.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use hcube_client::api::groups::{GroupAcks, PullGroup};
use hcube_client::api::media::PullFormat;
use hcube_client::api::messages::{PullQuery, Start};
use hcube_client::api::stream::{FrameReader, Publish, PublishResult};
use hcube_client::api::topics::CreateTopic;
use hcube_client::api::{Code, Problem, json, paths};
use hcube_client::{Client, ClientBuilder, Name, Url};
use hcube_core::topic::slot_of;
use hyper::client::conn::http1;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::harness::{TestHypercube, eventually};

/// A fault for the next publish or pull.
#[derive(Debug, Clone)]
pub enum InjectedFault {
    /// Responds with the problem without executing the request.
    Refuse(Problem),
    /// Executes the request, then responds with the problem.
    ExecuteThenRefuse(Problem),
    /// Executes the request, then closes the connection after this many bytes of the response.
    ExecuteThenDisconnect(usize),
    /// Executes the request, then delays the response. Not for publish streams.
    ExecuteThenDelay(Duration),
    /// Executes the request after a delay.
    Slow(Duration),
}

type Faults = Mutex<VecDeque<InjectedFault>>;

/// What all proxies have recorded, and the faults to come.
#[derive(Debug, Default)]
pub struct Shared {
    pub publish_faults: Faults,
    /// Not for JSON, with which a consumer resolves its start position.
    pub pull_faults: Faults,
    /// For acknowledgements, and for pulls of groups that are no long polls.
    pub group_faults: Faults,
    /// For deletions of anything but groups.
    pub delete_faults: Faults,
    /// For the description of the hypercube, which has its members.
    pub cluster_faults: Faults,
    /// Outcomes in the requests of group consumers, in order.
    pub acks: Mutex<Vec<GroupAcks>>,
    /// The last batch on a publish stream.
    pub last_batch: Mutex<Bytes>,
    /// The partitions of requests to publish that are in progress, and the maximum number for one partition.
    pub publishing: Mutex<(Vec<String>, usize)>,
    /// Method and path of each request, and the vertex of its receiver.
    requests: Mutex<Vec<(String, u16)>>,
    /// Whether publish streams are refused, as by a proxy without upgrades.
    without_streams: bool,
}

struct Proxy {
    address: SocketAddr,
    runtime: Option<Runtime>,
    /// While it exists, the proxy is paused.
    pause: Option<std::sync::mpsc::Sender<()>>,
}

/// The hypercube, with a proxy in front of each peer. Its member list has the addresses of the proxies.
pub struct ProxiedHypercube {
    pub shared: Arc<Shared>,
    proxies: Vec<Proxy>,
    /// A client of the first peer, without proxies.
    pub direct: Client,
    peers: TestHypercube,
}

pub fn topic() -> Name {
    "quakes".parse().unwrap()
}

/// A request to publish that is in progress.
struct Publishing<'a>(&'a Shared, String);

impl<'a> Publishing<'a> {
    fn begin(shared: &'a Shared, partition: String) -> Self {
        let (current, max) = &mut *shared.publishing.lock().unwrap();
        current.push(partition.clone());
        *max = (*max).max(current.iter().filter(|other| **other == partition).count());
        Self(shared, partition)
    }
}

impl Drop for Publishing<'_> {
    fn drop(&mut self) {
        let (current, _) = &mut *self.0.publishing.lock().unwrap();
        let at = current.iter().position(|partition| *partition == self.1);
        current.swap_remove(at.expect("it was added"));
    }
}

impl ProxiedHypercube {
    /// Starts peers with one topic.
    pub async fn start(peers: u16, partitions: u16) -> Self {
        Self::start_with(peers, partitions, Shared::default()).await
    }

    /// Starts peers whose proxies refuse publish streams.
    pub async fn start_without_streams(peers: u16, partitions: u16) -> Self {
        Self::start_with(peers, partitions, Shared { without_streams: true, ..Shared::default() }).await
    }

    async fn start_with(count: u16, partitions: u16, shared: Shared) -> Self {
        let shared = Arc::new(shared);
        let mut peers = TestHypercube::unbootstrapped(count, hcube_node::server::Config::default()).await;
        let mut proxies = Vec::new();
        for (vertex, peer) in (0..).zip(&mut peers.peers) {
            let proxy = Proxy::start(vertex, peer.server.client_address(), Arc::clone(&shared));
            peer.client_address = proxy.address;
            peer.zone = format!("zone-{vertex}");
            proxies.push(proxy);
        }
        let peers = peers.bootstrapped().await;
        // Without the member list, which has the proxies.
        let first = url(peers.peers[0].server.client_address());
        let direct = Client::new([first.clone()]).unwrap().only(first).unwrap();
        let create = CreateTopic { partitions: partitions.try_into().unwrap(), ..CreateTopic::default() };
        direct.create_topic(&topic(), &create).await.unwrap();
        for peer in &peers.peers {
            let peer = direct.only(url(peer.server.client_address())).unwrap();
            eventually("the peer knows the topic", async || peer.list_topics().await.unwrap().pop()).await;
        }
        Self { shared, proxies, direct, peers }
    }

    pub fn url(&self, vertex: usize) -> Url {
        url(self.proxies[vertex].address)
    }

    /// Configures a client with these peers as endpoints.
    pub fn builder(&self, vertices: &[usize]) -> ClientBuilder {
        let urls: Vec<Url> = vertices.iter().map(|vertex| self.url(*vertex)).collect();
        Client::builder(urls)
    }

    pub fn client(&self, vertices: &[usize]) -> Client {
        self.builder(vertices).build().unwrap()
    }

    /// Closes the connections of a peer's clients, and refuses new ones.
    pub fn kill(&mut self, vertex: usize) {
        let runtime = self.proxies[vertex].runtime.take().expect("a peer is killed once");
        // On another thread, because a runtime cannot be shut down from within a runtime.
        std::thread::spawn(|| runtime.shutdown_timeout(Duration::from_secs(5))).join().unwrap();
    }

    /// Pauses a peer for its clients. Their connections stay open.
    pub fn pause(&mut self, vertex: usize) {
        let (pause, ends) = std::sync::mpsc::channel();
        let proxy = &mut self.proxies[vertex];
        // Blocks the only worker thread.
        proxy.runtime.as_ref().unwrap().spawn(async move { ends.recv() });
        proxy.pause = Some(pause);
    }

    /// Ends a pause.
    pub fn resume(&mut self, vertex: usize) {
        self.proxies[vertex].pause = None;
    }

    pub fn inject_publish_fault(&self, fault: InjectedFault) {
        self.shared.publish_faults.lock().unwrap().push_back(fault);
    }

    pub fn inject_pull_fault(&self, fault: InjectedFault) {
        self.shared.pull_faults.lock().unwrap().push_back(fault);
    }

    pub fn inject_group_fault(&self, fault: InjectedFault) {
        self.shared.group_faults.lock().unwrap().push_back(fault);
    }

    /// Returns the vertices of the peers that received a request such as `GET /v1/topics`, in order.
    pub fn receivers(&self, request: &str) -> Vec<u16> {
        let requests = self.shared.requests.lock().unwrap();
        requests.iter().filter(|(line, _)| line == request).map(|(_, vertex)| *vertex).collect()
    }

    /// The vertex of a partition's leader.
    pub async fn leader(&self, partition: u16) -> u16 {
        let route = self.direct.route(&topic(), partition).await.unwrap();
        u16::from_str_radix(route.leader.unwrap().as_str(), 2).unwrap()
    }

    /// One of these partitions that another peer than the first one leads, and will keep. Any peer may win the first election.
    pub async fn partition_of_another_peer(&self, partitions: u16) -> u16 {
        let meta = self.peers.peers[0].node.handle().unwrap().meta();
        let preferred = |partition| {
            let placement = meta.placement_of(slot_of(&topic(), partition, meta.slots).into()).unwrap();
            meta.members[&placement.leader].vertex.0
        };
        let partition = (0..partitions).find(|partition| preferred(*partition) != 0).unwrap();
        let leads = async || (self.leader(partition).await == preferred(partition)).then_some(partition);
        eventually("the preferred leader leads", leads).await
    }

    /// Returns the values stored in a partition.
    pub async fn stored(&self, partition: u16) -> Vec<String> {
        let query = |from, wait_ms| PullQuery {
            partition: Some(partition),
            from: Some(from),
            limit: PullQuery::LIMIT_MAX,
            wait_ms,
            ..PullQuery::default()
        };
        let topic = topic();
        let end = self.direct.pull(&topic, &query(Start::Latest, 0)).await.unwrap().next.get(partition);
        let mut values = Vec::new();
        while (values.len() as u64) < end.unwrap() {
            // The peer may not have received all messages from the leader yet.
            let next = query(Start::Offset(values.len() as u64), 1_000);
            let pulled = self.direct.pull(&topic, &next).await.unwrap();
            let value = |record: hcube_client::Record| String::from_utf8(record.value.to_vec()).unwrap();
            values.extend(pulled.messages.into_iter().map(|message| value(message.record)));
        }
        values
    }

    /// Waits until the condition is true.
    pub async fn wait_until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        eventually(what, async || condition(self).then_some(())).await;
    }
}

impl Drop for ProxiedHypercube {
    fn drop(&mut self) {
        for proxy in &mut self.proxies {
            proxy.pause = None;
            if let Some(runtime) = proxy.runtime.take() {
                runtime.shutdown_background();
            }
        }
    }
}

fn url(address: SocketAddr) -> Url {
    format!("http://{address}").parse().unwrap()
}

impl Proxy {
    fn start(vertex: u16, behind: SocketAddr, shared: Arc<Shared>) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let serve = move |request: Request| {
            let shared = Arc::clone(&shared);
            async move {
                assert!(!request.headers().contains_key("authorization"), "a token without TLS");
                let line = format!("{} {}", request.method(), request.uri().path());
                shared.requests.lock().unwrap().push((line, vertex));
                let served = serve(vertex, behind, &shared, request).await;
                served.unwrap_or_else(|error| {
                    problem_response(&Problem::new(Code::Internal, error.to_string()))
                })
            }
        };
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            axum::serve(listener, Router::new().fallback(serve)).await.unwrap();
        });
        Self { address, runtime: Some(runtime), pause: None }
    }
}

/// Forwards a request to the peer, with the next fault for its kind.
async fn serve(
    vertex: u16,
    peer: SocketAddr,
    shared: &Arc<Shared>,
    request: Request,
) -> Result<Response, Box<dyn std::error::Error + Send + Sync>> {
    let path = request.uri().path().to_owned();
    if path == paths::PUBLISH && request.headers().contains_key("upgrade") {
        return relay_stream(vertex, peer, Arc::clone(shared), request).await;
    }
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await?;
    let accept = head.headers.get("accept").and_then(|value| value.to_str().ok());
    let faults = match (path.contains("/groups/"), path.rsplit('/').next()) {
        (false, Some("cluster")) => Some(&shared.cluster_faults),
        (false, Some("messages" | "publish")) if head.method == "POST" => Some(&shared.publish_faults),
        (false, _) if head.method == "DELETE" => Some(&shared.delete_faults),
        (false, Some("messages")) if PullFormat::negotiate(accept) != Ok(PullFormat::Json) => {
            Some(&shared.pull_faults)
        }
        (true, Some("acks")) => {
            shared.acks.lock().unwrap().push(json::from_slice(&body)?);
            Some(&shared.group_faults)
        }
        (true, Some("pull")) => {
            let (pull, acks) = json::from_slice::<PullGroup>(&body)?.check()?;
            if !acks.is_empty() {
                shared.acks.lock().unwrap().push(acks);
            }
            // Long polls would take faults at random times.
            (pull.wait <= 1).then_some(&shared.group_faults)
        }
        _ => None,
    };
    let fault = faults.and_then(|faults| faults.lock().unwrap().pop_front());
    match &fault {
        Some(InjectedFault::Refuse(problem)) => return Ok(problem_response(problem)),
        Some(InjectedFault::Slow(delay)) => tokio::time::sleep(*delay).await,
        _ => {}
    }
    let partition = head.headers.get("hcube-partition").map(|value| value.to_str().map(str::to_owned));
    let _publishing = partition.transpose()?.map(|partition| Publishing::begin(shared, partition));
    let response = send(peer, Request::from_parts(head, Body::from(body))).await?;
    Ok(match fault {
        Some(InjectedFault::ExecuteThenRefuse(problem)) => {
            axum::body::to_bytes(response.into_body(), usize::MAX).await?;
            problem_response(&problem)
        }
        Some(InjectedFault::ExecuteThenDisconnect(after)) => response.map(|body| truncate(body, after)),
        Some(InjectedFault::ExecuteThenDelay(delay)) => {
            tokio::time::sleep(delay).await;
            response
        }
        _ => response,
    })
}

/// Sends a request over a new connection.
pub async fn send(
    peer: SocketAddr,
    request: Request,
) -> Result<Response, Box<dyn std::error::Error + Send + Sync>> {
    let stream = TokioIo::new(TcpStream::connect(peer).await?);
    let (mut sender, connection) = http1::handshake(stream).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(sender.send_request(request).await?.map(Body::new))
}

/// Relays one batch of a publish stream after the other.
async fn relay_stream(
    vertex: u16,
    peer: SocketAddr,
    shared: Arc<Shared>,
    mut request: Request,
) -> Result<Response, Box<dyn std::error::Error + Send + Sync>> {
    let client = request.extensions_mut().remove::<OnUpgrade>().filter(|_| !shared.without_streams);
    let Some(client) = client else {
        return Ok(problem_response(&Problem::new(Code::NotFound, "unknown path")));
    };
    let mut response = send(peer, request).await?;
    let stream = hyper::upgrade::on(&mut response);
    tokio::spawn(async move {
        let (Ok(client), Ok(stream)) = (client.await, stream.await) else { return };
        let (mut client, mut stream) = (TokioIo::new(client), TokioIo::new(stream));
        let (mut publishes, mut results) = (FrameReader::default(), FrameReader::default());
        while let Some(frame) = next_frame(&mut client, &mut publishes).await {
            let publish = Publish::decode(frame).unwrap();
            let line = format!("POST {}", paths::messages(&publish.topic));
            shared.requests.lock().unwrap().push((line, vertex));
            let fault = shared.publish_faults.lock().unwrap().pop_front();
            if let Some(InjectedFault::Slow(delay)) = fault {
                tokio::time::sleep(delay).await;
            }
            let number = publish.number;
            let result = if let Some(InjectedFault::Refuse(problem)) = fault {
                Err(Box::new(problem))
            } else {
                let frame = [&publish.head()[..], &publish.batch[..]].concat();
                if stream.write_all(&frame).await.is_err() || stream.flush().await.is_err() {
                    return;
                }
                let Some(frame) = next_frame(&mut stream, &mut results).await else { return };
                match fault {
                    Some(InjectedFault::ExecuteThenRefuse(problem)) => Err(Box::new(problem)),
                    Some(InjectedFault::ExecuteThenDisconnect(_)) => return,
                    _ => PublishResult::decode(frame).unwrap().result,
                }
            };
            *shared.last_batch.lock().unwrap() = publish.batch;
            let mut out = Vec::new();
            PublishResult { number, result }.write(&mut out);
            if client.write_all(&out).await.is_err() || client.flush().await.is_err() {
                return;
            }
        }
    });
    Ok(response)
}

async fn next_frame(stream: &mut (impl AsyncRead + Unpin), frames: &mut FrameReader) -> Option<Bytes> {
    loop {
        if let Some(frame) = frames.next_frame().unwrap() {
            return Some(frame);
        }
        if !matches!(stream.read_buf(frames.read_buffer()).await, Ok(1..)) {
            return None;
        }
    }
}

pub fn problem_response(problem: &Problem) -> Response {
    let mut response = Response::builder()
        .status(problem.status_code())
        .header("content-type", hcube_client::api::error::MEDIA_TYPE);
    if let Some(seconds) = problem.retry_after_seconds() {
        response = response.header("retry-after", seconds);
    }
    response.body(Body::from(problem.to_json())).unwrap()
}

/// Closes the connection after this many bytes.
fn truncate(body: Body, after: usize) -> Body {
    let pieces = stream::unfold((body.into_data_stream(), after), |(mut pieces, left)| async move {
        if left == 0 {
            return Some((Err(io::Error::other("cut")), (pieces, 0)));
        }
        let piece: Bytes = pieces.next().await?.unwrap();
        let piece = piece.slice(..left.min(piece.len()));
        let left = left - piece.len();
        Some((Ok(piece), (pieces, left)))
    });
    Body::from_stream(pieces)
}
