//! Pulls messages from one or all partitions, with an optional long poll.

mod encode;
mod merge;

use std::sync::Arc;
use std::time::Duration;

use hcube_api::label::Label;
use hcube_api::media::PullFormat;
use hcube_api::messages::{PullQuery, Start};
use hcube_api::{Code, Problem, headers};
use hcube_core::feature;
use hcube_core::ids::NodeId;
use hcube_metadata::Topic;
use hcube_protocol::request::StartPosition;
use hcube_protocol::transaction::Isolation;
use http::HeaderName;
use http::header::ACCEPT;
use tokio::time::{Instant, sleep};

use super::body::Response;
use super::context::RequestContext;
use super::times::Times;
use super::{response, subscribe, zone};
use crate::service::access::caller::SUBSCRIBE;
use crate::service::broker::BrokerClient;
use crate::service::cluster::phase::closed;
use crate::service::error::{holes_unsupported, shutting_down};
use crate::service::reads::reader::partitions::{read_or_wait, start_position};
use crate::service::reads::reader::{ReadLimits, TopicChunk, TopicReader};

/// How often a replica is polled until it has committed `min_offset`.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// `GET /v1/topics/{topic}/messages`
pub(super) async fn pull(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let accept = context.parts.headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let format = PullFormat::negotiate(Some(&accept.collect::<Vec<_>>().join(",")))?;
    let (query, has_times) = PullQuery::parse_with_times(context.parts.uri.query().unwrap_or_default())?;
    if has_times && format == PullFormat::BatchStream {
        return Err(Problem::invalid("producer_time needs a pull, or a subscription with events"));
    }
    let query = if format.is_subscription() {
        query.resume(context.header(&HeaderName::from_static(headers::LAST_EVENT_ID)))?
    } else {
        query
    };
    let query = &query;
    let serve = |topic| async move { serve(context, &topic, query, format, has_times).await };
    context.broker.with_topic(context.name(), SUBSCRIBE, serve).await
}

async fn serve(
    context: &RequestContext<'_>,
    topic: &Arc<Topic>,
    query: &PullQuery,
    format: PullFormat,
    has_times: bool,
) -> Result<Response, Problem> {
    let times = if has_times { producer_times(context, topic) } else { Times::Leader };
    let partitions = query.partitions(topic.partitions)?;
    let start = query.start(format);
    if let Start::Cursor(cursor) = &start {
        cursor.check(topic.id, topic.partitions)?;
    }
    let zone = PullQuery::zone(context.parts.uri.query().unwrap_or_default());
    let zone = zone.as_deref();
    if let Some(redirect) =
        zone.and_then(|zone| zone::redirect(context, zone, topic, query, partitions.clone()))
    {
        return Ok(redirect);
    }
    let replica = query.replica.as_ref().map(|label| node_at(&context.broker, label)).transpose()?;
    let reader = TopicReader {
        replica,
        // Only the leader is sure to have committed every acknowledged offset.
        leader: query.min_offset.is_some() && replica.is_none(),
        // Clients that read frames compare each offset with their cursor. To them, a skipped record is an error of the peer.
        skips_deleted: match start {
            Start::Offset(_) => false,
            Start::Cursor(_) => !matches!(format, PullFormat::Batches | PullFormat::BatchStream),
            _ => true,
        },
        isolation: isolation(context, format)?,
        may_lag: zone::is_named(context, zone) && replica.is_none(),
        ..TopicReader::new(&context.broker, topic)
    };
    if format.is_subscription() {
        return subscribe::subscribe(context, reader, partitions, &start, (format, times), None).await;
    }
    let mut phases = context.service.phases.clone();
    let chunks = async {
        if partitions.len() == 1 {
            Ok(vec![read_one(&reader, partitions.start, &start, query).await?])
        } else {
            let limits = ReadLimits { records: query.limit, bytes: query.max_bytes, wait_ms: query.wait_ms };
            read_or_wait(&reader, partitions, &start, limits).await
        }
    };
    let mut chunks = tokio::select! {
        chunks = chunks => chunks.map_err(|problem| zone::explain(&reader, problem))?,
        // The client continues its long poll at another peer.
        () = closed(&mut phases), if query.wait_ms > 0 => return Err(shutting_down()),
        problem = zone::cut_off(&context.broker), if reader.may_lag => return Err(problem),
        problem = context.broker.revoked(SUBSCRIBE, topic), if query.wait_ms > 0 => return Err(problem),
    };
    let mut has_holes = false;
    for chunk in &mut chunks {
        match chunk.first_hole() {
            Some(_) if format != PullFormat::Batches || context.accepts_holes() => has_holes = true,
            Some(0) => return Err(holes_unsupported(&topic.name)),
            Some(first) => chunk.batches.truncate(first),
            None => {}
        }
    }
    let mut response = encode::response(&context.broker, topic, &start, query, format, times, chunks).await?;
    if has_holes || context.broker.may_have_holes(topic) {
        response::declare_holes(&mut response);
    }
    Ok(response)
}

