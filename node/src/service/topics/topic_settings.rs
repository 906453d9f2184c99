//! The settings of a topic under the names that they have in Kafka. Pure.
//!
//! `retention.ms` and `retention.bytes` are the topic's retention. All others are its annotations, and so are values of these two
//! that a retention cannot express.

use std::collections::BTreeSet;

use hcube_api::Problem;
use hcube_core::key::Partitioner;
use hcube_core::limits::{MESSAGE_BYTES_DEFAULT, MESSAGE_BYTES_MAX};
use hcube_core::setting_names::{
    CLEANUP_POLICY, COMPACTED, DIRTY_RATIO, IMPLIED_TOMBSTONES, LAG_MAX, LAG_MIN, MESSAGE_BYTES, OWN_PREFIX,
    PARTITIONER, SEGMENT_BYTES, SEGMENT_MS, TIMESTAMP_AFTER, TIMESTAMP_BEFORE, TIMESTAMP_TYPE,
    TOMBSTONE_RETENTION, TOMBSTONES_STAY,
};
use hcube_core::topic::{Name, Retention};
use hcube_core::tree::CollectTree as _;
use hcube_metadata::{Annotations, Meta, StoredSettings, TypedSettings};

use ValueKind::{Boolean, Choice, Int, List, Long, Ratio, Replicas, Text};

const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";

/// Kafka's default for `max.message.bytes`.
pub(crate) const BATCH_BYTES_DEFAULT: usize = MESSAGE_BYTES_DEFAULT + 12;
/// Room for a list of all replicas of the largest topic.
const VALUE_BYTES_MAX: usize = 64 << 10;
const NEVER: &str = "9223372036854775807";

#[derive(Debug, Clone, Copy)]
pub(crate) enum ValueKind {
    Boolean,
    /// With the smallest value.
    Int(i32),
    Long(i64),
    Ratio,
    Text,
    Choice(&'static [&'static str]),
    /// Some of these words.
    List(&'static [&'static str]),
    /// A list of `PARTITION:BROKER`, or `*`.
    Replicas,
}

/// Names, kinds and defaults. Those that are not [`EFFECTIVE`] are only stored, because tools insist on them.
const KNOWN: [(&str, ValueKind, &str); 37] = [
    (CLEANUP_POLICY, List(&["compact", "delete"]), "delete"),
    (MESSAGE_BYTES, Int(0), "1048588"),
    (RETENTION_BYTES, Long(i64::MIN), "-1"),
    (RETENTION_MS, Long(-1), "-1"),
    (TIMESTAMP_AFTER, Long(0), "3600000"),
    (TIMESTAMP_BEFORE, Long(0), NEVER),
    (TIMESTAMP_TYPE, Choice(&["CreateTime", "LogAppendTime"]), "CreateTime"),
    ("compression.gzip.level", Int(-1), "-1"),
    ("compression.lz4.level", Int(1), "9"),
    ("compression.type", Choice(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]), "producer"),
    ("compression.zstd.level", Int(i32::MIN), "3"),
    (TOMBSTONE_RETENTION, Long(0), "86400000"),
    ("errors.deadletterqueue.group.enable", Boolean, "false"),
    ("file.delete.delay.ms", Long(0), "60000"),
    ("flush.messages", Long(1), "1"),
    ("flush.ms", Long(0), "0"),
    ("follower.replication.throttled.replicas", Replicas, ""),
    ("index.interval.bytes", Int(0), "4096"),
    ("leader.replication.throttled.replicas", Replicas, ""),
    ("local.retention.bytes", Long(-2), "-2"),
    ("local.retention.ms", Long(-2), "-2"),
    (LAG_MAX, Long(1), NEVER),
    ("max.decompressed.message.bytes", Int(1), "2147483639"),
    (DIRTY_RATIO, Ratio, "0.5"),
    (LAG_MIN, Long(0), "0"),
    ("min.insync.replicas", Int(1), "1"),
    ("preallocate", Boolean, "false"),
    ("remote.copy.lag.bytes", Long(-1), "-1"),
    ("remote.copy.lag.ms", Long(-1), "0"),
    ("remote.log.copy.disable", Boolean, "false"),
    ("remote.log.delete.on.disable", Boolean, "false"),
    ("remote.storage.enable", Boolean, "false"),
    (SEGMENT_BYTES, Int(1), "1073741824"),
    ("segment.index.bytes", Int(4), "10485760"),
    ("segment.jitter.ms", Long(0), "0"),
    (SEGMENT_MS, Long(1), "604800000"),
    ("unclean.leader.election.enable", Boolean, "false"),
];

