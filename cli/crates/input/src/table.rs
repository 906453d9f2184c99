//! Reads CSV as programs and spreadsheets write it. Each row becomes a JSON object, named by the first row.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, Read};

use anyhow::{Context as _, bail};
use csv::{ByteRecord, Reader, ReaderBuilder};
use serde::{Serialize, Serializer};

use crate::keys::names;
use crate::peek::{LINE_BYTES_MAX, Peek};
use crate::quotes::QuoteTracker;

/// Separators of fields, the most common one first.
const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// Rows that decide about the separator.
const SAMPLE_BYTES: usize = 64 << 10;
const NO_NAMES: &str = "if that line is data, name the columns with --columns NAME,NAME";
const NO_QUOTES: &str = "if quotes are ordinary text in this file, use --no-quotes";

/// What the user says about a table.
#[derive(Debug, Clone, Default)]
pub struct TableOptions {
    /// The names of a table that has none.
    pub columns: Vec<String>,
    pub quotes_are_text: bool,
}

/// A row with its first line.
pub struct TableRow {
    pub line: u64,
    pub json: Vec<u8>,
}

/// Reads the rows of a table.
pub struct TableReader {
    reader: Reader<UniformLines>,
    separator: u8,
    /// Line of the names. `None` if the user has given them.
    header: Option<u64>,
    padding: Padding,
    names: Vec<String>,
    /// Number of the first columns that have no name in the file, such as the index of pandas and R.
    unnamed: usize,
    /// Lines before those that `reader` counts.
    skipped: u64,
    record: ByteRecord,
    /// Whether [`Self::joined_rows_notice`] is still to come.
    may_join_rows: bool,
}

impl TableReader {
    /// Reads the names of the columns, unless the options have them.
    pub fn new(mut source: Peek, is_file: bool, options: &TableOptions) -> anyhow::Result<Self> {
        let columns = &options.columns;
        let has_quotes = !options.quotes_are_text;
        if is_file {
            source.read_ahead(SAMPLE_BYTES)?;
        }
        let mut has_more = true;
        while has_more
            && !source.is_complete()
            && rows(complete_rows(source.beginning(), has_quotes), b',', has_quotes).len() < 2
        {
            has_more = source.read_line_ahead(LINE_BYTES_MAX)?;
        }
        if source.beginning().starts_with(b"```") {
            bail!("line 1: ``` belongs to Markdown; remove such lines");
        }
        let (separator, skipped) = match declared_separator(source.beginning()) {
            Some((separator, bytes)) => {
                source.consume(bytes);
                (separator, 1)
            }
            None if has_more && !source.is_complete() => {
                (separator(complete_rows(source.beginning(), has_quotes), has_quotes)?, 0)
            }
            None => (separator(source.beginning(), has_quotes)?, 0),
        };
        let padding = Padding::of_first_row(source.beginning(), separator, has_quotes);
        let quotes = QuoteTracker::new(separator, has_quotes, padding.before, skipped + 1);
        let source = UniformLines { source, left: 0, quotes, follows_cr: false, has_ended: false };
        let reader = parser(separator, has_quotes).from_reader(source);
        let record = ByteRecord::new();
        let mut table = Self {
            reader,
            separator,
            header: None,
            padding,
            names: columns.clone(),
            unnamed: 0,
            skipped,
            record,
            may_join_rows: separator == b'\t',
        };
        if columns.is_empty()
            && let Some(line) = table.read()?
        {
            table.header = Some(line);
            let names = table.record.iter().map(|name| anyhow::Ok(text(name, line)?.trim().to_owned()));
            table.names = names.collect::<anyhow::Result<_>>()?;
            for name in table.names.iter_mut().take_while(|name| name.is_empty()) {
                table.unnamed += 1;
                *name = format!("column{}", table.unnamed);
            }
        }
        let mut known = BTreeSet::new();
        if let Some(name) = table.names.iter().find(|name| !name.is_empty() && !known.insert(*name)) {
            let advice = if columns.is_empty() { format!(", or {NO_NAMES}") } else { String::new() };
            bail!("{} has two columns with the name {name:?}; rename one of them{advice}", table.header());
        }
        Ok(table)
    }

