//! One connection: requests are served at the same time, and answered in their order, which clients rely on.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::iter::{from_fn, once};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt as _, StreamExt as _};
use hcube_api::{Code, Problem};
use hcube_core::access::UserName;
use hcube_core::feature;
use hcube_protocol::stamps::KnownStamps;
use kacrab_protocol::generated::{ApiKey, ApiVersionsRequestData};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::error::Unanswered;
use super::fetch::ConsumerConnection;
use super::frame::{FrameBuffer, TRANSFER_TIMEOUT, refused};
use super::login::KafkaLogin;
use super::produce::ProducerConnection;
use super::quotas::limits::UserLimits;
use super::redirect::ClientRedirects;
use super::request::{
    ClientPresence, KafkaContext, KafkaRequest, ParsedRequest, unknown_versions, versions_for,
};
use super::transactions::per_connection::ConnectionTransactions;
use super::{client_bugs, decoded_size};
use crate::service::Service;
use crate::service::access::admission::{ClientConnection, RequestResources, Session};
use crate::service::access::connection::SharedAddress;
use crate::service::access::ending::EndedRequest;
use crate::service::broker::BrokerClient;
use crate::service::cluster::phase::{Phase, closed};
use crate::service::limits::memory::Reservation;
use crate::service::limits::rates::Throttle;

/// Requests that are served at the same time. The connection is not read while there are more.
const IN_FLIGHT_MAX: usize = 64;
/// The same for their bytes. Without idempotence, librdkafka sends all that it has, which would only wait in memory.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
/// The name of a client's library arrives before its login, so it is only decoded from a request up to this size.
const SOFTWARE_BYTES_MAX: usize = 1024;

/// The connection of a Kafka client.
#[derive(Debug)]
pub(crate) struct KafkaConnection {
    pub service: Arc<Service>,
    pub client: ClientConnection,
    /// Whether this peer has TLS, and the client does not use it.
    pub lacks_tls: bool,
    /// The sender without a login: the subject of a certificate, or the anonymous user.
    pub user: Option<UserName>,
    /// The port of the connection, at a listener for users.
    pub listener_port: Option<u16>,
    pub shared_address: Option<Arc<SharedAddress>>,
    /// Those that this peer had when it accepted the connection.
    pub stamps: KnownStamps,
}

/// A response, and what its request uses until it is sent.
struct Reply {
    /// Nothing if the client wants no response.
    parts: Vec<Bytes>,
    /// Whether no further request is read.
    is_last: bool,
    _resources: Option<RequestResources>,
}

impl Reply {
    fn ready(bytes: Bytes, is_last: bool) -> Serving {
        Box::pin(async move { Ok(Self { parts: vec![bytes], is_last, _resources: None }) })
    }
}

/// Serves a request.
type Serving = BoxFuture<'static, io::Result<Reply>>;

/// What the requests of a connection share.
struct Shared<'c> {
    login: KafkaLogin<'c>,
    throttle: Throttle<'c>,
    producer: ProducerConnection,
    consumer: Arc<ConsumerConnection>,
    /// Requests for a group or a transaction hold this while they are served.
    turns: Arc<tokio::sync::Mutex<()>>,
    presence: Arc<ClientPresence>,
}

impl KafkaConnection {
    /// Serves requests until the client closes the connection or the server shuts down.
    pub async fn serve(self, socket: impl AsyncRead + AsyncWrite, phases: watch::Receiver<Phase>) {
        if self.lacks_tls {
            tracing::debug!(client = %self.client.remote, "a Kafka client without TLS was refused");
            self.finish_unread(Code::TlsRequired);
            return;
        }
        if let Err(error) = self.run(socket, phases).await {
            tracing::debug!(%error, client = %self.client.remote, "Kafka connection closed");
        }
    }

