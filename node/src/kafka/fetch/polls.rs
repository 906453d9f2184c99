//! Long polls for the partitions that this peer cannot serve itself, as for a client that sees all peers as one broker.
//!
//! A poll returns no records, only the news that there are some. It outlasts its fetch, so idle partitions cost later fetches nothing.

use std::collections::BTreeMap;

use hcube_core::ids::TopicId;
use hcube_protocol::request::StartPosition;
use hcube_protocol::transaction::Isolation;
use hcube_protocol::{LocalRecords, ReadBounds};
use tokio::task::{AbortHandle, JoinError, JoinSet};

use crate::kafka::error::read_code;
use crate::service::reads::reader::{ReadLimits, TopicReader};

/// How long a poll waits.
const POLL_MS: u32 = 5_000;

type PolledPartition = (TopicId, u16, Isolation);
type EndedPoll = (PolledPartition, u64, PollState);

/// What a watch at the leader would find, or Kafka's error code. A poll that waits is at the end, with the bounds from before it.
pub(super) type PollState = Result<LocalRecords, i16>;

/// The polls of a connection. Dropping them cancels them.
#[derive(Debug, Default)]
pub(super) struct RemotePolls {
    /// With the offset that each poll waits for.
    polls: BTreeMap<PolledPartition, (u64, PollState, AbortHandle)>,
    tasks: JoinSet<EndedPoll>,
}

impl RemotePolls {
    /// Waits for a record at this offset, instead of any other offset of the partition.
    pub fn begin(&mut self, reader: &TopicReader, partition: u16, from: u64, bounds: ReadBounds) {
        let key = (reader.topic.id, partition, reader.isolation);
        // Polls without records gain nothing from coalescing, and only the leader knows the end.
        let reader = TopicReader { leader: true, ..reader.clone() };
        let task = self.tasks.spawn(async move {
            let limits = ReadLimits { wait_ms: POLL_MS, ..ReadLimits::OFFSETS };
            let state = match reader.read_stored(partition, StartPosition::Offset(from), limits).await {
                Ok(chunk) if (chunk.log_start..chunk.high_watermark).contains(&from) => {
                    let is_compacted = reader.broker.handle.meta().may_have_holes(reader.topic.id);
                    Ok(LocalRecords::Available { bounds: chunk.bounds(), is_compacted })
                }
                Ok(_) => Ok(LocalRecords::Unknown),
                Err(problem) => Err(read_code(&problem)),
            };
            (key, from, state)
        });
        if let Some((.., replaced)) = self.polls.insert(key, (from, Ok(LocalRecords::AtEnd(bounds)), task)) {
            replaced.abort();
        }
    }

    /// The state of the poll for this offset, as of the last [`Self::update`].
    pub fn state(&self, reader: &TopicReader, partition: u16, from: u64) -> Option<PollState> {
        let (offset, state, _) = self.polls.get(&(reader.topic.id, partition, reader.isolation))?;
        (*offset == from).then_some(*state)
    }

    /// Takes the results of all polls that have ended.
    pub fn update(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            self.store(ended);
        }
    }

    /// Waits until a poll ends. Can be cancelled.
    pub async fn changed(&mut self) {
        while let Some(ended) = self.tasks.join_next().await {
            if self.store(ended) {
                return;
            }
        }
        std::future::pending().await
    }

    pub fn forget_ended(&mut self) {
        self.polls.retain(|_, (_, state, _)| matches!(state, Ok(LocalRecords::AtEnd(_))));
    }

    /// Returns false for a poll that was replaced.
    fn store(&mut self, ended: Result<EndedPoll, JoinError>) -> bool {
        let Ok((key, from, result)) = ended else { return false };
        let poll = self.polls.get_mut(&key).filter(|(offset, ..)| *offset == from);
        poll.map(|(_, state, _)| *state = result).is_some()
    }
}
