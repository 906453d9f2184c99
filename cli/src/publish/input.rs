//! The messages to publish: from arguments, files or stdin.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use encoding_rs::Encoding;
use hcube_api::messages::ParsedMessage;
use hcube_core::limits;

use super::encoding::decoded;
use super::guess::{FileKind, Guess, guess};
use super::peek::{Peek, Source};
use super::reader::{Layout, MessageReader, plain, read_whole, too_large};
use crate::args::PublishArgs;

/// Bytes that are read at once.
const BUFFER_BYTES: usize = 64 << 10;

/// Values for fields that a message does not set.
#[derive(Debug, Clone)]
struct Defaults {
    key: Option<Bytes>,
    headers: Vec<(String, Bytes)>,
    partition: Option<u16>,
}

/// Iterator over the messages to publish.
pub struct Input {
    origin: Origin,
    /// Name of the current file, for errors and notices.
    name: String,
    defaults: Defaults,
    /// Receives what users should know about the format.
    notify: Notify,
    /// Size limit of a message. The highest one, until that of the topic is known.
    bytes_max: usize,
    /// The largest message of a file.
    largest: Option<ParsedMessage>,
    /// Number of the last value or file.
    line: u64,
    /// Number of messages, if known in advance.
    pub count: Option<u64>,
    /// Whether the messages are typed at a terminal.
    pub is_terminal: bool,
}

/// Prints a notice.
pub type Notify = Box<dyn Fn(&str) + Send>;

enum Origin {
    Values(std::vec::IntoIter<String>),
    /// Each file is a message.
    Files(std::vec::IntoIter<PathBuf>, Option<&'static Encoding>),
    Text(Box<MessageReader>),
    /// The format is decided with the first message, because the beginning may come late.
    Pipe(Option<(Source, Rules)>),
}

/// How to read a text, as far as this is known before.
#[derive(Debug, Clone, Copy)]
struct Rules {
    kind: FileKind,
    layout: Option<Layout>,
    encoding: Option<&'static Encoding>,
    /// Whether a byte-order mark and UTF-16 are part of the message.
    keeps_bytes: bool,
}

impl Input {
    /// Opens the source that the arguments select. The content of a file is checked first, so that nothing is published if
    /// a line is wrong.
    pub fn open(args: &PublishArgs, notify: Notify) -> anyhow::Result<Self> {
        let defaults = Defaults {
            key: args.key.clone().map(Bytes::from),
            headers: args.headers.iter().map(|(name, value)| (name.clone(), value.clone().into())).collect(),
            partition: args.partition,
        };
        let origin = Origin::Pipe(None);
        let mut input = Self {
            origin,
            name: "arguments".to_owned(),
            defaults,
            notify,
            bytes_max: limits::MESSAGE_BYTES_MAX,
            largest: None,
            line: 0,
            count: None,
            is_terminal: false,
        };
        if !args.values.is_empty() {
            if args.encoding.is_some() && !args.whole {
                bail!("--encoding is for the content of files and stdin, but the messages are arguments");
            }
            let values = args.values.clone().into_iter();
            input.count = Some(args.values.len() as u64);
            input.origin = if args.whole {
                Origin::Files(values.map(PathBuf::from).collect::<Vec<_>>().into_iter(), args.encoding)
            } else {
                Origin::Values(values)
            };
            return Ok(input);
        }
        let path = args.file.as_deref().filter(|path| *path != Path::new("-"));
        input.name = path.map_or_else(|| "stdin".to_owned(), |path| path.display().to_string());
        let file = match path {
            Some(path) => File::open(path).with_context(|| format!("cannot open {}", input.name))?,
            // The standard library's reader could not begin again.
            None => File::from(io::stdin().as_fd().try_clone_to_owned().context("cannot read stdin")?),
        };
        input.is_terminal = path.is_none() && file.is_terminal();
        let mut rules = Rules {
            kind: path.map(FileKind::of).unwrap_or_default(),
            layout: if args.whole { Some(Layout::Whole) } else { args.format.map(Layout::from) },
            encoding: args.encoding,
            keeps_bytes: args.whole,
        };
        if file.metadata()?.is_file() {
            input.open_file(file, rules).map_err(|error| anyhow!("{}: {error:#}", input.name))?;
        } else {
            if input.is_terminal {
                rules.layout.get_or_insert(Layout::Lines);
            }
            input.origin = Origin::Pipe(Some((buffered(file), rules)));
        }
        Ok(input)
    }

