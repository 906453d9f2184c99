//! What a peer observes of its disk and its links.

use std::collections::BTreeMap;

use hcube_core::ids::NodeId;
use hcube_log::SegmentPosition;
use serde::{Deserialize, Serialize};

/// Why a peer leaves its work to others. New variants go to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Illness {
    /// A write does not complete, while those of other peers do.
    DiskStalled,
    /// Syncs take several times as long as those of all other peers.
    DiskSlow,
    /// Most other peers are unreachable.
    CutOff,
    /// Most of its links are lossy, while those between other peers are not.
    LossyLinks,
}

impl Illness {
    /// Whether requests that the peer forwards are late too.
    pub fn affects_links(self) -> bool {
        matches!(self, Self::CutOff | Self::LossyLinks)
    }
}

/// How well frames travel between two peers. The worse direction counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkQuality {
    Good,
    /// Frames are held up again and again, as when TCP repeats lost packets.
    Lossy,
    /// The link is closed or silent.
    Unreachable,
}

/// Another peer, as this one sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedPeer {
    pub link: LinkQuality,
    /// As that peer reports it. `None` while it is unreachable.
    pub illness: Option<Illness>,
}

/// What a peer observes of itself and of the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observations {
    /// Age of the oldest unfinished write of the log, in milliseconds. 0 without one, and on a full disk.
    pub sync_wait_ms: u64,
    /// How long the slower writes of the last seconds took, in milliseconds. `None` if there were too few.
    pub sync_ms: Option<u64>,
    /// Outlasts its cause by ten seconds, and by more after a relapse.
    pub illness: Option<Illness>,
    /// The connected peers, and all that vote in a shard with a local replica.
    pub peers: BTreeMap<NodeId, ObservedPeer>,
    /// Grows a few times after a peer has vanished without closing its connections. Clients may still wait for that peer.
    pub silence_alarms: u64,
}

/// What linked peers send each other five times a second, from [`hcube_core::feature::PULSES`] on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pulse {
    /// The monotonic clock of the sender.
    pub sent_ms: u64,
    pub illness: Option<Illness>,
    /// Whether the sender is shutting down or has a full disk.
    pub declines_leadership: bool,
    /// How long the sender has recently waited for the processor, which explains late frames.
    pub lag_ms: u64,
    /// Whether the frames of the receiver have stopped arriving.
    pub misses_frames: bool,
    /// How often they were held up recently.
    pub delays: u32,
    /// Whether most other links of the sender have delays too.
    pub has_delays_elsewhere: bool,
    /// See [`Observations::sync_ms`].
    pub sync_ms: Option<u64>,
    /// The slowest write of the last seconds, finished or not.
    pub slowest_sync_ms: Option<u64>,
    /// Whether a link of the sender has just become silent.
    pub wants_padding: bool,
    /// Tests whether large packets arrive.
    pub padding: Vec<u8>,
    /// Follows the other fields, unless it is empty. From [`hcube_core::feature::LOG_MARKS`] on.
    #[serde(skip)]
    pub marks: PulseMarks,
}

/// How far the log of a peer has been durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogMark {
    /// Grows whenever the peer notices that its disk went back.
    pub generation: u32,
    /// A random number of the process that wrote it.
    pub run: u64,
    pub position: SegmentPosition,
}

/// What two peers know of each other's logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PulseMarks {
    pub own: Option<LogMark>,
    /// The newest one of the receiver.
    pub yours: Option<LogMark>,
    /// The last `yours` of the receiver, which the sender has compared with its log.
    pub checked: Option<LogMark>,
}
