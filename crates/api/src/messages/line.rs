//! Parses one line of an NDJSON publish, and explains why it is not a message.

use bytes::Bytes;
use hcube_core::record::Record;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::field::{Headers, from_base64};
use super::limits::{PublishLimits, check_record};
use crate::error::{Code, Problem};
use crate::syntax::{CR_LINE_ENDS, at_position, compression, json_fault};

/// The member of a problem that contains the [`LineFault`].
const MEMBER: &str = "reason";

/// Why a line is not a message. Programs can add a hint about their own options to the problem's `detail`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LineFault {
    /// `not-utf-8`
    NotUtf8,
    /// `not-json`: plain text, for example.
    NotJson,
    /// `not-an-object`: another JSON value, such as an array of messages.
    NotAnObject,
    /// `unknown-field`: an object of the user's own, or a misspelled field.
    UnknownField,
    /// `several-messages`: the line ends are missing.
    SeveralMessages,
    /// `incomplete`: the object continues in the next line.
    Incomplete,
}

impl LineFault {
    const ALL: [Self; 6] = [
        Self::NotUtf8,
        Self::NotJson,
        Self::NotAnObject,
        Self::UnknownField,
        Self::SeveralMessages,
        Self::Incomplete,
    ];

    /// The text in a problem.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotUtf8 => "not-utf-8",
            Self::NotJson => "not-json",
            Self::NotAnObject => "not-an-object",
            Self::UnknownField => "unknown-field",
            Self::SeveralMessages => "several-messages",
            Self::Incomplete => "incomplete",
        }
    }

    /// The reason in a problem of [`parse_lines`](super::parse_lines), if it has one.
    #[must_use]
    pub fn of(problem: &Problem) -> Option<Self> {
        let reason = problem.extra.get(MEMBER)?.as_str()?;
        Self::ALL.into_iter().find(|fault| fault.as_str() == reason)
    }

    fn problem(self, detail: impl Into<String>) -> Problem {
        let code = match self {
            Self::NotAnObject | Self::UnknownField => Code::InvalidArgument,
            Self::NotUtf8 | Self::NotJson | Self::SeveralMessages | Self::Incomplete => Code::InvalidJson,
        };
        Problem::new(code, detail).with(MEMBER, self.as_str())
    }
}

/// The fields of [`IncomingMessage`](super::IncomingMessage) as JSON, so that problems can name them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    key_base64: Option<&'a RawValue>,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    #[serde(default, borrow, deserialize_with = "any_json")]
    value: Option<&'a RawValue>,
    #[serde(borrow)]
    value_base64: Option<&'a RawValue>,
    #[serde(borrow)]
    partition: Option<&'a RawValue>,
    offset: Option<IgnoredAny>,
    #[serde(rename = "timestamp_ms")]
    _timestamp_ms: Option<IgnoredAny>,
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "kafka")]
    _kafka: Option<IgnoredAny>,
}

/// Keeps the JSON text `null` as a value; `Option` would turn it into `None`.
pub(super) fn any_json<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

/// Returns the partition that the publisher set, and the message.
pub(super) fn parse_line(line: &[u8], limits: PublishLimits) -> Result<(Option<u16>, Record), Problem> {
    if let Some((name, _)) = compression(line) {
        return Err(
            LineFault::NotJson.problem(format!("the input is compressed with {name}; unpack it first"))
        );
    }
    let line = std::str::from_utf8(line).map_err(|error| not_utf8(line, error.valid_up_to()))?;
    if !line.trim_ascii_start().starts_with('{') {
        return Err(not_an_object(line));
    }
    let fields: Fields<'_> = serde_json::from_str(line).map_err(|error| explain(line, &error))?;
    let field = |name, json| Field { name, line, json };
    let key = match (fields.key, fields.key_base64) {
        (Some(_), Some(_)) => return Err(Problem::invalid("give key or key_base64, not both")),
        (Some(json), None) => Some(field("key", json).text_or_scalar()?),
        (None, Some(json)) => Some(field("key_base64", json).base64()?),
        (None, None) => None,
    };
    let value = match (fields.value, fields.value_base64) {
        (Some(json), None) if json.get().starts_with('"') => field("value", json).text()?.into(),
        (Some(json), None) => compact(json),
        (None, Some(json)) => field("value_base64", json).base64()?,
        (Some(_), Some(_)) => return Err(Problem::invalid("give value or value_base64, not both")),
        (None, None) => return Err(Problem::invalid("value or value_base64 is missing")),
    };
    let headers = match fields.headers {
        Some(json) => field("headers", json).parse::<Headers>()?.0,
        None => Vec::new(),
    };
    let partition = match fields.partition {
        Some(json) => Some(field("partition", json).partition()?),
        None => None,
    };
    let record = Record { key, headers, value };
    check_record(&record, limits)?;
    Ok((partition.filter(|_| fields.offset.is_none()), record))
}