    /// Sets the size limit of the topic. Fails if a message of the file exceeds it.
    pub fn set_bytes_max(&mut self, bytes: usize) -> anyhow::Result<()> {
        self.bytes_max = bytes;
        let checked = self.largest.take().map(|message| self.complete(message)).transpose();
        checked.map(drop).map_err(|error| anyhow!("{}: {error:#}", self.name))
    }

    /// Checks all messages of a file, and then begins again.
    fn open_file(&mut self, mut file: File, rules: Rules) -> anyhow::Result<()> {
        // Another program may have read the beginning of stdin.
        let begin = file.stream_position()?;
        let bytes = file.metadata()?.len().saturating_sub(begin);
        let mut open = |rules: Rules| {
            file.seek(SeekFrom::Start(begin))?;
            rules.open(buffered(file.try_clone()?), Some(bytes))
        };
        let mut reader = open(rules)?;
        let mut layout = reader.layout;
        let mut count = self.check(&mut reader);
        if let (Layout::Documents, Err(error)) = (layout, &count) {
            let notice = format!("published as one message, because it is not JSON: {error:#}");
            layout = Layout::Whole;
            reader = open(Rules { layout: Some(layout), ..rules })?;
            count = self.check(&mut reader);
            reader.notices.push(notice);
        }
        self.count = Some(count?);
        self.report(&mut reader.notices);
        self.origin = Origin::Text(Box::new(open(Rules { layout: Some(layout), ..rules })?));
        Ok(())
    }

    /// Returns the number of messages if all of them can be published.
    fn check(&mut self, reader: &mut MessageReader) -> anyhow::Result<u64> {
        let mut count = 0;
        while let Some(message) = reader.next()? {
            let bytes = |message: &ParsedMessage| message.record.payload_bytes();
            if self.largest.as_ref().is_none_or(|largest| bytes(largest) < bytes(&message)) {
                self.largest = Some(message.clone());
            }
            self.complete(message)?;
            count += 1;
        }
        Ok(count)
    }

    fn report(&self, notices: &mut Vec<String>) {
        notices.drain(..).for_each(|notice| (self.notify)(&format!("{}: {notice}", self.name)));
    }

    /// Returns the next message, or `None` at the end.
    pub fn next(&mut self) -> anyhow::Result<Option<ParsedMessage>> {
        let next = self.read().and_then(|message| message.map(|message| self.complete(message)).transpose());
        next.map_err(|error| anyhow!("{}: {error:#}", self.name))
    }

    fn read(&mut self) -> anyhow::Result<Option<ParsedMessage>> {
        if let Origin::Pipe(pipe) = &mut self.origin {
            let Some((source, rules)) = pipe.take() else { return Ok(None) };
            self.origin = Origin::Text(Box::new(rules.open(source, None)?));
        }
        self.line += 1;
        match &mut self.origin {
            Origin::Pipe(_) => Ok(None),
            Origin::Values(values) => Ok(values.next().map(|value| plain(self.line, value.into()))),
            Origin::Files(paths, encoding) => {
                let Some(path) = paths.next() else { return Ok(None) };
                self.name = path.display().to_string();
                let file = File::open(&path).context("cannot open the file")?;
                let bytes = file.metadata()?.len();
                let value = match encoding {
                    None => read_whole(file, Some(bytes))?,
                    encoding => read_whole(decoded(Peek::new(buffered(file)), *encoding)?, Some(bytes))?,
                };
                Ok(Some(plain(self.line, value)))
            }
            Origin::Text(reader) => {
                let message = reader.next();
                let mut notices = std::mem::take(&mut reader.notices);
                // The check of a file has reported them.
                if self.count.is_none() {
                    self.report(&mut notices);
                }
                message
            }
        }
    }

