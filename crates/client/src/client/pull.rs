//! Single pull requests. [`crate::Consumer`] is the interface for continuous reading.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use hcube_api::cursor::Cursor;
use hcube_api::headers::{self, HighWatermarks, RoutePath};
use hcube_api::messages::frames::BatchFrame;
use hcube_api::messages::{Message, PullQuery, PullResponse, Start};
use hcube_api::{media, paths};
use hcube_core::ids::Vertex;
use hcube_core::topic::Name;

use super::Client;
use crate::error::Error;
use crate::request::{ApiRequest, ApiResponse};

/// Response to a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pulled {
    /// The messages. Those of one partition are in the order of their offsets.
    pub messages: Vec<Message>,
    /// Cursor for the next pull.
    pub next: Cursor,
    /// High watermark of each partition that was read.
    pub high_watermarks: HighWatermarks,
    /// Route of the request.
    pub path: Option<RoutePath>,
}

impl Client {
    /// Pulls messages. If there are none, the peer waits for the first one up to `wait_ms` of the query.
    ///
    /// # Errors
    /// `unknown-topic`, `unknown-partition`, `offset-out-of-range`, `replica-not-here`; see [`Error`].
    pub async fn pull(&self, topic: &Name, query: &PullQuery) -> Result<Pulled, Error> {
        let response = self.read(request(topic, query).accept(media::BATCH)).await?;
        decode(&response, query, query.limit as usize)
    }

    /// Pulls complete batches in the format in which they are stored, and returns them with the cursor for the next pull and the high watermarks. The first
    /// batch of a partition may begin before the position. Compressed ones need the feature `compression` of `hcube-core`.
    ///
    /// # Errors
    /// Those of [`Client::pull`]; `invalid-argument` from peers of earlier versions, if `has_times` is set.
    pub async fn pull_batches(
        &self,
        topic: &Name,
        query: &PullQuery,
        has_times: bool,
    ) -> Result<(Vec<BatchFrame>, Cursor, HighWatermarks), Error> {
        self.pull_frames(topic, query, if has_times { &[PullQuery::PRODUCER_TIME] } else { &[] }).await
    }

    /// Like [`Client::pull_batches`], but passes over open transactions instead of ending there. A cursor never returns to their
    /// messages, so use it only to read a [cut](Client::cut). The last batch of a partition may have no messages.
    ///
    /// # Errors
    /// Those of [`Client::pull_batches`].
    pub async fn pull_behind_open(
        &self,
        topic: &Name,
        query: &PullQuery,
    ) -> Result<(Vec<BatchFrame>, Cursor, HighWatermarks), Error> {
        self.pull_frames(topic, query, &[PullQuery::PRODUCER_TIME, PullQuery::BEHIND_OPEN]).await
    }

    async fn pull_frames(
        &self,
        topic: &Name,
        query: &PullQuery,
        flags: &[&str],
    ) -> Result<(Vec<BatchFrame>, Cursor, HighWatermarks), Error> {
        let mut request = request(topic, query).accept(media::BATCH);
        for flag in flags {
            let separator = if request.target.contains('?') { '&' } else { '?' };
            request.target = format!("{}{separator}{flag}=true", request.target);
        }
        let response = self.read(request).await?;
        let (frames, next) = frames(&response)?;
        Ok((frames, next, required(&response, headers::HIGH_WATERMARK)?))
    }

    /// Pulls messages without decoding them. The peer at `prefer` is tried first.
    pub(crate) async fn pull_encoded(
        &self,
        topic: &Name,
        query: PullQuery,
        prefer: Option<Vertex>,
    ) -> Result<EncodedPull, Error> {
        let response = self.read(request(topic, &query).accept(media::BATCH).prefer(prefer)).await?;
        Ok(EncodedPull { response, query })
    }

    /// Resolves a start position to the current offsets. Messages that are published later are not missed.
    ///
    /// # Errors
    /// Those of [`Client::pull`].
    pub async fn resolve_start(
        &self,
        topic: &Name,
        partition: Option<u16>,
        start: Start,
    ) -> Result<Cursor, Error> {
        if let Start::Cursor(cursor) = start {
            return Ok(cursor);
        }
        let query =
            PullQuery { partition, from: Some(start), limit: 1, max_bytes: 1, ..PullQuery::default() };
        let response: PullResponse = self.read(request(topic, &query).accept(media::JSON)).await?.json()?;
        let mut cursor = response.next;
        for message in response.messages.iter().rev() {
            cursor.set(message.partition, message.offset);
        }
        Ok(cursor)
    }

