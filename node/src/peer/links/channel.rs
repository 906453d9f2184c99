//! The two directions of an established link, in plain text or in TLS records.
//!
//! With TLS, both directions share one state behind a lock. It is held for one record at a time, and never while a task
//! waits for the socket.

use std::borrow::Cow;
use std::io::{self, BufRead as _, Write as _};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use hcube_tls::rustls::Connection;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// Maximum size of the data in a TLS record (RFC 8446, section 5.1).
const RECORD_BYTES_MAX: usize = 16 << 10;
/// Number of bytes to read from the socket at once.
const RECEIVE_BYTES: usize = 64 << 10;

/// The state of a TLS connection, shared by its two directions.
#[derive(Clone)]
struct TlsState(Arc<Mutex<Connection>>);

/// Receives data from the other side.
#[derive(Debug)]
pub(super) struct ChannelReader {
    socket: OwnedReadHalf,
    decryption: Option<Decryption>,
}

/// Sends data to the other side. Bytes are first sealed, then written.
#[derive(Debug)]
pub(super) struct ChannelWriter {
    socket: OwnedWriteHalf,
    tls: Option<TlsState>,
}

#[derive(Debug)]
struct Decryption {
    tls: TlsState,
    buffer: Box<[u8]>,
    /// The part of the buffer that is not decrypted yet.
    received: Range<usize>,
}

/// Separates the directions of a connection. `tls` is its state after the TLS handshake, `None` for plain text.
pub(super) fn split(stream: TcpStream, tls: Option<Connection>) -> (ChannelReader, ChannelWriter) {
    let (reader, writer) = stream.into_split();
    let tls = tls.map(|connection| TlsState(Arc::new(Mutex::new(connection))));
    let decryption = tls.clone().map(|tls| Decryption {
        tls,
        buffer: vec![0; RECEIVE_BYTES].into_boxed_slice(),
        received: 0..0,
    });
    (ChannelReader { socket: reader, decryption }, ChannelWriter { socket: writer, tls })
}

impl ChannelWriter {
    /// Converts data to the bytes for the socket. They must be written completely and in the order of these calls.
    ///
    /// # Errors
    /// If the TLS connection has failed.
    pub fn seal<'d>(&self, data: &'d [u8]) -> io::Result<Cow<'d, [u8]>> {
        let Some(tls) = &self.tls else { return Ok(Cow::Borrowed(data)) };
        let mut sealed = Vec::with_capacity(data.len() + data.len() / 256 + 64);
        for record in data.chunks(RECORD_BYTES_MAX) {
            let mut connection = tls.lock();
            connection.writer().write_all(record)?;
            while connection.wants_write() {
                connection.write_tls(&mut sealed)?;
            }
        }
        Ok(Cow::Owned(sealed))
    }

    /// Writes as many sealed bytes as the socket accepts without blocking.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if the socket is full, other errors if the connection has failed.
    pub fn try_write(&self, sealed: &[u8]) -> io::Result<usize> {
        self.socket.try_write(sealed)
    }

    /// Waits until the socket accepts bytes.
    ///
    /// # Errors
    /// If the connection has failed.
    pub async fn writable(&self) -> io::Result<()> {
        self.socket.writable().await
    }
}

impl AsyncRead for ChannelReader {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { socket, decryption } = self.get_mut();
        let mut socket = Pin::new(socket);
        let Some(decryption) = decryption else { return socket.poll_read(cx, out) };
        while !decryption.read(out)? {
            let mut received = ReadBuf::new(&mut decryption.buffer);
            ready!(socket.as_mut().poll_read(cx, &mut received))?;
            decryption.received = 0..received.filled().len();
            if decryption.received.is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Decryption {
    /// Decrypts received bytes until there is data. Returns false if more bytes are needed. Returns true without data
    /// after the end of the connection.
    fn read(&mut self, out: &mut ReadBuf<'_>) -> io::Result<bool> {
        let mut connection = self.tls.lock();
        loop {
            let mut data = connection.reader();
            match data.fill_buf() {
                Ok(record) => {
                    let length = record.len().min(out.remaining());
                    out.put_slice(&record[..length]);
                    data.consume(length);
                    return Ok(true);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            if self.received.is_empty() {
                return Ok(false);
            }
            self.received.start += connection.read_tls(&mut &self.buffer[self.received.clone()])?;
            // An answer, such as a key update, is sent with the next message. Keep-alives limit the delay.
            connection.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

impl TlsState {
    fn lock(&self) -> MutexGuard<'_, Connection> {
        self.0.lock()
    }
}

impl std::fmt::Debug for TlsState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsState(..)")
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::peer::links::tls::tests::sockets;
    use crate::peer::links::tls::{PeerTls, accept, dial};

    /// Both ends of a connection.
    pub async fn connected(encrypted: bool) -> [(ChannelReader, ChannelWriter); 2] {
        let tls = encrypted.then(|| PeerTls::new().unwrap());
        let (dialer, acceptor) = sockets().await;
        let (dialed, accepted) = tokio::join!(dial(tls.as_ref(), dialer), accept(tls.as_ref(), acceptor));
        [dialed, accepted].map(|opened| {
            let (socket, tls) = opened.unwrap().0.into_parts();
            split(socket, tls)
        })
    }

    async fn send(writer: &ChannelWriter, data: &[u8]) {
        let sealed = writer.seal(data).unwrap();
        writer.writable().await.unwrap();
        assert_eq!(writer.try_write(&sealed).unwrap(), sealed.len());
    }

    async fn receive(reader: &mut ChannelReader, length: usize) -> Vec<u8> {
        let mut data = vec![0; length];
        reader.read_exact(&mut data).await.unwrap();
        data
    }

    #[tokio::test]
    async fn both_directions_continue_after_a_key_update() {
        let [(mut reader, writer), (mut other_reader, other_writer)] = connected(true).await;
        for round in 0..3 {
            send(&writer, &[round; 100]).await;
            assert_eq!(receive(&mut other_reader, 100).await, [round; 100]);
            // The answer to the update is sent with the next data.
            send(&other_writer, &[round; 40_000]).await;
            assert_eq!(receive(&mut reader, 40_000).await, [round; 40_000]);
            writer.tls.as_ref().unwrap().lock().refresh_traffic_keys().unwrap();
        }
    }

    #[tokio::test]
    async fn a_closed_socket_is_an_error() {
        let [(mut reader, _writer), (other_reader, other_writer)] = connected(true).await;
        send(&other_writer, b"last").await;
        drop((other_reader, other_writer));
        assert_eq!(receive(&mut reader, 4).await, b"last");
        let end = reader.read_u8().await.unwrap_err();
        assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
    }
}
