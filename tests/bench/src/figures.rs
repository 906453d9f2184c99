//! The metrics and their values for all systems and rounds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A value and the name of its metric.
pub type Figure = (&'static str, f64);

/// Whether more or less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Better {
    /// For rates.
    More,
    /// For latencies, memory and losses.
    Less,
}

/// A metric.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Metric {
    /// Name in JSON.
    pub name: &'static str,
    /// Title in tables and charts.
    pub title: &'static str,
    pub unit: &'static str,
    pub better: Better,
}

const fn more(name: &'static str, title: &'static str, unit: &'static str) -> Metric {
    Metric { name, title, unit, better: Better::More }
}

const fn less(name: &'static str, title: &'static str, unit: &'static str) -> Metric {
    Metric { name, title, unit, better: Better::Less }
}

/// For bytes written to disk by all servers, including the journal of the file system. Three replicas that write
/// everything once have slightly more than 3.
const PER_BYTE: &str = "per payload byte";
const OF_A_CORE: &str = "% of a core";

/// All metrics except those of W9, in the order of the report.
pub const METRICS: &[Metric] = &[
    more("w1", "W1 one in flight", "msg/s"),
    less("w1-p50", "W1 p50", "ms"),
    less("w1-p99", "W1 p99", "ms"),
    more("w2", "W2 64 in flight", "msg/s"),
    less("w2-p50", "W2 p50", "ms"),
    less("w2-p99", "W2 p99", "ms"),
    less("w2-cpu", "W2 CPU time of the servers", "us/msg"),
    less("w2-written", "W2 written to disk", PER_BYTE),
    more("w3-256", "W3 256 B", "msg/s"),
    more("w3-256-mb", "W3 256 B", "MB/s"),
    less("w3-256-written", "W3 256 B written to disk", PER_BYTE),
    less("w3-256-cpu", "W3 256 B CPU time of the servers", "us/msg"),
    more("w3-1k-msgs", "W3 1 KiB", "msg/s"),
    more("w3-1k", "W3 1 KiB", "MB/s"),
    less("w3-1k-written", "W3 1 KiB written to disk", PER_BYTE),
    more("w3-16k-msgs", "W3 16 KiB", "msg/s"),
    more("w3-16k", "W3 16 KiB", "MB/s"),
    less("w3-16k-written", "W3 16 KiB written to disk", PER_BYTE),
    more("w4", "W4 100 topics", "msg/s"),
    less("w4-p50", "W4 p50", "ms"),
    less("w4-p99", "W4 p99", "ms"),
    less("w4-cpu", "W4 CPU time of the servers", "us/msg"),
    less("w4-written", "W4 written to disk", PER_BYTE),
    more("w5", "W5 reading back", "msg/s"),
    less("w5-cpu", "W5 CPU time of the servers", "us/msg"),
    more("w6", "W6 50 subscribers", "deliveries/s"),
    less("w6-cpu", "W6 CPU time of the servers", "us/delivery"),
    less("w6-p50", "W6 delivery p50 at 200/s", "ms"),
    less("w6-p99", "W6 delivery p99 at 200/s", "ms"),
    less("w7-gap", "W7 gap after kill -9", "ms"),
    less("w7-missing", "W7 acknowledged but missing", "messages"),
    less("w7-twice", "W7 duplicated", "messages"),
    less("w8-start", "W8 start to first ack", "ms"),
    less("w8-idle", "W8 idle, largest peer", "MiB"),
    less("w8-cpu", "W8 idle, each server", OF_A_CORE),
    less("w8-loaded", "W8 after W3, all peers", "MiB"),
    more("w9", "W9 256 in flight to 10,000 topics", "msg/s"),
    more("w9-all", "W9 the same / to one topic", "times"),
    more("w9-one", "W9 64 in flight to one of 10,000 topics / of one", "times"),
    more("w10-1", "W10 1 consumer, 1 message a pull", "msg/s"),
    more("w10-8", "W10 8 consumers", "msg/s"),
    more("w10-32", "W10 32 consumers", "msg/s"),
    more("w10-1x100", "W10 1 consumer, 100 messages a pull", "msg/s"),
    more("w10-8x100", "W10 8 consumers, 100 messages a pull", "msg/s"),
    more("w10-32x100", "W10 32 consumers, 100 messages a pull", "msg/s"),
    more("w10-ordered", "W10 1 consumer, ordered, 10,000 messages a pull", "msg/s"),
    less("w10-p50", "W10 delivery from an idle queue p50", "ms"),
    less("w10-p99", "W10 delivery from an idle queue p99", "ms"),
    more("w11", "W11 Java, 1 topic", "msg/s"),
    less("w11-p99", "W11 Java, 1 topic, p99", "ms"),
    more("w11-many", "W11 Java, 100 topics", "msg/s"),
    less("w11-many-p99", "W11 Java, 100 topics, p99", "ms"),
    more("w12", "W12 200 Java consumers commit", "commits/s"),
    less("w13-3-1", "W13 3 servers, busiest", OF_A_CORE),
    less("w13-3-2", "W13 3 servers, 2nd", OF_A_CORE),
    less("w13-3-3", "W13 3 servers, 3rd", OF_A_CORE),
    less("w13-3-cpu", "W13 3 servers, CPU time of all", "ns/byte"),
    less("w13-7-1", "W13 7 servers, busiest", OF_A_CORE),
    less("w13-7-2", "W13 7 servers, 2nd", OF_A_CORE),
    less("w13-7-3", "W13 7 servers, 3rd", OF_A_CORE),
    less("w13-7-4", "W13 7 servers, 4th", OF_A_CORE),
    less("w13-7-5", "W13 7 servers, 5th", OF_A_CORE),
    less("w13-7-6", "W13 7 servers, 6th", OF_A_CORE),
    less("w13-7-7", "W13 7 servers, 7th", OF_A_CORE),
    less("w13-7-cpu", "W13 7 servers, CPU time of all", "ns/byte"),
    more("w13-relief", "W13 busiest of 3 / busiest of 7", "times"),
    less("others-cpu", "CPU time used by others", "%"),
];

