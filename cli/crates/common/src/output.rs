//! Output of commands: results on stdout as text or JSON, messages on stderr. Colours appear only on terminals.

use std::fmt;
use std::io::{self, BufWriter, IsTerminal as _, Write};

use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::Mutex;
use serde::Serialize;

pub mod lines;
mod printable;
mod table;

pub use printable::{one_line, printable};
pub use table::{Table, counted, grouped, message_count};

/// Error for a closed stdout, such as by `| head`. Commands treat it as success.
#[derive(Debug)]
pub struct StdoutClosed;

impl fmt::Display for StdoutClosed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("stdout is closed")
    }
}

impl std::error::Error for StdoutClosed {}

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// One JSON document per line
    Json,
    /// Text and tables; messages are printed as bare values
    Table,
    /// Like a table, but messages have more columns
    Wide,
    /// Like a table, but messages are not separated by line ends
    Raw,
}

/// Writes the results and messages of a command.
pub struct Output {
    format: Format,
    stdout: Mutex<Box<dyn Write + Send>>,
    is_terminal: bool,
    colours: bool,
    bars: bool,
}

impl Output {
    /// Writes to stdout and stderr. Respects `NO_COLOR`.
    pub fn new(format: Format) -> Self {
        let wanted = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let is_terminal = io::stdout().is_terminal();
        Self {
            format,
            stdout: Mutex::new(Box::new(BufWriter::with_capacity(1 << 16, io::stdout()))),
            is_terminal,
            colours: wanted && is_terminal && format != Format::Json,
            bars: io::stderr().is_terminal(),
        }
    }

    pub fn format(&self) -> Format {
        self.format
    }

    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Whether results go to a terminal, which acts on control characters.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Prints a document on one line of stdout.
    pub fn json(&self, document: &impl Serialize) -> anyhow::Result<()> {
        let mut line = serde_json::to_string(document)?;
        if self.is_terminal {
            // JSON only requires escapes for the first 32 control characters.
            line = printable(&line).into_owned();
        }
        line.push('\n');
        self.write(line.as_bytes())
    }

    /// Prints a document as JSON or, for text output, the table that `draw` creates from it.
    pub fn document<T: Serialize>(&self, document: &T, draw: impl FnOnce(&T) -> Table) -> anyhow::Result<()> {
        if self.is_json() { self.json(document) } else { self.table(&draw(document)) }
    }

    /// Prints a table.
    pub fn table(&self, table: &Table) -> anyhow::Result<()> {
        self.write(self.render(table).as_bytes())
    }

    /// Formats a table, with colours if stdout is a terminal.
    pub fn render(&self, table: &Table) -> String {
        table.render(self.colours)
    }

    /// Prints a line.
    pub fn line(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut stdout = self.stdout.lock();
        stdout.write_all(bytes).and_then(|()| stdout.write_all(b"\n")).map_err(write_error)
    }

    /// Prints bytes without a line end.
    pub fn write(&self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut stdout = self.stdout.lock();
        stdout.write_all(bytes).map_err(write_error)
    }

    /// Flushes buffered output.
    pub fn flush(&self) -> anyhow::Result<()> {
        self.stdout.lock().flush().map_err(write_error)
    }

    /// Prints a message to stderr.
    pub fn info(&self, text: impl fmt::Display) {
        print_info(text);
    }

    /// Creates a progress bar, hidden unless stderr is a terminal. Without a length it only counts.
    pub fn progress_bar(&self, length: Option<u64>, unit: &'static str) -> ProgressBar {
        let template = match length {
            Some(_) => format!("[{{bar:30}}] {{human_pos}}/{{human_len}} {unit} {{per_sec}} {{eta}} {{msg}}"),
            None => format!("{{spinner}} {{human_pos}} {unit} {{per_sec}} {{msg}}"),
        };
        self.bar(length, &template)
    }

    /// Creates a bar for a wait without any number.
    pub fn spinner(&self) -> ProgressBar {
        self.bar(None, "{spinner} {msg}")
    }

