//! Reads messages from an input whose format is known.

use std::io::{BufRead as _, Read};

use anyhow::{Context as _, anyhow, bail};
use hcube_api::Code;
use hcube_api::messages::{ParsedMessage, PublishLimits, parse_lines};
use hcube_api::syntax::json_fault;
use hcube_cli_common::output::grouped;
use hcube_core::limits;
use hcube_core::record::Record;
use hcube_core::topic::Name;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::dropped::DroppedFields;
use crate::guess::is_pulled_message;
use crate::json::{JsonReader, JsonText};
use crate::layout::Layout;
use crate::peek::{LINE_BYTES_MAX, Peek};
use crate::table::{TableOptions, TableReader};

/// Reads one message after the other.
pub struct MessageReader {
    pub layout: Layout,
    records: Records,
    /// Number of the last line.
    line: u64,
    /// What users should know about the messages so far.
    pub notices: Vec<String>,
    /// Whether all lines so far were UTF-8.
    is_utf8: bool,
    /// Whether the name of the file promises JSON, and all lines so far were JSON.
    pub expects_json: bool,
    pub dropped: DroppedFields,
    /// The last message, if it was JSON with key, headers and value.
    message_json: Option<Vec<u8>>,
}

enum Records {
    Lines(Peek),
    Json {
        reader: JsonReader,
        splits_arrays: bool,
        are_messages: Option<bool>,
    },
    Table(Box<TableReader>),
    /// The size is known for a file.
    Whole {
        source: Option<Peek>,
        bytes: Option<u64>,
    },
}

impl MessageReader {
    /// `file_bytes` is the size of a file, which may be read ahead.
    pub fn new(
        source: Peek,
        layout: Layout,
        file_bytes: Option<u64>,
        table: &TableOptions,
    ) -> anyhow::Result<Self> {
        let json = |source, splits_arrays| Records::Json {
            reader: JsonReader::new(source, splits_arrays, LINE_BYTES_MAX),
            splits_arrays,
            are_messages: None,
        };
        let records = match layout {
            Layout::Lines | Layout::FilledLines | Layout::Messages => Records::Lines(source),
            Layout::Documents => json(source, false),
            Layout::Elements => json(source, true),
            Layout::Table => Records::Table(Box::new(TableReader::new(source, file_bytes.is_some(), table)?)),
            Layout::Whole => Records::Whole { source: Some(source), bytes: file_bytes },
        };
        let notices =
            if let Records::Table(table) = &records { Vec::from_iter(table.notice()) } else { Vec::new() };
        Ok(Self {
            layout,
            records,
            line: 0,
            notices,
            is_utf8: true,
            expects_json: false,
            dropped: DroppedFields::new(None, false),
            message_json: None,
        })
    }

    /// Returns the next message, or `None` at the end. Errors begin with the line.
    pub fn next(&mut self) -> anyhow::Result<Option<ParsedMessage>> {
        match &mut self.records {
            Records::Lines(_) => self.next_line(),
            Records::Table(table) => {
                let Some(row) = table.next()? else { return Ok(None) };
                self.notices.extend(table.joined_rows_notice(row.line));
                Ok(Some(plain(row.line, row.json)))
            }
            Records::Whole { source, bytes } => {
                source.take().map(|source| Ok(plain(1, read_whole(source, *bytes)?))).transpose()
            }
            Records::Json { reader, splits_arrays, are_messages } => {
                let Some(JsonText { line, text }) = reader.next()? else { return Ok(None) };
                let are_messages = *are_messages.get_or_insert_with(|| {
                    let found = is_pulled_message(&text);
                    let invalid = not_json(line, &text)
                        .map(|fault| format!("{fault}; the document is published as it is"));
                    self.notices
                        .extend(invalid.or_else(|| json_notice(found, *splits_arrays).map(str::to_owned)));
                    found
                });
                if are_messages {
                    parse_message(line, self.message_json.insert(one_line(&text))).map(Some)
                } else if *splits_arrays {
                    // The value of a message in NDJSON has the same rules.
                    let message = [&b"{\"value\":"[..], &one_line(&text), b"}"].concat();
                    parse_message(line, &message).map(Some)
                } else {
                    Ok(Some(plain(line, text)))
                }
            }
        }
    }

    /// The topic that the last message names. That of a pulled message is its origin, like its partition, and is ignored.
    pub fn topic(&self) -> anyhow::Result<Option<Name>> {
        #[derive(Deserialize)]
        struct Fields {
            topic: Option<String>,
            offset: Option<IgnoredAny>,
        }
        let Some(json) = &self.message_json else { return Ok(None) };
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let Fields { topic, offset } =
            serde_json::from_slice(json).ok().context("`topic` must be a string")?;
        Ok(topic.filter(|_| offset.is_none()).map(|topic| topic.parse()).transpose()?)
    }

