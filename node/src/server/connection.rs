//! Hands a new connection to its protocol.

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use hcube_api::Code;
use hcube_core::access::UserName;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::opening::{Protocol, open};
use crate::Node;
use crate::http::{AppState, HttpConnection};
use crate::kafka::KafkaConnection;
use crate::service::access::admission::{ClientConnection, Senders};
use crate::service::access::connection::SharedAddress;
use crate::service::access::ending::{EndedRequest, LOGIN_LABEL};
use crate::service::cluster::phase::{Phase, closed};
use crate::service::cluster::shared_hosts::Arrival;
use crate::service::socket::ClientSocket;

/// The connection was closed because its client does not read, or because it was evicted.
pub(super) struct SlowClient;

pub(super) async fn serve_connection(
    app: &AppState,
    socket: TcpStream,
    local: IpAddr,
    client: ClientConnection,
    router: Router,
    mut phases: watch::Receiver<Phase>,
) -> Result<(), SlowClient> {
    let state = Arc::clone(&client.state);
    let remote = socket.peer_addr().ok().filter(|_| client.senders != Senders::Administrators);
    let is_for_users = matches!(client.senders, Senders::Certified | Senders::Plaintext);
    let listener_port = socket.local_addr().ok().filter(|_| is_for_users).map(|address| address.port());
    let acceptor = app.tls.as_ref().and_then(|tls| tls.acceptor(client.senders));
    let refused = |error: &std::io::Error| {
        if client.senders == Senders::Certified {
            refuse_certificate(app, client.remote, error);
        }
    };
    // Before its first bytes, which may be late.
    let stamps = app.service.known_stamps.lock().clone();
    let opened = tokio::select! {
        opened = open(socket, acceptor, refused) => opened,
        () = closed(&mut phases) => return Ok(()),
        () = state.aborted() => return Err(SlowClient),
    };
    let Some((protocol, stream)) = opened else { return Ok(()) };
    if is_for_users && protocol != Protocol::Kafka {
        return Ok(());
    }
    let user = match client.senders {
        Senders::Certified => {
            let subject = stream.socket.subject().unwrap_or_default();
            let Ok(user) = UserName::new(&subject) else {
                refuse_certificate(
                    app,
                    client.remote,
                    &format!("no certificate, or a subject that is no valid user: {subject}"),
                );
                return Ok(());
            };
            Some(user)
        }
        Senders::Plaintext => app.service.config.access.allows_anonymous.then(UserName::anonymous),
        Senders::Clients | Senders::Administrators => None,
    };
    let _listed = remote.map(|remote| app.service.clients.add(remote, protocol.name(), &state));
    let lacks_tls = acceptor.is_some() && !matches!(stream.socket, ClientSocket::Tls(_));
    let served = async {
        match protocol {
            Protocol::Http(version) => {
                HttpConnection { version, router, local, client, lacks_tls }.serve(stream, phases).await;
            }
            Protocol::Kafka => {
                let connection = KafkaConnection {
                    service: Arc::clone(&app.service),
                    client,
                    lacks_tls,
                    user,
                    listener_port,
                    shared_address: shared_address(app, &stream.socket, listener_port).map(Arc::new),
                    stamps,
                };
                connection.serve(stream, phases).await;
            }
        }
    };
    tokio::select! {
        () = served => Ok(()),
        () = state.aborted() => Err(SlowClient),
    }
}

fn refuse_certificate(app: &AppState, client: IpAddr, cause: &dyn Display) {
    let status = Code::Unauthorized.status().as_u16();
    let request = EndedRequest {
        label: LOGIN_LABEL,
        method: &"TLS",
        path: cause,
        client,
        status,
        detail: "",
        is_audited: false,
        began: Instant::now(),
    };
    app.service.finish(&request, None);
}

/// The address that a client has called, if it stands for all peers together.
fn shared_address(
    app: &AppState,
    socket: &ClientSocket,
    listener_port: Option<u16>,
) -> Option<SharedAddress> {
    let (server_name, local) = socket.called()?;
    let is_forwarded = local.ip().to_canonical().is_loopback() && !has_loopback_address(&app.service.node);
    let config = &app.service.config;
    let (host, port) = Arrival { server_name, local, is_forwarded }
        .shared_address(&config.shared_hosts, config.announced_address.as_ref())?;
    Some(SharedAddress { host, port: listener_port.unwrap_or(port) })
}

/// Whether the member list has a loopback address for the clients of this peer.
fn has_loopback_address(node: &Node) -> bool {
    node.handle().is_some_and(|handle| {
        let meta = handle.meta();
        let address = meta.members.get(&handle.node()).map_or("", |member| &member.client_address);
        address.starts_with("localhost:")
            || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
    })
}
