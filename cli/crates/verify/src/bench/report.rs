//! Benchmark results as text and JSON.

use hcube_cli_common::output::{Output, Table, grouped};
use hcube_load::clients::BenchResult;
use hcube_load::latencies::Latencies;
use serde::Serialize;

use super::machine::MachineBaseline;
use super::threads::BusyThread;

/// Width of the longest histogram bar.
const BAR: u64 = 40;

/// Counts per power of two of microseconds.
fn buckets(latencies: &Latencies) -> Vec<Bucket> {
    let mut buckets: Vec<Bucket> = Vec::new();
    for (us, count) in latencies.counts() {
        let below_us = us.max(1).checked_next_power_of_two().unwrap_or(u64::MAX);
        match buckets.last_mut() {
            Some(last) if last.below_us == below_us => last.count += count,
            _ => buckets.push(Bucket { below_us, count }),
        }
    }
    buckets
}

/// One histogram bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct Bucket {
    /// Exclusive upper bound in microseconds.
    below_us: u64,
    count: u64,
}

/// Results for one kind of request.
#[derive(Debug, Clone, Serialize)]
pub struct BenchRow {
    /// API name, as in the seed system if it had this API.
    pub api: &'static str,
    /// Number of concurrent clients.
    pub clients: u32,
    /// Number of messages, or of requests without messages.
    pub count: u64,
    pub per_s: f64,
    /// Median latency in microseconds.
    pub p50_us: u64,
    /// 99th percentile.
    pub p99_us: u64,
    /// 99.9th percentile.
    pub p999_us: u64,
    pub max_us: u64,
    /// Requests per second of the seed system, which kept everything in memory and never synced.
    pub seed_per_s: Option<u32>,
    histogram: Vec<Bucket>,
    /// The threads of the peers during a concurrent load, the busiest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    threads: Vec<BusyThread>,
}

impl BenchRow {
    pub fn new(api: &'static str, clients: u32, result: &BenchResult) -> Self {
        let at = |quantile| result.latencies.quantile_us(quantile);
        Self {
            api,
            clients,
            count: result.messages,
            per_s: result.messages as f64 / result.elapsed.as_secs_f64().max(1e-9),
            p50_us: at(0.5),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: at(1.0),
            seed_per_s: None,
            histogram: buckets(&result.latencies),
            threads: Vec::new(),
        }
    }

    pub fn with_threads(self, threads: Vec<BusyThread>) -> Self {
        Self { threads, ..self }
    }

    /// Adds the rate of the seed system.
    pub fn with_seed_rate(mut self, seed_per_s: u32) -> Self {
        self.seed_per_s = Some(seed_per_s);
        self
    }
}

/// Results of a run.
#[derive(Debug, Serialize)]
pub struct BenchReport {
    pub version: &'static str,
    /// Whether this is a release build.
    pub optimized: bool,
    pub machine: MachineBaseline,
    /// Upper bound for the requests per second of a single client on this machine.
    pub allowed_per_s: f64,
    pub peers: u16,
    /// Replicas of every message.
    pub replication: u8,
    /// Bytes of a message value.
    pub message_bytes: u32,
    pub rows: Vec<BenchRow>,
}

impl BenchReport {
    pub fn print(&self, output: &Output) -> anyhow::Result<()> {
        if output.is_json() {
            return output.json(self);
        }
        output.line(self.introduction().as_bytes())?;
        output.line(b"")?;
        output.table(&self.table())?;
        print_details(&self.rows, output)
    }

    fn introduction(&self) -> String {
        let MachineBaseline { fdatasync_us, round_trip_us, processors } = self.machine;
        format!(
            "{} peers, {} replicas, {} bytes per message, {processors} processors, hcube {}{}\n\
             fdatasync {}, loopback round trip {}: one sync and two round trips limit a client to {} requests/s",
            self.peers,
            self.replication,
            self.message_bytes,
            self.version,
            if self.optimized { "" } else { " (debug build: results are not meaningful)" },
            milliseconds(fdatasync_us),
            milliseconds(round_trip_us),
            grouped(rounded(self.allowed_per_s)),
        )
    }