/// A field of a line.
struct Field<'a> {
    name: &'static str,
    line: &'a str,
    json: &'a RawValue,
}

impl Field<'_> {
    fn parse<T: for<'de> Deserialize<'de>>(&self) -> Result<T, Problem> {
        let (name, json) = (self.name, self.json.get());
        serde_json::from_str(json).map_err(|error| match half_character(json) {
            Some(at) => {
                let begin = json.as_ptr().addr() - self.line.as_ptr().addr();
                let (escape, column) = (&json[at..at + 6], column(self.line, begin + at));
                let detail = format!(
                    "{name}: {escape} at column {column} is half of a surrogate pair, not a character"
                );
                Problem::new(Code::InvalidJson, detail)
            }
            None => Problem::invalid(format!("{name}: {}", without_position(&error))),
        })
    }

    fn text(&self) -> Result<String, Problem> {
        self.parse()
    }

    /// A string, or the text of a number or boolean.
    fn text_or_scalar(&self) -> Result<Bytes, Problem> {
        match self.json.get() {
            json if json.starts_with(['{', '[']) => {
                Err(Problem::invalid(format!("{} must be a string, a number or a boolean", self.name)))
            }
            json if json.starts_with('"') => Ok(self.text()?.into()),
            json => Ok(json.to_owned().into()),
        }
    }

    fn base64(&self) -> Result<Bytes, Problem> {
        from_base64(&self.text()?, self.name).map_err(Problem::invalid)
    }

    fn partition(&self) -> Result<u16, Problem> {
        let json = self.json.get();
        json.parse().map_err(|_| {
            let begin: String = json.chars().take(20).collect();
            Problem::invalid(format!("partition must be a number from 0 to {}, not {begin}", u16::MAX))
        })
    }
}

/// Returns JSON without white space. Numbers stay as they were written.
fn compact(json: &RawValue) -> Bytes {
    let (mut quoted, mut escaped) = (false, false);
    let compact = json.get().bytes().filter(|byte| {
        if quoted {
            quoted = escaped || *byte != b'"';
            escaped = !escaped && *byte == b'\\';
            true
        } else {
            quoted = *byte == b'"';
            !byte.is_ascii_whitespace()
        }
    });
    compact.collect::<Vec<u8>>().into()
}

/// The column of a byte, from 1. Editors count characters.
fn column(line: &str, byte: usize) -> usize {
    line.char_indices().take_while(|(at, _)| *at < byte).count() + 1
}

fn not_utf8(line: &[u8], at: usize) -> Problem {
    let column = String::from_utf8_lossy(&line[..at]).chars().count() + 1;
    let detail = format!("the line is not UTF-8: byte 0x{:02X} at column {column}", line[at]);
    LineFault::NotUtf8.problem(detail)
}

