//! The command line.

use std::path::PathBuf;

use clap::Parser;

use crate::scale::{Workload, WorkloadScale};

/// Compares hcube with NATS JetStream and Apache Kafka on this machine.
#[derive(Debug, Clone, Parser)]
#[command(name = "tests/bench/run")]
pub struct Options {
    /// One round with fewer messages and shorter measurements (a few minutes)
    #[arg(long)]
    pub quick: bool,
    /// Systems to measure, separated by commas [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub systems: Vec<String>,
    /// Workloads to run, separated by commas [default: all; without w9 if --quick]
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub workloads: Vec<Workload>,
    /// Number of rounds. Each measures every system once, in another order
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: Option<u32>,
    /// Write the results as JSON
    #[arg(long, value_name = "FILE", env = "HCUBE_BENCH_JSON")]
    pub json: Option<PathBuf>,
    /// Write the figures into docs/benchmarks.md and README.md
    #[arg(long)]
    pub update_docs: bool,
    /// With --update-docs: take the figures from the JSON of an earlier run, without measuring
    #[arg(long, value_name = "FILE", requires = "update_docs")]
    pub from: Option<PathBuf>,
    /// The measured commit, for the JSON
    #[arg(long, value_name = "TEXT", env = "HCUBE_COMMIT", default_value = "")]
    pub commit: String,
    /// Do not measure the limits of the machine
    #[arg(long)]
    pub no_machine: bool,
    /// Keep the data of all servers in /dev/shm, so that no disk limits them
    #[arg(long, conflicts_with = "update_docs")]
    pub in_memory: bool,
    /// Path of the program hcube
    #[arg(long, env = "HCUBE_BIN", value_name = "FILE")]
    pub hcube: PathBuf,
    /// Path of another build of hcube, which is measured as the systems `hcube-baseline` and `hcube-kafka-baseline`
    #[arg(long, value_name = "FILE")]
    pub baseline: Option<PathBuf>,
    /// Path of the program nats-server
    #[arg(long, env = "NATS_SERVER", value_name = "FILE")]
    pub nats_server: Option<PathBuf>,
    /// Directory with Kafka's jars
    #[arg(long, env = "KAFKA_JARS", value_name = "DIR")]
    pub kafka_jars: Option<PathBuf>,
    /// `linger.ms` of Kafka's producer when several callers publish at once (W2, W4)
    #[arg(long, env = "KAFKA_LINGER_MS", value_name = "MS", default_value_t = 1.0)]
    pub kafka_linger_ms: f64,
}

impl Options {
    /// Durations and sizes of the workloads.
    pub fn scale(&self) -> WorkloadScale {
        let scale = if self.quick { WorkloadScale::QUICK } else { WorkloadScale::FULL };
        WorkloadScale { rounds: self.rounds.unwrap_or(scale.rounds), ..scale }
    }

    /// The selected workloads in order.
    pub fn chosen(&self) -> Vec<Workload> {
        let mut chosen = self.workloads.clone();
        if chosen.is_empty() {
            chosen = Workload::ALL.to_vec();
            chosen.retain(|workload| !self.quick || *workload != Workload::W9);
        }
        chosen.sort_unstable();
        chosen.dedup();
        chosen
    }
}
