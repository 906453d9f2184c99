//! The ways in which an input becomes messages.

use crate::args::InputFormat;

/// How an input becomes messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// A value a line.
    Lines,
    /// A value a line, without empty lines.
    FilledLines,
    /// A JSON object with key, headers and value a line.
    Messages,
    /// A JSON document after the other.
    Documents,
    /// Like `Documents`, but the elements of arrays are separate.
    Elements,
    /// A row after the other.
    Table,
    /// One value.
    Whole,
}

impl From<InputFormat> for Layout {
    fn from(format: InputFormat) -> Self {
        match format {
            InputFormat::Lines => Self::Lines,
            InputFormat::Ndjson => Self::Messages,
            InputFormat::Json => Self::Elements,
            InputFormat::Csv => Self::Table,
        }
    }
}
