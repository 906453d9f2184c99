//! A local hypercube as a system, with any kind of clients.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, bail};

use super::local::{LocalHypercube, LocalLauncher};
use crate::scale::Workload;
use crate::servers::Servers;
use crate::system::{GroupKind, Launcher, Mode, PublishClient, ReadClient, StartAt, System, WorkClient};

/// One kind of clients of a hypercube. The methods are those of [`Launcher`] and [`System`].
pub trait HcubeClients: Clone + Send + Sync + 'static {
    type Publisher: PublishClient;
    type Reader: ReadClient;
    type Worker: WorkClient;

    /// Whether there is [`HcubeClients::partitioned_topic`].
    const HAS_PARTITIONED_TOPICS: bool = false;

    fn settings(&self) -> Vec<(String, String)>;

    fn unsupported(&self, workload: Workload) -> Option<&'static str>;

    fn publisher(
        &self,
        hypercube: &LocalHypercube,
        topics: &[String],
        mode: Mode,
    ) -> impl Future<Output = Result<Self::Publisher>> + Send;

    fn reader(
        &self,
        hypercube: &LocalHypercube,
        topic: &str,
        start: StartAt,
    ) -> impl Future<Output = Result<Self::Reader>> + Send;

    fn worker(
        &self,
        hypercube: &LocalHypercube,
        topic: &str,
        kind: GroupKind,
    ) -> impl Future<Output = Result<Self::Worker>> + Send;

    fn partitioned_topic(
        &self,
        _hypercube: &LocalHypercube,
        _topic: &str,
        _partitions: u16,
    ) -> impl Future<Output = Result<(Self::Publisher, Self::Reader)>> + Send {
        async { bail!("these clients use one partition only") }
    }
}

/// A column for hcube.
#[derive(Debug)]
pub struct Hcube<C> {
    pub name: &'static str,
    pub launcher: LocalLauncher,
    pub clients: C,
}

impl<C: HcubeClients> Launcher for Hcube<C> {
    type System = HcubeSystem<C>;

    fn name(&self) -> &'static str {
        self.name
    }

    fn settings(&self) -> Vec<(String, String)> {
        let tls = if self.launcher.tls { " --tls" } else { "" };
        let servers =
            format!("`hcube local up{tls}`, defaults: three replicas, acknowledged when synced on two");
        let mut settings = vec![("version".into(), self.launcher.version()), ("servers".into(), servers)];
        settings.extend(self.clients.settings());
        settings
    }

    fn unsupported(&self, workload: Workload) -> Option<&'static str> {
        let is_compared =
            matches!(workload, Workload::W1 | Workload::W2 | Workload::W3 | Workload::W5 | Workload::W6);
        if self.launcher.tls && !is_compared {
            return Some("TLS is measured for the rates of messages only");
        }
        self.clients.unsupported(workload)
    }

    fn has_partitioned_topics(&self) -> bool {
        C::HAS_PARTITIONED_TOPICS
    }

    async fn launch(&self, dir: &Path, peers: u16) -> Result<HcubeSystem<C>> {
        Ok(HcubeSystem { hypercube: self.launcher.start(dir, peers).await?, clients: self.clients.clone() })
    }
}

#[derive(Debug)]
pub struct HcubeSystem<C> {
    hypercube: LocalHypercube,
    clients: C,
}

impl<C: HcubeClients> System for HcubeSystem<C> {
    type Publisher = C::Publisher;
    type Reader = C::Reader;
    type Worker = C::Worker;

    fn servers(&self) -> &Servers {
        &self.hypercube.servers
    }

    fn kafka_hosts(&self) -> Option<String> {
        Some(self.hypercube.hosts().join(","))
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

    async fn publisher(&self, topics: &[String], mode: Mode) -> Result<C::Publisher> {
        self.clients.publisher(&self.hypercube, topics, mode).await
    }

    async fn reader(&self, topic: &str, start: StartAt) -> Result<C::Reader> {
        self.clients.reader(&self.hypercube, topic, start).await
    }

    async fn worker(&self, topic: &str, kind: GroupKind) -> Result<C::Worker> {
        self.clients.worker(&self.hypercube, topic, kind).await
    }

    fn has_ordered_groups(&self) -> bool {
        true
    }

    async fn partitioned_topic(&self, topic: &str, partitions: u16) -> Result<(C::Publisher, C::Reader)> {
        self.clients.partitioned_topic(&self.hypercube, topic, partitions).await
    }

    async fn grow(&mut self, servers: u16) -> Result<()> {
        self.hypercube.grow(servers).await
    }

    async fn leader(&self, topic: &str) -> Result<usize> {
        self.hypercube.leader(topic).await
    }
}
