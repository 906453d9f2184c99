//! Producers that publish numbered records at a constant rate, and record the acknowledgements.

use std::sync::Arc;
use std::time::Instant;

use hcube_client::{Client, Producer, Record};
use hcube_core::topic::Name;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::history::{AckedRecord, PartitionKey, RecordId};
use super::kafka::KafkaProducer;
use super::load_state::{DELIVERY_TIMEOUT, LoadResult, LoadState, TICK, VALUE_BYTES};

/// The running producers. Dropping it stops them.
pub struct Load {
    state: Arc<LoadState>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

/// Configuration of one producer.
pub struct LoadProducer {
    pub client: Client,
    /// Number of the topic.
    pub topic: u16,
    /// Name of the topic.
    pub name: Name,
    pub partitions: u16,
    /// Records per second.
    pub rate: f64,
}

impl Load {
    /// Starts the producers.
    pub fn start(
        parts: impl IntoIterator<Item = LoadProducer>,
        kafka: impl IntoIterator<Item = KafkaProducer>,
        begun: Instant,
    ) -> Self {
        let state = Arc::new(LoadState::new(begun));
        let stop = watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        for part in parts {
            tasks.spawn(part.run(Arc::clone(&state), stop.subscribe()));
        }
        for part in kafka {
            tasks.spawn(part.run(Arc::clone(&state), stop.subscribe()));
        }
        Self { state, stop, tasks }
    }

    /// Number of acknowledged records per partition.
    pub fn ends(&self) -> Vec<(PartitionKey, u64)> {
        let published = self.state.published();
        let count = |key: &PartitionKey| published.acks.get(key).map_or(0, Vec::len) as u64;
        published.acks.keys().map(|key| (*key, count(key))).collect()
    }

    /// Stops the producers and waits for the outcome of every record.
    pub async fn finish(mut self) -> LoadResult {
        let ended_ms = self.state.now_ms();
        self.stop.send_replace(true);
        while self.tasks.join_next().await.is_some() {}
        let mut published = std::mem::take(&mut *self.state.published());
        published.ended_ms = ended_ms;
        published
    }
}

impl LoadProducer {
    async fn run(self, state: Arc<LoadState>, mut stop: watch::Receiver<bool>) {
        let mut outcomes = JoinSet::new();
        while !*stop.borrow() {
            let producer = tokio::select! {
                built = self.producer() => built,
                _ = stop.changed() => break,
            };
            let Ok(producer) = producer.inspect_err(|why| state.fail(why.clone(), 0)) else {
                tokio::time::sleep(TICK * 10).await;
                continue;
            };
            self.publish(&producer, &state, &mut stop, &mut outcomes).await;
            // Close waits for pending records. Their outcomes are recorded one by one.
            let _ = producer.close().await;
        }
        while outcomes.join_next().await.is_some() {}
    }

    async fn producer(&self) -> Result<Producer, String> {
        let builder = self.client.producer(&self.name).delivery_timeout(DELIVERY_TIMEOUT);
        builder.build().await.map_err(|error| error.to_string())
    }

    /// Publishes until it is stopped or a partition rejects a record.
    async fn publish(
        &self,
        producer: &Producer,
        state: &Arc<LoadState>,
        stop: &mut watch::Receiver<bool>,
        outcomes: &mut JoinSet<()>,
    ) {
        let number_of = state.new_producer();
        let mut numbers = vec![0u64; usize::from(self.partitions)];
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut due, mut partition) = (0.0, 0u16);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = stop.changed() => return,
            }
            while outcomes.try_join_next().is_some() {}
            due += self.rate * TICK.as_secs_f64();
            while due >= 1.0 {
                due -= 1.0;
                partition = (partition + 1) % self.partitions;
                let number = &mut numbers[usize::from(partition)];
                let id = RecordId { producer: number_of, number: *number };
                *number += 1;
                let record = Record { value: id.to_value(VALUE_BYTES).into(), ..Record::default() };
                let key = PartitionKey { topic: self.topic, partition };
                match producer.enqueue_to(partition, record).await {
                    Ok(delivery) => {
                        state.count_sent();
                        let state = Arc::clone(state);
                        outcomes.spawn(async move {
                            match delivery.await {
                                Ok(ack) => {
                                    state.acknowledge(AckedRecord { id, key, offset: Some(ack.offset) })
                                }
                                Err(error) => state.fail(format!("{key}: {id}: {error}"), 1),
                            }
                        });
                    }
                    Err(error) => return state.fail(format!("{key}: {id}: {error}"), 0),
                }
            }
        }
    }
}
