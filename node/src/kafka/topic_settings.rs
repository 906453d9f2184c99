//! The settings of a topic under the names that they have in Kafka. Pure.
//!
//! `retention.ms` and `retention.bytes` are the topic's retention. All others are its annotations.

use hcube_api::Problem;
use hcube_core::meta::Annotations;
use hcube_core::topic::Retention;

use ValueKind::{Boolean, Choice, Int, List, Long, Ratio};

const CLEANUP_POLICY: &str = "cleanup.policy";
const MESSAGE_BYTES: &str = "max.message.bytes";
const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const TIMESTAMP_TYPE: &str = "message.timestamp.type";

const VALUE_BYTES_MAX: usize = 64;
const NEVER: &str = "9223372036854775807";

#[derive(Debug, Clone, Copy)]
pub(super) enum ValueKind {
    Boolean,
    /// With the smallest value.
    Int(i32),
    Long(i64),
    Ratio,
    Choice(&'static [&'static str]),
    /// Some of these words, or any if there are none.
    List(&'static [&'static str]),
}

/// Names, kinds and defaults. The first five have an effect. The others are only stored, because tools insist on them.
const KNOWN: [(&str, ValueKind, &str); 33] = [
    (CLEANUP_POLICY, List(&["compact", "delete"]), "delete"),
    (MESSAGE_BYTES, Int(0), "4194304"),
    (RETENTION_BYTES, Long(i64::MIN), "-1"),
    (RETENTION_MS, Long(-1), "-1"),
    (TIMESTAMP_TYPE, Choice(&["CreateTime", "LogAppendTime"]), "CreateTime"),
    ("compression.gzip.level", Int(-1), "-1"),
    ("compression.lz4.level", Int(1), "9"),
    ("compression.type", Choice(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]), "producer"),
    ("compression.zstd.level", Int(i32::MIN), "3"),
    ("delete.retention.ms", Long(0), "86400000"),
    ("file.delete.delay.ms", Long(0), "60000"),
    ("flush.messages", Long(1), "1"),
    ("flush.ms", Long(0), "0"),
    ("follower.replication.throttled.replicas", List(&[]), ""),
    ("index.interval.bytes", Int(0), "4096"),
    ("leader.replication.throttled.replicas", List(&[]), ""),
    ("local.retention.bytes", Long(-2), "-2"),
    ("local.retention.ms", Long(-2), "-2"),
    ("max.compaction.lag.ms", Long(1), NEVER),
    ("message.timestamp.after.max.ms", Long(0), NEVER),
    ("message.timestamp.before.max.ms", Long(0), NEVER),
    ("min.cleanable.dirty.ratio", Ratio, "0.5"),
    ("min.compaction.lag.ms", Long(0), "0"),
    ("min.insync.replicas", Int(1), "1"),
    ("preallocate", Boolean, "false"),
    ("remote.log.copy.disable", Boolean, "false"),
    ("remote.log.delete.on.disable", Boolean, "false"),
    ("remote.storage.enable", Boolean, "false"),
    ("segment.bytes", Int(1), "1073741824"),
    ("segment.index.bytes", Int(4), "10485760"),
    ("segment.jitter.ms", Long(0), "0"),
    ("segment.ms", Long(1), "604800000"),
    ("unclean.leader.election.enable", Boolean, "false"),
];

/// Settings of Kafka 3 that Kafka 4 has removed. Mirrors of old clusters send them.
const OBSOLETE: [&str; 3] =
    ["message.downconversion.enable", "message.format.version", "message.timestamp.difference.max.ms"];

impl ValueKind {
    /// The number of this type in responses.
    pub fn code(self) -> i8 {
        match self {
            Boolean => 1,
            Choice(_) => 2,
            Int(_) => 3,
            Long(_) => 5,
            Ratio => 6,
            List(_) => 7,
        }
    }

    /// Returns what is expected instead of an invalid value.
    fn check(self, value: &str) -> Result<(), String> {
        let (is_valid, expected) = match self {
            _ if value.len() > VALUE_BYTES_MAX => (false, format!("at most {VALUE_BYTES_MAX} bytes long")),
            Boolean => (value.to_lowercase().parse::<bool>().is_ok(), "true or false".to_owned()),
            Int(min) => (value.parse().is_ok_and(|it: i32| it >= min), format!("a number from {min}")),
            Long(min) => (value.parse().is_ok_and(|it: i64| it >= min), format!("a number from {min}")),
            Ratio => {
                (value.parse().is_ok_and(|it: f64| (0.0..=1.0).contains(&it)), "between 0 and 1".to_owned())
            }
            Choice(words) => (words.contains(&value), format!("one of {}", words.join(", "))),
            List(words) => (
                words.is_empty() || items(value).all(|item| words.contains(&item)),
                format!("a list of {}", words.join(", ")),
            ),
        };
        if is_valid { Ok(()) } else { Err(expected) }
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
    found.ok_or_else(|| invalid(name, format!("topics have no setting {name:?}")))
}

/// A setting with its current value.
#[derive(Debug)]
pub(super) struct DescribedSetting {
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
}

/// The settings that were given to a topic.
#[derive(Debug, Clone, Default)]
pub(super) struct TopicSettings(Annotations);

impl TopicSettings {
    pub fn new(retention: Retention, annotations: Annotations) -> Self {
        let mut settings = Self(annotations);
        // `hcube topic alter` has given a limit to a compacted topic.
        if retention != Retention::default() && !settings.deletes() {
            settings.0.retain(|name, _| name != RETENTION_MS && name != RETENTION_BYTES);
            settings.0.insert(CLEANUP_POLICY.to_owned(), "compact,delete".to_owned());
        }
        for (name, limit) in [(RETENTION_MS, retention.age_ms), (RETENTION_BYTES, retention.bytes)] {
            settings.0.extend(limit.map(|limit| (name.to_owned(), limit.to_string())));
        }
        settings
    }

