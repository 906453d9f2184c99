//! Measurements of the tests. They are printed and collected in a table, and never asserted.

use std::io::Write as _;
use std::time::Duration;

/// Prints a measurement and appends it to the file in `HCUBE_FIGURES`.
#[allow(clippy::print_stdout, reason = "figures are there to be seen")]
pub fn record(scenario: &str, what: &str, figure: &str) {
    println!("figure: {scenario}: {what}: {figure}");
    let Some(path) = std::env::var_os("HCUBE_FIGURES") else { return };
    let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
    // On failure the measurement was printed at least.
    let _ = file.and_then(|mut file| writeln!(file, "{scenario}\t{what}\t{figure}"));
}

pub fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

/// Records the maximum and the 99.9th percentile of message latencies.
pub fn gaps(scenario: &str, what: &str, times: &[Duration]) {
    let longest = times.last().copied().expect("a publisher was acknowledged");
    let rank = times.len().saturating_sub(1).min(times.len() * 999 / 1000);
    let figure = format!("{} longest, {} p99.9 of {}", seconds(longest), seconds(times[rank]), times.len());
    record(scenario, what, &figure);
}
