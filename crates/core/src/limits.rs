//! Limits of hcube. Requests are checked against them on receipt, before memory is allocated.

/// Peers in a cluster.
pub const PEERS_MAX: u16 = 1024;
/// Slots in a cluster. The number of slots is a power of two.
pub const SLOTS_MAX: u16 = 4096;
/// Default number of slots.
pub const SLOTS_DEFAULT: u16 = 64;
/// Default replication factor.
pub const REPLICATION_DEFAULT: u8 = 3;
/// Topics in a cluster.
pub const TOPICS_MAX: usize = 100_000;
/// Default limit for the topics that a namespace owns: a tenth of [`TOPICS_MAX`].
pub const NAMESPACE_TOPICS_DEFAULT: u32 = 10_000;
/// Default limit for the partitions of these topics. A slot has space for about 100,000.
pub const NAMESPACE_PARTITIONS_DEFAULT: u32 = 100_000;
/// Bytes that all topics together may use in the encoded metadata. The whole metadata must fit into one log frame and
/// one message, which are limited to 16 MiB.
pub const TOPICS_BYTES_MAX: usize = 12 << 20;
/// Bytes of the encoded access rules: grants, static tokens and blocks.
pub const ACCESS_BYTES_MAX: usize = 512 << 10;
/// Bytes of [`ACCESS_BYTES_MAX`] that only blocks may use, so that an identity can always be blocked.
pub const BLOCKS_BYTES_RESERVED: usize = 64 << 10;
/// Bytes of the encoded users and ACLs. Renewals and blocks of users have room beyond it.
pub const USERS_BYTES_MAX: usize = 1 << 20;
/// Number of deleted topics whose ids are kept, so that a delayed retry cannot create them again.
pub const DELETED_TOPICS_MAX: usize = 1000;
/// Consumer groups of a topic.
pub const GROUPS_MAX: usize = 100;
/// Consumer groups of a topic that belong to other namespaces. They cannot use up [`GROUPS_MAX`].
pub const FOREIGN_GROUPS_MAX: usize = 75;
/// Partitions in a topic.
pub const PARTITIONS_MAX: u16 = 1024;
/// Bytes in the name of a topic, publisher or subscriber.
pub const NAME_BYTES_MAX: usize = 255;
/// Limit for the key, headers and value of a message together, in bytes, if its topic has none of its own.
pub const MESSAGE_BYTES_DEFAULT: usize = 1 << 20;
/// The highest limit that a topic can have.
pub const MESSAGE_BYTES_MAX: usize = 10 << 20;
/// Bytes in a record batch, unless it is [large](crate::record::Batch::is_large). A batch is one entry of a replicated log.
pub const BATCH_BYTES_MAX: usize = 4 << 20;
/// Bytes in a large batch: room for the largest message with the lengths of all its headers.
pub const LARGE_BATCH_BYTES_MAX: usize = MESSAGE_BYTES_MAX + (1 << 20);
/// Maximum size of a batch that a compaction has compressed again, in bytes.
pub const SPARSE_BATCH_BYTES_MAX: usize = LARGE_BATCH_BYTES_MAX + (2 << 20);
/// Bytes of a Kafka producer's records after decompression. They are never in memory together, so this only limits time.
pub const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;
/// Records in a batch, unless it is large.
pub const BATCH_RECORDS_MAX: u32 = 65_536;
/// Headers in a message. A decoded header needs a hundred times the bytes of an empty encoded one.
pub const HEADERS_MAX: usize = 100_000;
/// Headers in a message below [`feature::LARGE_BATCHES`](crate::feature::LARGE_BATCHES).
pub const OLD_HEADERS_MAX: usize = 64;
/// Batches remembered per producer and partition, so that a retry gets the original response.
pub const DEDUPLICATION_BATCHES: usize = 5;
/// Producers remembered per slot. When the limit is reached, new producers are refused until others expire.
pub const PRODUCERS_MAX: usize = 50_000;
/// Bytes of state that clients may create in a slot: open partitions, registrations and cursors.
///
/// Together with the producers and the list of files, the state must fit into one log frame and one message, which
/// are limited to 16 MiB.
pub const SLOT_STATE_BYTES_MAX: usize = 7 << 20;
/// Peers that can be drained at the same time, below [`crate::feature::TIERING`].
pub const DRAINS_MAX: usize = 2;
/// Read replicas of a topic, in addition to the voters.
pub const READ_REPLICAS_MAX: u8 = 16;
/// Bytes in an address or a zone. DNS names have at most 253.
pub const ADDRESS_BYTES_MAX: usize = 300;
