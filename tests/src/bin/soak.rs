//! `soak [MINUTES]`: simulates a month of mixed traffic in minutes (default: 10). Publishes to topics with retention
//! by age, by size and without limit. Creates and deletes 10,000 short-lived topics, stops one peer for a day three
//! times, and fills the disk of another for a day. Prints everything that must stay bounded to stderr, day by day, and
//! a table to stdout.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hcube_tests::bulk::{BUSY_PAUSE, print_progress, retry_until_ok};
use hcube_tests::figure_table::{figure_table, list, print_result};
use hcube_tests::tmpfs::Tmpfs;
use hcube_tests::{LocalCluster, Shape, http};
use serde_json::{Value, json};

const DAYS: u32 = 30;
/// Days on which one peer is stopped.
const ABSENT: [u32; 3] = [8, 16, 24];
/// The vertex of that peer.
const AWAY: u16 = 2;
/// The day on which the disk of one peer is full.
const FULL_DISK: u32 = 12;
/// The vertex of that peer.
const FULL: u16 = 1;
/// Size of its disk on all other days, a tmpfs.
const DISK_MIB: u32 = 8 << 10;
/// Topics created and deleted within the month.
const SHORT_LIVED: u32 = 10_000;
/// Bytes of each message.
const MESSAGE_BYTES: usize = 2_000;
/// Messages of each request.
const BATCH: usize = 20;
/// Publish rate over all topics with retention, as high as two cores can sustain beside the rest.
const BYTES_PER_SECOND: f64 = 4e6;

/// A topic that exists for the whole month.
struct Kind {
    name: &'static str,
    retention: Value,
    /// Fraction of the traffic.
    share: f64,
}

fn kinds(day: Duration) -> Vec<Kind> {
    let age = |days: u32| json!({ "age_ms": (day * days).as_millis() as u64 });
    vec![
        Kind { name: "by-age-1-day", retention: age(1), share: 0.5 },
        Kind { name: "by-age-5-days", retention: age(5), share: 0.2 },
        Kind { name: "by-size", retention: json!({ "bytes": 8 << 20 }), share: 0.25 },
        Kind { name: "for-ever", retention: json!({}), share: 0.05 },
    ]
}

/// Publishes to one topic until the month is over, and counts the bytes.
fn publish(cluster: &LocalCluster, kind: &Kind, over: &AtomicBool, published: &AtomicU64) {
    let client = http::client();
    let message = json!({ "value": "x".repeat(MESSAGE_BYTES) }).to_string() + "\n";
    let body = message.repeat(BATCH).into_bytes();
    let bytes = (BATCH * MESSAGE_BYTES) as u64;
    let period = Duration::from_secs_f64(bytes as f64 / (BYTES_PER_SECOND * kind.share));
    let (mut due, mut partition) = (Instant::now(), 0);
    while !over.load(Ordering::Relaxed) {
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        due = (due + period).max(Instant::now());
        partition = (partition + 1) % 8;
        let url = format!("{}/v1/topics/{}/messages?partition={partition}", cluster.endpoint(0), kind.name);
        retry_until_ok(&client, BUSY_PAUSE, || {
            client.post(&url).header("content-type", "application/x-ndjson").body(body.clone())
        });
        published.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// Creates topics, publishes one message to each and deletes them, evenly spread over the month.
fn create_and_delete(cluster: &LocalCluster, month: Duration, over: &AtomicBool) {
    let client = http::client();
    let began = Instant::now();
    for number in 0..SHORT_LIVED {
        if over.load(Ordering::Relaxed) {
            return;
        }
        let due = began + month * number / SHORT_LIVED;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let url = format!("{}/v1/topics/short-lived-{number}", cluster.endpoint(1));
        retry_until_ok(&client, BUSY_PAUSE, || client.put(&url));
        retry_until_ok(&client, BUSY_PAUSE, || client.post(format!("{url}/messages")).body("hello"));
        retry_until_ok(&client, BUSY_PAUSE, || client.delete(&url));
    }
}

/// Number of files below a directory and their disk usage. Hard links to one file count once.
fn disk_use(dir: &Path, seen: &mut BTreeSet<u64>) -> (u64, u64) {
    let (mut files, mut bytes) = (0, 0);
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            let below = disk_use(&entry.path(), seen);
            (files, bytes) = (files + below.0, bytes + below.1);
        } else {
            files += 1;
            bytes += if seen.insert(metadata.ino()) { metadata.blocks() * 512 } else { 0 };
        }
    }
    (files, bytes)
}

/// Metrics of a peer by name.
fn metrics(cluster: &LocalCluster, vertex: u16) -> BTreeMap<String, f64> {
    let text = cluster.get(vertex, "/metrics").text();
    let figures = text.lines().filter_map(|line| line.rsplit_once(' '));
    figures.filter_map(|(name, figure)| Some((name.to_owned(), figure.parse().ok()?))).collect()
}

