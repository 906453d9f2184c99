//! Consumer groups: consumers that share the messages of a topic.

use std::fmt;
use std::str::FromStr;

pub use hcube_core::consumer_group::GroupOrder;
use hcube_core::consumer_group::GroupSettings;
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::Problem;
use crate::json::NameSchema;
use crate::messages::{Message, MessageBody, PullQuery, Start};

/// Prefix of every lease.
const PREFIX: &str = "l";

/// A [`GroupPatch`] with all settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PutGroup {
    /// `partition`: the messages of a partition are delivered in order, and a message only after all before it are
    /// finished. `none`: a work queue, whose messages are processed concurrently. It cannot be changed.
    pub order: GroupOrder,
    /// How long a consumer has for a message before another one receives it, in milliseconds: 1000 to 3600000. Each
    /// acknowledgement or renewal starts the time again.
    pub lease_ms: u32,
    /// Number of deliveries after which a message that still fails is dead: 2 to 1000.
    pub attempts: u16,
    /// Delays before a failed message is delivered again, in milliseconds. The last one repeats.
    pub backoff_ms: Vec<u32>,
    /// Where a new group starts: earliest (the default), latest, a time, or a cursor. No effect on an existing group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Start>,
}

impl Default for PutGroup {
    fn default() -> Self {
        Self::from(GroupSettings::default())
    }
}

impl From<GroupSettings> for PutGroup {
    fn from(settings: GroupSettings) -> Self {
        let GroupSettings { order, lease_ms, attempts, backoff_ms } = settings;
        Self { order, lease_ms, attempts, backoff_ms, from: None }
    }
}

impl PutGroup {
    /// The settings of the group.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn settings(&self) -> Result<GroupSettings, Problem> {
        let Self { order, lease_ms, attempts, ref backoff_ms, .. } = *self;
        let settings = GroupSettings { order, lease_ms, attempts, backoff_ms: backoff_ms.clone() };
        settings.check().map_err(|error| Problem::invalid(error.to_string()))?;
        Ok(settings)
    }
}

/// Body of `PUT` and `PATCH /v1/topics/{topic}/groups/{group}`. A setting that is left out keeps its value, or has its default in a
/// new group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PutGroup")]
#[non_exhaustive]
pub struct GroupPatch {
    /// `partition` (the default): the messages of a partition are delivered in order, and a message only after all before it are
    /// finished. `none`: a work queue, whose messages are processed concurrently. It cannot be changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<GroupOrder>,
    /// How long a consumer has for a message before another one receives it, in milliseconds: 1000 to 3600000, by default 30000. Each
    /// acknowledgement or renewal starts the time again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u32>,
    /// Number of deliveries after which a message that still fails is dead: 2 to 1000, by default 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u16>,
    /// Delays before a failed message is delivered again, in milliseconds: by default 1000 and 10000. The last one repeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff_ms: Option<Vec<u32>>,
    /// Only for `PUT`: where a new group starts: earliest (the default), latest, a time, or a cursor. No effect on an existing group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Start>,
}

impl GroupPatch {
    /// Returns the settings after the change.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn apply(&self, before: &GroupSettings) -> Result<GroupSettings, Problem> {
        let settings = GroupSettings {
            order: self.order.unwrap_or(before.order),
            lease_ms: self.lease_ms.unwrap_or(before.lease_ms),
            attempts: self.attempts.unwrap_or(before.attempts),
            backoff_ms: self.backoff_ms.as_ref().unwrap_or(&before.backoff_ms).clone(),
        };
        settings.check().map_err(|error| Problem::invalid(error.to_string()))?;
        Ok(settings)
    }
}

/// Messages of one partition that a consumer has leased, written as `lPARTITION-NUMBER-FIRST-END`. Clients need not
/// interpret it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("pattern" = "^l[0-9]+-[0-9]+-[0-9]+-[0-9]+$"))]
pub struct LeaseId {
    /// Partition of the messages.
    pub partition: u16,
    /// Number of the lease. Later leases of a partition have higher numbers.
    pub number: u64,
    /// Offset of the first message.
    pub first: u64,
    /// Offset after the last message.
    pub end: u64,
}

/// Error returned if a text is not a [`LeaseId`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a lease; pass one from a response to a pull unchanged")]
pub struct LeaseIdError(String);

impl FromStr for LeaseId {
    type Err = LeaseIdError;

    fn from_str(text: &str) -> Result<Self, LeaseIdError> {
        let parse = || {
            let mut numbers = text.strip_prefix(PREFIX)?.split('-').map(crate::headers::decimal::<u64>);
            let mut next = || numbers.next().flatten();
            let partition = u16::try_from(next()?).ok()?;
            let lease = Self { partition, number: next()?, first: next()?, end: next()? };
            (numbers.next().is_none() && lease.first < lease.end).then_some(lease)
        };
        parse().ok_or_else(|| LeaseIdError(text.chars().take(100).collect()))
    }
}

impl TryFrom<String> for LeaseId {
    type Error = LeaseIdError;

