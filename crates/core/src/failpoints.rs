//! Deliberate bugs that the simulator must find.
//!
//! They can only be enabled in builds with the feature `failpoints`, which only `node/crates/sim` uses. In all other
//! builds, [`is_enabled`] is always false.

/// A deliberate bug inside the product.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failpoint {
    /// Snapshots omit the deduplication state of producers.
    NoDeduplicationInSnapshots,
    /// A replica that was removed from the placement keeps running and voting.
    RetiredReplicaStays,
    /// A leader, even a stale one, acknowledges entries when they are proposed instead of committed.
    AcknowledgedWhenProposed,
    /// A damaged replica is replaced by one with the same id.
    ReusedReplicaId,
    /// A replica is destroyed because the desired placement does not contain it, although its shard may still count
    /// on it.
    DeletedByAbsence,
    /// A leader rejects a sequence number without confirming that it still leads.
    UnconfirmedRefusal,
    /// A message for an unknown replica creates it.
    StrayReplica,
    /// A replica serves entries above its commit index.
    ReadsAboveCommit,
    /// A leader uses only its own clock for timestamps and retention.
    OwnClock,
    /// A snapshot is applied before all of its records have been received.
    SnapshotBeforeRecords,
    /// The limit for state created by clients is ignored.
    NoStateLimit,
    /// Snapshots of the metadata omit the access rules.
    NoAccessInSnapshots,
    /// An ACL that allows an operation overrides one that denies it.
    AllowanceOverridesDenial,
    /// A consumer receives leased records before the lease is committed.
    LeaseBeforeCommit,
    /// An ordered consumer group accepts acknowledgements under earlier leases.
    LateAcknowledgement,
    /// The timers of leases start again on every tick.
    RestartedLeases,
    /// The size limit of a topic deletes whole chunks, even if less than the limit remains.
    RetentionByChunk,
    /// Readers receive batches whose first records are deleted.
    DeletedRecordsRead,
    /// A slot whose newest record is from the future keeps its time after the clocks are right again.
    TimeNotCorrected,
    /// The address of a replaced disk becomes the address of its replacement.
    AddressOfReplacedDisk,
    /// Batches of Kafka producers are stored as they came before all peers can read them.
    KafkaBatchTooEarly,
    /// The number of records in the batch of a Kafka producer is the offset of its last one.
    KafkaCount,
    /// If records of such a batch are deleted, its last ones are cut off instead of its first ones.
    KafkaBatchTrimmed,
    /// A replica that starts from a snapshot of the metadata loses the annotations of topics.
    NoAnnotationsFromSnapshots,
    /// A publish is dispatched while an earlier one of its connection is parked or redirected.
    PublishesOvertake,
    /// A leader appends a forwarded publish without the one before it.
    PredecessorNotChecked,
    /// An unknown Kafka producer may begin with any batch, also while an earlier one has failed.
    AnyBatchBegins,
    /// A batch behind a temporary failure of its connection gets the error of a gap.
    GapBehindOpenBatch,
    /// Chunks that are combined keep only the greatest timestamp of the last one.
    GreatestTimeOfLastChunk,
    /// A coordinator returns committed offsets without confirming that it still leads.
    OffsetsUnconfirmed,
    /// A coordinator acknowledges an offset before its entry is committed.
    OffsetAcknowledgedEarly,
    /// A coordinator accepts offsets from members of an earlier generation.
    OffsetOfOldGeneration,
    /// A new coordinator does not know the members of its groups.
    MembersNotRestored,
    /// The snapshot of a coordinator omits the offsets.
    NoOffsetsInSnapshots,
    /// A coordinator assigns a partition before its previous consumer has revoked it.
    AssignedBeforeRevoked,
    /// A group that changes its protocol forgets what its members read.
    MigrationForgetsAssignments,
    /// The records that a compaction leaves in a batch get consecutive offsets.
    SurvivorsRenumbered,
    /// A pass whose map of keys is full counts all records as compacted.
    FullMapEndsCompaction,
    /// A replica that catches up keeps its records, although it may have missed tombstones.
    OwnRecordsKept,
    /// A replica that catches up counts its own records as compacted as far as those of the sender.
    SendersMarksTaken,
    /// A pass removes tombstones that are not due yet.
    TombstonesDroppedEarly,
    /// A follower serves a compacted topic, however stale it is.
    FollowerServesCompacted,
    /// A leader serves a compacted topic without confirming that it still leads.
    ReplacedLeaderServesCompacted,
    /// A new leader that is behind with its compaction lets the wait of tombstones go on.
    TombstoneWaitNotRestarted,
    /// A stored hole is read beyond the end of its chunk.
    HoleNotTrimmed,
    /// A replica with a damaged log votes for any candidate, and campaigns with what it has left.
    UntrustedReplicaVotes,
    /// A repair leaves out the first batch that it fetches.
    RepairSkipsBatch,
    /// A repair takes the records of a compacted replica as if they had its own marks.
    RepairIgnoresMarks,
    /// Records count as lost although a replica has not responded.
    LostAfterOneReplica,
    /// The log is not renewed after damage.
    DamagedLogKept,
    /// A consumer group that skips a hole also skips the record after it.
    SkipPassesRecord,
    /// Readers of committed records do not stop at an open transaction.
    OpenRecordsRead,
    /// A compaction goes beyond the oldest open transaction.
    OpenRecordsCompacted,
    /// The records of an aborted transaction replace others in a compaction.
    AbortedKeysMapped,
    /// Snapshots omit the aborted transactions.
    NoAbortedInSnapshots,
    /// A replica keeps its records for a snapshot that has forgotten aborted transactions in them.
    UnclearedRecordsKept,
    /// A coordinator forgets a transaction before its participants have the outcome.
    CompleteBeforeMarkers,
    /// A new coordinator does not deliver the outcomes of its predecessor.
    EndingNotResumed,
    /// A late outcome ends the next transaction of its ID.
    EndIgnoresSerial,
    /// A batch can begin a transaction in a partition that already has its outcome.
    PermitSurvivesEnd,
    /// The producer of a transaction that has timed out is not fenced.
    TimeoutKeepsEpoch,
    /// A repeated end of a transaction is refused after the epoch has changed.
    PreviousProducerForgotten,
    /// A link counts as working until it is closed.
    SilenceIgnored,
    /// Leaderships return to a peer that is still ill.
    IllPeerElected,
    /// A slow disk makes its peer ill even if all disks are slow.
    DisksNotCompared,
    /// Overloaded peers keep their election timeouts.
    OverloadIgnored,
    /// A former leader with a stalled disk acknowledges entries that are not committed.
    StalledEntriesAcknowledged,
    /// A move by load is judged by the last minutes alone.
    EarlierLoadIgnored,
    /// An erasure leaves the old log segments that sorted files pin.
    PinnedSegmentsNotErased,
    /// A transaction that aborts after a clearing has passed it counts as cleared.
    LateAbortForgotten,
    /// A coordinator commits transactions during a pause.
    CommitDuringPause,
    /// A transaction commits offsets that an append in flight has replaced.
    ReplacedOffsetsCommitted,
    /// Raft continues during the barrier of a checkpoint.
    NoBarrier,
    /// A barrier counts as held although a leader has released itself.
    OwnReleaseNotReported,
    /// A leader does not confirm its term after the release of the barrier.
    CaptureNotConfirmed,
    /// A compaction removes captured records before they are uploaded.
    CompactionDuringCapture,
    /// A deletion removes captured records before they are uploaded.
    PurgeDuringCapture,
    /// The archive keeps its records, although it may have missed tombstones.
    CopyIgnoresMarks,
    /// The archive keeps its records after the forced recovery of their slot.
    CopyKeptAfterLoss,
    /// The archive keeps the records of an open transaction after its abort.
    AbortedNotUploadedAgain,
    /// It keeps them if the leader has cleared and forgotten that transaction.
    ForgottenAbortIgnored,
    /// A restore gives transactional producers only their next epoch.
    RestoredProducerKeepsId,
    /// A checkpoint counts as written if another one has its key.
    ExistingCheckpointAccepted,
    /// A checkpoint counts as the newest one because it could be created.
    CheckpointsNotListed,
    /// A sweep uses the floor of a checkpoint that is not in the store yet.
    SweepBeforeConfirmation,
    /// A sweep takes any checkpoint with the number of its floor.
    RootsNotChecked,
    /// A sweep deletes the objects that only a takeover refers to.
    TakeoverIsNoRoot,
    /// A sweep deletes objects that are newer than the floor.
    NewerObjectsSwept,
    /// A restore takes a checkpoint that a sweep may delete.
    RestoreBelowFloor,
    /// A leader drops the tombstones that a long upload still needs.
    HorizonNotGuarded,
    /// Background work reads and writes its whole buffer at once.
    PiecesNotSplit,
    /// The pauses of background work stay the same after a slow sync.
    SlowSyncsIgnored,
    /// Background work has no minimum rate.
    PausesUnbounded,
    /// Background work keeps pausing beside an idle log.
    IdleLogIgnored,
    /// A batch counts as stored, although its sequence belongs to an earlier transaction.
    ReusedSequenceAccepted,
    /// A peer ignores that others have seen more of its log than it has.
    OldDiskTrusted,
    /// A replica that differs from the majority stays.
    ForkIgnored,
    /// Replicas compare their entries, but not their states.
    StateNotChecked,
    /// A replica keeps its records under a snapshot of another history.
    ForkedSnapshotAccepted,
    /// A replica that is replaced does not report the messages that only it had.
    LossNotReported,
    /// A loss leaves no hole.
    LostOffsetsReused,
    /// An accepted loss also drops the readable entries behind the lost one.
    EntriesAfterLossDropped,
    /// The repair of a log ignores read replicas.
    ReadReplicasNotAsked,
    /// Copies that are damaged in different places count as lost.
    CopiesNotCombined,
    /// After a gap in the log, no shard knows its end.
    ShardEndsIgnored,
    /// An untrusted replica serves reads.
    UntrustedEndStated,
    /// A replica on a full disk keeps deleted records until it applies their deletion.
    FullDiskKeepsDeleted,
    /// A checkpoint lacks the records of an open transaction, whether it aborts or commits.
    OpenRecordsNotArchived,
    /// An object counts as missing although the store denies all objects.
    AbsenceBelieved,
    /// A fence stays although the missing checkpoint is back.
    FenceStays,
    /// A takeover whose hypercube has written nothing else is the newest restore point, and owns the archive.
    AbandonedTakeoverCounts,
    /// A restore fails on damage in a slot that it does not need.
    AllSlotsNeeded,
    /// One damaged batch costs its whole extent.
    ExtentNotSalvaged,
    /// A requested restore point may lack objects.
    RequestedPointNotChecked,
    /// The loss of old restore points is not reported.
    OldPointsNotChecked,
    /// Wrong bytes in the archive are only found by a restore.
    ArchiveNotScrubbed,
    /// The replacement of a damaged object has aborted records.
    AbortedReplaced,
    /// Records that all replicas have lost do not return from the archive.
    ArchiveNotAsked,
    /// A compaction does not count the records that it removes from within a batch.
    HolesNotCounted,
    /// A coordinator ignores the stamp of a join.
    LateJoinAccepted,
    /// A coordinator ignores the stamp of a commit or an abort.
    LateEndAccepted,
    /// A coordinator ignores the stamp of offsets.
    LateOffsetsAccepted,
    /// A participant holds offsets that were stamped in an earlier transaction.
    LateHoldAccepted,
    /// A participant ignores the stamp of a batch.
    LateBatchAccepted,
    /// After a tentative start, any connection may add batches with old stamps.
    TentativeStartShared,
    /// After a tentative start, a batch with a used sequence counts as a duplicate.
    TentativeBatchNotCompared,
    /// A slot counts its records as tiered as soon as they are uploaded.
    TierBeforeConfirmation,
    /// The records of open transactions are tiered too.
    OpenRecordsTiered,
    /// After a fence, a loss or damage, the upload of a tiered slot begins from its start.
    TieredManifestDropped,
    /// Tiering ends before all replicas have their records back.
    DisabledWithRemoteRecords,
    /// What an earlier archive had counts as tiered.
    TierOfOldArchiveCounts,
    /// A read finds no records while the store is down.
    OutageIsEmptyRead,
    /// A full disk evicts records that the archive may lack.
    EvictedAboveTieredEnd,
    /// A replica that catches up fetches the tiered records too.
    SnapshotTiersIgnored,
    /// A clearing of aborted records waits for those in the archive.
    ClearingWaitsForRemote,
    /// After a loss, the archive keeps all records of a tiered slot.
    CopyNotCut,
    /// What only the pages of an index refer to counts as unused.
    PagesForgotten,
}

