//! The publish stream ([`hcube_api::stream`]): one connection that carries many batches and their acknowledgements.
//!
//! Batches are appended in the order of their arrival, and acknowledged when they are committed. A stream saves the HTTP
//! headers, and the additional connections that concurrent batches would need over HTTP/1.1.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use hcube_api::messages::PublishRequest;
use hcube_api::stream::{FrameReader, PROTOCOL, Publish, PublishResult, StreamAck};
use hcube_api::{Code, Problem};
use hcube_core::topic::Name;
use hcube_metadata::TypedSettings;
use http::header::{CONNECTION, UPGRADE};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use hyper::upgrade::OnUpgrade;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, WriteHalf};
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::timeout;

use super::body::{Response, receive_timeout};
use super::context::{ConnectionContext, PublishStream};
use super::record::RequestRecord;
use super::response;
use super::upgrade::into_socket;
use crate::service::Service;
use crate::service::access::caller::PUBLISH;
use crate::service::broker::BrokerClient;
use crate::service::cluster::phase::{Phase, closed};
use crate::service::limits::ConnectionRequest;
use crate::service::limits::blocking::run_blocking;
use crate::service::publish::append::{OrderedAppender, publish_target};
use crate::service::publish::key_layout::announce_strays;
use crate::service::socket::{ClientSocket, WRITE_TIMEOUT};

/// The stream is not read while this many of its batches are in flight.
const IN_FLIGHT_MAX: usize = 1024;
/// The stream is not read while batches with this many bytes are in flight.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;
/// An incomplete frame reserves memory once more than this many of its bytes have arrived.
const UNRESERVED_BYTES_MAX: usize = 64 << 10;
/// After this many bytes of batches the stream yields, so that the core can run on the same thread.
const YIELD_BYTES: usize = 256 << 10;
/// A stream without a batch in flight is closed when its client sends nothing for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Responds to a request for a stream with `101`. The connection's task then runs [`PublishStream::run`].
///
/// # Errors
/// `invalid-argument` without the protocol's name, or over HTTP/2.
pub(super) fn upgrade(
    service: &Arc<Service>,
    context: &ConnectionContext,
    broker: BrokerClient,
    request: ConnectionRequest,
    parts: &Parts,
) -> Result<Response, Problem> {
    let has_protocol = parts.headers.get(UPGRADE).is_some_and(|name| name.as_bytes() == PROTOCOL.as_bytes());
    let upgrade = parts.extensions.get::<OnUpgrade>().cloned().filter(|_| has_protocol);
    let Some(upgrade) = upgrade else {
        let detail = format!("a publish stream needs HTTP/1.1 and the header `Upgrade: {PROTOCOL}`");
        return Err(Problem::invalid(detail));
    };
    let (service, connection) = (Arc::clone(service), context.client.clone());
    // An idle stream costs about as much as a subscription.
    let permit = connection.limits.subscription(0, broker.caller.tenant())?;
    let record = RequestRecord::publish_stream(parts, connection.remote);
    let stream =
        PublishStream { service, broker, connection, record, upgrade, _request: request, _permit: permit };
    context
        .stream
        .set(stream)
        .map_err(|_| Problem::invalid("this connection is already upgraded to a publish stream"))?;
    let mut response = response::empty(StatusCode::SWITCHING_PROTOCOLS);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    response.headers_mut().insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
    Ok(response)
}

/// The outcome of a batch, and the bytes of its frame.
type Completed = (PublishResult, usize);

impl PublishStream {
    /// Serves the stream until the client closes it or the node shuts down.
    pub async fn run(self, phases: watch::Receiver<Phase>) {
        if let Err(error) = self.serve_on_core(phases).await {
            tracing::debug!(%error, "publish stream closed");
        }
    }

    /// Moves the socket to the core's thread, so that a batch reaches the core without a thread wake-up.
    async fn serve_on_core(mut self, phases: watch::Receiver<Phase>) -> io::Result<()> {
        let upgraded = (&mut self.upgrade).await.map_err(io::Error::other)?;
        let (mut socket, received) = into_socket(upgraded)?;
        let core = self.broker.handle.core().clone();
        socket.move_to(&core)?;
        let served = core.run(async move { self.serve(socket, &received, phases).await });
        served.await.unwrap_or(Err(io::ErrorKind::ConnectionAborted.into()))
    }

