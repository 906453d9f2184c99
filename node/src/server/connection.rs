//! Hands a new connection to its protocol.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::opening::{Protocol, open};
use crate::Node;
use crate::http::{AppState, HttpConnection};
use crate::kafka::KafkaConnection;
use crate::service::access::admission::{ClientConnection, Senders};
use crate::service::access::connection::SharedAddress;
use crate::service::cluster::phase::{Phase, closed};
use crate::service::cluster::shared_hosts::Arrival;
use crate::socket::ClientSocket;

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
    let remote = socket.peer_addr().ok().filter(|_| client.senders == Senders::Clients);
    let opened = tokio::select! {
        opened = open(socket, app.tls.as_ref().map(|tls| &tls.acceptor)) => opened,
        () = closed(&mut phases) => return Ok(()),
        () = state.aborted() => return Err(SlowClient),
    };
    let Some((protocol, stream)) = opened else { return Ok(()) };
    let _listed = remote.map(|remote| app.service.clients.add(remote, protocol.name(), &state));
    let lacks_tls = app.tls.is_some() && !matches!(stream.socket, ClientSocket::Tls(_));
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
                    shared_address: shared_address(app, &stream.socket).map(Arc::new),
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

/// The address that a client has called, if it stands for all peers together.
fn shared_address(app: &AppState, socket: &ClientSocket) -> Option<SharedAddress> {
    let (server_name, local) = socket.called()?;
    let is_forwarded = local.ip().to_canonical().is_loopback() && !has_loopback_address(&app.service.node);
    let config = &app.service.config;
    let (host, port) = Arrival { server_name, local, is_forwarded }
        .shared_address(&config.shared_hosts, config.announced_address.as_ref())?;
    Some(SharedAddress { host, port })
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
