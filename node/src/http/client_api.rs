//! The client port: probes, and the handler of each operation.

use std::sync::{Arc, LazyLock};
use std::time::Instant;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hcube_api::accounts::RightQuery;
use hcube_api::cluster::Health;
use hcube_api::oauth::{OauthRequest, OauthToken};
use hcube_api::openapi::{OperationId, Port, document};
use hcube_api::{Code, Problem, media};
use hcube_protocol::command::GroupChange;
use http::{Method, Request, StatusCode};
use tracing::Instrument as _;

use super::body::{self, Body, RequestBody, Response, ResponseGuard, with_resources};
use super::context::{ConnectionContext, MatchedEndpoint, RequestContext, bearer};
use super::error::ServeError;
use super::record::RequestRecord;
use super::{
    AppState, cluster, console, groups, kafka_groups, origin, peer, publish, publish_stream, publishers,
    pull, response, topics, usage,
};
use crate::service::access::caller::Caller;
use crate::service::access::token_use;
use crate::service::broker::BrokerClient;
use crate::service::cluster::ready::{self, check_member};
use crate::service::{Service, archive, scrape};

/// Size of a form with a token, which is read before its sender is known.
const FORM_BYTES_MAX: usize = 16 << 10;

/// Memory of the request to the leader of a partition, and of its result.
const VISIT_BYTES: usize = 1 << 10;

/// The encoded OpenAPI document.
static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| response::json_line(&document(Port::Client)).into());

/// Serves one request.
///
/// # Errors
/// [`ServeError::Disconnect`].
pub(super) async fn serve(
    app: &Arc<AppState>,
    connection: &ConnectionContext,
    endpoint: Result<MatchedEndpoint, Problem>,
    request: Request<RequestBody>,
) -> Result<Response, ServeError> {
    let began = Instant::now();
    let is_head = request.method() == Method::HEAD;
    let operation = endpoint.as_ref().ok().map(|endpoint| endpoint.operation);
    let mut record = RequestRecord::new(operation, &request, connection.client.remote);
    let state = &connection.client.state;
    state.count_request(record.label);
    state.software.set(request.headers().get(http::header::USER_AGENT).map_or(&[], |agent| agent.as_bytes()));
    let mut caller = None;
    let mut response = match respond(app, connection, endpoint, request, &record, &mut caller).await {
        Ok(response) if is_head => without_body(response),
        Ok(response) => response,
        Err(ServeError::Problem(problem)) => {
            record.detail = problem.detail.to_string();
            response::problem(&problem)
        }
        Err(ServeError::Disconnect) => return Err(ServeError::Disconnect),
    };
    if app.service.node.handle().is_some_and(|handle| handle.has_bad_links()) {
        response::set(&mut response, http::HeaderName::from_static(hcube_api::headers::ILL), "links");
    }
    record.ended(&app.service, caller.as_deref(), response.status(), began);
    Ok(response)
}

/// The response to `HEAD`: the headers of the response to `GET`, with its length.
fn without_body(response: Response) -> Response {
    let (parts, body) = response.into_parts();
    let mut response = Response::from_parts(parts, Body::default());
    if let Some(length) = body.len() {
        response::set(&mut response, http::header::CONTENT_LENGTH, length);
    }
    response
}

