//! Writes the figures of a run into the tables of `docs/benchmarks.md`, and the most important ones into the README.
//!
//! A table stands between `<!-- figures: NAME -->` and `<!-- end -->`. It keeps its old figures if this run lacks one of its
//! rows or columns.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::figures::{Results, Spread};
use crate::plot;
use crate::report::number;

const BENCHMARKS: &str = "docs/benchmarks.md";
const README: &str = "README.md";
const PLOT: &str = "docs/pictures/benchmark.svg";
const END: &str = "<!-- end -->";

struct FigureTable {
    name: &'static str,
    /// Title and system of each column.
    columns: &'static [(&'static str, &'static str)],
    /// Title and metric of each row.
    rows: &'static [(&'static str, &'static str)],
}

const TABLES: [FigureTable; 4] = [
    FigureTable {
        name: "comparison",
        columns: &[
            ("hcube", "hcube"),
            ("hcube by Kafka's client", "hcube-kafka"),
            ("NATS", "nats-default"),
            ("Kafka", "kafka-default"),
        ],
        rows: &[
            ("one message in flight, messages/s", "w1"),
            ("one message in flight, p99 in ms", "w1-p99"),
            ("64 messages in flight, messages/s", "w2"),
            ("64 messages in flight, p99 in ms", "w2-p99"),
            ("256 messages in flight to 100 topics, messages/s", "w4"),
            ("batches of 256-byte messages, messages/s", "w3-256"),
            ("batches of 1 KiB messages, MB/s", "w3-1k"),
            ("batches of 1 KiB messages, bytes written to disks for each byte", "w3-1k-written"),
            ("batches of 16 KiB messages, MB/s", "w3-16k"),
            ("one consumer reads a stored topic, messages/s", "w5"),
            ("50 subscribers receive each message, deliveries/s", "w6"),
            ("pause after `kill -9` of the leader, ms", "w7-gap"),
            ("start to the first acknowledgement, ms", "w8-start"),
            ("CPU time of an idle server, % of a core", "w8-cpu"),
            ("memory of an idle server, MiB", "w8-idle"),
            ("memory of all servers after the batches, MiB", "w8-loaded"),
        ],
    },
    FigureTable {
        name: "CPU time",
        columns: &[
            ("hcube", "hcube-kafka"),
            ("Kafka", "kafka-default"),
            ("hcube with TLS", "hcube-kafka-tls"),
            ("Kafka with TLS", "kafka-tls"),
        ],
        rows: &[
            ("published with 64 in flight", "w2-cpu"),
            ("published in a batch", "w3-256-cpu"),
            ("read by one consumer from a stored topic", "w5-cpu"),
            ("delivered to one of 50 consumers", "w6-cpu"),
        ],
    },
    FigureTable {
        name: "busy topic",
        columns: &[("hcube", "hcube-kafka")],
        rows: &[
            ("busiest of three peers, % of a core", "w13-3-1"),
            ("busiest of seven peers, % of a core", "w13-7-1"),
            ("busiest of three over busiest of seven", "w13-relief"),
            ("CPU time of all three for each byte, ns", "w13-3-cpu"),
            ("CPU time of all seven for each byte, ns", "w13-7-cpu"),
        ],
    },
    FigureTable {
        name: "topics",
        columns: &[("10,000 topics", "hcube")],
        rows: &[
            ("64 messages in flight to one of the topics", "w9-one"),
            ("256 messages in flight to all topics", "w9-all"),
        ],
    },
];

/// Rows of the comparison in the README.
const HEADLINES: [&str; 5] = [
    "64 messages in flight, messages/s",
    "batches of 256-byte messages, messages/s",
    "batches of 1 KiB messages, MB/s",
    "pause after `kill -9` of the leader, ms",
    "memory of an idle server, MiB",
];
/// The columns that were measured with the same client.
const HEADLINE_COLUMNS: [&str; 2] = ["hcube by Kafka's client", "Kafka"];

fn with_range(spread: Spread) -> String {
    let [median, min, max] = [spread.median, spread.min, spread.max].map(number);
    if spread.rounds == 1 { median } else { format!("{median} ({min} to {max})") }
}

/// Updates both pages and the plot below `root`, the directory of the repository.
pub fn update(root: &Path, results: &Results) -> Result<()> {
    ensure!(!results.in_memory, "the pages show figures from disks; measure without --in-memory");
    let read = |page: &str| {
        let path = root.join(page);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let benchmarks = benchmarks(&read(BENCHMARKS)?, results)?;
    let readme = readme(&read(README)?, &benchmarks)?;
    let plot = plot::svg(results).map(|svg| (PLOT, svg));
    for (page, text) in [(BENCHMARKS, benchmarks), (README, readme)].into_iter().chain(plot) {
        std::fs::write(root.join(page), text).with_context(|| format!("cannot write {page}"))?;
    }
    Ok(())
}

fn benchmarks(page: &str, results: &Results) -> Result<String> {
    let mut page = page.to_owned();
    for table in &TABLES {
        page = with_table(&page, table.name, |old| Ok(table.rendered(old, results)))?;
    }
    Ok(page)
}

fn readme(page: &str, benchmarks: &str) -> Result<String> {
    let comparison = between(benchmarks, "comparison")?.1;
    with_table(page, "headlines", |_| headlines(comparison))
}

/// The text before a table, the table, and the rest of the page.
fn between<'a>(page: &'a str, name: &str) -> Result<(&'a str, &'a str, &'a str)> {
    let mark = format!("<!-- figures: {name} -->\n");
    let start = page.find(&mark).with_context(|| format!("no page has the line {mark}"))? + mark.len();
    let length = page[start..].find(END).with_context(|| format!("{END} is missing after {mark}"))?;
    Ok((&page[..start], &page[start..start + length], &page[start + length..]))
}

