//! Filters and prints messages.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;

use clap::Args;
use hcube_api::messages::Message;
use hcube_core::access::TopicPattern;
use hcube_core::record::Record;
use hcube_core::topic::Name;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;

use crate::output::{Format, Output, grouped, one_line, printable};

/// Which messages to print.
#[derive(Debug, Clone, Default, Args)]
pub struct FilterArgs {
    /// Only messages with exactly this key; --limit and --from -N count these
    #[arg(short, long)]
    pub key: Option<String>,
    /// Only messages whose value contains this text, in the same case and not as a pattern; also --grep
    #[arg(long, aliases = ["grep", "search", "filter"], value_name = "TEXT")]
    pub contains: Option<String>,
}

impl FilterArgs {
    /// Whether some messages may be left out.
    pub fn is_set(&self) -> bool {
        self.key.is_some() || self.contains.is_some()
    }

    pub fn matches(&self, record: &Record) -> bool {
        self.key.as_ref().is_none_or(|key| record.key.as_deref() == Some(key.as_bytes()))
            && self.contains.as_ref().is_none_or(|text| String::from_utf8_lossy(&record.value).contains(text))
    }
}

/// Prints messages in the selected format.
pub struct Printer<'o> {
    output: &'o Output,
    /// Whether each line of text begins with the topic.
    pub has_topic: bool,
    time_zone: TimeZone,
    filter: FilterArgs,
    counts: RefCell<HashMap<Name, MessageCounts>>,
}

/// The messages of a topic that a printer has received, and those that it has printed.
#[derive(Debug, Clone, Copy, Default)]
pub struct MessageCounts {
    pub read: u64,
    pub printed: u64,
}

/// JSON output for a message. `hcube publish` accepts it.
#[derive(Serialize)]
struct PrintedMessage<'m> {
    topic: &'m Name,
    #[serde(flatten)]
    message: &'m Message,
}

impl<'o> Printer<'o> {
    /// For the messages of these topics. Text contains the name of the topic unless there can only be one.
    pub fn new(topics: &[TopicPattern], output: &'o Output) -> Self {
        let has_topic = !matches!(topics, [TopicPattern::Exact(_)]);
        let (filter, counts) = (FilterArgs::default(), RefCell::default());
        Self { output, has_topic, time_zone: TimeZone::system(), filter, counts }
    }

    /// Leaves out the messages that do not match.
    pub fn only(self, filter: &FilterArgs) -> Self {
        Self { filter: filter.clone(), ..self }
    }

    /// Returns the number of printed messages.
    pub fn print(&self, topic: &Name, messages: &[Message]) -> anyhow::Result<u64> {
        let mut printed = 0;
        for message in messages.iter().filter(|message| self.filter.matches(&message.record)) {
            self.print_one(topic, message)?;
            printed += 1;
        }
        let mut counts = self.counts.borrow_mut();
        let counts = counts.entry(topic.clone()).or_default();
        counts.read += messages.len() as u64;
        counts.printed += printed;
        Ok(printed)
    }

    pub fn counts(&self, topic: &Name) -> MessageCounts {
        self.counts.borrow().get(topic).copied().unwrap_or_default()
    }

    fn print_one(&self, topic: &Name, message: &Message) -> anyhow::Result<()> {
        let Self { output, .. } = self;
        let value = &message.record.value;
        match output.format() {
            Format::Json => return output.json(&PrintedMessage { topic, message }),
            Format::Raw => return output.write(value),
            Format::Wide => {
                let Message { partition, offset, timestamp_ms, ref record } = *message;
                let time = local_time(timestamp_ms, &self.time_zone);
                let key = record.key.as_deref().map_or("-".into(), String::from_utf8_lossy);
                let key = if output.is_terminal() { one_line(&key) } else { (*key).into() };
                output.write(format!("{time}\t{topic}\t{partition}:{offset}\t").as_bytes())?;
                output.write(&cell(key.as_bytes()))?;
                output.write(b"\t")?;
                if !output.is_terminal() {
                    return output.line(&cell(value));
                }
            }
            Format::Table if self.has_topic => output.write(format!("{topic}\t").as_bytes())?,
            Format::Table => {}
        }
        if !output.is_terminal() {
            return output.line(value);
        }
        let text = std::str::from_utf8(value).ok().filter(|text| !text.contains('\0'));
        let shown = match text {
            Some(_) if message.record.has_null_value() => "(null)".into(),
            Some(text) if output.format() == Format::Wide => one_line(text),
            Some(text) => printable(text),
            None => {
                let bytes = grouped(value.len() as u64);
                format!("({bytes} bytes of binary data; see --output raw and json)").into()
            }
        };
        output.line(shown.as_bytes())
    }
}