/// Checks where the request comes from, admits it, and runs the operation. Sets `caller` to the sender once it is known.
async fn respond(
    app: &AppState,
    connection: &ConnectionContext,
    endpoint: Result<MatchedEndpoint, Problem>,
    request: Request<RequestBody>,
    record: &RequestRecord,
    caller: &mut Option<Arc<Caller>>,
) -> Result<Response, ServeError> {
    let service = &app.service;
    let advertised = || {
        let handle = service.node.handle()?;
        Some(handle.meta().members.get(&handle.node())?.client_address.clone())
    };
    app.hosts.check(request.uri(), request.headers(), connection.local, advertised)?;
    origin::check(request.method(), request.uri(), request.headers(), &service.config.allowed_origins)?;
    if endpoint.is_err()
        && let Some(response) = console::respond(&request)
    {
        connection.check_encrypted()?;
        if !service.config.has_console {
            let detail =
                "the console is turned off at this peer; to turn it on, remove its setting HCUBE_NO_CONSOLE";
            return Err(Problem::new(Code::NotFound, detail).with("reason", "no-console").into());
        }
        // Without a limit, because these bodies are shared parts of the program.
        let guard = ResponseGuard::new(&connection.client.state, None, None, None);
        return Ok(response?.map(|body| body.with_guard(guard)));
    }
    let MatchedEndpoint { operation, names, .. } = endpoint?;
    let (parts, body) = request.into_parts();
    let is_probe = matches!(operation, OperationId::Health | OperationId::Ready);
    if !is_probe && operation != OperationId::Metrics {
        connection.check_encrypted()?;
    }
    let client = &connection.client;
    if operation.is_public() {
        // Limits of their own, because these responses need no token and must work under overload.
        let permit = if is_probe { None } else { Some(client.limits.public_request()?) };
        let response = serve_public(service, operation).boxed().await?;
        let guard = ResponseGuard::new(&client.state, None, permit, None);
        return Ok(response.map(|body| body.with_guard(guard)));
    }
    if operation == OperationId::ExchangeToken {
        let reading = client.limits.connection_request(&client.state)?;
        let form =
            body::read(body, &parts, FORM_BYTES_MAX, Code::InvalidArgument, client.request_memory()).await?;
        drop(reading);
        let request = OauthRequest::parse(&form.bytes);
        let session = service.admit(request.assertion.as_bytes(), client).await?;
        *caller = Some(session.caller);
        let mut response = response::json(StatusCode::OK, &OauthToken::from(request));
        response::set(&mut response, http::header::CACHE_CONTROL, "no-store");
        return Ok(with_resources(response, client, session.resources, true)?);
    }
    let session = service.admit(bearer(&parts.headers), client).await?;
    *caller = Some(session.caller);
    super::unused::check(operation, &parts)?;
    let mut broker = session.broker?;
    if operation == OperationId::PublishStream {
        let request = session.resources.connection;
        return Ok(publish_stream::upgrade(service, connection, broker, request, &parts)?);
    }
    let is_safe = parts.method.is_safe();
    let has_messages = matches!(operation, OperationId::Publish | OperationId::Pull | OperationId::PullGroup);
    let draft = (!has_messages).then(|| broker.begin_response(&client.limits.response_memory));
    if visits_partitions(operation) {
        let partitions = broker.handle.meta().topic(&names[0]).map_or(0, |topic| topic.partitions);
        broker.memory.add(VISIT_BYTES * usize::from(partitions))?;
    }
    let context = RequestContext { service, connection: client, broker, parts, record, names };
    let response = dispatch(operation, context, body).await?;
    drop(draft);
    Ok(with_resources(response, client, session.resources, is_safe)?)
}

/// Whether an operation sends a request for each partition of the topic in its path.
fn visits_partitions(operation: OperationId) -> bool {
    use OperationId as O;
    matches!(
        operation,
        O::DescribeTopic
            | O::MeasureTopic
            | O::PurgeTopic
            | O::ListGroups
            | O::DescribeGroup
            | O::PutGroup
            | O::AlterGroup
            | O::ResetGroup
            | O::ListDeliveries
            | O::ListDead
            | O::RetryDead
            | O::DiscardDead
            | O::DescribeKafkaGroup
            | O::ResetKafkaGroup
    )
}

/// Serves the operations that need no token and must work under overload and outside of a hypercube.
async fn serve_public(service: &Service, operation: OperationId) -> Result<Response, Problem> {
    let handle = service.node.handle();
    match operation {
        OperationId::Ready => {
            handle.as_ref().map_or(Ok(()), check_member)?;
            ready::check(service).map(|()| response::json(StatusCode::OK, &Health::ok()))
        }
        OperationId::Metrics => {
            if let Some(handle) = &handle {
                scrape::update_metrics(service, handle).await;
                service.node.metrics().tokens.update(&token_use::secrets(&handle.meta(), None));
            }
            let text = service.node.metrics().text();
            Ok(response::with_body(StatusCode::OK, media::PROMETHEUS, text.into_bytes()))
        }
        OperationId::OpenApi => {
            Ok(response::with_body(StatusCode::OK, media::JSON, Body::buffers([DOCUMENT.clone()])))
        }
        _ => Ok(response::json(StatusCode::OK, &Health::ok())),
    }
}