    /// Adds the defaults, and checks the size.
    fn complete(&self, mut message: ParsedMessage) -> anyhow::Result<ParsedMessage> {
        message.partition = self.defaults.partition.or(message.partition);
        message.record.key = message.record.key.or_else(|| self.defaults.key.clone());
        message.record.headers.extend(self.defaults.headers.iter().cloned());
        let bytes = message.record.payload_bytes();
        if bytes > self.bytes_max {
            let error = too_large(&message.record.value, Some(bytes as u64), self.bytes_max);
            return Err(error.context(format!("line {}", message.line)));
        }
        Ok(message)
    }
}

impl Rules {
    /// Decides about the format. `file_bytes` is the size of a file.
    fn open(self, source: Source, file_bytes: Option<u64>) -> anyhow::Result<MessageReader> {
        let mut source = Peek::new(source);
        if file_bytes.is_some() {
            source.read_ahead(BUFFER_BYTES)?;
        }
        if !self.keeps_bytes || self.encoding.is_some() {
            source = decoded(source, self.encoding)?;
        }
        let guess = match self.layout {
            Some(layout) => return MessageReader::new(source, layout, file_bytes),
            None => guess(&mut source, self.kind, file_bytes.is_some())?,
        };
        let mut reader = MessageReader::new(source, Layout::from(&guess), file_bytes)?;
        reader.notices.extend(notice(&guess));
        Ok(reader)
    }
}

/// Explains a guess, unless each line is simply a message.
fn notice(guess: &Guess) -> Option<String> {
    match guess {
        Guess::Lines(advice) => advice.map(str::to_owned),
        Guess::Messages => Some(
            "each line is a message with key, headers and value; to publish each line as it is, use --format lines"
                .to_owned(),
        ),
        Guess::JsonLines(reason) => Some(format!(
            "each line is published as it is, because {reason}; to read key, headers and value from it, use --format ndjson"
        )),
        Guess::Whole => Some(
            "published as one message, because it is binary; to publish each line, use --format lines, and unpack it first if \
             it is compressed"
                .to_owned(),
        ),
        // Depends on the first document.
        Guess::Documents => None,
    }
}

fn buffered(file: File) -> Source {
    Box::new(BufReader::with_capacity(BUFFER_BYTES, file))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use clap::Parser as _;
    use hcube_core::record::Record;

    use super::super::peek::tests::source;
    use super::*;
    use crate::args::{Cli, Command};

    fn args(line: &str) -> PublishArgs {
        match Cli::try_parse_from(line.split_whitespace()).unwrap().command {
            Command::Publish(args) => args,
            other => panic!("{other:?}"),
        }
    }

    /// The messages, and the notices about them.
    type Published = (Vec<ParsedMessage>, Vec<String>);

    fn publish(line: &str, pipe: Option<Source>) -> anyhow::Result<Published> {
        let notices = Arc::<Mutex<Vec<String>>>::default();
        let notify = {
            let notices = Arc::clone(&notices);
            Box::new(move |notice: &str| notices.lock().unwrap().push(notice.to_owned()))
        };
        let mut input = Input::open(&args(line), notify)?;
        input.set_bytes_max(limits::MESSAGE_BYTES_DEFAULT)?;
        if let Some(source) = pipe {
            let layout = args(line).format.map(Layout::from);
            let rules = Rules { kind: FileKind::Other, layout, encoding: None, keeps_bytes: false };
            input.origin = Origin::Pipe(Some((source, rules)));
            input.count = None;
        }
        let mut all = Vec::new();
        while let Some(message) = input.next()? {
            all.push(message);
        }
        assert!(input.count.is_none_or(|count| count == all.len() as u64));
        let notices = notices.lock().unwrap().clone();
        Ok((all, notices))
    }

    /// Publishes a file. The result is the same if the content arrives in pieces through a pipe.
    fn read(content: impl AsRef<[u8]>, name: &str, options: &str) -> anyhow::Result<Published> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        std::fs::write(&path, &content).unwrap();
        let published = publish(&format!("hcube publish t --file {} {options}", path.display()), None);
        if FileKind::of(&path) == FileKind::Other && !options.contains("--whole") {
            for is_slow in [true, false] {
                let source = source(content.as_ref(), is_slow);
                let piped = publish(&format!("hcube publish t --file /dev/null {options}"), Some(source));
                match (&published, piped) {
                    (Ok((messages, _)), Ok((piped, _))) => assert_eq!(messages, &piped),
                    (published, piped) => assert_eq!(published.is_err(), piped.is_err(), "{name}"),
                }
            }
        }
        published
    }

    fn values(content: impl AsRef<[u8]>, name: &str, options: &str) -> Vec<Bytes> {
        let (messages, _) = read(content, name, options).unwrap();
        messages.into_iter().map(|message| message.record.value).collect()
    }