fn with_table(page: &str, name: &str, render: impl FnOnce(&str) -> Result<String>) -> Result<String> {
    let (before, old, after) = between(page, name)?;
    Ok([before, &render(old)?, after].concat())
}

fn cells(line: &str) -> Vec<String> {
    let line = line.trim().trim_start_matches('|');
    line.strip_suffix('|').unwrap_or(line).split('|').map(|cell| cell.trim().to_owned()).collect()
}

fn row(cells: &[String]) -> String {
    let cell = |cell: &String| if cell.is_empty() { " |".to_owned() } else { format!(" {cell} |") };
    format!("|{}\n", cells.iter().map(cell).collect::<String>())
}

fn head(titles: impl IntoIterator<Item = String>) -> String {
    let titles: Vec<String> = titles.into_iter().collect();
    format!("{}|{}\n", row(&titles), "---|".repeat(titles.len()))
}

impl FigureTable {
    fn rendered(&self, old: &str, results: &Results) -> String {
        let old: Vec<Vec<String>> = old.lines().map(cells).collect();
        let old_cell = |line: usize, at: usize| old.get(line).and_then(|cells| cells.get(at)).cloned();
        let figure = |column, key| results.spread(column, key);
        let has_row = |key| self.columns.iter().any(|(_, column)| figure(column, key).is_some());
        let has_column = |column| self.rows.iter().any(|(_, key)| figure(column, key).is_some());
        let is_measured = self.rows.iter().all(|(_, key)| has_row(key))
            && self.columns.iter().all(|(_, column)| has_column(column));
        let mut text = head(
            [String::new()].into_iter().chain(self.columns.iter().map(|(title, _)| (*title).to_owned())),
        );
        for (line, (title, key)) in (2..).zip(self.rows) {
            let figures = (1..).zip(self.columns).map(|(at, (_, column))| {
                let cell = if is_measured { figure(column, key).map(with_range) } else { old_cell(line, at) };
                cell.unwrap_or_default()
            });
            text += &row(&[(*title).to_owned()].into_iter().chain(figures).collect::<Vec<_>>());
        }
        text
    }
}

/// Some rows and columns of the comparison.
fn headlines(comparison: &str) -> Result<String> {
    let lines: Vec<Vec<String>> = comparison.lines().map(cells).collect();
    let titles = lines.first().context("the comparison is empty")?;
    let rows: BTreeMap<&str, &Vec<String>> =
        lines.iter().filter_map(|cells| Some((cells.first()?.as_str(), cells))).collect();
    let mut text = head(["", "hcube", "Apache Kafka"].map(str::to_owned));
    for title in HEADLINES {
        let figures = rows.get(title).with_context(|| format!("the comparison has no row {title}"))?;
        ensure!(figures.len() == titles.len(), "{title}: a row has {} cells", figures.len());
        let figure = |column: &str| {
            let at = titles.iter().position(|title| title == column);
            let median = at.and_then(|at| figures[at].split(' ').next());
            median.unwrap_or_default().to_owned()
        };
        text += &row(&[vec![title.to_owned()], HEADLINE_COLUMNS.map(figure).to_vec()].concat());
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn committed(page: &str) -> String {
        std::fs::read_to_string(Path::new("../..").join(page)).unwrap()
    }

    #[test]
    fn the_committed_tables_have_the_rows_and_columns_of_this_program() {
        let page = committed(BENCHMARKS);
        if std::env::var_os("HCUBE_BLESS").is_some() {
            return update(Path::new("../.."), &Results::default()).unwrap();
        }
        let how = "to update it: HCUBE_BLESS=1 tests/run --stage unit -- pages";
        assert!(benchmarks(&page, &Results::default()).unwrap() == page, "{BENCHMARKS} differs; {how}");
        let start = committed(README);
        assert!(readme(&start, &page).unwrap() == start, "{README} differs; {how}");
    }

    #[test]
    fn figures_from_memory_reach_no_page() {
        let results = Results { in_memory: true, ..Results::default() };
        assert!(update(Path::new("nowhere"), &results).unwrap_err().to_string().contains("--in-memory"));
    }

    #[test]
    fn several_rounds_have_a_range() {
        assert_eq!(with_range(Spread::of(&[3000.0, 1000.0, 9000.0]).unwrap()), "3,000 (1,000 to 9,000)");
    }

    #[test]
    fn a_table_is_replaced_if_all_of_its_rows_and_columns_were_measured() {
        let table = FigureTable {
            name: "t",
            columns: &[("a", "a"), ("b", "b")],
            rows: &[("one", "w1"), ("two", "w2")],
        };
        let old = "| | a | b |\n|---|---|---|\n| one | 1 | 2 |\n| two | 3 | |\n";
        let rendered = |measured: &[(&str, &str)]| {
            let mut results = Results::default();
            measured.iter().for_each(|(system, metric)| results.add(system, metric, 1234.0));
            table.rendered(old, &results)
        };
        assert_eq!(rendered(&[("a", "w1"), ("b", "w1")]), old);
        assert_eq!(rendered(&[("a", "w1"), ("a", "w2")]), old);
        let new = "| | a | b |\n|---|---|---|\n| one | 1,234 | 1,234 |\n| two | 1,234 | |\n";
        assert_eq!(rendered(&[("a", "w1"), ("b", "w1"), ("a", "w2")]), new);
    }
}
