//! Decides from the beginning of an input how it becomes messages.
//!
//! The decision depends on complete lines only, so it is the same however the input arrives.

use std::collections::BTreeSet;
use std::path::Path;

use serde::de::IgnoredAny;

use crate::layout::Layout;
use crate::peek::{LINE_BYTES_MAX, Peek};

/// A file is examined up to here, even if its first line is shorter.
const SAMPLE_BYTES: usize = 64 << 10;
/// Lines that decide whether an input is binary, if its first line looks like that.
const SAMPLE_LINES: usize = 8;
/// Binary formats whose first line looks like text.
const SIGNATURES: [&[u8]; 2] = [b"\x89PNG\r", b"%PDF-"];
/// The fields of a message in NDJSON.
const MESSAGE_FIELDS: [&str; 10] = [
    "key",
    "key_base64",
    "headers",
    "value",
    "value_base64",
    "partition",
    "offset",
    "timestamp_ms",
    "topic",
    "kafka",
];

/// How an input becomes messages, with the reason if users should know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Guess {
    /// Each line is a value.
    Lines(Option<&'static str>),
    /// Each line is a JSON object with key, headers and value.
    Messages,
    /// Each line is JSON of another kind, and is a value.
    JsonLines(String),
    /// Each JSON document is a value, or a pulled message.
    Documents,
    /// Everything is one value.
    Whole,
}

impl From<&Guess> for Layout {
    fn from(guess: &Guess) -> Self {
        match guess {
            Guess::Lines(_) => Self::Lines,
            Guess::JsonLines(_) => Self::FilledLines,
            Guess::Messages => Self::Messages,
            Guess::Documents => Self::Documents,
            Guess::Whole => Self::Whole,
        }
    }
}

/// What the name of a file says about its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FileKind {
    Ndjson,
    Json,
    Table,
    #[default]
    Other,
}

impl FileKind {
    pub fn of(path: &Path) -> Self {
        let extension = path.extension().map(|extension| extension.to_string_lossy().to_ascii_lowercase());
        match extension.as_deref() {
            Some("ndjson" | "jsonl") => Self::Ndjson,
            Some("json") => Self::Json,
            Some("csv" | "tsv") => Self::Table,
            _ => Self::Other,
        }
    }
}

/// Reads ahead until the format is clear: up to the end of the first line with text, or a little more if it looks binary.
pub fn guess(source: &mut Peek, kind: FileKind, is_file: bool) -> anyhow::Result<Guess> {
    if is_file {
        source.read_ahead(SAMPLE_BYTES)?;
    }
    let mut has_more = true;
    loop {
        if let Some(guess) = decide(source.beginning(), !has_more || source.is_complete(), kind)? {
            return Ok(guess);
        }
        has_more = source.read_line_ahead(LINE_BYTES_MAX)?;
    }
}

/// Decides about an input whose values must be objects: JSON or a table.
pub fn with_fields(source: &mut Peek, kind: FileKind, is_file: bool) -> anyhow::Result<Layout> {
    let guess = guess(source, FileKind::Other, is_file)?;
    Ok(match (guess, source.beginning().trim_ascii_start().first(), kind) {
        (Guess::Messages, ..) => Layout::Messages,
        (.., FileKind::Table) => Layout::Table,
        (Guess::Documents, ..) | (_, Some(b'['), _) => Layout::Elements,
        (_, Some(b'{'), _) | (.., FileKind::Ndjson) => Layout::FilledLines,
        (.., FileKind::Json) => Layout::Elements,
        _ => Layout::Table,
    })
}

/// Returns `None` if more lines are needed.
fn decide(beginning: &[u8], is_complete: bool, kind: FileKind) -> anyhow::Result<Option<Guess>> {
    let lines = match beginning.iter().rposition(|byte| *byte == b'\n') {
        _ if is_complete => beginning,
        Some(end) => &beginning[..end],
        None => return Ok(None),
    };
    let text = lines.trim_ascii_start();
    if text.is_empty() {
        return Ok(is_complete.then_some(Guess::Lines(None)));
    }
    match is_binary(lines, is_complete) {
        None => return Ok(None),
        Some(true) => return Ok(Some(Guess::Whole)),
        Some(false) => {}
    }
    let first = text.split(|byte| *byte == b'\n').next().unwrap_or(text).trim_ascii_end();
    let guess = match (first[0], kind) {
        (_, FileKind::Ndjson) => guess_ndjson(first)?,
        (b'{' | b'[', _) => guess_json(first),
        (_, FileKind::Table) => Guess::Lines(Some("to publish each row as a JSON object, use --format csv")),
        _ if first.eq_ignore_ascii_case(b"```json") => Guess::Lines(Some(
            "each line is a message; to publish the JSON, remove the lines with ```, which belong to Markdown",
        )),
        _ => Guess::Lines(None),
    };
    Ok(Some(guess))
}

