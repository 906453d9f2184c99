//! hcube through a client of Kafka, to compare both servers with the same client.

use anyhow::{Result, bail};
use hcube_compare::scale::Workload;
use hcube_compare::system::{GroupKind, Mode, StartAt};
use hcube_compare::systems::hcube::HcubeClients;
use hcube_compare::systems::local::LocalHypercube;

use crate::kafka::NoWorker;
use crate::kafka_client::{KafkaClients, KafkaPublisher, KafkaReader};

/// The clients of the columns that begin with `hcube-kafka`.
#[derive(Debug, Clone)]
pub struct Librdkafka {
    pub linger_ms: String,
}

impl Librdkafka {
    fn of(&self, hypercube: &LocalHypercube) -> Result<KafkaClients> {
        let security = match &hypercube.tls_dir {
            None => Vec::new(),
            Some(dir) => vec![
                ("security.protocol", "SASL_SSL".into()),
                ("ssl.ca.location", dir.join("ca.crt").display().to_string()),
                ("sasl.mechanism", "PLAIN".into()),
                ("sasl.username", "bench".into()),
                ("sasl.password", std::fs::read_to_string(dir.join("token"))?.trim().into()),
            ],
        };
        Ok(KafkaClients { hosts: hypercube.hosts().join(","), linger_ms: self.linger_ms.clone(), security })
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
        self.of(hypercube)?.publisher(topics, mode).await
    }

    async fn reader(&self, hypercube: &LocalHypercube, topic: &str, start: StartAt) -> Result<KafkaReader> {
        self.of(hypercube)?.reader(topic, start).await
    }

    async fn partitioned_topic(
        &self,
        hypercube: &LocalHypercube,
        topic: &str,
        partitions: u16,
    ) -> Result<(KafkaPublisher, KafkaReader)> {
        self.of(hypercube)?.partitioned_topic(topic, partitions).await
    }

    async fn worker(&self, _: &LocalHypercube, _topic: &str, _: GroupKind) -> Result<NoWorker> {
        bail!("librdkafka does not support share groups")
    }
}
