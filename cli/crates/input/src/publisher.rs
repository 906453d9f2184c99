//! Publishes an input, and reports the outcome of each message.

use std::cell::Cell;
use std::collections::VecDeque;
use std::pin::Pin;

use hcube_api::messages::ParsedMessage;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, lines, message_count};
use hcube_cli_common::signals;
use hcube_client::{Delivery, Producer, SendError};
use indicatif::ProgressBar;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::input::Input;
use crate::spread::{Incoming, SpreadInput};

/// Messages that are read ahead of the producer.
const READ_AHEAD: usize = 1024;
/// Maximum number of unacknowledged messages. The producer limits their bytes.
const PENDING_MAX: usize = 50_000;

/// JSON output for one acknowledged message.
#[derive(Debug, Serialize)]
struct Acknowledged {
    line: u64,
    partition: u16,
    offset: u64,
    timestamp_ms: u64,
    duplicate: bool,
}

/// Publishes all messages. While some are pending, `waiting_since` has the time of the last progress.
///
/// The future is boxed, so that it is compiled and optimized in this crate.
pub fn publish<'p>(
    input: Input,
    producer: &'p Producer,
    waiting_since: &'p Cell<Option<Instant>>,
    output: &'p Output,
) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + 'p>> {
    Box::pin(async move {
        let bar = output.progress_bar(input.count, "messages");
        let mut publisher = Publisher {
            output,
            count: input.count,
            waiting_since,
            bar: &bar,
            pending: VecDeque::new(),
            acknowledged: 0,
            failed: Vec::new(),
            first_error: None,
            has_more: false,
        };
        let stopped = publisher.publish(SpreadInput::new(read(input), producer.partitions()), producer).await;
        bar.finish_and_clear();
        output.flush()?;
        publisher.finish(stopped)
    })
}

/// Reads on a separate thread, because reading stdin blocks.
fn read(mut input: Input) -> Incoming {
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    std::thread::spawn(move || {
        while let Some(message) = input.next_message().transpose() {
            let wrong = message.is_err();
            if sender.blocking_send(message).is_err() || wrong {
                return;
            }
        }
    });
    receiver
}

/// Tracks pending, acknowledged and failed messages.
struct Publisher<'o> {
    output: &'o Output,
    /// Number of messages, if known in advance.
    count: Option<u64>,
    /// Time of the last progress while messages are pending.
    waiting_since: &'o Cell<Option<Instant>>,
    bar: &'o ProgressBar,
    pending: VecDeque<(u64, Delivery)>,
    acknowledged: u64,
    /// Lines that were not acknowledged, in ascending order.
    failed: Vec<u64>,
    /// Error of the first failed line.
    first_error: Option<SendError>,
    /// Whether there may be more input after the failed lines.
    has_more: bool,
}