/// Replaces tabs and line ends by escapes, so that programs find rows and columns. Other bytes stay.
fn cell(bytes: &[u8]) -> Cow<'_, [u8]> {
    if !bytes.iter().any(|byte| b"\t\n\r".contains(byte)) {
        return bytes.into();
    }
    let escaped = bytes.iter().flat_map(|byte| match byte {
        b'\t' => br"\t",
        b'\n' => br"\n",
        b'\r' => br"\r",
        _ => std::slice::from_ref(byte),
    });
    escaped.copied().collect()
}

/// Formats the time of a message.
pub fn local_time(timestamp_ms: u64, time_zone: &TimeZone) -> String {
    let time = i64::try_from(timestamp_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let time = time.unwrap_or_default().to_zoned(time_zone.clone());
    time.strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::captured::Captured;

    fn printed(topics: &[&str], format: Format) -> String {
        let record = Record {
            key: Some("k".into()),
            headers: vec![("h".to_owned(), "1".into())],
            value: "a value".into(),
        };
        let message = Message { partition: 2, offset: 7, timestamp_ms: 5, record };
        let captured = Captured::default();
        let output = captured.output(format);
        let topics: Vec<TopicPattern> = topics.iter().map(|topic| topic.parse().unwrap()).collect();
        let printer = Printer { time_zone: TimeZone::UTC, ..Printer::new(&topics, &output) };
        printer.print(&"t".parse().unwrap(), &[message.clone(), message]).unwrap();
        captured.text()
    }

    #[test]
    fn text_names_the_topic_if_there_may_be_several() {
        assert_eq!(printed(&["t"], Format::Table), "a value\na value\n");
        assert_eq!(printed(&["t"], Format::Raw), "a valuea value");
        for topics in [&["t", "u"][..], &["t*"]] {
            assert_eq!(printed(topics, Format::Table), "t\ta value\nt\ta value\n");
        }
        let wide = printed(&["t"], Format::Wide);
        assert_eq!(wide.lines().next(), Some("1970-01-01T00:00:00.005+00:00\tt\t2:7\tk\ta value"));
    }

    #[test]
    fn control_characters_only_reach_pipes_and_files() {
        let text = "\u{1b}[31mred\tone\ntwo";
        let record = Record { key: Some("a\tb".into()), headers: Vec::new(), value: text.into() };
        let message = Message { partition: 0, offset: 0, timestamp_ms: 0, record };
        let printed = |format, is_terminal: bool| {
            let captured = Captured::default();
            let output = if is_terminal { captured.terminal(format) } else { captured.output(format) };
            let printer = Printer::new(&["t".parse().unwrap()], &output);
            printer.print(&"t".parse().unwrap(), std::slice::from_ref(&message)).unwrap();
            captured.text()
        };
        assert_eq!(printed(Format::Table, false), format!("{text}\n"));
        assert_eq!(printed(Format::Table, true), "\\u001b[31mred\tone\ntwo\n");
        assert_eq!(printed(Format::Raw, true), text, "the exact bytes");
        let piped = printed(Format::Wide, false);
        assert!(
            piped.ends_with("\ta\\tb\t\u{1b}[31mred\\tone\\ntwo\n"),
            "one row with five columns: {piped}"
        );
        let wide = printed(Format::Wide, true);
        assert!(wide.ends_with("\ta\\tb\t\\u001b[31mred\\tone\\ntwo\n"), "{wide}");
    }

    #[test]
    fn json_has_all_fields_and_can_be_published() {
        let json = printed(&["t"], Format::Json);
        let line = json.lines().next().unwrap();
        let expected = r#"{"topic":"t","partition":2,"offset":7,"timestamp_ms":5,"key":"k","headers":{"h":"1"},"value":"a value"}"#;
        assert_eq!(line, expected);
        let published = hcube_api::messages::parse_lines(line.as_bytes(), Default::default()).unwrap();
        assert_eq!(published[0].record.value, "a value");
    }
}