impl Failpoint {
    /// All failpoints.
    pub const ALL: [Self; 137] = [
        Self::NoDeduplicationInSnapshots,
        Self::RetiredReplicaStays,
        Self::AcknowledgedWhenProposed,
        Self::ReusedReplicaId,
        Self::DeletedByAbsence,
        Self::UnconfirmedRefusal,
        Self::StrayReplica,
        Self::ReadsAboveCommit,
        Self::OwnClock,
        Self::SnapshotBeforeRecords,
        Self::NoStateLimit,
        Self::NoAccessInSnapshots,
        Self::AllowanceOverridesDenial,
        Self::LeaseBeforeCommit,
        Self::LateAcknowledgement,
        Self::RestartedLeases,
        Self::RetentionByChunk,
        Self::DeletedRecordsRead,
        Self::TimeNotCorrected,
        Self::AddressOfReplacedDisk,
        Self::KafkaBatchTooEarly,
        Self::KafkaCount,
        Self::KafkaBatchTrimmed,
        Self::NoAnnotationsFromSnapshots,
        Self::PublishesOvertake,
        Self::PredecessorNotChecked,
        Self::AnyBatchBegins,
        Self::GapBehindOpenBatch,
        Self::GreatestTimeOfLastChunk,
        Self::OffsetsUnconfirmed,
        Self::OffsetAcknowledgedEarly,
        Self::OffsetOfOldGeneration,
        Self::MembersNotRestored,
        Self::NoOffsetsInSnapshots,
        Self::AssignedBeforeRevoked,
        Self::MigrationForgetsAssignments,
        Self::SurvivorsRenumbered,
        Self::FullMapEndsCompaction,
        Self::OwnRecordsKept,
        Self::SendersMarksTaken,
        Self::TombstonesDroppedEarly,
        Self::FollowerServesCompacted,
        Self::ReplacedLeaderServesCompacted,
        Self::TombstoneWaitNotRestarted,
        Self::HoleNotTrimmed,
        Self::UntrustedReplicaVotes,
        Self::RepairSkipsBatch,
        Self::RepairIgnoresMarks,
        Self::LostAfterOneReplica,
        Self::DamagedLogKept,
        Self::SkipPassesRecord,
        Self::OpenRecordsRead,
        Self::OpenRecordsCompacted,
        Self::AbortedKeysMapped,
        Self::NoAbortedInSnapshots,
        Self::UnclearedRecordsKept,
        Self::CompleteBeforeMarkers,
        Self::EndingNotResumed,
        Self::EndIgnoresSerial,
        Self::PermitSurvivesEnd,
        Self::TimeoutKeepsEpoch,
        Self::PreviousProducerForgotten,
        Self::CommitDuringPause,
        Self::ReplacedOffsetsCommitted,
        Self::SilenceIgnored,
        Self::IllPeerElected,
        Self::DisksNotCompared,
        Self::OverloadIgnored,
        Self::StalledEntriesAcknowledged,
        Self::EarlierLoadIgnored,
        Self::PinnedSegmentsNotErased,
        Self::LateAbortForgotten,
        Self::NoBarrier,
        Self::OwnReleaseNotReported,
        Self::CaptureNotConfirmed,
        Self::CompactionDuringCapture,
        Self::PurgeDuringCapture,
        Self::CopyIgnoresMarks,
        Self::CopyKeptAfterLoss,
        Self::AbortedNotUploadedAgain,
        Self::ForgottenAbortIgnored,
        Self::RestoredProducerKeepsId,
        Self::ExistingCheckpointAccepted,
        Self::CheckpointsNotListed,
        Self::SweepBeforeConfirmation,
        Self::RootsNotChecked,
        Self::TakeoverIsNoRoot,
        Self::NewerObjectsSwept,
        Self::RestoreBelowFloor,
        Self::HorizonNotGuarded,
        Self::PiecesNotSplit,
        Self::SlowSyncsIgnored,
        Self::PausesUnbounded,
        Self::IdleLogIgnored,
        Self::ReusedSequenceAccepted,
        Self::OldDiskTrusted,
        Self::ForkIgnored,
        Self::StateNotChecked,
        Self::ForkedSnapshotAccepted,
        Self::LossNotReported,
        Self::LostOffsetsReused,
        Self::EntriesAfterLossDropped,
        Self::ReadReplicasNotAsked,
        Self::CopiesNotCombined,
        Self::ShardEndsIgnored,
        Self::UntrustedEndStated,
        Self::FullDiskKeepsDeleted,
        Self::OpenRecordsNotArchived,
        Self::AbsenceBelieved,
        Self::FenceStays,
        Self::AbandonedTakeoverCounts,
        Self::AllSlotsNeeded,
        Self::ExtentNotSalvaged,
        Self::RequestedPointNotChecked,
        Self::OldPointsNotChecked,
        Self::ArchiveNotScrubbed,
        Self::AbortedReplaced,
        Self::ArchiveNotAsked,
        Self::HolesNotCounted,
        Self::LateJoinAccepted,
        Self::LateEndAccepted,
        Self::LateOffsetsAccepted,
        Self::LateHoldAccepted,
        Self::LateBatchAccepted,
        Self::TentativeStartShared,
        Self::TentativeBatchNotCompared,
        Self::TierBeforeConfirmation,
        Self::OpenRecordsTiered,
        Self::TieredManifestDropped,
        Self::DisabledWithRemoteRecords,
        Self::TierOfOldArchiveCounts,
        Self::OutageIsEmptyRead,
        Self::EvictedAboveTieredEnd,
        Self::SnapshotTiersIgnored,
        Self::ClearingWaitsForRemote,
        Self::CopyNotCut,
        Self::PagesForgotten,
    ];
}

#[cfg(feature = "failpoints")]
mod enabled {
    use std::cell::Cell;

    use super::Failpoint;

    thread_local! {
        /// Thread-local, because each simulation runs on its own thread.
        static ENABLED: Cell<Option<Failpoint>> = const { Cell::new(None) };
    }

    /// Enables a failpoint on this thread, or disables it with `None`.
    pub fn enable(failpoint: Option<Failpoint>) {
        ENABLED.set(failpoint);
    }

    /// Whether the failpoint is enabled on this thread.
    #[must_use]
    pub fn is_enabled(failpoint: Failpoint) -> bool {
        ENABLED.get() == Some(failpoint)
    }
}

#[cfg(feature = "failpoints")]
pub use enabled::{enable, is_enabled};

/// Whether the failpoint is enabled: never in this build.
#[cfg(not(feature = "failpoints"))]
#[must_use]
pub const fn is_enabled(_: Failpoint) -> bool {
    false
}
