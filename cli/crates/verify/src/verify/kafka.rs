//! Publishes and reads with `kcat`, a client of Kafka's protocol.

use std::collections::VecDeque;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, ensure};
use hcube_core::topic::Name;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, Command};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::history::{AckedRecord, PartitionKey, PlainAck, ReadRecord, RecordId, SubscriptionLog};
use super::load_state::{DELIVERY_TIMEOUT, LoadState, TICK, VALUE_BYTES};

/// Lines of `kcat` that a failure shows.
const MESSAGES_MAX: usize = 3;
/// How librdkafka begins a debug line, and what it says there about a failed request.
const DEBUG_LINE: &str = "%7|";
const REFUSAL: &str = " encountered error: ";

/// Publishes numbered records to one partition. Each record is a request, so several are in flight.
pub struct KafkaProducer {
    /// Peers to connect to, as Kafka clients want them: `host:port,host:port`.
    pub addresses: String,
    pub key: PartitionKey,
    /// Name of the topic.
    pub name: Name,
    /// Records per second.
    pub rate: f64,
    /// Without idempotence, records may fail, but must keep their order. librdkafka still repeats one that a peer has refused
    /// as a former leader or with a full disk, even with `retries=0`. Later ones can pass it, as in Kafka.
    pub is_idempotent: bool,
}

impl KafkaProducer {
    pub async fn run(self, state: Arc<LoadState>, mut stop: watch::Receiver<bool>) {
        if let Err(error) = self.publish(&state, &mut stop).await {
            let kind = if self.is_idempotent { "idempotent" } else { "plain" };
            state
                .published()
                .deaths
                .push(format!("{}: the {kind} Kafka producer failed: {error:#}", self.key));
        }
    }

    async fn publish(&self, state: &LoadState, stop: &mut watch::Receiver<bool>) -> anyhow::Result<()> {
        let partition = self.key.partition.to_string();
        let timeout = format!("message.timeout.ms={}", DELIVERY_TIMEOUT.as_millis());
        let delivery = if self.is_idempotent { "enable.idempotence=true" } else { "retries=0" };
        // `-vvv` makes it print the offset of each message.
        let mut options = vec!["-P", "-vvv", "-p", &partition];
        for setting in [delivery, &timeout, "linger.ms=0", "batch.num.messages=1"] {
            options.extend(["-X", setting]);
        }
        if !self.is_idempotent {
            // Only its debug lines show the refusals.
            options.extend(["-d", "msg"]);
        }
        let mut kcat = start(&self.addresses, &self.name, &options)?;
        let (input, output) = (kcat.stdin.take(), kcat.stderr.take());
        let (input, output) = (input.context("kcat has no input")?, output.context("kcat has no output")?);
        let producer = state.new_producer();
        if !self.is_idempotent {
            state.published().plain.insert(producer, Vec::new());
        }
        let sent = AtomicU64::new(0);
        let ((), reports) = tokio::join!(
            self.send(producer, state, input, &sent, stop),
            self.receive(producer, state, output, &sent)
        );
        let sent = sent.into_inner();
        kcat.wait().await?;
        let KcatReports { acknowledged, failed, messages } = reports;
        let messages = Vec::from(messages).join("; ");
        if self.is_idempotent && acknowledged < sent {
            state.fail(format!("{}: kcat: {messages}", self.key), sent - acknowledged);
        }
        ensure!(*stop.borrow() && acknowledged + failed >= sent, "kcat ended early: {messages}");
        ensure!(acknowledged > 0 || sent == 0, "no record was acknowledged: {messages}");
        Ok(())
    }

    /// Records the acknowledgements until `kcat` ends.
    async fn receive(
        &self,
        producer: u32,
        state: &LoadState,
        output: ChildStderr,
        sent: &AtomicU64,
    ) -> KcatReports {
        let mut reports = KcatReports::default();
        let mut lines = BufReader::new(output).lines();
        let (key, mut repeatable_below) = (self.key, 0);
        while let Ok(Some(line)) = lines.next_line().await {
            if line.contains(REFUSAL) {
                repeatable_below = sent.load(Ordering::Relaxed);
            }
            let Some((offset, broker)) = delivered(&line) else {
                reports.add_message(line);
                continue;
            };
            if self.is_idempotent {
                // An idempotent producer delivers the records of a partition in order.
                let id = RecordId { producer, number: reports.acknowledged };
                state.acknowledge(AckedRecord { id, key, offset });
            } else if let Some(offset) = offset {
                state.published().plain.entry(producer).or_default().push(PlainAck {
                    key,
                    offset,
                    broker,
                    repeatable_below,
                });
            }
            reports.acknowledged += 1;
        }
        reports
    }

