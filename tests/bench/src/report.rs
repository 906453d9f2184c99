//! The report, as text and as JSON.

use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::figures::{METRICS, Metric, Results, Spread};
use crate::goals::{GoalResult, judge};
use crate::machine::Limit;
use crate::scale::WorkloadScale;

/// Results and circumstances of a run.
#[derive(Debug, Serialize)]
pub struct ComparisonReport {
    /// The measured commit of hcube.
    pub commit: String,
    /// End of the run, in seconds since 1970.
    pub ended_s: u64,
    /// CPU, memory, kernel, file system.
    pub machine: Vec<(String, String)>,
    /// Measured limits of the machine.
    pub limits: Vec<Limit>,
    /// Durations and sizes of the workloads.
    pub scale: WorkloadScale,
    /// The systems in order, with version and settings.
    pub systems: Vec<(String, Vec<(String, String)>)>,
    pub results: Results,
    pub goals: Vec<GoalResult>,
}

/// The part of a report that the documentation needs.
#[derive(Debug, Deserialize)]
pub struct WrittenReport {
    pub results: Results,
}

impl WrittenReport {
    /// Reads a file written by [`ComparisonReport::write_json`].
    pub fn read_json(path: &Path) -> Result<Self> {
        let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} is not the JSON of a run", path.display()))
    }
}

impl ComparisonReport {
    /// Evaluates the goals.
    pub fn new(
        commit: &str,
        machine: Vec<(String, String)>,
        limits: Vec<Limit>,
        scale: WorkloadScale,
        systems: Vec<(String, Vec<(String, String)>)>,
        results: Results,
    ) -> Self {
        let goals = judge(&results);
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let ended_s = now.map_or(0, |since| since.as_secs());
        Self { commit: commit.to_owned(), ended_s, machine, limits, scale, systems, results, goals }
    }

    pub fn write_json(&self, path: &Path) -> Result<()> {
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        let text = serde_json::to_vec_pretty(self)?;
        std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// The report as Markdown tables.
    pub fn text(&self) -> String {
        let mut text = String::new();
        let rounds =
            if self.scale.rounds == 1 { "1 round".into() } else { format!("{} rounds", self.scale.rounds) };
        text.push_str(&format!("\nResults: median of {rounds} [min, max].\n\n"));
        text.push_str(&render(&self.figures()));
        text.push_str("\nRatios of the medians, hcube to the other system, and the goals. For latencies and memory, less is better:\n\n");
        text.push_str(&render(&self.ratios()));
        if !self.limits.is_empty() {
            text.push_str("\nThe machine:\n\n");
            text.push_str(&render(&self.limits()));
        }
        text.push_str("\nSystems and settings:\n\n");
        for (name, lines) in &self.systems {
            for (what, value) in lines {
                text.push_str(&format!("- {name}: {what}: {value}\n"));
            }
        }
        for (what, value) in &self.machine {
            text.push_str(&format!("- machine: {what}: {value}\n"));
        }
        if !self.results.failures.is_empty() {
            text.push_str("\nNot measured:\n\n");
            for (system, what, reason) in &self.results.failures {
                text.push_str(&format!("- {system}, {what}: {reason}\n"));
            }
        }
        text
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.systems.iter().map(|(name, _)| name.as_str())
    }

    fn measured(&self) -> impl Iterator<Item = &'static Metric> {
        METRICS
            .iter()
            .filter(|metric| self.names().any(|name| self.results.spread(name, metric.name).is_some()))
    }

    fn figures(&self) -> Vec<Vec<String>> {
        let mut rows = vec![vec!["".into(), "unit".into()]];
        rows[0].extend(self.names().map(str::to_owned));
        for metric in self.measured() {
            let mut row = vec![metric.title.to_owned(), metric.unit.to_owned()];
            row.extend(self.names().map(|name| self.cell(self.results.spread(name, metric.name))));
            rows.push(row);
        }
        rows
    }

    /// Also shows the number of rounds if some of them failed.
    fn cell(&self, spread: Option<Spread>) -> String {
        let rounds = spread.map_or(0, |spread| spread.rounds);
        if (1..self.scale.rounds as usize).contains(&rounds) {
            format!("{} ({rounds} of {})", cell(spread), self.scale.rounds)
        } else {
            cell(spread)
        }
    }

    fn ratios(&self) -> Vec<Vec<String>> {
        let others: Vec<&str> = self.names().filter(|name| *name != "hcube").collect();
        let mut rows = vec![vec!["".to_owned()]];
        rows[0].extend(others.iter().map(|name| format!("hcube / {name}")));
        rows[0].push("goals".into());
        for metric in self.measured() {
            let Some(ours) = self.results.spread("hcube", metric.name) else { continue };
            if metric.name == "others-cpu" {
                continue;
            }
            let mut row = vec![format!("{} ({})", metric.title, metric.unit)];
            for other in &others {
                let theirs = self.results.spread(other, metric.name).filter(|theirs| theirs.median != 0.0);
                row.push(theirs.map_or("-".into(), |theirs| times(ours.median / theirs.median)));
            }
            let results_of_goals = self.goals.iter().filter(|result| result.metric == metric.name);
            row.push(results_of_goals.map(describe).collect::<Vec<_>>().join("; "));
            rows.push(row);
        }
        let apart =
            self.goals.iter().filter(|result| METRICS.iter().all(|metric| metric.name != result.metric));
        for result in apart.filter(|result| result.measured.is_some()) {
            let mut row = vec![result.metric.clone()];
            row.extend(others.iter().map(|_| "-".to_owned()));
            row.push(describe(result));
            rows.push(row);
        }
        rows
    }