/// A number in a file of `/proc`.
fn process_figure(file: &Path, name: &str) -> u64 {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

/// Bytes written by the threads that write files. `write_bytes` would count a whole large page for each small write.
fn written_bytes(process: &Path) -> u64 {
    let threads = std::fs::read_dir(process.join("task")).into_iter().flatten().flatten();
    let writes_files = |thread: &Path| {
        let name = std::fs::read_to_string(thread.join("comm")).unwrap_or_default();
        ["hcube-log", "hcube-segments", "hcube-maintenan"].contains(&name.trim_end())
    };
    let threads = threads.map(|thread| thread.path()).filter(|thread| writes_files(thread));
    threads.map(|thread| process_figure(&thread.join("io"), "wchar:")).sum()
}

/// Columns of [`Usage::row`].
const HEAD: &str = "| day | published MB | files | retained MB | on disk MB | log MB | written MB | memory MB | largest state kB |
|---|---|---|---|---|---|---|---|---|";

/// What peer 0 uses at the end of a day, in bytes.
struct Usage {
    published: u64,
    files: u64,
    retained: f64,
    on_disk: u64,
    log: u64,
    written: u64,
    memory: u64,
    largest_state: f64,
}

impl Usage {
    fn of(cluster: &LocalCluster, published: u64) -> Self {
        let metrics = metrics(cluster, 0);
        let figure = |name: &str| metrics.get(name).copied().unwrap_or_default();
        let mut seen = BTreeSet::new();
        // Segments that the log still uses are not counted again as sorted files, which may be hard links to them.
        let (_, log) = disk_use(&cluster.data_dir(0).join("log"), &mut seen);
        let (files, on_disk) = disk_use(&cluster.data_dir(0).join("sorted"), &mut seen);
        let process = Path::new("/proc").join(cluster.process(0).pid.to_string());
        Self {
            published,
            files,
            retained: figure("hcube_records_bytes"),
            on_disk,
            log,
            written: written_bytes(&process),
            memory: process_figure(&process.join("status"), "VmRSS:") * 1024,
            largest_state: figure("hcube_slot_state_bytes"),
        }
    }

    fn row(&self, day: u32) -> String {
        let megabytes = |bytes: u64| bytes / 1_000_000;
        format!(
            "| {day} | {} | {} | {:.0} | {} | {} | {} | {} | {:.0} |",
            megabytes(self.published),
            self.files,
            self.retained / 1e6,
            megabytes(self.on_disk),
            megabytes(self.log),
            megabytes(self.written),
            megabytes(self.memory),
            self.largest_state / 1e3,
        )
    }

    /// Bytes on disk for each retained byte.
    fn overhead(&self) -> f64 {
        self.on_disk as f64 / self.retained.max(1.0)
    }
}

/// Waits until no replica lags behind.
fn wait_for_replicas(cluster: &LocalCluster, timeout: Duration) {
    let began = Instant::now();
    let lagging = || {
        let all = cluster.vertices().map(|vertex| metrics(cluster, vertex));
        all.map(|metrics| metrics["hcube_replicas_lagging"] + metrics["hcube_snapshots_incoming"])
            .sum::<f64>()
    };
    while lagging() > 0.0 && began.elapsed() < timeout {
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Stops a peer for a day. Returns the ratio of bytes received for catching up to bytes missed.
fn absence(cluster: &LocalCluster, day: Duration, published: &AtomicU64) -> f64 {
    cluster.stop(AWAY);
    let before = published.load(Ordering::Relaxed);
    std::thread::sleep(day);
    cluster.start(AWAY);
    wait_for_replicas(cluster, 10 * day);
    // Includes what was published during the catch-up.
    let published = published.load(Ordering::Relaxed) - before;
    metrics(cluster, AWAY)["hcube_link_received_bytes_total"] / published.max(1) as f64
}

/// What a full disk did to a hypercube.
struct FullDisk {
    /// Fraction of the day during which the peer reported a full disk.
    reported: f64,
    /// Publish rate of the day relative to the rate before.
    publish_rate: f64,
    /// Time from the enlargement of the disk until all replicas were complete.
    recovery: Duration,
}

/// Leaves 1 MiB of free space on a peer's disk for a day.
fn full_disk(cluster: &LocalCluster, disk: &Tmpfs, day: Duration, published: &AtomicU64) -> FullDisk {
    let is_full = || metrics(cluster, FULL)["hcube_disk_full"] > 0.0;
    // The publish rate, and the fraction of the time with a full disk.
    let observe = |time: Duration| {
        let (before, began) = (published.load(Ordering::Relaxed), Instant::now());
        let (mut full, mut samples) = (0, 0);
        while began.elapsed() < time {
            std::thread::sleep(Duration::from_millis(100));
            full += u32::from(is_full());
            samples += 1;
        }
        let bytes = published.load(Ordering::Relaxed) - before;
        (bytes as f64 / began.elapsed().as_secs_f64(), f64::from(full) / f64::from(samples))
    };
    let (usual_rate, _) = observe(day / 2);
    let (_, used) = disk_use(&cluster.data_dir(FULL), &mut BTreeSet::new());
    disk.resize((used >> 20) as u32 + 1);
    let (rate, reported) = observe(day);
    disk.resize(DISK_MIB);
    let began = Instant::now();
    while is_full() && began.elapsed() < 10 * day {
        std::thread::sleep(Duration::from_millis(200));
    }
    wait_for_replicas(cluster, 10 * day);
    FullDisk { reported, publish_rate: rate / usual_rate, recovery: began.elapsed() }
}

fn main() -> ExitCode {
    let minutes = std::env::args().nth(1).map_or(Some(10.0), |text| text.parse::<f64>().ok());
    let Some(minutes) = minutes.filter(|minutes| (1.0..=600.0).contains(minutes)) else {
        print_progress("usage: soak [MINUTES], from 1 to 600");
        return ExitCode::from(2);
    };
    let month = Duration::from_secs_f64(60.0 * minutes);
    let day = month / DAYS;
    let mut disk = None;
    let cluster = LocalCluster::start_with(Shape { peers: 3, slots: 64, replication: 3 }, |dir| {
        disk = Tmpfs::mount(&dir.join(format!("peer-{FULL:02b}")), DISK_MIB);
    });
    print_progress(&format!(
        "three peers in {}; a day takes {:.1} s",
        cluster.dir().display(),
        day.as_secs_f64()
    ));
    let kinds = kinds(day);
    for kind in &kinds {
        let body = json!({ "partitions": 8, "retention": kind.retention });
        let _ = cluster
            .send_json(reqwest::Method::PUT, 0, &format!("/v1/topics/{}", kind.name), &body)
            .expect(201);
    }
    let (over, published) = (AtomicBool::new(false), AtomicU64::new(0));
    let (mut days, mut caught_up) = (Vec::new(), Vec::new());
    let mut recovery = "not measured: this user may not mount a tmpfs".to_owned();
    print_progress(HEAD);
    std::thread::scope(|scope| {
        for kind in &kinds {
            scope.spawn(|| publish(&cluster, kind, &over, &published));
        }
        scope.spawn(|| create_and_delete(&cluster, month, &over));
        let began = Instant::now();
        for today in 1..=DAYS {
            if ABSENT.contains(&today) {
                caught_up.push(absence(&cluster, day, &published));
                print_progress(&format!(
                    "day {today}: {:.2} bytes received for each byte missed",
                    caught_up[caught_up.len() - 1]
                ));
            }
            if let Some(disk) = disk.as_ref().filter(|_| today == FULL_DISK) {
                let result = full_disk(&cluster, disk, day, &published);
                recovery = format!("{:.1}", result.recovery.as_secs_f64());
                print_progress(&format!(
                    "day {today}: a disk had 1 MiB of free space: reported as full for {:.0} % of the day, publish rate \
                     {:.0} % of the usual",
                    100.0 * result.reported,
                    100.0 * result.publish_rate,
                ));
            }
            std::thread::sleep((began + day * today).saturating_duration_since(Instant::now()));
            let usage = Usage::of(&cluster, published.load(Ordering::Relaxed));
            print_progress(&usage.row(today));
            days.push(usage);
        }
        over.store(true, Ordering::Relaxed);
    });
    cluster.stop_all(true);
    let began = Instant::now();
    cluster.start_all();
    let restart = began.elapsed().as_secs_f64();
    // The peers have to end before the tmpfs is unmounted.
    drop(cluster);
    drop(disk);
    let Some(last) = days.last() else { return ExitCode::FAILURE };
    // In the first days, little is retained.
    let highest = days.iter().skip(4).map(Usage::overhead).fold(0.0, f64::max);
    print_progress(&format!("start after `kill -9` of all peers, s: {restart:.1}"));
    print_progress(&format!("all replicas complete after a full disk was enlarged, s: {recovery}"));
    let written = last.written as f64 / last.published.max(1) as f64;
    print_result(&figure_table(&[
        ("bytes on disk for each retained byte", format!("{:.2}", last.overhead())),
        ("bytes on disk for each retained byte, highest from day 5 on", format!("{highest:.2}")),
        ("bytes written for each published byte", format!("{written:.1}")),
        ("bytes received for each byte missed in a day", list(&caught_up, 2)),
        ("memory, MB", (last.memory / 1_000_000).to_string()),
    ]))
}
