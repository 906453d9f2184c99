//! Consumer groups while consumers and peers are killed: no job is lost, and ordered ones stay in order.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test; clippy only excuses functions marked as such"
)]

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use hcube_tests::bulk::{BUSY_PAUSE, in_parallel, retry_until_ok};
use hcube_tests::{HttpResponse, LocalCluster, http, seconds};
use reqwest::Method;
use reqwest::blocking::Client;
use serde_json::{Value, json};

const WORKERS: u64 = 8;
/// Messages in a pull at most.
const MAX: u64 = 200;

/// A consumer that sends each request to the next peer.
struct Worker<'a> {
    client: Client,
    urls: &'a [String],
    next: usize,
    /// A random number for each decision.
    random: u64,
}

impl<'a> Worker<'a> {
    fn new(urls: &'a [String], number: u64) -> Self {
        let next = usize::try_from(number).unwrap();
        Self { client: http::client(), urls, next, random: 0x9e37_79b9_7f4a_7c15 ^ (number + 1) }
    }

    /// Returns true with a probability of `1 / times`.
    fn once_in(&mut self, times: u64) -> bool {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random.is_multiple_of(times)
    }

    /// Sends a request once. `None` if the peer is down or has no leader.
    fn post(&mut self, action: &str, body: &Value) -> Option<Value> {
        self.next = (self.next + 1) % self.urls.len();
        let request = self.client.post(format!("{}/{action}", self.urls[self.next])).body(body.to_string());
        let response = HttpResponse::of(&self.client, request).ok()?;
        assert!([200, 429, 503, 504].contains(&response.status), "{response}");
        (response.status == 200).then(|| response.json())
    }

    /// Repeats an acknowledgement until it is stored.
    fn acknowledge(&mut self, body: &Value) -> Value {
        hcube_tests::eventually("an acknowledgement", seconds(60), || self.post("acks", body))
    }
}

fn create_group(cluster: &LocalCluster, topic: &str, settings: &Value) -> Vec<String> {
    let path = format!("/v1/topics/{topic}/groups/workers");
    let _ = cluster.send_json(Method::PUT, 0, &path, settings).expect(201);
    cluster.endpoints().iter().map(|endpoint| format!("{endpoint}{path}")).collect()
}

