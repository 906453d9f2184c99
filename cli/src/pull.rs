//! `hcube pull`, and the output of messages.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};

use hcube_api::cursor::Cursor;
use hcube_api::label::Label;
use hcube_api::messages::{Message, Start};
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Format, Output, grouped, message_count, one_line, printable};
use hcube_cli_common::peer_name;
use hcube_client::Client;
use hcube_core::access::TopicPattern;
use hcube_core::cube::Cube;
use hcube_core::topic::{KAFKA_GROUPS, Name};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;

use crate::args::PullArgs;
use crate::args::messages::FilterArgs;
use crate::args::position::Position;
use crate::stored::{StoredMessages, StoredQuery};

pub mod start;

/// Prints the messages that are stored when the command starts, or waits for the first ones if there are none.
pub async fn run(args: PullArgs, client: &Client, output: &Output) -> anyhow::Result<()> {
    let client = &args.read.client(client)?;
    let printer = Printer::new(&args.topics, output).only(&args.filter);
    let topics = matching_topics(&args.topics, client).await?;
    let replica = match &args.replica {
        Some(peer) => Some(find_peer(client, peer).await?),
        None => None,
    };
    let query = || StoredQuery { read: &args.read, replica: replica.clone(), follows: false };
    let mut positions = start::positions(client, topics, query(), &args.filter, output).await?;
    let mut deadline = None;
    loop {
        let mut stored = StoredMessages::open(client, positions, query(), output).await?;
        let printed = print_stored(&mut stored, args.read.limit.unwrap_or(u64::MAX), &printer).await?;
        // New messages may not match the filter. Then the wait continues.
        let waits_again = args.filter.is_set() && stored.positions().any(|(topic, _)| topic.messages > 0);
        let wait = match deadline {
            None => args.wait,
            Some(deadline) if waits_again => Instant::saturating_duration_since(&deadline, Instant::now()),
            Some(_) => Duration::ZERO,
        };
        if printed == 0 && !wait.is_zero() && args.read.limit != Some(0) {
            deadline = Some(Instant::now() + wait);
            stored.wait(wait).await?;
            positions = stored.positions().map(|(topic, cursor)| (topic.name.clone(), at(cursor))).collect();
            continue;
        }
        if printed == 0 && args.read.ends_before_start() {
            output.info("--until is before --from, so there are no messages between them");
        } else if printed == 0 && printer.has_topic {
            output.info("no messages");
        }
        // Of several topics, only those with messages: there may be thousands.
        for (topic, cursor) in stored.positions() {
            let counts = printer.counts(&topic.name);
            if counts.printed == 0 && printer.has_topic {
                continue;
            }
            let messages = if args.filter.is_set() {
                format!("found {} of {}", grouped(counts.printed), message_count(counts.read))
            } else {
                message_count(counts.printed)
            };
            let name = if printer.has_topic { format!("{}: ", topic.name) } else { String::new() };
            output.info(format_args!("{name}{messages}; to continue, use --from {cursor}"));
        }
        return Ok(());
    }
}

/// The current label of a peer.
async fn find_peer(client: &Client, text: &str) -> anyhow::Result<Label> {
    let cluster = client.cluster().await?;
    Ok(Label::new(peer_name::find(Cube::new(cluster.peers)?, text)?, cluster.dimension))
}

/// Prints up to `limit` messages. Returns their number.
pub async fn print_stored(
    stored: &mut StoredMessages<'_>,
    limit: u64,
    printer: &Printer<'_>,
) -> anyhow::Result<u64> {
    let mut left = limit;
    while let Some((topic, messages)) = stored.next(left).await? {
        left -= printer.print(topic, &messages)?;
    }
    Ok(limit - left)
}

/// The position of a cursor.
pub fn at(cursor: Cursor) -> Position {
    Position::Start(Start::Cursor(cursor))
}

/// Like [`topics`], but without any topic it is an error.
pub async fn matching_topics(patterns: &[TopicPattern], client: &Client) -> anyhow::Result<Vec<Name>> {
    let topics = topics(patterns, client).await?;
    if topics.is_empty() {
        let patterns = patterns.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        return Err(
            ExitError::not_found(format!("no topic matches {patterns}; see `hcube topic list`")).into()
        );
    }
    Ok(topics)
}

/// Returns the existing topics that match, in the order of the patterns. Names need not exist. The topic of Kafka's consumer groups
/// has to be named.
pub async fn topics(patterns: &[TopicPattern], client: &Client) -> anyhow::Result<Vec<Name>> {
    let mut topics: Vec<Name> = Vec::new();
    let mut all = None;
    for pattern in patterns {
        let matching = match pattern {
            TopicPattern::Exact(name) => vec![name.clone()],
            TopicPattern::Prefix(_) => {
                if all.is_none() {
                    all = Some(client.list_topics().await?);
                }
                let names = all.iter().flatten().map(|topic| topic.name.clone());
                names.filter(|name| pattern.matches(name) && name.as_str() != KAFKA_GROUPS).collect()
            }
        };
        topics.extend(matching.into_iter().filter(|name| !topics.contains(name)).collect::<Vec<_>>());
    }
    Ok(topics)
}

/// Prints messages in the selected format.
pub struct Printer<'o> {
    output: &'o Output,
    /// Whether each line of text begins with the topic.
    has_topic: bool,
    time_zone: TimeZone,
    filter: FilterArgs,
    counts: RefCell<HashMap<Name, MessageCounts>>,
}

/// The messages of a topic that a printer has received, and those that it has printed.
#[derive(Debug, Clone, Copy, Default)]
struct MessageCounts {
    read: u64,
    printed: u64,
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

    fn counts(&self, topic: &Name) -> MessageCounts {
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
    use hcube_cli_common::output::captured::Captured;
    use hcube_core::record::Record;

    use super::*;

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
