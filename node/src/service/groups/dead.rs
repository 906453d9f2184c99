//! Dead messages of a consumer group.

use std::collections::BTreeMap;
use std::ops::Range;

use hcube_api::groups::{DeadMessage, DeadMessages, SelectDead};
use hcube_api::messages::unknown_partition;
use hcube_api::{Code, Problem};
use hcube_core::ids::Vertex;
use hcube_protocol::command::GroupChange;
use hcube_protocol::request::{DeadRun, StartPosition};

use super::{GroupClient, Positions};
use crate::service::reads::reader::{ReadLimits, TopicReader};

/// Limit of the messages of one partition in a response.
const PARTITION_MESSAGES_MAX: usize = 100;

impl GroupClient {
    /// The first dead messages of each partition, and the path of a request. Those that a compaction has removed are no longer dead
    /// afterwards.
    ///
    /// # Errors
    /// Those of the leaders and of a read.
    pub async fn dead_messages(&self) -> Result<(DeadMessages, Vec<Vertex>), Problem> {
        let Positions { partitions, path } = self.positions(Some(0)).await?;
        let mut dead = DeadMessages { messages: Vec::new(), total: 0 };
        for (partition, position, runs) in partitions {
            let (messages, holes) = self.read_dead(partition, runs).await?;
            dead.total += position.dead.saturating_sub(holes.iter().map(|hole| hole.end - hole.start).sum());
            self.broker.memory.add(2 * hcube_api::json::to_vec(&messages).len())?;
            dead.messages.extend(messages);
            if !holes.is_empty() {
                let skips =
                    holes.into_iter().map(|hole| GroupChange::Skip { first: hole.start, end: hole.end });
                // Otherwise the next list finds them again.
                let _optional = self.consume(partition, skips.collect(), None).await;
            }
        }
        Ok((dead, path))
    }

    /// Changes the selected dead messages. `change` is the change of a run of them.
    ///
    /// # Errors
    /// `unknown-partition`; those of the leaders.
    pub async fn change_dead(
        &self,
        selected: &SelectDead,
        change: fn(u64, u64) -> GroupChange,
    ) -> Result<(), Problem> {
        let partitions = self.topic.partitions;
        let mut changes: BTreeMap<u16, Vec<GroupChange>> = BTreeMap::new();
        if selected.all {
            changes.extend((0..partitions).map(|partition| (partition, vec![change(0, u64::MAX)])));
        }
        for message in &selected.messages {
            if message.partition >= partitions {
                return Err(unknown_partition(message.partition, partitions));
            }
            let end = message.offset.saturating_add(1);
            changes.entry(message.partition).or_default().push(change(message.offset, end));
        }
        self.change(changes).await
    }

    /// The first messages of these runs, and their offsets without a message.
    async fn read_dead(
        &self,
        partition: u16,
        runs: Vec<DeadRun>,
    ) -> Result<(Vec<DeadMessage>, Vec<Range<u64>>), Problem> {
        let reader = TopicReader::new(&self.broker, &self.topic);
        let (mut messages, mut holes) = (Vec::new(), Vec::new());
        for DeadRun { first, end, dead } in runs {
            let left = PARTITION_MESSAGES_MAX - messages.len();
            let records =
                u32::try_from(end - first).unwrap_or(u32::MAX).min(u32::try_from(left).unwrap_or(u32::MAX));
            if records == 0 {
                break;
            }
            let limits = ReadLimits { records, bytes: 1 << 20, wait_ms: 0 };
            let chunk = match reader.read(partition, StartPosition::Offset(first), limits).await {
                // Retention has deleted the message in the meantime.
                Err(problem) if problem.code == Code::OffsetOutOfRange => continue,
                chunk => chunk?,
            };
            let read = chunk.messages()?;
            let starts = std::iter::once(chunk.from).chain(read.iter().map(|message| message.offset + 1));
            let gaps = starts.zip(&read).map(|(start, message)| start..message.offset.min(end));
            holes.extend(gaps.filter(|gap| !gap.is_empty()));
            let read = read.into_iter().take_while(|message| message.offset < end).take(left);
            messages.extend(read.map(|message| DeadMessage {
                failures: dead.failures,
                reason: match dead.reason.as_str() {
                    "" => format!("failed {} times", dead.failures),
                    reason => reason.to_owned(),
                },
                dead_since_ms: dead.timestamp_ms,
                message,
            }));
        }
        Ok((messages, holes))
    }
}
