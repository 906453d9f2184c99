//! Writers of atomic publishes. They also repeat, delay and drop requests.

use std::sync::Arc;
use std::time::Duration;

use hcube_api::Code;
use hcube_api::transactions::AtomicAck;
use hcube_client::{Client, Error, Record};
use hcube_core::topic::Name;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::history::TransactionOutcome;
use super::state::{WriterState, record};
use crate::verify::RETRY_TIMEOUT;

/// Pause of a writer after each transaction.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const MESSAGES_MAX: u64 = 8;
/// One in this many requests is dropped before its response.
const DROP_ONE_IN: u32 = 4;
/// A copy of each request with a sequence is sent after up to one of these times: during the original, the next one, or much later.
const DELAYS: [Duration; 3] = [Duration::from_millis(10), Duration::from_millis(300), Duration::from_secs(3)];

#[derive(Clone)]
struct Request {
    state: Arc<WriterState>,
    number: u32,
    messages: Vec<(Name, Record)>,
    sequence: Option<(Name, u64)>,
}

/// Repeats each request until it is committed. Only then does `duplicate` prove that this sequence was committed, and not a later one.
pub async fn with_sequence(state: Arc<WriterState>, client: Client, peers: Vec<Client>, publisher: Name) {
    let mut copies = JoinSet::new();
    let mut latency = Duration::ZERO;
    let mut sequence = 0;
    while !state.is_stopped() {
        let request =
            Request::new(&state, "atomic publish with a sequence", Some((publisher.clone(), sequence)));
        sequence += 1;
        copies.spawn(request.clone().send_later(peers[rand::random_range(0..peers.len())].clone()));
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            match request.send_or_drop(&client, &mut latency).await {
                Some(Ok(_)) => {
                    break state.written().history.end(request.number, TransactionOutcome::Committed);
                }
                Some(Err(error)) if error.code() != Some(Code::Fenced) || Instant::now() >= deadline => {
                    break request.report(&error);
                }
                Some(Err(_)) => sleep(WRITE_INTERVAL).await,
                None => {}
            }
        }
        while copies.try_join_next().is_some() {}
        sleep(WRITE_INTERVAL).await;
    }
    while copies.join_next().await.is_some() {}
}

/// Sends each request once.
pub async fn without_sequence(state: Arc<WriterState>, client: Client) {
    let mut latency = Duration::ZERO;
    while !state.is_stopped() {
        let request = Request::new(&state, "atomic publish without a sequence", None);
        let outcome = match request.send_or_drop(&client, &mut latency).await {
            Some(Ok(_)) => TransactionOutcome::Committed,
            Some(Err(error)) => {
                request.report_if_unexpected(&error);
                if error.maybe_executed() { TransactionOutcome::Unknown } else { TransactionOutcome::Aborted }
            }
            None => TransactionOutcome::Unknown,
        };
        state.written().history.end(request.number, outcome);
        sleep(WRITE_INTERVAL).await;
    }
}

impl Request {
    fn new(state: &Arc<WriterState>, kind: &'static str, sequence: Option<(Name, u64)>) -> Self {
        let count = rand::random_range(2..=MESSAGES_MAX);
        let number = state.written().history.begin(kind, count);
        let topics = state.topics.iter().cycle();
        let messages = (0..count).zip(topics).map(|(index, topic)| (topic.clone(), record(number, index)));
        Self { state: Arc::clone(state), number, messages: messages.collect(), sequence }
    }

    async fn send(&self, client: &Client) -> Result<AtomicAck, Error> {
        let ack = client.publish_atomic(&self.messages, self.sequence.clone()).await?;
        self.state.written().history.get_mut(self.number).commits += u32::from(!ack.duplicate);
        Ok(ack)
    }

    /// Returns `None` if it has dropped the request, at a random time within the `latency` of the previous one.
    async fn send_or_drop(
        &self,
        client: &Client,
        latency: &mut Duration,
    ) -> Option<Result<AtomicAck, Error>> {
        if rand::random_ratio(1, DROP_ONE_IN) {
            let result = timeout(latency.mul_f64(rand::random()), self.send(client)).await.ok();
            self.state.written().report.dropped_requests += u64::from(result.is_none());
            return result;
        }
        let sent = Instant::now();
        let result = self.send(client).await;
        *latency = sent.elapsed();
        Some(result)
    }

    async fn send_later(self, peer: Client) {
        let delay = DELAYS[rand::random_range(0..DELAYS.len())].mul_f64(rand::random());
        sleep(delay).await;
        if self.state.is_stopped() {
            return;
        }
        let is_repeated = match self.send(&peer).await {
            Ok(ack) => ack.duplicate,
            Err(error) => {
                self.report_if_unexpected(&error);
                error.code() == Some(Code::Fenced)
            }
        };
        self.state.written().report.repeated_requests += u64::from(is_repeated);
    }

    /// Faults explain `fenced`, and errors that a retry can overcome.
    fn report_if_unexpected(&self, error: &Error) {
        if !error.is_retriable() && error.code().is_some_and(|code| code != Code::Fenced) {
            self.report(error);
        }
    }

    fn report(&self, error: &Error) {
        self.state
            .report_problem(format!("the atomic publish of transaction {} failed: {error}", self.number));
    }
}
