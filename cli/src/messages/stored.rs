//! Stored messages of several topics, merged in the order of their timestamps.
//!
//! Each partition is read in pages. The next message is that with the lowest timestamp, once all partitions that have more
//! messages have at least one in memory.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt as _, TryStreamExt as _};
use hcube_api::cursor::Cursor;
use hcube_api::headers::HighWatermarks;
use hcube_api::label::Label;
use hcube_api::messages::{Message, PullQuery, Start, unknown_partition};
use hcube_api::topics::{Partition, TopicDescription};
use hcube_api::{Code, Problem};
use hcube_cli_common::output::lines;
use hcube_cli_common::output::{Output, message_count};
use hcube_client::{Client, Error, Name};
use tokio::time::timeout;

use super::leaderless;
use crate::args::position::Position;
use crate::messages::args::ReadArgs;
use crate::topics::transfer::compaction::may_have_holes;

/// Maximum messages per request.
const PAGE: u32 = 5000;
/// Minimum and maximum bytes per request. A larger message comes alone.
const PAGE_BYTES: (u32, u32) = (64 << 10, 4 << 20);
/// Memory for the pages of all partitions, unless there are so many that each has the minimum.
const BUFFER_BYTES: u32 = 32 << 20;
const CONCURRENCY: usize = 16;
/// How long a partition may delay the others before a subscription continues without it.
const LATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Which messages to read.
pub struct StoredQuery<'a> {
    pub read: &'a ReadArgs,
    /// Read only from the replica at this vertex.
    pub replica: Option<Label>,
    /// Whether the reader continues with a subscription, which returns the messages of late partitions.
    pub follows: bool,
}

/// The messages that are stored when the reader is created.
pub struct StoredMessages<'c> {
    client: &'c Client,
    query: StoredQuery<'c>,
    output: &'c Output,
    topics: Vec<StoredTopic>,
    partitions: Vec<StoredPartition>,
    /// Indexes of the partitions that have messages in memory, by the timestamp of the first one.
    heads: BinaryHeap<Reverse<(u64, usize)>>,
    /// Indexes of the partitions to read before the next message is known.
    unread: Vec<usize>,
    /// Whether a partition was left to the subscription.
    pub has_late: bool,
}

/// A topic that is read.
pub struct StoredTopic {
    pub name: Name,
    /// The position at the start. Partitions that are not read keep it.
    start: Cursor,
    /// Number of messages that were returned.
    pub messages: u64,
}

struct StoredPartition {
    /// Index of the topic.
    topic: usize,
    partition: u16,
    /// Start of the next page.
    from: Start,
    /// Whether the next page starts later if its first messages were deleted. Not if the user has asked for an offset.
    skips_deleted: bool,
    /// Whether the next read asks the leader for the end. Without a leader at the start, a follower may have stated an old one.
    asks_for_end: bool,
    /// The offset at which reading ends; `u64::MAX` until it is known.
    end: u64,
    messages: VecDeque<Message>,
}

impl<'c> StoredMessages<'c> {
    /// Determines where each topic starts and ends. Reports partitions without a leader.
    pub async fn open(
        client: &'c Client,
        topics: Vec<(Name, Position)>,
        query: StoredQuery<'c>,
        output: &'c Output,
    ) -> Result<Self, Error> {
        let open =
            async |(name, from): (Name, Position)| open_topic(client, &name, from, &query, output).await;
        let opened: Vec<_> = stream::iter(topics).map(open).buffered(CONCURRENCY).try_collect().await?;
        let (topics, partitions) = (Vec::new(), Vec::new());
        let (heads, unread) = (BinaryHeap::new(), Vec::new());
        let mut stored = Self { client, query, output, topics, partitions, heads, unread, has_late: false };
        for (description, start, partitions) in opened {
            let topic = stored.topics.len();
            if let Some(reason) = leaderless::reason(&description) {
                let effect = if stored.query.follows {
                    "other messages are printed first"
                } else {
                    "waiting for a leader"
                };
                output.info(format_args!("{reason}; {effect}"));
            }
            for (partition, has_messages) in partitions {
                let index = stored.partitions.len();
                let is_leaderless =
                    description.partitions[usize::from(partition.partition)].high_watermark.is_none();
                if is_leaderless && stored.query.follows && partition.can_be_late() {
                    stored.has_late = true;
                } else if has_messages {
                    stored.unread.push(index);
                }
                stored.partitions.push(StoredPartition { topic, ..partition });
            }
            stored.topics.push(StoredTopic { name: description.name, start, messages: 0 });
        }
        Ok(stored)
    }

