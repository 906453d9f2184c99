//! The end of HTTP on a connection that continues with another protocol.

use std::io;
use std::pin::Pin;

use bytes::Bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::upgrade;
use tokio_io_timeout::TimeoutStream;

use crate::service::socket::{ClientSocket, ReplayStream};

/// The type that hyper reads from and writes to.
type HttpIo = TokioIo<Pin<Box<TimeoutStream<ReplayStream>>>>;

/// Takes the socket out of an upgraded HTTP/1.1 connection, with the bytes that were already read from it.
///
/// # Errors
/// If the connection is not one of this server.
pub(super) fn into_socket(upgraded: Upgraded) -> io::Result<(ClientSocket, Bytes)> {
    let mut parts = upgrade::downcast::<HttpIo>(upgraded).map_err(|_| io::ErrorKind::Unsupported)?;
    let stream = parts.io.inner_mut().as_mut().get_pin_mut().get_mut();
    Ok((std::mem::replace(&mut stream.socket, ClientSocket::Taken), parts.read_buf))
}
