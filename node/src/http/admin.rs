//! The administration port. Every request needs the administration token.

mod access;
mod archive;
mod bootstrap;
mod join;
mod members;
mod pod;
mod quotas;
mod recovery;
mod scrub;

use std::sync::Arc;
use std::time::Instant;

use hcube_api::openapi::OperationId;
use hcube_api::{Code, Problem, media, paths};
use http::header::CONTENT_TYPE;
use http::{Method, Request, StatusCode};

use super::AppState;
use super::body::{self, ReceivedBody, RequestBody, Response, with_resources};
use super::context::{ConnectionContext, MatchedEndpoint, bearer};
use super::error::ServeError;
use super::record::{ChangedName, RequestRecord};
use super::response;
use crate::service::Service;
use crate::service::access::admission::not_administrator;
use crate::service::access::caller::Caller;
use members::AdminService;

/// Bytes of a request body at most: enough for a bootstrap with 1,000 founders.
const BODY_BYTES_MAX: usize = 2 << 20;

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
    let operation = endpoint.as_ref().ok().map(|endpoint| endpoint.operation);
    let mut record = RequestRecord::new(operation, &request, connection.client.remote);
    let mut caller = None;
    let response = match respond(app, connection, endpoint, request, &record, &mut caller).await {
        Ok(response) => response,
        Err(ServeError::Problem(problem)) => {
            record.detail = problem.detail.to_string();
            response::problem(&problem)
        }
        Err(ServeError::Disconnect) => return Err(ServeError::Disconnect),
    };
    if let Some(ChangedName(name)) = response.extensions().get() {
        record.detail.clone_from(name);
    }
    record.ended(&app.service, caller.as_deref(), response.status(), began);
    Ok(response)
}

/// Admits a request and runs its operation. Sets `caller` to the sender once it is known.
async fn respond(
    app: &AppState,
    connection: &ConnectionContext,
    endpoint: Result<MatchedEndpoint, Problem>,
    request: Request<RequestBody>,
    record: &RequestRecord,
    caller: &mut Option<Arc<Caller>>,
) -> Result<Response, ServeError> {
    connection.check_encrypted()?;
    // The sender comes first: without the token, a client must not even learn which paths exist.
    let (service, client) = (&app.service, &connection.client);
    let session = service.admit(bearer(request.headers()), client).await?;
    let is_administrator = session.caller.is_administrator();
    *caller = Some(session.caller);
    let is_join = endpoint.as_ref().is_ok_and(|endpoint| endpoint.operation == OperationId::Join);
    if !is_administrator && !is_join {
        return Err(not_administrator().into());
    }
    app.hosts.check(request.uri(), request.headers(), connection.local, || None)?;
    let (parts, body) = request.into_parts();
    let body = async || {
        let content_type = parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        media::expect_json(content_type)?;
        let body =
            body::read(body, &parts, BODY_BYTES_MAX, Code::BatchTooLarge, client.request_memory()).await?;
        record.keep_body(&body.bytes);
        Ok::<_, ServeError>(body)
    };
    if service.node.config().is_pod {
        match (&parts.method, parts.uri.path()) {
            (&Method::GET, paths::POD) => {
                return Ok(response::json(StatusCode::OK, &service.node.pod_report()));
            }
            (&Method::POST, paths::POD_DISCARD) => {
                return Ok(pod::discard(&service.node, &body().await?.bytes).await?);
            }
            _ => pod::check_usable(&service.node)?,
        }
    }
    let endpoint = endpoint?;
    super::unused::check(endpoint.operation, &parts)?;
    let response = match endpoint.operation {
        OperationId::Identity => response::json(StatusCode::OK, &bootstrap::identity(service)),
        OperationId::Bootstrap => bootstrap::bootstrap(service, &body().await?.bytes).await?,
        OperationId::Restore => bootstrap::restore(service, &body().await?.bytes).await?,
        OperationId::CheckArchive => archive::check(service.node.config(), &body().await?.bytes).await?,
        OperationId::Join => {
            let cluster = session.broker?.handle.cluster();
            join::join(service.node.config(), cluster, &body().await?.bytes).await?
        }
        _ => {
            let operations = AdminService { plan_cache: &service.plan_cache, broker: session.broker? };
            dispatch(&operations, service, &endpoint, parts.uri.query(), body).await?
        }
    };
    Ok(with_resources(response, client, session.resources, parts.method.is_safe())?)
}

