//! Publishes single messages, NDJSON batches and binary batches.

use hcube_api::headers::{self, Durability};
use hcube_api::media::PublishFormat;
use hcube_api::messages::{ParsedMessage, PublishAck, PublishRequest};
use hcube_api::{Code, Problem};
use hcube_core::record::Batch;
use http::{HeaderName, StatusCode};

use super::body::{RequestBody, Response};
use super::context::RequestContext;
use super::error::ServeError;
use super::{response, trace_context};
use crate::service::broker::BrokerClient;
use crate::service::limits::blocking::run_blocking;
use crate::service::publish::append::{
    Appended, AppendedBatches, append_batch, append_message, append_messages, publish_target,
};

/// Messages of 100 bytes need this many times the memory of their text while they are parsed and stored.
pub(super) const PARSED_RATIO: usize = 4;

/// `POST /v1/topics/{topic}/messages`
pub(super) async fn publish(context: &RequestContext<'_>, body: RequestBody) -> Result<Response, ServeError> {
    let request = PublishRequest::parse(&context.parts.headers, context.parts.uri.query())?;
    publish_parsed(context, request, body).await
}

pub(super) async fn publish_parsed(
    context: &RequestContext<'_>,
    request: PublishRequest,
    body: RequestBody,
) -> Result<Response, ServeError> {
    // Rejects an unknown topic before the client has sent the body.
    let (_, settings) = publish_target(&context.broker, context.name(), 0).await?;
    let limits = context.service.config.publish_limits(&settings);
    context.connection.limits.rates.admit_publish(&context.broker, 0)?;
    let too_large = match request.format {
        PublishFormat::Single => Code::MessageTooLarge,
        PublishFormat::Ndjson | PublishFormat::Batch => Code::BatchTooLarge,
    };
    let body = context.read(body, limits.body_bytes(request.format), too_large).await?;
    let bytes = body.bytes;
    let work = match request.format {
        PublishFormat::Ndjson => Some(
            context
                .service
                .work_memory
                .reserve_for_work(context.broker.caller.tenant(), PARSED_RATIO * bytes.len())
                .await?,
        ),
        PublishFormat::Single | PublishFormat::Batch => None,
    };
    context.connection.limits.rates.admit_publish(&context.broker, bytes.len())?;
    let (request, mut content) = run_blocking(bytes.len(), move || {
        let content = match request.format {
            PublishFormat::Batch => Content::Batch(PublishRequest::any_batch(bytes, limits)?),
            PublishFormat::Single | PublishFormat::Ndjson => {
                Content::Messages(request.messages(bytes, limits)?)
            }
        };
        Ok::<_, Problem>((request, content))
    })
    .await?;
    if let (PublishFormat::Single, Content::Messages(messages)) = (request.format, &mut content) {
        trace_context::add(&context.parts.headers, &mut messages[0].record, limits.message_bytes);
    }
    let response = append(context, &request, &content).await;
    drop((body.memory, work));
    Ok(response?)
}

/// The parsed body of a publish.
enum Content {
    /// A batch that is appended to the log as it is.
    Batch(Batch),
    Messages(Vec<ParsedMessage>),
}

async fn append(
    context: &RequestContext<'_>,
    request: &PublishRequest,
    content: &Content,
) -> Result<Response, Problem> {
    let (broker, topic, round_robin) = (&context.broker, context.name(), &context.service.round_robin);
    let appended = match content {
        Content::Batch(batch) => {
            // `PublishRequest::parse` rejects binary batches without a partition.
            append_batch(broker, topic, request.partition.unwrap_or_default(), batch).await?
        }
        Content::Messages(messages) if request.format == PublishFormat::Single => {
            append_message(broker, topic, request, messages, round_robin).await?
        }
        Content::Messages(messages) => {
            let AppendedBatches { ack, first } =
                append_messages(broker, topic, request, messages, round_robin).await?;
            let mut response = response::json(StatusCode::OK, &ack);
            if let Some(first) = &first {
                set_ack_headers(broker, &mut response, first);
            }
            return Ok(response);
        }
    };
    Ok(ack_response(broker, &appended))
}

/// The response to a single message or a binary batch.
fn ack_response(broker: &BrokerClient, appended: &Appended) -> Response {
    let mut response = response::json(StatusCode::OK, &appended.ack);
    set_ack_headers(broker, &mut response, appended);
    let PublishAck { partition, offset, timestamp_ms, .. } = appended.ack;
    response::set(&mut response, HeaderName::from_static(headers::PARTITION), partition);
    response::set(&mut response, HeaderName::from_static(headers::PARTITIONS), appended.partitions);
    response::set(&mut response, HeaderName::from_static(headers::OFFSET), offset);
    response::set(&mut response, HeaderName::from_static(headers::TIMESTAMP), timestamp_ms);
    response
}

fn set_ack_headers(broker: &BrokerClient, response: &mut Response, appended: &Appended) {
    let durability = Durability { replicas: appended.replicas };
    response::set(response, HeaderName::from_static(headers::ACK), durability);
    response::set_path(response, &appended.path, broker.view().dimension);
}