    /// Says how the first row was understood, because a table without names would lose it.
    pub fn notice(&self) -> Option<String> {
        let spaces =
            if self.padding == Padding::default() { "" } else { "; spaces around fields are removed" };
        let line = self.header?;
        let (unnamed, named) = self.names.split_at(self.unnamed);
        let given = match unnamed {
            [] => String::new(),
            _ => format!("; text before them gets the name {}", names(unnamed.iter())),
        };
        Some(format!("line {line} names the columns {}{given}{spaces}; {NO_NAMES}", names(named.iter())))
    }

    /// Many programs write no quotes between tabs. Two quotes in their text can look like one field that contains rows.
    pub fn joined_rows_notice(&mut self, line: u64) -> Option<String> {
        let has_rows = |field: &[u8]| field.contains(&b'\n') && field.contains(&b'\t');
        (self.may_join_rows && self.record.iter().any(has_rows)).then(|| {
            self.may_join_rows = false;
            format!("line {line}: quotes make one field of several lines with tabs; {NO_QUOTES}")
        })
    }

    /// Where the names come from.
    fn header(&self) -> String {
        self.header.map_or_else(|| "--columns".to_owned(), |line| format!("line {line}"))
    }

    /// Returns the next row, or `None` at the end. Rows without any text are skipped.
    pub fn next(&mut self) -> anyhow::Result<Option<TableRow>> {
        let Some(line) = self.read()? else { return Ok(None) };
        let (count, expected) = (self.record.len(), self.names.len());
        let separator = char::from(self.separator);
        if count < expected || self.record.iter().skip(expected).any(|field| !field.is_empty()) {
            let header = self.header();
            let fields = if count == 1 { "1 field".to_owned() } else { format!("{count} fields") };
            bail!(
                "line {line} has {fields}, but {header} names {expected} columns (separated by {separator:?}); check the \
                 quotes, and remove titles above the names"
            );
        }
        let mut fields = Vec::with_capacity(expected);
        for (at, (name, field)) in self.names.iter().zip(&self.record).enumerate() {
            let field = text(field, line)?;
            let field = if self.padding.after { field.trim_end_matches(' ') } else { field };
            if at < self.unnamed && field.is_empty() {
                // Some programs begin each line with a separator.
                continue;
            }
            if !name.is_empty() {
                fields.push((name.as_str(), field));
            } else if !field.is_empty() {
                let (column, header) = (at + 1, self.header());
                bail!(
                    "line {line}: {field:?} is in column {column}, which has no name in {header}; if that is a title, \
                     remove it"
                );
            }
        }
        Ok(Some(TableRow { line, json: serde_json::to_vec(&Fields(fields))? }))
    }

    /// Reads a row that is not empty, and returns its line.
    fn read(&mut self) -> anyhow::Result<Option<u64>> {
        loop {
            self.reader.get_mut().left = LINE_BYTES_MAX;
            let begin = self.skipped + self.reader.position().line();
            let is_row = self.reader.read_byte_record(&mut self.record);
            if !is_row.with_context(|| format!("line {begin}"))? {
                return Ok(None);
            }
            let source = self.reader.get_ref();
            let line_ends = |field: &[u8]| field.iter().filter(|byte| **byte == b'\n').count() as u64;
            let inner: u64 = self.record.iter().map(line_ends).sum();
            let end = self.skipped + self.reader.position().line() - u64::from(!source.has_ended);
            let line = end.saturating_sub(inner);
            if source.quotes.stray_text.is_some_and(|stray| stray <= end) {
                bail!(
                    "line {line}: text follows the closing quote of a field; write a quote within quotes as \"\", or {NO_QUOTES}"
                );
            }
            if source.has_ended && source.quotes.is_open() {
                bail!("line {line}: a quote has no end; {NO_QUOTES}");
            }
            if self.record.iter().any(|field| !field.trim_ascii().is_empty()) {
                return Ok(Some(line));
            }
        }
    }
}

