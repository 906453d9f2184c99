//! W13: the CPU time of each server for one busy topic at a fixed rate, on three servers and after growing to seven.
//!
//! The topics take turns, and each figure is their median, because the spread of a topic can depend on its name.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::figures::{Figure, Spread};
use crate::payload::Payloads;
use crate::report::print_progress;
use crate::scale::WorkloadScale;
use crate::system::{PublishClient as _, ReadClient as _, System};

const PARTITIONS: u16 = 14;
const MESSAGE_BYTES: usize = 1024;
/// Leaves one of two cores free. On full cores, servers save CPU time because their batches grow.
const BYTES_PER_S: f64 = 10e6;
/// The publisher sends the messages that are due at this interval.
const INTERVAL: Duration = Duration::from_millis(2);
/// Time limit for the consumer after the last acknowledgement.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The metrics of each server, the busiest first.
const OF_THREE: [&str; 3] = ["w13-3-1", "w13-3-2", "w13-3-3"];
const OF_SEVEN: [&str; 7] = ["w13-7-1", "w13-7-2", "w13-7-3", "w13-7-4", "w13-7-5", "w13-7-6", "w13-7-7"];

/// Measures three servers, then seven. After an error, `figures` keeps the earlier results.
pub async fn run<S: System>(system: &mut S, scale: &WorkloadScale, figures: &mut Vec<Figure>) -> Result<()> {
    let topics: Vec<String> = (0..scale.busy_topics).map(|number| format!("w13-{number}")).collect();
    let three = measure_each(system, &topics, scale).await?;
    figures.extend(summary(&three, &OF_THREE, "w13-3-cpu"));
    system.grow(7).await.context("cannot add servers")?;
    let seven = measure_each(system, &topics, scale).await?;
    figures.extend(summary(&seven, &OF_SEVEN, "w13-7-cpu"));
    figures.push(("w13-relief", median(three.iter().zip(&seven).map(|(three, seven)| three[0] / seven[0]))));
    Ok(())
}

/// For each topic, the cores that each server uses, the busiest first.
async fn measure_each<S: System>(
    system: &S,
    topics: &[String],
    scale: &WorkloadScale,
) -> Result<Vec<Vec<f64>>> {
    let mut all = Vec::new();
    for topic in topics {
        let mut cores = measure(system, topic, scale).await.with_context(|| topic.clone())?;
        cores.sort_by(|a, b| b.total_cmp(a));
        all.push(cores);
    }
    Ok(all)
}

/// The CPU seconds of each server for a second of the load.
async fn measure<S: System>(system: &S, topic: &str, scale: &WorkloadScale) -> Result<Vec<f64>> {
    let (publisher, mut reader) = system.partitioned_topic(topic, PARTITIONS).await?;
    let publisher = Arc::new(publisher);
    let payloads = Payloads::new(MESSAGE_BYTES);
    let (counter, mut received) = watch::channel(0);
    let mut reading = JoinSet::<Result<()>>::new();
    reading.spawn(async move {
        let mut count = 0;
        loop {
            reader.read(&mut |_payload| count += 1).await?;
            counter.send_replace(count);
            // A reader that blocks would otherwise never notice that it was aborted.
            tokio::task::yield_now().await;
        }
    });
    let mut sent = 0;
    let mut load = async |seconds: f64| {
        sent += publish::<S>(&publisher, &payloads, seconds).await?;
        let all = timeout(TIMEOUT, received.wait_for(|count| *count >= sent)).await;
        anyhow::Ok(all.is_ok_and(|all| all.is_ok()))
    };
    let cpu =
        || system.servers().0.iter().map(|server| server.processor_seconds()).collect::<Result<Vec<_>>>();
    let is_warm = load(scale.warm_s).await?;
    let before = cpu()?;
    let began = Instant::now();
    let is_complete = is_warm && load(scale.busy_s).await?;
    let elapsed = began.elapsed().as_secs_f64();
    let seconds: Vec<f64> = cpu()?.iter().zip(before).map(|(after, before)| after - before).collect();
    if let Some(ended) = reading.try_join_next() {
        ended??;
    }
    reading.shutdown().await;
    ensure!(is_complete, "the consumer has not received all messages");
    print_progress(&format!("{topic}: in {elapsed:.1} s, CPU seconds of each server: {seconds:.2?}"));
    Ok(seconds.iter().map(|seconds| seconds / scale.busy_s).collect())
}

/// Publishes at the fixed rate to the partitions in turn. Returns the number of messages once all are acknowledged.
async fn publish<S: System>(publisher: &Arc<S::Publisher>, payloads: &Payloads, seconds: f64) -> Result<u64> {
    let per_s = BYTES_PER_S / MESSAGE_BYTES as f64;
    let count = (seconds * per_s) as u64;
    let (sender, mut deliveries) = mpsc::channel(publisher.window(MESSAGE_BYTES));
    let feed = async move {
        let began = Instant::now();
        for number in 0..count {
            let due = began + Duration::from_secs_f64(number as f64 / per_s);
            if due > Instant::now() {
                sleep_until(due + INTERVAL).await;
            }
            let partition = (number % u64::from(PARTITIONS)) as usize;
            if sender.send(publisher.enqueue(partition, payloads.get(number)).await?).await.is_err() {
                break;
            }
        }
        anyhow::Ok(())
    };
    let acknowledge = async move {
        while let Some(delivery) = deliveries.recv().await {
            delivery.await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(feed, acknowledge)?;
    Ok(count)
}

/// The share of a core for each rank, in percent, and the CPU time of all servers for each byte, in nanoseconds.
fn summary(topics: &[Vec<f64>], ranks: &[&'static str], per_byte: &'static str) -> Vec<Figure> {
    let of_rank = |(rank, name): (usize, &&'static str)| {
        (*name, 100.0 * median(topics.iter().map(|cores| cores[rank])))
    };
    let mut figures: Vec<Figure> = ranks.iter().enumerate().map(of_rank).collect();
    figures.push((per_byte, median(topics.iter().map(|cores| cores.iter().sum())) * 1e9 / BYTES_PER_S));
    figures
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    Spread::of(&values.collect::<Vec<_>>()).map_or(f64::NAN, |spread| spread.median)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::METRICS;

    #[test]
    fn figures_are_medians_of_the_topics_and_are_in_the_report() {
        let topics = [vec![0.75, 0.5, 0.25], vec![0.5, 0.25, 0.0], vec![1.0, 1.0, 1.0]];
        let figures = summary(&topics, &OF_THREE, "w13-3-cpu");
        assert_eq!(figures, [("w13-3-1", 75.0), ("w13-3-2", 50.0), ("w13-3-3", 25.0), ("w13-3-cpu", 150.0)]);
        assert!(
            OF_THREE.iter().chain(&OF_SEVEN).all(|name| METRICS.iter().any(|metric| metric.name == *name))
        );
    }
}
