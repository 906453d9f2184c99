//! Feature levels: which formats peers of different versions may write and send.
//!
//! A cluster is at one feature level, which is part of its metadata. Every peer supports a range of levels, and only
//! uses the formats of the cluster's level, on its disk and in its messages. Once all members support a newer level,
//! the leader of the metadata shard raises the cluster's level with a committed change. From then on, peers that do
//! not support the new level cannot start or connect.
//!
//! To change a format: add a constant for the new level, document what it adds, set [`NEWEST`] to it, and use the new
//! format only if `Meta::feature_level` has reached it.

/// The oldest formats.
pub const BASE: u32 = 1;
/// Members can change their addresses: `Change::SetAddresses` in the log of the
/// metadata shard, and the message `Addresses` on links between peers that both support this level.
pub const ADDRESSES: u32 = 2;
/// Peers correct the time of a slot after a clock was wrong.
pub const TIME_CORRECTIONS: u32 = 2;
/// Batches of Kafka producers are stored as they came, see [`crate::record`].
pub const KAFKA_BATCHES: u32 = 2;
/// Topics have `Annotations`, in the log and the snapshots of the metadata shard.
pub const ANNOTATIONS: u32 = 2;
/// A forwarded publish names its place among those of its connection.
pub const PUBLISH_ORDER: u32 = 3;
/// Batches may be [large](crate::record::Batch::is_large), and messages may have many headers.
pub const LARGE_BATCHES: u32 = 3;
/// Peers request the greatest timestamps in the parts of a partition.
pub const TIME_INDEX: u32 = 3;
/// `MetaCommand::UpdateTopic` in the log of the metadata shard.
pub const TOPIC_UPDATES: u32 = 3;
/// Peers forward requests to the coordinators of Kafka's groups, whose entries have version 2.
pub const KAFKA_COORDINATOR: u32 = 3;
/// Peers request the space of each other's disks, and the unfinished records of consumer groups.
pub const USAGE_REPORTS: u32 = 3;
/// Compaction by key: batches with holes, its commands, requests and state, and the partitioners of topics.
pub const COMPACTION: u32 = 3;
/// Transactions: their commands, requests and state, and markers in partitions.
pub const TRANSACTIONS: u32 = 3;
/// Peers route by `Zones`, and a forwarded pull says whether a follower may report the end of a partition.
pub const ZONES: u32 = 3;
/// Peers report their load, and the metadata has a `BalancingState`.
pub const BALANCING: u32 = 3;
/// Peers pause commits, request both ends of partitions, and read behind open transactions.
pub const CUTS: u32 = 4;
/// The metadata has `Accounts`, and the senders of requests for groups may be users.
pub const ACCOUNTS: u32 = 4;
/// Responses and deletions have counts of messages, without the holes between them.
pub const MESSAGE_COUNTS: u32 = 4;
/// A topic records that a key may be in several of its partitions.
pub const SCATTERED_KEYS: u32 = 4;
/// A later change of a Kafka group wins over the offsets that a transaction holds.
pub const ORDERED_OFFSETS: u32 = 4;
/// The state of transactions counts for their tenants.
pub const TRANSACTION_SHARES: u32 = 4;
/// A compaction splits a batch that has grown, so replicas may differ in where their batches begin.
pub const SPLIT_BATCHES: u32 = 4;
/// Stored zstd batches may have a window above 8 MiB.
pub const LARGE_WINDOWS: u32 = 4;
/// Aborted records are cleared behind an open transaction too.
pub const EARLY_CLEARING: u32 = 4;
/// Peers request the health of each other's compactions.
pub const COMPACTION_REPORTS: u32 = 4;
/// Peers that both support this level send each other pulses, by which they find ill peers.
pub const PULSES: u32 = 4;
/// Peers request what the others observe of their disks and links.
pub const HEALTH_REPORTS: u32 = 4;
/// Peers report damage and restore each other's logs. A hard state can mark its replica as untrusted.
pub const REPAIR: u32 = 4;
/// Consumer groups store when their records have failed.
pub const RETRY_TIMES: u32 = 4;
/// Requests and responses between peers, and snapshots of the metadata, have tagged sections.
pub const SECTIONS: u32 = 4;
/// The metadata has an `ArchiveState`, and peers write checkpoints to object storage.
pub const ARCHIVE: u32 = 4;

/// Peers store how far they have seen each other's logs, and notice a disk that went back.
pub const LOG_MARKS: u32 = 5;

/// The state of each shard has a `ShardHistory`, which replicas compare.
pub const HISTORIES: u32 = 5;

/// Peers combine damaged copies. A loss leaves holes, and a `LossRecord` in the metadata.
pub const LOSSES: u32 = 5;

/// An upload replaces single objects of the archive, instead of their whole slot.
pub const ARCHIVE_REPAIR: u32 = 5;

/// Requests of Kafka's older protocol of transactions have stamps, which keep late ones out of the next transaction.
pub const STAMPS: u32 = 5;

/// Users share their transactional IDs.
pub const SHARED_IDS: u32 = 5;

/// Users have `ClientQuotas`, in the log and the snapshots of the metadata shard.
pub const CLIENT_QUOTAS: u32 = 5;

/// A static token has other topics for each right. Commands change the rights of a token, and single quotas.
pub const ACCESS_EDITS: u32 = 5;

/// A command changes single settings of a consumer group.
pub const GROUP_EDITS: u32 = 5;

/// Old records may be in the archive only. Slots record how far it has them.
pub const TIERING: u32 = 5;

/// The oldest level that this version supports.
pub const OLDEST: u32 = BASE;
/// The newest level that this version supports.
pub const NEWEST: u32 = LOG_MARKS;
