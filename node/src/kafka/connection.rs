//! One connection: requests are served at the same time, and answered in their order, which clients rely on.

use std::io::{self, IoSlice};
use std::iter::{from_fn, once};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt as _, StreamExt as _};
use hcube_api::{Code, Problem};
use hcube_tls::tokio_rustls::TlsConnector;
use kacrab_protocol::generated::{
    ApiKey, ErrorCode, SaslAuthenticateRequestData, SaslAuthenticateResponseData, SaslHandshakeRequestData,
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::coordinator::Coordinators;
use super::decoded_size;
use super::frame::{FrameBuffer, TRANSFER_TIMEOUT, refused};
use super::gateway::Gateway;
use super::produce::Upload;
use super::request::{KafkaContext, KafkaRequest, ParsedRequest, unknown_versions, versions};
use super::sasl::{Mechanism, handshake};
use crate::service::Service;
use crate::service::admission::{ClientConnection, RequestResources, Session};
use crate::service::connection::SharedAddress;
use crate::service::memory::Reservation;
use crate::service::phase::{Phase, closed};

/// Requests that are served at the same time. The connection is not read while there are more.
const IN_FLIGHT_MAX: usize = 64;
/// A request waits this long while its client exceeds a limit, before the connection is closed.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The connection of a Kafka client.
#[derive(Debug)]
pub(crate) struct KafkaConnection {
    pub service: Arc<Service>,
    pub coordinators: Arc<Coordinators>,
    pub client: ClientConnection,
    /// Whether this peer has TLS, and the client does not use it.
    pub lacks_tls: bool,
    pub shared_address: Option<SharedAddress>,
}

/// A response, and what its request uses until it is sent.
struct Reply {
    /// Nothing if the client wants no response.
    bytes: Option<Bytes>,
    _resources: Option<(RequestResources, Reservation)>,
}

impl Reply {
    fn ready(bytes: Bytes) -> Serving {
        Box::pin(async { Ok(Self { bytes: Some(bytes), _resources: None }) })
    }
}

/// Serves a request.
type Serving = BoxFuture<'static, io::Result<Reply>>;

#[derive(Default)]
struct Authentication {
    mechanism: Option<Mechanism>,
    token: Vec<u8>,
    gateway: Option<Arc<Gateway>>,
}

impl KafkaConnection {
    /// Serves requests until the client closes the connection or the server shuts down.
    pub async fn serve(self, socket: impl AsyncRead + AsyncWrite, phases: watch::Receiver<Phase>) {
        if self.lacks_tls {
            tracing::debug!(client = %self.client.remote, "a Kafka client without TLS was refused");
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
        let authentication = &Mutex::new(Authentication::default());
        let turns = Arc::new(tokio::sync::Mutex::new(()));
        // The next request. Responses are sent while it waits to be admitted.
        let mut next: Option<BoxFuture<'_, io::Result<Serving>>> = None;
        let mut replies: FuturesOrdered<Serving> = FuturesOrdered::new();
        let mut is_reading = true;
        while is_reading || next.is_some() || !replies.is_empty() {
            let reads = is_reading && next.is_none() && replies.len() < IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                () = closed(&mut phases), if is_reading => is_reading = false,
                Some(reply) = replies.next(), if !replies.is_empty() => {
                    // One write sends all responses that are complete.
                    let mut complete = Vec::new();
                    let mut results = once(reply).chain(from_fn(|| replies.next().now_or_never().flatten()));
                    let served = results.try_for_each(|reply| reply.map(|reply| complete.push(reply)));
                    self.send(&mut writer, &complete).await?;
                    served?;
                }
                serving = async { next.as_mut().expect("polled only if there is one").await }, if next.is_some() => {
                    next = None;
                    replies.push_back(serving?);
                }
                frame = frames.next(&mut reader, &self.client), if reads => match frame? {
                    Some((frame, memory)) => next = Some(Box::pin(self.begin(frame, memory, authentication, Arc::clone(&turns)))),
                    None => is_reading = false,
                },
            }
        }
        writer.shutdown().await
    }

    async fn send(&self, writer: &mut (impl AsyncWrite + Unpin), replies: &[Reply]) -> io::Result<()> {
        let mut slices: Vec<_> =
            replies.iter().filter_map(|reply| reply.bytes.as_deref()).map(IoSlice::new).collect();
        if slices.is_empty() {
            return Ok(());
        }
        self.client.state.chunk_queued();
        let sent = timeout(TRANSFER_TIMEOUT, write_all(writer, &mut slices)).await;
        self.client.state.chunk_done();
        sent?
    }

    /// Admits a request, and returns the future that serves it. The first poll sends a publish to the core, so publishes keep
    /// their order. Requests for a group wait for their turn.
    async fn begin(
        &self,
        frame: Bytes,
        mut memory: Reservation,
        authentication: &Mutex<Authentication>,
        turns: Arc<tokio::sync::Mutex<()>>,
    ) -> io::Result<Serving> {
        let mut request = match KafkaRequest::parse(frame).map_err(io::Error::other)? {
            ParsedRequest::Request(request) => request,
            ParsedRequest::UnknownVersions { correlation } => {
                return Ok(Reply::ready(unknown_versions(correlation).map_err(io::Error::other)?));
            }
            ParsedRequest::Unsupported { key, version } => {
                return Err(io::Error::other(format!("request {key} is not supported in version {version}")));
            }
        };
        if let bytes @ 1.. = decoded_size::estimate(request.key, request.version, &request.body) {
            memory.grow_by(bytes).map_err(refused)?;
        }
        let answer = match request.key {
            ApiKey::ApiVersions => Some(request.response(|out, version| versions().write(out, version))),
            ApiKey::SaslHandshake => {
                let body = SaslHandshakeRequestData::read(&mut request.body, request.version);
                let (mechanism, response) = handshake(&body.map_err(io::Error::other)?);
                lock(authentication).mechanism = mechanism;
                Some(request.response(|out, version| response.write(out, version)))
            }
            ApiKey::SaslAuthenticate => {
                let body = SaslAuthenticateRequestData::read(&mut request.body, request.version);
                let response = self.authenticate(&body.map_err(io::Error::other)?, authentication).await;
                Some(request.response(|out, version| response.write(out, version)))
            }
            _ => None,
        };
        if let Some(answer) = answer {
            return Ok(Reply::ready(answer.map_err(io::Error::other)?));
        }
        let token = lock(authentication).token.clone();
        let Session { broker, mut resources, .. } = self.admit(&token).await.map_err(refused)?;
        let context = KafkaContext {
            service: Arc::clone(&self.service),
            broker: broker.map_err(refused)?,
            client: self.client.remote,
            client_id: std::mem::take(&mut request.client_id),
            coordinators: Arc::clone(&self.coordinators),
            gateway: self.gateway(&mut lock(authentication)),
        };
        let upload = match request.key {
            ApiKey::Produce => {
                let upload = Upload::read(&context.broker.caller, &mut request).await;
                Some(upload.map_err(io::Error::other)?)
            }
            _ => None,
        };
        Ok(Box::pin(async move {
            let (service, label, began) = (Arc::clone(&context.service), request.label(), request.began);
            let turn = if has_turn(request.key) { Some(turns.lock_owned().await) } else { None };
            // Other requests may follow while a consumer waits for the rebalance.
            let _turn = turn.filter(|_| request.key != ApiKey::JoinGroup);
            let bytes = match upload {
                Some(upload) => request.produce(context, upload).await?,
                None => {
                    let served = request.serve(context, &mut resources.memory).await;
                    Some(served.map_err(io::Error::other)?)
                }
            };
            service.node.metrics().http.request_ended(label, 200, began.elapsed());
            resources.memory = resources.memory.waiting_for_client();
            Ok(Reply { bytes, _resources: Some((resources, memory)) })
        }))
    }

    fn gateway(&self, authentication: &mut Authentication) -> Option<Arc<Gateway>> {
        let SharedAddress { host, port, tls } = self.shared_address.as_ref()?;
        let Authentication { token, gateway, .. } = authentication;
        if gateway.as_ref().is_none_or(|gateway| !gateway.has_token(token)) {
            let tls = TlsConnector::from(Arc::clone(tls));
            *gateway = Some(Arc::new(Gateway::new(host, *port, tls, token.clone())));
        }
        gateway.clone()
    }

    /// Admits a request. While its client exceeds a limit, the connection waits, as Kafka's clients expect.
    async fn admit(&self, token: &[u8]) -> Result<Session, Problem> {
        let deadline = Instant::now() + ADMISSION_TIMEOUT;
        loop {
            let problem = match self.service.admit(token, &self.client).await {
                Ok(session) => return Ok(session),
                Err(problem) => problem,
            };
            let delay = match problem.code {
                Code::TooManyRequests | Code::Overloaded | Code::NotReady => problem.retry_after_ms,
                _ => None,
            };
            let Some(delay) = delay.map(Duration::from_millis) else { return Err(problem) };
            if Instant::now() + delay > deadline {
                return Err(problem);
            }
            sleep(delay).await;
        }
    }

    async fn authenticate(
        &self,
        request: &SaslAuthenticateRequestData,
        authentication: &Mutex<Authentication>,
    ) -> SaslAuthenticateResponseData {
        let refuse = |code: ErrorCode, message: String| {
            SaslAuthenticateResponseData::default()
                .with_error_code(code.into())
                .with_error_message(Some(message.into()))
        };
        let Some(mechanism) = lock(authentication).mechanism else {
            return refuse(ErrorCode::IllegalSaslState, "no SASL mechanism was chosen before".into());
        };
        let Some(token) = mechanism.token(&request.auth_bytes) else {
            return refuse(ErrorCode::SaslAuthenticationFailed, "the message has no token".into());
        };
        match self.admit(token).await {
            Ok(session) => {
                lock(authentication).token = token.to_vec();
                // Clients send a new token before this time has passed.
                let lifetime_ms = session.caller.lifetime().map_or(0, |lifetime| lifetime.as_millis());
                SaslAuthenticateResponseData::default()
                    .with_session_lifetime_ms(i64::try_from(lifetime_ms).unwrap_or(i64::MAX))
            }
            Err(problem) => refuse(ErrorCode::SaslAuthenticationFailed, problem.detail.into()),
        }
    }
}

/// Whether a request for a group is served after earlier ones of its connection.
fn has_turn(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::OffsetCommit
            | ApiKey::OffsetDelete
            | ApiKey::OffsetFetch
            | ApiKey::JoinGroup
            | ApiKey::LeaveGroup
            | ApiKey::ConsumerGroupHeartbeat
    )
}

fn lock(authentication: &Mutex<Authentication>) -> MutexGuard<'_, Authentication> {
    authentication.lock().unwrap_or_else(PoisonError::into_inner)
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