    async fn run(
        &self,
        socket: impl AsyncRead + AsyncWrite,
        mut phases: watch::Receiver<Phase>,
    ) -> io::Result<()> {
        let (mut reader, mut writer) = tokio::io::split(socket);
        let mut frames = FrameBuffer::default();
        let redirects = ClientRedirects::new(self.shared_address.is_some());
        let transactions =
            ConnectionTransactions::new(&self.stamps, &self.service.known_stamps, &self.client.state);
        let shared = &Shared {
            login: KafkaLogin::new(&self.service, &self.client, self.user.clone()),
            throttle: Throttle::new(&self.client.limits.rates),
            producer: ProducerConnection::new(Arc::clone(&self.client.state), redirects, transactions),
            consumer: Arc::default(),
            turns: Arc::default(),
            presence: Arc::default(),
        };
        // The next request. Responses are sent while it waits to be admitted.
        let mut next: Option<BoxFuture<'_, io::Result<Serving>>> = None;
        let mut replies: FuturesOrdered<Serving> = FuturesOrdered::new();
        // The sizes of the requests without a response.
        let mut sizes = VecDeque::new();
        let mut is_reading = true;
        let mut may_hang = false;
        while is_reading || next.is_some() || !replies.is_empty() {
            let has_room = sizes.len() < IN_FLIGHT_MAX && sizes.iter().sum::<usize>() < IN_FLIGHT_BYTES_MAX;
            let reads = is_reading && next.is_none() && has_room;
            tokio::select! {
                biased;
                () = closed(&mut phases), if is_reading => {
                    is_reading = false;
                    // It may wait long for its quota. Its client sends it again.
                    next = None;
                }
                Some(reply) = replies.next(), if !replies.is_empty() => {
                    // One write sends all responses that are complete.
                    let mut complete = Vec::new();
                    let mut results = once(reply).chain(from_fn(|| replies.next().now_or_never().flatten()));
                    let served = results.try_for_each(|reply| reply.map(|reply| complete.push(reply)));
                    self.send(&mut writer, &complete).await?;
                    served?;
                    sizes.drain(..complete.len());
                    if complete.iter().any(|reply| reply.is_last) {
                        is_reading = false;
                        next = None;
                    }
                }
                serving = async { next.as_mut().expect("polled only if there is one").await }, if next.is_some() => {
                    next = None;
                    replies.push_back(serving?);
                }
                frame = frames.next(&mut reader, &self.client), if reads => match frame? {
                    Some((frame, memory)) => {
                        sizes.push_back(frame.len());
                        may_hang = client_bugs::may_hang_after(&frame, &self.client.state, may_hang);
                        next = Some(Box::pin(self.begin(frame, memory, shared)));
                    }
                    None => {
                        shared.presence.is_closed.store(true, Ordering::Relaxed);
                        is_reading = false;
                    }
                },
                () = client_bugs::hangs(), if may_hang && sizes.is_empty() => is_reading = false,
            }
        }
        writer.shutdown().await
    }

    async fn send(&self, writer: &mut (impl AsyncWrite + Unpin), replies: &[Reply]) -> io::Result<()> {
        let mut slices: Vec<_> =
            replies.iter().flat_map(|reply| &reply.parts).map(|part| IoSlice::new(part)).collect();
        if slices.is_empty() {
            return Ok(());
        }
        self.client.state.chunk_queued();
        let sent = timeout(TRANSFER_TIMEOUT, write_all(writer, &mut slices)).await;
        self.client.state.chunk_done();
        sent?
    }