    /// Returns the next messages, at most `limit`. They belong to one partition. `None` at the end.
    pub async fn next(&mut self, limit: u64) -> Result<Option<(&Name, Vec<Message>)>, Error> {
        if limit == 0 {
            return Ok(None);
        }
        self.read_pages().await?;
        let Some(Reverse((_, index))) = self.heads.pop() else { return Ok(None) };
        let until = self.heads.peek().map_or(u64::MAX, |Reverse((timestamp_ms, _))| *timestamp_ms);
        let partition = &mut self.partitions[index];
        let messages = partition.take(until, limit);
        match partition.messages.front() {
            Some(head) => self.heads.push(Reverse((head.timestamp_ms, index))),
            None if partition.has_more() => self.unread.push(index),
            None => {}
        }
        let topic = &mut self.topics[partition.topic];
        topic.messages += messages.len() as u64;
        Ok(Some((&topic.name, messages)))
    }

    /// Reads a page of each partition that has no messages in memory.
    async fn read_pages(&mut self) -> Result<(), Error> {
        let count = u32::try_from(self.partitions.len().max(1)).unwrap_or(u32::MAX);
        let max_bytes = (BUFFER_BYTES / count).clamp(PAGE_BYTES.0, PAGE_BYTES.1);
        let (client, follows) = (self.client, self.query.follows);
        let reads: Vec<_> = std::mem::take(&mut self.unread)
            .into_iter()
            .map(|index| {
                let partition = &self.partitions[index];
                let query = PullQuery {
                    partition: Some(partition.partition),
                    from: Some(partition.from.clone()),
                    limit: PAGE,
                    max_bytes,
                    replica: self.query.replica.clone(),
                    ..PullQuery::default()
                };
                let name = self.topics[partition.topic].name.clone();
                let can_be_late = follows && partition.can_be_late();
                let (skips_deleted, output) = (partition.skips_deleted, self.output);
                let latest =
                    partition.asks_for_end.then(|| PullQuery { from: Some(Start::Latest), ..query.clone() });
                async move {
                    let pull = async {
                        let mut pulled = client.pull(&name, &query).await;
                        if let (Ok(pulled), Some(latest)) = (&mut pulled, &latest) {
                            pulled.high_watermarks = client.pull(&name, latest).await?.high_watermarks;
                        }
                        match pulled {
                            Err(error) if skips_deleted && is_deleted(&error, query.from.as_ref()) => {
                                output.info(format_args!(
                                    "messages of {name} were deleted before they were read"
                                ));
                                let query = PullQuery { from: Some(Start::Earliest), ..query };
                                client.pull(&name, &query).await
                            }
                            pulled => pulled,
                        }
                    };
                    let pulled = if can_be_late {
                        // The subscription reports an error if it is permanent.
                        timeout(LATE_TIMEOUT, pull).await.ok().and_then(Result::ok)
                    } else {
                        Some(pull.await?)
                    };
                    Ok::<_, Error>((index, pulled))
                }
            })
            .collect();
        let mut reads = stream::iter(reads).buffer_unordered(CONCURRENCY);
        while let Some((index, pulled)) = reads.try_next().await? {
            let partition = &mut self.partitions[index];
            let Some(pulled) = pulled else {
                let (name, number) = (&self.topics[partition.topic].name, partition.partition);
                self.output.info(format_args!(
                    "partition {number} of {name} does not respond; its messages follow later"
                ));
                self.has_late = true;
                continue;
            };
            partition.add(pulled.messages, &pulled.next, &pulled.high_watermarks);
            if let Some(head) = partition.messages.front() {
                self.heads.push(Reverse((head.timestamp_ms, index)));
            }
        }
        Ok(())
    }

