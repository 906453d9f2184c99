//! The workload on a compacted topic: it sets, deletes and reads a few keys, and compares the table of every replica at the end.

use std::sync::Arc;
use std::time::Duration;

use hcube_api::Code;
use hcube_api::keys::KeyRequest;
use hcube_api::topics::{CompactionMode, NewTopic, Partitions};
use hcube_client::{Client, Error, Record};
use hcube_core::feature;
use hcube_core::setting_names::{CLEANUP_POLICY, LAG_MAX, TOMBSTONE_RETENTION};
use hcube_core::topic::Name;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

mod check;
mod history;
mod tables;

use super::check::Violations;
use history::{KeyHistory, KeyId, KeyRead, KeyValue, key_name, value_of};

const PARTITIONS: u16 = 4;
/// Messages and tombstones are removed as early as the peers can.
const SETTINGS: [(&str, &str); 3] =
    [(CLEANUP_POLICY, "compact"), (LAG_MAX, "200"), (TOMBSTONE_RETENTION, "500")];
pub const WRITERS: usize = 4;
/// Keys that a writer uses at a time. It writes each half as often as the one before, so some values become old.
const KEYS_PER_WRITER: usize = 8;
/// Pause of a writer after each write.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between reads by key, over all peers.
const READ_INTERVAL: Duration = Duration::from_millis(25);
/// One in this many writes deletes its key.
const DELETE_ONE_IN: u32 = 5;
/// A writer leaves a key for good after one in this many deletions. Only then is the tombstone the latest message, and expires.
const RETIRE_DELETED_ONE_IN: u32 = 3;
/// The same after one in this many values.
const RETIRE_SET_ONE_IN: u32 = 50;
/// Pause before the tables are read again.
const REREAD_DELAY: Duration = Duration::from_secs(1);

/// What the workload has done, or why it did not run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct KeysReport {
    /// Why the workload did not run.
    pub skipped: Option<String>,
    pub keys: u64,
    /// Acknowledged values and deletions.
    pub acknowledged: u64,
    /// Writes that failed, and may be stored anyway.
    pub unknown: u64,
    /// Reads by key that were checked.
    pub reads: u64,
    /// Replicas whose tables were compared.
    pub replicas: u64,
    /// Messages that compaction has removed, with tombstones.
    pub removed_messages: u64,
    /// Deleted keys whose last tombstone has expired.
    pub removed_keys: u64,
}

/// Creates the compacted topic. The inner error says why the hypercube cannot have one.
pub async fn create_topic(client: &Client, name: &Name) -> anyhow::Result<Result<(), String>> {
    let level = client.cluster().await?.feature_level;
    if level < feature::COMPACTION {
        return Ok(Err(format!(
            "it needs feature level {}, and the peers have {level}",
            feature::COMPACTION
        )));
    }
    let mut topic = NewTopic::default();
    topic.partitions = Partitions::try_from(PARTITIONS)?;
    topic.settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    match client.create_topic_with(name, &topic).await {
        Err(error) if error.code() == Some(Code::LimitReached) => return Ok(Err(error.to_string())),
        created => drop(created?),
    }
    if client.topic_details(name).await?.compaction.is_some_and(|it| it.mode == CompactionMode::On) {
        return Ok(Ok(()));
    }
    client.delete_topic(name).await?;
    Ok(Err("the peers have an earlier version, which does not compact".to_owned()))
}

/// The running writers and readers. Dropping it stops them.
pub struct KeyLoad {
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    writers: JoinSet<()>,
    readers: JoinSet<()>,
}

struct Shared {
    topic: Name,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    history: KeyHistory,
    /// The key of the latest acknowledgement.
    latest: Option<KeyId>,
    write_error: Option<String>,
    read_error: Option<String>,
}

impl KeyLoad {
    /// Starts a writer or a reader for each client.
    pub fn start(topic: Name, writers: Vec<Client>, readers: Vec<Client>) -> Self {
        let shared = Arc::new(Shared { topic, state: Mutex::default() });
        let stop = watch::Sender::new(false);
        let interval = READ_INTERVAL * u32::try_from(readers.len()).unwrap_or(1);
        let write = |client| Arc::clone(&shared).keep_writing(client, stop.subscribe());
        let writers = writers.into_iter().map(write).collect();
        let read = |client| Arc::clone(&shared).keep_reading(client, interval);
        let readers = readers.into_iter().map(read).collect();
        Self { shared, stop, writers, readers }
    }

    pub fn topic(&self) -> &Name {
        &self.shared.topic
    }

