//! Splits JSON into values while it is read. A value is kept as it was written, so numbers and texts do not change.

use std::io::{self, BufRead as _};

use anyhow::bail;
use hcube_api::syntax::json_fault;
use hcube_cli_common::output::grouped;
use serde::de::IgnoredAny;

use crate::peek::Peek;

/// A JSON value in the input.
pub struct JsonText {
    /// Line in which it begins.
    pub line: u64,
    pub text: Vec<u8>,
}

/// Reads one JSON value after the other.
pub struct JsonReader {
    source: Peek,
    /// Whether the elements of an array are separate values.
    splits_arrays: bool,
    bytes_max: usize,
    line: u64,
    place: Place,
    is_first: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// Before a document.
    Document,
    /// After `[` in this line.
    ArrayStart(u64),
    /// After an element.
    Element(u64),
    /// After a comma.
    Comma(u64),
}

impl JsonReader {
    /// `bytes_max` limits the length of a value.
    pub fn new(source: Peek, splits_arrays: bool, bytes_max: usize) -> Self {
        Self { source, splits_arrays, bytes_max, line: 1, place: Place::Document, is_first: true }
    }

    /// Returns the next value, or `None` at the end.
    ///
    /// The first document may be anything in brackets if arrays are not split, such as JSON with comments. It includes
    /// the white space around it up to the end of its last line.
    pub fn next(&mut self) -> anyhow::Result<Option<JsonText>> {
        let is_lenient = !self.splits_arrays && self.is_first;
        let mut text = Vec::new();
        loop {
            let space = self.skip_space()?;
            if is_lenient {
                text = space;
            }
            let line = self.line;
            match (self.place, self.source.fill_buf()?.first().copied()) {
                (Place::Document, None) => return Ok(None),
                (Place::ArrayStart(begin) | Place::Element(begin) | Place::Comma(begin), None) => {
                    bail!("line {line}: the array that begins in line {begin} has no end")
                }
                (Place::Document, Some(b'[')) if self.splits_arrays => {
                    self.source.consume(1);
                    self.place = Place::ArrayStart(line);
                }
                (Place::ArrayStart(_) | Place::Element(_), Some(b']')) => {
                    self.source.consume(1);
                    self.place = Place::Document;
                }
                (Place::Element(begin), Some(b',')) => {
                    self.source.consume(1);
                    self.place = Place::Comma(begin);
                }
                (Place::Comma(_), Some(b']')) => {
                    bail!("line {line}: JSON allows no comma before `]`; remove the comma")
                }
                (Place::Document, Some(b',')) if self.splits_arrays => {
                    bail!(
                        "line {line}: a comma is outside of any array; remove it, or put all values into `[` and `]`"
                    )
                }
                (Place::Element(_), Some(b'/' | b'#')) => {
                    bail!("line {line}: JSON has no comments; remove the comment")
                }
                (Place::Element(_), Some(_)) => {
                    bail!("line {line}: a comma or `]` is missing before this value")
                }
                (place, Some(_)) => {
                    self.read_value(&mut text)?;
                    if !is_lenient {
                        check(&text, line)?;
                    }
                    self.place = match place {
                        Place::Document => Place::Document,
                        Place::ArrayStart(begin) | Place::Element(begin) | Place::Comma(begin) => {
                            Place::Element(begin)
                        }
                    };
                    if !self.splits_arrays {
                        self.finish_line(&mut text)?;
                    }
                    self.is_first = false;
                    return Ok(Some(JsonText { line, text }));
                }
            }
        }
    }

    fn skip_space(&mut self) -> io::Result<Vec<u8>> {
        let mut skipped = Vec::new();
        loop {
            let buffer = self.source.fill_buf()?;
            let space = buffer.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
            let is_end = space < buffer.len() || buffer.is_empty();
            self.line += count_lines(&buffer[..space]);
            // Space between two values is not needed, and may be long.
            if skipped.len() < self.bytes_max {
                skipped.extend_from_slice(&buffer[..space]);
            }
            self.source.consume(space);
            if is_end {
                return Ok(skipped);
            }
        }
    }

    fn read_value(&mut self, text: &mut Vec<u8>) -> anyhow::Result<()> {
        let (line, mut scanner) = (self.line, Scanner::default());
        loop {
            let buffer = self.source.fill_buf()?;
            let end = scanner.end(buffer);
            let read = end.unwrap_or(buffer.len());
            text.extend_from_slice(&buffer[..read]);
            self.line += count_lines(&buffer[..read]);
            let is_end = end.is_some() || buffer.is_empty();
            self.source.consume(read);
            if text.len() > self.bytes_max {
                let bytes_max = grouped(self.bytes_max as u64);
                bail!(
                    "line {line}: this JSON value has more than {bytes_max} bytes, or a bracket is missing"
                );
            }
            if is_end {
                return Ok(());
            }
        }
    }

