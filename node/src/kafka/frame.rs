//! Frames: requests and responses as they are sent, behind their lengths.

use std::io;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use hcube_api::Problem;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::service::access::admission::ClientConnection;
use crate::service::limits::memory::Reservation;

/// Bytes of a request at most: as many batches as fit.
pub(super) const REQUEST_BYTES_MAX: usize = 32 << 20;
/// An incomplete request reserves memory once more than this many of its bytes have arrived.
const UNRESERVED_BYTES_MAX: usize = 64 << 10;
/// It reserves all its memory once this part of it has arrived.
const RESERVE_RATIO: usize = 16;
const MEMORY_RETRY: Duration = Duration::from_millis(5);
/// Room for the beginning of a request, so that a small one needs a single read.
const READ_BYTES: usize = 4 << 10;
/// A larger buffer is kept for this long. Filling new pages for each request would cost more than reading it.
const BUFFER_TIMEOUT: Duration = Duration::from_millis(100);
/// A connection without requests is closed after this time. Clients close theirs after nine minutes.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(620);
/// How long the client has to send a request after its first byte, and to read a response.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes the length of a request or response before it.
pub(super) fn frame(
    write: impl FnOnce(&mut BytesMut) -> kacrab_protocol::Result<()>,
) -> kacrab_protocol::Result<Bytes> {
    let mut out = BytesMut::new();
    out.put_i32(0);
    write(&mut out)?;
    let length = u32::try_from(out.len() - 4).unwrap_or(u32::MAX);
    out[..4].copy_from_slice(&length.to_be_bytes());
    Ok(out.freeze())
}

/// Ends a connection whose client has no rights or exceeds a limit for too long.
pub(super) fn refused(problem: Problem) -> io::Error {
    io::Error::other(problem.to_string())
}

/// The bytes that were received of the next request.
#[derive(Debug, Default)]
pub(super) struct FrameBuffer {
    bytes: BytesMut,
    memory: Option<Reservation>,
    /// When its first bytes arrived.
    begun: Option<Instant>,
}

impl FrameBuffer {
    /// Waits for memory, because earlier requests free theirs soon, and Kafka's clients expect to be slowed down.
    async fn reserve(&mut self, client: &ClientConnection, bytes: usize) -> io::Result<()> {
        loop {
            let memory = self.memory.get_or_insert_with(|| client.request_memory().waiting_for_client());
            let Err(problem) = memory.grow(bytes) else { return Ok(()) };
            if self.begun.get_or_insert_with(Instant::now).elapsed() > TRANSFER_TIMEOUT {
                return Err(refused(problem));
            }
            // This time does not count against the client.
            self.memory = self.memory.take().map(|memory| memory.received().waiting_for_client());
            sleep(MEMORY_RETRY).await;
        }
    }

    /// Reads the next request without its length. `None` at the end of the connection. Can be cancelled and called again.
    pub async fn next(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
        client: &ClientConnection,
    ) -> io::Result<Option<(Bytes, Reservation)>> {
        loop {
            let length = self.bytes.first_chunk().map(|length| u32::from_be_bytes(*length) as usize);
            if let Some(length) = length {
                if length > REQUEST_BYTES_MAX {
                    return Err(io::Error::other(format!("a request has {length} bytes")));
                }
                let received = self.bytes.len().min(length + 4);
                // Requests that each hold a part of their memory would wait for each other.
                let is_reserved = received > UNRESERVED_BYTES_MAX && RESERVE_RATIO * received >= length;
                if received > UNRESERVED_BYTES_MAX {
                    self.reserve(client, if is_reserved { length + 4 } else { received }).await?;
                }
                if self.bytes.len() >= length + 4 {
                    self.bytes.advance(4);
                    let frame = self.bytes.split_to(length).freeze();
                    self.begun = None;
                    let memory = self.memory.take().unwrap_or_else(|| client.request_memory());
                    return Ok(Some((frame, memory.received())));
                }
                let missing = length + 4 - self.bytes.len();
                self.bytes.reserve(if is_reserved { missing } else { missing.min(256 << 10) });
            } else if !self.bytes.try_reclaim(UNRESERVED_BYTES_MAX) {
                self.bytes.reserve(READ_BYTES);
            } else if self.bytes.is_empty() {
                match timeout(BUFFER_TIMEOUT, reader.read_buf(&mut self.bytes)).await {
                    Ok(Ok(1..)) => {}
                    Ok(ended) => return ended.map(|_| None),
                    Err(_elapsed) => self.bytes = BytesMut::new(),
                }
                continue;
            }
            let deadline = match (self.bytes.is_empty(), self.begun) {
                (true, _) => Instant::now() + IDLE_TIMEOUT,
                (false, begun) => *self.begun.insert(begun.unwrap_or_else(Instant::now)) + TRANSFER_TIMEOUT,
            };
            let read = timeout_at(deadline, reader.read_buf(&mut self.bytes)).await??;
            if read == 0 {
                return if self.bytes.is_empty() {
                    Ok(None)
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                };
            }
        }
    }
}
