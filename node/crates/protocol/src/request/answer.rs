//! The answers to requests.

use std::ops::Range;

use bytes::Bytes;
use hcube_core::ends::VisibleEnd;
use hcube_core::ids::NodeId;
use hcube_metadata::{Changed, Member};
use serde::{Deserialize, Serialize};

use super::archiving::{ArchiveOutcome, RoundAnswer};
use super::groups::{DeadRun, GroupPosition, GroupSummary, LeasedRun, OpenRun};
use super::status::{CompactionStatus, DiskStatus, NodeReport, ReplicaStatus, SlotStatus, TopicVolumes};
use super::topic::TopicInfo;
use crate::damage::{DamageReport, LogWitness};
use crate::recovery::MetadataStatus;
use crate::slot::{
    CompactionMarks, CompactionState, MessageCount, OpenTransaction, PartitionEnds, ProducerView,
    PublisherRegistration, Tally, TimeSpan, TransactionalIdState,
};
use crate::stored_batch::StoredBatch;
use crate::transaction::{IsolatedEnds, PauseTicket, TransactionAnswer, TransactionalId};

/// The answer to one kind of request.
pub trait FromAnswer: Sized {
    /// `None` for the answer to another kind.
    fn from_answer(answer: Answer) -> Option<Self>;
}

macro_rules! from_answer {
    ($type:ty, $($pattern:pat => $value:expr),+) => {
        impl FromAnswer for $type {
            fn from_answer(answer: Answer) -> Option<Self> {
                match answer {
                    $($pattern => Some($value),)+
                    _ => None,
                }
            }
        }
    };
}

