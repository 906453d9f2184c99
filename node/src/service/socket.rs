//! The socket of a client, with or without TLS.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use hcube_tls::tokio_rustls::server::TlsStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::peer::core_runtime::CoreRuntime;

/// A connection is closed when its client reads nothing for this long while data waits for it.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The socket of a client.
#[derive(Debug)]
pub(crate) enum ClientSocket {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    /// The socket was taken out of its HTTP connection.
    Taken,
}

impl ClientSocket {
    /// The host name in the handshake of a client with TLS, and this peer's end of the connection.
    pub fn called(&self) -> Option<(Option<&str>, SocketAddr)> {
        let Self::Tls(stream) = self else { return None };
        let (socket, tls) = stream.get_ref();
        Some((tls.server_name(), socket.local_addr().ok()?))
    }

    /// The subject of the client's certificate, which the handshake has verified.
    pub fn subject(&self) -> Option<String> {
        let Self::Tls(stream) = self else { return None };
        hcube_tls::users::subject(stream.get_ref().1.peer_certificates()?.first()?)
    }

    /// Registers the socket with the runtime of the core instead of the current one.
    ///
    /// # Errors
    /// If the system is out of file descriptors, or the core has ended.
    pub fn move_to(&mut self, core: &CoreRuntime) -> io::Result<()> {
        let socket = match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_mut().0,
            Self::Taken => return Err(io::ErrorKind::NotConnected.into()),
        };
        // The TLS stream does not give its socket back, so the descriptor is duplicated.
        *socket = core.adopt(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }
}

/// Calls a method of the inner stream.
macro_rules! inner {
    ($socket:expr, $method:ident($($argument:expr),*)) => {
        match $socket.get_mut() {
            ClientSocket::Plain(socket) => Pin::new(socket).$method($($argument),*),
            ClientSocket::Tls(stream) => Pin::new(stream.as_mut()).$method($($argument),*),
            ClientSocket::Taken => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    };
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        inner!(self, poll_read(context, buffer))
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        inner!(self, poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        inner!(self, poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        inner!(self, poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        inner!(self, poll_shutdown(context))
    }
}

/// Returns `first` again before it reads from the socket. These bytes were read to detect the protocol.
#[derive(Debug)]
pub(crate) struct ReplayStream {
    pub first: Bytes,
    pub socket: ClientSocket,
}

impl AsyncRead for ReplayStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return Pin::new(&mut self.socket).poll_read(context, buffer);
        }
        let length = self.first.len().min(buffer.remaining());
        buffer.put_slice(&self.first[..length]);
        self.first.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReplayStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
