//! Parsers for durations, sizes and numbers in command-line arguments.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// A retention limit, or its removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    None,
    Some(u64),
}

impl Bound {
    /// The limit, which is also the value for a JSON merge patch; `null` removes the limit.
    pub fn to_option(self) -> Option<u64> {
        match self {
            Self::None => None,
            Self::Some(most) => Some(most),
        }
    }
}

/// Parses a span such as `1h30m`, `7 Days` or `2 weeks ago`. Returns `None` for other text.
///
/// # Errors
/// The unit can be minutes or months.
pub fn parse_span(text: &str) -> Result<Option<Span>, String> {
    let text = text.trim();
    if let Ok(span) = text.parse() {
        return Ok(Some(span));
    }
    let number = text.trim_end_matches('M').trim_end();
    if number.len() < text.len() && number.ends_with(|c: char| c.is_ascii_digit()) {
        return Err(format!("{text} can mean minutes or months; use {number}m or {number}months"));
    }
    Ok(text.to_lowercase().parse().ok())
}

/// Parses a duration such as `1500ms`, `30s`, `1h30m`, `7d` or `2 weeks`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a duration such as 500ms, 30s, 5m, 12h or 7d");
    let span = parse_span(text)?.ok_or_else(wrong)?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| wrong())?;
    Duration::try_from(duration).map_err(|_| wrong())
}

/// Parses a duration of at least 1 ms; returns milliseconds.
pub fn parse_age(text: &str) -> Result<u64, String> {
    let ms = u64::try_from(parse_duration(text)?.as_millis()).map_err(|_| "too long".to_owned())?;
    at_least_one(ms)
}

/// Parses a whole number, also with separators as in `1,000,000` or `1_000_000`.
pub fn parse_count(text: &str) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not a whole number");
    ungrouped(text.trim()).ok_or_else(wrong)?.parse().map_err(|_| wrong())
}

/// Removes the separators of groups of three digits. Returns `None` if the text is not a number in digits.
fn ungrouped(text: &str) -> Option<String> {
    let groups: Vec<&str> = text.split([',', '_', '\'', ' ', '\u{a0}', '\u{202f}']).collect();
    let are_digits = groups.iter().all(|group| group.bytes().all(|byte| byte.is_ascii_digit()));
    let (first, others) = groups.split_first()?;
    let are_groups = others.is_empty() || first.len() <= 3 && others.iter().all(|group| group.len() == 3);
    (are_digits && are_groups && !first.is_empty()).then(|| groups.concat())
}

/// Parses a size of at least 1 byte, such as `4096`, `64KiB`, `10 MB` or `1.5GiB`. As in Kubernetes, `G` is 10⁹ and `Gi` is
/// 2³⁰.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not a size such as 4096, 64KiB, 10MB or 1.5GiB");
    let number_end = text.find(char::is_alphabetic).unwrap_or(text.len());
    let (number, unit) = text.split_at(number_end);
    let unit: u128 = match unit.trim().to_lowercase().as_str() {
        "" | "b" | "byte" | "bytes" => 1,
        "k" | "kb" => 1000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "t" | "tb" => 1_000_000_000_000,
        "ki" | "kib" => 1 << 10,
        "mi" | "mib" => 1 << 20,
        "gi" | "gib" => 1 << 30,
        "ti" | "tib" => 1 << 40,
        _ => return Err(wrong()),
    };
    let (whole, part) = number.trim().split_once('.').unwrap_or((number.trim(), ""));
    if part.len() == 3 {
        // In many languages, a point separates thousands.
        return Err(format!(
            "{text:?} can mean {whole}{part} or a fraction; leave out the point, or use a smaller unit"
        ));
    }
    let has_valid_part =
        part.is_empty() || unit > 1 && part.len() <= 9 && part.bytes().all(|byte| byte.is_ascii_digit());
    let whole: u128 =
        ungrouped(whole).filter(|_| has_valid_part).ok_or_else(wrong)?.parse().map_err(|_| wrong())?;
    let part: u128 = format!("{part:0<9}").parse().map_err(|_| wrong())?;
    let bytes = whole.checked_mul(unit).map(|bytes| bytes + part * unit / 1_000_000_000);
    at_least_one(bytes.and_then(|bytes| u64::try_from(bytes).ok()).ok_or_else(wrong)?)
}

/// Parses an age or `none`. The output of the command says *forever*.
pub fn parse_age_or_none(text: &str) -> Result<Bound, String> {
    if is_none(text) { Ok(Bound::None) } else { parse_age(text).map(Bound::Some) }
}

/// Parses a size or `none`.
pub fn parse_bytes_or_none(text: &str) -> Result<Bound, String> {
    if is_none(text) { Ok(Bound::None) } else { parse_bytes(text).map(Bound::Some) }
}

/// Whether the text removes a limit. The help and the output of the command have these words.
fn is_none(text: &str) -> bool {
    ["none", "forever", "unlimited"].contains(&text.trim().to_lowercase().as_str())
}

fn at_least_one(number: u64) -> Result<u64, String> {
    if number == 0 {
        Err("must be greater than 0; to delete all messages, delete the topic".into())
    } else {
        Ok(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(parse_duration("7d"), Ok(Duration::from_secs(7 * 86_400)));
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration("1h30m"), Ok(Duration::from_secs(5400)));
        for same in ["2 weeks", "14days", "14D", " 14 Days"] {
            assert_eq!(parse_duration(same), parse_duration("14d"), "{same}");
        }
        for wrong in ["", "7", "d", "-1s", "1 month", "10M", "99999999999999999d"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn binary_and_decimal_size_units_differ() {
        for (texts, bytes) in [
            (&["4096", "4,096", "4_096 bytes", "4096B"][..], 4096),
            (&["1MB", "1mb", "1M", "1 MB", "1,000kB", "1.0m"], 1_000_000),
            (&["1MiB", "1Mi", "1 mib", "1024KiB", "1,048,576"], 1 << 20),
            (&["1.5GiB", "1.50 Gi"], 3 << 29),
        ] {
            for text in texts {
                assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
            }
        }
        for wrong in [
            "",
            "0",
            "MB",
            "1.5",
            "1,5GB",
            "1.500MB",
            "1,0000",
            "1 x",
            "-1",
            "0.1B",
            "1.2.3M",
            "99999999999TiB",
        ] {
            assert!(parse_bytes(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn numbers_may_have_separators() {
        for text in ["1234567", "1,234,567", "1_234_567", "1 234 567", "1'234'567"] {
            assert_eq!(parse_count(text), Ok(1_234_567), "{text}");
        }
        for wrong in ["", ",", "1,23", "1234,567", ",123", "+5", "-5", "1.5", "99999999999999999999"] {
            assert!(parse_count(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn none_removes_a_limit_and_zero_is_rejected() {
        assert_eq!(parse_age_or_none("none").map(Bound::to_option), Ok(None));
        assert_eq!(parse_bytes_or_none("5").map(Bound::to_option), Ok(Some(5)));
        assert!(parse_age("0s").is_err());
    }
}
