//! What the coordinators of a peer do without a request: they measure how far their groups are behind, and delete unused offsets.

use std::sync::Arc;
use std::time::Duration;

use hcube_api::Problem;
use tokio::time::{Instant, sleep};

use super::coordinator::{Coordinators, PARTITIONS, shard_of};
use crate::service::Service;
use crate::service::broker::BrokerClient;
use crate::service::caller::Caller;
use crate::service::phase::closed;

/// How often the metrics of groups are updated.
const METRICS_INTERVAL: Duration = Duration::from_secs(15);
/// How often the coordinators look for unused offsets.
const CLEANING_INTERVAL: Duration = Duration::from_secs(3600);
/// With many groups, the pause between two updates is this many times longer than an update.
const PAUSE_RATIO: u32 = 10;

impl Coordinators {
    /// Updates the metrics of the groups that this peer coordinates, and deletes unused offsets, until the server shuts down.
    pub(crate) async fn maintain(self: Arc<Self>, service: Arc<Service>) {
        let mut phases = service.phases.clone();
        let maintain = async {
            let mut pause = METRICS_INTERVAL;
            let mut next_cleaning = Instant::now() + CLEANING_INTERVAL;
            loop {
                sleep(pause).await;
                let begin = Instant::now();
                if let Ok(handle) = service.member() {
                    let caller = Arc::new(Caller::administrator());
                    let broker = BrokerClient { handle, timeout_ms: service.config.timeout_ms, caller };
                    if let Err(problem) = self.update_metrics(&service, &broker).await {
                        tracing::debug!(%problem, "the metrics of Kafka's consumer groups keep their values");
                    }
                    for coordinator in self.all(&broker).await {
                        if let Err(problem) = coordinator.expire_members().await {
                            tracing::debug!(%problem, "silent members of Kafka's consumer groups stay in the log");
                        }
                    }
                    if begin >= next_cleaning {
                        next_cleaning = begin + CLEANING_INTERVAL;
                        self.clean(&broker).await;
                    }
                }
                pause = METRICS_INTERVAL.max(PAUSE_RATIO * begin.elapsed());
            }
        };
        tokio::select! {
            () = maintain => {}
            () = closed(&mut phases) => {}
        }
    }

    async fn update_metrics(&self, service: &Service, broker: &BrokerClient) -> Result<(), Problem> {
        let partitions: Vec<u16> = led(broker).into_iter().map(|(partition, _)| partition).collect();
        let groups = self.describe_all(broker, &partitions, None).await?;
        service.node.metrics().kafka_groups.update(groups);
        Ok(())
    }

    async fn clean(&self, broker: &BrokerClient) {
        for (partition, now_ms) in led(broker) {
            // Without a certain time, nothing expires.
            let Some(now_ms) = now_ms else { continue };
            let cleaned = match self.at(broker, partition).await {
                Ok(coordinator) => coordinator.clean(now_ms).await,
                Err(problem) => Err(problem),
            };
            if let Err(problem) = cleaned {
                tracing::debug!(%problem, partition, "unused offsets of Kafka's consumer groups are kept");
            }
        }
    }
}

/// The partitions of the groups' log that this peer leads, with the time for deletions by age.
fn led(broker: &BrokerClient) -> Vec<(u16, Option<u64>)> {
    let view = broker.view();
    let led = |partition| {
        let status = view.status.shards.get(&shard_of(&view, partition)?)?;
        (status.leader == Some(view.status.node)).then_some((partition, status.retention_ms))
    };
    (0..PARTITIONS).filter_map(led).collect()
}