    /// What the metadata stores. As in Kafka, limits only apply if `cleanup.policy` includes `delete`.
    pub fn stored(mut self) -> (Retention, Annotations) {
        if !self.deletes() {
            return (Retention::default(), self.0);
        }
        // Negative numbers stand for no limit. 0 would delete everything.
        let mut limit = |name| Some(self.0.remove(name)?.parse::<u64>().ok()?.max(1));
        (Retention { age_ms: limit(RETENTION_MS), bytes: limit(RETENTION_BYTES) }, self.0)
    }

    fn deletes(&self) -> bool {
        self.0.get(CLEANUP_POLICY).is_none_or(|policy| items(policy).any(|item| item == "delete"))
    }

    /// Changes a setting. `None` restores its default.
    ///
    /// # Errors
    /// `invalid-argument` for a malformed value, and for a setting that Kafka does not have.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), Problem> {
        if OBSOLETE.contains(&name) {
            return Ok(());
        }
        let (kind, _) = known(name)?;
        let Some(value) = value.map(str::trim) else {
            self.0.remove(name);
            return Ok(());
        };
        kind.check(value)
            .map_err(|expected| invalid(name, format!("{name} must be {expected}, not \"{value:.80}\"")))?;
        self.0.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    /// Adds items to a list, and removes others.
    ///
    /// # Errors
    /// Those of [`Self::set`], also if the setting is no list.
    pub fn edit_list(&mut self, name: &str, added: &str, removed: &str) -> Result<(), Problem> {
        let (List(_), default) = known(name)? else {
            return Err(invalid(name, format!("{name} has a single value; set or delete it")));
        };
        let current = self.0.get(name).map_or(default, String::as_str);
        let kept = items(current).filter(|item| items(removed).all(|other| other != *item));
        let new = items(added).filter(|item| items(current).all(|other| other != *item));
        self.set(name, Some(&kept.chain(new).collect::<Vec<_>>().join(",")))
    }

    pub fn describe(&self) -> impl Iterator<Item = DescribedSetting> {
        KNOWN.into_iter().map(|(name, kind, default)| {
            let given = self.0.get(name);
            let value = given.map_or(default, String::as_str).to_owned();
            DescribedSetting { name, kind, value, is_default: given.is_none() }
        })
    }
}

/// The topic's own limit for the batches of Kafka producers.
pub(super) fn batch_bytes_max(annotations: &Annotations) -> Option<usize> {
    annotations.get(MESSAGE_BYTES)?.parse().ok()
}

/// Whether consumers see the time of the leader instead of that of the producer.
pub(super) fn has_append_times(annotations: &Annotations) -> bool {
    annotations.get(TIMESTAMP_TYPE).is_some_and(|kind| kind == "LogAppendTime")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        for (name, kind, default) in KNOWN {
            assert_eq!(kind.check(default), Ok(()), "{name}");
        }
        assert_eq!(known(MESSAGE_BYTES).unwrap().1, hcube_core::limits::BATCH_BYTES_MAX.to_string());
    }

    #[test]
    fn a_compacted_topic_keeps_its_messages_until_its_policy_includes_delete() {
        let mut settings = TopicSettings::default();
        settings.set(RETENTION_MS, Some("1000")).unwrap();
        settings.set(CLEANUP_POLICY, Some("compact")).unwrap();
        let (retention, annotations) = settings.stored();
        assert_eq!(retention, Retention::default());

        let by_size = Retention { age_ms: None, bytes: Some(7) };
        assert_eq!(TopicSettings::new(by_size, annotations.clone()).stored().0, by_size, "set over HTTP");

        let mut settings = TopicSettings::new(retention, annotations);
        settings.edit_list(CLEANUP_POLICY, "delete, compact", "").unwrap();
        let (retention, annotations) = settings.stored();
        assert_eq!(retention.age_ms, Some(1000));
        assert_eq!(annotations, [(CLEANUP_POLICY.into(), "compact,delete".into())].into());
    }

    #[test]
    fn invalid_settings_are_named() {
        for (name, value) in [
            ("retention", "1"),
            (RETENTION_MS, "7d"),
            (RETENTION_MS, "-2"),
            (CLEANUP_POLICY, "compact,keep"),
            (MESSAGE_BYTES, "3000000000"),
            ("min.cleanable.dirty.ratio", "NaN"),
            ("leader.replication.throttled.replicas", &"0:1,".repeat(100)),
        ] {
            let problem = TopicSettings::default().set(name, Some(value)).unwrap_err();
            assert_eq!(problem.extra["setting"], name);
        }
    }
}