    #[test]
    fn each_line_is_a_message_without_its_line_end() {
        let (messages, notices) = read("a\n\nb", "x.txt", "--key k --header h=1").unwrap();
        let values: Vec<_> = messages.iter().map(|message| message.record.value.clone()).collect();
        assert_eq!(values, ["a", "", "b"]);
        assert_eq!(messages[2].line, 3);
        assert_eq!(messages[0].record.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(messages[0].record.headers, [("h".to_owned(), Bytes::from("1"))]);
        assert!(notices.is_empty(), "plain lines need no explanation");
    }

    #[test]
    fn text_of_windows_programs_is_the_same() {
        let utf16 = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
        for text in ["Köln\r\n\r\n two\r\n", "\u{feff}Köln\n\n two"] {
            for content in [text.as_bytes().to_vec(), utf16(text)] {
                assert_eq!(values(content, "x", ""), ["Köln", "", " two"], "{text:?}");
            }
        }
        let messages = "\u{feff}{\"key\":\"a\",\"value\":\"one\"}\r\n";
        assert_eq!(values(messages, "x.NDJSON", ""), ["one"]);
        assert_eq!(values(utf16(messages), "x.jsonl", ""), ["one"]);
        assert_eq!(values("\u{feff}{\n}\n", "x", ""), ["{\n}\n"]);
        assert_eq!(values("\u{feff}a\r\n", "x", "--whole"), ["\u{feff}a\r\n"], "every byte");
    }

    #[test]
    fn bytes_in_another_encoding_are_kept_or_converted() {
        let (messages, notices) = read(b"one\ngr\xfcn\nk\xf6ln\n", "x.txt", "").unwrap();
        assert_eq!((messages.len(), &messages[1].record.value[..]), (3, &b"gr\xfcn"[..]));
        assert!(notices.len() == 1 && notices[0].contains("line 2 "), "{notices:?}");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        std::fs::write(&path, b"gr\xfcn\n").unwrap();
        for (options, value) in [("--file", "grün"), ("--whole", "grün\n")] {
            let line = format!("hcube publish t --encoding latin1 {options} {}", path.display());
            assert_eq!(publish(&line, None).unwrap().0[0].record.value, value);
        }
        assert!(publish("hcube publish t --encoding latin1 text", None).is_err());
    }

    #[test]
    fn ndjson_fields_override_the_defaults() {
        let text = "{\"key\":\"a\",\"value\":{\"n\": 1}}\n\n{\"value\":\"x\",\"partition\":2}\n";
        let (messages, _) = read(text, "x.ndjson", "--key k").unwrap();
        assert_eq!(messages[0].record.key.as_deref(), Some(&b"a"[..]));
        assert_eq!(messages[0].record.value, "{\"n\":1}");
        assert_eq!(messages[1].record.key.as_deref(), Some(&b"k"[..]));
        assert_eq!((messages[1].line, messages[1].partition), (3, Some(2)));
    }

    #[test]
    fn objects_of_other_programs_stay_whole() {
        let own = "{\"id\":1,\"value\":2}\n\n{\"value\":3}\n";
        assert_eq!(values(own, "x.ndjson", ""), ["{\"id\":1,\"value\":2}", "{\"value\":3}"]);
        assert!(read(own, "x.ndjson", "--format ndjson").is_err());
        let mixed = read("{\"value\":3}\n{\"id\":1,\"value\":2}\n", "x.ndjson", "").unwrap_err().to_string();
        assert!(mixed.contains("line 2") && mixed.contains("--format lines"), "{mixed}");
    }

    #[test]
    fn errors_name_the_file_and_line() {
        let error = read("{\"value\":1}\n{", "x.ndjson", "").unwrap_err().to_string();
        assert!(error.contains("x.ndjson: line 2: "), "{error}");
        let error = read("x".repeat((1 << 20) + 1), "x", "").unwrap_err().to_string();
        assert!(error.contains("line 1: ") && error.contains("1,048,577"), "{error}");
        let array = format!("[\n{}1]", format!("\"{}\",\n", "x".repeat(1 << 10)).repeat(1 << 10));
        let error = read(&array, "x", "").unwrap_err().to_string();
        assert!(error.contains("--format json"), "{error}");
        assert_eq!(values(&array, "x.json", "--format json").len(), (1 << 10) + 1);
    }

    #[test]
    fn arguments_are_numbered_like_lines() {
        let (messages, _) = publish("hcube publish t one two --partition 3", None).unwrap();
        assert_eq!(messages.len(), 2);
        assert_eq!((messages[1].line, messages[1].partition), (2, Some(3)));
        assert_eq!(messages[1].record.value, "two");
    }

    #[test]
    fn binary_data_and_documents_are_one_message() {
        let documents: [&[u8]; 6] = [
            b"\x89PNG\r\n\x1a\n\0",
            b"a\0\nb\n",
            b"{\n  \"a\": 1\n}\n",
            b"[\n1]",
            b" { \"a\": 1,\n\"b\": 2 }",
            b"{\n  // a comment\n  \"a\": 1,\n}\n",
        ];
        for document in documents {
            let (messages, notices) = read(document, "x", "").unwrap();
            assert_eq!((messages.len(), &messages[0].record.value[..]), (1, document));
            assert_eq!(notices.len(), 1, "{notices:?}");
            assert!(values(document, "x", "--format lines").len() > 1);
        }
        for lines in ["{\"a\":1}\n{}\n", "[INFO] a\n[INFO] b\n", "[2026-12-20] a\nb", "gr\u{fc}n\nblau"] {
            assert_eq!(values(lines, "x", "").len(), 2, "{lines}");
            assert_eq!(values(lines, "x", "--whole"), [lines]);
        }
        assert_eq!(values("{\n  \"id\": 1\n}\n{\n  \"id\": 2\n}\n", "x", "").len(), 2, "like `jq .`");
    }

    #[test]
    fn text_that_begins_like_json_is_one_message() {
        let text = "{\n}\nserver\n";
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.conf");
        std::fs::write(&path, text).unwrap();
        let (messages, notices) =
            publish(&format!("hcube publish t --file {}", path.display()), None).unwrap();
        assert_eq!((messages.len(), &messages[0].record.value[..], notices.len()), (1, text.as_bytes(), 1));
    }

    #[test]
    fn pulled_messages_are_recognized() {
        let value = "v".repeat(70_000);
        let line = format!(
            r#"{{"topic":"a","partition":9,"offset":3,"timestamp_ms":5,"key":"k","headers":{{}},"value":"{value}"}}"#
        );
        let pretty = line.replace(",\"", ",\n  \"").replace('{', "{\n").replace('}', "\n}");
        for content in
            [format!("{line}\n{line}\n"), format!("{pretty}\n{pretty}\n"), format!("[{line},{line}]")]
        {
            let options = if content.starts_with('[') { "--format json" } else { "" };
            let (messages, _) = read(&content, "x", options).unwrap();
            let Record { key, value: read, .. } = &messages[1].record;
            assert_eq!((key.as_deref(), messages[1].partition), (Some(&b"k"[..]), None));
            assert_eq!(read, value.as_bytes());
        }
    }

    #[test]
    fn json_and_csv_have_a_message_for_each_element() {
        let json = "[{\"n\": 1.10},\n \"text\", 1e400]\n{\"a b\": [ 1 ]}";
        assert_eq!(values(json, "x", "--format json"), ["{\"n\":1.10}", "text", "1e400", "{\"a b\":[1]}"]);
        let csv = "name;city\r\nalice;\"New\r\nYork\"\r\n";
        assert_eq!(values(csv, "x", "--format csv"), ["{\"name\":\"alice\",\"city\":\"New\\nYork\"}"]);
        let (messages, notices) = read(csv, "x.CSV", "").unwrap();
        assert_eq!((messages.len(), notices.len()), (3, 1), "plain lines, and how to get objects");
    }

    #[test]
    fn whole_files_are_read_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        std::fs::write(path("a"), "1\n2\n").unwrap();
        std::fs::write(path("b"), vec![0; (1 << 20) + 1]).unwrap();
        let (messages, _) = publish(&format!("hcube publish t --whole {0} {0}", path("a")), None).unwrap();
        assert_eq!((messages.len(), &messages[1].record.value[..]), (2, &b"1\n2\n"[..]));
        for (file, reason) in [("b", "1,048,577"), ("c", "cannot open")] {
            let error = publish(&format!("hcube publish t --whole {}", path(file)), None).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
