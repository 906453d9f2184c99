//! The settings of a topic. Those beside its retention are stored as [`Annotations`], under the names that they have in Kafka.

use std::ops::RangeInclusive;

use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::TopicId;
use hcube_core::key::Partitioner;
use hcube_core::limits;
use hcube_core::setting_names::{
    CLEANUP_POLICY, COMPACTED, DIRTY_RATIO, LAG_MAX, LAG_MIN, MESSAGE_BYTES, PARTITIONER, SEGMENT_BYTES,
    SEGMENT_MS, TIMESTAMP_AFTER, TIMESTAMP_AFTER_DEFAULT_MS, TIMESTAMP_BEFORE, TIMESTAMP_TYPE,
    TOMBSTONE_RETENTION, TRANSACTIONAL,
};
use hcube_core::topic::{KAFKA_GROUPS, Name, Retention, read_name, read_retention, write_retention};
use serde::{Deserialize, Serialize};

use super::annotations::{read_annotations, write_annotations};
use super::{Annotations, Meta, Topic};

/// All settings of a topic, as the metadata has them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StoredSettings {
    /// When messages are deleted.
    pub retention: Retention,
    /// All others.
    pub annotations: Annotations,
}

/// The annotations of a topic that have an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TypedSettings {
    /// The topic's own limit in bytes: for a batch of a Kafka producer as it is stored, and for key, headers and value of any
    /// other message.
    pub message_bytes_max: Option<usize>,
    /// Whether the cleanup policy includes `compact`.
    pub compacts: bool,
    /// Whether the cleanup policy includes `delete`.
    pub deletes: bool,
    /// Whether the messages of Kafka producers get the time of the leader.
    pub has_append_times: bool,
    /// Whether older messages of a key are removed.
    pub is_compacted: bool,
    /// Whether that is the case, or was at some time.
    pub may_have_holes: bool,
    /// Assigns keys to partitions.
    pub partitioner: Partitioner,
    before_ms_max: i64,
    after_ms_max: i64,
}

impl TypedSettings {
    /// Reads the settings. One that is missing or malformed has its default.
    #[must_use]
    pub fn of(annotations: &Annotations) -> Self {
        let number = |name| annotations.get(name).and_then(|value| value.parse::<i64>().ok());
        let policy = annotations.get(CLEANUP_POLICY).map_or("delete", String::as_str);
        let includes = |word| policy.split(',').any(|item| item.trim() == word);
        let message_bytes = number(MESSAGE_BYTES).and_then(|bytes| usize::try_from(bytes).ok());
        Self {
            // Older versions have stored higher limits.
            message_bytes_max: message_bytes.map(|bytes| bytes.min(limits::MESSAGE_BYTES_MAX)),
            compacts: includes("compact"),
            is_compacted: includes("compact") && annotations.contains_key(COMPACTED),
            may_have_holes: annotations.contains_key(COMPACTED),
            partitioner: annotations.get(PARTITIONER).and_then(|name| name.parse().ok()).unwrap_or_default(),
            deletes: includes("delete"),
            has_append_times: annotations.get(TIMESTAMP_TYPE).is_some_and(|kind| kind == "LogAppendTime"),
            before_ms_max: number(TIMESTAMP_BEFORE).unwrap_or(i64::MAX),
            after_ms_max: number(TIMESTAMP_AFTER).unwrap_or(TIMESTAMP_AFTER_DEFAULT_MS),
        }
    }

    /// [`Self::message_bytes_max`], or its default.
    #[must_use]
    pub fn message_bytes_limit(&self) -> usize {
        self.message_bytes_max.unwrap_or(limits::MESSAGE_BYTES_DEFAULT)
    }

    /// The timestamps that a Kafka producer may send at this time. All in milliseconds since 1970.
    #[must_use]
    pub fn timestamps_ms(&self, now_ms: i64) -> RangeInclusive<i64> {
        if self.has_append_times {
            return i64::MIN..=i64::MAX;
        }
        now_ms.saturating_sub(self.before_ms_max)..=now_ms.saturating_add(self.after_ms_max)
    }
}

/// When the records of a topic are compacted. All times are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionRules {
    /// Younger records are not compacted.
    pub lag_min_ms: u64,
    /// Older records are compacted, however few they are.
    pub lag_max_ms: u64,
    /// The share of the bytes that must be new since the last compaction.
    pub dirty_ratio: f64,
    /// How long a tombstone stays after the values of its key are gone.
    pub tombstone_ms: u64,
    /// Kafka compacts a segment once it has this age or size. Low values therefore ask for early compactions.
    pub segment_ms: u64,
    /// See [`Self::segment_ms`].
    pub segment_bytes: u64,
}

