//! Bodies of requests and responses.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use hcube_api::{Code, Problem};
use http::header::EXPECT;
use http::request::Parts;
use http::{HeaderMap, StatusCode, Version};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::content_encoding;
use super::error::ServeError;
use crate::service::access::admission::{ClientConnection, RequestResources};
use crate::service::access::connection::ConnectionState;
use crate::service::limits::memory::Reservation;
use crate::service::limits::{ConnectionRequest, RequestPermit};

/// A client has this long to send its body, and longer while it sends at least [`BYTES_PER_SECOND_MIN`].
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
const BYTES_PER_SECOND_MIN: u64 = 1024;
/// A client with `Expect: 100-continue` has this long to begin its body over HTTP/2, where hyper cannot send `100`. Most
/// clients wait for a second and then send it. The others repeat the request after `417`, or show it.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(2);
/// Responses are written to the socket in chunks of at most this size. A client must read one of them within a timeout
/// (see [`ConnectionState::aborted`]), so smaller chunks tolerate slower clients.
const CHUNK_BYTES: usize = 64 << 10;
/// This many bytes of a rejected body are read and discarded. Closing a socket with unread bytes resets the connection,
/// and the client might not receive the response.
const DISCARD_BYTES_MAX: usize = 16 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Response = http::Response<Body>;

/// The body of a request.
pub(super) type RequestBody = axum::body::Body;

/// The body of a response.
#[derive(Debug, Default)]
pub struct Body {
    source: BodySource,
    /// The part of the last buffer that is not written to the socket yet.
    rest: Bytes,
    guard: Option<Arc<ResponseGuard>>,
}

/// Resources that a response uses until its last byte is written to the socket.
#[derive(Debug)]
pub(super) struct ResponseGuard {
    connection: Arc<ConnectionState>,
    _connection_request: Option<ConnectionRequest>,
    _request: Option<RequestPermit>,
    _memory: Option<Reservation>,
}

impl ResponseGuard {
    /// Keeps the request counted as in flight, at its connection and at its port, and keeps the memory reserved.
    pub fn new(
        connection: &Arc<ConnectionState>,
        connection_request: Option<ConnectionRequest>,
        request: Option<RequestPermit>,
        memory: Option<Reservation>,
    ) -> Self {
        Self {
            connection: Arc::clone(connection),
            _connection_request: connection_request,
            _request: request,
            _memory: memory.map(Reservation::waiting_for_client),
        }
    }
}

/// Keeps the resources of a request in use until its response is sent.
///
/// # Errors
/// `too-many-requests` and `overloaded` without memory for the response. If the request may have changed something, its
/// response is sent anyway.
pub(super) fn with_resources(
    response: Response,
    connection: &ClientConnection,
    resources: RequestResources,
    is_safe: bool,
) -> Result<Response, Problem> {
    let RequestResources { connection: connection_request, port, mut memory } = resources;
    let (permit, memory) = match response.body().len() {
        Some(length) => {
            if is_safe {
                memory.grow_for_messages(length)?;
            } else {
                memory.grow_unchecked(length);
            }
            (Some(port), Some(memory))
        }
        // Subscriptions have their own limit, and count as requests of their connection only.
        None => (None, None),
    };
    let guard = ResponseGuard::new(&connection.state, Some(connection_request), permit, memory);
    Ok(response.map(|body| body.with_guard(guard)))
}

/// A chunk of a response that the client has not read yet.
struct UnreadChunk {
    bytes: Bytes,
    guard: Arc<ResponseGuard>,
}

impl AsRef<[u8]> for UnreadChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for UnreadChunk {
    fn drop(&mut self) {
        self.guard.connection.chunk_done();
    }
}

#[derive(Debug)]
enum BodySource {
    /// A complete body, in buffers that need not be concatenated.
    Buffers(VecDeque<Bytes>),
    /// A body that is produced while the client reads.
    Stream(BodyStream),
}

/// Buffers from a future that produces them. The future is polled by the connection's task: with a task of its own, each
/// buffer would cost two wake-ups.
struct BodyStream {
    /// `None` once it has completed.
    producer: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    buffers: mpsc::Receiver<Bytes>,
}

impl std::fmt::Debug for BodyStream {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BodyStream").field("buffers", &self.buffers).finish_non_exhaustive()
    }
}

impl BodyStream {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if let Poll::Ready(buffer) = self.buffers.poll_recv(context) {
            return Poll::Ready(buffer);
        }
        if let Some(producer) = &mut self.producer
            && producer.as_mut().poll(context).is_ready()
        {
            self.producer = None;
        }
        self.buffers.poll_recv(context)
    }
}

impl Default for BodySource {
    fn default() -> Self {
        Self::Buffers(VecDeque::new())
    }
}

impl Body {
    /// A complete body.
    pub(super) fn buffers(buffers: impl IntoIterator<Item = Bytes>) -> Self {
        let buffers = buffers.into_iter().filter(|buffer| !buffer.is_empty()).collect();
        Self { source: BodySource::Buffers(buffers), ..Self::default() }
    }

    /// A body that ends when all senders of `buffers` are dropped. Dropping the body drops the producer.
    pub(super) fn stream(
        buffers: mpsc::Receiver<Bytes>,
        producer: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let producer: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(producer);
        let stream = BodyStream { producer: Some(producer), buffers };
        Self { source: BodySource::Stream(stream), ..Self::default() }
    }

    /// Releases the guard's resources when the body has been sent.
    pub(super) fn with_guard(mut self, guard: ResponseGuard) -> Self {
        self.guard = Some(Arc::new(guard));
        self
    }

    /// The length of a complete body in bytes, or `None` for a stream.
    pub(super) fn len(&self) -> Option<usize> {
        match &self.source {
            BodySource::Buffers(buffers) => {
                Some(self.rest.len() + buffers.iter().map(Bytes::len).sum::<usize>())
            }
            BodySource::Stream(_) => None,
        }
    }
}

