//! Parses the body of an NDJSON publish.

use hcube_core::record::Record;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::field::Headers;
use super::limits::PublishLimits;
use super::line::{any_json, parse_line};
use crate::error::{Code, Problem};
use crate::unicode::without_mark;

/// One line of an NDJSON publish. Give exactly one of `value` and `value_base64`. Pulled messages can be published as they
/// are.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = add_backup_field)]
pub struct IncomingMessage<'a> {
    /// Key of the message. Messages with the same key go to the same partition. A number or boolean is stored as its text.
    pub key: Option<String>,
    /// The key in base64, if it is not UTF-8.
    #[schemars(extend("contentEncoding" = "base64"))]
    pub key_base64: Option<String>,
    /// Headers of the message.
    #[serde(default)]
    pub headers: Headers,
    /// Value of the message. A string is stored as its UTF-8 bytes, any other JSON as text without white space. So `null` is
    /// stored as the text `null`.
    #[serde(default, borrow, deserialize_with = "any_json")]
    #[schemars(with = "Option<serde_json::Value>")]
    pub value: Option<&'a RawValue>,
    /// The value in base64, if it is not UTF-8.
    #[schemars(extend("contentEncoding" = "base64"))]
    pub value_base64: Option<String>,
    /// Partition of the message. If it is left out, the key selects the partition. Messages without a key
    /// go to one partition that the peer selects for the whole request.
    pub partition: Option<u16>,
    /// Offset of a pulled message. The published message gets a new one, and `partition` is ignored, because the other
    /// topic may have fewer partitions.
    pub offset: Option<u64>,
    /// Timestamp of a pulled message; ignored. The published message gets the time at which it is stored.
    pub timestamp_ms: Option<u64>,
    /// Topic of a pulled message; ignored. An atomic publish sends the message to this topic.
    pub topic: Option<String>,
}

/// The field is not part of the type, because programs construct that.
fn add_backup_field(schema: &mut schemars::Schema) {
    if let Some(serde_json::Value::Object(fields)) = schema.get_mut("properties") {
        let description = "What only Kafka clients see of a message in a backup; ignored.";
        fields
            .insert("kafka".to_owned(), serde_json::json!({ "type": "object", "description": description }));
    }
}

/// A message of a publish request before its partition is final.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParsedMessage {
    /// Line of the request body, from 1. It is 1 for a single message.
    pub line: u64,
    /// The partition that the publisher set.
    pub partition: Option<u16>,
    /// Key, headers and value.
    pub record: Record,
}

impl ParsedMessage {
    /// Selects one of `partitions`: the explicit partition, or the one of the key. Returns `None` if the
    /// message has neither.
    ///
    /// # Errors
    /// `unknown-partition`, with the line.
    pub fn choose(&self, partitions: u16) -> Result<Option<u16>, Problem> {
        match (self.partition, &self.record.key) {
            (Some(named), _) if named >= partitions => {
                Err(super::query::unknown_partition(named, partitions).at_line(self.line))
            }
            (Some(named), _) => Ok(Some(named)),
            (None, Some(key)) => Ok(Some(hcube_core::topic::partition_of(key, partitions))),
            (None, None) => Ok(None),
        }
    }
}