    /// Adds the white space up to the end of the line.
    fn finish_line(&mut self, text: &mut Vec<u8>) -> io::Result<()> {
        while let Some(byte @ (b' ' | b'\t' | b'\r' | b'\n')) = self.source.fill_buf()?.first().copied() {
            self.source.consume(1);
            text.push(byte);
            if byte == b'\n' {
                self.line += 1;
                break;
            }
        }
        Ok(())
    }
}

fn count_lines(text: &[u8]) -> u64 {
    text.iter().filter(|byte| **byte == b'\n').count() as u64
}

fn check(text: &[u8], line: u64) -> anyhow::Result<()> {
    let error = match serde_json::from_slice::<IgnoredAny>(text) {
        Ok(_) => return Ok(()),
        Err(error) => error,
    };
    if std::str::from_utf8(text).is_err() {
        bail!("line {line}: this JSON value is not UTF-8; use --encoding, such as --encoding windows-1252");
    }
    let at = line + (error.line() as u64).saturating_sub(1);
    bail!("line {at}: invalid JSON: {}", json_fault(text, &error))
}

/// Finds the end of a JSON value. The value may be incomplete or invalid.
#[derive(Default)]
struct Scanner {
    depth: usize,
    is_quoted: bool,
    is_escaped: bool,
    /// Whether a number or a word has begun outside of brackets.
    is_word: bool,
}

impl Scanner {
    /// Returns the length of the rest of the value, or `None` if it continues after these bytes.
    fn end(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, byte) in bytes.iter().enumerate() {
            if self.is_quoted {
                self.is_quoted = self.is_escaped || *byte != b'"';
                self.is_escaped = !self.is_escaped && *byte == b'\\';
                if !self.is_quoted && self.depth == 0 {
                    return Some(at + 1);
                }
                continue;
            }
            match byte {
                b'"' | b'{' | b'[' if self.is_word => return Some(at),
                b'"' => self.is_quoted = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' | b',' if self.depth == 0 => return Some(if self.is_word { at } else { at + 1 }),
                b'}' | b']' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Some(at + 1);
                    }
                }
                _ if self.depth > 0 => {}
                byte if byte.is_ascii_whitespace() => return Some(at),
                _ => self.is_word = true,
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peek::tests::source;

    fn read(text: &str, splits_arrays: bool) -> anyhow::Result<Vec<(u64, String)>> {
        let mut results = [true, false].map(|is_slow| {
            let mut reader = JsonReader::new(Peek::new(source(text.as_bytes(), is_slow)), splits_arrays, 100);
            let mut values = Vec::new();
            while let Some(value) = reader.next()? {
                values.push((value.line, String::from_utf8(value.text)?));
            }
            anyhow::Ok(values)
        });
        if let [Ok(slow), Ok(fast)] = &results {
            assert_eq!(slow, fast);
        }
        std::mem::replace(&mut results[0], Ok(Vec::new()))
    }

    fn texts(text: &str, splits_arrays: bool) -> Vec<String> {
        read(text, splits_arrays).unwrap().into_iter().map(|(_, text)| text).collect()
    }

    #[test]
    fn elements_and_documents_are_values() {
        let text = "[1.10, \"a ] \\\" b\",\n {\"a\": [\n]} , null ,true]\n[]{\"b\":1}{}\"c\" 1e400 [[1]]";
        let expected = [
            "1.10",
            "\"a ] \\\" b\"",
            "{\"a\": [\n]}",
            "null",
            "true",
            "{\"b\":1}",
            "{}",
            "\"c\"",
            "1e400",
            "[1]",
        ];
        assert_eq!(texts(text, true), expected);
        assert_eq!(read("\n[\n\n1\n]", true).unwrap(), [(4, "1".to_owned())]);
        assert_eq!(texts(" \n", true), [""; 0]);
    }

    #[test]
    fn documents_end_with_their_line() {
        assert_eq!(texts("{\n}\n\n{\n}\n[1,\n2]", false), ["{\n}\n", "{\n}\n", "[1,\n2]"]);
        assert_eq!(texts(" {\n// JSON with comments\n} \r\n", false), [" {\n// JSON with comments\n} \r\n"]);
    }

    #[test]
    fn errors_name_the_line() {
        for (text, line) in [
            ("[1,\n2", "line 2: "),
            ("[1,\n]", "line 2: "),
            ("[1\n2]", "line 2: "),
            ("{\n\"a\": 1 2}", "line 2: "),
            ("1\n}", "line 2: "),
            ("[,1]", "line 1: "),
            ("// a comment\n1", "line 1: "),
            (format!("\n[\"{}\"]", "x".repeat(100)).as_str(), "line 2: "),
        ] {
            let error = read(text, true).unwrap_err().to_string();
            assert!(error.starts_with(line), "{text}: {error}");
        }
        assert!(read("{\n}\ntext\n", false).is_err());
    }
}
