//! What a pod of `hcube bench --pods` does.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use hcube_client::Client;
use tokio::time::{sleep, timeout};

use crate::clients::BenchLoad;
use crate::control::{ControlChannel, PodReport, RunTopics, is_unknown_topic};

/// Total retry time of a request.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// A pod ends if the command is silent for this much longer than the last load could take.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(45);
/// Timeout for the deletion of the topics.
pub const DELETE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of checking whether the command has created the topics.
const TOPIC_INTERVAL: Duration = Duration::from_millis(200);

/// One pod of a run.
#[derive(Debug, Clone)]
pub struct LoadPod {
    /// The topics of the run.
    pub topics: RunTopics,
    /// The index of this pod, from 0.
    pub index: u16,
    /// How long the command waits for the other pods.
    pub start_timeout: Duration,
    /// See [`COMMAND_TIMEOUT`].
    pub command_timeout: Duration,
}

impl LoadPod {
    /// Runs the loads of the command until `stop` completes. Then deletes the topics, because the command may have been killed.
    ///
    /// # Errors
    /// If a request fails, or the command is silent.
    pub async fn run(&self, client: &Client, stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        let ended = tokio::select! {
            ended = self.serve(client) => ended,
            () = stop => Ok(()),
        };
        // The command reports topics that are left.
        let _deleted = timeout(DELETE_TIMEOUT, self.topics.delete(client)).await;
        match ended {
            // Another pod has ended first, and reports the cause.
            Err(error) if is_unknown_topic(&error) => Ok(()),
            ended => ended,
        }
    }

    async fn serve(&self, client: &Client) -> anyhow::Result<()> {
        let mut channel = self.connect(client).await?;
        let mut deadline = Instant::now() + self.command_timeout;
        loop {
            for load in channel.receive::<BenchLoad>().await? {
                // Other pods may take the whole duration, even if this one ends early.
                let end = Instant::now() + load.duration.unwrap_or_default();
                let result =
                    load.run(client, &self.topics.load, self.index).await.context(load.kind.api())?;
                channel.send(&PodReport { pod: self.index, result: Some(result) }).await?;
                deadline = end.max(Instant::now()) + self.command_timeout;
            }
            ensure!(Instant::now() < deadline, "timed out waiting for the next load of `hcube bench`");
        }
    }

    /// Waits until the command has created the topics, and reports that this pod is ready.
    async fn connect(&self, client: &Client) -> anyhow::Result<ControlChannel> {
        let deadline = Instant::now() + self.start_timeout + self.command_timeout;
        let mut channel = ControlChannel::of_pod(client, &self.topics).await?;
        loop {
            match channel.send(&PodReport { pod: self.index, result: None }).await {
                Err(error) if is_unknown_topic(&error) => sleep(TOPIC_INTERVAL).await,
                sent => return sent.map(|()| channel),
            }
            ensure!(Instant::now() < deadline, "timed out waiting for the topics of `hcube bench`");
        }
    }
}