    async fn serve(
        &self,
        socket: ClientSocket,
        received: &[u8],
        mut phases: watch::Receiver<Phase>,
    ) -> io::Result<()> {
        let (mut reader, mut writer) = tokio::io::split(socket);
        let mut reader = received.chain(&mut reader);
        let appender = OrderedAppender::new();
        let mut frames = FrameReader::default();
        let mut in_flight = FuturesUnordered::new();
        let (mut bytes, mut bytes_since_yield) = (0, 0);
        let mut is_reading = true;
        let mut out = Vec::new();
        let in_flight_max = IN_FLIGHT_MAX.min(self.service.config.connection_requests_max);
        // The memory of the incomplete frame, and the time at which its first byte arrived.
        let mut memory = None;
        let mut begun: Option<Instant> = None;
        // Set while that frame needs the memory of the batches in flight.
        let mut lacks_memory = false;
        // Set while the client's tenant has exceeded its rate, also with earlier connections.
        let mut resume_at = self.connection.limits.rates.delay_stream(&self.broker, 0, 0);
        while is_reading || !in_flight.is_empty() {
            let has_room = in_flight.len() < in_flight_max
                && bytes < IN_FLIGHT_BYTES_MAX
                && resume_at.is_none()
                && !lacks_memory;
            if !has_room {
                // The client cannot send while this peer does not read, so its timeout starts again.
                begun = begun.map(|_| Instant::now());
            }
            let frame_timeout = receive_timeout(frames.buffered_bytes());
            let read_timeout =
                begun.map_or(IDLE_TIMEOUT, |since| frame_timeout.saturating_sub(since.elapsed()));
            tokio::select! {
                biased;
                () = closed(&mut phases), if is_reading => is_reading = false,
                Some(completed) = in_flight.next(), if !in_flight.is_empty() => {
                    let mut next: Option<Completed> = Some(completed);
                    // One write acknowledges all batches that are complete.
                    while let Some((outcome, frame_bytes)) = next {
                        outcome.write(&mut out);
                        bytes -= frame_bytes;
                        next = in_flight.next().now_or_never().flatten();
                    }
                    timeout(WRITE_TIMEOUT, send(&mut writer, &out)).await??;
                    out.clear();
                    lacks_memory = false;
                }
                () = sleep_until(resume_at), if is_reading && resume_at.is_some() => {
                    resume_at = self.connection.limits.rates.delay_stream(&self.broker, 0, 0);
                }
                read = timeout(read_timeout, reader.read_buf(frames.read_buffer())), if is_reading && has_room => match read {
                    Ok(Ok(0)) => is_reading = false,
                    // A client may wait for acknowledgements without sending anything.
                    Err(_elapsed) => is_reading = begun.is_none() && !in_flight.is_empty(),
                    Ok(read) => {
                        read?;
                        let (batches, bytes_before) = (in_flight.len(), bytes);
                        while let Some(frame) = frames.next_frame().map_err(io::Error::other)? {
                            bytes += frame.len();
                            bytes_since_yield += frame.len();
                            // The batch has a reservation of its own.
                            (memory, begun) = (None, None);
                            in_flight.push(self.publish(appender, frame).await);
                        }
                        let (batches, received) = (in_flight.len() - batches, bytes - bytes_before);
                        resume_at = self.connection.limits.rates.delay_stream(&self.broker, batches, received);
                        if bytes_since_yield > YIELD_BYTES {
                            bytes_since_yield = 0;
                            yield_now().await;
                        }
                        if frames.buffered_bytes() > 0 {
                            begun = begun.or_else(|| Some(Instant::now()));
                        }
                        if frames.buffered_bytes() > UNRESERVED_BYTES_MAX {
                            let memory = memory.get_or_insert_with(|| self.connection.request_memory().waiting_for_client());
                            if let Err(full) = memory.grow(frames.buffered_bytes()) {
                                if in_flight.is_empty() {
                                    return Err(io::Error::other(full.to_string()));
                                }
                                lacks_memory = true;
                            }
                        }
                    }
                },
            }
        }
        writer.shutdown().await
    }

    /// Sends the batch of a frame to the core, and returns a future for its outcome.
    async fn publish(&self, appender: OrderedAppender, frame: Bytes) -> impl Future<Output = Completed> {
        let (began, frame_bytes) = (Instant::now(), frame.len());
        // The number comes first, so the outcome of an invalid frame can carry it too.
        let number = frame.first_chunk().map_or(0, |number| u32::from_le_bytes(*number));
        let (topic, sent) = match Publish::decode(frame) {
            Ok(publish) => {
                (Some(publish.topic.clone()), self.send_batch(appender, publish, frame_bytes).await)
            }
            Err(error) => (None, Err(Problem::invalid(error.to_string()))),
        };
        async move {
            let result = match sent {
                Ok(ack) => ack.await,
                Err(problem) => Err(problem),
            };
            let status = result.as_ref().map_or_else(Problem::status_code, |_| StatusCode::OK);
            let topic = topic.as_ref().map_or("", Name::as_str);
            self.record.batch_ended(&self.service, &self.broker.caller, topic, status, began);
            (PublishResult { number, result: result.map_err(Box::new) }, frame_bytes)
        }
    }

    async fn send_batch(
        &self,
        appender: OrderedAppender,
        publish: Publish,
        frame_bytes: usize,
    ) -> Result<impl Future<Output = Result<StreamAck, Problem>>, Problem> {
        let resources = self.connection.admit_batch(&self.broker, frame_bytes)?;
        let (topic, settings) = publish_target(&self.broker, &publish.topic, publish.partition).await?;
        let check = |settings| {
            let (batch, limits) = (publish.batch.clone(), self.service.config.publish_limits(&settings));
            // Large batches are checked on another thread, because this one also runs the core.
            run_blocking(frame_bytes, move || PublishRequest::batch(batch, limits))
        };
        let batch = match check(settings).await {
            // The client may have raised the limit through another peer a moment ago.
            Err(problem) if problem.code == Code::MessageTooLarge => {
                let current = Box::pin(self.broker.topic_with_settings(&publish.topic, PUBLISH)).await;
                check(TypedSettings::of(&current.map_err(|_| problem)?.1.annotations)).await?
            }
            batch => batch?,
        };
        announce_strays(&self.broker, &topic, publish.partition, &batch).await?;
        let appended = appender.append(&self.broker, &topic, publish.partition, batch, false, None)?;
        Ok(async move {
            let appended = appended.await?;
            drop(resources);
            let leader = appended.path.last().copied().unwrap_or(self.broker.handle.status().vertex);
            Ok(StreamAck { ack: appended.ack, leader, partitions: appended.partitions })
        })
    }
}

async fn sleep_until(deadline: Option<tokio::time::Instant>) {
    if let Some(deadline) = deadline {
        tokio::time::sleep_until(deadline).await;
    }
}

async fn send(writer: &mut WriteHalf<ClientSocket>, bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    // TLS records that do not fit into the socket are only sent by a flush.
    writer.flush().await
}