    fn try_from(text: String) -> Result<Self, LeaseIdError> {
        text.parse()
    }
}

impl From<LeaseId> for String {
    fn from(lease: LeaseId) -> Self {
        lease.to_string()
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, number, first, end } = self;
        write!(f, "{PREFIX}{partition}-{number}-{first}-{end}")
    }
}

impl LeaseId {
    /// The lease of a single message.
    #[must_use]
    pub fn of_message(self, offset: u64) -> Self {
        Self { first: offset, end: offset + 1, ..self }
    }
}

/// Messages that cannot be processed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RejectedLease {
    /// The messages.
    pub lease: LeaseId,
    /// Why they cannot be processed, for those who look at dead messages. At most 200 bytes are stored.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// Body of `POST /v1/topics/{topic}/groups/{group}/acks`: what became of leased messages. The lists are applied in this
/// order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GroupAcks {
    /// Finished messages. They are not delivered again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub done: Vec<LeaseId>,
    /// Failed messages. They are delivered again after a delay, until the number of attempts is reached.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry: Vec<LeaseId>,
    /// Messages that cannot be processed. They remain in the topic and are listed as dead.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dead: Vec<RejectedLease>,
    /// Messages that the consumer has not begun to process. They are delivered again at once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub release: Vec<LeaseId>,
    /// Messages that need more time. Their lease starts again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub renew: Vec<LeaseId>,
}

impl GroupAcks {
    /// Whether all lists are empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Response to acknowledgements.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GroupAcksResponse {
    /// Leases whose outcome does not count, because the messages were delivered to another consumer or the group was
    /// reset. In an ordered group also messages after one that is not finished.
    pub lost: Vec<LeaseId>,
}

/// Body of `POST /v1/topics/{topic}/groups/{group}/pull`. It can acknowledge messages in the same request, with the same
/// lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PullGroup {
    /// Maximum number of messages, 1 to 10000. Defaults to 1.
    #[schemars(range(min = 1, max = 10_000))]
    pub max: u32,
    /// Approximate maximum size of the messages in bytes, up to 8 MiB. Defaults to 1 MiB.
    #[schemars(range(min = 1, max = 8_388_608))]
    pub max_bytes: u32,
    /// How long to wait for a message, in milliseconds, up to 30000. Defaults to 0, which responds immediately.
    #[schemars(range(max = 30_000))]
    pub wait: u32,
    /// Finished messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub done: Vec<LeaseId>,
    /// Failed messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry: Vec<LeaseId>,
    /// Messages that cannot be processed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dead: Vec<RejectedLease>,
    /// Messages that the consumer has not begun to process.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub release: Vec<LeaseId>,
    /// Messages that need more time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub renew: Vec<LeaseId>,
}

impl Default for PullGroup {
    fn default() -> Self {
        Self::new(1, 0, GroupAcks::default())
    }
}

impl PullGroup {
    /// Creates a pull of up to `max` messages that waits `wait_ms` for the first one.
    #[must_use]
    pub fn new(max: u32, wait_ms: u32, acks: GroupAcks) -> Self {
        let GroupAcks { done, retry, dead, release, renew } = acks;
        Self { max, max_bytes: 1 << 20, wait: wait_ms, done, retry, dead, release, renew }
    }

    /// Checks the limits, and separates the acknowledgements.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn check(mut self) -> Result<(Self, GroupAcks), Problem> {
        let limits = [
            ("max", self.max, 1, PullQuery::LIMIT_MAX),
            ("max_bytes", self.max_bytes, 1, PullQuery::MAX_BYTES_MAX),
            ("wait", self.wait, 0, PullQuery::WAIT_MS_MAX),
        ];
        if let Some((name, value, min, max)) =
            limits.into_iter().find(|(_, v, min, max)| !(min..=max).contains(&v))
        {
            return Err(Problem::invalid(format!("{name} must be {min} to {max}, not {value}")));
        }
        let acks = GroupAcks {
            done: std::mem::take(&mut self.done),
            retry: std::mem::take(&mut self.retry),
            dead: std::mem::take(&mut self.dead),
            release: std::mem::take(&mut self.release),
            renew: std::mem::take(&mut self.renew),
        };
        Ok((self, acks))
    }
}

/// A message that a consumer has leased.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeasedMessage {
    /// The lease of this message.
    pub lease: LeaseId,
    /// How often the message was delivered, including this time.
    pub attempt: u16,
    /// The message.
    #[serde(flatten)]
    #[schemars(with = "MessageBody")]
    pub message: Message,
}

/// Response to a pull of a consumer group. All messages are of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GroupMessages {
    /// The messages, in order of their offsets.
    pub messages: Vec<LeasedMessage>,
    /// A lease of all these messages, to acknowledge them together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    /// Leases whose outcome does not count.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<LeaseId>,
    /// Whether this request created the group, with the default settings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub created: bool,
}

