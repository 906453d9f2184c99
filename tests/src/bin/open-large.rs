//! `open-large [GIB] [TOPICS]`: measures how long a peer takes to start with much data (default: 10 GiB in 10,000
//! topics). Prints a table to stdout and the progress to stderr.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use hcube_tests::bulk::{BATCH_BYTES, BUSY_PAUSE, batch, in_parallel, print_progress, retry_until_ok};
use hcube_tests::figure_table::{figure_table, print_result};
use hcube_tests::{LocalCluster, Shape};

/// Segments of a log after flushes have caught up.
const SETTLED_SEGMENTS: u64 = 8;

fn fill(cluster: &LocalCluster, bytes: u64, topics: u64) {
    let endpoint = cluster.endpoint(0);
    in_parallel("topics", topics, |client, number| {
        retry_until_ok(client, BUSY_PAUSE, || client.put(format!("{endpoint}/v1/topics/topic-{number:05}")));
    });
    in_parallel("batches", bytes.div_ceil(BATCH_BYTES), |client, number| {
        let body = batch(number);
        let url = format!("{endpoint}/v1/topics/topic-{:05}/messages", number % topics);
        retry_until_ok(client, BUSY_PAUSE, || {
            client.post(&url).header("content-type", "application/x-ndjson").body(body.clone())
        });
    });
}

fn disk_bytes(dir: &std::path::Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path()),
            Ok(metadata) => metadata.len(),
            Err(_) => 0,
        })
        .sum()
}

/// Lines about the start in the peer's log, from a byte offset on.
fn opening_lines(cluster: &LocalCluster, from: usize) -> Vec<String> {
    let log = cluster.log(0);
    let lines = log.get(from..).unwrap_or_default().lines();
    lines
        .filter(|line| ["open", "ready", "start", "serving"].iter().any(|word| line.contains(word)))
        .map(str::to_owned)
        .collect()
}

/// Waits until flushes have moved the records into sorted files.
fn settle(cluster: &LocalCluster) {
    let began = Instant::now();
    let segments = || {
        let metrics = cluster.get(0, "/metrics").text();
        let line = metrics.lines().find_map(|line| line.strip_prefix("hcube_wal_segments "));
        line.and_then(|figure| figure.trim().parse::<u64>().ok()).unwrap_or_else(|| panic!("{metrics}"))
    };
    print_progress(&format!("the log has {} segments", segments()));
    while segments() > SETTLED_SEGMENTS && began.elapsed() < Duration::from_secs(300) {
        std::thread::sleep(Duration::from_millis(500));
    }
    print_progress(&format!("{} after another {:.1} s", segments(), began.elapsed().as_secs_f64()));
}

/// Seconds from the start of the peer until it is ready.
fn restart(cluster: &LocalCluster, when: &str, kill: bool) -> String {
    let log_bytes = cluster.log(0).len();
    cluster.stop_all(kill);
    let began = Instant::now();
    cluster.start_all();
    let seconds = began.elapsed().as_secs_f64();
    let how = format!("{} {when}", if kill { "kill -9" } else { "SIGTERM" });
    print_progress(&format!("ready {seconds:.2} s after the start that followed {how}"));
    opening_lines(cluster, log_bytes).iter().for_each(|line| print_progress(line));
    format!("{seconds:.2}")
}

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let mut figure = |default: f64| arguments.next().map_or(Some(default), |text| text.parse::<f64>().ok());
    let (Some(gibibytes), Some(topics)) = (figure(10.0), figure(10_000.0)) else {
        print_progress("usage: open-large [GIB] [TOPICS]");
        return ExitCode::from(2);
    };
    let (bytes, topics) = ((gibibytes * f64::from(1 << 30)) as u64, (topics as u64).max(1));
    let cluster = LocalCluster::start_with(Shape { peers: 1, slots: 64, replication: 1 }, |_| {});
    print_progress(&format!("one peer in {}", cluster.dir().display()));
    fill(&cluster, bytes, topics);
    // The worst case first: all records are still in the log and have to be scanned.
    let under_load = restart(&cluster, "right after the last publish", true);
    settle(&cluster);
    let [after_sigterm, after_kill] =
        [false, true].map(|kill| restart(&cluster, "when records have moved into sorted files", kill));
    print_progress(&format!("{} MB are on disk", disk_bytes(&cluster.data_dir(0)) / 1_000_000));
    print_result(&figure_table(&[
        ("ready after SIGTERM, s", after_sigterm),
        ("ready after `kill -9`, s", after_kill),
        ("ready after `kill -9` right after the last publish, s", under_load),
    ]))
}