    /// Moves a position after messages that were deleted before they were read, so that reading can continue after
    /// `offset-out-of-range`. Otherwise returns it unchanged.
    ///
    /// # Errors
    /// `unknown-topic`; see [`Error`].
    pub async fn skip_deleted(&self, topic: &Name, position: &Cursor) -> Result<Cursor, Error> {
        let mut next = position.clone();
        for partition in self.describe_topic(topic).await?.partitions {
            let at = next.get(partition.partition);
            if let Some(start) = partition.start_offset.filter(|start| at.is_some_and(|at| at < *start)) {
                next.set(partition.partition, start);
            }
        }
        Ok(next)
    }

    /// Returns the position `count` messages before `end`, in the order of their timestamps. `end` comes from
    /// [`Client::resolve_start`] for the same partition. Reads up to `count` messages of each partition.
    ///
    /// # Errors
    /// Those of [`Client::pull`].
    pub async fn rewind(
        &self,
        topic: &Name,
        partition: Option<u16>,
        end: &Cursor,
        count: u64,
    ) -> Result<Cursor, Error> {
        let earliest = self.resolve_start(topic, partition, Start::Earliest).await?;
        let mut offsets = count;
        loop {
            let mut from = earliest.clone();
            end.iter().for_each(|(partition, end)| {
                from.set(partition, end.saturating_sub(offsets).max(earliest.get(partition).unwrap_or(0)))
            });
            let (start, found) = self.last_messages(topic, partition, (from.clone(), end), count).await?;
            // In a compacted topic, more offsets are needed for as many messages.
            let needs_more = |(partition, from)| {
                from > earliest.get(partition).unwrap_or(0)
                    && found.get(&partition).copied().unwrap_or(0) < count
            };
            if !from.iter().any(needs_more) {
                return Ok(start);
            }
            offsets = offsets.saturating_mul(8);
        }
    }

    /// Returns the position before the last messages between two cursors, and how many messages each partition has there.
    async fn last_messages(
        &self,
        topic: &Name,
        partition: Option<u16>,
        (mut next, end): (Cursor, &Cursor),
        count: u64,
    ) -> Result<(Cursor, BTreeMap<u16, u64>), Error> {
        let (mut last, mut found) = (VecDeque::new(), BTreeMap::new());
        while end.iter().any(|(partition, end)| next.get(partition) < Some(end)) {
            let query = PullQuery {
                partition,
                from: Some(Start::Cursor(next)),
                limit: PullQuery::LIMIT_MAX,
                max_bytes: PullQuery::MAX_BYTES_MAX,
                ..PullQuery::default()
            };
            let pulled = self.pull(topic, &query).await?;
            if pulled.messages.is_empty() {
                break;
            }
            for Message { partition, offset, .. } in &pulled.messages {
                if end.get(*partition).is_some_and(|end| *offset < end) {
                    last.push_back((*partition, *offset));
                    *found.entry(*partition).or_default() += 1;
                }
            }
            last.drain(..last.len().saturating_sub(usize::try_from(count).unwrap_or(usize::MAX)));
            next = pulled.next;
        }
        let mut start = end.clone();
        last.into_iter().rev().for_each(|(partition, offset)| start.set(partition, offset));
        Ok((start, found))
    }
}

/// Response to a pull whose messages are not decoded yet.
pub(crate) struct EncodedPull {
    response: ApiResponse,
    query: PullQuery,
}

impl EncodedPull {
    /// Returns the vertex that served the request.
    pub(crate) fn served_by(&self) -> Option<Vertex> {
        self.response.served_by()
    }

    /// Whether the topic may have offsets without a message.
    pub(crate) fn may_have_holes(&self) -> bool {
        self.response.headers.contains_key(headers::HOLES)
    }

    /// Whether the response has no messages.
    pub(crate) fn is_empty(&self) -> bool {
        self.response.body.is_empty()
    }

    /// Returns the cursor for the next pull.
    pub(crate) fn next(&self) -> Option<Cursor> {
        self.response.header(headers::NEXT).ok().flatten()
    }

    /// Decodes all messages. There may be more than the limit of the query, because batches are complete.
    pub(crate) fn decode(&self) -> Result<Pulled, Error> {
        decode(&self.response, &self.query, usize::MAX)
    }
}

fn request(topic: &Name, query: &PullQuery) -> ApiRequest {
    let (path, text) = (paths::messages(topic), query.to_query());
    let target = if text.is_empty() { path } else { format!("{path}?{text}") };
    let wait = Duration::from_millis(query.wait_ms.into());
    ApiRequest::get(target).accept_holes().wait(wait).pinned(query.replica.is_some())
}

