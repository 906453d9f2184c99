//! A table of `hcube top`: columns with an explanation, and rows that lead to another view.

use super::view::View;

/// Space between columns.
const GAP: usize = 2;
/// Width of the mark before the selected row.
pub const MARK: usize = 2;
/// Minimum width of a sparkline.
const TREND_MIN: usize = 8;
/// Maximum width of a sparkline.
const TREND_MAX: usize = 40;
/// Maximum width of the first column, while the others need the space.
const NAME_MIN: usize = 16;

/// What a cell means, which decides its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Tone {
    #[default]
    Plain,
    /// Needs attention.
    Bad,
    /// Changes at the moment, or is behind.
    Busy,
    /// Without importance, such as a zero.
    Dim,
}

/// A cell.
#[derive(Debug, Clone, Default)]
pub struct ToneCell {
    pub text: String,
    pub tone: Tone,
}

impl ToneCell {
    pub fn new(text: impl Into<String>, tone: Tone) -> Self {
        Self { text: text.into(), tone }
    }
}

impl<T: Into<String>> From<T> for ToneCell {
    fn from(text: T) -> Self {
        Self::new(text, Tone::Plain)
    }
}

/// How the cells of a column are aligned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnKind {
    Text,
    Number,
    /// A sparkline. It takes the space that is left.
    Trend,
}

/// A column.
#[derive(Debug, Clone, Copy)]
pub struct ViewColumn {
    pub title: &'static str,
    pub kind: ColumnKind,
    /// Shown by `?`.
    pub help: &'static str,
}

/// A row.
#[derive(Debug, Clone)]
pub struct ViewRow {
    /// Identifies the row when the order changes.
    pub key: String,
    pub cells: Vec<ToneCell>,
    /// The view that Enter opens.
    pub view: View,
    /// Rows with higher ranks come first, unless the table is sorted by name.
    pub rank: f64,
}

/// A table.
#[derive(Debug, Clone, Default)]
pub struct ViewTable {
    pub title: String,
    pub columns: Vec<ViewColumn>,
    pub rows: Vec<ViewRow>,
    /// Shown in place of the rows if there are none.
    pub if_empty: String,
}

impl ViewTable {
    /// Removes columns without any content.
    pub fn without_empty_columns(mut self) -> Self {
        for index in (0..self.columns.len()).rev() {
            if self.rows.iter().all(|row| row.cells[index].text.is_empty()) {
                self.columns.remove(index);
                self.rows.iter_mut().for_each(|row| drop(row.cells.remove(index)));
            }
        }
        self
    }

    /// Keeps the columns with these titles.
    pub fn only(mut self, titles: &[&str]) -> Self {
        let keep: Vec<bool> = self.columns.iter().map(|column| titles.contains(&column.title)).collect();
        let mut kept = keep.iter();
        self.columns.retain(|_| kept.next() == Some(&true));
        for row in &mut self.rows {
            let mut kept = keep.iter();
            row.cells.retain(|_| kept.next() == Some(&true));
        }
        self
    }

    /// Sorts by rank, the highest first.
    pub fn sort_by_rank(&mut self) {
        self.rows.sort_by(|a, b| b.rank.total_cmp(&a.rank));
    }

    /// Keeps the rows whose name or other text contains this one.
    pub fn filter(&mut self, text: &str) {
        let text = text.to_lowercase();
        let is_text = |(index, column): (usize, &ViewColumn)| index == 0 || column.kind == ColumnKind::Text;
        let searched: Vec<bool> = self.columns.iter().enumerate().map(is_text).collect();
        self.rows.retain(|row| {
            let mut cells = row.cells.iter().zip(&searched).filter(|(_, is_searched)| **is_searched);
            cells.any(|(cell, _)| cell.text.to_lowercase().contains(&text))
        });
    }

    /// Widths of the columns. Columns that do not fit have the width 0.
    pub fn widths(&self, available: usize) -> Vec<usize> {
        let content = |(index, column): (usize, &ViewColumn)| match column.kind {
            ColumnKind::Trend => 0,
            _ => {
                let cells = self.rows.iter().map(|row| row.cells[index].text.chars().count());
                cells.max().unwrap_or(0).max(column.title.chars().count())
            }
        };
        let mut widths: Vec<usize> = self.columns.iter().enumerate().map(content).collect();
        let sum = |widths: &[usize]| -> usize {
            widths.iter().filter(|width| **width > 0).map(|width| width + GAP).sum()
        };
        // Long names give way first, then the last columns.
        let excess = sum(&widths).saturating_sub(available + GAP);
        if let Some(name) = widths.first_mut() {
            *name = (*name).min((*name).saturating_sub(excess).max(NAME_MIN));
        }
        for index in (1..widths.len()).rev() {
            if sum(&widths[..=index]) > available + GAP {
                widths.truncate(index);
            }
        }
        let free = available.saturating_sub(sum(&widths));
        widths.resize(self.columns.len(), 0);
        let trend = self.columns.iter().position(|column| column.kind == ColumnKind::Trend);
        if let Some(index) = trend.filter(|_| free >= TREND_MIN) {
            widths[index] = free.min(TREND_MAX);
        }
        widths
    }
}
