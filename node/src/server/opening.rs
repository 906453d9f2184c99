//! The beginning of a connection: its TLS handshake, and the bytes that name its protocol.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hcube_tls::tokio_rustls::TlsAcceptor;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use crate::http::Version;
use crate::service::socket::{ClientSocket, ReplayStream};

/// The first bytes of an HTTP/2 connection with prior knowledge (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The first byte of a TLS connection.
const HANDSHAKE_RECORD: u8 = 22;
/// The first byte of a Kafka client. It belongs to the length of the first request, which is short. HTTP begins with a letter.
const KAFKA: u8 = 0;
/// A client has this long for the first byte of a new connection.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(60);
/// A client has this long to send its preface or its first headers after the first byte.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http(Version),
    Kafka,
}

impl Protocol {
    /// The name in the list of connections.
    pub fn name(self) -> &'static str {
        match self {
            Self::Http(Version::Http1) => "http/1.1",
            Self::Http(Version::Http2) => "http/2",
            Self::Kafka => "kafka",
        }
    }
}

/// Completes the TLS handshake if there is one, and detects the protocol. `None` if the client is too slow, or if its
/// handshake fails.
pub(super) async fn open(
    socket: TcpStream,
    tls: Option<&TlsAcceptor>,
    refused: impl FnOnce(&std::io::Error),
) -> Option<(Protocol, ReplayStream)> {
    let deadline = Instant::now() + FIRST_BYTE_TIMEOUT;
    let mut socket = match tls {
        Some(tls) if is_tls(&socket, deadline).await? => {
            let accepted = timeout(HEAD_TIMEOUT, tls.accept(socket)).await.ok()?;
            match accepted {
                Ok(stream) => ClientSocket::Tls(Box::new(stream)),
                Err(error) => {
                    tracing::debug!(%error, "TLS handshake failed");
                    refused(&error);
                    return None;
                }
            }
        }
        // In plain text, only probes and metrics are served.
        Some(_) | None => ClientSocket::Plain(socket),
    };
    let (protocol, first) = detect(&mut socket, deadline).await?;
    Some((protocol, ReplayStream { first, socket }))
}

/// Whether the first byte begins a TLS handshake (RFC 8446, section 5.1). `None` if the client sends nothing in time.
async fn is_tls(socket: &TcpStream, deadline: Instant) -> Option<bool> {
    let mut first = [0];
    let length = timeout_at(deadline, socket.peek(&mut first)).await.ok()?.ok()?;
    (length > 0).then_some(first == [HANDSHAKE_RECORD])
}

/// Detects the protocol from the first bytes, and returns these. `None` if the client sends too few in time.
async fn detect(socket: &mut ClientSocket, mut deadline: Instant) -> Option<(Protocol, Bytes)> {
    let mut first = BytesMut::with_capacity(PREFACE.len());
    while PREFACE.starts_with(&first) {
        let is_first = first.is_empty();
        if timeout_at(deadline, socket.read_buf(&mut first)).await.ok()?.ok()? == 0 {
            return None;
        }
        if first.starts_with(PREFACE) {
            return Some((Protocol::Http(Version::Http2), first.freeze()));
        }
        if is_first {
            deadline = Instant::now() + HEAD_TIMEOUT;
        }
    }
    let protocol = if first[0] == KAFKA { Protocol::Kafka } else { Protocol::Http(Version::Http1) };
    Some((protocol, first.freeze()))
}
