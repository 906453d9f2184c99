//! hcube through a client of Kafka, to compare both servers with the same client.

use anyhow::{Result, bail};
use hcube_compare::scale::Workload;
use hcube_compare::system::{GroupKind, Mode, StartAt};
use hcube_compare::systems::hcube::HcubeClients;
use hcube_compare::systems::local::LocalHypercube;

use crate::kafka::NoWorker;
use crate::kafka_client::{KafkaClients, KafkaPublisher, KafkaReader};

/// The clients of the columns `hcube-kafka` and `hcube-kafka-baseline`.
#[derive(Debug, Clone)]
pub struct Librdkafka {
    pub linger_ms: String,
}

impl Librdkafka {
    fn of(&self, hypercube: &LocalHypercube) -> KafkaClients {
        KafkaClients { hosts: hypercube.hosts().join(","), linger_ms: self.linger_ms.clone() }
    }
}

impl HcubeClients for Librdkafka {
    type Publisher = KafkaPublisher;
    type Reader = KafkaReader;
    type Worker = NoWorker;

    const HAS_PARTITIONED_TOPICS: bool = true;

    fn settings(&self) -> Vec<(String, String)> {
        vec![("clients".into(), "as for Kafka".into())]
    }

    fn unsupported(&self, workload: Workload) -> Option<&'static str> {
        matches!(workload, Workload::W8 | Workload::W9 | Workload::W10)
            .then_some("the servers are those of hcube")
    }

    async fn publisher(
        &self,
        hypercube: &LocalHypercube,
        topics: &[String],
        mode: Mode,
    ) -> Result<KafkaPublisher> {
        self.of(hypercube).publisher(topics, mode).await
    }

    async fn reader(&self, hypercube: &LocalHypercube, topic: &str, start: StartAt) -> Result<KafkaReader> {
        self.of(hypercube).reader(topic, start).await
    }

    async fn partitioned_topic(
        &self,
        hypercube: &LocalHypercube,
        topic: &str,
        partitions: u16,
    ) -> Result<(KafkaPublisher, KafkaReader)> {
        self.of(hypercube).partitioned_topic(topic, partitions).await
    }

    async fn worker(&self, _: &LocalHypercube, _topic: &str, _: GroupKind) -> Result<NoWorker> {
        bail!("librdkafka does not support share groups")
    }
}