/// A consumer group: its settings and how far it is behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupDescription {
    /// Topic of the group.
    #[schemars(with = "NameSchema")]
    pub topic: Name,
    /// Name of the group.
    #[schemars(with = "NameSchema")]
    pub group: Name,
    /// Order of delivery.
    pub order: GroupOrder,
    /// How long a consumer has for a message, in milliseconds.
    pub lease_ms: u32,
    /// Number of deliveries after which a message that still fails is dead.
    pub attempts: u16,
    /// Delays before a failed message is delivered again, in milliseconds.
    pub backoff_ms: Vec<u32>,
    /// The sum of all partitions.
    #[serde(flatten)]
    pub lag: GroupLag,
    /// The partitions of the topic.
    pub partitions: Vec<GroupPartition>,
}

/// How far a consumer group is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GroupLag {
    /// Number of messages that are neither finished nor dead.
    pub lag: u64,
    /// Approximate age of the oldest of these messages, in seconds.
    pub lag_seconds: u64,
    /// Number of messages that consumers are processing.
    pub in_flight: u64,
    /// Number of messages that failed and wait for another attempt.
    pub retrying: u64,
    /// Number of messages that were given up.
    pub dead: u64,
    /// Number of messages that retention deleted before they were finished.
    pub expired: u64,
}

/// Position of a consumer group in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupPartition {
    /// The partition.
    pub partition: u16,
    /// Offset of the oldest message that is not finished, or of the next message.
    pub position: u64,
    /// Offset after the last committed message.
    pub high_watermark: u64,
    /// How far the group is behind in this partition.
    #[serde(flatten)]
    pub lag: GroupLag,
}

/// The consumer groups of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupList {
    /// The groups, in order of their creation.
    pub groups: Vec<GroupDescription>,
}

/// A message that a consumer group has given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadMessage {
    /// Number of failed deliveries.
    pub failures: u16,
    /// Why the message was given up.
    pub reason: String,
    /// When the message was given up, in milliseconds since 1970.
    pub dead_since_ms: u64,
    /// The message.
    #[serde(flatten)]
    #[schemars(with = "MessageBody")]
    pub message: Message,
}

/// Dead messages of a consumer group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadMessages {
    /// The messages: at most 100 of each partition.
    pub messages: Vec<DeadMessage>,
    /// Number of dead messages in all partitions, including those that are not in `messages`.
    pub total: u64,
}

/// Body of `POST …/dead/retry` and `POST …/dead/discard`: either all dead messages, or some.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SelectDead {
    /// All dead messages.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all: bool,
    /// Single messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<MessagePosition>,
}

/// Position of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MessagePosition {
    /// Partition of the message.
    pub partition: u16,
    /// Offset of the message.
    pub offset: u64,
}

impl SelectDead {
    /// # Errors
    /// `invalid-argument` unless exactly one field is set.
    pub fn check(&self) -> Result<(), Problem> {
        if self.all == self.messages.is_empty() {
            return Ok(());
        }
        Err(Problem::invalid("give either {\"all\":true}, or messages with their partition and offset"))
    }
}

/// Body of `POST …/reset`: moves a group to another position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetGroup {
    /// The new position: earliest, latest, a time such as 2026-12-17T08:00:00Z, a cursor, or an offset.
    pub to: Start,
    /// The partition to reset. Defaults to all. Required for an offset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u16>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn leases_round_trip(partition: u16, number: u64, first in 0..u64::MAX) {
            let lease = LeaseId { partition, number, first, end: u64::MAX };
            prop_assert_eq!(lease.to_string().parse(), Ok(lease));
        }

        #[test]
        fn any_text_is_a_lease_or_an_error(text in "l?[0-9-]{0,30}") {
            let _ = text.parse::<LeaseId>();
        }
    }

    #[test]
    fn malformed_leases_are_refused() {
        for text in ["", "l", "l0-1-2", "l0-1-2-2", "l0-1-2-3-4", "l70000-1-2-3", "0-1-2-3", "l0-1--2-3"] {
            assert!(text.parse::<LeaseId>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_pull_can_acknowledge() {
        let read = |text: &str| serde_json::from_str::<PullGroup>(text).unwrap().check();
        let (pull, acks) =
            read(r#"{"done":["l0-7-1-2"],"dead":[{"lease":"l0-7-2-3","reason":"bad JSON"}],"max":10}"#)
                .unwrap();
        assert_eq!((pull.max, acks.done.len(), acks.dead[0].reason.as_str()), (10, 1, "bad JSON"));
        assert!(pull.done.is_empty() && !acks.is_empty());
        for wrong in [r#"{"max":0}"#, r#"{"max":10001}"#, r#"{"wait":30001}"#] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        assert!(serde_json::from_str::<PullGroup>(r#"{"limit":3}"#).is_err());
    }

    #[test]
    fn dead_messages_are_selected_explicitly() {
        let check = |text: &str| serde_json::from_str::<SelectDead>(text).unwrap().check().is_ok();
        assert!(check(r#"{"all":true}"#) && check(r#"{"messages":[{"partition":0,"offset":7}]}"#));
        assert!(!check("{}") && !check(r#"{"all":true,"messages":[{"partition":0,"offset":7}]}"#));
    }
}
