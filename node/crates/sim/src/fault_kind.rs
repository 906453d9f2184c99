//! Kinds of faults that the simulator injects.

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// A machine loses power. Unsynced data is lost or torn.
    Crash,
    /// All machines lose power at the same time.
    PowerOutage,
    /// Frames from one machine to another are lost.
    OneWayPartition,
    /// Two machines are disconnected.
    TwoWayPartition,
    /// A machine is disconnected from all others.
    Isolation,
    /// A machine is suspended for a while.
    Pause,
    /// A disk is slow, or hangs.
    SlowDisk,
    /// A disk is full.
    FullDisk,
    /// A sync fails, and the process exits.
    SyncError,
    /// A file gets a flipped bit, zeros or a read error, or is truncated or deleted.
    Damage,
    /// A disk is wiped, and the peer is replaced.
    WipedDisk,
    /// A disk is removed and the peer is replaced. The old disk may be started again later.
    RemovedDisk,
    /// A disconnected peer is replaced and then reconnected, so that two processes have the same vertex.
    ZombiePeer,
    /// A removed disk is started again with its old identity.
    RemovedDiskRestarted,
    /// A wall clock jumps.
    ClockJump,
    /// A machine loses power and returns with another address.
    NewAddress,
    /// All machines lose power at the same time and return with other addresses.
    NewAddresses,
}

impl FaultKind {
    /// All kinds of faults.
    pub const ALL: [Self; 17] = [
        Self::Crash,
        Self::PowerOutage,
        Self::OneWayPartition,
        Self::TwoWayPartition,
        Self::Isolation,
        Self::Pause,
        Self::SlowDisk,
        Self::FullDisk,
        Self::SyncError,
        Self::Damage,
        Self::WipedDisk,
        Self::RemovedDisk,
        Self::ZombiePeer,
        Self::RemovedDiskRestarted,
        Self::ClockJump,
        Self::NewAddress,
        Self::NewAddresses,
    ];

    /// Name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crash => "crashes",
            Self::PowerOutage => "power outages",
            Self::OneWayPartition => "one-way partitions",
            Self::TwoWayPartition => "two-way partitions",
            Self::Isolation => "isolated peers",
            Self::Pause => "pauses",
            Self::SlowDisk => "slow disks",
            Self::FullDisk => "full disks",
            Self::SyncError => "failed syncs",
            Self::Damage => "damaged files",
            Self::WipedDisk => "wiped disks",
            Self::RemovedDisk => "removed disks",
            Self::ZombiePeer => "zombie peers",
            Self::RemovedDiskRestarted => "removed disks restarted",
            Self::ClockJump => "clock jumps",
            Self::NewAddress => "changed addresses",
            Self::NewAddresses => "changes of all addresses",
        }
    }

    /// Relative frequency.
    pub(crate) fn weight(self) -> u64 {
        match self {
            Self::Crash => 16,
            Self::PowerOutage | Self::Pause | Self::SlowDisk | Self::FullDisk => 4,
            Self::OneWayPartition | Self::TwoWayPartition | Self::Isolation | Self::SyncError => 6,
            Self::Damage => 6,
            Self::WipedDisk | Self::RemovedDisk | Self::ZombiePeer | Self::ClockJump => 3,
            Self::RemovedDiskRestarted | Self::NewAddress => 5,
            Self::NewAddresses => 2,
        }
    }
}
