//! W11: Kafka's Java producer with its defaults. It runs in a process of its own, `kafka/JavaProducer.java`.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

use crate::figures::Figure;
use crate::payload::MESSAGE_BYTES;
use crate::scale::WorkloadScale;
use crate::system::System;

/// Relative to the repository, where `tests/bench/run` starts this program.
const PROGRAM: &str = "tests/bench/kafka/JavaProducer.java";
const TOPIC_PREFIX: &str = "w11-";
const TOPICS: usize = 100;
/// In the order in which the program prints them.
const FIGURES: [&str; 4] = ["w11", "w11-p99", "w11-many", "w11-many-p99"];

/// Returns messages per second and the 99th percentile of the latency, with one topic and with many.
pub async fn run<S: System>(system: &S, scale: &WorkloadScale, jars: Option<&Path>) -> Result<Vec<Figure>> {
    let jars = jars.context("Kafka's client is not installed; set KAFKA_JARS")?;
    let hosts = system.kafka_hosts().context("the servers do not speak Kafka's protocol")?;
    let topics: Vec<String> = (0..TOPICS).map(|number| format!("{TOPIC_PREFIX}{number}")).collect();
    system.create_topics(&topics).await?;
    let mut command = Command::new("java");
    command.arg("-cp").arg(jars.join("*")).args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", PROGRAM]);
    command.args([&hosts, TOPIC_PREFIX]);
    command.args([TOPICS, MESSAGE_BYTES].map(|number| number.to_string()));
    command.args([scale.warm_s, scale.measure_s].map(|seconds| seconds.to_string()));
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await.context("cannot run java")?;
    ensure!(output.status.success(), "{PROGRAM}: {}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8_lossy(&output.stdout);
    let values: Vec<f64> = printed.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    ensure!(values.len() == FIGURES.len(), "{PROGRAM} printed {printed:?}");
    Ok(FIGURES.into_iter().zip(values).collect())
}
