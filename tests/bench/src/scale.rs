//! The list of workloads, and how long and how large they are.

use std::time::Duration;

use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Workload {
    /// One caller publishes a message at a time
    W1,
    /// 64 callers publish a message at a time to one topic
    W2,
    /// One publisher sends batches as fast as it can
    W3,
    /// 256 callers publish a message at a time to 100 topics
    W4,
    /// One consumer reads a topic from the beginning
    W5,
    /// 50 subscribers receive each message, at full speed and at 200 messages a second
    W6,
    /// `kill -9` of the leader during W2
    W7,
    /// Memory, CPU time while idle, and the time from the start to the first acknowledgement
    W8,
    /// W2 and W4 with 10,000 topics
    W9,
    /// Consumers share a topic and acknowledge each message
    W10,
    /// Kafka's Java producer publishes as fast as it can
    W11,
    /// 200 Java consumers commit after each message
    W12,
    /// One topic with 14 partitions at a fixed rate: CPU time of each of three servers, and of seven
    W13,
}

impl Workload {
    pub const ALL: [Self; 13] = [
        Self::W1,
        Self::W2,
        Self::W3,
        Self::W4,
        Self::W5,
        Self::W6,
        Self::W7,
        Self::W8,
        Self::W9,
        Self::W10,
        Self::W11,
        Self::W12,
        Self::W13,
    ];
}

/// Durations and sizes of the workloads.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct WorkloadScale {
    /// Each round measures every system once.
    pub rounds: u32,
    /// Warm-up of each measurement, in seconds.
    pub warm_s: f64,
    /// Duration of each measurement, in seconds.
    pub measure_s: f64,
    /// Messages read by W5.
    pub read_back: u64,
    /// Messages for each subscriber of W6 at full speed.
    pub live: u64,
    /// Duration of the second part of W6, at 200 messages per second.
    pub live_paced_s: f64,
    /// Topics that W13 measures one after the other.
    pub busy_topics: usize,
    /// Duration of the load on each of them, in seconds.
    pub busy_s: f64,
}

impl WorkloadScale {
    /// For published results.
    pub const FULL: Self = Self {
        rounds: 3,
        warm_s: 1.5,
        measure_s: 4.0,
        read_back: 1_000_000,
        live: 50_000,
        live_paced_s: 10.0,
        busy_topics: 3,
        busy_s: 4.0,
    };

    /// For a run of a few minutes.
    pub const QUICK: Self = Self {
        rounds: 1,
        warm_s: 1.0,
        measure_s: 2.0,
        read_back: 300_000,
        live: 10_000,
        live_paced_s: 3.0,
        busy_topics: 3,
        busy_s: 3.0,
    };

    pub fn span(&self) -> Span {
        Span { warm: Duration::from_secs_f64(self.warm_s), measure: Duration::from_secs_f64(self.measure_s) }
    }
}

/// Duration of a measurement. The warm-up fills caches, opens connections and lets JIT compilers work.
#[derive(Debug, Clone, Copy)]
pub struct Span {
    /// Warm-up, not counted.
    pub warm: Duration,
    pub measure: Duration,
}
