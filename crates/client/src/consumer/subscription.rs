//! Reads messages with a subscription: binary frames or server-sent events.

use hcube_api::cursor::Cursor;
use hcube_api::messages::frames::{self, SubscriptionItem};
use hcube_api::messages::sse::{self, MESSAGE, PROBLEM};
use hcube_api::messages::{Message, PullQuery};
use hcube_api::{Code, Problem, headers, media, paths};
use hcube_core::topic::Name;
use reqwest::Response;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::{Duration, Instant};

use super::position::ConsumerPosition;
use super::{Chunk, ChunkSender, poll};
use crate::client::Client;
use crate::endpoints::EndpointUrl;
use crate::error::Error;
use crate::request::ApiRequest;

/// A connection that lasted this long counts as working, even without a message.
const WORKING_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SubscriptionFormat {
    Frames,
    Events,
}

struct SubscriptionReader {
    client: Client,
    format: SubscriptionFormat,
    topic: Name,
    query: PullQuery,
    position: ConsumerPosition,
    chunks: ChunkSender,
    /// Whether the current connection has worked: it delivered messages or lasted for a while. A first keep-alive is not
    /// sufficient, because a peer that cannot read the topic sends one as well.
    has_worked: bool,
    /// Whether the client has a zone, and the current connection does not go to its peer there.
    is_outside_zone: bool,
}

/// Why a subscription ended.
enum SubscriptionEnd {
    /// The consumer was dropped.
    ConsumerDropped,
    /// The peer, or a proxy before it, does not support the format.
    Unsupported,
    /// A peer in the zone of the client may work again.
    ReturnsToZone,
    Failed(Error),
}

impl From<Error> for SubscriptionEnd {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Reads until the consumer is dropped or retries are exhausted. Falls back to polls if frames are not supported.
pub(super) async fn run(
    client: Client,
    topic: Name,
    query: PullQuery,
    position: ConsumerPosition,
    format: SubscriptionFormat,
    chunks: ChunkSender,
) {
    let mut reader = SubscriptionReader {
        client,
        format,
        topic,
        query,
        position,
        chunks,
        has_worked: false,
        is_outside_zone: false,
    };
    match reader.run().await {
        SubscriptionEnd::ConsumerDropped | SubscriptionEnd::ReturnsToZone => {}
        SubscriptionEnd::Unsupported => {
            let SubscriptionReader { client, topic, query, position, chunks, .. } = reader;
            poll::run(client, topic, query, position, chunks).await;
        }
        SubscriptionEnd::Failed(error) => _ = reader.chunks.send(Err(error)).await,
    }
}

impl SubscriptionReader {
    /// Subscribes, and after each failure resumes at the current position.
    async fn run(&mut self) -> SubscriptionEnd {
        let client = self.client.clone();
        let retry_timeout = client.inner.config.retry_timeout;
        let mut attempts = client.attempts(retry_timeout);
        loop {
            let zone_peer = client.zone.as_ref().and_then(|zone| zone.peer(&client.inner.directory, None));
            attempts.prefer = zone_peer.as_ref().map(|(vertex, _)| *vertex);
            let endpoint = attempts.endpoint();
            let is_inside = zone_peer.as_ref().is_some_and(|(_, url)| *url == endpoint);
            self.is_outside_zone = client.zone.is_some() && !is_inside;
            self.has_worked = false;
            let end = match client.open(&self.request(), &endpoint).await {
                Ok(response) => self.read(response, &endpoint).await,
                Err(error) if self.is_unsupported(&error) => SubscriptionEnd::Unsupported,
                Err(error) => SubscriptionEnd::Failed(error),
            };
            let error = match end {
                SubscriptionEnd::Failed(error) => error,
                SubscriptionEnd::ReturnsToZone => {
                    attempts = client.attempts(retry_timeout);
                    continue;
                }
                end => return end,
            };
            if let (Some(zone), Some(vertex), true) = (&client.zone, attempts.prefer, is_inside) {
                zone.avoid(vertex);
            }
            client.record_result(&endpoint, true, Some(&error));
            if self.has_worked {
                // The retry timeout starts again.
                attempts = client.attempts(retry_timeout);
            }
            if let Err(error) = attempts.failed(&endpoint, error).await {
                if self.may_work_by_polls(&error) {
                    return SubscriptionEnd::Unsupported;
                }
                if !client.may_repeat(&error) {
                    return SubscriptionEnd::Failed(error);
                }
                attempts = client.attempts(retry_timeout);
            }
        }
    }

    /// Whether the peer is an older version without frames. An explicit choice of events has no fallback.
    fn is_unsupported(&self, error: &Error) -> bool {
        self.format == SubscriptionFormat::Frames && error.code() == Some(Code::NotAcceptable)
    }

    /// Whether polls may work although the subscription failed. Peers accept fewer subscriptions than polls, and some
    /// proxies buffer a response until it is complete.
    fn may_work_by_polls(&self, error: &Error) -> bool {
        let last = if let Error::RetriesExhausted { last, .. } = error { last } else { error };
        let is_buffered = matches!(last, Error::Timeout { .. }) && !self.has_worked;
        self.format == SubscriptionFormat::Frames && (is_buffered || last.code() == Some(Code::Overloaded))
    }