fn producer_times(context: &RequestContext<'_>, topic: &Topic) -> Times {
    let order = context.parts.headers.get(headers::HEADER_ORDER);
    Times::Producer {
        has_append_times: context.broker.handle.meta().typed_settings(topic.id).has_append_times,
        has_header_order: order.is_some_and(|value| value == "true"),
    }
}

fn isolation(context: &RequestContext<'_>, format: PullFormat) -> Result<Isolation, Problem> {
    if !PullQuery::reads_behind_open(context.parts.uri.query().unwrap_or_default()) {
        return Ok(Isolation::Visible);
    }
    if format != PullFormat::Batches {
        return Err(Problem::invalid("behind_open needs a pull of binary batches"));
    }
    context.broker.require_level(feature::CUTS).map(|()| Isolation::Settled)
}

/// The node at a vertex.
fn node_at(broker: &BrokerClient, label: &Label) -> Result<NodeId, Problem> {
    let meta = broker.handle.meta();
    // The client may know the label from a time when the hypercube had another size.
    let member = meta.member_at(label.vertex()).map(|member| member.node);
    member.ok_or_else(|| Problem::new(Code::ReplicaNotHere, format!("vertex {label} does not exist")))
}

/// Reads one partition. With `min_offset`, waits until that offset is committed.
async fn read_one(
    reader: &TopicReader,
    partition: u16,
    start: &Start,
    query: &PullQuery,
) -> Result<TopicChunk, Problem> {
    let limits = ReadLimits { records: query.limit, bytes: query.max_bytes, wait_ms: query.wait_ms };
    let from = start_position(start, partition);
    let Some(min_offset) = query.min_offset else { return reader.read(partition, from, limits).await };
    let deadline = Instant::now() + Duration::from_millis(query.wait_ms.into());
    loop {
        // A long poll would return at the next record only, which may be later than the commit of `min_offset`.
        let chunk = reader.read(partition, from, ReadLimits { wait_ms: 0, ..limits }).await?;
        let left = deadline.saturating_duration_since(Instant::now());
        if chunk.high_watermark > min_offset {
            if left.is_zero() || !chunk.batches.is_empty() {
                return Ok(chunk);
            }
            let wait_ms = u32::try_from(left.as_millis()).unwrap_or(query.wait_ms);
            return reader
                .read(partition, StartPosition::Offset(chunk.from), ReadLimits { wait_ms, ..limits })
                .await;
        }
        if left.is_zero() {
            let detail = format!(
                "timed out after {} ms waiting for offset {min_offset}; the high watermark is {}",
                query.wait_ms, chunk.high_watermark
            );
            return Err(Problem::new(Code::Timeout, detail));
        }
        sleep(COMMIT_POLL_INTERVAL.min(left)).await;
    }
}
