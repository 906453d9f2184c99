//! Endpoints that read a topic by key, and set and delete keys.

use std::sync::Arc;

use hcube_api::keys::{KeyRequest, KeysQuery};
use hcube_api::media::{PublishFormat, PullFormat};
use hcube_api::messages::{PublishRequest, Start, unknown_partition};
use hcube_api::{Code, Problem, headers};
use hcube_core::ids::ProducerId;
use hcube_core::record::{Batch, BatchProducer, ExactRecord};
use hcube_metadata::Topic;
use http::header::ACCEPT;
use http::{HeaderName, StatusCode};

use super::body::{RequestBody, Response};
use super::context::RequestContext;
use super::error::ServeError;
use super::times::Times;
use super::{publish, response, subscribe};
use crate::service::access::caller::{PUBLISH, SUBSCRIBE};
use crate::service::publish::append::append_batch;
use crate::service::reads::keys::watch::WatchState;
use crate::service::reads::reader::TopicReader;

/// `GET /v1/topics/{topic}/keys/{key}`
pub(super) async fn get(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let request = &key_request(context)?;
    let get = |topic: Arc<Topic>| async move {
        if let Some(partition) = request.partition.filter(|partition| *partition >= topic.partitions) {
            return Err(unknown_partition(partition, topic.partitions));
        }
        let message = context.service.keys.get(&reader(context, &topic), request).await?;
        message.ok_or_else(|| request.without_value())
    };
    let message = context.broker.with_topic(context.name(), SUBSCRIBE, get).await?;
    Ok(context.with_own_path(response::json(StatusCode::OK, &message)))
}

/// `PUT /v1/topics/{topic}/keys/{key}`
pub(super) async fn set(context: &RequestContext<'_>, body: RequestBody) -> Result<Response, ServeError> {
    let KeyRequest { key, partition, .. } = &key_request(context)?;
    let query = partition.map(|partition| format!("partition={partition}"));
    let mut request = PublishRequest::parse(&context.parts.headers, query.as_deref())?;
    if request.format != PublishFormat::Single {
        return Err(Problem::new(
            Code::UnsupportedMediaType,
            "the body is one value; publish a batch with POST",
        )
        .into());
    }
    if request.key.replace(key.clone()).is_some_and(|other| other != key) {
        return Err(Problem::invalid("the header Hcube-Key and the key in the path differ").into());
    }
    if request.partition.is_none() {
        if request.producer.id != ProducerId::NONE {
            return Err(Problem::invalid(
                "sequences count for one partition, so Hcube-Producer-Id needs the parameter partition",
            )
            .into());
        }
        let find =
            |topic| async move { context.service.keys.partition_to_set(&reader(context, &topic), key).await };
        request.partition = Some(context.broker.with_topic(context.name(), PUBLISH, find).await?);
    }
    publish::publish_parsed(context, request, body).await
}

/// `DELETE /v1/topics/{topic}/keys/{key}`
pub(super) async fn delete(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let KeyRequest { key, partition, .. } = &key_request(context)?;
    let find =
        |topic| async move { context.service.keys.partitions_to_unset(&reader(context, &topic), key).await };
    let (home, others) = match partition {
        Some(partition) => (*partition, Vec::new()),
        None => context.broker.with_topic(context.name(), PUBLISH, find).await?,
    };
    context.connection.limits.rates.admit_publish(&context.broker, key.len() * (1 + others.len()))?;
    let tombstone = ExactRecord { timestamp_ms: 0, key: Some(key.clone()), value: None, headers: Vec::new() };
    let batch = &Batch::build(BatchProducer::default(), &[tombstone.to_record()])?;
    let append = |partition, stored: usize| async move {
        append_batch(&context.broker, context.name(), partition, batch).await.map_err(
            |problem| match stored {
                0 => problem,
                _ => Problem::new(
                    Code::PublishUnknown,
                    format!(
                        "the key is deleted in only some of its partitions, so delete it again: {}",
                        problem.detail
                    ),
                ),
            },
        )
    };
    for (stored, partition) in others.iter().enumerate() {
        append(*partition, stored).await?;
    }
    // The home comes last, so that the next value goes there.
    let appended = append(home, others.len()).await?;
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
        let keys = &context.service.keys;
        let (reader, layout) = keys.confirm(&reader(context, &topic)).await?;
        query.from.iter().try_for_each(|cursor| cursor.check(topic.id, layout.partitions))?;
        match format {
            PullFormat::Json => {
                let page = keys.list(&reader, layout, query).await?;
                Ok(context.with_own_path(response::json(StatusCode::OK, &page)))
            }
            PullFormat::Events => {
                let header = HeaderName::from_static(headers::DELETED_OFFSETS);
                let before = context.header(&header).unwrap_or("0").trim().parse();
                let before =
                    before.map_err(|_| Problem::invalid("Hcube-Deleted-Offsets must be a number"))?;
                let watch = WatchState::begin(keys, &reader, layout, query.clone(), before).await?;
                let deleted = watch.deleted_offsets();
                let start = query.from.clone().map_or(Start::Earliest, Start::Cursor);
                let mut response = subscribe::subscribe(
                    context,
                    reader,
                    0..layout.partitions,
                    &start,
                    (format, Times::Leader),
                    Some(watch),
                )
                .await?;
                response::set(&mut response, header, deleted);
                Ok(response)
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

fn reader(context: &RequestContext<'_>, topic: &Arc<Topic>) -> TopicReader {
    TopicReader::at_leader(&context.broker, topic)
}
