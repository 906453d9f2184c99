//! Prints figures as Markdown tables.

use std::io::Write as _;
use std::process::ExitCode;

/// The table in Markdown. Each row has a title and its figures.
pub fn figure_table(rows: &[(&str, String)]) -> String {
    let mut text = "| | measured |\n|---|---|\n".to_owned();
    for (title, figures) in rows {
        text += &format!("| {title} | {figures} |\n");
    }
    text
}

/// Prints the result of a program to stdout.
pub fn print_result(text: &str) -> ExitCode {
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Figures of repeated measurements, with a number of decimal places.
pub fn list(figures: &[f64], decimals: usize) -> String {
    let figures: Vec<String> = figures.iter().map(|figure| format!("{figure:.decimals$}")).collect();
    figures.join(", ")
}
