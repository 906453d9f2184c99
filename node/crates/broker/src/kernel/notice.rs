//! What the kernel reports to the components.

use hcube_consensus::Envelope;
use hcube_core::ids::{NodeId, ShardId};
use hcube_log::SortedFileId;
use hcube_protocol::PartitionId;
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Answer, Error};
use hcube_protocol::transaction::TransactionAnswer;

use super::calls::call::{CallId, Origin, PollKey};

/// The kernel queues notices, and [`crate::Peer`] delivers each to all components before it serves the next call.
#[derive(Debug)]
pub(crate) enum PeerNotice {
    /// The disk has had no room for the records of a snapshot.
    SnapshotTooLarge,
    Tick,
    /// Follows each [`crate::Config::retention_ticks`]th tick, for work that looks at all partitions. Also follows the end of a hold
    /// that has delayed such work.
    Review,
    /// A link to this node has opened.
    Linked(NodeId),
    /// A leader has another entry than one that the local replica has committed.
    Contradicted(ShardId),
    /// The kernel has ended the trust in a replica, or in all.
    Distrusted(Option<ShardId>),
    /// A node has sent its base to an untrusted replica without a leader.
    BaseOffered(NodeId, Box<Envelope>),
    /// The link to this node is open, but no longer carries frames in both directions.
    Silent(NodeId),
    /// The local replica leads its shard, and has applied all entries of earlier terms.
    Elected(ShardId),
    /// That leadership has ended. The kernel has taken back the calls that waited for it.
    Resigned(ShardId),
    /// The state of a slot includes this command, and no later one.
    Applied {
        shard: ShardId,
        index: u64,
        term: u64,
        command: SlotCommand,
    },
    /// The voters or learners of a shard have changed.
    Configured(ShardId),
    /// The metadata may have lost topics.
    TopicsDeleted,
    /// A snapshot has replaced the state of a slot. The next write frees these files.
    Restored {
        shard: ShardId,
        unused: Vec<SortedFileId>,
    },
    /// The replica of a slot is gone. The next write frees these files.
    Destroyed {
        shard: ShardId,
        unused: Vec<SortedFileId>,
    },
    /// Other records have replaced damaged ones of a partition, or deleted ones were dropped early.
    Repaired {
        shard: ShardId,
        partition: PartitionId,
    },
    /// No records in this damaged part are still needed and unreadable, so it can be replaced.
    Rewrite(hcube_protocol::damage::DiskPart),
    /// The leadership is confirmed for a call, and the state is current.
    Confirmed {
        shard: ShardId,
        call: CallId,
    },
    /// The change of a transaction that a call has proposed is applied. Its coordinator may delay the answer.
    Decided {
        shard: ShardId,
        call: CallId,
        answer: TransactionAnswer,
    },
    /// A request of a component has ended.
    Answered {
        origin: Origin,
        result: Box<Result<Answer, Error>>,
    },
    /// A long poll has ended. It has a key if it was coalesced.
    PollEnded {
        call: CallId,
        partition: PartitionId,
        key: Option<PollKey>,
    },
}

impl PeerNotice {
    /// The shard whose leader it concerns, if there is exactly one.
    pub fn shard(&self) -> Option<ShardId> {
        match self {
            Self::Elected(shard) | Self::Applied { shard, .. } | Self::Configured(shard) => Some(*shard),
            Self::Answered { origin, .. } => origin.leader(),
            _ => None,
        }
    }
}
