//! Query parameters of a pull or a subscription.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cursor::{self, Cursor};
use crate::error::{Code, Problem};
use crate::headers::decimal;
use crate::label::Label;
use crate::media::PullFormat;
use crate::query::{number, pairs, unknown_parameter};

/// Position at which a pull, a subscription or a consumer group starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub enum Start {
    /// The oldest message that is still stored: `earliest`.
    Earliest,
    /// The next message that is published: `latest`.
    Latest,
    /// The first message accepted at this time or later, in milliseconds since 1970: `timestamp:MS` or a time as in RFC
    /// 3339, for example `2026-12-17T08:00:00Z`.
    Timestamp(u64),
    /// An offset; requires a single partition: `OFFSET`.
    Offset(u64),
    /// The position returned by an earlier response: `c1-…`.
    Cursor(Cursor),
}

impl FromStr for Start {
    type Err = Problem;

    fn from_str(text: &str) -> Result<Self, Problem> {
        match text {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ if text.starts_with(cursor::PREFIX) => return Ok(Self::Cursor(text.parse()?)),
            _ => {}
        }
        let start = match text.strip_prefix("timestamp:") {
            Some(ms) => decimal(ms).map(Self::Timestamp),
            None => decimal(text).map(Self::Offset).or_else(|| rfc3339_ms(text).map(Self::Timestamp)),
        };
        start.ok_or_else(|| {
            Problem::invalid(format!(
                "{text:?} is not a position; use earliest, latest, a time such as 2026-12-17T08:00:00Z, timestamp:MS, an \
                 offset, or a cursor"
            ))
        })
    }
}

/// The time in milliseconds since 1970.
fn rfc3339_ms(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

impl TryFrom<String> for Start {
    type Error = Problem;

    fn try_from(text: String) -> Result<Self, Problem> {
        text.parse()
    }
}

impl From<Start> for String {
    fn from(start: Start) -> Self {
        start.to_string()
    }
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Timestamp(ms) => write!(f, "timestamp:{ms}"),
            Self::Offset(offset) => offset.fmt(f),
            Self::Cursor(cursor) => cursor.fmt(f),
        }
    }
}

/// Query parameters of a pull or a subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullQuery {
    /// Partition to read; all partitions if `None`.
    pub partition: Option<u16>,
    /// Start position. [`PullQuery::start`] has the default.
    pub from: Option<Start>,
    /// Maximum number of messages in the response, 1 to [`PullQuery::LIMIT_MAX`]. Subscriptions ignore it.
    pub limit: u32,
    /// Maximum size of keys, headers and values together, 1 to [`PullQuery::MAX_BYTES_MAX`] bytes. The
    /// first message is always returned, even if it is larger. Subscriptions ignore it.
    pub max_bytes: u32,
    /// Timeout of a long poll: the wait for a first message or for `min_offset`, 0 to [`PullQuery::WAIT_MS_MAX`].
    /// In milliseconds.
    pub wait_ms: u32,
    /// Read only from the replica at this vertex.
    pub replica: Option<Label>,
    /// Read only from a replica that has committed this offset; requires a single partition. A publisher
    /// that passes the offset of its acknowledgement reads its own write.
    pub min_offset: Option<u64>,
}

impl Default for PullQuery {
    fn default() -> Self {
        Self {
            partition: None,
            from: None,
            limit: 100,
            max_bytes: 1 << 20,
            wait_ms: 0,
            replica: None,
            min_offset: None,
        }
    }
}

impl PullQuery {
    /// Maximum number of messages in a response.
    pub const LIMIT_MAX: u32 = 10_000;
    /// Maximum size of a response in bytes.
    pub const MAX_BYTES_MAX: u32 = 8 << 20;
    /// Maximum wait of a long poll in milliseconds.
    pub const WAIT_MS_MAX: u32 = 30_000;
    /// The parameter that requests the times of Kafka producers. In JSON, each is the header [`Self::PRODUCER_TIME_HEADER`]. Frames
    /// contain the batches in the format in which they are stored.
    pub const PRODUCER_TIME: &str = "producer_time";
    /// A message header with a time in milliseconds since 1970.
    pub const PRODUCER_TIME_HEADER: &str = "hcube-producer-time-ms";

    /// The parameter that requests the committed batches behind open transactions too, see [`crate::cut`].
    pub const BEHIND_OPEN: &str = "behind_open";

    /// Returns the parameter [`Self::BEHIND_OPEN`] of a query that [`Self::parse`] accepts.
    #[must_use]
    pub fn reads_behind_open(query: &str) -> bool {
        form_urlencoded::parse(query.as_bytes())
            .any(|(name, value)| name == Self::BEHIND_OPEN && value == "true")
    }

    /// The parameter with the zone of the reader. A peer in another zone responds with a redirect.
    pub const ZONE: &str = "zone";