/// Decodes the messages between the start position and the limit. Frames contain complete batches, which may have more.
fn decode(response: &ApiResponse, query: &PullQuery, limit: usize) -> Result<Pulled, Error> {
    let (frames, mut next) = frames(response)?;
    let high_watermarks = required(response, headers::HIGH_WATERMARK)?;
    let mut messages =
        Vec::with_capacity(frames.iter().map(|frame| frame.batch.messages_count() as usize).sum());
    for frame in &frames {
        let wanted = frame
            .messages(start_offset(frame, query))
            .map_err(|error| response.invalid(error.to_string()))?;
        let limit_left = limit.saturating_sub(messages.len());
        if let Some(first_skipped) = wanted.get(limit_left) {
            // The next pull continues at the first skipped message of the partition.
            if next.get(frame.partition).is_none_or(|at| at > first_skipped.offset) {
                next.set(frame.partition, first_skipped.offset);
            }
        }
        messages.extend(wanted.into_iter().take(limit_left));
    }
    Ok(Pulled { messages, next, high_watermarks, path: response.header(headers::PATH)? })
}

fn frames(response: &ApiResponse) -> Result<(Vec<BatchFrame>, Cursor), Error> {
    let frames =
        BatchFrame::all(response.body.clone()).map_err(|error| response.invalid(error.to_string()))?;
    let frames = frames.ok_or_else(|| response.invalid("the body ends inside a frame".into()))?;
    Ok((frames, required(response, headers::NEXT)?))
}

fn required<T: std::str::FromStr>(response: &ApiResponse, name: &str) -> Result<T, Error> {
    response.header(name)?.ok_or_else(|| response.invalid(format!("the header {name} is missing")))
}

/// Returns the start offset in the partition of a frame.
fn start_offset(frame: &BatchFrame, query: &PullQuery) -> u64 {
    match &query.from {
        Some(Start::Offset(offset)) => *offset,
        Some(Start::Cursor(cursor)) => cursor.get(frame.partition).unwrap_or(0),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;
    use hcube_core::record::{Batch, BatchProducer, Record};
    use reqwest::StatusCode;
    use reqwest::header::{HeaderMap, HeaderValue};

    use super::*;

    /// Returns a response with a batch of three records at each (partition, base offset), without the last `length` bytes.
    fn response(frames: &[(u16, u64)], length: usize) -> ApiResponse {
        let records = ["a", "b", "c"].map(|value| Record { value: value.into(), ..Record::default() });
        let batch = Batch::build(BatchProducer::default(), &records).unwrap();
        let mut cursor = Cursor::new(TopicId(1));
        let mut body = Vec::new();
        for &(partition, base_offset) in frames {
            let frame = BatchFrame { partition, base_offset, timestamp_ms: 5, batch: batch.clone() };
            body.extend([&frame.header()[..], &batch.bytes()[..]].concat());
            cursor.set(partition, base_offset + 3);
        }
        body.truncate(body.len() - length);
        let mut headers = HeaderMap::new();
        headers.insert(headers::NEXT, HeaderValue::try_from(cursor.to_string()).unwrap());
        headers.insert(headers::HIGH_WATERMARK, HeaderValue::from_static("0=9"));
        ApiResponse { endpoint: "http://a".into(), status: StatusCode::OK, headers, body: body.into() }
    }

    fn offsets(pulled: &Pulled) -> Vec<(u16, u64)> {
        pulled.messages.iter().map(|message| (message.partition, message.offset)).collect()
    }

    #[test]
    fn messages_before_the_start_are_skipped() {
        let query = PullQuery { from: Some(Start::Offset(4)), ..PullQuery::default() };
        let pulled = decode(&response(&[(0, 3), (0, 6)], 0), &query, 100).unwrap();
        assert_eq!(offsets(&pulled), [(0, 4), (0, 5), (0, 6), (0, 7), (0, 8)]);
        assert_eq!(pulled.next.get(0), Some(9));
    }

    #[test]
    fn the_next_pull_continues_after_the_limit() {
        let query = PullQuery::default();
        let pulled = decode(&response(&[(0, 0), (1, 5), (1, 8)], 0), &query, 4).unwrap();
        assert_eq!(offsets(&pulled), [(0, 0), (0, 1), (0, 2), (1, 5)]);
        assert_eq!((pulled.next.get(0), pulled.next.get(1)), (Some(3), Some(6)));
    }

    #[test]
    fn incomplete_responses_are_refused() {
        let query = PullQuery::default();
        assert!(decode(&response(&[(0, 0)], 1), &query, 100).is_err());
        let mut bare = response(&[(0, 0)], 0);
        bare.headers.remove(headers::NEXT);
        assert!(decode(&bare, &query, 100).is_err());
    }
}