const EFFECTIVE: [&str; 13] = [
    CLEANUP_POLICY,
    MESSAGE_BYTES,
    RETENTION_BYTES,
    RETENTION_MS,
    TIMESTAMP_AFTER,
    TIMESTAMP_BEFORE,
    TIMESTAMP_TYPE,
    TOMBSTONE_RETENTION,
    LAG_MAX,
    DIRTY_RATIO,
    LAG_MIN,
    SEGMENT_BYTES,
    SEGMENT_MS,
];

/// Settings of Kafka 3 that Kafka 4 has removed. Mirrors of old clusters send them. Only topics that were given one report it.
const OBSOLETE: [&str; 3] =
    ["message.downconversion.enable", "message.format.version", "message.timestamp.difference.max.ms"];

impl ValueKind {
    /// The number of this type in responses.
    pub fn code(self) -> i8 {
        match self {
            Boolean => 1,
            Choice(_) | Text => 2,
            Int(_) => 3,
            Long(_) => 5,
            Ratio => 6,
            List(_) | Replicas => 7,
        }
    }

    /// Returns a value as Kafka reports it, or what is expected instead of an invalid one.
    fn parse(self, value: &str) -> Result<String, String> {
        let number = |min: i64, max: i64| {
            let number = value.parse().ok().filter(|number: &i64| (min..=max).contains(number));
            number.map(|number| number.to_string()).ok_or_else(|| format!("a number from {min} to {max}"))
        };
        let list = |is_valid: &dyn Fn(&str) -> bool| {
            let mut seen = BTreeSet::new();
            let unique: Vec<&str> = items(value).filter(|item| seen.insert(*item)).collect();
            unique.iter().all(|item| is_valid(item)).then(|| unique.join(","))
        };
        match self {
            _ if value.len() > VALUE_BYTES_MAX => Err(format!("at most {VALUE_BYTES_MAX} bytes long")),
            Boolean => value
                .to_lowercase()
                .parse()
                .map(|it: bool| it.to_string())
                .map_err(|_| "true or false".to_owned()),
            Int(min) => number(min.into(), i32::MAX.into()),
            Long(min) => number(min, i64::MAX),
            Ratio => {
                let ratio = value.parse().ok().filter(|it: &f64| (0.0..=1.0).contains(it));
                ratio.map(|it| format!("{it:?}")).ok_or_else(|| "between 0 and 1".to_owned())
            }
            Text => Ok(value.to_owned()),
            Choice(words) if words.contains(&value) => Ok(value.to_owned()),
            Choice(words) => Err(format!("one of {}", words.join(", "))),
            List(words) => {
                list(&|item| words.contains(&item)).ok_or_else(|| format!("a list of {}", words.join(", ")))
            }
            Replicas => {
                let is_number = |text: &str| text.parse::<u32>().is_ok();
                let is_pair = |item: &str| {
                    item.split_once(':').is_some_and(|(one, other)| is_number(one) && is_number(other))
                };
                list(&|item| value == "*" || is_pair(item))
                    .ok_or_else(|| "* or a list of PARTITION:BROKER".to_owned())
            }
        }
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The problem that Kafka clients get as `INVALID_CONFIG`.
fn invalid(name: &str, detail: String) -> Problem {
    Problem::invalid(detail).with("setting", name)
}

/// The kind and the default of a setting.
fn known(name: &str) -> Result<(ValueKind, &'static str), Problem> {
    let found = KNOWN.iter().find(|(known, ..)| *known == name).map(|(_, kind, default)| (*kind, *default));
    found.or(OBSOLETE.contains(&name).then_some((Text, ""))).ok_or_else(|| {
        invalid(
            name,
            format!(
                "topics have no setting {name:?}; the names are those of Kafka, such as {CLEANUP_POLICY}"
            ),
        )
    })
}

/// A setting with its current value.
#[derive(Debug)]
pub(crate) struct DescribedSetting {
    pub name: &'static str,
    pub kind: ValueKind,
    pub value: String,
    pub is_default: bool,
}

impl DescribedSetting {
    /// Where the value comes from, as a number in responses.
    pub fn source(&self) -> i8 {
        if self.is_default { 5 } else { 1 }
    }

    /// The default of this setting of a topic.
    pub fn default_value(&self) -> &'static str {
        known(self.name).map_or("", |(_, default)| default)
    }

    /// Whether this setting of a topic is more than stored and reported.
    pub fn has_effect(&self) -> bool {
        EFFECTIVE.contains(&self.name)
    }
}

/// Whether a topic got `compact` from a version that accepted messages without a key and deleted records. It still does, until
/// its policy is set again.
pub(crate) fn is_exempt_from_compact_rules(meta: &Meta, name: &Name) -> bool {
    meta.topic(name).is_some_and(|topic| lacks_compact_rules(meta.annotations(topic.id)))
}

fn lacks_compact_rules(annotations: &Annotations) -> bool {
    TypedSettings::of(annotations).compacts && !annotations.contains_key(COMPACTED)
}

/// The default has no annotation.
pub(crate) fn set_partitioner(annotations: &mut Annotations, partitioner: Partitioner) {
    if partitioner == Partitioner::default() {
        annotations.remove(PARTITIONER);
    } else {
        annotations.insert(PARTITIONER.to_owned(), partitioner.to_string());
    }
}

/// The settings that were given to a topic.
#[derive(Debug, Clone, Default)]
pub(crate) struct TopicSettings(Annotations);

impl TopicSettings {
    pub fn new(StoredSettings { retention, annotations }: StoredSettings) -> Self {
        let mut settings = Self(annotations);
        // `hcube topic alter` has given a limit to a compacted topic.
        if retention != Retention::default() && !settings.deletes() {
            settings.0.retain(|name, _| name != RETENTION_MS && name != RETENTION_BYTES);
            settings.0.insert(CLEANUP_POLICY.to_owned(), "compact,delete".to_owned());
        }
        for (name, limit) in [(RETENTION_MS, retention.age_ms), (RETENTION_BYTES, retention.bytes)] {
            // An annotation counts only while it agrees with the retention, which other protocols can change.
            if settings.deletes() && settings.limit(name) != limit {
                settings.0.remove(name);
                settings.0.extend(limit.map(|limit| (name.to_owned(), limit.to_string())));
            }
        }
        settings
    }

