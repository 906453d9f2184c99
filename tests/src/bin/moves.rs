//! `moves [GIB]`: measures publish latency while the hypercube changes. Loads eight peers with data (default: 1 GiB)
//! and publishes at half the peak rate. Then a ninth peer joins, and leaders are stopped and killed. Prints a table
//! to stdout and the progress to stderr.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hcube_tests::bulk::{BATCH_BYTES, BUSY_PAUSE, batch, in_parallel, print_progress, retry_until_ok};
use hcube_tests::figure_table::{figure_table, list, print_result};
use hcube_tests::{LocalCluster, Shape, http};

const TOPIC: &str = "orders";
const PARTITIONS: u16 = 32;
/// Concurrent publishers, each with one message in flight.
const PUBLISHERS: u32 = 32;
/// Bytes of each message of the measured load.
const MESSAGE_BYTES: usize = 256;
/// Duration of the measurements of peak rate, undisturbed latency and idle peers.
const MEASUREMENT: Duration = Duration::from_secs(20);
/// Number of leaders to stop, and to kill.
const LEADERS: u32 = 5;
/// Pause before a refused publish is retried. It limits the precision of the measured gaps.
const PAUSE: Duration = Duration::from_millis(5);
/// Clock ticks per second (USER_HZ, proc(5)).
const TICKS: f64 = 100.0;

/// Publishers that run until another activity has ended.
struct Load<'a> {
    endpoints: &'a [String],
    partitions: u16,
    /// Time between two messages of one publisher, `None` for maximum speed.
    period: Option<Duration>,
    over: AtomicBool,
}

impl<'a> Load<'a> {
    fn new(endpoints: &'a [String], partitions: u16, period: Option<Duration>) -> Self {
        Self { endpoints, partitions, period, over: AtomicBool::new(false) }
    }

    /// Publishes while `act` runs, and returns the latencies.
    fn during(self, publishers: u32, act: impl FnOnce()) -> Vec<Duration> {
        std::thread::scope(|scope| {
            let load = &self;
            let publish = |publisher| scope.spawn(move || load.publish(publisher));
            let at_work: Vec<_> = (0..publishers).map(publish).collect();
            act();
            self.over.store(true, Ordering::Relaxed);
            at_work
                .into_iter()
                .flat_map(|worker| worker.join().expect("a publisher is never refused"))
                .collect()
        })
    }

    fn publish(&self, publisher: u32) -> Vec<Duration> {
        let client = http::client();
        let endpoint = &self.endpoints[publisher as usize % self.endpoints.len()];
        let partition = publisher % u32::from(self.partitions);
        let url = format!("{endpoint}/v1/topics/{TOPIC}/messages?partition={partition}");
        let body = vec![b'x'; MESSAGE_BYTES];
        let mut done = Vec::new();
        let mut due = Instant::now();
        while !self.over.load(Ordering::Relaxed) {
            if let Some(period) = self.period {
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                due = (due + period).max(Instant::now());
            }
            let began = Instant::now();
            retry_until_ok(&client, PAUSE, || {
                client.post(&url).header("content-type", "application/octet-stream").body(body.clone())
            });
            done.push(began.elapsed());
        }
        done
    }
}

/// A quantile of the latencies, in milliseconds.
fn quantile(publishes: &[Duration], share: f64) -> f64 {
    let mut took = publishes.to_vec();
    took.sort_unstable();
    let at = ((took.len() as f64 * share) as usize).min(took.len().saturating_sub(1));
    took.get(at).map_or(0.0, |took| took.as_secs_f64() * 1000.0)
}

fn latencies(publishes: &[Duration]) -> String {
    let [median, p99, longest] = [0.5, 0.99, 1.0].map(|share| quantile(publishes, share));
    format!("{} publishes, p50 {median:.0} ms, p99 {p99:.0} ms, longest {longest:.0} ms", publishes.len())
}

fn fill(endpoints: &[String], bytes: u64) {
    in_parallel("batches", bytes.div_ceil(BATCH_BYTES), |client, number| {
        let body = batch(number);
        let partition = number % u64::from(PARTITIONS);
        let url = format!("{}/v1/topics/{TOPIC}/messages?partition={partition}", endpoints[0]);
        retry_until_ok(client, BUSY_PAUSE, || {
            client.post(&url).header("content-type", "application/x-ndjson").body(body.clone())
        });
    });
}