/// Parses an NDJSON body. Empty lines and byte order marks are skipped.
///
/// # Errors
/// `invalid-json`, `invalid-argument` and `message-too-large`, each with the first invalid line. [`LineFault`] is the reason
/// for some of them.
/// `batch-too-large` if there are more messages than `limits` allows, `invalid-argument` if there are none.
///
/// [`LineFault`]: super::LineFault
pub fn parse_lines(body: &[u8], limits: PublishLimits) -> Result<Vec<ParsedMessage>, Problem> {
    let mut messages = Vec::new();
    for (line, text) in (1u64..).zip(body.split(|byte| *byte == b'\n')) {
        // Files that were joined have a mark within the text.
        let text = without_mark(text);
        if text.trim_ascii().is_empty() {
            continue;
        }
        if messages.len() >= limits.messages {
            let detail = format!("the request has more than {} messages; split it", limits.messages);
            return Err(Problem::new(Code::BatchTooLarge, detail).at_line(line));
        }
        let (partition, record) = parse_line(text, limits).map_err(|problem| problem.at_line(line))?;
        messages.push(ParsedMessage { line, partition, record });
    }
    if messages.is_empty() {
        return Err(Problem::invalid("the batch has no messages"));
    }
    Ok(messages)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::messages::Message;

    fn parse(body: &str) -> Result<Vec<ParsedMessage>, Problem> {
        parse_lines(body.as_bytes(), PublishLimits::default())
    }

    fn value(line: &str) -> Bytes {
        parse(line).unwrap().remove(0).record.value
    }

    proptest! {
        #[test]
        fn random_bodies_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), text in "[{}\\[\\]\":,a-z0-9 \n\\\\]{0,80}") {
            let _ = parse_lines(&bytes, PublishLimits::default());
            let _ = parse(&text);
            let _ = parse(&format!("{{\"value\":{text}}}"));
        }

        #[test]
        fn strings_are_stored_as_their_utf8_bytes(text in ".{0,40}") {
            prop_assert_eq!(value(&serde_json::json!({ "value": text }).to_string()), text.as_bytes());
        }
    }

    #[test]
    fn values_are_strings_compact_json_or_base64() {
        assert_eq!(value(r#"{"value":"a\nb"}"#), "a\nb");
        assert_eq!(value(r#"{"value": {"b" : [1.10, 1e400, "x \" y"]} }"#), r#"{"b":[1.10,1e400,"x \" y"]}"#);
        assert_eq!(value(r#"{"value": null}"#), "null");
        assert_eq!(value(r#"{"value_base64":"/w=="}"#), &b"\xff"[..]);
        assert_eq!(value(r#"{"value_base64":"YWJj\r\nZGVm\n"}"#), "abcdef");
    }

    #[test]
    fn pulled_messages_can_be_published() {
        let record = Record {
            key: Some(b"\xff"[..].into()),
            headers: vec![("h".into(), "1".into()), ("h".into(), b"\xff"[..].into())],
            value: b"\x00\xff"[..].into(),
        };
        let pulled = Message { partition: 7, offset: 3, timestamp_ms: 5, record: record.clone() };
        let read = parse(&serde_json::to_string(&pulled).unwrap()).unwrap().remove(0);
        assert_eq!(read, ParsedMessage { line: 1, partition: None, record });
        assert_eq!(value(r#"{"topic":"t","partition":1,"offset":0,"timestamp_ms":1,"value":"a"}"#), "a");
    }

    #[test]
    fn empty_lines_are_counted_and_skipped() {
        let read = parse("{\"value\":\"a\"}\r\n\n{\"value\":1,\"key\":\"k\",\"partition\":2}\n").unwrap();
        assert_eq!(read.iter().map(|message| message.line).collect::<Vec<_>>(), [1, 3]);
        assert_eq!(read[1].record.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(read[1].choose(3), Ok(Some(2)));
        assert_eq!(read[0].choose(3), Ok(None));
        let refused = read[1].choose(2).unwrap_err();
        assert_eq!((refused.code, refused.line), (Code::UnknownPartition, Some(3)));
    }

    #[test]
    fn byte_order_marks_are_skipped() {
        let read = parse("\u{feff}{\"value\":1}\r\n\u{feff}{\"value\":2}\r\n\u{feff}").unwrap();
        assert_eq!(read.iter().map(|message| message.line).collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn problems_carry_the_line() {
        let refused = |line: &str| {
            let problem = parse(&format!("{{\"value\":1}}\n{line}\n")).unwrap_err();
            assert_eq!(problem.line, Some(2), "{line}");
            problem.code
        };
        assert_eq!(refused("{\"value\":"), Code::InvalidJson);
        assert_eq!(refused("{\"value\":1} {}"), Code::InvalidJson);
        assert_eq!(refused("{\"valeu\":1}"), Code::InvalidArgument);
        assert_eq!(refused("{}"), Code::InvalidArgument);
        assert_eq!(refused("[\"k\",null,{},1,null,0]"), Code::InvalidArgument);
        assert_eq!(refused("{\"value\":1,\"value_base64\":\"\"}"), Code::InvalidArgument);
        assert_eq!(refused("{\"value\":1,\"partition\":-1}"), Code::InvalidArgument);
        assert_eq!(parse("\n \n").unwrap_err().code, Code::InvalidArgument);
    }

    #[test]
    fn limits_are_enforced() {
        let limits = PublishLimits { message_bytes: 3, messages: 2 };
        let code = |body: &str| parse_lines(body.as_bytes(), limits).map_err(|problem| problem.code);
        assert_eq!(code("{\"value\":1234}"), Err(Code::MessageTooLarge));
        assert_eq!(code("{\"value\":1}\n{\"value\":1}\n{\"value\":1}"), Err(Code::BatchTooLarge));
        assert_eq!(code("{\"value\":1}\n{\"value\":1}").unwrap().len(), 2);
    }
}
