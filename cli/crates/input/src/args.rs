//! Arguments of `hcube publish`.

use std::path::PathBuf;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use encoding_rs::Encoding;
use hcube_cli_common::units::parse_duration;
use hcube_core::topic::Name;

/// Arguments of `hcube publish`.
#[derive(Debug, Clone, Args)]
#[command(after_help = PUBLISH_EXAMPLES)]
pub struct PublishArgs {
    /// Topic
    pub topic: Name,
    /// Messages, or with --whole the files that contain them [default: read stdin]
    #[arg(value_name = "VALUE", conflicts_with = "file")]
    pub values: Vec<String>,
    /// Publish each file as one message, such as `--whole *.png`
    #[arg(long, alias = "raw", conflicts_with = "format")]
    pub whole: bool,
    /// Read messages from this file; `-` is stdin
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// lines: one value a line; ndjson: one JSON object a line, with value (or value_base64), key, headers and partition;
    /// json: each document, and each element of an array; csv: each row as a JSON object, named by the first row.
    /// [default: ndjson for the output of `pull --output json`, and for *.ndjson and *.jsonl with only these fields; one
    /// message for binary data and for each JSON document that spans several lines; otherwise lines]
    #[arg(long, value_enum, conflicts_with = "values", hide_possible_values = true)]
    pub format: Option<InputFormat>,
    /// Short for --format csv
    #[arg(long, alias = "tsv", hide = true, conflicts_with_all = ["values", "whole", "format", "key_delimiter"])]
    csv: bool,
    /// Short for --format json
    #[arg(long, alias = "split", hide = true, conflicts_with_all = ["values", "whole", "format", "key_delimiter", "csv", "columns"])]
    array: bool,
    /// Names of the columns, for CSV whose first row has none; implies --format csv
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', conflicts_with_all = ["values", "whole", "key_delimiter"])]
    pub columns: Vec<String>,
    /// Quotes are ordinary text, as in many files with tabs; implies --format csv
    #[arg(long, conflicts_with_all = ["values", "whole", "key_delimiter", "array"])]
    pub no_quotes: bool,
    /// Convert the text from this encoding, such as windows-1252 [default: UTF-8 or UTF-16; other bytes are kept]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    pub encoding: Option<&'static Encoding>,
    /// Key of messages that have none; messages with the same key go to the same partition, also with an empty one
    #[arg(short, long)]
    pub key: Option<String>,
    /// Take the key from this column of CSV or field of JSON, such as id or customer.id; the value keeps it. Without --format,
    /// arrays of JSON are split, and other text is CSV
    #[arg(long, aliases = ["key-column", "key-from"], value_name = "NAME")]
    pub key_field: Option<String>,
    /// Each line is a key, this text, and the value, as with `kcat -K:`; \t is a tab, and \x1f any byte
    #[arg(
        short = 'K',
        long,
        alias = "key-separator",
        value_name = "TEXT",
        allow_hyphen_values = true,
        conflicts_with_all = ["key_field", "whole"],
        value_parser = parse_delimiter
    )]
    pub key_delimiter: Option<Bytes>,
    /// Header to add to every message; can be repeated
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = parse_header)]
    pub headers: Vec<(String, String)>,
    /// Publish to this partition instead of selecting it by key
    #[arg(short, long, value_name = "P")]
    pub partition: Option<u16>,
    /// Register and publish under this name, which fences the previous publisher of that name. With --atomic and --sequence, the
    /// command is safe to repeat [default: a random name]
    #[arg(long, visible_alias = "producer", value_name = "NAME")]
    pub publisher: Option<Name>,
    /// Commit all messages together or none, up to 8 MiB; a line of NDJSON may name another topic in its field `topic`
    #[arg(long)]
    pub atomic: bool,
    /// A number that rises with each atomic publish of the publisher; with the same or a lower one, nothing is stored
    #[arg(long, value_name = "N", requires_all = ["publisher", "atomic"])]
    pub sequence: Option<u64>,
    /// Maximum time to retry a message until it is acknowledged, such as 30s or 2m
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub timeout: std::time::Duration,
}