fn not_an_object(line: &str) -> Problem {
    let what = match (line.trim_ascii_start().bytes().next(), serde_json::from_str::<IgnoredAny>(line)) {
        (Some(b'['), _) => "an array",
        (_, Err(error)) => {
            let fault = json_fault(line.as_bytes(), &error);
            return LineFault::NotJson.problem(format!("the line is not JSON: {fault}"));
        }
        (Some(b'"'), _) => "a string",
        (Some(b'n'), _) => "null",
        (Some(b't' | b'f'), _) => "a boolean",
        _ => "a number",
    };
    LineFault::NotAnObject.problem(format!("expected an object such as {{\"value\": \"text\"}}, not {what}"))
}

/// Explains why an object is not a message.
fn explain(line: &str, error: &serde_json::Error) -> Problem {
    let mut values = serde_json::Deserializer::from_str(line).into_iter::<IgnoredAny>();
    if let Some(Err(syntax)) = values.next() {
        if syntax.is_eof() {
            return LineFault::Incomplete.problem("the object does not end in this line");
        }
        let column = column(line, syntax.column().saturating_sub(1));
        let detail = at_position(&json_fault(line.as_bytes(), &syntax), &format!("column {column}"));
        return Problem::new(Code::InvalidJson, detail);
    }
    let rest = line[values.byte_offset()..].trim_ascii_start();
    if !rest.is_empty() {
        let column = column(line, line.len() - rest.len());
        return if line[values.byte_offset()..line.len() - rest.len()].contains('\r') {
            LineFault::SeveralMessages.problem(CR_LINE_ENDS)
        } else if rest.starts_with(',') {
            let detail =
                format!("a comma follows the object at column {column}; only line ends separate messages");
            Problem::new(Code::InvalidJson, detail)
        } else if rest.starts_with('{') {
            let detail = format!("the line has several messages: the second one begins at column {column}");
            LineFault::SeveralMessages.problem(detail)
        } else {
            Problem::new(Code::InvalidJson, format!("unexpected text after the object at column {column}"))
        };
    }
    let reason = without_position(error);
    if reason.starts_with("unknown field") {
        LineFault::UnknownField.problem(reason)
    } else {
        Problem::invalid(reason)
    }
}

/// The text of an error without its position, which counts lines within this line only.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.clone(), |(reason, _)| reason.to_owned())
}