    fn table(&self) -> Table {
        let mut table = Table::new([
            "api",
            "clients",
            "count",
            "per s",
            "p50",
            "p99",
            "p99.9",
            "student per s",
            "ratio",
            "of limit",
        ]);
        for row in &self.rows {
            let ratio = row.seed_per_s.map(|seed| format!("{:.2}x", row.per_s / f64::from(seed)));
            table.row([
                row.api.to_owned(),
                row.clients.to_string(),
                grouped(row.count),
                grouped(rounded(row.per_s)),
                milliseconds(row.p50_us),
                milliseconds(row.p99_us),
                milliseconds(row.p999_us),
                row.seed_per_s.map_or_else(|| "-".to_owned(), |seed| seed.to_string()),
                ratio.unwrap_or_else(|| "-".to_owned()),
                // The limit only applies to a single client that waits for each response.
                if row.clients == 1 {
                    format!("{:.0}%", 100.0 * row.per_s / self.allowed_per_s)
                } else {
                    "-".into()
                },
            ]);
        }
        table
    }
}

/// Results of a run with pods.
#[derive(Debug, Serialize)]
pub struct PodsReport {
    pub version: &'static str,
    pub pods: u16,
    pub peers: u16,
    /// Replicas of every message.
    pub replication: u8,
    pub partitions: u16,
    /// Bytes of a message value.
    pub message_bytes: u32,
    pub rows: Vec<BenchRow>,
}

impl PodsReport {
    pub fn print(&self, output: &Output) -> anyhow::Result<()> {
        if output.is_json() {
            return output.json(self);
        }
        let Self { version, pods, peers, replication, partitions, message_bytes, rows } = self;
        let introduction = format!(
            "{pods} pods, {peers} peers, {replication} replicas, {partitions} partitions, {message_bytes} bytes per message, \
             hcube {version}\n"
        );
        output.line(introduction.as_bytes())?;
        let mut table = Table::new(["api", "clients", "messages", "per s", "MB/s", "p50", "p99", "p99.9"]);
        for row in rows {
            table.row([
                row.api.to_owned(),
                row.clients.to_string(),
                grouped(row.count),
                grouped(rounded(row.per_s)),
                format!("{:.1}", row.per_s * f64::from(*message_bytes) / 1e6),
                milliseconds(row.p50_us),
                milliseconds(row.p99_us),
                milliseconds(row.p999_us),
            ]);
        }
        output.table(&table)?;
        print_details(rows, output)
    }
}

/// Prints the busiest threads, and the histograms of publishes.
fn print_details(rows: &[BenchRow], output: &Output) -> anyhow::Result<()> {
    let measured: Vec<&BenchRow> = rows.iter().filter(|row| !row.threads.is_empty()).collect();
    if !measured.is_empty() {
        // A log thread is busy long before its limit, so it would hide the core thread.
        let mut table = Table::new(["api", "busiest core thread", "busiest log thread"]);
        for row in measured {
            let busiest = |thread: &str| match row.threads.iter().find(|one| one.thread == thread) {
                Some(one) => format!("{:.0}% on peer {}", 100.0 * one.busy, one.peer),
                None => "-".to_owned(),
            };
            table.row([row.api.to_owned(), busiest("core"), busiest("log")]);
        }
        output.line(b"")?;
        output.table(&table)?;
    }
    for row in rows.iter().filter(|row| row.api.starts_with("publish")) {
        output.line(b"")?;
        output.line(draw(row).as_bytes())?;
    }
    Ok(())
}

fn draw(row: &BenchRow) -> String {
    let mut text = format!("{}, {} clients: latency", row.api, row.clients);
    let most = row.histogram.iter().map(|bucket| bucket.count).max().unwrap_or(1);
    for bucket in &row.histogram {
        let bar = (bucket.count * BAR).div_ceil(most);
        let bar = "#".repeat(usize::try_from(bar).unwrap_or_default());
        text.push_str(&format!(
            "\n  up to {:>10}  {:>9}  {bar}",
            milliseconds(bucket.below_us),
            grouped(bucket.count)
        ));
    }
    text
}

