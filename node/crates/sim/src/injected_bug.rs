//! Deliberate bugs that the simulator must find.
//!
//! Bugs of the disk and of the log thread are injected by the simulator. Bugs inside the product need the feature
//! `failpoints`.

pub use hcube_core::failpoints::Failpoint;

/// A deliberate bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedBug {
    /// Writes are reported before they are synced.
    AcknowledgeBeforeSync,
    /// An emptied disk starts again with its old identity.
    EmptyDiskVotes,
    /// Directories are not synced after changes.
    NoDirectorySync,
    /// Sorted files replace entries or other files before they are synced.
    SortedFileNotSynced,
    /// A restart truncates durable data as if it were torn.
    DurableTailTruncated,
    /// Terms are written, but votes are not.
    VoteNotWritten,
    /// Sync errors are ignored.
    SyncErrorIgnored,
    /// The log recycles segments that are still referenced by sorted files.
    PinnedSegmentReused,
    /// A bug inside the product.
    Product(Failpoint),
}

impl InjectedBug {
    /// The failpoint to enable, for a bug inside the product.
    pub fn failpoint(self) -> Option<Failpoint> {
        match self {
            Self::Product(bug) => Some(bug),
            _ => None,
        }
    }

    /// Whether the bug only shows in a compacted topic.
    pub fn needs_compaction(self) -> bool {
        use Failpoint as F;
        matches!(
            self.failpoint(),
            Some(
                F::SurvivorsRenumbered
                    | F::FullMapEndsCompaction
                    | F::OwnRecordsKept
                    | F::SendersMarksTaken
                    | F::TombstonesDroppedEarly
                    | F::HolesNotCounted
                    | F::FollowerServesCompacted
                    | F::ReplacedLeaderServesCompacted
                    | F::TombstoneWaitNotRestarted
                    | F::HoleNotTrimmed
                    | F::RepairIgnoresMarks
                    | F::SkipPassesRecord
                    | F::PinnedSegmentsNotErased
            )
        )
    }

    /// Whether the bug only shows with transactions.
    pub fn needs_transactions(self) -> bool {
        use Failpoint as F;
        matches!(
            self.failpoint(),
            Some(
                F::OpenRecordsRead
                    | F::OpenRecordsCompacted
                    | F::AbortedKeysMapped
                    | F::NoAbortedInSnapshots
                    | F::UnclearedRecordsKept
                    | F::LateAbortForgotten
                    | F::CompleteBeforeMarkers
                    | F::EndingNotResumed
                    | F::EndIgnoresSerial
                    | F::PermitSurvivesEnd
                    | F::ReusedSequenceAccepted
                    | F::LateJoinAccepted
                    | F::LateEndAccepted
                    | F::LateOffsetsAccepted
                    | F::LateHoldAccepted
                    | F::LateBatchAccepted
                    | F::TentativeStartShared
                    | F::TentativeBatchNotCompared
                    | F::TimeoutKeepsEpoch
                    | F::PreviousProducerForgotten
                    | F::CommitDuringPause
                    | F::ReplacedOffsetsCommitted
            )
        )
    }

    /// Whether the bug only shows in a run that checks delays and elections.
    pub fn needs_ill_peer(self) -> bool {
        use Failpoint as F;
        matches!(
            self.failpoint(),
            Some(
                F::SilenceIgnored
                    | F::IllPeerElected
                    | F::DisksNotCompared
                    | F::OverloadIgnored
                    | F::StalledEntriesAcknowledged
            )
        )
    }

    /// Whether the bug shows best when all replicas are damaged.
    pub fn needs_damage(self) -> bool {
        use Failpoint as F;
        matches!(
            self.failpoint(),
            Some(F::UntrustedReplicaVotes | F::LostAfterOneReplica | F::DamagedLogKept)
        )
    }

    /// Whether the bug only shows when leaders move by load.
    pub fn needs_load(self) -> bool {
        self.failpoint() == Some(Failpoint::EarlierLoadIgnored)
    }

    /// Whether the bug only shows when background work shares the disk with the log.
    pub fn needs_background_work(self) -> bool {
        use Failpoint as F;
        matches!(
            self.failpoint(),
            Some(F::PiecesNotSplit | F::SlowSyncsIgnored | F::PausesUnbounded | F::IdleLogIgnored)
        )
    }

    /// Whether the bug only shows with an archive.
    pub fn needs_archive(self) -> bool {
        use Failpoint as F;
        matches!(
            self.failpoint(),
            Some(
                F::NoBarrier
                    | F::OwnReleaseNotReported
                    | F::CaptureNotConfirmed
                    | F::CompactionDuringCapture
                    | F::PurgeDuringCapture
                    | F::CopyIgnoresMarks
                    | F::CopyKeptAfterLoss
                    | F::AbortedNotUploadedAgain
                    | F::ForgottenAbortIgnored
                    | F::RestoredProducerKeepsId
                    | F::ExistingCheckpointAccepted
                    | F::CheckpointsNotListed
                    | F::SweepBeforeConfirmation
                    | F::RootsNotChecked
                    | F::TakeoverIsNoRoot
                    | F::NewerObjectsSwept
                    | F::RestoreBelowFloor
                    | F::HorizonNotGuarded
                    | F::OpenRecordsNotArchived
                    | F::AbsenceBelieved
                    | F::FenceStays
                    | F::AbandonedTakeoverCounts
                    | F::AllSlotsNeeded
                    | F::ExtentNotSalvaged
                    | F::RequestedPointNotChecked
                    | F::OldPointsNotChecked
                    | F::ArchiveNotScrubbed
                    | F::AbortedReplaced
                    | F::ArchiveNotAsked
            )
        )
    }

    /// All bugs.
    pub fn all() -> Vec<Self> {
        let simulated = [
            Self::AcknowledgeBeforeSync,
            Self::EmptyDiskVotes,
            Self::NoDirectorySync,
            Self::SortedFileNotSynced,
            Self::DurableTailTruncated,
            Self::VoteNotWritten,
            Self::SyncErrorIgnored,
            Self::PinnedSegmentReused,
        ];
        simulated.into_iter().chain(Failpoint::ALL.into_iter().map(Self::Product)).collect()
    }
}
