//! What a peer reports. The defaults cause no finding.

use std::collections::BTreeMap;

use hcube_api::label::Label;
use hcube_core::ids::Slot;
use hcube_core::meta::LossCause;

/// The peers that have responded.
pub type ReportedFacts = BTreeMap<Label, PeerFacts>;

#[derive(Debug, Clone, Default)]
pub struct PeerFacts {
    /// The links that the peer should have.
    pub links: BTreeMap<Label, LinkFact>,
    /// Whether most of its links are lossy, while those between other peers are not.
    pub loses_packets: bool,
    /// The peers that say that they have lost most of their links in the last seconds. This one may be among them.
    pub cut_off: Vec<Label>,
    pub disk: DiskFacts,
    pub data: DataFacts,
    /// Positive if its clock is ahead of the others.
    pub clock_offset_ms: i64,
    /// How far the newest message of the slots that it leads is ahead of most clocks.
    pub slots_ahead_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFact {
    Good,
    Lossy,
    Missing { for_ms: u64 },
}

#[derive(Debug, Clone, Default)]
pub struct DiskFacts {
    pub is_full: bool,
    /// Free and total bytes.
    pub space: Option<(u64, u64)>,
    pub message_bytes: u64,
    /// Age of the oldest unfinished write.
    pub sync_wait_ms: u64,
    /// Whether the peer leaves its work to others because of its disk.
    pub is_slow: bool,
    /// Duration of recent syncs.
    pub sync_ms: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub struct DataFacts {
    /// Damaged files that wait for their repair.
    pub damaged: u64,
    /// Replicas that do not vote until their log is restored.
    pub untrusted_replicas: u64,
    /// Replicas whose slot has too few good logs for a repair.
    pub stuck_replicas: u64,
    /// Damaged files that were repaired since the peer has started.
    pub repaired: u64,
    pub lost: Vec<LostOffsets>,
    pub scrub_overdue_ms: u64,
    /// Replicas that differ from those of other peers.
    pub differing_replicas: u64,
    /// Whether the peer has noticed since its start that its disk went back in time.
    pub went_back: bool,
    /// The losses in its metadata that no administrator has accepted.
    pub losses: Vec<LossFacts>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossFacts {
    pub cause: LossCause,
    /// `None` for the metadata.
    pub slot: Option<Slot>,
    /// Only those that the client may see.
    pub topics: Vec<String>,
}

/// Offsets of which no replica has a good copy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostOffsets {
    /// `None` if the client may not see the topic.
    pub topic: Option<String>,
    pub partition: u16,
    pub first: u64,
    pub last: u64,
}
