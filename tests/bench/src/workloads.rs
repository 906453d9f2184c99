//! The workloads, one module each. They return values for the metrics in [`crate::figures::METRICS`].

use std::sync::Arc;

use anyhow::Result;

use crate::payload::{MESSAGE_BYTES, Payloads};
use crate::system::{Mode, System};

pub mod batched;
pub mod busy_topic;
pub mod concurrent;
pub mod failover;
pub mod footprint;
pub mod growth;
pub mod java;
pub mod live;
pub mod many_topics;
pub mod one_in_flight;
pub mod read_back;
pub mod work_queue;

/// Creates one topic and a publisher for it.
pub(crate) async fn topic_with_publisher<S: System>(
    system: &S,
    topic: &str,
    mode: Mode,
) -> Result<Arc<S::Publisher>> {
    let topics = [topic.to_owned()];
    system.create_topics(&topics).await?;
    Ok(Arc::new(system.publisher(&topics, mode).await?))
}

pub(crate) fn payloads() -> Payloads {
    Payloads::new(MESSAGE_BYTES)
}
