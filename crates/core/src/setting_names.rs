//! The names of the settings of a topic. Most are those of Kafka.

/// A list of `compact` and `delete`.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
/// The size limit of a message, and of the batch of a Kafka producer.
pub const MESSAGE_BYTES: &str = "max.message.bytes";
/// `CreateTime` or `LogAppendTime`.
pub const TIMESTAMP_TYPE: &str = "message.timestamp.type";
/// How many milliseconds the timestamp of a Kafka producer may be behind the time.
pub const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
/// How many milliseconds it may be ahead.
pub const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
/// In milliseconds.
pub const LAG_MIN: &str = "min.compaction.lag.ms";
/// In milliseconds.
pub const LAG_MAX: &str = "max.compaction.lag.ms";
/// From 0 to 1.
pub const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
/// In milliseconds.
pub const TOMBSTONE_RETENTION: &str = "delete.retention.ms";
/// The [`TOMBSTONE_RETENTION`] that a compacted topic without one gets when its keys move. Old values stay in their former partitions, and
/// would count again after the removal of a tombstone.
pub const TOMBSTONES_STAY: &str = "9223372036854775807";
/// In milliseconds.
pub const SEGMENT_MS: &str = "segment.ms";
/// In bytes.
pub const SEGMENT_BYTES: &str = "segment.bytes";
/// Begins the names of annotations that Kafka clients neither see nor replace.
pub const OWN_PREFIX: &str = "hcube.";
/// Set together with a [`CLEANUP_POLICY`] that includes `compact`, and never removed. Earlier versions accepted that policy, but kept
/// all messages, so it has no effect without this annotation.
pub const COMPACTED: &str = "hcube.compacted";
/// Set before the first transaction writes to a topic, or a loss leaves a hole in it, and never removed. Readers then expect holes.
pub const TRANSACTIONAL: &str = "hcube.transactional";
/// The name of a [`Partitioner`](crate::key::Partitioner).
pub const PARTITIONER: &str = "hcube.partitioner";
/// Each key has only ever been in the partition that the [`PARTITIONER`] chooses. Set when a compacted topic is created, and removed for
/// good before that becomes untrue. Needs [`SCATTERED_KEYS`](crate::feature::SCATTERED_KEYS).
pub const KEYS_AT_HOME: &str = "hcube.keys.at.home";
/// The replication factor that a Kafka client has declared. It only decides how many replicas Kafka clients see.
pub const DECLARED_REPLICAS: &str = "hcube.declared.replicas";
/// Set together with [`TOMBSTONES_STAY`], until a client changes [`TOMBSTONE_RETENTION`]. Kafka clients see that value as the default.
pub const IMPLIED_TOMBSTONES: &str = "hcube.implied.tombstones";
/// The default of [`TIMESTAMP_AFTER`].
pub const TIMESTAMP_AFTER_DEFAULT_MS: i64 = 3_600_000;