/// Whether most lines are binary. Text may have some bytes in another encoding, and zero bytes after a power loss.
fn is_binary(lines: &[u8], is_complete: bool) -> Option<bool> {
    if SIGNATURES.iter().any(|signature| lines.starts_with(signature)) {
        return Some(true);
    }
    let sample = &lines[..lines.len().min(SAMPLE_BYTES)];
    // The last character of the sample may be incomplete.
    let is_utf8 = std::str::from_utf8(sample).map_or_else(|error| error.error_len().is_none(), |_| true);
    if is_utf8 && !sample.contains(&0) {
        return Some(false);
    }
    let is_odd = |line: &[u8]| {
        let has_control = line.iter().any(|byte| byte.is_ascii_control() && !b"\t\r\x0c\x1b".contains(byte));
        line.contains(&0) || has_control && std::str::from_utf8(line).is_err()
    };
    let odd: Vec<bool> =
        sample.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(is_odd).collect();
    let count = odd.iter().filter(|odd| **odd).count();
    let needs_more = odd.first() == Some(&true) && odd.len() < SAMPLE_LINES && lines.len() < SAMPLE_BYTES;
    (is_complete || !needs_more).then_some(2 * count >= odd.len())
}

fn guess_json(first: &[u8]) -> Guess {
    match serde_json::from_slice::<IgnoredAny>(first) {
        Err(error) if error.is_eof() => return Guess::Documents,
        Err(_) => return Guess::Lines(None),
        Ok(_) => {}
    }
    match fields(first) {
        None => Guess::Lines(Some("to publish each element of an array, use --format json")),
        Some(fields) if is_pulled(&fields) => Guess::Messages,
        Some(fields) if other_field(&fields).is_none() && has_value(&fields) => Guess::Lines(Some(
            "each line is published as it is; to read key, headers and value from it, use --format ndjson",
        )),
        Some(_) => Guess::Lines(None),
    }
}

/// Decides about a file whose name says that each line is JSON.
fn guess_ndjson(first: &[u8]) -> anyhow::Result<Guess> {
    let reason = match (serde_json::from_slice::<IgnoredAny>(first), fields(first)) {
        (Err(error), _) if error.is_eof() => return Ok(Guess::Documents),
        // Parsing the message explains the error.
        (Err(_), _) => return Ok(Guess::Messages),
        (Ok(_), Some(fields)) if is_pulled(&fields) => return Ok(Guess::Messages),
        (Ok(_), Some(fields)) => match other_field(&fields) {
            Some(field) => format!("messages have no field {field:?}"),
            None if has_value(&fields) => return Ok(Guess::Messages),
            None => "the first one has no value".to_owned(),
        },
        (Ok(_), None) if first.starts_with(b"[") => anyhow::bail!(
            "the first line is an array instead of an object; to publish each of its elements, use --format json; to publish \
             each line as it is, use --format lines"
        ),
        (Ok(_), None) => "the first one is no object".to_owned(),
    };
    Ok(Guess::JsonLines(reason))
}

/// Whether `hcube pull -o json`, a backup or the HTTP API wrote this message.
pub fn is_pulled_message(json: &[u8]) -> bool {
    fields(json).is_some_and(|fields| is_pulled(&fields))
}

fn is_pulled(fields: &BTreeSet<String>) -> bool {
    let has = |field: &str| fields.contains(field);
    has("offset") && has("timestamp_ms") && (has("partition") || has("topic"))
}

fn has_value(fields: &BTreeSet<String>) -> bool {
    fields.contains("value") || fields.contains("value_base64")
}

/// Returns a field that messages do not have.
fn other_field(fields: &BTreeSet<String>) -> Option<&str> {
    fields.iter().map(String::as_str).find(|field| !MESSAGE_FIELDS.contains(field))
}

