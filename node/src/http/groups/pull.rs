//! Endpoints that deliver the messages of a group, and that store the acknowledgements of its consumers.

use std::sync::Arc;

use hcube_api::groups::{GroupAcks, GroupAcksResponse, GroupMessages, LeaseId, LeasedMessage, PullGroup};
use hcube_api::media::{self, PullFormat};
use hcube_api::messages::frames::BatchFrame;
use hcube_api::{Code, Problem, headers, json};
use http::header::ACCEPT;
use http::{HeaderName, StatusCode};

use crate::http::body::{Body, Response};
use crate::http::context::RequestContext;
use crate::http::response;
use crate::service::access::caller::SUBSCRIBE;
use crate::service::cluster::phase::closed;
use crate::service::error::shutting_down;
use crate::service::groups::GroupClient;
use crate::service::groups::delivery::GroupDelivery;
use crate::service::limits::blocking::run_blocking;
use crate::service::reads::reader::damaged;

/// `POST /v1/topics/{topic}/groups/{group}/pull`
pub(in crate::http) async fn pull(context: &RequestContext<'_>, body: &[u8]) -> Result<Response, Problem> {
    let accept = context.parts.headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let format = match PullFormat::negotiate(Some(&accept.collect::<Vec<_>>().join(",")))? {
        format @ (PullFormat::Json | PullFormat::Batches) => format,
        _ => {
            return Err(Problem::new(
                Code::NotAcceptable,
                format!("use {} or {}", media::JSON, media::BATCH),
            ));
        }
    };
    let (request, acks) = &json::from_slice_or_default::<PullGroup>(body)?.check()?;
    let pull = |client: Arc<GroupClient>| async move {
        let pull = async {
            let delivery = client
                .take(
                    (&context.service.groups, &context.service.read_cache),
                    format == PullFormat::Json || context.accepts_holes(),
                    request,
                    acks,
                )
                .await?;
            respond(&client, delivery, format).await
        };
        let mut phases = context.service.phases.clone();
        tokio::select! {
            response = pull => response,
            // The client continues at another peer.
            () = closed(&mut phases), if request.wait > 0 && acks.is_empty() => Err(shutting_down()),
            problem = client.broker.revoked(SUBSCRIBE, &client.topic), if request.wait > 0 => Err(problem),
        }
    };
    GroupClient::with(&context.broker, &context.names[0], &context.names[1], true, pull).await
}

/// `POST /v1/topics/{topic}/groups/{group}/acks`
pub(in crate::http) async fn acknowledge(
    context: &RequestContext<'_>,
    body: &[u8],
) -> Result<Response, Problem> {
    let acks: &GroupAcks = &json::from_slice(body)?;
    let acknowledge = |client: Arc<GroupClient>| async move {
        let (lost, path) = client.acknowledge(acks).await?;
        let mut response = response::json(StatusCode::OK, &GroupAcksResponse { lost });
        response::set_path(&mut response, &path, client.broker.view().dimension);
        Ok(response)
    };
    GroupClient::with(&context.broker, &context.names[0], &context.names[1], false, acknowledge).await
}

/// Encodes the delivered messages.
async fn respond(
    client: &GroupClient,
    delivery: GroupDelivery<'_>,
    format: PullFormat,
) -> Result<Response, Problem> {
    let GroupDelivery { leased, lost, path } = delivery;
    let is_new = client.is_new;
    let mut response = match leased {
        None if format == PullFormat::Batches => {
            with_lost(response::with_body(StatusCode::OK, media::BATCH, Body::default()), &lost)
        }
        None => {
            let body = GroupMessages { lost, created: is_new, ..GroupMessages::default() };
            response::json(StatusCode::OK, &body)
        }
        Some(mut leased) => {
            let batches = std::mem::take(&mut leased.batches);
            let (lease, attempt) = (leased.lease(), leased.attempt());
            // Only the leased messages of each batch are decoded.
            let bytes = match lease.end - lease.first {
                0 | 1 => 0,
                _ => batches.iter().map(|frame| frame.batch.bytes().len()).sum(),
            };
            let has_holes = leased.has_holes;
            let encode = move || match format {
                PullFormat::Batches => encode_batches(&batches, lease, attempt, &lost),
                _ => encode_json(&batches, lease, attempt, lost, is_new),
            };
            let mut response = run_blocking(bytes, encode).await?;
            if has_holes {
                response::declare_holes(&mut response);
            }
            leased.delivered();
            response
        }
    };
    response::set_path(&mut response, &path, client.broker.view().dimension);
    Ok(response)
}

fn encode_json(
    batches: &[BatchFrame],
    lease: LeaseId,
    attempt: u16,
    lost: Vec<LeaseId>,
    created: bool,
) -> Result<Response, Problem> {
    let mut messages = Vec::new();
    for frame in batches {
        let read = frame.messages_within(&(lease.first..lease.end)).map_err(|error| damaged(&error))?;
        messages.extend(read.into_iter().map(|message| LeasedMessage {
            lease: lease.of_message(message.offset),
            attempt,
            message,
        }));
    }
    Ok(response::json(StatusCode::OK, &GroupMessages { messages, lease: Some(lease), lost, created }))
}

fn encode_batches(
    batches: &[BatchFrame],
    lease: LeaseId,
    attempt: u16,
    lost: &[LeaseId],
) -> Result<Response, Problem> {
    let mut buffers = Vec::new();
    for frame in batches {
        let frame = frame.within(&(lease.first..lease.end)).map_err(|error| damaged(&error))?;
        buffers.push(frame.header().into());
        buffers.push(frame.batch.bytes().clone());
    }
    let mut response = response::with_body(StatusCode::OK, media::BATCH, Body::buffers(buffers));
    response::set(&mut response, HeaderName::from_static(headers::LEASE), lease);
    response::set(&mut response, HeaderName::from_static(headers::ATTEMPT), attempt);
    Ok(with_lost(response, lost))
}

fn with_lost(mut response: Response, lost: &[LeaseId]) -> Response {
    if !lost.is_empty() {
        let lost: Vec<String> = lost.iter().map(LeaseId::to_string).collect();
        response::set(&mut response, HeaderName::from_static(headers::LOST), lost.join(","));
    }
    response
}