impl CompactionRules {
    /// [`Self::lag_max_ms`], unless it stands for no limit, as Kafka's default does.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        (self.lag_max_ms < i64::MAX.cast_unsigned()).then_some(self.lag_max_ms)
    }

    /// Reads the rules, if the topic is compacted. One that is missing or malformed has Kafka's default.
    #[must_use]
    pub fn of(annotations: &Annotations) -> Option<Self> {
        let number =
            |name, default| annotations.get(name).and_then(|value| value.parse().ok()).unwrap_or(default);
        TypedSettings::of(annotations).is_compacted.then(|| Self {
            lag_min_ms: number(LAG_MIN, 0),
            lag_max_ms: number(LAG_MAX, u64::MAX),
            dirty_ratio: annotations.get(DIRTY_RATIO).and_then(|value| value.parse().ok()).unwrap_or(0.5),
            tombstone_ms: number(TOMBSTONE_RETENTION, 86_400_000),
            segment_ms: number(SEGMENT_MS, 604_800_000),
            segment_bytes: number(SEGMENT_BYTES, 1 << 30),
        })
    }
}

/// Replaces the settings of a topic, unless another client has changed them since they were read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicUpdate {
    /// Topic name.
    pub name: Name,
    /// Changes the topic only if it has this id.
    pub id: TopicId,
    /// The new number of partitions. A lower one than before has no effect.
    pub partitions: u16,
    /// The settings that were read.
    pub before: StoredSettings,
    /// The new ones.
    pub after: StoredSettings,
}

impl TopicUpdate {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.text(self.name.as_str());
        out.u128(self.id.0);
        out.u16(self.partitions);
        for settings in [&self.before, &self.after] {
            write_retention(out, settings.retention);
            write_annotations(out, &settings.annotations);
        }
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let settings = |reader: &mut Reader| {
            Ok::<_, DecodeError>(StoredSettings {
                retention: read_retention(reader)?,
                annotations: read_annotations(reader)?,
            })
        };
        Ok(Self {
            name: read_name(reader)?,
            id: TopicId(reader.u128("topic id")?),
            partitions: reader.u16("partitions")?,
            before: settings(reader)?,
            after: settings(reader)?,
        })
    }
}

impl Meta {
    /// Whether all records of a topic stay on the disks, also with tiering.
    #[must_use]
    pub fn stays_local(&self, topic: TopicId) -> bool {
        self.topic_by_id(topic).is_some_and(|topic| topic.name.as_str() == KAFKA_GROUPS)
            || self.may_have_holes(topic) && CompactionRules::of(self.annotations(topic)).is_some()
    }

    /// The compacted topics that have a `max.compaction.lag.ms`, with that lag in milliseconds.
    pub fn compaction_deadlines(&self) -> impl Iterator<Item = (TopicId, u64)> {
        let limited = self.annotations.iter().filter(|(_, annotations)| annotations.contains_key(LAG_MAX));
        limited.filter_map(|(topic, annotations)| {
            Some((*topic, CompactionRules::of(annotations)?.deadline_ms()?))
        })
    }

    /// All settings of a topic.
    #[must_use]
    pub fn stored_settings(&self, topic: &Topic) -> StoredSettings {
        StoredSettings { retention: topic.retention, annotations: self.annotations(topic.id).clone() }
    }

    /// Whether a topic is compacted or was, see [`TypedSettings::may_have_holes`].
    #[must_use]
    pub fn may_have_holes(&self, topic: TopicId) -> bool {
        self.annotations(topic).contains_key(COMPACTED)
    }

    /// Whether a topic has had transactions, see [`TRANSACTIONAL`].
    #[must_use]
    pub fn has_transactions(&self, topic: TopicId) -> bool {
        self.annotations(topic).contains_key(TRANSACTIONAL)
    }

    /// The settings of a topic that have an effect, beside its retention. The defaults for an unknown topic.
    #[must_use]
    pub fn typed_settings(&self, topic: TopicId) -> TypedSettings {
        TypedSettings::of(self.annotations(topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str, value: &str) -> TypedSettings {
        TypedSettings::of(&[(name.to_owned(), value.to_owned())].into())
    }

    #[test]
    fn annotations_have_their_effect() {
        assert_eq!(of(MESSAGE_BYTES, "2147483647").message_bytes_max, Some(limits::MESSAGE_BYTES_MAX));
        assert_eq!(of("segment.ms", "7").message_bytes_limit(), limits::MESSAGE_BYTES_DEFAULT);
        let policies = ["compact", "delete, compact", ""].map(|policy| of(CLEANUP_POLICY, policy));
        assert_eq!(
            policies.map(|it| (it.compacts, it.deletes)),
            [(true, false), (true, true), (false, false)]
        );
        assert_eq!(of(TIMESTAMP_BEFORE, "10").timestamps_ms(100), 90..=3_600_100);
        assert!(of(TIMESTAMP_TYPE, "LogAppendTime").timestamps_ms(100).contains(&i64::MAX));
    }
}
