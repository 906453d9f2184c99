//! Writes Kafka transactions. Each one is a process of `kcat`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use hcube_core::topic::Name;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};

use super::history::TransactionOutcome;
use super::state::WriterState;
use crate::verify::history::RecordId;
use crate::verify::kafka;
use crate::verify::load_state::VALUE_BYTES;

const TRANSACTION_TIMEOUT: &str = "transaction.timeout.ms=5000";
/// A transaction ends after this many of its messages are stored, or after the maximum was sent.
const DELIVERIES: u64 = 4;
const MESSAGES_MAX: u64 = 100;
const MESSAGE_INTERVAL: Duration = Duration::from_millis(30);
/// `kcat` waits for full blocks of input, and skips empty lines.
const BLOCK_BYTES: usize = 1024;
/// A process that takes longer is killed, and its outcome is unknown.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(8);
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Commit,
    Abort,
    /// The producer is killed, and the transaction stays open until its timeout.
    Abandon,
    /// The producer is killed, and the next one has the same transactional ID.
    Replace,
}

const ENDINGS: [Ending; 6] =
    [Ending::Commit, Ending::Abort, Ending::Commit, Ending::Abandon, Ending::Commit, Ending::Replace];

pub async fn keep_writing(state: Arc<WriterState>, addresses: String, prefix: String) {
    let mut generation = 0;
    for ending in ENDINGS.into_iter().cycle() {
        if state.is_stopped() {
            return;
        }
        let topic = &state.topics[rand::random_range(0..state.topics.len())];
        let id = format!("transactional.id={prefix}-{generation}");
        if let Ok(Err(error)) = timeout(PROCESS_TIMEOUT, write(&state, &addresses, topic, &id, ending)).await
        {
            return state.report_problem(format!("cannot write a Kafka transaction: {error:#}"));
        }
        generation += u32::from(ending == Ending::Abandon);
        sleep(WRITE_INTERVAL).await;
    }
}

async fn write(
    state: &WriterState,
    addresses: &str,
    topic: &Name,
    id: &str,
    ending: Ending,
) -> anyhow::Result<()> {
    let mut kcat =
        kafka::start(addresses, topic, &["-P", "-vvv", "-K", ":", "-X", id, "-X", TRANSACTION_TIMEOUT])?;
    let mut input = kcat.stdin.take().context("kcat has no input")?;
    let mut lines = BufReader::new(kcat.stderr.take().context("kcat has no output")?).lines();
    let pid =
        kcat.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)).context("kcat has no process ID")?;
    let transaction = state.written().history.begin("Kafka transaction", 0);
    let mut reports = Reports::default();
    for number in 0..MESSAGES_MAX {
        state.written().history.get_mut(transaction).messages += 1;
        let id = RecordId { producer: transaction, number };
        let text = format!("{id}:{}{}", id.to_value(VALUE_BYTES), "\n".repeat(BLOCK_BYTES));
        if input.write_all(text.as_bytes()).await.is_err() {
            break;
        }
        while let Ok(Ok(Some(line))) = timeout(MESSAGE_INTERVAL, lines.next_line()).await {
            reports.add(line);
        }
        if reports.delivered >= DELIVERIES || state.is_stopped() {
            break;
        }
    }
    // The process may have failed already.
    let _sent = match ending {
        Ending::Commit => Ok(()),
        Ending::Abort => kill_process(pid, Signal::TERM),
        Ending::Abandon | Ending::Replace => kill_process(pid, Signal::KILL),
    };
    drop(input);
    while let Some(line) = lines.next_line().await? {
        reports.add(line);
    }
    kcat.wait().await?;
    let mut written = state.written();
    written.history.end(transaction, reports.outcome);
    match (reports.outcome, ending) {
        (TransactionOutcome::Committed, _) => written.report.kafka_committed += 1,
        (_, Ending::Commit) => written.kcat_error = reports.last_line,
        (_, Ending::Abort) => written.report.kafka_aborted += u64::from(reports.delivered > 0),
        _ => written.report.kafka_abandoned += u64::from(reports.delivered > 0),
    }
    Ok(())
}

/// What `kcat` has printed.
struct Reports {
    delivered: u64,
    /// The outcome if no further line follows.
    outcome: TransactionOutcome,
    last_line: String,
}

impl Default for Reports {
    fn default() -> Self {
        Self { delivered: 0, outcome: TransactionOutcome::Aborted, last_line: String::new() }
    }
}

impl Reports {
    fn add(&mut self, line: String) {
        if line.contains("Message delivered") {
            self.delivered += 1;
        } else if line.contains("Committing transaction") {
            self.outcome = TransactionOutcome::Unknown;
        } else if line.contains("Transaction successfully committed") {
            self.outcome = TransactionOutcome::Committed;
        }
        self.last_line = line;
    }
}