impl PublishArgs {
    /// The format that the options select or imply.
    ///
    /// # Errors
    /// If they contradict each other.
    pub fn input_format(&self) -> anyhow::Result<Option<InputFormat>> {
        let (implied, option, name) = match self {
            Self { key_delimiter: Some(_), .. } => (InputFormat::Lines, "--key-delimiter", "lines"),
            Self { array: true, .. } => (InputFormat::Json, "--array", "json"),
            Self { no_quotes: true, .. } => (InputFormat::Csv, "--no-quotes", "csv"),
            _ if self.csv || !self.columns.is_empty() => (InputFormat::Csv, "--columns", "csv"),
            _ => return Ok(self.format),
        };
        anyhow::ensure!(
            self.format.is_none_or(|format| format == implied),
            "{option} only works with --format {name}; for keys in CSV and JSON, use --key-field NAME"
        );
        Ok(Some(implied))
    }
}

const PUBLISH_EXAMPLES: &str = "\
Examples:
  hcube publish orders hello                     the text \"hello\"
  hcube publish orders < orders.txt              each line is a message
  hcube publish orders --file orders.csv --format csv
  hcube publish orders --file orders.csv --key-field customer
  hcube publish orders -K: alice:hello           the key \"alice\"
  hcube publish photos --whole *.png             each file is a message
  hcube publish orders --atomic -f sale.ndjson   all messages, or none
  hcube pull orders -o json | hcube publish copy";

/// Format of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// Each line is the value of a message
    Lines,
    /// Each line is a JSON object with key, headers and value
    #[value(alias = "jsonl")]
    Ndjson,
    /// Each JSON document is a message, and each element of an array
    Json,
    /// Each row is a message
    #[value(alias = "tsv")]
    Csv,
}

fn parse_header(text: &str) -> Result<(String, String), String> {
    // curl and nats write `NAME: VALUE`.
    let parsed = match text.find(['=', ':']) {
        Some(at) if text[at..].starts_with(':') => (&text[..at], text[at + 1..].trim_start()),
        Some(at) => (&text[..at], &text[at + 1..]),
        None => ("", ""),
    };
    match parsed {
        ("", _) => Err(format!("{text:?} is not NAME=VALUE")),
        (name, value) => Ok((name.to_owned(), value.to_owned())),
    }
}

/// Accepts the escapes `\t`, `\\` and `\xNN`.
fn parse_delimiter(text: &str) -> Result<Bytes, String> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    let digit = |digit: &u8| char::from(*digit).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    while let [first, after @ ..] = rest {
        let escape = match (first, after) {
            (b'\\', [b't', after @ ..]) => Some((b'\t', after)),
            (b'\\', [b'\\', after @ ..]) => Some((b'\\', after)),
            (b'\\', [b'x', high, low, after @ ..]) => {
                digit(high).zip(digit(low)).map(|(high, low)| (high << 4 | low, after))
            }
            (b'\\', [_, ..]) => None,
            _ => Some((*first, after)),
        };
        let (byte, after) = escape.ok_or(r"unknown escape; use \t, \\ or a byte such as \x1f")?;
        bytes.push(byte);
        rest = after;
    }
    if bytes.is_empty() || bytes.contains(&b'\n') {
        return Err(r"use text within a line, such as : or '\t'".to_owned());
    }
    Ok(bytes.into())
}

/// Accepts the names of the WHATWG Encoding Standard, also in forms such as `latin-1`, `CP1252` and `utf16`.
fn parse_encoding(name: &str) -> Result<&'static Encoding, String> {
    let plain = name.to_ascii_lowercase().replace([' ', '_', '-'], "");
    let spelled = plain.replace("utf", "utf-").replace("windows", "windows-");
    let found = [name, &plain, &spelled].into_iter().find_map(|label| Encoding::for_label(label.as_bytes()));
    found.ok_or_else(|| {
        "unknown encoding; use utf-8, utf-16, windows-1252, iso-8859-15 or another name of the WHATWG Encoding Standard"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_have_many_names() {
        for name in ["latin1", "Latin-1", "windows-1252", "CP1252", "Windows_1252"] {
            assert_eq!(parse_encoding(name), Ok(encoding_rs::WINDOWS_1252), "{name}");
        }
        assert_eq!(parse_encoding("utf16"), Ok(encoding_rs::UTF_16LE));
        assert!(parse_encoding("latin").is_err());
    }

    #[test]
    fn delimiters_have_escapes() {
        for (text, bytes) in
            [(":", ":"), (r"\t", "\t"), ("\t", "\t"), (r"→\x1f\\", "→\u{1f}\\"), (r"\", r"\")]
        {
            assert_eq!(parse_delimiter(text).unwrap(), bytes);
        }
        for wrong in ["", "\n", r"\n", r"\x1", r"\xzz"] {
            assert!(parse_delimiter(wrong).is_err(), "{wrong}");
        }
    }
}