impl Publisher<'_> {
    /// Publishes until the input ends. After a failure, invalid input or an interrupt it stops reading, and waits for
    /// the outcome of all messages that were already sent.
    async fn publish(&mut self, mut incoming: SpreadInput, producer: &Producer) -> anyhow::Result<()> {
        let interrupted = signals::interrupted();
        tokio::pin!(interrupted);
        let mut stopped = Ok(());
        let mut next = None;
        let mut reading = true;
        while reading || next.is_some() || !self.pending.is_empty() {
            if self.pending.is_empty() {
                self.waiting_since.set(None);
            } else if self.waiting_since.get().is_none() {
                self.waiting_since.set(Some(Instant::now()));
            }
            let comes_later = next.as_ref().is_some_and(|next| incoming.starts_part(next));
            let room = self.pending.len() < if comes_later { 1 } else { PENDING_MAX };
            tokio::select! {
                biased;
                () = &mut interrupted => {
                    self.failed.extend(next.map(|message: ParsedMessage| message.line));
                    self.failed.extend(self.pending.drain(..).map(|(line, _)| line));
                    return Err(anyhow::anyhow!("interrupted"));
                }
                outcome = first(&mut self.pending) => self.record(outcome)?,
                (line, taken) = take(producer, next.as_ref()), if room => {
                    incoming.part = next.take().and_then(|message| message.partition);
                    match taken {
                        Ok(delivery) => self.pending.push_back((line, delivery)),
                        Err(error) => self.fail(line, error),
                    }
                }
                message = incoming.next(), if reading && next.is_none() => match message {
                    None => reading = false,
                    Some(Ok(message)) => next = Some(message),
                    Some(Err(wrong)) => {
                        stopped = Err(wrong);
                        reading = false;
                    }
                },
            }
            // Later messages would fail for the same reason.
            if reading && !self.failed.is_empty() {
                reading = false;
                self.has_more = true;
            }
        }
        stopped
    }

    fn record(
        &mut self,
        (line, outcome): (u64, Result<hcube_client::PublishAck, SendError>),
    ) -> anyhow::Result<()> {
        self.waiting_since.set(None);
        match outcome {
            Err(error) => self.fail(line, error),
            Ok(ack) => {
                self.acknowledged += 1;
                self.bar.inc(1);
                if self.output.is_json() {
                    self.output.json(&Acknowledged {
                        line,
                        partition: ack.partition,
                        offset: ack.offset,
                        timestamp_ms: ack.timestamp_ms,
                        duplicate: ack.duplicate,
                    })?;
                }
            }
        }
        if self.pending.is_empty() { self.output.flush() } else { Ok(()) }
    }

    fn fail(&mut self, line: u64, error: SendError) {
        self.failed.push(line);
        self.first_error.get_or_insert(error);
    }

    fn finish(mut self, stopped: anyhow::Result<()>) -> anyhow::Result<()> {
        let messages = message_count(self.acknowledged);
        self.failed.sort_unstable();
        match (self.failed.is_empty(), stopped) {
            (true, Ok(())) => {
                self.output.info(format_args!("{messages} acknowledged"));
                Ok(())
            }
            (true, Err(error)) => Err(error.context(format!("stopped with {messages} acknowledged"))),
            (false, stopped) => {
                let lines = lines::ranges(&self.failed);
                let reason = match (&self.first_error, stopped) {
                    // The error of the request, without the counts of its batch.
                    (Some(error), _) => error.cause().map_or_else(|| error.to_string(), ToString::to_string),
                    (None, Err(error)) => error.to_string(),
                    (None, Ok(())) => "unknown reason".into(),
                };
                let stored = match &self.first_error {
                    Some(error) if !error.maybe_stored() => "not stored",
                    _ => "not acknowledged, but possibly stored",
                };
                let has_all = self.count == Some(self.acknowledged + self.failed.len() as u64);
                let more = if self.has_more && !has_all { "; the input after that was not read" } else { "" };
                Err(ExitError::unacknowledged(format!(
                    "{reason}\n{messages} acknowledged; {stored}: line {lines}{more}"
                ))
                .into())
            }
        }
    }
}

/// Waits for the outcome of the oldest pending message; pending forever if there is none.
async fn first(
    pending: &mut VecDeque<(u64, Delivery)>,
) -> (u64, Result<hcube_client::PublishAck, SendError>) {
    let Some((line, delivery)) = pending.front_mut() else { return std::future::pending().await };
    let (line, outcome) = (*line, delivery.await);
    pending.pop_front();
    (line, outcome)
}

/// Enqueues a message, which waits while the producer's buffer is full; pending forever if there is none.
async fn take(producer: &Producer, message: Option<&ParsedMessage>) -> (u64, Result<Delivery, SendError>) {
    let Some(message) = message else { return std::future::pending().await };
    let taken = match message.partition {
        Some(partition) => producer.enqueue_to(partition, message.record.clone()).await,
        None => producer.enqueue(message.record.clone()).await,
    };
    (message.line, taken)
}