/// Formats microseconds as milliseconds with three significant digits or more.
fn milliseconds(us: u64) -> String {
    match us {
        0..1_000 => format!("0.{us:03} ms"),
        1_000..100_000 => format!("{}.{:02} ms", us / 1000, us % 1000 / 10),
        _ => format!("{} ms", grouped(us / 1000)),
    }
}

fn rounded(number: f64) -> u64 {
    // Rates are positive and far below 2^63.
    number.round() as u64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hcube_cli_common::output::Format;
    use hcube_cli_common::output::captured::Captured;

    use super::*;

    fn report() -> BenchReport {
        let mut latencies = Latencies::default();
        for us in 1..=1000 {
            latencies.record(Duration::from_micros(us));
        }
        let result = BenchResult { messages: 1000, elapsed: Duration::from_secs(2), latencies };
        let row = BenchRow::new("publish", 1, &result).with_seed_rate(440);
        BenchReport {
            version: "0",
            optimized: true,
            machine: MachineBaseline { fdatasync_us: 900, round_trip_us: 50, processors: 2 },
            allowed_per_s: 1000.0,
            peers: 8,
            replication: 3,
            message_bytes: 100,
            rows: vec![row],
        }
    }

    #[test]
    fn percentiles_match_the_latencies() {
        let row = &report().rows[0];
        assert_eq!((row.p50_us, row.p99_us, row.p999_us, row.max_us), (500, 990, 999, 1000));
        assert!((row.per_s - 500.0).abs() < 1e-9);
    }

    #[test]
    fn buckets_count_every_latency_once() {
        let buckets = &report().rows[0].histogram;
        assert_eq!(buckets.iter().map(|bucket| bucket.count).sum::<u64>(), 1000);
        assert_eq!(buckets.last(), Some(&Bucket { below_us: 1024, count: 1000 - 512 }));
    }

    #[test]
    fn rows_show_the_seed_rate() {
        let captured = Captured::default();
        report().print(&captured.output(Format::Table)).unwrap();
        let text = captured.text();
        let row = text.lines().find(|line| line.starts_with("publish ")).unwrap();
        assert!(
            row.contains("500") && row.contains("440") && row.contains("1.14x") && row.ends_with("50%"),
            "{row}"
        );
        assert!(text.contains("up to   0.512 ms"), "{text}");
    }

    #[test]
    fn the_busiest_peer_is_named_for_each_thread() {
        let thread = |peer: &str, thread: &str, busy| BusyThread {
            peer: peer.parse().unwrap(),
            thread: thread.into(),
            busy,
        };
        let mut report = report();
        report.rows[0].threads =
            vec![thread("001", "log", 0.9), thread("110", "core", 0.4), thread("001", "core", 0.2)];
        let captured = Captured::default();
        report.print(&captured.output(Format::Table)).unwrap();
        let text = captured.text();
        assert!(
            text.contains("40% on peer 110") && text.contains("90% on peer 001") && !text.contains("20%"),
            "{text}"
        );
    }

    #[test]
    fn results_of_pods_are_merged_without_loss() {
        let of_pod = |latencies_ms: std::ops::Range<u64>, seconds| {
            let mut result = BenchResult { elapsed: Duration::from_secs(seconds), ..BenchResult::default() };
            for ms in latencies_ms {
                result.latencies.record(Duration::from_millis(ms));
                result.messages += 1;
            }
            result
        };
        let mut merged = BenchResult::default();
        for result in [of_pod(0..990, 4), of_pod(990..1000, 5)] {
            merged.merge(&serde_json::from_str(&serde_json::to_string(&result).unwrap()).unwrap());
        }
        assert_eq!(merged, of_pod(0..1000, 5));
    }

    #[test]
    fn json_has_the_histogram() {
        let captured = Captured::default();
        report().print(&captured.output(Format::Json)).unwrap();
        let json: serde_json::Value = serde_json::from_str(&captured.text()).unwrap();
        assert_eq!(json["rows"][0]["histogram"][0]["below_us"], 1);
        assert_eq!(json["rows"][0]["seed_per_s"], 440);
    }
}