    /// Starts no further write.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Waits for the last writes, reads all tables, and checks everything.
    pub async fn finish(
        mut self,
        client: &Client,
        violations: &mut Violations,
        problems: &mut Vec<String>,
    ) -> KeysReport {
        self.stop();
        while self.writers.join_next().await.is_some() {}
        self.readers.shutdown().await;
        let State { history, write_error, read_error, .. } = std::mem::take(&mut *self.shared.state());
        let mut report = KeysReport {
            keys: history.keys.len() as u64,
            acknowledged: history.keys.iter().map(|key| key.acknowledged as u64).sum(),
            unknown: history.keys.iter().map(|key| (key.values.len() - key.acknowledged) as u64).sum(),
            reads: history.reads.len() as u64,
            ..KeysReport::default()
        };
        if report.acknowledged == 0 {
            problems.push(format!("no write of a key succeeded: {}", write_error.unwrap_or_default()));
        } else if report.reads == 0 {
            problems.push(format!("no read by key succeeded: {}", read_error.unwrap_or_default()));
        }
        check::check_reads(&history, violations);
        match read_tables(client, &self.shared.topic, &history).await {
            Ok(tables) => {
                check::check_tables(&history, &tables, violations);
                report.replicas = tables.replicas.values().map(|replicas| replicas.len() as u64).sum();
                report.removed_messages = tables.removed_messages();
                report.removed_keys = tables.removed_keys(&history);
            }
            Err(error) => problems.push(format!("cannot read the compacted topic: {error:#}")),
        }
        report
    }
}

/// Reads the tables twice if they look wrong. A replica that is behind can remove a value and its tombstone between two pages, and a
/// write with an unknown outcome can arrive between two replicas. A key that is lost or has come back stays so.
async fn read_tables(
    client: &Client,
    topic: &Name,
    history: &KeyHistory,
) -> anyhow::Result<history::FinalTables> {
    let tables = tables::read(client, topic).await?;
    let mut violations = Violations::default();
    check::check_tables(history, &tables, &mut violations);
    if violations.total() == 0 {
        return Ok(tables);
    }
    sleep(REREAD_DELAY).await;
    tables::read(client, topic).await
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    async fn keep_writing(self: Arc<Self>, client: Client, stop: watch::Receiver<bool>) {
        let mut keys = [None; KEYS_PER_WRITER];
        while !*stop.borrow() {
            let place = (rand::random::<u32>().trailing_zeros() as usize).min(KEYS_PER_WRITER - 1);
            let deletes = keys[place].is_some() && rand::random_ratio(1, DELETE_ONE_IN);
            let key = *keys[place].get_or_insert_with(|| self.state().history.add_key());
            let written = self.write(&client, key, deletes).await;
            let one_in = if deletes { RETIRE_DELETED_ONE_IN } else { RETIRE_SET_ONE_IN };
            // A failed write may be stored at any later time, so it must be the last one of its key.
            if written.is_err() || rand::random_ratio(1, one_in) {
                keys[place] = None;
            }
            if let Err(error) = written {
                self.state().write_error = Some(error.to_string());
            }
            sleep(WRITE_INTERVAL).await;
        }
    }

    async fn write(&self, client: &Client, key: KeyId, deletes: bool) -> Result<(), Error> {
        let value = self.state().history.keys[key].send(deletes);
        if let KeyValue::Set(number) = value {
            let value = value_of(key, number).into();
            let record = Record { key: Some(key_name(key).into()), value, ..Record::default() };
            client.publish(&self.topic, None, record, None).await?;
        } else {
            client.delete_key(&self.topic, &KeyRequest::new(key_name(key))).await?;
        }
        let mut state = self.state();
        state.history.keys[key].acknowledged += 1;
        state.latest = Some(key);
        Ok(())
    }

    /// Reads the key that was written last, and any other one, in turn.
    async fn keep_reading(self: Arc<Self>, client: Client, interval: Duration) {
        loop {
            sleep(interval).await;
            let Some((key, acknowledged)) = self.choose_key() else { continue };
            let result = client.get(&self.topic, &KeyRequest::new(key_name(key))).await;
            let mut state = self.state();
            match result {
                Ok(message) => {
                    let value = message.map_or(KeyValue::Absent, |it| KeyValue::parse(key, &it.record.value));
                    let sent = state.history.keys[key].values.len();
                    state.history.reads.push(KeyRead { key, acknowledged, sent, value });
                }
                // The peer may be down.
                Err(error) => state.read_error = Some(error.to_string()),
            }
        }
    }

    /// A key, and how many of its writes are acknowledged.
    fn choose_key(&self) -> Option<(KeyId, usize)> {
        let state = self.state();
        let latest = state.latest?;
        let key = if rand::random() { latest } else { rand::random_range(0..state.history.keys.len()) };
        Some((key, state.history.keys[key].acknowledged))
    }
}
