//! Encodes the response to a pull as JSON, NDJSON or binary frames.

use std::collections::VecDeque;

use bytes::Bytes;
use hcube_api::cursor::Cursor;
use hcube_api::headers::{self, HighWatermarks};
use hcube_api::media::PullFormat;
use hcube_api::messages::frames::BatchFrame;
use hcube_api::messages::{Message, PullQuery, PullResponse, Start};
use hcube_api::{Problem, json};
use hcube_metadata::Topic;
use http::{HeaderName, StatusCode};

use super::merge::{MergeItem, merge};
use crate::http::body::{Body, Response};
use crate::http::response;
use crate::http::times::Times;
use crate::service::broker::BrokerClient;
use crate::service::limits::blocking::run_blocking;
use crate::service::reads::reader::TopicChunk;

impl MergeItem for Message {
    fn timestamp_ms(&self) -> u64 {
        self.timestamp_ms
    }

    fn messages(&self) -> u64 {
        1
    }

    fn bytes(&self) -> u64 {
        self.record.payload_bytes() as u64
    }
}

/// Batches are not split, so a response with frames may contain more messages than the client's limit.
impl MergeItem for BatchFrame {
    fn timestamp_ms(&self) -> u64 {
        self.timestamp_ms
    }

    fn messages(&self) -> u64 {
        self.batch.messages_count().into()
    }

    fn bytes(&self) -> u64 {
        self.batch.bytes().len() as u64
    }
}

/// Builds the response, and takes as many messages from the chunks as the query allows.
///
/// # Errors
/// `damaged` for stored batches that do not decode.
pub(super) async fn response(
    broker: &BrokerClient,
    topic: &Topic,
    start: &Start,
    query: &PullQuery,
    format: PullFormat,
    times: Times,
    chunks: Vec<TopicChunk>,
) -> Result<Response, Problem> {
    let path = chunks.first().map(|chunk| chunk.path.clone()).unwrap_or_default();
    let marks = chunks.iter().map(|chunk| (chunk.partition, chunk.high_watermark)).collect();
    let marks = HighWatermarks(marks);
    let mut next = match start {
        Start::Cursor(cursor) => cursor.clone(),
        _ => Cursor::new(topic.id),
    };
    for chunk in &chunks {
        next.set(chunk.partition, chunk.from);
    }
    let bytes = chunks.iter().map(TopicChunk::bytes).sum();
    let (limit, max_bytes) = (query.limit.into(), query.max_bytes.into());
    let in_body = marks.clone();
    let (body, next) = run_blocking(bytes, move || {
        let body = match format {
            PullFormat::Batches => frames(&chunks, times, limit, max_bytes, &mut next)?,
            PullFormat::Ndjson => lines(&messages(&chunks, times, limit, max_bytes, &mut next)?).into(),
            PullFormat::Json | PullFormat::Events | PullFormat::BatchStream => {
                let messages = messages(&chunks, times, limit, max_bytes, &mut next)?;
                let high_watermarks = (&in_body).into();
                response::json_line(&PullResponse { messages, next: next.clone(), high_watermarks }).into()
            }
        };
        Ok::<(Body, Cursor), Problem>((body, next))
    })
    .await?;
    let mut response = response::with_body(StatusCode::OK, format.media_type(), body);
    response::set(&mut response, HeaderName::from_static(headers::NEXT), next);
    response::set(&mut response, HeaderName::from_static(headers::HIGH_WATERMARK), marks);
    response::set_path(&mut response, &path, broker.view().dimension);
    Ok(response)
}

fn messages(
    chunks: &[TopicChunk],
    times: Times,
    limit: u64,
    max_bytes: u64,
    next: &mut Cursor,
) -> Result<Vec<Message>, Problem> {
    let queues = chunks.iter().map(|chunk| times.messages(chunk).map(VecDeque::from));
    let taken = merge(queues.collect::<Result<_, _>>()?, limit, max_bytes);
    for message in &taken {
        next.set(message.partition, message.offset + 1);
    }
    Ok(taken)
}

fn lines(messages: &[Message]) -> Vec<u8> {
    let mut out = Vec::new();
    for message in messages {
        out.extend_from_slice(&json::to_vec(message));
        out.push(b'\n');
    }
    out
}

fn frames(
    chunks: &[TopicChunk],
    times: Times,
    limit: u64,
    max_bytes: u64,
    next: &mut Cursor,
) -> Result<Body, Problem> {
    let queues = chunks.iter().map(|chunk| times.frames(chunk).map(VecDeque::from));
    let taken = merge(queues.collect::<Result<_, _>>()?, limit, max_bytes);
    let mut buffers: Vec<Bytes> = Vec::with_capacity(2 * taken.len());
    for frame in &taken {
        next.set(frame.partition, frame.base_offset + u64::from(frame.batch.records_count()));
        buffers.push(frame.header().into());
        buffers.push(frame.batch.bytes().clone());
    }
    Ok(Body::buffers(buffers))
}
