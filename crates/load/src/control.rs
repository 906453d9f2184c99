//! Messages between the command and its pods. They travel through a topic, so the command needs no right to read logs.
//!
//! Each pod reports that it is ready. Then the command sends one [`BenchLoad`](crate::clients::BenchLoad) after the other, and each pod
//! reports its result.

use hcube_api::Code;
use hcube_api::messages::{PullQuery, Start};
use hcube_api::topics::{CreateTopic, Partitions};
use hcube_client::{Client, Error, Name, Record};
use hcube_core::record::BatchProducer;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::clients::BenchResult;

/// Partition of the control topic with the messages of the command.
const LOADS: u16 = 0;
/// Partition with the messages of the pods.
const REPORTS: u16 = 1;
/// How long [`ControlChannel::receive`] waits for a message, in milliseconds.
const WAIT_MS: u32 = 1000;

/// A message of a pod.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PodReport {
    /// Index of the pod.
    pub pod: u16,
    /// The result of the last load. `None` before the first one.
    pub result: Option<BenchResult>,
}

/// The topics of a run.
#[derive(Debug, Clone)]
pub struct RunTopics {
    /// Has the messages of the benchmark.
    pub load: Name,
    /// Has the messages between the command and its pods.
    pub control: Name,
}

impl RunTopics {
    /// The topics of the run with this name.
    ///
    /// # Errors
    /// If topics cannot have such a name.
    pub fn of(run: &str) -> anyhow::Result<Self> {
        Ok(Self { load: format!("{run}-load").parse()?, control: format!("{run}-control").parse()? })
    }

    /// Creates both topics. The pods wait for the second one.
    ///
    /// # Errors
    /// If the hypercube refuses a topic.
    pub async fn create(&self, client: &Client, partitions: u16) -> anyhow::Result<()> {
        for (topic, count) in [(&self.load, partitions), (&self.control, 2)] {
            let settings = CreateTopic { partitions: Partitions::try_from(count)?, ..CreateTopic::default() };
            client.create_topic(topic, &settings).await?;
        }
        Ok(())
    }

    /// Deletes the topics that exist.
    ///
    /// # Errors
    /// If a topic may still exist.
    pub async fn delete(&self, client: &Client) -> Result<(), Error> {
        let delete = async |topic| match client.delete_topic(topic).await {
            Err(error) if error.code() == Some(Code::UnknownTopic) => Ok(()),
            result => result,
        };
        let (load, control) = tokio::join!(delete(&self.load), delete(&self.control));
        load.and(control)
    }
}

/// Whether a request has failed because a topic of the run does not exist.
pub fn is_unknown_topic(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Error>().and_then(Error::code) == Some(Code::UnknownTopic)
}

/// One end of the control topic.
#[derive(Debug)]
pub struct ControlChannel {
    client: Client,
    topic: Name,
    producer: BatchProducer,
    outgoing: u16,
    incoming: PullQuery,
}

impl ControlChannel {
    /// The end that sends loads and receives reports.
    ///
    /// # Errors
    /// If no peer responds.
    pub async fn of_command(client: &Client, topics: &RunTopics) -> anyhow::Result<Self> {
        Self::open(client, topics, LOADS, REPORTS).await
    }

    /// The end that sends reports and receives loads.
    pub(crate) async fn of_pod(client: &Client, topics: &RunTopics) -> anyhow::Result<Self> {
        Self::open(client, topics, REPORTS, LOADS).await
    }

    async fn open(client: &Client, topics: &RunTopics, outgoing: u16, incoming: u16) -> anyhow::Result<Self> {
        let publisher = client.register_publisher(None).await?;
        Ok(Self {
            client: client.clone(),
            topic: topics.control.clone(),
            producer: BatchProducer { id: publisher.producer_id, epoch: publisher.epoch, sequence: 0 },
            outgoing,
            incoming: PullQuery {
                partition: Some(incoming),
                from: Some(Start::Earliest),
                wait_ms: WAIT_MS,
                ..PullQuery::default()
            },
        })
    }

    /// Sends a message exactly once.
    ///
    /// # Errors
    /// If the hypercube does not store it.
    pub async fn send(&mut self, message: &impl Serialize) -> anyhow::Result<()> {
        let record = Record { key: None, headers: Vec::new(), value: serde_json::to_vec(message)?.into() };
        self.client.publish(&self.topic, Some(self.outgoing), record, Some(self.producer)).await?;
        self.producer.sequence += 1;
        Ok(())
    }

    /// Returns the new messages of the other end. Waits up to a second for the first one.
    ///
    /// # Errors
    /// If the topic cannot be read, or has a message of another version.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> anyhow::Result<Vec<T>> {
        let pulled = self.client.pull(&self.topic, &self.incoming).await?;
        self.incoming.from = Some(Start::Cursor(pulled.next));
        let parse = |value: &[u8]| {
            serde_json::from_slice(value).map_err(|error| {
                anyhow::anyhow!("the command and its pods have other versions ({error}); use the hcube of the peers' version")
            })
        };
        pulled.messages.iter().map(|message| parse(&message.record.value)).collect()
    }
}
