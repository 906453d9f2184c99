//! hcube through its client crate.

use std::pin::Pin;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use hcube_client::api::groups::{GroupAcks, GroupOrder, LeaseId, PullGroup, PutGroup};
use hcube_client::api::messages::Start as From;
use hcube_client::{Client, Consumer, Name, Producer, Record};

use super::hcube::HcubeClients;
use super::local::LocalHypercube;
use crate::scale::Workload;
use crate::system::{Each, GroupKind, Mode, PublishClient, ReadClient, StartAt, WorkClient};

/// Messages in flight for maximum throughput. The producer's buffer limits their bytes.
const WINDOW: usize = 1 << 16;

/// The clients of the columns `hcube`, `hcube-tls` and `hcube-baseline`.
#[derive(Debug, Clone, Copy)]
pub struct ClientCrate;

impl HcubeClients for ClientCrate {
    type Publisher = HcubeProducers;
    type Reader = HcubeReader;
    type Worker = HcubeWorker;

    fn settings(&self) -> Vec<(String, String)> {
        vec![
            ("publishing".into(), "`Producer`, defaults; without a timer".into()),
            ("reading".into(), "`Consumer`, defaults".into()),
        ]
    }

    fn unsupported(&self, workload: Workload) -> Option<&'static str> {
        matches!(workload, Workload::W11 | Workload::W12).then_some("that client needs Kafka's protocol")
    }

    async fn publisher(
        &self,
        hypercube: &LocalHypercube,
        topics: &[String],
        _mode: Mode,
    ) -> Result<HcubeProducers> {
        let client = hypercube.connect()?;
        let mut producers = Vec::with_capacity(topics.len());
        for topic in topics {
            producers.push(client.producer(&topic.parse()?).build().await?);
        }
        Ok(HcubeProducers(producers))
    }

    async fn reader(&self, hypercube: &LocalHypercube, topic: &str, start: StartAt) -> Result<HcubeReader> {
        let from = match start {
            StartAt::Earliest => From::Earliest,
            StartAt::Latest => From::Latest,
        };
        Ok(HcubeReader(hypercube.connect()?.consumer(&topic.parse()?).from(from).build().await?))
    }

    async fn worker(&self, hypercube: &LocalHypercube, topic: &str, kind: GroupKind) -> Result<HcubeWorker> {
        let (client, topic, group) = (hypercube.connect()?, topic.parse()?, "workers".parse()?);
        let order = match kind {
            GroupKind::Queue => GroupOrder::None,
            GroupKind::Ordered => GroupOrder::Partition,
        };
        client.put_group(&topic, &group, &PutGroup { order, ..PutGroup::default() }).await?;
        Ok(HcubeWorker { client, topic, group, finished: Vec::new() })
    }
}

/// One producer for each topic.
#[derive(Debug)]
pub struct HcubeProducers(Vec<Producer>);

impl PublishClient for HcubeProducers {
    type Delivery = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

    fn window(&self, _payload_bytes: usize) -> usize {
        WINDOW
    }

    async fn enqueue(&self, topic: usize, payload: Bytes) -> Result<Self::Delivery> {
        let delivery = self.0[topic].enqueue(Record { value: payload, ..Record::default() }).await?;
        Ok(Box::pin(async move {
            delivery.await?;
            Ok(())
        }))
    }
}

/// A consumer that acknowledges messages with its next pull.
#[derive(Debug)]
pub struct HcubeWorker {
    client: Client,
    topic: Name,
    group: Name,
    finished: Vec<LeaseId>,
}

impl WorkClient for HcubeWorker {
    async fn work(&mut self, max: usize, wait: Duration, each: Each<'_>) -> Result<()> {
        let acks = GroupAcks { done: std::mem::take(&mut self.finished), ..GroupAcks::default() };
        let pull = PullGroup {
            max_bytes: 8 << 20,
            ..PullGroup::new(max.try_into()?, wait.as_millis().try_into()?, acks)
        };
        let leased = self.client.pull_group(&self.topic, &self.group, &pull).await?;
        leased.messages.iter().for_each(|message| each(&message.record.value));
        self.finished.extend(leased.lease);
        Ok(())
    }

    async fn finish(self) -> Result<()> {
        let acks = GroupAcks { done: self.finished, ..GroupAcks::default() };
        self.client.acknowledge(&self.topic, &self.group, &acks).await?;
        Ok(())
    }
}

#[derive(Debug)]
pub struct HcubeReader(Consumer);

impl ReadClient for HcubeReader {
    async fn read(&mut self, each: Each<'_>) -> Result<()> {
        self.0.next_chunk().await?.iter().for_each(|message| each(&message.record.value));
        Ok(())
    }
}
