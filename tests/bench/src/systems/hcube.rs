//! hcube through its client crate.

use std::path::Path;
use std::pin::Pin;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use hcube_client::api::groups::{GroupAcks, GroupOrder, LeaseId, PullGroup, PutGroup};
use hcube_client::api::messages::Start as From;
use hcube_client::{Client, Consumer, Name, Producer, Record};

use super::local::{LocalHypercube, LocalLauncher};
use crate::scale::Workload;
use crate::servers::Servers;
use crate::system::{
    Each, GroupKind, Launcher, Mode, PublishClient, ReadClient, StartAt, System, WorkClient,
};

/// Messages in flight for maximum throughput. The producer's buffer limits their bytes.
const WINDOW: usize = 1 << 16;

/// The columns `hcube`, `hcube-tls` and `hcube-baseline`.
#[derive(Debug)]
pub struct Hcube {
    pub name: &'static str,
    pub launcher: LocalLauncher,
}

impl Launcher for Hcube {
    type System = HcubeSystem;

    fn name(&self) -> &'static str {
        self.name
    }

    fn settings(&self) -> Vec<(String, String)> {
        vec![
            ("version".into(), self.launcher.version()),
            (
                "servers".into(),
                format!(
                    "`hcube local up{}`, defaults: three replicas, acknowledged when synced on two",
                    if self.launcher.tls { " --tls" } else { "" }
                ),
            ),
            ("publishing".into(), "`Producer`, defaults; without a timer".into()),
            ("reading".into(), "`Consumer`, defaults".into()),
        ]
    }

    fn unsupported(&self, workload: Workload) -> Option<&'static str> {
        let is_compared =
            matches!(workload, Workload::W1 | Workload::W2 | Workload::W3 | Workload::W5 | Workload::W6);
        (self.launcher.tls && !is_compared).then_some("TLS is measured for the rates of messages only")
    }

    async fn launch(&self, dir: &Path, peers: u16) -> Result<HcubeSystem> {
        Ok(HcubeSystem { hypercube: self.launcher.start(dir, peers).await? })
    }
}

#[derive(Debug)]
pub struct HcubeSystem {
    hypercube: LocalHypercube,
}

impl System for HcubeSystem {
    type Publisher = HcubeProducers;
    type Reader = HcubeReader;
    type Worker = HcubeWorker;

    fn servers(&self) -> &Servers {
        &self.hypercube.servers
    }

    fn started(&self) -> Instant {
        self.hypercube.started
    }

    async fn create_topics(&self, names: &[String]) -> Result<()> {
        self.hypercube.create_topics(names).await
    }

    async fn check_settings(&self) -> Result<()> {
        // hcube has no setting that weakens durability.
        Ok(())
    }

    async fn publisher(&self, topics: &[String], _mode: Mode) -> Result<HcubeProducers> {
        let client = self.hypercube.connect()?;
        let mut producers = Vec::with_capacity(topics.len());
        for topic in topics {
            producers.push(client.producer(&topic.parse()?).build().await?);
        }
        Ok(HcubeProducers(producers))
    }

    async fn reader(&self, topic: &str, start: StartAt) -> Result<HcubeReader> {
        let from = match start {
            StartAt::Earliest => From::Earliest,
            StartAt::Latest => From::Latest,
        };
        Ok(HcubeReader(self.hypercube.connect()?.consumer(&topic.parse()?).from(from).build().await?))
    }

    async fn worker(&self, topic: &str, kind: GroupKind) -> Result<HcubeWorker> {
        let (client, topic, group) = (self.hypercube.connect()?, topic.parse()?, "workers".parse()?);
        let order = match kind {
            GroupKind::Queue => GroupOrder::None,
            GroupKind::Ordered => GroupOrder::Partition,
        };
        client.put_group(&topic, &group, &PutGroup { order, ..PutGroup::default() }).await?;
        Ok(HcubeWorker { client, topic, group, finished: Vec::new() })
    }

    fn has_ordered_groups(&self) -> bool {
        true
    }

    async fn leader(&self, topic: &str) -> Result<usize> {
        self.hypercube.leader(topic).await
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
