//! Endpoints that read a topic by key, and delete keys.

use std::sync::Arc;

use hcube_api::keys::{KeyRequest, KeysQuery};
use hcube_api::media::PullFormat;
use hcube_api::messages::{Start, unknown_partition};
use hcube_api::{Code, Problem, headers};
use hcube_core::meta::Topic;
use hcube_core::record::{Batch, BatchProducer, ExactRecord};
use http::header::ACCEPT;
use http::{HeaderName, StatusCode};

use super::body::Response;
use super::context::RequestContext;
use super::times::Times;
use super::watch::WatchState;
use super::{response, subscribe};
use crate::service::append::{append_batch, publish_target};
use crate::service::caller::SUBSCRIBE;
use crate::service::reader::TopicReader;

/// `GET /v1/topics/{topic}/keys/{key}`
pub(super) async fn get(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let request = &key_request(context)?;
    let get = |topic: Arc<Topic>| async move {
        let partition = partition(context, &topic, request)?;
        let message = context.service.keys.get(&reader(context, topic), partition, &request.key).await?;
        message.ok_or_else(|| request.unknown(partition))
    };
    let message = context.broker.with_topic(context.name(), SUBSCRIBE, get).await?;
    Ok(context.with_own_path(response::json(StatusCode::OK, &message)))
}

/// `DELETE /v1/topics/{topic}/keys/{key}`
pub(super) async fn delete(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let request = key_request(context)?;
    let (topic, _) = publish_target(&context.broker, context.name(), request.partition.unwrap_or(0)).await?;
    let partition = partition(context, &topic, &request)?;
    context.connection.limits.rates.admit_publish(&context.broker, request.key.len())?;
    let tombstone = ExactRecord { timestamp_ms: 0, key: Some(request.key), value: None, headers: Vec::new() };
    let batch = Batch::build(BatchProducer::default(), &[tombstone.to_record()])?;
    let appended = append_batch(&context.broker, context.name(), partition, &batch).await?;
    let mut response = response::json(StatusCode::OK, &appended.ack);
    response::set_path(&mut response, &appended.path, context.broker.view().dimension);
    Ok(response)
}

/// `GET /v1/topics/{topic}/keys`
pub(super) async fn list(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let accept = context.parts.headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let format = PullFormat::negotiate(Some(&accept.collect::<Vec<_>>().join(",")))?;
    let mut query = KeysQuery::parse(context.parts.uri.query().unwrap_or_default())?;
    if let Some(id) = context
        .header(&HeaderName::from_static(headers::LAST_EVENT_ID))
        .map(str::trim)
        .filter(|id| !id.is_empty())
    {
        query.from = Some(id.parse()?);
    }
    let query = &query;
    let serve = |topic: Arc<Topic>| async move {
        query.from.iter().try_for_each(|cursor| cursor.check(topic.id, topic.partitions))?;
        let (partitions, reader) = (0..topic.partitions, reader(context, topic));
        match format {
            PullFormat::Json => {
                let page = context.service.keys.list(&reader, query).await?;
                Ok(context.with_own_path(response::json(StatusCode::OK, &page)))
            }
            PullFormat::Events => {
                let watch = WatchState::begin(&reader, query.clone()).await?;
                let start = query.from.clone().map_or(Start::Earliest, Start::Cursor);
                subscribe::subscribe(
                    context,
                    reader,
                    partitions,
                    &start,
                    (format, Times::Leader),
                    Some(watch),
                )
                .await
            }
            _ => Err(Problem::new(
                Code::NotAcceptable,
                "use application/json for a list, or text/event-stream for a watch",
            )),
        }
    };
    context.broker.with_topic(context.name(), SUBSCRIBE, serve).await
}

fn key_request(context: &RequestContext<'_>) -> Result<KeyRequest, Problem> {
    let uri = &context.parts.uri;
    KeyRequest::parse(uri.path().rsplit('/').next().unwrap_or_default(), uri.query().unwrap_or_default())
}

fn partition(context: &RequestContext<'_>, topic: &Topic, request: &KeyRequest) -> Result<u16, Problem> {
    match request.partition {
        Some(partition) if partition >= topic.partitions => {
            Err(unknown_partition(partition, topic.partitions))
        }
        Some(partition) => Ok(partition),
        None => Ok(context
            .broker
            .handle
            .meta()
            .typed_settings(topic.id)
            .partitioner
            .partition(&request.key, topic.partitions)),
    }
}

/// Only the leader is sure to have every acknowledged message.
fn reader(context: &RequestContext<'_>, topic: Arc<Topic>) -> TopicReader {
    TopicReader {
        broker: context.broker.clone(),
        topic,
        replica: None,
        leader: true,
        skips_deleted: true,
        isolation: Default::default(),
        may_lag: false,
    }
}
