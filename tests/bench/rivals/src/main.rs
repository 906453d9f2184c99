//! Compares hcube with NATS JetStream and Apache Kafka, both with and without a sync of every message.

mod hcube_kafka;
mod kafka;
mod kafka_client;
mod nats;

use anyhow::anyhow;
use clap::Parser as _;
use hcube_compare::compare::{compare, ours};
use hcube_compare::options::Options;
use hcube_compare::systems::hcube::Hcube;
use hcube_compare::systems::local::LocalLauncher;

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let mut contenders = ours(&options);
    let mut absent = Vec::new();
    let builds = [
        ("hcube-kafka", Some(options.hcube.clone())),
        ("hcube-kafka-tls", Some(options.hcube.clone())),
        ("hcube-kafka-baseline", options.baseline.clone()),
    ];
    for (name, program) in builds {
        let Some(program) = program else { continue };
        let clients = hcube_kafka::Librdkafka { linger_ms: options.kafka_linger_ms.to_string() };
        contenders.push(Box::new(Hcube {
            name,
            launcher: LocalLauncher { program, tls: name.ends_with("-tls") },
            clients,
        }));
    }
    for name in ["nats-default", "nats-sync"] {
        match &options.nats_server {
            Some(program) => contenders.push(Box::new(nats::Nats::new(name, program.clone()))),
            None => absent.push((name.into(), anyhow!("nats-server is not installed; set NATS_SERVER"))),
        }
    }
    for name in ["kafka-default", "kafka-sync", "kafka-tls"] {
        match &options.kafka_jars {
            Some(jars) => contenders.push(Box::new(kafka::Kafka::new(
                name,
                jars.clone(),
                options.kafka_linger_ms.to_string(),
            ))),
            None => absent.push((name.into(), anyhow!("Kafka is not installed; set KAFKA_JARS"))),
        }
    }
    compare(&options, contenders, absent)
}
