//! Warms up a system before its first workload.
//!
//! Three JVMs need minutes of CPU time to compile their code. Under full load their compilers hardly get any, and Kafka runs
//! at a fraction of its speed. So the warm-up consists of light loads, and repeats them until the compilers are almost idle.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinSet;

use crate::load::closed_loop;
use crate::report::print_progress;
use crate::scale::{Span, Workload};
use crate::servers::WarmUp;
use crate::system::{Launcher, Mode, ReadClient as _, StartAt, System};
use crate::workloads::payloads;

const TOPICS: usize = 20;
/// Number of callers and of topics in each load of a cycle.
const LOADS: [(u64, usize); 3] = [(1, 1), (1, TOPICS), (64, TOPICS)];
/// Duration of each load.
const LOAD: Span = Span { warm: Duration::ZERO, measure: Duration::from_secs(2) };
/// Each reads another topic, so that all servers have readers.
const READERS: usize = 6;

/// Publishes and reads until the servers are warm.
///
/// # Errors
/// If a load fails, or they never stop compiling.
pub async fn run<L: Launcher>(launcher: &L, system: &L::System) -> Result<()> {
    let topics: Vec<String> = (0..TOPICS).map(|number| format!("warm-{number}")).collect();
    system.create_topics(&topics).await?;
    let publisher = Arc::new(system.publisher(&topics, Mode::Prompt).await?);
    let mut readers = JoinSet::<Result<()>>::new();
    let can_read = launcher.unsupported(Workload::W5).is_none();
    for topic in topics.iter().take(READERS).filter(|_| can_read) {
        let mut reader = system.reader(topic, StartAt::Latest).await?;
        readers.spawn(async move {
            loop {
                reader.read(&mut |_payload| {}).await?;
                // Readers that block would otherwise never notice that they were aborted.
                tokio::task::yield_now().await;
            }
        });
    }
    let mut warm_up = WarmUp::begin(system.servers());
    while !warm_up.is_complete()? {
        let mut rates = Vec::new();
        for (callers, topics) in LOADS {
            let topic_of = move |caller: u64, turn: u64| (caller + turn) as usize % topics;
            rates.push(closed_loop(&publisher, &payloads(), callers, LOAD, topic_of).await?.rate());
        }
        print_progress(&format!("{}: warming up: {rates:.0?} messages/s", launcher.name()));
    }
    if let Some(ended) = readers.try_join_next() {
        ended??;
    }
    readers.shutdown().await;
    Ok(())
}