impl From<Vec<u8>> for Body {
    fn from(bytes: Vec<u8>) -> Self {
        Self::buffers([bytes.into()])
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            let next = match &mut self.source {
                BodySource::Buffers(buffers) => buffers.pop_front(),
                BodySource::Stream(stream) => ready!(stream.poll_next(context)),
            };
            let Some(buffer) = next else { return Poll::Ready(None) };
            self.rest = buffer;
        }
        let length = self.rest.len().min(CHUNK_BYTES);
        let bytes = self.rest.split_to(length);
        let chunk = match &self.guard {
            Some(guard) => {
                guard.connection.chunk_queued();
                Bytes::from_owner(UnreadChunk { bytes, guard: Arc::clone(guard) })
            }
            None => bytes,
        };
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && matches!(&self.source, BodySource::Buffers(buffers) if buffers.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        self.len().map_or_else(SizeHint::default, |length| SizeHint::with_exact(length as u64))
    }
}

/// The complete body of a request, and the memory that is reserved for it.
#[derive(Debug)]
pub(super) struct ReceivedBody {
    pub bytes: Bytes,
    pub memory: Reservation,
}

/// The time that a client has to send its whole body, given the bytes that have arrived so far.
pub(super) fn receive_timeout(received_bytes: usize) -> Duration {
    BODY_TIMEOUT + Duration::from_secs(received_bytes as u64 / BYTES_PER_SECOND_MIN)
}

/// Reads and decompresses a request's body.
///
/// # Errors
/// `too_large` above `limit` bytes, `overloaded` without memory for the body, those of [`content_encoding`], and
/// [`ServeError::Disconnect`] if the client is gone or too slow.
pub(super) async fn read(
    mut body: RequestBody,
    parts: &Parts,
    limit: usize,
    too_large: Code,
    memory: Reservation,
) -> Result<ReceivedBody, ServeError> {
    let exceeded = || Problem::new(too_large, format!("the request body exceeds the limit of {limit} bytes"));
    let headers = &parts.headers;
    let encodings = content_encoding::encodings(headers);
    let has_encoding = encodings.as_ref().is_ok_and(|encodings| !encodings.is_empty());
    let received_max = if has_encoding { content_encoding::encoded_limit(limit) } else { limit };
    let is_too_long = body.size_hint().exact().is_some_and(|length| length > received_max as u64);
    let encodings = match encodings {
        Ok(encodings) if !is_too_long => encodings,
        refused => {
            // With `Expect: 100-continue` the client has not begun to send the body.
            if !headers.contains_key(EXPECT) {
                discard(body);
            }
            return Err(refused.err().unwrap_or_else(exceeded).into());
        }
    };
    let began = Instant::now();
    // Memory is reserved for the bytes that have arrived, not for the length in the header.
    let mut memory = memory.waiting_for_client();
    let mut received = BytesMut::new();
    let expects_continue = parts.version == Version::HTTP_2 && headers.contains_key(EXPECT);
    loop {
        let is_waiting = expects_continue && received.is_empty();
        let timeout = if is_waiting { CONTINUE_TIMEOUT } else { receive_timeout(received.len()) };
        let frame = match timeout_at(began + timeout, body.frame()).await {
            Ok(Some(Ok(frame))) => frame,
            Ok(None) => {
                let (received, memory) = (received.freeze(), memory.received());
                let decoded = content_encoding::decode(received, memory, encodings, limit, too_large).await?;
                return Ok(ReceivedBody { bytes: decoded.0, memory: decoded.1 });
            }
            Err(_elapsed) if is_waiting => return Err(expectation_failed().into()),
            Ok(Some(Err(_))) | Err(_) => return Err(ServeError::Disconnect),
        };
        let Ok(data) = frame.into_data() else { continue };
        let refusal = if received.len() + data.len() > received_max {
            Some(exceeded())
        } else {
            memory.grow(received.len() + data.len()).err()
        };
        if let Some(problem) = refusal {
            discard(body);
            return Err(problem.into());
        }
        received.extend_from_slice(&data);
    }
}

fn expectation_failed() -> Problem {
    let detail = "this peer cannot send `100 Continue` over HTTP/2: repeat the request without `Expect`";
    Problem { status: StatusCode::EXPECTATION_FAILED.as_u16(), ..Problem::invalid(detail) }
}

/// The body of a request over HTTP/2. The part that its handler does not read is discarded: resetting the stream instead
/// makes some clients, such as curl 7.88, report an error in place of the response.
pub(super) struct Http2Body {
    body: Option<Incoming>,
    /// The client only sends the body after it is asked to.
    has_expectation: bool,
}

impl Http2Body {
    pub fn new(body: Incoming, headers: &HeaderMap) -> Self {
        Self { body: Some(body), has_expectation: headers.contains_key(EXPECT) }
    }
}

impl http_body::Body for Http2Body {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match &mut self.body {
            Some(body) => Pin::new(body).poll_frame(context),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl Drop for Http2Body {
    fn drop(&mut self) {
        if let Some(body) = self.body.take()
            && !body.is_end_stream()
            && !self.has_expectation
        {
            discard(RequestBody::new(body));
        }
    }
}

/// Reads and drops the rest of a rejected body while the response is sent.
fn discard(mut body: RequestBody) {
    let task = async move {
        let deadline = Instant::now() + DISCARD_TIMEOUT;
        let mut discarded = 0;
        while let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await {
            discarded += frame.data_ref().map_or(0, Bytes::len);
            if discarded > DISCARD_BYTES_MAX {
                break;
            }
        }
    };
    tokio::spawn(task.boxed());
}