    /// Waits for a message in any topic.
    pub async fn wait(&self, wait: Duration) -> Result<(), Error> {
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(PullQuery::WAIT_MS_MAX);
        let mut polls: FuturesUnordered<_> = self
            .positions()
            .map(|(topic, from)| {
                let query = PullQuery {
                    partition: self.query.read.partition,
                    from: Some(Start::Cursor(from)),
                    limit: 1,
                    wait_ms,
                    replica: self.query.replica.clone(),
                    ..PullQuery::default()
                };
                async move { self.client.pull(&topic.name, &query).await }
            })
            .collect();
        while let Some(pulled) = polls.next().await {
            match pulled {
                // There were new messages, which are deleted already.
                Err(error) if error.code() == Some(Code::OffsetOutOfRange) => break,
                pulled => {
                    if !pulled?.messages.is_empty() {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// The topics, and the positions after the messages that were returned.
    pub fn positions(&self) -> impl Iterator<Item = (&StoredTopic, Cursor)> {
        self.topics.iter().enumerate().map(|(index, topic)| {
            let mut cursor = topic.start.clone();
            for partition in self.partitions.iter().filter(|partition| partition.topic == index) {
                if let Some(offset) = partition.position() {
                    cursor.set(partition.partition, offset);
                }
            }
            (topic, cursor)
        })
    }
}

impl StoredPartition {
    fn new(partition: &Partition, start: &Start, until: Option<&Cursor>) -> (Self, bool) {
        let number = partition.partition;
        let from = match start {
            Start::Cursor(cursor) => cursor.get(number).map_or(Start::Earliest, Start::Offset),
            start => start.clone(),
        };
        let until = until.and_then(|until| until.get(number)).unwrap_or(u64::MAX);
        let (skips_deleted, messages) = (!matches!(start, Start::Offset(_)), VecDeque::new());
        let mut new = Self {
            topic: 0,
            partition: number,
            from,
            skips_deleted,
            asks_for_end: false,
            end: until,
            messages,
        };
        let (Some(first), Some(high_watermark)) = (partition.start_offset, partition.high_watermark) else {
            return (new, true);
        };
        new.end = until.min(high_watermark);
        let has_messages = match new.from {
            // The peer refuses an offset beyond the end.
            Start::Offset(from) => from < new.end || from > high_watermark,
            Start::Latest => false,
            // Only the peer knows the times of the messages behind an open transaction.
            Start::Timestamp(_) => true,
            _ => first < new.end,
        };
        match new.from {
            Start::Offset(_) => {}
            _ if !has_messages => new.from = Start::Offset(new.end.max(first)),
            // Replicas may still have messages that were just deleted.
            Start::Earliest => new.from = Start::Offset(first),
            _ => {}
        }
        (new, has_messages)
    }

    /// Removes the first messages up to a timestamp.
    fn take(&mut self, until_ms: u64, limit: u64) -> Vec<Message> {
        let count = self.messages.partition_point(|message| message.timestamp_ms <= until_ms);
        self.messages.drain(..count.min(usize::try_from(limit).unwrap_or(usize::MAX))).collect()
    }

    fn add(&mut self, messages: Vec<Message>, next: &Cursor, ends: &HighWatermarks) {
        let next = next.get(self.partition).unwrap_or(self.end);
        if self.end == u64::MAX {
            let stated = ends.0.get(&self.partition).copied().unwrap_or(next);
            if self.asks_for_end {
                self.end = stated;
            }
            self.asks_for_end = !self.asks_for_end && next >= stated;
        }
        let is_empty = messages.is_empty();
        if is_empty {
            // A replica that lags behind has no more.
            self.end = self.end.min(next);
        }
        self.messages.extend(messages.into_iter().filter(|message| message.offset < self.end));
        // A start behind an open transaction is after the end.
        self.from = Start::Offset(if is_empty { next } else { next.min(self.end) });
        self.skips_deleted = true;
    }

    fn has_more(&self) -> bool {
        self.position().is_some_and(|position| position < self.end)
    }

    /// The offset after the messages that were returned. `None` before the first page.
    fn position(&self) -> Option<u64> {
        match (self.messages.front(), &self.from) {
            (Some(message), _) => Some(message.offset),
            (None, Start::Offset(offset)) => Some(*offset),
            _ => None,
        }
    }

    /// Whether a subscription can start at the same position, although no peer has resolved it.
    fn can_be_late(&self) -> bool {
        matches!(self.from, Start::Offset(_) | Start::Earliest)
    }
}

type OpenedTopic = (TopicDescription, Cursor, Vec<(StoredPartition, bool)>);

async fn open_topic(
    client: &Client,
    name: &Name,
    from: Position,
    query: &StoredQuery<'_>,
    output: &Output,
) -> Result<OpenedTopic, Error> {
    let only = query.read.partition;
    let topic = client.describe_topic(name).await?;
    let count = u16::try_from(topic.partitions.len()).unwrap_or(u16::MAX);
    if let Some(partition) = only.filter(|partition| *partition >= count) {
        return Err(unknown_partition(partition, count).into());
    }
    let mut partitions: Vec<&Partition> =
        topic.partitions.iter().filter(|one| only.is_none_or(|only| only == one.partition)).collect();
    if let Some(replica) = query.replica.as_ref().filter(|_| only.is_none()) {
        partitions = hosted(name, partitions, replica, output)?;
    }
    let until = match &query.read.until {
        Some(until) => Some(until.to_cursor(client, name, only).await?),
        None => None,
    };
    let from = match from {
        Position::Last(count) => {
            let mut end = until.clone().unwrap_or_else(|| Cursor::new(topic.id));
            for partition in partitions.iter().filter(|_| until.is_none()) {
                if let Some(high_watermark) = partition.high_watermark {
                    end.set(partition.partition, high_watermark);
                }
            }
            Start::Cursor(client.rewind(name, only, &end, count).await?)
        }
        from => from.to_start(client, name, only).await?,
    };
    let (from, start) = match from {
        Start::Cursor(cursor) => {
            cursor.check(topic.id, count).map_err(Problem::from)?;
            let start = skip_deleted(client, name, &cursor, output).await?;
            (Start::Cursor(start.clone()), start)
        }
        from => (from, Cursor::new(topic.id)),
    };
    let new = |partition: &Partition| StoredPartition::new(partition, &from, until.as_ref());
    let partitions = partitions.into_iter().map(new).collect();
    Ok((topic, start, partitions))
}

/// Whether a read failed because the message at its offset was deleted.
fn is_deleted(error: &Error, from: Option<&Start>) -> bool {
    let problem = error.problem().filter(|problem| problem.code == Code::OffsetOutOfRange);
    let first = problem.and_then(|problem| problem.extra.get("start_offset")?.as_u64());
    matches!((from, first), (Some(Start::Offset(from)), Some(first)) if *from < first)
}

/// Moves a position after messages that were deleted before they were read, and reports their number on stderr.
pub async fn skip_deleted(
    client: &Client,
    topic: &Name,
    position: &Cursor,
    output: &Output,
) -> Result<Cursor, Error> {
    let next = client.skip_deleted(topic, position).await?;
    let mut skipped = 0;
    for (partition, start) in next.iter() {
        let Some(from) = position.get(partition).filter(|from| *from < start) else { continue };
        // The peer accepts an offset after which only markers and aborted messages were deleted.
        let query = PullQuery {
            partition: Some(partition),
            from: Some(Start::Offset(from)),
            limit: 1,
            max_bytes: 1,
            ..PullQuery::default()
        };
        if client.pull(topic, &query).await.is_err() {
            skipped += start - from;
        }
    }
    if skipped > 0 {
        let has_holes = client.topic_details(topic).await.is_ok_and(|details| may_have_holes(&details));
        let messages = format!("{}{}", if has_holes { "up to " } else { "" }, message_count(skipped));
        output.info(format_args!("{topic}: deleted before they were read: {messages}"));
    }
    Ok(next)
}

/// The partitions that have a replica at this vertex. The others are reported on stderr.
fn hosted<'p>(
    topic: &Name,
    partitions: Vec<&'p Partition>,
    replica: &Label,
    output: &Output,
) -> Result<Vec<&'p Partition>, Error> {
    let holds = |partition: &&Partition| partition.replicas.iter().any(|hosted| hosted.label == *replica);
    let (hosted, others): (Vec<_>, Vec<_>) = partitions.into_iter().partition(holds);
    if hosted.is_empty() {
        return Err(Error::InvalidArgument(format!(
            "peer {replica} has no replica of {topic}; to find the replicas, run `hcube replica list`"
        )));
    }
    if !others.is_empty() {
        let others: Vec<u64> = others.iter().map(|partition| partition.partition.into()).collect();
        let (noun, others) =
            (if others.len() == 1 { "partition" } else { "partitions" }, lines::ranges(&others));
        output.info(format_args!("peer {replica} has no replica of {noun} {others}"));
    }
    Ok(hosted)
}

#[cfg(test)]
mod tests {
    use hcube_cli_common::output::Format;
    use hcube_cli_common::output::captured::Captured;
    use hcube_core::ids::TopicId;
    use hcube_core::record::Record;

    use super::*;

    fn partition(number: u16, start_offset: u64, high_watermark: u64) -> Partition {
        Partition {
            partition: number,
            slot: hcube_core::ids::Slot(0),
            leader: None,
            replicas: Vec::new(),
            start_offset: Some(start_offset),
            high_watermark: Some(high_watermark),
        }
    }

    #[tokio::test]
    async fn messages_are_merged_by_time() {
        let client = Client::new(["http://127.0.0.1:1".parse().unwrap()]).unwrap();
        let captured = Captured::default();
        let (output, read) = (captured.output(Format::Table), ReadArgs::default());
        let query = StoredQuery { read: &read, replica: None, follows: false };
        let mut stored = StoredMessages::open(&client, Vec::new(), query, &output).await.unwrap();
        let topic = |name: &str| StoredTopic {
            name: name.parse().unwrap(),
            start: Cursor::new(TopicId(7)),
            messages: 0,
        };
        stored.topics = vec![topic("a"), topic("b")];
        for (index, (topic, number, times)) in
            [(0, 0, &[10, 20, 20, 50][..]), (0, 1, &[20, 30]), (1, 0, &[5, 40])].into_iter().enumerate()
        {
            let end = times.len() as u64;
            let (mut one, _) = StoredPartition::new(&partition(number, 0, end), &Start::Earliest, None);
            let message = |(offset, timestamp_ms)| Message {
                partition: number,
                offset,
                timestamp_ms,
                record: Record::default(),
            };
            one.messages = (0..).zip(times.iter().copied()).map(message).collect();
            (one.topic, one.from) = (topic, Start::Offset(end));
            stored.heads.push(Reverse((times[0], index)));
            stored.partitions.push(one);
        }
        let (mut left, mut times) = (7, Vec::new());
        while let Some((_, messages)) = stored.next(left).await.unwrap() {
            left -= messages.len() as u64;
            times.extend(messages.iter().map(|message| message.timestamp_ms));
        }
        assert_eq!(times, [5, 10, 20, 20, 20, 30, 40]);
        let positions: Vec<_> =
            stored.positions().map(|(_, cursor)| (cursor.get(0), cursor.get(1))).collect();
        assert_eq!(positions, [(Some(3), Some(2)), (Some(2), None)]);
    }

    #[test]
    fn only_partitions_with_messages_are_read() {
        let reads = |from: Start, until: Option<u64>| {
            let mut end = Cursor::new(TopicId(7));
            until.iter().for_each(|until| end.set(0, *until));
            let (partition, has_messages) =
                StoredPartition::new(&partition(0, 3, 9), &from, until.is_some().then_some(&end));
            (has_messages, partition.position())
        };
        assert_eq!(reads(Start::Earliest, None), (true, Some(3)));
        assert_eq!(reads(Start::Earliest, Some(3)), (false, Some(3)));
        assert_eq!(reads(Start::Latest, None), (false, Some(9)));
        assert_eq!(reads(Start::Offset(9), None), (false, Some(9)));
        assert_eq!(reads(Start::Offset(10), None), (true, Some(10)), "the peer reports the error");
    }

    #[test]
    fn a_start_behind_an_open_transaction_is_kept() {
        let (mut stored, _) = StoredPartition::new(&partition(0, 0, 7), &Start::Offset(14), None);
        let mut next = Cursor::new(TopicId(7));
        next.set(0, 14);
        stored.add(Vec::new(), &next, &HighWatermarks::default());
        assert_eq!((stored.position(), stored.has_more()), (Some(14), false));
    }
}