fn text(field: &[u8], line: u64) -> anyhow::Result<&str> {
    let text = std::str::from_utf8(field).ok();
    text.with_context(|| {
        format!(
            "line {line} is not UTF-8; use --encoding, such as --encoding windows-1252 for Western Europe"
        )
    })
}

/// Fields of a JSON object, in order.
struct Fields<'a>(Vec<(&'a str, &'a str)>);

impl Serialize for Fields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

/// Reads a first line such as `sep=;`, which spreadsheets understand. Returns the separator and the length of the line.
fn declared_separator(text: &[u8]) -> Option<(u8, usize)> {
    let end = text.iter().position(|byte| b"\r\n".contains(byte)).unwrap_or(text.len());
    let line_end = if text[end..].starts_with(b"\r\n") { 2 } else { 1 };
    let line = &text[..end];
    let line = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    match line {
        [name @ .., b'=', separator] if name.eq_ignore_ascii_case(b"sep") => {
            Some((*separator, text.len().min(end + line_end)))
        }
        _ => None,
    }
}

/// Selects the separator that gives most rows as many fields as the first one has.
fn separator(sample: &[u8], has_quotes: bool) -> anyhow::Result<u8> {
    let parsed = SEPARATORS.map(|separator| (separator, rows(sample, separator, has_quotes)));
    let first = |rows: &[usize]| rows.first().copied().unwrap_or(0);
    let like_first = |rows: &[usize]| rows.iter().filter(|fields| **fields == first(rows)).count();
    let several = parsed.iter().filter(|(_, rows)| first(rows) > 1);
    let best = several.clone().map(|(_, rows)| (like_first(rows), first(rows))).max();
    let found: Vec<u8> = several
        .filter(|(_, rows)| Some((like_first(rows), first(rows))) == best)
        .map(|(separator, _)| *separator)
        .collect();
    match found[..] {
        [only] => Ok(only),
        [one, other, ..] => {
            let (one, other) = (char::from(one), char::from(other));
            bail!(
                "the separator may be {one:?} or {other:?}; add a first line with `sep={one}` or `sep={other}` to select one"
            )
        }
        [] if parsed.iter().any(|(_, rows)| rows.iter().any(|fields| *fields > 1)) => bail!(
            "the first line has one field, but others have more: remove titles above the names of the columns, or add a first \
             line with `sep=,` if there is only one column"
        ),
        [] => Ok(SEPARATORS[0]),
    }
}

fn parser(separator: u8, has_quotes: bool) -> ReaderBuilder {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(separator).quoting(has_quotes).has_headers(false).flexible(true);
    builder
}

/// Counts the fields of each row.
fn rows(sample: &[u8], separator: u8, has_quotes: bool) -> Vec<usize> {
    let reader = parser(separator, has_quotes).from_reader(sample);
    let records = reader.into_byte_records().map_while(Result::ok);
    let rows = records.filter(|record| record.iter().any(|field| !field.is_empty()));
    rows.map(|record| record.len()).collect()
}

/// Returns the rows whose end has been read. Quoted fields may contain line ends.
fn complete_rows(text: &[u8], has_quotes: bool) -> &[u8] {
    let (mut is_quoted, mut end) = (false, 0);
    for (at, byte) in text.iter().enumerate() {
        match byte {
            b'"' if has_quotes => is_quoted = !is_quoted,
            b'\n' if !is_quoted => end = at + 1,
            _ => {}
        }
    }
    &text[..end]
}

/// Spaces beside the separators. They only belong to the layout if the first row has them too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Padding {
    before: bool,
    after: bool,
}

impl Padding {
    fn of_first_row(text: &[u8], separator: u8, has_quotes: bool) -> Self {
        let (mut padding, mut is_quoted) = (Self::default(), false);
        for pair in text.trim_ascii_start().windows(2) {
            is_quoted ^= has_quotes && pair[0] == b'"';
            if !is_quoted {
                if b"\r\n".contains(&pair[0]) {
                    break;
                }
                padding.before |= pair == [separator, b' '];
                padding.after |= pair == [b' ', separator];
            }
        }
        padding
    }
}