/// The position of an escape such as `\ud83d` whose other half is missing. It is valid JSON, but not a character.
fn half_character(json: &str) -> Option<usize> {
    let unit = |at: usize| {
        let digits = json.get(at..at + 6)?.strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16).ok()
    };
    let mut at = 0;
    loop {
        at += json.as_bytes().get(at..)?.iter().position(|byte| *byte == b'\\')?;
        match (unit(at), unit(at + 6)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => at += 12,
            (Some(0xd800..0xe000), _) => return Some(at),
            // An escape with one character, or the backslash of `\u0041`.
            _ => at += 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::messages::IncomingMessage;

    fn parse(line: &str) -> Result<Record, Problem> {
        parse_line(line.as_bytes(), PublishLimits::default()).map(|(_, record)| record)
    }

    #[test]
    fn every_documented_field_is_accepted() {
        let schema = schemars::schema_for!(IncomingMessage<'static>);
        let fields = schema.get("properties").unwrap().as_object().unwrap();
        for field in fields.keys().filter(|field| *field != "value") {
            assert!(parse(&format!("{{\"value\":1,\"{field}\":null}}")).is_ok(), "{field}");
        }
        assert_eq!(fields.len(), 10);
    }

    #[test]
    fn faults_are_named() {
        for (line, fault) in [
            ("one", LineFault::NotJson),
            ("a,b,c", LineFault::NotJson),
            ("\"text\"", LineFault::NotAnObject),
            ("[{\"value\":1}]", LineFault::NotAnObject),
            ("[", LineFault::NotAnObject),
            ("3", LineFault::NotAnObject),
            ("{\"item\":\"map\",\"count\":3}", LineFault::UnknownField),
            ("{\"value\":1}{\"value\":2}", LineFault::SeveralMessages),
            ("{\"value\":1}\r{\"value\":2}", LineFault::SeveralMessages),
            ("{", LineFault::Incomplete),
            ("{\"id\": 1,", LineFault::Incomplete),
        ] {
            let problem = parse(line).unwrap_err();
            assert_eq!(LineFault::of(&problem), Some(fault), "{line}: {problem}");
            assert!(!problem.detail.contains("struct") && !problem.detail.contains("line 1"), "{problem}");
        }
        let latin1 = parse_line(b"{\"value\":\"K\xf6ln\"}", PublishLimits::default()).unwrap_err();
        assert_eq!(LineFault::of(&latin1), Some(LineFault::NotUtf8));
        assert!(latin1.detail.ends_with("0xF6 at column 12"), "{latin1}");
        assert_eq!(LineFault::of(&parse("{\"value\":1} x").unwrap_err()), None);
    }

    #[test]
    fn the_cause_of_invalid_json_is_named() {
        for (line, cause) in [
            (&b"{\"value\":1}\r{\"value\":2}\r"[..], "CR"),
            (b"{\"amount\": NaN}", "NaN"),
            (b"{\"value\":1,}", "comma"),
            (b"{\"value\":1},", "comma"),
            (b"// export", "comment"),
            (b"\x1f\x8b\x08\0", "gzip"),
        ] {
            let problem = parse_line(line, PublishLimits::default()).unwrap_err();
            assert!(problem.code == Code::InvalidJson && problem.detail.contains(cause), "{problem}");
        }
    }

    #[test]
    fn half_a_surrogate_pair_is_reported_with_its_column() {
        for (line, column) in [
            (r#"{"value":"half \ud83d emoji"}"#, 16),
            (r#"{"key":"ö","value":"\ud83d\ude00\\ud83d\ude00"}"#, 40),
            (r#"{"value":1,"key":"\udc00"}"#, 19),
            (r#"{"value":1,"headers":{"a":"\ud83d\u0041"}}"#, 28),
        ] {
            let problem = parse(line).unwrap_err();
            assert_eq!(problem.code, Code::InvalidJson);
            assert!(problem.detail.contains(&format!("column {column} ")), "{line}: {problem}");
        }
        assert_eq!(parse(r#"{"value":"\ud83d\ude00"}"#).unwrap().value, "😀");
        assert_eq!(parse(r#"{"value":{"a":"\ud83d"}}"#).unwrap().value, r#"{"a":"\ud83d"}"#);
    }

    #[test]
    fn keys_may_be_numbers_and_booleans() {
        for (json, key) in [("5", "5"), ("1.10", "1.10"), ("true", "true"), ("\"5\"", "5")] {
            let record = parse(&format!("{{\"value\":1,\"key\":{json}}}")).unwrap();
            assert_eq!(record.key.as_deref(), Some(key.as_bytes()));
        }
        assert_eq!(parse("{\"value\":1,\"key\":null}").unwrap().key, None);
    }

    #[test]
    fn problems_name_the_field() {
        for (field, json) in [
            ("key", "{}"),
            ("key", "[1]"),
            ("partition", "\"0\""),
            ("partition", "65536"),
            ("partition", "1.0"),
            ("value_base64", "5"),
            ("value_base64", "\"?\""),
            ("key_base64", "{}"),
            ("headers", "[]"),
            ("headers", "{\"a\":1}"),
        ] {
            let problem = parse(&format!("{{\"{field}\":{json}}}")).unwrap_err();
            let other = parse(&format!("{{\"value\":1,\"{field}\":{json}}}")).unwrap_err();
            assert!(problem.detail.contains(field) || other.detail.contains(field), "{problem} {other}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_a_message_or_an_error(text in ".{0,30}", json in r#"\{?"(value|key)":["\\ud8dc0-9öa{}\[\], ]{0,30}\}?"#) {
            let _ = (parse(&text), parse(&json), half_character(&json));
        }

        #[test]
        fn only_halves_of_pairs_are_found(text in ".{0,20}") {
            let units: String = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
            prop_assert_eq!(half_character(&units), None);
            prop_assert_eq!(half_character(&format!("{units}\\ud800")), Some(units.len()));
        }
    }
}
