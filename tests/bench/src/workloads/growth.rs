//! W9: W2 and W4 with 10,000 topics, over their rates with one topic.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::timeout;

use super::{concurrent, many_topics};
use crate::figures::Figure;
use crate::report::print_progress;
use crate::scale::WorkloadScale;
use crate::system::{Mode, System};

const TOPICS: usize = 10_000;
/// Time limit for creating them.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The servers must have no topics yet.
pub async fn run<S: System>(system: &S, scale: &WorkloadScale, figures: &mut Vec<Figure>) -> Result<()> {
    let topics: Vec<String> = (0..TOPICS).map(|number| format!("w9-{number}")).collect();
    system.create_topics(&topics[..1]).await?;
    let few = rates(system, &topics[..1], scale).await?;
    timeout(TIMEOUT, system.create_topics(&topics[1..]))
        .await
        .context("the topics were not created in time")??;
    let many = rates(system, &topics, scale).await?;
    figures.extend([("w9-one", many[0] / few[0]), ("w9-all", many[1] / few[1]), ("w9", many[1])]);
    Ok(())
}

/// The rates of W2 to the first topic, and of W4 to all. Each topic has a message before.
async fn rates<S: System>(system: &S, topics: &[String], scale: &WorkloadScale) -> Result<[f64; 2]> {
    let to_all = many_topics::ready(system, topics).await?;
    let to_one = Arc::new(system.publisher(&topics[..1], Mode::Shared).await?);
    let one = concurrent::load::<S>(&to_one, scale).await?.rate();
    print_progress(&format!("one of {} topics: {one:.0} messages/s", topics.len()));
    let all = many_topics::load::<S>(&to_all, topics.len(), scale).await?.rate();
    print_progress(&format!("all of them: {all:.0} messages/s"));
    Ok([one, all])
}
