//! Tests of whole inputs, as files and through pipes.

use std::sync::{Arc, Mutex};

use clap::{Args as _, FromArgMatches as _};
use hcube_core::limits;
use hcube_core::record::Record;

use super::*;
use crate::peek::tests::source;

/// Parses a line that begins with `hcube publish`.
fn args(line: &str) -> PublishArgs {
    let command = PublishArgs::augment_args(clap::Command::new("publish"));
    let matches = command.try_get_matches_from(line.split_whitespace().skip(1)).unwrap();
    PublishArgs::from_arg_matches(&matches).unwrap()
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
    input
        .set_topic_rules(TopicRules { bytes_max: limits::MESSAGE_BYTES_DEFAULT, ..TopicRules::default() })?;
    if let Some(source) = pipe {
        let rules = Rules::new(&args(line), FileKind::Other)?;
        input.origin = Origin::Pipe(Some((source, rules)));
        input.count = None;
    }
    let mut all = Vec::new();
    while let Some(message) = input.next_message()? {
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
    let (messages, notices) = publish(&format!("hcube publish t --file {}", path.display()), None).unwrap();
    assert_eq!((messages.len(), &messages[0].record.value[..], notices.len()), (1, text.as_bytes(), 1));
}

#[test]
fn pulled_messages_are_recognized() {
    let value = "v".repeat(70_000);
    let line = format!(
        r#"{{"topic":"a","partition":9,"offset":3,"timestamp_ms":5,"key":"k","headers":{{}},"value":"{value}"}}"#
    );
    let pretty = line.replace(",\"", ",\n  \"").replace('{', "{\n").replace('}', "\n}");
    for content in [format!("{line}\n{line}\n"), format!("{pretty}\n{pretty}\n"), format!("[{line},{line}]")]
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
    assert_eq!(values(csv, "x", "--format csv"), ["{\"name\":\"alice\",\"city\":\"New\\r\\nYork\"}"]);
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

/// Keys and values, such as `a=1`, and `-=1` without a key.
fn keyed(content: &str, name: &str, options: &str) -> (Vec<String>, usize) {
    let (messages, notices) = read(content, name, options).unwrap();
    let text = |ParsedMessage { record, .. }| {
        let key = record.key.unwrap_or("-".into());
        format!("{}={}", String::from_utf8_lossy(&key), String::from_utf8_lossy(&record.value))
    };
    (messages.into_iter().map(text).collect(), notices.len())
}

#[test]
fn rows_and_objects_have_the_key_in_a_field() {
    let expected = [r#"a={"id":"a"}"#, r#"b={"id":"b"}"#];
    for content in [
        "id\na\nb\n",
        "{\"id\":\"a\"}\n\n{\"id\":\"b\"}\n",
        "[{\"id\":\"a\"}, {\"id\":\"b\"}]",
        "{\n\"id\": \"a\"\n}\n{\n\"id\": \"b\"\n}\n",
    ] {
        assert_eq!(keyed(content, "x", "--key-field id").0, expected, "{content}");
    }
    assert_eq!(keyed("a\nb\n", "x", "--key-field id --columns id").0, expected);
    let own = r#"{"key":"a","value":21}"#;
    assert_eq!(keyed(own, "x.jsonl", "--key-field key").0, [format!("a={own}")]);
    let error = read("{\"id\":1}\n{\"ID\":2}\n", "x", "--key-field id").unwrap_err().to_string();
    assert!(error.contains("line 2") && error.contains("\"ID\""), "{error}");
    assert_eq!(keyed("{\"n\":1}", "x", "--key-field id --key k").0, ["k={\"n\":1}"]);
    let notices = |options| keyed("id\na\nb\n", "x", options).1;
    assert_eq!(notices("--csv --key id"), notices("--csv --key other") + 1);
}

#[test]
fn lines_have_the_key_before_the_first_delimiter() {
    let (messages, notices) = keyed("a:1:2\r\n:3\nb:\nnone\n[\n", "x", "-K:");
    assert_eq!((messages.join(" ").as_str(), notices), ("a=1:2 -=3 b= -=none -=[", 1));
    assert_eq!(keyed("{\t{\nx\n", "x", r"-K \t --key k"), (vec!["{={".into(), "k=x".into()], 0));
    assert!(read("a:1", "x", "-K: --format csv").is_err());
}

#[test]
fn input_that_is_not_what_it_should_be_is_explained() {
    for (content, name, cause) in [
        ("// export\n{\n  \"id\": 1\n}\n", "x.json", "comment"),
        ("```json\n{}\n```\n", "x", "Markdown"),
        ("{\n  \"id\": NaN\n}\n", "x.json", "NaN"),
        ("{\"id\": 1}\n{\"id\": NaN}\n", "x.jsonl", "NaN"),
        ("{\"id\": 1}\r{\"id\": 2}\r", "x", "CR"),
        ("one\rtwo\r", "x", "CR"),
    ] {
        let (_, notices) = read(content, name, "").unwrap();
        assert!(notices.iter().any(|notice| notice.contains(cause)), "{content:?}: {notices:?}");
    }
    for (content, name, options, cause) in [
        (&b"{\"value\":1}\r{\"value\":2}\r"[..], "x.ndjson", "", "CR"),
        (b"{\"amount\": NaN}\n", "x.jsonl", "", "NaN"),
        (b"[1,\n]", "x", "--format json", "comma"),
        (b"[{\"a\": 1,}]", "x", "--format json", "comma"),
        (b"// export\n1", "x", "--format json", "comment"),
        (b"\x1f\x8b\x08\0\xff\n", "x", "--format csv", "gunzip"),
        (b"\x28\xb5\x2f\xfd\0", "x", "--format ndjson", "zstd"),
        (b"PK\x03\x04\0", "x", "--key-field id", "ZIP"),
    ] {
        let error = read(content, name, options).unwrap_err().to_string();
        assert!(error.contains(cause), "{content:?}: {error}");
    }
}

#[test]
fn empty_keys_are_missing_and_empty_lines_are_skipped() {
    assert_eq!(keyed("a:1\n\n \r\n:2\n\n", "x", "-K: --key k").0, ["a=1", "k=2"]);
    assert_eq!(keyed(":2", "x", "-K: --key=").0, ["=2"]);
    assert_eq!(keyed("id,n\n,Bob\n", "x", "--key-field id --key k").0, [r#"k={"id":"","n":"Bob"}"#]);
}

#[test]
fn quotes_between_tabs_are_never_dropped_silently() {
    let films = "id\ttitle\n1\t\"Heat\" (1995)\n2\t\"Open\n3\tPlain\n4\t12\" vinyl\n5\tEnd\n";
    let error = read(films, "x", "--format csv").unwrap_err().to_string();
    assert!(error.contains("line 2") && error.contains("--no-quotes"), "{error}");
    let rows = values(films, "x", "--no-quotes");
    assert_eq!((rows.len(), &rows[0][..]), (5, &br#"{"id":"1","title":"\"Heat\" (1995)"}"#[..]));
    let (_, notices) = read("id\ttitle\n1\t\"Open\n2\t12\"\n", "x", "--format csv").unwrap();
    assert!(notices[1].contains("--no-quotes"), "{notices:?}");
}

#[test]
fn fields_are_only_dropped_on_request() {
    for field in [r#""topic":"kitchen""#, r#""timestamp_ms":5"#, r#""offset":3"#] {
        let log = format!("{{\"value\":1}}\n{{{field},\"value\":21.5}}\n");
        let error = read(&log, "x.ndjson", "").unwrap_err().to_string();
        assert!(error.contains("line 2") && error.contains("--format lines"), "{error}");
        assert_eq!(keyed(&log, "x", "--format ndjson"), (vec!["-=1".into(), "-=21.5".into()], 1));
    }
    assert_eq!(values(r#"{"topic":"t","value":1}"#, "x.ndjson", ""), ["1"]);
    assert_eq!(values(r#"{"topic":"other","value":1}"#, "x.ndjson", "--atomic"), ["1"]);
}

#[test]
fn the_rules_of_the_topic_are_checked_before_the_first_message() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let rules = TopicRules { partitions: Some(2), needs_keys: true, ..TopicRules::default() };
    for (content, options) in [
        ("a:1\nb\nc:3\n", "-K: --file"),
        ("id,name\n,Bob\n1,Alice\n", "--key-field id --file"),
        ("{\"value\":1,\"partition\":1}\n{\"value\":1,\"partition\":2}\n", "--key k --format ndjson --file"),
        ("", "-K: a:1 b"),
    ] {
        std::fs::write(&file, content).unwrap();
        let args = args(&format!("hcube publish t {options} {}", file.path().display()));
        let error = Input::open(&args, Box::new(|_| ())).unwrap().set_topic_rules(rules).unwrap_err();
        assert!(error.is::<ExitError>() && error.to_string().contains("line 2: "), "{error}");
    }
}
