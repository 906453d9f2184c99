//! HTTP on the client port and on the administration port.
//!
//! [`hcube_api::openapi::routes`] lists all endpoints. [`client_api`] and [`admin`] have a handler for each. Handlers parse
//! requests, call the [`Service`] and encode its results.

mod admin;
mod body;
mod client_api;
mod cluster;
mod connection;
mod console;
mod content_encoding;
mod context;
mod error;
mod groups;
mod host;
mod kafka_groups;
mod keys;
mod load;
mod origin;
mod peer;
mod publish;
mod publish_stream;
mod publishers;
mod pull;
mod record;
mod response;
pub(crate) mod router;
mod subscribe;
mod times;
mod topics;
mod trace_context;
mod transactions;
mod unused;
mod upgrade;
mod usage;
mod zone;

use std::sync::Arc;

pub(crate) use self::connection::{HttpConnection, Version, refuse};
pub(crate) use self::host::Hosts;
use crate::service::Service;
use crate::service::port_tls::PortTls;

/// What the handlers of both ports share.
#[derive(Debug)]
pub(crate) struct AppState {
    pub service: Arc<Service>,
    pub hosts: Hosts,
    /// `None` if this peer does not use TLS.
    pub tls: Option<PortTls>,
}