    /// What the metadata stores. As in Kafka, limits only apply if `cleanup.policy` includes `delete`.
    pub fn stored(mut self) -> StoredSettings {
        if !self.deletes() {
            return StoredSettings { retention: Retention::default(), annotations: self.0 };
        }
        let retention = Retention { age_ms: self.limit(RETENTION_MS), bytes: self.limit(RETENTION_BYTES) };
        let is_exact = |value: &str| value.parse().is_ok_and(|limit: u64| limit > 0);
        self.0.retain(|name, value| {
            !([RETENTION_MS, RETENTION_BYTES].contains(&name.as_str()) && is_exact(value))
        });
        StoredSettings { retention, annotations: self.0 }
    }

    /// Applies changes to stored settings. Without any, these stay exactly as they are.
    ///
    /// # Errors
    /// Those of [`Self::set`].
    pub fn change<'c>(
        stored: StoredSettings,
        changes: impl ExactSizeIterator<Item = (&'c String, Option<&'c str>)>,
    ) -> Result<StoredSettings, Problem> {
        if changes.len() == 0 {
            return Ok(stored);
        }
        let mut settings = Self::new(stored);
        for (name, value) in changes {
            settings.set(name, value)?;
        }
        Ok(settings.stored())
    }

    /// Restores the defaults of all settings that Kafka has.
    pub fn clear(&mut self) {
        let implied = self.implied();
        self.0.retain(|name, _| name.starts_with(OWN_PREFIX) || implied == Some(name));
    }

