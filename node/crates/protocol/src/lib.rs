//! What peers send each other, append to their logs and pass to the threads of their node, and the replicated state of a [`slot`].
//!
//! This crate has no I/O. The crate `hcube-broker` makes the decisions.

pub mod archive;
pub mod command;
pub mod compaction;
pub mod coordinator;
pub mod damage;
mod disk_work;
mod event;
pub mod frame;
pub mod genesis;
pub mod held;
pub mod merge;
mod observations;
pub mod recovery;
pub mod request;
pub mod slot;
pub mod stamps;
mod stored_batch;
pub mod transaction;
mod watch;

pub use disk_work::{
    BatchSource, Flush, FlushInput, Flushed, ReadError, ReadFilter, ReadPlan, ReadToken, ReceiveError,
    ShardState,
};
pub use event::{Action, ConnectionId, Event, Now, PublishConnection, RequestId};
pub use frame::Frame;
pub use merge::MergePolicy;
pub use observations::{Illness, LinkQuality, LogMark, Observations, ObservedPeer, Pulse, PulseMarks};
pub use request::{Answer, Error, Reply, Request};
pub use watch::{LocalRecords, ProbeMode, ReadBounds, WatchRequest, WatchedPartition, WatchedTopic};

/// A partition of a topic. A deleted and recreated topic has a new ID.
pub type PartitionId = (hcube_core::ids::TopicId, u16);
