//! Names the usual causes of input that is not the expected text: mistakes in JSON, and compression.

/// The first bytes of packed formats, their names, and the programs that unpack them.
const PACKED: [(&[u8], &str, &str); 7] = [
    (b"\x1f\x8b\x08", "gzip", "gunzip -c"),
    (b"\x28\xb5\x2f\xfd", "zstd", "zstd -dc"),
    (b"\xfd7zXZ\0", "xz", "xz -dc"),
    (b"\x04\x22\x4d\x18", "lz4", "lz4 -dc"),
    (b"BZh?1AY&SY", "bzip2", "bunzip2 -c"),
    (b"7z\xbc\xaf\x27\x1c", "7-Zip", "7z e -so"),
    (b"PK\x03\x04", "ZIP", "unzip -p"),
];

/// The name of the compression with which these bytes begin, and a command that writes the content of such a file to stdout.
#[must_use]
pub fn compression(beginning: &[u8]) -> Option<(&'static str, &'static str)> {
    let begins = |magic: &[u8]| {
        beginning.len() >= magic.len()
            && magic.iter().zip(beginning).all(|(expected, byte)| expected == byte || *expected == b'?')
    };
    PACKED.into_iter().find(|(magic, ..)| begins(magic)).map(|(_, name, command)| (name, command))
}

/// The reason of an error in this JSON text, without its position. Names what other languages write and JSON lacks.
#[must_use]
pub fn json_fault(text: &[u8], error: &serde_json::Error) -> String {
    let reason = error.to_string();
    let reason = reason.rsplit_once(" at line ").map_or(reason.as_str(), |(reason, _)| reason);
    let lines = text.split_inclusive(|byte| *byte == b'\n').take(error.line().saturating_sub(1));
    let at = lines.map(<[u8]>::len).sum::<usize>() + error.column().saturating_sub(1);
    // Within a string, any character is text.
    let is_outside = error.is_syntax() && !is_in_string(&text[..at.min(text.len())]);
    text.split_at_checked(at)
        .filter(|_| is_outside)
        .and_then(|(before, rest)| known_mistake(before, rest, reason))
        .unwrap_or_else(|| reason.to_owned())
}

/// Adds a position to the result of [`json_fault`], before its advice.
pub(crate) fn at_position(fault: &str, position: &str) -> String {
    match fault.split_once("; ") {
        Some((cause, advice)) => format!("{cause} at {position}; {advice}"),
        None => format!("{fault} at {position}"),
    }
}

/// The fault of lines that end with CR.
pub(crate) const CR_LINE_ENDS: &str =
    r"the lines end with CR alone, as on old Macs; convert them with `tr '\r' '\n'`";

fn is_in_string(before: &[u8]) -> bool {
    let (mut is_quoted, mut is_escaped) = (false, false);
    for byte in before {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = is_quoted && !is_escaped && *byte == b'\\';
    }
    is_quoted
}

/// `rest` begins with the byte that the parser has refused.
fn known_mistake(before: &[u8], rest: &[u8], reason: &str) -> Option<String> {
    let letters =
        |bytes: &mut dyn Iterator<Item = &u8>| bytes.take_while(|c| c.is_ascii_alphabetic()).count();
    let begin = &before[before.len() - letters(&mut before.iter().rev())..];
    let word = [begin, &rest[..letters(&mut rest.iter()).min(40)]].concat();
    let word = String::from_utf8_lossy(&word);
    Some(match (&*word, rest) {
        (_, [end @ (b'}' | b']'), ..]) if before.trim_ascii_end().ends_with(b",") => {
            format!("JSON allows no comma before `{}`; remove the comma", char::from(*end))
        }
        (_, [b'/', b'/' | b'*', ..] | [b'#', ..]) => "JSON has no comments; remove the comment".to_owned(),
        (_, [b'`', b'`', b'`', ..]) => "``` belongs to Markdown; remove such lines".to_owned(),
        (_, [b'\'', ..] | [0xe2, 0x80, 0x98..=0x9e, ..]) => {
            "JSON has straight double quotes only; write \"".to_owned()
        }
        _ if reason == "trailing characters" && before.ends_with(b"\r") => CR_LINE_ENDS.to_owned(),
        ("", _) => return None,
        _ if reason == "key must be a string" => format!("the name {word} needs double quotes"),
        ("NaN" | "nan" | "Infinity" | "inf" | "Inf" | "None" | "NULL" | "nil" | "undefined", _) => {
            format!("JSON has no {word}; write null, or a string")
        }
        ("True" | "False" | "TRUE" | "FALSE", _) => {
            format!("JSON has no {word}; write {}", word.to_lowercase())
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::de::IgnoredAny;

    use super::*;

    fn fault(text: &[u8]) -> Option<String> {
        serde_json::from_slice::<IgnoredAny>(text).err().map(|error| json_fault(text, &error))
    }

    #[test]
    fn what_other_languages_write_is_named() {
        for (text, cause) in [
            ("{\"amount\": NaN}", "NaN"),
            ("{\"ö\":\n [1, nan]}", "nan"),
            ("[-Infinity]", "Infinity"),
            ("{\"a\": None}", "None"),
            ("{\"a\": True}", "true"),
            ("{\"a\": 1,\n}", "comma"),
            ("[1, ]", "comma"),
            ("{}\r{}", "CR"),
            ("{'a': 1}", "quotes"),
            ("{“a”: 1}", "quotes"),
            ("{amount: 1}", "amount"),
            ("// export\n{}", "comment"),
            ("{\"a\": 1 /* one */}", "comment"),
            ("```json\n{}\n```", "Markdown"),
        ] {
            let fault = fault(text.as_bytes()).unwrap();
            assert!(fault.contains(cause), "{text}: {fault}");
        }
        assert_eq!(fault(br#"["it\'s"]"#).unwrap(), "invalid escape");
    }

    #[test]
    fn compression_is_recognized_by_its_first_bytes() {
        assert_eq!(compression(b"\x1f\x8b\x08\0").unwrap().0, "gzip");
        assert_eq!(compression(b"BZh91AY&SY").unwrap().0, "bzip2");
        for text in ["", "PK,name", "BZh9", "7z"] {
            assert_eq!(compression(text.as_bytes()), None);
        }
    }

    proptest! {
        #[test]
        fn any_text_is_explained(text in "[{}\\[\\]\":,aNn1 \n\\\\/'ö]{0,30}") {
            let _ = fault(text.as_bytes());
        }
    }
}
