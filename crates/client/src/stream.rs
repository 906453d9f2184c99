//! Publish streams ([`hcube_api::stream`]): one connection per peer carries the batches of all producers of a client.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use hcube_api::stream::{FrameReader, PROTOCOL, Publish, PublishResult, StreamAck};
use hcube_api::{Code, paths};
use hcube_core::topic::Name;
use reqwest::header::{CONNECTION, HeaderValue, UPGRADE};
use reqwest::{Method, StatusCode, Upgraded};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{Instant, timeout};

use crate::endpoints::EndpointUrl;
use crate::error::Error;
use crate::http::HttpClient;
use crate::liveness::Liveness;
use crate::request::read_problem;

/// A stream is closed after this idle time. The idle timeout of the peer is longer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time until the client tries again to open a stream to a peer that did not support them.
const UNSUPPORTED_FOR: Duration = Duration::from_secs(300);
/// Timeout for the remaining results of a stream that is being closed.
const LAST_RESULTS_TIMEOUT: Duration = Duration::from_secs(30);
/// Batches of at least this size are written directly; smaller ones are copied into one buffer.
const LARGE_BYTES: usize = 16 << 10;
/// Size of the buffer at which small batches are written.
const WRITE_BYTES: usize = 256 << 10;

/// The publish streams of a client.
#[derive(Debug)]
pub(crate) struct Streams {
    http: Arc<HttpClient>,
    by_endpoint: Arc<StreamTable>,
    concurrency: Arc<Concurrency>,
}

type StreamTable = Mutex<BTreeMap<EndpointUrl, StreamState>>;

#[derive(Debug)]
enum StreamState {
    /// Open or connecting.
    Open(StreamHandle),
    /// The peer did not support streams at this time.
    Unsupported(Instant),
}

/// Detects whether several tasks publish concurrently.
///
/// If so, the sender yields once before it writes, so that their next messages share a batch. A single task would only
/// pay for that with another thread wake-up.
#[derive(Debug, Default)]
pub(crate) struct Concurrency {
    batches_in_flight: AtomicUsize,
    is_concurrent: AtomicBool,
}

impl Concurrency {
    /// Records that a batch with this many messages was acknowledged.
    pub(crate) fn batch_acknowledged(&self, messages: usize) {
        if messages > 1 {
            self.is_concurrent.store(true, Ordering::Relaxed);
        }
    }

    /// Whether several tasks published recently.
    pub(crate) fn is_concurrent(&self) -> bool {
        self.is_concurrent.load(Ordering::Relaxed)
    }

    fn start_batch(self: &Arc<Self>) -> InFlightGuard {
        let others = self.batches_in_flight.fetch_add(1, Ordering::Relaxed);
        self.is_concurrent.store(others > 0, Ordering::Relaxed);
        InFlightGuard(Arc::clone(self))
    }
}