    /// Returns the parameter [`Self::ZONE`] of a query that [`Self::parse`] accepts.
    #[must_use]
    pub fn zone(query: &str) -> Option<String> {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        pairs.find(|(name, _)| name == Self::ZONE).map(|(_, zone)| zone.into_owned())
    }

    /// Parses a query string without its `?`. Unknown and repeated parameters are errors.
    ///
    /// # Errors
    /// `invalid-argument`, `invalid-cursor`.
    pub fn parse(query: &str) -> Result<Self, Problem> {
        Ok(Self::parse_with_times(query)?.0)
    }

    /// Like [`Self::parse`]. Also returns the parameter [`Self::PRODUCER_TIME`].
    ///
    /// # Errors
    /// Those of [`Self::parse`].
    pub fn parse_with_times(query: &str) -> Result<(Self, bool), Problem> {
        let (mut parsed, mut has_times) = (Self::default(), false);
        for (name, value) in pairs(query)? {
            match name.as_str() {
                Self::PRODUCER_TIME => {
                    has_times = value
                        .parse()
                        .map_err(|_| Problem::invalid(format!("{name} must be true or false")))?;
                }
                Self::ZONE if value.is_empty() || value.contains(char::is_control) => {
                    return Err(Problem::invalid(format!("{value:?} is not the name of a zone")));
                }
                Self::BEHIND_OPEN if value.parse::<bool>().is_err() => {
                    return Err(Problem::invalid(format!("{name} must be true or false")));
                }
                Self::ZONE | Self::BEHIND_OPEN => {}
                "partition" => parsed.partition = Some(number("partition", &value, 0, u16::MAX)?),
                "from" => parsed.from = Some(value.parse()?),
                "limit" => parsed.limit = number("limit", &value, 1, Self::LIMIT_MAX)?,
                "max_bytes" => parsed.max_bytes = number("max_bytes", &value, 1, Self::MAX_BYTES_MAX)?,
                "wait" => parsed.wait_ms = number("wait", &value, 0, Self::WAIT_MS_MAX)?,
                "replica" => {
                    let label =
                        value.parse().map_err(|error| Problem::invalid(format!("replica: {error}")))?;
                    parsed.replica = Some(label);
                }
                "min_offset" => parsed.min_offset = Some(number("min_offset", &value, 0, u64::MAX)?),
                _ => return Err(unknown_parameter(&name)),
            }
        }
        Ok((parsed, has_times))
    }

    /// Returns the query string without `?`. Parameters with their default value are left out.
    #[must_use]
    pub fn to_query(&self) -> String {
        let default = Self::default();
        let unless = |value: u32, default: u32| (value != default).then(|| value.to_string());
        let values = [
            ("partition", self.partition.map(|partition| partition.to_string())),
            ("from", self.from.as_ref().map(Start::to_string)),
            ("limit", unless(self.limit, default.limit)),
            ("max_bytes", unless(self.max_bytes, default.max_bytes)),
            ("wait", unless(self.wait_ms, default.wait_ms)),
            ("replica", self.replica.as_ref().map(Label::to_string)),
            ("min_offset", self.min_offset.map(|offset| offset.to_string())),
        ];
        let mut query = form_urlencoded::Serializer::new(String::new());
        for (name, value) in values {
            if let Some(value) = value {
                query.append_pair(name, &value);
            }
        }
        query.finish()
    }

    /// Returns the start position. By default a pull starts at the earliest message and a subscription at
    /// the latest.
    #[must_use]
    pub fn start(&self, format: PullFormat) -> Start {
        let default = if format.is_subscription() { Start::Latest } else { Start::Earliest };
        self.from.clone().unwrap_or(default)
    }

    /// Applies the header `Last-Event-ID`, which takes precedence over `from`. Browsers send it when they
    /// reconnect.
    ///
    /// # Errors
    /// `invalid-cursor`.
    pub fn resume(mut self, last_event_id: Option<&str>) -> Result<Self, Problem> {
        if let Some(id) = last_event_id.map(str::trim).filter(|id| !id.is_empty()) {
            self.from = Some(Start::Cursor(id.parse()?));
        }
        Ok(self)
    }

    /// Returns the partitions to read of a topic with `count` partitions.
    ///
    /// # Errors
    /// `unknown-partition`; `invalid-argument` if `from` or `min_offset` is an offset and several
    /// partitions are read.
    pub fn partitions(&self, count: u16) -> Result<std::ops::Range<u16>, Problem> {
        match self.partition {
            Some(partition) if partition >= count => Err(unknown_partition(partition, count)),
            Some(partition) => Ok(partition..partition + 1),
            None if count > 1 && matches!(self.from, Some(Start::Offset(_))) => {
                Err(Problem::invalid("from is an offset, so the parameter partition is required"))
            }
            None if count > 1 && self.min_offset.is_some() => {
                Err(Problem::invalid("min_offset requires the parameter partition"))
            }
            None => Ok(0..count),
        }
    }
}