    fn limits(&self) -> Vec<Vec<String>> {
        let mut rows = vec![vec!["limit".to_owned(), "figure".into(), "unit".into()]];
        rows.extend(
            self.limits
                .iter()
                .map(|limit| vec![limit.title.clone(), number(limit.figure), limit.unit.into()]),
        );
        rows
    }
}

fn describe(result: &GoalResult) -> String {
    let against = result.against.as_deref().map_or(String::new(), |name| format!(" {name}"));
    let wanted = result.wanted;
    match (result.measured, result.met) {
        (Some(_), Some(true)) => format!("{wanted}{against}: met"),
        (Some(measured), _) => format!("{wanted}{against}: MISSED ({})", times(measured)),
        (None, _) => format!("{wanted}{against}: not measured"),
    }
}

fn times(ratio: f64) -> String {
    format!("{ratio:.2}")
}

fn cell(spread: Option<Spread>) -> String {
    match spread {
        None => "-".into(),
        Some(spread) if spread.rounds == 1 => number(spread.median),
        Some(spread) => format!("{} [{}, {}]", number(spread.median), number(spread.min), number(spread.max)),
    }
}

/// Three significant digits with thousands separators.
pub fn number(figure: f64) -> String {
    if figure.abs() >= 1000.0 {
        let digits = format!("{figure:.0}");
        let mut text = String::new();
        for (at, digit) in digits.chars().enumerate() {
            if at > 0 && (digits.len() - at).is_multiple_of(3) {
                text.push(',');
            }
            text.push(digit);
        }
        text
    } else if figure.abs() >= 100.0 || figure == 0.0 {
        format!("{figure:.0}")
    } else if figure.abs() >= 10.0 {
        format!("{figure:.1}")
    } else {
        format!("{figure:.2}")
    }
}

/// A Markdown table with aligned columns.
fn render(rows: &[Vec<String>]) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let width =
        |column: usize| rows.iter().filter_map(|row| row.get(column)).map(String::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for (number, row) in rows.iter().enumerate() {
        for (column, cell) in row.iter().enumerate() {
            let width = widths.get(column).copied().unwrap_or_default();
            text.push_str(&format!("| {cell:width$} "));
        }
        text.push_str("|\n");
        if number == 0 {
            widths.iter().for_each(|width| text.push_str(&format!("|{}", "-".repeat(width + 2))));
            text.push_str("|\n");
        }
    }
    text
}

/// Prints a line to stderr.
pub fn print_progress(text: &str) {
    // There is nowhere to report that stderr is closed.
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Prints to stdout.
pub fn print(text: &str) -> Result<()> {
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_readable() {
        let shown = [1_234_567.8, 1000.0, 999.4, 12.34, 0.123, 0.0].map(number);
        assert_eq!(shown, ["1,234,568", "1,000", "999", "12.3", "0.12", "0"]);
    }

    #[test]
    fn a_figure_shows_its_rounds() {
        let mut results = Results::default();
        [20.0, 40.0, 10.0].into_iter().for_each(|figure| results.add("hcube", "w1", figure));
        [4.0, 6.0].into_iter().for_each(|figure| results.add("hcube", "w2", figure));
        let scale = WorkloadScale { rounds: 3, ..WorkloadScale::FULL };
        let report = ComparisonReport::new(
            "",
            Vec::new(),
            Vec::new(),
            scale,
            vec![("hcube".into(), Vec::new())],
            results,
        );
        let figures: Vec<String> =
            report.figures().into_iter().skip(1).map(|mut row| row.remove(2)).collect();
        assert_eq!(figures, ["20.0 [10.0, 40.0]", "5.00 [4.00, 6.00] (2 of 3)"]);
    }

    #[test]
    fn a_written_run_can_be_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let mut results = Results::default();
        results.add("hcube", "w1", 10.0);
        let report =
            ComparisonReport::new("abc", Vec::new(), Vec::new(), WorkloadScale::QUICK, Vec::new(), results);
        let path = dir.path().join("run.json");
        report.write_json(&path).unwrap();
        let written = WrittenReport::read_json(&path).unwrap();
        assert_eq!(written.results.spread("hcube", "w1").unwrap().median, 10.0);
    }

    #[test]
    fn no_ratio_is_printed_against_what_was_not_measured() {
        let mut results = Results::default();
        results.add("hcube", "w1", 10.0);
        let systems = ["hcube", "nats-sync"].map(|name| (name.to_owned(), Vec::new())).to_vec();
        let report =
            ComparisonReport::new("", Vec::new(), Vec::new(), WorkloadScale::QUICK, systems, results);
        let row = report.ratios().into_iter().nth(1).unwrap();
        assert_eq!(row[1], "-");
        assert!(row[2].contains("1.5 nats-sync: not measured"), "{}", row[2]);
    }
}
