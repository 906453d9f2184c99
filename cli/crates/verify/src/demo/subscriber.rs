//! A subscription that runs during the whole demo.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hcube_client::{Client, Error, Message, Transport};
use hcube_core::topic::Name;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

/// Interval for polling the number of received messages.
const POLL: Duration = Duration::from_millis(20);

/// Collects the messages of a subscription. Dropping it ends the subscription.
pub struct LiveSubscriber {
    received: Arc<Mutex<Vec<Message>>>,
    task: JoinHandle<Result<(), Error>>,
}

impl LiveSubscriber {
    /// Subscribes to new messages with server-sent events.
    pub async fn start(client: &Client, topic: &Name) -> anyhow::Result<Self> {
        let from = hcube_api::messages::Start::Latest;
        let mut consumer = client.consumer(topic).from(from).transport(Transport::Events).build().await?;
        let received = Arc::new(Mutex::new(Vec::new()));
        let messages = Arc::clone(&received);
        let task = tokio::spawn(async move {
            while let Some(message) = consumer.next().await? {
                messages.lock().push(message);
            }
            Ok(())
        });
        Ok(Self { received, task })
    }

    /// Number of messages received so far.
    pub fn count(&self) -> usize {
        self.received.lock().len()
    }

    /// Ends the subscription after `count` messages or the timeout. Returns the messages, and the error if the
    /// subscription failed.
    pub async fn finish(mut self, count: usize, timeout: Duration) -> (Vec<Message>, Option<Error>) {
        let deadline = Instant::now() + timeout;
        while self.count() < count && Instant::now() < deadline && !self.task.is_finished() {
            tokio::time::sleep(POLL).await;
        }
        let error =
            if self.task.is_finished() { (&mut self.task).await.ok().and_then(Result::err) } else { None };
        (std::mem::take(&mut *self.received.lock()), error)
    }
}

impl Drop for LiveSubscriber {
    fn drop(&mut self) {
        self.task.abort();
    }
}