/// User and system time of a process so far, fields 14 and 15 of `/proc/PID/stat`.
fn processor_seconds(pid: u32) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let after_name = text.rsplit_once(')').map_or("", |(_, rest)| rest);
    let fields: Vec<f64> =
        after_name.split_whitespace().skip(11).take(2).filter_map(|field| field.parse().ok()).collect();
    fields.iter().sum::<f64>() / TICKS
}

/// CPU usage of each idle peer, in percent of one core.
fn idle(cluster: &LocalCluster) -> Vec<f64> {
    let pids: Vec<u32> = cluster.vertices().map(|vertex| cluster.process(vertex).pid).collect();
    let before: Vec<f64> = pids.iter().map(|pid| processor_seconds(*pid)).collect();
    std::thread::sleep(MEASUREMENT);
    let spent = pids.iter().zip(before).map(|(pid, before)| processor_seconds(*pid) - before);
    spent.map(|seconds| 100.0 * seconds / MEASUREMENT.as_secs_f64()).collect()
}

/// Stops or kills the leader of partition 0 repeatedly. Returns the longest publish latency of each time, in
/// milliseconds.
fn leaders_end(cluster: &LocalCluster, endpoints: &[String], kill: bool) -> Vec<f64> {
    let mut gaps = Vec::new();
    for _ in 0..LEADERS {
        let leader = cluster.leader(TOPIC, 0);
        // Publish through another peer. Otherwise the gap would include the client's reconnect.
        let others: Vec<String> =
            endpoints.iter().filter(|at| **at != cluster.endpoint(leader)).take(1).cloned().collect();
        let publishes = Load::new(&others, 1, None).during(1, || {
            std::thread::sleep(Duration::from_secs(1));
            if kill {
                cluster.kill(leader)
            } else {
                cluster.stop(leader)
            }
            std::thread::sleep(Duration::from_secs(4));
        });
        gaps.push(quantile(&publishes, 1.0));
        cluster.start(leader);
        std::thread::sleep(Duration::from_secs(3));
    }
    gaps
}

fn main() -> ExitCode {
    let gibibytes = std::env::args().nth(1).map_or(Some(1.0), |text| text.parse::<f64>().ok());
    let Some(gibibytes) = gibibytes else {
        print_progress("usage: moves [GIB]");
        return ExitCode::from(2);
    };
    let mut cluster = LocalCluster::start_with(Shape { peers: 8, slots: 64, replication: 3 }, |_| {});
    print_progress(&format!("eight peers in {}", cluster.dir().display()));
    cluster.create_topic(TOPIC, PARTITIONS);
    let idle = idle(&cluster);
    let endpoints = cluster.endpoints();
    fill(&endpoints, (gibibytes * f64::from(1 << 30)) as u64);
    let peak = Load::new(&endpoints, PARTITIONS, None).during(PUBLISHERS, || std::thread::sleep(MEASUREMENT));
    let peak_rate = peak.len() as f64 / MEASUREMENT.as_secs_f64();
    print_progress(&format!("peak: {peak_rate:.0} publishes a second"));
    let period = Some(Duration::from_secs_f64(2.0 * f64::from(PUBLISHERS) / peak_rate));
    let quiet =
        Load::new(&endpoints, PARTITIONS, period).during(PUBLISHERS, || std::thread::sleep(MEASUREMENT));
    print_progress(&format!("half of it, quiet: {}", latencies(&quiet)));
    let began = Instant::now();
    let joining = Load::new(&endpoints, PARTITIONS, period).during(PUBLISHERS, || cluster.add_peers(1));
    let join_seconds = began.elapsed().as_secs_f64();
    print_progress(&format!("while a ninth joins, {join_seconds:.1} s: {}", latencies(&joining)));
    let handed_over = leaders_end(&cluster, &endpoints, false);
    print_progress(&format!("planned hand-offs: {handed_over:.0?} ms"));
    let killed = leaders_end(&cluster, &endpoints, true);
    print_progress(&format!("leaders killed: {killed:.0?} ms"));
    let quiet_p99 = quantile(&quiet, 0.99);
    let idle_max = idle.iter().copied().fold(0.0, f64::max);
    print_result(&figure_table(&[
        ("publish, p99 in ms", format!("{quiet_p99:.0}")),
        ("publish while a ninth peer joins, p99 in ms", format!("{:.0}", quantile(&joining, 0.99))),
        ("longest publish when a leader is stopped, ms", list(&handed_over, 0)),
        ("longest publish when a leader is killed, ms", list(&killed, 0)),
        ("CPU time of an idle peer, % of a core", format!("{idle_max:.1}")),
    ]))
}
