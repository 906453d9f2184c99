//! The interface between workloads and systems.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bytes::Bytes;

use crate::servers::Servers;

/// Callback for the payloads of received messages, in the order of the topic.
pub type Each<'a> = &'a mut (dyn FnMut(&[u8]) + Send);

/// Client settings of a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Send each message immediately. For a single message in flight.
    Prompt,
    /// Many callers publish concurrently, and each waits for its acknowledgement.
    Shared,
    /// Large batches, if the client supports them.
    Batched,
    /// Batches at a low rate, for which the client collects messages for 100 ms.
    Steady,
    /// Like `Prompt`, with idempotent retries until the message is acknowledged.
    Idempotent,
}

/// Start position of a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartAt {
    /// The oldest message.
    Earliest,
    /// Behind the newest message.
    Latest,
}

/// How consumers share a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupKind {
    /// They process messages concurrently.
    Queue,
    /// One consumer at a time has the messages of a partition.
    Ordered,
}

/// Starts a system. Each launcher is one column of the report.
pub trait Launcher: Send + Sync {
    type System: System;

    /// Column name.
    fn name(&self) -> &'static str;

    /// Version and settings, for the report.
    fn settings(&self) -> Vec<(String, String)>;

    /// The reason if the system does not take part in a workload.
    fn unsupported(&self, _workload: crate::scale::Workload) -> Option<&'static str> {
        None
    }

    /// Whether its systems have [`System::partitioned_topic`].
    fn has_partitioned_topics(&self) -> bool {
        false
    }

    /// Starts servers with their data in `dir`. They may not be ready yet.
    fn launch(&self, dir: &Path, peers: u16) -> impl Future<Output = Result<Self::System>> + Send;
}

/// A running system.
pub trait System: Send + Sync + 'static {
    /// Publishes to one or more topics.
    type Publisher: PublishClient;
    /// Reads one topic.
    type Reader: ReadClient;
    /// Shares one topic with other workers.
    type Worker: WorkClient;

    fn servers(&self) -> &Servers;

    /// `bootstrap.servers`, if the servers speak Kafka's protocol.
    fn kafka_hosts(&self) -> Option<String> {
        None
    }

    fn started(&self) -> Instant;

    /// Creates topics with one partition and three replicas (one replica with fewer than three servers). Waits until
    /// that is possible.
    fn create_topics(&self, names: &[String]) -> impl Future<Output = Result<()>> + Send;

    /// Fails if the servers do not run with the settings stated in the report.
    fn check_settings(&self) -> impl Future<Output = Result<()>> + Send;

    fn publisher(
        &self,
        topics: &[String],
        mode: Mode,
    ) -> impl Future<Output = Result<Self::Publisher>> + Send;

    /// The reader receives everything published after this returns.
    fn reader(&self, topic: &str, start: StartAt) -> impl Future<Output = Result<Self::Reader>> + Send;

    /// A consumer of the topic's only group. It receives messages from the beginning of the topic.
    fn worker(&self, topic: &str, kind: GroupKind) -> impl Future<Output = Result<Self::Worker>> + Send;

    /// Whether there is [`GroupKind::Ordered`].
    fn has_ordered_groups(&self) -> bool {
        false
    }

    /// Creates a topic with several partitions unless it exists. The publisher takes a partition in place of a topic. The reader
    /// receives everything published after this returns.
    fn partitioned_topic(
        &self,
        _topic: &str,
        _partitions: u16,
    ) -> impl Future<Output = Result<(Self::Publisher, Self::Reader)>> + Send {
        async { bail!("these clients use one partition only") }
    }

    /// Adds servers up to this number, and waits until they have their share of the data.
    fn grow(&mut self, _servers: u16) -> impl Future<Output = Result<()>> + Send {
        async { bail!("this system does not move data by itself") }
    }

    /// Index of the server that leads a topic.
    fn leader(&self, topic: &str) -> impl Future<Output = Result<usize>> + Send;
}

/// A publishing client.
pub trait PublishClient: Send + Sync + 'static {
    /// Completes with the acknowledgement.
    type Delivery: Future<Output = Result<()>> + Send + 'static;

    /// Number of messages in flight for maximum throughput, for this message size.
    fn window(&self, payload_bytes: usize) -> usize;

    /// Passes a message to the client. `topic` is an index into the list of topics.
    fn enqueue(&self, topic: usize, payload: Bytes) -> impl Future<Output = Result<Self::Delivery>> + Send;
}

/// A client that shares the messages of a topic with others.
pub trait WorkClient: Send + 'static {
    /// Waits up to `wait` for messages, passes up to `max` of them to `each`, and acknowledges them.
    fn work(&mut self, max: usize, wait: Duration, each: Each<'_>)
    -> impl Future<Output = Result<()>> + Send;

    /// Sends acknowledgements that are left.
    fn finish(self) -> impl Future<Output = Result<()>> + Send;
}

/// A reading client.
pub trait ReadClient: Send + 'static {
    /// Waits for messages and passes them to `each`. May return without any after a timeout.
    fn read(&mut self, each: Each<'_>) -> impl Future<Output = Result<()>> + Send;
}
