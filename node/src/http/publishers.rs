//! Registered publishers.

use hcube_api::publishers::{Publisher, RegisterPublisher};
use hcube_api::{Problem, json};
use hcube_core::topic::Name;
use hcube_protocol::command::PreviousRegistration;
use hcube_protocol::request::ask;
use http::StatusCode;

use super::body::Response;
use super::response;
use crate::service::broker::{BrokerClient, BrokerReply};

/// `POST /v1/publishers`
pub(super) async fn register(broker: &BrokerClient, body: &[u8]) -> Result<Response, Problem> {
    let RegisterPublisher { name, epoch, fenced_by } = json::from_slice_or_default(body)?;
    let new_id = broker.caller.new_producer_id();
    let view = broker.view();
    let (publisher, path) = match name {
        None if epoch.or(fenced_by).is_some() => {
            return Err(Problem::invalid("`epoch` and `fenced_by` need `name`"));
        }
        // A random ID is unique, so an anonymous publisher needs no registration.
        None => (Publisher { producer_id: new_id, epoch: 0, name: None }, vec![view.status.vertex]),
        Some(name) => {
            let request = ask::RegisterPublisher {
                name: broker.registered_name(&name)?,
                id: new_id,
                previous: PreviousRegistration { epoch, fenced_by },
            };
            let BrokerReply { answer: registered, path } = broker.request(request).await?;
            let publisher =
                Publisher { producer_id: registered.id, epoch: registered.epoch, name: Some(name) };
            (publisher, path)
        }
    };
    let mut response = response::json(StatusCode::OK, &publisher);
    response::set_path(&mut response, &path, view.dimension);
    Ok(response)
}

/// `DELETE /v1/publishers/{publisher}`
pub(super) async fn remove(broker: &BrokerClient, name: &Name) -> Result<Response, Problem> {
    let request = ask::UnregisterPublisher { name: broker.registered_name(name)? };
    let path = broker.request(request).await?.path;
    let mut response = response::empty(StatusCode::NO_CONTENT);
    response::set_path(&mut response, &path, broker.view().dimension);
    Ok(response)
}
