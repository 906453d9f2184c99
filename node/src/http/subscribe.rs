//! Subscriptions: a response that streams new messages as server-sent events or binary frames.
//!
//! A subscription runs inside the response body: hyper polls it in the connection's task, so a client that stops reading stops
//! the reads.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hcube_api::cursor::Cursor;
use hcube_api::keys::{INDEXING, has_reason};
use hcube_api::media::PullFormat;
use hcube_api::messages::{Message, Start, frames, sse};
use hcube_api::{Problem, headers};
use hcube_metadata::Meta;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderName, HeaderValue};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::body::{Body, Response};
use super::context::RequestContext;
use super::times::Times;
use super::{response, zone};
use crate::service::Service;
use crate::service::access::caller::SUBSCRIBE;
use crate::service::cluster::phase::closed;
use crate::service::error::{holes_unsupported, ill, not_ready, shutting_down, unknown_topic};
use crate::service::reads::keys::watch::WatchState;
use crate::service::reads::reader::TopicReader;
use crate::service::reads::subscription::{
    self, BufferedChunk, Disconnected, StartOffsets, SubscribedChunk, SubscriptionMemory,
};

const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// An ill peer serves a subscription for this long, because its client may have no other peer.
const ILL_SERVICE: Duration = Duration::from_secs(5);
/// The pause before a watch continues to build an index.
const INDEXING_PAUSE: Duration = Duration::from_millis(100);
/// The capacity of the channel for encoded buffers, which the client reads.
const BUFFERS_QUEUED: usize = 2;
/// Events are sent in buffers of about this size.
const BUFFER_BYTES: usize = 64 << 10;
/// Above this many partitions, only the last event of a chunk carries the cursor, because cursors are long.
const CURSOR_PARTITIONS: usize = 16;

/// Starts a subscription. The response begins when the start offset of every partition is known, except for partitions without
/// a leader that start at a known offset or at their earliest record.
///
/// # Errors
/// Those of a pull, before the first event.
pub(super) async fn subscribe(
    context: &RequestContext<'_>,
    reader: TopicReader,
    partitions: Range<u16>,
    start: &Start,
    (format, times): (PullFormat, Times),
    watch: Option<WatchState>,
) -> Result<Response, Problem> {
    let permit = context.connection.limits.subscription(partitions.len(), context.broker.caller.tenant())?;
    let gauge = context.service.node.metrics().http.subscription();
    let mut cursor = match start {
        Start::Cursor(cursor) => cursor.clone(),
        _ => Cursor::new(reader.topic.id),
    };
    let (offsets, path) = subscription::start_offsets(context.service, &reader, partitions, start).await?;
    let reader = TopicReader { skips_deleted: format == PullFormat::Events, ..reader };
    for (partition, offset) in &offsets {
        offset.iter().for_each(|offset| cursor.set(*partition, *offset));
    }
    let (sender, receiver) = mpsc::channel(BUFFERS_QUEUED);
    let dimension = context.broker.view().dimension;
    let service = Arc::clone(context.service);
    let memory = SubscriptionMemory::new(context.connection);
    let holes = match (context.accepts_holes(), context.broker.may_have_holes(&reader.topic)) {
        (true, false) if watch.is_none() => Holes::Undeclared,
        (false, _) if format == PullFormat::BatchStream => Holes::Unsupported,
        _ => Holes::Sent,
    };
    let declares_holes =
        context.broker.may_have_holes(&reader.topic) || holes == Holes::Sent && context.accepts_holes();
    let subscription =
        Subscription { reader, format, times, holes, watch, cursor: cursor.clone(), sender, service, memory };
    let mut response = Response::new(Body::stream(receiver, async move {
        subscription.run(offsets).await;
        drop((permit, gauge));
    }));
    response::set_path(&mut response, &path, dimension);
    response::set(&mut response, HeaderName::from_static(headers::NEXT), &cursor);
    if declares_holes {
        response::declare_holes(&mut response);
    }
    let media_type = HeaderValue::from_static(format.media_type());
    response.headers_mut().insert(CONTENT_TYPE, media_type);
    // Proxies deliver each message at once only if they neither compress nor buffer the response.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// What happens at the first offset without a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holes {
    Sent,
    /// The client checks the offsets, because the topic was not compacted when it began. It has to connect again.
    Undeclared,
    Unsupported,
}

struct Subscription {
    reader: TopicReader,
    /// Events or frames.
    format: PullFormat,
    times: Times,
    holes: Holes,
    watch: Option<WatchState>,
    /// The position after the last message that was sent.
    cursor: Cursor,
    sender: mpsc::Sender<Bytes>,
    service: Arc<Service>,
    memory: SubscriptionMemory,
}

