//! Transactions: the atomic publish, and the list of those that are open.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hcube_core::record::Record;
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::Problem;
use crate::json::NameSchema;
use crate::messages::{Headers, ParsedMessage, PublishLimits, parse_lines};
use crate::query::{number, pairs, unknown_parameter};
use crate::unicode::without_mark;

/// The query of `POST /v1/publish`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct AtomicQuery {
    /// The topic of the messages that do not name their own, and of pulled ones, which have an `offset`.
    pub topic: Option<Name>,
    /// The name of the publisher, and a number that rises with each of its requests. With them, a request is safe to repeat.
    pub sequence: Option<(Name, u64)>,
}

impl AtomicQuery {
    /// Parses the query.
    ///
    /// # Errors
    /// `invalid-argument`, `invalid-name`.
    pub fn parse(query: &str) -> Result<Self, Problem> {
        let (mut topic, mut publisher, mut sequence) = (None, None, None);
        for (name, value) in pairs(query)? {
            match name.as_str() {
                "topic" => topic = Some(value.parse()?),
                "publisher" => publisher = Some(value.parse()?),
                "sequence" => sequence = Some(number("sequence", &value, 0, u64::MAX)?),
                _ => return Err(unknown_parameter(&name)),
            }
        }
        if publisher.is_some() != sequence.is_some() {
            return Err(Problem::invalid("give both `publisher` and `sequence`, or neither"));
        }
        Ok(Self { topic, sequence: publisher.zip(sequence) })
    }

    /// The inverse of [`Self::parse`].
    #[must_use]
    pub fn to_query(&self) -> String {
        let topic = self.topic.iter().map(|topic| format!("topic={topic}"));
        let sequence = self
            .sequence
            .iter()
            .map(|(publisher, sequence)| format!("publisher={publisher}&sequence={sequence}"));
        topic.chain(sequence).collect::<Vec<_>>().join("&")
    }

    /// Parses an NDJSON body, with the topic of each message.
    ///
    /// # Errors
    /// Those of [`parse_lines`]; `invalid-argument` and `invalid-name` for a line without a valid topic.
    pub fn messages(
        &self,
        body: &[u8],
        limits: PublishLimits,
    ) -> Result<Vec<(Name, ParsedMessage)>, Problem> {
        #[derive(Deserialize)]
        struct WithTopic {
            topic: Option<String>,
            offset: Option<serde::de::IgnoredAny>,
        }
        let mut lines = (1u64..).zip(body.split(|byte| *byte == b'\n'));
        let with_topic = |message: ParsedMessage| {
            let (_, text) = lines.find(|(line, _)| *line == message.line).unwrap_or_default();
            let topic = match serde_json::from_slice(without_mark(text)) {
                Ok(WithTopic { topic: Some(name), offset }) if offset.is_none() || self.topic.is_none() => {
                    name.parse().map_err(Problem::from)
                }
                Ok(_) => self.topic.clone().ok_or_else(|| {
                    Problem::invalid(
                        "the message has no topic; add the field `topic`, or the parameter `topic` for all",
                    )
                }),
                Err(_) => Err(Problem::invalid("`topic` must be a string")),
            };
            Ok((topic.map_err(|problem| problem.at_line(message.line))?, message))
        };
        parse_lines(body, limits)?.into_iter().map(with_topic).collect()
    }
}

/// Encodes messages with their topics as the body of `POST /v1/publish`.
#[must_use]
pub fn encode_lines(messages: &[(Name, Record)]) -> Vec<u8> {
    #[derive(Serialize)]
    struct Line<'l> {
        topic: &'l Name,
        #[serde(skip_serializing_if = "Option::is_none")]
        key_base64: Option<String>,
        headers: Headers,
        value_base64: String,
    }
    let mut out = Vec::new();
    for (topic, Record { key, headers, value }) in messages {
        let key_base64 = key.as_ref().map(|key| STANDARD.encode(key));
        let line = Line {
            topic,
            key_base64,
            headers: Headers(headers.clone()),
            value_base64: STANDARD.encode(value),
        };
        serde_json::to_writer(&mut out, &line).expect("messages can be encoded");
        out.push(b'\n');
    }
    out
}