    fn bar(&self, length: Option<u64>, template: &str) -> ProgressBar {
        let target = if self.bars { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(length, target);
        let style = ProgressStyle::with_template(template).expect("valid template");
        bar.with_style(style.progress_chars("=> "))
    }

    /// Whether progress bars are visible.
    pub fn has_bars(&self) -> bool {
        self.bars
    }

    /// Whether results may have colours.
    pub fn has_colours(&self) -> bool {
        self.colours
    }

    /// Colours text green or red.
    pub fn pass_fail(&self, passed: bool, text: &str) -> String {
        let colour = if passed { 32 } else { 31 };
        if self.colours { format!("\x1b[{colour}m{text}\x1b[0m") } else { text.to_owned() }
    }

    /// Prints text in bold.
    pub fn bold(&self, text: &str) -> String {
        if self.colours { format!("\x1b[1m{text}\x1b[0m") } else { text.to_owned() }
    }
}

fn write_error(error: io::Error) -> anyhow::Error {
    if error.kind() == io::ErrorKind::BrokenPipe {
        StdoutClosed.into()
    } else {
        anyhow::Error::new(error).context("cannot write to stdout")
    }
}

/// Prints a message to stderr.
pub fn print_info(text: impl fmt::Display) {
    // An error on stderr cannot be reported anywhere.
    let _ = writeln!(io::stderr(), "{}", printable(&text.to_string()));
}

/// The text of an error with its causes, each once: many errors mention their cause themselves.
pub fn with_causes(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Prints an error to stderr.
pub fn print_error(text: impl fmt::Display) {
    let _ = writeln!(io::stderr(), "hcube: {}", printable(&text.to_string()));
}

pub mod captured {
    //! Captures output for tests.

    use std::sync::Arc;

    use super::*;

    /// A buffer for the output of a test.
    #[derive(Clone, Default)]
    pub struct Captured(Arc<Mutex<Vec<u8>>>);

    impl Captured {
        /// An output that writes to this buffer.
        pub fn output(&self, format: Format) -> Output {
            let stdout = Mutex::new(Box::new(self.clone()) as Box<dyn Write + Send>);
            Output { format, stdout, is_terminal: false, colours: false, bars: false }
        }

        /// An output that writes to this buffer as it would to a terminal, without colours.
        pub fn terminal(&self, format: Format) -> Output {
            Output { is_terminal: true, ..self.output(format) }
        }

        /// The captured text.
        ///
        /// # Panics
        /// If the output is not UTF-8.
        pub fn text(&self) -> String {
            let bytes = self.0.lock().clone();
            String::from_utf8(bytes).expect("output is UTF-8")
        }
    }

    impl Write for Captured {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::captured::Captured;
    use super::*;

    struct ClosedPipe;

    impl Write for ClosedPipe {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn json_output_has_one_document_per_line() {
        let captured = Captured::default();
        let output = captured.output(Format::Json);
        output.document(&vec![1, 2], |_| unreachable!("JSON output needs no table")).unwrap();
        output.json(&"a\nb").unwrap();
        assert_eq!(captured.text(), "[1,2]\n\"a\\nb\"\n");
        let captured = Captured::default();
        captured.terminal(Format::Json).json(&"\u{9b}2J").unwrap();
        assert_eq!(captured.text(), "\"\\u009b2J\"\n");
    }

    #[test]
    fn each_cause_of_an_error_is_printed_once() {
        let error = anyhow::anyhow!("refused").context("cannot connect: refused").context("no peer");
        assert_eq!(with_causes(&error), "no peer: cannot connect: refused");
    }

    #[test]
    fn output_that_is_no_terminal_has_no_colours() {
        let captured = Captured::default();
        let output = captured.output(Format::Table);
        let mut table = Table::new(["name"]);
        table.row(["a"]);
        output.table(&table).unwrap();
        assert!(!captured.text().contains('\x1b'));
        assert_eq!(output.pass_fail(true, "ok"), "ok");
    }

    #[test]
    fn a_closed_stdout_has_its_own_error() {
        let stdout: Box<dyn Write + Send> = Box::new(ClosedPipe);
        let output = Output { stdout: Mutex::new(stdout), ..Captured::default().output(Format::Table) };
        assert!(output.line(b"x").unwrap_err().is::<StdoutClosed>());
    }
}