impl Subscription {
    async fn run(mut self, offsets: StartOffsets) {
        let (service, reader) = (Arc::clone(&self.service), self.reader.clone());
        let (memory, is_sorted) = (self.memory.clone(), !self.sends_frames() && self.watch.is_none());
        let (reads, chunks) = subscription::read(service, memory, reader, offsets, is_sorted);
        // The first buffer tells the client that the subscription works, and where it starts.
        let first = if self.sends_frames() { self.keep_alive() } else { sse::start(&self.cursor).into() };
        if self.sender.send(first).await.is_err() {
            return;
        }
        if let Ok(problem) = self.relay(chunks, reads).await {
            let mut last = Vec::new();
            let write = if self.sends_frames() { frames::write_problem } else { sse::write_problem };
            write(&mut last, &problem);
            let _disconnected = self.sender.send(last.into()).await;
        }
    }

    fn sends_frames(&self) -> bool {
        self.format == PullFormat::BatchStream
    }

    fn keep_alive(&self) -> Bytes {
        Bytes::from_static(if self.sends_frames() { frames::KEEP_ALIVE } else { sse::KEEP_ALIVE })
    }

    /// Sends the chunks of `reads` until the subscription ends. Returns the reason, which is sent last.
    async fn relay(
        &mut self,
        mut chunks: mpsc::Receiver<SubscribedChunk>,
        reads: impl Future<Output = Result<(), Disconnected>>,
    ) -> Result<Problem, Disconnected> {
        if let Some(Err(problem)) = self.watch.as_ref().map(WatchState::check_start) {
            return Ok(problem);
        }
        self.send_caught_up().await?;
        let mut keep_alive = interval(KEEP_ALIVE_INTERVAL);
        keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let handle = self.reader.broker.handle.clone();
        let topic = Arc::clone(&self.reader.topic);
        let reads_all = self.cursor.iter().count() == usize::from(topic.partitions);
        let has_changed = |meta: &Meta| match meta.topic_by_id(topic.id) {
            Some(known) => reads_all && known.partitions > topic.partitions,
            None => meta.is_topic_gone(topic.id, topic.version),
        };
        let mut changed = std::pin::pin!(handle.wait_for_meta(has_changed));
        let broker = self.reader.broker.clone();
        let mut revoked = std::pin::pin!(broker.revoked(SUBSCRIBE, &topic));
        let mut cut_off = std::pin::pin!(zone::cut_off(&broker));
        let began = Instant::now();
        let mut phases = self.service.phases.clone();
        let mut reads = std::pin::pin!(reads.fuse());
        loop {
            // In this order, a chunk is sent in the poll that reads it. Otherwise it would wait for all other subscriptions.
            let next_chunk = std::future::poll_fn(|context| {
                let _ended = reads.as_mut().poll(context);
                chunks.poll_recv(context)
            });
            tokio::select! {
                            chunk = next_chunk => match chunk {
                                Some(Ok(chunk)) => {
                                    if let Err(problem) = self.send(&chunk).await? {
                                        return Ok(problem);
                                    }
                                    self.send_caught_up().await?;
            if handle.has_bad_links() && self.reader.replica.is_none() && began.elapsed() >= ILL_SERVICE { return Ok(ill()); }
                                    // A watch may have sent nothing.
                                    if self.watch.is_none() {
                                        keep_alive.reset();
                                    }
                                }
                                Some(Err(problem)) => return Ok(problem),
                                None => return Ok(shutting_down()),
                            },
                            _tick = keep_alive.tick() => {
                                self.sender.send(self.keep_alive()).await.map_err(|_| Disconnected)?;
                                if let Err(problem) = self.send_expired().await? {
                                    return Ok(problem);
                                }
                            }
                            problem = &mut revoked => return Ok(problem),
                            problem = &mut cut_off, if self.reader.may_lag => return Ok(problem),
                            meta = &mut changed => return Ok(match meta {
                                Some(meta) if meta.topic_by_id(topic.id).is_some() => {
                                    not_ready("the topic has received partitions; connect again to read them as well")
                                }
                                Some(_) => unknown_topic(&topic.name),
                                None => shutting_down(),
                            }),
                            () = closed(&mut phases) => return Ok(shutting_down()),
                        }
        }
    }