/// Returns the names of an object's fields.
fn fields(json: &[u8]) -> Option<BTreeSet<String>> {
    let object: std::collections::BTreeMap<String, IgnoredAny> = serde_json::from_slice(json).ok()?;
    Some(object.into_keys().collect())
}

#[cfg(test)]
mod tests {
    use hcube_api::openapi;

    use super::*;
    use crate::peek::tests::source;

    fn guess_of(content: &[u8], name: &str) -> anyhow::Result<Guess> {
        let kind = FileKind::of(Path::new(name));
        let slow = guess(&mut Peek::new(source(content, true)), kind, false)?;
        assert_eq!(slow, guess(&mut Peek::new(source(content, false)), kind, true)?, "{content:?}");
        Ok(slow)
    }

    #[test]
    fn text_with_a_few_other_bytes_has_lines() {
        let texts: [&[u8]; 9] = [
            b"",
            b"\n",
            b"one\ngr\xfcn\nthree",
            b"gr\xfcn\n",
            b"\xcf\xf0\xe8\xe2\xe5\xf2\n\xec\xe8\xf0\n",
            b"2026-12-20 one\n\0\0\0\0\n2026-12-20 three\n",
            b"8=FIX.4.2\x019=5\x01\n",
            b"[INFO] a\n",
            b"\n\n\x1b[31mred\x1b[0m\n",
        ];
        for text in texts {
            assert_eq!(guess_of(text, "x.txt").unwrap(), Guess::Lines(None), "{text:?}");
        }
    }

    #[test]
    fn binary_data_is_one_value() {
        let images: [&[u8]; 4] = [
            b"\x89PNG\r\n\x1a\n\0",
            b"%PDF-1.7\n%\xe2\xe3\xcf\xd3\n",
            b"a\0\nb\n",
            b"\n\x05hello\x12\x03\xff\0\n",
        ];
        for image in images {
            assert_eq!(guess_of(image, "x").unwrap(), Guess::Whole, "{image:?}");
        }
    }

    #[test]
    fn the_first_line_selects_messages_or_documents() {
        let pulled = br#"{"topic":"t","partition":0,"offset":0,"timestamp_ms":1,"headers":{},"value":"a"}"#;
        let backup = br#"{"partition":0,"offset":0,"timestamp_ms":1,"headers":{},"value":"a"}"#;
        for name in ["x", "x.ndjson"] {
            assert_eq!(guess_of(pulled, name).unwrap(), Guess::Messages);
            assert_eq!(guess_of(backup, name).unwrap(), Guess::Messages);
            assert_eq!(guess_of(b"\n {\n  \"a\": 1\n}\n", name).unwrap(), Guess::Documents);
        }
        let long = format!(
            "{{\"offset\":0,\"timestamp_ms\":1,\"topic\":\"t\",\"value\":\"{}\"}}\n",
            "x".repeat(70_000)
        );
        assert_eq!(guess_of(long.as_bytes(), "x").unwrap(), Guess::Messages);
        let message = br#"{"key":"temp","value":21}"#;
        assert_eq!(guess_of(message, "x.JSONL").unwrap(), Guess::Messages);
        assert!(matches!(guess_of(message, "x.txt").unwrap(), Guess::Lines(Some(_))));
    }

    #[test]
    fn other_objects_stay_as_they_are() {
        for own in ["{\"id\":1}", "{\"id\":1,\"value\":2}", "{\"key\":\"a\"}", "\"a\"", "5"] {
            assert!(matches!(guess_of(own.as_bytes(), "x.ndjson").unwrap(), Guess::JsonLines(_)), "{own}");
            assert_eq!(guess_of(own.as_bytes(), "x").unwrap(), Guess::Lines(None), "{own}");
        }
        assert!(guess_of(b"[{\"value\":1}]", "x.ndjson").is_err());
    }

    #[test]
    fn the_fields_of_messages_are_those_of_the_api() {
        let document = openapi::document(openapi::Port::Client);
        let fields = document["components"]["schemas"]["IncomingMessage"]["properties"].as_object().unwrap();
        let fields: BTreeSet<&str> = fields.keys().map(String::as_str).collect();
        assert_eq!(fields, MESSAGE_FIELDS.into());
    }
}