/// Response to `POST /v1/publish`: all messages are committed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AtomicAck {
    /// Whether this or a later sequence of the publisher was committed before. Then nothing was stored, and `acks` is empty.
    pub duplicate: bool,
    /// Where the messages are.
    pub acks: Vec<AtomicPart>,
}

/// Consecutive messages of an atomic publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AtomicPart {
    /// Their topic.
    #[schemars(with = "NameSchema")]
    pub topic: Name,
    /// Their partition.
    pub partition: u16,
    /// Offset of the first one.
    pub offset: u64,
    /// Number of messages.
    pub count: u32,
}

impl AtomicPart {
    /// Describes messages.
    #[must_use]
    pub fn new(topic: Name, partition: u16, offset: u64, count: u32) -> Self {
        Self { topic, partition, offset, count }
    }
}

/// Response to `GET /v1/transactions`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TransactionList {
    /// The transactions that have not ended, oldest first. At most 1,000.
    pub transactions: Vec<TransactionSummary>,
    /// Slots whose leader did not respond. Their transactions are missing, and wait for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent_slots: Vec<u16>,
}

/// Body of `POST /v1/transactions/abort`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AbortTransaction {
    /// The transactional ID, as in the list of transactions.
    pub id: String,
}

/// Response to `POST /v1/transactions/abort`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AbortOutcome {
    /// False if the ID had no open transaction. Its last one may have been committed.
    pub aborted: bool,
}

/// How far a transaction is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum TransactionPhase {
    /// Its producer has not ended it.
    #[default]
    Open,
    /// It is committed, but some partitions do not know that yet.
    Committing,
    /// The same for an abort.
    Aborting,
}

/// A transaction that has not ended. In its partitions, readers of committed messages wait at its first one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TransactionSummary {
    /// The `transactional.id` of its producer, which is any text. Those of atomic publishes begin with `hcube.atomic`.
    pub id: String,
    /// How far it is.
    pub phase: TransactionPhase,
    /// Milliseconds since it began.
    pub age_ms: u64,
    /// At this age it is aborted, if it is still open.
    pub timeout_ms: u32,
    /// The topics that it writes to, as far as the client may see them.
    pub topics: Vec<TransactionTopic>,
}

/// The partitions of a topic in a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TransactionTopic {
    /// The topic.
    #[schemars(with = "NameSchema")]
    pub topic: Name,
    /// In order.
    pub partitions: Vec<u16>,
}

impl TransactionTopic {
    /// Describes partitions.
    #[must_use]
    pub fn new(topic: Name, partitions: Vec<u16>) -> Self {
        Self { topic, partitions }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_has_its_own_topic_or_that_of_the_query() {
        let text = "topic=b&publisher=shop&sequence=7";
        let query = AtomicQuery::parse(text).unwrap();
        assert_eq!(query.to_query(), text);
        let body = "\u{feff}{\"topic\":\"a\",\"value\":1}\r\n\n{\"value\":2}\n{\"topic\":\"a\",\"offset\":0,\"value\":3}".as_bytes();
        let messages = query.messages(body, PublishLimits::default()).unwrap();
        assert_eq!(
            messages.iter().map(|(topic, one)| (topic.as_str(), one.line)).collect::<Vec<_>>(),
            [("a", 1), ("b", 3), ("b", 4)]
        );
        let problem = AtomicQuery::default().messages(body, PublishLimits::default()).unwrap_err();
        assert_eq!(problem.line, Some(3));
        assert!(AtomicQuery::parse("sequence=7").is_err());
    }

    #[test]
    fn encoded_messages_are_parsed_as_they_were() {
        let headers = vec![("a".to_owned(), vec![255].into())];
        let messages = [Record { key: Some("".into()), headers, value: "\n".into() }, Record::default()];
        let messages = messages.map(|record| ("t".parse().unwrap(), record));
        let parsed =
            AtomicQuery::default().messages(&encode_lines(&messages), PublishLimits::default()).unwrap();
        assert_eq!(parsed.into_iter().map(|(topic, one)| (topic, one.record)).collect::<Vec<_>>(), messages);
    }
}
