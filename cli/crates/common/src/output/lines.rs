//! Compact lists of line numbers.

use super::table::grouped;

/// Maximum number of listed ranges; further lines are only counted.
const RANGES_MAX: usize = 12;

/// Formats ascending numbers with ranges, such as `3, 7-9 and 2 more`.
pub fn ranges(lines: &[u64]) -> String {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for &line in lines {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == line => *last = line,
            _ => ranges.push((line, line)),
        }
    }
    let shown = ranges
        .iter()
        .take(RANGES_MAX)
        .map(|(first, last)| if first == last { first.to_string() } else { format!("{first}-{last}") });
    let mut text = shown.collect::<Vec<_>>().join(", ");
    let more: u64 = ranges.iter().skip(RANGES_MAX).map(|(first, last)| last - first + 1).sum();
    if more > 0 {
        text.push_str(&format!(" and {} more", grouped(more)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_lines_become_a_range() {
        assert_eq!(ranges(&[3, 7, 8, 9]), "3, 7-9");
        assert_eq!(ranges(&[]), "");
    }

    #[test]
    fn excess_ranges_are_counted() {
        let odd: Vec<u64> = (0..20).map(|line| 2 * line + 1).collect();
        assert!(ranges(&odd).ends_with("21, 23 and 8 more"), "{}", ranges(&odd));
    }
}
