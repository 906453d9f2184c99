//! W5: one consumer reads a topic from the beginning. The number and a checksum of the messages are verified.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::{payloads, topic_with_publisher};
use crate::figures::Figure;
use crate::load::publish_all;
use crate::payload::{Payloads, head};
use crate::scale::WorkloadScale;
use crate::servers::WarmUp;
use crate::system::{Mode, ReadClient as _, StartAt, System};

/// Time limit for the next message.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How often the topic is read for one figure. The kernel reports CPU time in steps of 10 ms.
const PASSES: u64 = 3;

/// Returns messages per second, and the CPU time of the servers for each. The messages are in the page cache.
pub async fn run<S: System>(system: &S, scale: &WorkloadScale) -> Result<Vec<Figure>> {
    let publisher = topic_with_publisher(system, "w5", Mode::Batched).await?;
    let payloads = payloads();
    publish_all(&publisher, &payloads, scale.read_back).await?;
    drop(publisher);
    let mut warm_up = WarmUp::begin(system.servers());
    while !warm_up.is_complete()? {
        read_all(system, scale, &payloads).await?;
    }
    let before = system.servers().processor_seconds()?;
    let mut took = Duration::ZERO;
    for _ in 0..PASSES {
        took += read_all(system, scale, &payloads).await?;
    }
    let spent = system.servers().processor_seconds()? - before;
    let count = (PASSES * scale.read_back) as f64;
    Ok(vec![("w5", count / took.as_secs_f64()), ("w5-cpu", spent * 1e6 / count)])
}

async fn read_all<S: System>(system: &S, scale: &WorkloadScale, payloads: &Payloads) -> Result<Duration> {
    let mut reader = system.reader("w5", StartAt::Earliest).await?;
    let (mut count, mut sum) = (0_u64, 0_u64);
    let began = Instant::now();
    let mut progress = (0, began);
    while count < scale.read_back {
        reader
            .read(&mut |payload| {
                count += 1;
                sum = sum.wrapping_add(head(payload));
            })
            .await?;
        if count > progress.0 {
            progress = (count, Instant::now());
        }
        ensure!(progress.1.elapsed() < TIMEOUT, "{count} of {} messages were read", scale.read_back);
    }
    let took = began.elapsed();
    ensure!(count == scale.read_back, "{count} messages were read, {} published", scale.read_back);
    ensure!(sum == payloads.sum_of_heads(count), "other messages were read than published");
    Ok(took)
}