/// Only the handlers of messages are not boxed. One function with all handlers would compile slowly.
async fn dispatch(
    operation: OperationId,
    context: RequestContext<'_>,
    body: RequestBody,
) -> Result<Response, ServeError> {
    let (broker, plan_cache) = (&context.broker, &context.service.plan_cache);
    let response = match operation {
        OperationId::ListTopics => {
            topics::list(broker, context.parts.uri.query().unwrap_or_default()).boxed().await
        }
        OperationId::CreateTopic => {
            let body = context.json_body(body).await?;
            let span = tracing::debug_span!("create", topic = %context.name());
            topics::create(broker, context.name(), &body.bytes).instrument(span).boxed().await
        }
        OperationId::DescribeTopic => topics::describe(broker, context.name()).boxed().await,
        OperationId::AlterTopic => {
            let body = context.json_body(body).await?;
            topics::alter(broker, context.name(), &body.bytes).boxed().await
        }
        OperationId::MeasureTopic => usage::topic_size(broker, context.name()).boxed().await,
        OperationId::PurgeTopic => {
            let body = context.json_body(body).await?;
            topics::purge(broker, context.name(), &body.bytes).boxed().await
        }
        OperationId::DeleteTopic => topics::delete(broker, context.name()).boxed().await,
        OperationId::Publish => {
            let span = tracing::debug_span!("publish", topic = %context.name());
            return publish::publish(&context, body).instrument(span).await;
        }
        OperationId::Pull => {
            let span = tracing::debug_span!("pull", topic = %context.name());
            pull::pull(&context).instrument(span).await
        }
        OperationId::RegisterPublisher => {
            let body = context.json_body(body).await?;
            publishers::register(broker, &body.bytes).boxed().await
        }
        OperationId::RemovePublisher => publishers::remove(broker, context.name()).boxed().await,
        OperationId::ListGroups => groups::list(broker, context.name()).boxed().await,
        OperationId::DescribeGroup => groups::describe(broker, &context.names).boxed().await,
        OperationId::DeleteGroup => groups::delete(broker, &context.names).boxed().await,
        OperationId::ListDeliveries => usage::deliveries(broker, &context.names).boxed().await,
        OperationId::ListDead => groups::list_dead(broker, &context.names).boxed().await,
        OperationId::PutGroup
        | OperationId::AlterGroup
        | OperationId::PullGroup
        | OperationId::AcknowledgeGroup
        | OperationId::RetryDead
        | OperationId::DiscardDead
        | OperationId::ResetGroup => {
            let body = context.json_body(body).await?;
            let (names, body) = (&context.names, &body.bytes);
            match operation {
                OperationId::PutGroup => groups::put(broker, names, body).boxed().await,
                OperationId::AlterGroup => groups::alter(broker, names, body).boxed().await,
                OperationId::PullGroup => groups::pull::pull(&context, body).await,
                OperationId::AcknowledgeGroup => groups::pull::acknowledge(&context, body).await,
                OperationId::ResetGroup => groups::reset(broker, names, body).boxed().await,
                OperationId::RetryDead => {
                    groups::change_dead(broker, names, body, |first, end| GroupChange::Revive { first, end })
                        .boxed()
                        .await
                }
                _ => {
                    groups::change_dead(broker, names, body, |first, end| GroupChange::Discard { first, end })
                        .boxed()
                        .await
                }
            }
        }
        OperationId::ListKafkaGroups => kafka_groups::list(&context).boxed().await,
        OperationId::PublishAtomically => return super::transactions::publish(&context, body).boxed().await,
        OperationId::ListTransactions => super::transactions::list(broker).boxed().await,
        OperationId::AbortTransaction => {
            super::transactions::abort(broker, &context.json_body(body).await?.bytes).boxed().await
        }
        OperationId::TakeCut => return super::transactions::take_cut(&context, body).boxed().await,
        OperationId::ListKeys => super::keys::list(&context).boxed().await,
        OperationId::GetKey => super::keys::get(&context).boxed().await,
        OperationId::SetKey => return super::keys::set(&context, body).boxed().await,
        OperationId::DeleteKey => super::keys::delete(&context).boxed().await,
        OperationId::ListKafkaCommits => kafka_groups::list_commits(&context).boxed().await,
        OperationId::StoreKafkaCommits => return kafka_groups::store_commits(&context, body).boxed().await,
        OperationId::DescribeKafkaGroup | OperationId::ResetKafkaGroup | OperationId::DeleteKafkaGroup => {
            return kafka_groups::serve(&context, operation, body).boxed().await;
        }
        OperationId::DescribeCluster => {
            cluster::describe(context.service, broker, context.parts.uri.query()).boxed().await
        }
        OperationId::MeasureLoad => Ok(usage::respond(broker, &super::load::measure(broker).boxed().await)),
        OperationId::AssessHealth => cluster::assess(context.service, broker).boxed().await,
        OperationId::DescribeArchive => Ok(usage::respond(broker, &archive::overview(broker))),
        OperationId::ListDisks => Ok(usage::disks(broker).boxed().await),
        OperationId::PlanCluster => {
            cluster::plan(plan_cache, broker, context.parts.uri.query()).boxed().await
        }
        OperationId::FindRoute => {
            cluster::route(broker, context.name(), context.parts.uri.query()).boxed().await
        }
        OperationId::ListConnections => Ok(peer::connections(&context)),
        OperationId::DescribeSettings => peer::settings(&context),
        OperationId::DescribeAccess => Ok(peer::access_status(&context)),
        OperationId::ListUsers => broker.list_users().map(|users| usage::respond(broker, &users)),
        OperationId::CheckAccess => check_access(broker, context.parts.uri.query()),
        // `serve_public`, `respond` and the administration port serve the others.
        _ => Err(Problem::new(Code::NotFound, "this path does not exist")),
    };
    response.map_err(ServeError::from)
}

/// `GET /v1/access`
fn check_access(broker: &BrokerClient, query: Option<&str>) -> Result<Response, Problem> {
    let query = RightQuery::parse(query.unwrap_or_default())?;
    Ok(response::json(StatusCode::OK, &broker.explain_right(&query)?))
}
