//! Errors of the log.

use std::io;

use hcube_core::codec::DecodeError;
use hcube_core::ids::{ReplicaId, ShardId};

/// Errors of [`Log::open`](crate::Log::open). Damage to the log's data is not an error; the recovery reports it.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("cannot read the log: {0}")]
    Io(#[from] io::Error),
    /// The file has an unknown format version, perhaps of a newer hcube.
    #[error("{path} has format version {found}; this hcube supports version {supported}")]
    Version { path: String, found: u32, supported: u32 },
    /// The frame has an unknown kind, perhaps of a newer hcube.
    #[error(
        "log segment {segment} has a frame of unknown kind {kind} at byte {offset}; it may have been written by a newer hcube"
    )]
    FrameKind { segment: u64, offset: u32, kind: u8 },
    /// The checksums of the frame are valid, but its content is not.
    #[error("log segment {segment} has a malformed frame at byte {offset}: {source}")]
    Malformed { segment: u64, offset: u32, source: DecodeError },
    /// The segment was written under another identity than this disk has.
    #[error(
        "log segment {segment} was written by another node than the identity file names; the files of two data directories are mixed up"
    )]
    Foreign { segment: u64 },
    /// No segment header can be read, so the salt is unknown and no frame can be verified.
    #[error(
        "the header of log segment {segment} is damaged, and without any valid header or identity file the log cannot be verified"
    )]
    Unreadable { segment: u64 },
    /// The identity file is damaged or has an unknown version.
    #[error(transparent)]
    DiskIdentity(#[from] crate::identity::IdentityError),
    /// Invalid configuration.
    #[error("segment_bytes must be between {min} and {max}, not {found}")]
    SegmentBytes { found: u64, min: u64, max: u64 },
}

/// Errors of writes.
///
/// After [`WriteError::Io`], [`WriteError::Sync`] and [`WriteError::Poisoned`] the process must end. After any other
/// error the log is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The disk has no space for another segment.
    #[error("the disk is full: no space for another log segment")]
    Full,
    /// The entry or base does not fit into a segment.
    #[error("{bytes} bytes exceed the maximum size of a log frame, {max}")]
    TooLarge { bytes: u64, max: u64 },
    /// The shard has no replica on this node.
    #[error("shard {0} has no replica in this log")]
    UnknownShard(ShardId),
    /// The entries leave a gap, or begin below the base.
    #[error("cannot append index {found} to shard {shard}: expected {first} to {next}")]
    NotDense {
        shard: ShardId,
        /// The lowest index that can be appended: the first one above the base.
        first: u64,
        /// The highest index that can be appended: the one after the last entry.
        next: u64,
        found: u64,
    },
    /// The index of the base would decrease.
    #[error("cannot move the base of shard {shard} back from index {current} to {found}")]
    BaseRegressed { shard: ShardId, current: u64, found: u64 },
    /// The replica was destroyed on this node and cannot be created again.
    #[error("cannot create replica {replica} of shard {shard}: it was destroyed on this node")]
    Tombstoned { shard: ShardId, replica: ReplicaId },
    /// This node holds another replica of the shard.
    #[error("this node holds replica {existing} of shard {shard}, not {found}")]
    OtherReplica { shard: ShardId, existing: ReplicaId, found: ReplicaId },

    /// The write failed. The process must end.
    #[error("cannot write the log: {0}")]
    Io(#[source] io::Error),
    /// The sync failed. The process must end.
    #[error(transparent)]
    Sync(#[from] SyncError),
    /// An earlier write or sync failed. The process must end.
    #[error("the log is closed after an earlier disk error")]
    Poisoned,
}

/// A failed sync: written data may be lost, and the process must end.
///
/// A sync is never retried, because the kernel may have dropped the dirty pages and would report success.
#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    #[error("cannot sync the log: {0}")]
    Io(#[source] io::Error),
    /// Someone has deleted, moved or replaced the file. Its data would be lost when the process ends.
    #[error(
        "{path} in the data directory was deleted, moved or replaced while the peer was running, so nothing can be \
         stored there any more; when the peer starts again, it restores its data from the other peers"
    )]
    FileGone { path: String },
    #[error("the log is closed after an earlier disk error")]
    Poisoned,
}
