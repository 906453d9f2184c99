//! The last step of the demo: a peer joins and leaves again, while the feed is published once more.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::ensure;
use hcube_api::messages::ParsedMessage;
use hcube_api::topics::{CreateTopic, Partitions};
use hcube_client::Client;
use hcube_core::ids::Vertex;
use hcube_core::topic::Name;
use hcube_local::fleet::{Fleet, PEERS_MAX, RESIZE_INTERVAL, StepOutcome};

use super::audit::{AuditResult, RecordPosition, audit};
use super::scenario::{PARTITIONS, read_all};
use super::{DemoReport, client_at, feed};

/// The feed lasts half a minute at this pace.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(120);

pub async fn run(fleet: &mut Fleet, report: &mut DemoReport<'_>) -> anyhow::Result<()> {
    let events = &feed::events();
    let topic: Name = "replay".parse()?;
    let client = client_at(fleet, Vertex(0))?;
    client
        .create_topic(
            &topic,
            &CreateTopic { partitions: Partitions::try_from(PARTITIONS)?, ..CreateTopic::default() },
        )
        .await?;
    report.section(format_args!(
        "Growing and shrinking the hypercube, while the feed is published to {topic}"
    ))?;
    let is_done = Cell::new(false);
    let scale = async {
        let has_room = fleet.cube().peers() < PEERS_MAX;
        for grows in [has_room, !has_room] {
            if grows {
                fleet.grow(1).await?
            } else {
                fleet.shrink(1)?
            };
            finish_resize(fleet, report).await?;
        }
        is_done.set(true);
        Ok(())
    };
    let (positions, ()) = tokio::try_join!(publish(&client, &topic, events, &is_done), scale)?;
    let read = read_all(&client, &topic).await?;
    let result = audit(&events[..positions.len()], &positions, &read);
    report.check(
        result == AuditResult::default(),
        format!("{} events published meanwhile, {}", positions.len(), result.describe()),
    )
}

async fn finish_resize(fleet: &mut Fleet, report: &DemoReport<'_>) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        match fleet.step().await? {
            StepOutcome::Finished => break,
            StepOutcome::Done(_) => {}
            StepOutcome::Waiting { goal, .. } => {
                ensure!(begun.elapsed() < TIMEOUT, "timed out while waiting for {goal}");
                tokio::time::sleep(RESIZE_INTERVAL).await;
            }
        }
    }
    let cube = fleet.cube();
    report.detail(format_args!(
        "{} peers in {} dimensions after {:.1} s",
        cube.peers(),
        cube.dimension(),
        begun.elapsed().as_secs_f64()
    ))
}

/// Returns the positions of the events that were published before the scaling was done.
async fn publish(
    client: &Client,
    topic: &Name,
    events: &[ParsedMessage],
    is_done: &Cell<bool>,
) -> anyhow::Result<Vec<Option<RecordPosition>>> {
    let producer = client.producer(topic).build().await?;
    let mut deliveries = Vec::new();
    for event in events.iter().take_while(|_| !is_done.get()) {
        deliveries.push(producer.enqueue(event.record.clone()).await?);
        tokio::time::sleep(PUBLISH_INTERVAL).await;
    }
    let mut positions = Vec::new();
    for delivery in deliveries {
        let ack = delivery.await?;
        positions.push(Some((ack.partition, ack.offset)));
    }
    Ok(positions)
}
