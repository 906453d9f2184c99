//! Endpoints for the consumer groups of Kafka clients.

use hcube_api::kafka_groups::{KafkaGroupList, topic_query};
use hcube_api::openapi::Operation;
use hcube_api::{Problem, json};
use http::StatusCode;

use super::body::{RequestBody, Response};
use super::context::RequestContext;
use super::error::ServeError;
use super::response;
use crate::service::caller::SUBSCRIBE;
use crate::service::kafka_lag::{GroupInTopic, describe_all};

/// `GET /v1/kafka-groups`
pub(super) async fn list(
    RequestContext { broker, parts, .. }: &RequestContext<'_>,
) -> Result<Response, Problem> {
    let topic = topic_query(parts.uri.query().unwrap_or_default())?;
    if let Some(topic) = &topic {
        broker.topic(topic, SUBSCRIBE).await?;
    }
    let groups = describe_all(broker, topic.as_ref(), false).await?;
    let mut response = response::json(StatusCode::OK, &KafkaGroupList::from(groups));
    let view = broker.view();
    response::set_path(&mut response, &[view.status.vertex], view.dimension);
    Ok(response)
}

/// `/v1/topics/{topic}/kafka-groups/{group}`
pub(super) async fn serve(
    context: &RequestContext<'_>,
    operation: Operation,
    body: RequestBody,
) -> Result<Response, ServeError> {
    let broker = &context.broker;
    let reset = match operation {
        Operation::ResetKafkaGroup => Some(context.json_body(body).await?),
        _ => None,
    };
    let mut group = GroupInTopic::find(broker, context.name(), &context.names[1]).await?;
    let path = std::mem::take(&mut group.path);
    if let Some(reset) = reset {
        group.reset(broker, &json::from_slice(&reset.bytes)?).await?;
    }
    let mut response = if operation == Operation::DeleteKafkaGroup {
        group.delete(broker).await?;
        response::empty(StatusCode::NO_CONTENT)
    } else {
        response::json(StatusCode::OK, &group.describe(broker).await?)
    };
    response::set_path(&mut response, &path, broker.view().dimension);
    Ok(response)
}