/// Publishes jobs with the values `0..count`, in batches.
fn publish_jobs(cluster: &LocalCluster, topic: &str, count: u64, keys: Option<u64>) {
    const BATCH: u64 = 1_000;
    let url = format!("{}/v1/topics/{topic}/messages", cluster.endpoint(0));
    in_parallel("jobs", count / BATCH, |client, batch| {
        let mut body = String::new();
        for job in batch * BATCH..(batch + 1) * BATCH {
            match keys {
                Some(keys) => writeln!(body, r#"{{"value":"{job}","key":"{}"}}"#, job % keys).unwrap(),
                None => writeln!(body, r#"{{"value":"{job}"}}"#).unwrap(),
            }
        }
        retry_until_ok(client, BUSY_PAUSE, || {
            client.post(&url).header("content-type", "application/x-ndjson").body(body.clone())
        });
    });
}

/// Kills one peer after the other, always the leader of a partition, until `done`. Returns the number of kills.
fn kill_leaders(cluster: &LocalCluster, topic: &str, done: &AtomicBool) -> u64 {
    let mut kills = 0;
    while !done.load(Ordering::Relaxed) {
        let target = cluster.leader(topic, u16::try_from(kills % 4).unwrap());
        cluster.kill(target);
        sleep(Duration::from_millis(700));
        cluster.start(target);
        kills += 1;
        sleep(Duration::from_millis(700));
    }
    kills
}

#[test]
fn every_job_is_done_while_workers_and_peers_are_killed() {
    const JOBS: u64 = 200_000;
    let cluster = LocalCluster::up(5);
    cluster.create_topic("jobs", 4);
    publish_jobs(&cluster, "jobs", JOBS, None);
    let urls = &create_group(
        &cluster,
        "jobs",
        &json!({ "order": "none", "lease_ms": 2000, "attempts": 1000, "backoff_ms": [] }),
    );
    let counts: Vec<AtomicU64> =
        std::iter::repeat_with(AtomicU64::default).take(usize::try_from(JOBS).unwrap()).collect();
    let (left, crashes, done) = (AtomicU64::new(JOBS), AtomicU64::new(0), AtomicBool::new(false));
    let began = Instant::now();
    let work = |number| {
        let mut worker = Worker::new(urls, number);
        let mut finished = json!([]);
        while left.load(Ordering::Relaxed) > 0 || finished != json!([]) {
            assert!(began.elapsed() < seconds(120), "{} jobs are left", left.load(Ordering::Relaxed));
            let Some(pulled) = worker.post("pull", &json!({ "max": MAX, "wait": 500, "done": finished }))
            else {
                sleep(BUSY_PAUSE);
                continue;
            };
            finished = json!([]);
            for message in pulled["messages"].as_array().unwrap() {
                let job: usize = message["value"].as_str().unwrap().parse().unwrap();
                if counts[job].fetch_add(1, Ordering::Relaxed) == 0 {
                    left.fetch_sub(1, Ordering::Relaxed);
                }
            }
            if worker.once_in(50) {
                // The worker is killed, and replaced by another one.
                crashes.fetch_add(1, Ordering::Relaxed);
            } else if pulled["lease"].is_string() {
                finished = json!([pulled["lease"]]);
            }
        }
    };
    let kills = std::thread::scope(|scope| {
        let killer = scope.spawn(|| kill_leaders(&cluster, "jobs", &done));
        let workers: Vec<_> = (0..WORKERS).map(|number| scope.spawn(move || work(number))).collect();
        let ended: Vec<_> = workers.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        done.store(true, Ordering::Relaxed);
        let kills = killer.join().unwrap();
        ended.into_iter().for_each(|ended| ended.unwrap());
        kills
    });
    let repeated: u64 = counts.iter().map(|count| count.load(Ordering::Relaxed) - 1).sum();
    let crashes = crashes.into_inner();
    println!(
        "{JOBS} jobs in {:?}: {crashes} workers and {kills} peers killed, {repeated} jobs repeated",
        began.elapsed()
    );
    assert!(kills > 0 && crashes > 0);
    // A killed worker repeats what it had leased. With a peer, the requests of all workers may be lost.
    let repeated_max = MAX * (crashes + kills * 2 * WORKERS);
    assert!(repeated <= repeated_max, "{repeated} jobs were repeated, {repeated_max} can be explained");
    let state = cluster.get(0, "/v1/topics/jobs/groups/workers").expect(200).json();
    assert!(state["dead"] == 0 && state["expired"] == 0, "{state}");
}

/// What the workers of an ordered group have written for one partition. The lease is the fencing token.
#[derive(Default)]
struct Database {
    token: u64,
    offsets: Vec<u64>,
}

#[test]
fn ordered_jobs_are_applied_in_order_while_workers_stall_and_peers_are_killed() {
    const JOBS: u64 = 20_000;
    let cluster = LocalCluster::up(5);
    cluster.create_topic("events", 4);
    publish_jobs(&cluster, "events", JOBS, Some(50));
    let urls =
        &create_group(&cluster, "events", &json!({ "lease_ms": 1000, "attempts": 1000, "backoff_ms": [] }));
    let databases: Vec<Mutex<Database>> = std::iter::repeat_with(Mutex::default).take(4).collect();
    let done = AtomicBool::new(false);
    let began = Instant::now();
    let work = |number| {
        let mut worker = Worker::new(urls, number);
        while !done.load(Ordering::Relaxed) {
            assert!(began.elapsed() < seconds(120), "the group has not finished");
            let Some(pulled) = worker.post("pull", &json!({ "max": MAX, "wait": 500 })) else {
                sleep(BUSY_PAUSE);
                continue;
            };
            let Some(lease) = pulled["lease"].as_str() else { continue };
            let token: u64 = lease.split('-').nth(1).unwrap().parse().unwrap();
            for message in pulled["messages"].as_array().unwrap() {
                if worker.once_in(1000) {
                    // Longer than the lease. Then the worker continues, as if nothing had happened.
                    sleep(Duration::from_millis(1500));
                }
                let partition = usize::try_from(message["partition"].as_u64().unwrap()).unwrap();
                let mut database = databases[partition].lock().unwrap();
                if token >= database.token {
                    database.token = token;
                    database.offsets.push(message["offset"].as_u64().unwrap());
                }
            }
            worker.acknowledge(&json!({ "done": [lease] }));
        }
    };
    std::thread::scope(|scope| {
        let killer = scope.spawn(|| kill_leaders(&cluster, "events", &done));
        let workers: Vec<_> = (0..WORKERS).map(|number| scope.spawn(move || work(number))).collect();
        let is_finished = || {
            let response = HttpResponse::of(&cluster.client, cluster.client.get(&urls[0])).ok()?;
            (response.status == 200 && response.json()["lag"] == 0).then_some(())
        };
        let finished = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            hcube_tests::eventually("all jobs to be finished", seconds(120), is_finished);
        }));
        done.store(true, Ordering::Relaxed);
        workers.into_iter().for_each(|worker| worker.join().unwrap());
        println!("{JOBS} ordered jobs in {:?}, {} peers killed", began.elapsed(), killer.join().unwrap());
        finished.unwrap();
    });
    let mut keys = BTreeMap::new();
    for (partition, database) in databases.iter().enumerate() {
        let mut next = 0;
        let offsets = &database.lock().unwrap().offsets;
        for offset in offsets {
            assert!(*offset <= next, "partition {partition}: {offset} was applied before {next}");
            next = next.max(offset + 1);
        }
        keys.insert(partition, next);
    }
    assert_eq!(keys.values().sum::<u64>(), JOBS, "{keys:?}");
}