    /// Returns the future that serves a frame. Versions and logins need no admission.
    async fn begin(&self, frame: Bytes, mut memory: Reservation, shared: &Shared<'_>) -> io::Result<Serving> {
        let login = &shared.login;
        if login.takes_bare_message() {
            return Ok(Reply::ready(login.authenticate_bare(frame).await?, false));
        }
        let mut request = match KafkaRequest::parse(frame).map_err(|error| self.unreadable(error))? {
            ParsedRequest::Request(request) => request,
            ParsedRequest::UnknownVersions { correlation } => {
                return Ok(Reply::ready(unknown_versions(correlation).map_err(io::Error::other)?, false));
            }
            ParsedRequest::Unsupported { key, version } => {
                return Err(self.unreadable(format!("request {key} is not supported in version {version}")));
            }
        };
        if let bytes @ 1.. = decoded_size::estimate(request.key, request.version, &request.body) {
            memory.grow_by(bytes).map_err(|problem| self.refuse(&mut request, problem))?;
        }
        self.note(&request);
        let answer = match request.key {
            ApiKey::ApiVersions => {
                Some(request.response(|out, version| versions_for(version).write(out, version)))
            }
            ApiKey::SaslHandshake => Some(login.choose_mechanism(&mut request)),
            ApiKey::SaslAuthenticate => {
                let (bytes, stays_open) = login.authenticate(&mut request).await?;
                return Ok(Reply::ready(bytes, !stays_open));
            }
            _ => None,
        };
        if let Some(answer) = answer {
            let bytes = answer.map_err(|error| self.unreadable(error))?;
            request.finish(&self.service, self.client.remote, None);
            return Ok(Reply::ready(bytes, false));
        }
        self.admit(request, memory, shared).await
    }

    /// Admits a request, and returns the future that serves it. A publish is at the core before that, so publishes keep
    /// their order. Requests for a group wait for their turn.
    async fn admit(
        &self,
        mut request: KafkaRequest,
        mut memory: Reservation,
        shared: &Shared<'_>,
    ) -> io::Result<Serving> {
        let Shared { login, throttle, producer, consumer, turns, presence } = shared;
        let admitted = login.admit().await;
        let Session { broker, mut resources, .. } =
            admitted.map_err(|problem| self.refuse(&mut request, problem))?;
        let broker = broker.map_err(|problem| self.refuse(&mut request, problem))?;
        let quotas = UserLimits::new(&self.client.limits, &broker);
        let mut context = KafkaContext {
            service: Arc::clone(&self.service),
            broker,
            quotas: quotas.clone(),
            client: self.client.remote,
            client_id: std::mem::take(&mut request.client_id),
            shared_address: self.shared_address.clone(),
            listener_port: self.listener_port,
            presence: Arc::clone(presence),
            redirects: producer.redirects.clone(),
            transactions: producer.transactions.clone(),
        };
        request.throttle = quotas.admit(request.key).await.max(throttle.request_delay(&context.broker));
        let upload = match request.key {
            ApiKey::Produce => {
                while let Some(delay) = throttle.publish_delay(&context.broker) {
                    // Other clients may take the memory meanwhile, and close this connection for it.
                    memory = memory.waiting_for_client();
                    sleep(delay).await;
                    memory = memory.received();
                }
                let delay = throttle.count_publish(&context.broker, request.body.len());
                request.throttle = request.throttle.max(delay);
                let upload = quotas.timed(producer.upload(&context.broker, &mut request)).await;
                Some(upload.map_err(|error| self.unreadable(error))?)
            }
            _ => None,
        };
        let consumer = (request.key == ApiKey::Fetch).then(|| Arc::clone(consumer));
        let has_records = upload.is_some() || consumer.is_some();
        let draft =
            (!has_records).then(|| context.broker.begin_response(&self.client.limits.response_memory));
        let turns = (has_turn(request.key) || is_for_transaction(request.key)).then(|| Arc::clone(turns));
        Ok(Box::pin(async move {
            let service = Arc::clone(&context.service);
            let broker = context.broker.clone();
            let client = context.client;
            let is_shared = context.shared_address.is_some();
            let turn = if let Some(turns) = turns { Some(turns.lock_owned().await) } else { None };
            // Other requests may follow while a consumer waits for the rebalance.
            let _turn = turn.filter(|_| request.key != ApiKey::JoinGroup);
            let served = match upload {
                Some(upload) => request.produce(upload).await.map(Vec::from_iter),
                None => {
                    let parts = match consumer {
                        Some(consumer) => {
                            quotas.timed(consumer.fetch(&mut request, &context, &mut resources.memory)).await
                        }
                        None => quotas.timed(request.serve(context)).await.map(|bytes| vec![bytes]),
                    };
                    parts.map_err(|Unanswered(problem)| {
                        request.outcome.fail(problem.status);
                        refused(problem)
                    })
                }
            };
            resources.memory.grow_unchecked(served.iter().flatten().map(Bytes::len).sum());
            drop((draft, memory));
            request.finish(&service, client, Some(&broker.caller));
            let is_last = is_last(&request, &broker, is_shared)?;
            resources.memory = resources.memory.waiting_for_client();
            Ok(Reply { parts: served?, is_last, _resources: Some(resources) })
        }))
    }