async fn dispatch(
    service: &AdminService<'_>,
    peer: &Service,
    endpoint: &MatchedEndpoint,
    query: Option<&str>,
    body: impl AsyncFnOnce() -> Result<ReceivedBody, ServeError>,
) -> Result<Response, ServeError> {
    let not_found = || Problem::new(Code::NotFound, "this path does not exist");
    let node = || endpoint.node.ok_or_else(not_found);
    let response = match endpoint.operation {
        OperationId::ListMembers => service.list().await,
        OperationId::AddMember => service.add(&body().await?.bytes).await,
        OperationId::DrainMember => service.drain(node()?, &body().await?.bytes).await,
        OperationId::CancelDrain => service.cancel_drain(node()?, &body().await?.bytes).await,
        OperationId::RemoveMember => service.remove(node()?, query).await,
        OperationId::UnsafeRecover => service.recover(&body().await?.bytes).await,
        OperationId::DescribeScrub => service.describe_scrub().await,
        OperationId::StartScrub => service.start_scrub(&body().await?.bytes).await,
        OperationId::SkipLost => {
            service.skip_lost(endpoint.names.first().ok_or_else(not_found)?, &body().await?.bytes).await
        }
        OperationId::InspectArchive => Ok(service.describe_archive()),
        OperationId::EnableArchive => service.enable_archive(peer.node.config(), &body().await?.bytes).await,
        OperationId::DisableArchive => service.disable_archive(&body().await?.bytes).await,
        OperationId::RequestCheckpoint => service.request_checkpoint(&body().await?.bytes).await,
        OperationId::ResumeArchive => service.resume_archive(&body().await?.bytes).await,
        OperationId::AlterCluster => service.alter(&body().await?.bytes).await,
        OperationId::SetReadReplicas => {
            let name = endpoint.names.first().ok_or_else(not_found)?;
            service.set_read_replicas(name, &body().await?.bytes).await
        }
        OperationId::DescribeBalancing => Ok(service.balancing()),
        OperationId::SetBalancing => service.set_balancing(&body().await?.bytes).await,
        OperationId::ListAccess => Ok(service.access_rules()),
        OperationId::SetAccessPolicy => service.set_access_policy(peer, &body().await?.bytes).await,
        OperationId::AlterQuotas => service.alter_quotas(peer, &body().await?.bytes).await,
        OperationId::CreateAcls => service.create_acls(&body().await?.bytes).await,
        OperationId::DeleteAcls => service.delete_acls(&body().await?.bytes).await,
        OperationId::AlterToken => {
            service.alter_token(endpoint.names.first().ok_or_else(not_found)?, &body().await?.bytes).await
        }
        OperationId::PutToken => {
            service.put_token(endpoint.names.first().ok_or_else(not_found)?, &body().await?.bytes).await
        }
        OperationId::RemoveToken => service.remove_token(endpoint.names.first().ok_or_else(not_found)?).await,
        OperationId::RenewToken => {
            service.renew_token(endpoint.names.first().ok_or_else(not_found)?, &body().await?.bytes).await
        }
        OperationId::RetireSecrets => {
            service.retire_secrets(endpoint.names.first().ok_or_else(not_found)?).await
        }
        OperationId::ListAccounts => {
            service.broker.list_users().map(|users| response::json(StatusCode::OK, &users))
        }
        OperationId::SetPassword => service.set_password(&body().await?.bytes).await,
        OperationId::Block => service.set_blocked(&body().await?.bytes, true).await,
        OperationId::Unblock => service.set_blocked(&body().await?.bytes, false).await,
        _ => Err(not_found()),
    };
    response.map_err(ServeError::from)
}
