//! Settings and state that the partitions of a producer share.

use std::time::Duration;

use hcube_core::limits;
use hcube_core::record::BatchProducer;
use hcube_core::topic::Name;
use tokio::sync::Semaphore;

use super::identity::Registration;
use super::partitioner::StickyPartitioner;
use crate::client::Client;

#[derive(Debug, Clone)]
pub(super) struct ProducerConfig {
    pub(super) linger: Duration,
    pub(super) batch_bytes: usize,
    pub(super) batch_records: usize,
    pub(super) buffer_bytes: u32,
    pub(super) batches_in_flight: usize,
    pub(super) delivery_timeout: Duration,
    /// `None` until the limit of the topic is known.
    pub(super) message_bytes_max: Option<usize>,
    /// That of the topic when the producer was built.
    pub(super) partitioner: hcube_core::key::Partitioner,
}

impl ProducerConfig {
    pub(super) fn message_bytes_limit(&self) -> usize {
        self.message_bytes_max.unwrap_or(limits::MESSAGE_BYTES_DEFAULT).min(limits::MESSAGE_BYTES_MAX)
    }
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            linger: Duration::ZERO,
            batch_bytes: 1 << 20,
            batch_records: 4096,
            buffer_bytes: 32 << 20,
            batches_in_flight: 64,
            delivery_timeout: Duration::from_secs(60),
            message_bytes_max: None,
            partitioner: hcube_core::key::Partitioner::default(),
        }
    }
}

#[derive(Debug)]
pub(super) struct ProducerShared {
    pub(super) client: Client,
    pub(super) topic: Name,
    /// Producer ID and epoch at the start.
    pub(super) identity: BatchProducer,
    pub(super) registration: Registration,
    pub(super) config: ProducerConfig,
    pub(super) partitioner: StickyPartitioner,
    /// Limits the batches in flight.
    pub(super) in_flight: Semaphore,
}
