//! W6: one publisher and 50 live subscribers, at full speed and at 200 messages per second.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

use super::{payloads, topic_with_publisher};
use crate::figures::Figure;
use crate::load::{publish_all, publish_each};
use crate::payload::{Payloads, head};
use crate::scale::WorkloadScale;
use crate::system::{Mode, PublishClient, ReadClient as _, StartAt, System};

/// Each subscriber receives every message.
const SUBSCRIBERS: usize = 50;
/// Messages per second of the second part.
const PACE: u64 = 200;
/// Time limit for the slowest subscriber.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Upper limit of the latency histogram, in nanoseconds.
const LATENCY_MAX_NS: u64 = 120_000_000_000;
/// Messages for the warm-up.
const WARM: u64 = 100;

/// Returns deliveries per second at full speed, and delivery latencies at 200 messages per second.
pub async fn run<S: System>(system: &S, scale: &WorkloadScale) -> Result<Vec<Figure>> {
    let (rate, cpu_us) = full_speed(system, scale.live).await.context("at full speed")?;
    let messages = (scale.live_paced_s * PACE as f64) as u64;
    let latencies = paced(system, messages).await.context("at 200 messages per second")?;
    let ms = |share| latencies.value_at_quantile(share) as f64 / 1e6;
    Ok(vec![("w6", rate), ("w6-cpu", cpu_us), ("w6-p50", ms(0.5)), ("w6-p99", ms(0.99))])
}

/// Deliveries per second, and the CPU time of the servers for each in microseconds.
async fn full_speed<S: System>(system: &S, messages: u64) -> Result<(f64, f64)> {
    let publisher = topic_with_publisher(system, "w6-full", Mode::Batched).await?;
    let payloads = payloads();
    let expected = payloads.sum_of_heads(messages);
    let mut subscribers = JoinSet::new();
    for _ in 0..SUBSCRIBERS {
        let mut reader = system.reader("w6-full", StartAt::Latest).await?;
        subscribers.spawn(async move {
            let (mut count, mut sum) = (0, 0_u64);
            while count < messages {
                let each = &mut |payload: &[u8]| {
                    count += 1;
                    sum = sum.wrapping_add(head(payload));
                };
                reader.read(each).await?;
            }
            ensure!(
                count == messages && sum == expected,
                "a subscriber got {count} of {messages} messages, or others"
            );
            Ok(Instant::now())
        });
    }
    let before = system.servers().processor_seconds()?;
    let began = Instant::now();
    publish_all(&publisher, &payloads, messages).await?;
    let mut last = began;
    while let Some(ended) = timeout(TIMEOUT, subscribers.join_next())
        .await
        .context("a subscriber did not receive all messages")?
    {
        last = last.max(ended??);
    }
    let deliveries = (messages * SUBSCRIBERS as u64) as f64;
    let spent = system.servers().processor_seconds()? - before;
    Ok((deliveries / (last - began).as_secs_f64(), spent * 1e6 / deliveries))
}

/// Latencies from `enqueue` to delivery, in nanoseconds.
async fn paced<S: System>(system: &S, messages: u64) -> Result<Histogram<u64>> {
    let publisher = topic_with_publisher(system, "w6-paced", Mode::Prompt).await?;
    let origin = Instant::now();
    let mut subscribers = JoinSet::new();
    let (awake, mut all_awake) = mpsc::unbounded_channel();
    for _ in 0..SUBSCRIBERS {
        let mut reader = system.reader("w6-paced", StartAt::Latest).await?;
        let awake = awake.clone();
        subscribers.spawn(async move {
            let mut latencies = Histogram::<u64>::new_with_max(LATENCY_MAX_NS, 3)?;
            let mut count = 0;
            while count < WARM + messages {
                let each = &mut |payload: &[u8]| {
                    count += 1;
                    if count == WARM {
                        // The channel is closed if the publisher has failed.
                        let _ = awake.send(());
                    }
                    if count > WARM {
                        latencies.saturating_record(nanoseconds(origin).saturating_sub(head(payload)));
                    }
                };
                reader.read(each).await?;
            }
            ensure!(count == WARM + messages, "a subscriber got {count} of {messages} messages");
            anyhow::Ok(latencies)
        });
    }
    let payloads = payloads();
    let warm = payloads.clone();
    publish_each(&publisher, WARM, move |_| warm.with_head(nanoseconds(origin))).await?;
    for _ in 0..SUBSCRIBERS {
        timeout(TIMEOUT, all_awake.recv()).await.context("a subscriber received nothing")?;
    }
    publish_paced(&publisher, &payloads, messages, origin).await?;
    let mut all = Histogram::<u64>::new_with_max(LATENCY_MAX_NS, 3)?;
    while let Some(ended) = timeout(TIMEOUT, subscribers.join_next())
        .await
        .context("a subscriber did not receive all messages")?
    {
        all.add(&ended??)?;
    }
    Ok(all)
}

async fn publish_paced<P: PublishClient>(
    publisher: &Arc<P>,
    payloads: &Payloads,
    messages: u64,
    origin: Instant,
) -> Result<()> {
    let began = tokio::time::Instant::now();
    let mut deliveries = JoinSet::new();
    for number in 0..messages {
        sleep_until(began + Duration::from_micros(number * 1_000_000 / PACE)).await;
        deliveries.spawn(publisher.enqueue(0, payloads.with_head(nanoseconds(origin))).await?);
    }
    while let Some(ended) = deliveries.join_next().await {
        ended??;
    }
    Ok(())
}

fn nanoseconds(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX)
}