    fn next_line(&mut self) -> anyhow::Result<Option<ParsedMessage>> {
        let Records::Lines(source) = &mut self.records else { return Ok(None) };
        loop {
            self.line += 1;
            let line = self.line;
            let Some(bytes) = read_line(source, line)? else { return Ok(None) };
            if self.layout != Layout::Lines && bytes.trim_ascii().is_empty() {
                continue;
            }
            if self.layout == Layout::Messages {
                let bytes = self.message_json.insert(bytes);
                return match parse_message(line, bytes) {
                    Err(_) if std::str::from_utf8(bytes).is_err() => {
                        bail!("line {line} is not UTF-8; use --encoding, such as --encoding windows-1252")
                    }
                    Err(error) => Err(error),
                    Ok(message) => {
                        self.notices.extend(self.dropped.check(line, bytes)?);
                        Ok(Some(message))
                    }
                };
            }
            if self.is_utf8 && std::str::from_utf8(&bytes).is_err() {
                self.is_utf8 = false;
                self.notices.push(format!(
                    "line {line} is not UTF-8, and its bytes are published as they are; to convert text, use --encoding, such \
                     as --encoding windows-1252"
                ));
            }
            if line == 1 && bytes.trim_ascii().contains(&b'\r') && self.is_utf8 {
                self.expects_json = false;
                self.notices.push(
                    "line 1 contains line ends of old Macs (CR), and is one message; to publish each of its lines, convert \
                     them with `tr '\\r' '\\n'`"
                        .to_owned(),
                );
            }
            if self.expects_json
                && !bytes.trim_ascii().is_empty()
                && let Some(fault) = not_json(line, &bytes)
            {
                self.expects_json = false;
                self.notices.push(format!(
                    "{fault}; each line is published as it is, although the file is named as JSON"
                ));
            }
            return Ok(Some(plain(line, bytes)));
        }
    }
}

/// Why a text that begins in this line is not JSON.
fn not_json(line: u64, text: &[u8]) -> Option<String> {
    let error = serde_json::from_slice::<IgnoredAny>(text).err()?;
    let skipped =
        text[..text.len() - text.trim_ascii_start().len()].iter().filter(|byte| **byte == b'\n').count();
    let line = line + error.line().saturating_sub(1 + skipped) as u64;
    Some(format!("line {line} is not JSON ({})", json_fault(text, &error)))
}

fn json_notice(are_messages: bool, splits_arrays: bool) -> Option<&'static str> {
    match (are_messages, splits_arrays) {
        (true, _) => Some("these messages of `hcube pull` keep their key and headers"),
        (false, true) => None,
        (false, false) => {
            Some("each JSON document is a message; to publish each element of an array, use --format json")
        }
    }
}

pub fn plain(line: u64, value: Vec<u8>) -> ParsedMessage {
    let record = Record { key: None, headers: Vec::new(), value: value.into() };
    ParsedMessage { line, partition: None, record }
}

/// Parses a message of NDJSON.
fn parse_message(line: u64, json: &[u8]) -> anyhow::Result<ParsedMessage> {
    let limits = PublishLimits { message_bytes: limits::MESSAGE_BYTES_MAX, ..PublishLimits::default() };
    let parsed = parse_lines(json, limits).map_err(|problem| {
        let other = match problem.code {
            _ if json.trim_ascii_start().starts_with(b"[") => "; for an array, use --format json",
            _ if json.trim_ascii().contains(&b'\r') => "",
            Code::InvalidArgument | Code::InvalidJson => {
                "; to publish each line as it is, use --format lines"
            }
            _ => "",
        };
        anyhow!("line {line}: {}{other}", problem.detail)
    })?;
    let parsed = parsed.into_iter().next().context("the line has no message")?;
    Ok(ParsedMessage { line, ..parsed })
}

/// Valid JSON has line ends between its parts only.
fn one_line(json: &[u8]) -> Vec<u8> {
    json.iter().map(|byte| if *byte == b'\n' { b' ' } else { *byte }).collect()
}

/// Reads a line without its end, `\n` or `\r\n`. Returns `None` at the end of the input.
fn read_line(source: &mut Peek, line: u64) -> anyhow::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    let read = source.take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut bytes);
    if read.with_context(|| format!("line {line} cannot be read"))? == 0 {
        return Ok(None);
    }
    if bytes.pop_if(|byte| *byte == b'\n').is_some() {
        bytes.pop_if(|byte| *byte == b'\r');
    } else if bytes.len() == LINE_BYTES_MAX {
        return Err(too_large(&bytes, None, limits::MESSAGE_BYTES_MAX).context(format!("line {line}")));
    }
    Ok(Some(bytes))
}

/// Reads a value. `bytes` is the size of a file.
pub fn read_whole(source: impl Read, bytes: Option<u64>) -> anyhow::Result<Vec<u8>> {
    let mut value = Vec::new();
    source.take(limits::MESSAGE_BYTES_MAX as u64 + 1).read_to_end(&mut value).context("cannot be read")?;
    if value.len() > limits::MESSAGE_BYTES_MAX {
        return Err(too_large(&value, bytes, limits::MESSAGE_BYTES_MAX));
    }
    Ok(value)
}

/// The error for a value above the limit. `bytes` is its size if that is known.
pub fn too_large(value: &[u8], bytes: Option<u64>, limit: usize) -> anyhow::Error {
    let most = grouped(limit as u64);
    let could_fit = bytes.is_some_and(|bytes| bytes <= limits::MESSAGE_BYTES_MAX as u64);
    let bytes = bytes.map_or_else(|| format!("more than {most}"), grouped);
    let advice = match value.trim_ascii_start().first() {
        Some(b'[') => "to publish each element of a JSON array, use --file FILE --format json",
        _ if could_fit => "to raise it, use `hcube topic alter TOPIC --max-message-bytes 10MiB`",
        _ => "put larger things into an object store, and publish their address",
    };
    anyhow!("the message has {bytes} bytes; the maximum is {most}; {advice}")
}
