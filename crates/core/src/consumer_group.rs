//! Consumer groups: consumers that share the records of a topic.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::codec::{DecodeError, Reader, Writer};
use crate::ids::ConsumerGroupId;
use crate::topic::{Name, read_name};

/// Limits of [`GroupSettings::lease_ms`].
const LEASE_MS: std::ops::RangeInclusive<u32> = 1_000..=3_600_000;
/// Limits of [`GroupSettings::attempts`]. With a single attempt, the crash of a consumer would give up all records that
/// it has not finished.
const ATTEMPTS: std::ops::RangeInclusive<u16> = 2..=1_000;
/// Largest delay in [`GroupSettings::backoff_ms`]: one day.
const BACKOFF_MS_MAX: u32 = 86_400_000;
/// Largest number of delays in [`GroupSettings::backoff_ms`].
const BACKOFFS_MAX: usize = 16;

/// A consumer group of a topic. Its progress is part of the partitions' slots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerGroup {
    /// Id of the group. A group that is deleted and created again gets a new one.
    pub id: ConsumerGroupId,
    /// Name of the group, unique within the topic.
    pub name: Name,
    /// Settings of the group.
    pub settings: GroupSettings,
}

/// The order in which a consumer group receives the records of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupOrder {
    /// In order of the offsets: a record is handed out after all records before it are finished.
    #[default]
    Partition,
    /// No order, as in a work queue: consumers process the records of a partition concurrently.
    None,
}

/// Settings of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GroupSettings {
    /// Order of delivery. It cannot be changed.
    pub order: GroupOrder,
    /// How long a consumer has for a message before another one receives it, in milliseconds. Each acknowledgement or
    /// renewal starts the time again. 1 second to 1 hour.
    pub lease_ms: u32,
    /// Number of deliveries after which a message that still fails is dead: 2 to 1000.
    pub attempts: u16,
    /// Delays before a failed message is delivered again, in milliseconds. The last one repeats.
    pub backoff_ms: Vec<u32>,
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self { order: GroupOrder::default(), lease_ms: 30_000, attempts: 5, backoff_ms: vec![1_000, 10_000] }
    }
}

/// Error returned if [`GroupSettings`] are not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GroupSettingsError {
    /// The lease time is too short or too long.
    #[error("lease_ms must be {min} to {max}, not {0}", min = LEASE_MS.start(), max = LEASE_MS.end())]
    Lease(u32),
    /// The number of attempts is too small or too large.
    #[error("attempts must be {min} to {max}, not {0}", min = ATTEMPTS.start(), max = ATTEMPTS.end())]
    Attempts(u16),
    /// There are too many delays, or one is too long.
    #[error("backoff_ms must have at most {BACKOFFS_MAX} delays of at most {BACKOFF_MS_MAX} ms (a day)")]
    Backoff,
}

impl GroupSettings {
    /// Checks that the values are within their limits.
    ///
    /// # Errors
    /// [`GroupSettingsError`].
    pub fn check(&self) -> Result<(), GroupSettingsError> {
        if !LEASE_MS.contains(&self.lease_ms) {
            return Err(GroupSettingsError::Lease(self.lease_ms));
        }
        if !ATTEMPTS.contains(&self.attempts) {
            return Err(GroupSettingsError::Attempts(self.attempts));
        }
        if self.backoff_ms.len() > BACKOFFS_MAX || self.backoff_ms.iter().any(|delay| *delay > BACKOFF_MS_MAX)
        {
            return Err(GroupSettingsError::Backoff);
        }
        Ok(())
    }

    /// The delay after a number of failures, in milliseconds.
    #[must_use]
    pub fn backoff_after(&self, failures: u16) -> u64 {
        let delay = self.backoff_ms.get(usize::from(failures).saturating_sub(1)).or(self.backoff_ms.last());
        if failures == 0 { 0 } else { delay.copied().unwrap_or_default().into() }
    }

    #[doc(hidden)]
    pub fn write(&self, out: &mut Vec<u8>) {
        out.flag(self.order == GroupOrder::Partition);
        out.u32(self.lease_ms);
        out.u16(self.attempts);
        out.list(self.backoff_ms.iter(), |out, delay| out.u32(*delay));
    }

    #[doc(hidden)]
    pub fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let is_ordered = reader.flag("order of a group")?;
        let settings = Self {
            order: if is_ordered { GroupOrder::Partition } else { GroupOrder::None },
            lease_ms: reader.u32("lease time")?,
            attempts: reader.u16("attempts")?,
            backoff_ms: reader.list("backoff", |reader| reader.u32("backoff"))?,
        };
        settings.check().map_err(|_| DecodeError::Invalid("settings of a group"))?;
        Ok(settings)
    }
}

impl ConsumerGroup {
    /// Upper bound for the size of the group in the encoded metadata.
    #[doc(hidden)]
    pub fn encoded_bytes_max(&self) -> usize {
        24 + self.name.as_str().len() + 4 * self.settings.backoff_ms.len()
    }

    #[doc(hidden)]
    pub fn write(&self, out: &mut Vec<u8>) {
        out.u64(self.id.0);
        out.text(self.name.as_str());
        self.settings.write(out);
    }

    #[doc(hidden)]
    pub fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            id: ConsumerGroupId(reader.u64("group id")?),
            name: read_name(reader)?,
            settings: GroupSettings::read(reader)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_delay_repeats() {
        let settings = GroupSettings { backoff_ms: vec![5, 70], ..GroupSettings::default() };
        assert_eq!([0, 1, 2, 3, 900].map(|failures| settings.backoff_after(failures)), [0, 5, 70, 70, 70]);
        let none = GroupSettings { backoff_ms: Vec::new(), ..settings };
        assert_eq!(none.backoff_after(3), 0);
    }

    #[test]
    fn values_outside_of_the_limits_are_refused() {
        let read = |text: &str| serde_json::from_str::<GroupSettings>(text).unwrap().check();
        assert_eq!(read("{}"), Ok(()));
        assert_eq!(read(r#"{"order":"none","lease_ms":1000,"attempts":2,"backoff_ms":[]}"#), Ok(()));
        assert_eq!(read(r#"{"lease_ms":999}"#), Err(GroupSettingsError::Lease(999)));
        assert_eq!(read(r#"{"attempts":1}"#), Err(GroupSettingsError::Attempts(1)));
        assert_eq!(read(r#"{"backoff_ms":[1,86400001]}"#), Err(GroupSettingsError::Backoff));
    }
}