/// Counts a batch as in flight until it is dropped.
#[derive(Debug)]
struct InFlightGuard(Arc<Concurrency>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.batches_in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Handle to the task of a stream.
#[derive(Debug, Clone)]
struct StreamHandle {
    queue: mpsc::UnboundedSender<QueuedBatch>,
    /// Number of results received.
    results: Arc<AtomicU64>,
    task: AbortHandle,
    /// The token that the stream was opened with. The peer refuses all batches once it expires.
    authorization: Option<HeaderValue>,
}

#[derive(Debug)]
struct QueuedBatch {
    topic: Name,
    partition: u16,
    batch: Bytes,
    result: ResultSender,
}

type ResultSender = oneshot::Sender<Result<StreamAck, StreamError>>;

/// Batches without a result, by number.
type InFlight = Mutex<BTreeMap<u32, ResultSender>>;

/// Why a batch was not acknowledged.
#[derive(Debug, Clone)]
pub(crate) enum StreamError {
    /// The peer, or a proxy before it, does not support streams.
    Unsupported,
    /// The peer refused the batch, or the connection failed.
    Failed(Error),
}

/// The future result of a batch.
#[derive(Debug)]
pub(crate) struct PendingResult {
    endpoint: EndpointUrl,
    result: oneshot::Receiver<Result<StreamAck, StreamError>>,
    stream: StreamHandle,
    /// Number of results that the stream had received when the batch was sent.
    results_before: u64,
    _in_flight: InFlightGuard,
}

impl PendingResult {
    /// Waits for the result, up to the shorter of the two timeouts, while the peer responds to probes.
    pub(crate) async fn wait(
        self,
        liveness: &Liveness,
        request_timeout: Duration,
        time_left: Duration,
    ) -> Result<StreamAck, StreamError> {
        let endpoint = || self.endpoint.to_string();
        let result_timeout = request_timeout.min(time_left);
        let result = tokio::select! {
            biased;
            result = timeout(result_timeout, self.result) => result,
            silence = liveness.silence(&self.endpoint, Duration::ZERO) => {
                self.stream.task.abort();
                return Err(StreamError::Failed(silence));
            }
        };
        match result {
            Ok(Ok(result)) => result,
            Ok(Err(_closed)) => {
                let reason = "the publish stream was closed".to_owned();
                Err(StreamError::Failed(Error::Disconnected { endpoint: endpoint(), reason }))
            }
            Err(_elapsed) => {
                // A single slow batch does not mean that the peer hangs. Without any result it does.
                let is_silent = self.stream.results.load(Ordering::Relaxed) == self.results_before;
                if time_left >= request_timeout && is_silent {
                    self.stream.task.abort();
                }
                Err(StreamError::Failed(Error::Timeout { endpoint: endpoint(), timeout: result_timeout }))
            }
        }
    }
}

impl Streams {
    pub(crate) fn new(http: Arc<HttpClient>) -> Self {
        Self { http, by_endpoint: Arc::default(), concurrency: Arc::default() }
    }

    /// Queues a batch for a peer. Batches are sent in the order of the calls. Returns `None` if the peer does not support
    /// streams.
    pub(crate) fn send(
        &self,
        endpoint: &EndpointUrl,
        topic: &Name,
        partition: u16,
        batch: Bytes,
    ) -> Option<PendingResult> {
        let (sender, result) = oneshot::channel();
        let mut queued = QueuedBatch { topic: topic.clone(), partition, batch, result: sender };
        loop {
            let stream = self.stream(endpoint)?;
            let results_before = stream.results.load(Ordering::Relaxed);
            match stream.queue.send(queued) {
                Ok(()) => {
                    let (endpoint, _in_flight) = (endpoint.clone(), self.concurrency.start_batch());
                    return Some(PendingResult { endpoint, result, stream, results_before, _in_flight });
                }
                // The stream was closed in the meantime; the next iteration opens another one.
                Err(mpsc::error::SendError(returned)) => queued = returned,
            }
        }
    }

    pub(crate) fn concurrency(&self) -> &Concurrency {
        &self.concurrency
    }

    /// Returns the stream to a peer. Opens one if necessary, which includes the time after a renewal of the token.
    fn stream(&self, endpoint: &EndpointUrl) -> Option<StreamHandle> {
        let authorization = self.http.authorization(endpoint);
        let mut streams = lock(&self.by_endpoint);
        match streams.get(endpoint) {
            Some(StreamState::Open(stream))
                if !stream.queue.is_closed() && stream.authorization == authorization =>
            {
                return Some(stream.clone());
            }
            Some(StreamState::Unsupported(since)) if since.elapsed() < UNSUPPORTED_FOR => return None,
            _ => {}
        }
        // Unbounded, because producers limit their batches in flight.
        let (sender, queue) = mpsc::unbounded_channel();
        let results = Arc::<AtomicU64>::default();
        let task = StreamTask {
            results: Arc::clone(&results),
            concurrency: Arc::clone(&self.concurrency),
            http: Arc::clone(&self.http),
            endpoint: endpoint.clone(),
            streams: Arc::downgrade(&self.by_endpoint),
        };
        let task = tokio::spawn(task.run(queue)).abort_handle();
        let stream = StreamHandle { queue: sender, results, task, authorization };
        streams.insert(endpoint.clone(), StreamState::Open(stream.clone()));
        Some(stream)
    }
}

/// The task that owns the connection of a stream.
struct StreamTask {
    results: Arc<AtomicU64>,
    concurrency: Arc<Concurrency>,
    http: Arc<HttpClient>,
    endpoint: EndpointUrl,
    /// Weak, because the table holds the sender of the queue: the task ends when the client is dropped.
    streams: Weak<StreamTable>,
}

impl StreamTask {
    async fn run(self, mut queue: mpsc::UnboundedReceiver<QueuedBatch>) {
        let error = match self.connect().await {
            Ok(connection) => {
                let ended = self.exchange(connection, &mut queue).await;
                let reason = ended.map_or_else(|error| error.to_string(), |()| CLOSED_BY_PEER.to_owned());
                // Batches that are still queued were not sent.
                StreamError::Failed(Error::Unreachable { endpoint: self.endpoint.to_string(), reason })
            }
            Err(error) => error,
        };
        if let (StreamError::Unsupported, Some(streams)) = (&error, self.streams.upgrade()) {
            lock(&streams).insert(self.endpoint.clone(), StreamState::Unsupported(Instant::now()));
        }
        queue.close();
        while let Some(queued) = queue.recv().await {
            let _ = queued.result.send(Err(error.clone()));
        }
    }

    async fn connect(&self) -> Result<Upgraded, StreamError> {
        let request = self.http.request(Method::GET, &self.endpoint, paths::PUBLISH);
        let request = request.header(CONNECTION, "upgrade").header(UPGRADE, PROTOCOL);
        // No batch has been sent yet, so a lost connection counts as unreachable.
        let unreachable = |error: reqwest::Error| {
            StreamError::Failed(match Error::from_transport(&self.endpoint, &error) {
                Error::Disconnected { endpoint, reason } => Error::Unreachable { endpoint, reason },
                other => other,
            })
        };
        let response = request.send().await.map_err(unreachable)?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return response.upgrade().await.map_err(unreachable);
        }
        if response.status().is_success() {
            return Err(StreamError::Unsupported);
        }
        Err(match read_problem(response, &self.endpoint).await {
            Ok(problem) if means_unsupported(problem.code) => StreamError::Unsupported,
            Ok(problem) => StreamError::Failed(problem.into()),
            Err(error) => StreamError::Failed(error),
        })
    }

    /// Sends queued batches and distributes their results until either side closes the stream.
    async fn exchange(
        &self,
        connection: Upgraded,
        queue: &mut mpsc::UnboundedReceiver<QueuedBatch>,
    ) -> io::Result<()> {
        let (reader, writer) = tokio::io::split(connection);
        let in_flight = InFlight::default();
        let sending = async {
            send_batches(queue, &in_flight, &self.concurrency, writer).await?;
            tokio::time::sleep(LAST_RESULTS_TIMEOUT).await;
            Ok(())
        };
        let ended: io::Result<()> = tokio::select! {
            ended = sending => ended,
            ended = receive_results(&in_flight, &self.results, reader) => ended,
        };
        let reason = ended.as_ref().map_or_else(io::Error::to_string, |()| CLOSED_BY_PEER.to_owned());
        let endpoint = self.endpoint.to_string();
        let error = StreamError::Failed(Error::Disconnected { endpoint, reason });
        for (_, result) in std::mem::take(&mut *lock(&in_flight)) {
            let _ = result.send(Err(error.clone()));
        }
        ended
    }
}