/// Parses a query string whose only parameter may be `partition`.
///
/// # Errors
/// `invalid-argument`.
pub fn partition_query(query: Option<&str>) -> Result<Option<u16>, Problem> {
    let mut partition = None;
    for (name, value) in pairs(query.unwrap_or_default())? {
        if name != "partition" {
            return Err(unknown_parameter(&name));
        }
        partition = Some(number("partition", &value, 0, u16::MAX)?);
    }
    Ok(partition)
}

/// The problem of a partition that a topic with `count` partitions does not have.
#[must_use]
pub fn unknown_partition(partition: u16, count: u16) -> Problem {
    Problem::new(
        Code::UnknownPartition,
        format!("partition {partition} does not exist; the topic has {count}"),
    )
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;
    use proptest::prelude::*;

    use super::*;

    fn start() -> impl Strategy<Value = Start> {
        prop_oneof![
            Just(Start::Earliest),
            Just(Start::Latest),
            any::<u64>().prop_map(Start::Timestamp),
            any::<u64>().prop_map(Start::Offset),
            any::<u128>().prop_map(|id| Start::Cursor(Cursor::new(TopicId(id)))),
        ]
    }

    proptest! {
        #[test]
        fn queries_round_trip(
            partition: Option<u16>, from in prop::option::of(start()), limit in 1..=PullQuery::LIMIT_MAX,
            max_bytes in 1..=PullQuery::MAX_BYTES_MAX, wait_ms in 0..=PullQuery::WAIT_MS_MAX,
            replica in prop::option::of("[01]{1,6}"), min_offset: Option<u64>,
        ) {
            let replica = replica.map(|label| label.parse().unwrap());
            let query = PullQuery { partition, from, limit, max_bytes, wait_ms, replica, min_offset };
            prop_assert_eq!(PullQuery::parse(&query.to_query()), Ok(query));
        }

        #[test]
        fn random_queries_never_panic(text in ".{0,60}", shaped in "(from|limit|wait|partition|replica|[a-z]{1,3}|=|&|%|[0-9a-f]){0,12}") {
            let _ = (PullQuery::parse(&text), PullQuery::parse(&shaped), partition_query(Some(&shaped)));
        }
    }

    #[test]
    fn invalid_queries_are_refused() {
        for wrong in [
            "limit=0",
            "limit=10001",
            "limit=+1",
            "wait=-1",
            "wait=30001",
            "from=",
            "from=timestamp:",
            "a=1",
            "partition=65536",
            "limit=1&limit=1",
            "replica=2",
            "from=%zz",
            "from=latests",
            "zone=",
        ] {
            assert_eq!(PullQuery::parse(wrong).unwrap_err().code, Code::InvalidArgument, "{wrong}");
        }
        assert_eq!(PullQuery::parse("from=c1-AAAA").unwrap_err().code, Code::InvalidCursor);
        assert_eq!(PullQuery::parse("").unwrap(), PullQuery::default());
        assert_eq!(PullQuery::zone("limit=1&zone=room%202").as_deref(), Some("room 2"));
    }

    #[test]
    fn offsets_require_a_single_partition() {
        let code = |query: &str, count| {
            PullQuery::parse(query).unwrap().partitions(count).map_err(|problem| problem.code)
        };
        assert_eq!(code("from=5", 1), Ok(0..1));
        assert_eq!(code("from=5", 2), Err(Code::InvalidArgument));
        assert_eq!(code("min_offset=5", 2), Err(Code::InvalidArgument));
        assert_eq!(code("from=5&partition=1", 2), Ok(1..2));
        assert_eq!(code("from=latest", 2), Ok(0..2));
        assert_eq!(code("partition=2", 2), Err(Code::UnknownPartition));
        assert_eq!(code("partition=65535", 2), Err(Code::UnknownPartition));
    }

    #[test]
    fn last_event_id_takes_precedence_over_from() {
        let cursor = Cursor::new(TopicId(3));
        let query = PullQuery { from: Some(Start::Earliest), ..PullQuery::default() };
        assert_eq!(query.clone().resume(None).unwrap(), query);
        assert_eq!(query.clone().resume(Some("")).unwrap(), query);
        let resumed = query.clone().resume(Some(&cursor.to_string())).unwrap();
        assert_eq!(resumed.from, Some(Start::Cursor(cursor)));
        assert_eq!(query.resume(Some("17")).unwrap_err().code, Code::InvalidCursor);
    }

    #[test]
    fn pulls_start_at_the_earliest_message_and_subscriptions_at_the_latest() {
        let query = PullQuery::default();
        assert_eq!(query.start(PullFormat::Json), Start::Earliest);
        assert_eq!(query.start(PullFormat::Events), Start::Latest);
        assert_eq!(query.start(PullFormat::BatchStream), Start::Latest);
    }
}
