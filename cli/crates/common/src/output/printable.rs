//! Text that others wrote, made safe for terminals and tables.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Replaces characters on which a terminal acts by escapes as in JSON, such as `\u001b`. Line ends and tabs remain.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, |c, next| matches!(c, '\n' | '\t') || (c, next) == ('\r', Some('\n')))
}

/// Like [`printable`], but also replaces line ends and tabs, for a cell of a table.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escape(text, |_, _| false)
}

/// Control characters, and those that change the direction of the text around them.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// `keeps` decides about a control character and the one after it.
fn escape(text: &str, keeps: impl Fn(char, Option<char>) -> bool) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        match c {
            c if !is_control(c) || keeps(c, rest.clone().next()) => escaped.push(c),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            c => write!(escaped, "\\u{:04x}", u32::from(c)).expect("a string accepts all text"),
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_no_control_characters() {
        assert_eq!(printable("\u{1b}[31mred\u{7}\u{8}"), r"\u001b[31mred\u0007\u0008");
        assert_eq!(printable("a\r\nb\rc\n\td\r"), "a\r\nb\\rc\n\td\\r");
        assert_eq!(printable("\u{9b}2J \u{7f} \u{202e}"), r"\u009b2J \u007f \u202e");
        assert!(matches!(printable("Größe 東京 👩‍💻"), Cow::Borrowed(_)));
    }

    #[test]
    fn a_cell_is_one_line() {
        assert_eq!(one_line("a\tb\r\nc"), r"a\tb\r\nc");
    }
}