/// Median, minimum and maximum over the rounds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    pub median: f64,
    pub min: f64,
    pub max: f64,
    /// Number of rounds with a value.
    pub rounds: usize,
}

impl Spread {
    /// `None` if there are no values.
    pub fn of(figures: &[f64]) -> Option<Self> {
        let mut sorted = figures.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (min, max) = (*sorted.first()?, *sorted.last()?);
        let middle = sorted.len() / 2;
        let median =
            if sorted.len() % 2 == 1 { sorted[middle] } else { (sorted[middle - 1] + sorted[middle]) / 2.0 };
        Some(Self { median, min, max, rounds: sorted.len() })
    }
}

/// All values and failures by system.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Results {
    /// Values of all rounds, by system and metric.
    pub figures: BTreeMap<String, BTreeMap<String, Vec<f64>>>,
    /// Failed measurements: system, workload, reason.
    pub failures: Vec<(String, String, String)>,
    /// Whether the servers had their data in memory instead of on a disk.
    #[serde(default)]
    pub in_memory: bool,
}

impl Results {
    pub fn add(&mut self, system: &str, metric: &str, figure: f64) {
        let metrics = self.figures.entry(system.to_owned()).or_default();
        metrics.entry(metric.to_owned()).or_default().push(figure);
    }

    pub fn fail(&mut self, system: &str, what: &str, reason: &anyhow::Error) {
        self.failures.push((system.to_owned(), what.to_owned(), format!("{reason:#}")));
    }

    /// A value of this run, `None` if it was not measured.
    pub fn spread(&self, system: &str, metric: &str) -> Option<Spread> {
        Spread::of(self.figures.get(system)?.get(metric)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_lies_between_min_and_max() {
        let spread = Spread::of(&[3.0, 9.0, 1.0]).unwrap();
        assert_eq!((spread.min, spread.median, spread.max), (1.0, 3.0, 9.0));
        assert_eq!(Spread::of(&[1.0, 2.0]).unwrap().median, 1.5);
    }

    #[test]
    fn what_was_not_measured_has_no_figure() {
        let mut results = Results::default();
        results.add("a", "w1", 1.0);
        assert!(results.spread("a", "w2").is_none() && results.spread("b", "w1").is_none());
    }
}