    fn request(&self) -> ApiRequest {
        let path = paths::messages(&self.topic);
        let target = match self.query.partition {
            Some(partition) => format!("{path}?partition={partition}"),
            None => path,
        };
        // Not the last event ID that was received, because not every message has one.
        let cursor = self.position.cursor().to_string();
        let cursor = HeaderValue::try_from(cursor).expect("a cursor is visible ASCII");
        let headers = HeaderMap::from_iter([(HeaderName::from_static(headers::LAST_EVENT_ID), cursor)]);
        let format = match self.format {
            SubscriptionFormat::Frames => media::BATCH_STREAM,
            SubscriptionFormat::Events => media::EVENT_STREAM,
        };
        let request = ApiRequest::get(target).accept(format).accept_holes().headers(headers);
        match &self.client.zone {
            Some(zone) => zone.mark(request),
            None => request,
        }
    }

    /// Reads a subscription until its connection ends.
    async fn read(&mut self, mut response: Response, endpoint: &EndpointUrl) -> SubscriptionEnd {
        let started = Instant::now();
        self.position.allows_holes = response.headers().contains_key(headers::HOLES);
        let mut is_idle = true;
        let mut decoder = SubscriptionDecoder::new(self.format);
        loop {
            let chunk = match self.client.next_chunk(&mut response, endpoint, is_idle).await {
                Err(error) => return error.into(),
                Ok(None) => {
                    let reason = "the peer ended the subscription".to_owned();
                    return Error::Disconnected { endpoint: endpoint.to_string(), reason }.into();
                }
                Ok(Some(chunk)) => chunk,
            };
            self.has_worked |= started.elapsed() >= WORKING_AFTER;
            // A subscription may last for days.
            self.client.refresh_members();
            let received = match decoder.push(&chunk, self.position.cursor()) {
                Ok(received) => received,
                Err(reason) => return invalid_response(endpoint, reason).into(),
            };
            is_idle = [frames::KEEP_ALIVE, sse::KEEP_ALIVE].contains(&&chunk[..]);
            if let Err(end) = self.forward(received, endpoint).await {
                return end;
            }
            if self.is_outside_zone && started.elapsed() >= WORKING_AFTER && self.has_zone_peer() {
                return SubscriptionEnd::ReturnsToZone;
            }
        }
    }

    fn has_zone_peer(&self) -> bool {
        self.client.zone.as_ref().is_some_and(|zone| zone.peer(&self.client.inner.directory, None).is_some())
    }

    async fn forward(&mut self, received: Received, endpoint: &EndpointUrl) -> Result<(), SubscriptionEnd> {
        let Received { messages, problem } = received;
        let messages =
            self.position.advance(messages).map_err(|gap| invalid_response(endpoint, gap.to_string()))?;
        if !messages.is_empty() {
            self.has_worked = true;
            let after = self.position.cursor().clone();
            self.chunks
                .send(Ok(Chunk { messages, after }))
                .await
                .map_err(|_| SubscriptionEnd::ConsumerDropped)?;
        }
        problem.map_or(Ok(()), |problem| Err(SubscriptionEnd::Failed(problem.into())))
    }
}

/// Decoded part of a subscription.
#[derive(Default)]
struct Received {
    messages: Vec<Message>,
    /// The problem that ended the subscription.
    problem: Option<Problem>,
}

enum SubscriptionDecoder {
    Frames(frames::FrameDecoder),
    Events(sse::EventDecoder),
}

impl SubscriptionDecoder {
    fn new(format: SubscriptionFormat) -> Self {
        match format {
            SubscriptionFormat::Frames => Self::Frames(frames::FrameDecoder::default()),
            SubscriptionFormat::Events => Self::Events(sse::EventDecoder::default()),
        }
    }

    /// Adds received bytes and returns the messages that they complete. Messages before `position` are skipped.
    fn push(&mut self, chunk: &[u8], position: &Cursor) -> Result<Received, String> {
        let mut received = Received::default();
        match self {
            Self::Frames(decoder) => {
                for item in decoder.push(chunk).map_err(|error| error.to_string())? {
                    match item {
                        SubscriptionItem::Batch(frame) => {
                            let from = position.get(frame.partition).unwrap_or(0);
                            let mut messages = frame.messages(from).map_err(|error| error.to_string())?;
                            if received.messages.is_empty() {
                                received.messages = messages;
                            } else {
                                received.messages.append(&mut messages);
                            }
                        }
                        SubscriptionItem::Problem(problem) => received.problem = Some(problem),
                    }
                }
            }
            Self::Events(decoder) => {
                for event in decoder.push(chunk).map_err(|error| error.to_string())? {
                    let parsed =
                        match event.event.as_str() {
                            MESSAGE => serde_json::from_str(&event.data)
                                .map(|message| received.messages.push(message)),
                            PROBLEM => serde_json::from_str(&event.data)
                                .map(|problem| received.problem = Some(problem)),
                            // An event of a newer version.
                            _ => Ok(()),
                        };
                    parsed.map_err(|error| error.to_string())?;
                }
            }
        }
        Ok(received)
    }
}

fn invalid_response(endpoint: &EndpointUrl, reason: String) -> Error {
    Error::InvalidResponse { endpoint: endpoint.to_string(), reason }
}
