//! Configuration of a consumer.

use std::collections::VecDeque;
use std::time::Duration;

use hcube_api::cursor::Cursor;
use hcube_api::messages::{PullQuery, Start};
use hcube_core::topic::Name;
use tokio::sync::mpsc;

use super::position::ConsumerPosition;
use super::subscription::{self, SubscriptionFormat};
use super::{Consumer, poll};
use crate::client::Client;
use crate::error::Error;

/// Number of responses that are buffered for the caller.
const CHUNKS_BUFFERED: usize = 1;

/// Protocol between consumer and peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Transport {
    /// A subscription with binary frames. This is the fastest transport. The consumer uses polls instead if the peer does
    /// not support it, or if it does not follow the topic.
    #[default]
    Frames,
    /// Long polls with binary frames, for networks that interrupt long responses.
    Polls,
    /// A subscription with server-sent events, as browsers use it.
    Events,
}

/// Configures a [`Consumer`]; see [`Client::consumer`].
#[derive(Debug, Clone)]
#[must_use]
pub struct ConsumerBuilder {
    client: Client,
    topic: Name,
    partition: Option<u16>,
    start: Option<Start>,
    transport: Transport,
    follow: bool,
    query: PullQuery,
}

impl Client {
    /// Configures a consumer for an existing topic.
    pub fn consumer(&self, topic: &Name) -> ConsumerBuilder {
        ConsumerBuilder {
            client: self.clone(),
            topic: topic.clone(),
            partition: None,
            start: None,
            transport: Transport::default(),
            follow: true,
            query: PullQuery { limit: 5_000, wait_ms: 20_000, ..PullQuery::default() },
        }
    }
}

impl ConsumerBuilder {
    /// Reads a single partition. Defaults to all partitions.
    pub fn partition(mut self, partition: u16) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the start position. Defaults to the earliest message.
    pub fn from(mut self, start: Start) -> Self {
        self.start = Some(start);
        self
    }

    /// Sets the transport. Defaults to [`Transport::Frames`].
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Sets whether to wait for new messages at the end of the topic. Defaults to true. Otherwise the consumer ends there.
    pub fn follow(mut self, follow: bool) -> Self {
        self.follow = follow;
        self
    }

    /// Sets how long a poll waits for a message, up to 30 s. Defaults to 20 s.
    pub fn wait(mut self, wait: Duration) -> Self {
        let ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        self.query.wait_ms = ms.clamp(1, PullQuery::WAIT_MS_MAX);
        self
    }

    /// Sets the approximate number of messages per poll, 1 to 10,000. Defaults to 5,000. Batches are not split.
    pub fn limit(mut self, messages: u32) -> Self {
        self.query.limit = messages.clamp(1, PullQuery::LIMIT_MAX);
        self
    }

    /// Sets the maximum size of a poll response in bytes, up to 8 MiB. Defaults to 1 MiB. A larger message is returned
    /// alone.
    pub fn max_bytes(mut self, bytes: u32) -> Self {
        self.query.max_bytes = bytes.clamp(1, PullQuery::MAX_BYTES_MAX);
        self
    }

    /// Resolves the start position and starts to read. Messages that are published after this call returns are never
    /// missed, even with [`Start::Latest`].
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-partition`, `invalid-cursor`, `offset-out-of-range`; see [`Error`].
    pub async fn build(self) -> Result<Consumer, Error> {
        let start = self.start.clone().unwrap_or(Start::Earliest);
        let cursor = self.client.resolve_start(&self.topic, self.partition, start).await?;
        self.client.know_members().await;
        Ok(self.spawn(cursor))
    }

    /// Not async, so that the task is compiled once, in this crate.
    fn spawn(self, cursor: Cursor) -> Consumer {
        let Self { client, topic, partition, transport, follow, mut query, .. } = self;
        let (sender, chunks) = mpsc::channel(CHUNKS_BUFFERED);
        let position = ConsumerPosition::new(cursor.clone());
        query.partition = partition;
        let format = match transport {
            Transport::Frames => Some(SubscriptionFormat::Frames),
            Transport::Events => Some(SubscriptionFormat::Events),
            Transport::Polls => None,
        };
        let task = if let Some(format) = format.filter(|_| follow) {
            tokio::spawn(subscription::run(client, topic, query, position, format, sender))
        } else {
            query.wait_ms = if follow { query.wait_ms } else { 0 };
            tokio::spawn(poll::run(client, topic, query, position, sender))
        };
        Consumer { chunks, task, messages: VecDeque::new(), received: cursor.clone(), cursor, error: None }
    }
}