const CLOSED_BY_PEER: &str = "the peer closed the publish stream";

/// Whether the code is the response of a peer or a proxy without support for streams.
fn means_unsupported(code: Code) -> bool {
    matches!(code, Code::NotFound | Code::MethodNotAllowed | Code::InvalidArgument | Code::Unrecognized)
}

/// Returns when the queue is closed or the stream has been idle.
async fn send_batches(
    queue: &mut mpsc::UnboundedReceiver<QueuedBatch>,
    in_flight: &InFlight,
    concurrency: &Concurrency,
    mut writer: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    let mut number = 0_u32;
    loop {
        let mut next = match timeout(IDLE_TIMEOUT, queue.recv()).await {
            Ok(Some(queued)) => Some(queued),
            Ok(None) => break,
            Err(_elapsed) => {
                if lock(in_flight).is_empty() {
                    // The loop continues until the queue is empty, because a batch may have just been added.
                    queue.close();
                }
                continue;
            }
        };
        let mut is_first = true;
        while let Some(QueuedBatch { topic, partition, batch, result }) = next {
            number = number.wrapping_add(1);
            lock(in_flight).insert(number, result);
            let publish = Publish { number, topic, partition, batch };
            buffer.extend_from_slice(&publish.head());
            let is_large = publish.batch.len() >= LARGE_BYTES;
            if !is_large {
                buffer.extend_from_slice(&publish.batch);
            }
            if is_large || buffer.len() >= WRITE_BYTES {
                writer.write_all(&buffer).await?;
                buffer.clear();
            }
            if is_large {
                writer.write_all(&publish.batch).await?;
            }
            next = queue.try_recv().ok();
            if is_first && next.is_none() && concurrency.is_concurrent() {
                // Results arrive together, so other tasks are about to publish too. Yield to share one write with them.
                yield_now().await;
                next = queue.try_recv().ok();
            }
            is_first = false;
        }
        writer.write_all(&buffer).await?;
        buffer.clear();
    }
    writer.shutdown().await
}

/// Returns when the peer closes the stream.
async fn receive_results(
    in_flight: &InFlight,
    results: &AtomicU64,
    mut reader: impl AsyncRead + Unpin,
) -> io::Result<()> {
    let mut frames = FrameReader::default();
    while reader.read_buf(frames.read_buffer()).await? > 0 {
        while let Some(frame) = frames.next_frame().map_err(io::Error::other)? {
            let PublishResult { number, result } = PublishResult::decode(frame).map_err(io::Error::other)?;
            results.fetch_add(1, Ordering::Relaxed);
            if let Some(sender) = lock(in_flight).remove(&number) {
                let _ = sender.send(result.map_err(|problem| StreamError::Failed(Error::Problem(problem))));
            }
        }
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
