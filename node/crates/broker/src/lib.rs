//! The core logic of a node, without sockets, files or clocks: events in, actions out.
//!
//! [`Peer`] is the entry point. It holds the cluster metadata and the slot replicas placed on this node. It proposes
//! and applies commands, serves and forwards requests, and returns the writes, messages and reads to execute. The node
//! process and the simulator drive the same code.

mod archiving;
mod files;
mod hosted;
mod kernel;
mod membership;
mod monitor;
mod peer;
mod publish;
mod queues;
mod reads;
mod repair;
mod routing;
mod transactions;

use hcube_core::{feature, limits};
use hcube_protocol::MergePolicy;

pub use files::compaction::CompactionCounts;
pub use kernel::start;
pub use membership::address_book;
pub use membership::force_recovery::recovered_in_epoch;
pub use peer::Peer;
pub use peer::status::Status;
pub use publish::open_batches;
pub use queues::holes;
pub use reads::lists;
pub use transactions::participation::OldestTransaction;

/// Settings of a peer.
#[derive(Debug, Clone)]
pub struct Config {
    /// Settings of the shards. Their ticks are [`Event::Tick`](hcube_protocol::Event::Tick).
    pub consensus: hcube_consensus::Config,
    /// Limit of the memory that concurrent requests use, in bytes.
    pub requests_bytes_max: usize,
    /// Ticks between two runs of retention.
    pub retention_ticks: u64,
    /// Bytes of records that a replica fetches per request while it catches up.
    pub fetch_bytes: u32,
    /// Limit of a shard's encoded state, in bytes: it must fit into one log frame and one message to a follower.
    /// `slot_state_bytes_max` is lower, because the locations of the records need space as well.
    pub base_bytes_max: usize,
    /// Limit of the state that clients can create in one slot, see [`SlotStateMachine::state_bytes`](hcube_protocol::slot::SlotStateMachine::state_bytes).
    pub slot_state_bytes_max: usize,
    /// Selects the sorted files to merge.
    pub merge: MergePolicy,
    /// Bytes that one step of a compaction writes, unless a single chunk has more. It needs that much free space.
    pub compaction_step_bytes: u64,
    /// Least time between two rounds of erasure, in milliseconds.
    pub erasure_interval_ms: u64,
    /// With more aborted transactions in a slot, the records of the oldest ones are cleared. With four times as many, no transaction
    /// begins there.
    pub aborted_max: usize,
    /// The newest feature level that this peer supports.
    pub feature_level: u32,
    /// Bytes of publishes that a peer still accepts from leaders after its disk became full. The log must have more space
    /// than that, so that deletions, votes and metadata never wait behind a publish.
    pub full_disk_publish_bytes: u64,
    /// Ticks between two measurements of the load. Six of them are a sample for [`hcube_metadata::load`].
    pub load_ticks: u64,
    /// No peer below this load is relieved of publishes.
    pub busy_load: u64,
    /// Time between the starts of two scrubs, in milliseconds. With 0, they run only on request.
    pub scrub_interval_ms: u64,
    /// Ticks that a deletion or a compaction waits for the upload of its records to the archive.
    pub archive_guard_ticks: u64,
    /// Ticks between two [checks](hcube_metadata::history) of a shard that changes.
    pub check_ticks: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            consensus: hcube_consensus::Config::default(),
            requests_bytes_max: 256 << 20,
            retention_ticks: 100,
            fetch_bytes: 256 << 10,
            base_bytes_max: 15 << 20,
            slot_state_bytes_max: limits::SLOT_STATE_BYTES_MAX,
            merge: MergePolicy::default(),
            compaction_step_bytes: 64 << 20,
            erasure_interval_ms: 60_000,
            aborted_max: 4_096,
            feature_level: feature::NEWEST,
            full_disk_publish_bytes: 8 << 20,
            load_ticks: 100,
            archive_guard_ticks: 30,
            check_ticks: 300,
            scrub_interval_ms: 7 * 86_400_000,
            busy_load: hcube_core::load::BUSY_LOAD,
        }
    }
}
