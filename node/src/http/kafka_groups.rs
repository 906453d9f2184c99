//! Endpoints for the consumer groups of Kafka clients.

use hcube_api::kafka_groups::{list_query, topic_query};
use hcube_api::openapi::OperationId;
use hcube_api::{Problem, json};
use hcube_core::topic::Name;
use hcube_metadata::access::AccessAction;
use http::StatusCode;

use super::body::{RequestBody, Response};
use super::context::RequestContext;
use super::error::ServeError;
use super::response;
use crate::service::access::caller::SUBSCRIBE;
use crate::service::broker::BrokerClient;
use crate::service::kafka_groups::kafka_commits;
use crate::service::kafka_groups::kafka_lag::{GroupInTopic, describe_all, describe_available};

/// How long a partial list waits for a leader, in milliseconds.
const PARTIAL_TIMEOUT_MS: u32 = 2_000;

/// `GET /v1/kafka-groups`
pub(super) async fn list(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let (topic, is_partial) = list_query(context.parts.uri.query().unwrap_or_default())?;
    if let Some(topic) = &topic {
        context.broker.topic(topic, AccessAction::DescribeOffsets).await?;
    }
    let list = if is_partial {
        let broker = BrokerClient { timeout_ms: PARTIAL_TIMEOUT_MS, ..context.broker.clone() };
        describe_available(&broker, topic.as_ref()).await
    } else {
        describe_all(&context.broker, topic.as_ref(), false).await?.into()
    };
    Ok(context.with_own_path(response::json(StatusCode::OK, &list)))
}

/// `GET /v1/kafka-commits`
pub(super) async fn list_commits(context: &RequestContext<'_>) -> Result<Response, Problem> {
    let commits = kafka_commits::list(&context.broker, selected_topic(context).await?.as_ref()).await?;
    Ok(context.with_own_path(response::json(StatusCode::OK, &commits)))
}

/// `POST /v1/topics/{topic}/kafka-commits`
pub(super) async fn store_commits(
    context: &RequestContext<'_>,
    body: RequestBody,
) -> Result<Response, ServeError> {
    let body = context.json_body(body).await?;
    kafka_commits::store(&context.broker, context.name(), &json::from_slice(&body.bytes)?).await?;
    Ok(context.with_own_path(response::empty(StatusCode::NO_CONTENT)))
}

/// The topic in the query of a list, if the client may read it.
async fn selected_topic(context: &RequestContext<'_>) -> Result<Option<Name>, Problem> {
    let topic = topic_query(context.parts.uri.query().unwrap_or_default())?;
    if let Some(topic) = &topic {
        context.broker.topic(topic, AccessAction::DescribeOffsets).await?;
    }
    Ok(topic)
}

/// `/v1/topics/{topic}/kafka-groups/{group}`
pub(super) async fn serve(
    context: &RequestContext<'_>,
    operation: OperationId,
    body: RequestBody,
) -> Result<Response, ServeError> {
    let broker = &context.broker;
    let reset = match operation {
        OperationId::ResetKafkaGroup => Some(context.json_body(body).await?),
        _ => None,
    };
    if operation != OperationId::DescribeKafkaGroup {
        broker.topic(context.name(), SUBSCRIBE).await?;
    }
    let mut group = GroupInTopic::find(broker, context.name(), &context.names[1]).await?;
    let path = std::mem::take(&mut group.path);
    if let Some(reset) = reset {
        group.reset(broker, &json::from_slice(&reset.bytes)?).await?;
    }
    let mut response = if operation == OperationId::DeleteKafkaGroup {
        group.delete(broker).await?;
        response::empty(StatusCode::NO_CONTENT)
    } else {
        response::json(StatusCode::OK, &group.describe(broker).await?)
    };
    response::set_path(&mut response, &path, broker.view().dimension);
    Ok(response)
}
