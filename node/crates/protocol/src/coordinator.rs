//! What a peer and its coordinator of Kafka's consumer groups send each other.
//!
//! The leader of a partition of [`KAFKA_GROUPS`](hcube_core::topic::KAFKA_GROUPS) coordinates its groups. The coordinator runs
//! beside the peer, so that large groups never delay replication. Peers route its requests without reading them.

use bytes::Bytes;

use crate::request::{Answer, Error, Request, StoredBatch, TopicRef};

/// Size of a request to a coordinator, and of its response, at most. Both must fit into a frame of a link.
pub const BODY_BYTES_MAX: usize = 15 << 20;

/// Identifies one period in which a peer leads a partition. The peer refuses the requests of an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CoordinatorEpoch {
    pub partition: u16,
    pub number: u64,
}

/// Input of a coordinator.
#[derive(Debug)]
pub enum CoordinatorInput {
    /// This peer leads a partition, whose committed records end at this offset.
    Elected { epoch: CoordinatorEpoch, topic: TopicRef, end: u64 },
    /// This peer no longer leads a partition. It sends the open requests to the next leader.
    Resigned { partition: u16 },
    /// One tick has passed in a partition. `retention_ms` is the time for deletions by age, if it is certain.
    Tick { partition: u16, retention_ms: Option<u64> },
    /// The body of a [`Request::Coordinate`]. All batches that were committed before it have been passed on.
    Request { partition: u16, call: u64, body: Bytes },
    /// A batch was committed, whatever its publisher.
    Committed { partition: u16, batch: StoredBatch },
    /// The result of a [`CoordinatorOutput::Request`].
    Reply { epoch: CoordinatorEpoch, result: Result<Answer, Error> },
}

/// Output of a coordinator.
#[derive(Debug)]
pub enum CoordinatorOutput {
    /// The response to a [`CoordinatorInput::Request`].
    Respond { call: u64, body: Bytes },
    /// A request of the coordinator itself, one at a time in each epoch. Appends are never forwarded to another leader.
    Request { epoch: CoordinatorEpoch, request: Request },
}

/// Whether a request of the coordinator concerns its own partition.
pub fn is_local(request: &Request) -> bool {
    !matches!(request, Request::RegisterPublisher { .. })
}