/// Converts line ends outside of quotes to `\n`, and limits the length of a row, because a missing quote would make it endless.
struct UniformLines {
    source: Peek,
    /// Maximum number of bytes before the end of the row.
    left: usize,
    quotes: QuoteTracker,
    follows_cr: bool,
    has_ended: bool,
}

impl Read for UniformLines {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.source.read(buffer)?;
            self.has_ended = read == 0;
            self.left = self.left.checked_sub(read).ok_or_else(|| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the row has no end; check whether a quote is missing",
                )
            })?;
            let mut kept = 0;
            for at in 0..read {
                let byte = buffer[at];
                let is_cr = byte == b'\r' && !self.quotes.is_open();
                let uniform = if is_cr { b'\n' } else { byte };
                if (byte != b'\n' || !self.follows_cr) && self.quotes.keeps(uniform) {
                    buffer[kept] = uniform;
                    kept += 1;
                }
                self.follows_cr = is_cr;
            }
            // Zero bytes would mean the end.
            if kept > 0 || read == 0 {
                return Ok(kept);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peek::tests::source;

    fn read(text: &str) -> anyhow::Result<Vec<(u64, String)>> {
        let read = |is_slow: bool| {
            let mut table = TableReader::new(
                Peek::new(source(text.as_bytes(), is_slow)),
                !is_slow,
                &TableOptions::default(),
            )?;
            let mut rows = Vec::new();
            while let Some(row) = table.next()? {
                rows.push((row.line, String::from_utf8(row.json)?));
            }
            anyhow::Ok(rows)
        };
        let (slow, fast) = (read(true), read(false));
        assert_eq!(slow.as_ref().ok(), fast.as_ref().ok(), "{text:?}");
        fast
    }

    #[test]
    fn rows_are_objects_with_the_text_of_their_fields() {
        let text = "name,city,count\nalice,Köln,1.50\n\"bob \"\"b\"\"\",\"New\nYork\",007\n";
        let expected = [
            (2, r#"{"name":"alice","city":"Köln","count":"1.50"}"#.to_owned()),
            (3, r#"{"name":"bob \"b\"","city":"New\nYork","count":"007"}"#.to_owned()),
        ];
        assert_eq!(read(text).unwrap(), expected);
    }

    #[test]
    fn tables_of_all_programs_are_the_same() {
        let expected = [r#"{"a":"1,5","b":"x y"}"#, r#"{"a":"2","b":""}"#];
        for text in [
            "a;b\n1,5;x y\n2;\n",
            "a;b\r\n1,5;x y\r\n2;\r\n",
            "a;b\r1,5;x y\r2;\r",
            "a\tb\n1,5\tx y\n2\t",
            "a|b\n1,5|x y\n2|\n",
            "\"a\",\"b\"\n\"1,5\",\"x y\"\n\"2\",\"\"\n",
            "sep=;\r\na;b\r\n1,5;x y\r\n2;\r\n",
            "\"SEP=^\"\na^b\n1,5^x y\n2^\n",
            "\n a ;b;\n1,5;x y;\n;;\n\n2;;\n;;;;;\n",
        ] {
            let rows: Vec<String> = read(text).unwrap().into_iter().map(|(_, json)| json).collect();
            assert_eq!(rows, expected, "{text:?}");
        }
        assert!(read("note\nhello; world\n").unwrap_err().to_string().contains("sep="));
        assert_eq!(
            read("sep=,\nnote\nhello; world\n").unwrap(),
            [(3, r#"{"note":"hello; world"}"#.to_owned())]
        );
        assert_eq!(read("note\nhello\n").unwrap().len(), 1);
        for empty in ["", "\n", "a,b\n"] {
            assert!(read(empty).unwrap().is_empty());
        }
    }

    #[test]
    fn line_ends_within_quotes_stay_as_they_are() {
        let rows = read("k,text\r\n1,\"a\r\nb\rc\nd\r\"\r\n2,e\r\n").unwrap();
        assert_eq!(
            rows,
            [(2, r#"{"k":"1","text":"a\r\nb\rc\nd\r"}"#.into()), (5, r#"{"k":"2","text":"e"}"#.into())]
        );
    }

    #[test]
    fn first_columns_without_a_name_get_one() {
        for (text, expected) in [
            (",item\n0,pen\n", r#"{"column1":"0","item":"pen"}"#),
            ("\"\",\"item\"\n\"1\",\"pen\"\n", r#"{"column1":"1","item":"pen"}"#),
            (",,item\na,7,pen\n", r#"{"column1":"a","column2":"7","item":"pen"}"#),
            ("|item|\n|pen|\n", r#"{"item":"pen"}"#),
        ] {
            assert_eq!(read(text).unwrap(), [(2, expected.to_owned())], "{text:?}");
        }
        let table =
            TableReader::new(Peek::new(source(b",item\n0,pen\n", false)), true, &TableOptions::default());
        assert!(table.unwrap().notice().unwrap().contains("column1"));
    }

    #[test]
    fn errors_name_the_line() {
        for (text, cause) in [
            ("a,b\n1,2\n3\n", "line 3 "),
            ("a,b\n1,2\n\n3,4,5\n", "line 4 "),
            ("```csv\na,b\n1,2\n```\n", "Markdown"),
            ("a,b,a\n1,2,3\n", "line 1 "),
            ("a,,b\n1,2,3\n", "line 2: "),
            ("a,b\n1,2\n3,\"4\n5,6\n", "line 3: "),
            ("a,b\n1,2\n3,\"4", "line 3: "),
            ("a,b\n1,2\"\n3,\"4\n5,6\n", "line 3: "),
            ("sep=,\r\na,b\r\n1,2\r\n3,\"4\" x\r\n", "line 4: "),
            ("a,b\n1,\"x \\\"y\\\"\"\n", "line 2: "),
            ("Sales 2026\n\na;b\n1;2\n", "sep="),
            ("Sales, 2026\n\na;b\n1;2\n", "line 3 "),
            ("a,b;c\n1,2;3\n", "sep="),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains(cause), "{text:?}: {error}");
        }
        let mut table = TableReader::new(
            Peek::new(source(b"a,b\n1,2\ngr\xfcn,3\n", false)),
            true,
            &TableOptions::default(),
        )
        .unwrap();
        assert!(table.next().is_ok());
        assert!(table.next().err().unwrap().to_string().contains("--encoding"));
    }

    #[test]
    fn spaces_are_removed_if_the_names_have_them() {
        for (text, name) in [
            ("id, name\n1, \"Alice, \"\"A\"\", B\"\n", r#"Alice, \"A\", B"#),
            ("id, name\n1, \" Alice\"\n", " Alice"),
            ("id | name\n1  | 5\" tall  \n", r#"5\" tall"#),
            ("id,name\n1, Alice \n", " Alice "),
        ] {
            assert_eq!(read(text).unwrap(), [(2, format!(r#"{{"id":"1","name":"{name}"}}"#))], "{text:?}");
        }
    }

    #[test]
    fn the_names_are_reported_or_given() {
        let open = |columns: &[String]| {
            TableReader::new(
                Peek::new(source(b"1,Alice\n2,Bob\n", false)),
                true,
                &TableOptions { columns: columns.to_vec(), quotes_are_text: false },
            )
        };
        assert!(open(&[]).unwrap().notice().unwrap().contains(r#""1", "Alice""#));
        let first = open(&["id".into(), "name".into()]).unwrap().next().unwrap().unwrap();
        assert_eq!((first.line, &first.json[..]), (1, &br#"{"id":"1","name":"Alice"}"#[..]));
        assert!(open(&["id".into()]).unwrap().next().is_err() && open(&["id".into(), "id".into()]).is_err());
    }
}