    /// The setting that has a value from hcube, which counts as its default. Tools would remove a value that they have not declared.
    fn implied(&self) -> Option<&'static str> {
        let stay = self.0.get(TOMBSTONE_RETENTION).is_some_and(|ms| ms == TOMBSTONES_STAY);
        (stay && self.0.contains_key(IMPLIED_TOMBSTONES)).then_some(TOMBSTONE_RETENTION)
    }

    /// The settings for which the HTTP API has no field of their own.
    pub fn others(self) -> Annotations {
        let mut others = self.stored().annotations;
        others.retain(|name, _| name != MESSAGE_BYTES && known(name).is_ok());
        others
    }

    /// Negative numbers stand for no limit. A retention is at least 1.
    fn limit(&self, name: &str) -> Option<u64> {
        Some(self.0.get(name)?.parse::<u64>().ok()?.max(1))
    }

    fn deletes(&self) -> bool {
        TypedSettings::of(&self.0).deletes
    }

    /// Changes a setting. `None` restores its default.
    ///
    /// # Errors
    /// `invalid-argument` for a malformed value, and for a setting that Kafka does not have.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), Problem> {
        let (kind, _) = known(name)?;
        if name == TOMBSTONE_RETENTION {
            self.0.remove(IMPLIED_TOMBSTONES);
        }
        let Some(value) = value.map(str::trim) else {
            self.0.remove(name);
            return Ok(());
        };
        let refuse = |expected| invalid(name, format!("{name} must be {expected}, not \"{value:.80}\""));
        let parsed = kind.parse(value).map_err(refuse)?;
        let is_new = self.0.get(name) != Some(&parsed);
        if name == MESSAGE_BYTES
            && is_new
            && parsed.parse().is_ok_and(|bytes: usize| bytes > MESSAGE_BYTES_MAX)
        {
            return Err(refuse(format!("at most {MESSAGE_BYTES_MAX}")));
        }
        self.0.insert(name.to_owned(), parsed);
        if name == CLEANUP_POLICY && lacks_compact_rules(&self.0) {
            self.0.insert(COMPACTED.to_owned(), "true".to_owned());
        }
        Ok(())
    }

    /// Adds items to a list, and removes others.
    ///
    /// # Errors
    /// Those of [`Self::set`], also if the setting is no list.
    pub fn edit_list(&mut self, name: &str, added: &str, removed: &str) -> Result<(), Problem> {
        let (List(_) | Replicas, default) = known(name)? else {
            return Err(invalid(name, format!("{name} has a single value; set or delete it")));
        };
        let current = self.0.get(name).map_or(default, String::as_str);
        let removed: BTreeSet<&str> = items(removed).collect_tree();
        let kept = items(current).chain(items(added)).filter(|item| !removed.contains(item));
        self.set(name, Some(&kept.collect::<Vec<_>>().join(",")))
    }

    pub fn describe(&self) -> impl Iterator<Item = DescribedSetting> {
        let obsolete =
            OBSOLETE.into_iter().filter(|name| self.0.contains_key(*name)).map(|name| (name, Text, ""));
        KNOWN.into_iter().chain(obsolete).map(|(name, kind, default)| {
            let given = self.0.get(name);
            let value = given.map_or(default, String::as_str).to_owned();
            DescribedSetting {
                name,
                kind,
                value,
                is_default: given.is_none() || self.implied() == Some(name),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        for (name, kind, default) in KNOWN {
            assert_eq!(kind.parse(default).as_deref(), Ok(default), "{name}");
        }
        assert_eq!(known(MESSAGE_BYTES).unwrap().1, BATCH_BYTES_DEFAULT.to_string());
        assert_eq!(
            known(TIMESTAMP_AFTER).unwrap().1,
            hcube_core::setting_names::TIMESTAMP_AFTER_DEFAULT_MS.to_string()
        );
    }

    #[test]
    fn a_compacted_topic_keeps_its_messages_until_its_policy_includes_delete() {
        let mut settings = TopicSettings::default();
        settings.set(RETENTION_MS, Some("1000")).unwrap();
        settings.set(CLEANUP_POLICY, Some("compact")).unwrap();
        let stored = settings.stored();
        assert_eq!(stored.retention, Retention::default());

        let by_size = Retention { age_ms: None, bytes: Some(7) };
        let over_http = StoredSettings { retention: by_size, ..stored.clone() };
        assert_eq!(TopicSettings::new(over_http).stored().retention, by_size);

        let mut settings = TopicSettings::new(stored);
        settings.edit_list(CLEANUP_POLICY, "delete, compact", "").unwrap();
        let stored = settings.stored();
        assert_eq!(stored.retention.age_ms, Some(1000));
        assert_eq!(stored.annotations[CLEANUP_POLICY], "compact,delete");
        assert!(!stored.annotations.contains_key(RETENTION_MS));
    }

    #[test]
    fn the_rules_of_compact_apply_to_an_older_topic_once_its_policy_is_set_again() {
        let mut settings = TopicSettings([(CLEANUP_POLICY.into(), "compact".into())].into());
        settings.set(MESSAGE_BYTES, Some("1000")).unwrap();
        assert!(lacks_compact_rules(&settings.0));
        settings.set(CLEANUP_POLICY, Some("compact")).unwrap();
        assert!(!lacks_compact_rules(&settings.stored().annotations));
    }

    fn own_value(stored: StoredSettings, name: &str) -> Option<String> {
        TopicSettings::new(stored).describe().find(|it| it.name == name && !it.is_default).map(|it| it.value)
    }

    #[test]
    fn settings_come_back_as_kafka_reports_them() {
        let replicas: Vec<String> =
            (0..3072).map(|number| format!("{}:{}", number / 3, number % 3)).collect();
        let replicas = replicas.join(",");
        for (name, given, reported) in [
            (RETENTION_MS, "-1", "-1"),
            (RETENTION_MS, "0", "0"),
            (RETENTION_MS, " +05", "5"),
            (RETENTION_BYTES, "-5", "-5"),
            (RETENTION_BYTES, "0", "0"),
            (CLEANUP_POLICY, "delete, compact,delete", "delete,compact"),
            ("preallocate", "TRUE", "true"),
            ("min.cleanable.dirty.ratio", "1", "1.0"),
            ("leader.replication.throttled.replicas", &replicas, &replicas),
        ] {
            let mut settings = TopicSettings::default();
            settings.set(name, Some(given)).unwrap();
            assert_eq!(own_value(settings.stored(), name).as_deref(), Some(reported), "{name}");
        }
    }

    #[test]
    fn a_retention_of_another_protocol_replaces_the_annotation() {
        for (given, age_ms, reported) in
            [("-1", Some(7), Some("7")), ("0", Some(7), Some("7")), ("0", None, None)]
        {
            let annotations = [(RETENTION_MS.to_owned(), given.to_owned())].into();
            let stored = StoredSettings { retention: Retention { age_ms, bytes: None }, annotations };
            assert_eq!(own_value(stored, RETENTION_MS).as_deref(), reported);
        }
    }

    #[test]
    fn invalid_settings_are_named() {
        for (name, value) in [
            ("retention", "1"),
            (RETENTION_MS, "7d"),
            (RETENTION_MS, "-2"),
            (CLEANUP_POLICY, "compact,keep"),
            (MESSAGE_BYTES, "10485761"),
            ("min.cleanable.dirty.ratio", "NaN"),
            ("leader.replication.throttled.replicas", "0:1,x"),
        ] {
            let problem = TopicSettings::default().set(name, Some(value)).unwrap_err();
            assert_eq!(problem.extra["setting"], name);
        }
    }
}
