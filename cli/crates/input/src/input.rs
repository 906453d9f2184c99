//! The messages to publish: from arguments, files or stdin.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use encoding_rs::Encoding;
use hcube_api::messages::ParsedMessage;
use hcube_api::syntax::compression;
use hcube_cli_common::exit::ExitError;
use hcube_core::topic::Name;

use crate::args::PublishArgs;
use crate::dropped::DroppedFields;
use crate::encoding::decoded;
use crate::guess::{FileKind, Guess, guess, with_fields};
use crate::keys::KeyFinder;
use crate::layout::Layout;
use crate::peek::{Peek, Source};
use crate::reader::{MessageReader, plain, read_whole};
use crate::table::TableOptions;
use crate::topic_rules::{Extremes, TopicRules};

/// Bytes that are read at once.
const BUFFER_BYTES: usize = 64 << 10;

/// Values for fields that a message does not set.
#[derive(Debug, Clone)]
struct Defaults {
    headers: Vec<(String, Bytes)>,
    partition: Option<u16>,
}

/// Iterator over the messages to publish.
pub struct Input {
    origin: Origin,
    /// Name of the current file, for errors and notices.
    name: String,
    defaults: Defaults,
    keys: KeyFinder,
    /// Receives what users should know about the format.
    notify: Notify,
    topic_rules: TopicRules,
    /// Those of a file or of the arguments, until the rules of the topic are known.
    extremes: Extremes,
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
#[derive(Debug, Clone)]
struct Rules {
    kind: FileKind,
    layout: Option<Layout>,
    encoding: Option<&'static Encoding>,
    /// Whether a byte-order mark and UTF-16 are part of the message.
    keeps_bytes: bool,
    /// Whether the values must be objects, because their keys are in a field.
    needs_fields: bool,
    table: TableOptions,
    /// The topic of all messages. `None` if each may name its own.
    topic: Option<Name>,
}

impl Input {
    /// Opens the source that the arguments select. The content of a file is checked first, so that nothing is published if
    /// a line is wrong.
    pub fn open(args: &PublishArgs, notify: Notify) -> anyhow::Result<Self> {
        let defaults = Defaults {
            headers: args.headers.iter().map(|(name, value)| (name.clone(), value.clone().into())).collect(),
            partition: args.partition,
        };
        let origin = Origin::Pipe(None);
        let mut input = Self {
            origin,
            name: "arguments".to_owned(),
            defaults,
            keys: KeyFinder::new(args),
            notify,
            topic_rules: TopicRules::default(),
            extremes: Extremes::default(),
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
                for (line, value) in (1..).zip(values.clone()) {
                    let message = input.complete(plain(line, value.into())).context("arguments")?;
                    input.extremes.add(message);
                }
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
        let mut rules = Rules::new(args, path.map(FileKind::of).unwrap_or_default())?;
        if file.metadata()?.is_file() {
            input.open_file(file, &rules).map_err(|error| anyhow!("{}: {error:#}", input.name))?;
        } else {
            if input.is_terminal && !rules.needs_fields {
                rules.layout.get_or_insert(Layout::Lines);
            }
            input.origin = Origin::Pipe(Some((buffered(file), rules)));
        }
        Ok(input)
    }

    /// Sets the rules of the topic. Fails if a message of the file or of the arguments breaks one.
    pub fn set_topic_rules(&mut self, rules: TopicRules) -> anyhow::Result<()> {
        self.topic_rules = rules;
        let checked = std::mem::take(&mut self.extremes).check(&rules);
        checked.map_err(|error| self.named(&error))
    }

    /// Checks all messages of a file, and then begins again.
    fn open_file(&mut self, mut file: File, rules: &Rules) -> anyhow::Result<()> {
        // Another program may have read the beginning of stdin.
        let begin = file.stream_position()?;
        let bytes = file.metadata()?.len().saturating_sub(begin);
        let mut open = |rules: &Rules| {
            file.seek(SeekFrom::Start(begin))?;
            rules.open(buffered(file.try_clone()?), Some(bytes))
        };
        let mut reader = open(rules)?;
        let mut layout = reader.layout;
        let mut count = self.check(&mut reader);
        if let (Layout::Documents, Err(error)) = (layout, &count) {
            let notice = format!("published as one message, because it is not JSON: {error:#}");
            layout = Layout::Whole;
            reader = open(&Rules { layout: Some(layout), ..rules.clone() })?;
            count = self.check(&mut reader);
            reader.notices.push(notice);
        }
        self.count = Some(count?);
        self.report(&mut reader.notices);
        self.origin = Origin::Text(Box::new(open(&Rules { layout: Some(layout), ..rules.clone() })?));
        Ok(())
    }

    /// Returns the number of messages if all of them can be published.
    fn check(&mut self, reader: &mut MessageReader) -> anyhow::Result<u64> {
        let mut count = 0;
        while let Some(message) = reader.next()? {
            let message = self.complete(message)?;
            self.extremes.add(message);
            count += 1;
        }
        Ok(count)
    }

    fn report(&self, notices: &mut Vec<String>) {
        notices.drain(..).for_each(|notice| (self.notify)(&format!("{}: {notice}", self.name)));
    }

    /// Returns the next message, or `None` at the end.
    pub fn next_message(&mut self) -> anyhow::Result<Option<ParsedMessage>> {
        let next = self.read().and_then(|message| message.map(|message| self.complete(message)).transpose());
        next.map_err(|error| self.named(&error))
    }

    /// Adds the name of the input. A message that a peer would refuse keeps the exit code of that.
    fn named(&self, error: &anyhow::Error) -> anyhow::Error {
        let text = format!("{}: {error:#}", self.name);
        if error.is::<ExitError>() { ExitError::unacknowledged(text).into() } else { anyhow!(text) }
    }

    /// The topic that the last message names. `line` is that of the message.
    pub fn topic(&self, line: u64) -> anyhow::Result<Option<Name>> {
        let Origin::Text(reader) = &self.origin else { return Ok(None) };
        reader.topic().map_err(|error| anyhow!("{}: line {line}: {error:#}", self.name))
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

    /// Adds key and defaults, and checks the rules of the topic.
    fn complete(&mut self, mut message: ParsedMessage) -> anyhow::Result<ParsedMessage> {
        let mut notices = Vec::from_iter(self.keys.apply(&mut message)?);
        self.report(&mut notices);
        message.partition = self.defaults.partition.or(message.partition);
        message.record.headers.extend(self.defaults.headers.iter().cloned());
        self.topic_rules.check(&message)?;
        Ok(message)
    }
}

impl Rules {
    fn new(args: &PublishArgs, kind: FileKind) -> anyhow::Result<Self> {
        Ok(Self {
            kind,
            layout: match args.input_format()? {
                _ if args.whole => Some(Layout::Whole),
                _ if args.key_delimiter.is_some() => Some(Layout::FilledLines),
                format => format.map(Layout::from),
            },
            encoding: args.encoding,
            keeps_bytes: args.whole,
            needs_fields: args.key_field.is_some(),
            table: TableOptions {
                columns: args.columns.iter().map(|name| name.trim().to_owned()).collect(),
                quotes_are_text: args.no_quotes,
            },
            topic: (!args.atomic).then(|| args.topic.clone()),
        })
    }

    /// Decides about the format. `file_bytes` is the size of a file.
    fn open(&self, source: Source, file_bytes: Option<u64>) -> anyhow::Result<MessageReader> {
        let mut source = Peek::new(source);
        if file_bytes.is_some() {
            source.read_ahead(BUFFER_BYTES)?;
        }
        let is_text = match self.layout {
            Some(layout) => layout != Layout::Whole,
            None => self.needs_fields || self.encoding.is_some(),
        };
        if is_text {
            check_unpacked(&mut source)?;
        }
        if !self.keeps_bytes || self.encoding.is_some() {
            source = decoded(source, self.encoding)?;
        }
        let (layout, notice) = match self.layout {
            Some(layout) => (layout, None),
            None if self.needs_fields => (with_fields(&mut source, self.kind, file_bytes.is_some())?, None),
            None => {
                let guess = guess(&mut source, self.kind, file_bytes.is_some())?;
                (Layout::from(&guess), notice(&guess))
            }
        };
        let mut reader = MessageReader::new(source, layout, file_bytes, &self.table)?;
        reader.dropped = DroppedFields::new(self.topic.clone(), self.layout.is_none());
        reader.expects_json = self.layout.is_none() && matches!(self.kind, FileKind::Json | FileKind::Ndjson);
        reader.notices.extend(notice);
        Ok(reader)
    }
}

/// Fails if the input is compressed.
fn check_unpacked(source: &mut Peek) -> anyhow::Result<()> {
    if !source.beginning().contains(&b'\n') {
        source.read_line_ahead(BUFFER_BYTES)?;
    }
    match compression(source.beginning()) {
        None => Ok(()),
        Some(("ZIP", _)) => {
            bail!("this is a workbook or another ZIP file; save the sheet as CSV, or unpack the file")
        }
        Some((name, unpack)) => {
            bail!(
                "it is compressed with {name}; unpack it, for example with `{unpack} FILE | hcube publish ...`"
            )
        }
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
mod tests;
