//! The thread of the coordinator of Kafka's consumer groups. Loading and assigning large groups must not delay the core.

use std::sync::Arc;
use std::sync::mpsc::Receiver;

use hcube_coordinator::Coordinator;
use hcube_metadata::Meta;
use hcube_protocol::Event;
use hcube_protocol::coordinator::CoordinatorInput;
use tokio::sync::watch;

use super::clock::Clock;
use crate::peer::inbox::{CoreInput, CoreSender};
use crate::peer::metrics::Metrics;

/// Runs until the core ends. Each message has the inputs of one turn of the core.
pub(super) fn run(
    mut coordinator: Coordinator,
    inputs: &Receiver<Vec<CoordinatorInput>>,
    meta: &watch::Receiver<Arc<Meta>>,
    core: &CoreSender,
    metrics: &Metrics,
) {
    let clock = Clock::start();
    while let Ok(mut batch) = inputs.recv() {
        batch.extend(inputs.try_iter().flatten());
        let meta = Arc::clone(&meta.borrow());
        let outputs = coordinator.handle(clock.now().mono_ms, &meta, batch);
        if !outputs.is_empty() {
            core.send(CoreInput::Events(outputs.into_iter().map(Event::Coordinator).collect()));
        }
        metrics.kafka_groups.set_memory(coordinator.bytes());
        coordinator.take_warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    }
}