    /// Sends a chunk. Frames are encoded once for all subscriptions. So are events, unless the cursor contains other
    /// partitions. The inner error reports damaged data.
    async fn send(&mut self, buffered: &BufferedChunk) -> Result<Result<(), Problem>, Disconnected> {
        let shared = &buffered.shared;
        let chunk = &shared.chunk;
        if self.holes != Holes::Sent && chunk.first_hole().is_some() {
            let is_undeclared = self.holes == Holes::Undeclared;
            return Ok(Err(if is_undeclared {
                not_ready("the topic is compacted now; connect again")
            } else {
                holes_unsupported(&self.reader.topic.name)
            }));
        }
        if let Some(watch) = &mut self.watch {
            return match watch.examine(&self.reader, chunk, &self.cursor).await {
                Ok(()) => self.send_events(buffered).await,
                Err(problem) => Ok(Err(problem)),
            };
        }
        if self.sends_frames() {
            return match shared.frames() {
                Ok(frames) => Ok(Ok(self.push(buffered, frames).await?)),
                Err(problem) => Ok(Err(problem)),
            };
        }
        if self.times != Times::Leader
            || !self.cursor.iter().map(|(partition, _)| partition).eq([chunk.partition])
        {
            return self.send_events(buffered).await;
        }
        let mut cursor = self.cursor.clone();
        let encode = || {
            let mut events = Vec::new();
            for message in chunk.messages()? {
                cursor.set(message.partition, message.offset + 1);
                sse::write_message(&mut events, &message, Some(&cursor));
            }
            Ok(events.into())
        };
        match shared.events(encode) {
            Ok(events) => self.push(buffered, events).await?,
            Err(problem) => return Ok(Err(problem)),
        }
        self.cursor.set(chunk.partition, shared.end);
        Ok(Ok(()))
    }

    /// Sends a chunk's messages as events with the cursor of this subscription.
    async fn send_events(&mut self, buffered: &BufferedChunk) -> Result<Result<(), Problem>, Disconnected> {
        let mut messages = match self.times.messages(&buffered.shared.chunk) {
            Ok(messages) => messages,
            Err(problem) => return Ok(Err(problem)),
        };
        if let Err(problem) = self.select_watched(&mut messages).await? {
            return Ok(Err(problem));
        }
        let is_short = self.cursor.iter().count() <= CURSOR_PARTITIONS;
        let mut buffer = Vec::new();
        let last = messages.len().saturating_sub(1);
        for (index, message) in messages.iter().enumerate() {
            self.cursor.set(message.partition, message.offset + 1);
            let id = (is_short || index == last).then_some(&self.cursor);
            sse::write_message(&mut buffer, message, id);
            if buffer.len() >= BUFFER_BYTES {
                self.push(buffered, std::mem::take(&mut buffer).into()).await?;
            }
        }
        if !buffer.is_empty() {
            self.push(buffered, buffer.into()).await?;
        }
        self.cursor.set(buffered.shared.chunk.partition, buffered.shared.end);
        Ok(Ok(()))
    }

    /// Keeps the messages that a watch sends, and the connection alive while that takes long.
    async fn select_watched(
        &mut self,
        messages: &mut Vec<Message>,
    ) -> Result<Result<(), Problem>, Disconnected> {
        let keep_alive = self.keep_alive();
        let Some(watch) = &mut self.watch else { return Ok(Ok(())) };
        loop {
            match watch.select(&self.service.keys, &self.reader, messages, &self.cursor).boxed().await {
                Err(problem) if has_reason(&problem, INDEXING) => sleep(INDEXING_PAUSE).await,
                selected => return Ok(selected),
            }
            self.sender.send(keep_alive.clone()).await.map_err(|_| Disconnected)?;
        }
    }

    /// Sends tombstones for the values of a watch that are no longer stored.
    async fn send_expired(&mut self) -> Result<Result<(), Problem>, Disconnected> {
        let Some(watch) = &mut self.watch else { return Ok(Ok(())) };
        let tombstones = match watch.expire(&self.service.keys, &self.reader, &self.cursor).boxed().await {
            Ok(tombstones) => tombstones,
            Err(problem) => return Ok(Err(problem)),
        };
        for tombstone in tombstones {
            let mut event = Vec::new();
            sse::write_message(&mut event, &tombstone, None);
            self.sender.send(event.into()).await.map_err(|_| Disconnected)?;
        }
        self.send_caught_up().await.map(Ok)
    }

    /// Sends the event of a watch that has just caught up.
    async fn send_caught_up(&mut self) -> Result<(), Disconnected> {
        if !self.watch.as_mut().is_some_and(|watch| watch.catches_up(&self.cursor)) {
            return Ok(());
        }
        let mut event = Vec::new();
        sse::write_caught_up(&mut event, &self.cursor);
        self.sender.send(event.into()).await.map_err(|_| Disconnected)
    }

    /// Sends a part of a chunk.
    async fn push(&self, chunk: &BufferedChunk, buffer: Bytes) -> Result<(), Disconnected> {
        self.sender.send(chunk.hold(buffer)).await.map_err(|_| Disconnected)
    }
}