    /// Records a request and the names of its client for the list of connections.
    fn note(&self, request: &KafkaRequest) {
        let state = &self.client.state;
        state.count_request(request.label());
        state.client_id.set(request.client_id.as_bytes());
        if request.key == ApiKey::ApiVersions
            && request.body.len() <= SOFTWARE_BYTES_MAX
            && let Ok(body) = ApiVersionsRequestData::read(&mut request.body.clone(), request.version)
        {
            let (name, version) = (body.client_software_name.as_str(), body.client_software_version.as_str());
            if !name.is_empty() {
                state.software.set(format!("{name}/{version}").as_bytes());
            }
        }
    }

    /// Ends a request that is not admitted. Kafka has no response for that, so the connection is closed.
    fn refuse(&self, request: &mut KafkaRequest, problem: Problem) -> io::Error {
        request.finish_admission(&self.service, self.client.remote, Err(&problem));
        refused(problem)
    }

    /// Ends a request that cannot be decoded.
    fn unreadable(&self, error: impl ToString) -> io::Error {
        self.finish_unread(Code::InvalidArgument);
        io::Error::other(error.to_string())
    }

    fn finish_unread(&self, code: Code) {
        let request = EndedRequest {
            label: "kafka-other",
            method: &"Kafka",
            path: &"",
            client: self.client.remote,
            status: code.status().as_u16(),
            detail: "",
            is_audited: false,
            began: Instant::now(),
        };
        self.service.finish(&request, None);
    }
}

/// Whether the client has to connect again after this response. It then finds another peer than an isolated one. During an
/// update, one behind a shared address finds a peer that can reach an older coordinator.
///
/// # Errors
/// If the token has expired during the request. The response would look like a wrong password, which clients do not retry.
fn is_last(request: &KafkaRequest, broker: &BrokerClient, is_shared: bool) -> io::Result<bool> {
    if request.outcome.status() == Code::Unauthorized.status() {
        return Err(io::Error::other("the token is no longer valid"));
    }
    let is_for_group = has_turn(request.key) || matches!(request.key, ApiKey::Heartbeat | ApiKey::SyncGroup);
    let is_updated =
        || is_shared && is_for_group && broker.handle.meta().feature_level < feature::KAFKA_COORDINATOR;
    Ok(request.outcome.lacks_progress() && (broker.is_isolated() || is_updated()))
}

/// Whether a request for a group is served after earlier ones of its connection.
fn has_turn(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::OffsetCommit
            | ApiKey::TxnOffsetCommit
            | ApiKey::OffsetDelete
            | ApiKey::OffsetFetch
            | ApiKey::JoinGroup
            | ApiKey::LeaveGroup
            | ApiKey::ConsumerGroupHeartbeat
    )
}

/// Whether a request takes its stamp from the response to the previous one.
fn is_for_transaction(key: ApiKey) -> bool {
    matches!(key, ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::EndTxn)
}

async fn write_all(writer: &mut (impl AsyncWrite + Unpin), mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    while !slices.is_empty() {
        match writer.write_vectored(slices).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut slices, written),
        }
    }
    // TLS records that do not fit into the socket are only sent by a flush.
    writer.flush().await
}