/// Defines [`Answer`], and a [`FromAnswer`] for each variant: its only value, or a struct with its fields.
macro_rules! answers {
    ($(
        $(#[$doc:meta])* $name:ident
        $({ $($(#[$field_doc:meta])* $field:ident: $type:ty),* $(,)? })? $(($value:ty))?,
    )*) => {
        /// Response to a successful request.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Answer {
            $($(#[$doc])* $name $({ $($(#[$field_doc])* $field: $type),* })? $(($value))?,)*
        }

        $(
            $(
                #[derive(Debug)]
                pub struct $name { $(pub $field: $type),* }
                from_answer!($name, Answer::$name { $($field),* } => Self { $($field),* });
            )?
            $(from_answer!($value, Answer::$name(value) => value);)?
        )*
    };
}

answers! {
    /// The topic that was created, altered, deleted or found.
    Topic(TopicInfo),
    Published {
        /// Offset of the first record.
        base_offset: u64,
        /// Number of records.
        records: u32,
        timestamp_ms: u64,
        /// Whether the batch is a retry of a batch that was stored before.
        duplicate: bool,
        /// Number of voting replicas. A majority of them has stored the records on disk.
        replicas: u16,
    },
    Pulled {
        /// The first offset to deliver. The first batch may start with older records. They are not deleted, unless the
        /// response is from a peer of feature level 1. In a compacted topic, batches may have holes in and between them.
        from: u64,
        batches: Vec<StoredBatch>,
        /// Where the partition ends for the isolation of the pull. Other replicas may have a higher value.
        high_watermark: u64,
        /// The first offset that is not deleted.
        log_start: u64,
        /// Only if the partition has had a transaction. Encoded by [`crate::frame`].
        #[serde(skip)]
        ends: Option<IsolatedEnds>,
    },
    Partition {
        /// The first offset that is not deleted.
        log_start: u64,
        high_watermark: VisibleEnd,
        /// Size of the batches.
        bytes: u64,
        leader: NodeId,
        replicas: Vec<ReplicaStatus>,
        /// Those of the leader, with tiering. A section of the frame.
        #[serde(skip)]
        tiers: Option<crate::slot::PartitionTiers>,
    },
    Publisher(PublisherRegistration),
    Consumed {
        /// Indexes of the changes without effect, because another consumer has received the records.
        lost: Vec<u32>,
        run: Option<LeasedRun>,
        /// Whether there are more records for the group.
        available: bool,
    },
    Group {
        position: GroupPosition,
        /// The first dead records from the requested offset on, in order.
        dead: Vec<DeadRun>,
    },
    NodeGroups(Vec<GroupSummary>),
    /// The change of members or placement is committed.
    Changed(Changed),
    /// The node's slot replicas, ordered by slot.
    NodeStatus(Vec<SlotStatus>),
    MetadataStatus(MetadataStatus),
    /// The request was executed and has no result.
    Done,
    /// The access rules have this version and include the change.
    Access { version: u64 },
    /// From the first offset that is not deleted to the end of the committed records, for each partition of the request.
    SlotOffsets(Vec<Range<u64>>),
    TimeIndex(Vec<TimeSpan>),
    /// The response of a coordinator.
    Coordinated(Bytes),
    NodeDisk(DiskStatus),
    /// In the order of their offsets.
    OpenRuns(Vec<OpenRun>),
    /// The state of the leader's replica, and its number of records.
    Compaction {
        state: CompactionState,
        messages: u64,
        /// The offsets whose share of `messages` is estimated, and that share. Only if they are few enough to be read.
        estimated: Option<(std::ops::Range<u64>, u64)>,
    },
    /// The response to `FetchRecords` for a compacted partition, with the marks of the sender's replica.
    CompactedRecords { batches: Vec<StoredBatch>, marks: CompactionMarks },
    Transaction(TransactionAnswer),
    TransactionalIds(Vec<(TransactionalId, TransactionalIdState)>),
    OpenTransactions { open: Vec<OpenTransaction>, producers: Vec<ProducerView> },
    NodeLoad(hcube_metadata::load::LoadReport),
    /// `None` if the pause has ended early.
    Pause(Option<PauseTicket>),
    SlotEnds(Vec<PartitionEnds>),
    /// Replaces [`Self::Compaction`] from [`hcube_core::feature::MESSAGE_COUNTS`] on.
    Tally(Box<Tally>),
    /// Replaces [`Self::Group`] from that level on, if its lag is an estimate.
    EstimatedGroup {
        position: GroupPosition,
        dead: Vec<DeadRun>,
        /// All messages from this offset on are unfinished.
        unread_from: u64,
        /// The lag before that offset.
        lag_before: u64,
    },
    NodeCompaction(CompactionStatus),
    NodeHealth(Box<NodeReport>),
    NodeTopics(TopicVolumes),
    Damage(Box<DamageReport>),
    Witness(Box<LogWitness>),
    Archive(ArchiveOutcome),
    ArchiveRound(RoundAnswer),
    DamagedBatch(Option<StoredBatch>),
}

/// [`Answer::Group`] or [`Answer::EstimatedGroup`].
#[derive(Debug)]
pub struct GroupReport {
    pub position: GroupPosition,
    pub dead: Vec<DeadRun>,
    /// The lag of `position` lacks the messages from this offset on.
    pub uncounted_from: Option<u64>,
}

/// The metadata continues without its majority from this epoch on.
#[derive(Debug)]
pub struct ForcedMetadata {
    pub epoch: u64,
}

from_answer!(GroupReport,
    Answer::Group { position, dead } => Self { position, dead, uncounted_from: None },
    Answer::EstimatedGroup { position, dead, unread_from, lag_before } =>
        Self { position: GroupPosition { lag: lag_before, ..position }, dead, uncounted_from: Some(unread_from) }
);
from_answer!(Tally,
    Answer::Tally(tally) => *tally,
    Answer::Compaction { state, messages, .. } =>
        Self { compaction: state, count: MessageCount { committed: messages, open: 0 }, ..Self::default() }
);
from_answer!(ForcedMetadata, Answer::Changed(Changed::MetadataRecovered { epoch }) => Self { epoch });
from_answer!(Member, Answer::Changed(Changed::Member(member)) => member);
from_answer!((), Answer::Done => ());

impl FromAnswer for Answer {
    fn from_answer(answer: Answer) -> Option<Self> {
        Some(answer)
    }
}

impl Answer {
    /// The ends of a partition that has had a transaction.
    pub fn ends(&self) -> Option<IsolatedEnds> {
        if let Self::Pulled { ends, .. } = self { *ends } else { None }
    }

    /// Approximate size of the records in bytes, to allocate a buffer.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Pulled { batches, .. } | Self::CompactedRecords { batches, .. } => {
                batches.iter().map(|stored| 32 + stored.batch.len()).sum()
            }
            Self::Coordinated(body) => body.len(),
            _ => 0,
        }
    }
}
