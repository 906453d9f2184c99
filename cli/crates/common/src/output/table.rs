//! Text tables.

use super::one_line;

/// A table with a heading. Columns of numbers are right-aligned.
#[derive(Debug, Clone, Default)]
pub struct Table {
    heading: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new<const N: usize>(heading: [&str; N]) -> Self {
        Self { heading: heading.map(str::to_owned).to_vec(), rows: Vec::new() }
    }

    /// Adds a row with one cell for each column.
    pub fn row<const N: usize>(&mut self, cells: [impl Into<String>; N]) {
        assert_eq!(N, self.heading.len(), "number of cells and columns");
        self.rows.push(cells.map(|cell| one_line(&cell.into()).into_owned()).to_vec());
    }

    /// Adds a last column, unless all of its cells are empty.
    pub fn optional_column(&mut self, heading: &str, cells: Vec<String>) {
        assert_eq!(cells.len(), self.rows.len(), "number of cells and rows");
        if cells.iter().any(|cell| !cell.is_empty()) {
            self.heading.push(heading.to_owned());
            self.rows.iter_mut().zip(cells).for_each(|(row, cell)| row.push(one_line(&cell).into_owned()));
        }
    }

    /// Renders the table. Every line has a line end.
    pub fn render(&self, colours: bool) -> String {
        let widths: Vec<usize> = (0..self.heading.len()).map(|column| self.width(column)).collect();
        let right: Vec<bool> = (0..self.heading.len()).map(|column| self.is_numeric(column)).collect();
        let line = |cells: &[String]| {
            let padded = cells.iter().zip(&widths).zip(&right).map(|((cell, &width), &right)| {
                let gap = " ".repeat(width - cell.chars().count());
                if right { format!("{gap}{cell}") } else { format!("{cell}{gap}") }
            });
            padded.collect::<Vec<_>>().join("  ").trim_end().to_owned()
        };
        let heading = line(&self.heading);
        let mut text = if colours { format!("\x1b[1m{heading}\x1b[0m\n") } else { format!("{heading}\n") };
        for row in &self.rows {
            text.push_str(&line(row));
            text.push('\n');
        }
        text
    }

    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().map(|row| &row[column]);
        cells.chain([&self.heading[column]]).map(|cell| cell.chars().count()).max().unwrap_or(0)
    }

    /// Whether all cells start with a digit, such as `12 ms`, and none is a label with leading zeros, such as `010`.
    fn is_numeric(&self, column: usize) -> bool {
        let number = |cell: &String| {
            let figure = cell.trim_start_matches('-');
            let label = figure.len() > 1 && figure.starts_with('0') && !figure.starts_with("0.");
            (figure.starts_with(|c: char| c.is_ascii_digit()) && !label) || cell == "-" || cell.is_empty()
        };
        !self.rows.is_empty() && self.rows.iter().all(|row| number(&row[column]))
    }
}

/// Formats 1234567 as `1,234,567`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a number of messages, such as `1 message` or `2,000 messages`.
pub fn message_count(number: u64) -> String {
    counted(number, "message")
}

/// A number with its unit, such as `1 peer` or `1,707 messages`.
pub fn counted(number: u64, unit: &str) -> String {
    format!("{} {unit}{}", grouped(number), if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_columns_are_right_aligned() {
        let mut table = Table::new(["peer", "held", "state"]);
        table.row(["000", "8", "up"]);
        table.row(["001", "124", "up"]);
        assert_eq!(table.render(false), "peer  held  state\n000      8  up\n001    124  up\n");
    }

    #[test]
    fn each_row_is_one_line() {
        let mut table = Table::new(["a", "b"]);
        table.row(["two\nlines", "\u{1b}[31m"]);
        assert_eq!(table.render(false), "a           b\ntwo\\nlines  \\u001b[31m\n");
    }

    #[test]
    fn non_ascii_characters_have_width_one() {
        let mut table = Table::new(["a", "b"]);
        table.row(["é", "x"]);
        assert_eq!(table.render(false), "a  b\né  x\n");
    }

    #[test]
    fn digits_are_grouped_in_threes() {
        let shown = [0, 999, 1000, 1_234_567].map(grouped);
        assert_eq!(shown, ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn one_message_is_singular() {
        assert_eq!([0, 1, 2000].map(message_count), ["0 messages", "1 message", "2,000 messages"]);
    }
}
