//! W11 and W12: Kafka's Java clients with their defaults. They run in a process of their own, from the sources in `kafka`.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

use crate::figures::Figure;
use crate::payload::MESSAGE_BYTES;
use crate::scale::WorkloadScale;
use crate::system::System;

/// Relative to the repository, where `tests/bench/run` starts this program.
const SOURCES: &str = "tests/bench/kafka";
const TOPIC_PREFIX: &str = "w11-";
const TOPICS: usize = 100;
const CONSUMERS: usize = 200;
/// W12 is warmed up this many times longer than other workloads, until the JIT compilers have compiled the code of groups.
const GROUPS_WARM_RATIO: f64 = 40.0;

/// W11: messages per second and the 99th percentile of the latency, with one topic and with many.
pub async fn produce<S: System>(
    system: &S,
    scale: &WorkloadScale,
    jars: Option<&Path>,
) -> Result<Vec<Figure>> {
    let topics: Vec<String> = (0..TOPICS).map(|number| format!("{TOPIC_PREFIX}{number}")).collect();
    system.create_topics(&topics).await?;
    let arguments = format!("{TOPIC_PREFIX} {TOPICS} {MESSAGE_BYTES} {} {}", scale.warm_s, scale.measure_s);
    run(system, jars, "JavaProducer", &arguments, &["w11", "w11-p99", "w11-many", "w11-many-p99"]).await
}

/// W12: commits per second of consumers that commit after each message.
pub async fn commit<S: System>(
    system: &S,
    scale: &WorkloadScale,
    jars: Option<&Path>,
) -> Result<Vec<Figure>> {
    system.create_topics(&["w12".to_owned()]).await?;
    let arguments = format!("w12 {CONSUMERS} {} {}", GROUPS_WARM_RATIO * scale.warm_s, 2.0 * scale.measure_s);
    run(system, jars, "JavaCommitters", &arguments, &["w12"]).await
}

/// Runs a program with the servers as its first argument. It prints these figures in their order.
async fn run<S: System>(
    system: &S,
    jars: Option<&Path>,
    program: &str,
    arguments: &str,
    figures: &[&'static str],
) -> Result<Vec<Figure>> {
    let jars = jars.context("Kafka's client is not installed; set KAFKA_JARS")?;
    let hosts = system.kafka_hosts().context("the servers do not speak Kafka's protocol")?;
    let mut command = Command::new("java");
    command.arg("-cp").arg(jars.join("*")).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error");
    command.arg(format!("{SOURCES}/{program}.java")).arg(hosts).args(arguments.split(' '));
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await.context("cannot run java")?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8_lossy(&output.stdout);
    let values: Vec<f64> = printed.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    ensure!(values.len() == figures.len(), "{program} printed {printed:?}");
    Ok(figures.iter().copied().zip(values).collect())
}
