//! A publisher and a subscriber that keep all slots busy, and measure the time from one to the other.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::netns::NetnsCluster;
use crate::program::run;
use crate::wait::{eventually, seconds};

const KEYS: usize = 100;
const INTERVAL: Duration = Duration::from_millis(20);
/// Longer than a packet.
const VALUE_BYTES: usize = 2_000;

#[derive(Debug, Default)]
struct TrafficLog {
    sent: Vec<Instant>,
    /// The number and the delay of each message.
    received: Vec<(usize, Duration)>,
    is_stopped: bool,
}

/// Two commands, which are killed when this is dropped.
#[derive(Debug)]
pub struct SteadyTraffic {
    log: Arc<Mutex<TrafficLog>>,
    commands: [Child; 2],
}

impl SteadyTraffic {
    /// Creates a topic, and uses it with hcube's own client.
    #[must_use]
    pub fn start(cluster: &NetnsCluster, topic: &str) -> Self {
        let publish = cluster.command(&["publish", topic, "--format", "lines", "-K:"]);
        Self::run(cluster, topic, publish, cluster.command(&["subscribe", topic, "--follow"]))
    }

    /// The same with librdkafka, and the timeout that the manual recommends.
    #[must_use]
    pub fn start_with_kcat(cluster: &NetnsCluster, topic: &str) -> Self {
        let kcat = |options: &[&str]| {
            let mut command = Command::new("kcat");
            let brokers = cluster.endpoints().join(",").replace("http://", "");
            command
                .args(["-b", &brokers, "-t", topic, "-qE", "-Xsocket.timeout.ms=5000", "-Xlog_level=0"])
                .args(options);
            command
        };
        Self::run(
            cluster,
            topic,
            kcat(&["-P", "-K:", "-Xenable.idempotence=true"]),
            kcat(&["-Cu", "-o", "beginning"]),
        )
    }

    fn run(cluster: &NetnsCluster, topic: &str, mut publish: Command, mut subscribe: Command) -> Self {
        let _ = run(cluster.command(&["topic", "create", topic, "--partitions", "16"])).ok();
        let commands =
            [publish.stdin(Stdio::piped()).stdout(Stdio::null()), subscribe.stdout(Stdio::piped())];
        let mut traffic = Self {
            log: Arc::default(),
            commands: commands.map(|command| command.spawn().expect("a client")),
        };
        let mut input = traffic.commands[0].stdin.take().expect("stdin is piped");
        let log = Arc::clone(&traffic.log);
        std::thread::spawn(move || {
            for number in 0.. {
                match &mut *lock(&log) {
                    TrafficLog { is_stopped: true, .. } => return,
                    TrafficLog { sent, .. } => sent.push(Instant::now()),
                }
                if input.write_all(format!("{}:{number:0VALUE_BYTES$}\n", number % KEYS).as_bytes()).is_err()
                {
                    return;
                }
                std::thread::sleep(INTERVAL);
            }
        });
        let output = traffic.commands[1].stdout.take().expect("stdout is piped");
        let log = Arc::clone(&traffic.log);
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let number: usize = line.parse().expect("a published value");
                let TrafficLog { sent, received, .. } = &mut *lock(&log);
                received.push((number, sent[number].elapsed()));
            }
        });
        traffic.wait_for_progress();
        traffic
    }

    /// Waits until a new message of each key has arrived, and all earlier ones. Returns the longest delay of the new ones.
    #[track_caller]
    pub fn wait_for_progress(&self) -> Duration {
        let sent = lock(&self.log).sent.len();
        self.wait_for(sent, sent + KEYS)
    }

    /// Checks that each message has arrived once, and in the order of its key. Returns the longest delay, without the start.
    #[track_caller]
    pub fn finish(self) -> Duration {
        lock(&self.log).is_stopped = true;
        let sent = lock(&self.log).sent.len();
        let longest = self.wait_for(KEYS, sent);
        let mut next: Vec<usize> = (0..KEYS).collect();
        for (number, _) in &lock(&self.log).received {
            assert_eq!(*number, next[number % KEYS], "a message is lost, doubled or out of order");
            next[number % KEYS] += KEYS;
        }
        longest
    }

    #[track_caller]
    fn wait_for(&self, measured_from: usize, end: usize) -> Duration {
        eventually(&format!("the first {end} messages"), seconds(120), || {
            let log = lock(&self.log);
            let received = log.received.iter().filter(|(number, _)| *number < end);
            let delays =
                received.clone().filter(|(number, _)| *number >= measured_from).map(|(_, delay)| *delay);
            (received.count() >= end).then(|| delays.max().unwrap_or_default())
        })
    }
}

impl Drop for SteadyTraffic {
    fn drop(&mut self) {
        for command in &mut self.commands {
            // It may have ended already.
            let _ = command.kill();
            let _ = command.wait();
        }
    }
}

fn lock(log: &Mutex<TrafficLog>) -> MutexGuard<'_, TrafficLog> {
    log.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
