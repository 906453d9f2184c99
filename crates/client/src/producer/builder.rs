//! Configuration of a producer.

use std::sync::Arc;
use std::time::Duration;

use hcube_core::limits;
use hcube_core::record::HEADER_BYTES;
use hcube_core::topic::Name;
use tokio::sync::Semaphore;

use super::Producer;
use super::identity::Registration;
use super::partitioner::StickyPartitioner;
use super::shared::{ProducerConfig, ProducerShared};
use crate::client::Client;
use crate::error::Error;

/// Configures a [`Producer`]; see [`Client::producer`].
#[derive(Debug, Clone)]
#[must_use]
pub struct ProducerBuilder {
    client: Client,
    topic: Name,
    name: Option<Name>,
    config: ProducerConfig,
}

impl Client {
    /// Configures a producer for an existing topic.
    pub fn producer(&self, topic: &Name) -> ProducerBuilder {
        ProducerBuilder {
            client: self.clone(),
            topic: topic.clone(),
            name: None,
            config: ProducerConfig::default(),
        }
    }
}

impl ProducerBuilder {
    /// Registers the producer under this name, which fences the previous producer with the same name. Without a name the
    /// producer gets a random ID.
    pub fn name(mut self, name: &Name) -> Self {
        self.name = Some(name.clone());
        self
    }

    /// Sets how long a batch waits for more messages. Defaults to zero. Even then, messages that arrive while a batch of
    /// their partition is in flight form the next batch.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.config.linger = linger;
        self
    }

    /// Sets the maximum size of a batch in bytes, up to 4 MiB. Defaults to 1 MiB. A larger message is sent alone.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.config.batch_bytes = bytes.clamp(1, limits::BATCH_BYTES_MAX - HEADER_BYTES);
        self
    }

    /// Sets the maximum number of messages in a batch, 1 to 65,536. Defaults to 4,096.
    pub fn batch_records(mut self, records: u32) -> Self {
        self.config.batch_records = records.clamp(1, limits::BATCH_RECORDS_MAX) as usize;
        self
    }

    /// Sets the size of the buffer for messages that are not acknowledged yet. Defaults to 32 MiB. While it is full,
    /// [`Producer::enqueue`] waits.
    pub fn buffer_bytes(mut self, bytes: u32) -> Self {
        self.config.buffer_bytes = bytes.max(1);
        self
    }

    /// Sets the maximum number of batches in flight, for all partitions together. Defaults to 64. Each partition has up to
    /// four.
    pub fn batches_in_flight(mut self, batches: u16) -> Self {
        self.config.batches_in_flight = usize::from(batches.max(1));
        self
    }

    /// Sets how long a batch is retried before it fails. Defaults to 60 s.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.config.delivery_timeout = timeout;
        self
    }

    /// Sets the maximum size of key, headers and value of one message. Defaults to the limit that the topic has when
    /// the producer is built.
    pub fn message_bytes_max(mut self, bytes: usize) -> Self {
        self.config.message_bytes_max = Some(bytes);
        self
    }

    /// Fetches the partitions of the topic and registers the producer.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn build(self) -> Result<Producer, Error> {
        let Self { client, topic, name, mut config } = self;
        // Acknowledgements contain the vertex of the leader. Its address is needed to send batches there directly.
        client.discover_members();
        let details = client.topic_details(&topic).await?;
        config.message_bytes_max.get_or_insert(details.message_bytes_limit());
        config.partitioner = details.partitioner.unwrap_or_default();
        let description = details.topic;
        let Some(partitions) = u16::try_from(description.partitions.len()).ok().filter(|count| *count > 0)
        else {
            let reason = format!("the topic {topic} has {} partitions", description.partitions.len());
            return Err(Error::InvalidResponse { endpoint: "a peer".into(), reason });
        };
        let (registration, identity) = Registration::new(&client, name).await?;
        client.know_members().await;
        let partitioner = StickyPartitioner::new(partitions, config.batch_bytes, config.batch_records);
        let in_flight = Semaphore::new(config.batches_in_flight);
        let shared = ProducerShared { client, topic, identity, registration, config, partitioner, in_flight };
        Ok(Producer::new(Arc::new(shared)))
    }
}