    /// Writes records until it is stopped, and counts them. `kcat` ends after the last one is delivered.
    async fn send(
        &self,
        producer: u32,
        state: &LoadState,
        mut input: ChildStdin,
        sent: &AtomicU64,
        stop: &mut watch::Receiver<bool>,
    ) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut due = 0.0;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = stop.changed() => return,
            }
            due += self.rate * TICK.as_secs_f64();
            while due >= 1.0 {
                due -= 1.0;
                let number = sent.fetch_add(1, Ordering::Relaxed);
                let line = format!("{}\n", RecordId { producer, number }.to_value(VALUE_BYTES));
                if input.write_all(line.as_bytes()).await.is_err() {
                    // `kcat` has ended, and the caller reports its last messages.
                    return;
                }
                state.count_sent();
            }
        }
    }
}

/// What a producer has printed.
#[derive(Default)]
struct KcatReports {
    acknowledged: u64,
    failed: u64,
    /// The fatal error, or else the last other lines.
    messages: VecDeque<String>,
}

impl KcatReports {
    fn add_message(&mut self, line: String) {
        self.failed += u64::from(line.starts_with("% Delivery failed"));
        if line.starts_with(DEBUG_LINE) || self.messages.iter().any(|message| message.contains("FATAL")) {
            return;
        }
        if line.contains("FATAL") {
            self.messages.clear();
        } else if self.messages.len() == MESSAGES_MAX {
            self.messages.pop_front();
        }
        self.messages.push_back(line);
    }
}

/// Reads a topic from its beginning. Dropping it ends it.
pub struct KafkaReader {
    kcat: Child,
}

impl KafkaReader {
    pub fn start(
        addresses: &str,
        topic: u16,
        name: &Name,
        log: Arc<Mutex<SubscriptionLog>>,
    ) -> anyhow::Result<Self> {
        let options =
            ["-C", "-q", "-u", "-o", "beginning", "-f", "%p %o %s\n", "-X", "isolation.level=read_committed"];
        let mut kcat = start(addresses, name, &options)?;
        let output = kcat.stdout.take().context("kcat has no output")?;
        tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let Some((partition, record)) = received(&line) else { continue };
                let mut log = log.lock();
                log.records.entry(PartitionKey { topic, partition }).or_default().push(record);
            }
        });
        Ok(Self { kcat })
    }
}

impl Drop for KafkaReader {
    fn drop(&mut self) {
        let _ended = self.kcat.start_kill();
    }
}

pub fn start(addresses: &str, name: &Name, options: &[&str]) -> anyhow::Result<Child> {
    let mut kcat = Command::new("kcat");
    // With -E, it continues after all peers were down.
    kcat.args(["-E", "-b", addresses, "-t", name.as_str()]).args(options);
    kcat.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    kcat.spawn().context("cannot start kcat; install it, for example with `apt-get install kcat`")
}

/// The offset and the broker in `% Message delivered to partition 0 (offset 7) on broker 1`. An unknown offset is negative.
fn delivered(line: &str) -> Option<(Option<u64>, i32)> {
    let (_, rest) = line.strip_prefix("% Message delivered to partition ")?.split_once("(offset ")?;
    let (offset, broker) = rest.split_once(") on broker ")?;
    Some((offset.parse::<i64>().ok()?.try_into().ok(), broker.trim().parse().ok()?))
}

/// A record in the format of [`KafkaReader::start`].
fn received(line: &str) -> Option<(u16, ReadRecord)> {
    let (partition, rest) = line.split_once(' ')?;
    let (offset, value) = rest.split_once(' ')?;
    let record = ReadRecord { offset: offset.parse().ok()?, id: RecordId::of_value(value.as_bytes()) };
    Some((partition.parse().ok()?, record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_kcat_are_parsed() {
        assert_eq!(
            delivered("% Message delivered to partition 3 (offset 71) on broker 1"),
            Some((Some(71), 1))
        );
        assert_eq!(
            delivered("% Message delivered to partition 3 (offset -1001) on broker -1"),
            Some((None, -1))
        );
        assert_eq!(delivered("% Message delivery failed: timed out (offset 5)"), None);
        let id = RecordId { producer: 4, number: 2 };
        let line = format!("3 71 {}", id.to_value(40));
        assert_eq!(received(&line), Some((3, ReadRecord { offset: 71, id: Some(id) })));
        assert_eq!(received("x"), None);
    }
}
